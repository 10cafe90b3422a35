"""Small objects of erasure-coded classes are packed, and their space comes back after deletions."""

import json
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from botocore.exceptions import ClientError

from cluster import FEW_PARTITIONS, until
from content import KIB, MIB, data
from test_reencoding import CUSTOMER_KEY, cli_json, findings, kill, state, total

COLD = "STANDARD_IA"
BUCKET = "packed"
PATIENCE = 600
# A full pack takes at most 1.59 bytes per byte, and a pack that is 70 % live is not repacked.
SPARSE_RATIO = 2.3
# Each of the 16 shards may keep about one stripe unpacked.
UNPACKED_MAX = 16 * MIB
HASTY = """
[limits]
request_deadline = "3s"

[repair]
interval = "5s"
purge_lag = "15s"

[store]
read_grace = "6s"
segment_size = "1MiB"
"""
PACKING = '[packing]\nage = "1s"\nsize = "4MiB"\n'
TWO_PLUS_ONE = f'[classes.{COLD}]\ncode = "2+1"\n'


def retried(request):
    """Returns the response to a request. The short deadline of these tests lets a busy machine time out."""
    deadline = time.monotonic() + PATIENCE
    while True:
        try:
            return request()
        except ClientError as error:
            if error.response["ResponseMetadata"]["HTTPStatusCode"] != 503 or time.monotonic() > deadline:
                raise
            time.sleep(0.2)


def for_each(keys, request):
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda key: retried(lambda: request(key)), keys))


def put_all(client, sizes):
    def put(key):
        client.put_object(Bucket=BUCKET, Key=key, Body=data(key, sizes[key]), StorageClass=COLD)

    for_each(sizes, put)


def assert_readable(client, sizes):
    def check(key):
        assert client.get_object(Bucket=BUCKET, Key=key)["Body"].read() == data(key, sizes[key]), key

    for_each(sizes, check)


def packing(node):
    return cli_json(node, "bucket", "info", BUCKET)["packing"]


def is_packed(node, key):
    return cli_json(node, "object", "bytes", BUCKET, key).get("pack_offset") is not None


def file_bytes(node):
    """Returns the size of a node's segment files. Compaction may delete a file meanwhile."""
    size = 0
    for path in (node.data_dir / "segments").iterdir():
        try:
            size += path.stat().st_size
        except FileNotFoundError:
            continue
    return size


def await_ratio(cluster, sizes, limit):
    """Waits until the segment files of all nodes take at most `limit` bytes for each stored byte."""

    def ratio():
        return sum(file_bytes(node) for node in cluster.nodes) / sum(sizes.values())

    until(lambda: ratio() <= limit, PATIENCE, lambda: f"{ratio():.3f}: {packing(cluster.nodes[0])}")
    return ratio


def fill_while_paused(cluster, sizes):
    """Stores the objects while packing is paused, so that the packer finds all of them at once."""
    first = cluster.nodes[0]
    first.s3().create_bucket(Bucket=BUCKET)
    first.cli("repair", "pause")
    put_all(first.s3(), sizes)
    until(lambda: "repair is paused" in first.cli("bucket", "info", BUCKET).stdout, PATIENCE, first.tail)
    # A PUT is acknowledged by two of its three replicas.
    assert sum(file_bytes(node) for node in cluster.nodes) > 2 * sum(sizes.values())
    first.cli("repair", "resume")


@pytest.mark.lengthy
def test_packing_saves_space_and_deletions_return_it_although_a_node_is_killed(new_cluster):
    cluster = new_cluster(6, partitions=FEW_PARTITIONS, more_config=HASTY + PACKING)
    first, victim = cluster.nodes[0], cluster.nodes[3]
    shapes = ((64 * KIB, 128), (512 * KIB, 96), (MIB, 72))
    sizes = {f"{number}/{size}": size for size, count in shapes for number in range(count)}
    fill_while_paused(cluster, sizes)

    until(lambda: total(cluster, "quorate_packs_written_total") > 0, PATIENCE, first.tail)
    kill(first, [victim])
    assert_readable(first.s3(), sizes)
    victim.start(wait="ready")
    # The kill can make two nodes pack the same bodies, which leaves sparse packs.
    print(f"\nafter packing: {await_ratio(cluster, sizes, SPARSE_RATIO)():.3f}")
    until(lambda: packing(first)["pending"]["bytes"] < UNPACKED_MAX, PATIENCE, lambda: str(packing(first)))
    print(f"settled: {await_ratio(cluster, sizes, SPARSE_RATIO)():.3f}")
    assert cli_json(first, "bucket", "info", BUCKET)["holds"] == {"bytes": sum(sizes.values()), "objects": len(sizes)}
    assert "Packed " in first.cli("bucket", "info", BUCKET).stdout

    deleted = list(sizes)[::2]
    client = first.s3()
    for_each(deleted, lambda key: client.delete_object(Bucket=BUCKET, Key=key))
    sizes = {key: size for key, size in sizes.items() if key not in deleted}
    # The deletions double the ratio, to at least 3.
    print(f"after deletions: {await_ratio(cluster, sizes, SPARSE_RATIO)():.3f}")
    assert total(cluster, "quorate_packs_repacked_total") > 0
    assert_readable(client, sizes)
    listed = client.list_objects_v2(Bucket=BUCKET)["Contents"]
    assert {entry["Key"] for entry in listed} == set(sizes)


@pytest.mark.lengthy
@pytest.mark.parametrize("size", [64 * KIB, 512 * KIB, MIB])
def test_disk_use_by_object_size(new_cluster, size):
    cluster = new_cluster(6, partitions=FEW_PARTITIONS, more_config=HASTY + PACKING)
    sizes = {f"object/{number}": size for number in range(192 * MIB // size)}
    fill_while_paused(cluster, sizes)
    ratio = await_ratio(cluster, sizes, 1.6)
    time.sleep(30)
    print(f"\n{size // KIB} KiB: {ratio():.3f} bytes of segment files per byte; {packing(cluster.nodes[0])}")
    assert_readable(cluster.nodes[1].s3(), sizes)


def test_clients_cannot_tell_that_an_object_is_packed(new_cluster):
    config = HASTY + PACKING + TWO_PLUS_ONE
    cluster = new_cluster(3, partitions=FEW_PARTITIONS, more_config=config, s3_config='lifecycle_day = "1s"')
    first = cluster.nodes[0]
    client = first.s3(tls=True)
    client.create_bucket(Bucket=BUCKET)
    client.put_bucket_versioning(Bucket=BUCKET, VersioningConfiguration={"Status": "Enabled"})
    first.cli("repair", "pause")
    # Each of these objects fills one stripe, so it forms a pack even if it is alone in its shard.
    size, reads = 512 * KIB, []
    kinds = {"plain": {"Tagging": "a=b"}, "sse-s3": {"ServerSideEncryption": "AES256"}, "sse-c": CUSTOMER_KEY}
    for key, options in kinds.items():
        for version in range(2):
            body = data(f"{key}{version}", size)
            put = client.put_object(Bucket=BUCKET, Key=key, Body=body, StorageClass=COLD, **options)
            reads.append((key, {"VersionId": put["VersionId"], **(CUSTOMER_KEY if key == "sse-c" else {})}))
    client.put_object(Bucket=BUCKET, Key="aged", Body=data("aged", size))
    reads += [(key, {**options, "Range": "bytes=70000-300000"}) for key, options in reads]

    def observe():
        return [retried(lambda k=key, o=options: state(client, BUCKET, k, **o)) for key, options in reads]

    before = observe()
    first.cli("repair", "resume")
    until(lambda: packing(first)["packed"]["objects"] == 6, PATIENCE, lambda: str(packing(first)))
    assert observe() == before
    assert "Packed with other objects" in first.cli("object", "bytes", BUCKET, "sse-c").stdout

    first.cli("encryption", "rotate")
    first.cli("encryption", "rewrap")
    first.cli("encryption", "retire", "default", "1")
    assert observe() == before
    client.copy_object(Bucket=BUCKET, Key="copy", CopySource=f"{BUCKET}/sse-s3")
    assert client.get_object(Bucket=BUCKET, Key="copy")["Body"].read() == data("sse-s31", size)
    assert client.get_object_tagging(Bucket=BUCKET, Key="plain")["TagSet"] == [{"Key": "a", "Value": "b"}]

    # STANDARD_IA is the only class with a code here, so a transition to GLACIER_IR unpacks an object.
    rules = [
        {"ID": key, "Status": "Enabled", "Filter": {"Prefix": key}, "Transitions": [{"Days": 1, "StorageClass": to}]}
        for key, to in (("aged", COLD), ("plain", "GLACIER_IR"))
    ]
    client.put_bucket_lifecycle_configuration(Bucket=BUCKET, LifecycleConfiguration={"Rules": rules})
    until(lambda: is_packed(first, "aged") and not is_packed(first, "plain"), PATIENCE, first.tail)
    for key, content, storage_class in (("aged", "aged", COLD), ("plain", "plain1", "GLACIER_IR")):
        found = client.get_object(Bucket=BUCKET, Key=key)
        assert (found["StorageClass"], found["Body"].read() == data(content, size)) == (storage_class, True)
    assert "PACKING_STALLED" not in findings(first)


def test_packing_can_be_switched_off(new_cluster):
    node = new_cluster(1, more_config="[packing]\nenabled = false\n").nodes[0]
    workers = {worker["name"] for worker in json.loads(node.cli("workers", "-o", "json").stdout)["workers"]}
    assert "pack collector" in workers and "packer" not in workers
