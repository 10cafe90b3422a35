"""The data directories of commit e5f7cb7 open completely, and their buckets can be split and widened."""

import json
import tarfile

import pytest

import data_e5f7cb7 as stored
from cluster import Cluster, Node, until
from content import KIB, data
from membership import admin, findings, kill_and_wait, wait_for, wait_until_moved
from test_disks import configure, listed
from test_members import members


@pytest.fixture
def unpacked():
    """Nodes of this release on the fixture's directories, and the ids that the fixture contains."""
    cluster = Cluster(stored.NODES + 1, more_config=stored.CONFIG)
    try:
        del cluster.nodes[1]
        with tarfile.open(stored.FIXTURE) as archive:
            archive.extractall(cluster.folder)
        facts = json.loads((cluster.folder / "facts.json").read_text())
        cluster.secret, cluster.key = facts["secret"], tuple(facts["key"])
        for node in cluster.nodes:
            node.write_config()
        configure(cluster.nodes[0], *(cluster.nodes[0].folder / disk for disk in stored.DISKS))
        cluster.restart()
        yield cluster, facts["names"]
    finally:
        cluster.close()


def test_the_fixture_opens_completely_and_survives_the_loss_of_a_node(unpacked):
    cluster, names = unpacked
    first, third, fourth, _ = cluster.nodes
    for node in cluster.nodes:
        node.wait("cluster")
    stored.check(first, names)

    assert members(first) == ["n1", "n3", "n4", "n5"]
    disks = {disk["folder"]: disk for disk in listed(first)}
    for name in stored.DISKS:
        assert disks[str(first.folder / name)]["held"] > 0
    for bucket in stored.BUCKETS:
        assert "2+2" in first.cli("object", "bytes", bucket, "coded").stdout
    stored.complete_uploads(third, names)

    third.kill()
    stored.check(fourth, names)


def test_the_fixture_survives_the_rotation_of_all_its_keys(unpacked):
    cluster, names = unpacked
    first = cluster.nodes[0]
    until(lambda: first.cli("encryption", "list", "--full").returncode == 0, 60, first.tail)

    for key in ("default", "team"):
        first.cli("encryption", "rotate", key)
    first.cli("encryption", "rewrap")
    for key in ("default", "team"):
        for generation in ("1", "2"):
            first.cli("encryption", "retire", key, generation)

    stored.check(first, names)
    stored.complete_uploads(first, names)


@pytest.mark.lengthy
def test_the_buckets_of_the_fixture_are_split_and_widened(unpacked):
    cluster, names = unpacked
    first = cluster.nodes[0]

    def redundancy(bucket):
        return admin(first, f"buckets/{bucket}")[1]["redundancy"]

    # 2+2 survives two failures, but a majority of four nodes survives only one.
    wait_for(first, lambda: findings(first).get("METADATA_NARROW", {}).get("next") == "add a storage node")
    sixth = Node(cluster, 6)
    sixth.folder.mkdir()
    sixth.write_config()
    sixth.start()
    cluster.nodes.append(sixth)
    cluster.change(first, "add", "n6")
    wait_for(first, lambda: all(redundancy(it)["metadata_replicas"] == 5 for it in stored.BUCKETS))
    wait_until_moved(first)

    for node in cluster.nodes:
        node.stop()
        node.variables["QUORATE_INDEX__SPLIT_SIZE"] = "16KiB"
    cluster.restart()
    before, s3 = redundancy("strong")["ranges"], first.s3()
    for number in range(160):
        s3.put_object(Bucket="strong", Key=f"more/{number}", Body=data(number, 3 * KIB))
    wait_for(first, lambda: redundancy("strong")["ranges"] > before)
    wait_until_moved(first)
    stored.check(first, names)

    first.cli("repair", "start", "--wait")
    kill_and_wait(*cluster.nodes[1:3])
    for bucket in stored.BUCKETS:
        stored.check_objects(first, bucket)
