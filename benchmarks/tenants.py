#!/usr/bin/env python3
"""Measures the isolation of tenants and the cost of temporary credentials on one local node.

The case `floods` reports one tenant's latency while another tenant floods the node, with and without a rate limit. The
case `sessions` compares GETs with a root key and with a session token. The script needs boto3.
"""

import argparse
import dataclasses
import json
import os
import re
import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import boto3
from botocore.config import Config

import contenders

Environment = dict[str, str]

QUIET_SECONDS = 4
QUIET_LOAD = "get --size 4KiB --keys 200 --concurrency 2"
SESSION_ROUNDS = 5
SESSION_LOAD = "get --size 4KiB --keys 200 --concurrency 16"


@dataclasses.dataclass
class Flood:
    """A load of the noisy tenant, and the flag and value of `quorate key set` that limit it."""

    title: str
    load: str
    flag: str
    limit: str


FLOODS = [
    Flood("4 KiB GETs, 128 connections", "get --size 4KiB --keys 200 --concurrency 128", "--read-rate", "500"),
    Flood("4 KiB PUTs, 128 connections", "put --size 4KiB --keys 2000 --concurrency 128", "--write-rate", "200"),
    Flood("4 MiB GETs, 16 connections", "get --size 4MiB --keys 16 --concurrency 16", "--read-bandwidth", "50MiB"),
    Flood("4 MiB PUTs, 16 connections", "put --size 4MiB --keys 16 --concurrency 16", "--write-bandwidth", "50MiB"),
]


class Node:
    """A running local node, which is operated through the `quorate` binary."""

    def __init__(self, binary: Path, running: contenders.Running) -> None:
        self.binary, self.endpoint, self.pids = binary, running.endpoints[0], running.pids
        exported = dict(re.findall(r"export (QUORATE_\w+)=(.*)", (contenders.ROOT / ".local/cluster.env").read_text()))
        self.environment = {"PATH": os.environ["PATH"], **exported}

    def run(self, *arguments: str, credentials: Environment | None = None) -> Any:
        environment = {**self.environment, **(credentials or {})}
        return json.loads(contenders.output(self.binary, *arguments, "-o", "json", env=environment))

    def create_account(self, name: str) -> Environment:
        key = self.run("key", "create", name)
        return {"AWS_ACCESS_KEY_ID": key["access_key_id"], "AWS_SECRET_ACCESS_KEY": key["secret_access_key"]}

    def bench(self, credentials: Environment, bucket: str, load: str) -> Any:
        """Runs `quorate bench` and returns its JSON report."""
        target = [f"--endpoint={self.endpoint}", f"--bucket={bucket}", "--pid", *map(str, self.pids)]
        return self.run("bench", *load.split(), *target, credentials=credentials)

    def client(self, service: str, credentials: Environment) -> Any:
        return boto3.client(
            service, "us-east-1", endpoint_url=self.endpoint, config=Config(proxies={}),
            aws_access_key_id=credentials["AWS_ACCESS_KEY_ID"],
            aws_secret_access_key=credentials["AWS_SECRET_ACCESS_KEY"],
        )


def print_row(*cells: object) -> None:
    print("| " + " | ".join(map(str, cells)) + " |", flush=True)


def print_header(*titles: str) -> None:
    print()
    print_row(*titles)
    print("|---" * len(titles) + "|")


def measure_floods(node: Node) -> None:
    quiet, noisy = node.create_account("quiet"), node.create_account("noisy")

    def measure_quiet_tenant() -> list[str]:
        report = node.bench(quiet, "quiet", f"{QUIET_LOAD} --skip-fill --duration {QUIET_SECONDS}s")
        latency = report["measured"][0]["latency_ms"]
        return [f"{latency['p50']:.2f} ms", f"{latency['p99']:.2f} ms", str(sum(report["errors"].values()))]

    node.bench(quiet, "quiet", f"{QUIET_LOAD} --duration 1s")
    print_header("Flood", "Limit", "Quiet p50", "Quiet p99", "Quiet errors", "Flood served", "Flood rejected")
    print_row("None", "-", *measure_quiet_tenant(), "-", "-")
    for number, flood in enumerate(FLOODS):
        bucket = f"noisy-{number}"
        node.bench(noisy, bucket, f"{flood.load} --duration 200ms")
        for limit in ("none", flood.limit):
            node.run("key", "set", noisy["AWS_ACCESS_KEY_ID"], flood.flag, limit)
            with ThreadPoolExecutor(1) as pool:
                load = f"{flood.load} --skip-fill --duration {QUIET_SECONDS + 2}s"
                flooding = pool.submit(node.bench, noisy, bucket, load)
                # The measurement starts after the flood has used the burst that its limit allows.
                time.sleep(1.5)
                cells, report = measure_quiet_tenant(), flooding.result()
            served = report["measured"][0]
            print_row(
                flood.title, "None" if limit == "none" else f"`{flood.flag} {limit}`", *cells,
                f"{served['operations_per_second']:,.0f}/s, {served['mib_per_second']:,.0f} MiB/s",
                f"{sum(report['errors'].values()) / report['seconds']:,.0f}/s",
            )
        node.run("key", "set", noisy["AWS_ACCESS_KEY_ID"], flood.flag, "none")


def create_session(node: Node, root: Environment, bucket: str) -> Environment:
    """Returns temporary credentials of a new user whose three managed policies all apply to the bucket."""
    arn = f"arn:aws:s3:::{bucket}"
    statements = {
        "list": {"Effect": "Allow", "Action": ["s3:ListBucket", "s3:GetBucketLocation"], "Resource": arn},
        "protect": {"Effect": "Deny", "Action": "s3:*", "Resource": f"{arn}/private/*"},
        "read": {
            "Effect": "Allow", "Action": "s3:Get*", "Resource": f"{arn}/bench/*",
            "Condition": {"IpAddress": {"aws:SourceIp": "127.0.0.0/8"}},
        },
    }
    iam = node.client("iam", root)
    iam.create_user(UserName="reader")
    for name, statement in statements.items():
        document = json.dumps({"Version": "2012-10-17", "Statement": [statement]})
        policy = iam.create_policy(PolicyName=name, PolicyDocument=document)["Policy"]
        iam.attach_user_policy(UserName="reader", PolicyArn=policy["Arn"])
    key = iam.create_access_key(UserName="reader")["AccessKey"]
    user = {"AWS_ACCESS_KEY_ID": key["AccessKeyId"], "AWS_SECRET_ACCESS_KEY": key["SecretAccessKey"]}
    session = node.client("sts", user).get_session_token()["Credentials"]
    return {
        "AWS_ACCESS_KEY_ID": session["AccessKeyId"],
        "AWS_SECRET_ACCESS_KEY": session["SecretAccessKey"],
        "AWS_SESSION_TOKEN": session["SessionToken"],
    }


def measure_sessions(node: Node) -> None:
    root = node.create_account("team")
    node.bench(root, "team", f"{SESSION_LOAD} --duration 1s")
    callers = {"Root key": root, "Session token, three policies": create_session(node, root, "team")}
    samples: dict[str, list[tuple[float, float, float]]] = {title: [] for title in callers}
    # The callers alternate, so that other work on the machine affects both equally.
    for _ in range(SESSION_ROUNDS):
        for title, credentials in callers.items():
            report = node.bench(credentials, "team", f"{SESSION_LOAD} --skip-fill --duration 2s")
            if report["errors"]:
                raise SystemExit(f"cannot compare the credentials, because requests failed: {report['errors']}")
            gets, cpu = report["measured"][0], report["servers"]["cpu_us_per_operation"]
            samples[title].append((gets["operations_per_second"], gets["latency_ms"]["p99"], cpu))
    medians = {title: [*map(statistics.median, zip(*rounds, strict=True))] for title, rounds in samples.items()}
    print_header("Credentials", "4 KiB GETs per second", "p99", "Server CPU time per GET")
    for title, (rate, p99, cpu) in medians.items():
        print_row(title, f"{rate:,.0f}", f"{p99:.2f} ms", f"{cpu:.1f} µs")
    print_row("Difference", *(f"{session / key - 1:+.1%}" for key, session in zip(*medians.values(), strict=True)))


CASES = {"floods": measure_floods, "sessions": measure_sessions}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", type=Path, default=contenders.BUILT, help="path of the quorate binary")
    parser.add_argument("--cases", nargs="+", choices=CASES, default=list(CASES), help="cases to run (default: all)")
    options = parser.parse_args()
    with contenders.quorate(options.program, nodes=1) as running:
        # The floods run last, because their data would keep the node busy afterwards.
        for case in sorted(options.cases, key=lambda case: case == "floods"):
            CASES[case](Node(options.program, running))


if __name__ == "__main__":
    main()
