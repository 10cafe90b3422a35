"""ListenBucketNotification, with plain HTTP, minio-py, `mc watch` and `mc mirror --watch`."""

import contextlib
import http.client
import json
import queue
import secrets
import socket
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import quote

import pytest
from minio import Minio

from cluster import until
from iam_accounts import Account, allow, deny
from membership import wait_until_replicated
from minio_clients import MC, Shell
from programs import stored
from refusals import send, sign

CREATED, REMOVED, ACCESSED = "s3:ObjectCreated:*", "s3:ObjectRemoved:*", "s3:ObjectAccessed:*"
PATIENCE = 30
needs_mc = pytest.mark.needs("mc")


@pytest.fixture(scope="module")
def cluster(new_module_cluster):
    return new_module_cluster(3, more_config="[limits]\nrequests = 32\n")


def new_bucket(cluster, level="strong"):
    name = f"w-{secrets.token_hex(6)}"
    cluster.nodes[0].cli("bucket", "create", name, "--level", level, "--owner", cluster.key[0])
    return name


def listen_path(bucket, events, **parameters):
    pairs = [("events", name) for name in events] + list(parameters.items())
    return f"/{bucket}?" + "&".join(f"{name}={quote(str(value), safe='')}" for name, value in pairs)


def connect(node, bucket, events, key=None, **parameters):
    """Returns the connection and the response of a listener."""
    path, host = listen_path(bucket, events, **parameters), f"127.0.0.1:{node.s3_port}"
    connection = http.client.HTTPConnection(host, timeout=120)
    connection.request("GET", path, headers=sign("GET", path, {"host": host}, b"", key or node.cluster.key))
    return connection, connection.getresponse()


class Listener(contextlib.AbstractContextManager):
    """Reads the stream in a thread. Its end is reported as "ended" or "aborted"."""

    def __init__(self, node, bucket, events, key=None, **parameters):
        self.connection, response = connect(node, bucket, events, key, **parameters)
        assert response.status == 200, response.read()
        self.lines = queue.Queue()
        threading.Thread(target=self._read, args=(response,), daemon=True).start()

    def _read(self, response):
        pending = b""
        try:
            while piece := response.read1():
                *lines, pending = (pending + piece).split(b"\n")
                for line in lines:
                    self.lines.put(json.loads(line))
            self.lines.put("ended")
        except (OSError, http.client.HTTPException, ValueError, AttributeError):
            # The test may also have closed the response.
            self.lines.put("aborted")

    def line(self):
        return self.lines.get(timeout=PATIENCE)

    def record(self):
        return self.line()["Records"][0]

    def events(self, count):
        """Returns the names and keys of the next events."""
        return [
            (record["eventName"], record["s3"]["object"]["key"]) for record in (self.record() for _ in range(count))
        ]

    def __exit__(self, *_):
        with contextlib.suppress(OSError):
            self.connection.sock.shutdown(socket.SHUT_RDWR)
        self.connection.close()


@pytest.mark.parametrize("level", ["strong", "eventual"])
def test_every_operation_through_another_node_is_reported_in_order(cluster, level):
    bucket, s3 = new_bucket(cluster, level), cluster.nodes[1].s3(user_agent_extra="watched/1")
    with Listener(cluster.nodes[0], bucket, [CREATED, REMOVED, ACCESSED]) as listener:
        put = s3.put_object(
            Bucket=bucket, Key="a b/é+", Body=b"12345", ContentType="text/x", Metadata={"colour": "red"}
        )
        # At the level eventual, a read may miss a write until every replica has it.
        wait_until_replicated(cluster.nodes[1], bucket, "a b/é+")
        s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/a b/é+")
        wait_until_replicated(cluster.nodes[1], bucket, "copy")
        s3.get_object(Bucket=bucket, Key="copy")["Body"].read()
        s3.head_object(Bucket=bucket, Key="copy")
        s3.put_object_tagging(Bucket=bucket, Key="copy", Tagging={"TagSet": [{"Key": "k", "Value": "v"}]})
        upload = {"Bucket": bucket, "Key": "parts"}
        upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
        part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"1")["ETag"]}
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
        wait_until_replicated(cluster.nodes[1], bucket, "parts")
        assert send(cluster.nodes[1], "GET", f"/{bucket}/missing")[0] == 404
        s3.delete_object(Bucket=bucket, Key="copy")
        s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "parts"}]})

        first = listener.record()
        described = first["s3"]["object"]
        assert (first["eventName"], first["s3"]["bucket"]["name"]) == ("s3:ObjectCreated:Put", bucket)
        assert (described["key"], described["size"], described["eTag"]) == ("a b/é+", 5, put["ETag"].strip('"'))
        assert described["userMetadata"] == {"content-type": "text/x", "X-Amz-Meta-Colour": "red"}
        assert "watched/1" in first["source"]["userAgent"] and first["source"]["host"] == "127.0.0.1"
        assert listener.events(7) == [
            ("s3:ObjectCreated:Copy", "copy"),
            ("s3:ObjectAccessed:Get", "copy"),
            ("s3:ObjectAccessed:Head", "copy"),
            ("s3:ObjectCreated:PutTagging", "copy"),
            ("s3:ObjectCreated:CompleteMultipartUpload", "parts"),
            ("s3:ObjectRemoved:Delete", "copy"),
            ("s3:ObjectRemoved:Delete", "parts"),
        ]


@pytest.mark.lengthy
def test_filters_pings_and_delete_markers(cluster):
    bucket, s3 = new_bucket(cluster), cluster.nodes[2].s3()
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    with Listener(cluster.nodes[0], bucket, [REMOVED], prefix="in/", suffix=".jpg") as listener:
        s3.put_object(Bucket=bucket, Key="in/a.jpg", Body=b"")
        for key in ("out/a.jpg", "in/a.png", "in/a.jpg"):
            marker = s3.delete_object(Bucket=bucket, Key=key)["VersionId"]
        s3.delete_object(Bucket=bucket, Key="in/a.jpg", VersionId=marker)
        records = [listener.record(), listener.record()]
    assert [(it["eventName"], it["s3"]["object"]["versionId"]) for it in records] == [
        ("s3:ObjectRemoved:DeleteMarkerCreated", marker),
        ("s3:ObjectRemoved:Delete", marker),
    ]
    with Listener(cluster.nodes[0], bucket, [CREATED], ping=1, prefix="", suffix="") as listener:
        assert listener.line() == {"Records": None}
    assert send(cluster.nodes[0], "GET", listen_path(bucket, ["s3:Replication:*"]))[0] == 400
    assert send(cluster.nodes[0], "GET", listen_path("no-such-bucket", [CREATED]))[0] == 404


def test_a_listener_without_a_bucket_sees_only_its_own_account(cluster):
    own, other = Account(cluster.nodes[1]), Account(cluster.nodes[1])
    with Listener(cluster.nodes[0], "", [CREATED, "s3:BucketCreated:*", "s3:BucketRemoved:*"], own.key) as listener:
        other.s3.put_object(Bucket=other.bucket(), Key="secret", Body=b"")
        bucket = own.bucket()
        own.s3.put_object(Bucket=bucket, Key="k", Body=b"")
        own.s3.delete_object(Bucket=bucket, Key="k")
        own.s3.delete_bucket(Bucket=bucket)
        assert listener.events(3) == [
            ("s3:BucketCreated:*", ""),
            ("s3:ObjectCreated:Put", "k"),
            ("s3:BucketRemoved:*", ""),
        ]


def test_rights_are_required_and_checked_again(cluster):
    node, account = cluster.nodes[0], Account(cluster.nodes[0])
    bucket, hidden = account.bucket(), account.bucket()
    reader = account.user("reader", allow(["s3:GetObject", "s3:ListBucket"]))
    watcher = account.user("watcher", allow("s3:ListenBucketNotification", f"arn:aws:s3:::{bucket}"))
    wide = account.user(
        "wide", allow("s3:ListenNotification"), deny("s3:ListenBucketNotification", f"arn:aws:s3:::{hidden}")
    )
    for path, key in [(bucket, reader), (bucket, cluster.key), (hidden, watcher), ("", watcher)]:
        assert send(node, "GET", listen_path(path, [CREATED]), key=key)[0] == 403
    assert send(node, "GET", listen_path("", [CREATED]), signed=False)[0] == 403

    with Listener(node, bucket, [CREATED], watcher) as listener, Listener(node, "", [CREATED], wide) as everything:
        account.s3.put_object(Bucket=hidden, Key="hidden", Body=b"")
        account.s3.put_object(Bucket=bucket, Key="k", Body=b"", Metadata={"private": "yes"})
        assert "userMetadata" not in listener.record()["s3"]["object"]
        assert everything.events(1) == [("s3:ObjectCreated:Put", "k")]
        account.iam.delete_user_policy(UserName="watcher", PolicyName="main")
        account.s3.put_object(Bucket=bucket, Key="later", Body=b"")
        assert listener.line() == "ended"


def test_listeners_hold_no_request_slots_and_are_limited(cluster):
    node, account = cluster.nodes[0], Account(cluster.nodes[0])
    bucket = account.bucket()
    with contextlib.ExitStack() as stack:
        for _ in range(64):
            connection, response = connect(node, bucket, [CREATED], account.key)
            stack.enter_context(contextlib.closing(connection))
            assert response.status == 200
        account.s3.put_object(Bucket=bucket, Key="k", Body=b"")
    until(lambda: node.metric("quorate_watch_subscribers") == 0, PATIENCE, lambda: "listeners remain")


@pytest.mark.lengthy
def test_an_account_cannot_take_all_listeners(new_cluster):
    cluster = new_cluster(1)
    node, bucket = cluster.nodes[0], new_bucket(cluster)
    with contextlib.ExitStack() as stack:
        statuses = []
        for _ in range(385):
            connection, response = connect(node, bucket, [CREATED])
            stack.enter_context(contextlib.closing(connection))
            statuses.append(response.status)
        assert statuses == [200] * 384 + [503]
        stack.enter_context(Listener(node, "", [CREATED], Account(node).key))


@pytest.mark.lengthy
def test_a_listener_that_reads_nothing_is_disconnected(cluster):
    node, bucket, s3 = cluster.nodes[0], new_bucket(cluster), cluster.nodes[0].s3()
    connection, response = connect(node, bucket, [REMOVED])
    keys = {"Objects": [{"Key": f"{number:04}" * 250} for number in range(1000)], "Quiet": True}
    with contextlib.closing(connection):
        for _ in range(9):
            s3.delete_objects(Bucket=bucket, Delete=keys)
        with pytest.raises((http.client.IncompleteRead, ConnectionError)):
            response.read()


@pytest.mark.lengthy
def test_minio_py_listens(cluster):
    bucket, s3 = new_bucket(cluster), cluster.nodes[1].s3()
    client = Minio(
        f"127.0.0.1:{cluster.nodes[0].s3_port}", access_key=cluster.key[0], secret_key=cluster.key[1], secure=False
    )
    with (
        ThreadPoolExecutor(1) as pool,
        client.listen_bucket_notification(bucket_name=bucket, events=(CREATED,)) as events,
    ):
        first = pool.submit(next, events)
        until(first.done, PATIENCE, lambda: "no event", lambda: s3.put_object(Bucket=bucket, Key="k", Body=b""))
        assert first.result()["Records"][0]["s3"]["object"]["key"] == "k"


@contextlib.contextmanager
def running_mc(cluster, directory, *arguments):
    """Runs `mc` against node 1, and yields once it listens."""
    node = cluster.nodes[0]
    until(lambda: node.metric("quorate_watch_subscribers") == 0, PATIENCE, lambda: "listeners remain")
    environment = Shell(node.s3_port, cluster.key, directory).environment
    with subprocess.Popen([MC, *arguments], env=environment, stdout=(directory / "output").open("w")) as process:
        try:
            until(lambda: node.metric("quorate_watch_subscribers") > 0, PATIENCE, lambda: "mc does not listen")
            yield directory / "output"
        finally:
            process.kill()


@needs_mc
def test_mc_watch_prints_events(cluster, tmp_path):
    bucket, s3 = new_bucket(cluster, "quorum"), cluster.nodes[1].s3()
    with running_mc(cluster, tmp_path, "watch", "--json", f"store/{bucket}") as output:

        def write():
            s3.put_object(Bucket=bucket, Key="dir/a b", Body=b"123")

        until(lambda: "\n" in output.read_text(), PATIENCE, output.read_text, write)
    event = json.loads(output.read_text().splitlines()[0])["events"]
    assert (event["type"], event["size"]) == ("s3:ObjectCreated:Put", 3)
    assert event["path"].endswith(f"/{bucket}/dir/a b")


@needs_mc
def test_mc_mirror_follows_a_bucket(cluster, tmp_path):
    source, copy, s3 = new_bucket(cluster), new_bucket(cluster), cluster.nodes[2].s3()
    s3.put_object(Bucket=source, Key="old", Body=b"old")
    arguments = ["mirror", "--watch", "--overwrite", "--remove", f"store/{source}", f"store/{copy}"]
    with running_mc(cluster, tmp_path, *arguments) as output:

        def has(keys):
            return [it["Key"] for it in s3.list_objects_v2(Bucket=copy).get("Contents", [])] == keys

        until(lambda: has(["old"]), PATIENCE, output.read_text)
        s3.put_object(Bucket=source, Key="dir/new", Body=b"new")
        s3.delete_object(Bucket=source, Key="old")
        until(lambda: has(["dir/new"]), PATIENCE, output.read_text)
    assert stored(s3, copy) == {"dir/new": b"new"}


@pytest.mark.lengthy
def test_a_restarted_gateway_reports_again_and_a_shutdown_ends_the_stream(cluster):
    bucket, (serving, gateway, _) = new_bucket(cluster), cluster.nodes
    with Listener(serving, bucket, [REMOVED]) as listener:
        gateway.kill()
        gateway.start(wait="ready")

        def delete():
            send(gateway, "DELETE", f"/{bucket}/k")

        until(lambda: not listener.lines.empty(), PATIENCE, lambda: "no event after the restart", delete)
        assert serving.stop() == 0
        while isinstance(line := listener.line(), dict):
            pass
        assert line == "ended"
    serving.start(wait="ready")
