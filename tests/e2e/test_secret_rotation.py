"""The runbook in docs/operations/secret-rotation.md, and the diagnosis of a wrong cluster secret."""

import json
import secrets
import shlex
import urllib.error
import urllib.request

import pytest
from botocore.exceptions import ClientError

from cluster import FEW_PARTITIONS, until
from content import KIB, MIB, data, digest
from kv import Kv
from load import Load
from test_start import Bare

PREVIOUS = "QUORATE_CLUSTER__PREVIOUS_SECRET"
ENCRYPTION = {
    "plain": {},
    "default-key": {"ServerSideEncryption": "AES256"},
    "named-key": {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "finance"},
}


def restart(node, secret, previous=None):
    node.stop()
    node.write_config(secret=secret)
    node.variables = {PREVIOUS: previous} if previous else {}
    node.start()


def await_members(nodes):
    """Waits until every node is ready and sees all the others."""

    def sees_all(node):
        status = json.loads(node.cli("status", "-o", "json", check=False).stdout)
        return all(member["liveness"] == "up" and member["votes"] for member in status["nodes"])

    for node in nodes:
        node.wait("ready")
        until(lambda node=node: sees_all(node), 60, node.tail)


def secret_status(node):
    run = node.cli("secret", "status", "-o", "json")
    report = json.loads(run.stdout)
    assert (run.returncode == 0) == (report["stage"] in ("idle", "safe_to_drop")), report
    return report


class Stored:
    """Objects, values and credentials that must survive a rotation."""

    def __init__(self, cluster):
        self.cluster, self.objects, self.values, self.keys = cluster, {}, {}, [cluster.key]
        cluster.nodes[0].s3().create_bucket(Bucket="kept")
        cluster.nodes[0].cli("encryption", "create", "finance")

    def add(self, node, label):
        made = json.loads(node.cli("key", "create", label, "-o", "json").stdout)
        self.keys.append((made["access_key_id"], made["secret_access_key"]))
        node.cli("encryption", "rotate", "finance")
        s3 = node.s3()
        for kind, options in ENCRYPTION.items():
            for size in (3 * KIB, MIB + 5):
                key = f"{label}/{kind}/{size}"
                s3.put_object(Bucket="kept", Key=key, Body=data(key, size), **options)
                self.objects[key] = digest(data(key, size))
        assert Kv(node).put("kept", label, data(label, 900)).status == 204
        self.values[label] = digest(data(label, 900))

    def check(self):
        for node in self.cluster.nodes:
            s3 = node.s3()
            found = {key: digest(s3.get_object(Bucket="kept", Key=key)["Body"].read()) for key in self.objects}
            assert found == self.objects
            assert {key: digest(Kv(node).get("kept", key).body) for key in self.values} == self.values
            for key in self.keys:
                node.s3(key).list_buckets()


def restart_under_load(cluster, node, secret, previous=None):
    """Restarts one node while clients use the others. No request may fail."""
    clients = [other.s3() for other in cluster.nodes if other is not node]
    bucket = f"load-{secrets.token_hex(4)}"
    clients[0].create_bucket(Bucket=bucket)
    with Load(clients, bucket, threads=2) as load:
        restart(node, secret, previous)
        await_members(cluster.nodes)
        done = load.done
        until(lambda: load.done >= done + 5, 60, lambda: load.failures)
    assert (load.failures, load.wrong, load.audit([node.s3()])) == ([], [], [])


@pytest.mark.lengthy
def test_the_runbook_rotates_the_secret_under_load_and_loses_nothing(new_cluster):
    cluster = new_cluster(3, partitions=FEW_PARTITIONS)
    first, second, third = cluster.nodes
    old, new = cluster.secret, secrets.token_hex(32)
    stored = Stored(cluster)
    stored.add(first, "unencrypted-value")
    first.cli("encryption", "on")
    stored.add(first, "before")
    assert secret_status(first)["stage"] == "idle"

    for node in (first, second):
        restart_under_load(cluster, node, new, old)
    # The third node lacks the new secret, so it must still be able to open what the others seal.
    stored.add(first, "mixed")
    stored.check()
    assert secret_status(third)["stage"] == "restarting"
    assert "do not all have the same" in first.cli("secret", "rewrap", check=False).stderr
    restart_under_load(cluster, third, new, old)

    pending = first.cli("secret", "status").stdout
    assert "Do not drop" in pending and "key:finance:1" in pending and cluster.key[0] in pending
    assert old not in pending and new not in pending
    with Load([node.s3() for node in cluster.nodes], "kept", threads=3) as load:
        until(lambda: load.done >= 5, 60, lambda: load.failures)
        assert "It is safe to drop" in second.cli("secret", "rewrap").stdout
    assert (load.failures, load.wrong) == ([], [])
    assert [secret_status(node)["stage"] for node in cluster.nodes] == ["safe_to_drop"] * 3

    restart_under_load(cluster, third, new)
    # Now the third node lacks the old secret.
    stored.add(first, "dropping")
    for node in (first, second):
        restart_under_load(cluster, node, new)
    assert secret_status(second)["stage"] == "idle"
    stored.check()
    assert load.audit([first.s3()]) == []
    assert "All new objects and values are encrypted" in first.cli("encryption", "list").stdout

    restart(third, old)
    until(lambda: "SECRET_MISMATCH" in first.cli("status", check=False).stdout, 60, cluster.tails)
    assert not third.healthy("ready")


@pytest.mark.lengthy
def test_swapping_the_secrets_reverses_a_rotation_after_its_rewrap(new_cluster):
    cluster = new_cluster(3, partitions=FEW_PARTITIONS)
    first, _, third = cluster.nodes
    old, new = cluster.secret, secrets.token_hex(32)
    stored = Stored(cluster)
    for secret, previous in ((new, old), (old, new)):
        for node in cluster.nodes:
            restart(node, secret, previous)
            await_members(cluster.nodes)
            stored.add(node, secrets.token_hex(4))
        third.stop()
        assert "n3 did not respond" in first.cli("secret", "rewrap", check=False).stderr
        third.start()
        await_members(cluster.nodes)
        first.cli("secret", "rewrap")

    for node in cluster.nodes:
        restart(node, old)
        await_members(cluster.nodes)
    stored.check()


def test_one_node_with_a_wrong_secret_is_named_by_itself_and_by_its_peers(new_cluster):
    cluster = new_cluster(3, partitions=FEW_PARTITIONS)
    first, _, third = cluster.nodes
    Stored(cluster)

    restart(third, "a mistyped cluster secret")

    def status_of(node):
        return node.cli("status", check=False).stdout

    until(lambda: "node n3 has the wrong cluster.secret, so its peers reject it" in status_of(third), 60, third.tail)
    until(lambda: "different cluster.secret: node n3" in status_of(first), 60, first.tail)
    assert status_of(third).startswith("HEALTH_CRIT") and status_of(first).startswith("HEALTH_WARN")
    for command in ("key", "encryption"):
        listed = third.cli(command, "list", check=False)
        assert listed.returncode == 1 and "node n3 has the wrong cluster.secret" in listed.stderr
    assert cluster.key[0] in first.cli("key", "list").stdout

    restart(third, cluster.secret)
    await_members(cluster.nodes)
    assert "SECRET_MISMATCH" not in status_of(first) + status_of(third)


def test_a_wrong_previous_secret_is_never_reported_as_safe_to_drop(new_cluster):
    cluster = new_cluster(1)
    (node,) = cluster.nodes
    Stored(cluster)
    new = secrets.token_hex(32)

    restart(node, new, "a mistyped previous secret")

    assert secret_status(node)["stage"] == "unreadable"
    assert node.cli("secret", "rewrap", check=False).returncode == 1
    assert "has the wrong cluster.secret" in node.cli("encryption", "list", check=False).stderr
    node.cli("key", "create", "replacement")
    listed = node.cli("key", "list")
    assert "replacement" in listed.stdout and "1 credential and 1 encryption key" in listed.stderr
    assert node.cli("status", check=False).returncode == 4, "objects under the sealed key are unreadable"

    restart(node, new)
    node.wait("ready")
    node.cli("key", "delete", cluster.key[0])
    node.cli("encryption", "retire", "finance", "1")
    assert secret_status(node)["stage"] == "idle"


@pytest.fixture
def single(tmp_path):
    """A node without a configuration file that has generated its own secret and stores an object."""
    node = Bare(tmp_path / "data")
    node.start()
    try:
        node.ready()
        s3 = root_client(node, environment(node))
        s3.create_bucket(Bucket="kept")
        s3.put_object(Bucket="kept", Key="k", Body=data("k", 40 * KIB))
        yield node
    finally:
        node.stop()


def environment(node):
    words = shlex.split(node.run("env").stdout)
    return dict(word.split("=", 1) for word in words if "=" in word)


def root_client(node, variables):
    return node.client(variables["AWS_ACCESS_KEY_ID"], variables["AWS_SECRET_ACCESS_KEY"])


def can_read(node, variables):
    try:
        return root_client(node, variables).get_object(Bucket="kept", Key="k")["Body"].read() == data("k", 40 * KIB)
    except ClientError:
        return False


def accepts_token(variables):
    headers = {"Authorization": f"Bearer {variables['QUORATE_ADMIN_TOKEN']}"}
    request = urllib.request.Request(variables["QUORATE_ADMIN_URL"] + "/v1/secret", headers=headers)
    try:
        with urllib.request.urlopen(request, timeout=30):
            return True
    except urllib.error.HTTPError:
        return False


def restart_single(node):
    node.stop()
    node.start()
    node.ready()


@pytest.mark.parametrize("source", ["generated", "variables"])
def test_a_node_that_generated_its_secret_rotates_it_with_everything_derived_from_it(single, source):
    before, stored = environment(single), single.folder / "node.toml"
    old = next(line.split('"')[1] for line in stored.read_text().splitlines() if line.startswith("cluster_secret"))

    if source == "generated":
        assert single.run("secret", "generate").returncode == 0
    else:
        single.said |= {"QUORATE_CLUSTER__SECRET": secrets.token_hex(32), PREVIOUS: old + "\n"}
    restart_single(single)

    after = environment(single)
    assert can_read(single, before) and can_read(single, after)
    assert accepts_token(before) and accepts_token(after)
    for too_early in ("drop", "generate"):
        assert single.run("secret", too_early).returncode == 1
    assert f"quorate key delete {before['AWS_ACCESS_KEY_ID']}" in single.run("secret", "rewrap").stdout
    assert single.run("secret", "status").returncode == 3
    assert single.run("key", "delete", before["AWS_ACCESS_KEY_ID"]).returncode == 0
    assert (old in stored.read_text()) == (source == "generated")
    if source == "generated":
        assert "quorate secret drop" in single.run("secret", "status").stdout
        assert single.run("secret", "drop").returncode == 0
    single.said.pop(PREVIOUS, None)
    restart_single(single)

    assert "No rotation is in progress" in single.run("secret", "status").stdout
    assert old not in stored.read_text()
    assert can_read(single, after) and accepts_token(after)
    assert not can_read(single, before) and not accepts_token(before)
