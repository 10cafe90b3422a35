#!/usr/bin/env python3
"""Compares Quorate with MinIO on servers with several disks, each store with its default erasure code.

The disks are directories on one file system, so the figures compare CPU time and not disk throughput.
"""

import argparse
import contextlib
import os
import re
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import chart
import contenders
import pages
import rivals
from s3_comparison import Store, cached_reads, evict_page_cache, medium_objects

SECRET = contenders.SECRET[:40]
# Both stores read these variables. Without MINIO_CI_CD, MinIO refuses drives on the system disk.
VARIABLES = {"MINIO_ROOT_USER": contenders.KEY_ID, "MINIO_ROOT_PASSWORD": SECRET, "MINIO_CI_CD": "1"}
QUORATE = {"QUORATE_NODE__ACCEPT_NO_REDUNDANCY": "true", "QUORATE_CLUSTER__SECRET": contenders.SECRET}
# The large objects take 1.5 GiB, which is twelve times this cache.
READ_CACHE = {"QUORATE_LIMITS__READ_CACHE": "128MiB"}
LARGE_OBJECTS = 154
IDLE_SECONDS = 30
PORT_STEP = 100
ROWS = ("GET 10 MiB, from disk", "GET 10 MiB, page cache", "PUT 10 MiB", "PUT 64 KiB", "PUT 4 KiB", "GET 4 KiB, cached")


def with_children(parents: list[int]) -> list[int]:
    children = []
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            if int(stat.read_text().rpartition(")")[2].split()[1]) in parents:
                children.append(int(stat.parent.name))
    return parents + children


@contextlib.contextmanager
def servers(program: str, count: int, disks: int, **variables: str) -> Iterator[contenders.Running]:
    """Starts `count` servers of either store. Their ports differ by PORT_STEP."""
    ports = [9000 + PORT_STEP * number for number in range(count)]
    endpoints = [f"http://{contenders.OWN_ADDRESS}:{port}" for port in ports]
    with contenders.Processes() as run:
        for port in ports:
            for disk in range(1, disks + 1):
                run.made(f"{port}/d{disk}")
        roots = [f"{endpoint}{run.folder}/{port}" for endpoint, port in zip(endpoints, ports, strict=True)]
        urls = [f"{root}/d{disk}" for root in roots for disk in range(1, disks + 1)]
        volumes = urls if count > 1 else [f"{run.folder}/{ports[0]}/d{{1...{disks}}}"]
        for port in ports:
            offsets = {"ADMIN": 1, "PEER": 2, "KV": 4}
            own = {f"QUORATE_{name}__LISTEN": f"0.0.0.0:{port + offset}" for name, offset in offsets.items()}
            run.start(program, "server", f"--address=:{port}", *volumes, **VARIABLES, **QUORATE, **own, **variables)
        checks = [f"{endpoint}/minio/health/cluster" for endpoint in endpoints]
        contenders.until(f"{program} is not healthy", lambda: all(contenders.status_of(it) == 200 for it in checks))
        version = re.findall(r"\d[\w.:-]+", contenders.output(program, "--version"))[0]
        yield contenders.Running(version, endpoints, with_children(run.pids), secret=SECRET, directory=run.folder)
    contenders.until(f"{program} still listens", lambda: not any(contenders.status_of(it) for it in checks))


def cpu_seconds(pids: list[int]) -> float:
    fields = [Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in pids]
    return sum(int(it[11]) + int(it[12]) for it in fields) / os.sysconf("SC_CLK_TCK")


def idle_share(store: Store, settle: int) -> float:
    time.sleep(settle)
    before = cpu_seconds(store.running.pids)
    time.sleep(IDLE_SECONDS)
    return (cpu_seconds(store.running.pids) - before) / IDLE_SECONDS


def run_loads(store: Store) -> None:
    cached_reads(store)
    store.run("PUT 4 KiB", "put --prefix small/ --size 4KiB")
    medium_objects(store)
    large = f"--prefix large/ --size 10MiB --keys {LARGE_OBJECTS} --once"
    store.run("PUT 10 MiB", f"put {large}", contenders.PATIENCE_SECONDS)
    evict_page_cache()
    # The second pass fills the page cache of a store that bypasses it at the first read.
    for workload in ("GET 10 MiB, from disk", None, "GET 10 MiB, page cache"):
        store.run(workload, f"get {large} --skip-fill", contenders.PATIENCE_SECONDS)


def compare(program: Path, shapes: list[str], seconds: int, settle: int, versions: dict[str, str]) -> str:
    """Returns a table with a column for each shape, which is a number of servers, an x and a number of disks."""
    cells: dict[str, list[str]] = {row: [] for row in (*ROWS, "Idle, share of a core")}
    for shape in shapes:
        count, disks = map(int, shape.split("x"))
        costs, idle = {}, {}
        for name, binary, wait in (("Quorate", str(program), settle), ("MinIO", "minio", min(settle, 10))):
            with servers(binary, count, disks, **READ_CACHE) as running:
                store = Store(program, running, seconds)
                idle[name] = idle_share(store, wait)
                run_loads(store)
                costs[name] = {row: store.results[row].cost() for row in ROWS}
                versions[name] = running.version if name == "Quorate" else rivals.packaged_version(name)
                print(name, shape, idle[name], costs[name], file=sys.stderr)
        for row in ROWS:
            own, rival = costs["Quorate"][row], costs["MinIO"][row]
            cells[row].append(f"{chart.duration(own)} ({rival / own:.2f})")
        cells["Idle, share of a core"].append(f"{idle['Quorate']:.1%} (MinIO: {idle['MinIO']:.1%})")
    titles = " | ".join(shape.replace("x", " × ") for shape in shapes)
    header = [f"| Servers × disks | {titles} |", "|---|" + "--:|" * len(shapes)]
    return "\n".join([*header, *(f"| {row} | {' | '.join(of_row)} |" for row, of_row in cells.items())])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", type=Path, default=contenders.BUILT, help="path of the quorate binary")
    parser.add_argument("--disks", type=int, nargs="+", default=[4, 12], help="numbers of disks (default: 4 12)")
    parser.add_argument("--three-servers", action="store_true", help="also measure three servers with four disks each")
    parser.add_argument("--seconds", type=int, default=5, help="duration of each small load (default: 5)")
    parser.add_argument("--settle", type=int, default=240, help="seconds for Quorate to come to rest (default: 240)")
    parser.add_argument("--publish", metavar="BUILD", help="update the manual, which names this commit and build")
    options = parser.parse_args()
    rivals.install(["MinIO"])
    contenders.enter_own_network(65536)
    shapes = [f"1x{disks}" for disks in options.disks] + ["3x4"] * options.three_servers
    versions: dict[str, str] = {}
    table = compare(options.program.resolve(), shapes, options.seconds, options.settle, versions)
    print(f"Hardware: {pages.hardware()}.\n\n{table}")
    if options.publish:
        legend = "Cells show Quorate's CPU time per request, and in parentheses MinIO's time divided by Quorate's."
        pages.replace_section(pages.MANUAL, "servers", [pages.provenance(options.publish, versions), legend, table])


if __name__ == "__main__":
    main()
