"""Every operation of the S3 API, asked by those who must not: the list comes from the router."""

import pathlib
import re

import pytest

from refusals import presigned, send, sign

SOURCE = pathlib.Path(__file__).parents[2] / "src" / "api" / "s3" / "operation.rs"
UPLOAD = "uploadId=00112233445566778899aabbccddeeff"

# How each operation is asked for; {b} is a bucket with the object k in it.
REQUESTS = {
    "CreateBucket": ("PUT", "/{b}"),
    "HeadBucket": ("HEAD", "/{b}"),
    "DeleteBucket": ("DELETE", "/{b}"),
    "GetBucketSetting": ("GET", "/{b}?accelerate"),
    "GetBucketReplication": ("GET", "/{b}?replication"),
    "PutBucketReplication": ("PUT", "/{b}?replication"),
    "DeleteBucketReplication": ("DELETE", "/{b}?replication"),
    "GetBucketWebsite": ("GET", "/{b}?website"),
    "PutBucketWebsite": ("PUT", "/{b}?website"),
    "DeleteBucketWebsite": ("DELETE", "/{b}?website"),
    "RestoreObject": ("POST", "/{b}/k?restore"),
    "GetBucketLifecycleConfiguration": ("GET", "/{b}?lifecycle"),
    "PutBucketLifecycleConfiguration": ("PUT", "/{b}?lifecycle"),
    "DeleteBucketLifecycle": ("DELETE", "/{b}?lifecycle"),
    "GetBucketDefaultStorageClass": ("GET", "/{b}?default-storage-class"),
    "PutBucketDefaultStorageClass": ("PUT", "/{b}?default-storage-class"),
    "GetBucketAcl": ("GET", "/{b}?acl"),
    "PutBucketAcl": ("PUT", "/{b}?acl"),
    "GetBucketCors": ("GET", "/{b}?cors"),
    "PutBucketCors": ("PUT", "/{b}?cors"),
    "DeleteBucketCors": ("DELETE", "/{b}?cors"),
    "GetBucketEncryption": ("GET", "/{b}?encryption"),
    "PutBucketEncryption": ("PUT", "/{b}?encryption"),
    "DeleteBucketEncryption": ("DELETE", "/{b}?encryption"),
    "GetBucketNotificationConfiguration": ("GET", "/{b}?notification"),
    "PutBucketNotificationConfiguration": ("PUT", "/{b}?notification"),
    "GetBucketLogging": ("GET", "/{b}?logging"),
    "PutBucketLogging": ("PUT", "/{b}?logging"),
    "GetBucketTagging": ("GET", "/{b}?tagging"),
    "PutBucketTagging": ("PUT", "/{b}?tagging"),
    "DeleteBucketTagging": ("DELETE", "/{b}?tagging"),
    "GetBucketPolicy": ("GET", "/{b}?policy"),
    "PutBucketPolicy": ("PUT", "/{b}?policy"),
    "DeleteBucketPolicy": ("DELETE", "/{b}?policy"),
    "GetBucketPolicyStatus": ("GET", "/{b}?policyStatus"),
    "GetPublicAccessBlock": ("GET", "/{b}?publicAccessBlock"),
    "PutPublicAccessBlock": ("PUT", "/{b}?publicAccessBlock"),
    "DeletePublicAccessBlock": ("DELETE", "/{b}?publicAccessBlock"),
    "GetBucketOwnershipControls": ("GET", "/{b}?ownershipControls"),
    "PutBucketOwnershipControls": ("PUT", "/{b}?ownershipControls"),
    "DeleteBucketOwnershipControls": ("DELETE", "/{b}?ownershipControls"),
    "GetBucketVersioning": ("GET", "/{b}?versioning"),
    "PutBucketVersioning": ("PUT", "/{b}?versioning"),
    "GetObjectLockConfiguration": ("GET", "/{b}?object-lock"),
    "PutObjectLockConfiguration": ("PUT", "/{b}?object-lock"),
    "ListObjects": ("GET", "/{b}"),
    "ListObjectsV2": ("GET", "/{b}?list-type=2"),
    "ListObjectVersions": ("GET", "/{b}?versions"),
    "ListMultipartUploads": ("GET", "/{b}?uploads"),
    "DeleteObjects": ("POST", "/{b}?delete"),
    "PutObject": ("PUT", "/{b}/k"),
    "CopyObject": ("PUT", "/{b}/copy", {"x-amz-copy-source": "/{b}/k"}),
    "GetObject": ("GET", "/{b}/k"),
    "HeadObject": ("HEAD", "/{b}/k"),
    "DeleteObject": ("DELETE", "/{b}/k"),
    "GetObjectAttributes": ("GET", "/{b}/k?attributes", {"x-amz-object-attributes": "ETag"}),
    "ListObjectAnnotations": ("GET", "/{b}/k?annotation"),
    "GetObjectAcl": ("GET", "/{b}/k?acl"),
    "PutObjectAcl": ("PUT", "/{b}/k?acl", {"x-amz-acl": "public-read"}),
    "GetObjectTagging": ("GET", "/{b}/k?tagging"),
    "PutObjectTagging": ("PUT", "/{b}/k?tagging"),
    "DeleteObjectTagging": ("DELETE", "/{b}/k?tagging"),
    "GetObjectRetention": ("GET", "/{b}/k?retention"),
    "PutObjectRetention": ("PUT", "/{b}/k?retention"),
    "GetObjectLegalHold": ("GET", "/{b}/k?legal-hold"),
    "PutObjectLegalHold": ("PUT", "/{b}/k?legal-hold"),
    "CreateMultipartUpload": ("POST", "/{b}/k?uploads"),
    "UploadPart": ("PUT", "/{b}/k?partNumber=1&" + UPLOAD),
    "UploadPartCopy": ("PUT", "/{b}/k?partNumber=1&" + UPLOAD, {"x-amz-copy-source": "/{b}/k"}),
    "ListParts": ("GET", "/{b}/k?" + UPLOAD),
    "CompleteMultipartUpload": ("POST", "/{b}/k?" + UPLOAD),
    "AbortMultipartUpload": ("DELETE", "/{b}/k?" + UPLOAD),
    "ListenBucketNotification": ("GET", "/{b}?events=s3%3AObjectCreated%3A%2A"),
    "ReplicateObject": ("POST", "/{b}/k?quorate-replication=delete-" + "0" * 64),
}
# Answered to anybody, with what is the caller's own.
OF_THE_ACCOUNT = {"ListBuckets", "ListenNotification"}
TAGGING = b"<Tagging><TagSet/></Tagging>"


def operations():
    """The names in the table that the router serves."""
    table = SOURCE.read_text().split("\noperations! {", 1)[1].split("\n}", 1)[0]
    return set(re.findall(r"^    (\w+)\(\w+\)", table, re.MULTILINE))


def test_every_operation_is_tried_below():
    assert operations() == set(REQUESTS) | OF_THE_ACCOUNT


@pytest.fixture(scope="module")
def private(s3):
    """A bucket that is closed to all but its owner, with an object."""
    s3.create_bucket(Bucket="closed-to-all")
    s3.put_object(Bucket="closed-to-all", Key="k", Body=b"mine", Tagging="a=b")
    return "closed-to-all"


@pytest.fixture(scope="module")
def strangers(cluster, private):
    """Credentials without any grant, and with one for another bucket."""
    none, other = cluster.create_key("no-grant"), cluster.create_key("granted-elsewhere")
    cluster.nodes[0].s3().create_bucket(Bucket="open-to-one")
    cluster.nodes[0].cli("key", "grant", other[0], "open-to-one", "--owner")
    assert cluster.nodes[1].s3(other).list_objects_v2(Bucket="open-to-one")["KeyCount"] == 0
    return none, other


@pytest.mark.parametrize("operation", sorted(REQUESTS))
def test_who_has_no_right_is_refused(cluster, s3, private, strangers, operation):
    method, path, *more = REQUESTS[operation]
    path = path.format(b=private)
    headers = {name: value.format(b=private) for name, value in (more[0] if more else {}).items()}
    body = TAGGING if operation.endswith("Tagging") and method == "PUT" else b""

    def ask(**how):
        node = cluster.nodes[2]
        return send(node, method, how.pop("path", path), how.pop("headers", headers), body, **how)

    answers = {
        "no grant": ask(key=strangers[0]),
        "a grant for another bucket": ask(key=strangers[1]),
        "no signature": ask(signed=False),
        "a signature of another request": ask(headers=tampered(cluster, method, path, headers, body), signed=False),
        "a signature that has expired": ask(
            path=presigned(cluster.nodes[2], method, path, age=3600), headers={}, signed=False
        ),
    }

    exists = operation == "CreateBucket"
    for who, (status, _, text) in answers.items():
        expected = 409 if exists and "grant" in who else 403
        assert status == expected, (who, status, text)
        if method != "HEAD" and expected == 403:
            code = b"SignatureDoesNotMatch" if "another request" in who else b"AccessDenied"
            assert b"<Code>" + code in text, (who, text)
    found = s3.get_object(Bucket=private, Key="k")
    assert found["Body"].read() == b"mine" and found["TagCount"] == 1
    assert len(s3.get_bucket_acl(Bucket=private)["Grants"]) == 1


def tampered(cluster, method, path, headers, body):
    """The headers of a good signature, with one more that it does not cover as it is now."""
    host = {"host": f"127.0.0.1:{cluster.nodes[2].s3_port}"}
    signed = sign(method, path, {**host, **headers, "x-amz-meta-a": "1"}, body, cluster.key)
    return {**signed, "x-amz-meta-a": "2"}
