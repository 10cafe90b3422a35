"""A node is live while it recovers, and deleted data leaves its segment files."""

import os
from collections.abc import Callable
from contextlib import suppress

import pytest

from cluster import Cluster, Node, until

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
