"""The costs of a real server that the simulation cannot count: page faults, system calls, copies and wakeups."""

import concurrent.futures
import pathlib
import re
import shutil
import signal
import subprocess
import time
from collections.abc import Callable

import pytest

from content import MIB, data
from servers import Server
from test_server_process import needs_root

BODY = data("costs", 10 * MIB)
CLIENTS = 16
ENV = {"QUORATE_LIMITS__READ_CACHE": "0B", "QUORATE_NODE__ACCEPT_NO_REDUNDANCY": "true"}

pytestmark = pytest.mark.lengthy


def page_faults(pid: int) -> int:
    return int(pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[7])


def system_calls(pid: int, work: Callable[[], object]) -> int:
    """Returns the number of system calls that all threads of a process make during `work`."""
    command = ["strace", "--follow-forks", "--summary-only", "--summary-columns=calls,name", f"--attach={pid}"]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as tracer:
        try:
            assert tracer.stderr is not None and "attached" in tracer.stderr.readline()
            work()
        finally:
            tracer.send_signal(signal.SIGINT)
        summary = tracer.communicate()[1]
    print(summary[summary.index("calls") :])
    return int(re.findall(r"^\s*(\d+) total$", summary, re.MULTILINE)[0])


def sleeps_by_thread(pid: int) -> dict[str, int]:
    sleeps = {}
    for status in pathlib.Path(f"/proc/{pid}/task").glob("*/status"):
        try:
            found = re.findall(r"^voluntary_ctxt_switches:\s*(\d+)", status.read_text(), re.MULTILINE)
        except OSError:
            continue
        sleeps[status.parent.name] = int(found[0])
    return sleeps


def wakeups_per_second(pid: int, seconds: int) -> float:
    before = sleeps_by_thread(pid)
    time.sleep(seconds)
    return sum(count - before.get(thread, 0) for thread, count in sleeps_by_thread(pid).items()) / seconds


@pytest.mark.parametrize("disks", [4, 12])
def test_large_transfers_reuse_their_memory(tmp_path: pathlib.Path, disks: int) -> None:
    with Server(tmp_path, disks=disks, env=ENV) as server, concurrent.futures.ThreadPoolExecutor(CLIENTS) as pool:
        s3, keys = server.s3(), [str(number) for number in range(CLIENTS)]
        s3.create_bucket(Bucket="costs")

        def put(key: str) -> None:
            s3.put_object(Bucket="costs", Key=key, Body=BODY)

        def get(key: str) -> None:
            assert s3.get_object(Bucket="costs", Key=key)["Body"].read() == BODY

        def faults_per_mib(request: Callable[[str], None]) -> float:
            before = page_faults(server.pid)
            list(pool.map(request, keys))
            return (page_faults(server.pid) - before) / (CLIENTS * len(BODY) / MIB)

        for request in (put, get):
            # The first rounds fill the pool and the memtables, and overlap with the widening of the bucket.
            rounds = [faults_per_mib(request)]
            while rounds[-1] >= 2 and len(rounds) < 20:
                rounds.append(faults_per_mib(request))
            print(request.__name__, "page faults per MiB:", [round(it, 2) for it in rounds])
            assert rounds[-1] < 2, rounds


@needs_root
@pytest.mark.skipif(not shutil.which("strace"), reason="needs strace")
@pytest.mark.parametrize(("disks", "put_calls_max"), [(4, 40), (12, 70)])
def test_large_transfers_need_few_system_calls(tmp_path: pathlib.Path, disks: int, put_calls_max: int) -> None:
    # An upload wakes the writers of every disk, so its count grows with the disks.
    with Server(tmp_path, disks=disks, env=ENV) as server, concurrent.futures.ThreadPoolExecutor(CLIENTS) as pool:
        s3, keys = server.s3(), [str(number) for number in range(CLIENTS)]
        s3.create_bucket(Bucket="costs")

        def put(key: str) -> None:
            s3.put_object(Bucket="costs", Key=key, Body=BODY)

        def get(key: str) -> None:
            assert s3.get_object(Bucket="costs", Key=key)["Body"].read() == BODY

        def calls_per_mib(request: Callable[[str], None]) -> float:
            return system_calls(server.pid, lambda: list(pool.map(request, keys))) / (CLIENTS * len(BODY) / MIB)

        for request, calls_max in ((put, put_calls_max), (get, 20)):
            # The first rounds overlap with the widening of the bucket.
            rounds = [calls_per_mib(request)]
            while rounds[-1] >= calls_max and len(rounds) < 20:
                rounds.append(calls_per_mib(request))
            print(request.__name__, "system calls per MiB:", [round(it, 1) for it in rounds])
            assert 0 < rounds[-1] < calls_max, rounds


@pytest.mark.parametrize("disks", [4, 12])
def test_large_uploads_are_written_without_staging(tmp_path: pathlib.Path, disks: int) -> None:
    file_system = subprocess.check_output(["stat", "--file-system", "--format=%t", tmp_path], text=True).strip()
    if file_system not in ("ef53", "58465342"):
        pytest.skip("only ext4 and XFS get direct writes")
    with Server(tmp_path, disks=disks, env=ENV) as server:
        s3, keys = server.s3(), [str(number) for number in range(4)]
        s3.create_bucket(Bucket="costs")

        for key in keys:
            s3.put_object(Bucket="costs", Key=key, Body=BODY)

        staged = server.metric("quorate_store_bytes_staged_total")
        written = server.metric("quorate_store_segment_bytes_written_total")
        print(f"staged {staged:.0f} of {written:.0f} bytes")
        # Each chunk of 256 KiB shares one block of 4 KiB with its record header.
        assert written > len(keys) * len(BODY) and 0 < staged < written / 32
        assert all(s3.get_object(Bucket="costs", Key=key)["Body"].read() == BODY for key in keys)


@pytest.mark.parametrize("disks", [4, 12])
def test_an_idle_server_rarely_wakes_up(tmp_path: pathlib.Path, disks: int) -> None:
    # A node probes its disks during the maintenance window, so the test must run outside it.
    hour = (time.gmtime().tm_hour + 12) % 24
    window = {"QUORATE_REPAIR__MAINTENANCE_WINDOW": f"{hour:02}:00-{hour:02}:30"}
    with Server(tmp_path, disks=disks, env=ENV | window) as server:
        s3 = server.s3()
        s3.create_bucket(Bucket="costs")
        s3.put_object(Bucket="costs", Key="small", Body=b"small")

        # A node is idle 90 s after its last activity, which includes the work that follows a start.
        rates = [wakeups_per_second(server.pid, 30)]
        while rates[-1] >= 20 and len(rates) < 10:
            rates.append(wakeups_per_second(server.pid, 30))

        print("wakeups per second:", [round(it, 1) for it in rates])
        assert rates[-1] < 20, rates
        assert s3.get_object(Bucket="costs", Key="small")["Body"].read() == b"small"
