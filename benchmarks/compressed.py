#!/usr/bin/env python3
"""Measures bucket compression on one local node: the size of logs against `zstd -1`, and the CPU time for random data.

The script needs boto3 and the `zstd` tool.
"""

import argparse
import io
import random
import statistics
import subprocess
from pathlib import Path

import contenders
from tenants import Environment, Node, print_header, print_row

# Both modes use one bucket, because the costs of two buckets can differ by more than the cost of compression.
BUCKET = "compressed"
LOG_LINES = 400_000
SIZES = ["64KiB", "1MiB", "10MiB"]
MODES = ["off", "on"]


def generate_log() -> bytes:
    """Returns an access log with recurring clients and paths, and a random ID in each line."""
    rng = random.Random(1)
    clients = [".".join(map(str, rng.randbytes(4))) for _ in range(500)]
    paths = [f"/{rng.choice(['api/orders', 'api/users', 'static'])}/{rng.getrandbits(24)}" for _ in range(2_000)]
    lines = (
        f'{rng.choice(clients)} - - [{1_700_000_000 + number / 97:.3f}] "GET {rng.choice(paths)} HTTP/1.1" 200 '
        f'{rng.randrange(50_000)} "Mozilla/5.0 (X11; Linux x86_64)" request={rng.getrandbits(32):08x}\n'
        for number in range(LOG_LINES)
    )
    return "".join(lines).encode()


def measure_size(node: Node, account: Environment, log: bytes) -> None:
    node.run("bucket", "set", BUCKET, "--compression", "on")
    # Like `aws s3 cp`, boto3 uploads parts of 8 MiB.
    node.client("s3", account).upload_fileobj(io.BytesIO(log), BUCKET, "log")
    stored = len(log) - node.run("bucket", "info", BUCKET)["compression"]["saved_bytes"]
    reference = len(subprocess.run(["zstd", "-1"], input=log, capture_output=True, check=True).stdout)
    print_header("Log", "`zstd -1`", "One replica", "Ratio to `zstd -1`")
    print_row(*(f"{size / 2**20:.2f} MiB" for size in (len(log), reference, stored)), f"{stored / reference:.2f}")


def cpu_per_put(node: Node, account: Environment, mode: str, size: str) -> float:
    node.run("bucket", "set", BUCKET, "--compression", mode)
    report = node.bench(account, BUCKET, f"put --size {size} --keys 16 --concurrency 4 --duration 1s")
    if report["errors"]:
        raise SystemExit(f"cannot compare the modes, because requests failed: {report['errors']}")
    return float(report["servers"]["cpu_us_per_operation"])


def measure_cpu(node: Node, account: Environment, rounds: int) -> None:
    print_header("Random object", "CPU per PUT, `off`", "CPU per PUT, `on`", "Median difference", "Range")
    for size in SIZES:
        samples: dict[str, list[float]] = {mode: [] for mode in MODES}
        # The order alternates, so that background work affects both modes equally.
        for number in range(rounds):
            for mode in MODES[:: -1 if number % 2 else 1]:
                samples[mode].append(cpu_per_put(node, account, mode, size))
        changes = [on / off - 1 for off, on in zip(*samples.values(), strict=True)]
        medians = (f"{statistics.median(values):,.0f} µs" for values in samples.values())
        print_row(size, *medians, f"{statistics.median(changes):+.1%}", f"{min(changes):+.0%} to {max(changes):+.0%}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", type=Path, default=contenders.BUILT, help="path of the quorate binary")
    parser.add_argument("--log", type=Path, help="file to compress (default: a generated access log)")
    parser.add_argument("--rounds", type=int, default=8, help="measurements for each size and mode (default: 8)")
    options = parser.parse_args()
    with contenders.quorate(options.program, nodes=1) as running:
        node = Node(options.program, running)
        account = node.create_account("benchmark")
        node.client("s3", account).create_bucket(Bucket=BUCKET)
        measure_size(node, account, options.log.read_bytes() if options.log else generate_log())
        measure_cpu(node, account, options.rounds)


if __name__ == "__main__":
    main()
