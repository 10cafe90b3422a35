#!/usr/bin/env python3
"""Measures one build beside MinIO, SeaweedFS, Garage and etcd, and writes the results into docs/benchmarks.md.

The script installs the other stores from conda-forge, and runs everything in a network namespace. It needs Go and
boto3. The manual page describes the method.
"""

import argparse
import contextlib
import functools
import json
import os
import re
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import chart
import contenders
import events
import kv
from s3_comparison import SMALL_STAGES, WORKLOADS, Result, Store, large_objects
from tenants import Node

PAGE = contenders.ROOT / "docs/benchmarks.md"
CHART = contenders.ROOT / "docs/images/benchmarks.svg"
START, END = "<!-- benchmarks/report.py writes from here. -->", "<!-- benchmarks/report.py writes up to here. -->"
# The names in tests/e2e/install.sh, and the directories that it installs into.
RIVALS = {"minio": "minio-server", "seaweedfs": "seaweedfs", "garage": "garage"}
LOOPBACK_MTU = 65536
WIDENING_SECONDS_MAX = 600
CODED_NODES = 4
# Quorate's own cache of popular objects would survive an eviction of the page cache.
NO_READ_CACHE = '[limits]\nread_cache = "0B"\n'

# The results by workload and store.
Results = dict[str, dict[str, Result]]


def collect(results: Results, name: str, store: Store) -> None:
    for workload, result in store.results.items():
        results.setdefault(workload, {})[name] = result


def packaged_version(package: str) -> str:
    """Returns the version of a conda package, because the binary of Garage reports only a commit."""
    record = next((kv.CACHE / "e2e-sdks" / package / "conda-meta").glob(f"{package}-[0-9]*.json"))
    return str(json.loads(record.read_text())["version"])


def wait_until_widened(node: Node) -> None:
    """Waits for the metadata replicas that the first erasure-coded object adds, because they are no cost of a PUT."""
    for _ in range(WIDENING_SECONDS_MAX):
        is_widened = node.run("bucket", "info", "bench")["redundancy"]["metadata_replicas"] == CODED_NODES
        if is_widened and not node.run("layout", "show")["is_moving"]:
            return
        time.sleep(1)
    raise TimeoutError(f"the metadata of the 2+2 bucket was not widened within {WIDENING_SECONDS_MAX} s")


def compare_s3(program: Path, seconds: int, versions: dict[str, str]) -> Results:
    starts = {"Quorate": functools.partial(contenders.quorate, program), **contenders.installed()}
    results: Results = {}
    # The stores take turns at each stage, so that a change in the machine's speed affects them similarly.
    with contextlib.ExitStack() as clusters:
        stores = {name: Store(program, clusters.enter_context(start()), seconds) for name, start in starts.items()}
        for stage in SMALL_STAGES:
            for name, store in stores.items():
                print(f"{name}: {stage.__name__}", file=sys.stderr)
                stage(store)
                collect(results, name, store)
                versions[name] = store.running.version or packaged_version(RIVALS[name.lower()])
    # Only one store holds large objects at a time, which limits the disk space.
    replicated = functools.partial(contenders.quorate, program, 3, NO_READ_CACHE)
    coded = functools.partial(contenders.quorate, program, CODED_NODES, NO_READ_CACHE + '[classes]\nSTANDARD = "2+2"')
    for name, start in {"Quorate": replicated, "Quorate 2+2": coded, **contenders.installed()}.items():
        print(f"{name}: large_objects", file=sys.stderr)
        with start() as running:
            store = Store(program, running, seconds)
            if start is coded:
                wait_until_widened(Node(program, running))
            large_objects(store)
            collect(results, name, store)
    return dict(sorted(results.items(), key=lambda item: WORKLOADS.index(item[0])))


def compare_kv(program: Path, seconds: int, versions: dict[str, str]) -> Results:
    load = argparse.Namespace(seconds=seconds, concurrency=32, keys=10_000, size=1024)
    generator = kv.build_generator()
    results: Results = {}
    stores = [("Quorate", kv.quorate, program), ("etcd", kv.etcd, kv.install_etcd())]
    # The mirrored order cancels a steady change in the machine's speed.
    for name, start, binary in [*stores, *reversed(stores)]:
        print(f"{name}: key-value requests", file=sys.stderr)
        with start(binary) as running:
            measured, versions[name] = kv.measure(generator, name.lower(), running, load), running.version
        for operation, title in kv.OPERATIONS.items():
            figures = measured[operation]
            if figures["failures"]:
                raise SystemExit(f"cannot compare '{title}', because {figures['failures']} requests to {name} failed")
            result = results.setdefault(title, {}).setdefault(name, Result())
            result.add(figures["per_second"], seconds, figures["server_cpu_us"], figures["p99_ms"])
    return results


def table(results: Results, cell: Callable[[Result], str]) -> list[str]:
    stores = max(results.values(), key=len)
    rows = [f"| Workload | {' | '.join(stores)} |", "|---|" + "--:|" * len(stores)]
    for workload, of_stores in results.items():
        rows.append(f"| {workload} | {' | '.join(cell(of_stores[it]) if it in of_stores else '' for it in stores)} |")
    return rows


def lead(of_stores: dict[str, Result]) -> float:
    best_rival = min(result.cost() for store, result in of_stores.items() if not store.startswith("Quorate"))
    return best_rival / of_stores["Quorate"].cost()


def section(title: str, results: Results) -> list[str]:
    """Returns the paragraphs about one API."""
    costs = table(results, lambda it: chart.duration(it.cost()))
    ratios = [" Best rival / Quorate |", "--:|", *(f" {lead(it):.2f} |" for it in results.values())]
    return [
        f"### {title}",
        "This table shows the server CPU time per request. Quorate uses the least where the ratio is above 1.",
        "\n".join(row + ratio for row, ratio in zip(costs, ratios, strict=True)),
        "This table shows the requests per second, with the p99 latency in parentheses.",
        "\n".join(table(results, lambda it: f"{it.requests / it.seconds:,.0f} ({it.p99_ms:,.1f} ms)")),
    ]


def hardware() -> str:
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    return f"{os.cpu_count()} cores ({model[1] if model else os.uname().machine}) and {memory:.0f} GiB of memory"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", type=Path, default=contenders.BUILT, help="path of the quorate binary")
    parser.add_argument("--build", required=True, help="the commit and the build command of that binary")
    parser.add_argument("--seconds", type=int, default=10, help="minimum duration of each workload (default: 10)")
    options = parser.parse_args()
    program, seconds = options.program.resolve(), options.seconds
    # The namespace cannot reach any registry.
    subprocess.run([contenders.ROOT / "tests/e2e/install.sh", *RIVALS], check=True)
    kv.install_etcd()
    kv.build_generator()
    contenders.enter_own_network(LOOPBACK_MTU)
    os.environ["PATH"] += "".join(f":{kv.CACHE}/e2e-sdks/{it}/bin" for it in RIVALS.values())

    versions: dict[str, str] = {}
    objects, values = compare_s3(program, seconds, versions), compare_kv(program, seconds, versions)
    panels = {**objects, **{f"{title} (key-value)": it for title, it in values.items()}}
    paragraphs = [
        f"- **Build:** {options.build}.\n- **Hardware:** {hardware()}.\n"
        f"- **Stores:** {', '.join(map(' '.join, versions.items()))}.\n"
        f"- **Duration:** at least {seconds} s for each figure.",
        "![Server CPU time per request, by workload and store](images/benchmarks.svg)",
        *section("S3 API", objects),
        *section("Key-value API", values),
        "### Notifications",
        events.compare(program, rounds=3, seconds=seconds),
    ]
    CHART.write_text(chart.draw({title: {name: it.cost() for name, it in of.items()} for title, of in panels.items()}))
    page = PAGE.read_text()
    PAGE.write_text("\n\n".join([page.partition(START)[0] + START, *paragraphs, END + page.partition(END)[2]]))
    print("\n\n".join(paragraphs))


if __name__ == "__main__":
    main()
