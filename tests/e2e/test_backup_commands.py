"""`quorate backup setup` and `quorate backup restore`, against an attacker with all credentials of the source."""

import json
import pathlib
import time
import urllib.parse
from typing import Any

import pytest

from answers import assert_same, attempt
from backup_data import stored
from backup_pair import UNPROVEN, Pair, await_complete, settled_second, states, status
from cluster import Node, until
from iam_accounts import Account, allow, deny, policy
from kv import Kv
from refusals import refused
from replicas import ENABLED, PATIENCE_SECONDS, Relay, add_target, catch_up, end_second, replicate, rule, state
from test_backup_manual import write_profile
from test_entry_history import kv, values
from test_ransomware import GOOD, contents, versions

BUCKET = {"Bucket": "photos"}
FROM_COPY = "--from-copy"
EXPIRY = {**ENABLED, "ID": "short", "Filter": {}, "NoncurrentVersionExpiration": {"NoncurrentDays": 1}}


class Clusters(Pair):
    """Production, with the bucket `photos`, and the cluster for its backup."""

    def __init__(self, production: Node, backup: Node, folder: pathlib.Path) -> None:
        super().__init__(production, folder)
        self.backup = backup

    def protect(self) -> str:
        """Sets up the backup, and returns a time at which it was complete."""
        self.run(self.production, "setup", "photos")
        assert catch_up(self.production, "photos")["erasable"] is None
        assert status(self.production)["erasable"] is None
        return settled_second(self.production, ["photos"])

    def restore_copy(self, node: Node, *arguments: str) -> None:
        """Restores from the copies, and expects no warning besides that of every copy."""
        lines = self.run(node, "restore", *arguments, FROM_COPY, code=3).splitlines()
        remarks = [it for it in lines if it.startswith(("Warning", "Withheld")) and "restored earlier" not in it]
        assert remarks and all("is from a copy" in it for it in remarks), lines

    def attack(self) -> None:
        node, s3 = self.production, self.production.s3()
        for key in [*GOOD, "note"]:
            s3.put_object(**BUCKET, Key=key, Body=b"ransom")
        for key in ("text", "lease"):
            Kv(node).put("photos", key, b"ransom")
        catch_up(node, "photos")
        Kv(node).delete("photos", "text")
        for key, version in versions(s3, "photos"):
            s3.delete_object(**BUCKET, Key=key, VersionId=version)
        catch_up(node, "photos")


@pytest.fixture
def clusters(new_cluster: Any, tmp_path: pathlib.Path) -> Clusters:
    production, backup = new_cluster(1).nodes[0], new_cluster(1).nodes[0]
    write_profile(tmp_path / "backup.env", backup, backup.cluster.key)
    (tmp_path / "passphrase").write_text("correct horse battery")
    production.cli("bucket", "create", "photos", "--kv", "strong", "--owner", production.cluster.key[0])
    s3 = production.s3()
    s3.put_bucket_versioning(**BUCKET, VersioningConfiguration=ENABLED)
    for key, body in GOOD.items():
        s3.put_object(**BUCKET, Key=key, Body=body)
    Kv(production).put("photos", "text", b"good")
    return Clusters(production, backup, tmp_path)


def entries(node: Node, key: tuple[str, str], bucket: str) -> dict[str, Any]:
    return values(kv(node, key, "export", bucket).stdout)


@pytest.mark.parametrize("source", [pytest.param((), marks=pytest.mark.lengthy), (FROM_COPY,)], ids=["archive", "copy"])
def test_a_bucket_is_restored_beside_the_damaged_one(clusters: Clusters, source: tuple[str, ...]) -> None:
    node, key = clusters.production, clusters.production.cluster.key
    good = entries(node, key, "photos")
    clusters.protect()
    # This value has expired at the restore, but not yet in the restored second.
    Kv(node).put("photos", "lease", b"good", headers={"x-quorate-ttl": "12"})
    expiry, before = time.time() + 12, settled_second(node, ["photos"])
    clusters.attack()
    time.sleep(max(0, expiry + 0.5 - time.time()))

    assert "--as" in clusters.run(node, "restore", "photos", "--to", before, code=1)
    assert "starts at" in clusters.run(node, "restore", "photos", "--as", "again", "--to", "1d", code=1)
    assert "Would restore" in clusters.run(node, "restore", "photos", "--as", "again", "--to", before, "--dry-run")
    assert len(node.s3().list_buckets()["Buckets"]) == 1
    if source:
        clusters.restore_copy(node, "photos", "--as", "again", "--to", before)
    else:
        clusters.run(node, "restore", "photos", "--as", "again", "--to", before)

    restored = entries(node, key, "again")
    assert contents(node.s3(), "again") == GOOD and restored == good
    assert not contents(node.s3(), "photos")
    # The restore leaves no key or target behind, and the backup continues.
    assert json.loads(node.cli("user", "key", "list", "--account", key[0], "-o", "json").stdout) == []
    assert json.loads(clusters.backup.cli("target", "list", "-o", "json").stdout) == []
    node.s3().put_object(**BUCKET, Key="later", Body=b"later")
    catch_up(node, "photos")

    for name, version in versions(node.s3(), "again"):
        node.s3().delete_object(Bucket="again", Key=name, VersionId=version)
    kv(node, key, "delete", "again", "--all", "--force")
    node.s3().delete_bucket(Bucket="again")
    node.s3().create_bucket(Bucket="again")
    assert "again exists" in clusters.run(node, "restore", "photos", "--as", "again", "--to", before, *source, code=1)


def test_a_bucket_with_an_exact_copy_keeps_what_the_copy_lacks(clusters: Clusters) -> None:
    node, s3, at = clusters.production, clusters.production.s3(), {**BUCKET, "Key": "shared"}
    node.cli("bucket", "set", "photos", "--acls", "on")
    s3.put_object(**at, Body=b"old")
    s3.put_object(**at, Body=b"new", ACL="public-read")
    assert "--copies off" in clusters.run(node, "setup")
    good, before = stored(node, node.cluster.key, "photos"), clusters.proven_second(node)
    # The lifecycle rule of the copy does this once the retention has passed.
    oldest = s3.list_object_versions(**BUCKET, Prefix="shared")["Versions"][-1]
    clusters.backup.s3().delete_object(**at, VersionId=oldest["VersionId"])
    s3.delete_object(**BUCKET, Key="key-1")

    clusters.run(node, "restore", "photos", "--as", "again", "--to", before)
    clusters.run(node, "restore", "photos", "--in-place", "--prefix", "key-1", "--to", before)

    assert_same(stored(node, node.cluster.key, "again"), good)
    assert contents(s3, "photos") == GOOD | {"shared": b"new"}
    assert "ACLs" in clusters.run(node, "restore", "photos", "--as", "copy", "--to", before, FROM_COPY, code=3)
    assert "photos has no source now" in clusters.run(node, "setup", "--copies", "off")
    clusters.run(node, "setup")
    assert not any(it["is_exact"] for it in status(node)["buckets"])
    assert attempt(s3.get_bucket_replication, **BUCKET) == {"Error": 404}


@pytest.mark.lengthy
def test_an_exact_copy_returns_to_its_owner_and_stays_closed_while_it_is_restored(clusters: Clusters) -> None:
    node, s3, owner = clusters.production, clusters.production.s3(), Account(clusters.production)
    owner.s3.create_bucket(Bucket="own", ObjectLockEnabledForBucket=True)
    owner.s3.put_object(Bucket="own", Key="secret", Body=b"secret")
    denial = {**deny("s3:GetObject", "arn:aws:s3:::own/secret"), "Principal": "*"}
    owner.s3.put_bucket_policy(Bucket="own", Policy=policy(denial))
    user = node.s3(owner.user("reader", allow("s3:*")))
    clusters.run(node, "setup", "own")
    before = clusters.proven_second(node)
    for name, version in versions(owner.s3, "own"):
        owner.s3.delete_object(Bucket="own", Key=name, VersionId=version)
    owner.s3.delete_bucket(Bucket="own")
    s3.create_bucket(Bucket="own")

    restore = ("own", "--as", "again", "--to", before)
    with clusters.start(node, "restore", *restore, FROM_COPY) as process:
        assert any("verifying the copy" in line for line in process.stdout or ())
        process.kill()
    with refused("AccessDenied"):
        user.get_object(Bucket="again", Key="secret")
    clusters.restore_copy(node, *restore)

    assert [key for key, _ in versions(user, "again")] == ["secret"]
    for client in (user, owner.s3, s3):
        with refused("AccessDenied"):
            client.get_object(Bucket="again", Key="secret")
    with refused("AccessDenied"):
        s3.list_objects_v2(Bucket="again")


@pytest.mark.lengthy
def test_an_exact_copy_without_an_owner_is_restored(clusters: Clusters, new_cluster: Any) -> None:
    node, key = clusters.production, clusters.production.cluster.key
    node.cli("bucket", "create", "common")
    node.cli("key", "grant", key[0], "common", "--read", "--write", "--owner")
    node.s3().put_bucket_versioning(Bucket="common", VersioningConfiguration=ENABLED)
    node.s3().put_object(Bucket="common", Key="shared", Body=b"shared")
    Kv(node).put("common", "text", b"good")
    clusters.run(node, "setup")
    assert all(it["is_exact"] for it in status(node)["buckets"])
    before, new = clusters.proven_second(node), new_cluster(1).nodes[0]
    count = len(json.loads(new.cli("key", "list", "-o", "json").stdout))

    clusters.restore_copy(new, "--to", before)

    assert contents(new.s3(key), "common") == {"shared": b"shared"} and contents(new.s3(key), "photos") == GOOD
    assert entries(new, key, "common") == entries(node, key, "common")
    assert len(json.loads(new.cli("key", "list", "-o", "json").stdout)) == count + 1
    assert len(json.loads(new.cli("bucket", "info", "common", "-o", "json").stdout)["grants"]) == 1


def test_a_backup_whose_setup_did_not_finish_is_reported_as_incomplete(clusters: Clusters) -> None:
    node, backup, profile = clusters.production, clusters.backup, clusters.folder / "backup.env"
    relay, direct = Relay(urllib.parse.urlsplit(backup.endpoint).port), profile.read_text()
    relay.fault = lambda _method, path: "reject" if "key-0?quorate-replication" in path else None
    profile.write_text(direct.replace(backup.endpoint, relay.url))
    with clusters.start(node, "setup") as process:
        assert process.stdout and any("Waiting for the copies" in line for line in process.stdout)
        process.kill()
    until(lambda: "key-4" in contents(backup.s3(), "photos"), PATIENCE_SECONDS, lambda: "nothing was copied")
    until(lambda: status(node)["saved_unix_ms"], PATIENCE_SECONDS, lambda: str(status(node)))

    output = clusters.run(node, "restore", "photos", "--as", "part", "--to", end_second(), FROM_COPY, code=3)

    relay.close()
    assert "may lack data" in output or UNPROVEN in output
    assert "key-0" not in contents(node.s3(), "part")


@pytest.mark.lengthy
def test_an_interrupted_restore_of_a_cluster_is_resumed(clusters: Clusters, new_cluster: Any) -> None:
    old, key = clusters.production, clusters.production.cluster.key
    old.s3().put_bucket_lifecycle_configuration(**BUCKET, LifecycleConfiguration={"Rules": [EXPIRY]})
    old.s3().create_bucket(Bucket="scratch")
    # This quota is below the bucket's contents.
    old.cli("bucket", "set", "photos", "--max-objects", "3")
    good, before = entries(old, key, "photos"), clusters.protect()
    old.cli("bucket", "set", "photos", "--max-objects", "0")
    clusters.attack()
    planted, created = old.cluster.create_key("planted"), old.s3().list_buckets()["Buckets"][0]["CreationDate"]
    clusters.run(old, "setup", "photos")
    old.kill()
    new = new_cluster(3).nodes[0]

    for step in ("To resume", "verifying the copy", "copied and verified"):
        with clusters.start(new, "restore", "--to", before, FROM_COPY) as process:
            # A kill that comes late lets a run pass the next step too.
            next((line for line in process.stdout or () if step in line), None)
            process.kill()
    output = clusters.run(new, "restore", "--to", before, FROM_COPY, code=3)

    assert "bucket scratch has no backup" in output
    restored = entries(new, key, "photos")
    assert contents(new.s3(key), "photos") == GOOD and restored["text"] == good["text"]
    assert [it["Status"] for it in new.s3(key).get_bucket_lifecycle_configuration(**BUCKET)["Rules"]] == ["Disabled"]
    assert json.loads(new.cli("bucket", "info", "photos", "-o", "json").stdout)["quota"] == {"objects": 3}
    assert planted[0] not in new.cli("key", "list").stdout
    # The copy compares terms only between writes of buckets with the same creation date.
    assert new.s3(key).list_buckets()["Buckets"][0]["CreationDate"] > created and state(new, "photos")["rules"] == 0
    assert "another time" in clusters.run(new, "restore", "--to", end_second(), FROM_COPY, code=1)
    clusters.run(new, "setup", "photos")
    clusters.restore_copy(new, "photos", "--as", "again", "--to", settled_second(new, ["photos"]))
    assert contents(new.s3(key), "again") == GOOD and entries(new, key, "again") == good


@pytest.mark.lengthy
def test_the_setup_endangers_no_data_at_the_backup(clusters: Clusters, new_cluster: Any) -> None:
    node, backup = clusters.production, clusters.backup.s3()
    node.s3().create_bucket(Bucket="taken")
    node.s3().put_bucket_versioning(Bucket="taken", VersioningConfiguration=ENABLED)
    backup.create_bucket(Bucket="taken")

    clusters.run(node, "setup")

    assert "quorate-backup-exact-taken-" in node.cli("backup", "status").stdout
    assert state(node, "photos")["mode"] == "exact" and "Status" not in backup.get_bucket_versioning(Bucket="taken")
    assert "--force" in clusters.run(node, "setup", "photos", "--retention-days", "3", code=1)
    assert " 3d " in clusters.run(node, "setup", "photos", "--retention-days", "3", "--force")
    # The other copy keeps its retention, and its restore needs the settings in the archive.
    assert status(node)["retention_days"] == 30

    (clusters.folder / "passphrase").write_text("mistyped horse battery")
    assert "does not open" in clusters.run(node, "setup", "photos", code=1)
    clusters.run(node, "setup", "photos", "--force")

    other = new_cluster(1).nodes[0]
    other.s3().create_bucket(**BUCKET, ObjectLockEnabledForBucket=True)
    assert "holds the buckets of cluster" in clusters.run(other, "setup", code=1)
    assert "this cluster itself" in clusters.run(clusters.backup, "setup", code=1)


def test_a_repeated_setup_keeps_the_default_retention_of_the_backup(clusters: Clusters) -> None:
    enabled, backup = {"ObjectLockEnabled": "Enabled"}, clusters.backup.s3()
    clusters.run(clusters.production, "setup")
    assert backup.get_object_lock_configuration(**BUCKET)["ObjectLockConfiguration"] == enabled
    retained = {**enabled, "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 7}}}
    backup.put_object_lock_configuration(**BUCKET, ObjectLockConfiguration=retained)

    clusters.run(clusters.production, "setup")

    assert backup.get_object_lock_configuration(**BUCKET)["ObjectLockConfiguration"] == retained


def test_a_backup_without_a_manifest_is_restored_and_continued(clusters: Clusters, new_cluster: Any) -> None:
    """The first form of `backup setup` left only an export and a record for each bucket in the inventory."""
    node, backup, key = clusters.production, clusters.backup, clusters.backup.cluster.key
    history, owner, export = "backup-photos-history", backup.s3(), clusters.folder / "export.json"
    for name in ("quorate-backup", history):
        owner.create_bucket(Bucket=name)
    backup.cli("bucket", "create", "photos", "--kv", "strong", "--owner", key[0])
    owner.put_bucket_versioning(**BUCKET, VersioningConfiguration=ENABLED)
    owner.put_bucket_tagging(**BUCKET, Tagging={"TagSet": [{"Key": "quorate:entry-history", "Value": history}]})
    arn = add_target(node, backup.endpoint, "photos", key)
    replicate(node.s3(), "photos", rule(arn, ExistingObjectReplication=ENABLED))
    catch_up(node, "photos")
    leaked = node.cluster.create_key("leaked")
    node.s3().create_bucket(Bucket="gallery")
    public = {**allow("s3:GetObject", "arn:aws:s3:::gallery/*"), "Principal": "*"}
    node.s3().put_bucket_policy(Bucket="gallery", Policy=policy(public))
    node.cli("cluster", "export", "--passphrase-file", str(clusters.folder / "passphrase"), str(export))
    source, shape = json.loads(export.read_text())["cluster_id"], {"kv": "strong", "has_lock": False}
    coverage = {"source": source, "shape": shape, "since": 1, "retention_days": 9, "is_filled": True}
    owner.put_object(Bucket="quorate-backup", Key="buckets/photos", Body=json.dumps(coverage))
    owner.put_object(Bucket="quorate-backup", Key="exports/2020-01-01T00:00:00.000Z", Body=export.read_bytes())
    good, before = entries(node, node.cluster.key, "photos"), end_second()
    node.s3().delete_bucket_replication(**BUCKET)

    node.cli("key", "delete", leaked[0], "--force")
    node.s3().delete_bucket_policy(Bucket="gallery")
    node.s3().delete_bucket(Bucket="gallery")
    assert " 9d " in clusters.run(node, "setup")
    clusters.attack()
    new = new_cluster(1).nodes[0]
    output = clusters.run(new, "restore", "--to", before, code=3)

    # By its record, the copy is older than its retention.
    assert "Withheld" in output and "may lack its older versions" in output
    assert attempt(new.s3(leaked).list_buckets) == {"Error": 403}
    assert attempt(new.s3(node.cluster.key).get_bucket_policy, Bucket="gallery") == {"Error": 404}
    assert "last settings of bucket gallery are unknown" in output
    assert contents(new.s3(node.cluster.key), "photos") == GOOD and entries(new, node.cluster.key, "photos") == good


@pytest.mark.lengthy
def test_a_backup_stays_complete_when_its_bucket_gets_another_owner(clusters: Clusters) -> None:
    node, heir = clusters.production, Account(clusters.production)
    clusters.protect()
    await_complete(node, 1)

    node.cli("bucket", "set-owner", "photos", heir.key[0])

    heir.s3.put_object(**BUCKET, Key="later", Body=b"later")
    for _ in range(20):
        assert states(node) in (["complete"], ["following"])
        time.sleep(0.2)
    await_complete(node, 1)
    catch_up(node, "photos")
    assert contents(clusters.backup.s3(), "photos")["later"] == b"later"
