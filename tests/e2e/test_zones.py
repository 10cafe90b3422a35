"""A cluster with unequal zones survives the loss of its largest zone, as `bucket info` promises."""

import time
from typing import Any

import pytest

from cluster import Cluster, Node
from membership import admin, fill, findings, kill_and_wait, read_all, small_cluster, wait_for  # noqa: F401
from site_pair import report

ZONES = {1: "a", 2: "a", 3: "b", 4: "c"}
# The lowest value of `cluster.auth_stale_max`.
STALE_SECONDS = 60


def redundancy(node: Node) -> dict[str, Any]:
    return report(node, "bucket", "info", "kept")["redundancy"]


def has_spread_voters(node: Node) -> bool:
    layout = admin(node, "layout")[1]
    return not layout["is_moving"] and sorted(it["zone"] for it in layout["members"] if it["decides"]) == list("abc")


def lose_zone_a(cluster: Cluster, bodies: dict[str, bytes]) -> None:
    survivor = cluster.nodes[2]
    wait_for(survivor, lambda: all(map(has_spread_voters, cluster.nodes)))
    assert "VOTERS_ZONE_UNSAFE" not in findings(survivor)
    wait_for(survivor, lambda: redundancy(survivor)["survives"]["available"]["zones"] == 1)

    kill_and_wait(*cluster.nodes[:2])

    survivor.s3().create_bucket(Bucket="later")
    assert read_all(survivor, "kept", bodies) == {200}


def test_a_new_cluster_survives_its_largest_zone(request: pytest.FixtureRequest) -> None:
    cluster = request.getfixturevalue("small_cluster")(4, ZONES)
    lose_zone_a(cluster, fill(cluster.nodes[0], "kept", count=8))


@pytest.mark.lengthy
def test_a_code_that_ends_the_zone_tolerance_of_its_bucket_is_reported(request: pytest.FixtureRequest) -> None:
    cluster = request.getfixturevalue("small_cluster")(4, ZONES, more_config='[classes]\nSTANDARD_IA = "2+2"')
    first = cluster.nodes[0]
    fill(first, "kept", count=1)
    wait_for(first, lambda: has_spread_voters(first))
    assert "METADATA_ZONE_UNSAFE" not in findings(first)

    first.s3().put_object(Bucket="kept", Key="coded", Body=bytes(2 << 20), StorageClass="STANDARD_IA")

    wait_for(first, lambda: "zone a" in findings(first).get("METADATA_ZONE_UNSAFE", {}).get("summary", ""))
    assert redundancy(first)["survives"]["available"]["zones"] == 0


@pytest.mark.lengthy
def test_the_survivors_of_a_zone_keep_authenticating(request: pytest.FixtureRequest) -> None:
    cluster: Cluster = request.getfixturevalue("small_cluster")(4, ZONES)
    bodies = fill(cluster.nodes[0], "kept", count=8)
    for node in cluster.nodes:
        node.stop()
        node.variables["QUORATE_CLUSTER__AUTH_STALE_MAX"] = f"{STALE_SECONDS}s"
    cluster.restart()

    lose_zone_a(cluster, bodies)

    time.sleep(STALE_SECONDS)
    assert read_all(cluster.nodes[-1], "kept", bodies) == {200}
