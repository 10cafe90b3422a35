"""Bucket policies and quotas applied to multipart uploads, and the condition keys of object lock."""

import datetime
import json

import pytest

from cluster import until
from content import MIB, data
from refusals import refused, send
from test_encryption import OURS
from test_policies import allow, owner_id, policy
from test_quotas import fits, wait_until_counted

SSE = "s3:x-amz-server-side-encryption"
DAYS = "s3:object-lock-remaining-retention-days"


def in_days(days):
    return datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(days=days)


def retained(mode, days):
    return {"ObjectLockMode": mode, "ObjectLockRetainUntilDate": in_days(days)}


def deny(s3, bucket, action, **condition):
    s3.put_bucket_policy(Bucket=bucket, Policy=policy(allow(bucket, action, effect="Deny", **condition)))


def create(s3, bucket, key="k", **options):
    """Creates an upload and returns the arguments that name it."""
    here = {"Bucket": bucket, "Key": key}
    return {**here, "UploadId": s3.create_multipart_upload(**here, **options)["UploadId"]}


def listed(*parts):
    return {"Parts": [{"PartNumber": number, "ETag": part["ETag"]} for number, part in enumerate(parts, 1)]}


@pytest.fixture
def locked(s3, bucket):
    """A bucket with object lock."""
    s3.create_bucket(Bucket=f"{bucket}-locked", ObjectLockEnabledForBucket=True)
    return f"{bucket}-locked"


KMS = {"ServerSideEncryption": "aws:kms"}
# Each entry is a condition that denies, and the options of an upload that the condition lets pass.
DEMANDS = {
    "encrypted": ({"Null": {SSE: "true"}}, {"ServerSideEncryption": "AES256"}),
    "method": ({"StringNotEquals": {SSE: "aws:kms"}}, KMS),
    "key": ({"StringNotEquals": {f"{SSE}-aws-kms-key-id": "alias/aws/s3"}}, {**KMS, "SSEKMSKeyId": "alias/aws/s3"}),
    "context": ({"StringNotEquals": {f"{SSE}-context": "e30="}}, {**KMS, "SSEKMSEncryptionContext": "e30="}),
    "customer": ({"Null": {f"{SSE}-customer-algorithm": "true"}}, OURS),
    "acl": ({"StringNotEquals": {"s3:x-amz-acl": "bucket-owner-full-control"}}, {"ACL": "bucket-owner-full-control"}),
    "class": ({"StringNotEquals": {"s3:x-amz-storage-class": "STANDARD"}}, {"StorageClass": "STANDARD"}),
    "tag": ({"StringNotEquals": {"s3:RequestObjectTag/team": "a"}}, {"Tagging": "team=a"}),
    "mode": ({"StringNotEquals": {"s3:object-lock-mode": "GOVERNANCE"}}, retained("GOVERNANCE", 1)),
    "days": ({"NumericLessThanIfExists": {DAYS: "30"}}, retained("GOVERNANCE", 31)),
    "hold": ({"StringNotEquals": {"s3:object-lock-legal-hold": "ON"}}, {"ObjectLockLegalHoldStatus": "ON"}),
}


@pytest.mark.parametrize("demand", DEMANDS)
def test_parts_and_completions_are_judged_by_how_the_upload_was_created(clients, s3, locked, demand):
    condition, options = DEMANDS[demand]
    key = OURS if demand == "customer" else {}
    s3.put_object(Bucket=locked, Key="source", Body=b"copied")
    earlier = create(s3, locked, "earlier")
    earlier_part = s3.upload_part(PartNumber=1, Body=b"part", **earlier)
    deny(s3, locked, "s3:PutObject", **condition)

    upload = create(s3, locked, **options)
    clients[1].upload_part(PartNumber=2, Body=b"part", **upload, **key)
    part = clients[2].upload_part_copy(PartNumber=1, CopySource=f"{locked}/source", **upload, **key)
    for _ in range(2):
        clients[1].complete_multipart_upload(MultipartUpload=listed(part["CopyPartResult"]), **upload)

    assert s3.get_object(Bucket=locked, Key="k", **key)["Body"].read() == b"copied"
    for call, arguments in [
        (s3.create_multipart_upload, {"Bucket": locked, "Key": "k"}),
        (s3.upload_part, {"PartNumber": 2, "Body": b"part", **earlier}),
        (s3.upload_part_copy, {"PartNumber": 2, "CopySource": f"{locked}/source", **earlier}),
        (s3.complete_multipart_upload, {"MultipartUpload": listed(earlier_part), **earlier}),
    ]:
        with refused("AccessDenied", status=403):
            call(**arguments)
    s3.abort_multipart_upload(**earlier)
    with refused("NoSuchUpload", status=404):
        s3.upload_part(PartNumber=2, Body=b"part", **earlier)


def test_a_parts_own_headers_do_not_satisfy_the_policy(cluster, s3, bucket):
    upload = create(s3, bucket)
    deny(s3, bucket, "s3:PutObject", StringNotEquals={"s3:x-amz-storage-class": "GLACIER"})

    path = f"/{bucket}/k?partNumber=1&uploadId={upload['UploadId']}"
    assert send(cluster.nodes[0], "PUT", path, {"x-amz-storage-class": "GLACIER"}, b"part")[0] == 403


def test_a_conditional_allow_covers_the_whole_upload_and_no_other(cluster, s3, bucket):
    key = cluster.create_key("uploader")
    writer = cluster.nodes[1].s3(key)
    statement = allow(bucket, "s3:PutObject", {"AWS": owner_id(cluster, key)}, StringEquals={SSE: "AES256"})
    s3.put_bucket_policy(Bucket=bucket, Policy=policy(statement))
    completed, aborted = (create(writer, bucket, ServerSideEncryption="AES256") for _ in range(2))
    owners = create(s3, bucket)

    part = writer.upload_part(PartNumber=1, Body=b"part", **completed)
    assert len(writer.list_parts(**completed)["Parts"]) == 1
    writer.complete_multipart_upload(MultipartUpload=listed(part), **completed)
    writer.abort_multipart_upload(**aborted)

    with refused("AccessDenied"):
        writer.upload_part(PartNumber=1, Body=b"part", **owners)
    for call in (writer.list_parts, writer.abort_multipart_upload):
        with refused("AccessDenied"):
            call(**owners)


@pytest.mark.parametrize(
    ("condition", "allowed", "denied"),
    [
        ({"NumericGreaterThan": {DAYS: "10"}}, ("GOVERNANCE", 10), ("GOVERNANCE", 10.5)),
        ({"StringEquals": {"s3:object-lock-mode": "COMPLIANCE"}}, ("GOVERNANCE", 1), ("COMPLIANCE", 2)),
        (
            {"DateGreaterThan": {"s3:object-lock-retain-until-date": in_days(5).strftime("%Y-%m-%dT%H:%M:%SZ")}},
            ("GOVERNANCE", 4),
            ("GOVERNANCE", 6),
        ),
    ],
    ids=["days", "mode", "date"],
)
def test_a_policy_limits_retention_in_headers_and_in_documents(s3, locked, condition, allowed, denied):
    here = {"Bucket": locked, "Key": "k"}
    deny(s3, locked, "s3:PutObjectRetention", **condition)

    def retain(mode, days):
        s3.put_object_retention(Retention={"Mode": mode, "RetainUntilDate": in_days(days)}, **here)

    s3.put_object(Body=b"text", **here, **retained(*allowed))
    retain(*allowed)
    for attempt in [
        lambda: s3.put_object(Body=b"text", **here, **retained(*denied)),
        lambda: s3.copy_object(Bucket=locked, Key="copy", CopySource=here, **retained(*denied)),
        lambda: s3.create_multipart_upload(**here, **retained(*denied)),
        lambda: retain(*denied),
    ]:
        with refused("AccessDenied", status=403):
            attempt()


def test_a_policy_can_allow_placing_a_legal_hold_but_not_releasing_it(cluster, s3, locked):
    key, here = cluster.create_key("counsel"), {"Bucket": locked, "Key": "k"}
    counsel, principal = cluster.nodes[1].s3(key), {"AWS": owner_id(cluster, key)}
    statement = allow(locked, "s3:PutObjectLegalHold", principal, StringEquals={"s3:object-lock-legal-hold": "ON"})
    s3.put_bucket_policy(Bucket=locked, Policy=policy(statement))
    s3.put_object(Body=b"text", **here)

    counsel.put_object_legal_hold(LegalHold={"Status": "ON"}, **here)

    with refused("AccessDenied", status=403):
        counsel.put_object_legal_hold(LegalHold={"Status": "OFF"}, **here)
    release = b"<LegalHold><Status>OFF</Status></LegalHold>"
    header = {"x-amz-object-lock-legal-hold": "ON"}
    assert send(cluster.nodes[0], "PUT", f"/{locked}/k?legal-hold", header, release, key)[0] == 403
    assert s3.get_object_legal_hold(**here)["LegalHold"] == {"Status": "ON"}


def usage(node, bucket):
    info = json.loads(node.cli("bucket", "info", bucket, "-o", "json").stdout)
    return info["holds"], info["open_uploads"]


def test_parts_of_open_uploads_count_towards_a_buckets_quota(cluster, clients, s3, bucket):
    node, body = cluster.nodes[1], data("part", 2 * MIB)
    node.cli("bucket", "set", bucket, "--quota", "5MiB")
    s3.put_object(Bucket=bucket, Key="source", Body=body[:MIB])
    first, second = create(s3, bucket, "first"), create(s3, bucket, "second")
    part = s3.upload_part(PartNumber=1, Body=body, **first)
    s3.upload_part(PartNumber=1, Body=body, **second)

    full = ({"bytes": MIB, "objects": 1}, {"uploads": 2, "parts": 2, "bytes": 4 * MIB})
    until(lambda: usage(node, bucket) == full, 60, lambda: usage(node, bucket))
    assert "Open uploads  4 MiB in 2 parts of 2 uploads" in node.cli("bucket", "info", bucket).stdout
    # The first gateway remembers the parts that it accepted. The second one finds them by counting.
    for client in clients[:2]:
        for call, arguments in [
            (client.upload_part, {"PartNumber": 2, "Body": b"x", **first}),
            (client.upload_part_copy, {"PartNumber": 2, "CopySource": f"{bucket}/source", **first}),
            (client.put_object, {"Bucket": bucket, "Key": "more", "Body": b"x"}),
        ]:
            with refused("QuotaExceeded", status=403):
                call(**arguments)

    # The bucket is exactly full, so the completion fails if it charges the bytes again.
    s3.complete_multipart_upload(MultipartUpload=listed(part), **first)
    s3.abort_multipart_upload(**second)
    expected = ({"bytes": 3 * MIB, "objects": 2}, {"uploads": 0, "parts": 0, "bytes": 0})
    until(lambda: usage(node, bucket) == expected, 60, lambda: usage(node, bucket))
    until(lambda: fits(s3, bucket, "more", body), 60, lambda: "the aborted upload still counts")


def test_parts_of_open_uploads_count_towards_an_owners_quota(cluster):
    key = cluster.create_key("parts-limited")
    s3 = cluster.nodes[0].s3(key)
    cluster.nodes[0].cli("key", "set", key[0], "--quota", "3MiB")
    for name in ("parts-limited-a", "parts-limited-b"):
        s3.create_bucket(Bucket=name)
    first, second = create(s3, "parts-limited-a"), create(s3, "parts-limited-b")
    s3.upload_part(PartNumber=1, Body=data("part", 2 * MIB), **first)

    wait_until_counted(cluster.nodes[0], "parts-limited-a", "2 MiB in 1 part")
    with refused("QuotaExceeded", status=403):
        s3.upload_part(PartNumber=1, Body=data("part", 2 * MIB), **second)
    s3.abort_multipart_upload(**first)
    until(lambda: fits(s3, "parts-limited-b", "k", data("k", 2 * MIB)), 60, lambda: "the aborted upload still counts")
