"""Every kind of event in the format `aws`, parsed by AWS Powertools for Python."""

import datetime
import json
import pathlib
import re
from collections.abc import Callable, Iterator
from typing import Any

import pytest
import urllib3

from iam_accounts import enable_acls
from cluster import Cluster, until
from identity_servers import INSTALLED
from programs import run
from receivers import DELIVERY_SECONDS, Webhook, subscribe, target

HERE = pathlib.Path(__file__).parent
KEY = "a b/c+ü"
SERVICE = "s3.amazonaws.com"
pytestmark = [pytest.mark.lengthy, pytest.mark.needs("powertools")]


@pytest.fixture
def hook() -> Iterator[Webhook]:
    started = Webhook().start()
    yield started
    started.stop()


def event_names() -> set[str]:
    """Returns the names in the source code, so that a new kind of event cannot go untested."""
    settings = HERE.parents[1] / "src/registry/settings"
    changes = re.findall(r'=> "s3:([\w:]+)"', (settings / "event_kind.rs").read_text())
    return {*changes, *re.findall(r'"s3:(ObjectAccessed:\w+)"', (settings / "notification.rs").read_text())}


def make_requests(s3: Any, bucket: str) -> None:
    where = {"Bucket": bucket, "Key": KEY}
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    s3.put_object_lock_configuration(Bucket=bucket, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"})
    enable_acls(s3, bucket)
    first = s3.put_object(**where, Body=b"")["VersionId"]
    s3.copy_object(**where, CopySource=where, MetadataDirective="REPLACE")
    form = s3.generate_presigned_post(bucket, KEY)
    assert urllib3.request("POST", form["url"], fields={**form["fields"], "file": ("k", b"1")}).status == 204
    upload = {**where, "UploadId": s3.create_multipart_upload(**where)["UploadId"]}
    etag = s3.upload_part(**upload, PartNumber=1, Body=b"part")["ETag"]
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})
    for version in ({}, {"VersionId": first}):
        s3.put_object_tagging(**where, **version, Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
        s3.delete_object_tagging(**where, **version)
        s3.put_object_acl(**where, **version, ACL="public-read")
    tomorrow = datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=1)
    s3.put_object_retention(**where, Retention={"Mode": "GOVERNANCE", "RetainUntilDate": tomorrow})
    s3.put_object_legal_hold(**where, LegalHold={"Status": "ON"})
    for read in (s3.head_object, s3.get_object_retention, s3.get_object_legal_hold):
        read(**where)
    s3.get_object_attributes(**where, ObjectAttributes=["ETag"])
    assert urllib3.request("GET", s3.generate_presigned_url("get_object", where).split("?")[0]).status == 200
    s3.delete_object(**where, VersionId=first)
    s3.delete_object(**where)


def test_powertools_parses_every_kind_of_event(
    new_cluster: Callable[..., Cluster], hook: Webhook, tmp_path: pathlib.Path
) -> None:
    node, names = new_cluster(1, s3_config='lifecycle_day = "1s"').nodes[0], event_names()
    s3, events = node.s3(), [f"s3:{name}" for name in names]
    used, expiring, moving = (subscribe(node, hook.url, "--format", "aws", events=events) for _ in range(3))
    s3.put_bucket_versioning(Bucket=expiring, VersioningConfiguration={"Status": "Enabled"})
    for bucket, actions in {
        expiring: {"Expiration": {"Days": 1}, "NoncurrentVersionExpiration": {"NoncurrentDays": 1}},
        moving: {"Transitions": [{"Days": 1, "StorageClass": "GLACIER_IR"}]},
    }.items():
        s3.put_object(Bucket=bucket, Key=KEY, Body=bytes(200_000))
        rules = [{"Status": "Enabled", "Filter": {}, **actions}]
        s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": rules})
    make_requests(s3, used)
    target(node, "test", used)

    def missing() -> set[str]:
        return names - {record["eventName"] for message in list(hook.messages) for record in message["Records"]}

    until(lambda: not missing(), DELIVERY_SECONDS, lambda: str(missing()))
    (tmp_path / "events").write_text(json.dumps(hook.messages))
    output = run([INSTALLED / "powertools/bin/python", HERE / "clients/powertools.py", tmp_path / "events"])

    parsed = [json.loads(line) for line in output.splitlines()]
    assert {name for name, *_ in parsed} == names and len(names) >= 19
    for name, key, *source in parsed:
        caller = "Anonymous" if name == "ObjectAccessed:Get" else node.cluster.key[0]
        assert source == ([SERVICE, SERVICE] if name.startswith("Lifecycle") else [caller, "127.0.0.1/32"]), name
        assert key == KEY
