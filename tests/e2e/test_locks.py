"""Object lock: what must stay stays, also on the second try."""

import concurrent.futures
import datetime
import secrets
from time import sleep

import pytest

from refusals import refused


@pytest.fixture
def locked(s3):
    """A bucket of this test's own with object lock."""
    name = f"l-{secrets.token_hex(6)}"
    s3.create_bucket(Bucket=name, ObjectLockEnabledForBucket=True)
    return name


def later(**time):
    now = datetime.datetime.now(datetime.timezone.utc).replace(microsecond=0)
    return now + datetime.timedelta(**time)


def test_a_retained_version_cannot_be_deleted_and_can_be_hidden(s3, locked):
    where = {"Bucket": locked, "Key": "k"}
    until = later(days=1)
    version = s3.put_object(
        **where, Body=b"x", ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=until
    )["VersionId"]

    marker = s3.delete_object(**where)["VersionId"]
    with refused("AccessDenied", status=403):
        s3.delete_object(**where, VersionId=version)
    s3.delete_object(**where, VersionId=marker)
    head = s3.head_object(**where)
    assert (head["ObjectLockMode"], head["ObjectLockRetainUntilDate"]) == ("GOVERNANCE", until)
    with refused("AccessDenied", status=403):
        s3.delete_object(**where, VersionId=version)
    s3.delete_object(**where, VersionId=version, BypassGovernanceRetention=True)
    s3.delete_bucket(Bucket=locked)


def test_compliance_binds_everybody_until_its_time(s3, locked):
    where = {"Bucket": locked, "Key": "k"}
    version = s3.put_object(**where, Body=b"x")["VersionId"]
    retention = {"Mode": "COMPLIANCE", "RetainUntilDate": later(seconds=6)}
    s3.put_object_retention(**where, Retention=retention)

    # Later than the request comes on a busy machine, or it would be refused for that.
    sooner = {**retention, "RetainUntilDate": retention["RetainUntilDate"] - datetime.timedelta(seconds=1)}
    for attempt in (
        lambda: s3.delete_object(**where, VersionId=version, BypassGovernanceRetention=True),
        lambda: s3.put_object_retention(
            **where, Retention=sooner, BypassGovernanceRetention=True
        ),
    ):
        with refused("AccessDenied", status=403):
            attempt()
    # The margin covers a node's error in measuring the clocks of its peers.
    while later(seconds=-1) < retention["RetainUntilDate"]:
        sleep(0.1)
    s3.delete_object(**where, VersionId=version)


def test_a_bucket_can_retain_what_comes_without_a_date(s3, locked):
    rule = {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 2}}
    configuration = {"ObjectLockEnabled": "Enabled", "Rule": rule}
    s3.put_object_lock_configuration(Bucket=locked, ObjectLockConfiguration=configuration)

    s3.put_object(Bucket=locked, Key="k", Body=b"x")

    retention = s3.get_object_retention(Bucket=locked, Key="k")["Retention"]
    assert retention["Mode"] == "GOVERNANCE"
    assert later(days=1, hours=23) < retention["RetainUntilDate"] < later(days=2, hours=1)
    # What was told can be put back: it is no shorter.
    s3.put_object_retention(Bucket=locked, Key="k", Retention=retention)
    assert s3.get_object_retention(Bucket=locked, Key="k")["Retention"] == retention
    with refused("InvalidBucketState", status=409):
        s3.put_bucket_versioning(Bucket=locked, VersioningConfiguration={"Status": "Suspended"})


def test_whoever_is_first_a_held_version_is_not_deleted(clients, locked):
    """A hold and a deletion race: if the hold is acknowledged, the version is there, or was gone."""
    for round in range(12):
        where = {"Bucket": locked, "Key": f"k{round}"}
        version = clients[0].put_object(**where, Body=b"x")["VersionId"]
        if round % 2:
            clients[0].put_object(**where, Body=b"newer")

        def hold():
            clients[1].put_object_legal_hold(
                **where, VersionId=version, LegalHold={"Status": "ON"}
            )

        def delete():
            clients[2].delete_object(**where, VersionId=version)

        with concurrent.futures.ThreadPoolExecutor(2) as pool:
            held, deleted = [pool.submit(work) for work in (hold, delete)]
            done = held.exception() is None, deleted.exception() is None
        found = clients[0].list_object_versions(Bucket=locked, Prefix=where["Key"])
        there = version in [one["VersionId"] for one in found.get("Versions", [])]
        assert done in ((True, False), (False, True)), (held.exception(), deleted.exception())
        assert there == done[0]
