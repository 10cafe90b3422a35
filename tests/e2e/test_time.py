"""Nodes whose system clocks are wrong. Each such node reads its offset from a file through libfaketime."""

import datetime
import json
import pathlib
import subprocess
import time

import pytest
import urllib3
from botocore.exceptions import ClientError

from cluster import FEW_PARTITIONS, until
from kv import Kv
from test_kv_features import MODES, batch, create_bucket, update

DAY = 86_400
DECADE = 3_650 * DAY
# An offset that an operator may confirm, but that a synchronized kernel of this machine does not vouch for.
NEARLY_RIGHT = 10

pytestmark = pytest.mark.needs("faketime")


def set_clock(node, seconds):
    staged = node.folder / "clock.new"
    staged.write_text(f"{seconds:+d}\n")
    staged.replace(node.folder / "clock")


def restart_with_clock(node, seconds, *libraries):
    node.stop()
    set_clock(node, seconds)
    faketime = next(pathlib.Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))
    node.variables |= {
        "LD_PRELOAD": ":".join(map(str, [*libraries, faketime])),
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

    set_clock(node, NEARLY_RIGHT)
    await_findings(node, "TIME_UNCONFIRMED", 1)
    assert "--force" in node.cli("cluster", "confirm-time", check=False).stderr
    assert Kv(node).get(leases, "lease").status == 503

    node.cli("cluster", "confirm-time", "--force")
    await_findings(node, "TIME_UNCONFIRMED", 0)
    assert node.metric("quorate_time_confirmed") == 1
    assert Kv(node).get(leases, "lease").status == 404


def lease_statuses(api, bucket):
    """Returns the statuses of all requests that depend on the expiring keys."""
    answers = [
        *(api.get(bucket, key) for key in ("lease", "counter")),
        api.get(bucket, "lease", wait=0),
        api.get(bucket, "lease", headers={"if-none-match": "*"}),
    ]
    return {it.status for it in answers} | {batch(api, bucket, [{"op": "get", "key": "lease"}])[0]["status"]}


def test_sole_node_serves_nothing_expired_after_days_of_downtime(new_cluster, tmp_path):
    cluster = new_cluster(1, partitions=FEW_PARTITIONS)
    node, buckets = cluster.nodes[0], [create_bucket(cluster, mode) for mode in MODES]
    api, ttl, library = Kv(node), {"x-quorate-ttl": "900"}, tmp_path / "synchronized_clock.so"
    source = pathlib.Path(__file__).with_name("synchronized_clock.c")
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, source], check=True)
    for bucket in buckets:
        assert api.put(bucket, "lease", b"x", headers=ttl).status == api.put(bucket, "kept", b"x").status == 204
        assert update(api, bucket, "counter", ttl, increment=1).status == 200

    # A clock that was reset says nothing about the downtime, and no time service can vouch for a decade.
    for clock in ([3 * DAY], [-3 * DAY], [DECADE, library]):
        restart_with_clock(node, *clock)
        for bucket in buckets:
            assert lease_statuses(api, bucket) == {503}, clock
            assert {api.scan(bucket, **it).status for it in ({}, {"values": "true"}, {"wait": 0})} == {503}
            assert update(api, bucket, "counter", increment=1).status == 503
            assert api.get(bucket, "kept").status == 200
        assert api.put(buckets[1], "lease", b"y", headers={"if-match": "*"}).status == 503

    restart_with_clock(node, 3 * DAY, library)
    for bucket in buckets:
        assert lease_statuses(api, bucket) == {404}
        assert [it["key"] for it in api.scan(bucket).json()["entries"]] == ["kept"]
    assert not findings(node, "TIME_UNCONFIRMED")


def test_clock_that_is_set_back_revives_no_presigned_url(new_cluster):
    (node,) = new_cluster(1, partitions=FEW_PARTITIONS).nodes
    node.s3().create_bucket(Bucket="shared")
    url = node.s3().generate_presigned_url("list_objects_v2", {"Bucket": "shared"}, ExpiresIn=600)
    assert urllib3.request("GET", url).status == 200
    restart_with_clock(node, 3_600)
    assert urllib3.request("GET", url).status == 403

    set_clock(node, NEARLY_RIGHT)

    assert urllib3.request("GET", url).status == 403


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

    restart_with_clock(node, NEARLY_RIGHT)
    node.cli("cluster", "confirm-time", "--force")
    node.s3().put_object(**where, Body=b"new")

    assert is_recent(node.s3().head_object(**where)["LastModified"])
    assert node.s3().get_object(**where, IfModifiedSince=future)["Body"].read() == b"new"
