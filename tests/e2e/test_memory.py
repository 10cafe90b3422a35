"""How much memory a node takes: little at rest, and no more for a big object."""

import contextlib
import os
import resource
import shutil
import socket
import time
import urllib.parse
from concurrent.futures import ThreadPoolExecutor

import boto3.s3.transfer
import pytest
from botocore.exceptions import ClientError

from cluster import BINARY
from content import GIB, MIB, Stream
from refusals import refused
from watch import BUSY_MAX, IDLE_MAX, Watch


def test_a_node_at_rest_takes_little_memory(new_cluster, tmp_path):
    # If the page cache holds the binary in huge pages, up to 8 MiB of code that never ran count as resident. That
    # depends on how the file was last read, whereas a copy that is written page by page always has small pages.
    binary = tmp_path / "quorate"
    with open(BINARY, "rb") as source, open(binary, "wb", buffering=0) as copy:
        shutil.copyfileobj(source, copy, 4096)
    binary.chmod(0o755)
    cluster = new_cluster(3, binary=str(binary))
    time.sleep(3)

    taken = [node.rss_bytes() for node in cluster.nodes]

    print("at rest:", ", ".join(f"{one / MIB:.0f} MiB" for one in taken))
    assert max(taken) < IDLE_MAX, [one // MIB for one in taken]


def test_threads_share_two_arenas_of_the_system_s_allocator(new_cluster):
    node = new_cluster(1).nodes[0]
    s3 = node.s3()
    s3.create_bucket(Bucket="busy")
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda number: s3.put_object(Bucket="busy", Key=str(number), Body=b"x"), range(64)))

    # Each arena but the first begins a span of 64 MiB, whose unused end nobody may touch.
    with open(f"/proc/{node.process.pid}/maps", encoding="utf-8") as maps:
        spans = [[int(at, 16) for at in line.split()[0].split("-")] for line in maps if line.split()[1] == "---p"]
    # The guard page of a thread's stack can end on such a boundary by chance.
    assert sum(end % (64 * MIB) == 0 and end - start > MIB for start, end in spans) <= 1


def test_small_objects_are_taken_while_larger_ones_have_all_memory_for_bodies(new_cluster):
    # Room for four bodies, of which one credential gets three.
    cluster = new_cluster(1, more_config='[limits]\nbody_bytes = "8MiB"\n')
    s3, other = cluster.nodes[0].s3(), cluster.nodes[0].s3(cluster.create_key("other"))
    s3.create_bucket(Bucket="crowd")
    other.create_bucket(Bucket="other")

    with contextlib.ExitStack() as slow:
        for client, bucket in [(s3, "crowd")] * 3 + [(other, "other")]:
            url = urllib.parse.urlsplit(client.generate_presigned_url("put_object", {"Bucket": bucket, "Key": "slow"}))
            head = f"PUT {url.path}?{url.query} HTTP/1.1\r\nHost: {url.netloc}\r\nContent-Length: {MIB}\r\n"
            peer = slow.enter_context(socket.create_connection((url.hostname, url.port), timeout=10))
            peer.sendall(f"{head}Expect: 100-continue\r\n\r\n".encode())
            assert b" 100 " in peer.recv(100)

        for client, bucket in [(s3, "crowd"), (other, "other")]:
            with refused("SlowDown", status=503):
                client.put_object(Bucket=bucket, Key="larger", Body=bytes((64 << 10) + 1))
            client.put_object(Bucket=bucket, Key="small", Body=bytes(64 << 10))

        upload = s3.create_multipart_upload(Bucket="crowd", Key="parts")["UploadId"]
        with pytest.raises(ClientError, match=r"KiB of uploads are in progress for this credential \(6144\)"):
            s3.upload_part(Bucket="crowd", Key="parts", UploadId=upload, PartNumber=1, Body=b"small")


def test_the_budget_sizes_the_keys_that_are_not_set(new_cluster):
    (node,) = new_cluster(1, more_config='[limits]\nmemory = "512MiB"\nread_cache = "1MiB"\n').nodes
    assert node.metric("quorate_memory_limit_bytes") == (512 + 128 + 64 + 1 + 128) * MIB
    assert "64 MiB" in node.cli("config", "show", "store.write_buffers").stdout
    node.stop()
    assert "limits.body_bytes = 128 MiB" in node.cli("config", "check", str(node.config)).stdout

    node.config.write_text(node.config.read_text().replace("512MiB", "512"))
    assert "limits.memory: 512 B is below" in node.cli("config", "check", str(node.config), check=False).stderr


@pytest.mark.alone
@pytest.mark.essential
def test_two_thousand_slow_uploads_succeed_in_bounded_memory(new_cluster):
    count, body = 2_000, os.urandom(70_000)
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    node = new_cluster(3, more_config='[limits]\nmemory = "3GiB"\nrequest_deadline = "120s"\n').nodes[0]
    s3 = node.s3()
    s3.create_bucket(Bucket="slow")
    before, peers = node.rss_bytes(), []

    with contextlib.ExitStack() as stack, Watch([node]) as watch:
        urls = [s3.generate_presigned_url("put_object", {"Bucket": "slow", "Key": str(it)}) for it in range(count)]
        for url in map(urllib.parse.urlsplit, urls):
            head = f"PUT {url.path}?{url.query} HTTP/1.1\r\nHost: {url.netloc}\r\nContent-Length: {len(body)}\r\n"
            peer = stack.enter_context(socket.create_connection((url.hostname, url.port), timeout=60))
            peer.sendall(f"{head}Expect: 100-continue\r\n\r\n".encode())
            peers.append(peer)
        assert sum(b" 100 " in peer.recv(100) for peer in peers) == count
        # The node holds all bodies at once, and then they all end together.
        for piece in (body[:30_000], body[30_000:-1], body[-1:]):
            for peer in peers:
                peer.sendall(piece)
        failures = [it for it in (peer.recv(2_000) for peer in peers) if not it.startswith(b"HTTP/1.1 200")]

    each = (watch.most[0] - before) // count
    print(f"most resident: {watch}, {each} bytes for each upload")
    assert not failures, f"{len(failures)} uploads failed, the first with {failures[0].decode()}"
    assert each < 3.5 * len(body)
    for number in range(0, count, 100):
        assert s3.get_object(Bucket="slow", Key=str(number))["Body"].read() == body


@pytest.mark.heavy
@pytest.mark.manual("stores three replicas of a 5 GiB object")
@pytest.mark.may_skip("set E2E_HEAVY=1 to run it")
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


@pytest.mark.parametrize("cache", ["", 'read_cache = "0B"'], ids=["cached", "uncached"])
def test_clients_that_read_nothing_hold_little_memory_and_get_all_when_they_go_on(new_cluster, cache):
    cluster = new_cluster(3, more_config=f'[limits]\nbody_bytes = "32MiB"\n{cache}\n')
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
