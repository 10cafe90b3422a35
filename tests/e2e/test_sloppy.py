"""Sloppy quorums beside a frozen node and on the last node, and last-write-wins in the key-value API."""

import base64
import json
import signal
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from botocore.exceptions import ClientError

from cluster import Cluster, Node
from kv import Answer, Kv
from membership import kill_and_wait
from test_kv_features import create_bucket

NewCluster = Callable[..., Cluster]
PARTIAL = ("x-quorate-partial", "allow")
LEVELS = ("eventual", "quorum", "strong")
KEYS = [f"key-{number:02}" for number in range(24)]


def create_buckets(cluster: Cluster) -> None:
    for level in LEVELS:
        cluster.nodes[0].cli("bucket", "create", level, "--level", level, "--kv", "siblings", "--owner", cluster.key[0])
        assert Kv(cluster.nodes[0]).put(level, "~first", b"").status == 204


def increment(node: Node, bucket: str, key: str) -> Answer:
    return Kv(node).ask("POST", bucket, key, b'{"increment": 1}')


def non_replica(cluster: Cluster, bucket: str, key: str) -> Node:
    """Returns the only node that is not a replica of the key's index shard."""
    location = json.loads(cluster.nodes[0].cli("locate", bucket, key, "-o", "json").stdout)
    replicas = {it["name"] for it in location["replicas"] if it["role"] == "owner"}
    (node,) = (node for node in cluster.nodes if f"n{node.number}" not in replicas)
    return node


def allowing_partial_listings(node: Node) -> Any:
    client = node.s3()
    client.meta.events.register("before-sign.s3.*", lambda request, **_: request.headers.add_header(*PARTIAL))
    return client


def test_no_write_fails_or_repeats_beside_a_node_that_has_just_frozen(new_cluster: NewCluster) -> None:
    cluster = new_cluster(4)
    create_buckets(cluster)
    gateway, victim, *_ = cluster.nodes
    client = gateway.s3()

    def write(key: str) -> None:
        for level in LEVELS:
            client.put_object(Bucket=level, Key=key, Body=key.encode())
            answer = increment(gateway, level, key)
            assert answer.status == 200, answer

    with ThreadPoolExecutor(len(KEYS)) as pool:
        list(pool.map(write, KEYS))
        victim.process.send_signal(signal.SIGSTOP)
        try:
            list(pool.map(write, KEYS))
        finally:
            victim.process.send_signal(signal.SIGCONT)

    cluster.wait_until_connected()
    gateway.cli("repair", "start", "--wait")
    counts = {Kv(gateway).get(level, key, level="all").json()["value"] for level in LEVELS for key in KEYS}
    assert counts == {2}


def inflict_each_fault(victim: Node) -> None:
    """Freezes, slows and kills a node. Each fault outlasts the failure detector and the timeout of a request."""
    for pause, count in ((7, 1), (0.18, 30)):
        for _ in range(count):
            victim.process.send_signal(signal.SIGSTOP)
            time.sleep(pause)
            victim.process.send_signal(signal.SIGCONT)
            time.sleep(0.02)
        time.sleep(3)
    victim.kill()
    time.sleep(6)
    victim.start("ready")
    time.sleep(3)


def use_every_api(node: Node, client: Any, level: str, name: str) -> None:
    kv, upload = Kv(node), {"Bucket": level, "Key": name}
    client.put_object(Bucket=level, Key="shared", Body=name.encode() * 3000)
    client.get_object(Bucket=level, Key="shared")["Body"].read()
    upload["UploadId"] = client.create_multipart_upload(**upload)["UploadId"]
    etag = client.upload_part(**upload, PartNumber=1, Body=name.encode() * 3000)["ETag"]
    client.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})
    client.list_objects_v2(Bucket=level, Prefix=name)
    client.delete_object(Bucket=level, Key=name)
    client.put_bucket_tagging(Bucket=level, Tagging={"TagSet": [{"Key": "user", "Value": name}]})
    answers = [kv.put(level, "value", b"1", resolve="lww"), kv.get(level, "value", resolve="lww"), kv.scan(level)]
    assert [it for it in [*answers, increment(node, level, "counter")] if it.status >= 300] == []


@pytest.mark.lengthy
def test_no_request_fails_while_any_one_node_is_frozen_slow_or_dead(new_cluster: NewCluster) -> None:
    cluster = new_cluster(4)
    create_buckets(cluster)
    rounds = dict.fromkeys(LEVELS, 0)

    def repeat(node: Node, client: Any, level: str, is_over: threading.Event) -> int:
        count = 0
        while not is_over.wait(0.05):
            use_every_api(node, client, level, f"{node.number}-{count}")
            count += 1
        return count

    for victim in cluster.nodes:
        is_over = threading.Event()
        users = [(node, node.s3(), level) for node in cluster.nodes if node is not victim for level in LEVELS]
        with ThreadPoolExecutor(len(users)) as pool:
            running = [(level, pool.submit(repeat, node, client, level, is_over)) for node, client, level in users]
            try:
                inflict_each_fault(victim)
            finally:
                is_over.set()
        for level, count in running:
            rounds[level] += count.result()
        cluster.wait_until_connected()

    cluster.nodes[0].cli("repair", "start", "--wait")
    assert min(rounds.values()) > 100
    assert {it: Kv(cluster.nodes[0]).get(it, "counter", level="all").json()["value"] for it in LEVELS} == rounds


def test_the_last_node_completes_uploads_and_lists_on_request(new_cluster: NewCluster) -> None:
    cluster = new_cluster(4)
    create_buckets(cluster)
    # A node that happens to be a replica of every index shard can list the whole bucket on its own.
    last = non_replica(cluster, "eventual", KEYS[0])
    others = [node for node in cluster.nodes if node is not last]
    client, partial = last.s3(), allowing_partial_listings(last)
    assert "x-quorate-partial" not in partial.list_objects_v2(Bucket="eventual")["ResponseMetadata"]["HTTPHeaders"]
    with pytest.raises(ClientError, match="InvalidArgument"):
        partial.list_objects_v2(Bucket="strong")
    kill_and_wait(*others)

    def upload(key: str) -> None:
        name = {"Bucket": "eventual", "Key": key}
        name["UploadId"] = client.create_multipart_upload(**name)["UploadId"]
        etag = client.upload_part(**name, PartNumber=1, Body=key.encode() * 9000)["ETag"]
        client.complete_multipart_upload(**name, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})
        assert client.get_object(Bucket="eventual", Key=key)["Body"].read() == key.encode() * 9000
        assert increment(last, "eventual", key).status == 200

    with ThreadPoolExecutor(len(KEYS)) as pool:
        list(pool.map(upload, KEYS))

    with pytest.raises(ClientError, match="ServiceUnavailable"):
        client.list_objects_v2(Bucket="eventual")
    page = partial.list_objects_v2(Bucket="eventual")
    assert [it["Key"] for it in page["Contents"]] == KEYS
    assert page["ResponseMetadata"]["HTTPHeaders"]["x-quorate-partial"] == "true"
    scan = Kv(last).scan("eventual", prefix="key", partial="true")
    assert ([it["key"] for it in scan.json()["entries"]], scan.headers["x-quorate-partial"]) == (KEYS, "true")
    assert Kv(last).scan("eventual").status == 503


def test_last_write_wins_on_request(cluster: Cluster) -> None:
    nodes, bucket = [Kv(node) for node in cluster.nodes], create_bucket(cluster, "siblings")
    for value in (b"first", b"second"):
        nodes[0].put(bucket, "key", value)

    latest = nodes[1].get(bucket, "key", resolve="lww")

    assert (latest.status, latest.body, nodes[1].get(bucket, "key").status) == (200, b"second", 300)
    for number in range(40):
        assert nodes[number % 3].put(bucket, "key", b"%d" % number, resolve="lww", level="all").status == 204
    assert nodes[2].values(bucket, "key") == {b"39"}
    operations = [{"op": "put", "key": "key", "value": base64.b64encode(b"batch").decode()}]
    batch = json.dumps({"operations": operations}).encode()
    assert nodes[0].ask("POST", bucket, "", batch, resolve="lww").status == 200
    assert nodes[1].values(bucket, "key") == {b"batch"}
    assert nodes[0].get(bucket, "key", resolve="newest").status == 400
