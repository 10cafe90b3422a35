"""The clusters and servers of commit 40a4383 (version 0.3.0) open completely, and can be upgraded and rolled back."""

import json
import pathlib
from collections.abc import Callable
from typing import Any

import data_40a4383 as stored
import former
import pytest
from content import KIB, MIB, data
from data_0e08512 import unpack
from load import Load
from prerequisites import former_binary
from servers import Server
from test_upgrade_e010cb8 import Release, check_fixture, upgrade_and_roll_back
from test_upgrade_e5f7cb7 import wait_for_requests

from cluster import BINARY, Cluster, until

RELEASE = Release(stored, former_binary("40a4383"), revision=12, held_stage="awaiting_finalization")


def test_the_fixture_opens_completely_replicates_and_survives_the_loss_of_a_node(tmp_path: pathlib.Path) -> None:
    check_fixture(stored, tmp_path)


def test_the_server_fixture_opens_completely_and_survives_the_loss_of_a_disk(tmp_path: pathlib.Path) -> None:
    check_server_fixture(stored.SERVER_FIXTURE, tmp_path)


def check_server_fixture(path: pathlib.Path, tmp_path: pathlib.Path) -> None:
    facts = unpack(path, tmp_path)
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


@pytest.mark.upgrade("40a4383")
def test_existing_objects_survive_four_of_twelve_disks_after_the_upgrade(tmp_path: pathlib.Path) -> None:
    sizes = [KIB, 8 * KIB, 100 * KIB] * 40 + [3 * MIB // 2]
    bodies = {f"{number:03}": data(number, size) for number, size in enumerate(sizes)}
    server = Server(tmp_path, disks=12)
    server.binary = RELEASE.binary

    def protection() -> Any:
        return json.loads(server.admin("/v1/storage"))["summary"]["protection"] or {}

    with server:
        s3 = server.s3(attempts=5)
        s3.create_bucket(Bucket="old")
        for key, body in bodies.items():
            s3.put_object(Bucket="old", Key=key, Body=body)
        server.cli("upgrade", "hold")
        assert server.stop() == 0
        server.binary = BINARY
        server.start()
        assert protection() == {}

        server.cli("repair", "pause")
        until(lambda: server.cli("upgrade", "finalize", check=False).returncode == 0, 60, server.tail)
        until(lambda: (protection().get("weaker_objects") or 0) > 40, 60, lambda: str(protection()))
        shown = server.cli("status", check=False).stdout
        assert "Less protected: " in shown and "OBJECTS_UNDERPROTECTED" in shown
        server.cli("repair", "resume")
        complete = {"weaker_objects": 0, "weaker_buckets": 0, "weaker_classes": [], "is_registry_weaker": False}
        until(lambda: protection() == {"disks": 4, **complete}, 300, lambda: str(protection()))

        server.kill()
        for disk in server.disks[:4]:
            server.erase(disk)
        server.launch()
        server.wait_ready()
        assert [it["Key"] for it in s3.list_objects_v2(Bucket="old")["Contents"]] == list(bodies)
        for key, body in bodies.items():
            assert s3.get_object(Bucket="old", Key=key)["Body"].read() == body, key
