"""Data of commit 0e08512 gets its indexes in the background, also after a node was rolled back in between."""

import json
from collections.abc import Callable

import pytest

from cluster import Cluster, Node, until
from content import KIB, MIB, data
from prerequisites import former_binary
from site_pair import read
from test_space import QUICK, used
from test_upgrade import upgrade

OLD_BINARY = former_binary("0e08512")
BUCKET = "indexed"
SIZES = [1 * KIB, 40 * KIB, 300 * KIB, 2 * MIB]


def roll_back(node: Node) -> None:
    node.stop()
    node.binary = OLD_BINARY
    node.start(wait="ready")
    until(lambda: "NODE_DOWN" not in node.cli("status", check=False).stdout, 30, node.tail)


@pytest.mark.upgrade("0e08512")
def test_usage_and_space_are_right_after_a_rollback_and_a_second_upgrade(new_cluster: Callable[..., Cluster]) -> None:
    cluster = new_cluster(3, more_config=QUICK, binary=OLD_BINARY)
    first, second, third = cluster.nodes
    first.s3().create_bucket(Bucket=BUCKET)
    sizes: dict[str, int] = {}

    def change(generation: str) -> None:
        """Deletes a third of the objects, and writes new ones of every size."""
        s3 = first.s3()
        for key in list(sizes)[::3]:
            s3.delete_object(Bucket=BUCKET, Key=key)
            del sizes[key]
        for number, size in enumerate(SIZES * 6):
            key = f"{generation}/{number}"
            s3.put_object(Bucket=BUCKET, Key=key, Body=data(key, size))
            sizes[key] = size

    def usages() -> list[object]:
        reports = [json.loads(node.cli("bucket", "info", BUCKET, "-o", "json").stdout) for node in cluster.nodes]
        return [report.get("holds") for report in reports]

    change("old")
    for step, restart in enumerate((upgrade, roll_back, upgrade)):
        restart(first)
        restart(second)
        change(f"step-{step}")
    upgrade(third)
    change("new")

    live = sum(sizes.values())
    until(
        lambda: all(used(node) < 1.15 * live + 8 * MIB for node in cluster.nodes),
        240,
        lambda: f"{[used(node) for node in cluster.nodes]} bytes are stored for {live} live bytes",
    )
    cluster.kill_all()
    cluster.restart()
    until(lambda: first.cli("status", check=False).returncode == 0, 120, lambda: first.cli("status").stdout)
    until(lambda: usages() == [{"bytes": live, "objects": len(sizes)}] * 3, 60, usages)
    for node in cluster.nodes:
        s3 = node.s3()
        assert all(read(s3, BUCKET, key) == data(key, size) for key, size in sizes.items())
        assert node.metric("quorate_extents_missing") == 0
