"""The history of key-value entries at a backup, and `quorate kv export --at`."""

import dataclasses
import json
import pathlib
import urllib.parse
from typing import Any

import pytest

from cluster import Cluster, Node
from iam_accounts import Account, Key, allow, client, deny
from kv import Kv
from refusals import refused
from replicas import Relay, add_target, await_state, catch_up, end_second, replicate, rule, verify
from test_kv_features import MODES, create_bucket, update

TAG = "quorate:entry-history"
LONG_KEY = "k" * 1024
RIGHTS = allow(["s3:Replicate*", "s3:List*", "kv:ListKeys", "kv:Replicate"])


def kv(node: Node, key: Key, *arguments: str, check: bool = True) -> Any:
    flags = ["--endpoint", node.kv_url, "--access-key-id", key[0], f"--secret-access-key={key[1]}"]
    return node.cli("kv", *arguments, *flags, check=check)


def values(export: str) -> dict[str, Any]:
    """Returns the records of an export, without the exact expiry times, which an import changes."""
    records = [json.loads(line) for line in export.splitlines()]
    for value in (value for record in records for value in record.get("values", [])):
        value["expires"] = "expires" in value
    return {record["key"]: record for record in records}


@dataclasses.dataclass
class Backup:
    """A bucket, and its backup in another account, which has given the source the key `writer`."""

    node: Node
    source: str
    account: Account
    copy: str
    writer: Key

    @classmethod
    def of(cls, cluster: Cluster, mode: str, *rights: Any) -> "Backup":
        node = cluster.nodes[0]
        source, account = create_bucket(cluster, mode), Account(node)
        made = cls(node, source, account, f"{source}-copy", account.user("writer", *rights))
        node.cli("bucket", "create", made.copy, "--kv", mode, "--owner", account.key[0])
        made.name_history(account.bucket())
        replicate(node.s3(), source, rule(add_target(node, node.endpoint, made.copy, made.writer)))
        return made

    def name_history(self, bucket: str, key: Key | None = None) -> None:
        s3 = client(self.node, "s3", key or self.account.key)
        s3.put_bucket_tagging(Bucket=self.copy, Tagging={"TagSet": [{"Key": TAG, "Value": bucket}]})

    def export(self, *flags: str, check: bool = True) -> Any:
        flags = ("--s3-endpoint", self.node.endpoint, *flags)
        return kv(self.node, self.account.key, "export", self.copy, *flags, check=check)


@pytest.mark.parametrize("mode", MODES)
def test_entries_are_restored_to_a_time_before_the_attack(cluster: Cluster, mode: str, tmp_path: pathlib.Path) -> None:
    backup = Backup.of(cluster, mode, RIGHTS)
    node, source, api = backup.node, backup.source, Kv(backup.node)
    for key in ("text", "undone", "untouched", LONG_KEY):
        api.put(source, key, b"early", resolve="lww")
    catch_up(node, source)
    api.put(source, "text", b"good", headers={"x-quorate-ttl": "3600", "content-type": "text/x"}, resolve="lww")
    api.delete(source, "undone")
    update(api, source, "counter", increment=5)
    update(api, source, "set", add=["milk", "tea"])
    catch_up(node, source)
    good, before = values(kv(node, cluster.key, "export", source).stdout), end_second()
    assert set(good) == {"text", "untouched", LONG_KEY, "counter", "set"}

    api.put(source, "text", b"ransom", resolve="lww")
    api.put(source, "unwanted", b"ransom")
    update(api, source, "counter", increment=1)
    catch_up(node, source)
    assert set(values(backup.export("--at", before, "--prefix", "un").stdout)) == {"untouched"}
    kv(node, cluster.key, "delete", source, "--all", "--force")
    catch_up(node, source)
    assert not backup.export().stdout and verify(node, source) == (0, {})

    backup.export("--at", before, "--file", str(tmp_path / "good.jsonl"))
    kv(node, cluster.key, "import", source, "--file", str(tmp_path / "good.jsonl"))
    assert values(kv(node, cluster.key, "export", source).stdout) == good


def test_the_key_of_the_source_cannot_bypass_the_history(cluster: Cluster) -> None:
    backup = Backup.of(cluster, "strong", RIGHTS)
    node, source, api = backup.node, backup.source, Kv(backup.node)
    api.put(source, "key", b"good")
    catch_up(node, source)
    saved = backup.export().stdout

    assert "kv:DeleteValue" in kv(node, backup.writer, "delete", backup.copy, "key", check=False).stderr
    with refused("AccessDenied"):
        backup.name_history(backup.account.bucket(), backup.account.user("tagger", allow("s3:*")))
    # The bucket of another account cannot take the history, so the deletion waits.
    backup.name_history(source)
    api.delete(source, "key")
    await_state(node, source, lambda found: TAG in str(found["last_error"]))

    assert backup.export().stdout == saved != ""


@pytest.mark.parametrize("obstacle", ["no history", "denied"])
def test_the_replicate_action_needs_a_history_and_yields_to_a_deny(cluster: Cluster, obstacle: str) -> None:
    backup = Backup.of(cluster, "strong", RIGHTS, *([deny("kv:PutValue")] if obstacle == "denied" else []))
    if obstacle == "no history":
        backup.account.s3.delete_bucket_tagging(Bucket=backup.copy)
        assert TAG in backup.export("--at", "1h", check=False).stderr

    Kv(backup.node).put(backup.source, "key", b"value")

    await_state(backup.node, backup.source, lambda found: found["condition"] == "objects_only")
    assert not backup.export().stdout


def test_an_export_of_the_past_needs_its_history_and_survives_a_change(cluster: Cluster) -> None:
    backup = Backup.of(cluster, "strong", RIGHTS)
    node, s3 = backup.node, backup.account.s3
    Kv(node).put(backup.source, "key", b"good")
    catch_up(node, backup.source)
    history = s3.get_bucket_tagging(Bucket=backup.copy)["TagSet"][0]["Value"]
    expiry = {"Status": "Enabled", "Filter": {"Prefix": backup.copy}, "Expiration": {"Days": 1}}
    s3.put_bucket_lifecycle_configuration(Bucket=history, LifecycleConfiguration={"Rules": [expiry]})

    assert "expires after 1 day" in backup.export("--at", "25h", check=False).stderr

    def delete_before_the_scan(_method: str, _path: str) -> None:
        Kv(node).delete(backup.source, "key")
        catch_up(node, backup.source)

    relay = Relay(urllib.parse.urlsplit(node.kv_url).port)
    relay.fault = delete_before_the_scan
    key, before = backup.account.key, end_second()
    flags = ["--access-key-id", key[0], f"--secret-access-key={key[1]}", "--s3-endpoint", node.endpoint]
    result = node.cli("kv", "export", backup.copy, "--at", before, "--endpoint", relay.url, *flags)
    relay.close()
    assert set(values(result.stdout)) == {"key"} and not backup.export().stdout
