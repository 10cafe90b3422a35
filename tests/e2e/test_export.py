"""`quorate cluster export` and `import`."""

import json
import shutil
import stat
from collections.abc import Callable
from pathlib import Path

import pytest

from cluster import REGION, Cluster, free_port
from iam_accounts import FULL_ACCESS, client, session_key
from programs import run, stored
from refusals import refused
from test_site_registry import works

CORS = {"CORSRules": [{"AllowedMethods": ["GET"], "AllowedOrigins": ["https://example.org"]}]}
KMS = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": "hr"}}]}
LOCK = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 1}}}
LIFECYCLE = {"Rules": [{"ID": "old", "Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Days": 9}}]}
OBJECTS = {"a/one": b"1", "two": b"22" * 50_000}
SETTINGS = [
    ("photos", "get_bucket_cors"),
    ("photos", "get_bucket_encryption"),
    ("photos", "get_bucket_lifecycle_configuration"),
    ("photos", "get_bucket_policy"),
    ("photos", "get_bucket_acl"),
    ("locked", "get_bucket_versioning"),
    ("locked", "get_object_lock_configuration"),
    ("locked", "get_bucket_notification_configuration"),
]


def as_json(node, *arguments):
    return json.loads(node.cli(*map(str, arguments), "-o", "json").stdout)


def actions(node, *arguments):
    return {it["entry"]: it["action"] for it in as_json(node, "cluster", "import", *arguments)["entries"]}


def error_of(node, *arguments):
    result = node.cli("cluster", *map(str, arguments), check=False)
    assert result.returncode == 1, result.stdout + result.stderr
    return result.stderr


def settings(s3):
    answers = [getattr(s3, call)(Bucket=bucket) for bucket, call in SETTINGS]
    return [{name: value for name, value in it.items() if name != "ResponseMetadata"} for it in answers]


@pytest.fixture(scope="module")
def source(new_module_cluster):
    """A node with something of every kind that an export contains. `user_key` is the key of an IAM user."""
    node = new_module_cluster(1).nodes[0]
    s3, iam = node.s3(), client(node, "iam", node.cluster.key)
    node.cli("encryption", "create", "hr")
    arn = as_json(node, "target", "add", "hook", f"http://127.0.0.1:{free_port()}/events")["arn"]
    s3.create_bucket(Bucket="photos")
    s3.put_bucket_cors(Bucket="photos", CORSConfiguration=CORS)
    s3.put_bucket_encryption(Bucket="photos", ServerSideEncryptionConfiguration=KMS)
    s3.put_bucket_lifecycle_configuration(Bucket="photos", LifecycleConfiguration=LIFECYCLE)
    public = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::photos/pub/*"}
    s3.put_bucket_policy(Bucket="photos", Policy=json.dumps({"Version": "2012-10-17", "Statement": [public]}))
    s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    s3.put_object_lock_configuration(Bucket="locked", ObjectLockConfiguration=LOCK)
    queue = {"Id": "all", "QueueArn": arn, "Events": ["s3:ObjectCreated:*"]}
    rules = {"QueueConfigurations": [queue]}
    s3.put_bucket_notification_configuration(Bucket="locked", NotificationConfiguration=rules)
    for key, body in OBJECTS.items():
        s3.put_object(Bucket="photos", Key=key, Body=body)
    s3.put_object(Bucket="photos", Key="a/one", Body=b"1", ServerSideEncryption="AES256")
    iam.create_user(UserName="app")
    iam.attach_user_policy(UserName="app", PolicyArn=FULL_ACCESS)
    made = iam.create_access_key(UserName="app")["AccessKey"]
    node.user_key = made["AccessKeyId"], made["SecretAccessKey"]
    return node


@pytest.fixture(scope="module")
def export(source, tmp_path_factory):
    """An export of `source`, and the flags with its passphrase."""
    folder = tmp_path_factory.mktemp("export")
    (folder / "passphrase").write_bytes(b"correct horse battery\r\n")
    flags = ("--passphrase-file", str(folder / "passphrase"))
    source.cli("cluster", "export", str(folder / "export.json"), *flags)
    return folder / "export.json", flags


def test_an_export_and_files_restore_into_a_cluster_with_another_secret(source, export, new_cluster, tmp_path):
    if not shutil.which("rclone"):
        pytest.skip("rclone is not installed")
    (file, flags), fresh, key = export, new_cluster(1).nodes[0], source.cluster.key
    config = tmp_path / "rclone.conf"
    remote = f"type = s3\nprovider = Other\naccess_key_id = {key[0]}\nsecret_access_key = {key[1]}\nregion = {REGION}"
    config.write_text(f"[old]\n{remote}\nendpoint = {source.endpoint}\n[new]\n{remote}\nendpoint = {fresh.endpoint}\n")
    rclone = ["rclone", "--config", config]
    run([*rclone, "sync", "--ignore-checksum", "old:", tmp_path / "objects"], HOME=tmp_path)

    assert set(actions(fresh, file, *flags, "--dry-run").values()) == {"create"}
    assert as_json(fresh, "bucket", "list") == []
    assert set(actions(fresh, file, *flags).values()) == {"create"}
    run([*rclone, "copy", "--ignore-checksum", "--s3-no-check-bucket", tmp_path / "objects", "new:"], HOME=tmp_path)
    run([*rclone, "check", "--download", tmp_path / "objects", "new:"], HOME=tmp_path)

    assert settings(fresh.s3(key)) == settings(source.s3())
    assert stored(fresh.s3(source.user_key), "photos") == OBJECTS
    assert fresh.s3(key).head_object(Bucket="photos", Key="two")["ServerSideEncryption"] == "aws:kms"
    assert "hook" in fresh.cli("target", "list").stdout
    assert set(actions(fresh, file, *flags).values()) == {"unchanged"}


def test_the_file_is_private_and_contains_no_secret(source, export):
    text = export[0].read_text()
    assert stat.S_IMODE(export[0].stat().st_mode) == 0o600
    assert "bucket photos" in json.loads(text)["contents"]
    for secret in (source.cluster.key[1], source.user_key[1], source.cluster.secret):
        assert secret not in text


def test_differences_are_refused_kept_or_overwritten_but_keys_are_never_replaced(source, new_cluster, tmp_path):
    node, key = new_cluster(1).nodes[0], source.cluster.key
    file, old_secret = tmp_path / "export.json", tmp_path / "secret"
    exported = source.cli("cluster", "export")
    assert "cluster.secret" in exported.stderr
    file.write_text(exported.stdout)
    old_secret.write_text(source.cluster.secret + "\n")
    flags = ("--passphrase-file", old_secret)
    node.s3().create_bucket(Bucket="own")
    node.s3().put_object(Bucket="own", Key="k", Body=b"own", ServerSideEncryption="AES256")
    assert "another cluster.secret" in error_of(node, "import", file)
    assert actions(node, file, *flags)["encryption key default, generation 1"] == "keep"

    s3, iam = node.s3(key), client(node, "iam", key)
    s3.delete_bucket_cors(Bucket="photos")
    s3.delete_bucket(Bucket="locked")
    iam.create_user(UserName="later")
    session = session_key(client(node, "sts", source.user_key).get_session_token())
    assert "bucket photos" in error_of(node, "import", file, *flags)
    assert node.cli("cluster", "import", str(file), *map(str, flags), "--dry-run").returncode == 3
    assert [it["Name"] for it in s3.list_buckets()["Buckets"]] == ["photos"]
    kept = actions(node, file, *flags, "--keep-existing")
    assert (kept["bucket photos"], kept["bucket locked"]) == ("keep", "create")

    assert actions(node, file, *flags, "--overwrite")["bucket photos"] == "overwrite"
    assert settings(s3) == settings(source.s3())
    assert [it["UserName"] for it in iam.list_users()["Users"]] == ["app"]
    with refused("InvalidToken"):
        client(node, "s3", session).list_buckets()
    assert set(actions(node, file, *flags).values()) == {"unchanged", "keep"}
    assert stored(node.s3(), "own") == {"k": b"own"}


def test_a_plain_export_needs_no_passphrase_in_a_cluster_with_the_same_secret(source, tmp_path):
    text = source.cli("cluster", "export").stdout
    windows = "\ufeff" + text.replace("\n", "\r\n")
    for number, content in enumerate([text.encode(), windows.encode(), windows.encode("utf-16-le")]):
        (tmp_path / str(number)).write_bytes(content)
        assert set(actions(source, tmp_path / str(number)).values()) == {"unchanged"}


@pytest.mark.parametrize("has_target", [True, False])
def test_an_export_through_a_symbolic_link_writes_the_target_as_a_private_file(source, tmp_path, has_target):
    link, target = tmp_path / "latest.json", tmp_path / "target.json"
    if has_target:
        target.write_text("an earlier export")
        target.chmod(0o644)
    link.symlink_to(target.name)

    source.cli("cluster", "export", str(link))

    assert link.is_symlink() and stat.S_IMODE(target.stat().st_mode) == 0o600
    assert json.loads(target.read_text())["contents"]


def test_damaged_files_and_wrong_passphrases_are_explained(source, export, tmp_path):
    (file, flags), bad = export, tmp_path / "bad"
    text = file.read_text()
    cases = {
        "truncated": text[: len(text) // 2],
        "checksum does not match": text.replace("bucket photos", "bucket fotos"),
        "format version 2": text.replace('"version": 1', '"version": 2'),
        "not an export": "[node]\n",
    }
    for message, content in cases.items():
        bad.write_text(content)
        assert message in error_of(source, "import", bad, *flags)
    assert "--passphrase-file" in error_of(source, "import", file)
    bad.write_text("not the passphrase")
    assert "passphrase is wrong" in error_of(source, "import", file, "--passphrase-file", bad)
    bad.write_text("short")
    assert "at least 8" in error_of(source, "export", file, "--passphrase-file", bad)
    assert file.read_text() == text
    assert "cannot write" in error_of(source, "export", tmp_path / "missing" / "export.json")


def test_an_import_does_not_undo_revocations(new_cluster: Callable[..., Cluster], tmp_path: Path) -> None:
    cluster, file = new_cluster(1), tmp_path / "export.json"
    node, keys = cluster.nodes[0], {name: cluster.create_key(name) for name in ("deleted", "rotated")}
    iam = client(node, "iam", cluster.key)
    for user in ("kept", "removed", "disabled", "orphan"):
        account = client(node, "iam", keys["deleted"]) if user == "orphan" else iam
        account.create_user(UserName=user)
        account.attach_user_policy(UserName=user, PolicyArn=FULL_ACCESS)
        made = account.create_access_key(UserName=user)["AccessKey"]
        keys[user] = made["AccessKeyId"], made["SecretAccessKey"]
    node.s3(keys["deleted"]).create_bucket(Bucket="owned")
    node.cli("cluster", "export", str(file))
    node.cli("key", "delete", keys["deleted"][0], "--force")
    keys["new"] = keys["rotated"][0], as_json(node, "key", "rotate", keys["rotated"][0])["secret_access_key"]
    iam.delete_access_key(UserName="removed", AccessKeyId=keys["removed"][0])
    iam.update_access_key(UserName="disabled", AccessKeyId=keys["disabled"][0], Status="Inactive")

    output = node.cli("cluster", "import", str(file), "--overwrite").stdout

    assert {name for name, key in keys.items() if works(node, key)} == {"kept", "new"}
    assert "quorate key rotate" in output
    assert set(actions(node, file).values()) == {"unchanged", "keep"}
    regained = keys["deleted"][0], as_json(node, "key", "rotate", keys["deleted"][0])["secret_access_key"]
    node.s3(regained).head_bucket(Bucket="owned")
