"""A node whose only data disk hangs keeps serving requests that do not need that disk."""

import concurrent.futures
import contextlib
import os
import pathlib
import shutil
import subprocess

import pytest

from cluster import Cluster, until
from content import KIB, MIB, data

pytestmark = pytest.mark.skipif(
    os.geteuid() != 0 or not os.path.exists("/dev/loop-control") or not shutil.which("fsfreeze"),
    reason="needs root, loop devices and fsfreeze",
)

QUEUE_DEPTH = 4
# A blocked read occupies one request thread, so the node gets fewer threads than there are reads.
REQUEST_THREADS = 2
COLD_READS = 6


def run(*command):
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()


@contextlib.contextmanager
def mounted(image, directory, size):
    """A new ext4 file system in a file. Yields the name of its loop device."""
    directory.mkdir(parents=True)
    with open(image, "wb") as file:
        file.truncate(size)
    run("mkfs.ext4", "-q", "-F", image)
    run("mount", "-o", "loop", image, directory)
    try:
        yield pathlib.Path(run("findmnt", "-n", "-o", "SOURCE", directory)).name
    finally:
        # The kernel releases a nested loop device asynchronously, and keeps its backing file open until then.
        until(lambda: subprocess.run(["umount", directory], check=False).returncode == 0, 30, lambda: "it is busy")


class Disk:
    """A loop device whose backing file is on a second file system. Freezing that one hangs the device."""

    def __init__(self, outer, device, directory):
        self.outer, self.directory = outer, directory
        self.attributes = pathlib.Path("/sys/block") / device

    @contextlib.contextmanager
    def hung(self):
        """The device completes no request, and its queue is full."""
        depth = self.attributes / "queue" / "nr_requests"
        usual = depth.read_text()
        files = [self.directory / f"filler-{number}" for number in range(2 * QUEUE_DEPTH)]
        for file in files:
            file.write_bytes(bytes(64 * KIB))
        run("sync", "-f", self.directory)
        # The shell thaws the file system when its input ends, even if this process is killed.
        script = 'fsfreeze -f "$0" && echo frozen && read -r _; fsfreeze -u "$0"'
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "start_new_session": True}
        with contextlib.ExitStack() as cleanup:
            cleanup.callback(depth.write_text, usual)
            depth.write_text(str(QUEUE_DEPTH))
            writers = cleanup.enter_context(contextlib.ExitStack())
            freezer = cleanup.enter_context(subprocess.Popen(["sh", "-c", script, self.outer], **pipes))
            assert freezer.stdout.readline() == b"frozen\n"
            for file in files:
                options = ["bs=4k", "count=1", "oflag=direct", "conv=notrunc", "status=none"]
                writers.enter_context(subprocess.Popen(["dd", "if=/dev/zero", f"of={file}", *options]))
            until(lambda: self.in_flight() >= QUEUE_DEPTH, 30, lambda: f"{self.in_flight()} requests are queued")
            yield

    def in_flight(self):
        return sum(map(int, (self.attributes / "inflight").read_text().split()))


@pytest.fixture
def node_and_disk(tmp_path):
    with contextlib.ExitStack() as cleanup:
        cluster = cleanup.enter_context(contextlib.closing(Cluster(1)))
        (node,), outer = cluster.nodes, tmp_path / "outer"
        segments = node.data_dir / "segments"
        cleanup.enter_context(mounted(tmp_path / "outer.img", outer, 3072 * MIB))
        device = cleanup.enter_context(mounted(outer / "disk.img", segments, 2048 * MIB))
        cleanup.callback(cluster.kill_all)
        node.variables = {"TOKIO_WORKER_THREADS": str(REQUEST_THREADS)}
        cluster.start()
        yield node, Disk(outer, device, segments)


def test_reads_that_miss_the_page_cache_of_a_hung_disk_do_not_block_other_requests(node_and_disk):
    node, disk = node_and_disk
    s3 = node.s3(read_timeout=20)
    s3.create_bucket(Bucket="kept")
    bodies = {f"cold-{number}": data(number, 200 * KIB) for number in range(COLD_READS)}
    for key, body in {**bodies, "inline": b"stored with its metadata"}.items():
        s3.put_object(Bucket="kept", Key=key, Body=body)

    def get(key):
        return s3.get_object(Bucket="kept", Key=key)["Body"].read()

    assert {key: get(key) for key in bodies} == bodies
    for segment in disk.directory.rglob("*.seg"):
        with open(segment, "rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    def blocked_threads():
        count = 0
        for state in pathlib.Path(f"/proc/{node.process.pid}/task").glob("*/stat"):
            # An idle thread may exit meanwhile.
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                count += state.read_text().rpartition(") ")[2].startswith("D")
        return count

    with concurrent.futures.ThreadPoolExecutor(COLD_READS) as pool, disk.hung():
        for key in bodies:
            pool.submit(get, key)
        until(lambda: blocked_threads() >= REQUEST_THREADS, 30, node.tail)

        for _ in range(5):
            assert get("inline") == b"stored with its metadata"

    assert {key: get(key) for key in bodies} == bodies
