#!/usr/bin/env python3
"""Measures how evenly one bucket of 64 KiB objects fills local clusters of equal nodes.

With --baseline, the script instead compares the CPU time per PUT and GET of two binaries. It loads both clusters at
the same time, so that other work on the machine affects them equally.
"""

import argparse
import json
import math
import re
import secrets
import statistics
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import contenders

OBJECT_BYTES = 64 << 10
REPLICAS = 3
COMPARED_NODES = 6
COMPARED_KEYS = 500


def equal_zones(nodes: int) -> int:
    """Returns the fewest zones of equal size that give each replica its own zone."""
    return next(zones for zones in range(REPLICAS, nodes + 1) if nodes % zones == 0)


class Cluster:
    """Equal nodes on loopback, which run until `processes` is closed."""

    def __init__(self, processes: contenders.Processes, binary: Path, nodes: int, zones: int, first_port: int) -> None:
        self.ports = [first_port + 10 * node for node in range(nodes)]
        secret, token = secrets.token_hex(32), secrets.token_hex(32)
        for node, port in enumerate(self.ports):
            config = processes.folder / f"{port}.toml"
            config.write_text(f"""
                node.name = "n{node}"
                node.zone = "zone-{node % zones}"
                node.capacity = "10GiB"
                node.data_dir = "{processes.made(str(port))}"
                cluster.secret = "{secret}"
                cluster.peers = {json.dumps([f"127.0.0.1:{other + 2}" for other in self.ports if other != port])}
                s3.listen = "127.0.0.1:{port}"
                admin.listen = "127.0.0.1:{port + 1}"
                admin.token = "{token}"
                peer.listen = "127.0.0.1:{port + 2}"
                peer.advertise = "127.0.0.1:{port + 2}"
                s3.tls_listen = "127.0.0.1:{port + 3}"
                kv.listen = "127.0.0.1:{port + 4}"
                kv.tls_listen = "127.0.0.1:{port + 5}"
            """)
            processes.start(
                binary, "server", "--config", config,
                QUORATE_ROOT_ACCESS_KEY_ID=contenders.KEY_ID, QUORATE_ROOT_SECRET_ACCESS_KEY=contenders.SECRET,
            )
        self.pids = processes.pids[-nodes:]
        self.wait_for("live")
        admin = {"QUORATE_ADMIN_URL": f"http://127.0.0.1:{first_port + 1}", "QUORATE_ADMIN_TOKEN": token}
        contenders.output(binary, "cluster", "init", "--expect", str(nodes), env=admin)
        self.wait_for("ready")
        self.wait_for("cluster")

    def wait_for(self, check: str) -> None:
        urls = [f"http://127.0.0.1:{port + 1}/health/{check}" for port in self.ports]
        contenders.until(f"/health/{check} fails", lambda: all(contenders.status_of(url) == 200 for url in urls))

    def bench(self, client: Path, arguments: str) -> Any:
        """Runs `quorate bench` against all nodes and returns its JSON report."""
        endpoints = [f"--endpoint=http://127.0.0.1:{port}" for port in self.ports]
        report = json.loads(contenders.output(
            client, "bench", *arguments.split(), *endpoints, "--bucket=placement", f"--size={OBJECT_BYTES}B",
            "--output=json", "--pid", *map(str, self.pids),
            env={"AWS_ACCESS_KEY_ID": contenders.KEY_ID, "AWS_SECRET_ACCESS_KEY": contenders.SECRET},
        ))
        if report["errors"]:
            raise SystemExit(f"quorate bench {arguments} failed: {report['errors']}")
        return report

    def stored_bytes(self) -> list[int]:
        """Returns the live bytes in each node's segments."""
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        stored = []
        for port in self.ports:
            with opener.open(f"http://127.0.0.1:{port + 1}/metrics", timeout=30) as response:
                found = re.search(r'quorate_disk_bytes\{kind="segments_live"\} (\d+)', response.read().decode())
            stored.append(int(found[1]) if found else 0)
        return stored


def measure_balance(binary: Path, nodes: int, zones: int, replicas_per_node: int) -> str:
    """Fills a new cluster and returns its row of the result table."""
    objects = math.ceil(replicas_per_node * nodes / REPLICAS)
    with contenders.Processes() as processes:
        cluster = Cluster(processes, binary, nodes, zones, 9000)
        cluster.bench(binary, f"create --keys {objects} --duration 30m")
        expected = objects * REPLICAS * OBJECT_BYTES
        contenders.until("some replicas are missing", lambda: sum(cluster.stored_bytes()) >= expected)
        stored = cluster.stored_bytes()
    mean = statistics.mean(stored)
    # Even under perfect placement, the number of replicas on a node is binomially distributed.
    noise = math.sqrt((1 - REPLICAS / nodes) / replicas_per_node)
    return f"| {nodes} | {zones} | {objects:,} | {max(stored) / mean:.2f} | {min(stored) / mean:.2f} | {noise:.3f} |"


def compare_cpu(binary: Path, baseline: Path, rounds: int) -> None:
    """Prints the CPU time of all nodes per request, for both binaries."""
    zones = equal_zones(COMPARED_NODES)
    with contenders.Processes() as processes, ThreadPoolExecutor(2) as pool:
        sides = ((baseline, 9000), (binary, 9500))
        clusters = [Cluster(processes, program, COMPARED_NODES, zones, port) for program, port in sides]

        def cpu_ms(arguments: str) -> list[float]:
            reports = pool.map(lambda cluster: cluster.bench(binary, arguments), clusters)
            return [report["servers"]["cpu_us_per_operation"] / 1000 for report in reports]

        cpu_ms(f"get --keys {COMPARED_KEYS} --duration 1s")
        print("| Request | Baseline (ms) | Binary (ms) | Median ratio | Range of ratios |\n|---|--:|--:|--:|--:|")
        # GETs run first, so that they are not charged for the background work that follows PUTs.
        for name, load in (("GET", f"get --keys {COMPARED_KEYS} --skip-fill"), ("PUT", "put --prefix round-{}/")):
            costs = [cpu_ms(f"{load.format(number)} --duration 3s") for number in range(rounds)]
            old, new = (statistics.median(side) for side in zip(*costs, strict=True))
            ratios = [after / before for before, after in costs]
            spread = f"{min(ratios):.2f} to {max(ratios):.2f}"
            print(f"| {name} | {old:.2f} | {new:.2f} | {statistics.median(ratios):.2f} | {spread} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", type=Path, default=Path(contenders.BUILT), help="the quorate binary to measure")
    parser.add_argument("--nodes", type=int, nargs="+", default=[6, 12, 14], help="the cluster sizes")
    parser.add_argument("--zones", type=int, help="the number of zones (default: the fewest of equal size)")
    parser.add_argument("--replicas-per-node", type=int, default=1000, help="the mean number of bodies on a node")
    parser.add_argument("--baseline", type=Path, help="compare the CPU time per request with this binary")
    parser.add_argument("--rounds", type=int, default=5, help="the number of comparisons for each request type")
    options = parser.parse_args()
    if min(options.nodes) < REPLICAS:
        parser.error(f"--nodes must be at least {REPLICAS}")
    if min(options.replicas_per_node, options.rounds, 1 if options.zones is None else options.zones) < 1:
        parser.error("--zones, --replicas-per-node and --rounds must be at least 1")
    contenders.enter_own_network(65536)
    binary = options.binary.resolve()
    if options.baseline:
        compare_cpu(binary, options.baseline.resolve(), options.rounds)
        return
    print("| Nodes | Zones | Objects | Fullest / mean | Emptiest / mean | Sampling error |\n|--:|--:|--:|--:|--:|--:|")
    for nodes in options.nodes:
        zones = options.zones or equal_zones(nodes)
        print(measure_balance(binary, nodes, zones, options.replicas_per_node), flush=True)


if __name__ == "__main__":
    main()
