#!/usr/bin/env python3
"""Measures the CPU time that a small request spends in each node-wide lock and single task.

The script samples the call stacks of three local nodes with perf. It takes the binary from QUORATE_BIN, which must
come from `make build`, because the optimized binary inlines most of these functions. Run it as root under
`unshare --net`, so that the samples include the kernel. benchmarks/README.md describes the method.
"""

import argparse
import collections
import json
import os
import re
import tempfile
from pathlib import Path

import contenders

TOTAL = "Whole request"
# The functions that run in each single task or take each lock.
SECTIONS = {
    "Commit thread": r"Committer as .*>::run",
    "QUIC connection drivers": r"ConnectionDriver as .*>::poll",
    "QUIC streams": r"quinn::(send_stream|recv_stream|connection::Connection)::",
    "QUIC endpoint driver": r"EndpointDriver as .*>::poll",
    "Commit queue": r"Committer::(enqueue|pending|watch|next_group|finish|queue_capacity)",
    "Timer wheel": r"time::handle::Handle>?::(reregister|clear_entry|process_at_time)",
    "Blocking pool": r"blocking::pool::Spawner::spawn",
    "Peer table and routes": r"ConnectionManager::(find_)?peer|net::peer::(Route|Peer)::|PendingCalls::",
    "Hybrid clock": r"NodeContext(::now|::check_timestamp| as .*FrameMetadata>)|HybridClock::",
    "Paxos tables": r"PaxosState::|BallotGenerator::|BatchQueues::|::is_contended",
    "Other mutexes": r"admission::Permit|activity::Activity::|LastResponses::|StorageClasses::",
    "Read locks": r"RegistryCache|KeyCache::|PeerClocks::|BucketTraffic::(of|named)|get_metric_with_label_values",
}
# The arguments of `quorate bench` for each load.
LOADS = {
    "PUT": "put --bucket objects --size 4KiB",
    "GET": "get --bucket objects --size 4KiB --prefix read/ --keys 1000",
    "Key-value PUT": "put --bucket values --api kv --size 1KiB --keys 10000",
}


def check_symbols(binary: Path) -> None:
    """Exits if a section matches no function, because that section would appear to cost nothing."""
    symbols = contenders.output("nm", "--demangle", binary)
    missing = [name for name, pattern in SECTIONS.items() if not re.search(pattern, symbols)]
    if missing:
        raise SystemExit(f"{binary} has no functions for {', '.join(missing)}; use `make build`, or update SECTIONS")


def nanoseconds_by_section(profile: str) -> collections.Counter[str]:
    """Adds each sample to every section that is on its call stack."""
    text = contenders.output("perf", "script", "--input", profile, "--no-inline", "--fields", "period,ip,sym")
    if "sys_sendmsg" not in text:
        raise SystemExit("the profile has no kernel samples; run this script as root under `unshare --net`")
    times: collections.Counter[str] = collections.Counter()
    for sample in filter(str.strip, text.split("\n\n")):
        sections = [name for name, pattern in SECTIONS.items() if re.search(pattern, sample)]
        times.update(dict.fromkeys([TOTAL, *sections], int(sample.split()[0])))
    return times


def measure(binary: Path, cluster: contenders.Running, load: str, options: argparse.Namespace) -> dict[str, float]:
    """Returns the microseconds per request in each section, summed over the nodes."""
    environment = {**os.environ, "AWS_ACCESS_KEY_ID": cluster.key_id, "AWS_SECRET_ACCESS_KEY": cluster.secret}
    # The key-value port of a local node is four above its S3 port.
    endpoints = [f"--endpoint={url[:-1] + '4' if '--api kv' in load else url}" for url in cluster.endpoints]
    bench = [str(binary), "bench", *load.split(), *endpoints, f"--concurrency={options.concurrency}", "-o", "json"]
    contenders.output(*bench, "--duration=1s", env=environment)
    with tempfile.TemporaryDirectory() as directory:
        profile, pids = f"{directory}/perf.data", ",".join(map(str, cluster.pids))
        perf = ["perf", "record", "--quiet", "--no-buildid-cache", "--event=cpu-clock", "--freq=999"]
        perf += ["--call-graph=dwarf,16384", "--mmap-pages=2048", f"--output={profile}", f"--pid={pids}", "--"]
        bench += ["--skip-fill", f"--duration={options.seconds}s"]
        report = json.loads(contenders.output(*perf, *bench, env=environment))
        times = nanoseconds_by_section(profile)
    if report["errors"]:
        raise SystemExit(f"requests failed during `{load}`: {report['errors']}")
    requests = report["measured"][0]["operations_per_second"] * report["seconds"]
    return {name: times[name] / requests / 1000 for name in [TOTAL, *SECTIONS]}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=int, default=10, help="duration of each load (default: 10)")
    parser.add_argument("--concurrency", type=int, default=128, help="number of concurrent requests (default: 128)")
    options = parser.parse_args()
    contenders.enter_own_network(65536)
    binary = Path(contenders.BUILT).resolve()
    check_symbols(binary)
    with contenders.quorate(binary) as cluster:
        columns = [measure(binary, cluster, load, options) for load in LOADS.values()]
    print(f"| Section | {' | '.join(LOADS)} |\n|---|{'--:|' * len(LOADS)}")
    for name in [TOTAL, *SECTIONS]:
        cells = (f"{times[name]:.1f} µs ({times[name] / times[TOTAL]:.1%})" for times in columns)
        print(f"| {name} | {' | '.join(cells)} |")


if __name__ == "__main__":
    main()
