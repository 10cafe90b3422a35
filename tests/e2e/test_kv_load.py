"""The key-value API with 10,000 waiting readers, and with 32 writers of one key."""

import collections
import concurrent.futures
import contextlib
import resource
import socket

import pytest

from cluster import until
from kv import Kv
from test_kv_features import create_bucket, total, update

pytestmark = pytest.mark.alone

WAITERS = 10_000
# The memory of a waiting reader, including its connection.
BYTES_PER_WAITER_MAX = 64 << 10


def start_waiter(node, path):
    connection = socket.create_connection(("127.0.0.1", node.kv_port), timeout=120)
    token = ":".join(node.cluster.key)
    connection.sendall(f"GET {path} HTTP/1.1\r\nhost: kv\r\nauthorization: Bearer {token}\r\n\r\n".encode())
    return connection


@pytest.mark.parametrize("keys", [1, WAITERS], ids=["one-key", "distinct-keys"])
def test_waiting_readers_cost_bounded_memory_and_no_request_slot(new_cluster, keys):
    _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    cluster = new_cluster(3)
    bucket, api = create_bucket(cluster, "strong"), Kv(cluster.nodes[0])
    idle = sum(node.rss_bytes() for node in cluster.nodes)
    with contextlib.ExitStack() as stack:
        waiters = []
        for number in range(WAITERS):
            waiter = start_waiter(cluster.nodes[number % 3], f"/kv/v1/{bucket}/k{number % keys}?wait=300")
            waiters.append(stack.enter_context(waiter))
            if number % 500 == 499:
                until(lambda: total(cluster, "quorate_kv_waiters") == len(waiters), 60, lambda: "waiters are missing")
        waiting = sum(node.rss_bytes() for node in cluster.nodes)
        reads = total(cluster, "quorate_kv_wait_reads_total")

        # A value of 64 KiB for each of 10,000 readers would need 625 MiB if they did not share it.
        assert api.put(bucket, "k0", bytes(64 << 10)).status == 204
        woken = waiters[::keys]
        assert {waiter.recv(12) for waiter in woken} == {b"HTTP/1.1 200"}

        answering = sum(node.rss_bytes() for node in cluster.nodes)
        print(f"bytes per waiter: {(waiting - idle) // WAITERS} waiting, {(answering - idle) // WAITERS} answering")
        assert max(waiting, answering) - idle < WAITERS * BYTES_PER_WAITER_MAX
        assert keys > 1 or total(cluster, "quorate_kv_wait_reads_total") - reads < 100
    until(lambda: total(cluster, "quorate_kv_waiters") == 0, 60, lambda: "disconnected readers still wait")


@pytest.mark.parametrize("mode", ["strong", "siblings"])
def test_32_clients_write_one_key_through_three_nodes_without_a_server_error(cluster, mode):
    bucket = create_bucket(cluster, mode)

    def work(number):
        api, statuses = Kv(cluster.nodes[number % 3]), []
        for _ in range(10):
            statuses.append(update(api, bucket, "counter", increment=1).status)
            read = api.get(bucket, "k")
            statuses += [read.status, api.put(bucket, "k", b"%d" % (number % 8), read.context).status]
            statuses.append(api.put(bucket, "k", b"blind").status)
        return statuses

    with concurrent.futures.ThreadPoolExecutor(32) as pool:
        statuses = collections.Counter(status for some in pool.map(work, range(32)) for status in some)

    assert set(statuses) <= {200, 204, 300, 404, 412}, statuses
    assert Kv(cluster.nodes[0]).get(bucket, "counter").json()["value"] == 320
