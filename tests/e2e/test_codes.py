"""Objects that are kept as fragments: nodes are lost, and replaced."""

import json
import urllib.request

import pytest
from botocore.exceptions import ClientError

from cluster import FEW_PARTITIONS, until
from content import CHUNK, EXTENT, MIB, Stream

CLASS = "STANDARD_IA"
# Small, so that a minute shows what else takes hours.
CONFIG = """
[classes.STANDARD_IA]
code = "4+2"

[store]
segment_size = "4MiB"
read_grace = "10s"
scrub_interval = "15s"

[repair]
interval = "5s"
purge_lag = "20s"

[limits]
request_deadline = "5s"
"""
BUCKET = "coded"
# Less than a stripe, which stays copies; whole stripes; a short last one; several extents.
SIZES = {"small": 3 * CHUNK, "even": 8 * MIB, "odd": 5 * MIB + 12_345, "long": EXTENT + 3 * MIB + 7}
RANGES = [(0, 1), (CHUNK - 3, CHUNK + 5), (MIB, 3 * MIB), (3 * MIB - 1, 4 * MIB + 99)]


def put(client, name, size):
    client.put_object(Bucket=BUCKET, Key=name, Body=Stream(name, size).at(0, size), StorageClass=CLASS)


def must_be_whole(client, sizes):
    """Every object is byte for byte what was put, whole and by ranges."""
    for name, size in sizes.items():
        wanted = Stream(name, size)
        assert wanted.equals(client.get_object(Bucket=BUCKET, Key=name)["Body"]), name
        for start, end in RANGES:
            end = min(end, size)
            if start < end:
                found = client.get_object(Bucket=BUCKET, Key=name, Range=f"bytes={start}-{end - 1}")
                assert wanted.equals(found["Body"], start, end), (name, start, end)


def kept(node, name):
    return json.loads(node.cli("object", "bytes", BUCKET, name, "-o", "json").stdout)["extents"]


def has_all_fragments(node, name, owners=None):
    """Whether each owner has another fragment, and nobody else but `owners` has any."""
    for extent in kept(node, name):
        if extent["code"] != "4+2":
            return False
        if {share["has"] for share in extent["owners"]} != {f"fragment {n}" for n in range(1, 7)}:
            return False
        if owners and {share["node"] for share in extent["owners"]} != set(owners):
            return False
    return True


@pytest.fixture
def six(new_cluster):
    cluster = new_cluster(6, partitions=FEW_PARTITIONS, more_config=CONFIG)
    # The heads must bear the loss of two nodes, too.
    cluster.nodes[0].cli("bucket", "create", BUCKET, "--n", "5", "--owner", cluster.key[0])
    for name, size in SIZES.items():
        put(cluster.nodes[len(name) % 6].s3(), name, size)
    return cluster


@pytest.mark.lengthy
@pytest.mark.essential
def test_any_two_nodes_may_be_lost_and_more_may_be_away(six):
    nodes = six.nodes
    assert [extent["code"] for extent in kept(nodes[0], "small")] == [None]
    for name in ("even", "odd", "long"):
        until(lambda n=name: has_all_fragments(nodes[0], n), 30, lambda n=name: kept(nodes[0], n))
    must_be_whole(nodes[5].s3(), SIZES)

    for pair in [(1, 2), (0, 5), (3, 4)]:
        for lost in pair:
            nodes[lost].kill()
        others = [node for node in nodes if node.alive()]
        must_be_whole(others[0].s3(), SIZES)
        must_be_whole(others[3].s3(), SIZES)
        put(others[1].s3(), f"with {pair} away", 3 * MIB)
        for lost in pair:
            nodes[lost].start(wait=None)
        for lost in pair:
            nodes[lost].wait("ready")
        six.wait_until_connected()

    for lost in nodes[2:]:
        lost.kill()
    with pytest.raises(ClientError) as refused:
        nodes[0].s3().get_object(Bucket=BUCKET, Key="even")
    assert refused.value.response["ResponseMetadata"]["HTTPStatusCode"] == 503
    for lost in nodes[2:]:
        lost.start(wait=None)
    for lost in nodes[2:]:
        lost.wait("ready")
    six.wait_until_connected()
    must_be_whole(nodes[0].s3(), SIZES)
    must_be_whole(nodes[0].s3(), {f"with {pair} away": 3 * MIB for pair in [(1, 2), (0, 5), (3, 4)]})


@pytest.mark.alone
def test_fourteen_nodes_bear_the_loss_of_four(new_cluster):
    cluster = new_cluster(14, more_config=f'[classes.{CLASS}]\ncode = "10+4"')
    nodes, sizes = cluster.nodes, {"even": 10 * MIB, "odd": 7 * MIB + 12_345}
    nodes[0].cli("bucket", "create", BUCKET, "--n", "9", "--owner", cluster.key[0])
    for name, size in sizes.items():
        put(nodes[0].s3(), name, size)
    fragments = lambda name: {share["has"] for share in kept(nodes[0], name)[0]["owners"]}  # noqa: E731
    for name in sizes:
        assert [extent["code"] for extent in kept(nodes[0], name)] == ["10+4"]
        until(lambda n=name: fragments(n) == {f"fragment {f}" for f in range(1, 15)}, 60, cluster.tails)

    for lost in nodes[1:5]:
        lost.kill()
    must_be_whole(nodes[0].s3(), sizes)

    for lost in nodes[5:7]:
        lost.kill()
    with pytest.raises(ClientError) as refused:
        nodes[0].s3().get_object(Bucket=BUCKET, Key="even")
    assert refused.value.response["ResponseMetadata"]["HTTPStatusCode"] == 503

    for lost in nodes[1:7]:
        lost.start(wait=None)
    for lost in nodes[1:7]:
        lost.wait("ready")
    # As between the restarts of an upgrade: a node that was started counts once its peers have vouched for it.
    until(lambda: nodes[1].cli("status", check=False).returncode == 0, 400, cluster.tails)
    for lost in nodes[10:]:
        lost.kill()
    must_be_whole(nodes[1].s3(), sizes)


@pytest.mark.lengthy
def test_nodes_that_are_replaced_leave_their_fragments_to_others(six):
    first, second, third = six.nodes[:3]
    third.kill()
    six.more(1)
    six.change(first, "replace", "n3", "n7")
    second.kill()
    six.more(1)
    six.change(first, "replace", "n2", "n8")
    members = ["n1", "n4", "n5", "n6", "n7", "n8"]
    for name in ("even", "odd", "long"):
        until(
            lambda n=name: has_all_fragments(first, n, members), 60, lambda n=name: kept(first, n)
        )

    # Two of those that were there from the beginning go, too: only the new fragments bring all back.
    six.nodes[3].kill()
    six.nodes[4].kill()
    must_be_whole(first.s3(), {name: size for name, size in SIZES.items() if name != "small"})


def flip_bits(node):
    """Damages a chunk in each MiB of a node's segments."""
    node.stop()
    for path in (node.data_dir / "segments").rglob("*"):
        if not path.is_file():
            continue
        with open(path, "r+b") as file:
            for offset in range(100_000, path.stat().st_size, MIB):
                file.seek(offset)
                byte = file.read(1)
                file.seek(offset)
                file.write(bytes([byte[0] ^ 0x10]))
    node.start(wait="ready")
    node.cluster.wait_until_connected()


def test_damaged_fragments_are_never_served_and_are_mended(six):
    sizes = {name: size for name, size in SIZES.items() if name != "small"}
    # A PUT can be acknowledged without its last fragment, and three missing fragments would be too many.
    until(lambda: all(has_all_fragments(six.nodes[0], name) for name in sizes), 120, six.tails)
    flip_bits(six.nodes[1])
    flip_bits(six.nodes[4])
    for _ in range(2):
        must_be_whole(six.nodes[0].s3(), sizes)
        must_be_whole(six.nodes[4].s3(), sizes)

    def is_mended():
        damaged = [six.nodes[1], six.nodes[4]]
        # Nobody reads parity but the scrubber.
        is_scrubbed = all(node.metric("quorate_scrub_rounds_total") >= 2 for node in damaged)
        return is_scrubbed and all(node.metric("quorate_extents_missing") == 0 for node in damaged)

    until(is_mended, 120, lambda: six.tails())
    # Now these two are needed.
    six.nodes[0].kill()
    six.nodes[2].kill()
    must_be_whole(six.nodes[3].s3(), sizes)


def live_bytes(node):
    """Bytes of extents that a node keeps."""
    with urllib.request.urlopen(f"{node.admin_url}/metrics", timeout=5) as answer:
        lines = answer.read().decode().splitlines()
    return sum(float(line.split()[-1]) for line in lines if 'kind="segments_live"' in line)


@pytest.mark.lengthy
def test_what_is_deleted_leaves_no_fragment_behind(six):
    client = six.nodes[0].s3()
    for name in SIZES:
        client.delete_object(Bucket=BUCKET, Key=name)

    until(lambda: all(live_bytes(node) == 0 for node in six.nodes), 150, lambda: six.tails())
