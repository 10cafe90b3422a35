"""The commands of docs/operations/backup-and-restore.md, run against three clusters."""

import datetime
import os
import pathlib
import re
import shlex
import textwrap
from typing import Any

import pytest

from answers import attempt
from backup_pair import status
from cluster import REGION, Node
from programs import run
from replicas import MIB, catch_up, put_parts, state

OPERATIONS = pathlib.Path(__file__).parents[2] / "docs/operations"
PAGES = [OPERATIONS / "backup-and-restore.md", OPERATIONS / "manual-backups.md"]
BUCKET = {"Bucket": "photos"}


def write_profile(file: pathlib.Path, node: Node, key: tuple[str, str]) -> None:
    variables = {
        "QUORATE_ADMIN_URL": node.admin_url,
        "QUORATE_ADMIN_TOKEN": node.cluster.token,
        "QUORATE_KV_URL": node.kv_url,
        "AWS_ENDPOINT_URL": node.endpoint,
        "AWS_ACCESS_KEY_ID": key[0],
        "AWS_SECRET_ACCESS_KEY": key[1],
    }
    file.write_text("".join(f"export {name}={shlex.quote(value)}\n" for name, value in variables.items()))


def follow(heading: str, directory: pathlib.Path, **variables: str) -> None:
    """Runs the shell commands of one section of the manual in a new shell."""
    manual = "".join(page.read_text() for page in PAGES)
    section = manual.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    blocks = [textwrap.dedent(block) for block in re.findall(r"```sh\n(.*?) *```", section, re.DOTALL)]
    assert blocks
    run(
        ["bash", "-euc", "\n".join(["cd", *blocks])],
        HOME=directory,
        PATH=f"{directory}:{os.environ['PATH']}",
        AWS_DEFAULT_REGION=REGION,
        AWS_EC2_METADATA_DISABLED="true",
        **variables,
    )


def kv(node: Node, key: tuple[str, str], *arguments: str) -> str:
    flags = ["--endpoint", node.kv_url, "--access-key-id", key[0], f"--secret-access-key={key[1]}"]
    return str(node.cli("kv", *arguments, *flags).stdout)


def snapshot(s3: Any) -> list[Any]:
    """Returns every delete marker, and everything that a client can read about each version."""
    listing = s3.list_object_versions(**BUCKET)
    found: list[Any] = [(it["Key"], it["VersionId"], it["IsLatest"]) for it in listing.get("DeleteMarkers", [])]
    for version in listing["Versions"]:
        where = {**BUCKET, "Key": version["Key"], "VersionId": version["VersionId"]}
        response = s3.get_object(**where, ChecksumMode="ENABLED")
        response |= {"Body": hash(response["Body"].read()), "ResponseMetadata": None, "ReplicationStatus": None}
        found.append((version["Key"], response, s3.get_object_tagging(**where)["TagSet"]))
    return found


def fill(node: Node) -> None:
    s3 = node.s3()
    for name in ("hr", "finance"):
        node.cli("encryption", "create", name)
    s3.create_bucket(**BUCKET, ObjectLockEnabledForBucket=True)
    default = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": "hr"}}
    s3.put_bucket_encryption(**BUCKET, ServerSideEncryptionConfiguration={"Rules": [default]})
    until = datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=1)
    objects: dict[str, dict[str, Any]] = {
        "described": {"ContentType": "text/x", "ContentEncoding": "gzip", "Metadata": {"a": "b"}, "Tagging": "k=v"},
        "kms": {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "alias/finance", "BucketKeyEnabled": True},
        "sse-s3": {"ServerSideEncryption": "AES256"},
        "retained": {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": until},
        "held": {"ObjectLockLegalHoldStatus": "ON"},
        "deleted": {},
    }
    for key, options in objects.items():
        for body in (b"old", b"new"):
            s3.put_object(**BUCKET, Key=key, Body=body, **options)
    s3.delete_object(**BUCKET, Key="deleted")
    # An object of this size is replicated in chunks.
    put_parts(s3, "photos", "parts", [33 * MIB, 10])


@pytest.mark.lengthy
def test_the_manual_restores_everything_and_leaves_the_backup_unchanged(
    new_cluster: Any, tmp_path: pathlib.Path
) -> None:
    production, backup, new = (new_cluster(1).nodes[0] for _ in range(3))
    key = production.cluster.key
    write_profile(tmp_path / "production.env", production, key)
    write_profile(tmp_path / "backup.env", backup, backup.cluster.key)
    write_profile(tmp_path / "new.env", new, key)
    (tmp_path / "passphrase").write_text("correct horse battery\n")
    (tmp_path / "quorate").symlink_to(pathlib.Path(production.binary).resolve())
    fill(production)
    kv(production, key, "put", "photos", "value", "text", "--ttl", "3600")
    kv(production, key, "increment", "photos", "counter")
    kv(production, key, "add", "photos", "set", "milk")
    entries = kv(production, key, "export", "photos")
    # The backup cluster lacks the other key.
    backup.cli("encryption", "create", "hr")

    follow("Setting up a backup", tmp_path)
    assert state(production, "photos")["erasable"] is None
    original, saved = snapshot(production.s3()), snapshot(backup.s3())
    created = production.s3().list_buckets()["Buckets"][0]["CreationDate"]
    production.kill()
    follow("Restoring a backup", tmp_path)

    assert snapshot(new.s3(key)) == original
    assert kv(new, key, "export", "photos") == entries and len(entries.splitlines()) == 3
    assert new.s3(key).list_buckets()["Buckets"][0]["CreationDate"] == created
    assert attempt(new.s3(key).get_bucket_replication, **BUCKET) == {"Error": 404}
    assert backup.s3().head_object(**BUCKET, Key="held")["SSEKMSKeyId"] == "hr"

    follow("Resuming the backup", tmp_path)
    catch_up(new, "photos")
    assert snapshot(backup.s3()) == saved
    new.s3(key).put_object(**BUCKET, Key="later", Body=b"later")
    catch_up(new, "photos")
    (resumed,) = status(new)["buckets"]
    assert backup.s3().get_object(Bucket=resumed["copy"], Key="later")["Body"].read() == b"later"
