"""Doubling the partitions in a layout plan, together with a membership change and under load."""

import pytest

from load import Load
from membership import (
    PARTITIONS,
    admin,
    fill,
    findings,
    read_all,
    small_cluster,
    status,
    wait_for,
)

__all__ = ["small_cluster"]  # Marks the imported fixture as used.

DOUBLE = ("layout", "stage", "double-partitions")


@pytest.mark.lengthy
def test_ring_doubles_while_a_node_is_added_under_load(small_cluster):
    cluster = small_cluster(3)
    first, clients = cluster.nodes[0], [node.s3() for node in cluster.nodes]
    bodies = fill(first, "settled")
    fill(first, "busy", count=0)
    assert "double-partitions" in first.cli("layout", "plan").stdout
    first.cli(*DOUBLE)
    refused = first.cli("node", "remove", "n3", "--yes", check=False)
    assert "already staged: double the partitions" in refused.stderr and "layout clear" in refused.stderr, refused
    assert "No changes are staged" in first.cli("layout", "clear").stdout
    (new,) = cluster.more()
    first.cli(*DOUBLE)
    first.cli("layout", "stage", "add", "n4")
    assert "already staged: double the partitions" in first.cli("node", "add", "n4", "--yes", check=False).stderr
    plan = first.cli("layout", "plan").stdout
    assert f"from {PARTITIONS} to {2 * PARTITIONS}" in plan and "cannot be undone" in plan
    assert status(first)["partitions"] == PARTITIONS

    with Load(clients, "busy", threads=3) as load:
        first.cli("repair", "pause")
        first.cli("layout", "commit")
        refused = first.cli(*DOUBLE, check=False)
        assert refused.returncode != 0 and "a plan is in progress" in refused.stderr
        assert status(first)["plan"]["done"] == 0
        first.cli("repair", "resume")
        first.cli("transfers", "--watch")

    assert load.audit([*clients, new.s3()]) == [] and load.wrong == []
    assert load.done > 0 and read_all(new, "settled", bodies) == {200}
    ring, report = admin(new, "ring")[1], admin(new, "ring/partitions")[1]
    assert ring["partitions"] == len(set(report["numbers"])) == len(report["partitions"]) == 2 * PARTITIONS
    assert all(45 <= node["partitions"] <= 51 for node in ring["nodes"]), ring
    first.cli("repair", "start", "--partition", str(report["numbers"][-1]))
    assert first.cli("repair", "start", "--partition", str(PARTITIONS), check=False).returncode != 0
    first.cli("repair", "start", "--wait")
    # The free space of the host is not under test.
    wait_for(first, lambda: set(findings(first)) <= {"DISK_NEARFULL"})
