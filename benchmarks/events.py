#!/usr/bin/env python3
"""Compares the server CPU time of a 4 KiB PUT with and without an event notification, on three local nodes.

The CPU time includes the delivery of each event to a local webhook and its acknowledgement. The script needs boto3,
and the results are in docs/benchmarks.md.
"""

import argparse
import json
import os
import statistics
import threading
import time
from datetime import datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import ClassVar

import contenders
from tenants import Environment, Node

LOAD = "put --size 4KiB --keys 100000 --concurrency 16"
# The time without an event after which the backlog counts as delivered and acknowledged.
QUIET_SECONDS = 2.5


class Webhook(BaseHTTPRequestHandler):
    """Records the lag of each event in seconds."""

    protocol_version = "HTTP/1.1"
    lags: ClassVar[list[float]] = []

    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        times = [datetime.fromisoformat(record["eventTime"]) for record in body.get("Records", [])]
        self.lags.extend(time.time() - it.timestamp() for it in times)
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")


class Server(ThreadingHTTPServer):
    request_queue_size = 256


def cpu_seconds(pids: list[int]) -> float:
    fields = [Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in pids]
    return sum(int(it[11]) + int(it[12]) for it in fields) / os.sysconf("SC_CLK_TCK")


def measure(node: Node, account: Environment, bucket: str, seconds: int) -> tuple[float, float, float]:
    """Returns the PUTs per second, their p99 in milliseconds, and the CPU time per PUT in microseconds."""
    before = cpu_seconds(node.pids)
    report = node.bench(account, bucket, f"{LOAD} --duration {seconds}s")
    if report["errors"]:
        raise SystemExit(f"cannot compare the buckets, because requests failed: {report['errors']}")
    received = -1
    while received != len(Webhook.lags):
        received = len(Webhook.lags)
        time.sleep(QUIET_SECONDS)
    puts = report["measured"][0]
    count = puts["operations_per_second"] * report["seconds"]
    return puts["operations_per_second"], puts["latency_ms"]["p99"], (cpu_seconds(node.pids) - before) / count * 1e6


def compare(program: Path, rounds: int, seconds: int) -> str:
    """Returns the results as Markdown."""
    server = Server(("127.0.0.1", 0), Webhook)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    with contenders.quorate(program) as running:
        node = Node(program, running)
        account = node.create_account("events")
        samples: dict[str, list[tuple[float, float, float]]] = {"plain": [], "subscribed": []}
        s3 = node.client("s3", account)
        for bucket in samples:
            s3.create_bucket(Bucket=bucket)
        arn = node.run("target", "add", "bench", f"http://127.0.0.1:{server.server_port}/")["arn"]
        rules = {"QueueConfigurations": [{"QueueArn": arn, "Events": ["s3:ObjectCreated:*"]}]}
        s3.put_bucket_notification_configuration(Bucket="subscribed", NotificationConfiguration=rules)
        # The buckets alternate, so that other work on the machine affects both equally.
        for _ in range(rounds):
            for bucket, figures in samples.items():
                figures.append(measure(node, account, bucket, seconds))
    lines = ["| Bucket | PUTs per second | p99 | Server CPU time per PUT |", "|---|--:|--:|--:|"]
    for bucket, figures in samples.items():
        rate, p99, cpu = map(statistics.median, zip(*figures, strict=True))
        lines.append(f"| {bucket.capitalize()} | {rate:,.0f} | {p99:.1f} ms | {cpu:,.0f} µs |")
    lags = statistics.quantiles(Webhook.lags, n=100)
    lag = f"{len(Webhook.lags):,} events arrived with a lag of {lags[49]:.2f} s (p50) and {lags[98]:.2f} s (p99)."
    return "\n".join([*lines, "", lag])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", type=Path, default=contenders.BUILT, help="path of the quorate binary")
    parser.add_argument("--rounds", type=int, default=3, help="number of rounds (default: 3)")
    parser.add_argument("--seconds", type=int, default=5, help="duration of each measurement (default: 5)")
    options = parser.parse_args()
    print(compare(options.program, options.rounds, options.seconds))


if __name__ == "__main__":
    main()
