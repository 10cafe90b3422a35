"""Anti-entropy and purging in a cluster that mixes this release with 0e08512, which maintains no repair indexes."""

import urllib.request
from collections.abc import Callable

import pytest

from cluster import Cluster, Node, until
from membership import small_cluster
from prerequisites import former_binary
from test_members_down import FAST_PURGES
from test_upgrade import upgrade

__all__ = ["small_cluster"]

OLD_BINARY = former_binary("0e08512")
BUCKET = "repaired"
KEYS = [f"key-{number:03}" for number in range(300)]


def delete(via: Node, keys: list[str]) -> None:
    response = via.s3().delete_objects(Bucket=BUCKET, Delete={"Objects": [{"Key": key} for key in keys]})
    assert "Errors" not in response


def wait_until_purged(nodes: list[Node], count: int) -> None:
    def purged() -> list[float]:
        return [node.metric("quorate_tombstones_purged_total") for node in nodes]

    until(lambda: min(purged()) >= count, 60, lambda: f"the nodes purged {purged()} of {count} tombstones")


def differing_leaves(nodes: list[Node], how: str) -> float:
    series, lines = f'quorate_repair_differing_leaves_total{{how="{how}"}} ', []
    for node in nodes:
        with urllib.request.urlopen(f"{node.admin_url}/metrics", timeout=5) as response:
            lines += response.read().decode().splitlines()
    return sum(float(line.removeprefix(series)) for line in lines if line.startswith(series))


@pytest.mark.lengthy
@pytest.mark.upgrade("0e08512")
def test_repair_and_purging_work_across_an_upgrade_and_a_rollback(small_cluster: Callable[..., Cluster]) -> None:
    nodes = small_cluster(3, binary=OLD_BINARY, more_config=FAST_PURGES).nodes
    first, second, third = nodes
    s3 = first.s3()
    s3.create_bucket(Bucket=BUCKET)
    for key in KEYS:
        s3.put_object(Bucket=BUCKET, Key=key, Body=b"x")

    # The old node misses deletions. Each release is the hub of some partitions.
    upgrade(first)
    upgrade(second)
    third.kill()
    delete(first, KEYS[:30])
    third.start(wait="ready")
    wait_until_purged(nodes, 30)

    # A node that was rolled back stores tombstones that its index lacks.
    first.cli("repair", "pause")
    first.stop()
    first.binary = OLD_BINARY
    first.start(wait="ready")
    delete(first, KEYS[30:60])
    upgrade(first)
    upgrade(third)
    first.cli("repair", "resume")
    wait_until_purged([first, third], 30)
    assert first.metric("quorate_repair_index_corrections_total") > 0
    assert second.metric("quorate_repair_index_corrections_total") == 0

    # Upgraded nodes repair rows from before the upgrade without a scan.
    first.cli("repair", "start", "--wait")
    third.kill()
    scanned = differing_leaves([first, second], "scan")
    delete(first, KEYS[60:90])
    third.start(wait="ready")
    first.cli("repair", "start", "--wait")
    assert differing_leaves(nodes, "journal") > 0
    assert differing_leaves(nodes, "scan") == scanned
    for node in nodes:
        assert [entry["Key"] for entry in node.s3().list_objects_v2(Bucket=BUCKET)["Contents"]] == KEYS[90:]
