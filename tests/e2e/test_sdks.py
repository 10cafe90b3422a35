"""Programs with other SDKs: minio-py here, JavaScript's, Go's and Java's from `clients/`."""

import io
import datetime
import json
import os
import pathlib
import subprocess

import pytest
import urllib3

from cluster import REGION, clean_environment
from content import MIB, Stream, data

pytestmark = pytest.mark.lengthy

CLIENTS = pathlib.Path(__file__).parent / "clients"
# `run.sh` puts there what it could install.
INSTALLED = pathlib.Path(os.environ.get("E2E_SDKS", "/nowhere"))


def run(cluster, arguments, **environment):
    done = subprocess.run(
        [str(a) for a in arguments],
        env=clean_environment(
            AWS_ACCESS_KEY_ID=cluster.key[0],
            AWS_SECRET_ACCESS_KEY=cluster.key[1],
            AWS_REGION=REGION,
            AWS_EC2_METADATA_DISABLED="true",
            **{name: str(value) for name, value in environment.items()},
        ),
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert done.returncode == 0, f"{done.stdout}\n{done.stderr}"
    return json.loads(done.stdout)


def endpoint(node, tls):
    return node.tls_endpoint if tls else node.endpoint


@pytest.mark.parametrize("tls", [False, True], ids=["http", "https"])
@pytest.mark.needs("javascript_sdk")
def test_javascripts_sdk_puts_streams_signs_urls_and_posts_forms(cluster, tls):
    modules = INSTALLED / "node_modules"
    node, bucket = cluster.nodes[0], f"javascript-{tls}".lower()
    program = ["node", CLIENTS / "javascript.mjs", endpoint(node, tls), bucket]

    found = run(cluster, program, NODE_MODULES=modules, NODE_EXTRA_CA_CERTS=node.certificate)

    assert found == {
        "range": "mal",
        "metadata": {"a": "b"},
        "put": 200,
        "got": "by URL",
        "posted": 204,
        "keys": ["a b/ü+1", "big", "copy", "form/f.txt", "signed"],
        "deleted": 2,
        "missing": "NotFound",
    }
    other = cluster.nodes[1].s3()
    assert other.get_object(Bucket=bucket, Key="big")["Body"].read() == b"js" * (11 * MIB // 2)
    form = other.get_object(Bucket=bucket, Key="form/f.txt")
    assert (form["Body"].read(), form["ContentType"]) == (b"by form", "text/plain")


@pytest.mark.parametrize("tls", [False, True], ids=["http", "https"])
@pytest.mark.needs("go_sdk")
def test_gos_sdk_puts_streams_copies_and_lists(cluster, tls):
    program = INSTALLED / "go-client"
    node, bucket = cluster.nodes[1], f"go-{tls}".lower()

    found = run(
        cluster, [program, endpoint(node, tls), bucket], AWS_CA_BUNDLE=node.certificate
    )

    assert found == {
        "range": "mal",
        "metadata": {"a": "b"},
        "keys": ["a b/ü+1", "big", "copy"],
        "deleted": 2,
        "missing": True,
    }
    big = cluster.nodes[2].s3().get_object(Bucket=bucket, Key="big")["Body"].read()
    assert big == b"go" * (11 * MIB // 2)


@pytest.mark.parametrize("tls", [False, True], ids=["http", "https"])
@pytest.mark.needs("java_sdk")
def test_javas_sdk_puts_streams_copies_and_lists(cluster, tls, tmp_path):
    program = INSTALLED / "java/target/client.jar"
    node, bucket = cluster.nodes[2], f"java-{tls}".lower()
    trust = tmp_path / "trust.p12"
    made = ["keytool", "-importcert", "-noprompt", "-alias", "node", "-storepass", "changeit"]
    made += ["-keystore", trust, "-storetype", "PKCS12", "-file", node.certificate]
    subprocess.run(made, check=True, capture_output=True, timeout=60)
    java = ["java", f"-Djavax.net.ssl.trustStore={trust}"]
    java += ["-Djavax.net.ssl.trustStorePassword=changeit"]
    java += ["-cp", f"{program}:{program.parent}/libraries/*", "Client"]

    found = run(cluster, [*java, endpoint(node, tls), bucket])

    assert found == {
        "range": "mal",
        "metadata": "b",
        "keys": 3,
        "refused": 412,
        "deleted": 1,
        "missing": 404,
    }
    big = cluster.nodes[0].s3().get_object(Bucket=bucket, Key="big")["Body"].read()
    assert big == b"java" * (11 * MIB // 4)


@pytest.mark.parametrize("tls", [False, True], ids=["http", "https"])
def test_minio_py_puts_composes_signs_and_deletes(cluster, tls):
    minio = pytest.importorskip("minio")
    from minio.commonconfig import ComposeSource, CopySource
    from minio.deleteobjects import DeleteObject

    node, bucket = cluster.nodes[2], f"minio-py-{tls}".lower()
    http = urllib3.PoolManager(ca_certs=str(node.certificate), retries=False)
    client = minio.Minio(
        endpoint=endpoint(node, tls).partition("//")[2],
        access_key=cluster.key[0],
        secret_key=cluster.key[1],
        secure=tls,
        region=REGION,
        http_client=http,
    )
    size = 11 * MIB
    hour = datetime.timedelta(hours=1)

    client.make_bucket(bucket_name=bucket)
    client.put_object(
        bucket_name=bucket, object_name="a/ü 1", data=io.BytesIO(b"small"), length=5,
        metadata={"a": "b"},
    )
    client.put_object(
        bucket_name=bucket, object_name="big", data=Stream("minio", size), length=-1,
        part_size=5 * MIB,
    )
    client.copy_object(bucket_name=bucket, object_name="copy", source=CopySource(bucket, "a/ü 1"))
    sources = [ComposeSource(bucket, "big"), ComposeSource(bucket, "a/ü 1")]
    client.compose_object(bucket_name=bucket, object_name="both", sources=sources)
    url = client.presigned_get_object(bucket_name=bucket, object_name="copy", expires=hour)
    policy = minio.datatypes.PostPolicy(
        bucket, datetime.datetime.now(datetime.timezone.utc) + hour
    )
    policy.add_equals_condition("key", "form")
    policy.add_content_length_range_condition(1, 100)
    form = client.presigned_post_policy(policy)
    fields = {**form, "key": "form", "file": ("f", data("form", 100))}
    posted = http.request("POST", f"{endpoint(node, tls)}/{bucket}", fields=fields)

    assert posted.status == 204, posted.data
    assert http.request("GET", url).data == b"small"
    assert client.stat_object(bucket_name=bucket, object_name="both").size == size + 5
    assert client.stat_object(bucket_name=bucket, object_name="a/ü 1").metadata["x-amz-meta-a"] == "b"
    keys = [o.object_name for o in client.list_objects(bucket_name=bucket, recursive=True)]
    assert keys == ["a/ü 1", "big", "both", "copy", "form"]
    body = cluster.nodes[0].s3().get_object(Bucket=bucket, Key="both")["Body"]
    assert body.read() == Stream("minio", size).read() + b"small"
    errors = client.remove_objects(
        bucket_name=bucket, delete_object_list=[DeleteObject(key) for key in keys]
    )
    assert not list(errors)
    client.remove_bucket(bucket_name=bucket)
