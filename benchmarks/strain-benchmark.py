#!/usr/bin/env python3
"""What must not grow with what lies around a request, and how fast bytes move to a new member.

Each case has a fresh local cluster. It needs boto3.
"""

import argparse
import json
import os
import re
import socket
import statistics
import subprocess
import time
import urllib.parse
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import boto3
from botocore.config import Config

import contenders
import long_link

MIB = 1 << 20
BUCKET = "strain"


class Cluster:
    """A running cluster with a bucket, and what its processes have used."""

    def __init__(self, program, running):
        self.program, self.running = program, running
        said = (contenders.ROOT / ".local" / "cluster.env").read_text()
        self.environment = {**os.environ, **dict(re.findall(r"export (\w+)=(.*)", said)), "QUORATE_BIN": str(program)}
        del self.environment["AWS_ENDPOINT_URL"]
        self.s3 = self.client(0)
        self.s3.create_bucket(Bucket=BUCKET)

    def client(self, node):
        keys = {"aws_access_key_id": self.running.key_id, "aws_secret_access_key": self.running.secret}
        config = Config(signature_version="s3v4", proxies={}, retries={"max_attempts": 1})
        return boto3.client("s3", "us-east-1", endpoint_url=self.running.endpoints[node], config=config, **keys)

    def tell(self, *command):
        return contenders.output(self.program, *command, env=self.environment)

    def bench(self, arguments):
        where = [f"--endpoint={endpoint}" for endpoint in self.running.endpoints]
        pids = map(str, self.running.pids)
        return json.loads(self.tell("bench", *arguments.split(), "--bucket", BUCKET, "-o", "json", *where, "--pid", *pids))

    def processor_ms(self):
        ticks = (Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[11:13] for pid in self.running.pids)
        return 10 * sum(int(user) + int(system) for user, system in ticks)

    def cost_of(self, request, times):
        """Milliseconds of processor time of all nodes for each of so many requests."""
        before = self.processor_ms()
        for number in range(times):
            request(number)
        return (self.processor_ms() - before) / times

    def resident_mib(self):
        """Of the node that takes most."""
        statuses = (Path(f"/proc/{pid}/status").read_text() for pid in self.running.pids)
        return max(int(re.search(r"VmRSS:\s*(\d+)", status)[1]) >> 10 for status in statuses)


def tombstones(cluster):
    cluster.s3.put_object(Bucket=BUCKET, Key="queue/last", Body=b"")
    cluster.bench("delete --prefix queue/ --size 1B --keys 30000 --concurrency 64 --duration 10m")

    def first_key(_):
        cluster.s3.list_objects_v2(Bucket=BUCKET, Prefix="queue/", MaxKeys=1)

    once, again = cluster.cost_of(first_key, 1), cluster.cost_of(first_key, 100)
    print(f"the first key behind 30,000 deleted ones: {once:.0f} ms of processor time, and {again:.1f} ms from then on")


def socket_mib():
    """What all TCP sockets of this machine hold."""
    pages = int(re.search(r"TCP:.* mem (\d+)", Path("/proc/net/sockstat").read_text())[1])
    return pages * os.sysconf("SC_PAGE_SIZE") // MIB


def slow_clients(cluster):
    cluster.s3.put_object(Bucket=BUCKET, Key="film", Body=os.urandom(64 * MIB))
    url = urllib.parse.urlsplit(cluster.s3.generate_presigned_url("get_object", {"Bucket": BUCKET, "Key": "film"}))
    clients, before = [], socket_mib()
    for _ in range(1000):
        clients.append(socket.create_connection((url.hostname, url.port)))
        clients[-1].sendall(f"GET {url.path}?{url.query} HTTP/1.1\r\nHost: {url.netloc}\r\n\r\n".encode())
    served, most = [client for client in clients if client.recv(12).endswith(b"200")], 0
    for _ in range(8):
        time.sleep(1)
        assert all(client.recv(20 << 10) for client in served), "a download was broken off"
        most = max(most, cluster.resident_mib())
    print(f"1,000 clients that read 20 KiB/s: {len(served)} are served, by a node of {most} MiB,", end=" ")
    print(f"and the kernel holds {socket_mib() - before} MiB for both ends")
    for client in clients:
        client.close()


def buckets(cluster):
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda number: cluster.s3.create_bucket(Bucket=f"old-{number}"), range(2000)))
    clients = [cluster.client(node) for node in range(3)]
    cost = cluster.cost_of(lambda number: clients[number % 3].create_bucket(Bucket=f"new-{number}"), 90)
    print(f"a bucket beside 2,000 others: {cost:.1f} ms of processor time")


def herd(cluster):
    # Each key is kept by three of the six nodes.
    costs = [cluster.bench(f"get --prefix hot-{key}/ --keys 1 --size 4MiB --concurrency 64 --duration 1s") for key in range(3)]
    cost = statistics.median(report["servers"]["cpu_seconds_per_gib"] for report in costs)
    print(f"64 clients that get one object of 4 MiB from six nodes: {cost:.2f} s of processor time for each GiB")


def beside_bulk(cluster):
    def slowest_hundredth():
        report = cluster.bench("get --prefix small/ --concurrency 4 --duration 4s --skip-fill")
        return report["measured"][0]["latency_ms"]["p99"]

    cluster.bench("get --prefix small/ --duration 1s")
    alone = slowest_hundredth()
    with ThreadPoolExecutor(1) as pool:
        bulk = pool.submit(cluster.bench, "put --prefix bulk/ --size 10MiB --concurrency 4 --duration 5s")
        time.sleep(0.5)
        beside, pace = slowest_hundredth(), bulk.result()["measured"][0]["mib_per_second"]
    print(f"p99 of small gets: {alone:.1f} ms alone, {beside:.1f} ms beside puts of {pace:.0f} MiB/s")


def far_site(cluster):
    with long_link.between_nodes(cluster.environment, round_trip=0.030):
        cluster.running.pids = contenders.local_pids()
        cluster.running.endpoints = cluster.running.endpoints[:1]
        puts = [f"put --size 64MiB --keys 8 --concurrency {clients} --duration 4s" for clients in (1, 1, 8)]
        # The first lets the connection find its pace.
        _, one, eight = (cluster.bench(put)["measured"][0]["mib_per_second"] for put in puts)
    print(f"puts that wait for a node 30 ms away: {one:.0f} MiB/s for one client, {eight:.0f} for eight")


def disk_pace():
    """MiB that the disk writes and syncs in a second."""
    block, began = os.urandom(8 * MIB), time.monotonic()
    with open(contenders.ROOT / ".local" / "pace", "wb") as file:
        for _ in range(64):
            file.write(block)
        file.flush()
        os.fdatasync(file.fileno())
    return 512 / (time.monotonic() - began)


def move(cluster):
    cluster.bench("get --prefix stock/ --size 8MiB --keys 256 --duration 1s")
    subprocess.run([contenders.CLUSTER, "node-new"], env=cluster.environment, check=True, capture_output=True)
    # Until all nodes have told that they have no clients.
    time.sleep(21)
    began = time.monotonic()
    cluster.tell("node", "add", "n2", "--yes", "--wait")
    seconds, nodes = time.monotonic() - began, json.loads(cluster.tell("transfers", "-o", "json"))["nodes"]
    fetched = max(node["bytes_fetched"] for node in nodes) / MIB
    print(f"a second member has {fetched:.0f} of 2048 MiB when its plan ends after {seconds:.0f} s:", end=" ")
    print(f"{fetched / seconds:.0f} MiB/s, where the disk takes {disk_pace():.0f}")


CASES = {tombstones: 3, slow_clients: 3, buckets: 3, herd: 6, beside_bulk: 3, far_site: 2, move: 1}


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", default=contenders.BUILT)
    parser.add_argument("--cases", nargs="+", choices=[case.__name__ for case in CASES], help="only these")
    options = parser.parse_args()
    for case, nodes in CASES.items():
        if case.__name__ in (options.cases or [case.__name__]):
            with contenders.quorate(options.program, nodes) as running:
                case(Cluster(options.program, running))


if __name__ == "__main__":
    main()
