"""`quorate migrate` with a running S3 server, stored drives and salvaged data as the source."""

import json
import pathlib
import zipfile
from typing import Any

import pytest

from answers import assert_same, attempt, contents, permissions
from backup_pair import await_complete
from backup_pair import status as backup_status
from cluster import Node, until
from content import MIB, data
from make_minio_fixtures import FIXTURES, SIZES, pattern
from minio_clients import Shell
from minio_server import BUCKETS, ROOT, Minio, Workload, s3_client, statement
from replicas import PATIENCE_SECONDS, end_second
from test_backup_commands import Clusters
from test_backup_manual import write_profile
from test_salvage import UNSAFE_KEYS, salvage
from test_takeover import EVERY_RELEASE, Takeover


def migrate(node: Node, *arguments: object, code: int = 0) -> Any:
    done = node.cli("migrate", *map(str, arguments), "-o", "json", check=False)
    assert done.returncode == code, done.stdout + done.stderr
    return json.loads(done.stdout)


def credentials(key: tuple[str, str]) -> list[str]:
    return ["--access-key-id", key[0], "--secret-access-key", key[1]]


def client(node: Node) -> Any:
    return s3_client(node.endpoint, node.cluster.key)


def filled(node: Node) -> Any:
    """Fills a node through random operations and with odd keys, and returns a client."""
    workload = Workload(client(node), seed=7)
    workload.create_buckets()
    workload.run(60)
    for key in UNSAFE_KEYS:
        workload.put("versioned", key)
    return workload.s3


@pytest.mark.lengthy
@pytest.mark.needs("minio", "mc")
@pytest.mark.parametrize("release", EVERY_RELEASE)
def test_a_running_minio_arrives_with_its_identities(new_cluster: Any, tmp_path: pathlib.Path, release: str) -> None:
    first, second, third = new_cluster(3).nodes
    with Minio(release, [str(tmp_path / "drive")], tmp_path / "minio") as source:
        source.fill(seed=int(release))
        expected = {**contents(source.s3), **permissions(source.endpoint)}
        checked = migrate(first, "check", source.endpoint, *credentials(ROOT), code=3)
        assert [it["name"] for it in checked["buckets"]] == list(BUCKETS)

        start = ("start", source.endpoint, *credentials(ROOT), "--bandwidth", 1)
        assert migrate(first, *start, "--skip-unsupported", code=1)["unaccepted"] == ["hidden-keys"]
        migrate(first, *start, "--skip-unsupported=hidden-keys")
        during = contents(client(second), page_size=3, asks_minio=True)
        assert_same({**during, **permissions(second.endpoint)}, expected)
        third.kill()
        migrate(second, "start")
        third.start()
        assert migrate(second, "finish")["state"] == "finished"
        assert_same({**contents(source.s3), **permissions(source.endpoint)}, expected)

    assert_same({**contents(client(third)), **permissions(third.endpoint)}, expected)


def test_stored_drives_are_taken_over_without_minio(tmp_path: pathlib.Path) -> None:
    it = Takeover(tmp_path, "2025", 4)
    with zipfile.ZipFile(FIXTURES / "minio-2023.zip") as archive:
        archive.extractall(it.server.directory)
    try:
        it.server.start("--take-over")
        it.finish()

        assert it.keys("photos") == list(SIZES)
        for key, size in SIZES.items():
            assert it.s3.get_object(Bucket="photos", Key=key)["Body"].read() == pattern(size)
    finally:
        it.server.kill()


@pytest.mark.lengthy
def test_another_cluster_arrives_with_its_version_ids(new_cluster: Any) -> None:
    old, new = new_cluster(1).nodes[0], new_cluster(1).nodes[0]
    expected = contents(filled(old))

    migrate(new, "start", old.endpoint, *credentials(old.cluster.key))
    assert migrate(new, "finish")["state"] == "finished"
    old.kill()

    assert_same(contents(client(new)), expected)


def test_selected_buckets_arrive_and_the_others_stay_behind(new_cluster: Any) -> None:
    old, new = new_cluster(1).nodes[0], new_cluster(1).nodes[0]
    for name in ("first", "second", "third"):
        client(old).create_bucket(Bucket=name)
    start = ("start", old.endpoint, *credentials(old.cluster.key), "--bucket")

    assert "no bucket 'fourth'" in new.cli("migrate", *start, "fourth", check=False).stderr
    assert migrate(new, *start, "first")["buckets"] == ["first"]
    assert migrate(new, "start")["buckets"] == []
    assert migrate(new, "start", "--bucket", "third")["buckets"] == ["third"]

    assert migrate(new, "finish")["incomplete_buckets"] == ["second"]


def test_late_changes_at_the_source_block_the_finish(new_cluster: Any) -> None:
    old, new = new_cluster(1).nodes[0], new_cluster(1).nodes[0]
    client(old).create_bucket(Bucket="photos")
    for key in ("deleted", "kept", "replaced", "revived", "tagged"):
        client(old).put_object(Bucket="photos", Key=key, Body=data(1, MIB))
    migrate(new, "start", old.endpoint, *credentials(old.cluster.key))
    assert migrate(new, "status", "--wait")["state"] == "ready"
    client(new).delete_object(Bucket="photos", Key="revived")
    end_second()

    client(old).delete_object(Bucket="photos", Key="deleted")
    for s3, key in ((client(old), "tagged"), (client(new), "kept")):
        s3.put_object_tagging(Bucket="photos", Key=key, Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
    for key in ("replaced", "revived"):
        client(old).put_object(Bucket="photos", Key=key, Body=b"late")

    blocked = migrate(new, "finish", code=3)
    keys = sorted(it["key"] for it in blocked["buckets"][0]["problems"])
    assert keys == ["deleted", "replaced", "revived", "tagged"]
    assert old.cluster.key[1] not in json.dumps(blocked)
    old.kill()
    new.cli("bucket", "import", "cancel", "photos", "--force")
    assert migrate(new, "finish", "--force")["incomplete_buckets"] == ["photos"]


@pytest.mark.lengthy
@pytest.mark.parametrize("bandwidth", [1, 10 * MIB])
def test_an_outage_is_reported_while_the_scan_waits(new_cluster: Any, bandwidth: int) -> None:
    old, new = new_cluster(1).nodes[0], new_cluster(1).nodes[0]
    client(old).create_bucket(Bucket="photos")
    client(old).put_object(Bucket="photos", Key="a", Body=data(1, MIB))
    migrate(new, "start", old.endpoint, *credentials(old.cluster.key), "--bandwidth", bandwidth)
    waiting = ("copying" if bandwidth == 1 else "ready", 1)

    def status() -> Any:
        return json.loads(new.cli("migrate", "status", "-o", "json", check=False).stdout)["buckets"][0]

    until(lambda: (status()["state"], status()["total_keys"]) == waiting, PATIENCE_SECONDS, lambda: str(status()))
    old.kill()

    until(lambda: status()["state"] == "blocked", PATIENCE_SECONDS, lambda: str(status()))
    assert status()["error"] and status()["failed_keys"] == 0
    assert "IMPORT_STALLED" in new.cli("status", check=False).stdout
    old.start()
    migrate(new, "start")
    until(lambda: status()["state"] == "ready", PATIENCE_SECONDS, lambda: str(status()))


@pytest.mark.lengthy
def test_a_backup_becomes_complete_after_the_finish(new_cluster: Any, tmp_path: pathlib.Path) -> None:
    old, new, backup = (new_cluster(1).nodes[0] for _ in range(3))
    client(old).create_bucket(Bucket="photos", ObjectLockEnabledForBucket=True)
    ids = [client(old).put_object(Bucket="photos", Key="a", Body=data(it, 10))["VersionId"] for it in range(3)]
    write_profile(tmp_path / "backup.env", backup, backup.cluster.key)
    (tmp_path / "passphrase").write_text("correct horse battery")
    clusters = Clusters(new, backup, tmp_path)
    clusters.run(new, "setup")

    migrate(new, "start", old.endpoint, *credentials(old.cluster.key))
    until(lambda: "being imported" in str(backup_status(new)), PATIENCE_SECONDS, lambda: str(backup_status(new)))
    migrate(new, "finish")

    await_complete(new, 1)
    clusters.run(new, "restore", "photos", "--as", "restored", "--to", clusters.proven_second(new))
    for seed, version in enumerate(ids):
        assert client(new).get_object(Bucket="restored", Key="a", VersionId=version)["Body"].read() == data(seed, 10)


def test_a_public_access_block_arrives_with_its_policy(new_cluster: Any) -> None:
    old, new = new_cluster(1).nodes[0], new_cluster(1).nodes[0]
    Workload(client(old), seed=1).create_buckets()
    client(old).put_object(Bucket="plain", Key="open")
    client(old).put_public_access_block(Bucket="plain", PublicAccessBlockConfiguration={"RestrictPublicBuckets": True})

    migrate(new, "start", old.endpoint, *credentials(old.cluster.key))

    assert attempt(s3_client(new.endpoint, None).get_object, Bucket="plain", Key="open") == {"Error": 403}


@pytest.mark.lengthy
def test_salvaged_data_arrives_with_its_history(new_cluster: Any, tmp_path: pathlib.Path) -> None:
    old, new = new_cluster(1).nodes[0], new_cluster(1).nodes[0]
    expected = contents(filled(old))
    old.stop()
    assert salvage("export", old.data_dir, "--config", old.config, "--to", tmp_path / "export").returncode == 0

    migrate(new, "check", tmp_path / "export")
    migrate(new, "start", tmp_path / "export")
    assert migrate(new, "finish")["state"] == "finished"
    (tmp_path / "export").rename(tmp_path / "kept")

    assert_same(contents(client(new)), expected)


@pytest.mark.lengthy
@pytest.mark.needs("minio", "mc")
def test_identities_are_not_merged_with_their_namesakes(new_cluster: Any, tmp_path: pathlib.Path) -> None:
    node = new_cluster(1).nodes[0]
    narrow = {"Version": "2012-10-17", "Statement": [statement("Allow", ["s3:GetObject"], "other/*")]}
    (tmp_path / "narrow.json").write_text(json.dumps(narrow))
    Shell(int(node.endpoint.rpartition(":")[2]), node.cluster.key, tmp_path)("""
        mc admin policy create store readonly narrow.json
        mc admin user add store ada local-secret
        mc admin policy attach store readonly --user ada
    """)
    with Minio("2025", [str(tmp_path / "drive")], tmp_path / "minio") as source:
        source.mc("mc mb store/photos; mc admin user add store ada ada-secret; mc admin user add store bob bob-secret")
        source.mc("mc admin policy attach store readonly --user bob; mc admin policy attach store readwrite --user ada")
        source.s3.put_object(Bucket="photos", Key="a", Body=b"a")

        plan = migrate(node, "start", source.endpoint, *credentials(ROOT), "--skip-unsupported=access,hidden-keys")

        listed = {it.split(":")[0] for it in plan["not_kept"]}
        assert {"the policy 'readonly'", "the user 'ada'", "the user 'bob'"} <= listed
        read = attempt(s3_client(node.endpoint, ("ada", "local-secret")).get_object, Bucket="photos", Key="a")
        assert read == {"Error": 403}
