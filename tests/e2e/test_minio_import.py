"""`quorate import-iam`, with constructed exports and with the export of a real MinIO server."""

import json
import secrets
import subprocess
import urllib.request
import zipfile
from types import SimpleNamespace

import pytest
from botocore.exceptions import ClientError

from cluster import clean_environment, free_port, until
from iam_accounts import Account, allow, client, deny, policy
from minio_clients import SDKS, Shell
from refusals import refused

MINIO = SDKS / "minio-server" / "bin" / "minio"


@pytest.fixture
def account(cluster):
    return Account(cluster.nodes[0])


def import_iam(account, path, *flags):
    run = account.node.cli("import-iam", str(path), "--account", account.key[0], "-o", "json", *flags, check=False)
    assert run.stdout, run.stderr
    return run.returncode, json.loads(run.stdout)


def user_names(account):
    return [user["UserName"] for user in account.iam.list_users()["Users"]]


def export(ann, bob, guard):
    """Returns the files of an export in which both users may do everything, except that `guard` restricts `bob`."""
    return {
        "policies.json": {"all": json.loads(policy(allow(["s3:*"]))), "guard": json.loads(policy(guard))},
        "users.json": {name: {"secretKey": f"{name}-secret", "status": "enabled"} for name in (ann, bob)},
        "groups.json": {"guarded": {"status": "enabled", "members": [bob]}},
        "svcaccts.json": {f"{bob}-key": {"parent": bob, "secretKey": "key-secret", "status": "on"}},
        "user_mappings.json": {ann: {"policy": "all"}, bob: {"policy": "all"}},
        "group_mappings.json": {"guarded": {"policy": "guard"}},
    }


def names():
    return [f"{name}-{secrets.token_hex(4)}" for name in ("ann", "bob")]


def write_directory(directory, files):
    for name, contents in files.items():
        (directory / name).write_text(json.dumps(contents))
    return directory


def test_a_zip_file_is_imported_and_the_import_can_be_repeated(account, tmp_path):
    ann, bob = names()
    with zipfile.ZipFile(tmp_path / "export.zip", "w", zipfile.ZIP_DEFLATED) as archive:
        for name, contents in export(ann, bob, deny(["s3:PutObject"])).items():
            archive.writestr(f"iam-assets/{name}", json.dumps(contents))
    bucket = account.bucket()

    status, checked = import_iam(account, tmp_path / "export.zip", "--dry-run")
    assert (status, checked["imported"], checked["users"], user_names(account)) == (0, False, 2, [])
    for _ in range(2):
        assert import_iam(account, tmp_path / "export.zip") == (0, {**checked, "imported": True})

    client(account.node, "s3", (ann, f"{ann}-secret")).put_object(Bucket=bucket, Key="a", Body=b"1")
    restricted = client(account.node, "s3", (f"{bob}-key", "key-secret"))
    assert restricted.get_object(Bucket=bucket, Key="a")["Body"].read() == b"1"
    with refused("AccessDenied"):
        restricted.put_object(Bucket=bucket, Key="a", Body=b"2")


def test_a_user_is_never_imported_without_its_deny(account, tmp_path):
    ann, bob = names()
    unsupported = {**deny(["s3:PutObject"]), "Condition": {"NoSuchOperator": {"aws:username": bob}}}
    write_directory(tmp_path, export(ann, bob, unsupported))

    status, blocked = import_iam(account, tmp_path)
    assert (status, blocked["imported"], user_names(account)) == (1, False, [])
    assert [entity["name"] for entity in blocked["skipped"]] == ["guard", "guarded", bob, f"{bob}-key"]

    assert import_iam(account, tmp_path, "--skip-unsupported") == (0, {**blocked, "imported": True})
    assert user_names(account) == [ann]


def test_an_import_does_not_take_over_the_key_of_another_account(account, tmp_path):
    other = Account(account.node)
    write_directory(tmp_path, export(other.key[0], names()[1], deny(["s3:PutObject"])))

    status, outcome = import_iam(account, tmp_path)

    assert status == 1 and "is in use" in outcome["skipped"][0]["reason"]
    assert other.sts.get_caller_identity()["Account"] == other.number


@pytest.fixture
def minio(tmp_path):
    port, key = free_port(), ("minio-root", secrets.token_hex(8))
    environment = clean_environment(
        HOME=str(tmp_path),
        MINIO_ROOT_USER=key[0],
        MINIO_ROOT_PASSWORD=key[1],
        MINIO_UPDATE="off",
        MINIO_BROWSER="off",
        MINIO_CALLHOME_ENABLE="off",
    )
    command = [MINIO, "server", "--quiet", "--address", f"127.0.0.1:{port}", tmp_path / "drive"]
    endpoint = f"http://127.0.0.1:{port}"

    def is_ready():
        try:
            with urllib.request.urlopen(f"{endpoint}/minio/health/cluster", timeout=5):
                return True
        except OSError:
            return False

    with subprocess.Popen(command, env=environment, stdout=subprocess.DEVNULL) as process:
        try:
            until(is_ready, 60, lambda: "MinIO did not start")
            yield SimpleNamespace(endpoint=endpoint, port=port, key=key)
        finally:
            process.kill()


SCRIPT = """
for name in home whole guarded; do mc admin policy create store $name $name.json; done
for name in ann bob cat dan eve fay gus; do mc admin user add store $name $name-secret; done
mc admin policy attach store home --user ann
mc admin policy attach store whole --user bob
mc admin policy attach store readwrite guarded --user cat
mc admin policy attach store readwrite --user dan
mc admin user disable store dan
mc admin group add store readers eve
mc admin policy attach store readonly --group readers
mc admin group add store former gus
mc admin policy attach store readwrite --group former
mc admin policy attach store whole --user gus
mc admin group disable store former
mc admin policy attach store consoleAdmin --user fay
mc admin user svcacct add store bob --access-key inheriting --secret-key inheriting-secret
mc admin user svcacct add store fay --access-key narrowed --secret-key narrowed-secret --policy whole.json
mc admin user svcacct add store fay --access-key disabled --secret-key disabled-secret
mc admin user svcacct disable store disabled
mc admin accesskey create store --access-key of-root --secret-key of-root-secret --expiry-duration 24h
mc admin cluster iam export store
"""
KEYS = ["ann", "bob", "cat", "dan", "eve", "fay", "gus", "inheriting", "narrowed", "disabled", "of-root"]


def permitted_requests(server, root_key):
    """Creates the test's buckets, and returns the requests that each key may send."""
    root, permitted = client(server, "s3", root_key), set()
    for bucket in ("migrated", "migrated-secrets"):
        root.create_bucket(Bucket=bucket)
        root.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
        for name in KEYS:
            target = {"Bucket": bucket, "Key": "ann/file"}
            version = root.put_object(**target, Body=b"1")["VersionId"]
            requests = {
                "list": ("list_objects_v2", {"Bucket": bucket}),
                "list home": ("list_objects_v2", {"Bucket": bucket, "Prefix": "ann/"}),
                "get": ("get_object", target),
                "put home": ("put_object", {**target, "Body": b"2"}),
                "put": ("put_object", {**target, "Key": "other", "Body": b"2"}),
                "delete": ("delete_object", target),
            }
            if name == "cat":
                requests["get version"] = ("get_object", {**target, "VersionId": version})
                requests["delete version"] = ("delete_object", {**target, "VersionId": version})
            for label, (operation, arguments) in requests.items():
                # Each request gets a new connection, because MinIO closes the connection after some denials.
                s3 = client(server, "s3", (name, f"{name}-secret"))
                try:
                    getattr(s3, operation)(**arguments)
                    permitted.add((name, bucket, label))
                except ClientError as error:
                    assert error.response["ResponseMetadata"]["HTTPStatusCode"] == 403, (name, label, error)
    return permitted


@pytest.mark.alone
@pytest.mark.needs("mc")
def test_imported_keys_have_the_same_rights_as_in_minio(account, minio, tmp_path):
    bucket = "arn:aws:s3:::migrated"
    own_prefix = {"StringLike": {"s3:prefix": ["${aws:username}/*"]}}
    documents = {
        "home": policy(
            allow(["s3:GetObject", "s3:PutObject"], [bucket + "/${aws:username}/*"]),
            {**allow(["s3:ListBucket"], [bucket]), "Condition": own_prefix},
        ),
        "whole": policy(allow(["s3:*"], [f"{bucket}/*"])),
        "guarded": policy(
            deny(["s3:ListBucket", "s3:GetObject", "s3:DeleteObject"], [f"{bucket}-secrets/*"]),
            {"Effect": "Deny", "Action": ["admin:CreateServiceAccount"]},
        ),
    }
    for name, text in documents.items():
        (tmp_path / f"{name}.json").write_text(text)
    Shell(minio.port, minio.key, tmp_path)(SCRIPT)

    status, outcome = import_iam(account, tmp_path / "store-iam-info.zip", "--minio-root", minio.key[0])

    assert (status, outcome["skipped"], outcome["users"], outcome["access_keys"]) == (0, [], 7, 4)
    expected = permitted_requests(minio, minio.key)
    assert {name for name, _, _ in expected} == set(KEYS) - {"dan", "gus", "disabled"}
    assert permitted_requests(account.node, account.key) == expected
