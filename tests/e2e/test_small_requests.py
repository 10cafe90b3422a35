"""Batches and Paxos offers take effect on real nodes."""

import re
import urllib.request


from cluster import Cluster, Node, until
from refusals import refused

OFFERS = "quorate_strong_offers_total"


def hits(node: Node) -> int:
    """Returns the number of offers that decided their write."""
    with urllib.request.urlopen(f"{node.admin_url}/metrics", timeout=5) as response:
        return sum(map(int, re.findall(OFFERS + r'\{outcome="hit"\} (\d+)', response.read().decode())))


def swap_through(nodes: list[Node], bucket: str) -> None:
    """Replaces an object conditionally through each node, and checks that a stale condition fails there."""
    clients, target = [node.s3() for node in nodes], {"Bucket": bucket, "Key": "swapped"}
    etag = clients[0].put_object(**target, Body=b"first")["ETag"]
    for number, s3 in enumerate(clients):
        body = str(number).encode()
        stale, etag = etag, s3.put_object(**target, Body=body, IfMatch=etag)["ETag"]
        with refused("PreconditionFailed", status=412):
            s3.put_object(**target, Body=b"stale", IfMatch=stale)
        assert {reader.get_object(**target)["Body"].read() for reader in clients} == {body}


def swap_until_offered(cluster: Cluster, bucket: str) -> None:
    """Repeats the swaps, because a node suspends its offers while its disk is slow."""
    before = {node: hits(node) for node in cluster.nodes}

    def have_all_offered() -> bool:
        swap_through(cluster.nodes, bucket)
        return all(hits(node) > count for node, count in before.items())

    until(have_all_offered, 60, cluster.tails)


def test_conditional_writes_use_offers(cluster: Cluster, bucket: str) -> None:
    swap_until_offered(cluster, bucket)


def test_concurrent_requests_share_batches(cluster: Cluster, bucket: str) -> None:
    node = cluster.nodes[0]
    s3 = node.s3()

    def saved_sends() -> float:
        # Batches are read last, so concurrent traffic can only lower the result.
        return node.metric("quorate_peer_batched_messages_total") - node.metric("quorate_peer_batches_total")

    # The node deletes the keys of one request concurrently.
    keys = [{"Key": str(number)} for number in range(100)]
    for key in keys:
        s3.put_object(Bucket=bucket, Body=b"", **key)
    before = saved_sends()

    assert len(s3.delete_objects(Bucket=bucket, Delete={"Objects": keys})["Deleted"]) == len(keys)

    assert saved_sends() - before >= len(keys) / 4
