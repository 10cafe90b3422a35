"""A backup of all present and future buckets in Quorate and in MinIO: its restore after an attack, and its tests."""

import datetime
import json
import pathlib
import time
import urllib.parse
from typing import Any

import boto3
import botocore.exceptions
import pytest

from backup_pair import UNPROVEN, await_complete, settled_second, states, status
from cluster import Node, until
from content import MIB, data
from kv import Kv
from replicas import ENABLED, PATIENCE_SECONDS, Relay, end_second, put_parts
from test_backup_commands import Clusters, entries
from test_backup_manual import write_profile
from test_bucket_import import minio  # noqa: F401 (fixture)
from test_console import chromium, new_tab  # noqa: F401 (fixtures)
from test_ransomware import versions

STORES = ["quorate", pytest.param("minio", marks=[pytest.mark.lengthy, pytest.mark.needs("minio")])]
# MinIO hides, merges or rejects most of these keys.
KEYS = ["report", "report/page", "dir/", "a//b", "/../up", "x" * 300, "sp ace!", "é"]
UNTIL = (datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=1)).replace(microsecond=0)
KEPT = ("ETag", "Metadata", "WebsiteRedirectLocation", "ServerSideEncryption", "SSEKMSKeyId")
BUCKETS = ("present", "locked", "unversioned")
ARCHIVE = "quorate-backup-plain-archive"


class Stores(Clusters):
    """Production, and an S3 client for the owner of its backup."""

    owner: Any


@pytest.fixture(params=STORES)
def stores(request: pytest.FixtureRequest, new_cluster: Any, tmp_path: pathlib.Path) -> Stores:
    production = new_cluster(1).nodes[0]
    (tmp_path / "passphrase").write_text("correct horse battery")
    if request.param == "quorate":
        backup = new_cluster(1).nodes[0]
        write_profile(tmp_path / "backup.env", backup, backup.cluster.key)
        endpoint, key = backup.endpoint, backup.cluster.key
    else:
        server = request.getfixturevalue("minio")
        backup, endpoint, key = production, server.endpoint, server.key
        lines = [f"AWS_ENDPOINT_URL={endpoint}", f"AWS_ACCESS_KEY_ID={key[0]}", f"AWS_SECRET_ACCESS_KEY={key[1]}"]
        (tmp_path / "backup.env").write_text("\r\n".join(lines))
    made = Stores(production, backup, tmp_path)
    made.owner = s3_client(endpoint, key)
    production.s3().create_bucket(Bucket="present")
    production.s3().put_bucket_versioning(Bucket="present", VersioningConfiguration=ENABLED)
    fill(production, "present")
    return made


def s3_client(endpoint: str, key: tuple[str, str]) -> Any:
    options = {"aws_access_key_id": key[0], "aws_secret_access_key": key[1], "region_name": "us-east-1"}
    return boto3.client("s3", endpoint_url=endpoint, **options)


def fill(node: Node, bucket: str) -> None:
    s3 = node.s3()
    for key in KEYS:
        s3.put_object(Bucket=bucket, Key=key, Body=key.encode(), Metadata={"a": "b"}, Tagging="state=good")
    put_parts(s3, bucket, "parts", [5 * MIB, 10])
    s3.put_object(Bucket=bucket, Key="deleted", Body=data(1, 100))
    Kv(node).put(bucket, "text", b"good")
    s3.put_object(Bucket=bucket, Key="redirect", WebsiteRedirectLocation="/x")
    Kv(node).put(bucket, "deleted", b"good")


def model(node: Node, key: tuple[str, str], bucket: str) -> dict[str, Any]:
    s3, found = node.s3(key), {"entries": entries(node, key, bucket)}
    for listed in s3.list_objects_v2(Bucket=bucket).get("Contents", []):
        response = s3.get_object(Bucket=bucket, Key=listed["Key"])
        kept = {name: it for name, it in response.items() if name in KEPT or "ObjectLock" in name}
        tags = s3.get_object_tagging(Bucket=bucket, Key=listed["Key"])["TagSet"]
        found[listed["Key"]] = {"body": hash(response["Body"].read()), "tags": tags, **kept}
    return found


def attack(stores: Stores) -> None:
    """Damages every bucket in three steps, each of which reaches the backup."""
    node, s3 = stores.production, stores.production.s3()
    for bucket in BUCKETS:
        s3.put_object_tagging(Bucket=bucket, Key="report", Tagging={"TagSet": [{"Key": "state", "Value": "bad"}]})
    stores.save(node)
    for bucket in BUCKETS:
        for key in [*KEYS, "note"]:
            s3.put_object(Bucket=bucket, Key=key, Body=b"ransom")
        Kv(node).put(bucket, "text", b"ransom", resolve="lww")
        Kv(node).put(bucket, "note", b"ransom")
    stores.save(node)
    for bucket in BUCKETS:
        for key, version in versions(s3, bucket):
            if key not in ("note", "held", "retained"):
                s3.delete_object(Bucket=bucket, Key=key, VersionId=version)
    stores.save(node)


def codes(node: Node) -> set[str]:
    findings = json.loads(node.cli("status", "-o", "json", check=False).stdout)["health"]["findings"]
    return {it["code"] for it in findings}


def test_a_restore_equals_the_cluster_before_the_attack(stores: Stores, new_cluster: Any) -> None:
    old, key, s3 = stores.production, stores.production.cluster.key, stores.production.s3()
    stores.run(old, "setup")
    s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    old.cli("bucket", "create", "unversioned", "--kv", "siblings", "--owner", key[0])
    for bucket in BUCKETS[1:]:
        fill(old, bucket)
    s3.put_object(Bucket="locked", Key="held", Body=b"held", ObjectLockLegalHoldStatus="ON")
    s3.put_object(Bucket="locked", Key="retained", ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=UNTIL)
    await_complete(old, 3)
    exact = {it["bucket"] for it in status(old)["buckets"] if it["is_exact"]}
    assert exact == (set() if stores.backup is old else {"present", "locked"})
    for bucket in BUCKETS:
        name, version = next(it for it in versions(s3, bucket) if it[0] == "deleted")
        s3.delete_object(Bucket=bucket, Key=name, VersionId=version)
        Kv(old).delete(bucket, "deleted")
    # Each of these settings would alter, reject or delete restored objects.
    default = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}}
    s3.put_object_lock_configuration(Bucket="locked", ObjectLockConfiguration=default)
    denial = {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::present/*"}
    s3.put_bucket_policy(Bucket="present", Policy=json.dumps({"Version": "2012-10-17", "Statement": [denial]}))
    expiry = {**ENABLED, "ID": "old", "Filter": {"Prefix": "report"}, "Expiration": {"Date": "2020-01-01T00:00:00Z"}}
    s3.put_bucket_lifecycle_configuration(Bucket="present", LifecycleConfiguration={"Rules": [expiry]})
    later_key = old.cluster.create_key("later")
    good, before = {it: model(old, key, it) for it in BUCKETS}, stores.proven_second(old)

    s3.delete_bucket_policy(Bucket="present")
    s3.put_object_lock_configuration(Bucket="locked", ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"})
    attack(stores)
    planted, new = old.cluster.create_key("planted"), new_cluster(1).nodes[0]
    assert "finished restore" in stores.run(new, "restore", "--to", before, "--resume-lifecycle", code=1)
    output = stores.run(new, "restore", "--to", before)

    assert {it: model(new, key, it) for it in BUCKETS} == good
    keys, restored = new.cli("key", "list").stdout, new.s3(key)
    assert later_key[0] in keys and planted[0] not in keys
    assert restored.get_object_lock_configuration(Bucket="locked")["ObjectLockConfiguration"] == default
    assert "Deny" in restored.get_bucket_policy(Bucket="present")["Policy"]
    assert "would remove 2 current objects" in output and "starting with report, report/page" in output

    stores.run(new, "setup")
    stores.run(new, "test", "--all")
    now = settled_second(new, BUCKETS)
    for bucket in BUCKETS:
        stores.run(new, "restore", bucket, "--as", f"{bucket}-2", "--to", now)
        assert model(new, key, f"{bucket}-2") == good[bucket]
    assert restored.get_bucket_lifecycle_configuration(Bucket="present")["Rules"][0]["Status"] == "Disabled"
    stores.run(new, "restore", "--to", before, "--resume-lifecycle")
    assert restored.get_bucket_lifecycle_configuration(Bucket="present")["Rules"][0]["Status"] == "Enabled"


@pytest.mark.lengthy
def test_a_test_finds_an_emptied_copy_and_a_setup_repairs_it(stores: Stores) -> None:
    node, owner = stores.production, stores.owner
    stores.run(node, "setup")
    assert "has never passed a test" in node.cli("status", check=False).stdout
    assert "has passed" in stores.run(node, "test", "--sample", "3")
    assert "last passed a test 0 minutes ago" in node.cli("status", check=False).stdout
    passed, copy = status(node)["last_pass_unix_ms"], status(node)["buckets"][0]["copy"]
    until(lambda: node.metric("quorate_backup_test_passed_timestamp_seconds") == passed // 1000, 30, lambda: "metric")
    assert copy == (ARCHIVE if stores.backup is node else "present")
    assert owner.get_bucket_lifecycle_configuration(Bucket=copy)["Rules"][0]["NoncurrentVersionExpiration"] == {
        "NoncurrentDays": 30
    }

    before = end_second()
    for name, version in versions(owner, copy):
        owner.delete_object(Bucket=copy, Key=name, VersionId=version)
    if copy == ARCHIVE:
        owner.delete_bucket(Bucket=copy)
        owner.create_bucket(Bucket=copy, ObjectLockEnabledForBucket=True)

    assert ("FAILED" if copy == ARCHIVE else "FAILED present") in stores.run(node, "test", code=1)
    assert "BACKUP_TEST_FAILED" in codes(node) and status(node)["last_pass_unix_ms"] == passed
    stores.run(node, "setup")
    stores.run(node, "test", "--all")
    if copy == ARCHIVE:
        stores.run(node, "restore", "present", "--as", "old", "--to", before, code=1)
        assert [it["Name"] for it in node.s3().list_buckets()["Buckets"]] == ["present"]
    assert not any(code.startswith("BACKUP") for code in codes(node))
    stores.run(node, "restore", "present", "--as", "again", "--to", settled_second(node, ["present"]))
    assert model(node, node.cluster.key, "again") == model(node, node.cluster.key, "present")


@pytest.mark.lengthy
@pytest.mark.parametrize("stores", ["quorate"], indirect=True)
def test_only_the_operator_ends_a_backup(stores: Stores) -> None:
    node, s3 = stores.production, stores.production.s3()
    stores.run(node, "setup")
    rules = s3.get_bucket_replication(Bucket="present")["ReplicationConfiguration"]
    target = rules["Rules"][0]["Destination"]["Bucket"].split(":")[-1]
    assert "backup stop" in node.cli("target", "remove", target, "--force", check=False).stderr
    assert "(backup)" in node.cli("target", "list", "-o", "json").stdout
    node.cli("target", "test", target)

    s3.delete_bucket_replication(Bucket="present")
    s3.delete_object(Bucket="present", Key="deleted")
    until(lambda: node.cli("replication", "status", check=False).stdout.count(target), 30, lambda: "no rule")
    await_complete(node, 1)
    stores.run(node, "restore", "present", "--as", "again", "--to", settled_second(node, ["present"]))
    assert model(node, node.cluster.key, "again") == model(node, node.cluster.key, "present")

    await_complete(node, 2)
    rules["Rules"][0]["Status"] = "Disabled"
    s3.put_bucket_replication(Bucket="present", ReplicationConfiguration=rules)
    until(lambda: "BACKUP_INCOMPLETE" in codes(node), 30, lambda: str(status(node)))
    assert "rule is disabled" in node.cli("backup", "stop", check=False).stderr
    node.cli("backup", "stop", "--force")
    with pytest.raises(botocore.exceptions.ClientError, match="ReplicationConfigurationNotFound"):
        s3.get_bucket_replication(Bucket="present")
    assert json.loads(node.cli("target", "list", "-o", "json").stdout) == [] and "BACKUP_INCOMPLETE" not in codes(node)
    time.sleep(2)
    assert UNPROVEN in stores.run(node, "restore", "again", "--as", "stale", "--to", end_second(), code=3)


@pytest.mark.lengthy
def test_an_archive_has_no_rule_that_the_owner_of_a_bucket_could_remove(stores: Stores) -> None:
    node, s3 = stores.production, stores.production.s3()
    s3.create_bucket(Bucket="plain")
    fill(node, "plain")
    stores.run(node, "setup", "plain")
    assert json.loads(node.cli("target", "list", "-o", "json").stdout) == [] and status(node)["erasable"] is None
    with pytest.raises(botocore.exceptions.ClientError, match="ReplicationConfigurationNotFound"):
        s3.get_bucket_replication(Bucket="plain")

    s3.delete_bucket_replication(Bucket="plain")
    s3.delete_object(Bucket="plain", Key="deleted")
    node.cli("backup", "stop")

    copies = [it["Name"] for it in stores.owner.list_buckets()["Buckets"] if "-plain-" in it["Name"]]
    assert copies == [ARCHIVE] and not any(code.startswith("BACKUP") for code in codes(node))
    stores.run(node, "restore", "plain", "--as", "again", "--to", "latest")
    assert model(node, node.cluster.key, "again") == model(node, node.cluster.key, "plain")
    time.sleep(2)
    assert UNPROVEN in stores.run(node, "restore", "plain", "--as", "stale", "--to", end_second(), code=3)


@pytest.mark.lengthy
@pytest.mark.parametrize("stores", ["quorate"], indirect=True)
def test_an_archive_keeps_the_kms_key_and_a_cut_link_is_reported(stores: Stores) -> None:
    node, s3, profile = stores.production, stores.production.s3(), stores.folder / "backup.env"
    relay = Relay(urllib.parse.urlsplit(stores.backup.endpoint).port)
    direct = profile.read_text()
    profile.write_text(direct.replace(stores.backup.endpoint, relay.url))
    node.cli("encryption", "create", "team")
    s3.create_bucket(Bucket="plain")
    s3.put_object(Bucket="plain", Key="secret", Body=b"secret", ServerSideEncryption="aws:kms", SSEKMSKeyId="team")
    stores.run(node, "setup", "plain")
    good, before = model(node, node.cluster.key, "plain"), settled_second(node, ["plain"])

    relay.fault = lambda _method, _path: "reject"
    s3.put_object(Bucket="plain", Key="delayed", Body=b"delayed")
    during = end_second()
    # A restore trusts a save that arrives up to ten seconds late.
    time.sleep(12)
    until(lambda: states(node) == ["failing"], PATIENCE_SECONDS, lambda: str(status(node)))
    shown = node.cli("backup", "status")
    assert shown.returncode == 3 and "pending" in shown.stdout.lower() and "BACKUP_INCOMPLETE" in codes(node)
    relay.fault = lambda _method, _path: None
    await_complete(node, 1)

    assert UNPROVEN in stores.run(node, "restore", "plain", "--as", "during", "--to", during, code=3)
    stores.run(node, "restore", "plain", "--as", "before", "--to", before)
    assert model(node, node.cluster.key, "before") == good and good["secret"]["SSEKMSKeyId"] == "team"
    relay.close()


@pytest.mark.lengthy
@pytest.mark.needs("chromium")
@pytest.mark.parametrize("stores", ["quorate"], indirect=True)
def test_the_console_shows_the_age_of_the_last_test(stores: Stores, request: pytest.FixtureRequest) -> None:
    node = stores.production
    stores.run(node, "setup")
    stores.run(node, "test")

    page = request.getfixturevalue("new_tab")(node.admin_url).as_operator(node.cluster.token).page

    assert page.locator("dt:text('Test passed') + dd").inner_text().endswith(" s ago")
    assert "complete" in page.get_by_role("table", name="Copies").inner_text()
