"""Helpers for tests of membership changes and health: small rings, status, and a check of every object."""

import concurrent.futures
import json
import shutil
import urllib.error
import urllib.parse
import urllib.request

import pytest
from botocore.exceptions import ClientError

from cluster import Node, until
from content import KIB, data

PARTITIONS = 32
PATIENCE = 240


@pytest.fixture
def small_cluster(new_cluster, monkeypatch):
    """Creates clusters with few partitions, so that plans finish quickly. `zones` maps node numbers to zones."""
    write_config = Node.write_config

    def create(count, zones=None, **options):
        def write(node, *arguments, **more):
            write_config(node, *arguments, **more)
            text = node.config.read_text().replace("[cluster]\n", f"[cluster]\npartitions = {PARTITIONS}\n")
            own = f"zone-{node.number}"
            node.config.write_text(text.replace(own, (zones or {}).get(node.number, own)))

        monkeypatch.setattr(Node, "write_config", write)
        return new_cluster(count, **options)

    return create


def admin(node, path, body=None):
    """Returns the HTTP status and the JSON of an admin request, which is a POST if it has a body."""
    headers = {"Authorization": f"Bearer {node.cluster.token}", "Content-Type": "application/json"}
    request = urllib.request.Request(f"{node.admin_url}/v1/{path}", body, headers)
    try:
        with urllib.request.urlopen(request, timeout=60) as response:
            return response.status, json.load(response)
    except urllib.error.HTTPError as error:
        return error.code, json.load(error)


def status(node):
    return admin(node, "status")[1]


def findings(node):
    return {finding["code"]: finding for finding in status(node)["health"]["findings"]}


def wait_for(node, condition, patience=PATIENCE):
    """Waits for a condition; a failure shows this node's view of the cluster."""
    until(condition, patience, lambda: node.cli("status", check=False).stdout + node.cli("transfers").stdout)


def wait_until_down(via, *nodes):
    def down():
        return {node["name"] for node in status(via)["nodes"] if node["liveness"] == "down"}

    wait_for(via, lambda: down() == {f"n{node.number}" for node in nodes})


def kill_and_wait(*victims: Node) -> None:
    """Kills nodes, and waits until every survivor has noticed. Each node has its own failure detector."""
    for node in victims:
        node.kill()
    nodes = victims[0].cluster.nodes
    for survivor in filter(Node.alive, nodes):
        wait_until_down(survivor, *(node for node in nodes if not node.alive()))


def wait_until_replicated(node: Node, bucket: str, key: str) -> None:
    """Waits until all replicas store the same write of an object, so that a read of any one replica finds it."""
    path = "locate?" + urllib.parse.urlencode({"bucket": bucket, "key": key}, quote_via=urllib.parse.quote)

    def replicas_agree() -> bool:
        replicas = [it for it in admin(node, path)[1]["replicas"] if it["role"] == "owner"]
        return all((it["holding"], it["stamp"]) == ("object", replicas[0]["stamp"]) for it in replicas)

    until(replicas_agree, PATIENCE, lambda: str(admin(node, path)))


def wait_until_healthy(node, patience=PATIENCE):
    wait_for(node, lambda: status(node)["health"]["level"] == "HEALTH_OK", patience)


def wait_until_moved(node):
    wait_for(node, lambda: not admin(node, "layout")[1]["is_moving"])


def destroy(node):
    """Kills a node and erases its data."""
    node.kill()
    shutil.rmtree(node.data_dir)
    node.data_dir.mkdir()


def fill(node, bucket, *options, count=40):
    """Creates a bucket with inline and attached objects, and returns their bodies."""
    node.cli("bucket", "create", bucket, "--owner", node.cluster.key[0], *options)
    bodies = {f"key-{number}": data(number, 20 * KIB if number % 4 == 0 else 100) for number in range(count)}
    client = node.s3()
    for key, body in bodies.items():
        client.put_object(Bucket=bucket, Key=key, Body=body)
    return bodies


def fill_across(node: Node, bucket: str, partitions: list[int], *options: str) -> dict[str, bytes]:
    """Works like `fill`, and ensures that there are inline objects both inside and outside `partitions`.

    The partitions of a bucket's shards depend on its random ID, so an unsuitable bucket is created again.
    """
    for _ in range(10):
        bodies = fill(node, bucket, *options)
        inline = [key for key, body in bodies.items() if len(body) < KIB]
        used = {admin(node, f"locate?bucket={bucket}&key={key}")[1]["partition"] for key in inline}
        if {partition in partitions for partition in used} == {True, False}:
            return bodies
        node.s3().delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": key} for key in bodies]})
        node.cli("bucket", "delete", bucket)
    raise AssertionError(f"no bucket had objects both inside and outside the partitions {partitions}")


def read_all(node, bucket, bodies):
    """Reads every object, checks the bytes that are returned, and returns the set of HTTP statuses."""
    client = node.s3()

    def read(key):
        try:
            assert client.get_object(Bucket=bucket, Key=key)["Body"].read() == bodies[key], key
        except ClientError as error:
            return error.response["ResponseMetadata"]["HTTPStatusCode"]
        return 200

    with concurrent.futures.ThreadPoolExecutor(20) as pool:
        return set(pool.map(read, bodies))


def replica_names(node):
    """The names of each partition's three replicas, in order."""
    names = {member["node_id"]: member["name"] for member in admin(node, "layout")[1]["members"]}
    ring = admin(node, "ring/partitions")[1]
    return [[names[ring["nodes"][place]] for place in partition["owners"]] for partition in ring["partitions"]]


def grow_and_pause(cluster, count):
    """Adds nodes, and pauses the plan past half-way. Returns them, the first replica of the most partitions first."""
    first, new = cluster.nodes[0], cluster.more(count)
    names = [f"n{node.number}" for node in new]
    first.cli("node", "add", *names, "--yes")

    def is_far_enough():
        partitions = admin(first, "ring/partitions")[1]["partitions"]
        return sum(bool(partition.get("goal")) for partition in partitions) <= PARTITIONS // 8

    wait_for(first, is_far_enough)
    first.cli("repair", "pause")
    leaders = [replicas[0] for replicas in replica_names(first)]
    return sorted(new, key=lambda node: -leaders.count(f"n{node.number}"))
