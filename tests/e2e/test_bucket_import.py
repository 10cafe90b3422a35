"""`quorate bucket import`, from a second Quorate cluster and from a real MinIO server."""

import json
import os
import random
import secrets
import subprocess
import threading
import time
import urllib.request
from types import SimpleNamespace

import pytest
from botocore.exceptions import ClientError

from cluster import clean_environment, free_port, until
from content import MIB, data
from iam_accounts import Account
from minio_clients import SDKS
from programs import run, stored
from refusals import refused
from replicas import Relay, add_target, catch_up, new_bucket, replicate, rule, verify
from test_console import chromium, new_tab  # noqa: F401 (fixtures)

MINIO = SDKS / "minio-server" / "bin" / "minio"
# At this rate, the background scan copies nothing during a test.
STALLED = ("--bandwidth", "1", "--manual-finish")
PADDING = b"." * 1000


@pytest.fixture(scope="module")
def cluster(new_module_cluster):
    return new_module_cluster(3)


@pytest.fixture(scope="module")
def origin(new_module_cluster):
    return new_module_cluster(1)


class Migration:
    """A bucket in the origin, its target, and the bucket of the same name in the cluster."""

    def __init__(self, cluster, endpoint, key):
        self.name = f"i-{secrets.token_hex(6)}"
        self.node, self.old, self.new = cluster.nodes[0], cluster.client(endpoint, key), cluster.nodes[1].s3()
        self.old.create_bucket(Bucket=self.name)
        flags = ["--bucket", self.name, "--access-key-id", key[0], "--secret-access-key", key[1], "--allow", "*"]
        self.arn = json.loads(self.node.cli("target", "add", self.name, endpoint, *flags, "-o", "json").stdout)["arn"]

    def at(self, key, **more):
        return {"Bucket": self.name, "Key": key, **more}

    def fill(self, *keys):
        for key in keys:
            self.old.put_object(**self.at(key, Body=key.encode() + PADDING))

    def upload(self, key, *parts, **options):
        upload = self.at(key, UploadId=self.old.create_multipart_upload(**self.at(key, **options))["UploadId"])
        listed = [
            {"PartNumber": number, "ETag": self.old.upload_part(**upload, PartNumber=number, Body=part)["ETag"]}
            for number, part in enumerate(parts, 1)
        ]
        self.old.complete_multipart_upload(**upload, MultipartUpload={"Parts": listed})

    def command(self, *arguments, code=0):
        done = self.node.cli("bucket", "import", *arguments, "-o", "json", check=False)
        assert done.returncode == code, done.stdout + done.stderr
        return json.loads(done.stdout) if done.stdout else done.stderr

    def start(self, *flags):
        return self.command(self.name, "--from", self.name, *flags)

    def finish(self):
        """Lifts the bandwidth limit, and waits for the end of the import."""
        self.start()
        # MinIO may hide keys, so its import waits for the operator.
        server = self.old.head_bucket(Bucket=self.name)["ResponseMetadata"]["HTTPHeaders"].get("server", "")
        status = self.command("finish" if server.startswith("MinIO") else "wait", self.name, "--timeout", "80")
        assert status["state"] == "finished", status
        return status

    def read(self, key, **more):
        return self.new.get_object(**self.at(key, **more))["Body"].read()

    def listing(self, operation="list_objects_v2", size=1000, **query):
        """Returns the keys and common prefixes of all pages."""
        found = []
        for page in self.new.get_paginator(operation).paginate(
            Bucket=self.name, PaginationConfig={"PageSize": size}, **query
        ):
            names = [it["Key"] for it in page.get("Contents", []) + page.get("Versions", [])]
            names += [it["Prefix"] for it in page.get("CommonPrefixes", [])]
            assert len(names) <= size
            found += sorted(names)
        return found

    def attributes(self, client, key):
        """Returns everything about an object that an import must keep."""
        head = client.head_object(**self.at(key, ChecksumMode="ENABLED"))
        names = ["ETag", "LastModified", "ContentLength", "ContentType", "CacheControl", "ContentEncoding", "Metadata"]
        return {name: head.get(name) for name in names}, client.get_object_tagging(**self.at(key))["TagSet"]


@pytest.fixture
def migration(cluster, origin):
    return Migration(cluster, origin.nodes[0].endpoint, origin.key)


def check_objects_are_kept(migration):
    """Checks data and attributes before the objects are copied, and again after the import."""
    m, large = migration, [data(1, 5 * MIB), data(2, 70_000)]
    described = {"ContentType": "text/x", "CacheControl": "no-cache", "Metadata": {"colour": "red"}, "Tagging": "a=1"}
    m.old.put_object(**m.at("dir/é +%41", Body=b"small" + PADDING, ContentEncoding="gzip", **described))
    m.old.put_object(**m.at("empty", Body=b""))
    m.upload("large", *large, **described)
    expected = {key: m.attributes(m.old, key) for key in ("dir/é +%41", "empty", "large")}
    time.sleep(1.1)
    started = m.start(*STALLED)
    assert (started["created"], started["owner"], started["state"]) == (True, m.node.cluster.key[0], "copying")

    def check():
        assert {key: m.attributes(m.new, key) for key in expected} == expected
        assert m.read("large", Range=f"bytes={5 * MIB - 2}-{5 * MIB + 1}") == large[0][-2:] + large[1][:2]
        assert m.read("large", PartNumber=2) == large[1]
        assert stored(m.new, m.name) == {"dir/é +%41": b"small" + PADDING, "empty": b"", "large": b"".join(large)}
        for missing in ("missing", "dir//x", "dir"):
            with refused("NoSuchKey"):
                m.read(missing)

    check()
    m.finish()
    for key in expected:
        m.old.delete_object(**m.at(key))
    check()


def check_listings_are_merged(migration):
    m = migration
    m.fill("a", "b/1", "b/2", "c/1", "c/2", "d", "e/x/1", "f", "g", "h/1")
    m.start(*STALLED)
    for key in ("aa", "b/3", "d", "z/1"):
        m.new.put_object(**m.at(key, Body=b"new"))
    m.new.delete_objects(Bucket=m.name, Delete={"Objects": [{"Key": key} for key in ("c/1", "c/2", "f", "g", "h/1")]})
    m.new.delete_object(**m.at("b/1"))
    m.new.put_object(**m.at("e/gone", Body=b""))
    m.new.delete_object(**m.at("e/gone"))
    keys = ["a", "aa", "b/2", "b/3", "d", "e/x/1", "z/1"]

    def check():
        for operation in ("list_objects", "list_objects_v2"):
            for size in (1, 2, 1000):
                assert m.listing(operation, size) == keys
                assert m.listing(operation, size, Delimiter="/") == ["a", "aa", "b/", "d", "e/", "z/"]
        assert m.listing("list_object_versions", 2) == keys
        assert m.listing(Prefix="e/", Delimiter="/") == ["e/x/"]
        assert m.listing(Prefix="b/", StartAfter="a") == ["b/2", "b/3"]
        assert m.listing(Prefix="b/", StartAfter="c") == []
        assert m.listing(StartAfter="b/2") == keys[3:]
        assert m.new.list_objects_v2(Bucket=m.name, Prefix="d")["Contents"][0]["Size"] == 3
        with refused("NoSuchKey"):
            m.read("f")

    check()
    assert m.finish()["copied_objects"] == 3
    check()


def test_objects_are_served_and_copied_with_their_attributes(migration):
    check_objects_are_kept(migration)


def test_listings_merge_both_sides_and_hide_deleted_keys(migration):
    check_listings_are_merged(migration)


def test_writes_treat_the_objects_of_the_origin_as_present(migration):
    m = migration
    m.fill("create", "replace", "append", "tag", "source", "self", "delete")
    m.upload("large", data(3, 5 * MIB), b"end")
    m.start(*STALLED)

    with refused("PreconditionFailed"):
        m.new.put_object(**m.at("create", Body=b"", IfNoneMatch="*"))
    m.new.put_object(**m.at("fresh", Body=b"fresh", IfNoneMatch="*"))
    with refused("PreconditionFailed"):
        m.new.delete_object(**m.at("delete", IfMatch='"other"'))
    m.new.delete_object(**m.at("delete", IfMatch=m.old.head_object(**m.at("delete"))["ETag"]))
    m.new.put_object(**m.at("delete", Body=b"again", IfNoneMatch="*"))
    m.new.put_object(**m.at("replace", Body=b"replaced", IfMatch=m.old.head_object(**m.at("replace"))["ETag"]))
    m.new.put_object(**m.at("append", Body=b"!", WriteOffsetBytes=len(b"append" + PADDING)))
    m.new.put_object_tagging(**m.at("tag", Tagging={"TagSet": [{"Key": "k", "Value": "v"}]}))
    m.new.copy_object(**m.at("copy", CopySource=f"{m.name}/source"))
    m.new.copy_object(**m.at("large copy", CopySource=f"{m.name}/large"))
    m.new.copy_object(**m.at("self", CopySource=f"{m.name}/self", MetadataDirective="REPLACE", Metadata={"n": "1"}))
    m.finish()

    expected = stored(m.old, m.name)
    expected |= {"fresh": b"fresh", "delete": b"again", "replace": b"replaced", "append": expected["append"] + b"!"}
    assert stored(m.new, m.name) == expected | {"copy": expected["source"], "large copy": expected["large"]}
    assert m.new.get_object_tagging(**m.at("tag"))["TagSet"] == [{"Key": "k", "Value": "v"}]
    assert m.new.head_object(**m.at("self"))["Metadata"] == {"n": "1"}


def test_a_versioned_and_encrypted_bucket_receives_null_versions(migration):
    m = migration
    m.old.put_bucket_versioning(Bucket=m.name, VersioningConfiguration={"Status": "Enabled"})
    m.fill("overwritten", "marked", "removed", "hidden")
    m.old.delete_object(**m.at("hidden"))
    m.upload("large", data(4, 5 * MIB), b"end")
    m.new.create_bucket(Bucket=m.name)
    m.new.put_bucket_versioning(Bucket=m.name, VersioningConfiguration={"Status": "Enabled"})
    rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms"}}
    m.new.put_bucket_encryption(Bucket=m.name, ServerSideEncryptionConfiguration={"Rules": [rule]})
    assert "versioned" in m.start(*STALLED)["warnings"][0]

    m.new.put_object(**m.at("overwritten", Body=b"new"))
    marker = m.new.delete_object(**m.at("marked"))["VersionId"]
    m.new.delete_object(**m.at("removed", VersionId="null"))
    assert m.listing() == ["large", "overwritten"]
    m.finish()

    m.new.delete_object(**m.at("marked", VersionId=marker))
    assert m.listing("list_object_versions") == ["large", "marked", "overwritten", "overwritten"]
    assert m.read("overwritten", VersionId="null") == b"overwritten" + PADDING
    assert m.read("large") == data(4, 5 * MIB) + b"end"
    head = m.new.head_object(**m.at("large"))
    assert (head["ServerSideEncryption"], head["ETag"]) == ("aws:kms", m.old.head_object(**m.at("large"))["ETag"])


def test_exact_replicas_are_verified_only_after_the_import(migration, origin):
    m = migration
    m.fill("first", "second")
    m.start(*STALLED)
    arn = add_target(m.node, origin.nodes[0].endpoint, new_bucket(m.old), origin.key)
    replicate(m.node.s3(), m.name, rule(arn, ExistingObjectReplication={"Status": "Enabled"}))

    early = m.node.cli("replication", "verify", m.name, check=False)
    assert early.returncode == 1 and "an import is running" in early.stdout, early.stdout + early.stderr
    m.finish()
    catch_up(m.node, m.name)
    assert verify(m.node, m.name) == (0, {})


def test_cancelling_shows_the_loss_and_needs_force(migration):
    m = migration
    m.fill("read", "unread")
    m.start(*STALLED)
    with refused("InvalidRequest"):
        m.new.delete_bucket(Bucket=m.name)
    m.read("read")
    assert m.node.cli("target", "remove", m.name, check=False).returncode == 1

    loss = {"objects": 1, "bytes": 1006, "keys": ["unread"], "complete": True, "error": None}
    assert m.command("cancel", m.name, code=1) == {"cancelled": False, "loss": loss}
    assert m.listing() == ["read", "unread"]
    assert m.command("cancel", m.name, "--force") == {"cancelled": True, "loss": loss}
    assert m.listing() == ["read"]
    assert m.command("wait", m.name, code=1)["state"] == "cancelled"
    assert "--again" in m.command(m.name, "--from", m.name, code=1)
    m.start("--again", *STALLED)
    assert m.listing() == ["read", "unread"]
    m.finish()
    # The node that coordinates the deletion may learn of the import's end later than the first node.
    for node in m.node.cluster.nodes:
        node.cli("bucket", "import", "wait", m.name, "--timeout", "80").check_returncode()
    for key in ("read", "unread"):
        m.new.delete_object(**m.at(key))
    m.new.delete_bucket(Bucket=m.name)


@pytest.mark.lengthy
def test_a_late_write_to_the_origin_is_copied_or_reported(migration):
    m = migration
    m.fill("changed")
    m.start("--manual-finish")
    assert m.command("wait", m.name, "--timeout", "60")["state"] == "ready"
    m.fill("late")
    m.old.put_object(**m.at("changed", Body=b"changed in the origin"))

    status = m.command("finish", m.name, "--timeout", "60", code=3)
    assert [it["key"] for it in status["last_pass"]["problems"]] == ["changed"]
    assert "IMPORT_STALLED" in m.node.cli("status").stdout
    m.new.put_object(**m.at("changed", Body=b"resolved"))
    assert m.command("finish", m.name, "--timeout", "60")["state"] == "finished"
    assert stored(m.new, m.name) == {"changed": b"resolved", "late": b"late" + PADDING}


@pytest.mark.lengthy
def test_unsuitable_buckets_and_targets_are_rejected(cluster, migration):
    m = migration
    assert "does not exist" in m.command(m.name, "--from", "nowhere", code=1)
    m.node.cli("bucket", "create", m.name, "--level", "quorum")
    assert "--level strong" in m.command(m.name, "--from", m.name, code=1)
    itself = Migration(cluster, cluster.nodes[2].endpoint, cluster.key)
    assert "itself" in itself.command(itself.name, "--from", itself.name, code=1)


def test_an_unreachable_origin_is_never_a_missing_key(migration, origin):
    m = migration
    m.fill("copied", "waiting", "deleted")
    m.start(*STALLED)
    m.read("copied")
    origin.nodes[0].kill()
    try:
        for key in ("waiting", "missing"):
            with refused("ServiceUnavailable", status=503):
                m.read(key)
        with pytest.raises(ClientError, match="being imported") as failure:
            m.listing()
        assert str(origin.nodes[0].s3_port) not in str(failure.value)
        assert m.read("copied") == b"copied" + PADDING
        m.new.put_object(**m.at("written", Body=b""))
        m.new.delete_object(**m.at("deleted"))
        with refused("NoSuchKey"):
            m.read("deleted")
        assert m.command("cancel", m.name, code=1)["loss"]["complete"] is False
        m.start()
        assert "origin" in m.command("wait", m.name, "--timeout", "60", code=3)["error"]
    finally:
        origin.nodes[0].start(wait="ready")
    until(lambda: m.command("status", m.name)["state"] == "finished", 60, lambda: "the import did not resume")
    assert m.listing() == ["copied", "waiting", "written"]


def test_a_wrong_size_in_the_listing_does_not_stall_a_limited_scan(migration, origin, request):
    m, relay = migration, Relay(origin.nodes[0].s3_port)
    request.addfinalizer(relay.close)
    relay.rewrite = lambda body: body.replace(b"<Size>1001</Size>", b"<Size>4000000000000</Size>")
    m.fill("k")
    m.node.cli("target", "set", m.name, "--url", relay.url)

    m.start("--bandwidth", "100000")

    # The scan ends, and reports that the listing disagrees with the copy.
    status = m.command("wait", m.name, "--timeout", "80", code=3)
    assert status["copied_objects"] == 1 and [it["key"] for it in status["last_pass"]["problems"]] == ["k"]
    assert stored(m.new, m.name) == {"k": b"k" + PADDING}


def test_another_node_continues_the_scan_of_a_killed_node(cluster, migration):
    m, keys = migration, [f"key-{number:02}" for number in range(60)]
    m.fill(*keys)

    def copied(node):
        return node.metric("quorate_import_copied_bytes_total")

    before = {node: copied(node) for node in cluster.nodes}
    m.start("--bandwidth", "8000")
    m.new.delete_object(**m.at(keys.pop()))
    until(lambda: any(copied(node) > before[node] for node in cluster.nodes), 60, lambda: "nothing is copied")
    scanning = max(cluster.nodes, key=lambda node: copied(node) - before[node])
    scanning.kill()
    m.node = next(node for node in cluster.nodes if node is not scanning)
    m.new = m.node.s3()

    until(lambda: m.command("status", m.name)["state"] == "finished", 120, lambda: m.command("status", m.name))
    assert stored(m.new, m.name) == {key: key.encode() + PADDING for key in keys}
    scanning.start(wait="ready")
    cluster.wait_until_connected()


@pytest.mark.lengthy
@pytest.mark.needs("chromium")
def test_the_console_starts_and_cancels_an_import(migration, request):
    m = migration
    m.fill("<b>unread</b>")
    tab = request.getfixturevalue("new_tab")(m.node.admin_url).as_operator(m.node.cluster.token)
    tab.follow("Imports")
    tab.press("Import a bucket")
    tab.type("Bucket", m.name)
    tab.type("Origin", m.name)
    tab.type("Bandwidth per second", "1")
    tab.sees(f"quorate bucket import {m.name} --from {m.name} --bandwidth 1")
    tab.confirm("Import")
    card = tab.page.locator("section.card", has_text=m.name)
    tab.press("Cancel import", within=card)
    if directory := os.environ.get("E2E_CONSOLE_PICTURES"):
        tab.page.screenshot(path=f"{directory}/imports.png", full_page=True)
    tab.press("Cancel import")
    tab.sees("<b>unread</b>")
    assert m.command("status", m.name)["state"] == "copying"
    tab.confirm("Cancel anyway")
    assert m.command("status", m.name)["state"] == "cancelled"


def test_a_large_encrypted_object_is_stored_in_chunks_and_keeps_its_parts(migration: Migration) -> None:
    m, parts = migration, [data(1, 5 * MIB), data(2, 70_000)]
    m.upload("large", *parts, ServerSideEncryption="AES256")

    m.finish()

    assert [m.read("large", PartNumber=number) for number in (1, 2)] == parts
    assert m.new.head_object(**m.at("large"))["ServerSideEncryption"] == "AES256"
    assert "Uploads" not in m.new.list_multipart_uploads(Bucket=m.name)


@pytest.fixture
def minio(tmp_path):
    endpoint, key = f"http://127.0.0.1:{free_port()}", ("minio-root", secrets.token_hex(8))
    quiet = {"MINIO_UPDATE": "off", "MINIO_BROWSER": "off", "MINIO_CALLHOME_ENABLE": "off"}
    environment = clean_environment(HOME=str(tmp_path), MINIO_ROOT_USER=key[0], MINIO_ROOT_PASSWORD=key[1], **quiet)
    command = [MINIO, "server", "--quiet", "--address", endpoint.removeprefix("http://"), tmp_path / "drive"]

    def is_ready():
        try:
            with urllib.request.urlopen(f"{endpoint}/minio/health/cluster", timeout=5):
                return True
        except OSError:
            return False

    with subprocess.Popen(command, env=environment, stdout=subprocess.DEVNULL) as process:
        try:
            until(is_ready, 60, lambda: "MinIO did not start")
            yield SimpleNamespace(endpoint=endpoint, key=key)
        finally:
            process.kill()


@pytest.mark.lengthy
@pytest.mark.parametrize("check", [check_objects_are_kept, check_listings_are_merged])
def test_minio_as_the_origin(cluster, minio, check):
    check(Migration(cluster, minio.endpoint, minio.key))


class LiveClient(threading.Thread):
    """A client without retries that checks every response against its own model of the bucket."""

    def __init__(self, migration, objects):
        super().__init__()
        self.m, self.objects, self.s3 = migration, objects, migration.old
        self.requests, self.failure, self.stopping = 0, None, threading.Event()

    def run(self):
        generator = random.Random(1)
        try:
            while not self.stopping.wait(0.02):
                self.request(self.s3, generator)
                self.requests += 1
        except Exception as failure:  # noqa: BLE001 - the test reports it
            self.failure = failure

    def request(self, s3, generator):
        number = generator.randrange(700)
        key, kind = f"d{number % 7}/{number}", generator.choice(["get", "get", "get", "put", "delete", "list"])
        if kind == "put":
            self.objects[key] = data(self.requests, generator.randrange(30_000))
            s3.put_object(**self.m.at(key, Body=self.objects[key]))
        elif kind == "delete":
            self.objects.pop(key, None)
            s3.delete_object(**self.m.at(key))
        elif kind == "list":
            listed = s3.list_objects_v2(Bucket=self.m.name, Prefix=key[:3])["Contents"]
            expected = {it: len(body) for it, body in self.objects.items() if it.startswith(key[:3])}
            assert {it["Key"]: it["Size"] for it in listed} == expected
        elif key in self.objects:
            assert s3.get_object(**self.m.at(key))["Body"].read() == self.objects[key]
        else:
            with refused("NoSuchKey"):
                s3.get_object(**self.m.at(key))

    def await_requests(self, count):
        end = self.requests + count
        until(lambda: self.requests >= end or self.failure, 120, lambda: "the client is stuck")
        assert self.failure is None, self.failure


@pytest.mark.lengthy
def test_minio_is_migrated_under_a_live_client_and_follows_by_replication(cluster, minio, tmp_path):
    m = Migration(cluster, minio.endpoint, minio.key)
    objects = {f"d{number % 7}/{number}": data(number, number * 40) for number in range(600)}
    for key, body in objects.items():
        m.old.put_object(**m.at(key, Body=body))
    m.upload("large", data(1, 5 * MIB), data(2, 6 * MIB), b"end")
    objects["large"] = data(1, 5 * MIB) + data(2, 6 * MIB) + b"end"
    client = LiveClient(m, objects)
    client.start()
    try:
        client.await_requests(50)
        # The scan starts only after the switch, because the client still writes to the origin.
        m.start(*STALLED)
        rule = {"Status": "Enabled", "Priority": 1, "Filter": {}, "DeleteMarkerReplication": {"Status": "Enabled"}}
        rules = {"Role": "", "Rules": [{**rule, "Destination": {"Bucket": m.arn}}]}
        m.new.put_bucket_replication(Bucket=m.name, ReplicationConfiguration=rules)
        client.s3 = m.new
        client.await_requests(200)
        m.finish()
        client.await_requests(100)
    finally:
        client.stopping.set()
        client.join()
    assert client.failure is None and stored(m.new, m.name) == objects

    def etags(s3):
        return {it["Key"]: it["ETag"] for it in s3.list_objects_v2(Bucket=m.name)["Contents"]}

    until(lambda: etags(m.old) == etags(m.new), 60, lambda: set(etags(m.old).items()) ^ set(etags(m.new).items()))
    remotes = {"old": (minio.endpoint, minio.key), "new": (m.node.endpoint, cluster.key)}
    (tmp_path / "rclone.conf").write_text(
        "".join(
            f"[{name}]\ntype = s3\nprovider = Minio\nendpoint = {url}\n"
            f"access_key_id = {key[0]}\nsecret_access_key = {key[1]}\n"
            for name, (url, key) in remotes.items()
        )
    )
    run(["rclone", "--config", tmp_path / "rclone.conf", "check", "--download", f"old:{m.name}", f"new:{m.name}"])
    print(f"{client.requests} requests without a failure")


def test_a_transfer_cannot_cut_a_bucket_off_from_its_origin(cluster, origin):
    it = Migration(cluster, origin.nodes[0].endpoint, origin.key)
    it.fill("old")
    it.new.create_bucket(Bucket=it.name)
    it.node.cli("target", "set", it.name, "--allow", it.name)
    it.start(*STALLED)

    refusal = it.node.cli("bucket", "set-owner", it.name, Account(it.node).key[0], check=False)

    assert refusal.returncode == 1 and "does not admit the new owner" in refusal.stderr


def test_the_progress_has_a_total_and_rises(migration):
    m, seen = migration, []
    m.fill(*"abcdefgh")
    m.start("--bandwidth", "2000", "--manual-finish")

    def is_halfway():
        seen.append(m.command("status", m.name))
        return 0 < seen[-1]["done_objects"] < 8

    until(is_halfway, 60, lambda: str(seen[-1]))
    assert (seen[-1]["total_objects"], seen[-1]["total_bytes"]) == (8, 8008) and seen[-1]["remaining_seconds"] > 0
    assert [it["done_bytes"] for it in seen] == sorted(it["done_bytes"] for it in seen)
    m.finish()
