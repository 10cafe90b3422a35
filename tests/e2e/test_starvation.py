"""A server that lacks CPU time is slow, but blames neither its disks nor its clock."""

import concurrent.futures
import contextlib
import os
import pathlib
import re
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterator

import botocore.exceptions
import pytest

from content import MIB, data
from servers import Server

DISKS = 12
BUSY_PROCESSES = 24
READERS = 24
# A disk is reported after three slow periods of 20 seconds.
STARVED_SECONDS = 100

FINDINGS = re.compile(r"DISK_(?:SLOW|SYNC_SLOW|HUNG|FAILED|DOWN)|CLOCK_SKEW|TIME_UNCONFIRMED")
LOG_LINES = re.compile(r".*(?:hung disk|slow fsyncs|disk out of service|clock skew|stepped the cluster time).*")


@contextlib.contextmanager
def starved(pid: int) -> Iterator[None]:
    """Confines a process to one core, which it shares with busy processes."""
    core = {max(os.sched_getaffinity(0))}
    for thread in pathlib.Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(ProcessLookupError):
            os.sched_setaffinity(int(thread.name), core)
    with contextlib.ExitStack() as cleanup:
        for _ in range(BUSY_PROCESSES):
            # The scheduler may divide a core among sessions. The loop also ends if this process is killed.
            loop = ["sh", "-c", 'while kill -0 "$PPID"; do :; done']
            busy = cleanup.enter_context(subprocess.Popen(loop, start_new_session=True))
            cleanup.callback(busy.kill)
            os.sched_setaffinity(busy.pid, core)
        yield


@pytest.mark.lengthy
@pytest.mark.alone
def test_a_starved_server_on_tmpfs_reports_no_disk_and_no_clock() -> None:
    env = {"QUORATE_LIMITS__READ_CACHE": "0B", "QUORATE_NODE__ACCEPT_NO_REDUNDANCY": "true"}
    with (
        tempfile.TemporaryDirectory(dir="/dev/shm") as directory,
        Server(pathlib.Path(directory), disks=DISKS, env=env) as server,
        concurrent.futures.ThreadPoolExecutor(READERS) as pool,
    ):
        s3, body, is_done = server.s3(), data("starved", 4 * MIB), threading.Event()
        s3.create_bucket(Bucket="kept")
        for number in range(READERS):
            s3.put_object(Bucket="kept", Key=str(number), Body=body)

        def read(number: int) -> int:
            reads = 0
            while not is_done.is_set():
                # A starved server may shed load.
                with contextlib.suppress(botocore.exceptions.BotoCoreError, botocore.exceptions.ClientError):
                    assert s3.get_object(Bucket="kept", Key=str(number))["Body"].read() == body
                    reads += 1
            return reads

        findings, end = set[str](), time.monotonic() + STARVED_SECONDS
        with starved(server.pid):
            readers = pool.map(read, range(READERS))
            try:
                while not findings and time.monotonic() < end:
                    time.sleep(5)
                    with contextlib.suppress(OSError):
                        findings.update(FINDINGS.findall(server.admin("/v1/status")))
            finally:
                is_done.set()

        assert sum(readers) > 0
        findings.update(FINDINGS.findall(server.admin("/v1/status")))
        assert not findings
        assert not LOG_LINES.findall(server.log())
        assert "quorate_disk_read_microseconds{" in server.admin("/metrics"), "no read was measured"
