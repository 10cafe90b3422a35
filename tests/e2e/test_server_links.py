"""Servers share one endpoint among their disks, which outlives each disk and keeps an idle cluster quiet."""

import concurrent.futures
import contextlib
import ctypes
import pathlib
import time
from collections.abc import Callable, Iterator
from typing import TypeVar

import pytest

from cluster import PATIENCE_SECONDS, until
from servers import PEER_PORT, S3_PORT, Server
from test_hung_disk import run
from test_server_process import CLONE_NEWNET, LARGE, begin_downloads, needs_root, read, writing
from test_supervisor import SECRET

T = TypeVar("T")

# Each pair of servers has a control and a bulk connection, or two of each if both dialled at once.
CONNECTIONS_MAX = 2 * 2 * 2


@contextlib.contextmanager
def three_servers(directory: pathlib.Path, disks: int, **env: str) -> Iterator[list[Server]]:
    servers = [Server(directory, f"s{number}", disks=disks) for number in (1, 2, 3)]
    urls = " ".join(f"http://{it.host}:{S3_PORT}{it.arguments.pop()}" for it in servers)
    with contextlib.ExitStack() as stack:
        for server in servers:
            server.env.update({"MINIO_VOLUMES": urls, "QUORATE_NODE__SERVER": "", **SECRET, **env})
            stack.push(server).launch()
        yield [server.start() for server in servers]


def await_shared_connections(servers: list[Server]) -> None:
    def counts() -> list[float]:
        return [server.metric("quorate_peer_connections") for server in servers]

    until(lambda: max(counts()) <= CONNECTIONS_MAX, PATIENCE_SECONDS, lambda: f"connections: {counts()}")


def bytes_received(server: Server) -> float:
    lines = server.admin("/metrics").splitlines()
    series = [line for line in lines if line.startswith("quorate_peer_bytes_total{") and 'direction="in"' in line]
    return sum(float(line.rpartition(" ")[2]) for line in series)


def in_own_network(work: Callable[[], T]) -> T:
    """Runs `work` on a thread that has only a loopback interface, as do its child processes."""

    def enter() -> T:
        assert ctypes.CDLL(None).unshare(CLONE_NEWNET) == 0
        run("ip", "link", "set", "lo", "up")
        return work()

    with concurrent.futures.ThreadPoolExecutor(1) as thread:
        return thread.submit(enter).result()


@pytest.mark.lengthy
def test_servers_keep_one_connection_that_outlives_the_first_disk(tmp_path: pathlib.Path) -> None:
    with three_servers(tmp_path, disks=3) as servers:
        first, second, _ = servers
        complete_downloads, disk = begin_downloads(first, 2), second.disks[0]
        await_shared_connections(servers)

        with writing(first, 4, attempts=3) as writers:
            away = disk.rename(tmp_path / "away")
            second.wait_state(disk, "missing")
            writers.await_writes(40)
            complete_downloads()
            away.rename(disk)
            second.wait_state(disk, "ready")
            writers.await_writes(20)

        writers.check(second.s3(attempts=3))
        await_shared_connections(servers)


@pytest.mark.lengthy
def test_a_server_reads_its_own_fragments_and_receives_only_the_rest(tmp_path: pathlib.Path) -> None:
    # With the code 4+2, each server holds two of the four fragments that a download needs.
    with three_servers(tmp_path, disks=2, QUORATE_LIMITS__READ_CACHE="0B") as servers:
        begin_downloads(servers[0], 1)()

        def share_received(server: Server) -> float:
            before = bytes_received(server)
            assert read(server.s3(), "large-0") == LARGE
            return (bytes_received(server) - before) / len(LARGE)

        for server in servers:
            # Background traffic and hedged reads only add to the count.
            shares = [share_received(server) for _ in range(10)]
            assert 0.5 <= min(shares) < 0.55, shares


@needs_root
@pytest.mark.lengthy
def test_connected_servers_need_only_their_first_port(tmp_path: pathlib.Path) -> None:
    def work() -> None:
        with three_servers(tmp_path, disks=4) as servers:
            begin_downloads(servers[0], 1)()
            # The rule for local addresses comes first, unless it is moved.
            run("ip", "rule", "add", "pref", "100", "lookup", "local")
            run("ip", "rule", "delete", "pref", "0")
            run("ip", "rule", "add", "pref", "10", "dport", f"{PEER_PORT + 10}-{PEER_PORT + 12}", "blackhole")

            with writing(servers[1], 4) as writers:
                writers.await_writes(40)
            writers.check(servers[2].s3())
            assert read(servers[2].s3(), "large-0") == LARGE

    in_own_network(work)


def packets_per_second(pid: int, seconds: int) -> float:
    def received() -> int:
        lines = pathlib.Path(f"/proc/{pid}/net/dev").read_text().splitlines()
        return next(int(line.partition(":")[2].split()[1]) for line in lines if line.strip().startswith("lo:"))

    before = received()
    time.sleep(seconds)
    return (received() - before) / seconds


@needs_root
@pytest.mark.lengthy
def test_the_packets_of_idle_servers_do_not_grow_with_their_disks(tmp_path: pathlib.Path) -> None:
    hour = (time.gmtime().tm_hour + 12) % 24

    def idle_rate(disks: int) -> float:
        window = f"{hour:02}:00-{hour:02}:30"
        with three_servers(tmp_path / str(disks), disks, QUORATE_REPAIR__MAINTENANCE_WINDOW=window) as servers:
            await_shared_connections(servers)
            # A node is idle 90 s after its last activity, which includes the work that follows a start.
            return min(packets_per_second(servers[0].pid, 30) for _ in range(8))

    # Both sizes have the same gossip interval.
    few, many = in_own_network(lambda: idle_rate(2)), in_own_network(lambda: idle_rate(4))

    print(f"packets per second: {few:.0f} with 2 disks, {many:.0f} with 4")
    assert 0 < many < 1.25 * few
