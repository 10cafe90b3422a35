"""Nodes whose system clocks are wrong. Each such node reads its offset from a file through libfaketime."""

import datetime
import json
import pathlib
import time

import pytest
from botocore.exceptions import ClientError

from cluster import FEW_PARTITIONS, until
from kv import Kv
from test_kv_features import create_bucket

DAY = 86_400
DECADE = 3_650 * DAY

pytestmark = pytest.mark.needs("faketime")


def set_clock(node, seconds):
    staged = node.folder / "clock.new"
    staged.write_text(f"{seconds:+d}\n")
    staged.replace(node.folder / "clock")


def restart_with_clock(node, seconds):
    node.stop()
    set_clock(node, seconds)
    node.variables |= {
        "LD_PRELOAD": str(next(pathlib.Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))),
        "FAKETIME_TIMESTAMP_FILE": str(node.folder / "clock"),
        "FAKETIME_NO_CACHE": "1",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
    }
    node.start(wait="ready")


def findings(node, code):
    status = json.loads(node.cli("status", "-o", "json", check=False).stdout)
    return [it["summary"] for it in status["health"]["findings"] if it["code"] == code]


def await_findings(node, code, count):
    until(lambda: len(findings(node, code)) == count, 60, lambda: f"{code}: {findings(node, code)}")


def is_recent(date):
    return abs(date.timestamp() - time.time()) < 600


def test_one_wrong_clock_changes_no_date_lock_or_lease(new_cluster):
    cluster = new_cluster(partitions=FEW_PARTITIONS)
    first, _, wrong = cluster.nodes
    first.s3().create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    rule = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}}
    first.s3().put_object_lock_configuration(Bucket="locked", ObjectLockConfiguration=rule)
    leases = create_bucket(cluster, "strong")

    for change, error in ((restart_with_clock, -2 * DAY), (set_clock, DECADE), (restart_with_clock, DECADE)):
        change(wrong, error)
        version = wrong.s3().put_object(Bucket="locked", Key="k", Body=b"x")["VersionId"]
        assert Kv(wrong).put(leases, "lease", b"x", headers={"x-quorate-ttl": "3600"}).status == 204

        head = first.s3().head_object(Bucket="locked", Key="k")
        assert is_recent(head["ObjectLockRetainUntilDate"] - datetime.timedelta(days=1))
        assert is_recent(head["LastModified"])
        for node in (first, wrong):
            with pytest.raises(ClientError, match="AccessDenied"):
                node.s3().delete_object(Bucket="locked", Key="k", VersionId=version)
            assert Kv(node).get(leases, "lease").status == 200
            await_findings(node, "CLOCK_SKEW", 1)


def test_sole_node_pauses_deletions_until_the_operator_confirms_its_time(new_cluster):
    cluster = new_cluster(1, partitions=FEW_PARTITIONS)
    node, leases = cluster.nodes[0], create_bucket(cluster, "strong")
    # Two plausible steps leave the node so far behind that the correction is an implausible jump.
    restart_with_clock(node, -240)
    restart_with_clock(node, -480)
    assert Kv(node).put(leases, "lease", b"x", headers={"x-quorate-ttl": "400"}).status == 204

    restart_with_clock(node, DECADE)
    await_findings(node, "TIME_UNCONFIRMED", 1)
    assert "differs from your clock" in node.cli("cluster", "confirm-time", "--force", check=False).stderr
    set_clock(node, -480)
    await_findings(node, "TIME_UNCONFIRMED", 0)

    set_clock(node, 0)
    await_findings(node, "TIME_UNCONFIRMED", 1)
    assert "--force" in node.cli("cluster", "confirm-time", check=False).stderr
    assert Kv(node).get(leases, "lease").status == 200

    node.cli("cluster", "confirm-time", "--force")
    await_findings(node, "TIME_UNCONFIRMED", 0)
    assert node.metric("quorate_time_confirmed") == 1
    assert Kv(node).get(leases, "lease").status == 404


@pytest.mark.lengthy
def test_future_date_ends_with_the_next_write(new_cluster):
    (node,) = new_cluster(1, partitions=FEW_PARTITIONS).nodes
    where = {"Bucket": "dated", "Key": "k"}
    node.s3().create_bucket(Bucket="dated")
    # Signatures tolerate a difference of 15 minutes.
    restart_with_clock(node, 840)
    node.s3().put_object(**where, Body=b"old")
    future = node.s3().head_object(**where)["LastModified"]
    assert not is_recent(future)

    restart_with_clock(node, 0)
    node.cli("cluster", "confirm-time", "--force")
    node.s3().put_object(**where, Body=b"new")

    assert is_recent(node.s3().head_object(**where)["LastModified"])
    assert node.s3().get_object(**where, IfModifiedSince=future)["Body"].read() == b"new"
