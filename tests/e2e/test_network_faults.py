"""TCP blackholes and late DNS between running nodes, in namespaces that each test creates."""

import concurrent.futures
import contextlib
import os
import secrets
import subprocess
import time

import pytest
from botocore.exceptions import BotoCoreError, ClientError

from cluster import BINARY, Cluster, until
from containers import own_network
from content import MIB, data

pytestmark = [pytest.mark.skipif(os.geteuid() != 0, reason="needs root"), pytest.mark.needs("iproute2")]

PIPED = "quorate_peer_tcp_bytes_total"
SIZE = 4 * MIB


def run(command):
    subprocess.run(command.split(), check=True)


@pytest.fixture
def isolated():
    """Three nodes, not started yet, in a network namespace of their own."""
    with own_network(), contextlib.closing(Cluster(3)) as cluster:
        yield cluster


def drop_in_transit(ports, field):
    """Discards TCP packets after the sender's kernel has sent them, as a firewall between the hosts does."""
    for command in ("link add sink type veth peer name drain", "link set sink up", "link set drain up"):
        run(f"ip {command}")
    run("tc qdisc add dev lo ingress")
    for port in ports:
        match = f"match ip protocol 6 0xff match ip {field} {port} 0xffff"
        run(f"tc filter add dev lo ingress protocol ip u32 {match} action mirred egress redirect dev sink")
    return "tc qdisc del dev lo ingress"


def drop_at_sender(ports):
    """Makes the sender's kernel fail to send, as a local firewall rule does."""
    run("ip rule add pref 100 lookup local")
    run("ip rule del pref 0")
    for port in ports:
        run(f"ip rule add pref 10 ipproto tcp dport {port} blackhole")
    return "ip rule add pref 1 lookup local"


BLACKHOLES = {
    "data": lambda ports: drop_in_transit(ports, "dport"),
    "acknowledgements": lambda ports: drop_in_transit(ports, "sport"),
    "sender": drop_at_sender,
}


@pytest.mark.parametrize(
    "fault", ["data", *(pytest.param(name, marks=pytest.mark.lengthy) for name in ("acknowledgements", "sender"))]
)
def test_large_puts_resume_over_quic_when_tcp_is_blackholed(isolated, fault):
    first, second, third = isolated.start().nodes
    s3, keys = first.s3(), []
    s3.create_bucket(Bucket="films")

    def put(key):
        s3.put_object(Bucket="films", Key=key, Body=data(key, SIZE))

    def put_round(during=lambda: None):
        """Uploads three objects at once. The client does not retry."""
        new = [secrets.token_hex(4) for _ in range(3)]
        with concurrent.futures.ThreadPoolExecutor(3) as pool:
            uploads = [pool.submit(put, key) for key in new]
            result = during()
            for upload in uploads:
                upload.result()
        keys.extend(new)
        return result

    def put_until_tcp_carries_them():
        before = [node.metric(PIPED) for node in (second, third)]

        def is_used():
            # Until the connections for bulk exist, an overloaded machine can miss their dial timeout.
            with contextlib.suppress(ClientError, BotoCoreError):
                put_round()
            return all(node.metric(PIPED) > start + SIZE for node, start in zip((second, third), before, strict=True))

        until(is_used, 90, isolated.tails)

    put_until_tcp_carries_them()

    def cut_midway():
        until(lambda: first.metric(PIPED) > sent, 30, first.tail)
        return BLACKHOLES[fault]([node.peer_port for node in isolated.nodes])

    sent = first.metric(PIPED)
    heal = put_round(during=cut_midway)
    put_round()

    assert first.metric("quorate_peer_tcp_fallbacks_total") > 0
    run(heal)
    put_until_tcp_carries_them()
    first.kill()
    for key in keys:
        assert third.s3().get_object(Bucket="films", Key=key)["Body"].read() == data(key, SIZE)


class Dns:
    """A hosts file that only the nodes of one cluster see, each in a mount namespace of its own."""

    def __init__(self, cluster):
        self.cluster, self.hosts = cluster, cluster.folder / "hosts"
        switch, self.launcher = cluster.folder / "nsswitch.conf", cluster.folder / "launcher"
        switch.write_text("hosts: files\n")
        mounts = f"mount --bind {self.hosts} /etc/hosts && mount --bind {switch} /etc/nsswitch.conf"
        self.launcher.write_text(f"#!/bin/sh\nexec unshare -m sh -c '{mounts} && exec \"$@\"' sh {BINARY} \"$@\"\n")
        self.launcher.chmod(0o755)

    def move_nodes(self, subnet):
        """Gives every node a new address from its next start on."""
        peers = ",".join(f"n{node.number}.test:{node.peer_port}" for node in self.cluster.nodes)
        for node in self.cluster.nodes:
            address = f"127.0.{subnet}.{node.number}:{node.peer_port}"
            node.binary = str(self.launcher)
            node.variables = {
                "QUORATE_PEER__LISTEN": address,
                "QUORATE_PEER__ADVERTISE": address,
                "QUORATE_CLUSTER__PEERS": peers,
            }

    def publish(self, subnet):
        """Points the names at `subnet`, or removes them."""
        nodes = self.cluster.nodes if subnet else []
        self.hosts.write_text("".join(f"127.0.{subnet}.{node.number} n{node.number}.test\n" for node in nodes))


@pytest.mark.lengthy
def test_nodes_with_new_addresses_are_unready_until_dns_catches_up_and_then_serve(isolated):
    dns = Dns(isolated)
    dns.move_nodes(1)
    dns.publish(1)
    first, second, third = nodes = isolated.start().nodes
    first.s3().create_bucket(Bucket="kept")
    first.s3().put_object(Bucket="kept", Key="k", Body=b"value")

    isolated.kill_all()
    dns.move_nodes(2)
    for node in nodes:
        node.start()
    # The records are stale at first and then missing, for longer than the 5 s that a node waits for its vote.
    for records in (1, None):
        dns.publish(records)
        end = time.monotonic() + 3
        while time.monotonic() < end:
            assert not any(node.healthy("ready") for node in nodes)
            time.sleep(0.1)
    assert "found only 1 of 3 members" in first.cli("health", check=False).stderr
    dns.publish(2)

    for node in nodes:
        # Gossip's own lookup would take 60 s.
        node.wait("ready", patience=30)
        assert node.s3().get_object(Bucket="kept", Key="k")["Body"].read() == b"value"

    third.kill()
    until(lambda: "NODE_DOWN" in first.cli("status", check=False).stdout, 30, first.tail)
    lookups = first.metric("quorate_peer_lookups_total")
    until(lambda: first.metric("quorate_peer_lookups_total") > lookups, 30, first.tail)
    assert first.healthy("ready") and second.healthy("ready"), "the survivors of one failure stay ready"

    second.kill()
    until(lambda: not first.healthy("ready"), 30, first.tail)
    second.start(wait="ready")
    first.wait("ready")
