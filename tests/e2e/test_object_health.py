"""Status, `object list` and `loss` agree with what a real S3 client can read."""
# ruff: noqa: F811 - the imported fixture is also an argument

import json
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from botocore.exceptions import BotoCoreError, ClientError

from cluster import until
from content import KIB, MIB, data
from membership import destroy, findings, kill_and_wait, small_cluster, wait_for  # noqa: F401 - small_cluster is a fixture

PATIENCE = 180
CODED = '[classes.STANDARD_IA]\ncode = "4+2"\n'
ODD_KEY = "größe\n<b>&?"


def report(node, *arguments):
    return json.loads(node.cli(*arguments, "-o", "json", check=False).stdout)


def codes(node):
    return set(findings(node))


def await_codes(node, condition):
    wait_for(node, lambda: condition(codes(node)))


def listed(node, state):
    return {item["key"] for item in report(node, "object", "list", f"--{state}")["objects"]}


def statuses(client, bucket, objects):
    """The keys whose GET fails, by HTTP status. All other objects must have their bytes."""

    def get(key):
        try:
            assert client.get_object(Bucket=bucket, Key=key)["Body"].read() == objects[key]
        except ClientError as error:
            return error.response["ResponseMetadata"]["HTTPStatusCode"]
        return 200

    with ThreadPoolExecutor(8) as pool:
        found = dict(zip(objects, pool.map(get, objects), strict=True))
    return {status: {key for key in found if found[key] == status} for status in (404, 503)}


def create_bucket(cluster, name, n):
    first = cluster.nodes[0]
    first.cli("bucket", "create", name, "--n", str(n), "--owner", cluster.key[0])
    return first.s3()


@pytest.mark.lengthy
def test_unreadable_fragments_are_critical_although_every_quorum_is_up(small_cluster):
    cluster = small_cluster(6, more_config='[classes.STANDARD_IA]\ncode = "5+1"\n')
    first, client = cluster.nodes[0], create_bucket(cluster, "coded", 5)
    objects = {key: data(key, 1280 * KIB) for key in ("a", "b", ODD_KEY)}
    for key, body in objects.items():
        client.put_object(Bucket="coded", Key=key, Body=body, StorageClass="STANDARD_IA")
    await_codes(first, lambda found: not found)

    kill_and_wait(cluster.nodes[5])
    await_codes(first, lambda found: "OBJECTS_DEGRADED" in found)
    assert first.cli("status", check=False).returncode == 3
    assert listed(first, "degraded") == set(objects)
    assert statuses(client, "coded", objects) == {404: set(), 503: set()}

    kill_and_wait(cluster.nodes[4])
    await_codes(first, lambda found: "OBJECTS_UNREADABLE" in found)
    assert first.cli("status", check=False).returncode == 4
    assert statuses(client, "coded", objects)[503] == listed(first, "unreadable") == set(objects)
    assert listed(first, "lost") == set()
    assert "DATA_LOST" not in codes(first)
    assert not first.healthy("cluster")
    assert len(first.cli("object", "list", "--unreadable", "--limit", "2").stdout.splitlines()) == 6

    for node in cluster.nodes[4:]:
        node.start()
    await_codes(first, lambda found: not found)
    cluster.wait_until_connected()
    wait_for(first, lambda: report(first, "status")["objects"]["complete"])
    assert report(first, "status")["objects"] == {
        "examined": 3, "degraded": 0, "unreadable": 0, "lost": 0, "unreadable_entries": 0, "complete": True,
    }  # fmt: skip


@pytest.mark.lengthy
def test_the_recovery_procedure_restores_every_object_and_clears_the_findings(small_cluster):
    cluster = small_cluster(3)
    first, client = cluster.nodes[0], create_bucket(cluster, "single", 1)
    client.create_bucket(Bucket="triple")
    client.put_object(Bucket="triple", Key="safe", Body=b"safe")
    objects = {f"small/{number}": data(str(number), 100) for number in range(80)}
    objects |= {f"large/{number}": data(f"l{number}", MIB + 1) for number in range(40)}
    for key, body in objects.items():
        client.put_object(Bucket="single", Key=key, Body=body)

    destroy(cluster.nodes[2])
    cluster.nodes[2].start(rebuild=True)
    await_codes(first, lambda found: "DATA_LOST" in found and not found & {"REBUILDING", "NO_VOTE", "NODE_DOWN"})

    cluster.wait_until_connected()
    failed = statuses(client, "single", objects)
    assert failed[404] or failed[503]
    assert listed(first, "lost") == failed[503]
    (loss,) = report(first, "loss", "list")["buckets"]
    assert (loss["bucket"], loss["acknowledged"]) == ("single", False)
    assert bool(loss["partitions"]) >= bool(failed[404])
    until(
        lambda: sum(node.metric("quorate_objects_at_risk") for node in cluster.nodes) == len(failed[503]),
        PATIENCE,
        lambda: "the metric does not count the lost objects",
    )

    for key in failed[404] | failed[503]:
        client.put_object(Bucket="single", Key=key, Body=objects[key])
    first.cli("loss", "acknowledge")

    for node in cluster.nodes:
        await_codes(node, lambda found: not found)
    assert statuses(client, "single", objects) == {404: set(), 503: set()}


def test_object_list_rejects_bad_arguments(cluster):
    node = cluster.nodes[0]

    assert node.cli("object", "list", check=False).returncode == 2
    assert node.cli("object", "list", "--lost", "--degraded", check=False).returncode == 2
    missing = node.cli("object", "list", "--lost", "--bucket", "no such&bucket", check=False)
    assert missing.returncode == 1
    assert "no such&bucket" in missing.stderr


@pytest.mark.lengthy
def test_fragments_of_failed_puts_raise_no_alarm_and_delay_no_plan(small_cluster):
    cluster = small_cluster(6, more_config=CODED)
    first, client = cluster.nodes[0], create_bucket(cluster, "coded", 3)
    body, acknowledged, stop = data("body", 1300 * KIB), [], threading.Event()

    def write(writer):
        for number in range(10_000):
            if stop.is_set():
                return
            try:
                client.put_object(Bucket="coded", Key=f"{writer}/{number}", Body=body, StorageClass="STANDARD_IA")
                acknowledged.append(f"{writer}/{number}")
            except (BotoCoreError, ClientError):
                stop.wait(0.2)

    def unreferenced():
        return sum(node.metric("quorate_extents_unreferenced") for node in cluster.nodes)

    with ThreadPoolExecutor(12) as pool:
        try:
            for writer in range(12):
                pool.submit(write, writer)
            for _ in range(8):
                wanted = len(acknowledged) + 24
                until(lambda wanted=wanted: len(acknowledged) >= wanted, PATIENCE, lambda: "no PUT succeeds")
                for node in cluster.nodes[3:]:
                    node.process.kill()
                for node in cluster.nodes[3:]:
                    node.kill()
                    node.start(wait=None)
                await_codes(first, lambda found: "NODE_DOWN" not in found)
        finally:
            stop.set()

    await_codes(first, lambda found: not found)
    until(lambda: unreferenced() > 0, PATIENCE, lambda: "no PUT left too few fragments, so nothing was tested")
    (new,) = cluster.more()
    first.cli("node", "add", f"n{new.number}", "--yes")
    until(lambda: not report(first, "transfers")["is_moving"], PATIENCE, lambda: first.cli("transfers").stdout)
    assert statuses(client, "coded", dict.fromkeys(acknowledged, body)) == {404: set(), 503: set()}
    assert not any(
        text in node.log_text()
        for node in cluster.nodes
        for text in ("found no intact copy", "no node has an intact copy")
    )
