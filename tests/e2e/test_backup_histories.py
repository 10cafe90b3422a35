"""Restores that follow earlier restores, successors, transfers and revocations, and what they report."""

import json
import threading

import data_cdb732a as stored
import pytest

from answers import assert_same, attempt
from backup_pair import status
from cluster import until
from content import KIB
from data_0e08512 import Facts
from iam_accounts import Account, allow, deny, policy
from replicas import ENABLED, PATIENCE_SECONDS, end_second
from test_backup_archive import LARGE, PHOTOS, Archive, NewNode, archive, new_node, provider, store  # noqa: F401
from test_backup_commands import Clusters
from test_fixtures_cdb732a import backup  # noqa: F401 (a fixture)
from test_ransomware import GOOD, contents

# ruff: noqa: F811

REVOKED = "access that was revoked later may return"


@pytest.mark.lengthy
def test_latest_does_not_continue_a_finished_restore_to_an_earlier_time(archive: Archive, new_node: NewNode) -> None:
    old, new, key = archive.production, new_node(), archive.production.cluster.key
    expiry = {**ENABLED, "ID": "old", "Filter": {}, "Expiration": {"Days": 30}}
    old.s3().put_bucket_lifecycle_configuration(**PHOTOS, LifecycleConfiguration={"Rules": [expiry]})
    archive.run(old, "setup")
    before = archive.proven_second(old)
    old.s3().put_object(**PHOTOS, Key="later", Body=b"later")
    archive.save(old)
    old.kill()
    archive.run(new, "restore", "--to", "latest")
    # This name comes first in the list of restores.
    archive.run(new, "restore", "photos", "--as", "earlier", "--to", before)

    archive.run(new, "restore", "--to", "latest", "--resume-lifecycle")

    s3 = new.s3(key)
    rules = [s3.get_bucket_lifecycle_configuration(Bucket=it)["Rules"][0] for it in ("photos", "earlier")]
    assert [it["Status"] for it in rules] == ["Enabled", "Disabled"]
    assert contents(s3, "photos") == GOOD | {"later": b"later"}


@pytest.mark.lengthy
def test_latest_does_not_continue_a_running_restore_to_an_earlier_time(archive: Archive) -> None:
    node, opened, restore = archive.production, threading.Event(), ("restore", "photos", "--as", "again", "--to")
    node.s3().put_object(**PHOTOS, Key="large", Body=LARGE)
    archive.run(node, "setup")
    before = archive.proven_second(node)
    node.s3().put_object(**PHOTOS, Key="later", Body=b"later")
    archive.save(node)

    def hold_large_bodies(body: bytes) -> bytes:
        if len(body) > 60 * KIB:
            opened.wait(PATIENCE_SECONDS)
        return body

    def is_running() -> bool:
        return [it["state"] for it in status(node)["restores"]] == ["running"]

    archive.relay.rewrite = hold_large_bodies
    with archive.start(node, *restore, before) as process:
        try:
            until(is_running, PATIENCE_SECONDS, lambda: str(status(node)))
            for flags in (("--dry-run",), ()):
                assert "is being restored to another time" in archive.run(node, *restore, "latest", *flags, code=1)
        finally:
            process.kill()
            opened.set()


@pytest.mark.lengthy
@pytest.mark.parametrize("was_upgraded", [False, True])
def test_a_successor_does_not_vouch_for_a_backup_of_0_4_0(
    backup: tuple[Clusters, Facts], new_node: NewNode, was_upgraded: bool
) -> None:
    (clusters, facts), successor = backup, new_node()
    if was_upgraded:
        clusters.production.start(wait="ready")
        clusters.run(clusters.production, "setup")
        clusters.production.kill()
    clusters.run(successor, "restore", "--to", facts["good"])
    clusters.run(successor, "setup", "--replace")

    output = clusters.run(new_node(), "restore", "--to", facts["good"], code=3)

    assert f"{REVOKED}: another cluster saved the last settings" in output
    assert ("only the last of several lineages was compared" in output) == was_upgraded


@pytest.mark.lengthy
def test_a_damaged_last_manifest_of_0_4_0_is_reported(backup: tuple[Clusters, Facts], new_node: NewNode) -> None:
    (clusters, facts), new = backup, new_node()
    clusters.backup.s3().put_object(Bucket="quorate-backup", Key="m/manifest!!", Body=b"damaged")

    output = clusters.run(new, "restore", "--to", facts["good"], code=3)

    assert f"{REVOKED}: cannot read quorate-backup/manifest" in output
    for bucket in stored.BACKED_UP:
        assert_same(stored.current_objects(new, tuple(facts["key"]), bucket), facts["current"][bucket])


@pytest.mark.lengthy
def test_the_restrictions_of_a_restored_bucket_count_after_its_transfer(archive: Archive) -> None:
    node, s3 = archive.production, archive.production.s3()
    s3.create_bucket(Bucket="other")
    s3.put_bucket_policy(**PHOTOS, Policy=policy({**allow("s3:GetObject", "arn:aws:s3:::photos/*"), "Principal": "*"}))
    archive.run(node, "setup")
    before = archive.proven_second(node)
    for name in GOOD:
        s3.delete_object(**PHOTOS, Key=name)
    s3.delete_bucket(**PHOTOS)
    archive.save(node)
    # After the restore and the transfer, the bucket has neither its saved creation time nor its saved owner.
    archive.run(node, "restore", "photos", "--to", before)
    s3.delete_bucket_policy(**PHOTOS)
    node.cli("bucket", "set-owner", "photos", Account(node).key[0])
    archive.save(node)

    assert "Withheld: bucket photos" in archive.run(node, "restore", "photos", "--as", "again", "--to", before, code=3)

    assert attempt(s3.get_bucket_policy, Bucket="again") == {"Error": 404} and contents(s3, "again") == GOOD


@pytest.mark.lengthy
def test_a_repeated_restore_names_the_access_that_its_bucket_keeps(archive: Archive) -> None:
    node, kept = archive.production, "bucket again exists already, and keeps the access that it gives"
    first, second = keys = [Account(node).key for _ in range(2)]
    for key in keys:
        node.cli("key", "grant", key[0], "photos", "--read")
    archive.run(node, "setup")
    restore = ("restore", "photos", "--as", "again", "--to", archive.proven_second(node))
    node.cli("key", "revoke", first[0], "photos")
    for _ in range(2):
        assert kept not in archive.run(node, *restore, code=3)
    node.cli("key", "revoke", second[0], "photos")

    assert kept in archive.run(node, *restore, code=3)

    assert attempt(node.s3(first).head_object, Bucket="again", Key="key-0") == {"Error": 403}
    assert node.s3(second).get_object(Bucket="again", Key="key-0")["Body"].read() == GOOD["key-0"]


@pytest.mark.lengthy
def test_a_restored_bucket_that_was_closed_and_deleted_returns_private(archive: Archive, new_node: NewNode) -> None:
    old, new, public = archive.production, new_node(), allow("s3:GetObject", "arn:aws:s3:::photos/*")
    old.s3().put_bucket_policy(**PHOTOS, Policy=policy({**public, "Principal": "*"}))
    archive.run(old, "setup")
    restore = ("restore", "photos", "--account", new.cluster.key[0], "--to", archive.proven_second(old))

    def delete() -> None:
        for name in GOOD:
            new.s3().delete_object(**PHOTOS, Key=name)
        new.s3().delete_bucket(**PHOTOS)

    new.s3().create_bucket(**PHOTOS)
    delete()
    archive.run(new, *restore)
    delete()
    archive.run(new, *restore)
    assert "GetObject" in new.s3().get_bucket_policy(**PHOTOS)["Policy"]
    new.s3().delete_bucket_policy(**PHOTOS)
    assert "Withheld" in archive.run(new, *restore, "--as", "beside", code=3)

    for _ in range(2):
        delete()
        assert "Allow statements are removed" in archive.run(new, *restore, code=3)
        assert attempt(new.s3().get_bucket_policy, **PHOTOS) == {"Error": 404}


@pytest.mark.lengthy
def test_one_bucket_reports_the_settings_that_were_saved_too_late(archive: Archive) -> None:
    node = archive.production
    archive.run(node, "setup")
    archive.save(node)
    archive.cut()
    node.s3().put_bucket_tagging(**PHOTOS, Tagging={"TagSet": [{"Key": "state", "Value": "new"}]})
    moment = end_second()
    end_second()
    archive.cut(False)
    archive.save(node)

    output = archive.run(node, "restore", "photos", "--as", "again", "--to", moment, code=3)

    assert "the settings is known to be complete only until" in output


@pytest.mark.lengthy
def test_a_restore_in_place_names_lifted_locks_and_returns_them_by_force(archive: Archive) -> None:
    node, s3, bucket = archive.production, archive.production.s3(), {"Bucket": "locked"}
    s3.create_bucket(**bucket, ObjectLockEnabledForBucket=True)
    s3.put_object(**bucket, Key="held", ObjectLockLegalHoldStatus="ON")
    s3.put_object(**bucket, Key="retained", ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate="2090-01-01")
    s3.put_object(**bucket, Key="tightened")
    archive.run(node, "setup")
    restore = ("restore", "locked", "--in-place", "--to", archive.proven_second(node))
    s3.put_object_legal_hold(**bucket, Key="held", LegalHold={"Status": "OFF"})
    s3.put_object_retention(**bucket, Key="retained", Retention={}, BypassGovernanceRetention=True)
    s3.put_object_legal_hold(**bucket, Key="tightened", LegalHold={"Status": "ON"})

    output = archive.run(node, *restore, code=3)
    assert [f'"{it}" differs in its lock' in output for it in ("held", "retained", "tightened")] == [True, True, False]
    archive.run(node, *restore, "--force")

    assert s3.head_object(**bucket, Key="held")["ObjectLockLegalHoldStatus"] == "ON"
    assert s3.head_object(**bucket, Key="retained")["ObjectLockMode"] == "GOVERNANCE"


@pytest.mark.lengthy
def test_a_bucket_keeps_its_compression_under_a_new_name(archive: Archive) -> None:
    node = archive.production
    node.cli("bucket", "set", "photos", "--compression", "all")
    archive.run(node, "setup")

    archive.run(node, "restore", "photos", "--as", "again", "--to", archive.proven_second(node))

    info = json.loads(node.cli("bucket", "info", "again", "-o", "json").stdout)
    assert info["compression"]["mode"] == "all"


@pytest.mark.lengthy
def test_a_restore_in_place_spares_the_null_version_below_a_marker(archive: Archive) -> None:
    node, s3, key = archive.production, archive.production.s3(), {**PHOTOS, "Key": "key-0"}
    archive.run(node, "setup")
    before = archive.proven_second(node)
    s3.put_object(**key, Body=b"later")
    s3.put_bucket_versioning(**PHOTOS, VersioningConfiguration=ENABLED)
    s3.delete_object(**key)
    s3.put_bucket_versioning(**PHOTOS, VersioningConfiguration={"Status": "Suspended"})

    assert '"key-0" is missing' in archive.run(node, "restore", "photos", "--in-place", "--to", before, code=3)

    assert s3.get_object(**key, VersionId="null")["Body"].read() == b"later"


@pytest.mark.lengthy
@pytest.mark.parametrize("is_restored", [False, True])
def test_a_successor_does_not_vouch_for_a_bucket_that_was_deleted_with_a_denial(
    archive: Archive, new_node: NewNode, is_restored: bool
) -> None:
    node = archive.production
    archive.run(node, "setup")
    before = archive.proven_second(node)
    node.cli("backup", "stop")
    node = new_node() if is_restored else node
    s3, restore = node.s3(), ("restore", "photos", "--account", node.cluster.key[0], "--to", before)
    if is_restored:
        archive.run(node, *restore)
    s3.put_bucket_policy(**PHOTOS, Policy=policy({**deny("s3:GetObject", "arn:aws:s3:::photos/*"), "Principal": "*"}))
    for name in GOOD:
        s3.delete_object(**PHOTOS, Key=name)
    s3.delete_bucket(**PHOTOS)

    s3.create_bucket(**PHOTOS)
    assert "last settings of bucket photos" in archive.run(node, *restore, "--as", "beside", code=3)
    s3.delete_bucket(**PHOTOS)
    assert "last settings of bucket photos" in archive.run(node, *restore, code=3)


@pytest.mark.lengthy
@pytest.mark.parametrize("gap", ["stopped", "transferred"])
def test_an_earlier_deletion_does_not_vouch_for_a_restored_bucket(
    archive: Archive, new_node: NewNode, gap: str
) -> None:
    node, public = archive.production, allow("s3:GetObject", "arn:aws:s3:::photos/*")
    node.s3().create_bucket(Bucket="other")
    node.s3().put_bucket_policy(**PHOTOS, Policy=policy({**public, "Principal": "*"}))
    key = Account(node).key if gap == "transferred" else node.cluster.key
    archive.run(node, "setup")
    restore = ("restore", "photos", "--account", key[0], "--to", archive.proven_second(node))

    def delete(owner: tuple[str, str]) -> None:
        for name in GOOD:
            node.s3(owner).delete_object(**PHOTOS, Key=name)
        node.s3(owner).delete_bucket(**PHOTOS)

    delete(node.cluster.key)
    archive.save(node)
    if gap == "stopped":
        node.cli("backup", "stop")
    archive.run(node, *restore)
    if gap == "transferred":
        archive.save(node)
        archive.run(node, *restore)
    node.s3(key).delete_bucket_policy(**PHOTOS)
    if gap == "transferred":
        archive.save(node)
    delete(key)
    archive.run(node, "setup")

    if gap == "transferred":
        archive.save(node)
        node = new_node()
        key, restore = node.cluster.key, (*restore[:3], node.cluster.key[0], *restore[4:])
    assert "Withheld" in archive.run(node, *restore, code=3)
    assert attempt(node.s3(key).get_bucket_policy, **PHOTOS) == {"Error": 404}


@pytest.mark.lengthy
def test_a_bucket_that_is_deleted_by_accident_returns_with_its_policy_each_time(archive: Archive) -> None:
    node, s3, public = archive.production, archive.production.s3(), allow("s3:GetObject", "arn:aws:s3:::photos/*")
    s3.create_bucket(Bucket="other")
    archive.run(node, "setup")
    s3.put_bucket_policy(**PHOTOS, Policy=policy({**public, "Principal": "*"}))

    for _ in range(2):
        before = archive.proven_second(node)
        for name in GOOD:
            s3.delete_object(**PHOTOS, Key=name)
        s3.delete_bucket(**PHOTOS)
        archive.run(node, "restore", "photos", "--to", before)

        assert "GetObject" in s3.get_bucket_policy(**PHOTOS)["Policy"] and contents(s3, "photos") == GOOD
