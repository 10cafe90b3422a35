#!/usr/bin/env python3
"""Runs the sustained workload on Quorate, MinIO, SeaweedFS and Garage, and counts their background work.

The stores run one after another in a network namespace. benchmarks/README.md has the method. The exit status is 1
if a run failed, or if Quorate returned wrong data.
"""

import argparse
import contextlib
import dataclasses
import functools
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import traceback
from pathlib import Path

import ballast
import contenders
import pages
import rivals
import sustained_results as results
import sustained_stores as stores
from sustained_results import GIB, MIB, Report, Run, Sample

ETHERNET_MTU = 1500
# The mean size of the objects of `quorate bench sustained --size 4KiB`.
MEAN_OBJECT_BYTES = 4096 * (0.70 + 0.28 * 16 + 0.02 * 256)
SAMPLES = 120
FREE_BYTES_MIN = 4 * GIB
# Garbage can pass through several queues, and wait for one grace period in each.
GRACE_PERIODS = 3
CHART = "images/sustained.svg"


def cpu_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    if fields[0] == "Z":
        raise RuntimeError(f"the server process {pid} has exited")
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


class Driver:
    """Applies the load to one cluster, and samples the cluster's resource use."""

    def __init__(self, cluster: stores.Cluster, options: argparse.Namespace) -> None:
        self.cluster, self.options = cluster, options
        self.maintained_at = time.monotonic()

    def sample(self) -> Sample:
        if shutil.disk_usage(contenders.ROOT).free < FREE_BYTES_MIN:
            raise RuntimeError("the disk is nearly full; lower --objects or --seconds")
        if time.monotonic() - self.maintained_at >= self.options.grace:
            self.maintained_at = time.monotonic()
            self.cluster.maintain()
        pids = self.cluster.running.pids
        return Sample(
            seconds=time.monotonic(),
            cpu_seconds=sum(map(cpu_seconds, pids)),
            disk_bytes=self.cluster.disk_bytes(),
            memory_bytes=sum(ballast.proc_field(f"{it}/status", "RssAnon") for it in pids) * 1024,
            read_bytes=sum(ballast.proc_field(f"{it}/io", "read_bytes") for it in pids),
        )

    def bench(self, *arguments: str) -> tuple[Report, list[Sample]]:
        """Runs `quorate bench`. Wrong data appears in the report, whereas a run without a report is an error."""
        running, options = self.cluster.running, self.options
        command = [options.program[0], "bench", *arguments, "--bucket=bench", f"--concurrency={options.clients}"]
        command += ["--output=json", *(f"--endpoint={it}" for it in running.endpoints)]
        credentials = {"AWS_ACCESS_KEY_ID": running.key_id, "AWS_SECRET_ACCESS_KEY": running.secret}
        samples, output = [self.sample()], None
        with subprocess.Popen(command, env=credentials, stdout=subprocess.PIPE) as client:
            try:
                while output is None:
                    with contextlib.suppress(subprocess.TimeoutExpired):
                        output, _ = client.communicate(timeout=min(max(1, options.seconds / SAMPLES), options.grace))
                    samples.append(self.sample())
            finally:
                client.kill()
        if not output:
            raise ChildProcessError(f"quorate bench {arguments[0]} failed")
        return json.loads(output), samples

    def accepts_writes(self) -> bool:
        with contextlib.suppress(ChildProcessError):
            return not self.bench("put", "--prefix=first/", "--keys=12", "--once")[0]["errors"]
        return False

    def settle(self, seconds_min: float) -> tuple[list[Sample], list[str]]:
        """Waits until the background work has finished or the time is up, and returns the work that is left."""
        samples = [self.sample()]
        while True:
            time.sleep(self.options.grace / 4)
            samples.append(self.sample())
            waited = samples[-1].seconds - samples[0].seconds
            is_idle = waited >= seconds_min and results.is_idle(samples, self.options.grace)
            is_late = waited >= self.options.wait
            # A query of the queues costs the store CPU time, so it is sent only if it can end the wait.
            if is_idle or is_late:
                left = sorted(self.cluster.backlogs()) or ([] if is_idle else ["not idle"])
                if is_late or not left:
                    return samples, left

    def measure(self, name: str) -> Run:
        options = self.options
        log = functools.partial(print, f"{name}:", file=sys.stderr)
        contenders.until("PUTs still fail", self.accepts_writes)
        with tempfile.NamedTemporaryFile() as file:
            state = f"--state={file.name}"
            log(f"writing {options.objects:,} objects")
            self.bench("sustained", state, f"--keys={options.objects}", "--duration=0s")
            os.sync()
            limit = options.page_cache * MIB
            with ballast.page_cache_limit(limit) if limit else contextlib.nullcontext():
                if left := self.settle(options.grace)[1]:
                    log(f"work from the initial writes is unfinished and will be counted: {', '.join(left)}")
                log(f"running the load for {options.seconds} s")
                rate = [f"--rate={options.rate}"] if options.rate else []
                load, during = self.bench("sustained", state, "--skip-fill", f"--duration={options.seconds}s", *rate)
                log("waiting for background work")
                after, left = self.settle(GRACE_PERIODS * options.grace)
            log("verifying all objects")
            verification, _ = self.bench("verify", state)
        for problem in load["damage"] + verification["damage"]:
            log(problem)
        version = self.cluster.running.version or rivals.packaged_version(name)
        return Run(version, load, verification, during, after, left)


def describe(options: argparse.Namespace) -> str:
    rate = f", at up to {options.rate:,} requests per second" if options.rate else ""
    cache = f"limited to {options.page_cache:,} MiB" if options.page_cache else "not limited"
    return (
        f"For {options.seconds:,} s, {options.clients} clients read, overwrote, listed, deleted and created objects of "
        f"4 KiB to 1 MiB{rate}. Each store held {options.objects:,} objects "
        f"({options.objects * MEAN_OBJECT_BYTES / GIB:.1f} GiB before redundancy), and the page cache was {cache}."
    )


def present(runs: dict[str, Run], failed: list[str], options: argparse.Namespace) -> None:
    failures = "".join(f" The run of {it} failed and is left out." for it in failed)
    summary = f"{describe(options)}{failures} {'' if options.rate else results.comparison(runs)}"
    paragraphs = [pages.wrap(summary), results.table(runs, results.ALL_ROWS)]
    print("\n\n".join(paragraphs))
    (options.output / "sustained.svg").write_text(results.draw(runs))
    if not options.publish or "Quorate" not in runs:
        return
    names = ("seconds", "objects", "clients", "page_cache", "grace", "wait", *(["disks"] if options.disks else []))
    flags = " ".join(f"--{it.replace('_', '-')} {getattr(options, it)}" for it in names)
    origin = pages.provenance(options.publish, {name: it.version for name, it in runs.items()})
    origin += f"\n- **Command:** `benchmarks/sustained.py {flags}`."
    if options.disks:
        table = results.table(runs, results.HEADLINE_ROWS)
        pages.replace_section(pages.MANUAL, "sustained server", [origin, paragraphs[0], table])
    else:
        shutil.copy(options.output / "sustained.svg", pages.MANUAL.parent / CHART)
        image = f"![Throughput, p99 latency, disk use and memory over time]({CHART})"
        pages.replace_section(pages.MANUAL, "sustained", [origin, *paragraphs, image])
        versions = ", ".join(f"{name} {it.version}" for name, it in runs.items())
        setup = f"The servers and clients shared {pages.hardware()}. The versions were {versions}."
        headline = pages.wrap(f"{summary} {setup}")
        pages.replace_section(pages.README, "sustained", [headline, results.table(runs, results.HEADLINE_ROWS)])


def parse_options(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    add, everyone = parser.add_argument, ["Quorate", *stores.RIVALS]
    add("--program", nargs="+", default=[contenders.BUILT], help="Quorate binaries; the first also generates the load")
    add("--contenders", nargs="+", choices=everyone, default=everyone, help="stores to measure")
    add("--disks", type=int, default=0, help="measure Quorate and MinIO on one server with this many disks instead")
    add("--seconds", type=int, default=600, help="duration of the load on each store")
    add("--objects", type=int, default=50_000, help="number of live objects, which average 41 KiB")
    add("--clients", type=int, default=32, help="number of concurrent requests")
    add("--rate", type=int, default=0, help="maximum requests per second during the load, or 0 for no limit")
    add("--page-cache", type=int, default=1024, metavar="MIB", help="occupy all other free memory; 0 occupies none")
    add("--grace", type=int, default=20, help="seconds for which the stores retain garbage, where that is a setting")
    add("--wait", type=int, default=900, help="maximum seconds to wait for background work")
    add("--output", type=Path, default=contenders.ROOT / "target/sustained", help="directory for samples and the chart")
    add("--publish", metavar="BUILD", help="update the README and the manual, which name this commit and build command")
    options = parser.parse_args(arguments)
    options.program = [Path(it).resolve() for it in options.program]
    if min(options.seconds, options.objects, options.clients, options.wait) < 1 or options.grace < 2:
        parser.error("--seconds, --objects, --clients and --wait must be at least 1, and --grace at least 2")
    if options.rate < 0 or (options.page_cache != 0 and options.page_cache < 256):
        parser.error("--rate must not be negative, and --page-cache must be 0 or at least 256")
    if options.publish and (options.rate or len(options.program) > 1 or set(options.contenders) != set(everyone)):
        parser.error("--publish needs all contenders, one Quorate binary and no --rate")
    return options


def main() -> None:
    options = parse_options(sys.argv[1:])
    known = {"MinIO": functools.partial(stores.minio, disks=options.disks)} if options.disks else stores.RIVALS
    others = [it for it in known if it in options.contenders]
    rivals.install(others)
    contenders.enter_own_network(ETHERNET_MTU)
    # The servers would otherwise outlive this script.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    starts = {
        f"Quorate ({program})" if index else "Quorate": stores.quorate(program, options.grace, options.disks)
        for index, program in enumerate(options.program)
        if "Quorate" in options.contenders
    } | {it: known[it](options.grace) for it in others}
    options.output.mkdir(parents=True, exist_ok=True)
    runs: dict[str, Run] = {}
    for name, start in starts.items():
        # One store's failure must not discard the long runs of the others.
        try:
            with start as cluster:
                runs[name] = Driver(cluster, options).measure(name)
        except (OSError, RuntimeError, subprocess.SubprocessError) as error:
            print(traceback.format_exc(), getattr(error, "stderr", ""), file=sys.stderr)
        (options.output / "sustained.json").write_text(json.dumps(runs, default=dataclasses.asdict))
    failed = [it for it in starts if it not in runs]
    if runs:
        present(runs, failed, options)
    sys.exit(1 if failed or any(it.wrong() for name, it in runs.items() if name not in others) else 0)


if __name__ == "__main__":
    main()
