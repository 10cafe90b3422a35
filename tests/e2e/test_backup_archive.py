"""The archive of a backup at any S3 provider: what it holds, what it costs, and the restore from it."""

import concurrent.futures
import json
import pathlib
import secrets
import subprocess
import tarfile
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from answers import assert_same, attempt
from backup_data import BUCKETS, History, restrict, settings, stored
from backup_pair import UNPROVEN, Pair, await_complete, settled_second, states, status
from cluster import FEW_PARTITIONS, Cluster, Node, clean_environment, until
from content import KIB, MIB, data
from iam_accounts import Account, allow, deny, policy
from kv import Kv
from receivers import configure, target
from receivers import rule as notification
from refusals import refused
from replicas import ENABLED, PATIENCE_SECONDS, Relay, add_target, catch_up, end_second, replicate, rule
from storage_servers import SERVERS, Server
from test_ransomware import GOOD, contents, versions

NewNode = Callable[..., Node]
FOREIGN = [pytest.param(it, marks=[pytest.mark.lengthy, pytest.mark.needs(it)]) for it in SERVERS]
PHOTOS = {"Bucket": "photos"}
LARGE = data("large", MIB)


class Archive(Pair):
    """Production, and a bucket at a provider, which every request reaches through a relay."""

    def __init__(self, production: Node, folder: pathlib.Path, provider: Server) -> None:
        super().__init__(production, folder)
        self.owner, self.relay, self.bucket = provider.client(), Relay(provider.port), f"b-{secrets.token_hex(6)}"
        (folder / "passphrase").write_text("correct horse battery")
        self.define(AWS_ENDPOINT_URL=self.relay.url, BACKUP_BUCKET=self.bucket)
        self.define(AWS_ACCESS_KEY_ID=provider.key[0], AWS_SECRET_ACCESS_KEY=provider.key[1])

    def define(self, **variables: str) -> None:
        with (self.folder / "backup.env").open("a") as file:
            file.writelines(f"{name}={value}\n" for name, value in variables.items())

    def files(self, prefix: str = "") -> dict[str, int]:
        """Returns the size of each file at the provider."""
        pages = self.owner.get_paginator("list_objects_v2").paginate(Bucket=self.bucket, Prefix=prefix)
        return {it["Key"]: it["Size"] for page in pages for it in page.get("Contents", [])}

    def largest_file(self) -> str:
        files = self.files("archive/files/")
        return max(files, key=files.__getitem__)

    def erase(self, file: str) -> None:
        for key, version in versions(self.owner, self.bucket):
            if key == file:
                self.owner.delete_object(Bucket=self.bucket, Key=key, VersionId=version)

    def cut(self, is_cut: bool = True) -> None:
        self.relay.fault = lambda _method, _path: "reject" if is_cut else None

    def alone(self, *arguments: str, code: int = 0) -> bytes:
        """Runs a command that knows no cluster, and returns its standard output."""
        variables = clean_environment(HOME=str(self.folder))
        done = subprocess.run(self.command(*arguments), env=variables, capture_output=True, timeout=90, check=False)
        assert done.returncode == code, done.stderr
        return done.stdout


@pytest.fixture(scope="module")
def store(new_module_cluster: Callable[..., Cluster]) -> Node:
    return new_module_cluster(1, partitions=FEW_PARTITIONS).nodes[0]


@pytest.fixture
def new_node(new_cluster: Callable[..., Cluster]) -> NewNode:
    return lambda **options: new_cluster(1, partitions=FEW_PARTITIONS, **options).nodes[0]


@pytest.fixture
def provider(request: pytest.FixtureRequest, store: Node, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    """Another store by its name, or else Quorate without its admin API."""
    if start := SERVERS.get(getattr(request, "param", None)):
        with start(tmp_path_factory.mktemp("provider")) as server:
            yield server
    else:
        yield Server(store.s3_port, store.cluster.key)


@pytest.fixture
def archive(provider: Server, new_node: NewNode, tmp_path: pathlib.Path) -> Iterator[Archive]:
    """An archive that is not set up yet, of a node with the bucket `photos`."""
    made = Archive(new_node(), tmp_path, provider)
    s3 = made.production.s3()
    s3.create_bucket(**PHOTOS)
    for key, body in GOOD.items():
        s3.put_object(**PHOTOS, Key=key, Body=body)
    yield made
    made.relay.close()


@pytest.mark.parametrize("provider", ["quorate", *FOREIGN], indirect=True)
def test_a_restored_cluster_answers_every_caller_as_its_source_did(archive: Archive, new_node: NewNode) -> None:
    old, history = archive.production, History(archive.production)
    revoked = [old.cluster.create_key("leaked"), history.guest.user("thief", allow("s3:*"))]
    history.begin()
    output = archive.run(old, "setup")
    assert ("can erase" in output) == bool(status(old)["erasable"])
    assert "can erase" in output or archive.owner.get_bucket_versioning(Bucket=archive.bucket)["Status"] == "Enabled"
    history.finish()
    good, before = history.view(old), archive.proven_second(old)
    assert {it["bucket"]: it["is_exact"] for it in status(old)["buckets"]} == dict.fromkeys([*BUCKETS, "photos"], False)

    s3 = old.s3()
    old.cli("bucket", "set", "plain", "--max-objects", "0")
    opened = json.loads(s3.get_bucket_policy(Bucket="plain")["Policy"])["Statement"][1:]
    s3.put_bucket_policy(Bucket="plain", Policy=policy(*opened))
    s3.put_object_tagging(Bucket="locked", Key="described", Tagging={"TagSet": []})
    for bucket in BUCKETS:
        s3.put_object(Bucket=bucket, Key="report", Body=b"ransom")
        s3.delete_object(Bucket=bucket, Key="described")
        Kv(old).delete(bucket, "counter")
    planted = old.cluster.create_key("planted")
    old.cli("key", "delete", revoked[0][0])
    history.guest.iam.delete_access_key(UserName="thief", AccessKeyId=revoked[1][0])
    assert "has passed" in archive.run(old, "test", "--all")
    old.kill()
    new = new_node()
    archive.run(new, "restore", "--to", before)

    assert_same(history.view(new), good)
    for key in (planted, *revoked):
        assert attempt(new.s3(key).list_buckets) == {"Error": 403}
    jobs = {it["bucket"]: (it["state"], it["problem"], it["differences"]) for it in status(new)["restores"]}
    assert jobs == dict.fromkeys([*BUCKETS, "photos"], ("finished", None, 0))


def test_small_objects_share_requests_and_no_body_is_sent_twice_or_in_the_clear(archive: Archive) -> None:
    node, s3, sent = archive.production, archive.production.s3(), archive.relay.forwarded
    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda it: s3.put_object(**PHOTOS, Key=f"payroll/{it}", Body=b"confidential"), range(1000)))
    s3.put_object(**PHOTOS, Key="log", Body=LARGE, WriteOffsetBytes=0)
    assert Kv(node).put("photos", "payroll", b"confidential").status == 204

    archive.run(node, "setup")

    assert sum(method == "PUT" for method, _ in sent) <= 20, sent
    assert any(it.startswith("archive/commits/") for it in archive.files())
    first = sum(archive.files().values())
    assert MIB < first < 2 * MIB
    s3.put_object_tagging(**PHOTOS, Key="log", Tagging={"TagSet": [{"Key": "payroll", "Value": "confidential"}]})
    s3.put_object(**PHOTOS, Key="log", Body=b"more", WriteOffsetBytes=MIB)
    await_complete(node, 1)
    node.switch_to(node.binary)
    node.s3().put_object(**PHOTOS, Key="later", Body=b"later")
    archive.save(node)
    uploads = [path for method, path in sent if method == "PUT" and "/archive/files/" in path and "?" not in path]
    assert sum(archive.files().values()) - first < MIB // 2 and len(set(uploads)) == len(uploads)
    assert archive.alone("get", "photos", "log", "-") == LARGE + b"more"
    for name in archive.files():
        response = archive.owner.get_object(Bucket=archive.bucket, Key=name)
        seen = f"{name} {response['Metadata']}".encode() + response["Body"].read()
        assert not [it for it in (b"payroll", b"confidential", LARGE[:32], b"correct horse") if it in seen], name


@pytest.mark.lengthy
def test_a_drill_that_writes_the_same_archive_does_not_hide_production(archive: Archive, new_node: NewNode) -> None:
    old, drill, key = archive.production, new_node(), archive.production.cluster.key
    archive.run(old, "setup")
    archive.run(drill, "restore", "--to", "latest")
    assert "--replace" in archive.run(drill, "setup", "--force", code=1)
    assert len({it.split("/")[2] for it in archive.files("archive/commits/")}) == 1
    archive.run(drill, "setup", "--replace")
    end_second()
    old.s3().put_object(**PHOTOS, Key="later", Body=b"later")
    archive.save(old)
    expected = GOOD | {"later": b"later"}

    archive.run(old, "restore", "photos", "--in-place", "--force", "--to", "latest")
    assert contents(old.s3(), "photos") == expected
    new, lineage = new_node(), status(old)["lineage"]
    assert f"--lineage {lineage}" in archive.run(new, "restore", "--to", "latest", code=1)
    archive.alone("list", "photos", code=1)
    archive.run(new, "restore", "--to", "latest", "--lineage", lineage)
    assert contents(new.s3(key), "photos") == expected


def test_files_are_listed_and_fetched_without_a_cluster(archive: Archive) -> None:
    node, s3, file = archive.production, archive.production.s3(), archive.folder / "fetched"
    s3.put_bucket_versioning(**PHOTOS, VersioningConfiguration=ENABLED)
    ids = [s3.put_object(**PHOTOS, Key="a/ü b", Body=it)["VersionId"] for it in (LARGE, b"second")]
    Kv(node).put("photos", "a/ü b", b"entry")
    archive.run(node, "setup")
    before = settled_second(node, ["photos"])
    marker = s3.delete_object(**PHOTOS, Key="a/ü b")["VersionId"]
    node.cli("backup", "stop")
    node.kill()

    def listed(*flags: str) -> list[Any]:
        return [json.loads(it) for it in archive.alone("list", "photos", *flags, "-o", "json").splitlines()]

    def described(*flags: str) -> set[tuple[str, str]]:
        return {(it["kind"], it["version_id"]) for it in listed("--prefix", "a/", *flags) if it["kind"] != "entry"}

    assert b"photos" in archive.alone("list")
    assert {it["key"] for it in listed()} == {*GOOD, "a/ü b"}
    assert [it["key"] for it in listed() if it["kind"] == "entry"] == ["a/ü b"]
    assert {it["size"] for it in listed("--prefix", "a/") if it["kind"] == "object"} == {MIB, 6}
    assert described("--at", before) == {("object", it) for it in ids}
    assert described() == {("marker", marker), *(("object", it) for it in ids)}
    assert archive.alone("get", "photos", "a/ü b", "-", "--at", before) == b"second"
    assert archive.alone("get", "photos", "a/ü b", "-", "--entry") == b"entry"
    archive.alone("get", "photos", "a/ü b", str(file), "--version-id", ids[0])
    assert file.read_bytes() == LARGE
    for bucket, key in (("photos", "a/ü b"), ("photos", "absent"), ("absent", "key-0")):
        archive.alone("get", bucket, key, str(file), code=1)
    assert file.read_bytes() == LARGE
    (archive.folder / "passphrase").write_text("mistyped horse battery")
    assert archive.alone("list", "photos", code=1) == archive.alone("get", "photos", "key-0", "-", code=1) == b""


def test_a_stored_archive_of_format_1_is_restored(archive: Archive, new_node: NewNode) -> None:
    archive.owner.create_bucket(Bucket=archive.bucket)
    with tarfile.open(pathlib.Path(__file__).parents[1] / "fixtures/archive-1.tar.xz") as files:
        for file in files:
            archive.owner.put_object(Bucket=archive.bucket, Key=file.name, Body=files.extractfile(file))
    new = new_node()

    archive.run(new, "restore", "--to", "latest")

    key = ("ARCHIVEFIXTURE", "the secret of the fixture")
    s3, at = new.s3(key), {"Bucket": "kept", "Key": "report"}
    listed = s3.list_object_versions(Bucket="kept")["Versions"]
    newest, oldest = (s3.get_object(**at, VersionId=it["VersionId"]) for it in listed)
    assert (oldest["Body"].read(), oldest["ObjectLockLegalHoldStatus"]) == (b"old", "ON")
    assert (newest["Body"].read(), newest["ServerSideEncryption"]) == (b"new" * MIB, "AES256")
    assert s3.get_object_tagging(**at)["TagSet"] == [{"Key": "city", "Value": "Zürich"}]
    assert archive.alone("get", "kept", "note", "-", "--entry") == b"entry"


def test_a_restore_in_place_overwrites_only_by_force_and_below_its_prefix(archive: Archive) -> None:
    node, s3, api = archive.production, archive.production.s3(), Kv(archive.production)
    good = {f"{folder}/{name}": b"good" for folder in "ab" for name in ("deleted", "changed", "same")}
    for key, body in good.items():
        s3.put_object(**PHOTOS, Key=key, Body=body)
        api.put("photos", key, body)
    archive.run(node, "setup")
    before = settled_second(node, ["photos"])
    for folder in "ab":
        s3.delete_object(**PHOTOS, Key=f"{folder}/deleted")
        api.delete("photos", f"{folder}/deleted")
        for key in (f"{folder}/changed", f"{folder}/later"):
            s3.put_object(**PHOTOS, Key=key, Body=b"evil")
            api.put("photos", key, b"evil")

    def present() -> dict[str, bytes]:
        objects = {key: body for key, body in contents(s3, "photos").items() if key not in GOOD}
        values = {key: api.get("photos", key) for key in [*good, "a/later", "b/later"]}
        assert {key: it.body for key, it in values.items() if it.status == 200} == objects
        return objects

    damaged, restore = present(), ("restore", "photos", "--to", before, "--prefix", "a/")
    assert "photos exists" in archive.run(node, *restore, code=1)
    archive.run(node, *restore, "--in-place", "--force", "--dry-run")
    assert present() == damaged

    assert "a/changed" in archive.run(node, *restore, "--in-place", code=3)
    assert present() == damaged | {"a/deleted": b"good"}
    (job,) = status(node)["restores"]
    assert job["differences"] >= 2 and any("a/changed" in it for it in job["examples"])

    archive.run(node, *restore, "--in-place", "--force")
    restored = {key: body for key, body in good.items() if key.startswith("a/")}
    assert present() == restored | {key: body for key, body in damaged.items() if key.startswith("b/")}
    archive.run(node, *restore, "--as", "part")
    assert contents(s3, "part") == restored and api.get("part", "b/same").status == 404

    # A repeated command reports what has changed since, and the next one repairs it.
    s3.delete_object(Bucket="part", Key="a/same")
    assert "a/same" in archive.run(node, *restore, "--as", "part", code=3)
    archive.run(node, *restore, "--as", "part")
    assert contents(s3, "part") == restored
    archive.run(node, *restore, "--as", "part", "--in-place", code=2)
    assert "no key started with" in archive.run(node, *restore[:-1], "typo/", "--in-place", code=3)


@pytest.mark.lengthy
def test_a_deleted_bucket_returns_to_its_owner_with_its_restrictions(archive: Archive) -> None:
    node, s3, key = archive.production, archive.production.s3(), archive.production.cluster.key
    s3.put_object(**PHOTOS, Key="secret/plan", Body=b"secret")
    restrict(node, "photos")
    expiry = {**ENABLED, "ID": "old", "Filter": {"Prefix": "key-1"}, "Expiration": {"Date": "2020-01-01T00:00:00Z"}}
    s3.put_bucket_lifecycle_configuration(**PHOTOS, LifecycleConfiguration={"Rules": [expiry]})
    configure(s3, "photos", notification(target(node, "add", "hook", archive.relay.url)["arn"], prefix="never/"))
    s3.create_bucket(Bucket="other")
    copy = add_target(node, node.endpoint, "other", key)
    replicate(s3, "photos", rule(copy, Filter={"Prefix": "never/"}))
    logs = {**allow("s3:PutObject", "arn:aws:s3:::other/*"), "Principal": {"Service": "logging.s3.amazonaws.com"}}
    s3.put_bucket_policy(Bucket="other", Policy=policy(logs))
    logging = {"LoggingEnabled": {"TargetBucket": "other", "TargetPrefix": "logs/"}}
    s3.put_bucket_logging(**PHOTOS, BucketLoggingStatus=logging)
    good = stored(node, key, "photos") | settings(node, key, "photos")
    archive.run(node, "setup")
    before = archive.proven_second(node)
    for name in [*GOOD, "secret/plan"]:
        s3.delete_object(**PHOTOS, Key=name)
    s3.delete_bucket(**PHOTOS)
    tenant = Account(node)
    tenant.s3.create_bucket(**PHOTOS)

    restore = ("restore", "photos", "--as", "again", "--to", before)
    assert "would remove 1 current object" in archive.run(node, *restore)

    assert attempt(tenant.s3.list_objects_v2, Bucket="again") == {"Error": 403} and not contents(tenant.s3, "photos")
    with refused("AccessDenied"):
        s3.get_object(Bucket="again", Key="secret/plan")
    assert "QueueConfigurations" not in s3.get_bucket_notification_configuration(Bucket="again")
    assert "LoggingEnabled" not in s3.get_bucket_logging(Bucket="again")
    assert attempt(s3.get_bucket_replication, Bucket="again") == {"Error": 404}
    assert s3.get_bucket_lifecycle_configuration(Bucket="again")["Rules"][0]["Status"] == "Disabled"
    archive.run(node, *restore, "--resume-lifecycle")
    restored = stored(node, key, "again") | settings(node, key, "again")
    renamed = good.pop("bucket_policy")["Policy"].replace(":::photos", ":::again")
    assert json.loads(restored.pop("bucket_policy")["Policy"]) == json.loads(renamed)
    assert_same(restored, good)

    archive.run(node, "restore", "photos", "--as", "given", "--account", tenant.key[0], "--to", before)
    assert tenant.s3.get_object(Bucket="given", Key="key-0")["Body"].read() == GOOD["key-0"]


def test_access_that_was_taken_away_later_returns_only_on_request(archive: Archive, new_node: NewNode) -> None:
    old, account = archive.production, Account(archive.production)
    account.s3.create_bucket(Bucket="own")
    account.s3.put_object(Bucket="own", Key="key-0")
    callers = {"own": account.user("former", allow("s3:*")), "photos": account.key}
    old.cli("key", "grant", account.key[0], "photos", "--read")
    archive.run(old, "setup")
    before = archive.proven_second(old)
    for name in account.iam.list_user_policies(UserName="former")["PolicyNames"]:
        account.iam.delete_user_policy(UserName="former", PolicyName=name)
    old.cli("key", "revoke", account.key[0], "photos")

    def reads(node: Node, key: tuple[str, str], bucket: str) -> bool:
        return attempt(node.s3(key).head_object, Bucket=bucket, Key="key-0") != {"Error": 403}

    assert "Withheld: bucket photos" in archive.run(old, "restore", "photos", "--as", "again", "--to", before, code=3)
    assert not reads(old, account.key, "again") and reads(old, old.cluster.key, "again")
    undo = ("restore", "photos", "--as", "again", "--to", before, "--undo-revocations")
    assert "has withheld access" in archive.run(old, *undo, code=1)
    archive.save(old)
    for name in GOOD:
        old.s3().delete_object(**PHOTOS, Key=name)
    old.s3().delete_bucket(**PHOTOS)
    archive.save(old)
    for flags, code in (((), 3), (("--undo-revocations",), 0)):
        new = new_node()
        output = archive.run(new, "restore", "--to", before, *flags, code=code)
        assert ("the user former" in output) == (code == 3)
        assert [reads(new, key, bucket) for bucket, key in callers.items()] == [code == 0] * 2
        # A repetition keeps what the cluster has.
        assert ("nothing, although" in archive.run(new, "restore", "--to", before, code=3)) == (code == 0)


@pytest.mark.lengthy
def test_a_bucket_whose_later_settings_are_unknown_returns_private(archive: Archive, new_node: NewNode) -> None:
    old, new, public = archive.production, new_node(), allow("s3:GetObject", "arn:aws:s3:::photos/*")
    old.s3().create_bucket(Bucket="other")
    old.s3().put_bucket_policy(**PHOTOS, Policy=policy({**public, "Principal": "*"}))
    archive.run(old, "setup")
    before = archive.proven_second(old)
    old.s3().delete_bucket_policy(**PHOTOS)
    archive.save(old)
    old.kill()
    archive.run(new, "restore", "other", "--account", new.cluster.key[0], "--to", before)
    archive.run(new, "setup", "--replace")

    output = archive.run(new, "restore", "photos", "--account", new.cluster.key[0], "--to", before, code=3)

    assert "Allow statements are removed" in output and contents(new.s3(), "photos") == GOOD
    assert attempt(new.s3().get_bucket_policy, **PHOTOS) == {"Error": 404}


@pytest.mark.lengthy
def test_a_bucket_that_was_deleted_twice_returns_with_its_last_restrictions(archive: Archive) -> None:
    old, public = archive.production, {**allow("s3:GetObject", "arn:aws:s3:::photos/*"), "Principal": "*"}
    old.s3().create_bucket(Bucket="other")
    old.s3().put_bucket_policy(**PHOTOS, Policy=policy(public))
    archive.run(old, "setup")
    before = archive.proven_second(old)

    def delete() -> None:
        for name in GOOD:
            old.s3().delete_object(**PHOTOS, Key=name)
        old.s3().delete_bucket(**PHOTOS)
        archive.save(old)

    delete()
    archive.run(old, "restore", "photos", "--to", before)
    archive.save(old)
    old.cli("backup", "stop")
    archive.run(old, "setup", "other")
    old.s3().delete_bucket_policy(**PHOTOS)
    archive.save(old)
    delete()

    assert "Withheld" in archive.run(old, "restore", "photos", "--to", before, code=3)
    assert attempt(old.s3().get_bucket_policy, **PHOTOS) == {"Error": 404} and contents(old.s3(), "photos") == GOOD


def set_root(node: Node, name: str) -> tuple[str, str]:
    key = (name, f"{name}-password")
    node.kill()
    node.variables = {"MINIO_ROOT_USER": key[0], "MINIO_ROOT_PASSWORD": key[1]}
    node.start(wait="ready")
    until(lambda: "Error" not in attempt(node.s3(key).list_buckets), PATIENCE_SECONDS, lambda: f"{name} is refused")
    return key


@pytest.mark.lengthy
def test_the_root_account_of_a_new_cluster_keeps_its_own_keys(archive: Archive, new_node: NewNode) -> None:
    old, new = archive.production, new_node()
    leaked = set_root(old, "leaked")
    old.cli("user", "create", "saved")
    archive.run(old, "setup")
    before = archive.proven_second(old)
    set_root(old, "renewed")
    archive.save(old)
    set_root(new, "renewed")
    new.cli("user", "create", "local")

    for _ in range(2):
        output = archive.run(new, "restore", "--to", before, code=3)

        assert "because this cluster keeps its own" in output and "root credential leaked was replaced" in output
        assert attempt(new.s3(leaked).list_buckets) == {"Error": 403}


@pytest.mark.lengthy
def test_a_successor_does_not_hide_the_last_revocations_of_its_predecessor(archive: Archive, new_node: NewNode) -> None:
    old, successor = archive.production, new_node()
    leaked = old.cluster.create_key("leaked")
    archive.run(old, "setup")
    before = archive.proven_second(old)
    archive.run(successor, "restore", "--to", "latest")
    old.cli("key", "delete", leaked[0], "--force")
    archive.save(old)
    old.kill()
    archive.run(successor, "setup", "--replace")
    new = new_node()

    assert f"{leaked[0]} was deleted later" in archive.run(new, "restore", "--to", before)

    assert attempt(new.s3(leaked).list_buckets) == {"Error": 403}
    first = min(it.split("/")[2] for it in archive.files("archive/commits/"))
    assert "omits a later lineage" in archive.run(new_node(), "restore", "--to", before, "--lineage", first, code=3)


@pytest.mark.lengthy
@pytest.mark.parametrize(("is_saved", "successors"), [(True, 0), (False, 0), (False, 1)])
def test_a_bucket_that_is_closed_and_deleted_at_once_returns_private(
    archive: Archive, is_saved: bool, successors: int
) -> None:
    old, public = archive.production, {**allow("s3:GetObject", "arn:aws:s3:::photos/*"), "Principal": "*"}
    old.s3().create_bucket(Bucket="other")
    old.s3().put_bucket_policy(**PHOTOS, Policy=policy(public))
    archive.run(old, "setup")
    before = archive.proven_second(old)
    for name in GOOD:
        old.s3().delete_object(**PHOTOS, Key=name)
    archive.save(old)
    if not is_saved:
        old.cli("backup", "stop")
    old.s3().delete_bucket_policy(**PHOTOS)
    old.s3().delete_bucket(**PHOTOS)
    for _ in range(successors):
        old.s3().create_bucket(**PHOTOS)
        old.s3().delete_bucket(**PHOTOS)
    if is_saved:
        archive.save(old)

    assert "Withheld" in archive.run(old, "restore", "photos", "--to", before, code=3)

    assert attempt(old.s3().get_bucket_policy, **PHOTOS) == {"Error": 404} and contents(old.s3(), "photos") == GOOD


@pytest.mark.lengthy
def test_a_provider_that_hangs_is_reported(archive: Archive) -> None:
    node, released = archive.production, threading.Event()
    archive.run(node, "setup")
    archive.relay.fault = lambda _method, _path: None if released.wait() else "reject"

    node.s3().put_object(**PHOTOS, Key="later", Body=b"later")

    try:
        until(lambda: states(node) != ["following"], 2 * PATIENCE_SECONDS, lambda: str(status(node)))
        assert states(node) == ["failing"] and "no response" in status(node)["buckets"][0]["problem"]
    finally:
        released.set()
    await_complete(node, 1)


@pytest.mark.lengthy
def test_changes_that_never_arrived_are_reported_by_status_stop_and_restore(
    archive: Archive, new_node: NewNode
) -> None:
    node, key = archive.production, archive.production.cluster.key
    archive.run(node, "setup")
    saved = status(node)["saved_unix_ms"]
    archive.cut()
    for number in range(20):
        node.s3().put_object(**PHOTOS, Key=f"lost/{number}", Body=b"lost")

    assert states(node) in (["following"], ["failing"])
    stop = node.cli("backup", "stop", check=False)
    assert stop.returncode == 1 and "20 " in stop.stdout + stop.stderr
    until(lambda: states(node) == ["failing"], PATIENCE_SECONDS, lambda: str(status(node)))
    (bucket,) = status(node)["buckets"]
    assert bucket["pending"] == 20 and bucket["problem"] and status(node)["saved_unix_ms"] >= saved
    node.cli("backup", "stop", "--force")
    assert status(node)["destination"] is None
    node.kill()
    archive.cut(False)

    for to, code in ((end_second(), 3), ("latest", 0)):
        new = new_node()
        assert UNPROVEN in archive.run(new, "restore", "--to", to, code=code) or code == 0
        assert contents(new.s3(key), "photos") == GOOD


@pytest.mark.lengthy
def test_a_restore_ignores_what_arrived_after_the_trusted_time(archive: Archive) -> None:
    node = archive.production
    archive.run(node, "setup")
    trusted = settled_second(node, ["photos"])
    node.s3().put_object(**PHOTOS, Key="later", Body=b"later")
    later = archive.proven_second(node)

    output = archive.run(node, "restore", "photos", "--as", "again", "--to", later, "--arrived-by", trusted, code=3)

    assert UNPROVEN in output and contents(node.s3(), "again") == GOOD


@pytest.mark.lengthy
def test_an_idle_cluster_sends_nothing_and_a_busy_one_follows_within_a_minute(archive: Archive) -> None:
    node, s3, sent = archive.production, archive.production.s3(), archive.relay.forwarded
    archive.run(node, "setup")
    time.sleep(3)
    sent.clear()
    time.sleep(35)
    assert sent == []

    for number in range(60):
        s3.put_object(**PHOTOS, Key="busy", Body=str(number))
        time.sleep(0.5)
    until(lambda: states(node) == ["complete"], 60, lambda: str(status(node)))

    assert archive.alone("get", "photos", "busy", "-") == b"59"
    assert sum(method == "PUT" and "/archive/commits/" in path for method, path in sent) <= 15, sent


@pytest.mark.lengthy
def test_a_setup_obeys_its_bandwidth_limit(archive: Archive) -> None:
    node, start = archive.production, time.monotonic()
    node.s3().put_object(**PHOTOS, Key="large", Body=data(1, 10 * MIB))

    archive.run(node, "setup", "--bandwidth", "1MiB")

    assert time.monotonic() - start > 8 and sum(archive.files().values()) > 10 * MIB


@pytest.mark.lengthy
def test_expiries_and_replicas_reach_the_archive_without_a_setup(archive: Archive, new_node: NewNode) -> None:
    node, source = new_node(s3_config='lifecycle_day = "2s"'), archive.production
    s3 = node.s3()
    archive.run(node, "setup")
    s3.create_bucket(Bucket="replicas")
    arn = add_target(source, node.endpoint, "replicas", node.cluster.key)
    replicate(source.s3(), "photos", rule(arn, ExistingObjectReplication=ENABLED))
    catch_up(source, "photos")
    archive.save(node)
    expiry = {**ENABLED, "ID": "old", "Filter": {"Prefix": "key-0"}, "Expiration": {"Days": 1}}
    s3.put_bucket_lifecycle_configuration(Bucket="replicas", LifecycleConfiguration={"Rules": [expiry]})
    until(lambda: s3.list_objects_v2(Bucket="replicas")["KeyCount"] < len(GOOD), PATIENCE_SECONDS, node.tail)

    archive.run(node, "restore", "replicas", "--as", "again", "--to", archive.proven_second(node))

    assert contents(s3, "again") == {key: body for key, body in GOOD.items() if key != "key-0"}


@pytest.mark.lengthy
@pytest.mark.parametrize("fault", ["missing", "damaged"])
def test_a_failed_test_makes_the_cluster_upload_the_file_again(archive: Archive, fault: str) -> None:
    node, at = archive.production, {"Bucket": archive.bucket}
    archive.owner.create_bucket(**at)
    node.s3().put_object(**PHOTOS, Key="large", Body=LARGE)
    assert "can erase" in archive.run(node, "setup")
    assert "can erase" in node.cli("backup", "status").stdout and status(node)["erasable"]
    file = archive.largest_file()
    body = bytearray(archive.owner.get_object(**at, Key=file)["Body"].read())
    archive.erase(file)
    if fault == "damaged":
        body[len(body) // 2] ^= 1
        archive.owner.put_object(**at, Key=file, Body=bytes(body))
    archive.alone("get", "photos", "large", str(archive.folder / "large"), code=1)

    assert "FAILED" in archive.run(node, "test", "--all", code=1)

    def has_passed() -> bool:
        with archive.start(node, "test", "--all") as process:
            return "has passed" in process.communicate()[0]

    until(has_passed, PATIENCE_SECONDS, lambda: str(status(node)))
    archive.run(node, "restore", "photos", "--as", "again", "--to", "latest")
    assert contents(node.s3(), "again") == GOOD | {"large": LARGE}


@pytest.mark.lengthy
def test_one_unreadable_bucket_does_not_stop_the_others(archive: Archive, new_node: NewNode) -> None:
    old, key = archive.production, archive.production.cluster.key
    archive.owner.create_bucket(Bucket=archive.bucket)
    archive.run(old, "setup")
    old.s3().create_bucket(Bucket="broken")
    old.s3().put_object(Bucket="broken", Key="large", Body=LARGE)
    archive.save(old)
    old.kill()
    archive.erase(archive.largest_file())
    new = new_node()

    assert "broken" in archive.run(new, "restore", "--to", "latest", code=3)

    faults = {it["bucket"] for it in status(new)["restores"] if it["problem"] or it["differences"]}
    assert faults == {"broken"} and contents(new.s3(key), "photos") == GOOD


@pytest.mark.lengthy
def test_the_key_of_the_cluster_cannot_change_the_past_in_a_versioned_bucket(
    archive: Archive, store: Node, new_node: NewNode
) -> None:
    old, account, at = archive.production, Account(store), {"Bucket": archive.bucket}
    rights = ["s3:List*", "s3:Get*", "s3:PutObject", "s3:DeleteObject", "s3:AbortMultipartUpload"]
    sender = account.user("sender", allow(rights), deny("s3:DeleteObjectVersion"))
    archive.owner = account.s3
    archive.owner.create_bucket(**at)
    archive.owner.put_bucket_versioning(**at, VersioningConfiguration=ENABLED)
    archive.define(AWS_ACCESS_KEY_ID=account.key[0], AWS_SECRET_ACCESS_KEY=account.key[1])
    archive.define(BACKUP_ACCESS_KEY_ID=sender[0], BACKUP_SECRET_ACCESS_KEY=sender[1])
    old.s3().put_object(**PHOTOS, Key="large", Body=LARGE)
    assert "can erase" not in archive.run(old, "setup") and status(old)["erasable"] is None
    before = archive.proven_second(old)
    old.kill()

    thief = store.s3(sender)
    for number, file in enumerate(archive.files("archive/")):
        if number % 3 != 0:
            thief.put_object(**at, Key=file, Body=data(number, KIB))
        if number % 3 != 1:
            thief.delete_object(**at, Key=file)
    new = new_node()
    archive.run(new, "restore", "--to", before)

    assert contents(new.s3(old.cluster.key), "photos") == GOOD | {"large": LARGE}


@pytest.mark.lengthy
@pytest.mark.parametrize("end", ["restart", "cancel"])
def test_a_restore_outlives_its_command_and_never_lifts_a_denial(archive: Archive, end: str) -> None:
    node, s3, opened, reached = archive.production, archive.production.s3(), threading.Event(), threading.Event()
    s3.put_object(**PHOTOS, Key="secret/plan", Body=b"secret")
    s3.put_object(**PHOTOS, Key="z-large", Body=LARGE)
    restrict(node, "photos")
    good = stored(node, node.cluster.key, "photos")
    archive.run(node, "setup")
    restore = ("restore", "photos", "--as", "again", "--to", archive.proven_second(node))

    def hold_large_bodies(body: bytes) -> bytes:
        if len(body) > 60 * KIB:
            reached.set()
            opened.wait(PATIENCE_SECONDS)
        return body

    def jobs() -> list[str]:
        return [it["state"] for it in status(node)["restores"]]

    archive.relay.rewrite = hold_large_bodies
    with archive.start(node, *restore) as process:
        try:
            until(lambda: reached.is_set() and jobs() == ["running"], PATIENCE_SECONDS, lambda: str(status(node)))
        finally:
            process.kill()
    with refused("AccessDenied"):
        s3.get_object(Bucket="again", Key="secret/plan")
    if end == "cancel":
        node.cli("backup", "cancel", "again")
        opened.set()
        time.sleep(3)
        assert "running" not in jobs() and attempt(s3.head_object, Bucket="again", Key="z-large") == {"Error": 404}
        return
    node.kill()
    node.start(wait="ready")
    assert jobs() == ["running"]
    opened.set()

    until(lambda: jobs() == ["finished"], PATIENCE_SECONDS, lambda: str(status(node)))
    assert_same(stored(node, node.cluster.key, "again"), good)
    archive.run(node, *restore)
