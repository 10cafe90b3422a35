"""Each kind of source of `quorate migrate` arrives without new access, or its losses are listed first."""

import contextlib
import hashlib
import http.client
import http.server
import io
import json
import pathlib
import threading
import urllib.parse
import zipfile
from collections.abc import Iterator
from typing import Any

import pytest

from answers import attempt
from cluster import Node
from content import MIB, data
from kv import Kv
from minio_clients import Shell
from minio_server import ROOT, VARIABLES, Minio, s3_client, statement
from replicas import add_target, catch_up, end_second, new_bucket, replicate, rule
from servers import Server
from storage_servers import SERVERS
from test_salvage import salvage
from test_takeover import put_backdated
from test_takeover_settings import PAGE, STRANGER, allows

FOREIGN_KEY = ("foreign", "foreign-secret")
DATE = "2024-01-01T00:00:00.000Z"
METADATA = {f"k{number}": "v" for number in range(300)}
TAGS = [{"Key": "aws:cloudformation:stack-name", "Value": "a,b"}]


def source(endpoint: str, key: tuple[str, str]) -> list[str]:
    return [endpoint, "--access-key-id", key[0], "--secret-access-key", key[1]]


def losses(node: Node, *arguments: str) -> list[str]:
    """Returns the lines in which `migrate check` names a loss."""
    done = node.cli("migrate", "check", *arguments, check=False)
    assert "cannot read" not in done.stderr, done.stderr
    return [line for line in (done.stdout + done.stderr).splitlines() if "Cannot keep" in line]


def policy(*statements: dict[str, Any]) -> str:
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


class ForeignStore(http.server.BaseHTTPRequestHandler):
    """A store with buckets in two regions, a forbidden bucket, and the admin API of RustFS if `is_rustfs`."""

    is_rustfs = False
    # Whether it rejects an empty path segment, which shows a MinIO behind a proxy.
    is_minio = False
    # Whether it calls itself Amazon S3, and has public buckets without ownership controls.
    is_amazon = False

    def version_string(self) -> str:
        return "AmazonS3" if self.is_amazon else "foreign"

    def log_message(self, *_: Any) -> None:
        pass

    def answer(self, status: int, body: bytes = b"", headers: dict[str, str] | None = None) -> None:
        self.send_response(status)
        for name, value in {"Content-Length": str(len(body)), **(headers or {})}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(b"" if self.command == "HEAD" else body)

    def do_GET(self) -> None:
        url = urllib.parse.urlsplit(self.path)
        bucket, _, key = url.path[1:].partition("/")
        query = dict(urllib.parse.parse_qsl(url.query, keep_blank_values=True))
        region = "eu-west-1" if bucket == "far" and not self.is_minio else "us-east-1"
        if not bucket:
            names = "".join(f"<Bucket><Name>{it}</Name></Bucket>" for it in ("far", "forbidden", "near"))
            self.answer(200, f"<ListAllMyBucketsResult><Buckets>{names}</Buckets></ListAllMyBucketsResult>".encode())
        elif self.is_rustfs and key == "admin/v3/export-iam":
            zipfile.ZipFile(archive := io.BytesIO(), "w").close()
            self.answer(200, archive.getvalue())
        elif bucket not in ("far", "near"):
            self.answer(403 if bucket == "forbidden" else 404)
        elif f"/{region}/s3/" not in self.headers["Authorization"]:
            self.answer(301, headers={"x-amz-bucket-region": region})
        else:
            self.serve(bucket, key, query)

    def do_HEAD(self) -> None:
        self.do_GET()

    def serve(self, bucket: str, key: str, query: dict[str, str]) -> None:
        etag = f'"{hashlib.md5(b"data").hexdigest()}"'
        if "tagging" in query:
            tag = "<Tag><Key>{Key}</Key><Value>{Value}</Value></Tag>".format(**TAGS[0])
            self.answer(200, f"<Tagging><TagSet>{tag}</TagSet></Tagging>".encode())
        elif key == "object":
            headers = {"ETag": etag, "Last-Modified": "Mon, 01 Jan 2024 00:00:00 GMT", "x-amz-tagging-count": "1"}
            self.answer(200, b"data", headers | {f"x-amz-meta-{name}": it for name, it in METADATA.items()})
        elif "policy" in query:
            rule = statement("Allow" if self.is_amazon else "Deny", ["s3:PutObject"], f"{bucket}/ro/*")
            self.answer(200, policy({**rule, "Principal": "*"}).encode())
        elif self.is_minio and "//" in query.get("prefix", ""):
            self.answer(400, b"<Error><Code>XMinioInvalidObjectName</Code></Error>")
        elif "list-type" in query:
            fields = f"<Key>object</Key><Size>4</Size><ETag>{etag}</ETag><LastModified>{DATE}</LastModified>"
            is_listed = "object".startswith(query.get("prefix", "")) and query.get("start-after", "") < "object"
            listed = f"<Contents>{fields}</Contents>" if is_listed else ""
            self.answer(200, f"<ListBucketResult><IsTruncated>false</IsTruncated>{listed}</ListBucketResult>".encode())
        elif key or query:
            self.answer(404, b"<Error><Code>NoSuchKey</Code></Error>")
        else:
            self.answer(200)


@contextlib.contextmanager
def foreign_store(**kind: bool) -> Iterator[list[str]]:
    handler = type("Handler", (ForeignStore,), kind)
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield source(f"http://127.0.0.1:{server.server_port}", FOREIGN_KEY)
        finally:
            server.shutdown()


def test_two_regions_system_tags_and_many_metadata_entries_arrive(
    new_cluster: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(http.client, "_MAXHEADERS", 1000)
    node = new_cluster(1).nodes[0]
    with foreign_store() as store:
        (loss,) = losses(node, *store)
        assert "the bucket 'forbidden'" in loss
        node.cli("migrate", "start", *store, "--skip-unsupported=buckets")
        node.cli("migrate", "status", "--wait")

    s3 = node.s3()
    s3.copy_object(Bucket="near", Key="copy", CopySource="far/object")
    assert s3.head_object(Bucket="near", Key="copy")["Metadata"] == METADATA
    assert s3.get_object_tagging(Bucket="near", Key="copy")["TagSet"] == TAGS
    assert s3.get_bucket_tagging(Bucket="far")["TagSet"] == TAGS
    s3.put_object(Bucket="near", Key="new", Metadata=METADATA)


def test_a_deny_of_rustfs_still_binds_signed_requests(new_cluster: Any) -> None:
    node = new_cluster(1).nodes[0]
    with foreign_store(is_rustfs=True) as store:
        assert any("report/page" in it for it in losses(node, *store))
        node.cli("migrate", "start", *store, "--skip-unsupported=buckets,access,hidden-keys")

        assert attempt(node.s3().put_object, Bucket="near", Key="ro/new") == {"Error": 403}


def test_minio_is_recognized_without_its_name_and_its_admin_api(new_cluster: Any) -> None:
    with foreign_store(is_minio=True) as store:
        assert any("report/page" in it for it in losses(new_cluster(1).nodes[0], *store))


@pytest.mark.lengthy
@pytest.mark.parametrize("name", [pytest.param(it, marks=pytest.mark.needs(it)) for it in ("garage", "seaweedfs")])
def test_a_bucket_without_settings_has_no_losses(new_cluster: Any, tmp_path: pathlib.Path, name: str) -> None:
    node = new_cluster(1).nodes[0]
    with SERVERS[name](tmp_path) as server:
        server.client().create_bucket(Bucket="photos")

        assert losses(node, *source(server.endpoint, server.key)) == []


def test_the_entries_of_another_cluster_are_listed(new_cluster: Any) -> None:
    old, new = new_cluster(1).nodes[0], new_cluster(1).nodes[0]
    for bucket in ("entries", "objects"):
        old.s3().create_bucket(Bucket=bucket)
    assert Kv(old).put("entries", "key", b"value").status < 300

    (loss,) = losses(new, *source(old.endpoint, old.cluster.key))
    assert "the bucket 'entries'" in loss and "quorate kv export" in loss

    assert Kv(old).delete("entries", "key").status < 300
    assert losses(new, *source(old.endpoint, old.cluster.key)) == []

    new.cli("migrate", "start", *source(old.endpoint, old.cluster.key))
    assert Kv(old).put("objects", "late", b"value").status < 300
    blocked = new.cli("migrate", "finish", "--yes")
    assert blocked.returncode == 3 and "quorate kv export" in blocked.stdout


def test_the_policy_of_an_existing_bucket_is_listed(new_cluster: Any) -> None:
    old, new = new_cluster(1).nodes[0], new_cluster(1).nodes[0]
    for node in (old, new):
        node.s3().create_bucket(Bucket="private")
    allow = statement("Allow", ["s3:GetObject"], "private/*")
    new.s3().put_bucket_policy(Bucket="private", Policy=policy({**allow, "Principal": "*"}))

    refused = new.cli("migrate", "start", *source(old.endpoint, old.cluster.key), check=False)

    assert refused.returncode == 1 and "'private': it exists here with a policy" in refused.stdout


def test_replaced_metadata_is_no_change_of_the_source(new_cluster: Any) -> None:
    old, new = new_cluster(1).nodes[0], new_cluster(1).nodes[0]
    at = {"Bucket": new_bucket(old.s3()), "Key": "key"}
    old.s3().put_object(**at, Body=b"data")
    end_second()
    new.cli("migrate", "start", *source(old.endpoint, old.cluster.key))

    new.s3().copy_object(**at, CopySource=at, Metadata={"a": "b"}, MetadataDirective="REPLACE")

    assert new.cli("migrate", "finish", "--yes").returncode == 0


def test_a_second_import_reports_a_copy_that_differs_and_keeps_it(new_cluster: Any) -> None:
    old, new = new_cluster(1).nodes[0], new_cluster(1).nodes[0]
    origins = [new_bucket(old.s3()) for _ in range(2)]
    for name in origins:
        old.s3().put_object(Bucket=name, Key="key", Body=name.encode())
        add_target(new, old.endpoint, name, old.cluster.key)
        end_second()

    for name in reversed(origins):
        new.cli("bucket", "import", "merged", "--from", name)
        finished = new.cli("bucket", "import", "finish", "merged", check=False)
        assert (finished.returncode == 0) == (name == origins[1]), finished

    assert "written a version" in finished.stdout + finished.stderr
    assert new.s3().get_object(Bucket="merged", Key="key")["Body"].read() == origins[1].encode()


def test_a_write_that_returns_to_the_origin_blocks_no_import(new_cluster: Any) -> None:
    old, new = new_cluster(1).nodes[0], new_cluster(1).nodes[0]
    origin, bucket = new_bucket(old.s3()), new_bucket(new.s3(), versioned=True)
    old.s3().put_object(Bucket=origin, Key="key", Body=b"old")
    add_target(new, old.endpoint, origin, old.cluster.key)
    new.cli("bucket", "import", bucket, "--from", origin, "--manual-finish")
    end_second()

    for node, name in ((new, bucket), (old, origin)):
        node.s3().put_object(Bucket=name, Key="key", Body=b"new")

    assert new.cli("bucket", "import", "finish", bucket).returncode == 0


def test_a_cluster_that_cannot_encrypt_refuses_before_it_creates_a_bucket(
    new_cluster: Any, tmp_path: pathlib.Path
) -> None:
    old = new_cluster(1).nodes[0]
    bucket, default = new_bucket(old.s3()), {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
    old.s3().put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": [default]})

    with Server(tmp_path) as new:
        refused = new.cli("migrate", "start", *source(old.endpoint, old.cluster.key), check=False)

        assert refused.returncode == 1 and bucket in refused.stderr and "cluster secret" in refused.stderr
        assert new.s3().list_buckets()["Buckets"] == []


def test_restrictions_that_amazon_does_not_show_are_listed(new_cluster: Any) -> None:
    with foreign_store(is_amazon=True) as store:
        listed = "\n".join(losses(new_cluster(1).nodes[0], *store, "--bucket", "near"))

    assert "owners of the objects" in listed and "account's public access block" in listed


def test_a_replica_does_not_hide_the_uncopied_versions_of_its_key(new_cluster: Any) -> None:
    old, new, other = (new_cluster(1).nodes[0] for _ in range(3))
    bucket = new_bucket(old.s3(), versioned=True)
    old.s3().put_object(Bucket=bucket, Key="a", Body=data(1, MIB))
    version = old.s3().put_object(Bucket=bucket, Key="key", Body=data(2, MIB))["VersionId"]
    new.cli("migrate", "start", *source(old.endpoint, old.cluster.key), "--bandwidth", "1")
    sender = new_bucket(other.s3(), versioned=True)
    replicate(other.s3(), sender, rule(add_target(other, new.endpoint, bucket, new.cluster.key)))

    other.s3().put_object(Bucket=sender, Key="key", Body=b"replica")
    catch_up(other, sender)

    assert new.s3().get_object(Bucket=bucket, Key="key", VersionId=version)["Body"].read() == data(2, MIB)
    assert new.s3().get_object(Bucket=bucket, Key="key")["Body"].read() == b"replica"


@pytest.mark.lengthy
@pytest.mark.needs("minio", "mc")
def test_an_import_reports_an_overwrite_with_an_earlier_date(new_cluster: Any, tmp_path: pathlib.Path) -> None:
    node = new_cluster(1).nodes[0]
    with Minio("2025", [str(tmp_path / "drive")], tmp_path / "minio") as minio:
        minio.s3.create_bucket(Bucket="photos")
        minio.s3.put_object(Bucket="photos", Key="key", Body=b"first")
        add_target(node, minio.endpoint, "photos", ROOT)
        node.cli("bucket", "import", "photos", "--from", "photos")
        assert node.s3().get_object(Bucket="photos", Key="key")["Body"].read() == b"first"
        put_backdated(minio, Bucket="photos", Key="key")

        finished = node.cli("bucket", "import", "finish", "photos", check=False)

    assert finished.returncode != 0 and "written a version" in finished.stdout + finished.stderr


@pytest.mark.parametrize("versioning", ["Enabled", None])
def test_uncopied_objects_with_a_kms_key_need_a_signature(new_cluster: Any, versioning: str | None) -> None:
    old, new = new_cluster(1).nodes[0], new_cluster(1).nodes[0]
    s3, at, body = old.s3(), {"Bucket": "public"}, data(1, 5 * MIB)
    s3.create_bucket(**at)
    if versioning:
        s3.put_bucket_versioning(**at, VersioningConfiguration={"Status": versioning})
    s3.put_bucket_policy(**at, Policy=policy({**statement("Allow", ["s3:GetObject"], "public/*"), "Principal": "*"}))
    old.cli("encryption", "create", "private")
    keys = {"default": {}, "named": {"SSEKMSKeyId": "private"}}
    for key, named in keys.items():
        s3.put_object(**at, Key=key, Body=body, ServerSideEncryption="aws:kms", **named)
    s3.put_object(**at, Key="plain", Body=body)

    new.cli("migrate", "start", *source(old.endpoint, old.cluster.key), "--bandwidth", "1")

    anonymous = s3_client(new.endpoint, None)
    assert anonymous.get_object(**at, Key="plain")["Body"].read() == body
    for key in keys:
        assert attempt(anonymous.get_object, **at, Key=key) == {"Error": 400}
        assert new.s3().get_object(**at, Key=key)["Body"].read() == body
    default = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms"}}
    s3.put_bucket_encryption(**at, ServerSideEncryptionConfiguration={"Rules": [default]})
    assert any("anonymous reads" in it for it in losses(new, *source(old.endpoint, old.cluster.key)))


@pytest.mark.lengthy
@pytest.mark.needs("minio", "mc")
def test_drives_on_a_node_obey_minios_variables_and_keep_that_node_running(
    new_cluster: Any, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    first, second, _ = new_cluster(3).nodes
    drive = str(tmp_path / "drive")
    with Minio("2025", [drive], tmp_path / "minio") as minio:
        minio.mc(f"mc admin user svcacct add store {ROOT[0]} --access-key robot --secret-key a-secret")
        minio.mc("mc mb store/photos store/later")
        minio.s3.put_object(Bucket="photos", Key="a", Body=data(1, MIB))
    for name, value in {**VARIABLES, "MINIO_API_ROOT_ACCESS": "off", "MINIO_API_CORS_ALLOW_ORIGIN": PAGE}.items():
        monkeypatch.setenv(name, value)

    refused = first.cli("migrate", "start", drive, check=False)
    assert refused.returncode == 1 and "--skip-unsupported=access" in refused.stdout and "ROOT_ACCESS" in refused.stdout
    first.cli("migrate", "start", drive, "--skip-unsupported=access", "--bandwidth", "1", "--bucket", "photos")
    monkeypatch.delenv("MINIO_API_CORS_ALLOW_ORIGIN")
    first.cli("migrate", "start", drive, "--bandwidth", "1", "--bucket", "later")

    assert attempt(s3_client(first.endpoint, ("robot", "a-secret")).list_buckets) == {"Error": 403}
    for bucket in ("photos", "later"):
        assert [allows(first.endpoint, bucket, origin) for origin in (PAGE, STRANGER)] == [True, False]
    assert "photos" in second.cli("node", "ok-to-stop", "n1", check=False).stdout
    assert "photos" not in second.cli("node", "ok-to-stop", "n3", check=False).stdout


@pytest.mark.lengthy
@pytest.mark.needs("minio", "mc")
def test_nothing_of_a_running_minio_becomes_accessible(new_cluster: Any, tmp_path: pathlib.Path) -> None:
    node = new_cluster(1).nodes[0]
    s3 = node.s3()
    s3.create_bucket(Bucket="photos", ObjectOwnership="ObjectWriter")
    with Minio("2025", [str(tmp_path / "drive")], tmp_path / "minio") as minio:
        minio.s3.create_bucket(Bucket="photos")
        minio.s3.put_bucket_versioning(Bucket="photos", VersioningConfiguration={"Status": "Enabled"})
        versions = [minio.s3.put_object(Bucket="photos", Key="key", Body=b"data")["VersionId"] for _ in range(3)]
        assert any("report/page" in it for it in losses(node, *source(minio.endpoint, ROOT)))
        node.cli("migrate", "start", *source(minio.endpoint, ROOT), "--skip-unsupported=settings,access,hidden-keys")
        node.cli("migrate", "status", "--wait")

        s3.put_object(Bucket="photos", Key="upload", ACL="public-read")
        assert attempt(s3_client(node.endpoint, None).get_object, Bucket="photos", Key="upload") == {"Error": 403}

        deny = statement("Deny", ["s3:GetObjectVersion", "s3:DeleteObjectVersion"], "photos/*")
        condition = {"StringEquals": {"s3:versionid": versions}}
        s3.put_bucket_policy(Bucket="photos", Policy=policy({**deny, "Principal": "*", "Condition": condition}))
        for count in (1, 2):
            marker = s3.list_object_versions(Bucket="photos", MaxKeys=count)["NextVersionIdMarker"]
            version = {"Bucket": "photos", "Key": "key", "VersionId": marker}
            assert "Error" in attempt(s3.get_object, **version)
            assert "Error" in attempt(s3.copy_object, Bucket="photos", Key="copy", CopySource=version)
            attempt(s3.delete_object, **version)
            s3.delete_objects(Bucket="photos", Delete={"Objects": [{"Key": "key", "VersionId": marker}]})
            rest = s3.list_object_versions(Bucket="photos", Prefix="key", KeyMarker="key", VersionIdMarker=marker)
            assert [it["VersionId"] for it in rest["Versions"]] == versions[::-1][count:]
        assert len(s3.list_object_versions(Bucket="photos", Prefix="key")["Versions"]) == len(versions)


@pytest.mark.needs("mc")
def test_minios_names_can_be_managed(new_cluster: Any, tmp_path: pathlib.Path) -> None:
    node = new_cluster(1).nodes[0]
    node.s3().create_bucket(Bucket="photos")
    mc, user = Shell(node.s3_port, node.cluster.key, tmp_path), "o'neil~" + "x" * 70
    (tmp_path / "list.json").write_text(policy(statement("Allow", ["s3:ListBucket"], "photos")))
    mc(f"""
        mc admin policy create store urn:site:rw list.json
        mc admin policy create store 'Grüne Liste' list.json
        mc admin user add store "{user}" a-secret-key
        mc admin group add store 'site: editors' "{user}"
        mc admin policy attach store urn:site:rw 'Grüne Liste' --group 'site: editors'
    """)
    client = s3_client(node.endpoint, (user, "a-secret-key"))
    client.list_objects_v2(Bucket="photos")
    assert "urn:site:rw" in mc("mc admin policy list store")
    for name in ("a/b", "a*", "arn:aws:iam::aws:policy"):
        mc.fails(f"mc admin policy create store '{name}' list.json")

    mc("mc admin policy detach store urn:site:rw --group 'site: editors'; mc admin policy rm store urn:site:rw")
    node.cli("policy", "delete", "Grüne Liste", "--force", "--account", node.cluster.key[0])

    assert attempt(client.list_objects_v2, Bucket="photos") == {"Error": 403}


def test_a_salvage_load_opens_nothing(new_cluster: Any, tmp_path: pathlib.Path) -> None:
    old, new = new_cluster(1).nodes[0], new_cluster(1).nodes[0]
    export = tmp_path / "export"
    old.s3().create_bucket(Bucket="photos")
    for key in ("plain", "secret"):
        old.s3().put_object(Bucket="photos", Key=key, Body=b"data")
    old.stop()
    assert salvage("export", old.data_dir, "--config", old.config, "--to", export).returncode == 0
    # These lines stand for an object that was exported with its client's key, and for a lost bucket record.
    index = export / "index" / "photos.jsonl"
    plain, secret = map(json.loads, index.read_text().splitlines())
    secret["metadata"]["has_client_key"] = True
    index.write_text(f"{json.dumps(plain)}\n{json.dumps(secret)}\n")
    with (export / "report.jsonl").open("a") as report:
        report.write(json.dumps(plain | {"bucket": "unknown_0123"}) + "\n")

    assert any("the bucket 'unknown_0123'" in it for it in losses(new, str(export)))
    new.cli("migrate", "start", str(export), "--skip-unsupported=buckets")

    client = s3_client(new.endpoint, new.cluster.key)
    assert client.get_object(Bucket="photos", Key="plain")["Body"].read() == b"data"
    assert "Error" in attempt(client.get_object, Bucket="photos", Key="secret")
