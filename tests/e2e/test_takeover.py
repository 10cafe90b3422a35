"""Takeovers of drives that a real MinIO wrote. Quorate must give the answers that MinIO gave."""

import contextlib
import functools
import json
import os
import pathlib
import random
import shutil
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any

import pytest

from answers import Answers, assert_same, attempt, contents, listing, permissions
from cluster import PATIENCE_SECONDS, clean_environment, until
from content import GIB, MIB, data, digest
from iam_accounts import client, trust
from minio_server import BUCKETS, ROOT, UNTIL, VARIABLES, Minio, s3_client, statement
from replicas import put_parts
from servers import KV_PORT, Server
from test_console import chromium, new_tab  # noqa: F401 (fixtures)

pytestmark = [pytest.mark.lengthy, pytest.mark.needs("minio", "mc")]
EVERY_RELEASE = [pytest.param(it, marks=pytest.mark.needs(f"minio_{it}")) for it in ("2023", "2024")] + ["2025"]
# With this limit, only the reads of clients copy keys.
HELD_BACK = ("--take-over", "--take-over-bandwidth", "1")
# The time for which a start waits for the settings on MinIO's drives.
SETTINGS_TIMEOUT_SECONDS = 60


class Takeover:
    """MinIO and Quorate on the same drives."""

    def __init__(self, directory: pathlib.Path, release: str, drives: int) -> None:
        self.server = Server(directory, disks=drives, env={**VARIABLES, "QUORATE_CLUSTER__SECRET": "s" * 40})
        self.drives = self.server.disks
        if drives == 1:
            self.server.arguments = [str(self.drives[0])]
        self.minio = Minio(release, self.server.arguments, directory / "minio")
        self.s3 = s3_client(self.server.s3_url, ROOT)
        self.expected: Answers = {}

    def record(self) -> None:
        self.expected = {**contents(self.minio.s3), **permissions(self.minio.endpoint)}

    def compare(self) -> None:
        assert_same({**contents(self.s3, page_size=3), **permissions(self.server.s3_url)}, self.expected)

    def compare_listings(self) -> None:
        """Compares the answers that do not make the import copy a key."""
        for bucket in BUCKETS:
            for operation in ("list_objects_v2", "list_object_versions"):
                assert_same(listing(self.s3, operation, 2, Bucket=bucket), self.expected[f"{bucket} {operation} {{}}"])

    def keys(self, bucket: str) -> list[str]:
        return [it["Key"] for it in self.s3.list_objects_v2(Bucket=bucket)["Contents"]]

    def migrate(self, *arguments: str, code: int = 0) -> Any:
        done = self.server.cli("migrate", *arguments, "-o", "json", check=False)
        assert done.returncode == code, done.stdout + done.stderr + self.server.tail()
        return json.loads(done.stdout)

    def check(self) -> subprocess.CompletedProcess[str]:
        return self.server.local_cli("migrate", "check", *self.server.arguments)

    def files(self) -> dict[pathlib.Path, str]:
        """Returns the digests of all files that are not Quorate's."""
        paths = (it for drive in self.drives for it in drive.rglob("*") if ".quorate" not in it.parts)
        return {it: digest(it.read_bytes()) for it in paths if it.is_file()}

    def kill_repeatedly(self, seed: int, *flags: str) -> None:
        for delay in random.Random(seed).choices([0.0, 0.1, 0.2, 0.4], k=3):
            self.server.start(*flags)
            time.sleep(delay)
            self.server.kill()

    def finish(self) -> None:
        assert self.migrate("finish", "--yes")["state"] == "finished"
        assert self.files() == {}


@pytest.fixture
def new_takeover(tmp_path: pathlib.Path) -> Iterator[Any]:
    with contextlib.ExitStack() as stack:

        def create(release: str, drives: int, mebibytes: int = 0) -> Takeover:
            made = Takeover(tmp_path, release, drives)
            for drive in made.drives if mebibytes else []:
                mount = ["mount", "-t", "tmpfs", "-o", f"size={mebibytes}m", "quorate-e2e", str(drive)]
                if subprocess.run(mount, capture_output=True, check=False).returncode:
                    pytest.skip("mounting a file system needs root")
                stack.callback(subprocess.run, ["umount", "-l", str(drive)], check=False)
            stack.callback(made.server.kill)
            return made

        yield create


@pytest.mark.parametrize("drives", [1, 4])
@pytest.mark.parametrize("release", EVERY_RELEASE)
def test_quorate_gives_the_answers_of_minio(new_takeover: Any, release: str, drives: int) -> None:
    it = new_takeover(release, drives)
    with it.minio:
        it.minio.fill(seed=int(release) + drives)
        it.record()
    untouched = it.files()
    checked = it.check()
    assert checked.returncode == 0 and "Both copies fit" in checked.stdout, checked.stdout + checked.stderr

    it.server.start(*HELD_BACK)
    it.compare_listings()
    it.compare()
    assert "5 GiB" in it.server.cli("bucket", "info", "plain").stdout
    it.server.kill()
    it.kill_repeatedly(drives, "--take-over")
    it.server.start("--take-over")
    assert it.migrate("status", "--wait")["state"] == "ready"
    it.compare()
    assert it.server.stop() == 0 and it.files() == untouched

    with it.minio:
        assert_same({**contents(it.minio.s3), **permissions(it.minio.endpoint)}, it.expected)

    it.server.start("--take-over")
    it.finish()
    it.server.kill()
    del it.server.env["MINIO_KMS_SECRET_KEY"], it.server.env["MINIO_COMPRESSION_ENABLE"]
    it.server.start()
    it.compare()


@pytest.mark.parametrize("release", EVERY_RELEASE)
def test_a_missing_drive_and_kills_during_the_copy(new_takeover: Any, release: str) -> None:
    it = new_takeover(release, 4)
    with it.minio:
        it.minio.fill(seed=int(release))
        it.record()
    it.server.erase(it.drives[int(release) % 4])

    it.server.launch("--take-over")
    until(lambda: it.server.responds("/metrics"), PATIENCE_SECONDS, it.server.tail)
    it.server.kill()
    it.kill_repeatedly(int(release), "--take-over")
    it.server.start("--take-over")

    it.compare()
    it.finish()
    it.compare()


@pytest.mark.parametrize("drives", [1, 4])
@pytest.mark.parametrize("release", EVERY_RELEASE)
def test_drives_that_are_too_full_for_two_copies(new_takeover: Any, release: str, drives: int) -> None:
    it = new_takeover(release, drives, mebibytes=4096)
    with it.minio:
        it.minio.fill(seed=drives, operations=40)
        while (usage := shutil.disk_usage(it.drives[0])).used < 0.8 * GIB:
            it.minio.s3.put_object(Bucket="plain", Key=f"large/{usage.used}", Body=data(usage.used, 16 * MIB))
        it.record()
    # The release of 2023 does not write to such small drives.
    for drive in it.drives:
        subprocess.run(["mount", "-o", "remount,size=1g", drive], check=True)
    checked = it.check()
    assert checked.returncode == 3 and "It needs --free-old-files" in checked.stdout, checked.stdout + checked.stderr

    it.kill_repeatedly(drives, "--take-over", "--free-old-files")
    it.server.start("--take-over", "--free-old-files")

    it.compare()
    it.finish()
    it.compare()


def flip(path: pathlib.Path, position: int) -> None:
    stored = bytearray(path.read_bytes())
    stored[position] ^= 1
    path.write_bytes(stored)


def test_pools_a_stale_drive_bit_rot_and_hidden_keys(new_takeover: Any, tmp_path: pathlib.Path) -> None:
    it = new_takeover("2025", 8)
    pools = [f"{it.server.directory}/d{{{numbers}}}" for numbers in ("1...4", "5...8")]
    it.minio.arguments = it.server.arguments = pools
    with it.minio:
        it.minio.fill(seed=1)
        it.minio.s3.put_object(Bucket="plain", Key="deleted", Body=b"old")
        it.minio.s3.put_object(Bucket="plain", Key="replaced", Body=b"old")
    stale = [shutil.copytree(it.drives[number], tmp_path / f"stale-{number}") for number in (0, 4)]
    with it.minio:
        it.minio.s3.delete_object(Bucket="plain", Key="deleted")
        it.minio.s3.put_object(Bucket="plain", Key="replaced", Body=b"new")
        it.record()
        it.minio.s3.put_object(Bucket="plain", Key="open/hidden", Body=b"hidden")
    for copy, drive in zip(stale, it.drives[::4], strict=True):
        shutil.rmtree(drive)
        copy.rename(drive)
    for part in (found for drive in it.drives[1::4] for found in drive.glob("[a-z]*/**/part.*")):
        flip(part, -1)

    it.server.start("--take-over")
    assert it.migrate("finish", "--yes")["state"] == "finished"

    assert [path.parts[-2:] for path in it.files()] == [("deleted", "xl.meta")], "only a stale remnant stays"
    assert it.s3.get_object(Bucket="plain", Key="open/hidden")["Body"].read() == b"hidden"
    it.s3.delete_object(Bucket="plain", Key="open/hidden")
    it.compare()


def test_later_writes_win_and_are_listed_for_a_return(new_takeover: Any, new_tab: Any) -> None:  # noqa: F811
    it = new_takeover("2025", 1)
    with it.minio:
        it.minio.mc("mc mb store/plain; mc mb --with-lock store/locked")
        it.minio.s3.put_object(Bucket="locked", Key="0", Body=data(0, MIB))
        it.minio.s3.put_object(Bucket="plain", Key="0", Body=data(0, MIB))
        for key in ("deleted", "replaced", "tagged"):
            it.minio.s3.put_object(Bucket="plain", Key=key, Body=b"old")
        old = [it.minio.s3.put_object(Bucket="locked", Key="k", Body=b"%d" % n)["VersionId"] for n in range(3)]
        it.minio.s3.put_object_legal_hold(Bucket="locked", Key="k", VersionId=old[0], LegalHold={"Status": "ON"})
    refused = it.server.local_cli("server", *it.server.arguments)
    assert refused.returncode != 0 and "--take-over" in refused.stderr

    it.server.start(*HELD_BACK)
    assert attempt(it.s3.delete_object, Bucket="locked", Key="k", VersionId=old[0]) == {"Error": 403}
    it.s3.delete_object(Bucket="locked", Key="k", VersionId=old[1])
    new = it.s3.put_object(Bucket="locked", Key="k", Body=b"new")["VersionId"]
    it.s3.delete_object(Bucket="plain", Key="deleted")
    it.s3.put_object(Bucket="plain", Key="replaced", Body=b"new")
    it.s3.put_object_tagging(Bucket="plain", Key="tagged", Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
    assert it.migrate("status")["state"] == "copying"
    remaining = f"quorate_import_migration_remaining_bytes {2 * MIB + 12}"
    until(lambda: remaining in it.server.admin("/metrics"), PATIENCE_SECONDS, lambda: str(it.migrate("status")))
    page = new_tab(it.server.admin_url).as_operator(it.server.token).page
    page.get_by_role("table", name="Migrated buckets").get_by_text("locked").wait_for()
    it.migrate("start")
    assert it.migrate("status", "--wait")["state"] == "ready"

    changes = [json.loads(line) for line in it.server.cli("migrate", "changes", "-o", "json").stdout.splitlines()]
    keys = [("k", new), ("k", old[1]), ("deleted", "null"), ("replaced", "null"), ("tagged", "null")]
    assert sorted((change["key"], change["version_id"]) for change in changes) == sorted(keys)
    it.finish()
    versions = it.s3.list_object_versions(Bucket="locked", Prefix="k")["Versions"]
    assert [version["VersionId"] for version in versions] == [new, old[2], old[0]]
    assert it.keys("plain") == ["0", "replaced", "tagged"]
    assert it.s3.get_object(Bucket="plain", Key="replaced")["Body"].read() == b"new"
    assert it.s3.get_object_tagging(Bucket="plain", Key="tagged")["TagSet"] == [{"Key": "a", "Value": "b"}]


def test_freeing_spares_downloads_and_backups_of_the_drives(new_takeover: Any, tmp_path: pathlib.Path) -> None:
    it = new_takeover("2025", 1)
    with it.minio:
        it.minio.s3.create_bucket(Bucket="videos")
        put_parts(it.minio.s3, "videos", "film", [16 * MIB] * 4)
        it.minio.s3.put_object(Bucket="videos", Key="secret", Body=b"secret", ServerSideEncryption="AES256")
        expected = it.minio.s3.get_object(Bucket="videos", Key="film")["Body"].read()
    backup = shutil.copytree(it.drives[0], tmp_path / "backup")
    it.server.start(*HELD_BACK, "--free-old-files").kill()
    del it.server.env["MINIO_KMS_SECRET_KEY"]
    it.server.start(*HELD_BACK, "--free-old-files")
    download = it.s3.get_object(Bucket="videos", Key="film")["Body"]
    first = download.read(MIB)

    refused = it.server.local_cli("migrate", "start", str(backup), **it.server.exports, **VARIABLES)
    assert refused.returncode == 1 and "only a restart can change those drives" in refused.stderr, refused.stderr
    it.server.cli("migrate", "start")
    it.finish()

    assert first + download.read() == expected
    assert it.s3.get_object(Bucket="videos", Key="secret")["Body"].read() == b"secret"
    assert (backup / "videos/film/xl.meta").exists()


def test_writes_after_a_return_to_minio_block_the_takeover(new_takeover: Any) -> None:
    it = new_takeover("2025", 1)
    with it.minio:
        it.minio.s3.create_bucket(Bucket="photos")
        it.minio.s3.put_object(Bucket="photos", Key="deleted", Body=b"old")
    it.server.start("--take-over")
    assert it.migrate("status", "--wait")["state"] == "ready" and it.server.stop() == 0
    with it.minio:
        it.minio.s3.delete_object(Bucket="photos", Key="deleted")

    it.server.start("--take-over")

    until(lambda: it.server.cli("migrate", "status", check=False).returncode == 3, PATIENCE_SECONDS, it.server.tail)


def put_backdated(minio: Minio, **at: str) -> None:
    s3, date = s3_client(minio.endpoint, ROOT), {"X-Minio-Source-Mtime": "2020-01-01T00:00:00Z"}
    s3.meta.events.register("before-call.s3.PutObject", lambda params, **_: params["headers"].update(date))
    s3.put_object(**at, Body=b"earlier")


def test_changes_of_keys_that_were_copied_before_the_count_block_the_finish(new_takeover: Any) -> None:
    it = new_takeover("2025", 1)
    keys = ["backdated", "deleted-here", "deleted-there", "unchanged"]
    with it.minio:
        it.minio.mc("mc mb --with-versioning store/photos")
        old = {key: it.minio.s3.put_object(Bucket="photos", Key=key, Body=b"old")["VersionId"] for key in keys}
        for key in keys:
            it.minio.s3.put_object(Bucket="photos", Key=key, Body=b"new")
    # The count cannot pass this key.
    pipe = it.drives[0] / "photos/a/xl.meta"
    pipe.parent.mkdir()
    os.mkfifo(pipe)
    it.server.start("--take-over")
    for key in keys:
        it.s3.head_object(Bucket="photos", Key=key)
    it.s3.delete_object(Bucket="photos", Key="deleted-here", VersionId=old["deleted-here"])
    assert it.migrate("status")["buckets"][0]["total_keys"] is None
    it.server.kill()
    shutil.rmtree(pipe.parent)
    with it.minio:
        put_backdated(it.minio, Bucket="photos", Key="backdated")
        it.minio.s3.delete_object(Bucket="photos", Key="deleted-there", VersionId=old["deleted-there"])

    it.server.start("--take-over")

    problems = it.migrate("finish", "--yes", code=3)["buckets"][0]["problems"]
    assert sorted(found["key"] for found in problems) == ["backdated", "deleted-there"]


@pytest.mark.parametrize("remedy", ["delete", "accept"])
def test_freeing_after_a_return_spares_and_reports_the_changes(new_takeover: Any, remedy: str) -> None:
    it = new_takeover("2025", 1)
    with it.minio:
        it.minio.mc("mc mb --with-versioning store/photos")
        keys = ("backdated", "deleted", "unchanged")
        old = {key: it.minio.s3.put_object(Bucket="photos", Key=key, Body=b"old")["VersionId"] for key in keys}
    it.server.start("--take-over")
    assert it.migrate("status", "--wait")["state"] == "ready" and it.server.stop() == 0
    with it.minio:
        put_backdated(it.minio, Bucket="photos", Key="backdated")
        it.minio.s3.delete_object(Bucket="photos", Key="deleted", VersionId=old["deleted"])

    it.server.start("--take-over", "--free-old-files")

    until(lambda: "'deleted'" in it.server.cli("migrate", "status", check=False).stdout, PATIENCE_SECONDS, str)
    assert (it.drives[0] / "photos/unchanged").exists()
    if remedy == "delete":
        it.s3.delete_object(Bucket="photos", Key="deleted", VersionId=old["deleted"])
        it.server.cli("migrate", "compare", check=False)
    else:
        it.server.cli("migrate", "compare", "--skip-failed=changes", check=False)
    until(lambda: not (it.drives[0] / "photos/unchanged").exists(), PATIENCE_SECONDS, it.server.tail)
    problems = it.migrate("finish", "--yes", code=3)["buckets"][0]["problems"]
    assert [found["key"] for found in problems] == ["backdated"]
    assert it.migrate("compare", "--skip-failed=changes")["state"] == "ready"
    assert it.migrate("finish", "--yes")["state"] == "finished"
    assert (it.drives[0] / "photos/backdated/xl.meta").exists()


def test_locks_tags_and_backdated_versions_after_a_return_block_the_finish(new_takeover: Any) -> None:
    it = new_takeover("2025", 1)
    keys = ["backdated", "held", "retained", "tagged"]

    def at(key: str) -> dict[str, str]:
        return {"Bucket": "locked", "Key": key}

    def repeat(s3: Any) -> None:
        s3.put_object_legal_hold(**at("held"), LegalHold={"Status": "ON"})
        s3.put_object_retention(**at("retained"), Retention={"Mode": "COMPLIANCE", "RetainUntilDate": UNTIL})
        s3.put_object_tagging(**at("tagged"), Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})

    def problems() -> list[str]:
        return sorted(found["key"] for found in it.migrate("finish", "--yes", code=3)["buckets"][0]["problems"])

    with it.minio:
        it.minio.mc("mc mb --with-lock store/locked")
        ids = {key: it.minio.s3.put_object(**at(key), Body=b"old")["VersionId"] for key in [*keys, "edited", "gone"]}
    it.server.start("--take-over")
    assert it.migrate("status", "--wait")["state"] == "ready"
    it.s3.put_object_tagging(**at("edited"), Tagging={"TagSet": [{"Key": "only", "Value": "here"}]})
    it.s3.delete_object(**at("gone"), VersionId=ids["gone"])
    assert it.server.stop() == 0
    with it.minio:
        repeat(it.minio.s3)
        put_backdated(it.minio, **at("backdated"))
    untouched = it.files()

    it.server.start("--take-over")

    assert problems() == keys
    repeat(it.s3)
    assert problems() == ["backdated"] and it.files() == untouched


def test_access_that_minio_withdrew_after_a_return_is_not_served(new_takeover: Any) -> None:
    it = new_takeover("2025", 4)
    with it.minio:
        it.minio.mc("mc mb store/photos; mc anonymous set download store/photos")
        it.minio.mc("mc ilm rule add store/photos --expire-days 9; mc tag set store/photos team=blue")
        for name in ("ada", "bob", "eve", "leaked"):
            it.minio.mc(f"mc admin user add store {name} {name}-secret")
        it.minio.mc("mc admin policy attach store readwrite --user ada; mc admin group add store staff eve")
        it.minio.mc("mc admin policy attach store readwrite --user bob")
        it.minio.mc("mc admin policy attach store readwrite --group staff")
        it.minio.mc(f"mc admin user svcacct add store {ROOT[0]} --access-key robot --secret-key robot-secret")
        it.minio.s3.put_object(Bucket="photos", Key="a", Body=b"a")

    def answers(endpoint: str) -> Answers:
        found: Answers = {}
        for name in ("ada", "bob", "eve", "new", "robot", None):
            for operation in ("get_object", "list_objects_v2"):
                s3 = s3_client(endpoint, name and (name, f"{name}-secret"))
                key = {"Key": "a"} if operation == "get_object" else {}
                found[f"{name} {operation}"] = attempt(getattr(s3, operation), Bucket="photos", **key).get("Error")
        for operation in ("get_bucket_policy", "get_bucket_lifecycle_configuration", "get_bucket_tagging"):
            found[operation] = attempt(getattr(s3_client(endpoint, ROOT), operation), Bucket="photos").get("Error")
        return found

    it.server.start("--take-over")
    assert it.migrate("status", "--wait")["state"] == "ready"
    assert {name for name, error in answers(it.server.s3_url).items() if error} == {
        "new get_object",
        "new list_objects_v2",
    }
    it.minio.mc(f"mc alias set new {it.server.s3_url} {ROOT[0]} {ROOT[1]}")
    it.minio.mc("mc admin user rm new leaked; mc admin user add new local local-secret")
    assert it.server.stop() == 0
    with it.minio:
        it.minio.mc("mc anonymous set none store/photos; mc admin user rm store ada")
        it.minio.mc("mc ilm rule rm store/photos --all --force; mc tag remove store/photos")
        it.minio.mc("mc admin policy detach store readwrite --user bob; mc admin group rm store staff eve")
        it.minio.mc("mc admin policy attach store readonly --user bob; mc admin user svcacct rm store robot")
        it.minio.mc("mc admin user add store new new-secret; mc admin policy attach store readwrite --user new")
        it.minio.mc("mc admin config set store api object_max_versions=50")
        it.minio.mc("mc tag set store/photos/a changed=yes")
        it.minio.s3.create_bucket(Bucket="late")
        it.minio.s3.put_object(Bucket="late", Key="b", Body=b"b")
        expected = answers(it.minio.endpoint)

    it.server.launch("--take-over")

    until(lambda: it.server.cli("migrate", "status", check=False).returncode == 3, PATIENCE_SECONDS, it.server.tail)
    assert attempt(s3_client(it.server.s3_url, None).get_object, Bucket="photos", Key="a") == {"Error": 503}
    claim = json.dumps({"access_key_id": "ada", "secret_access_key": "ada-secret"}).encode()
    headers = {"content-type": "application/json"}
    sign_in = urllib.request.Request(f"{it.server.admin_url}/console/api/session", claim, headers)
    for request in (sign_in, f"http://{it.server.host}:{KV_PORT}/photos/a"):
        with pytest.raises(urllib.error.HTTPError, match="503"):
            urllib.request.urlopen(request, timeout=PATIENCE_SECONDS)
    blocked = it.migrate("finish", "--yes", code=3)
    assert {"the settings of the bucket 'photos'", "the user 'ada'", "the user 'new'"} <= set(blocked["changed"])
    assert "object_max_versions" in str(blocked["not_kept"])
    assert [found["key"] for found in blocked["buckets"][0]["problems"]] == ["a"]
    accepted = it.server.cli("migrate", "compare", "--skip-failed=changes", check=False)
    assert accepted.returncode == 3 and "the user 'ada'" in accepted.stderr and "photos/a" in accepted.stdout
    it.server.wait_ready()
    assert it.s3.get_object(Bucket="late", Key="b")["Body"].read() == b"b"
    assert_same(answers(it.server.s3_url), expected)
    users = map(json.loads, it.minio.mc("mc admin user ls new --json").splitlines())
    enabled = {user["accessKey"] for user in users if user["userStatus"] == "enabled"}
    assert enabled == {"bob", "eve", "local", "new"}
    it.s3.put_object_tagging(Bucket="photos", Key="a", Tagging={"TagSet": [{"Key": "changed", "Value": "yes"}]})
    assert "Keep MINIO_KMS_SECRET_KEY" in it.server.cli("migrate", "finish", "--yes").stdout
    assert it.files() == {}


def test_a_user_who_has_replaced_a_copy_is_not_overwritten(new_takeover: Any) -> None:
    it = new_takeover("2025", 1)
    with it.minio:
        it.minio.mc("mc mb store/photos; mc admin user add store ada ada-secret")
        it.minio.mc("mc admin user add store bob bob-secret")
    it.server.start("--take-over")
    assert it.migrate("status", "--wait")["state"] == "ready"
    it.minio.mc(f"mc alias set new {it.server.s3_url} {ROOT[0]} {ROOT[1]}")
    it.minio.mc("mc admin user rm new ada; mc admin user add new ada local-secret")
    assert it.server.stop() == 0
    with it.minio:
        it.minio.mc("mc admin policy attach store readwrite --user ada")
        it.minio.mc("mc admin policy attach store readwrite --user bob")
    it.server.launch("--take-over")
    until(lambda: it.server.cli("migrate", "status", check=False).returncode == 3, PATIENCE_SECONDS, it.server.tail)

    assert "the user 'ada': the cluster has another" in str(it.migrate("compare", "--skip-failed=changes")["not_kept"])

    def refusal(*key: str) -> object:
        return attempt(s3_client(it.server.s3_url, key).list_objects_v2, Bucket="photos").get("Error")

    until(lambda: refusal("bob", "bob-secret") is None, PATIENCE_SECONDS, it.server.tail)
    assert [refusal("ada", "ada-secret"), refusal("ada", "local-secret")] == [403, 403]


def test_a_default_policy_that_minio_narrowed_and_restored(new_takeover: Any) -> None:
    it = new_takeover("2025", 1)
    narrow = {"Version": "2012-10-17", "Statement": [statement("Allow", ["s3:ListBucket"], "photos")]}
    (it.minio.home / "narrow.json").write_text(json.dumps(narrow))
    with it.minio:
        it.minio.mc("mc mb store/photos; mc admin user add store bob bob-secret")
        it.minio.mc("mc admin policy attach store readwrite --user bob")
        it.minio.mc("mc admin policy info store readwrite --policy-file default.json")
    it.server.start("--take-over")
    bob = s3_client(it.server.s3_url, ("bob", "bob-secret"))

    for document, error in (("narrow.json", 403), ("default.json", None)):
        assert it.migrate("status", "--wait")["state"] == "ready" and it.server.stop() == 0
        with it.minio:
            it.minio.mc(f"mc admin policy create store readwrite {document}")
        it.server.launch("--take-over")
        until(lambda: it.server.cli("migrate", "status", check=False).returncode == 3, PATIENCE_SECONDS, it.server.tail)

        assert it.migrate("compare", "--skip-failed=changes")["not_kept"] == []

        until(lambda: "Error" not in attempt(bob.list_objects_v2, Bucket="photos"), PATIENCE_SECONDS, it.server.tail)
        assert attempt(bob.put_object, Bucket="photos", Key="a").get("Error") == error


def test_changes_that_a_later_comparison_finds_close_the_port(new_takeover: Any) -> None:
    it = new_takeover("2025", 1)
    with it.minio:
        it.minio.mc("mc mb store/photos; mc admin user add store bob bob-secret")
    it.server.start("--take-over")
    assert it.migrate("status", "--wait")["state"] == "ready"
    with it.minio:
        it.minio.mc("mc admin user rm store bob")

    assert it.migrate("compare", code=3)["changed"] == ["the user 'bob'"]

    until(lambda: attempt(it.s3.list_buckets) == {"Error": 503}, PATIENCE_SECONDS, it.server.tail)
    until(lambda: "serves no clients" in it.server.cli("status", check=False).stdout, PATIENCE_SECONDS, it.server.tail)
    assert "HEALTH_CRITICAL" in it.server.cli("status", check=False).stdout
    it.migrate("compare", "--skip-failed=changes")
    until(lambda: "Buckets" in attempt(it.s3.list_buckets), PATIENCE_SECONDS, it.server.tail)
    until(lambda: "IMPORT_STALLED" not in it.server.cli("status", check=False).stdout, PATIENCE_SECONDS, it.server.tail)


def test_an_acceptance_opens_the_port_although_a_scan_hangs(new_takeover: Any) -> None:
    it = new_takeover("2025", 1)
    with it.minio:
        it.minio.mc("mc mb store/photos; mc admin user add store bob bob-secret")
        it.minio.s3.put_object(Bucket="photos", Key="a", Body=b"a")
    it.server.start("--take-over")
    assert it.migrate("status", "--wait")["state"] == "ready" and it.server.stop() == 0
    with it.minio:
        it.minio.mc("mc admin user rm store bob")
    (it.drives[0] / "photos/pipe").mkdir()
    os.mkfifo(it.drives[0] / "photos/pipe/xl.meta")
    it.server.launch("--take-over")
    until(lambda: it.server.cli("migrate", "status", check=False).returncode == 3, PATIENCE_SECONDS, it.server.tail)
    it.server.admin("/v1/migration/compare", {})

    command = [it.server.binary, "migrate", "compare", "--skip-failed=changes"]
    with subprocess.Popen(command, env=clean_environment(**it.server.exports)) as waiting:
        try:
            it.server.wait_ready()
        finally:
            waiting.kill()

    assert attempt(s3_client(it.server.s3_url, ("bob", "bob-secret")).list_buckets) == {"Error": 403}


@pytest.mark.lengthy
def test_a_hung_drive_opens_the_port_only_if_no_change_is_known(new_takeover: Any) -> None:
    it = new_takeover("2025", 1)
    with it.minio:
        it.minio.mc("mc mb store/photos; mc admin user add store bob bob-secret")
    it.server.start("--take-over")
    assert it.migrate("status", "--wait")["state"] == "ready" and it.server.stop() == 0
    settings = it.drives[0] / ".minio.sys/buckets/photos/.metadata.bin/xl.meta"

    def start_with_hung_drive() -> None:
        settings.rename(it.minio.home / "saved")
        os.mkfifo(settings)
        it.server.launch("--take-over")

    start_with_hung_drive()
    until(lambda: it.server.responds("/health/ready"), SETTINGS_TIMEOUT_SECONDS + PATIENCE_SECONDS, it.server.tail)
    (it.minio.home / "saved").rename(settings)
    it.server.kill()
    with it.minio:
        it.minio.mc("mc admin user rm store bob")
    it.server.launch("--take-over")
    until(lambda: "'bob'" in it.server.cli("migrate", "status", check=False).stdout, PATIENCE_SECONDS, it.server.tail)
    it.server.kill()

    start_with_hung_drive()
    time.sleep(SETTINGS_TIMEOUT_SECONDS + 10)

    assert attempt(s3_client(it.server.s3_url, ("bob", "bob-secret")).list_buckets) == {"Error": 503}


def test_a_running_acceptance_admits_no_other(new_takeover: Any) -> None:
    it = new_takeover("2025", 1)
    with it.minio:
        it.minio.mc("mc mb store/photos; mc admin user add store bob bob-secret")
    it.server.start("--take-over")
    assert it.migrate("status", "--wait")["state"] == "ready"
    with it.minio:
        it.minio.mc("mc admin user rm store bob")
    assert it.migrate("compare", code=3)["changed"] == ["the user 'bob'"]
    settings, pipe = it.drives[0] / ".minio.sys/buckets/photos/.metadata.bin/xl.meta", it.minio.home / "pipe"
    saved = settings.rename(it.minio.home / "saved")
    os.mkfifo(pipe)
    os.link(pipe, settings)

    command = [it.server.binary, "migrate", "compare", "--skip-failed=changes"]
    with subprocess.Popen(command, env=clean_environment(**it.server.exports)) as first:
        try:
            # This call returns once the server has opened the file.
            with pipe.open("wb") as slow:
                content = saved.read_bytes()
                saved.rename(settings)
                second = it.server.cli(*command[1:], check=False)
                assert second.returncode == 1 and "still copying" in second.stderr, second.stdout + second.stderr
                assert attempt(it.s3.list_buckets) == {"Error": 503}
                slow.write(content)
            assert first.wait(PATIENCE_SECONDS) == 0
        finally:
            first.kill()

    until(lambda: "Buckets" in attempt(it.s3.list_buckets), PATIENCE_SECONDS, it.server.tail)
    assert attempt(s3_client(it.server.s3_url, ("bob", "bob-secret")).list_buckets) == {"Error": 403}


def test_a_role_does_not_gain_the_default_policy_that_minio_restored(new_takeover: Any) -> None:
    it = new_takeover("2025", 1)
    narrow = {"Version": "2012-10-17", "Statement": [statement("Allow", ["s3:ListBucket"], "photos")]}
    (it.minio.home / "narrow.json").write_text(json.dumps(narrow))
    with it.minio:
        it.minio.mc("mc mb store/photos; mc admin user add store bob bob-secret")
        it.minio.mc("mc admin policy info store readwrite --policy-file default.json")
        it.minio.mc("mc admin policy create store readwrite narrow.json")
    node: Any = SimpleNamespace(endpoint=it.server.start("--take-over").s3_url)
    iam, sts = client(node, "iam", ROOT), client(node, "sts", ("bob", "bob-secret"))
    role = iam.create_role(RoleName="job", AssumeRolePolicyDocument=trust(iam.get_user(UserName="bob")["User"]["Arn"]))
    (policy,) = (found for found in iam.list_policies(Scope="Local")["Policies"] if found["PolicyName"] == "readwrite")
    iam.attach_role_policy(RoleName="job", PolicyArn=policy["Arn"])
    assume = functools.partial(attempt, sts.assume_role, RoleArn=role["Role"]["Arn"], RoleSessionName="job")
    assert "Credentials" in assume()
    assert it.migrate("status", "--wait")["state"] == "ready"
    with it.minio:
        it.minio.mc("mc admin policy create store readwrite default.json")
    assert it.migrate("compare", code=3)["changed"] == ["the policy 'readwrite'"]

    it.migrate("compare", "--skip-failed=changes")

    until(lambda: "Buckets" in attempt(it.s3.list_buckets), PATIENCE_SECONDS, it.server.tail)
    assert assume() == {"Error": 403}
    assert iam.list_attached_role_policies(RoleName="job")["AttachedPolicies"] == []


def test_policies_cover_versions_as_in_minio(new_takeover: Any) -> None:
    it = new_takeover("2025", 1)
    rules = [
        statement("Allow", ["s3:Get*", "s3:DeleteObject"], "fenced/*"),
        statement("Deny", ["s3:GetObject", "s3:DeleteObject"], "fenced/secret"),
    ]
    policy = {"Version": "2012-10-17", "Statement": [{**rule, "Principal": {"AWS": ["*"]}} for rule in rules]}

    def answers(endpoint: str) -> Answers:
        found: Answers = {}
        for name, key in {"anonymous": None, "reader": ("reader", "reader-secret")}.items():
            for (bucket, at), version in versions.items():
                s3 = s3_client(endpoint, key)
                read = attempt(s3.get_object, Bucket=bucket, Key=at, VersionId=version)
                found[f"{name} reads {bucket}/{at}"] = read.get("Error")
                listed = attempt(s3_client(endpoint, key).list_object_versions, Bucket=bucket)
                found[f"{name} lists {bucket}"] = listed.get("Error")
        return found

    with it.minio:
        it.minio.mc("mc mb --with-versioning store/public store/fenced; mc anonymous set download store/public")
        it.minio.mc("mc admin user add store reader reader-secret; mc admin policy attach store readonly --user reader")
        it.minio.s3.put_bucket_policy(Bucket="fenced", Policy=json.dumps(policy))
        keys = [("public", "open"), ("fenced", "open"), ("fenced", "secret")]
        versions = {at: it.minio.s3.put_object(Bucket=at[0], Key=at[1], Body=b"a")["VersionId"] for at in keys}
        expected = answers(it.minio.endpoint)

    it.server.start("--take-over")

    assert expected["anonymous reads fenced/secret"] == 403 and expected["reader reads fenced/secret"] is None
    assert_same(answers(it.server.s3_url), expected)


def test_lifecycle_rules_wait_for_the_finish(new_takeover: Any) -> None:
    it = new_takeover("2025", 1)
    with it.minio:
        it.minio.mc("mc mb store/logs")
        it.minio.s3.put_object(Bucket="logs", Key="old", Body=b"old")
        it.minio.mc("mc ilm rule add store/logs --expire-days 1")
    it.server.env["QUORATE_S3__LIFECYCLE_DAY"] = "1s"
    it.server.start("--take-over")
    assert it.migrate("status", "--wait")["state"] == "ready"
    it.s3.create_bucket(Bucket="later")
    it.s3.put_object(Bucket="later", Key="new", Body=b"new")
    rules = it.s3.get_bucket_lifecycle_configuration(Bucket="logs")["Rules"]
    it.s3.put_bucket_lifecycle_configuration(Bucket="later", LifecycleConfiguration={"Rules": rules})

    until(lambda: it.s3.list_objects_v2(Bucket="later")["KeyCount"] == 0, PATIENCE_SECONDS, it.server.tail)

    assert it.keys("logs") == ["old"]
    it.finish()
    until(lambda: it.s3.list_objects_v2(Bucket="logs")["KeyCount"] == 0, PATIENCE_SECONDS, it.server.tail)


def test_drives_that_rustfs_has_used_since_the_takeover_open_nothing(new_takeover: Any) -> None:
    it = new_takeover("2025", 1)
    with it.minio:
        it.minio.mc("mc mb store/photos; mc anonymous set download store/photos")
        it.minio.s3.put_object(Bucket="photos", Key="a", Body=b"a")
    it.server.start("--take-over")
    assert it.migrate("status", "--wait")["state"] == "ready" and it.server.stop() == 0
    (it.drives[0] / ".rustfs.sys").mkdir()

    it.server.launch("--take-over")

    until(lambda: it.server.cli("migrate", "status", check=False).returncode == 3, PATIENCE_SECONDS, it.server.tail)
    assert attempt(s3_client(it.server.s3_url, None).get_object, Bucket="photos", Key="a") == {"Error": 503}
    assert it.migrate("compare", "--skip-failed=changes")["state"] == "ready"
    until(lambda: "Body" in attempt(it.s3.get_object, Bucket="photos", Key="a"), PATIENCE_SECONDS, it.server.tail)


@pytest.mark.parametrize("original", ["intact", "damaged"])
def test_copies_that_were_damaged_after_their_verification(new_takeover: Any, original: str) -> None:
    it = new_takeover("2025", 1)
    with it.minio:
        it.minio.s3.create_bucket(Bucket="photos")
        put_parts(it.minio.s3, "photos", "a", [5 * MIB, MIB])
        expected = it.minio.s3.get_object(Bucket="photos", Key="a")
        body = expected["Body"].read()
    it.server.start("--take-over")
    assert it.migrate("status", "--wait")["state"] == "ready" and it.server.stop() == 0
    flip(max(it.drives[0].glob(".quorate/segments/*.seg"), key=lambda at: at.stat().st_size), MIB)
    if original == "damaged":
        flip(next(it.drives[0].glob("photos/a/*/part.1")), -1)
    untouched = it.files()
    it.server.start("--take-over")

    if original == "damaged":
        finished = it.server.cli("migrate", "finish", "--yes", check=False)
        assert finished.returncode != 0 and it.files() == untouched, finished.stdout + finished.stderr
    else:
        assert it.migrate("compare")["state"] == "ready"
        until(lambda: "OBJECTS_" not in it.server.cli("status", check=False).stdout, PATIENCE_SECONDS, it.server.tail)
        it.finish()
        copy = it.s3.get_object(Bucket="photos", Key="a")
        assert (copy["Body"].read(), copy["ETag"]) == (body, expected["ETag"])


def test_the_protection_covers_uncopied_objects_and_the_finish_asks(new_takeover: Any) -> None:
    it = new_takeover("2025", 4)
    with it.minio:
        it.minio.s3.create_bucket(Bucket="photos")
        it.minio.s3.put_object(Bucket="photos", Key="a", Body=data(1, 2 * MIB))

    def await_protection(disks: int, *codes: str) -> None:
        def holds() -> bool:
            status = json.loads(it.server.cli("status", "-o", "json", check=False).stdout)
            survives = status["storage"]["summary"]["now"]["survives"] or {}
            return survives.get("disks") == disks and [at["code"] for at in status["health"]["findings"]] == [*codes]

        until(holds, 2 * PATIENCE_SECONDS, lambda: it.server.cli("status", check=False).stdout)

    it.server.start(*HELD_BACK)
    await_protection(2)
    for drive in it.drives[:2]:
        shutil.rmtree(drive / ".minio.sys")
        shutil.rmtree(drive / "photos")

    await_protection(0, "OBJECTS_DEGRADED")
    it.migrate("start")
    await_protection(2)
    untouched, unconfirmed = it.files(), it.server.cli("migrate", "finish", check=False)
    assert unconfirmed.returncode == 1 and "photos" in unconfirmed.stderr and "--yes" in unconfirmed.stderr
    assert it.files() == untouched


def test_nothing_is_dropped_silently(new_takeover: Any) -> None:
    it = new_takeover("2025", 1)
    with it.minio:
        it.minio.mc("mc mb store/photos; mc version enable store/photos --excluded-prefixes tmp/")
        for key in ("intact", "rotten"):
            it.minio.s3.put_object(Bucket="photos", Key=key, Body=data(1, 2 * MIB))
    flip(next(it.drives[0].glob("photos/rotten/*/part.1")), -1)
    untouched = it.files()

    checked = it.check()
    refused = it.server.local_cli("server", "--take-over", *it.server.arguments)

    assert checked.returncode == 3 and "Cannot read photos/rotten" in checked.stdout
    assert "exclusions from versioning" in checked.stdout and "exclusions from versioning" in refused.stderr
    assert refused.returncode != 0 and not (it.drives[0] / ".quorate").exists()
    it.server.start("--take-over", "--skip-unsupported")
    blocked = it.migrate("finish", "--yes", code=3)
    assert blocked["state"] == "blocked" and [p["key"] for p in blocked["buckets"][0]["problems"]] == ["rotten"]
    assert it.files() == untouched
    it.migrate("compare", "--skip-failed=attributes,changes", code=3)
    it.migrate("compare", "--skip-failed=versions")
    assert it.migrate("finish", "--yes")["state"] == "finished"
    assert it.keys("photos") == ["intact"]
