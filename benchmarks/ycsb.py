#!/usr/bin/env python3
"""Compares the key-value API with Cassandra: YCSB's workloads, and an open-loop run in which one node fails.

Each store has four local nodes, three replicas and majority quorums. The script needs Go, Maven and JDK 17.
benchmarks/README.md has the method.
"""

import argparse
import contextlib
import dataclasses
import json
import math
import os
import signal
import subprocess
import time
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import cassandra_cluster
import chart
import contenders
import kv
import pages

NODES = 4
WORKLOADS = {"a": "A: half reads, half updates", "b": "B: 95% reads", "c": "C: reads", "insert": "Inserts"}
# The phases of the open-loop run. Each fault is followed by a phase in which the node recovers.
PHASES = ["Healthy", "Frozen", "Resumed", "Slowed", "Recovered", "Killed", "Restarted"]
WINDOW_SECONDS = 5
# A store is warm once its rate has grown by less than this factor in two successive steps.
LEVEL_GROWTH = 1.03
# On a noisy machine, the rate can look level while the JIT compiler is still at work.
JVM_WARM_UP_SECONDS = 480
CHART = contenders.ROOT / "docs/images/benchmark-faults.svg"


@dataclasses.dataclass
class Store:
    """A running cluster. The last node is the one that fails."""

    kind: str
    endpoints: list[str]
    pids: list[int]
    restart: Callable[[], object]
    query: str = ""
    environment: dict[str, str] = dataclasses.field(default_factory=dict)


@dataclasses.dataclass
class Result:
    workloads: dict[str, dict[str, float]]
    # The start in seconds and the latency in milliseconds of each request. A failed request has a negative latency.
    requests: list[tuple[float, float]]

    def between(self, start: float, end: float) -> tuple[float, int]:
        """Returns the 99.9th percentile of all requests that were due in that time, and the number of errors."""
        latencies = [latency for due, latency in self.requests if start <= due < end]
        ordered = sorted(map(abs, latencies))
        return ordered[math.ceil(len(ordered) * 0.999) - 1], sum(latency < 0 for latency in latencies)


@contextlib.contextmanager
def quorate(program: Path, mode: str) -> Iterator[Store]:
    with contenders.quorate(program, NODES) as running:
        buckets = [f"http://127.0.0.1:{9004 + 10 * node}/kv/v1/bench" for node in range(NODES)]
        headers = {"Authorization": f"Bearer {running.key_id}:{running.secret}"}
        request = urllib.request.Request(f"{buckets[0]}?kv={mode}", method="PUT", headers=headers)
        urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=60).close()
        pids = [int((running.directory / f"node-{node + 1}/pid").read_text()) for node in range(NODES)]
        environment = {**os.environ, "QUORATE_BIN": str(program)}
        yield Store(
            "quorate",
            buckets,
            pids,
            lambda: contenders.output(contenders.CLUSTER, "node-start", str(NODES), env=environment),
            "resolve=lww",
            {"AWS_ACCESS_KEY_ID": running.key_id, "AWS_SECRET_ACCESS_KEY": running.secret},
        )


@contextlib.contextmanager
def cassandra() -> Iterator[Store]:
    with cassandra_cluster.cluster(NODES) as nodes:
        endpoints = [cassandra_cluster.address(node) for node in range(NODES)]
        yield Store("cassandra", endpoints, list(nodes.pids), lambda: nodes.start(NODES - 1))


def start_load(generator: Path, store: Store, flags: dict[str, object]) -> subprocess.Popen[bytes]:
    common = {"store": store.kind, "endpoints": ",".join(store.endpoints), "query": store.query}
    flags = {**common, "pids": ",".join(map(str, store.pids)), **flags}
    command = [str(generator), *(f"-{name}={value}" for name, value in flags.items())]
    return subprocess.Popen(command, env=store.environment, stdout=subprocess.PIPE)


def finish_load(load: subprocess.Popen[bytes]) -> Any:
    output = load.communicate()[0]
    if load.returncode:
        raise subprocess.CalledProcessError(load.returncode, load.args)
    return json.loads(output)


def inflict(phase: str, store: Store, end: float) -> None:
    """Puts the last node into the state `phase` until the monotonic time `end`."""
    signals = {"Frozen": signal.SIGSTOP, "Resumed": signal.SIGCONT, "Killed": signal.SIGKILL}
    if phase in signals:
        os.kill(store.pids[-1], signals[phase])
    if phase == "Restarted":
        store.restart()
    while phase == "Slowed" and time.monotonic() < end:
        for number, seconds in ((signal.SIGSTOP, 0.18), (signal.SIGCONT, 0.02)):
            os.kill(store.pids[-1], number)
            time.sleep(seconds)
    time.sleep(max(0, end - time.monotonic()))


def is_level(rates: list[float]) -> bool:
    return len(rates) >= 3 and max(rates[-2:]) <= LEVEL_GROWTH * max(rates[:-2])


def measure(generator: Path, store: Store, options: argparse.Namespace) -> Result:
    def run(workload: str, seconds: float) -> Any:
        return finish_load(start_load(generator, store, {"workload": workload, "duration": f"{seconds}s"}))

    run("load", 0)
    rates: list[float] = []
    deadline = time.monotonic() + options.warm_up
    earliest = time.monotonic() + (JVM_WARM_UP_SECONDS if store.kind == "cassandra" else 0)
    while time.monotonic() < deadline and (time.monotonic() < earliest or not is_level(rates)):
        rates.append(run("a", options.seconds * (2 if store.kind == "cassandra" else 0.25))["per_second"])
    print(f"{store.kind}: requests per second while warming up: {[round(it) for it in rates]}", flush=True)
    workloads = {workload: run(workload, options.seconds) for workload in WORKLOADS}
    healthy = dataclasses.replace(store, endpoints=store.endpoints[:-1])
    flags = {"workload": "a", "rate": options.rate, "duration": f"{options.phase * len(PHASES)}s"}
    load, start = start_load(generator, healthy, flags), time.monotonic()
    for number, phase in enumerate(PHASES, start=1):
        inflict(phase, store, start + options.phase * number)
    return Result(workloads, finish_load(load))


def tables(results: dict[str, Result], options: argparse.Namespace) -> list[str]:
    def table(title: str, rows: dict[str, list[str]]) -> str:
        lines = [f"| {title} | {' | '.join(results)} |", "|---|" + "--:|" * len(results)]
        return "\n".join([*lines, *(f"| {name} | {' | '.join(cells)} |" for name, cells in rows.items())])

    def cost(figures: dict[str, float]) -> str:
        failures = f", {figures['failures']:,} errors" if figures["failures"] else ""
        return f"{figures['server_cpu_us']:,.0f} µs ({figures['per_second']:,.0f}/s{failures})"

    def tail(result: Result, index: int) -> str:
        latency, errors = result.between(options.phase * index, options.phase * (index + 1))
        return f"{latency:,.0f} ms" + (f", {errors:,} errors" if errors else "")

    costs = {title: [cost(it.workloads[name]) for it in results.values()] for name, title in WORKLOADS.items()}
    tails = {phase: [tail(it, index) for it in results.values()] for index, phase in enumerate(PHASES)}
    return [table("CPU time per request (rate)", costs), table(f"p99.9 at {options.rate} requests/s", tails)]


def draw(results: dict[str, Result], options: argparse.Namespace) -> str:
    def lines(figure: int) -> dict[str, chart.Line]:
        starts = range(0, options.phase * len(PHASES), WINDOW_SECONDS)
        return {
            name.replace("`", ""): [(start, result.between(start, start + WINDOW_SECONDS)[figure]) for start in starts]
            for name, result in results.items()
        }

    return chart.draw_lines({"99.9th percentile (ms)": lines(0), f"Errors in {WINDOW_SECONDS} s": lines(1)})


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", type=Path, default=contenders.BUILT, help="path of the quorate binary")
    parser.add_argument("--stores", default="quorum,strong,cassandra", help="stores to run (default: %(default)s)")
    parser.add_argument("--seconds", type=float, default=15, help="duration of each workload (default: 15)")
    parser.add_argument("--warm-up", type=float, default=600, help="longest warm-up in seconds (default: 600)")
    parser.add_argument("--phase", type=int, default=20, help="seconds of each open-loop phase (default: 20)")
    parser.add_argument("--rate", type=int, default=300, help="requests per second of the open loop (default: 300)")
    parser.add_argument("--publish", metavar="BUILD", help="update docs/benchmarks.md, which names this build")
    options = parser.parse_args()
    program = options.program.resolve()
    cassandra_cluster.install()
    generator = kv.build_generator()
    contenders.enter_own_network(65536)
    stores = {
        "quorum": ("Quorate `quorum`", lambda: quorate(program, "siblings")),
        "strong": ("Quorate `strong`", lambda: quorate(program, "strong")),
        "cassandra": ("Cassandra", cassandra),
    }
    results = {}
    for name, start in (stores[it] for it in options.stores.split(",")):
        with start() as store:
            results[name] = measure(generator, store, options)
    print("\n\n".join(tables(results, options)))
    if options.publish:
        version = contenders.output(program, "--version").split()[1]
        versions = {"Quorate": version, "Cassandra": cassandra_cluster.version()}
        CHART.write_text(draw(results, options))
        image = f"![Latency and errors while one node fails](images/{CHART.name})"
        paragraphs = [pages.provenance(options.publish, versions), *tables(results, options), image]
        pages.replace_section(pages.MANUAL, "cassandra", paragraphs)


if __name__ == "__main__":
    main()
