"""Attacks on the source of a backup, and the restores that undo them."""

import dataclasses
import pathlib
import time
from collections.abc import Callable
from typing import Any

import pytest

from cluster import Node, until
from iam_accounts import Account, allow, client, deny, policy
from kv import Kv
from replicas import (
    ENABLED,
    PATIENCE_SECONDS,
    add_target,
    await_state,
    catch_up,
    end_second,
    health_codes,
    new_bucket,
    replicate,
    restore,
    rule,
    state,
    verify,
)

GOOD = {f"key-{number}": f"good {number}".encode() for number in range(5)}
DISABLED = {"Status": "Disabled"}


def versions(s3: Any, bucket: str) -> set[tuple[str, str]]:
    listing = s3.list_object_versions(Bucket=bucket)
    return {(it["Key"], it["VersionId"]) for it in listing.get("Versions", []) + listing.get("DeleteMarkers", [])}


def contents(s3: Any, bucket: str) -> dict[str, bytes]:
    keys = [it["Key"] for it in s3.list_objects_v2(Bucket=bucket).get("Contents", [])]
    return {key: s3.get_object(Bucket=bucket, Key=key)["Body"].read() for key in keys}


@dataclasses.dataclass
class Backup:
    """A versioned bucket with the objects `GOOD`, and its backup in another account of the same node."""

    node: Node
    source: str
    arn: str
    account: Account
    copy: str

    @property
    def s3(self) -> Any:
        return self.node.s3()

    def replicate(self, **elements: Any) -> None:
        replicate(self.s3, self.source, rule(self.arn, ExistingObjectReplication=ENABLED, **elements))

    def replicate_version_deletions(self) -> None:
        """Adds MinIO's element `DeleteReplication` to the rule, which boto3 does not know."""

        def extend(params: dict[str, Any], **_: Any) -> None:
            element = b"<DeleteReplication><Status>Enabled</Status></DeleteReplication>"
            assert b"</Rule>" in params["body"]
            params["body"] = params["body"].replace(b"</Rule>", element + b"</Rule>")

        s3 = client(self.node, "s3", self.node.cluster.key)
        s3.meta.events.register_first("before-call.s3.PutBucketReplication", extend)
        replicate(s3, self.source, rule(self.arn))

    def encrypt_everything(self) -> None:
        for key in contents(self.s3, self.source):
            self.s3.put_object(Bucket=self.source, Key=key, Body=b"ransom")
        catch_up(self.node, self.source)

    def send_to(self, node: Node) -> None:
        """Replicates the backup to the source bucket's name on `node`."""
        arn = add_target(self.node, node.endpoint, self.source, self.node.cluster.key)
        replicate(self.account.s3, self.copy, rule(arn, ExistingObjectReplication=ENABLED))
        catch_up(self.node, self.copy)
        assert verify(self.node, self.copy) == (0, {})
        self.account.s3.delete_bucket_replication(Bucket=self.copy)


@pytest.fixture
def backup(new_cluster: Callable[..., Any]) -> Backup:
    node = new_cluster(1, s3_config='lifecycle_day = "1s"').nodes[0]
    s3, account = node.s3(), Account(node)
    source, copy = new_bucket(s3), new_bucket(account.s3, versioned=True)
    # The first object becomes a null version.
    for key, body in GOOD.items():
        s3.put_object(Bucket=source, Key=key, Body=body)
        s3.put_bucket_versioning(Bucket=source, VersioningConfiguration=ENABLED)
    rights = (allow(action) for action in ("s3:Replicate*", "s3:List*", "kv:*"))
    writer = account.user("writer", *rights, deny("s3:DeleteObjectVersion"))
    made = Backup(node, source, add_target(node, node.endpoint, copy, writer), account, copy)
    made.replicate()
    catch_up(node, source)
    return made


def test_a_purge_of_the_source_spares_the_backup_and_is_undone_in_place(backup: Backup) -> None:
    s3, source, before = backup.s3, backup.source, end_second()
    backup.encrypt_everything()
    saved = versions(s3, source)
    backup.replicate_version_deletions()
    for key, version in saved:
        s3.delete_object(Bucket=source, Key=key, VersionId=version)
    catch_up(backup.node, source)
    assert versions(backup.account.s3, backup.copy) == saved and not versions(s3, source)

    backup.replicate(**DISABLED)
    backup.send_to(backup.node)

    assert restore(backup.node, source, before) == 0
    assert contents(s3, source) == GOOD


def test_the_source_cannot_replace_a_null_version_of_the_backup(backup: Backup) -> None:
    s3, source = backup.s3, backup.source
    s3.delete_bucket_replication(Bucket=source)
    s3.put_bucket_versioning(Bucket=source, VersioningConfiguration={"Status": "Suspended"})
    s3.put_object(Bucket=source, Key="key-0", Body=b"ransom")
    s3.put_bucket_versioning(Bucket=source, VersioningConfiguration=ENABLED)

    backup.replicate()

    found = await_state(backup.node, source, lambda found: found["condition"] == "incomplete")
    assert "s3:DeleteObjectVersion" in found["last_error"]
    assert contents(backup.account.s3, backup.copy) == GOOD


def test_a_restore_follows_undeletions_and_survives_the_lifecycle_rule(
    backup: Backup, new_cluster: Callable[..., Any], tmp_path: pathlib.Path
) -> None:
    s3, source, node = backup.s3, backup.source, backup.node
    marker = s3.delete_object(Bucket=source, Key="key-1")["VersionId"]
    mistake = s3.put_object(Bucket=source, Key="key-2", Body=b"mistake")["VersionId"]
    catch_up(node, source)
    s3.delete_object(Bucket=source, Key="key-1", VersionId=marker)
    s3.delete_object(Bucket=source, Key="key-2", VersionId=mistake)
    before = end_second()
    backup.encrypt_everything()
    expiry = {**ENABLED, "Filter": {}, "NoncurrentVersionExpiration": {"NoncurrentDays": 1}}
    s3.put_bucket_lifecycle_configuration(Bucket=source, LifecycleConfiguration={"Rules": [expiry]})
    until(lambda: len(versions(s3, source)) == len(GOOD), PATIENCE_SECONDS, lambda: "no version expired")
    catch_up(node, source)
    assert restore(node, source, before) == 3

    new, export = new_cluster(1, s3_config='lifecycle_day = "1s"').nodes[0], str(tmp_path / "export.json")
    (tmp_path / "passphrase").write_text("correct horse battery")
    flags = ("--passphrase-file", str(tmp_path / "passphrase"))
    node.cli("cluster", "export", export, *flags)
    assert "lifecycle rules that delete are disabled" in new.cli("cluster", "import", export, *flags).stdout
    backup.send_to(new)

    restored = new.s3(node.cluster.key)
    assert [it["Status"] for it in restored.get_bucket_lifecycle_configuration(Bucket=source)["Rules"]] == ["Disabled"]
    assert restore(new, source, before, key=node.cluster.key) == 0
    assert contents(restored, source) == GOOD


@pytest.mark.lengthy
def test_a_recreated_backup_is_not_caught_up(backup: Backup) -> None:
    node, source, remote = backup.node, backup.source, backup.account.s3
    for key, version in versions(remote, backup.copy):
        remote.delete_object(Bucket=backup.copy, Key=key, VersionId=version)
    remote.delete_bucket(Bucket=backup.copy)
    remote.create_bucket(Bucket=backup.copy)
    remote.put_bucket_versioning(Bucket=backup.copy, VersioningConfiguration=ENABLED)
    # A source relies on a response of its target for one second.
    time.sleep(1)

    assert state(node, source)["condition"] == "differs"
    assert "TARGET_DIFFERS" in health_codes(node, source)
    await_state(node, source, lambda found: f"{len(GOOD)} differences" in str(found["last_error"]))
    assert verify(node, source, "--repair")[0] == 1
    catch_up(node, source)
    assert contents(remote, backup.copy) == GOOD


def test_the_status_names_each_way_to_erase_a_backup(backup: Backup) -> None:
    node, source, account = backup.node, backup.source, backup.account

    def expect(cause: str | None, *statements: dict[str, Any]) -> None:
        document = policy(allow(["s3:Replicate*", "s3:List*", "kv:ListKeys"]), *statements)
        account.iam.put_user_policy(UserName="writer", PolicyName="main", PolicyDocument=document)
        await_state(node, source, lambda found: cause in (found["erasable"] or "") if cause else not found["erasable"])

    retain = deny("s3:DeleteObjectVersion", f"arn:aws:s3:::{backup.copy}/*")
    expect("deny s3:DeleteObjectVersion", deny("s3:DeleteObjectVersion", f"arn:aws:s3:::{backup.copy}/some/*"))
    assert "An attacker could erase" in node.cli("replication", "status").stdout
    expect("lifecycle rules", retain, allow("s3:PutLifecycleConfiguration", f"arn:aws:s3:::{backup.copy}"))
    expect(None, retain, allow("kv:*"))
    Kv(node).put(source, "entry", b"value")
    expect("kv:Replicate", retain, allow("kv:*"))
