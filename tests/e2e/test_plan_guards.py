"""A membership change shows what it would lose, and refuses unless it is forced."""

import json
import re

import pytest

from content import MIB, data
from membership import (
    admin,
    destroy,
    fill,
    fill_across,
    findings,
    grow_and_pause,
    read_all,
    replica_names,
    small_cluster,  # noqa: F401 - a fixture
    status,
    wait_for,
    wait_until_down,
    wait_until_healthy,
    wait_until_moved,
)

# ruff: noqa: F811 - tests name the imported fixture as a parameter


def members(node):
    return [member["name"] for member in admin(node, "layout")[1]["members"]]


@pytest.mark.lengthy
def test_cancel_does_not_give_up_the_only_replica(small_cluster):
    cluster = small_cluster(3)
    first = cluster.nodes[0]
    single, triple = fill(first, "single", "--n", "1"), fill(first, "triple")
    joiner, _, _ = grow_and_pause(cluster, 3)
    name = f"n{joiner.number}"
    assert status(first)["plan"]["left_seconds"] is None, "a paused plan has no estimate"
    joiner.stop()
    wait_until_down(first, joiner)

    refused = first.cli("layout", "cancel", check=False)

    assert refused.returncode == 1, refused.stdout
    assert f"DANGER: abandoning {name} loses every replica of bucket single" in refused.stderr
    assert "triple" not in refused.stderr and f"Next: start {name}" in refused.stderr
    code, refusal = admin(first, "layout/cancel", b"")
    assert (code, refusal["code"]) == (409, "DANGEROUS") and "bucket single" in refusal["message"]
    assert json.loads(first.cli("layout", "cancel", "--dry-run", "-o", "json").stdout)["dangers"]
    assert f"waiting for {name}" in findings(first)["PLAN_STALLED"]["summary"]
    assert read_all(first, "single", single) <= {200, 503}

    joiner.start(wait="ready")
    wait_until_down(first)
    first.cli("repair", "resume")
    cancelled = first.cli("layout", "cancel")
    assert "restore the members n1, n2, n3" in cancelled.stderr
    wait_until_moved(first)
    assert members(first) == ["n1", "n2", "n3"]
    assert read_all(first, "single", single) == read_all(first, "triple", triple) == {200}
    # The routine repair interval is ten minutes.
    wait_until_healthy(first, 90)


@pytest.mark.lengthy
def test_cancel_with_all_new_nodes_down_is_refused_and_can_be_forced(small_cluster):
    cluster = small_cluster(3)
    first = cluster.nodes[0]
    bodies = fill(first, "triple")
    new = grow_and_pause(cluster, 3)
    for node in new:
        node.stop()
    wait_until_down(first, *new)

    refused = first.cli("layout", "cancel", check=False)

    assert refused.returncode == 1 and "bucket triple" in refused.stderr, refused.stderr
    assert read_all(first, "triple", bodies) == {200, 503}
    first.cli("repair", "resume")
    assert "DANGER" in first.cli("layout", "cancel", "--force").stderr
    wait_until_moved(first)
    assert members(first) == ["n1", "n2", "n3"]


@pytest.mark.lengthy
def test_a_cancellation_that_loses_nothing_needs_no_flag(small_cluster):
    cluster = small_cluster(3)
    first = cluster.nodes[0]
    bodies = fill(first, "triple")
    (fourth,) = grow_and_pause(cluster, 1)
    fourth.kill()
    wait_until_down(first, fourth)
    first.cli("repair", "resume")

    assert "Warning: n4 is down" in first.cli("layout", "cancel").stderr

    wait_until_moved(first)
    assert read_all(first, "triple", bodies) == {200}


@pytest.mark.lengthy
@pytest.mark.parametrize("victim", [0, 1])
def test_cancelling_the_growth_of_one_node_keeps_a_majority_of_the_voters(small_cluster, victim):
    cluster = small_cluster(1)
    first = cluster.nodes[0]
    bodies = fill(first, "triple")
    # A pause holds a plan only at its handoffs. Without this bucket, n1 has none, and the plan could finish.
    fill(first, "single", "--n", "1", count=0)
    grow_and_pause(cluster, 2)
    wait_for(first, lambda: all(member["decides"] for member in admin(first, "layout")[1]["members"]))
    cluster.nodes[1 + victim].kill()
    wait_until_down(first, cluster.nodes[1 + victim])
    first.cli("repair", "resume")

    first.cli("layout", "cancel", "--force")

    wait_until_moved(first)
    assert members(first) == ["n1"]
    assert read_all(first, "triple", bodies) == {200}


def test_every_command_that_gives_up_a_node_names_the_buckets_at_risk(small_cluster):
    cluster = small_cluster(4)
    first, _, _, fourth = cluster.nodes
    on_fourth = [number for number, names in enumerate(replica_names(first)) if names[0] == "n4"]
    single = fill_across(first, "single", on_fourth, "--n", "1", "--level", "quorum")
    for name, options in {"pair": ["--n", "2"], "quick": ["--level", "eventual"], "triple": []}.items():
        fill(first, name, *options, count=1)
    cluster.more()
    destroy(fourth)
    wait_until_down(first, fourth)
    assert read_all(first, "single", single) == {200, 503}
    assert status(first)["health"]["level"] == "HEALTH_CRITICAL"
    assert "requires --force" in findings(first)["NODE_DOWN"]["next"]

    changes = (["remove", "n4"], ["replace", "n4", "n5"])
    refusals = [first.cli("node", *change, "--yes", check=False) for change in changes]
    first.cli("layout", "stage", "remove", "n4")
    refusals.append(first.cli("layout", "commit", check=False))

    for refused in refusals:
        assert refused.returncode == 1, refused.stdout
        assert "loses every replica of bucket single" in refused.stderr
        assert "may lose recent writes to bucket quick" in refused.stderr
        assert "pair" not in refused.stderr and "triple" not in refused.stderr
    assert "bucket single" in first.cli("layout", "commit", "--force").stderr
    wait_until_moved(first)
    assert members(first) == ["n1", "n2", "n3"]


@pytest.mark.lengthy
def test_a_forced_removal_finishes_when_no_replica_is_left_to_copy(small_cluster):
    cluster = small_cluster(3)
    first, _, third = cluster.nodes
    fill(first, "single", "--n", "1")
    triple = fill(first, "triple")
    destroy(third)
    wait_until_down(first, third)

    first.cli("node", "remove", "n3", "--yes", "--force")

    wait_until_moved(first)
    assert read_all(first, "triple", triple) == {200}


@pytest.mark.lengthy
def test_giving_up_more_fragments_than_the_parity_names_the_bucket(small_cluster):
    cluster = small_cluster(7, more_config='[classes]\nSTANDARD_IA = "4+2"')
    first = cluster.nodes[0]
    client = first.s3()
    client.create_bucket(Bucket="cold")
    client.put_object(Bucket="cold", Key="k", Body=data("k", 2 * MIB), StorageClass="STANDARD_IA")
    for node in cluster.nodes[4:]:
        node.kill()
    wait_until_down(first, *cluster.nodes[4:])

    refused = first.cli("node", "remove", "n5", "n6", "n7", "--yes", check=False)

    assert refused.returncode == 1
    assert "fewer than 4 fragments of the 4+2 objects of bucket cold" in refused.stderr


def test_a_replacement_in_another_zone_warns_of_the_node_that_it_overloads(small_cluster):
    cluster = small_cluster(4, zones={1: "a", 2: "a", 3: "b", 4: "c", 5: "b", 6: "a"})
    first = cluster.nodes[0]
    cluster.more(2)

    def warnings(by):
        wishes = json.dumps({"wishes": [{"replace": {"node": "n2", "by": by}}]}).encode()
        wait_for(first, lambda: admin(first, "layout/plan", wishes)[0] == 200)
        found = admin(first, "layout/plan", wishes)[1]["warnings"]
        return [warning for warning in found if "double-partitions" not in warning]

    (warning,) = warnings("n5")
    assert re.match(r"n1 would hold 32 partitions instead of 1[5-7],", warning) and "zone a" in warning
    assert warnings("n6") == []
