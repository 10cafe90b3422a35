"""Tombstones are purged and buckets are changed while several members are down."""

import pytest

from kv import Kv
from membership import (
    admin,
    kill_and_wait,
    small_cluster,  # noqa: F401 - a fixture
    wait_for,
)

# ruff: noqa: F811 - tests name the imported fixture as a parameter

FAST_PURGES = '[repair]\ninterval = "2s"\npurge_lag = "10s"\n\n[limits]\nrequest_deadline = "5s"\n'
# Each partition has one replica in each zone, so the nodes of zone-c never share a partition.
ZONES = {1: "zone-a", 2: "zone-b", 3: "zone-c", 4: "zone-c", 5: "zone-c"}


def purged(node):
    return node.metric("quorate_tombstones_purged_total")


def has_one_voter_per_zone(node):
    layout = admin(node, "layout")[1]
    zones = sorted(member["zone"] for member in layout["members"] if member["decides"])
    return not layout["is_moving"] and zones == sorted(set(ZONES.values()))


@pytest.mark.lengthy
def test_purges_and_bucket_changes_continue_while_two_members_are_down(small_cluster):
    cluster = small_cluster(5, zones=ZONES, more_config=FAST_PURGES)
    first, _, third, *down = cluster.nodes
    client, kv = first.s3(), Kv(first)
    assert kv.ask("PUT", "values", kv="siblings").status == 201
    for bucket in ("empty", "versioned"):
        client.create_bucket(Bucket=bucket)
    # Node 3 replicates a third of the partitions. The 64 index shards cannot all miss those in practice.
    buckets, keys = [f"objects-{number}" for number in range(4)], [f"key-{number}" for number in range(30)]
    for bucket in buckets:
        client.create_bucket(Bucket=bucket)
        for key in keys:
            client.put_object(Bucket=bucket, Key=key, Body=b"text")
    assert kv.put("values", "key", b"value").status < 300
    # The five voters of a new cluster shrink one at a time, and two of four voters are no majority.
    wait_for(first, lambda: all(map(has_one_voter_per_zone, cluster.nodes)))
    kill_and_wait(*down)

    for bucket in buckets:
        client.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": key} for key in keys]})
    assert kv.delete("values", "key").status < 300
    client.delete_bucket(Bucket="empty")
    # The two members could have acknowledged another value.
    assert "may hold key-value entries" in first.cli("bucket", "delete", "values", check=False).stderr
    client.put_bucket_versioning(Bucket="versioned", VersioningConfiguration={"Status": "Enabled"})

    wait_for(first, lambda: purged(third) > 0, 60)
    wait_for(first, lambda: "Tombstone purging is blocked: partition" in first.cli("repair", "status").stdout, 60)
    first.cli("bucket", "create", "sloppy", "--level", "quorum")
    rejected = first.cli("bucket", "set", "sloppy", "--level", "strict", check=False)
    assert "needs all members" in rejected.stderr, rejected

    for node in down:
        node.start(wait="ready")
    cluster.wait_until_connected()
    wait_for(first, lambda: purged(first) > len(buckets) * len(keys), 60)
    for node in down:
        assert all(node.s3().list_objects_v2(Bucket=bucket)["KeyCount"] == 0 for bucket in buckets)
        assert Kv(node).get("values", "key").status == 404
        assert node.s3().get_bucket_versioning(Bucket="versioned")["Status"] == "Enabled"
        assert "empty" not in [bucket["Name"] for bucket in node.s3().list_buckets()["Buckets"]]
