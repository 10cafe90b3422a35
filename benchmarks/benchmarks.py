#!/usr/bin/env python3
"""The same loads on Quorate and on each of minio, weed and garage that is on the path.

The servers take turns, each on a fresh cluster of its own. A figure is the median of all turns.
It needs `unshare` and `ip`, and a system that lets its user make namespaces.
"""

import argparse
import collections
import dataclasses
import functools
import json
import os
import statistics
import subprocess
import sys

import contenders

CLIENTS = 16


@dataclasses.dataclass(frozen=True)
class Load:
    """One row of the tables."""

    name: str
    arguments: str
    is_bulk: bool = False

    def cost(self, report):
        """Processor time of all servers: seconds for each GiB, or milliseconds for each request."""
        servers = report["servers"]
        return servers["cpu_seconds_per_gib"] if self.is_bulk else servers["cpu_us_per_operation"] / 1000

    def pace(self, report):
        return report["measured"][0]["mib_per_second" if self.is_bulk else "operations_per_second"]


LOADS = [
    Load("put 4 KiB", "put --prefix put-4k/ --size 4KiB"),
    Load("put 64 KiB", "put --prefix put-64k/ --size 64KiB"),
    Load("put 1 MiB", "put --prefix put-1m/ --size 1MiB", is_bulk=True),
    Load("put 10 MiB", "put --prefix put-10m/ --size 10MiB", is_bulk=True),
    Load("get 4 KiB", "get --prefix small/ --size 4KiB --keys 3000"),
    Load("get 1 MiB", "get --prefix get-1m/ --size 1MiB --keys 128", is_bulk=True),
    Load("get 10 MiB", "get --prefix get-10m/ --size 10MiB --keys 24", is_bulk=True),
    Load("list 1,000 keys", "list --prefix small/ --size 4KiB --keys 3000"),
    Load("delete", "delete --prefix small/ --size 4KiB --keys 3000"),
]


def measure(options, running, load):
    """The report of one load; `None`, and a line that says why, if any of its requests failed."""
    command = [options.program, "bench", *load.arguments.split(), "--bucket", "bench", "-o", "json"]
    command += ["--duration", options.duration, "--concurrency", str(CLIENTS), "--pid", *map(str, running.pids)]
    command += [f"--endpoint={endpoint}" for endpoint in running.endpoints]
    keys = {"AWS_ACCESS_KEY_ID": running.key_id, "AWS_SECRET_ACCESS_KEY": running.secret}
    # What the load before left unwritten is not this one's to wait for.
    os.sync()
    done = subprocess.run(command, env=keys, capture_output=True, text=True, check=False)
    report = json.loads(done.stdout) if done.returncode == 0 else None
    if report and not report["errors"]:
        return report
    print(f"  {load.name} failed: {report['errors'] if report else done.stdout + done.stderr}", file=sys.stderr)
    return None


def warmed(options, running, load):
    """The same load, of objects that were read before: one server leaves what it writes in memory, another does not."""
    if not load.name.startswith("get"):
        return load
    measure(options, running, load)
    return dataclasses.replace(load, arguments=f"{load.arguments} --skip-fill")


def await_service(options, running):
    """Servers say that they are up before all of them have met."""
    brief = argparse.Namespace(program=options.program, duration="500ms")
    first = Load("a first put", "put --prefix first/ --size 2MiB")
    contenders.until("puts still fail", lambda: measure(brief, running, first))


def rounded(figure):
    return f"{figure:,.0f}" if figure >= 100 else f"{figure:.3g}" if figure >= 1 else f"{figure:.2f}"


def print_table(titles, reports, figure_of, units):
    print(f"| | {' | '.join(titles.values())} |\n|---|{'---|' * len(titles)}")
    for load in LOADS:
        turns = ([figure_of(load, report) for report in reports[name, load]] for name in titles)
        cells = [rounded(statistics.median(figures)) if figures else "" for figures in turns]
        if any(cells):
            print(f"| {load.name}, {units[load.is_bulk]} | {' | '.join(cells)} |")


def parsed_options():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", default=contenders.BUILT, help="Quorate's, which also makes the loads")
    parser.add_argument("--against", metavar="PROGRAM", help="another build of Quorate, to compare a change with")
    parser.add_argument("--without-tcp", action="store_true", help="also Quorate with peer.tcp = false")
    parser.add_argument("--servers", nargs="+", metavar="NAME", help="only these, as the tables name them")
    parser.add_argument("--loads", nargs="+", metavar="WORDS", help="only those whose names begin so")
    parser.add_argument("--duration", default="4s", help="of each load")
    parser.add_argument("--turns", type=int, default=3)
    parser.add_argument("--mtu", type=int, default=65536, help="bytes of a packet; Ethernet has 1500")
    return parser.parse_args()


def main():
    options = parsed_options()
    contenders.enter_own_network(options.mtu)
    servers = {
        "Quorate": functools.partial(contenders.quorate, options.program),
        "Quorate 2+2": functools.partial(contenders.quorate, options.program, 4, '[classes]\nSTANDARD = "2+2"'),
        **contenders.installed(),
    }
    servers = {name: start for name, start in servers.items() if name in (options.servers or servers)}
    if options.without_tcp:
        servers["Quorate without TCP"] = functools.partial(contenders.quorate, options.program, of_peer="tcp = false")
    if options.against:
        servers["Other build"] = functools.partial(contenders.quorate, options.against)
    loads = [load for load in LOADS if load.name.startswith(tuple(options.loads or [""]))]
    titles, reports = {}, collections.defaultdict(list)
    for turn in range(options.turns):
        for name, start in servers.items():
            print(f"turn {turn + 1} of {options.turns}: {name}", file=sys.stderr)
            with start() as running:
                titles[name] = name if name.startswith("Quorate") else f"{name} {running.version}".strip()
                await_service(options, running)
                for load in loads:
                    report = measure(options, running, warmed(options, running, load))
                    reports[name, load].extend(filter(None, [report]))
    print(f"Throughput of {CLIENTS} clients (higher is better):\n")
    print_table(titles, reports, Load.pace, ["per s", "MiB/s"])
    for quantile in ("p50", "p99"):
        print(f"\n{quantile} latency (lower is better):\n")
        print_table(titles, reports, lambda _, report: report["measured"][0]["latency_ms"][quantile], ["ms", "ms"])
    print("\nCPU time of all servers (lower is better):\n")
    print_table(titles, reports, Load.cost, ["ms", "s/GiB"])


if __name__ == "__main__":
    main()
