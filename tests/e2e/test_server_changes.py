"""Replacing, adding and retiring the disks of a server, and changing whole servers (docs/operations/disks.md)."""

import contextlib
import json
import pathlib
import time
from typing import Any

import pytest

from browser import Tab
from cluster import FEW_PARTITIONS, Cluster, until
from content import KIB, MIB, data
from manual import Procedure
from servers import Server
from test_console import chromium  # noqa: F401 (chromium is a fixture)

pytestmark = pytest.mark.lengthy

OBJECTS = {f"{size}-{n}": data(f"{size}-{n}", size) for size in (KIB, 100 * KIB, 3 * MIB) for n in range(3)}
WAIT = ("--wait", "--timeout", "120s")


def fill(s3: Any) -> None:
    s3.create_bucket(Bucket="photos")
    for key, body in OBJECTS.items():
        s3.put_object(Bucket="photos", Key=key, Body=body)


def check(s3: Any) -> None:
    assert not [key for key, body in OBJECTS.items() if s3.get_object(Bucket="photos", Key=key)["Body"].read() != body]


def run(server: Server, *arguments: object, code: int = 0) -> str:
    result = server.cli(*arguments, check=False)
    print("$ quorate", *arguments, f"\n{result.stderr}{result.stdout}")
    assert result.returncode == code
    return " ".join((result.stderr + result.stdout).split())


def wait_for(server: Server, text: str, *command: str) -> None:
    def output() -> str:
        return server.cli(*command, check=False).stdout

    until(lambda: text in output(), 90, output, lambda: time.sleep(0.5))


def settle(server: Server) -> None:
    wait_for(server, "No rebalance", "transfers")
    run(server, "repair", "start", "--wait")
    wait_for(server, "HEALTH_OK", "status")


def test_a_replacement_that_is_needless_or_may_lose_data_is_refused(tmp_path: pathlib.Path) -> None:
    with Server(tmp_path) as server:
        first, second = server.disks[:2]
        fill(server.s3())
        # Unlike a default bucket, this one does not survive two disks.
        run(server, "bucket", "create", "scratch", "--level", "eventual")
        settle(server)
        assert "the disk is healthy" in run(server, "disk", "replace", first, "--force", code=1)
        assert "uses no disk" in run(server, "disk", "replace", tmp_path, code=1)
        assert "already a disk" in run(server, "disk", "add", first, "--yes", code=1)
        assert "the server is running" in run(server, "node", "rebuild", "s1", code=1)
        assert "NOT OK to stop s1-d1, s1-d2, s1-d3, s1-d4" in run(server, "node", "ok-to-stop", "--self", code=3)

        server.erase(first)
        server.erase(second)
        server.wait_state(second, "empty")
        refusal = run(server, "disk", "replace", first, code=1)
        assert "DANGER" in refusal and "scratch" in refusal and "photos" not in refusal
        assert not (first / "server.json").exists()

        assert "started or replaced: s1-d2" in run(server, "disk", "replace", first, "--force", *WAIT, code=3)
        run(server, "disk", "replace", second, "--force")
        wait_for(server, "4/4", "status")
        until(lambda: server.states() == ["ready"] * 4, 60, server.tail)
        check(server.s3(attempts=8))


@pytest.mark.parametrize(("disks", "state"), [(4, "DOWN, out"), (5, "it is written off")])
def test_a_replaced_disk_is_taken_back_in_at_once(tmp_path: pathlib.Path, disks: int, state: str) -> None:
    env = {"QUORATE_REPAIR__OUT_AFTER": "5s", "QUORATE_REPAIR__REBUILD_AFTER": "2s", "QUORATE_CLASSES__STANDARD": "2+2"}
    with Server(tmp_path, disks=disks, env=env) as server:
        fill(server.s3())
        settle(server)
        server.erase(server.disks[0])
        wait_for(server, state, "node", "list")

        assert "redundancy is restored" in run(server, "disk", "replace", server.disks[0], *WAIT)

        assert ", out" not in run(server, "node", "list")
        server.erase(server.disks[1])
        server.wait_state(server.disks[1], "empty")
        check(server.s3(attempts=3))


def test_a_disk_is_added_and_another_is_retired(tmp_path: pathlib.Path) -> None:
    with Server(tmp_path, env={"QUORATE_NODE__CAPACITY": "1GiB"}) as server:
        fill(server.s3())
        new = server.directory / "d5"
        new.mkdir()
        plan = run(server, "disk", "add", new, code=1)
        assert "Usable space 2 GiB 3 GiB" in plan and "stored as 2+2 3+2" in plan and "--yes" in plan
        assert "s1-d5" not in run(server, "layout", "show")
        run(server, "disk", "add", new, "--yes", *WAIT)

        assert "still in use" in run(server, "disk", "retire", server.disks[0], "--yes")
        assert "is retired" in run(server, "disk", "retire", server.disks[0], *WAIT)

        server.stop()
        server.erase(server.disks[0])
        server.start()
        assert server.states() == ["ready"] * 4 + ["unused"]
        check(server.s3())


def test_whole_servers_are_added_rebuilt_and_removed(tmp_path: pathlib.Path) -> None:
    with (
        Server(tmp_path, disks=2) as first,
        Server(tmp_path, "s2", 2, join=first) as second,
        Server(tmp_path, "s3", 2, join=first) as third,
    ):
        fill(first.s3())
        run(first, "layout", "stage", "add", "s2", "s3")
        outlook = json.loads(run(first, "layout", "plan", "-o", "json"))["outlook"]
        assert [outlook[it]["scheme"] for it in ("before", "after")] == ["2 replicas", "4+2"]
        assert [outlook[it]["large_objects"]["servers"] for it in ("before", "after")] == [0, 1]
        assert "re-encoded to 4+2" in outlook["reencoding"][0]
        run(first, "layout", "commit", *WAIT)
        assert "already members" in run(first, "node", "add", "s2", "--yes", code=1)
        run(first, "node", "ok-to-stop", "s2", *WAIT)
        run(first, "node", "ok-to-stop", "s2", "s3", code=3)

        second.kill()
        for disk in second.disks:
            second.erase(disk)
        wait_for(first, "SERVER_DOWN", "status")
        run(first, "node", "rebuild", "s2")
        second.start()
        wait_for(first, "HEALTH_OK", "status")

        assert "servers would drop from 3 to 2" in run(first, "node", "remove", "s3", "--yes", code=1)
        assert "s3-d2 is no longer a member" in run(first, "node", "remove", "s3", "--yes", "--force", *WAIT)
        third.kill()
        check(first.s3())


def test_a_sole_node_with_several_disks_gains_redundancy_on_the_same_disks(tmp_path: pathlib.Path) -> None:
    with contextlib.closing(Cluster(1, partitions=FEW_PARTITIONS)) as cluster:
        (node,) = cluster.nodes
        env = {"QUORATE_CLUSTER__SECRET": cluster.secret, "QUORATE_CLUSTER__PEERS": f"127.0.0.1:{node.peer_port}"}
        server = Server(tmp_path, env=env)
        node.variables = {"QUORATE_NODE__DISKS": ",".join(map(str, server.disks))}
        cluster.start()
        fill(node.s3())
        server.disks = [disk / "server" for disk in server.disks]
        server.arguments, server.joins = [f"{server.arguments[0]}/server"], True

        with server, Procedure("operations/node-disks.md", "Gaining redundancy on a sole node", node) as steps:
            steps.wait("quorate status", "waiting to join")
            assert "safe to power off" in steps.run("node replace")
            node.stop()
            server.stop()
            del server.env["QUORATE_CLUSTER__PEERS"]
            server.start().wait_ready()

            wait_for(server, "2+2", "object", "bytes", "photos", f"{3 * MIB}-0")
            server.erase(server.disks[0])
            server.wait_state(server.disks[0], "empty")
            check(cluster.client(server.s3_url))


def test_the_console_replaces_a_disk_and_compares_a_plan(tmp_path: pathlib.Path, chromium: Any) -> None:  # noqa: F811
    with Server(tmp_path) as server:
        new = [server.directory / name for name in ("d5", "d6")]
        server.erase(server.disks[1])
        server.wait_state(server.disks[1], "empty")
        tab = Tab(chromium, server.admin_url).as_operator(server.token)
        with tab.context:
            tab.follow("Disks")
            tab.press("Replace")
            tab.confirm("Replace")
            server.wait_state(server.disks[1], "ready")
            for disk in new:
                disk.mkdir()
                tab.press("Add disk")
                tab.type("Directory", str(disk))
                tab.confirm("Prepare")

            tab.follow("Layout")
            tab.press("Add all")
            tab.confirm("Stage")

            assert tab.row("Space and redundancy", "stored as").inner_text().split()[-2:] == ["2+2", "4+2"]
            assert tab.faults == []


def test_a_disk_that_gains_partitions_during_its_rebuild_stalls_nothing(tmp_path: pathlib.Path) -> None:
    with Server(tmp_path, env={"QUORATE_CLASSES__STANDARD": "copies"}) as server:
        fill(server.s3())
        settle(server)
        server.erase(server.disks[1])
        wait_for(server, "DOWN", "node", "list")
        run(server, "disk", "retire", server.disks[3], "--yes")
        wait_for(server, "stalled", "transfers")

        assert "redundancy is restored" in run(server, "disk", "replace", server.disks[1], "--wait", "--timeout", "60s")

        assert "is retired" in run(server, "disk", "retire", server.disks[3])
        check(server.s3())
