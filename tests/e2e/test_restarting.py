"""The procedures of docs/operations/restarting.md: the check before a stop, the drain, and a rolling restart."""
# ruff: noqa: F811 - the imported fixture is also an argument

import concurrent.futures
import contextlib
import http.client
import json
import pathlib
import threading
from collections.abc import Callable
from typing import Any

import pytest

from cluster import Cluster, Node
from content import KIB, MIB, data
from membership import (
    fill,
    read_all,
    small_cluster,  # noqa: F401 - small_cluster is a fixture
    wait_for,
    wait_until_down,
    wait_until_healthy,
)
from proxies import Proxy

MAY_STOP = "/minio/health/cluster?maintenance=true"


def probe(node: Node, path: str) -> http.client.HTTPResponse:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", node.s3_port, timeout=30)) as connection:
        connection.request("HEAD", path)
        return connection.getresponse()


def obstacles(via: Node, *arguments: str) -> dict[str, Any]:
    run = via.cli("node", "ok-to-stop", *arguments, "-o", "json")
    found = {obstacle["code"]: obstacle for obstacle in json.loads(run.stdout)["obstacles"]}
    assert run.returncode == (3 if found else 0)
    return found


def set_drain_time(monkeypatch: pytest.MonkeyPatch, time: str) -> None:
    start = Node.start

    def start_with_drain(node: Node, **options: Any) -> None:
        node.variables["QUORATE_NODE__DRAIN_TIME"] = time
        start(node, **options)

    monkeypatch.setattr(Node, "start", start_with_drain)


def test_a_node_with_a_peer_drains_by_default(small_cluster: Callable[..., Cluster]) -> None:
    first, second = small_cluster(2).nodes

    second.process.terminate()

    wait_for(first, lambda: probe(second, "/health/ready").status == 503)
    assert probe(second, "/health/live").status == 200 and second.metric("quorate_draining") == 1
    assert second.stop() == 0


def test_a_second_node_of_three_may_not_stop(
    small_cluster: Callable[..., Cluster], monkeypatch: pytest.MonkeyPatch
) -> None:
    set_drain_time(monkeypatch, "1h")
    first, second, third = small_cluster(3).nodes
    bodies = fill(first, "data", count=4)
    wait_for(first, lambda: probe(first, MAY_STOP).status == 200)
    assert obstacles(first, "n1", "n2", "--wait")["NO_METADATA_QUORUM"]["is_permanent"]
    for unknown in (["n9"], ["--zone", "n9"], ["n1", "--ignore-bucket", "n9"]):
        run = first.cli("node", "ok-to-stop", *unknown, check=False)
        assert run.returncode == 1 and "n9" in run.stderr

    first.cli("node", "maintenance", "--zone", "zone-3", "--for", "1h")
    assert "n3" in obstacles(first, "--self", "--wait", "--timeout", "0s")["BUCKETS_UNAVAILABLE"]["next"]
    assert not obstacles(first, "--zone", "zone-3", "--wait")
    first.cli("node", "maintenance", "--zone", "zone-3", "--end")

    first.cli("bucket", "create", "every", "--level", "all")
    assert obstacles(first, "n3", "--wait")["BUCKETS_UNAVAILABLE"]["buckets"] == ["every"]
    assert not obstacles(first, "n2", "--wait", "--ignore-bucket", "every")
    first.cli("bucket", "delete", "every")

    # A draining node still serves, but already counts as down.
    third.process.terminate()
    wait_for(first, lambda: probe(third, "/health/ready").status == 503)
    assert probe(third, "/health/live").getheader("connection") == "close"
    assert read_all(third, "data", bodies) == {200} and third.metric("quorate_draining") == 1
    wait_for(first, lambda: "BUCKETS_UNAVAILABLE" in obstacles(first, "n2"))
    assert third.stop() == 0

    wait_until_down(second, third)
    assert probe(second, MAY_STOP).status == 412
    assert probe(second, "/minio/health/cluster").status == 200
    status = second.cli("status").stdout
    assert status.index("\n  NODE_DOWN: ") < status.index("\n    - UNDER_REPLICATED: "), status
    assert status.count("quorate node rebuild") == 1, status

    run = third.cli("node", "ok-to-stop", "n2", "--wait", "--timeout", "2s", check=False)
    assert run.returncode == 1 and "Waiting: cannot reach" in run.stderr


@pytest.mark.lengthy
@pytest.mark.needs("proxies")
@pytest.mark.usefixtures("loopback_names")
def test_six_nodes_restart_zone_by_zone_behind_haproxy_without_a_failed_request(
    small_cluster: Callable[..., Cluster], tmp_path: pathlib.Path
) -> None:
    zones = dict(enumerate("aabbcc", 1))
    cluster = small_cluster(6, zones, more_config='[classes.STANDARD]\ncode = "4+2"\n')
    first = cluster.nodes[0]
    fill(first, "data", count=0)
    first.s3().put_object(Bucket="data", Key="coded", Body=data(0, 2 * MIB))
    wait_until_healthy(first)
    proxy, done = Proxy("haproxy", cluster, tmp_path), threading.Event()

    def load(size: int) -> int:
        """Writes objects and reads earlier ones, with a client that never retries."""
        client, count = proxy.client(cluster), 0
        while not done.wait(0.02 + size / (8 * MIB)):
            client.put_object(Bucket="data", Key=f"{size}-{count}", Body=data(count, size))
            body = client.get_object(Bucket="data", Key=f"{size}-{count // 2}")["Body"].read()
            assert body == data(count // 2, size)
            count += 1
        return count

    with contextlib.ExitStack() as stack:
        stack.callback(proxy.end)
        proxy.wait(cluster)
        pool = stack.enter_context(concurrent.futures.ThreadPoolExecutor(6))
        stack.callback(done.set)
        clients = [pool.submit(load, size) for size in (100, 20 * KIB, 300 * KIB, 2 * MIB)]
        for zone in "abc":
            nodes = [node for node in cluster.nodes if zones[node.number] == zone]
            assert not obstacles(nodes[0], "--zone", zone, "--wait", "--timeout", "80s")
            assert list(pool.map(Node.drain, nodes)) == [0, 0]
            for node in nodes:
                node.start(wait=None)
        assert not obstacles(first, "--zone", "a", "--wait", "--timeout", "80s")

    counts = [client.result() for client in clients]
    print(f"objects written by each client: {counts}")
    assert all(counts) and all(f"quorate/n{number} is DOWN" in proxy.log.read_text() for number in zones)
