"""Status, listings, metrics and the console for servers with several disks."""

import contextlib
import json
import pathlib
import shutil
import subprocess
from typing import Any

import pytest
from playwright.sync_api import expect, sync_playwright

from browser import Tab, launch
from cluster import PATIENCE_SECONDS, until
from content import KIB, MIB, data
from servers import Server
from test_dashboard import READ_ONLY_TOKEN, prometheus

pytestmark = pytest.mark.lengthy


def status(server: Server) -> Any:
    return json.loads(server.cli("status", "-o", "json", check=False).stdout)


def screen(server: Server, wanted: str) -> str:
    """Returns the output of `quorate status` once it contains `wanted`."""

    def text() -> str:
        return server.cli("status", check=False).stdout

    found = str(until(lambda: wanted in (shown := text()) and shown, PATIENCE_SECONDS, text))
    print(found)
    return found


@pytest.mark.needs("chromium")
def test_a_disk_that_is_missing_since_startup_is_named_by_its_path(tmp_path: pathlib.Path) -> None:
    with Server(tmp_path) as server:
        server.s3().create_bucket(Bucket="photos")
        server.s3().put_object(Bucket="photos", Key="large", Body=bytes(3 << 20))
        healthy = screen(server, "HEALTH_OK")
        assert "4/4 disks up" in healthy and "erasure code 2+2" in healthy and "DISKS_SHARE_DEVICE" in healthy
        space, report = shutil.disk_usage(tmp_path), status(server)
        size = pytest.approx(space.used + space.free, rel=0.1)
        assert sum(node["capacity"] for node in report["nodes"]) == size
        # Neither other files nor the reserve of at most 576 MiB count as usable.
        usable = pytest.approx(space.free / 2, rel=0.1, abs=576 << 20)
        assert report["storage"]["summary"]["usable"] == usable
        assert sum(it["total"] for it in json.loads(server.admin("/v1/usage"))["media"]) == size

        def info() -> str:
            return " ".join(server.cli("bucket", "info", "photos").stdout.split())

        # A node reports the full protection only after it has counted the objects that lack it.
        until(lambda: "2+2 bodies 2 disks 2 disks 2 disks" in info(), PATIENCE_SECONDS, info)
        assert "loss of 2 disks" in info()

        server.stop()
        lost = server.disks[0]
        shutil.rmtree(lost)
        server.start()
        degraded = screen(server, "3/4 disks up")
        assert degraded.count(f"DISK_DOWN: disk {lost} of server s1 is missing") == 1
        assert status(server)["storage"]["summary"]["usable"] == usable
        assert "NODE_DOWN" not in degraded and "--rebuild" not in degraded
        for text in (degraded, server.cli("disk", "list").stdout):
            assert f"quorate disk replace {lost}" in text

        with sync_playwright() as playwright:
            tab = Tab(launch(playwright), server.admin_url).as_operator(server.token)
            for page in ("cluster", "disks"):
                tab.go(f"#/{page}")
                expect(tab.row("Disks of s1", str(lost))).to_contain_text("missing")
                tab.sees("erasure code 2+2")
                tab.pictures(f"server-{page}")
            tab.go("#/settings?bucket=photos")
            tab.sees("in addition to 1 disk down")
            assert tab.faults == []


@pytest.mark.needs("prometheus")
def test_one_failed_disk_raises_each_alert_once(tmp_path: pathlib.Path) -> None:
    with Server(tmp_path, env={"QUORATE_ADMIN__READ_ONLY_TOKEN": READ_ONLY_TOKEN}) as server:
        server.erase(server.disks[2])
        wanted = ["QuorateDiskDown", "QuorateNoRedundancy", "QuorateNodeDown", "QuorateRedundancyExhausted"]
        with prometheus(server.admin_url, tmp_path) as ask:

            def alerts() -> list[str]:
                return sorted(it["labels"]["alertname"] for it in ask("alerts")["alerts"])

            until(lambda: [it for it in alerts() if it in wanted] == wanted, PATIENCE_SECONDS, lambda: str(alerts()))
            print(alerts())
            (down,) = ask("query", query="quorate_disk_up == 0")["result"]
            assert down["metric"]["disk"] == str(server.disks[2])
            assert [it for group in ask("rules")["groups"] for it in group["rules"] if it["health"] == "err"] == []


def test_a_server_that_is_down_is_one_finding(tmp_path: pathlib.Path) -> None:
    with Server(tmp_path, disks=2) as first, Server(tmp_path, "s2", disks=2, join=first) as second:
        screen(first, "waiting to join")
        # An interrupted command leaves its changes staged.
        first.cli("layout", "stage", "add", "s2")
        first.cli("node", "add", "s2", "--yes", "--wait")
        first.cli("bucket", "create", "data")
        second.erase(second.disks[1])
        screen(first, f"disk {second.disks[1]} of server s2 is empty")

        second.kill()

        down = screen(first, "1/2 servers up")
        assert down.count("_DOWN") == 1 and "SERVER_DOWN: server s2 is down, with its 2 disks" in down
        assert "PARTITION_UNAVAILABLE" in down and "Now: some data may be unreadable" in down
        assert down.count("start server s2") == 1


def test_a_new_server_is_healthy_before_its_first_verification(tmp_path: pathlib.Path) -> None:
    with Server(tmp_path, env={"QUORATE_CLUSTER__PARTITIONS": "4096"}) as server:
        first = status(server)
        assert first["redundancy"]["never_proven"] > 0 and first["health"]["findings"] == []


def test_five_replicas_keep_the_code_and_serve_all_requests_without_two_disks(tmp_path: pathlib.Path) -> None:
    with Server(tmp_path, disks=12) as server:
        assert "Now: all data survives the further loss of 4 disks" in screen(server, "after the loss of 4 disks")
        server.cli("bucket", "create", "wide", "--n", "5", "--owner", server.exports["AWS_ACCESS_KEY_ID"])
        bodies = {str(number): data(number, size) for number, size in enumerate([KIB, 64 * KIB] * 16 + [4 * MIB])}
        s3 = server.s3(attempts=3)
        for key, body in bodies.items():
            s3.put_object(Bucket="wide", Key=key, Body=body)

        def info() -> str:
            return " ".join(server.cli("bucket", "info", "wide").stdout.split())

        until(lambda: "metadata replicas: 9 " in (shown := info()) and "8+4 bodies" in shown, 300, info)
        print(info())
        # The disks that take part in a stalled plan are not verified, which lowers the figure.
        until(lambda: "Layout change" not in screen(server, "further loss of 4 disks"), 300, info)
        for disk in server.disks[-2:]:
            server.erase(disk)

        assert "HEALTH_WARN" in screen(server, "10/12 disks up")
        assert "Weakest: " in screen(server, "Now: all data survives the further loss of 2 disks")
        s3 = server.s3()
        for key, body in bodies.items():
            assert s3.get_object(Bucket="wide", Key=key)["Body"].read() == body
            s3.put_object(Bucket="wide", Key=key, Body=body)
        assert s3.list_objects_v2(Bucket="wide")["KeyCount"] == len(bodies)


def test_disks_of_unequal_sizes_are_filled_in_proportion(tmp_path: pathlib.Path) -> None:
    sizes = [2, 2, 2, 4, 4, 4]
    server = Server(tmp_path, disks=len(sizes), env={"QUORATE_CLUSTER__PARTITIONS": "128"})
    with contextlib.ExitStack() as stack:
        for disk, size in zip(server.disks, sizes, strict=True):
            mount = ["mount", "-t", "tmpfs", "-o", f"size={size}g", "quorate-e2e", str(disk)]
            if subprocess.run(mount, capture_output=True, check=False).returncode:
                pytest.skip("mounting a file system needs root")
            stack.callback(subprocess.run, ["umount", "-l", str(disk)], check=False)
        stack.enter_context(server)
        screen(server, "6/6 disks up")

        report = status(server)
        assert [node["capacity"] >> 30 for node in report["nodes"]] == sizes and report["storage"]["notices"] == []
        assert [node["owns"] for node in report["nodes"]] == pytest.approx([it / sum(sizes) for it in sizes], rel=0.1)
        # With 4+2, every disk would hold the same amount, and only 7.2 GiB would fit beside the reserves.
        assert 7.3 < report["storage"]["summary"]["usable"] / (1 << 30) <= 8.5
