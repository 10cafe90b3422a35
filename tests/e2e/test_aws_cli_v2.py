"""Transfers with version 2 of the AWS CLI, whose copies use other headers and operations than those of version 1."""

import os

import pytest

from aws_cli_v2 import EXECUTABLE
from cluster import REGION
from content import KIB, MIB, data
from programs import read_tree, run, stored

pytestmark = pytest.mark.needs("awscli2")
# The CLI transfers an object in parts from a size of 8 MiB.
SIZES = {"small": KIB, "multipart": 9 * MIB}


@pytest.fixture
def aws_s3(cluster, tmp_path):
    """Returns a function that runs `aws s3` against the first node, with the CLI's default settings."""
    return lambda *arguments: run(
        [EXECUTABLE, "--endpoint-url", cluster.nodes[0].endpoint, "s3", *arguments],
        AWS_ACCESS_KEY_ID=cluster.key[0],
        AWS_SECRET_ACCESS_KEY=cluster.key[1],
        AWS_DEFAULT_REGION=REGION,
        AWS_EC2_METADATA_DISABLED="true",
        AWS_CONFIG_FILE=os.devnull,
        AWS_SHARED_CREDENTIALS_FILE=os.devnull,
        HOME=tmp_path,
    )


@pytest.fixture(params=SIZES)
def source(request, s3, bucket):
    """Stores the object `from/key` with metadata and a tag, and returns its body."""
    body = data(request.param, SIZES[request.param])
    s3.put_object(
        Bucket=bucket, Key="from/key", Body=body, ContentType="text/x-test", Metadata={"a": "b"}, Tagging="c=d"
    )
    return body


def test_sync_uploads_and_downloads_a_directory(aws_s3, s3, bucket, tree, tmp_path):
    root, files = tree
    aws_s3("sync", root, f"s3://{bucket}")
    assert stored(s3, bucket) == files
    assert aws_s3("sync", root, f"s3://{bucket}") == ""

    aws_s3("sync", f"s3://{bucket}", tmp_path / "download")
    assert read_tree(tmp_path / "download") == files


def test_cp_copies_an_object(aws_s3, s3, bucket, source):
    aws_s3("cp", f"s3://{bucket}/from/key", f"s3://{bucket}/copy")

    assert stored(s3, bucket) == {"from/key": source, "copy": source}
    has_parts = "-" in s3.head_object(Bucket=bucket, Key="copy")["ETag"]
    assert has_parts == (len(source) == SIZES["multipart"])


def test_mv_moves_an_object(aws_s3, s3, bucket, source):
    aws_s3("mv", f"s3://{bucket}/from/key", f"s3://{bucket}/moved")

    assert stored(s3, bucket) == {"moved": source}


def test_sync_mirrors_a_prefix_to_another_bucket(aws_s3, s3, bucket, source):
    mirror = f"{bucket}-mirror"
    s3.create_bucket(Bucket=mirror)
    s3.put_object(Bucket=mirror, Key="obsolete", Body=b"1")

    aws_s3("sync", "--delete", f"s3://{bucket}/from", f"s3://{mirror}")

    assert stored(s3, mirror) == {"key": source}


@pytest.mark.parametrize("properties", ["none", "metadata-directive", "default", "all"])
def test_copy_props_selects_the_copied_properties(aws_s3, s3, bucket, source, properties):
    aws_s3("cp", "--copy-props", properties, f"s3://{bucket}/from/key", f"s3://{bucket}/copy")

    copy = s3.get_object(Bucket=bucket, Key="copy")
    assert copy["Body"].read() == source
    assert copy["Metadata"] == ({} if properties == "none" else {"a": "b"})
    assert (copy["ContentType"] == "text/x-test") == (properties != "none")
    tags = s3.get_object_tagging(Bucket=bucket, Key="copy")["TagSet"]
    assert tags == ([{"Key": "c", "Value": "d"}] if properties in ("default", "all") else [])
