"""A default bucket that uses a k+m code gets enough metadata replicas to be served without any m nodes."""

import json

import pytest

from content import KIB, data
from membership import (
    admin,
    destroy,
    findings,
    read_all,
    small_cluster,
    wait_for,
    wait_until_down,
    wait_until_moved,
)

__all__ = ["small_cluster"]  # Marks the imported fixture as used.

BUCKET = "archive"


def redundancy(node):
    return admin(node, f"buckets/{BUCKET}")[1]["redundancy"]


def available(node):
    """The further node failures through which each part of the bucket stays available, or None if it is not."""
    tolerances = {part["name"]: part["survives"]["available"] for part in redundancy(node)["parts"]}
    return {name: tolerance and tolerance["nodes"] for name, tolerance in tolerances.items()}


def fill_and_widen(cluster, size, replicas):
    """Writes inline objects and erasure-coded objects of `size` bytes, and waits for the metadata replicas."""
    first = cluster.nodes[0]
    first.cli("bucket", "create", BUCKET, "--owner", cluster.key[0])
    assert available(first) == {"metadata": 1, "replicated bodies": 2}
    assert redundancy(first)["limited_by"] == ["metadata"]
    bodies = {f"key-{number:02}": data(number, 100 if number % 8 else size) for number in range(48)}
    client = first.s3()
    for key, body in bodies.items():
        client.put_object(Bucket=BUCKET, Key=key, Body=body, StorageClass="STANDARD_IA")
    wait_for(first, lambda: redundancy(first)["metadata_replicas"] == replicas)
    wait_until_moved(first)
    first.cli("repair", "start", "--wait")
    return bodies


def check_served(node, bodies):
    client = node.s3()
    assert read_all(node, BUCKET, bodies) == {200}
    assert [entry["Key"] for entry in client.list_objects_v2(Bucket=BUCKET)["Contents"]] == sorted(bodies)
    written = {f"new-{number}": data(number, 100 if number % 4 else 64 * KIB) for number in range(32)}
    for key, body in written.items():
        client.put_object(Bucket=BUCKET, Key=key, Body=body)
    assert read_all(node, BUCKET, written) == {200}
    assert "PARTITION_UNAVAILABLE" not in findings(node)


def test_bucket_with_4_plus_2_is_served_without_two_of_six_nodes(small_cluster):
    cluster = small_cluster(6)
    first, victims = cluster.nodes[0], cluster.nodes[-2:]
    bodies = fill_and_widen(cluster, 1300 * KIB, 5)
    assert available(first) == {"metadata": 2, "replicated bodies": 2, "4+2 bodies": 2}
    shown = first.cli("bucket", "info", BUCKET).stdout
    assert "Ranges: 16 · metadata replicas: 5\n" in shown and "whole bucket       2 nodes or 2 zones" in shown
    ranges = admin(first, "ring/partitions")[1]["ranges"]
    assert [(entry["bucket"], len(entry["owners"])) for entry in ranges] == [(BUCKET, 5)] * 16
    first.cli("repair", "start", "--partition", str(ranges[0]["partition"]))

    for node in victims:
        node.kill()
    wait_until_down(first, *victims)

    check_served(first, bodies)
    assert available(first)["4+2 bodies"] == 0 and redundancy(first)["survives"]["available"]["nodes"] == 0
    assert "in addition to 2 nodes down" in first.cli("bucket", "info", BUCKET).stdout

    # Every range has five of the six nodes, so abandoning five nodes endangers the records of all ranges.
    victims = cluster.nodes[1:]
    for node in victims:
        node.kill()
    wait_until_down(first, *victims)
    removals = json.dumps({"wishes": [{"remove": {"node": f"n{node.number}"}} for node in victims]})
    dangers = admin(first, "layout/plan", removals.encode())[1]["dangers"]
    assert any("metadata" in danger and BUCKET in danger and " range" in danger for danger in dangers), dangers
    assert available(first)["metadata"] is None and "PARTITION_UNAVAILABLE" in findings(first)
    # The ring holds only bodies now, but no new body finds a write quorum there.
    summary = admin(first, "status")[1]["health"]["summary"]
    assert "nodes up · 0/" in summary and "(16 without a quorum)" in summary, summary


@pytest.mark.lengthy
def test_bucket_with_10_plus_4_is_served_after_four_of_fourteen_nodes_are_destroyed(small_cluster):
    cluster = small_cluster(14)
    first, victims = cluster.nodes[0], cluster.nodes[-4:]
    bodies = fill_and_widen(cluster, 3072 * KIB, 9)
    assert available(first) == {"metadata": 4, "replicated bodies": 2, "10+4 bodies": 4}
    assert redundancy(first)["limited_by"] == ["replicated bodies"]

    for node in victims:
        destroy(node)
    wait_until_down(first, *victims)

    check_served(first, bodies)
    assert available(first)["10+4 bodies"] == 0 and available(first)["metadata"] is not None
