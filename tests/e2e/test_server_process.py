"""A failed or hung disk, a new address and a lack of CPU harm no client of a server, although it is one process."""

import concurrent.futures
import contextlib
import ctypes
import os
import pathlib
import re
import shutil
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from cluster import BINARY, PATIENCE_SECONDS, clean_environment, until
from content import KIB, MIB, data
from prerequisites import former_binary
from servers import PEER_PORT, S3_PORT, Server, is_running
from test_hung_disk import mounted, run
from test_supervisor import SECRET

LARGE = data("large", 24 * MIB)
CLONE_NEWNET = 0x40000000

needs_root = pytest.mark.skipif(
    os.geteuid() != 0 or not os.path.exists("/dev/loop-control") or not shutil.which("fsfreeze"),
    reason="needs root, loop devices and fsfreeze",
)


def read(s3: Any, key: str) -> bytes:
    return s3.get_object(Bucket="kept", Key=key)["Body"].read()


class Writers:
    """Clients that create keys conditionally, as a table format does for its commits."""

    def __init__(self, server: Server, attempts: int) -> None:
        self.server, self.attempts = server, attempts
        self.acknowledged: list[str] = []
        self.failures: list[str] = []
        self.is_done = threading.Event()

    def write(self, writer: int, s3: Any) -> None:
        # A repeated conditional write would fail after an earlier attempt of its own has succeeded.
        condition = {"IfNoneMatch": "*"} if self.attempts == 1 else {}
        for number in range(1_000_000):
            if self.is_done.wait(0.05):
                return
            key = f"{writer}/{number}"
            try:
                s3.put_object(Bucket="kept", Key=key, Body=self.body(key), **condition)
                self.acknowledged.append(key)
            except Exception as error:
                self.failures.append(f"{key}: {error!r}")

    @staticmethod
    def body(key: str) -> bytes:
        return data(key, 600 * KIB if key.endswith("7") else KIB)

    def await_writes(self, count: int) -> None:
        wanted = len(self.acknowledged) + count
        until(lambda: len(self.acknowledged) >= wanted or self.failures, PATIENCE_SECONDS, self.server.tail)
        assert self.failures == []

    def check(self, s3: Any) -> None:
        assert self.failures == []
        assert [key for key in self.acknowledged if read(s3, key) != self.body(key)] == []


@contextlib.contextmanager
def writing(server: Server, count: int, attempts: int = 1) -> Iterator[Writers]:
    writers, clients = Writers(server, attempts), [server.s3(attempts) for _ in range(count)]
    with concurrent.futures.ThreadPoolExecutor(count) as pool:
        try:
            list(map(pool.submit, [writers.write] * count, range(count), clients))
            writers.await_writes(2 * count)
            yield writers
        finally:
            writers.is_done.set()


def begin_downloads(server: Server, count: int) -> Callable[[], None]:
    """Starts downloads that exceed the socket buffers, and returns a function that completes them."""
    s3 = server.s3()
    s3.create_bucket(Bucket="kept")
    for number in range(count):
        s3.put_object(Bucket="kept", Key=f"large-{number}", Body=LARGE)
    bodies = [s3.get_object(Bucket="kept", Key=f"large-{number}")["Body"] for number in range(count)]

    def complete() -> None:
        assert all(body.read() == LARGE for body in bodies)

    return complete


@pytest.mark.lengthy
def test_a_disk_that_vanishes_and_returns_fails_no_request(tmp_path: pathlib.Path) -> None:
    with Server(tmp_path) as server:
        pid, disk, complete_downloads = server.pid, server.disks[1], begin_downloads(server, 4)
        with writing(server, 24) as writers:
            away = disk.rename(tmp_path / "away")
            server.wait_state(disk, "missing")
            writers.await_writes(100)
            complete_downloads()
            away.rename(disk)
            server.wait_state(disk, "ready")
            writers.await_writes(50)

        writers.check(server.s3())
        assert server.pid == pid


def open_files(pid: int) -> list[str]:
    targets = []
    for descriptor in pathlib.Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(OSError):
            targets.append(os.readlink(descriptor))
    return targets


def test_a_node_gives_up_a_directory_that_was_exchanged_between_two_visits(tmp_path: pathlib.Path) -> None:
    with Server(tmp_path) as server:
        pid, disk, old = server.pid, server.disks[1], (tmp_path / "old").resolve()
        complete_download = begin_downloads(server, 1)

        def uses_old_directory() -> bool:
            return any(it.startswith(f"{old}/") for it in open_files(pid))

        os.kill(pid, signal.SIGSTOP)
        try:
            until(lambda: "State:\tT" in pathlib.Path(f"/proc/{pid}/status").read_text(), PATIENCE_SECONDS, server.tail)
            subprocess.run(["cp", "--archive", disk.rename(old), disk], check=False)
            assert uses_old_directory() and (disk / "server.json").exists()
        finally:
            os.kill(pid, signal.SIGCONT)

        complete_download()
        until(lambda: not uses_old_directory(), PATIENCE_SECONDS, server.tail)


@contextlib.contextmanager
def frozen(directory: pathlib.Path) -> Iterator[None]:
    # The shell thaws the file system when its input ends, even if this process is killed.
    script = 'fsfreeze -f "$0" && echo frozen && read -r _; fsfreeze -u "$0"'
    command = ["sh", "-c", script, str(directory)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True) as freezer:
        assert freezer.stdout and freezer.stdout.readline() == b"frozen\n"
        yield


@needs_root
@pytest.mark.lengthy
def test_a_frozen_disk_stalls_no_request_no_restart_after_sigkill_and_no_shutdown(tmp_path: pathlib.Path) -> None:
    server = Server(tmp_path, env={"QUORATE_NODE__CAPACITY": "1GiB"})
    hung = server.disks[1]
    hung.rmdir()
    with mounted(tmp_path / "disk.img", hung, 2048 * MIB), server:
        s3 = server.s3()
        s3.create_bucket(Bucket="kept")
        with contextlib.ExitStack() as thaw:
            with writing(server, 8) as writers:
                thaw.enter_context(frozen(hung))
                server.wait_state(hung, "hung")
                writers.await_writes(50)

            # First the server process alone is killed, and then both processes.
            first = server.pid
            os.kill(first, signal.SIGKILL)
            until(lambda: len(server.children()) == 2, PATIENCE_SECONDS, server.tail)
            server.wait_ready()
            writers.check(server.s3())
            assert server.process
            for pid in [server.process.pid, *server.children()]:
                os.kill(pid, signal.SIGKILL)
            server.process.wait()
            server.start()

            assert is_running(first), "the frozen disk holds no thread of the killed process"
            assert server.states() == ["ready", "hung", "ready", "ready"]
            writers.check(server.s3())
            server.s3().put_object(Bucket="kept", Key="late", Body=LARGE)
            # A running successor keeps the disks to itself.
            second = Server(tmp_path, env={"QUORATE_NODE__CAPACITY": "1GiB"})
            second.launch()
            until(lambda: server.log().count("holds the lock") >= 3, PATIENCE_SECONDS, server.tail)
            assert second.stop() == 0
            assert server.stop() == 0

        until(lambda: not is_running(first), PATIENCE_SECONDS, server.tail)
        server.start().wait_state(hung, "ready")
        writers.check(server.s3())
        assert read(server.s3(), "late") == LARGE


@needs_root
@pytest.mark.lengthy
def test_a_sole_server_keeps_its_downloads_when_its_address_changes(tmp_path: pathlib.Path) -> None:
    def move_to(network: str) -> None:
        run("ip", "address", "flush", "dev", "wifi")
        run("ip", "address", "add", f"{network}.2/24", "dev", "wifi")
        run("ip", "route", "replace", "default", "via", f"{network}.1")

    def in_own_network() -> None:
        # Only this thread and its child processes enter the namespace, whose one link leads nowhere.
        assert ctypes.CDLL(None).unshare(CLONE_NEWNET) == 0
        run("ip", "link", "add", "wifi", "type", "veth", "peer", "name", "air")
        for link in ("lo", "wifi", "air"):
            run("ip", "link", "set", link, "up")
        move_to("10.1.0")
        with Server(tmp_path, env={"QUORATE_PEER__LISTEN": f"0.0.0.0:{PEER_PORT}"}) as server:
            complete_downloads = begin_downloads(server, 2)
            assert "10.1.0.2" in server.admin("/v1/status")

            move_to("10.2.0")
            until(lambda: "10.1.0.2" not in server.admin("/v1/status"), PATIENCE_SECONDS, server.tail)

            complete_downloads()
            assert "10.2.0.2" in server.admin("/v1/status")
            assert server.log().count("node started") == len(server.disks)

    with concurrent.futures.ThreadPoolExecutor(1) as thread:
        thread.submit(in_own_network).result()


@contextlib.contextmanager
def quarter_of_a_core(pid: int) -> Iterator[None]:
    """Lets a process run for 25 of every 100 ms on one core, as a container's CPU limit does."""
    is_done = threading.Event()

    def throttle() -> None:
        while not is_done.wait(0.025):
            os.kill(pid, signal.SIGSTOP)
            time.sleep(0.075)
            os.kill(pid, signal.SIGCONT)

    run("taskset", "--all-tasks", "--cpu-list", "--pid", str(min(os.sched_getaffinity(0))), str(pid))
    with concurrent.futures.ThreadPoolExecutor(1) as thread:
        try:
            thread.submit(throttle)
            yield
        finally:
            is_done.set()


@pytest.mark.alone
def test_large_requests_wait_their_turn_on_a_quarter_of_a_core(tmp_path: pathlib.Path) -> None:
    env = {"QUORATE_LIMITS__READ_CACHE": "0B", "QUORATE_NODE__ACCEPT_NO_REDUNDANCY": "true"}
    with Server(tmp_path, disks=12, env=env) as server, concurrent.futures.ThreadPoolExecutor(16) as pool:
        s3, body, keys = server.s3(), LARGE[: 10 * MIB], [str(number) for number in range(32)]
        s3.create_bucket(Bucket="kept")

        with quarter_of_a_core(server.pid):
            list(pool.map(lambda key: s3.put_object(Bucket="kept", Key=key, Body=body), keys))
            assert all(pool.map(lambda key: read(s3, key) == body, keys))
            assert server.states() == ["ready"] * 12
            assert not re.findall(r"DISK_\w+|NODE_\w+|LINK_\w+", server.cli("status", check=False).stdout)


@pytest.mark.lengthy
@pytest.mark.parametrize("disks", [4, 12])
def test_two_copies_between_buckets_fit_into_half_a_gibibyte(tmp_path: pathlib.Path, disks: int) -> None:
    # This is the default budget in a container of 512 MiB.
    with Server(tmp_path, disks=disks, env={"QUORATE_LIMITS__MEMORY": "256MiB"}) as server:
        s3, body = server.s3(), LARGE * 8
        for bucket in ("from", "kept"):
            s3.create_bucket(Bucket=bucket)
        s3.put_object(Bucket="from", Key="large", Body=body)
        env = clean_environment(**server.exports, AWS_MAX_ATTEMPTS="1", AWS_EC2_METADATA_DISABLED="true")
        copy = ["aws", "--endpoint-url", server.s3_url, "s3", "cp", "--quiet", "s3://from/large"]

        copies = [subprocess.Popen([*copy, f"s3://kept/{name}"], env=env) for name in "ab"]

        assert [it.wait(timeout=200) for it in copies] == [0, 0]
        assert read(s3, "a") == read(s3, "b") == body
        peak = re.search(r"VmHWM:\s*(\d+) kB", pathlib.Path(f"/proc/{server.pid}/status").read_text())
        assert peak and int(peak[1]) * KIB < 512 * MIB


@pytest.mark.upgrade("cdb732a")
def test_three_servers_are_upgraded_and_rolled_back_one_at_a_time(tmp_path: pathlib.Path) -> None:
    servers = [Server(tmp_path, f"s{number}", disks=2) for number in (1, 2, 3)]
    urls = " ".join(f"http://{it.host}:{S3_PORT}{it.arguments.pop()}" for it in servers)
    shared = {"MINIO_VOLUMES": urls, "QUORATE_NODE__SERVER": "", **SECRET}

    def restart(server: Server, binary: str) -> None:
        other = servers[servers.index(server) - 1]
        with writing(other, 4, attempts=3) as writers:
            assert server.cli("node", "ok-to-stop", "--self", "--wait", "--timeout", "120s").returncode == 0
            assert server.stop() == 0
            writers.await_writes(20)
            server.binary = binary
            server.start()
            writers.await_writes(20)
        writers.check(server.s3(attempts=3))

    with contextlib.ExitStack() as stack:
        for server in servers:
            server.binary = former_binary("cdb732a")
            server.env.update(shared)
            stack.push(server).launch()
        for server in servers:
            server.start()
        begin_downloads(servers[0], 1)()
        servers[0].cli("upgrade", "hold")
        for server in servers:
            restart(server, BINARY)
        restart(servers[1], former_binary("cdb732a"))
        assert all(read(server.s3(), "large-0") == LARGE for server in servers)
