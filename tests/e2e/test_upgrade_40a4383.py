"""The clusters and servers of commit 40a4383 (version 0.3.0) open completely."""

import json
import pathlib
from typing import Any

import data_40a4383 as stored
import former
import pytest
from data_0e08512 import unpack
from test_upgrade_e010cb8 import check_fixture

from cluster import BINARY, until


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


@pytest.mark.lengthy
def test_the_objects_of_the_server_fixture_get_full_protection(tmp_path: pathlib.Path) -> None:
    facts = unpack(stored.SERVER_FIXTURE, tmp_path)
    complete = {"disks": 2, "weaker_objects": 0, "weaker_buckets": 0, "weaker_classes": [], "is_registry_weaker": False}
    with stored.new_server(tmp_path, BINARY) as server:

        def protection() -> Any:
            return json.loads(server.admin("/v1/storage"))["summary"]["protection"]

        until(lambda: protection() == complete, 120, lambda: str(protection()))
        stored.check_server(server, facts)
