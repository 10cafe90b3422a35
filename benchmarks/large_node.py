#!/usr/bin/env python3
"""Measures the startup, idle reads and space reclamation of one node with twelve disks and millions of extents.

The loader (large_node.rs) fills the stopped node through the store API.
"""

import argparse
import json
import os
import secrets
import signal
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

DISKS = 12
IDLE_SECONDS = 60
TIMEOUT_SECONDS = 3600
# The time without a removed segment after which reclamation counts as finished.
QUIET_SECONDS = 3
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class Node:
    """A node on loopback that forms a cluster of its own."""

    def __init__(self, root: Path, port: int) -> None:
        self.root, self.port = root, port
        self.disks = [root / f"disk-{number}" for number in range(DISKS)]
        self.process: subprocess.Popen[bytes]
        for disk in self.disks:
            disk.mkdir()
        (root / "quorate.toml").write_text(
            f'[node]\ndata_dir = "{root}/data"\ndisks = {json.dumps([str(it) for it in self.disks])}\n'
            f'[cluster]\nsecret = "{secrets.token_hex(32)}"\nexpect = 1\n'
            f'[admin]\nlisten = "127.0.0.1:{port}"\ntoken = "{secrets.token_hex(32)}"\n'
            f'[s3]\nlisten = "127.0.0.1:{port + 1}"\n[kv]\nlisten = "127.0.0.1:{port + 2}"\n'
            f'[peer]\nlisten = "127.0.0.1:{port + 3}"\n[store]\nsegment_size = "1MiB"\n'
        )

    def get(self, path: str) -> str | None:
        try:
            with HTTP.open(f"http://127.0.0.1:{self.port}{path}", timeout=60) as response:
                return str(response.read().decode())
        except OSError:
            return None

    def metric(self, name: str) -> float:
        lines = (self.get("/metrics") or "").splitlines()
        return sum(float(line.split()[1]) for line in lines if line.startswith(f"quorate_store_{name}_total "))

    def wait(self, is_done: Callable[[], bool], interval: float = 0.01) -> None:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not is_done():
            if self.process.poll() is not None or time.monotonic() > deadline:
                raise SystemExit(f"the node exited or timed out:\n{(self.root / 'log').read_text()[-4000:]}")
            time.sleep(interval)

    def usage(self) -> tuple[float, float, float]:
        """Returns the current time, and the CPU seconds and megabytes of reads that the process has used."""
        proc = Path(f"/proc/{self.process.pid}")
        fields = (proc / "stat").read_text().rpartition(")")[2].split()
        cpu = (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
        return time.monotonic(), cpu, int((proc / "io").read_text().split()[1]) / 1e6

    def report(self, phase: str, start: tuple[float, float, float]) -> None:
        seconds, cpu, read = (now - before for now, before in zip(self.usage(), start, strict=True))
        print(f"| {phase} | {seconds:.2f} s | {cpu:.2f} s | {read:,.1f} MB |", flush=True)

    @contextmanager
    def running(self, program: Path, phase: str, stop: int = signal.SIGTERM) -> Iterator[None]:
        environment = {name: value for name, value in os.environ.items() if not name.startswith("QUORATE_")}
        command = [str(program), "server", "--config", str(self.root / "quorate.toml")]
        start = (time.monotonic(), 0.0, 0.0)
        with (self.root / "log").open("wb") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log, env=environment)
        try:
            self.wait(lambda: self.get("/health/live") is not None)
            live = time.monotonic() - start[0]
            self.wait(lambda: self.get("/health/ready") is not None)
            self.report(f"{phase} (live after {live:.2f} s)", start)
            yield
        finally:
            self.process.send_signal(stop)
            self.process.wait()

    def load(self, loader: Path, action: str, count: int) -> None:
        subprocess.run([loader, action, str(count), self.root / "data", *self.disks], check=True)


def measure_reclaiming(node: Node) -> None:
    start, freed = node.usage(), 0.0
    node.wait(lambda: node.metric("compaction_bytes_freed") > 0, 0.2)
    while freed != (freed := node.metric("compaction_bytes_freed")):
        time.sleep(QUIET_SECONDS)
    node.report(f"Reclaiming {node.metric('segments_removed'):.0f} segments ({freed / 1e6:.0f} MB)", start)


def measure(node: Node, options: argparse.Namespace) -> None:
    print("| Phase | Elapsed time | CPU time | Reads |\n|---|--:|--:|--:|")
    with node.running(options.program, "Start of the empty node"):
        pass
    node.load(options.loader, "fill", options.extents)
    with node.running(options.program, "Start after the fill", signal.SIGKILL):
        # RocksDB first finishes the compactions of the fill.
        time.sleep(IDLE_SECONDS)
        start = node.usage()
        time.sleep(IDLE_SECONDS)
        node.report("Idling", start)
    with node.running(options.program, "Start after SIGKILL"):
        pass
    deleted = options.extents // 50
    node.load(options.loader, "delete", deleted)
    with node.running(options.program, "Start after the deletions"):
        measure_reclaiming(node)
    if options.previous:
        with node.running(options.previous, "Start of the previous release"):
            pass
        with node.running(options.program, "Start after the previous release"):
            start = node.usage()
            node.wait(lambda: node.metric("extents_recounted") >= options.extents - deleted, 0.2)
            node.report("Recounting in the background", start)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", type=Path, required=True, help="path of the quorate binary")
    parser.add_argument("--loader", type=Path, required=True, help="path of the node-benchmark binary")
    parser.add_argument("--previous", type=Path, help="path of a binary without stored totals, to compare its startup")
    parser.add_argument("--extents", type=int, default=10_000_000, help="at least 3000000 (default: 10000000)")
    parser.add_argument("--port", type=int, default=9470, help="first of four loopback ports (default: 9470)")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix=".local-large-node.", dir=".") as root:
        measure(Node(Path(root).resolve(), options.port), options)


if __name__ == "__main__":
    main()
