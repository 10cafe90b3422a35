"""A server with a corrupt file, a wrong clock, failed disks or a misconfigured host (docs/operations/disks.md)."""

import contextlib
import datetime
import fcntl
import json
import os
import pathlib
import stat
import struct
import subprocess
from collections.abc import Iterator
from unittest import mock

import pytest
from botocore.exceptions import ClientError

from cluster import PATIENCE_SECONDS, until
from content import MIB
from servers import Server
from test_hung_disk import mounted
from test_hung_disk import run as shell
from test_server_changes import OBJECTS, WAIT, check, fill, run, settle, wait_for
from test_server_process import needs_root, writing
from test_supervisor import rejection

DECADE = datetime.timedelta(days=3_650)
EXT4_IOC_SHUTDOWN = 0x8004587D
# The ioctl's flag that flushes the journal, but no data.
LOG_FLUSH = struct.pack("I", 1)


def codes(server: Server) -> list[str]:
    status = json.loads(server.cli("status", "-o", "json", check=False).stdout)
    return [it["code"] for it in status["health"]["findings"]]


def test_near_misses_of_a_list_of_disks_create_nothing(tmp_path: pathlib.Path) -> None:
    server = Server(tmp_path)
    with contextlib.chdir(server.disks[0]):
        for written in ("d{1..4}", "d{1…4}"):
            assert "as d{1...4}" in rejection(server, written)
        assert "comment" in rejection(server, MINIO_VOLUMES='"d{1...4}" # four disks')
        assert "node.volumes" in rejection(server, QUORATE_NODE__DATA_DIR="d{1...4}")
    assert not list(server.disks[0].iterdir())


def test_a_flipped_secret_is_restored_and_the_data_is_private(tmp_path: pathlib.Path) -> None:
    with Server(tmp_path) as server:
        fill(server.s3())
        secret, label = server.secret, server.disks[3] / "server.json"
    label.write_text(label.read_text().replace(secret, chr(ord(secret[0]) ^ 1) + secret[1:]))
    stores = [disk / name for disk in server.disks for name in ("meta", "segments")]
    # Earlier releases created the directories with this mode.
    stores[0].chmod(0o755)

    with server:
        until(lambda: server.states() == ["ready"] * 4, PATIENCE_SECONDS, server.tail)
        check(server.s3())

    assert all(secret in (disk / name).read_text() for disk in server.disks for name in ("server.json", "node.toml"))
    assert {stat.S_IMODE(store.stat().st_mode) for store in stores} == {0o700}


@pytest.mark.lengthy
@pytest.mark.needs("faketime")
def test_a_clock_that_jumps_ends_no_retention_period(tmp_path: pathlib.Path) -> None:
    def set_clock(offset: datetime.timedelta) -> None:
        staged = tmp_path / "clock.new"
        staged.write_text(f"{int(offset.total_seconds()):+d}\n")
        staged.replace(tmp_path / "clock")

    set_clock(datetime.timedelta())
    env = {
        "LD_PRELOAD": str(next(pathlib.Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))),
        "FAKETIME_TIMESTAMP_FILE": str(tmp_path / "clock"),
        "FAKETIME_NO_CACHE": "1",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
    }
    with Server(tmp_path, env=env) as server:
        s3, now = server.s3(), datetime.datetime.now(datetime.UTC)
        s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
        lock = {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": now + datetime.timedelta(days=1)}
        version = s3.put_object(Bucket="locked", Key="k", Body=b"x", **lock)["VersionId"]
        until(lambda: server.metric("quorate_time_confirmed") == 4, 30, server.tail)

        set_clock(DECADE)

        until(lambda: server.metric("quorate_time_confirmed") == 0, 30, server.tail)
        until(lambda: codes(server).count("TIME_UNCONFIRMED") == 1, 30, lambda: codes(server))
        with mock.patch("botocore.crt.auth.get_current_datetime", return_value=now + DECADE):
            for _ in range(12):
                with pytest.raises(ClientError, match="AccessDenied"):
                    s3.delete_object(Bucket="locked", Key="k", VersionId=version)
            server.cli("cluster", "confirm-time", "--force")
            until(lambda: server.metric("quorate_time_confirmed") == 4, 30, server.tail)
            s3.delete_object(Bucket="locked", Key="k", VersionId=version)


@contextlib.contextmanager
def io_errors(disk: pathlib.Path) -> Iterator[None]:
    """Shuts the file system down, so that it returns EIO while it stays mounted, and then mounts it again."""
    descriptor = os.open(disk, os.O_RDONLY)
    fcntl.ioctl(descriptor, EXT4_IOC_SHUTDOWN, LOG_FLUSH)
    os.close(descriptor)
    yield
    until(lambda: subprocess.run(["umount", disk], check=False).returncode == 0, 30, lambda: "the disk is still in use")
    shell("mount", "-o", "loop", disk.parent / "disk.img", disk)


@contextlib.contextmanager
def rejected_writes(disk: pathlib.Path) -> Iterator[None]:
    """Makes every write fail, while reads work."""
    subprocess.run(["chattr", "-R", "-f", "+i", disk], check=False)
    try:
        yield
    finally:
        shell("chattr", "-R", "-f", "-i", disk)


@needs_root
@pytest.mark.lengthy
@pytest.mark.parametrize("fault", ["io_errors", "rejected_writes"])
def test_a_mounted_disk_that_fails_is_marked_out_and_used_again(tmp_path: pathlib.Path, fault: str) -> None:
    env = {"QUORATE_REPAIR__OUT_AFTER": "5s", "QUORATE_REPAIR__IN_AFTER": "2s", "QUORATE_CLASSES__STANDARD": "2+2"}
    server = Server(tmp_path, disks=5, env={**env, "QUORATE_NODE__CAPACITY": "1GiB"})
    failing = server.disks[1]
    failing.rmdir()
    with mounted(server.directory / "disk.img", failing, 2048 * MIB), server:
        fill(server.s3())
        server.s3().create_bucket(Bucket="kept")
        process = server.pid
        with writing(server, 4, attempts=3) as writers:
            with {"io_errors": io_errors, "rejected_writes": rejected_writes}[fault](failing):
                server.wait_state(failing, "failed")
                wait_for(server, "4/5 disks up", "status")
                wait_for(server, "DOWN, out", "node", "list")
                writers.await_writes(20)
            wait_for(server, "5/5 disks up", "status")
        until(lambda: ", out" not in run(server, "node", "list"), 120, server.tail)
        settle(server)
        check(server.s3())
        writers.check(server.s3())
        assert server.pid == process


@pytest.mark.lengthy
def test_one_command_replaces_four_of_twelve_disks(tmp_path: pathlib.Path) -> None:
    with Server(tmp_path, disks=12) as server:
        server.cli("bucket", "create", "photos", "--n", "9", "--owner", server.exports["AWS_ACCESS_KEY_ID"])
        s3 = server.s3()
        for key, body in OBJECTS.items():
            s3.put_object(Bucket="photos", Key=key, Body=body)
        settle(server)
        for disk in server.disks[:4]:
            server.erase(disk)
        server.wait_state(server.disks[3], "empty")
        disks = [f"{server.directory}/d{{1...3}}", server.disks[3], server.disks[0]]
        assert "is healthy" in run(server, "disk", "replace", *disks, server.disks[4], "--force", code=1)
        assert server.states()[:4] == ["empty"] * 4

        assert "are rebuilt" in run(server, "disk", "replace", *disks, "--force", *WAIT)

        recoveries = [line for line in server.log().splitlines() if "regained the vote" in line]
        assert len(recoveries) == 4 and len({line.rpartition("electorate=")[2] for line in recoveries}) == 1
        wait_for(server, "HEALTH_OK", "status")
        assert "purging is blocked" not in run(server, "repair", "status")
        for disk in server.disks[4:8]:
            server.erase(disk)
        server.wait_state(server.disks[7], "empty")
        check(server.s3(attempts=8))
