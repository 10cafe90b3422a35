"""Takeovers of drives with damaged, foreign and unusual files. Only verified files may be removed."""

import base64
import json
import pathlib
import shutil
from typing import Any

import pytest

from cluster import PATIENCE_SECONDS, until
from content import MIB, data
from minio_server import s3_client, statement
from test_takeover import Takeover, new_takeover  # noqa: F401 (fixture)

pytestmark = [pytest.mark.lengthy, pytest.mark.needs("minio", "mc")]


@pytest.fixture
def it(new_takeover: Any) -> Any:  # noqa: F811
    """Returns four empty drives."""
    return new_takeover("2025", 4)


def write(path: pathlib.Path, content: bytes = b"foreign") -> pathlib.Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content)
    return path


def findings(it: Takeover) -> str:
    checked = it.check()
    return checked.stdout + checked.stderr


@pytest.mark.parametrize("flags", [[], ["--free-old-files"]], ids=["kept", "freed"])
def test_the_finish_leaves_what_no_version_accounts_for(it: Takeover, flags: list[str]) -> None:
    with it.minio:
        it.minio.s3.create_bucket(Bucket="photos")
        for key in ("intact", "orphan", "minority"):
            it.minio.s3.put_object(Bucket="photos", Key=key, Body=data(1, 2 * MIB))
        upload = it.minio.s3.create_multipart_upload(Bucket="photos", Key="open")["UploadId"]
        it.minio.s3.upload_part(Bucket="photos", Key="open", UploadId=upload, PartNumber=1, Body=data(2, MIB))
    for drive in it.drives:
        (drive / "photos/orphan/xl.meta").unlink()
        write(drive / "@eaDir/thumbnail")
        write(drive / "#recycle/old")
    for drive in it.drives[1:]:
        (drive / "photos/minority/xl.meta").unlink()
    unnamed = write(it.drives[0] / "photos/intact/00000000-0000-4000-8000-000000000001/part.1")
    staying = {"orphan", "minority", "multipart", "@eaDir", "#recycle", unnamed.parent.name}
    expected = {path: digest for path, digest in it.files().items() if staying & set(path.parts)}

    found = findings(it)
    assert "photos/minority" in found and "1 open multipart upload" in found and "Cannot keep the bucket" not in found
    it.server.start("--take-over", *flags)
    it.server.cli("migrate", "finish", "--yes")

    assert it.files() == expected
    it.server.kill()
    it.server.start("--take-over")
    assert it.s3.get_object(Bucket="photos", Key="intact")["Body"].read() == data(1, 2 * MIB)


def test_unread_files_of_minio_are_listed(it: Takeover) -> None:
    with it.minio:
        it.minio.s3.create_bucket(Bucket="photos")
    for own in (drive / ".minio.sys" for drive in it.drives):
        for key in ("buckets/photos/policy.json", "config/iam/future.json", "config/tier-config.bin"):
            shutil.copytree(own / "config/iam/format.json", own / key)

    found = findings(it)

    assert "buckets/photos/policy.json" in found and "config/iam/future.json" in found and "remote tiers" in found


def test_drives_that_rustfs_has_used_are_refused(it: Takeover) -> None:
    with it.minio:
        it.minio.s3.create_bucket(Bucket="photos")
    write(it.drives[2] / ".rustfs.sys/format.json")

    checked = it.check()

    assert checked.returncode == 1 and "RustFS" in checked.stderr and "running server" in checked.stderr


def test_healed_drives_count_as_present(it: Takeover) -> None:
    with it.minio:
        it.minio.s3.create_bucket(Bucket="photos")
        it.minio.s3.put_object(Bucket="photos", Key="k", Body=data(1, 2 * MIB))
    it.server.erase(it.drives[0])
    tracker = it.drives[0] / ".minio.sys/buckets/.healing.bin"
    with it.minio:
        until(lambda: tracker.exists() and b"Finished\xc3" in tracker.read_bytes(), 2 * PATIENCE_SECONDS, str)
    for drive in it.drives[1:]:
        write(drive / tracker.relative_to(it.drives[0]), tracker.read_bytes())

    it.server.start("--take-over")
    it.finish()

    assert it.s3.get_object(Bucket="photos", Key="k")["Body"].read() == data(1, 2 * MIB)


def test_a_decommissioned_pool_does_not_replace_an_active_one(new_takeover: Any) -> None:  # noqa: F811
    it = new_takeover("2025", 8)
    drained, active = it.minio.arguments = [f"{it.server.directory}/d{{{span}}}" for span in ("1...4", "5...8")]
    with it.minio:
        it.minio.s3.create_bucket(Bucket="photos")
        for key in "abcdefgh":
            it.minio.s3.put_object(Bucket="photos", Key=key, Body=key.encode())
        it.minio.mc(f"mc admin decommission start store '{drained}'")
        until(lambda: "Complete" in it.minio.mc("mc admin decommission status store"), PATIENCE_SECONDS, str)

    for arguments, is_complete in (([drained], False), ([active], True), ([drained, active], True)):
        it.server.arguments = arguments
        assert ("pool that may be missing" not in findings(it)) == is_complete, arguments
    it.server.start("--take-over")
    it.finish()

    assert it.keys("photos") == list("abcdefgh")


def test_unusual_objects_and_names_arrive(it: Takeover) -> None:
    context = base64.b64encode(b'{"purpose":"test"}').decode()
    policy = {"Version": "2012-10-17", "Statement": [statement("Allow", ["s3:GetObject"], "photos/*")]}
    document = write(it.minio.home / "policy.json", json.dumps(policy).encode())
    with it.minio:
        at = {"Bucket": "photos"}
        it.minio.s3.create_bucket(**at)
        kms = {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "main", "SSEKMSEncryptionContext": context}
        it.minio.s3.put_object(**at, Key="original", Body=b"secret", **kms)
        it.minio.s3.copy_object(**at, Key="copy", CopySource="photos/original", ServerSideEncryption="AES256")
        it.minio.s3.put_object(**at, Key="tagged", Body=b"secret", Tagging="aws%3Aname=value")
        it.minio.mc(f"mc admin policy create store urn:site:rw {document}")
        it.minio.mc("mc admin user add store ann@site ann-secret-key")
        it.minio.mc("mc admin policy attach store urn:site:rw --user ann@site")
    assert b"Encryption-Context" in (it.drives[0] / "photos/copy/xl.meta").read_bytes()

    it.server.start("--take-over")
    it.finish()

    ann = s3_client(it.server.s3_url, ("ann@site", "ann-secret-key"))
    for key in ("original", "copy", "tagged"):
        assert ann.get_object(**at, Key=key)["Body"].read() == b"secret"
    assert it.s3.get_object_tagging(**at, Key="tagged")["TagSet"] == [{"Key": "aws:name", "Value": "value"}]
