"""The S3 workloads of report.py. Each is measured for a minimum time, in several runs if its keys run out."""

import contextlib
import dataclasses
import json
import os
import subprocess
from collections import defaultdict
from collections.abc import Callable
from pathlib import Path

import contenders

CLIENTS = 16
CACHED_KEYS = {"4 KiB": 1000, "10 MiB": 24}
# The order in which the workloads are shown. Each line is one row of the chart.
WORKLOADS = [
    *("PUT 4 KiB", "PUT 64 KiB", "DELETE"),
    *("GET 4 KiB, first read", "GET 4 KiB, cached", "List 1,000 keys"),
    *("PUT 10 MiB", "GET 10 MiB, from disk", "GET 10 MiB, cached"),
]


@dataclasses.dataclass
class Result:
    """The sum of the runs of one workload on one store."""

    requests: float = 0
    seconds: float = 0
    cpu_us: float = 0
    # The highest p99 of any run.
    p99_ms: float = 0

    def add(self, rate: float, seconds: float, cpu_us_per_request: float, p99_ms: float) -> None:
        self.requests += rate * seconds
        self.seconds += seconds
        self.cpu_us += cpu_us_per_request * rate * seconds
        self.p99_ms = max(self.p99_ms, p99_ms)

    def cost(self) -> float:
        """Returns the CPU time of all server processes per request, in microseconds."""
        return self.cpu_us / self.requests


class RequestsFailed(Exception):
    """A run had failed requests, so its figures are not comparable."""


def evict_page_cache() -> None:
    """Removes the files of all stores from the page cache, which needs no privileges."""
    os.sync()
    for root in contenders.ROOT.glob(".local*"):
        for directory, _, names in os.walk(root):
            for name in names:
                # A store can delete a file at any time.
                with contextlib.suppress(OSError), Path(directory, name).open("rb") as file:
                    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


class Store:
    """A running cluster, and its results by workload."""

    def __init__(self, client: Path, running: contenders.Running, seconds: float) -> None:
        self.client, self.running, self.seconds = client, running, seconds
        self.results: defaultdict[str, Result] = defaultdict(Result)
        # A server can report that it is up before it has found its peers.
        contenders.until("PUTs still fail", self._accepts_writes)

    def _accepts_writes(self) -> bool:
        with contextlib.suppress(RequestsFailed):
            return self.run(None, "put --prefix first/ --size 2MiB --keys 16 --once") > 0
        return False

    def remaining(self, workload: str) -> float:
        return self.seconds - self.results[workload].seconds

    def run(self, workload: str | None, arguments: str, seconds: float | None = None) -> int:
        """Runs `quorate bench`, adds its figures to the workload if there is one, and returns its request count."""
        running = self.running
        command = [str(self.client), "bench", *arguments.split(), "--bucket=bench", "--output=json"]
        command += [f"--duration={int((seconds or self.seconds) * 1000) + 1}ms", f"--concurrency={CLIENTS}"]
        command += [*(f"--endpoint={it}" for it in running.endpoints), "--pid", *map(str, running.pids)]
        # The local servers have self-signed certificates.
        command += ["--insecure"] if running.endpoints[0].startswith("https:") else []
        credentials = {"AWS_ACCESS_KEY_ID": running.key_id, "AWS_SECRET_ACCESS_KEY": running.secret}
        # Otherwise this run would wait for data that an earlier one left unsynced.
        os.sync()
        done = subprocess.run(command, env=credentials, capture_output=True, text=True, check=False)
        if done.returncode != 0 or (report := json.loads(done.stdout))["errors"]:
            raise RequestsFailed(f"'{arguments}' failed at {running.endpoints[0]}: {done.stdout}{done.stderr}")
        measured, cost = report["measured"][0], report["servers"]["cpu_us_per_operation"]
        if workload:
            rate, p99 = measured["operations_per_second"], measured["latency_ms"]["p99"]
            self.results[workload].add(rate, report["seconds"], cost, p99)
        return int(measured["operations"])


def small_objects(store: Store) -> None:
    """Writes, reads and deletes new keys in each round, so that no read is repeated."""
    later = {"GET 4 KiB, first read": "get", "DELETE": "delete"}
    written = 0
    while any(store.remaining(it) > 0 for it in later):
        objects = f"--prefix small-{written}/ --size 4KiB"
        keys = store.run("PUT 4 KiB", f"put {objects}")
        written += keys
        for workload, operation in later.items():
            if store.remaining(workload) > 0:
                evict_page_cache()
                arguments = f"{operation} {objects} --keys {keys} --skip-fill --once"
                store.run(workload, arguments, max(1, store.remaining(workload)))


def cached_reads(store: Store, size: str = "4 KiB") -> None:
    compact = size.replace(" ", "")
    arguments = f"get --prefix cached-{compact}/ --size {compact} --keys {CACHED_KEYS[size]}"
    store.run(None, f"{arguments} --once")
    store.run(f"GET {size}, cached", f"{arguments} --skip-fill")


def listings(store: Store) -> None:
    store.run("List 1,000 keys", "list --prefix cached-4KiB/ --keys 1000 --skip-fill")


def medium_objects(store: Store) -> None:
    store.run("PUT 64 KiB", "put --prefix medium/ --size 64KiB")


def large_objects(store: Store) -> None:
    """Reads the same keys after each eviction, because new keys for every read would need tens of gigabytes."""
    objects, workload = "--prefix large/ --size 10MiB", "GET 10 MiB, from disk"
    keys = store.run("PUT 10 MiB", f"put {objects}")
    while store.remaining(workload) > 0:
        evict_page_cache()
        store.run(workload, f"get {objects} --keys {keys} --skip-fill --once", max(1, store.remaining(workload)))
    cached_reads(store, "10 MiB")


# `listings` uses the objects of `cached_reads`.
SMALL_STAGES: list[Callable[[Store], None]] = [cached_reads, listings, small_objects, medium_objects]
