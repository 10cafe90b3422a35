"""The data directories of commit 0e08512 open completely, and get the indexes that they lack."""

import contextlib
import pathlib
import urllib.request
from collections.abc import Callable, Iterator
from types import ModuleType

import pytest

import data_0e08512 as stored
import former
from cluster import Cluster, Node, until
from receivers import Webhook
from site_pair import contents, eventually, report
from test_members_down import FAST_PURGES

PURGED = "quorate_tombstones_purged_total"
Unpacked = tuple[Cluster, Cluster, stored.Facts]


@pytest.fixture
def new_webhook() -> Iterator[Callable[[], Webhook]]:
    with contextlib.ExitStack() as stack:

        def start() -> Webhook:
            webhook = Webhook().start()
            stack.callback(webhook.stop)
            return webhook

        yield start


@contextlib.contextmanager
def open_fixture(data: ModuleType, tmp_path: pathlib.Path, configure: Callable[[Node], None]) -> Iterator[Unpacked]:
    """Yields both sites of a fixture on this release and still disconnected, and the facts that it records."""
    facts = stored.unpack(data.FIXTURE, tmp_path)
    # Without packing and with the default split size, every pack and range is one that the old release wrote.
    config = data.CLASSES + "[packing]\nenabled = false\n"
    with contextlib.ExitStack() as stack:
        east, west = (stack.enter_context(stored.stopped_cluster(tmp_path / it, facts, config)) for it in stored.NODES)
        for cluster in (east, west):
            for node in cluster.nodes:
                configure(node)
            cluster.restart()
            for node in cluster.nodes:
                node.wait("cluster")
        yield east, west, facts


@pytest.fixture
def unpacked(tmp_path: pathlib.Path) -> Iterator[Unpacked]:
    with open_fixture(stored, tmp_path, lambda _: None) as sites:
        yield sites


def test_the_fixture_opens_completely_and_survives_the_loss_of_a_node(unpacked: Unpacked) -> None:
    east, _, facts = unpacked
    first, second, third = east.nodes

    stored.check(first, facts)
    assert stored.ranges(first) == facts["ranges"]
    assert stored.pack_offsets(first) == facts["pack_offsets"]
    second.s3().complete_multipart_upload(**facts["names"]["open"])

    second.kill()
    former.must_have_parts(third.s3(), "open")
    stored.check_objects(third)


def test_the_fixture_delivers_its_pending_changes_and_its_sites_still_replicate(
    unpacked: Unpacked, new_webhook: Callable[[], Webhook]
) -> None:
    east, west, facts = unpacked
    first, remote = east.nodes[0], west.nodes[0]
    for node, bucket in ((remote, "from-east"), (first, "from-west")):
        assert list(contents(node.s3(), bucket)) == ["replicated"]

    for name, cluster in (("west", west), ("east", east)):
        stored.set_endpoints(first, name, [node.endpoint for node in cluster.nodes], [first, remote])

    stored.deliver_pending_events(first, new_webhook())
    stored.check_copies(first, remote, "pending", facts["pending_versions"])
    stored.check_copies(first, remote, "new", stored.write_at_homes(first, remote, "new"))
    stored.check_identities(remote, facts)


def differing_leaves(nodes: list[Node], how: str) -> float:
    series, lines = f'quorate_repair_differing_leaves_total{{how="{how}"}} ', []
    for node in nodes:
        with urllib.request.urlopen(f"{node.admin_url}/metrics", timeout=5) as response:
            lines += response.read().decode().splitlines()
    return sum(float(line.removeprefix(series)) for line in lines if line.startswith(series))


@pytest.mark.lengthy
def test_the_rows_of_the_fixture_are_counted_repaired_without_a_scan_and_purged(tmp_path: pathlib.Path) -> None:
    def purge_quickly(node: Node) -> None:
        node.config.write_text(node.config.read_text() + FAST_PURGES)

    with open_fixture(stored, tmp_path, purge_quickly) as (east, _, _):
        first, second, third = east.nodes
        keys, size, _ = stored.OBJECTS["split"]

        def await_usage(count: int) -> None:
            def usages() -> list[object]:
                return [report(node, "bucket", "info", "split").get("holds") for node in east.nodes]

            until(lambda: usages() == [{"bytes": count * size, "objects": count}] * 3, 60, usages)

        await_usage(len(keys))
        first.cli("repair", "start", "--wait")
        third.kill()
        scanned = differing_leaves([first, second], "scan")
        purged = {node: 0 if node is third else node.metric(PURGED) for node in east.nodes}
        deleted = first.s3().delete_objects(Bucket="split", Delete={"Objects": [{"Key": key} for key in keys[:30]]})
        assert "Errors" not in deleted
        third.start(wait="ready")
        first.cli("repair", "start", "--wait")

        assert differing_leaves(east.nodes, "journal") > 0
        assert differing_leaves(east.nodes, "scan") == scanned
        eventually(lambda: all(it.metric(PURGED) >= purged[it] + 30 for it in east.nodes), "the tombstones are purged")
        await_usage(len(keys) - 30)
        for node in east.nodes:
            assert list(contents(node.s3(), "split")) == keys[30:]
            assert node.metric("quorate_extents_missing") == 0
