"""Stale disks, corrupt metadata, reverted snapshots and clones, with real processes."""

import json
import shutil
import signal

import pytest
from botocore.exceptions import BotoCoreError, ClientError

from cluster import FEW_PARTITIONS, Node, until
from content import data
from test_disks import configure, finding, folders

BUCKET = "damage"


def copy_directory(source, target):
    shutil.rmtree(target, ignore_errors=True)
    shutil.copytree(source, target, ignore=shutil.ignore_patterns("reserve-*", "*probe*"))


def snapshot(node, source, target):
    """Copies a directory of a running node at one instant."""
    node.process.send_signal(signal.SIGSTOP)
    try:
        copy_directory(source, target)
    finally:
        node.process.send_signal(signal.SIGCONT)


def obstacles(node):
    report = json.loads(node.cli("node", "ok-to-stop", f"n{node.number}", "-o", "json", check=False).stdout)
    return [it["code"] for it in report["obstacles"]]


def await_approval(node):
    until(lambda: not obstacles(node), 90, lambda: str(obstacles(node)))


def await_exit(node, message):
    until(lambda: not node.alive(), 60, node.tail)
    assert node.process.returncode != 0
    assert message in node.log_text(), node.tail()


def takes_lock(client, key):
    try:
        client.put_object(Bucket=BUCKET, Key=key, Body=b"held", IfNoneMatch="*")
    except (BotoCoreError, ClientError):
        return False
    return True


def clone_of(node):
    """Returns a stopped node with new ports and a copy of the data directory."""
    clone = Node(node.cluster, 4)
    clone.write_config()
    snapshot(node, node.data_dir, clone.data_dir)
    return clone


@pytest.fixture
def three(new_cluster):
    cluster = new_cluster(3, partitions=FEW_PARTITIONS)
    cluster.nodes[0].s3().create_bucket(Bucket=BUCKET)
    return cluster


@pytest.mark.lengthy
def test_a_stale_copy_of_each_data_disk_in_turn_loses_nothing(three):
    for node in three.nodes:
        node.stop()
        configure(node, *folders(node, "disk"))
    three.restart()
    client, body = three.nodes[0].s3(), data("late", 300_000)
    client.put_object(Bucket=BUCKET, Key="early", Body=body)
    for node in three.nodes:
        snapshot(node, node.folder / "disk", node.folder / "stale")
    client.put_object(Bucket=BUCKET, Key="late", Body=body)

    for node in three.nodes:
        await_approval(node)
        node.stop()
        copy_directory(node.folder / "stale", node.folder / "disk")
        node.start("ready")

    await_approval(three.nodes[0])
    for node in three.nodes:
        assert node.s3().get_object(Bucket=BUCKET, Key="late")["Body"].read() == body
        assert node.metric("quorate_extents_damaged_total") >= 1


@pytest.mark.lengthy
def test_a_corrupt_metadata_block_is_reported_across_a_restart(three):
    first, _, third = three.nodes
    body = data("inline", 8_000)
    third.s3().put_object(Bucket=BUCKET, Key="inline", Body=body)
    # A start moves the rows of the write-ahead log into table files.
    third.stop()
    third.start("ready")
    third.stop()
    (table,) = [it for it in (third.data_dir / "meta").glob("*.sst") if body[100:164] in it.read_bytes()]
    table.write_bytes(table.read_bytes().replace(body[100:164], bytes(64)))
    # The scrubber finds the block. After the restart, only the stored report remains.
    plain = third.config.read_text()
    third.config.write_text(f'{plain}\n[store]\nscrub_interval = "5s"\n')
    third.start("ready")
    until(lambda: third.metric("quorate_store_damaged_rows_total") > 1, 60, third.tail)
    assert "node n3" in finding(first, "DATA_DAMAGED")["summary"]

    third.stop()
    third.config.write_text(f'{plain}\n[store]\nscrub_interval = "0s"\n')
    third.start("ready")

    until(lambda: "BYTES_MISSING" in obstacles(first), 30, third.tail)
    until(lambda: third.metric("quorate_damage_pending") > 0, 30, third.tail)
    assert third.s3().get_object(Bucket=BUCKET, Key="inline")["Body"].read() == body


def test_no_lock_is_won_twice_after_a_short_rollback(three):
    first, second, third = three.nodes
    keys, client = [f"lock-{number}" for number in range(20)], first.s3()
    second.stop()
    snapshot(third, third.data_dir, third.folder / "snapshot")
    assert all(takes_lock(client, key) for key in keys)
    third.kill()
    copy_directory(third.folder / "snapshot", third.data_dir)

    third.start(wait=None)
    second.start("ready")

    assert [key for key in keys if takes_lock(second.s3(), key)] == []
    await_exit(third, "rolled back")
    assert all(second.s3().get_object(Bucket=BUCKET, Key=key)["Body"].read() == b"held" for key in keys)


@pytest.mark.parametrize("start", ["connected", pytest.param("isolated", marks=pytest.mark.lengthy)])
def test_a_fresh_clone_stops_and_its_original_keeps_its_vote(three, start):
    first, second, third = three.nodes
    await_approval(second)
    frozen = three.nodes if start == "isolated" else []
    clone = clone_of(third)
    try:
        for node in frozen:
            node.process.send_signal(signal.SIGSTOP)
        if frozen:
            # A restart must not end the suspicion.
            clone.start(wait="live")
            clone.kill()
        clone.start(wait="live" if frozen else None)
        for node in frozen:
            node.process.send_signal(signal.SIGCONT)
        await_exit(clone, "rolled-back or cloned" if frozen else "is already running")
    finally:
        clone.kill()

    third.must_be_alive()
    # The next start of the original has the boot counter that the clone used.
    third.stop()
    third.start("ready")
    await_approval(second)
    second.stop()
    assert takes_lock(first.s3(), "lock")


@pytest.mark.lengthy
def test_a_node_that_moves_to_another_address_is_not_a_clone(three):
    first, second, third = three.nodes
    await_approval(third)
    third.kill()
    third.peer_port = Node(three, 4).peer_port
    third.write_config()

    third.start("ready")

    await_approval(second)
    second.stop()
    assert takes_lock(first.s3(), "lock")
