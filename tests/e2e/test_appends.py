"""Appends, which are PutObject requests with x-amz-write-offset-bytes."""

import base64
import concurrent.futures
import contextlib
import json
import time
import zlib

import pytest
from botocore.exceptions import ClientError

from iam_accounts import enable_acls
from cluster import REGION, until
from content import KIB, MIB, data
from programs import run
from refusals import refused, send
from test_packing import BUCKET, COLD, HASTY, PACKING, TWO_PLUS_ONE, is_packed, retried
from test_quotas import wait_until_counted

OFFSET = "x-amz-write-offset-bytes"
# The object is inline at first. Later appends are merged, stored in one extent, or streamed.
LENGTHS = [5, 3 * KIB, 14 * KIB, 1, 100 * KIB, 70 * KIB, 2 * MIB + 1, 9, 9]
CUSTOMER_KEY = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}


def append(s3, bucket, offset, body, **options):
    return s3.put_object(Bucket=bucket, Key="log", Body=body, WriteOffsetBytes=offset, **options)


def read(s3, bucket, **options):
    return s3.get_object(Bucket=bucket, Key="log", **options)["Body"].read()


def crc32(body):
    return base64.b64encode(zlib.crc32(body).to_bytes(4, "big")).decode()


@pytest.mark.parametrize(
    "encryption",
    [{}, {"ServerSideEncryption": "AES256"}, {"ServerSideEncryption": "aws:kms"}, CUSTOMER_KEY],
    ids=["plaintext", "SSE-S3", "SSE-KMS", "SSE-C"],
)
def test_appends_of_every_size_are_read_back_through_every_node(cluster, bucket, encryption):
    clients, expected, etags = [node.s3(tls=True) for node in cluster.nodes], b"", set()
    key = CUSTOMER_KEY if encryption is CUSTOMER_KEY else {}
    append(clients[0], bucket, 0, b"", **encryption)

    for number, length in enumerate(LENGTHS):
        body = data(number, length)
        # Only a customer-provided key must be repeated.
        response = append(clients[number % 3], bucket, len(expected), body, **(encryption if number % 2 else key))
        expected += body
        etags.add(response["ETag"])

        assert (response["Size"], response["ChecksumCRC32"]) == (len(expected), crc32(expected))
        assert response["ETag"].endswith(f'-{number + 1}"')
        assert read(clients[(number + 1) % 3], bucket, ChecksumMode="ENABLED", **key) == expected

    assert len(etags) == len(LENGTHS)
    assert read(clients[0], bucket, Range="bytes=3-200000", **key) == expected[3:200001]
    assert clients[1].list_objects_v2(Bucket=bucket)["Contents"][0]["Size"] == len(expected)


def test_a_repeated_append_adds_nothing(cluster, s3, bucket):
    node = cluster.nodes[0]
    before = node.metric("quorate_s3_appends_total")
    with refused("NoSuchKey", status=404):
        append(s3, bucket, 3, b"two")
    append(s3, bucket, 0, b"one")
    append(s3, bucket, 3, b"two")

    for offset in (0, 3, 7):
        status, headers, body = send(node, "PUT", f"/{bucket}/log", {OFFSET: str(offset)}, b"two")
        assert (status, headers["x-amz-object-size"]) == (400, "6") and b"InvalidWriteOffset" in body

    assert read(s3, bucket) == b"onetwo"
    assert node.metric("quorate_s3_appends_total") == before + 6


def test_invalid_requests_change_nothing(cluster, s3, bucket):
    node, path = cluster.nodes[0], f"/{bucket}/log"
    etag = append(s3, bucket, 0, b"one")["ETag"]

    for offset in ("", "-1", "+3", "3.0", "x", str(2**64), "é".encode()):
        status, _, body = send(node, "PUT", path, {OFFSET: offset}, b"two")
        assert status == 400 and b"InvalidArgument" in body, offset
    for method, target, headers in [("PUT", path, {"x-amz-copy-source": path}), ("POST", f"{path}?uploads", {})]:
        assert send(node, method, target, {**headers, OFFSET: "3"})[0] == 501
    with refused("InvalidRequest", status=400):
        append(s3, bucket, 3, b"")
    with refused("BadDigest", status=400):
        append(s3, bucket, 3, b"two", ChecksumCRC32=crc32(b"other"))
    for condition in ({"IfMatch": '"0"'}, {"IfNoneMatch": "*"}):
        with refused("PreconditionFailed", status=412):
            append(s3, bucket, 3, b"two", **condition)

    assert read(s3, bucket) == b"one"
    assert append(s3, bucket, 3, b"two", IfMatch=etag)["Size"] == 6


def test_attributes_are_retained_and_cannot_be_changed(s3, bucket):
    enable_acls(s3, bucket)
    attributes = {"Metadata": {"a": "1"}, "Tagging": "t=1", "ACL": "public-read", "StorageClass": "STANDARD_IA"}
    append(s3, bucket, 0, b"1", ContentType="text/plain", **attributes)

    append(s3, bucket, 1, b"2", **attributes)
    append(s3, bucket, 2, b"3", ContentType="application/octet-stream")

    for other in ({"Metadata": {"a": "2"}}, {"Tagging": "t=2"}, {"ACL": "private"}, {"StorageClass": "STANDARD"}):
        with refused("InvalidRequest", status=400):
            append(s3, bucket, 3, b"4", **other)
    found = s3.get_object(Bucket=bucket, Key="log")
    assert (found["Metadata"], found["ContentType"], found["TagCount"]) == ({"a": "1"}, "text/plain", 1)
    assert (found["StorageClass"], found["Body"].read()) == ("STANDARD_IA", b"123")


@pytest.mark.parametrize("encryption", [{}, {"ServerSideEncryption": "AES256"}], ids=["plaintext", "SSE-S3"])
def test_a_multipart_object_can_be_extended(s3, bucket, encryption):
    where, bodies, parts = {"Bucket": bucket, "Key": "log"}, {2: data(1, 5 * MIB), 7: b"end"}, []
    upload = {
        **where,
        "UploadId": s3.create_multipart_upload(**where, ChecksumAlgorithm="CRC32", **encryption)["UploadId"],
    }
    for number, body in bodies.items():
        etag = s3.upload_part(**upload, PartNumber=number, Body=body, ChecksumAlgorithm="CRC32")["ETag"]
        parts.append({"PartNumber": number, "ETag": etag, "ChecksumCRC32": crc32(body)})
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
    expected = b"".join(bodies.values()) + b"more"

    response = append(s3, bucket, len(expected) - 4, b"more")
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})

    assert (response["ChecksumCRC32"], response["ChecksumType"]) == (crc32(expected), "FULL_OBJECT")
    assert read(s3, bucket, ChecksumMode="ENABLED") == expected


def test_the_stored_checksum_always_covers_the_whole_object(cluster, s3, bucket):
    append(s3, bucket, 0, b"one", ChecksumAlgorithm="CRC32")
    append(s3, bucket, 3, b"two", ChecksumAlgorithm="SHA256")
    assert send(cluster.nodes[0], "PUT", f"/{bucket}/log", {OFFSET: "6"}, b"three")[0] == 200

    found = s3.head_object(Bucket=bucket, Key="log", ChecksumMode="ENABLED")

    assert found["ChecksumCRC32"] == crc32(b"onetwothree") and "ChecksumSHA256" not in found
    s3.put_object(Bucket=bucket, Key="log", Body=b"one", ChecksumAlgorithm="SHA256")
    with pytest.raises(ClientError, match="SHA256 checksum cannot be extended"):
        append(s3, bucket, 3, b"two", ChecksumAlgorithm="SHA256")


def test_new_data_is_never_encrypted_less_than_requested(cluster, bucket):
    s3 = cluster.nodes[0].s3(tls=True)
    append(s3, bucket, 0, b"one", **CUSTOMER_KEY)
    for key in ({}, {**CUSTOMER_KEY, "SSECustomerKey": "x" * 32}):
        with refused("InvalidRequest", status=400):
            append(s3, bucket, 3, b"two", **key)

    s3.put_object(Bucket=bucket, Key="log", Body=b"one")
    with refused("EncryptionTypeMismatch", status=400):
        append(s3, bucket, 3, b"two", ServerSideEncryption="AES256")
    rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
    s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": [rule]})
    with refused("EncryptionTypeMismatch", status=400):
        append(s3, bucket, 3, b"two")

    s3.copy_object(Bucket=bucket, Key="log", CopySource={"Bucket": bucket, "Key": "log"})
    assert append(s3, bucket, 3, b"two")["ServerSideEncryption"] == "AES256"
    assert read(s3, bucket) == b"onetwo"


def test_unsuitable_buckets_name_the_cause(cluster, s3, bucket):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    assert send(cluster.nodes[0], "PUT", f"/{bucket}-sloppy", {"x-quorate-level": "quorum"})[0] == 200

    for name, cause in [(bucket, "versioning is enabled"), (f"{bucket}-sloppy", "consistency level is 'quorum'")]:
        with pytest.raises(ClientError, match=f"NotImplemented.*{cause}"):
            append(s3, name, 0, b"one")


def test_an_append_needs_permission_to_write_and_to_read(cluster, s3, bucket):
    key = cluster.create_key(f"appender-{bucket}")
    other = cluster.nodes[0].s3(key)
    append(s3, bucket, 0, b"one")

    def allow(*actions):
        statement = {
            "Effect": "Allow",
            "Principal": {"AWS": key[0]},
            "Action": actions,
            "Resource": f"arn:aws:s3:::{bucket}/*",
        }
        s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))

    for action in ("s3:GetObject", "s3:PutObject"):
        allow(action)
        for offset in (3, 9):
            with refused("AccessDenied", status=403):
                append(other, bucket, offset, b"two")
    allow("s3:GetObject", "s3:PutObject")
    append(other, bucket, 3, b"two")
    assert read(s3, bucket) == b"onetwo"


def test_an_append_counts_towards_the_size_quota_only(cluster, s3, bucket):
    cluster.nodes[0].cli("bucket", "set", bucket, "--quota", "100KiB", "--max-objects", "1")
    append(s3, bucket, 0, data(1, 30 * KIB))

    append(s3, bucket, 30 * KIB, data(2, 10 * KIB))

    wait_until_counted(cluster.nodes[0], bucket, "40 KiB in 1 object")
    with refused("QuotaExceeded", status=403):
        append(s3, bucket, 40 * KIB, data(3, 70 * KIB))


def test_concurrent_writers_neither_lose_nor_repeat_a_record(clients, bucket):
    append(clients[0], bucket, 0, b"")
    records = [
        [f"{writer} {number} ".encode().ljust(2 * KIB, b".") + b"\n" for number in range(6)] for writer in range(3)
    ]

    def write(s3, lines):
        for line in lines:
            # After an unknown outcome, the contents show whether the record was appended.
            while line not in (found := read(s3, bucket)):
                try:
                    append(s3, bucket, len(found), line)
                except ClientError as error:
                    assert error.response["Error"]["Code"] in ("InvalidWriteOffset", "SlowDown", "ServiceUnavailable")
                else:
                    break

    with concurrent.futures.ThreadPoolExecutor(3) as pool:
        list(pool.map(write, clients, records))

    assert sorted(read(clients[0], bucket).splitlines(keepends=True)) == sorted(
        line for lines in records for line in lines
    )


def test_the_aws_cli_appends(cluster, s3, bucket, tmp_path):
    key, node = cluster.key, cluster.nodes[1]
    credentials = {"AWS_ACCESS_KEY_ID": key[0], "AWS_SECRET_ACCESS_KEY": key[1], "AWS_DEFAULT_REGION": REGION}
    s3.put_object(Bucket=bucket, Key="log", Body=b"one")
    (tmp_path / "next").write_bytes(b"two")
    command = ["aws", "--endpoint-url", node.endpoint, "s3api", "put-object", "--bucket", bucket, "--key", "log"]

    output = run([*command, "--write-offset-bytes", 3, "--body", tmp_path / "next"], **credentials)

    assert json.loads(output)["Size"] == 6 and read(s3, bucket) == b"onetwo"


@pytest.mark.lengthy
def test_garbage_collection_retains_the_data_of_a_growing_object(new_cluster):
    config = (
        '[store]\nread_grace = "6s"\ninline_max = "1KiB"\nattached_max = "16KiB"\n[limits]\nrequest_deadline = "3s"'
    )
    cluster = new_cluster(3, more_config=config)
    s3, expected = cluster.nodes[0].s3(), b""
    s3.create_bucket(Bucket="logs")
    for number in range(140):
        body = data(number, 16 * KIB if number < 70 else 700)
        append(s3, "logs", len(expected), body)
        expected += body

    def total(metric):
        return sum(node.metric(metric) for node in cluster.nodes)

    time.sleep(7)
    until(lambda: total("quorate_unrefs") == 0, 60, lambda: "the garbage collection queue is not empty")
    freed = total("quorate_freed_bytes_total")
    assert freed > 0
    cluster.nodes[0].kill()
    assert read(cluster.nodes[1].s3(), "logs") == expected

    cluster.nodes[0].start(wait="ready")
    freed = total("quorate_freed_bytes_total")
    with contextlib.closing(cluster.nodes[2].s3()) as client:
        client.delete_object(Bucket="logs", Key="log")
    until(lambda: total("quorate_freed_bytes_total") >= freed + len(expected), 60, lambda: "the data was not freed")


@pytest.mark.lengthy
def test_a_packed_and_encrypted_object_can_be_extended_while_it_is_reencoded(new_cluster):
    cluster = new_cluster(3, more_config=HASTY + PACKING + TWO_PLUS_ONE)
    node, s3 = cluster.nodes[0], cluster.nodes[0].s3()
    s3.create_bucket(Bucket=BUCKET)
    bodies = {f"log-{number}": data(number, 200 * KIB) for number in range(100)}
    options = {"Bucket": BUCKET, "StorageClass": COLD, "ServerSideEncryption": "AES256"}
    for key, body in bodies.items():
        retried(lambda key=key, body=body: s3.put_object(**options, Key=key, Body=body))
    until(lambda: any(is_packed(node, key) for key in list(bodies)[:10]), 90, lambda: "nothing was packed")

    for length in (100, 600 * KIB, 100):
        for key in list(bodies)[:10]:
            body = data(key, length)
            # After an unknown outcome, the retry may find that the first attempt has succeeded.
            with contextlib.suppress(s3.exceptions.InvalidWriteOffset):
                request = {**options, "Key": key, "Body": body, "WriteOffsetBytes": len(bodies[key])}
                retried(lambda request=request: s3.put_object(**request))
            bodies[key] += body
        time.sleep(7)
    until(lambda: sum(it.metric("quorate_extents_freed_total") for it in cluster.nodes) > 0, 60, lambda: "no GC ran")
    node.kill()

    survivor = cluster.nodes[1].s3()
    for key, body in bodies.items():
        assert retried(lambda key=key: survivor.get_object(Bucket=BUCKET, Key=key))["Body"].read() == body, key


@pytest.mark.lengthy
def test_an_object_has_at_most_ten_thousand_parts(new_cluster):
    node = new_cluster(1).nodes[0]
    s3, where = node.s3(), {"Bucket": "logs", "Key": "log"}
    s3.create_bucket(Bucket="logs")
    expected = data("parts", 10_000)
    for offset in range(10_000):
        assert send(node, "PUT", "/logs/log", {OFFSET: str(offset)}, expected[offset : offset + 1])[0] == 200

    with refused("TooManyParts", status=400):
        append(s3, "logs", 10_000, b"!")

    s3.copy_object(Bucket="logs", Key="copy", CopySource=where)
    s3.copy_object(**where, CopySource={"Bucket": "logs", "Key": "copy"})
    append(s3, "logs", 10_000, b"!")
    assert read(s3, "logs") == expected + b"!"
