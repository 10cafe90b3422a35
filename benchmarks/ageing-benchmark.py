#!/usr/bin/env python3
"""Whether requests cost more in a store that is large and old than in a fresh one.

Both are single nodes, since each node of a cluster ages by itself. They are measured in turns, so that the machine's
changing pace hits both alike. Gets draw other keys in each turn, of all that there are.
"""

import argparse
import json
import re
import statistics
import time
from pathlib import Path

import contenders

FRESH_KEYS = 10_000
TURNS = 5


class Store:
    """A node with one bucket of objects of 100 B."""

    def __init__(self, program, run, data, port, keys):
        self.program, self.keys, self.endpoint = program, keys, f"http://127.0.0.1:{port}"
        self.mark = data.with_name(f"{data.name}.filled-with-{keys}")
        ports = {"S3__LISTEN": 0, "ADMIN__LISTEN": 1, "PEER__LISTEN": 2, "S3__TLS_LISTEN": 3, "KV__LISTEN": 4}
        listen = {f"QUORATE_{key}": f"127.0.0.1:{port + above}" for key, above in ports.items()}
        root = {"QUORATE_ROOT_ACCESS_KEY_ID": contenders.KEY_ID, "QUORATE_ROOT_SECRET_ACCESS_KEY": contenders.SECRET}
        run.start(program, "server", "--data", data, **listen, **root)
        self.pid = run.pids[-1]
        ready = f"http://127.0.0.1:{port + 1}/health/ready"
        contenders.until("a node is not ready", lambda: contenders.status_of(ready) == 200)

    def bench(self, arguments):
        keys = {"AWS_ACCESS_KEY_ID": contenders.KEY_ID, "AWS_SECRET_ACCESS_KEY": contenders.SECRET}
        where = ["--endpoint", self.endpoint, "--bucket", "ageing", "--size", "100B", "--pid", str(self.pid)]
        report = json.loads(contenders.output(self.program, "bench", *arguments.split(), *where, "-o", "json", env=keys))
        if report["errors"]:
            raise SystemExit(f"{arguments} failed: {report['errors']}")
        return report

    def fill(self):
        if not self.mark.exists():
            self.bench(f"get --keys {self.keys} --duration 1ms")
            self.mark.touch()

    def on_stock(self, load, turn):
        """The same draws give other keys where their number is another."""
        return self.bench(f"{load} --keys {self.keys - turn} --skip-fill --duration 2s")

    def costs(self, turn):
        """Milliseconds of processor time for each kind of request."""
        new = f"--prefix new-{time.time_ns()}/"
        reports = {
            "put": self.bench(f"put {new} --duration 1s"),
            "overwrite": self.on_stock("mixed --reads 0", 1000 + turn),
            "get": self.on_stock("get", turn),
            "list 1,000 keys": self.on_stock("list", turn),
            "delete": self.bench(f"delete {new} --keys 5000"),
        }
        return {name: report["servers"]["cpu_us_per_operation"] / 1000 for name, report in reports.items()}

    def resident_mib(self):
        return int(re.search(r"VmRSS:\s*(\d+)", Path(f"/proc/{self.pid}/status").read_text())[1]) >> 10


def overwrite(store, minutes):
    """A burst in each minute, so that what is done after a while has its time."""
    done = 0
    for minute in range(1, minutes + 1):
        end = time.monotonic() + 60
        for burst in range(3):
            report = store.on_stock("mixed --reads 0 --concurrency 64", 2000 + 3 * minute + burst)
            done += report["measured"][0]["operations"]
        if minute % 10 == 0 or minute == minutes:
            print(f"after {minute} minutes and {done:,} overwrites: {store.resident_mib()} MiB of memory", flush=True)
        time.sleep(max(0, end - time.monotonic()))


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", type=lambda path: Path(path).resolve(), default=contenders.BUILT)
    parser.add_argument("--keys", type=int, default=10_000_000)
    parser.add_argument("--minutes", type=int, default=60, help="of overwrites")
    parser.add_argument("--data", type=Path, help="keep the old store in this folder, or go on with the one that is there")
    options = parser.parse_args()
    if options.keys < FRESH_KEYS:
        parser.error(f"--keys must be {FRESH_KEYS} at least: so many has the fresh store")
    contenders.enter_own_network(65536)
    with contenders.Processes() as run:
        old = Store(options.program, run, (options.data or run.folder / "old").resolve(), 9100, options.keys)
        old.fill()
        print(f"with {options.keys:,} objects: {old.resident_mib()} MiB of memory", flush=True)
        overwrite(old, options.minutes)
        fresh = Store(options.program, run, run.folder / "fresh", 9200, FRESH_KEYS)
        fresh.fill()
        turns = [(fresh.costs(turn), old.costs(turn)) for turn in range(TURNS)]
        print("\n| | fresh | old |\n|---|---|---|")
        for name in turns[0][0]:
            medians = (statistics.median(costs[name] for costs in side) for side in zip(*turns))
            print(f"| {name}, ms | {' | '.join(f'{median:.2f}' for median in medians)} |")
        print(f"| memory, MiB | {fresh.resident_mib()} | {old.resident_mib()} |")


if __name__ == "__main__":
    main()
