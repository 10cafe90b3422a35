"""The data directories of commit e010cb8 open completely, and its sites can be upgraded and rolled back under load."""

import pathlib
from collections.abc import Callable
from types import ModuleType
from typing import NamedTuple

import pytest

import data_0e08512 as earlier
import data_e010cb8 as stored
import former
from cluster import BINARY, Cluster
from load import Load
from prerequisites import former_binary
from site_pair import eventually, read, report
from test_fast_disks import held
from test_members import Race, must_be_rare
from test_quotas import upload_empty_part, wait_until_counted
from test_upgrade_0e08512 import open_fixture
from test_upgrade_e5f7cb7 import wait_for_requests
from test_upgrade_hold import Ledger, await_state

OLD_BINARY = former_binary("e010cb8")


class Release(NamedTuple):
    """An earlier release. `data` is `data_e010cb8` or a module that extends it."""

    data: ModuleType
    binary: str
    revision: int
    # The stage of a held cluster after all its nodes were upgraded.
    held_stage: str


def test_the_fixture_opens_completely_replicates_and_survives_the_loss_of_a_node(tmp_path: pathlib.Path) -> None:
    check_fixture(stored, tmp_path)


def check_fixture(data: ModuleType, tmp_path: pathlib.Path) -> None:
    with open_fixture(data, tmp_path, stored.attach_fast_disk) as (east, west, facts):
        (first, second, third), (remote,) = east.nodes, west.nodes
        for name, cluster in (("west", west), ("east", east)):
            earlier.set_endpoints(first, name, [node.endpoint for node in cluster.nodes], [first, remote])

        data.check(first, facts)
        assert (earlier.ranges(first), earlier.pack_offsets(first)) == (facts["ranges"], facts["pack_offsets"])
        assert held(east, "fast") >= 3 * len(stored.FAST_BODY)
        eventually(lambda: "in 96 objects" in first.cli("bucket", "info", "split").stdout, "the usage is counted")
        earlier.check_copies(first, remote, "pending", facts["pending_versions"])
        earlier.check_copies(first, remote, "new", earlier.write_at_homes(first, remote, "new"))
        second.s3().complete_multipart_upload(**facts["names"]["open"])

        second.kill()
        former.must_have_parts(third.s3(), "open")
        earlier.check_objects(third)
        assert read(third.s3(), "media", "fast") == stored.FAST_BODY


@pytest.mark.upgrade("e010cb8")
def test_two_sites_are_upgraded_rolled_back_and_upgraded_again_under_load(new_cluster: Callable[..., Cluster]) -> None:
    upgrade_and_roll_back(new_cluster, Release(stored, OLD_BINARY, revision=8, held_stage="awaiting_finalization"))


def upgrade_and_roll_back(new_cluster: Callable[..., Cluster], old: Release) -> None:
    config = old.data.CLASSES + earlier.EAGER
    east, west = (new_cluster(it, more_config=config, binary=old.binary, partitions=32) for it in (3, 1))
    facts, ledger, loads = old.data.fill(east, west), Ledger(), []
    first, _, last, remote = nodes = east.nodes + west.nodes
    first.s3().create_bucket(Bucket="raced")
    race = Race([first.s3()], "raced")

    def restart_all(binary: str) -> None:
        for node in nodes:
            clients, bucket = [it.s3() for it in east.nodes if it is not node], f"load-{len(loads)}"
            clients[0].create_bucket(Bucket=bucket)
            with Load(clients, bucket, threads=2) as load, race.through(clients):
                wait_for_requests(load, 10)
                node.stop()
                node.binary = binary
                node.start(wait="ready")
                node.cluster.wait_until_connected()
                wait_for_requests(load, 20)
            loads.append(load)

    def write_and_check(step: str) -> None:
        ledger.write(first, step)
        for node in (last, remote):
            ledger.check(node)
        old.data.check(last, facts)
        earlier.check_copies(first, remote, step, earlier.write_at_homes(first, remote, step))
        for load in loads:
            assert load.wrong + load.audit([last.s3()]) == []

    first.cli("upgrade", "hold")
    eventually(lambda: all(report(it, "upgrade", "status")["held"] for it in nodes), "both sites are held")
    restart_all(BINARY)
    await_state(nodes, stage=old.held_stage, held=True, revision=old.revision)
    write_and_check("held")

    restart_all(old.binary)
    write_and_check("rolled-back")

    restart_all(BINARY)
    await_state(nodes, stage=old.held_stage)
    first.cli("upgrade", "finalize", "--all-sites")
    await_state(nodes, stage="current", held=False)
    write_and_check("finalized")
    race.must_be_right(first.s3())
    failures = [failure for load in loads for failure in load.failures]
    must_be_rare(failures + race.failures, sum(load.done for load in loads))


@pytest.mark.upgrade("e010cb8")
def test_uncounted_empty_objects_never_lower_the_count_of_others(new_cluster: Callable[..., Cluster]) -> None:
    (node,) = new_cluster(1, binary=OLD_BINARY).nodes

    def restart(binary: str) -> None:
        node.stop()
        node.binary = binary
        node.start(wait="ready")

    node.cli("upgrade", "hold")
    node.s3().create_bucket(Bucket="counted")
    node.s3().put_bucket_versioning(Bucket="counted", VersioningConfiguration={"Status": "Enabled"})
    # The versions of one key share their totals.
    where = {"Bucket": "counted", "Key": "key"}
    node.s3().put_object(**where, Body=b"data")
    versions = [upload_empty_part(node.s3(), **where)["VersionId"] for _ in range(3)]

    restart(BINARY)
    node.s3().delete_object(**where, VersionId=versions[0])
    wait_until_counted(node, "counted", "4 B in 3 objects")

    restart(OLD_BINARY)
    wait_until_counted(node, "counted", "4 B in 1 object")
