"""Faulty links between real nodes, in a network namespace that each test creates."""

import contextlib
import json
import os
from collections.abc import Iterator

import pytest

from cluster import FEW_PARTITIONS, Cluster
from containers import own_network
from test_hangs import await_finding, await_health
from test_network_faults import run

pytestmark = [
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root"),
    pytest.mark.needs("iproute2"),
    pytest.mark.lengthy,
]

UDP = "match ip protocol 17 0xff match ip sport {first} 0xffff match ip dport {third} 0xffff"
# Each fault has a packet filter, a health code, and a part of the finding's summary.
FAULTS = {
    "one_way": (UDP, "LINK_BROKEN", "from n1 do not reach n3"),
    # Three bits of the ciphertext select one packet in eight.
    "lossy": (f"{UDP} match u8 0 0x07 at 48", "LINK_LOSSY", "from n1 to n3"),
    "tcp_blocked": ("match ip protocol 6 0xff match ip dport {third} 0xffff", "LINK_TCP_BLOCKED", "port of n3"),
}


@contextlib.contextmanager
def dropping(match: str) -> Iterator[None]:
    for command in ("link add sink type veth peer name drain", "link set sink up", "link set drain up"):
        run(f"ip {command}")
    run("tc qdisc add dev lo ingress")
    run(f"tc filter add dev lo ingress protocol ip u32 {match} action mirred egress redirect dev sink")
    yield
    run("tc qdisc del dev lo ingress")


@pytest.mark.parametrize("state", FAULTS)
def test_a_faulty_link_is_named_until_it_heals(state: str) -> None:
    match, code, summary = FAULTS[state]
    with own_network(), contextlib.closing(Cluster(3, partitions=FEW_PARTITIONS)) as cluster:
        first, second, third = cluster.start().nodes
        await_health(second)

        with dropping(match.format(first=first.peer_port, third=third.peer_port)):
            await_finding(second, code, summary)
            faults = json.loads(second.cli("node", "links", "-o", "json").stdout)["faults"]
            assert {it["to"] for it in faults if it["state"] == state} == {"n3"}
            assert state.upper() in second.cli("node", "links", "n3").stdout
            assert ("LINK_BROKEN" in second.cli("node", "ok-to-stop", "n2").stdout) == (state == "one_way")

        await_health(second)
        assert second.cli("node", "links").stdout.count(" ms") == 6
        assert first.metric("quorate_peer_links") == 2
        assert "'n9' is neither" in second.cli("node", "links", "n9", check=False).stderr
