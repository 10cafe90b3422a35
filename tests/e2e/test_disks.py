"""Several disks in a node: one is pulled under load, replaced, retired, missed at a start."""

import contextlib
import json
import os
import shutil
import subprocess
import time
from collections.abc import Callable

import pytest
from botocore.exceptions import ClientError

from cluster import Cluster, NodeEnded, until
from content import CHUNK, EXTENT, KIB, MIB, data
from load import Load

BUCKET = "disks"


def configure(node, *disks, more=""):
    """Has a node that is stopped name these folders from its next start on."""
    node.write_config()
    said = f"[node]\ndisks = {json.dumps([str(disk) for disk in disks])}\n{more}\n"
    node.config.write_text(node.config.read_text().replace("[node]\n", said))


def restart(node, *disks, more=""):
    node.kill()
    configure(node, *disks, more=more)
    node.start("ready")


def folders(node, *names):
    made = [node.folder / name for name in names]
    for folder in made:
        folder.mkdir()
    return made


def listed(node):
    return json.loads(node.cli("disk", "list", "-o", "json").stdout)["disks"]


def disk(node, folder):
    (found,) = [one for one in listed(node) if one["folder"] == str(folder)]
    return found


def finding(via, code):
    """That finding, once `status` has it."""

    def found():
        status = json.loads(via.cli("status", "-o", "json", check=False).stdout)
        return [one for one in status["health"]["findings"] if one["code"] == code]

    return until(found, 30, lambda: via.cli("status", check=False).stdout)[0]


def fill(node, count):
    sizes = [40 * KIB, 300 * KIB, 2 * MIB]
    bodies = {f"kept-{n}": data(f"kept-{n}", sizes[n % 3]) for n in range(count)}
    client = node.s3()
    client.create_bucket(Bucket=BUCKET)
    for key, body in bodies.items():
        client.put_object(Bucket=BUCKET, Key=key, Body=body)
    return bodies


def reads(node, bodies):
    client = node.s3()
    for key, body in bodies.items():
        assert client.get_object(Bucket=BUCKET, Key=key)["Body"].read() == body, key


@contextlib.contextmanager
def pulled(folder):
    """Nothing can be written there, by root neither. Where that needs a right, the folder goes away instead."""
    immutable = ["chattr", "-R", "+i", str(folder)]
    if shutil.which("chattr") and subprocess.run(immutable, capture_output=True, check=False).returncode == 0:
        try:
            yield
        finally:
            subprocess.run(["chattr", "-R", "-i", str(folder)], check=True)
    else:
        folder.rename(folder.with_name("pulled"))
        yield


@pytest.mark.lengthy
def test_a_disk_is_pulled_under_load_and_no_request_fails(new_cluster):
    cluster = new_cluster(3)
    node, second, third = cluster.nodes
    a, b, c = folders(node, "a", "b", "c")
    restart(node, a, b, c)
    second.wait("cluster")
    cluster.wait_until_connected()
    bodies = fill(node, 30)
    assert all(disk(node, folder)["held"] > 0 for folder in (a, b, c))

    clients = [one.s3() for one in cluster.nodes]
    with Load(clients, BUCKET, threads=4) as load:
        until(lambda: load.done > 12, 20, lambda: "the load does not begin")
        with pulled(a):
            began, before = time.monotonic(), load.done
            until(lambda: disk(node, a)["extents_left"] == 0, 60, lambda: node.cli("disk", "list").stdout)
            print(f"refilled in {time.monotonic() - began:.1f} s, during {load.done - before} requests")
            told = finding(second, "DISK_FAILED")
        assert f"disk {a} of node n1" in told["summary"] and f"quorate disk replace {a}" in told["next"]
        assert node.healthy("ready") and node.metric("quorate_extents_fetched_total") > 0

        shutil.rmtree(a, ignore_errors=True)
        a.mkdir()
        node.cli("disk", "replace", str(a), "--wait")
        until(lambda: disk(node, a)["held"] > 0, 20, lambda: node.cli("disk", "list").stdout)
    assert load.failures == [] and load.wrong == []
    assert load.audit(clients[:1]) == []
    assert "DISK_" not in node.cli("status", "-o", "json").stdout

    # Until the next repair, only the other nodes have an upload that was in progress when the disk failed.
    written = [{"Key": key} for worker in load.workers for key in worker.allowed]
    assert "Errors" not in clients[0].delete_objects(Bucket=BUCKET, Delete={"Objects": written})
    # The first node alone has bytes from here on: what is read is what it fetched.
    for other in (second, third):
        other.stop()
        for segment in (other.data_dir / "segments").iterdir():
            segment.unlink()
    second.start("ready")
    node.wait("cluster")
    cluster.wait_until_connected()
    reads(node, bodies)


def test_disks_are_added_retired_moved_and_missed_on_a_node_that_has_the_only_copy(new_cluster):
    (node,) = new_cluster(1).nodes
    bodies = fill(node, 18)
    a, b, c = folders(node, "a", "b", "c")

    restart(node, a, b)
    assert disk(node, node.data_dir)["state"] == "tables"
    node.cli("disk", "retire", str(node.data_dir))
    restart(node, a, b)
    until(lambda: disk(node, node.data_dir)["state"] == "tables", 20, lambda: node.cli("disk", "list").stdout)
    assert list((node.data_dir / "segments").iterdir()) == []
    reads(node, bodies)

    # Not mounted: an empty folder stands in its place.
    node.kill()
    a.rename(node.folder / "elsewhere")
    a.mkdir()
    restart(node, a, b)
    assert str(a) in finding(node, "DISK_MISSING")["summary"]
    assert "check that the disk is mounted" in node.cli("disk", "list").stdout and list(a.iterdir()) == []

    restart(node, c, b, node.folder / "elsewhere")
    assert [one["state"] for one in listed(node)] == ["ok", "ok", "tables", "ok"]
    assert node.cli("disk", "retire", f"{b}/", "--wait", "--timeout", "0s").returncode == 3
    assert node.cli("disk", "retire", f"{b}/", "--wait").returncode == 0
    assert disk(node, b)["state"] == "retired" and [file.name for file in b.iterdir()] == ["disk.json"]
    reads(node, bodies)

    # Files that are open take writes after they were removed.
    shutil.rmtree(c)
    assert str(c) in finding(node, "DISK_FAILED")["summary"]
    until(lambda: disk(node, c)["extents_left"] == 0, 20, lambda: node.cli("disk", "list").stdout)
    reads(node, bodies)
    refused = node.cli("disk", "retire", str(node.folder / "elsewhere"), check=False)
    assert refused.returncode == 1 and "the other disks have only 0" in refused.stderr

    node.kill()
    (node.folder / "link").symlink_to(b)
    configure(node, b, node.folder / "link")
    with pytest.raises(NodeEnded, match="is the same directory as"):
        node.start()


def test_reports_count_shared_space_once_and_follow_a_replacement(new_cluster: Callable[[int], Cluster]) -> None:
    (node,) = new_cluster(1).nodes

    def metadata_bytes() -> int:
        return int(json.loads(node.cli("disk", "usage", "-o", "json").stdout)["metadata"])

    # A new node has all its metadata in the write-ahead log.
    until(lambda: metadata_bytes() > 0, 30, lambda: "the write-ahead log is not counted")

    a, b = folders(node, "a", "b")
    restart(node, a, b)
    report = json.loads(node.cli("disk", "list", "-o", "json").stdout)
    size = pytest.approx(disk(node, a)["total"], rel=0.2)
    assert report["total"] == size and sum(it["total"] for it in report["media"]) == size

    a.rename(node.folder / "pulled")
    until(
        lambda: "has been restored" in finding(node, "DISK_FAILED")["summary"],
        30,
        lambda: node.cli("status", check=False).stdout,
    )
    a.mkdir()
    replaced = node.cli("disk", "replace", str(a)).stdout
    assert replaced.count(f"{a} ") == 1 and "Next:" not in replaced


def test_a_capacity_is_a_limit_only_where_that_is_said(new_cluster):
    (node,) = new_cluster(1).nodes
    client, body = node.s3(), data("large", 2 * MIB)

    def with_capacity(capacity, more):
        node.cli("layout", "stage", "set", "n1", "--capacity", capacity)
        node.cli("layout", "commit", "--wait")
        node.kill()
        configure(node, more=more)
        node.config.write_text(node.config.read_text().replace("10GiB", capacity))
        node.start("ready")

    with_capacity("8MiB", "")
    bodies = fill(node, 15)
    assert sum(map(len, bodies.values())) > 8 * MIB

    node.kill()
    node.config.write_text(node.config.read_text().replace("[node]\n", "[node]\ncapacity_is_limit = true\n"))
    node.start("ready")
    for refused in (body, body[: 40 * KIB], b"small"):
        with pytest.raises(ClientError, match="507|InsufficientStorage"):
            client.put_object(Bucket=BUCKET, Key="more", Body=refused)
    assert "quorate layout stage set n1 --capacity" in finding(node, "CAPACITY_REACHED")["next"]
    reads(node, bodies)
    client.delete_object(Bucket=BUCKET, Key="kept-0")

    with_capacity("4000TiB", "capacity_is_limit = true")
    client.put_object(Bucket=BUCKET, Key="more", Body=body)
    assert "n1" in finding(node, "CAPACITY_EXCEEDS_DISKS")["summary"]


@pytest.mark.may_skip("other file systems may not tell what they have in memory")
def test_what_is_in_the_page_cache_is_taken_from_there_and_the_rest_from_the_disk(new_cluster):
    # The read cache would serve the repeated reads before they reach the page cache.
    (node,) = new_cluster(1, more_config='[limits]\nread_cache = "0B"\n').nodes
    kind = subprocess.run(["stat", "-f", "-c", "%T", node.data_dir], capture_output=True, text=True)
    if kind.stdout.strip() not in ("ext2/ext3", "xfs"):
        pytest.skip("other file systems may not tell what they have in memory")
    client, body = node.s3(), data("cached", EXTENT + 9 * MIB + 7)
    client.create_bucket(Bucket=BUCKET)
    client.put_object(Bucket=BUCKET, Key="k", Body=body)

    def taken_from_cache(start=0, end=len(body)):
        before = node.metric("quorate_store_segment_bytes_read_cached_total")
        answer = client.get_object(Bucket=BUCKET, Key="k", Range=f"bytes={start}-{end - 1}")
        assert answer["Body"].read() == body[start:end]
        return node.metric("quorate_store_segment_bytes_read_cached_total") - before

    def are_reads_cached():
        # The second range needs one chunk of each extent.
        counts.append((taken_from_cache(), taken_from_cache(EXTENT - 1, EXTENT + 1)))
        return counts[-1] == (len(body), 2 * CHUNK)

    # The kernel may evict a page at any time. Each read loads the evicted pages again.
    counts = []
    until(are_reads_cached, 60, lambda: f"bytes that were served from the page cache: {counts}")

    with open(min((node.data_dir / "segments").rglob("*.seg")), "rb") as segment:
        os.posix_fadvise(segment.fileno(), 4 * MIB, 4 * MIB, os.POSIX_FADV_DONTNEED)
    assert 3 * MIB < taken_from_cache(5) < len(body)
