"""A node is live while it recovers, and deleted data leaves its segment files."""

import os
import time
from collections.abc import Callable
from contextlib import suppress

import pytest

import test_packing as packing
from cluster import FEW_PARTITIONS, Cluster, Node, until
from content import KIB, data
from test_reencoding import total

pytestmark = pytest.mark.lengthy

HASTY = '[limits]\nrequest_deadline = "3s"\n[store]\nread_grace = "6s"\n[packing]\nrepack_after = "10s"\n'


def is_on_disk(node: Node, body: bytes) -> bool:
    for path in (node.data_dir / "segments").glob("*.seg"):
        with suppress(FileNotFoundError):
            if body[:64] in path.read_bytes():
                return True
    return False


def test_a_node_is_live_but_not_ready_while_it_opens_its_store(new_cluster: Callable[..., Cluster]) -> None:
    node = new_cluster(1).nodes[0]
    node.stop()
    # RocksDB reads this file first, and opening a pipe without a writer blocks.
    current = node.data_dir / "meta" / "CURRENT"
    current.unlink()
    os.mkfifo(current)

    node.start(wait=None)

    try:
        until(lambda: node.healthy("live"), 10, node.tail)
        assert not node.healthy("ready") and not node.healthy("cluster")
    finally:
        node.kill()


def test_a_deleted_object_leaves_the_active_segment_without_a_rewrite(new_cluster: Callable[..., Cluster]) -> None:
    node = new_cluster(1, more_config=HASTY).nodes[0]
    s3 = node.s3()
    s3.create_bucket(Bucket="erased")
    bodies = {f"key-{number}": os.urandom(300_000) for number in range(30)}
    for key, body in bodies.items():
        s3.put_object(Bucket="erased", Key=key, Body=body)
    deleted = bodies.pop("key-7")
    assert is_on_disk(node, deleted)

    s3.delete_object(Bucket="erased", Key="key-7")

    until(lambda: node.metric("quorate_store_segment_bytes_zeroed_total") == len(deleted), 120, node.tail)
    assert not is_on_disk(node, deleted) and not is_on_disk(node, deleted[-64:])
    assert node.metric("quorate_store_compaction_bytes_written_total") == 0
    node.kill()
    node.start(wait="ready")
    assert node.metric("quorate_store_extents_recounted_total") == 0
    for key, body in bodies.items():
        assert node.s3().get_object(Bucket="erased", Key=key)["Body"].read() == body


def test_deleted_packed_objects_leave_every_disk(new_cluster: Callable[..., Cluster]) -> None:
    config = packing.HASTY + packing.PACKING + 'repack_after = "1s"\n' + packing.TWO_PLUS_ONE
    cluster = new_cluster(3, partitions=FEW_PARTITIONS, more_config=config)
    first, sizes = cluster.nodes[0], {f"key-{number}": 200 * KIB for number in range(100)}
    packing.fill_while_paused(cluster, sizes)
    until(lambda: total(cluster, "quorate_packed_objects_total") >= 20, 120, first.tail)
    packed = (key for key in list(sizes) if packing.is_packed(first, key))
    deleted = {key: data(key, sizes.pop(key)) for key in [next(packed) for _ in range(3)]}

    def copies() -> list[tuple[str, int]]:
        # Each check reads all segments.
        time.sleep(1)
        return [(key, at) for key in deleted for at, node in enumerate(cluster.nodes) if is_on_disk(node, deleted[key])]

    assert {key for key, _ in copies()} == set(deleted)
    for key in deleted:
        first.s3().delete_object(Bucket=packing.BUCKET, Key=key)

    until(lambda: not copies(), 180, lambda: str(copies()))
    packing.assert_readable(first.s3(), sizes)
