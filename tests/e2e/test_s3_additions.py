"""Recent additions to the S3 API: annotation lists, default storage classes, and headers that a node does not know."""

import json

import pytest

from refusals import presigned, refused, send


@pytest.fixture(scope="module")
def stranger(cluster):
    """Returns a client of an account that owns no bucket."""
    return cluster.nodes[0].s3(cluster.create_key("additions-stranger"))


def set_default_class(client, bucket, name):
    configuration = {"DefaultStorageClass": name}
    client.put_bucket_default_storage_class(Bucket=bucket, DefaultStorageClassConfiguration=configuration)


def default_class(client, bucket):
    response = client.get_bucket_default_storage_class(Bucket=bucket)
    return response["DefaultStorageClassConfiguration"]["DefaultStorageClass"]


def test_only_an_existing_version_has_an_empty_annotation_list(s3, bucket):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    version = s3.put_object(Bucket=bucket, Key="key", Body=b"1")["VersionId"]
    s3.delete_object(Bucket=bucket, Key="key")

    listed = s3.list_object_annotations(Bucket=bucket, Key="key", VersionId=version)

    assert (listed["Annotations"], listed["AnnotationCount"], listed["ObjectVersionId"]) == ([], 0, version)
    for key in ("key", "missing"):
        with refused("NoSuchKey"):
            s3.list_object_annotations(Bucket=bucket, Key=key)


def test_the_default_storage_class_is_the_class_of_the_bucket(cluster, s3, bucket):
    assert default_class(s3, bucket) == "STANDARD"
    set_default_class(s3, bucket, "INTELLIGENT_TIERING")
    s3.put_object(Bucket=bucket, Key="key", Body=b"1")
    assert s3.head_object(Bucket=bucket, Key="key")["StorageClass"] == "INTELLIGENT_TIERING"

    cluster.nodes[0].cli("bucket", "set", bucket, "--class", "STANDARD_IA")
    with refused("InvalidStorageClass"):
        set_default_class(s3, bucket, "TAPE")
    assert default_class(s3, bucket) == "STANDARD_IA"


def test_each_operation_needs_its_own_permission(s3, stranger, bucket):
    s3.put_object(Bucket=bucket, Key="key", Body=b"1")
    calls = {
        "s3:ListObjectAnnotations": lambda: stranger.list_object_annotations(Bucket=bucket, Key="key"),
        "s3:GetBucketDefaultStorageClass": lambda: default_class(stranger, bucket),
        "s3:PutBucketDefaultStorageClass": lambda: set_default_class(stranger, bucket, "STANDARD"),
    }
    resources = [f"arn:aws:s3:::{bucket}", f"arn:aws:s3:::{bucket}/*"]
    for action, call in calls.items():
        with refused("AccessDenied"):
            call()
        statement = {"Effect": "Allow", "Principal": "*", "Action": action, "Resource": resources}
        s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": [statement]}))
        call()


def test_only_the_listed_headers_are_ignored(new_cluster):
    node = new_cluster(1, s3_config='ignored_headers = [" X-Amz-New-Hint "]').nodes[0]
    node.s3().create_bucket(Bucket="bucket")

    assert send(node, "PUT", "/bucket/key", {"x-amz-new-hint": "1"}, b"first")[0] == 200
    status, _, body = send(node, "PUT", "/bucket/key", {"x-amz-other-hint": "1"}, b"second")
    assert status == 501
    assert b"s3.ignored_headers" in body
    url = presigned(node, "GET", "/bucket/key?x-amz-new-hint=1")
    assert send(node, "GET", url, signed=False)[2] == b"first"
