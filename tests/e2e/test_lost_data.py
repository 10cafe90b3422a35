"""The commands that find and heal lost data at a site or in a backup, and those that must not make the loss final."""

import contextlib
import datetime
import json
import secrets
from collections.abc import Callable, Iterator

import pytest

from cluster import Cluster, Node, until
from replicas import MIB, add_target, await_state, catch_up, new_bucket, put_parts, replicate, rule, verify
from site_pair import SitePair, eventually, placement, read, report
from test_disks import folders, restart

NewCluster = Callable[..., Cluster]
RETAINED_UNTIL = datetime.datetime(2090, 1, 1, tzinfo=datetime.UTC)
LOCK = {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": RETAINED_UNTIL}
ENCRYPTION = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]}


@pytest.fixture
def sites(new_cluster: NewCluster) -> Iterator[SitePair]:
    with contextlib.closing(SitePair(new_cluster(1), new_cluster(1))) as pair:
        yield pair


def lose_segments(node: Node) -> None:
    node.stop()
    for path in node.data_dir.rglob("*.seg"):
        path.unlink()
    node.variables["QUORATE_ACCEPT_LOSS"] = "true"
    node.start("ready")


@pytest.mark.lengthy
def test_a_move_to_a_site_that_lost_one_of_two_disks_keeps_every_locked_object(sites: SitePair) -> None:
    disks = folders(sites.west, "a", "b")
    restart(sites.west, *disks)
    s3 = sites.east.s3()
    bucket = new_bucket(s3, ObjectLockEnabledForBucket=True)
    bodies = {f"k{number}": secrets.token_bytes(100_000) for number in range(20)}
    for key, body in bodies.items():
        s3.put_object(Bucket=bucket, Key=key, Body=body, **LOCK)
    versions = s3.list_object_versions(Bucket=bucket)["Versions"]
    sites.east.cli("bucket", "set", bucket, "--copies", "west")
    sites.await_copies(bucket, ["ready"])
    sites.west.stop()
    disks[0].rename(sites.west.folder / "pulled")
    disks[0].mkdir()
    sites.west.start("ready")
    eventually(lambda: placement(sites.east, bucket)["copies"][0]["condition"] == "damaged", "east reports the loss")
    lost = report(sites.west, "object", "list", "--unreadable")["objects"]
    assert 0 < len(lost) < len(bodies)
    found = sites.east.cli("site", "verify", check=False)

    sites.east.cli("bucket", "move", bucket, "--to", "west")
    sites.await_copies(bucket, [])

    assert [key for key, body in bodies.items() if read(s3, bucket, key) != body] == []
    assert s3.list_object_versions(Bucket=bucket)["Versions"] == versions
    assert s3.head_object(Bucket=bucket, Key="k0")["ObjectLockRetainUntilDate"] == RETAINED_UNTIL
    assert (found.returncode, found.stdout.count("at the copy")) == (3, len(lost)), found
    eventually(lambda: "CRITICAL" not in sites.west.cli("status", check=False).stdout, "west counts no lost object")


def test_site_verify_fails_for_a_copy_that_it_cannot_compare(sites: SitePair) -> None:
    buckets = [sites.new_bucket() for _ in range(2)]
    sites.west.kill()
    for bucket in buckets:
        sites.east.s3().put_object(Bucket=bucket, Key="k", Body=b"data")
        sites.east.cli("bucket", "set", bucket, "--copies", "west")

    run = sites.east.cli("site", "verify", check=False)

    assert run.returncode == 1, run
    assert all(f"{bucket}: not verified" in run.stdout for bucket in buckets), run


@pytest.mark.lengthy
def test_a_backup_and_its_source_heal_large_objects(new_cluster: NewCluster) -> None:
    source, backup = (new_cluster(1).nodes[0] for _ in range(2))
    bucket, replica = (new_bucket(it.s3(), ObjectLockEnabledForBucket=True) for it in (source, backup))
    s3 = source.s3()
    s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration=ENCRYPTION)
    replicate(s3, bucket, rule(add_target(source, backup.endpoint, replica, backup.cluster.key)))
    # Only the larger object is transferred in chunks.
    bodies = {f"k{size}": put_parts(s3, bucket, f"k{size}", [size * MIB, 1000]) for size in (5, 33)}
    for key in bodies:
        s3.put_object_legal_hold(Bucket=bucket, Key=key, LegalHold={"Status": "ON"})
    catch_up(source, bucket)

    lose_segments(backup)
    assert verify(source, bucket)[0] == 1
    assert not await_state(source, bucket, lambda it: it["condition"] == "damaged")["caught_up"]
    until(lambda: "TARGET_DAMAGED" in source.cli("status", check=False).stdout, 60, lambda: "no health finding")
    source.cli("replication", "resync", bucket)
    catch_up(source, bucket)
    assert [key for key, body in bodies.items() if read(backup.s3(), replica, key) != body] == []

    lose_segments(source)
    denial = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject*", "Resource": f"arn:aws:s3:::{replica}/*"}
    backup.s3().put_bucket_policy(Bucket=replica, Policy=json.dumps({"Version": "2012-10-17", "Statement": [denial]}))
    denied = source.cli("replication", "verify", bucket, "--repair", check=False)
    assert (denied.returncode, "s3:GetObjectVersion" in denied.stdout) == (1, True), denied
    backup.s3().delete_bucket_policy(Bucket=replica)
    assert "Healed: 2 versions" in source.cli("replication", "verify", bucket, "--repair", "--deep").stdout
    assert [key for key, body in bodies.items() if read(source.s3(), bucket, key) != body] == []
    assert "Uploads" not in source.s3().list_multipart_uploads(Bucket=bucket)


@pytest.mark.lengthy
def test_a_deep_verification_finds_and_heals_corruption_in_a_backup(new_cluster: NewCluster) -> None:
    source, backup = (new_cluster(1).nodes[0] for _ in range(2))
    bucket, replica = (new_bucket(it.s3(), ObjectLockEnabledForBucket=True) for it in (source, backup))
    replicate(source.s3(), bucket, rule(add_target(source, backup.endpoint, replica, backup.cluster.key)))
    # The last object is corrupt only after the first read of a verification, which covers 8 MiB.
    bodies = {f"k{size}": secrets.token_bytes(size) for size in (20_000, 9 * MIB)}
    for key, body in bodies.items():
        source.s3().put_object(Bucket=bucket, Key=key, Body=body, **LOCK)
    catch_up(source, bucket)
    for path in backup.data_dir.rglob("*.seg"):
        with path.open("r+b") as file:
            stored = file.read()
            for tail in (body[-32:] for body in bodies.values() if body[-32:] in stored):
                file.seek(stored.rindex(tail))
                file.write(bytes(32))

    assert "Healed: 2 versions" in source.cli("replication", "verify", bucket, "--repair", "--deep").stdout
    assert [key for key, body in bodies.items() if read(backup.s3(), replica, key) != body] == []


@pytest.mark.lengthy
def test_a_site_without_a_copy_does_not_judge_the_backup(sites: SitePair) -> None:
    s3 = sites.east.s3()
    bucket, backup = new_bucket(s3), new_bucket(s3)
    replicate(s3, bucket, rule(add_target(sites.east, sites.east.endpoint, backup, sites.east.cluster.key)))

    eventually(lambda: "ask site 'east'" in sites.west.cli("replication", "status").stdout, "west names the home")
    refused = sites.west.cli("replication", "verify", bucket, check=False)

    assert refused.returncode != 0 and "ask site 'east'" in refused.stderr, refused


def test_a_deep_verification_finds_a_lost_encryption_key(new_cluster: NewCluster) -> None:
    source, backup = (new_cluster(1).nodes[0] for _ in range(2))
    bucket, replica = (new_bucket(it.s3(), versioned=True) for it in (source, backup))
    replicate(source.s3(), bucket, rule(add_target(source, backup.endpoint, replica, backup.cluster.key)))
    for size in (10, 20_000):
        source.s3().put_object(Bucket=bucket, Key="k", Body=bytes(size), ServerSideEncryption="AES256")
    catch_up(source, bucket)
    assert verify(source, bucket, "--deep") == (0, {})
    backup.cli("encryption", "rotate")
    backup.cli("encryption", "retire", "default", "1", "--lose-what-it-opens")

    run = source.cli("replication", "verify", bucket, "--deep", "--repair", "-o", "json", check=False)

    data = json.loads(run.stdout)["targets"][0]["data"]
    assert (run.returncode, data["damaged"], data["healed"]) == (1, 2, 0), run
    assert "retired" in data["error"], run
