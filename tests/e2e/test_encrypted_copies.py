"""A copy of an encrypted object is encrypted, whichever operation makes it."""

import secrets
from concurrent.futures import ThreadPoolExecutor

import pytest

from cluster import REGION, until
from content import MIB, data
from programs import run
from refusals import refused
from test_encryption import OURS, holders, key_of

SSE_S3 = {"ServerSideEncryption": "AES256"}
SSE_KMS = {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "alias/copies"}
SOURCES = {"s3": SSE_S3, "kms": SSE_KMS, "c": OURS}
SOURCE_KEY = key_of("ours", "CopySourceSSECustomer")


@pytest.fixture(scope="module", autouse=True)
def named_key(cluster):
    cluster.nodes[0].cli("encryption", "create", "copies")


def read(s3, bucket, key):
    """The object's bytes and its method of encryption."""
    got = s3.get_object(Bucket=bucket, Key=key)
    return got["Body"].read(), got.get("ServerSideEncryption")


def listed(parts):
    return {"Parts": [{"PartNumber": number, "ETag": part["ETag"]} for number, part in enumerate(parts, 1)]}


@pytest.mark.parametrize("change", [{"MetadataDirective": "REPLACE"}, {"StorageClass": "STANDARD_IA"}], ids=str)
@pytest.mark.parametrize(("source", "method"), [("s3", "AES256"), ("kms", "aws:kms"), ("c", "AES256")])
def test_a_copy_onto_itself_stays_encrypted(s3, bucket, source, method, change):
    here = {"Bucket": bucket, "Key": "k"}
    s3.put_object(Body=b"secret", **here, **SOURCES[source])

    copied = s3.copy_object(CopySource=here, **here, **change, **(SOURCE_KEY if source == "c" else {}))

    assert copied.get("ServerSideEncryption") == method
    assert read(s3, bucket, "k") == (b"secret", method)
    assert s3.head_object(**here).get("SSEKMSKeyId") == SOURCES[source].get("SSEKMSKeyId")


@pytest.mark.parametrize("source", SOURCES)
def test_a_copy_into_a_bucket_without_a_rule_gets_sse_s3(s3, bucket, source):
    s3.create_bucket(Bucket=f"{bucket}-to")
    s3.put_object(Bucket=bucket, Key="k", Body=b"secret", **SOURCES[source])

    s3.copy_object(Bucket=f"{bucket}-to", Key="k", CopySource=f"{bucket}/k", **(SOURCE_KEY if source == "c" else {}))

    assert read(s3, f"{bucket}-to", "k") == (b"secret", "AES256")


def test_a_restored_version_stays_encrypted(s3, bucket):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    here = {"Bucket": bucket, "Key": "k"}
    version = s3.put_object(Body=b"secret", **here, **SSE_KMS)["VersionId"]
    s3.put_object(Body=b"public", **here)

    s3.copy_object(CopySource={**here, "VersionId": version}, **here)

    assert read(s3, bucket, "k") == (b"secret", "aws:kms")


def test_a_plain_copy_onto_itself_applies_the_buckets_rule(s3, bucket):
    here = {"Bucket": bucket, "Key": "k"}
    s3.put_object(Body=b"text", **here)
    with refused("InvalidRequest"):
        s3.copy_object(CopySource=here, **here)

    for default in [{"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": "copies"}, {"SSEAlgorithm": "AES256"}]:
        rules = [{"ApplyServerSideEncryptionByDefault": default}]
        s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": rules})
        s3.copy_object(CopySource=here, **here)
        assert read(s3, bucket, "k") == (b"text", default["SSEAlgorithm"])


@pytest.mark.parametrize("source", SOURCES)
def test_parts_copied_at_once_through_all_gateways_encrypt_their_upload(clients, s3, bucket, source):
    body = data("parts", 5 * MIB)
    s3.put_object(Bucket=bucket, Key="from", Body=body, **SOURCES[source])
    to = {"Bucket": bucket, "Key": "to"}
    to["UploadId"] = s3.create_multipart_upload(**to)["UploadId"]

    def copy(number):
        options = SOURCE_KEY if source == "c" else {}
        return clients[number - 1].upload_part_copy(PartNumber=number, CopySource=f"{bucket}/from", **to, **options)

    with ThreadPoolExecutor(3) as pool:
        parts = list(pool.map(copy, [1, 2, 3]))
    done = s3.complete_multipart_upload(MultipartUpload=listed([part["CopyPartResult"] for part in parts]), **to)

    assert [it.get("ServerSideEncryption") for it in [*parts, done]] == ["AES256"] * 4
    assert read(s3, bucket, "to") == (body * 3, "AES256")


def test_plaintext_parts_are_encrypted_when_another_part_is_an_encrypted_copy(s3, bucket):
    bodies = [data(name, size) for name, size in [("before", 5 * MIB), ("copied", 5 * MIB), ("after", 7)]]
    s3.put_object(Bucket=bucket, Key="from", Body=bodies[1], **SSE_S3)
    to = {"Bucket": bucket, "Key": "to"}
    to["UploadId"] = s3.create_multipart_upload(ChecksumAlgorithm="CRC32", **to)["UploadId"]
    parts = [
        s3.upload_part(PartNumber=1, Body=bodies[0], **to),
        s3.upload_part_copy(PartNumber=2, CopySource=f"{bucket}/from", **to)["CopyPartResult"],
        s3.upload_part(PartNumber=3, Body=bodies[2], **to),
    ]
    named = listed(parts)
    for line, part in zip(named["Parts"], parts, strict=True):
        line["ChecksumCRC32"] = part["ChecksumCRC32"]

    first, repeated = (s3.complete_multipart_upload(MultipartUpload=named, **to) for _ in range(2))

    assert first["ETag"] == repeated["ETag"] and first["ChecksumCRC32"].endswith("-3")
    assert read(s3, bucket, "to") == (b"".join(bodies), "AES256")


def test_parts_of_plaintext_objects_stay_plaintext(s3, bucket):
    s3.put_object(Bucket=bucket, Key="from", Body=b"public")
    to = {"Bucket": bucket, "Key": "to"}
    to["UploadId"] = s3.create_multipart_upload(**to)["UploadId"]

    part = s3.upload_part_copy(PartNumber=1, CopySource=f"{bucket}/from", **to)["CopyPartResult"]
    s3.complete_multipart_upload(MultipartUpload=listed([part]), **to)

    assert read(s3, bucket, "to") == (b"public", None)


def test_no_client_and_no_transition_writes_an_encrypted_object_to_disk_as_plaintext(new_cluster, tmp_path):
    cluster = new_cluster(1, s3_config='lifecycle_day = "1s"')
    node = cluster.nodes[0]
    s3 = node.s3()
    s3.create_bucket(Bucket="secret")
    mark, control = secrets.token_hex(16).encode(), secrets.token_hex(16).encode()
    # The AWS CLI copies an object of more than 8 MiB in parts.
    bodies = {"touched": mark * 9, "large": mark * (9 * MIB // 32), "moved": mark * (2 * MIB // 32)}
    for key, body in bodies.items():
        s3.put_object(Bucket="secret", Key=key, Body=body, **SSE_S3)
    s3.put_object(Bucket="secret", Key="control", Body=control)
    environment = {"HOME": tmp_path, "AWS_ACCESS_KEY_ID": cluster.key[0], "AWS_SECRET_ACCESS_KEY": cluster.key[1]}
    config = tmp_path / "rclone.conf"
    config.write_text(
        f"[q]\ntype = s3\nprovider = Other\naccess_key_id = {cluster.key[0]}\n"
        f"secret_access_key = {cluster.key[1]}\nregion = {REGION}\nendpoint = {node.endpoint}\n"
    )

    run(["rclone", "--config", config, "touch", "q:secret/touched"], HOME=tmp_path)
    aws = ["aws", "--endpoint-url", node.endpoint, "--region", REGION]
    run([*aws, "s3", "cp", "s3://secret/large", "s3://secret/large-copy"], **environment)
    transitions = [{"Days": 0, "StorageClass": "GLACIER_IR"}]
    rule = {"Status": "Enabled", "Filter": {"Prefix": "moved"}, "Transitions": transitions}
    s3.put_bucket_lifecycle_configuration(Bucket="secret", LifecycleConfiguration={"Rules": [rule]})
    until(lambda: "StorageClass" in s3.head_object(Bucket="secret", Key="moved"), 120, node.tail)

    assert "mtime" in s3.head_object(Bucket="secret", Key="touched")["Metadata"]
    assert s3.head_object(Bucket="secret", Key="large-copy")["ETag"].endswith('-2"')
    for key, body in {**bodies, "large-copy": bodies["large"]}.items():
        assert read(s3, "secret", key) == (body, "AES256"), key
    cluster.kill_all()
    assert holders(cluster, control), "the search finds plaintext"
    assert not holders(cluster, mark)
