"""The clusters and servers of commit 40a4383 (version 0.3.0) open completely, and can be upgraded and rolled back."""

import json
import pathlib
import tarfile
from collections.abc import Callable

import pytest

import data_40a4383 as stored
import former
from cluster import BINARY, Cluster
from load import Load
from prerequisites import former_binary
from test_upgrade_e010cb8 import Release, check_fixture, upgrade_and_roll_back
from test_upgrade_e5f7cb7 import wait_for_requests

# No later format exists, so an upgraded cluster has nothing to finalize.
RELEASE = Release(stored, former_binary("40a4383"), revision=12, held_stage="current")


def test_the_fixture_opens_completely_replicates_and_survives_the_loss_of_a_node(tmp_path: pathlib.Path) -> None:
    check_fixture(stored, tmp_path)


def test_the_server_fixture_opens_completely_and_survives_the_loss_of_a_disk(tmp_path: pathlib.Path) -> None:
    with tarfile.open(stored.SERVER_FIXTURE) as archive:
        archive.extractall(tmp_path, filter="data")
    facts = json.loads((tmp_path / "facts.json").read_text())
    with stored.new_server(tmp_path, BINARY) as server:
        stored.check_server(server, facts)
        server.s3().complete_multipart_upload(**facts["names"]["open"])

        assert server.stop() == 0
        server.erase(server.disks[1])
        server.start()
        stored.check_server(server, facts)
        former.must_have_parts(server.s3(), "open")


@pytest.mark.upgrade("40a4383")
def test_two_sites_are_upgraded_rolled_back_and_upgraded_again_under_load(new_cluster: Callable[..., Cluster]) -> None:
    upgrade_and_roll_back(new_cluster, RELEASE)


@pytest.mark.upgrade("40a4383")
def test_a_server_is_upgraded_rolled_back_and_upgraded_again(tmp_path: pathlib.Path) -> None:
    loads = []
    with stored.new_server(tmp_path, RELEASE.binary) as server:
        facts = stored.fill_server(server)
        server.cli("upgrade", "hold")
        for step, binary in enumerate((BINARY, RELEASE.binary, BINARY)):
            server.s3().create_bucket(Bucket=f"load-{step}")
            with Load([server.s3()], f"load-{step}", threads=2) as load:
                wait_for_requests(load, 40)
                # The requests in flight have unknown outcomes, which the audit allows.
                assert server.stop() == 0
            loads.append(load)
            server.binary = binary
            server.start()

            stored.check_server(server, facts)
            assert [it.wrong + it.audit([server.s3()]) for it in loads] == [[]] * len(loads)
