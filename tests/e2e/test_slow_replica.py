"""One node behind a slow link, in a network namespace that the test creates."""

import contextlib
import os
import subprocess

import pytest

from cluster import Cluster, Node, until
from containers import own_network
from content import MIB, data

pytestmark = [pytest.mark.skipif(os.geteuid() != 0, reason="needs root"), pytest.mark.needs("iproute2")]


def run(command: str) -> None:
    subprocess.run(command.split(), check=True)


def throttle(rates: dict[Node, str]) -> None:
    """Limits the peer traffic that each of these nodes receives."""
    run("ip link set lo mtu 1500")
    run("tc qdisc add dev lo root handle 1: htb")
    for node, rate in rates.items():
        flow = f"1:{node.number}"
        run(f"tc class add dev lo parent 1: classid {flow} htb rate 10gbit quantum 1500")
        run(f"tc qdisc add dev lo parent {flow} tbf rate {rate} burst 32k latency 100ms")
        run(f"tc filter add dev lo parent 1: protocol ip u32 match ip dport {node.peer_port} 0xffff flowid {flow}")


@pytest.mark.lengthy
def test_put_leaves_a_slow_replica_behind_and_repair_follows():
    with own_network(), contextlib.closing(Cluster(3)) as cluster:
        first, _, third = cluster.start().nodes
        s3, body = first.s3(), data("film", 32 * MIB)
        s3.create_bucket(Bucket="films")
        throttle({third: "5mbit"})

        s3.put_object(Bucket="films", Key="film", Body=body)

        assert first.metric("quorate_slow_replica_writes_total") == 1
        run("tc qdisc del dev lo root")
        until(lambda: third.metric("quorate_extents_registered_total") == 1, 90, cluster.tails)
        assert third.s3().get_object(Bucket="films", Key="film")["Body"].read() == body
