"""Lifecycle rules, in a cluster whose days last two seconds."""

import json
import time

import pytest

from content import data
from refusals import refused

DAY = 2


@pytest.fixture(scope="module")
def short_days(tmp_path_factory):
    from cluster import Cluster

    cluster = Cluster(3, s3_config=f'lifecycle_day = "{DAY}s"')
    cluster.start()
    yield cluster.nodes[0].s3()
    cluster.close()


def until(condition, days):
    """Waits for so many days at most, and some more for busy machines."""
    end = time.monotonic() + days * DAY + 30
    while not condition():
        assert time.monotonic() < end, "nothing happened in time"
        time.sleep(0.3)


def keys(client, bucket):
    return [one["Key"] for one in client.list_objects_v2(Bucket=bucket).get("Contents", [])]


def test_objects_expire_by_prefix_and_tag_and_others_stay(short_days):
    client, bucket = short_days, "expiring"
    client.create_bucket(Bucket=bucket)
    client.put_object(Bucket=bucket, Key="old/a", Body=b"x")
    client.put_object(Bucket=bucket, Key="old/tagged", Body=b"x", Tagging="keep=no")
    client.put_object(Bucket=bucket, Key="new/a", Body=b"x", Tagging="keep=yes")
    client.put_object(Bucket=bucket, Key="new/b", Body=b"x", Tagging="keep=no")
    tag = {"Tag": {"Key": "keep", "Value": "no"}}
    rules = [
        {"ID": "old", "Prefix": "old/", "Expiration": {"Days": 1}, "Status": "Enabled"},
        {"ID": "tag", "Filter": tag, "Expiration": {"Days": 1}, "Status": "Enabled"},
        {"ID": "off", "Prefix": "", "Expiration": {"Days": 1}, "Status": "Disabled"},
    ]
    # Terraform sends the smallest size, and waits until it is answered.
    smallest = {"TransitionDefaultMinimumObjectSize": "all_storage_classes_128K"}
    put = client.put_bucket_lifecycle_configuration(
        Bucket=bucket, LifecycleConfiguration={"Rules": rules}, **smallest
    )

    found = client.get_bucket_lifecycle_configuration(Bucket=bucket)
    assert found["Rules"] == rules
    assert smallest.items() <= put.items() and smallest.items() <= found.items()
    assert 'rule-id="old"' in client.put_object(Bucket=bucket, Key="old/b", Body=b"")["Expiration"]
    source = {"Bucket": bucket, "Key": "new/a"}
    assert 'rule-id="old"' in client.copy_object(Bucket=bucket, Key="old/c", CopySource=source)["Expiration"]
    until(lambda: keys(client, bucket) == ["new/a"], days=3)
    time.sleep(2 * DAY)
    assert keys(client, bucket) == ["new/a"]
    client.delete_bucket_lifecycle(Bucket=bucket)
    with refused("NoSuchLifecycleConfiguration", status=404):
        client.get_bucket_lifecycle_configuration(Bucket=bucket)


def test_versions_go_in_their_order_and_locked_ones_stay(short_days):
    client, bucket = short_days, "versions"
    client.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
    where = {"Bucket": bucket, "Key": "k"}
    held = client.put_object(**where, Body=b"0", ObjectLockLegalHoldStatus="ON")["VersionId"]
    made = [client.put_object(**where, Body=b"x")["VersionId"] for _ in range(5)]
    client.put_object(Bucket=bucket, Key="gone", Body=b"x")
    client.delete_object(Bucket=bucket, Key="gone")
    noncurrent = {"NoncurrentDays": 1, "NewerNoncurrentVersions": 2}
    rules = [
        {
            "ID": "versions",
            "Filter": {"Prefix": "k"},
            "NoncurrentVersionExpiration": noncurrent,
            "Status": "Enabled",
        },
        {
            "ID": "markers",
            "Filter": {"Prefix": "gone"},
            "NoncurrentVersionExpiration": {"NoncurrentDays": 1},
            "Expiration": {"ExpiredObjectDeleteMarker": True},
            "Status": "Enabled",
        },
    ]
    client.put_bucket_lifecycle_configuration(
        Bucket=bucket, LifecycleConfiguration={"Rules": rules}
    )

    def left():
        page = client.list_object_versions(Bucket=bucket)
        both = page.get("Versions", []) + page.get("DeleteMarkers", [])
        return [one["VersionId"] for one in both]

    expected = [made[4], made[3], made[2], held]
    until(lambda: left() == expected, days=5)
    time.sleep(2 * DAY)
    assert left() == expected


def test_uploads_that_nobody_completes_are_aborted(short_days):
    client, bucket = short_days, "uploads"
    client.create_bucket(Bucket=bucket)
    client.create_multipart_upload(Bucket=bucket, Key="old/a")
    rule = {
        "ID": "abort",
        "Filter": {"Prefix": "old/"},
        "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 1},
        "Status": "Enabled",
    }
    client.put_bucket_lifecycle_configuration(
        Bucket=bucket, LifecycleConfiguration={"Rules": [rule]}
    )

    begun = client.create_multipart_upload(Bucket=bucket, Key="old/b")
    assert begun["AbortRuleId"] == "abort" and begun["AbortDate"]
    assert "AbortDate" not in client.create_multipart_upload(Bucket=bucket, Key="new/a")

    def uploads():
        return [one["Key"] for one in client.list_multipart_uploads(Bucket=bucket)["Uploads"]]

    until(lambda: uploads() == ["new/a"], days=3)


def test_what_terraform_says_of_transitions_comes_back(short_days):
    client, bucket = short_days, "terraform"
    client.create_bucket(Bucket=bucket)
    rules = {"Rules": [{"ID": "a", "Prefix": "a", "Expiration": {"Days": 9}, "Status": "Enabled"}]}
    name = "TransitionDefaultMinimumObjectSize"

    for given in ({}, {name: "varies_by_storage_class"}, {name: "all_storage_classes_128K"}):
        expected = given.get(name, "all_storage_classes_128K")
        put = client.put_bucket_lifecycle_configuration(
            Bucket=bucket, LifecycleConfiguration=rules, **given
        )
        got = client.get_bucket_lifecycle_configuration(Bucket=bucket)
        assert (put[name], got[name], got["Rules"]) == (expected, expected, rules["Rules"])
    with refused("InvalidArgument", status=400):
        client.put_bucket_lifecycle_configuration(
            Bucket=bucket, LifecycleConfiguration=rules, **{name: "none"}
        )


def test_cold_objects_move_to_other_classes_and_stay_what_they_were(short_days):
    client, bucket = short_days, "moving"
    client.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
    large, small = data("moving", 3 << 20), b"x"
    client.put_object(
        Bucket=bucket, Key="k", Body=large, Metadata={"a": "b"}, Tagging="t=1", ObjectLockLegalHoldStatus="ON"
    )
    client.put_object(Bucket=bucket, Key="k", Body=large)
    client.put_object(Bucket=bucket, Key="small", Body=small)
    before = client.list_object_versions(Bucket=bucket)["Versions"]
    rule = {
        "ID": "cold",
        "Filter": {"Prefix": ""},
        "Status": "Enabled",
        "Transitions": [
            {"Days": 1, "StorageClass": "STANDARD_IA"},
            {"Days": 3, "StorageClass": "GLACIER_IR"},
        ],
        "NoncurrentVersionTransitions": [{"NoncurrentDays": 1, "StorageClass": "ONEZONE_IA"}],
    }
    client.put_bucket_lifecycle_configuration(
        Bucket=bucket, LifecycleConfiguration={"Rules": [rule]}
    )
    assert client.get_bucket_lifecycle_configuration(Bucket=bucket)["Rules"] == [rule]

    def classes():
        versions = client.list_object_versions(Bucket=bucket)["Versions"]
        assert client.get_object(Bucket=bucket, Key="k")["Body"].read() == large
        return [one["StorageClass"] for one in versions]

    until(lambda: classes() == ["GLACIER_IR", "ONEZONE_IA", "STANDARD"], days=6)
    after = client.list_object_versions(Bucket=bucket)["Versions"]
    for one in [*before, *after]:
        del one["StorageClass"]
    assert after == before
    old = {"Bucket": bucket, "Key": "k", "VersionId": before[1]["VersionId"]}
    head = client.head_object(**old)
    assert (head["Metadata"], head["ObjectLockLegalHoldStatus"]) == ({"a": "b"}, "ON")
    assert client.get_object_tagging(**old)["TagSet"] == [{"Key": "t", "Value": "1"}]
    assert client.get_object(**old)["Body"].read() == large


def test_without_versions_dates_stay_when_objects_move(short_days):
    client, bucket = short_days, "plain-moving"
    client.create_bucket(Bucket=bucket)
    body = data("plain", 2 << 20)
    client.put_object(Bucket=bucket, Key="k", Body=body)
    before = client.head_object(Bucket=bucket, Key="k")
    rule = {
        "ID": "cold",
        "Filter": {"Prefix": ""},
        "Status": "Enabled",
        "Transitions": [{"Days": 0, "StorageClass": "DEEP_ARCHIVE"}],
    }
    time.sleep(1.1)
    client.put_bucket_lifecycle_configuration(
        Bucket=bucket, LifecycleConfiguration={"Rules": [rule]}
    )

    until(lambda: "StorageClass" in client.head_object(Bucket=bucket, Key="k"), days=3)
    after = client.get_object(Bucket=bucket, Key="k")
    assert after["Body"].read() == body
    assert (after["LastModified"], after["ETag"]) == (before["LastModified"], before["ETag"])


@pytest.mark.lengthy
def test_objects_that_move_become_fragments_and_can_be_read_all_the_while(new_cluster):
    """Six nodes are enough for an erasure code."""
    cluster = new_cluster(6, s3_config=f'lifecycle_day = "{DAY}s"')
    client, bucket = cluster.nodes[0].s3(), "recoded"
    client.create_bucket(Bucket=bucket)
    bodies = {name: data(name, (9 << 20) + 77) for name in ("plain", "encrypted", "parts")}
    client.put_object(Bucket=bucket, Key="plain", Body=bodies["plain"])
    client.put_object(
        Bucket=bucket, Key="encrypted", Body=bodies["encrypted"], ServerSideEncryption="AES256"
    )
    where, parts, cut = {"Bucket": bucket, "Key": "parts"}, [], 5 << 20
    upload = client.create_multipart_upload(**where)["UploadId"]
    for number, part in enumerate((bodies["parts"][:cut], bodies["parts"][cut:]), 1):
        sent = client.upload_part(**where, UploadId=upload, PartNumber=number, Body=part)
        parts.append({"PartNumber": number, "ETag": sent["ETag"]})
    client.complete_multipart_upload(**where, UploadId=upload, MultipartUpload={"Parts": parts})
    rule = {
        "ID": "cold",
        "Filter": {"Prefix": ""},
        "Status": "Enabled",
        "Transitions": [{"Days": 0, "StorageClass": "GLACIER_IR"}],
    }
    client.put_bucket_lifecycle_configuration(
        Bucket=bucket, LifecycleConfiguration={"Rules": [rule]}
    )

    def codes(name):
        told = cluster.nodes[1].cli("object", "bytes", bucket, name, "-o", "json").stdout
        return {extent["code"] for extent in json.loads(told)["extents"]}

    def is_moved(name):
        got = client.get_object(Bucket=bucket, Key=name)
        assert got["Body"].read() == bodies[name]
        return got.get("StorageClass") == "GLACIER_IR"

    until(lambda: all([is_moved(name) for name in bodies]), days=20)
    cluster.nodes[5].kill()
    for name, body in bodies.items():
        assert codes(name) == {"4+2"}
        got = client.get_object(Bucket=bucket, Key=name, Range=f"bytes={cut - 9}-{cut + 9}")
        assert got["Body"].read() == body[cut - 9 : cut + 10]
