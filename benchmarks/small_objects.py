#!/usr/bin/env python3
"""Compares the CPU time and the disk space of small PUTs on a sole server with MinIO's, before any packing."""

import argparse
from pathlib import Path

import contenders
import rivals
from one_server import servers
from s3_comparison import Store

SIZES_KIB = (4, 8, 64)


def allocated_kib(directory: Path) -> float:
    """Returns the space of all files and directories, except for blocks beyond the end of a file."""
    files = (path.stat() for path in directory.rglob("*"))
    return sum(min(it.st_blocks * 512, -(-it.st_size // 4096) * 4096) for it in files) / 1024


def measure(client: Path, program: str, disks: int, objects: int) -> str:
    cells = []
    with servers(program, 1, disks) as running:
        store, directory = Store(client, running, contenders.PATIENCE_SECONDS), Path(str(running.directory))
        store.run(None, f"put --prefix warm/ --size 4KiB --keys {objects} --once")
        for size in SIZES_KIB:
            before = allocated_kib(directory)
            store.run(str(size), f"put --prefix {size}/ --size {size}KiB --keys {objects} --once")
            space = (allocated_kib(directory) - before) / objects
            cells.append(f"{store.results[str(size)].cost():,.0f} µs, {space:.0f} KiB")
    return " | ".join(cells)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", type=Path, default=contenders.BUILT, help="path of the quorate binary")
    parser.add_argument("--objects", type=int, default=2000, help="number of objects of each size (default: 2000)")
    options = parser.parse_args()
    rivals.install(["MinIO"])
    contenders.enter_own_network(65536)
    program = options.program.resolve()
    print("| Store | Disks |", " | ".join(f"{size} KiB" for size in SIZES_KIB), "|")
    for disks in (4, 12):
        for name, binary in (("Quorate", str(program)), ("MinIO", "minio")):
            print(f"| {name} | {disks} | {measure(program, binary, disks, options.objects)} |", flush=True)


if __name__ == "__main__":
    main()
