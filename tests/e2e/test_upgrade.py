"""What the oldest commit that can be upgraded stored opens whole, and its nodes are replaced one by one."""

import json
import tarfile

import pytest

import former
from cluster import BINARY, Cluster, until
from load import Load
from prerequisites import former_binary
from test_members import Race, members, must_be_rare

FORMER_BIN = former_binary("7b597d4")


@pytest.fixture
def unpacked():
    """Three nodes of this release on the fixture's folders, and the names that are in them."""
    cluster = Cluster(3)
    try:
        with tarfile.open(former.FIXTURE) as archive:
            archive.extractall(cluster.folder)
        facts = json.loads((cluster.folder / "facts.json").read_text())
        cluster.secret, cluster.key = facts["secret"], tuple(facts["key"])
        for node in cluster.nodes:
            node.write_config()
        cluster.restart()
        yield cluster, facts["names"]
    finally:
        cluster.close()


def test_old_folders_open_whole_and_their_cluster_changes_its_members(unpacked):
    cluster, names = unpacked
    first, second, third = cluster.nodes
    for node in cluster.nodes:
        node.wait("cluster")
        former.must_be_whole(node, names)
    first.s3().complete_multipart_upload(**names["open"])
    former.must_have_parts(third.s3(), "open")

    (fourth,) = cluster.more()
    cluster.change(first, "replace", "n2", "n4")
    second.stop()
    first.kill()

    assert members(fourth) == ["n1", "n3", "n4"]
    former.must_be_whole(fourth, names)


def upgrade(node):
    node.stop()
    node.binary = BINARY
    node.start(wait="ready")
    all_are_up = lambda: "NODE_DOWN" not in node.cli("status", check=False).stdout  # noqa: E731
    until(all_are_up, 30, node.tail)


@pytest.mark.upgrade("7b597d4")
def test_nodes_are_upgraded_one_by_one_under_load_and_then_members_change(new_cluster):
    cluster = new_cluster(3, binary=FORMER_BIN)
    names = former.fill(cluster)
    first, second, third = nodes = list(cluster.nodes)
    first.s3().create_bucket(Bucket="raced")
    race, loads = Race([first.s3()], "raced"), []

    def under_load(gateways, change):
        clients = [node.s3() for node in gateways]
        bucket = f"load-{len(loads)}"
        clients[0].create_bucket(Bucket=bucket)
        with Load(clients, bucket, threads=3) as load, race.through(clients):
            until(lambda: load.done >= 30, 30, lambda: load.failures)
            change()
            done = load.done
            until(lambda: load.done >= done + 100, 60, lambda: load.failures)
        loads.append(load)

    for node in nodes:
        under_load([other for other in nodes if other is not node], lambda n=node: upgrade(n))
        for gateway in nodes:
            former.must_be_whole(gateway, names)
    cluster.binary = BINARY
    fourth, _ = cluster.more(2)
    under_load([second, third], lambda: cluster.change(second, "add", "n4", "n5"))
    under_load([second, third], lambda: cluster.change(second, "remove", "n1"))
    first.stop()

    assert members(fourth) == ["n2", "n3", "n4", "n5"]
    former.must_be_whole(fourth, names)
    race.must_be_right(fourth.s3())
    for load in loads:
        assert load.wrong == []
        assert load.audit([fourth.s3()]) == []
    failures = [failure for load in loads for failure in load.failures]
    must_be_rare(failures + race.failures, sum(load.done for load in loads))
