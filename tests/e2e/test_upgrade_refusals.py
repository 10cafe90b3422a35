"""Nodes and sites from before the previous release are refused, and their data opens after all nodes have stopped.

Version 0.4.0 plays the older release: with a hold on the data of version 0.3.0, it announces that version's revision.
"""

import pathlib
from collections.abc import Callable, Iterator

import pytest

import data_0e08512 as sites
import data_40a4383 as stored
from cluster import BINARY, Cluster, Node, until
from data_e010cb8 import attach_fast_disk
from membership import findings, wait_for
from prerequisites import former_binary
from site_pair import eventually
from test_site_registry import site
from test_upgrade_0e08512 import Unpacked, open_fixture
from test_upgrade_cdb732a import PREVIOUS_REVISION, REVISION
from test_upgrade_hold import HOLD, await_state

pytestmark = pytest.mark.upgrade("cdb732a")
OLD_BINARY, OLD_REVISION = former_binary("cdb732a"), 12
CAUSE = f"runs version 0.4.0 at feature revision {OLD_REVISION}, but this release needs revision {PREVIOUS_REVISION}"
FULL_STOP = "stop all nodes, upgrade them all, then start them"
FULL_STOP_OF_SITE = "stop all of its nodes, upgrade them, and start them"


@pytest.fixture
def held(tmp_path: pathlib.Path) -> Iterator[Unpacked]:
    """Two connected sites of the older release. Their hold is stored, and only n1 of `east` has the variable."""

    def hold(node: Node) -> None:
        attach_fast_disk(node)
        node.binary = OLD_BINARY
        node.variables |= HOLD

    with open_fixture(stored, tmp_path, hold) as (east, west, facts):
        first, *others = nodes = east.nodes + west.nodes
        for name, cluster in (("west", west), ("east", east)):
            sites.set_endpoints(first, name, [node.endpoint for node in cluster.nodes], nodes)
        await_state(nodes, stage="awaiting_finalization", held=True, revision=OLD_REVISION)
        eventually(lambda: all("UPGRADE_HELD" in findings(it) for it in nodes), "every node has the stored hold")
        for node in others:
            del node.variables["QUORATE_UPGRADE_HOLD"]
        yield east, west, facts


def stop_and_upgrade(*clusters: Cluster) -> None:
    for node in (node for cluster in clusters for node in cluster.nodes):
        node.stop()
        node.binary = BINARY
    for cluster in clusters:
        cluster.restart()


def check_sites(east: Cluster, west: Cluster, facts: sites.Facts) -> None:
    first, remote = east.nodes[0], west.nodes[0]
    await_state(east.nodes + west.nodes, stage="awaiting_finalization", revision=PREVIOUS_REVISION)
    first.cli("upgrade", "finalize", "--all-sites")
    await_state(east.nodes + west.nodes, stage="current", revision=REVISION)
    stored.check(east.nodes[-1], facts)
    sites.check_copies(first, remote, "pending", facts["pending_versions"])
    sites.check_copies(first, remote, "new", sites.write_at_homes(first, remote, "new"))
    sites.check_identities(remote, facts)


def test_a_node_does_not_start_beside_older_members_but_all_start_after_a_full_stop(held: Unpacked) -> None:
    east, west, facts = held
    node = east.nodes[1]
    node.stop()
    node.binary = BINARY

    node.start(wait=None)

    until(lambda: not node.alive(), 30, node.tail)
    assert node.process.returncode != 0 and CAUSE in node.tail() and FULL_STOP in node.tail(), node.tail()
    node.switch_to(OLD_BINARY)
    await_state(east.nodes, revision=OLD_REVISION)
    stored.check(node, facts)

    stop_and_upgrade(east, west)
    check_sites(east, west, facts)


def test_a_forgotten_member_counts_as_down_until_it_is_upgraded(held: Unpacked) -> None:
    east, west, facts = held
    first, second, forgotten = east.nodes
    for node in east.nodes:
        node.stop()
    stop_and_upgrade(west)
    for node in (first, second):
        node.binary = BINARY
        node.start(wait=None)
    for node in (first, second):
        node.wait("ready")

    forgotten.start(wait=None)

    wait_for(first, lambda: f"node n3 {CAUSE}" in first.cli("status", check=False).stdout, 60)
    assert FULL_STOP in first.cli("status", check=False).stdout
    assert "n3" not in first.voting_members()
    sites.check_objects(second)
    forgotten.switch_to(BINARY)
    check_sites(east, west, facts)


def test_an_older_site_counts_as_unreachable_until_it_is_upgraded(held: Unpacked) -> None:
    east, west, facts = held
    first = east.nodes[0]

    stop_and_upgrade(east)

    until(lambda: FULL_STOP_OF_SITE in (site(first, "west").get("error") or ""), 60, lambda: site(first, "west"))
    assert not site(first, "west")["reachable"]
    wait_for(first, lambda: FULL_STOP_OF_SITE in str(findings(first).get("SITE_UNREACHABLE")), 120)
    stop_and_upgrade(west)
    check_sites(east, west, facts)


def test_an_older_cluster_cannot_be_added_as_a_site(
    new_cluster: Callable[..., Cluster], tmp_path: pathlib.Path
) -> None:
    sites.unpack(stored.SERVER_FIXTURE, tmp_path)
    (node,), old = new_cluster(1).nodes, stored.new_server(tmp_path, OLD_BINARY)
    old.env |= HOLD
    with old:
        wait_for(old, lambda: "UPGRADE_HELD" in old.cli("status").stdout, 60)
        consent = ["--site-admin-url", old.admin_url, "--site-token", old.token]

        added = node.cli("site", "add", "old", old.s3_url, *consent, "--local-name", "new", check=False)

        assert added.returncode == 1 and FULL_STOP_OF_SITE in added.stderr, added.stdout + added.stderr
