#!/usr/bin/env python3
"""Measures one build beside MinIO, SeaweedFS, Garage and etcd, and writes the results into docs/benchmarks.md.

The script installs the other stores from conda-forge unless they are on PATH, and runs everything in a network
namespace. It needs Go, OpenSSL and boto3. The manual page describes the method. sustained.py adds the sustained load.
"""

import argparse
import contextlib
import dataclasses
import functools
import shutil
import sys
import time
from collections.abc import Callable
from pathlib import Path

import chart
import contenders
import events
import kv
import pages
import rivals
from s3_comparison import SMALL_STAGES, WORKLOADS, Result, Store, large_objects
from tenants import Node

CHART = contenders.ROOT / "docs/images/benchmarks.svg"
LOOPBACK_MTU = 65536
WIDENING_SECONDS_MAX = 600
CODED_NODES = 4
# Quorate's own cache of popular objects would survive an eviction of the page cache.
NO_READ_CACHE = '[limits]\nread_cache = "0B"\n'
CODED = NO_READ_CACHE + '[classes]\nSTANDARD = "2+2"'

# The results by workload and store.
Results = dict[str, dict[str, Result]]


def collect(results: Results, name: str, store: Store) -> None:
    for workload, result in store.results.items():
        results.setdefault(workload, {})[name] = result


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
                versions[name] = store.running.version or rivals.packaged_version(name)
    # Only one store holds large objects at a time, which limits the disk space.
    replicated = functools.partial(contenders.quorate, program, 3, NO_READ_CACHE)
    coded = functools.partial(contenders.quorate, program, CODED_NODES, CODED)
    for name, start in {"Quorate": replicated, "Quorate 2+2": coded, **contenders.installed()}.items():
        print(f"{name}: large_objects", file=sys.stderr)
        with start() as running:
            store = Store(program, running, seconds)
            if start is coded:
                wait_until_widened(Node(program, running))
            large_objects(store)
            collect(results, name, store)
    return dict(sorted(results.items(), key=lambda item: WORKLOADS.index(item[0])))


def compare_s3_with_tls(program: Path, seconds: int, versions: dict[str, str]) -> Results:
    """MinIO serves peers and clients on one port, so the clients of both stores use TLS too."""
    results: Results = {}
    with contenders.quorate(program, CODED_NODES, CODED) as own, contenders.minio("https") as minio:
        own = dataclasses.replace(own, endpoints=[f"https://127.0.0.1:{9003 + 10 * it}" for it in range(CODED_NODES)])
        stores = {"Quorate": Store(program, own, seconds), "MinIO": Store(program, minio, seconds)}
        wait_until_widened(Node(program, own))
        for stage in [*SMALL_STAGES, large_objects]:
            for name, store in stores.items():
                print(f"{name} with TLS: {stage.__name__}", file=sys.stderr)
                stage(store)
                collect(results, name, store)
                versions[name] = store.running.version
    return dict(sorted(results.items(), key=lambda item: WORKLOADS.index(item[0])))


def etcd_binary() -> Path:
    return Path(shutil.which("etcd") or kv.install_etcd())


def compare_kv(program: Path, seconds: int, versions: dict[str, str], peer_scheme: str) -> Results:
    load = argparse.Namespace(seconds=seconds, concurrency=32, keys=10_000, size=1024)
    generator = kv.build_generator()
    results: Results = {}
    etcd = functools.partial(kv.etcd, etcd_binary(), peer_scheme)
    stores = [("Quorate", functools.partial(kv.quorate, program)), ("etcd", etcd)]
    # The mirrored order cancels a steady change in the machine's speed.
    for name, start in [*stores, *reversed(stores)]:
        print(f"{name}: key-value requests", file=sys.stderr)
        with start() as running:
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


def short_runs(program: Path, seconds: int, versions: dict[str, str]) -> list[str]:
    objects, values = compare_s3(program, seconds, versions), compare_kv(program, seconds, versions, "http")
    panels = {**objects, **{f"{title} (key-value)": it for title, it in values.items()}}
    paragraphs = [
        "![Server CPU time per request, by workload and store](images/benchmarks.svg)",
        *section("S3 API", objects),
        *section("Key-value API", values),
        "### Notifications",
        events.compare(program, rounds=3, seconds=seconds),
    ]
    CHART.write_text(chart.draw({title: {name: it.cost() for name, it in of.items()} for title, of in panels.items()}))
    return paragraphs


def encrypted_runs(program: Path, seconds: int, versions: dict[str, str]) -> list[str]:
    return [
        *section("MinIO with TLS", compare_s3_with_tls(program, seconds, versions)),
        *section("etcd with TLS between its members", compare_kv(program, seconds, versions, "https")),
    ]


def main() -> None:
    parts = {"short": short_runs, "encrypted": encrypted_runs}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", type=Path, default=contenders.BUILT, help="path of the quorate binary")
    parser.add_argument("--build", required=True, help="the commit and the build command of that binary")
    parser.add_argument("--seconds", type=int, default=10, help="minimum duration of each workload (default: 10)")
    parser.add_argument("--only", choices=parts, help="measure and update only this section of the page")
    options = parser.parse_args()
    # The namespace cannot reach any registry.
    rivals.install(rivals.RIVALS)
    etcd_binary()
    kv.build_generator()
    contenders.enter_own_network(LOOPBACK_MTU)

    for name in [options.only] if options.only else parts:
        versions: dict[str, str] = {}
        paragraphs = parts[name](options.program.resolve(), options.seconds, versions)
        duration = f"\n- **Duration:** at least {options.seconds} s for each figure."
        pages.replace_section(pages.MANUAL, name, [pages.provenance(options.build, versions) + duration, *paragraphs])
        print("\n\n".join(paragraphs))


if __name__ == "__main__":
    main()
