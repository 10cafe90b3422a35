"""Sloppy buckets: writable while owners are away, equal again soon after they are back."""

import concurrent.futures
import functools
import json
import secrets
import shutil
import time

import botocore.exceptions
import pytest

from cluster import FEW_PARTITIONS, until
from content import KIB, data
from kv import Kv
from membership import wait_until_down
from site_pair import read

WRITES = 2_500
WRITERS = 16


def hints(node):
    """Rows that are kept for owners that were away, all nodes together."""
    report = json.loads(node.cli("hints", "-o", "json").stdout)
    return sum(kept["rows"] for kept in report["hints"])


def location(node, bucket, key):
    return json.loads(node.cli("locate", bucket, key, "-o", "json").stdout)["replicas"]


def owners_agree(node, bucket, keys):
    """Every owner of these keys holds the same write of each."""
    for key in keys:
        owners = [held for held in location(node, bucket, key) if held["role"] == "owner"]
        stamps = {(held["holding"], held["stamp"]) for held in owners}
        if len(owners) != 3 or len(stamps) != 1 or owners[0]["holding"] != "object":
            return False
    return True


def test_any_two_owners_may_die_and_nothing_acknowledged_is_lost(new_cluster):
    cluster = new_cluster(5, partitions=FEW_PARTITIONS)
    first = cluster.nodes[0]
    first.cli("bucket", "create", "sloppy", "--level", "eventual", "--owner", cluster.key[0])
    until(
        lambda: all("sloppy" in str(n.s3().list_buckets()) for n in cluster.nodes), 10, lambda: "?"
    )
    for node in cluster.nodes[1:3]:
        node.kill()
    # Gossip needs about two seconds to notice; until then a request may wait for the dead.
    living = [cluster.nodes[0], cluster.nodes[3], cluster.nodes[4]]
    for node in living:
        wait_until_down(node, *cluster.nodes[1:3])
    clients = [node.s3() for node in living]
    body = data("available", KIB)

    def put(number):
        client = clients[number % len(clients)]
        client.put_object(Bucket="sloppy", Key=f"k{number:05d}", Body=body + b"%d" % number)

    begun = time.monotonic()
    with concurrent.futures.ThreadPoolExecutor(WRITERS) as pool:
        list(pool.map(put, range(WRITES)))
    written = time.monotonic() - begun
    assert hints(first) > 0
    for number in range(0, WRITES, 97):
        # At the level eventual, a read may miss a write that is still being replicated.
        get = functools.partial(read, clients[number % 3], "sloppy", f"k{number:05d}")
        found = until(get, 60, cluster.tails)
        assert found == body + b"%d" % number

    for node in cluster.nodes[1:3]:
        node.start(wait="ready")
    cluster.wait_until_connected()
    back = time.monotonic()
    until(lambda: hints(first) == 0, 60, lambda: first.cli("hints").stdout)
    drained = time.monotonic() - back
    sample = [f"k{number:05d}" for number in range(0, WRITES, 211)]
    until(lambda: owners_agree(first, "sloppy", sample), 60, lambda: "owners differ")
    equal = time.monotonic() - back
    print(f"{WRITES} writes in {written:.1f} s; hints gone after {drained:.1f} s, equal {equal:.1f} s")
    # A listing at the level eventual reads one replica, so all keys must have converged, and not only the sample.
    pages = cluster.nodes[1].s3().get_paginator("list_objects_v2").paginate(Bucket="sloppy")
    until(lambda: sum(len(page.get("Contents", [])) for page in pages) == WRITES, 60, cluster.tails)


def test_values_of_both_sides_stand_side_by_side_when_all_are_back(new_cluster):
    cluster = new_cluster(3)
    nodes = cluster.nodes
    nodes[0].cli("bucket", "create", "sides", "--level", "eventual", "--owner", cluster.key[0])
    until(lambda: all("sides" in str(n.s3().list_buckets()) for n in nodes), 10, lambda: "?")

    # Neither side ever sees the other: first the one is down, then the other two.
    nodes[2].kill()
    assert Kv(nodes[0]).ask("PUT", "sides", "key", b"left").status == 204
    for node in nodes[:2]:
        node.kill()
    nodes[2].start(wait="live")
    until(
        lambda: Kv(nodes[2]).ask("PUT", "sides", "key", b"right").status == 204, 40, lambda: "503"
    )
    for node in nodes[:2]:
        node.start(wait="ready")
    cluster.wait_until_connected()

    def both(node):
        """What it has to say of both values; 503 while it has not heard of the other side."""
        answer = Kv(node).ask("GET", "sides", "key", level="all")
        return answer if answer.status == 300 and answer.siblings == 2 else None

    for node in (nodes[1], nodes[0]):
        until(lambda node=node: both(node), 60, lambda node=node: Kv(node).ask("GET", "sides", "key"))
    seen = both(nodes[0])
    assert Kv(nodes[0]).ask("PUT", "sides", "key", b"one", context=seen.context).status == 204
    until(
        lambda: Kv(nodes[2]).ask("GET", "sides", "key").body == b"one",
        20,
        lambda: [Kv(node).ask("GET", "sides", "key") for node in nodes],
    )


@pytest.mark.lengthy
def test_a_wiped_node_is_refilled_while_the_others_serve(new_cluster):
    # With a short repair interval, verifications would expire faster than a busy machine renews them.
    cluster = new_cluster(3)
    client = cluster.nodes[0].s3()
    client.create_bucket(Bucket="whole")
    sizes = [100, 20 * KIB, 600 * KIB, 3000 * KIB]
    bodies = {f"k{n:03d}": data(f"whole {n}", sizes[n % 4]) for n in range(48)}
    for key, body in bodies.items():
        client.put_object(Bucket="whole", Key=key, Body=body)
    wiped = cluster.nodes[2]
    wiped.kill()
    shutil.rmtree(wiped.data_dir)
    wiped.data_dir.mkdir()
    until(lambda: "DOWN" in cluster.nodes[0].cli("status", check=False).stdout, 20, lambda: "up?")
    wiped.start(wait="live", rebuild=True)
    first = cluster.nodes[0]
    until(lambda: "REBUILDING" in first.cli("status", check=False).stdout, 30, lambda: "not seen")

    def healthy():
        """The room on the disk of whoever runs this says nothing of the rebuilt node."""
        status = json.loads(first.cli("status", "-o", "json", check=False).stdout)
        return {found["code"] for found in status["health"]["findings"]} <= {"DISK_NEARFULL"}

    served = 0

    def served_and_healthy():
        nonlocal served
        key = secrets.choice(sorted(bodies))
        try:
            assert client.get_object(Bucket="whole", Key=key)["Body"].read() == bodies[key]
            served += 1
        except botocore.exceptions.ClientError as error:
            raise AssertionError(f"a read failed while a node was rebuilt: {error}") from error
        return healthy()

    until(served_and_healthy, 90, lambda: cluster.nodes[0].cli("status", check=False).stdout)
    assert served > 0
    cluster.wait_until_connected()
    # Whole again: it alone has the bytes now, and one other the rows that agree.
    cluster.nodes[1].kill()
    shutil.rmtree(cluster.nodes[1].data_dir / "segments")
    reader = wiped.s3()
    until(lambda: "DOWN" in wiped.cli("status", check=False).stdout, 20, lambda: "up?")
    for key, body in bodies.items():
        assert reader.get_object(Bucket="whole", Key=key)["Body"].read() == body, key
