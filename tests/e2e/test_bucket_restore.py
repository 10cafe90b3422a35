"""`quorate bucket restore` returns a versioned bucket to an earlier time, and never deletes a version."""

import contextlib
import datetime
import http.client
import http.server
import json
import os
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from iam_accounts import enable_acls
from cluster import BINARY, Cluster, clean_environment
from content import MIB, data
from site_pair import read


class Bucket:
    """A versioned bucket, and the command that restores it."""

    def __init__(self, cluster: Cluster, name: str) -> None:
        self.node, self.name, self.s3 = cluster.nodes[0], name, cluster.nodes[0].s3()
        self.s3.put_bucket_versioning(Bucket=name, VersioningConfiguration={"Status": "Enabled"})

    def put(self, key: str, body: bytes, **more: Any) -> None:
        self.s3.put_object(Bucket=self.name, Key=key, Body=body, **more)

    def delete(self, key: str) -> None:
        self.s3.delete_object(Bucket=self.name, Key=key)

    def contents(self) -> dict[str, bytes]:
        listed = self.s3.list_objects_v2(Bucket=self.name)["Contents"]
        return {it["Key"]: read(self.s3, self.name, it["Key"]) for it in listed}

    def versions(self) -> set[tuple[str, str]]:
        page = self.s3.list_object_versions(Bucket=self.name)
        return {(it["Key"], it["VersionId"]) for it in page["Versions"] + page.get("DeleteMarkers", [])}

    def start(self, *flags: str, stdin: int = subprocess.DEVNULL) -> subprocess.Popen[str]:
        access, secret = self.node.cluster.key
        variables = clean_environment(
            AWS_ACCESS_KEY_ID=access, AWS_SECRET_ACCESS_KEY=secret, AWS_ENDPOINT_URL=self.node.endpoint, TZ="EST5"
        )
        command = [BINARY, "bucket", "restore", self.name, *flags]
        return subprocess.Popen(
            command, env=variables, stdin=stdin, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
        )

    def restore(self, to: str, *flags: str, code: int = 0) -> Any:
        process = self.start("--to", to, "-o", "json", *flags)
        output, errors = process.communicate(timeout=120)
        assert process.returncode == code, output + errors
        return json.loads(output) if output else errors


@pytest.fixture
def versioned(cluster: Cluster, bucket: str) -> Bucket:
    return Bucket(cluster, bucket)


def end_second() -> str:
    """Waits for the end of the current second, and returns it in the command's local time."""
    now = datetime.datetime.now(datetime.timezone(datetime.timedelta(hours=-5)))
    time.sleep(1.05 - now.microsecond / 1e6)
    return now.strftime("%Y-%m-%d %H:%M:%S")


@contextlib.contextmanager
def intercepted(port: int, before_write: Callable[[str], bool]) -> Iterator[str]:
    """Yields the URL of a proxy that forwards a write only if `before_write` returns true for its key."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def forward(self) -> None:
            if self.command in ("PUT", "DELETE") and not before_write(self.path.split("?")[0].split("/")[-1]):
                return
            with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port)) as node:
                body = self.rfile.read(int(self.headers.get("content-length", 0)))
                node.request(self.command, self.path, body, dict(self.headers))
                response = node.getresponse()
                self.send_response_only(response.status)
                for name, value in response.getheaders():
                    if name.lower() != "transfer-encoding":
                        self.send_header(name, value)
                self.end_headers()
                self.wfile.write(response.read())

        do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = forward  # noqa: N815 (the names come from http.server)

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


def test_a_restore_undoes_overwrites_and_deletions_and_can_be_undone(cluster: Cluster, bucket: str, s3: Any) -> None:
    s3.put_object(Bucket=bucket, Key="a/null", Body=b"good")
    versioned, odd = Bucket(cluster, bucket), "a/../ü +%?versionId=\x1b"
    for key in ("a/same", "a/deleted", "a/revived", odd, "b/outside"):
        versioned.put(key, b"early")
        versioned.put(key, b"good")
    versioned.delete("a/revived")
    good, before = versioned.contents(), end_second()
    for key in ("a/null", "a/revived", "a/new", odd, "b/outside"):
        versioned.put(key, b"evil")
    versioned.delete("a/deleted")
    bad, versions, after = versioned.contents(), versioned.versions(), end_second()

    plan, _ = versioned.start("--to", before, "--prefix", "a/", "--dry-run").communicate()
    assert "3 to restore (12 B), 0 to mark as deleted, 2 to keep, 1 unchanged" in plan
    assert "\x1b" not in plan
    assert versioned.versions() == versions

    assert versioned.restore(before, "--prefix", "a/")["restored"] == 3
    assert versioned.contents() == good | dict.fromkeys(("a/revived", "a/new", "b/outside"), b"evil")
    assert versioned.restore(before, "--delete")["restored"] == 1
    assert versioned.contents() == good

    # A client that keeps the metadata of the restored copy does not hide its write.
    metadata = s3.head_object(Bucket=bucket, Key="a/null")["Metadata"]
    versioned.put("a/null", b"good", Metadata=metadata, ContentType="text/evil")
    assert versioned.restore(before)["restored"] == 1

    versioned.restore(after, "--delete")
    assert versioned.contents() == bad
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Suspended"})
    assert "suspended" in versioned.restore(before, code=1)
    assert versioned.versions() > versions


@pytest.mark.lengthy
def test_copies_keep_their_attributes_and_customer_keys_are_reported(new_cluster: Callable[..., Cluster]) -> None:
    cluster = new_cluster(1)
    node = cluster.nodes[0]
    s3 = node.s3(tls=True)
    s3.create_bucket(Bucket="attributes")
    node.cli("encryption", "create", "named")
    versioned, bodies = Bucket(cluster, "attributes"), {"empty": b"", "small": b"good", "large": data("a", 11 * MIB)}
    headers = {"ContentType": "a/b", "ContentEncoding": "gzip", "CacheControl": "no-cache"}
    headers |= {"StorageClass": "STANDARD_IA", "WebsiteRedirectLocation": "/there"}
    headers |= {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "named"}
    customer = {"Bucket": "attributes", "SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}

    def attributes(key: str) -> list[object]:
        name = {"Bucket": "attributes", "Key": key}
        head, grants = s3.head_object(**name), sorted(map(str, s3.get_object_acl(**name)["Grants"]))
        return [*(head[it] for it in headers), head["Metadata"]["a"], s3.get_object_tagging(**name)["TagSet"], grants]

    enable_acls(s3, "attributes")
    for key, body in bodies.items():
        versioned.put(key, body, Metadata={"a": "b  c"}, Tagging="t=a%2Bb%20c", ACL="public-read", **headers)
    versioned.put("full", b"good", Metadata={"a": "x" * 2040})
    s3.put_object(Key="customer", Body=b"good", **customer)
    expected, before = list(map(attributes, bodies)), end_second()
    for key in (*bodies, "full"):
        s3.put_object(Key=key, Body=b"evil", **customer)
    versioned.delete("customer")

    (failure,) = versioned.restore(before, "--part-size", "5MiB", code=1)["failures"]

    assert failure["key"] == "customer"
    assert "SSE-C" in failure["reason"]
    assert versioned.contents() == bodies | {"full": b"good"}
    assert list(map(attributes, bodies)) == expected
    assert s3.head_object(Bucket="attributes", Key="large")["ETag"].endswith('-3"')
    tls = ["--endpoint", node.tls_endpoint, "--ca-file", str(node.certificate)]
    assert versioned.restore(before, *tls, code=1)["unchanged"] == len(bodies)


def test_copies_keep_their_storage_class(versioned: Bucket) -> None:
    classes = ["STANDARD", "GLACIER_IR", "DEEP_ARCHIVE"]
    for name in classes:
        versioned.put(name, b"good", StorageClass=name)
    versioned.node.cli("bucket", "set", versioned.name, "--class", "REDUCED_REDUNDANCY")
    before = end_second()
    for name in classes:
        versioned.delete(name)

    versioned.restore(before)

    for name in classes:
        headers = versioned.s3.head_object(Bucket=versioned.name, Key=name)["ResponseMetadata"]["HTTPHeaders"]
        assert headers.get("x-quorate-storage-class", headers.get("x-amz-storage-class", "STANDARD")) == name


def test_hiding_most_objects_needs_confirmation(versioned: Bucket) -> None:
    for key in ("a", "b", "gone"):
        versioned.put(key, b"good")
    versioned.delete("gone")
    versions, mistyped = versioned.versions(), "2016-03-01"

    def answer(text: bytes) -> int:
        keyboard, terminal = os.openpty()
        os.write(keyboard, text)
        process = versioned.start("--to", mistyped, "--delete", "--prefix", "a", stdin=terminal)
        print(*process.communicate(timeout=120))
        os.close(keyboard)
        os.close(terminal)
        return process.returncode

    assert versioned.restore(mistyped, code=3)["kept"] == 2
    assert "would hide 2 objects and leave 0" in versioned.restore(mistyped, "--delete", code=1)
    assert (answer(b"\n"), versioned.versions()) == (1, versions)
    assert (answer(b"y\n"), list(versioned.contents())) == (0, ["b"])
    assert versioned.restore(mistyped, "--delete", "--yes")["deleted"] == 1


def test_a_script_hides_new_keys_without_confirmation(versioned: Bucket) -> None:
    versioned.put("old", b"good")
    before = end_second()
    for key in ("new/a", "note", "old.locked"):
        versioned.put(key, b"bad")

    assert versioned.restore(before, "--delete", "--prefix", "new/")["deleted"] == 1
    assert versioned.restore(before, "--delete")["deleted"] == 2


def test_a_concurrent_write_wins_and_a_killed_restore_resumes(versioned: Bucket) -> None:
    versioned.put("deleted", b"good")
    versioned.put("large", bytes(6 * MIB))
    versioned.put("small", b"good")
    good, before = versioned.contents(), end_second()
    versioned.delete("deleted")
    for key in ("large", "new", "small"):
        versioned.put(key, b"evil")

    def write_first(key: str) -> bool:
        versioned.put(key, b"concurrent")
        return True

    with intercepted(versioned.node.s3_port, write_first) as url:
        result = versioned.restore(before, "--delete", "--endpoint", url, "--part-size", "5MiB", code=1)
    assert [it["reason"] for it in result["failures"]] == ["the key changed during the restore"] * 4
    assert list(versioned.contents().values()) == [b"concurrent"] * 4
    assert "Uploads" not in versioned.s3.list_multipart_uploads(Bucket=versioned.name)

    def kill_at_last(key: str) -> bool:
        if key == "small":
            process.kill()
        return key != "small"

    with intercepted(versioned.node.s3_port, kill_at_last) as url:
        process = versioned.start("--to", before, "--delete", "--endpoint", url, "--concurrency", "1")
        advised = process.communicate(timeout=120)[1].split("--to '")[1].split("'")[0]
    assert [it["key"] for it in versioned.restore(advised, "--delete")["changes"]] == ["small"]
    assert versioned.contents() == good


@pytest.mark.lengthy
def test_the_versions_of_a_key_can_span_pages(versioned: Bucket) -> None:
    keys = [f"key-{number}" for number in range(8)]
    for key in keys:
        versioned.put(key, b"good")
    before = end_second()
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(versioned.put, keys * 150, [b"evil"] * 1200))

    result = versioned.restore(before, "--delete")

    assert (result["keys"], result["restored"]) == (8, 8)
    assert versioned.contents() == dict.fromkeys(keys, b"good")
