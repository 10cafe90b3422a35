"""Quotas of buckets and owners, in bytes and objects."""

import time

import pytest

from cluster import Node, until
from content import KIB, MIB, data
from refusals import refused


def limit(cluster, bucket, *limits):
    return cluster.nodes[0].cli("bucket", "set", bucket, *limits).stdout


def wait_until_counted(node: Node, bucket: str, usage: str) -> None:
    """Waits until `bucket info` shows `usage`. The replica that counts a shard may lag behind a write quorum."""

    def info() -> str:
        return node.cli("bucket", "info", bucket).stdout

    until(lambda: usage in info(), 60, info)


def fits(client, bucket, key, body):
    try:
        client.put_object(Bucket=bucket, Key=key, Body=body)
    except client.exceptions.ClientError as error:
        assert error.response["Error"]["Code"] == "QuotaExceeded", error
        return False
    return True


def test_a_bucket_takes_as_many_bytes_as_its_quota_allows(cluster, s3, bucket):
    assert "1 MiB" in limit(cluster, bucket, "--quota", "1MiB")
    part = data("part", 300 * KIB)
    for number in range(3):
        s3.put_object(Bucket=bucket, Key=f"{number}", Body=part)

    wait_until_counted(cluster.nodes[0], bucket, "in 3 objects")
    with refused("QuotaExceeded", status=403):
        s3.put_object(Bucket=bucket, Key="4", Body=part)
    s3.put_object(Bucket=bucket, Key="small", Body=b"fits")
    wait_until_counted(cluster.nodes[0], bucket, "in 4 objects")
    with refused("QuotaExceeded", status=403):
        s3.copy_object(Bucket=bucket, Key="4", CopySource={"Bucket": bucket, "Key": "1"})
    # What was deleted makes room at once.
    s3.delete_object(Bucket=bucket, Key="0")
    wait_until_counted(cluster.nodes[0], bucket, "in 3 objects")
    s3.put_object(Bucket=bucket, Key="4", Body=part)
    wait_until_counted(cluster.nodes[0], bucket, "in 4 objects")
    info = cluster.nodes[1].cli("bucket", "info", bucket).stdout
    assert "Quota         1 MiB" in info and "in 4 objects" in info
    assert "no limit" in limit(cluster, bucket, "--quota", "none")
    s3.put_object(Bucket=bucket, Key="5", Body=data("more", 2 * MIB))


def test_all_gateways_heed_a_number_of_objects(cluster, clients, bucket):
    limit(cluster, bucket, "--max-objects", "5")
    for number in range(5):
        clients[number % 3].put_object(Bucket=bucket, Key=f"{number}", Body=b"x")
    wait_until_counted(cluster.nodes[1], bucket, "in 5 objects")
    until(lambda: not fits(clients[1], bucket, "more", b"x"), 20, lambda: "the quota is not kept")
    clients[0].delete_object(Bucket=bucket, Key="more")

    for _ in range(2):
        clients[2].delete_object(Bucket=bucket, Key="0")
        wait_until_counted(cluster.nodes[2], bucket, "in 4 objects")
        clients[2].put_object(Bucket=bucket, Key="0", Body=b"y")
        wait_until_counted(cluster.nodes[2], bucket, "in 5 objects")
    # It may go by a count of some seconds ago.
    until(lambda: not fits(clients[2], bucket, "other", b"x"), 20, lambda: "the quota is not kept")


def upload_empty_part(s3, **where):
    """Completes a multipart upload whose only part is empty."""
    upload = {**where, "UploadId": s3.create_multipart_upload(**where)["UploadId"]}
    part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"")["ETag"]}
    return s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})


def test_an_empty_multipart_object_counts_once_as_a_current_or_noncurrent_version(cluster, s3, bucket):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    limit(cluster, bucket, "--max-objects", "3")
    where = {"Bucket": bucket, "Key": "empty"}
    versions = []
    for count in (1, 2, 3):
        versions.append(upload_empty_part(s3, **where)["VersionId"])
        wait_until_counted(cluster.nodes[0], bucket, f"in {count} object")
    with refused("QuotaExceeded", status=403):
        upload_empty_part(s3, **where)

    # The object record now points to the row of the version that becomes current again.
    for count in (2, 1, 0):
        s3.delete_object(**where, VersionId=versions.pop())
        wait_until_counted(cluster.nodes[0], bucket, f"in {count} object")


def test_each_version_counts_and_so_do_uploads_when_they_are_completed(cluster, s3, bucket):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    limit(cluster, bucket, "--max-objects", "2", "--quota", "12MiB")
    first = s3.put_object(Bucket=bucket, Key="k", Body=b"1")["VersionId"]
    s3.put_object(Bucket=bucket, Key="k", Body=b"2")
    wait_until_counted(cluster.nodes[0], bucket, "in 2 objects")
    with refused("QuotaExceeded", status=403):
        s3.put_object(Bucket=bucket, Key="k", Body=b"3")
    s3.delete_object(Bucket=bucket, Key="k", VersionId=first)
    wait_until_counted(cluster.nodes[0], bucket, "in 1 object")

    where = {"Bucket": bucket, "Key": "big"}
    upload = s3.create_multipart_upload(**where)["UploadId"]
    parts = []
    for number in (1, 2):
        tag = s3.upload_part(**where, UploadId=upload, PartNumber=number, Body=data("p", 5 * MIB))
        parts.append({"PartNumber": number, "ETag": tag["ETag"]})
    # The parts fit, but the object would be the third.
    s3.put_object(Bucket=bucket, Key="k", Body=b"4")
    wait_until_counted(cluster.nodes[0], bucket, "in 2 objects")
    with refused("QuotaExceeded", status=403):
        s3.complete_multipart_upload(**where, UploadId=upload, MultipartUpload={"Parts": parts})
    limit(cluster, bucket, "--max-objects", "3")
    s3.complete_multipart_upload(**where, UploadId=upload, MultipartUpload={"Parts": parts})


@pytest.fixture
def owner(cluster):
    return cluster.create_key("limited")


def test_an_owner_has_one_quota_for_all_buckets(cluster, owner):
    s3 = cluster.nodes[0].s3(owner)
    for name in ("limited-a", "limited-b"):
        s3.create_bucket(Bucket=name)
    out = cluster.nodes[0].cli("key", "set", owner[0], "--max-objects", "2").stdout
    assert "2 objects" in out
    s3.put_object(Bucket="limited-a", Key="k", Body=b"x")
    s3.put_object(Bucket="limited-b", Key="k", Body=b"x")

    for name in ("limited-a", "limited-b"):
        wait_until_counted(cluster.nodes[0], name, "in 1 object")
    with refused("QuotaExceeded", status=403):
        s3.put_object(Bucket="limited-a", Key="l", Body=b"x")
    cluster.nodes[0].cli("key", "set", owner[0], "--max-objects", "none")
    until(lambda: fits(s3, "limited-a", "l", b"x"), 10, lambda: "it is limited still")


def test_counts_are_right_after_a_crash(new_cluster):
    cluster = new_cluster(1)
    s3 = cluster.nodes[0].s3()
    s3.create_bucket(Bucket="crashing")
    limit(cluster, "crashing", "--max-objects", "3")
    for number in range(3):
        s3.put_object(Bucket="crashing", Key=f"{number}", Body=b"x")
    cluster.kill_all()
    cluster.restart()

    with refused("QuotaExceeded", status=403):
        s3.put_object(Bucket="crashing", Key="3", Body=b"x")
    assert "in 3 objects" in cluster.nodes[0].cli("bucket", "info", "crashing").stdout


@pytest.mark.lengthy
def test_an_idle_gateway_counts_what_the_others_have_stored(cluster, s3, bucket):
    limit(cluster, bucket, "--max-objects", "3")
    idle = cluster.nodes[1].s3()
    idle.put_object(Bucket=bucket, Key="first")
    for key in ("second", "third"):
        s3.put_object(Bucket=bucket, Key=key)
    # A gateway may use its count for this long.
    time.sleep(11)

    assert not fits(idle, bucket, "fourth", b"")
