"""Status agrees with what clients see, and its advice works when an operator follows it."""

import json
import os
import subprocess

import pytest
from botocore.exceptions import ClientError

from content import KIB, MIB, data
from membership import (
    PARTITIONS,
    destroy,
    fill,
    fill_across,
    findings,
    read_all,
    replica_names,
    small_cluster,  # noqa: F401 - a fixture
    status,
    wait_for,
    wait_until_down,
    wait_until_healthy,
    wait_until_moved,
)

# ruff: noqa: F811 - tests name the imported fixture as a parameter


def advice(node):
    return [finding["next"] for finding in status(node)["health"]["findings"]]


def assert_without_quorum(node, partitions):
    """Status, the metric and the probe all report these partitions."""
    wait_for(node, lambda: status(node)["without_quorum"]["all"]["partitions"] == partitions, 60)
    health = status(node)["health"]
    assert health["level"] == "HEALTH_CRITICAL"
    assert f"{PARTITIONS - len(partitions)}/{PARTITIONS} partitions readable" in health["summary"]
    # The metric has three labels, each of which includes these partitions.
    wait_for(node, lambda: node.metric("quorate_partitions_without_quorum") >= 3 * len(partitions), 60)
    assert not node.healthy("cluster")


@pytest.mark.lengthy
def test_two_of_three_lost_nodes_are_recovered_by_following_the_advice(small_cluster):
    cluster = small_cluster(3)
    first, second, third = cluster.nodes
    bodies = fill(first, "kept")
    first.cli("repair", "start", "--wait")
    destroy(second)
    destroy(third)
    wait_until_down(first, second, third)

    assert not any("node replace" in step for step in advice(first)), advice(first)
    assert "start n2, n3" in status(first)["next"] and "--rebuild" in status(first)["next"]
    assert "NO_METADATA_QUORUM" in findings(first)
    refused = first.cli("node", "remove", "n3", "--yes", "--force", check=False)
    assert refused.returncode == 1 and "--rebuild" in refused.stderr, refused.stderr

    second.start(rebuild=True)
    wait_for(first, lambda: "REBUILDING" in findings(first))
    assert not any("node replace" in step for step in advice(first)), advice(first)
    assert_without_quorum(first, list(range(PARTITIONS)))
    assert read_all(first, "kept", dict(list(bodies.items())[:5])) == {503}
    # Gossip delivers the state of n2 before the failure detector has seen enough of its heartbeats.
    wait_for(first, lambda: "start n3" in findings(first)["REBUILDING"]["next"])

    third.start(rebuild=True)
    wait_for(first, lambda: set(findings(first)) == {"WRITES_POSSIBLY_LOST"})
    assert "Bucket kept may have lost writes" in first.cli("loss", "list").stdout
    wait_for(first, lambda: first.metric("quorate_possible_loss_shards") > 0)
    first.cli("loss", "acknowledge")
    wait_until_healthy(first)
    assert read_all(third, "kept", bodies) == {200}


@pytest.mark.lengthy
def test_joining_replicas_do_not_count_while_one_node_is_lost_and_one_is_down(small_cluster):
    cluster = small_cluster(5)
    first, _, _, fourth, fifth = cluster.nodes
    shared = [number for number, names in enumerate(replica_names(first)) if {"n4", "n5"} <= set(names)]
    bodies = fill_across(first, "kept", shared)
    cluster.more()
    destroy(fifth)
    wait_until_down(first, fifth)
    assert "quorate node replace n5 NEW" in findings(first)["NODE_DOWN"]["next"]
    fourth.stop()
    wait_until_down(first, fourth, fifth)
    assert not any("node replace" in step for step in advice(first)), "that plan could not finish"

    first.cli("node", "replace", "n5", "n6", "--yes")

    wait_for(first, lambda: not any("n5" in replica_names(first)[number] for number in shared))
    assert_without_quorum(first, shared)
    assert read_all(first, "kept", bodies) == {200, 503}
    now = status(first)
    assert now["plan"]["left_seconds"] is None and "n4" in now["plan"]["stalled"]
    assert now["next"].startswith("start n4;") and not any("n5" in step for step in advice(first))

    fourth.start()
    wait_until_moved(first)
    wait_until_healthy(first, 90)
    assert read_all(first, "kept", bodies) == {200}


@pytest.mark.lengthy
def test_one_lost_and_one_stopped_node_of_five_are_recovered_by_following_the_advice(small_cluster):
    cluster = small_cluster(5)
    first, _, _, fourth, fifth = cluster.nodes
    bodies = fill(first, "kept")
    destroy(fifth)
    fourth.stop()
    wait_until_down(first, fourth, fifth)
    assert "start n4, n5" in status(first)["next"] and "--rebuild" in status(first)["next"]

    fifth.start(rebuild=True)
    fourth.start()

    wait_until_healthy(first)
    assert read_all(fifth, "kept", bodies) == {200}


@pytest.mark.lengthy
def test_a_bucket_that_needs_every_replica_is_critical_with_one_node_down(small_cluster):
    cluster = small_cluster(3)
    first, _, third = cluster.nodes
    bodies = fill(first, "everywhere", "--level", "all", count=3)
    third.kill()
    wait_until_down(first, third)

    assert read_all(first, "everywhere", bodies) == {503}
    assert_without_quorum(first, list(range(PARTITIONS)))


@pytest.mark.lengthy
def test_a_restarted_node_that_cannot_vote_yet_does_not_count(small_cluster):
    cluster = small_cluster(3)
    first, second, third = cluster.nodes
    first.cli("layout", "stage", "set", "n2", "--capacity", "0")
    first.cli("layout", "stage", "set", "n3", "--capacity", "0")
    first.cli("layout", "commit", "--force")
    wait_until_moved(first)
    bodies = fill(first, "kept", count=3)
    cluster.kill_all()

    first.start()

    wait_for(first, lambda: "NO_STRONG_QUORUM" in findings(first), 60)
    assert read_all(first, "kept", bodies) == {503}
    second.start()
    wait_for(first, lambda: status(first)["health"]["level"] == "HEALTH_WARN")
    assert read_all(first, "kept", bodies) == {200}


def test_a_single_node_shows_one_copy(small_cluster):
    (node,) = small_cluster(1).nodes
    fill(node, "alone", count=2)

    for key in ("key-0", "key-1"):
        assert json.loads(node.cli("object", "bytes", "alone", key, "-o", "json").stdout)["copies"] == 1
        assert "1 replica" in node.cli("object", "bytes", "alone", key).stdout
    assert "1 replica" in node.cli("ring").stdout


@pytest.fixture
def data_disks(tmp_path):
    """Two file systems of 48 MiB."""
    disks = [tmp_path / "disk-a", tmp_path / "disk-b"]
    for disk in disks:
        disk.mkdir()
        command = ["mount", "-t", "tmpfs", "-o", "size=48m", "quorate-e2e", str(disk)]
        if os.geteuid() != 0 or subprocess.run(command, capture_output=True, check=False).returncode:
            pytest.skip("mounting a small file system needs root")
    yield disks
    for disk in disks:
        subprocess.run(["umount", "-l", str(disk)], check=False)


@pytest.mark.lengthy
@pytest.mark.parametrize("size", [300 * KIB, 8 * MIB])
def test_full_data_disks_are_named_and_deleting_frees_space(data_disks, small_cluster, size):
    # The read grace keeps its default of one hour; only its minimum is shortened.
    (node,) = small_cluster(1, more_config='[limits]\nrequest_deadline = "5s"').nodes
    node.stop()
    disks = json.dumps([str(disk) for disk in data_disks])
    node.config.write_text(node.config.read_text().replace("[node]\n", f"[node]\ndisks = {disks}\n"))
    node.start("ready")
    client, keys = node.s3(), []
    client.create_bucket(Bucket="full")

    with pytest.raises(ClientError) as refused:
        for number in range(100 * MIB // size):
            client.put_object(Bucket="full", Key=str(number), Body=data(number, size))
            keys.append(number)

    def names_a_disk(text):
        return any(str(disk) in text for disk in data_disks)

    assert refused.value.response["ResponseMetadata"]["HTTPStatusCode"] == 507
    assert names_a_disk(refused.value.response["Error"]["Message"]), refused.value
    wait_for(node, lambda: "DISK_FULL" in findings(node), 30)
    assert names_a_disk(findings(node)["DISK_FULL"]["summary"])

    # Every third object stays, so small objects leave no segment that is entirely dead.
    for number in keys:
        if number % 3:
            client.delete_object(Bucket="full", Key=str(number))

    def free():
        return sum(os.statvfs(disk).f_bavail * os.statvfs(disk).f_frsize for disk in data_disks)

    wait_for(node, lambda: free() > 48 * MIB and "DISK_FULL" not in findings(node), 120)
    client.put_object(Bucket="full", Key="after", Body=data("after", size))
    assert read_all(node, "full", {str(number): data(number, size) for number in keys[::3]}) == {200}
