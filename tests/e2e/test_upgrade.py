"""The data directories of commit 7b597d4 open completely."""

import json
import tarfile

import pytest

import former
from cluster import Cluster
from test_members import members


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
