"""How much memory a node takes: little at rest, and no more for a big object."""

import os
import time

import boto3.s3.transfer
import pytest

from content import GIB, MIB, Stream
from watch import BUSY_MAX, IDLE_MAX, Watch


def test_a_node_at_rest_takes_little_memory(new_cluster):
    cluster = new_cluster(3)
    time.sleep(3)

    taken = [node.rss_bytes() for node in cluster.nodes]

    print("at rest:", ", ".join(f"{one / MIB:.0f} MiB" for one in taken))
    assert max(taken) < IDLE_MAX, [one // MIB for one in taken]


@pytest.mark.heavy
def test_an_object_of_five_gibibytes_takes_no_more_memory_than_a_small_one(new_cluster):
    cluster, size = new_cluster(3), 5 * GIB
    cluster.nodes[0].s3().create_bucket(Bucket="big")
    transfer = boto3.s3.transfer.TransferConfig(multipart_chunksize=64 * MIB, max_concurrency=4)

    with Watch(cluster.nodes) as watch:
        began = time.monotonic()
        cluster.nodes[0].s3().upload_fileobj(Stream("big", size), "big", "k", Config=transfer)
        up = time.monotonic() - began
        answer = cluster.nodes[1].s3().get_object(Bucket="big", Key="k")
        same = Stream("big", size).equals(answer["Body"])
        down = time.monotonic() - began - up

    print(f"5 GiB: up {up:.1f} s, down {down:.1f} s, most resident: {watch}")
    assert same
    assert max(watch.most) < BUSY_MAX, str(watch)


def test_clients_that_read_nothing_hold_little_memory_and_get_all_when_they_go_on(new_cluster):
    cluster = new_cluster(3, more_config='[limits]\nbody_bytes = "32MiB"\n')
    node, body = cluster.nodes[0], os.urandom(24 * MIB)
    s3 = node.s3(max_pool_connections=200)
    s3.create_bucket(Bucket="films")
    s3.put_object(Bucket="films", Key="k", Body=body)
    before = node.rss_bytes()

    paused = [s3.get_object(Bucket="films", Key="k")["Body"] for _ in range(200)]
    time.sleep(2)

    assert node.metric("quorate_read_ahead_bytes") <= 8 * MIB
    assert node.rss_bytes() - before < 200 * MIB // 2, "a chunk or two for each, not a dozen"
    assert s3.get_object(Bucket="films", Key="k")["Body"].read() == body
    assert paused[0].read() == paused[-1].read() == body
