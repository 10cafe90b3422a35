"""The data directories of commit e5f7cb7 open completely, and its nodes can be upgraded one at a time."""

import json
import shutil
import tarfile

import pytest
from botocore.exceptions import ClientError

import data_e5f7cb7 as stored
from cluster import BINARY, Cluster, until
from load import Load
from membership import findings
from prerequisites import former_binary
from test_disks import configure, listed
from test_members import Race, members, must_be_rare
from test_upgrade import upgrade

OLD_BINARY = former_binary("e5f7cb7")
needs_old_binary = pytest.mark.upgrade("e5f7cb7")


@pytest.fixture
def unpacked():
    """Nodes of this release on the fixture's directories, and the ids that the fixture contains."""
    cluster = Cluster(stored.NODES + 1, more_config=stored.CONFIG)
    try:
        del cluster.nodes[1]
        with tarfile.open(stored.FIXTURE) as archive:
            archive.extractall(cluster.folder)
        facts = json.loads((cluster.folder / "facts.json").read_text())
        cluster.secret, cluster.key = facts["secret"], tuple(facts["key"])
        for node in cluster.nodes:
            node.write_config()
        configure(cluster.nodes[0], *(cluster.nodes[0].folder / disk for disk in stored.DISKS))
        cluster.restart()
        yield cluster, facts["names"]
    finally:
        cluster.close()


def test_the_fixture_opens_completely_and_survives_the_loss_of_a_node(unpacked):
    cluster, names = unpacked
    first, third, fourth, _ = cluster.nodes
    for node in cluster.nodes:
        node.wait("cluster")
    stored.check(first, names)

    assert members(first) == ["n1", "n3", "n4", "n5"]
    disks = {disk["folder"]: disk for disk in listed(first)}
    for name in stored.DISKS:
        assert disks[str(first.folder / name)]["held"] > 0
    for bucket in stored.BUCKETS:
        assert "2+2" in first.cli("object", "bytes", bucket, "coded").stdout
    stored.complete_uploads(third, names)

    third.kill()
    stored.check(fourth, names)


def test_the_fixture_survives_the_rotation_of_all_its_keys(unpacked):
    cluster, names = unpacked
    first = cluster.nodes[0]
    until(lambda: first.cli("encryption", "list", "--full").returncode == 0, 60, first.tail)

    for key in ("default", "team"):
        first.cli("encryption", "rotate", key)
    first.cli("encryption", "rewrap")
    for key in ("default", "team"):
        for generation in ("1", "2"):
            first.cli("encryption", "retire", key, generation)

    stored.check(first, names)
    stored.complete_uploads(first, names)


@needs_old_binary
def test_no_generation_is_retired_while_a_peer_runs_the_old_release(new_cluster):
    cluster = new_cluster(3, binary=OLD_BINARY)
    upgraded = cluster.nodes[0]
    upgraded.s3().create_bucket(Bucket="kept")
    upgraded.s3().put_object(Bucket="kept", Key="k", Body=b"kept", ServerSideEncryption="AES256")
    upgraded.cli("encryption", "rotate")
    upgrade(upgraded)

    for command in (["rewrap"], ["retire", "default", "1"]):
        refused = upgraded.cli("encryption", *command, check=False)
        assert refused.returncode == 1 and "earlier release" in refused.stderr, refused

    assert "default" in upgraded.cli("encryption", "list").stdout
    assert upgraded.s3().get_object(Bucket="kept", Key="k")["Body"].read() == b"kept"


@needs_old_binary
def test_rate_limits_are_rejected_while_a_peer_runs_the_old_release(new_cluster):
    cluster = new_cluster(2, binary=OLD_BINARY)
    upgraded, old = cluster.nodes
    upgraded.s3().create_bucket(Bucket="limited")
    upgrade(upgraded)
    commands = [["bucket", "set", "limited", "--read-rate=5"], ["key", "set", cluster.key[0], "--read-rate=5"]]

    for command in commands:
        result = upgraded.cli(*command, check=False)
        assert result.returncode == 1 and "does not support rate limits" in result.stderr, result

    upgrade(old)
    for command in commands:
        until(lambda command=command: "5 reads/s" in upgraded.cli(*command, check=False).stdout, 30, upgraded.tail)


@needs_old_binary
def test_access_logging_is_rejected_while_a_peer_runs_the_old_release(new_cluster):
    upgraded, old = new_cluster(2, binary=OLD_BINARY).nodes
    for name in ("source", "logs"):
        upgraded.s3().create_bucket(Bucket=name)
    # The old release has no service principal, so the policy allows everyone.
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::logs/*"}
    upgraded.s3().put_bucket_policy(Bucket="logs", Policy=json.dumps({"Statement": [statement]}))
    upgrade(upgraded)

    def failure():
        status = {"LoggingEnabled": {"TargetBucket": "logs", "TargetPrefix": ""}}
        try:
            upgraded.s3().put_bucket_logging(Bucket="source", BucketLoggingStatus=status)
        except ClientError as error:
            return str(error)
        return ""

    assert "node n2 runs a release that does not support server access logging" in failure()
    upgrade(old)
    until(lambda: not failure(), 30, failure)


@needs_old_binary
def test_nodes_are_upgraded_one_at_a_time_under_load(new_cluster):
    cluster = new_cluster(stored.NODES, more_config=stored.CONFIG, binary=OLD_BINARY)
    names = stored.fill(cluster)
    nodes = list(cluster.nodes)
    nodes[0].s3().create_bucket(Bucket="raced")
    race, loads = Race([nodes[0].s3()], "raced"), []

    for node in nodes:
        clients = [other.s3() for other in nodes if other is not node]
        bucket = f"load-{node.number}"
        clients[0].create_bucket(Bucket=bucket)
        with Load(clients, bucket, threads=3) as load, race.through(clients):
            wait_for_requests(load, 30)
            upgrade(node)
            wait_for_requests(load, 60)
        loads.append(load)
        # The last node is upgraded last, so both releases write here, and both read what the other wrote.
        for writer in (node, nodes[-1]):
            bucket = f"written-{node.number}-{writer.number}"
            writer.s3().create_bucket(Bucket=bucket)
            stored.write_objects(writer, bucket)
            for reader in (node, nodes[-1]):
                stored.check_objects(reader, bucket)
        for reader in (node, nodes[-1]):
            stored.check(reader, names)

    first = nodes[0]
    stored.complete_uploads(first, names)
    race.must_be_right(first.s3())
    for load in loads:
        assert load.wrong == []
        assert load.audit([first.s3()]) == []
    failures = [failure for load in loads for failure in load.failures]
    must_be_rare(failures + race.failures, sum(load.done for load in loads))

    def remedies():
        return {code: finding["next"] for code, finding in findings(first).items()}

    # 2+2 survives two failures, but a majority of four nodes survives only one.
    until(lambda: remedies() == {"METADATA_NARROW": "add a storage node"}, 180, remedies)


def wait_for_requests(load, count):
    target = load.done + count
    until(lambda: load.done >= target, 120, lambda: load.failures)


@needs_old_binary
def test_a_rebuild_can_be_approved_while_a_peer_runs_the_old_release(new_cluster):
    cluster = new_cluster(3, binary=OLD_BINARY)
    _, upgraded, lost = cluster.nodes
    upgraded.s3().create_bucket(Bucket="kept")
    upgraded.s3().put_object(Bucket="kept", Key="k", Body=b"kept")
    upgrade(upgraded)
    lost.kill()
    shutil.rmtree(lost.data_dir)
    lost.binary = BINARY

    until(lambda: upgraded.cli("node", "rebuild", "n3", check=False).returncode == 0, 60, upgraded.tail)
    lost.start(wait="ready")

    assert lost.s3().get_object(Bucket="kept", Key="k")["Body"].read() == b"kept"
