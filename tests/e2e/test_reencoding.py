"""Erasure codes and zones, and the background job that re-encodes stored objects."""

import base64
import hashlib
import json
import re

import pytest

from cluster import Node, until
from content import MIB, data, digest
from membership import wait_until_replicated

COLD = "STANDARD_IA"
SIZE = MIB + 300_000
PATIENCE = 300
# A shrinking plan waits for two thirds of this before its last check.
FAST = '[limits]\nrequest_deadline = "9s"\n'
CODED = f'[classes.{COLD}]\ncode = "4+2"\n'
SECRET = hashlib.sha256(b"a customer's key").digest()
CUSTOMER_KEY = {
    "SSECustomerAlgorithm": "AES256",
    "SSECustomerKey": base64.b64encode(SECRET).decode(),
    "SSECustomerKeyMD5": base64.b64encode(hashlib.md5(SECRET).digest()).decode(),
}


@pytest.fixture
def zoned(new_cluster, monkeypatch):
    """Makes a cluster whose nodes lie in the zones that a string names, one letter for each node."""

    def make(zones, config=""):
        write_config = Node.write_config

        def with_zone(node, *arguments, **options):
            write_config(node, *arguments, **options)
            text = node.config.read_text().replace("[cluster]\n", "[cluster]\npartitions = 64\n")
            node.config.write_text(text.replace(f"zone-{node.number}", zones[node.number - 1]))

        monkeypatch.setattr(Node, "write_config", with_zone)
        return new_cluster(len(zones), more_config=FAST + config)

    return make


def cli_json(node, *arguments):
    return json.loads(node.cli(*arguments, "-o", "json", check=False).stdout)


def create(cluster, bucket, *options):
    cluster.nodes[0].cli("bucket", "create", bucket, "--owner", cluster.key[0], *options)


def put(client, bucket, key, **options):
    """Stores an object whose bytes follow from its key."""
    return client.put_object(Bucket=bucket, Key=key, Body=data(key, SIZE), StorageClass=COLD, **options)


def assert_readable(client, bucket, keys):
    for key in keys:
        assert digest(client.get_object(Bucket=bucket, Key=key)["Body"].read()) == digest(data(key, SIZE)), key


def codes(node, bucket, keys):
    """The erasure codes of the objects; None stands for replicas."""
    return {extent["code"] for key in keys for extent in cli_json(node, "object", "bytes", bucket, key)["extents"]}


def findings(node):
    return {finding["code"]: finding for finding in cli_json(node, "status")["health"]["findings"]}


def total(cluster, metric):
    return sum(node.metric(metric) for node in cluster.nodes if node.alive())


def kill(via, nodes):
    """Kills the nodes, and waits until `via` knows that they are down."""
    for node in nodes:
        node.kill()

    def down():
        return {node["name"] for node in cli_json(via, "status")["nodes"] if node["liveness"] != "up"}

    until(lambda: down() >= {f"n{node.number}" for node in nodes}, PATIENCE, lambda: str(down()))


def state(client, bucket, key, **options):
    """Everything that a client sees of an object."""
    got = client.get_object(Bucket=bucket, Key=key, **options)
    del got["ResponseMetadata"]
    return {**got, "Body": digest(got["Body"].read())}


def upload_parts(client, bucket, key, parts, **options):
    """Uploads the parts, and returns the arguments that complete the upload."""
    where = {"Bucket": bucket, "Key": key}
    where["UploadId"] = client.create_multipart_upload(**where, StorageClass=COLD, **options)["UploadId"]
    sent = [
        {"PartNumber": number, "ETag": client.upload_part(**where, PartNumber=number, Body=part)["ETag"]}
        for number, part in enumerate(parts, 1)
    ]
    return {**where, "MultipartUpload": {"Parts": sent}}


def store_every_kind(cluster):
    """Stores erasure-coded objects of every kind, and returns the arguments that read each of them."""
    client, secure = cluster.nodes[0].s3(), cluster.nodes[0].s3(tls=True)
    reads = []
    for level in ("strong", "strict", "quorum", "eventual", "all"):
        bucket = f"level-{level}"
        create(cluster, bucket, "--level", level)
        put(client, bucket, "plain", Metadata={"level": level}, Tagging="a=b")
        put(client, bucket, "sse-s3", ServerSideEncryption="AES256")
        put(secure, bucket, "sse-c", **CUSTOMER_KEY)
        reads += [(bucket, "plain", {}), (bucket, "sse-s3", {}), (bucket, "sse-c", CUSTOMER_KEY)]
    for bucket, key, _ in reads:
        wait_until_replicated(cluster.nodes[0], bucket, key)
    parts = [data("first", 5 * MIB), data("short last", 1000)]
    client.complete_multipart_upload(**upload_parts(client, "level-quorum", "multipart", parts))
    reads.append(("level-quorum", "multipart", {}))

    create(cluster, "versions")
    put(client, "versions", "key")
    reads.append(("versions", "key", {"VersionId": "null"}))
    client.put_bucket_versioning(Bucket="versions", VersioningConfiguration={"Status": "Enabled"})
    client.put_object_lock_configuration(Bucket="versions", ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"})
    lock = {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": "2100-01-01T00:00:00Z"}
    for key, options in [("key", lock), ("key", {"ObjectLockLegalHoldStatus": "ON"}), ("hidden", {})]:
        reads.append(("versions", key, {"VersionId": put(client, "versions", key, **options)["VersionId"]}))
    client.delete_object(Bucket="versions", Key="hidden")
    return reads


@pytest.mark.lengthy
def test_shrinking_from_six_nodes_to_three_reencodes_everything_first(zoned):
    cluster = zoned("abcabc")
    first = cluster.nodes[0]
    client, secure = first.s3(), first.s3(tls=True)
    reads = store_every_kind(cluster)
    part = data("open part", SIZE)
    opened = upload_parts(client, "level-strong", "open", [part], ServerSideEncryption="AES256")
    # The default code needs all six fragments here, so a slow node causes replicas that the job then converts.
    plain = [(bucket, key) for bucket, key, options in reads if key == "plain"]
    until(lambda: all(codes(first, bucket, [key]) == {"4+2"} for bucket, key in plain), PATIENCE, cluster.tails)

    def everything():
        listed = client.list_object_versions(Bucket="versions")
        parts = client.list_parts(Bucket="level-strong", Key="open", UploadId=opened["UploadId"])["Parts"]
        objects = [state(secure, bucket, key, **options) for bucket, key, options in reads]
        return objects, listed["Versions"], listed["DeleteMarkers"], parts

    before = everything()
    first.cli("repair", "pause")
    first.cli("layout", "stage", "remove", "n4", "n5", "n6")
    plan = cli_json(first, "layout", "plan")
    assert plan["dangers"] == []
    assert "re-encodes these objects to replicas" in " ".join(plan["warnings"])
    first.cli("layout", "commit")

    until(lambda: "repair is paused" in first.cli("transfers").stdout, PATIENCE, lambda: first.cli("transfers").stdout)
    assert "Node removal continues when re-encoding has finished" in first.cli("transfers").stdout
    info = ("bucket", "info", "level-all")
    left = re.compile(r"To re-encode .* in 3 objects")
    until(lambda: left.search(first.cli(*info).stdout), PATIENCE, lambda: first.cli(*info).stdout)
    put(client, "level-strong", "during the plan")
    assert codes(first, "level-strong", ["during the plan"]) == {None}
    first.cli("repair", "resume")
    until(lambda: not cli_json(first, "transfers")["is_moving"], 2 * PATIENCE, lambda: first.cli("transfers").stdout)

    assert total(cluster, "quorate_reencoded_objects_total") >= len(plain)
    for node in cluster.nodes[3:]:
        node.kill()
    assert everything() == before
    client.complete_multipart_upload(**opened)
    assert state(client, "level-strong", "open")["Body"] == digest(part)
    assert_readable(client, "level-strong", ["during the plan"])


@pytest.mark.lengthy
def test_objects_written_during_an_outage_are_erasure_coded_afterwards(zoned):
    cluster = zoned("abcabc")
    first, client = cluster.nodes[0], cluster.nodes[0].s3()
    buckets, keys = ["strong", "quorum"], ["one", "two", "three"]
    for bucket in buckets:
        create(cluster, bucket, "--level", bucket)

    # Five fragments of 4+2 would not survive the loss of another zone.
    kill(first, [cluster.nodes[5]])
    for bucket in buckets:
        for key in keys:
            put(client, bucket, key)
        assert codes(first, bucket, keys) == {None}
    before = [state(client, bucket, key) for bucket in buckets for key in keys]
    cluster.nodes[5].start(wait="ready")

    until(lambda: all(codes(first, bucket, keys) == {"4+2"} for bucket in buckets), PATIENCE, cluster.tails)
    assert "reencoding" in first.cli("workers").stdout
    until(lambda: total(cluster, "quorate_reencoding_pending_objects") == 0, PATIENCE, cluster.tails)
    until(lambda: set(findings(first)) <= {"NOT_PROVEN"}, PATIENCE, lambda: first.cli("status").stdout)
    kill(first, [cluster.nodes[1], cluster.nodes[4]])
    assert [state(client, bucket, key) for bucket in buckets for key in keys] == before
    assert total(cluster, "quorate_lww_conflicts_total") == 0


def test_the_default_code_survives_the_largest_of_three_uneven_zones(zoned):
    cluster = zoned("cbbaaa")
    first, keys = cluster.nodes[0], [f"key {number}" for number in range(4)]
    create(cluster, "uneven")
    for key in keys:
        put(first.s3(), "uneven", key)

    kill(first, cluster.nodes[3:])

    assert_readable(first.s3(), "uneven", keys)


@pytest.mark.lengthy
def test_a_zone_unsafe_code_raises_warnings_whose_advice_works(zoned):
    cluster = zoned("cbbaaa", CODED)
    first, keys = cluster.nodes[0], [f"key {number}" for number in range(4)]
    create(cluster, "uneven")
    for key in keys:
        put(first.s3(), "uneven", key)
    assert codes(first, "uneven", keys) == {"4+2"}

    def summary():
        return findings(first).get("OBJECTS_ZONE_UNSAFE", {}).get("summary", "")

    until(lambda: summary().startswith("4 erasure-coded objects"), PATIENCE, lambda: first.cli("status").stdout)
    for code in ("CLASS_ZONE_UNSAFE", "OBJECTS_ZONE_UNSAFE"):
        assert f'set code = "copies" in [classes.{COLD}]' in findings(first)[code]["next"]

    cluster.more_config = FAST + CODED.replace("4+2", "copies")
    for node in cluster.nodes:
        node.stop()
        node.write_config()
        node.start(wait="ready")

    until(lambda: codes(first, "uneven", keys) == {None}, PATIENCE, lambda: first.cli("transfers").stdout)
    until(lambda: set(findings(first)) <= {"NOT_PROVEN"}, PATIENCE, lambda: first.cli("status").stdout)
    kill(first, cluster.nodes[3:])
    assert_readable(first.s3(), "uneven", keys)


@pytest.mark.lengthy
def test_removing_a_dead_node_of_six_reencodes_from_the_remaining_fragments(zoned):
    cluster = zoned("abcabc")
    first, client = cluster.nodes[0], cluster.nodes[0].s3()
    buckets, keys = ["strong", "eventual"], [f"key {number}" for number in range(4)]
    for bucket in buckets:
        create(cluster, bucket, "--level", bucket)
        for key in keys:
            put(client, bucket, key)
            wait_until_replicated(first, bucket, key)
    until(lambda: all(codes(first, bucket, keys) == {"4+2"} for bucket in buckets), PATIENCE, cluster.tails)
    kill(first, [cluster.nodes[5]])

    # At the level eventual, the dead node may have been the only replica of a write.
    refused = first.cli("node", "remove", "n6", "--yes", check=False)
    assert refused.returncode == 1 and "may lose recent writes to bucket eventual" in refused.stderr
    first.cli("node", "remove", "n6", "--yes", "--force")
    until(lambda: not cli_json(first, "transfers")["is_moving"], 2 * PATIENCE, lambda: first.cli("transfers").stdout)

    for bucket in buckets:
        assert codes(first, bucket, keys) == {None}
        assert_readable(client, bucket, keys)


@pytest.mark.lengthy
def test_shrinking_from_nine_nodes_to_six_narrows_the_code_although_a_node_crashes(zoned):
    cluster = zoned("abcabcabc")
    first, client = cluster.nodes[0], cluster.nodes[0].s3()
    keys = [f"key {number}" for number in range(24)]
    create(cluster, "wide")
    for key in keys:
        put(client, "wide", key)
    until(lambda: codes(first, "wide", keys) == {"6+3"}, PATIENCE, cluster.tails)
    done = total(cluster, "quorate_reencoded_objects_total")

    assert "re-encodes these objects to 4+2" in first.cli("node", "remove", "n7", "n8", "n9", "--yes").stderr
    until(lambda: total(cluster, "quorate_reencoded_objects_total") > done, PATIENCE, cluster.tails)
    cluster.nodes[1].kill()
    cluster.nodes[1].start(wait="ready")
    until(lambda: not cli_json(first, "transfers")["is_moving"], 2 * PATIENCE, lambda: first.cli("transfers").stdout)
    for node in cluster.nodes[6:]:
        node.kill()

    assert_readable(client, "wide", keys)
    until(lambda: codes(first, "wide", keys) == {"4+2"}, PATIENCE, lambda: first.cli("transfers").stdout)
    assert_readable(client, "wide", keys)
