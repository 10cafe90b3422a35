"""Encryption, lifecycle and bucket requests as mc, Thanos, Terraform and Mountpoint send them."""

import base64
import json
import secrets

import boto3
import pytest
from botocore.config import Config

from cluster import until
from content import MIB, data
from refusals import refused, send
from test_encryption import OTHER, OURS
from test_forms import post
from test_mc import Client

SSE = "x-amz-server-side-encryption"
KMS = {"ServerSideEncryption": "aws:kms"}


def encoded(context):
    return base64.b64encode(json.dumps(context).encode()).decode()


@pytest.fixture(scope="module", autouse=True)
def named_key(cluster):
    cluster.nodes[0].cli("encryption", "create", "clients")


def begin(s3, bucket, part_options=None, **options):
    """Creates an upload with one part. Returns the arguments of its completion and both responses."""
    here = {"Bucket": bucket, "Key": "parts"}
    created = s3.create_multipart_upload(**here, **options)
    here["UploadId"] = created["UploadId"]
    part = s3.upload_part(PartNumber=1, Body=b"part", **here, **(part_options or {}))
    line = {"PartNumber": 1, "ETag": part["ETag"]}
    if "ChecksumAlgorithm" in options:
        line["ChecksumCRC32"] = part["ChecksumCRC32"]
    return {**here, "MultipartUpload": {"Parts": [line]}}, created, part


def complete_with_headers(node, completion, headers):
    etag = completion["MultipartUpload"]["Parts"][0]["ETag"]
    part = f"<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>"
    path = f"/{completion['Bucket']}/{completion['Key']}?uploadId={completion['UploadId']}"
    return send(node, "POST", path, headers, f"<CompleteMultipartUpload>{part}</CompleteMultipartUpload>".encode())


def set_rule(s3, bucket, rule):
    """Sets the bucket's encryption rule and returns the rule that the bucket reports."""
    s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": [rule]})
    return s3.get_bucket_encryption(Bucket=bucket)["ServerSideEncryptionConfiguration"]["Rules"][0]


@pytest.mark.needs("mc")
@pytest.mark.parametrize(("flag", "key", "method"), [("--enc-s3", "", "AES256"), ("--enc-kms", "=clients", "aws:kms")])
def test_mc_uploads_an_encrypted_object_in_parts(cluster, s3, bucket, tmp_path, flag, key, method):
    body = data("mc", 17 * MIB)
    (tmp_path / "file").write_bytes(body)
    mc = Client(cluster, cluster.nodes[0], tmp_path / "home")

    mc("cp", flag, f"q/{bucket}{key}", tmp_path / "file", f"q/{bucket}/k")

    got = s3.get_object(Bucket=bucket, Key="k")
    assert got["Body"].read() == body and got["ServerSideEncryption"] == method
    assert got["ETag"].endswith('-2"')


def test_a_completion_may_repeat_the_encryption_headers_but_not_change_them(cluster, s3, bucket):
    node, context = cluster.nodes[1], encoded({"team": "a"})
    completion, _, _ = begin(s3, bucket, SSEKMSKeyId="clients", SSEKMSEncryptionContext=context, **KMS)
    same = {SSE: "aws:kms", f"{SSE}-aws-kms-key-id": "clients", f"{SSE}-context": context}
    changes = {SSE: "AES256", f"{SSE}-aws-kms-key-id": "default", f"{SSE}-context": "e30="}

    for name, value in changes.items():
        status, _, body = complete_with_headers(node, completion, {**same, name: value})
        assert status == 400 and f"<ArgumentName>{name}<".encode() in body, body
    for _ in range(2):
        status, headers, body = complete_with_headers(node, completion, same)
        assert status == 200 and headers[SSE] == "aws:kms", body

    plaintext, _, _ = begin(s3, bucket)
    assert complete_with_headers(node, plaintext, {SSE: "AES256"})[0] == 400


def test_an_sse_c_completion_needs_the_key_only_with_a_checksum_algorithm(s3, bucket):
    completion, _, part = begin(s3, bucket, OURS, **OURS)
    assert "ChecksumCRC32" in part, "boto3 sends a checksum with every part"
    with refused("InvalidRequest"):
        s3.complete_multipart_upload(**completion, **OTHER)
    s3.complete_multipart_upload(**completion)
    assert s3.get_object(Bucket=bucket, Key="parts", **OURS)["Body"].read() == b"part"

    completion, _, _ = begin(s3, bucket, OURS, ChecksumAlgorithm="CRC32", **OURS)
    with refused("InvalidRequest"):
        s3.complete_multipart_upload(**completion)
    s3.complete_multipart_upload(**completion, **OURS)


@pytest.mark.parametrize("context", ["e30=", encoded({"tenant": "größe", "purpose": ""})])
def test_a_context_is_returned_to_the_request_that_sets_it(clients, s3, bucket, context):
    here, options = {"Bucket": bucket, "Key": "k"}, {"SSEKMSEncryptionContext": context, **KMS}

    put = s3.put_object(Body=b"text", **here, **options)
    copied = s3.copy_object(Bucket=bucket, Key="copy", CopySource=here, **options)
    completion, created, part = begin(s3, bucket, **options)
    completed = s3.complete_multipart_upload(**completion)
    s3.put_object_tagging(Tagging={"TagSet": [{"Key": "a", "Value": "b"}]}, **here)

    assert [it["SSEKMSEncryptionContext"] for it in (put, copied, created)] == [context] * 3
    not_inherited = s3.copy_object(Bucket=bucket, Key="other", CopySource=here, **KMS)
    for response in (part, completed, s3.head_object(**here), not_inherited):
        assert f"{SSE}-context" not in response["ResponseMetadata"]["HTTPHeaders"]
    for key, body in {"k": b"text", "copy": b"text", "parts": b"part"}.items():
        assert clients[2].get_object(Bucket=bucket, Key=key)["Body"].read() == body


def test_invalid_and_misplaced_contexts_are_rejected(cluster, s3, bucket):
    here = {"Bucket": bucket, "Key": "k", "Body": b"text"}
    for context in ["{}", encoded(None), encoded(["a"]), encoded({"a": 1}), encoded({"a": "b" * 4000})]:
        with refused("InvalidArgument", status=400):
            s3.put_object(SSEKMSEncryptionContext=context, **here, **KMS)
    for other in [{}, {"ServerSideEncryption": "AES256"}, OURS]:
        with refused("InvalidArgument", status=400):
            s3.put_object(SSEKMSEncryptionContext="e30=", **here, **other)
    s3.put_object(**here)
    assert send(cluster.nodes[0], "GET", f"/{bucket}/k", {f"{SSE}-context": "e30="})[0] == 400


@pytest.mark.parametrize(
    ("key_id", "name"),
    [
        ("arn:aws:kms:us-east-1:111122223333:key/clients", "clients"),
        ("alias/clients", "clients"),
        ("arn:aws:kms:clients", "clients"),
        ("alias/aws/s3", "default"),
    ],
)
def test_every_response_has_the_key_id_as_it_was_sent(cluster, s3, bucket, key_id, name):
    here, options = {"Bucket": bucket, "Key": "k"}, {"SSEKMSKeyId": key_id, "BucketKeyEnabled": True, **KMS}

    responses = [s3.put_object(Body=b"text", **here, **options), s3.get_object(**here), s3.head_object(**here)]
    responses.append(s3.copy_object(Bucket=bucket, Key="copy", CopySource=here, **options))
    completion, created, part = begin(s3, bucket, **options)
    into = {name: completion[name] for name in ("Bucket", "Key", "UploadId")}
    responses += [created, part, s3.upload_part_copy(PartNumber=2, CopySource=here, **into)]
    responses += [s3.complete_multipart_upload(**completion), s3.head_object(Bucket=bucket, Key="parts")]

    assert [(it["SSEKMSKeyId"], it.get("BucketKeyEnabled")) for it in responses] == [(key_id, True)] * 9
    assert f"key {name}," in cluster.nodes[0].cli("object", "history", bucket, "k").stdout


@pytest.mark.parametrize("named_by", ["request", "rule"])
def test_the_managed_alias_works_before_the_cluster_has_a_default_key(new_cluster, named_by):
    s3, here = new_cluster(1).nodes[0].s3(), {"Bucket": "first", "Key": "k"}
    s3.create_bucket(Bucket="first")
    options = {"SSEKMSKeyId": "alias/aws/s3", **KMS}
    if named_by == "rule":
        default = {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": "alias/aws/s3"}
        set_rule(s3, "first", {"ApplyServerSideEncryptionByDefault": default})
        options = {}

    s3.put_object(Body=b"text", **here, **options)

    got = s3.get_object(**here)
    assert (got["Body"].read(), got["SSEKMSKeyId"]) == (b"text", "alias/aws/s3")


def test_the_buckets_rule_supplies_the_key_id_and_the_bucket_key_flag(s3, bucket):
    here = {"Bucket": bucket, "Key": "k", "Body": b"text"}
    default = {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": "alias/clients"}
    assert "BucketKeyEnabled" not in s3.put_object(**here, **KMS)

    set_rule(s3, bucket, {"ApplyServerSideEncryptionByDefault": default, "BucketKeyEnabled": True})

    put = s3.put_object(**here)
    assert (put["SSEKMSKeyId"], put["BucketKeyEnabled"]) == ("alias/clients", True)
    assert s3.put_object(BucketKeyEnabled=False, **here, **KMS)["BucketKeyEnabled"] is False
    assert "BucketKeyEnabled" not in s3.put_object(ServerSideEncryption="AES256", **here)


def test_aliases_with_the_same_last_segment_are_different_keys(cluster, s3, bucket):
    cli, last = cluster.nodes[0].cli, f"data{secrets.token_hex(4)}"
    cli("encryption", "create", last)
    with refused("KMS.NotFoundException"):
        s3.put_object(Bucket=bucket, Key="hr", Body=b"hr", SSEKMSKeyId=f"alias/hr/{last}", **KMS)

    for team in ("hr", "sales"):
        cli("encryption", "create", f"{team}/{last}")
        s3.put_object(Bucket=bucket, Key=team, Body=team.encode(), SSEKMSKeyId=f"alias/{team}/{last}", **KMS)
        assert f"key {team}.{last}," in cli("object", "history", bucket, team).stdout


def test_rewrapping_keeps_the_key_id_and_the_context(new_cluster):
    node = new_cluster(1).nodes[0]
    s3, here = node.s3(), {"Bucket": "rewrapped", "Key": "k"}
    s3.create_bucket(Bucket="rewrapped")
    node.cli("encryption", "create", "hr/data")
    options = {"SSEKMSKeyId": "alias/hr/data", "SSEKMSEncryptionContext": encoded({"a": "b"}), "BucketKeyEnabled": True}
    s3.put_object(Body=b"text", **here, **options, **KMS)

    node.cli("encryption", "rotate", "hr/data")
    node.cli("encryption", "rewrap")

    assert "generation 2" in node.cli("object", "history", "rewrapped", "k").stdout
    got = s3.get_object(**here)
    assert (got["Body"].read(), got["SSEKMSKeyId"], got["BucketKeyEnabled"]) == (b"text", "alias/hr/data", True)


@pytest.mark.parametrize("blocked", ["NONE", "SSE-C"])
def test_terraform_reads_back_the_encryption_rule_that_it_wrote(s3, bucket, blocked):
    only_blocked = {"BlockedEncryptionTypes": {"EncryptionType": [blocked]}}
    rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}, "BucketKeyEnabled": False, **only_blocked}

    assert set_rule(s3, bucket, rule) == rule
    assert set_rule(s3, bucket, only_blocked) == rule


def test_blocking_sse_c_rejects_every_new_write_and_keeps_objects_readable(clients, s3, bucket):
    here = {"Bucket": bucket, "Key": "k"}
    s3.put_object(Body=b"before", **here, **OURS)
    s3.put_object(Bucket=bucket, Key="plain", Body=b"plain")
    completion, _, _ = begin(s3, bucket, OURS, **OURS)
    part = {name: completion[name] for name in ("Bucket", "Key", "UploadId")} | {"PartNumber": 2}
    fields = {
        f"{SSE}-customer-algorithm": "AES256",
        f"{SSE}-customer-key": OURS["SSECustomerKey"],
        f"{SSE}-customer-key-MD5": OURS["SSECustomerKeyMD5"],
    }
    form = s3.generate_presigned_post(bucket, "k", Fields=fields, Conditions=[{k: v} for k, v in fields.items()])

    set_rule(s3, bucket, {"BlockedEncryptionTypes": {"EncryptionType": ["SSE-C"]}})

    other = clients[1]
    for call, arguments in [
        (other.put_object, {"Body": b"after", **here}),
        (other.copy_object, {"CopySource": f"{bucket}/plain", **here}),
        (other.create_multipart_upload, here),
        (other.upload_part, {"Body": b"after", **part}),
        (other.upload_part_copy, {"CopySource": f"{bucket}/plain", **part}),
        (other.complete_multipart_upload, completion),
    ]:
        with refused("AccessDenied", status=403):
            call(**arguments, **OURS)
    assert post(form["url"], form["fields"], b"after").status == 403
    assert other.get_object(**here, **OURS)["Body"].read() == b"before"

    set_rule(s3, bucket, {"BlockedEncryptionTypes": {"EncryptionType": ["NONE"]}})
    other.put_object(Body=b"after", **here, **OURS)
    other.complete_multipart_upload(**completion)


def test_a_noncurrent_version_moves_after_zero_days(new_cluster):
    node = new_cluster(1, s3_config='lifecycle_day = "1s"').nodes[0]
    s3 = node.s3()
    s3.create_bucket(Bucket="moving")
    s3.put_bucket_versioning(Bucket="moving", VersioningConfiguration={"Status": "Enabled"})
    for _ in range(2):
        s3.put_object(Bucket="moving", Key="k", Body=data("version", MIB // 4))
    rule = {"ID": "old", "Status": "Enabled", "Filter": {"Prefix": ""}}
    moves = {**rule, "NoncurrentVersionTransitions": [{"NoncurrentDays": 0, "StorageClass": "GLACIER_IR"}]}
    expires = {**rule, "NoncurrentVersionExpiration": {"NoncurrentDays": 0}}

    with refused("InvalidArgument"):
        s3.put_bucket_lifecycle_configuration(Bucket="moving", LifecycleConfiguration={"Rules": [expires]})
    s3.put_bucket_lifecycle_configuration(Bucket="moving", LifecycleConfiguration={"Rules": [moves]})

    def classes():
        return [version["StorageClass"] for version in s3.list_object_versions(Bucket="moving")["Versions"]]

    assert s3.get_bucket_lifecycle_configuration(Bucket="moving")["Rules"] == [moves]
    until(lambda: classes() == ["STANDARD", "GLACIER_IR"], 120, classes)


def test_creating_ones_own_bucket_again_is_a_conflict_outside_us_east_1(cluster, s3, bucket):
    europe = boto3.session.Session(*cluster.key, region_name="eu-west-1").client(
        "s3", endpoint_url=cluster.nodes[0].endpoint, config=Config(proxies={})
    )
    located = {"Bucket": f"{bucket}-eu", "CreateBucketConfiguration": {"LocationConstraint": "eu-west-1"}}
    europe.create_bucket(**located)

    with refused("BucketAlreadyOwnedByYou", status=409):
        europe.create_bucket(**located)
    s3.create_bucket(Bucket=bucket)
