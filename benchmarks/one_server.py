#!/usr/bin/env python3
"""Compares Quorate with MinIO on one server with several disks, each with its default erasure code.

The disks are directories on one file system, so the figures compare CPU time and not disk throughput.
"""

import argparse
import contextlib
import json
import os
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import contenders
import pages
import rivals

ENDPOINT = f"http://{contenders.OWN_ADDRESS}:9000"
SECRET = contenders.SECRET[:40]
# Both stores read these variables. Without MINIO_CI_CD, MinIO refuses drives on the system disk.
VARIABLES = {"MINIO_ROOT_USER": contenders.KEY_ID, "MINIO_ROOT_PASSWORD": SECRET, "MINIO_CI_CD": "1"}
ONE_DEVICE = {"QUORATE_NODE__ACCEPT_NO_REDUNDANCY": "true"}
KEYS_BY_SIZE = {"4 KiB": 500, "10 MiB": 16}
IDLE_SECONDS = 10


@contextlib.contextmanager
def server(program: str, disks: int) -> Iterator[int]:
    """Starts a store, and yields the ID of its first process."""
    with contenders.Processes() as run:
        for number in range(1, disks + 1):
            run.made(f"d{number}")
        run.start(program, "server", f"{run.folder}/d{{1...{disks}}}", **VARIABLES, **ONE_DEVICE)
        health = f"{ENDPOINT}/minio/health/cluster"
        contenders.until(f"{program} is not healthy", lambda: contenders.status_of(health) == 200)
        yield run.pids[0]
    contenders.until(f"{program} still listens", lambda: contenders.status_of(health) == 0)


def cpu_seconds(parent: int) -> float:
    """Returns the CPU time of a process and its running children."""
    ticks = 0
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            fields = stat.read_text().rpartition(")")[2].split()
            if str(parent) in (stat.parent.name, fields[1]):
                ticks += int(fields[11]) + int(fields[12])
    return ticks / os.sysconf("SC_CLK_TCK")


def run_load(client: Path, pid: int, load: str) -> str:
    """Returns the request rate and the server's CPU time per request."""
    keys = {"AWS_ACCESS_KEY_ID": contenders.KEY_ID, "AWS_SECRET_ACCESS_KEY": SECRET}
    arguments = f"{load} --bucket bench --concurrency 16 --endpoint {ENDPOINT} -o json".split()
    os.sync()
    before = cpu_seconds(pid)
    report = json.loads(contenders.output(client, "bench", *arguments, env=keys))
    if report["errors"]:
        raise SystemExit(f"cannot compare the stores, because requests failed: {report['errors']}")
    rate = report["measured"][0]["operations_per_second"]
    return f"{rate:,.0f}/s, {(cpu_seconds(pid) - before) / (rate * report['seconds']) * 1e3:.3g} ms"


def measure(options: argparse.Namespace, pid: int, settle: int) -> dict[str, str]:
    loads = {size: f"--size {size.replace(' ', '')} --keys {keys}" for size, keys in KEYS_BY_SIZE.items()}
    run_load(options.program, pid, f"put {loads['10 MiB']} --duration 1s")
    time.sleep(settle)
    before = cpu_seconds(pid)
    time.sleep(IDLE_SECONDS)
    results = {"Idle": f"{(cpu_seconds(pid) - before) / IDLE_SECONDS:.1%} of a core"}
    for size, load in loads.items():
        # This GET load first writes every key.
        run_load(options.program, pid, f"get {load} --duration 1s")
        timed = f"{load} --duration {options.seconds}s"
        results[f"PUT {size}"] = run_load(options.program, pid, f"put {timed}")
        results[f"GET {size}"] = run_load(options.program, pid, f"get {timed} --skip-fill")
    print(results, file=sys.stderr)
    return results


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", type=Path, default=contenders.BUILT, help="path of the quorate binary")
    parser.add_argument("--disks", type=int, nargs="+", default=[4, 12], help="numbers of disks (default: 4 12)")
    parser.add_argument("--seconds", type=int, default=5, help="duration of each load (default: 5)")
    parser.add_argument("--settle", type=int, default=90, help="seconds for Quorate's first repair (default: 90)")
    options = parser.parse_args()
    rivals.install(["MinIO"])
    contenders.enter_own_network(65536)
    columns = {}
    for disks in options.disks:
        with server(str(options.program.resolve()), disks) as pid:
            columns[f"Quorate, {disks} disks"] = measure(options, pid, options.settle)
        with server("minio", disks) as pid:
            columns[f"MinIO, {disks} disks"] = measure(options, pid, 2)
    print(f"Hardware: {pages.hardware()}.\n")
    print(f"| | {' | '.join(columns)} |\n|---|{'--:|' * len(columns)}")
    for row in next(iter(columns.values())):
        print(f"| {row} | {' | '.join(column[row] for column in columns.values())} |")


if __name__ == "__main__":
    main()
