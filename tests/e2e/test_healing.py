"""A node that stays down is marked out, its data is re-replicated, and it is taken back in when it returns."""
# ruff: noqa: F811 - the imported fixture is also an argument

import json

import pytest

from content import MIB, data
from membership import (
    admin,
    fill,
    findings,
    read_all,
    replica_names,
    small_cluster,  # noqa: F401 - small_cluster is a fixture
    wait_for,
    wait_until_down,
    wait_until_healthy,
    wait_until_moved,
)

CONFIG = '[repair]\nout_after = "5s"\nin_after = "2s"\nrebuild_after = "1s"\n\n[classes.STANDARD_IA]\ncode = "2+1"\n'


def member(via, name):
    members = json.loads(via.cli("node", "list", "-o", "json").stdout)["members"]
    return next(it for it in members if it["name"] == name)


@pytest.mark.lengthy
def test_redundancy_is_restored_and_the_returning_node_resurrects_nothing(small_cluster):
    cluster = small_cluster(4, more_config=CONFIG)
    first, _, third, fourth = cluster.nodes
    client, bodies = first.s3(), fill(first, "data")
    for number in range(6):
        key = f"coded-{number}"
        bodies[key] = data(key, 2 * MIB)
        client.put_object(Bucket="data", Key=key, Body=bodies[key], StorageClass="STANDARD_IA")
    wait_until_healthy(first)

    # Maintenance holds self-healing off, and the status explains why.
    first.cli("node", "maintenance", "n4", "--for", "2h")
    fourth.kill()
    wait_for(first, lambda: (member(first, "n4")["down_seconds"] or 0) >= 7)
    assert member(first, "n4")["hold"] == "maintenance"
    assert "it is not marked out because it is in maintenance" in findings(first)["NODE_DOWN"]["summary"]
    assert "DOWN, maintenance" in first.cli("status").stdout

    first.cli("node", "maintenance", "n4", "--end")
    wait_for(first, lambda: "NODE_OUT" in findings(first))
    wait_until_moved(first)
    wait_for(first, lambda: set(findings(first)) == {"NODE_DOWN", "NODE_OUT"})
    assert all(sorted(names) == ["n1", "n2", "n3"] for names in replica_names(first))
    assert "DOWN, out" in first.cli("node", "list").stdout
    wait_for(first, lambda: "n4: it is written off" in first.cli("node", "list").stdout)
    assert "it will be rebuilt if it returns" in findings(first)["NODE_OUT"]["summary"]
    deleted = {key: bodies.pop(key) for key in [*list(bodies)[:10], "coded-0"]}
    for key in deleted:
        client.delete_object(Bucket="data", Key=key)

    # Without re-replication, half of the partitions would now have only one replica.
    third.kill()
    wait_until_down(first, third, fourth)
    assert read_all(first, "data", bodies) == {200}
    wait_for(first, lambda: "there is no spare node" in findings(first).get("HEALING_BLOCKED", {}).get("summary", ""))
    # One member is blocked, and the other is both out and written off.
    wait_for(first, lambda: first.metric("quorate_healing_members") == 3)

    # The period keeps the third node from being exchanged for the fourth while it restarts.
    first.cli("node", "maintenance", "n3", "--for", "1h")
    third.start(wait="ready")
    fourth.start(wait="ready")
    wait_for(first, lambda: member(first, "n4")["out_since_unix_ms"] is None)
    wait_until_moved(first)
    wait_until_healthy(first)

    cluster.wait_until_connected()
    assert sum("n4" in names for names in replica_names(first)) >= 20
    assert [plan["what"] for plan in admin(first, "layout")[1]["history"]] == [["mark n4 out"], ["take n4 in"]]
    for node in (first, fourth):
        assert read_all(node, "data", bodies) == {200}
        assert read_all(node, "data", deleted) == {404}
    assert {it["Key"] for it in fourth.s3().list_objects_v2(Bucket="data")["Contents"]} == set(bodies)


def test_invalid_maintenance_requests_are_rejected(cluster):
    node = cluster.nodes[0]

    def error(*arguments):
        run = node.cli("node", "maintenance", *arguments, check=False)
        assert run.returncode != 0
        return run.stderr

    assert "no member is named n9" in error("n9", "--for", "1h")
    assert "at most 30 days" in error("n1", "--for", "31d")
    assert "not a valid duration" in error("n1", "--for", "soon")
    assert "--for" in error("n1")
    assert admin(node, "nodes/n1/maintenance", b'{"seconds": -1}')[0] == 400
    assert member(node, "n1")["maintenance_seconds"] is None
