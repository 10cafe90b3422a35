"""Exact replicas between two Quorate clusters: what they keep, what a sender may not do, and garbage collection."""

import base64
import datetime
import hashlib
import secrets
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from cluster import FEW_PARTITIONS, until
from iam_accounts import enable_acls, Account, allow, deny, policy
from refusals import refused, send
from replicas import (
    ENABLED,
    MIB,
    PATIENCE_SECONDS,
    add_target,
    await_state,
    catch_up,
    new_bucket,
    replicate,
    rule,
    verify,
)

QUICK_COLLECTION = """
[store]
read_grace = "6s"

[repair]
interval = "2s"
purge_lag = "15s"

[limits]
request_deadline = "3s"
"""
SECRET = hashlib.sha256(b"customer").digest()
SSE_C = {
    "SSECustomerAlgorithm": "AES256",
    "SSECustomerKey": base64.b64encode(SECRET).decode(),
    "SSECustomerKeyMD5": base64.b64encode(hashlib.md5(SECRET).digest()).decode(),
}
SSE_S3 = {"ServerSideEncryption": "AES256"}


@pytest.fixture(scope="module")
def pair(new_module_cluster):
    """Returns a function that creates a bucket in each cluster, and replicates the first to the second."""
    node = new_module_cluster(1).nodes[0]
    destination = new_module_cluster(1, partitions=FEW_PARTITIONS, more_config=QUICK_COLLECTION)
    remote = destination.nodes[0]

    def create(versioned=False, **options):
        s3, remote_s3 = node.s3(), remote.s3()
        bucket, copy = new_bucket(s3, versioned, **options), new_bucket(remote_s3, versioned, **options)
        arn = add_target(node, remote.endpoint, copy, destination.key)
        replicate(s3, bucket, rule(arn))
        return SimpleNamespace(
            node=node, s3=s3, bucket=bucket, remote_node=remote, remote=remote_s3, copy=copy, arn=arn
        )

    return create


def put_parts(it, key, sizes, **options):
    where = {"Bucket": it.bucket, "Key": key}
    where["UploadId"] = it.s3.create_multipart_upload(**where, ChecksumAlgorithm="SHA256", **options)["UploadId"]
    where |= {name: value for name, value in options.items() if name in SSE_C}
    parts = []
    for number, size in enumerate(sizes, 1):
        part = it.s3.upload_part(
            **where, PartNumber=2 * number, Body=secrets.token_bytes(size), ChecksumAlgorithm="SHA256"
        )
        parts.append({"PartNumber": 2 * number, "ETag": part["ETag"], "ChecksumSHA256": part["ChecksumSHA256"]})
    it.s3.complete_multipart_upload(**where, MultipartUpload={"Parts": parts})


def contents(s3, bucket):
    """Returns everything that a client can see of the versions in a bucket, apart from their owners."""
    listing = s3.list_object_versions(Bucket=bucket)
    found = [{**marker, "Owner": None} for marker in listing.get("DeleteMarkers", [])]
    for version in listing.get("Versions", []):
        where = {"Bucket": bucket, "Key": version["Key"], "VersionId": version["VersionId"]}
        secret = SSE_C if version["Key"].startswith("customer") else {}
        got = s3.get_object(**where, **secret, ChecksumMode="ENABLED")
        got["Body"] = hashlib.sha256(got["Body"].read()).hexdigest()
        attributes = s3.get_object_attributes(**where, **secret, ObjectAttributes=["ObjectParts", "Checksum"])
        tags = s3.get_object_tagging(**where)["TagSet"]
        ignored = dict.fromkeys(["Owner", "ResponseMetadata", "ReplicationStatus"])
        found.append({**version, **got, **attributes, "Tags": tags, **ignored})
    return found


def assert_exact(it):
    assert catch_up(it.node, it.bucket)["mode"] == "exact"
    expected = contents(it.s3, it.bucket)
    assert contents(it.remote, it.copy) == expected
    assert verify(it.node, it.bucket) == (0, {})
    return expected


@pytest.mark.lengthy
def test_every_kind_of_version_is_exact_before_and_after_garbage_collection(pair):
    it = pair(versioned=True)
    where = {"Bucket": it.bucket, "Key": "plain"}
    first = it.s3.put_object(**where, Body=b"", ContentType="text/x", CacheControl="no-store", Metadata={"m": "1"})
    it.s3.delete_object(**where)
    it.s3.put_object(**where, Body=secrets.token_bytes(300_000), ChecksumAlgorithm="CRC64NVME", Tagging="a=1")
    it.s3.put_object_tagging(**where, VersionId=first["VersionId"], Tagging={"TagSet": [{"Key": "late", "Value": "1"}]})
    it.s3.put_object(Bucket=it.bucket, Key="kms", Body=b"small", ServerSideEncryption="aws:kms")
    it.s3.put_object(Bucket=it.bucket, Key="customer", Body=b"small", **SSE_C)
    put_parts(it, "parts", [5 * MIB + 1, 7], **SSE_S3)
    put_parts(it, "chunks", [20 * MIB + 1, 13 * MIB], **SSE_S3)
    put_parts(it, "customer-parts", [5 * MIB + 1, 7], **SSE_C)

    expected = assert_exact(it)
    assert len(expected) == 8
    across_chunks = {"Key": "chunks", "Range": f"bytes={32 * MIB - 5}-{32 * MIB + 5}"}
    original = it.s3.get_object(Bucket=it.bucket, **across_chunks)["Body"].read()
    assert it.remote.get_object(Bucket=it.copy, **across_chunks)["Body"].read() == original
    assert "Uploads" not in it.remote.list_multipart_uploads(Bucket=it.copy)

    # The part of an upload that is aborted now is freed after the chunks would have been.
    freed = it.remote_node.metric("quorate_extents_freed_total")
    later = {"Bucket": it.copy, "Key": "aborted"}
    later["UploadId"] = it.remote.create_multipart_upload(**later)["UploadId"]
    it.remote.upload_part(**later, PartNumber=1, Body=b"garbage")
    it.remote.abort_multipart_upload(**later)
    until(
        lambda: it.remote_node.metric("quorate_extents_freed_total") > freed,
        PATIENCE_SECONDS,
        lambda: "nothing was freed",
    )
    assert contents(it.remote, it.copy) == expected


def test_default_encryption_of_the_destination_leaves_a_large_sse_c_replica_readable(pair):
    it = pair()
    default = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
    it.remote.put_bucket_encryption(Bucket=it.copy, ServerSideEncryptionConfiguration={"Rules": [default]})

    put_parts(it, "customer", [20 * MIB + 1, 13 * MIB], **SSE_C)

    assert len(assert_exact(it)) == 1


def test_appends_to_an_encrypted_object_and_to_its_replica(pair):
    it = pair()
    it.s3.put_object(Bucket=it.bucket, Key="log", Body=b"one ", **SSE_S3)
    it.s3.put_object(Bucket=it.bucket, Key="log", Body=b"two ", WriteOffsetBytes=4)
    assert_exact(it)

    it.remote.put_object(Bucket=it.copy, Key="log", Body=b"three", WriteOffsetBytes=8)

    changed = it.remote.get_object(Bucket=it.copy, Key="log")
    assert (changed["Body"].read(), changed.get("ReplicationStatus")) == (b"one two three", None)
    assert verify(it.node, it.bucket, "--repair") == (1, {"log": "different"})
    assert_exact(it)


def test_locks_are_replicated_and_protect_the_replica(pair):
    it = pair(versioned=True, ObjectLockEnabledForBucket=True)
    end = datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=1)
    where = {"Bucket": it.bucket, "Key": "k"}
    version = it.s3.put_object(**where, Body=b"x", ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=end)[
        "VersionId"
    ]
    it.s3.put_object_legal_hold(**where, LegalHold={"Status": "ON"})

    (expected,) = assert_exact(it)

    assert (expected["ObjectLockMode"], expected["ObjectLockLegalHoldStatus"]) == ("GOVERNANCE", "ON")
    with refused("AccessDenied", "InvalidRequest"):
        it.remote.delete_object(Bucket=it.copy, Key="k", VersionId=version)


def test_each_kind_of_change_needs_its_own_action(pair):
    it = pair()
    account = Account(it.remote_node)
    copy = account.bucket()
    key = account.user("sender", allow(["s3:PutObject", "s3:DeleteObject", "s3:GetObject", "s3:ListBucket"]))
    replicate(it.s3, it.bucket, rule(add_target(it.node, it.remote_node.endpoint, copy, key)))
    actions = []

    def fails_without(action, text):
        await_state(it.node, it.bucket, lambda found: text in str(found))
        actions.append(action)
        account.iam.put_user_policy(UserName="sender", PolicyName="main", PolicyDocument=policy(allow(actions)))

    enable_acls(it.s3, it.bucket)
    it.s3.put_object(Bucket=it.bucket, Key="k", Body=b"x", Tagging="a=1", ACL="public-read")
    fails_without("s3:ReplicateObject", "AccessDenied")
    fails_without("s3:ReplicateTags", "s3:ReplicateTags")
    catch_up(it.node, it.bucket)
    grants = account.s3.get_object_acl(Bucket=copy, Key="k")["Grants"]
    assert [grant["Grantee"]["Type"] for grant in grants] == ["CanonicalUser"]
    it.s3.delete_object(Bucket=it.bucket, Key="k")
    fails_without("s3:ReplicateDelete", "AccessDenied")
    catch_up(it.node, it.bucket)
    assert account.s3.list_objects_v2(Bucket=copy)["KeyCount"] == 0


def test_a_policy_that_denies_a_write_also_denies_its_replica(pair):
    node = pair().remote_node
    account = Account(node)
    bucket, digest = account.bucket(), "0" * 64
    for kind, action in (("object", "s3:PutObject"), ("delete", "s3:DeleteObjectVersion")):
        path = f"/{bucket}/k?quorate-replication={kind}-{digest}"
        allowed = account.user(f"may-{kind}", allow("s3:*"))
        denied = account.user(f"may-not-{kind}", allow("s3:*"), deny(action))

        assert send(node, "POST", path, key=allowed)[0] == 400
        assert send(node, "POST", path, key=denied)[0] == 403


def test_a_replica_respects_the_quota_of_the_destination(pair):
    it = pair()
    it.remote_node.cli("bucket", "set", it.copy, "--quota", "1KiB")

    it.s3.put_object(Bucket=it.bucket, Key="k", Body=b"x" * 2000)

    await_state(it.node, it.bucket, lambda found: "quota" in str(found))
    assert it.remote.list_objects_v2(Bucket=it.copy)["KeyCount"] == 0


def test_malformed_requests_are_rejected(pair):
    it = pair()
    digest = hashlib.sha256(b"\xc1").hexdigest()

    for path, body in [
        ("/k?quorate-replication=object", b""),
        (f"?quorate-replication=object-{digest}", b""),
        (f"/k?quorate-replication=hello-{digest}", b""),
        (f"/k?quorate-replication=object-{digest}", b"\xff\xff\xff\xff"),
        (f"/k?quorate-replication=object-{digest}", b"\0\0\0\1\xc1\0\0\0\0"),
    ]:
        assert send(it.remote_node, "POST", f"/{it.copy}{path}", body=body)[0] == 400, path
    assert send(it.remote_node, "POST", f"/{it.copy}?quorate-replication=hello-{digest}", signed=False)[0] == 403


@pytest.mark.lengthy
def test_a_comparison_pages_through_thousands_of_differences(pair):
    it = pair(versioned=True)
    it.s3.delete_bucket_replication(Bucket=it.bucket)
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda number: it.s3.put_object(Bucket=it.bucket, Key=f"{number % 900}", Body=b"x"), range(2100)))
    replicate(it.s3, it.bucket, rule(it.arn, ExistingObjectReplication=ENABLED))
    catch_up(it.node, it.bucket)
    assert verify(it.node, it.bucket) == (0, {})
    for page in it.remote.get_paginator("list_object_versions").paginate(Bucket=it.copy):
        versions = [{"Key": found["Key"], "VersionId": found["VersionId"]} for found in page["Versions"]]
        it.remote.delete_objects(Bucket=it.copy, Delete={"Objects": versions[1:]})

    assert verify(it.node, it.bucket, "--repair")[0] == 1
    catch_up(it.node, it.bucket)
    assert verify(it.node, it.bucket) == (0, {})
