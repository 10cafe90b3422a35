"""Bucket replication to a real MinIO server, with plain S3 requests."""

import datetime
import secrets
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest
from minio import Minio
from minio.commonconfig import ENABLED as ON
from minio.commonconfig import Filter
from minio.replicationconfig import DeleteMarkerReplication, Destination, ReplicationConfig, Rule

from cluster import REGION
from programs import run, stored
from refusals import send
from replicas import (
    ENABLED,
    MIB,
    Relay,
    add_target,
    await_state,
    catch_up,
    new_bucket,
    put_parts,
    replicate,
    rule,
    settle,
    status_of,
    verify,
)
from test_minio_import import minio  # noqa: F401 (a fixture)

pytestmark = [pytest.mark.lengthy, pytest.mark.needs("minio")]


@pytest.fixture
def pair(request, cluster):
    """Returns a function that creates a bucket on each side, and a target that connects them through a relay."""
    server, node = request.getfixturevalue("minio"), cluster.nodes[0]
    s3, remote, relay = node.s3(), cluster.client(server.endpoint, server.key), Relay(server.port)

    def create(**options):
        copy = new_bucket(remote, **options)
        arn = add_target(node, relay.url, copy, server.key)
        bucket = new_bucket(s3, **options)
        return SimpleNamespace(
            node=node, s3=s3, bucket=bucket, remote=remote, copy=copy, arn=arn, relay=relay, server=server
        )

    yield create
    relay.close()


def bodies(s3, bucket, key):
    """Returns the data of each version of a key, oldest first."""
    versions = s3.list_object_versions(Bucket=bucket, Prefix=key).get("Versions", [])
    return [
        s3.get_object(Bucket=bucket, Key=key, VersionId=it["VersionId"])["Body"].read() for it in reversed(versions)
    ]


def test_rclone_finds_no_difference(pair, cluster, tmp_path):
    it = pair()
    for number in range(1100):
        it.s3.put_object(Bucket=it.bucket, Key=f"old/{number}", Body=secrets.token_bytes(number))
    direct = add_target(it.node, it.server.endpoint, copy := new_bucket(it.remote), it.server.key)
    replicate(it.s3, it.bucket, rule(direct, ExistingObjectReplication=ENABLED))
    for key in ("space and+plus", "percent%41?#&=", "üñí/çödé", "<xml>'\""):
        it.s3.put_object(
            Bucket=it.bucket, Key=key, Body=key.encode(), ContentType="text/x-test", Metadata={"a": "b  c"}
        )
    put_parts(it.s3, it.bucket, "parts", [6 * MIB, 5 * MIB, 11])
    it.s3.put_object(Bucket=it.bucket, Key="whole", Body=secrets.token_bytes(20 * MIB))
    it.s3.delete_object(Bucket=it.bucket, Key="old/7")

    assert catch_up(it.node, it.bucket)["mode"] == "plain"
    config = tmp_path / "rclone.conf"
    remotes = {"q": (it.node.endpoint, cluster.key), "m": (it.server.endpoint, it.server.key)}
    config.write_text(
        "".join(
            f"[{name}]\ntype = s3\nprovider = Minio\nregion = {REGION}\nendpoint = {url}\n"
            f"access_key_id = {key[0]}\nsecret_access_key = {key[1]}\n"
            for name, (url, key) in remotes.items()
        )
    )
    for flags in ([], ["--download"]):
        run(["rclone", "--config", config, "check", *flags, f"q:{it.bucket}", f"m:{copy}"], HOME=tmp_path)
    for key in ("parts", "whole", "üñí/çödé"):
        original, replica = it.s3.head_object(Bucket=it.bucket, Key=key), it.remote.head_object(Bucket=copy, Key=key)
        assert (replica["ETag"], replica["Metadata"].get("a")) == (original["ETag"], original["Metadata"].get("a"))
    assert replica["ContentType"] == "text/x-test"
    assert verify(it.node, it.bucket) == (0, {})

    # MinIO cannot store a key with a dot segment.
    it.s3.put_object(Bucket=it.bucket, Key="a/../b", Body=b"odd")
    settle(it.node, it.bucket)
    assert status_of(it.s3, it.bucket, "a/../b") == "FAILED"
    assert verify(it.node, it.bucket) == (1, {"a/../b": "missing"})


def test_lost_responses_add_no_versions(pair):
    it = pair(versioned=True)
    replicate(it.s3, it.bucket, rule(it.arn))
    it.relay.fault = lambda _method, _path: "reject"
    for body in (b"1", b"2", None, b"3", b"3"):
        if body:
            it.s3.put_object(Bucket=it.bucket, Key="k", Body=body)
        else:
            it.s3.delete_object(Bucket=it.bucket, Key="k")
    it.relay.fault = lambda method, _path: "lose response" if method in ("PUT", "DELETE") else None

    catch_up(it.node, it.bucket)
    assert bodies(it.remote, it.copy, "k") == [b"1", b"2", b"3", b"3"]
    assert len(it.remote.list_object_versions(Bucket=it.copy)["DeleteMarkers"]) == 1


def replicate_three_versions(it):
    """Replicates three versions of the key `k` under a rule that includes deletions, and returns their IDs."""
    document = f"""<ReplicationConfiguration><Rule><Status>Enabled</Status><Filter><And></And><Tag></Tag></Filter>
        <DeleteMarkerReplication><Status>Enabled</Status></DeleteMarkerReplication>
        <DeleteReplication><Status>Enabled</Status></DeleteReplication>
        <Destination><Bucket>{it.arn}</Bucket></Destination></Rule></ReplicationConfiguration>"""
    assert send(it.node, "PUT", f"/{it.bucket}?replication", body=document.encode())[0] == 200
    versions = [it.s3.put_object(Bucket=it.bucket, Key="k", Body=body)["VersionId"] for body in (b"1", b"2", b"3")]
    catch_up(it.node, it.bucket)
    return versions


@pytest.mark.parametrize("change", ["tags", "deletion"])
def test_a_change_that_overtakes_the_deletion_of_the_current_version_adds_no_version(pair, change):
    it = pair(versioned=True)
    versions = replicate_three_versions(it)
    newest = it.remote.head_object(Bucket=it.copy, Key="k")["VersionId"]
    it.relay.fault = lambda method, path: "reject" if method == "DELETE" and newest in path else None
    it.relay.forwarded.clear()

    it.s3.delete_object(Bucket=it.bucket, Key="k", VersionId=versions[2])
    assert status_of(it.s3, it.bucket, "k") == "COMPLETED"
    tags = [{"Key": "a", "Value": "b"}] if change == "tags" else []
    if tags:
        it.s3.put_object_tagging(Bucket=it.bucket, Key="k", VersionId=versions[1], Tagging={"TagSet": tags})
    else:
        it.s3.delete_object(Bucket=it.bucket, Key="k", VersionId=versions[0])
    # A key has one delivery at a time, so the change that has written also finishes first.
    await_state(it.node, it.bucket, lambda _: any(method in ("PUT", "DELETE") for method, _ in it.relay.forwarded))
    it.relay.fault = lambda _method, _path: None

    catch_up(it.node, it.bucket)
    assert bodies(it.remote, it.copy, "k") == ([b"1", b"2"] if tags else [b"2"])
    assert it.remote.get_object_tagging(Bucket=it.copy, Key="k")["TagSet"] == tags


def test_deleting_the_current_version_restores_the_previous_one(pair):
    it = pair(versioned=True)
    versions = replicate_three_versions(it)

    it.s3.put_object_tagging(
        Bucket=it.bucket, Key="k", VersionId=versions[1], Tagging={"TagSet": [{"Key": "a", "Value": "b"}]}
    )
    it.s3.delete_object(Bucket=it.bucket, Key="k", VersionId=versions[2])
    catch_up(it.node, it.bucket)
    assert bodies(it.remote, it.copy, "k") == [b"1", b"2"]
    assert it.remote.get_object_tagging(Bucket=it.copy, Key="k")["TagSet"] == [{"Key": "a", "Value": "b"}]

    marker = it.s3.delete_object(Bucket=it.bucket, Key="k")["VersionId"]
    catch_up(it.node, it.bucket)
    assert stored(it.remote, it.copy) == {}
    it.s3.delete_object(Bucket=it.bucket, Key="k", VersionId=marker)
    catch_up(it.node, it.bucket)
    assert stored(it.remote, it.copy) == {"k": b"2"}


def test_an_interrupted_upload_sends_only_its_missing_parts(pair):
    it = pair()
    replicate(it.s3, it.bucket, rule(it.arn))
    it.relay.fault = lambda _method, path: "reject" if "partNumber=3" in path else None
    data = put_parts(it.s3, it.bucket, "large", [5 * MIB, 5 * MIB, 9])
    await_state(it.node, it.bucket, lambda found: found["last_error"] and found["lag_seconds"] >= 3)
    it.relay.fault = lambda _method, _path: None

    catch_up(it.node, it.bucket)
    assert stored(it.remote, it.copy) == {"large": data}
    assert len([path for _, path in it.relay.forwarded if "partNumber=" in path]) == 3


def test_locks_are_copied_and_extended(pair):
    it = pair(ObjectLockEnabledForBucket=True)
    replicate(it.s3, it.bucket, rule(it.arn))
    until = datetime.datetime.now(datetime.UTC).replace(microsecond=0) + datetime.timedelta(days=1)
    lock = {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": until, "ObjectLockLegalHoldStatus": "ON"}
    it.s3.put_object(Bucket=it.bucket, Key="k", Body=b"kept", **lock)

    def copied():
        catch_up(it.node, it.bucket)
        replica = it.remote.head_object(Bucket=it.copy, Key="k")
        return [replica[name] for name in lock]

    assert copied() == ["GOVERNANCE", until, "ON"]
    later = until + datetime.timedelta(days=1)
    it.s3.put_object_retention(Bucket=it.bucket, Key="k", Retention={"Mode": "GOVERNANCE", "RetainUntilDate": later})
    it.s3.put_object_legal_hold(Bucket=it.bucket, Key="k", LegalHold={"Status": "OFF"})
    assert copied() == ["GOVERNANCE", later, "OFF"]


def test_a_missing_bucket_is_retried_and_minios_sdk_configures_the_rule(pair, cluster):
    it = pair()
    it.remote.delete_bucket(Bucket=it.copy)
    sdk = Minio(
        f"127.0.0.1:{it.node.s3_port}",
        access_key=cluster.key[0],
        secret_key=cluster.key[1],
        secure=False,
        region=REGION,
    )
    markers = DeleteMarkerReplication(ON)
    only = Rule(
        destination=Destination(it.arn), status=ON, rule_filter=Filter(prefix=""), delete_marker_replication=markers
    )
    sdk.set_bucket_replication(it.bucket, ReplicationConfig("", [only]))
    assert sdk.get_bucket_replication(it.bucket).rules[0].destination.bucket_arn == it.arn
    it.s3.put_object(Bucket=it.bucket, Key="k", Body=b"late")
    await_state(it.node, it.bucket, lambda found: "NoSuchBucket" in (found["last_error"] or ""))

    it.remote.create_bucket(Bucket=it.copy)
    catch_up(it.node, it.bucket)
    assert stored(it.remote, it.copy) == {"k": b"late"}


def test_a_versioned_target_follows_undone_changes_and_loses_no_version(pair: Callable[..., Any]) -> None:
    it = pair(versioned=True)
    replicate(it.s3, it.bucket, rule(it.arn))
    where = {"Bucket": it.bucket, "Key": "k"}
    good = it.s3.put_object(**where, Body=b"good")
    marker = it.s3.delete_object(**where)
    bad, worse = (it.s3.put_object(**where, Body=body) for body in (b"bad", b"worse"))
    catch_up(it.node, it.bucket)

    seen = []
    for deleted in (worse, bad, marker, good):
        it.s3.delete_object(**where, VersionId=deleted["VersionId"])
        catch_up(it.node, it.bucket)
        exists = it.remote.list_objects_v2(Bucket=it.copy)["KeyCount"]
        seen.append(it.remote.get_object(Bucket=it.copy, Key="k")["Body"].read() if exists else None)

    assert seen == [b"bad", None, b"good", b"good"]
    assert bodies(it.remote, it.copy, "k") == [b"good", b"bad", b"worse", b"bad", b"good"]
