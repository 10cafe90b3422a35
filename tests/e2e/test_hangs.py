"""Hung file systems, slow fsyncs and a blocked log are reported, and block no request thread."""

import concurrent.futures
import contextlib
import json
import os
import pathlib
import signal
import subprocess
from collections.abc import Iterator

import pytest

from cluster import FEW_PARTITIONS, Cluster, Node, clean_environment, until
from content import KIB, data

needs_fuse = pytest.mark.skipif(os.geteuid() != 0 or not os.path.exists("/dev/fuse"), reason="needs root and FUSE")
# With one request thread, a single blocking call freezes the node.
ONE_THREAD = {"TOKIO_WORKER_THREADS": "1"}
SIZES = (100, 100 * KIB, 600 * KIB)


def findings(node: Node) -> dict[str, str]:
    status = json.loads(node.cli("status", "-o", "json", check=False).stdout)
    return {it["code"]: it["summary"] for it in status["health"]["findings"]}


def await_finding(node: Node, code: str, text: str) -> None:
    until(lambda: text in findings(node).get(code, ""), 150, lambda: f"no {code} in {findings(node)}")


def await_health(node: Node) -> None:
    until(lambda: not findings(node), 150, lambda: str(findings(node)))


def write_and_read(node: Node, prefix: str) -> None:
    s3 = node.s3(read_timeout=20)
    for number, size in enumerate(SIZES * 6):
        s3.put_object(Bucket="kept", Key=f"{prefix}{number}", Body=data(number, size))
        assert s3.get_object(Bucket="kept", Key=f"{prefix}{number}")["Body"].read() == data(number, size)


@contextlib.contextmanager
def fuse_mount(cluster: Cluster, directory: pathlib.Path) -> Iterator[subprocess.Popen[bytes]]:
    """Mounts a directory over itself. While the yielded process is stopped, every call hangs, including statfs."""
    directory.mkdir(parents=True, exist_ok=True)
    with subprocess.Popen(["bindfs", "-f", "--multithreaded", directory, directory]) as server:
        try:
            until(directory.is_mount, 30, lambda: "bindfs did not mount the directory")
            yield server
        finally:
            server.kill()
            cluster.kill_all()
            subprocess.run(["umount", "-l", directory], check=False)


@needs_fuse
@pytest.mark.needs("bindfs")
@pytest.mark.lengthy
def test_a_hung_metadata_disk_is_a_failure_until_it_returns() -> None:
    cluster = Cluster(3, partitions=FEW_PARTITIONS)
    first, second, third = cluster.nodes
    with contextlib.closing(cluster), fuse_mount(cluster, third.data_dir) as disk:
        third.variables = ONE_THREAD
        cluster.start()
        first.s3().create_bucket(Bucket="kept")
        write_and_read(first, "old")
        # After a restart, rows must be read from the disk.
        third.stop()
        third.start(wait="ready")
        assert first.cli("node", "ok-to-stop", "n2", "--wait").returncode == 0

        disk.send_signal(signal.SIGSTOP)

        assert "DISK_HUNG" in first.cli("node", "ok-to-stop", "n2").stdout
        await_finding(first, "DISK_HUNG", "node n3")
        for number in range(18):
            second.s3().put_object(Bucket="kept", Key=f"old{number}", Body=b"new")
        assert "DISK_HUNG" in findings(third)
        assert third.healthy("live")
        assert not third.healthy("ready")
        assert third.metric("quorate_disks_unresponsive") > 0
        assert first.cli("node", "ok-to-stop", "n2").returncode == 3

        disk.send_signal(signal.SIGCONT)

        third.wait("ready")
        await_health(first)
        assert [node.metric("quorate_async_disk_calls_total") for node in cluster.nodes] == [0, 0, 0]


@needs_fuse
@pytest.mark.needs("bindfs")
@pytest.mark.lengthy
def test_a_node_with_one_hung_data_disk_of_three_serves_from_the_others() -> None:
    cluster = Cluster(1, partitions=FEW_PARTITIONS)
    (node,), disks = cluster.nodes, [cluster.folder / name for name in "abc"]
    for directory in disks:
        directory.mkdir()
    with contextlib.closing(cluster), fuse_mount(cluster, disks[1]) as disk:
        node.variables = {**ONE_THREAD, "QUORATE_NODE__DISKS": ",".join(map(str, disks))}
        cluster.start()
        impatient = node.s3(read_timeout=0.3, max_pool_connections=64)
        node.s3().create_bucket(Bucket="kept")
        write_and_read(node, "old")

        disk.send_signal(signal.SIGSTOP)

        await_finding(node, "DISK_HUNG", str(disks[1]))
        with concurrent.futures.ThreadPoolExecutor(64) as pool:
            for number in range(900):
                pool.submit(lambda it: impatient.get_object(Bucket="kept", Key=it)["Body"].read(), f"old{number % 18}")
        assert len(list(pathlib.Path(f"/proc/{node.process.pid}/task").iterdir())) < 180
        write_and_read(node, "new")
        assert node.healthy("ready")
        assert "does not respond" in node.cli("disk", "list").stdout

        disk.send_signal(signal.SIGCONT)

        until(lambda: not {"DISK_HUNG", "DISK_FAILED"} & set(findings(node)), 30, node.tail)
        assert node.metric("quorate_async_disk_calls_total") == 0


@pytest.fixture
def library(tmp_path: pathlib.Path) -> pathlib.Path:
    """Returns the compiled slow_disk.c."""
    path, source = tmp_path / "slow_disk.so", pathlib.Path(__file__).with_name("slow_disk.c")
    subprocess.run(["cc", "-shared", "-fPIC", "-o", path, source], check=True)
    return path


@pytest.mark.lengthy
def test_a_small_body_waits_for_its_replicas_as_long_as_configured(library: pathlib.Path) -> None:
    config = '[limits]\nrequest_deadline = "120s"\n'
    with contextlib.closing(Cluster(3, partitions=FEW_PARTITIONS, more_config=config)) as cluster:
        gateway, *replicas = cluster.nodes
        for node in replicas:
            node.variables = {"LD_PRELOAD": str(library)}
        cluster.start()
        s3, body = gateway.s3(read_timeout=60), data(1, 70 * KIB)
        s3.create_bucket(Bucket="kept")

        with concurrent.futures.ThreadPoolExecutor() as pool:
            for node in replicas:
                (node.data_dir / "hung").touch()
            put = pool.submit(s3.put_object, Bucket="kept", Key="late", Body=body)
            # The default deadline gives a replica 10 seconds.
            ended_early, _ = concurrent.futures.wait([put], timeout=13)
            for node in replicas:
                (node.data_dir / "hung").unlink()

        assert put.result()["ResponseMetadata"]["RetryAttempts"] == 0
        assert not ended_early, "the write was acknowledged before a majority had synced it"
        assert s3.get_object(Bucket="kept", Key="late")["Body"].read() == body


@pytest.mark.lengthy
def test_slow_fsyncs_name_their_node(library: pathlib.Path) -> None:
    with contextlib.closing(Cluster(2, partitions=FEW_PARTITIONS)) as cluster:
        first, second = cluster.nodes
        second.variables = {"LD_PRELOAD": str(library)}
        cluster.start()

        (second.data_dir / "slow").touch()
        await_finding(first, "DISK_SYNC_SLOW", "node n2")
        (second.data_dir / "slow").unlink()
        await_health(first)


@pytest.mark.lengthy
def test_a_full_stderr_pipe_drops_lines_instead_of_blocking() -> None:
    with contextlib.closing(Cluster(1, partitions=FEW_PARTITIONS)) as cluster:
        (node,) = cluster.start().nodes
        node.s3().create_bucket(Bucket="kept")
        node.stop()
        variables = clean_environment(**ONE_THREAD, QUORATE_LOG__FILTER="trace")
        command = [node.binary, "server", "--config", node.config]
        node.process = subprocess.Popen(command, stderr=subprocess.PIPE, env=variables)
        node.wait("ready")
        s3 = node.s3(read_timeout=20)

        def drops_lines() -> bool:
            for _ in range(500):
                s3.head_bucket(Bucket="kept")
            return node.metric("quorate_log_lines_dropped_total") > 0

        until(drops_lines, 120, lambda: "the queue did not fill up")
        write_and_read(node, "new")

        assert node.metric("quorate_async_disk_calls_total") == 0
        node.process.terminate()
        assert b"dropped log lines" in node.process.communicate(timeout=60)[1]
        assert node.process.returncode == 0
