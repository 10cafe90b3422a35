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
from kv import Kv
from minio_clients import Shell
from minio_server import ROOT, Minio, s3_client, statement
from storage_servers import SERVERS
from test_salvage import salvage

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
        region = "eu-west-1" if bucket == "far" else "us-east-1"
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
            deny = statement("Deny", ["s3:PutObject"], f"{bucket}/ro/*")
            self.answer(200, policy({**deny, "Principal": "*"}).encode())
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
def foreign_store(*, is_rustfs: bool) -> Iterator[list[str]]:
    handler = type("Handler", (ForeignStore,), {"is_rustfs": is_rustfs})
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
    with foreign_store(is_rustfs=False) as store:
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
