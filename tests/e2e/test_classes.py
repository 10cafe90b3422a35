"""Storage classes: named by clients, by buckets and by operators."""

import subprocess

import pytest
from botocore.exceptions import ClientError

from cluster import Cluster, clean_environment
from content import KIB, MIB, data
from refusals import refused

NAMES = [
    "REDUCED_REDUNDANCY",
    "STANDARD_IA",
    "INTELLIGENT_TIERING",
    "ONEZONE_IA",
    "GLACIER_IR",
    "GLACIER",
    "DEEP_ARCHIVE",
]


def told(name):
    """Nothing waits for a restore here, so no client is told to."""
    return "GLACIER_IR" if name in ("GLACIER", "DEEP_ARCHIVE") else name


def listed(s3, bucket):
    return {one["Key"]: one["StorageClass"] for one in s3.list_objects_v2(Bucket=bucket)["Contents"]}


def test_a_class_is_kept_and_told_everywhere(s3, bucket):
    body = data("class", 2 * MIB)
    for name in NAMES:
        s3.put_object(Bucket=bucket, Key=name, Body=body, StorageClass=name)
    s3.put_object(Bucket=bucket, Key="plain", Body=b"x")
    s3.put_object(Bucket=bucket, Key="said", Body=b"x", StorageClass="STANDARD")

    expected = {name: told(name) for name in NAMES} | {"plain": "STANDARD", "said": "STANDARD"}
    assert listed(s3, bucket) == expected
    versions = s3.list_object_versions(Bucket=bucket)["Versions"]
    assert {one["Key"]: one["StorageClass"] for one in versions} == expected
    for name in NAMES:
        where = {"Bucket": bucket, "Key": name}
        assert s3.head_object(**where)["StorageClass"] == told(name)
        got = s3.get_object(**where)
        assert got["StorageClass"] == told(name) and got["Body"].read() == body
        attributes = s3.get_object_attributes(**where, ObjectAttributes=["StorageClass"])
        assert attributes["StorageClass"] == told(name)
    assert "StorageClass" not in s3.head_object(Bucket=bucket, Key="plain")


def test_a_class_that_s3_does_not_have_is_refused(s3, bucket):
    put = {"Bucket": bucket, "Key": "k"}
    for name in ("COLD", "OUTPOSTS"):
        with refused("InvalidStorageClass", status=400):
            s3.put_object(**put, Body=b"x", StorageClass=name)
        with refused("InvalidStorageClass", status=400):
            s3.create_multipart_upload(**put, StorageClass=name)
    s3.put_object(**put, Body=b"x")
    with refused("InvalidStorageClass", status=400):
        s3.copy_object(**put, CopySource=put, StorageClass="COLD")


def test_a_copy_onto_itself_changes_the_class(s3, bucket):
    body = data("copy", 3 * MIB)
    where = {"Bucket": bucket, "Key": "k"}
    s3.put_object(**where, Body=body, Metadata={"a": "b"})

    s3.copy_object(**where, CopySource=where, StorageClass="STANDARD_IA")
    head = s3.head_object(**where)
    assert (head["StorageClass"], head["Metadata"]) == ("STANDARD_IA", {"a": "b"})
    assert s3.get_object(**where)["Body"].read() == body
    replaced = {"Metadata": {"c": "d"}, "MetadataDirective": "REPLACE"}
    s3.copy_object(**where, CopySource=where, StorageClass="STANDARD_IA", **replaced)
    head = s3.head_object(**where)
    assert (head["StorageClass"], head["Metadata"]) == ("STANDARD_IA", {"c": "d"})
    # The class is not copied.
    s3.copy_object(Bucket=bucket, Key="other", CopySource=where)
    assert "StorageClass" not in s3.head_object(Bucket=bucket, Key="other")


def test_an_upload_has_its_class_from_the_start(s3, bucket):
    where = {"Bucket": bucket, "Key": "big"}
    upload = s3.create_multipart_upload(**where, StorageClass="STANDARD_IA")["UploadId"]
    assert s3.list_multipart_uploads(Bucket=bucket)["Uploads"][0]["StorageClass"] == "STANDARD_IA"
    parts, bodies = [], [data("one", 5 * MIB), data("two", 17 * KIB)]
    for number, body in enumerate(bodies, 1):
        tag = s3.upload_part(**where, UploadId=upload, PartNumber=number, Body=body)["ETag"]
        parts.append({"PartNumber": number, "ETag": tag})
    assert s3.list_parts(**where, UploadId=upload)["StorageClass"] == "STANDARD_IA"
    s3.complete_multipart_upload(**where, UploadId=upload, MultipartUpload={"Parts": parts})

    got = s3.get_object(**where)
    assert got["StorageClass"] == "STANDARD_IA" and got["Body"].read() == b"".join(bodies)


def test_a_bucket_has_a_class_for_what_names_none(cluster, s3, bucket):
    node = cluster.nodes[0]
    out = node.cli("bucket", "set", bucket, "--class", "standard_ia").stdout
    assert "STANDARD_IA, stored as copies" in out
    s3.put_object(Bucket=bucket, Key="none", Body=b"x")
    s3.put_object(Bucket=bucket, Key="named", Body=b"x", StorageClass="STANDARD")

    assert listed(s3, bucket) == {"none": "STANDARD_IA", "named": "STANDARD"}
    assert "STANDARD_IA" in cluster.nodes[1].cli("bucket", "info", bucket).stdout
    assert node.cli("bucket", "set", bucket, "--class", "COLD", check=False).returncode == 2
    assert node.cli("bucket", "set", bucket, check=False).returncode == 2


def test_the_aws_cli_downloads_what_is_archived(cluster, s3, bucket, tmp_path):
    s3.put_object(Bucket=bucket, Key="a/k", Body=b"cold", StorageClass="DEEP_ARCHIVE")
    key = cluster.key
    environment = clean_environment(
        AWS_ACCESS_KEY_ID=key[0], AWS_SECRET_ACCESS_KEY=key[1], AWS_DEFAULT_REGION="us-east-1"
    )
    command = ["aws", "--endpoint-url", cluster.nodes[0].endpoint, "s3", "sync"]
    subprocess.run([*command, f"s3://{bucket}/a", tmp_path], env=environment, check=True, timeout=60)

    assert (tmp_path / "k").read_bytes() == b"cold"


@pytest.fixture(scope="module")
def configured():
    made = Cluster(1, more_config='[classes.GLACIER]\ncode = "10+4"\n')
    made.start()
    yield made
    made.close()


def test_a_class_that_the_cluster_cannot_carry_is_refused_with_what_it_needs(configured):
    node = configured.nodes[0]
    s3 = node.s3()
    s3.create_bucket(Bucket="wide")
    put = {"Bucket": "wide", "Key": "k"}

    with pytest.raises(ClientError, match=r"InvalidStorageClass.* needs 14 storage nodes \(in 4 zones"):
        s3.put_object(**put, Body=b"x", StorageClass="GLACIER")
    with refused("InvalidStorageClass", status=400):
        s3.create_multipart_upload(**put, StorageClass="GLACIER")
    s3.put_object(**put, Body=b"x", StorageClass="DEEP_ARCHIVE")
    assert "CLASS_TOO_WIDE" in node.cli("status", "-o", "json").stdout
    assert node.cli("bucket", "set", "wide", "--class", "GLACIER", check=False).returncode != 0


@pytest.mark.lengthy
def test_what_nodes_say_differently_counts_as_not_said(configured):
    first, *_ = configured.nodes
    first.s3().create_bucket(Bucket="wide")
    configured.more_config = '[classes]\nGLACIER = "copies"\n'
    configured.more(1)
    configured.change(first, "add", "n2")

    assert "CLASSES_DIFFER" in first.cli("status", "-o", "json").stdout
    first.s3().put_object(Bucket="wide", Key="k", Body=b"x", StorageClass="GLACIER")
