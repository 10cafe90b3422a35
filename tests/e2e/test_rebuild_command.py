"""`quorate node rebuild`: an operator approves the rebuild of one member, which then starts without a flag."""

import json
import shutil

import pytest

from cluster import Cluster, until
from content import KIB, MIB, data
from iam_accounts import Account, trust
from membership import wait_until_down, wait_until_healthy

BODIES = {f"k{size}": data(size, size) for size in (10, 20 * KIB, MIB + 1)}


@pytest.fixture
def cluster():
    """Three nodes with few partitions, so that a rebuild is quick."""
    made = Cluster(3)
    for node in made.nodes:
        node.variables["QUORATE_CLUSTER__PARTITIONS"] = "16"
    try:
        yield made.start()
    finally:
        made.close()


def approve(via, name):
    """Retries until gossip has reported the member as down."""
    until(lambda: via.cli("node", "rebuild", name, check=False).returncode == 0, 60, via.tail)


def must_not_start_empty(node):
    shutil.rmtree(node.data_dir)
    node.start(wait=None)
    assert node.process.wait(timeout=60) == 1
    assert f"quorate node rebuild n{node.number}" in node.tail(1)
    assert list(node.data_dir.iterdir()) == []


@pytest.mark.lengthy
def test_an_approval_rebuilds_one_member_once(cluster):
    first, second, third = cluster.nodes
    first.s3().create_bucket(Bucket="kept")
    for key, body in BODIES.items():
        first.s3().put_object(Bucket="kept", Key=key, Body=body)
    first.cli("repair", "start", "--wait")

    for name, cause in (("n1", "is running"), ("n3", "is running"), ("n9", "no member has this name")):
        rejected = first.cli("node", "rebuild", name, check=False)
        assert rejected.returncode == 1 and cause in rejected.stderr

    # The approval is void once the member has started with its old disk.
    third.stop()
    approve(first, "n3")
    third.start(wait="ready")
    until(lambda: "NODE_DOWN" not in first.cli("status", check=False).stdout, 60, first.tail)
    third.kill()
    must_not_start_empty(third)

    # An approval needs no quorum, and covers only the member that it names.
    second.kill()
    wait_until_down(first, second, third)
    approval = json.loads(first.cli("node", "rebuild", "n3", "-o", "json").stdout)
    assert (approval["name"], approval["held_by"]) == ("n3", "n1")
    must_not_start_empty(second)
    approve(first, "n2")
    for node in (second, third):
        node.start()

    def is_rebuilt():
        status = first.cli("status", check=False).stdout
        return not any(code in status for code in ("REBUILDING", "NO_VOTE", "NODE_DOWN", "CRITICAL"))

    until(is_rebuilt, 300, lambda: first.cli("status", check=False).stdout)
    cluster.wait_until_connected()
    first.kill()
    for key, body in BODIES.items():
        assert third.s3().get_object(Bucket="kept", Key=key)["Body"].read() == body


@pytest.mark.lengthy
def test_a_rebuild_ignores_old_metadata_backups_and_changes_no_policy(cluster, tmp_path):
    first, _, third = cluster.nodes
    account = Account(first)
    account.role("job", trust(account.arn("user/later")))
    (tmp_path / "metadata-backups/1700000000").mkdir(parents=True)
    third.variables["QUORATE_NODE__METADATA_BACKUP_DIR"] = str(tmp_path)
    third.stop()
    shutil.rmtree(third.data_dir)
    approve(first, "n3")

    third.start(wait="ready")

    wait_until_healthy(first)
    assert "later#" not in str(account.iam.get_role(RoleName="job"))
