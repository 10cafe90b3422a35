"""Replication, import and `quorate target test` against mocks of cloud storage services."""

import datetime
import gzip
import time
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest

from cluster import Cluster, until
from content import MIB, data
from programs import stored
from receivers import target
from replicas import (
    add_target,
    await_state,
    catch_up,
    is_settled,
    new_bucket,
    put_parts,
    replicate,
    rule,
    state,
    status_of,
    verify,
)
from service_mocks import B2, R2, Amazon, Google, Service, error

Pair = Callable[..., SimpleNamespace]
TAGS = {"TagSet": [{"Key": "k", "Value": "a b"}]}


@pytest.fixture
def pair(request: pytest.FixtureRequest, cluster: Cluster, s3: Any) -> Pair:
    """Returns a function that creates a bucket, and a target whose bucket is behind a mock."""

    def create(kind: type[Service], **options: Any) -> SimpleNamespace:
        node, bucket, remote = cluster.nodes[0], new_bucket(s3, **options), new_bucket(s3, **options)
        service = kind(node.s3_port, cluster.key)
        request.addfinalizer(service.close)
        arn = add_target(node, service.url, remote, cluster.key)
        request.addfinalizer(lambda: node.cli("target", "remove", remote, "--force", check=False))
        return SimpleNamespace(node=node, bucket=bucket, remote=remote, service=service, arn=arn)

    return create


def settle(it: SimpleNamespace) -> Any:
    """Waits until nothing is pending, and fails at the first delivery that has to be retried."""
    found = await_state(it.node, it.bucket, lambda now: is_settled(now) or "(key '" in (now["last_error"] or ""))
    assert is_settled(found) and found["caught_up"] == (found["last_error"] is None), found
    return found


def start_import(it: SimpleNamespace, bucket: str, *flags: str) -> None:
    it.node.cli("bucket", "import", bucket, "--from", it.remote, *flags)


@pytest.mark.lengthy
def test_every_kind_of_request_is_signed_as_botocore_signs_it(pair: Pair, s3: Any) -> None:
    it = pair(Amazon, ObjectLockEnabledForBucket=True)
    at = {"Bucket": it.bucket, "Key": "/a b+é//%41?&=~*/../x"}
    assert target(it.node, "test", it.remote)["ok"]
    replicate(s3, it.bucket, rule(it.arn))
    headers = {"ContentType": "text/x;  a=b", "CacheControl": "no-cache", "Metadata": {"m": "a  b"}, "Tagging": "a=1"}
    first = s3.put_object(**at, Body=b"first", **headers)["VersionId"]
    s3.put_object(Bucket=it.bucket, Key="gone", Body=b"")
    settle(it)
    s3.put_object(**at, Body=b"second")
    s3.delete_object(Bucket=it.bucket, Key="gone")
    settle(it)
    tomorrow = datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=1)
    s3.put_object_tagging(**at, Tagging=TAGS)
    s3.delete_object_tagging(**at, VersionId=first)
    s3.put_object_retention(**at, Retention={"Mode": "GOVERNANCE", "RetainUntilDate": tomorrow})
    s3.put_object_legal_hold(**at, LegalHold={"Status": "ON"})
    settle(it)
    it.service.rejection, before = error(503, "SlowDown"), it.service.puts()
    large = put_parts(s3, it.bucket, "large", [5 * MIB, 1])
    until(lambda: it.service.puts() > before + 1, 30, lambda: "no part was sent")
    it.service.rejection = None
    assert catch_up(it.node, it.bucket)["last_error"] is None
    assert verify(it.node, it.bucket) == (0, {})
    start_import(it, imported := new_bucket(s3))
    assert stored(s3, imported) == {at["Key"]: b"second", "large": large}
    it.node.cli("bucket", "import", "wait", imported, "--timeout", "60")

    requests = it.service.requests
    assert [sent.target for sent in requests if not it.service.is_signed_like_botocore(sent)] == []
    expected = {
        "GET": {"", "list-type", "versions", "versioning", "object-lock", "tagging", "uploadId"},
        "HEAD": {"", "versionId", "partNumber"},
        "PUT": {"", "partNumber", "tagging", "retention", "legal-hold"},
        "POST": {"uploads", "uploadId", "quorate-replication"},
        "DELETE": {"", "uploadId", "tagging"},
    }
    seen = {method: {next(iter(sent.query), "") for sent in requests if sent.method == method} for method in expected}
    assert seen == expected


def test_a_target_that_rejects_uploads_fails_its_test_unless_it_is_an_origin(pair: Pair, s3: Any) -> None:
    it = pair(Amazon, versioned=True)
    assert target(it.node, "test", it.remote)["ok"]
    it.service.rejection = error(403, "AccessDenied")
    failed = it.node.cli("target", "test", it.remote, check=False)
    assert failed.returncode == 1 and "UploadPart" in failed.stdout and "--read-only" in failed.stdout
    remains = s3.list_object_versions(Bucket=it.remote) | s3.list_multipart_uploads(Bucket=it.remote)
    assert not remains.keys() & {"Versions", "DeleteMarkers", "Uploads"}

    it.service.requests.clear()
    start_import(it, it.bucket, "--manual-finish")
    assert target(it.node, "test", it.remote)["ok"]
    it.node.cli("bucket", "import", "cancel", it.bucket)
    target(it.node, "set", it.remote, "--read-only")
    assert target(it.node, "test", it.remote)["ok"]
    replicate(s3, it.bucket, rule(it.arn))
    assert "read-only" in state(it.node, it.bucket)["last_error"]
    assert {sent.method for sent in it.service.requests} == {"GET", "HEAD"}


@pytest.mark.parametrize(("kind", "puts"), [(R2, 1), pytest.param(B2, 2, marks=pytest.mark.lengthy)])
def test_data_is_stored_and_missing_tags_are_reported(pair: Pair, s3: Any, kind: type[Service], puts: int) -> None:
    it = pair(kind)
    replicate(s3, it.bucket, rule(it.arn))
    s3.put_object(Bucket=it.bucket, Key="k", Body=b"data", Tagging="a=1")

    assert "does not support tags" in settle(it)["last_error"]
    assert (stored(s3, it.remote), it.service.puts(), status_of(s3, it.bucket, "k")) == ({"k": b"data"}, puts, "FAILED")
    assert verify(it.node, it.bucket) == (1, {"k": "different"})
    assert "incomplete" in it.node.cli("replication", "status", it.bucket).stdout
    assert "does not support tags" in target(it.node, "info", it.remote)["last_error"]
    assert target(it.node, "info", it.remote)["incomplete_buckets"] == [it.bucket]

    s3.delete_object_tagging(Bucket=it.bucket, Key="k")
    settle(it)
    assert verify(it.node, it.bucket) == (0, {})
    assert (status_of(s3, it.bucket, "k"), settle(it)["last_error"]) == ("COMPLETED", None)


@pytest.mark.lengthy
def test_uneven_parts_reach_r2(pair: Pair, s3: Any) -> None:
    it = pair(R2)
    replicate(s3, it.bucket, rule(it.arn))
    sizes = {"uneven": [6 * MIB, 11 * MIB, 1], "growing": [5 * MIB, 6 * MIB], "even": [5 * MIB, 1]}
    objects = {key: put_parts(s3, it.bucket, key, parts) for key, parts in sizes.items()}

    assert settle(it)["last_error"] is None
    assert stored(s3, it.remote) == objects
    assert len({s3.head_object(Bucket=bucket, Key="even")["ETag"] for bucket in (it.bucket, it.remote)}) == 1
    assert "Uploads" not in s3.list_multipart_uploads(Bucket=it.remote)
    assert verify(it.node, it.bucket) == (0, {})


@pytest.mark.lengthy
def test_rejected_uploads_end_or_back_off(pair: Pair, s3: Any) -> None:
    it = pair(Service)
    replicate(s3, it.bucket, rule(it.arn))
    it.service.rejection = error(400, "EntityTooLarge")
    s3.put_object(Bucket=it.bucket, Key="k", Body=b"data")
    assert "EntityTooLarge" in settle(it)["last_error"]

    # MinIO responds like this to encrypted uploads until it has a KMS. Each attempt is repeated without its condition.
    it.service.rejection = error(501, "NotImplemented")
    it.service.requests.clear()
    assert verify(it.node, it.bucket, "--repair") == (1, {"k": "missing"})
    time.sleep(13)
    assert 2 < it.service.puts() <= 10 and status_of(s3, it.bucket, "k") == "PENDING"
    it.service.rejection = None
    assert await_state(it.node, it.bucket, is_settled)["condition"] == "incomplete"
    assert stored(s3, it.remote) == {"k": b"data"}
    assert verify(it.node, it.bucket) == (0, {})
    catch_up(it.node, it.bucket)


@pytest.mark.lengthy
def test_gzip_objects_of_google_keep_their_stored_bytes(pair: Pair, s3: Any) -> None:
    it = pair(Google)
    objects = {"small": gzip.compress(b"text" * 1000), "large": gzip.compress(data(1, 5 * MIB), 0)}
    for key, body in objects.items():
        s3.put_object(Bucket=it.remote, Key=key, Body=body, ContentEncoding="gzip")
    start_import(it, it.bucket, "--bandwidth", "1")

    assert s3.get_object(Bucket=it.bucket, Key="large", Range="bytes=5-9")["Body"].read() == objects["large"][5:10]
    start_import(it, it.bucket)
    it.node.cli("bucket", "import", "wait", it.bucket, "--timeout", "60")
    assert stored(s3, it.bucket) == objects
    assert s3.head_object(Bucket=it.bucket, Key="small")["ContentEncoding"] == "gzip"

    replicate(s3, it.bucket, rule(it.arn))
    s3.put_object(Bucket=it.bucket, Key="large", Body=objects["small"], ContentEncoding="gzip")
    assert settle(it)["last_error"] is None
    assert stored(s3, it.remote)["large"] == objects["small"]
