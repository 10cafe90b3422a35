"""A server's answers to listings, reads and permission checks, in a form that two servers can share."""

import json
from collections.abc import Callable
from typing import Any

from botocore.exceptions import ClientError

from content import digest
from minio_server import IDENTITIES, s3_client

Answers = dict[str, Any]
HEADERS = (
    "CacheControl",
    "ContentDisposition",
    "ContentLanguage",
    "ContentLength",
    "ContentRange",
    "ContentType",
    "ETag",
    "LastModified",
    "Metadata",
    "ObjectLockLegalHoldStatus",
    "ObjectLockMode",
    "ObjectLockRetainUntilDate",
    "PartsCount",
    "ServerSideEncryption",
    "VersionId",
)
EMPTY_ETAG = '"d41d8cd98f00b204e9800998ecf8427e"'
LISTED = ("Key", "VersionId", "IsLatest", "LastModified", "ETag", "Size", "Prefix")
SETTINGS = {
    "get_bucket_versioning": "Status",
    "get_bucket_tagging": "TagSet",
    "get_bucket_lifecycle_configuration": "Rules",
    "get_object_lock_configuration": "ObjectLockConfiguration",
}


def attempt(request: Callable[..., Any], **arguments: Any) -> Any:
    """Returns the response, or the status of an error."""
    try:
        return request(**arguments)
    except ClientError as error:
        return {"Error": error.response["ResponseMetadata"]["HTTPStatusCode"]}


def read(request: Callable[..., Any], **arguments: Any) -> Answers:
    response = attempt(request, **arguments)
    answer = {name: response[name] for name in (*HEADERS, "Error") if name in response}
    # S3 names the `null` version in a bucket with versioning, whereas MinIO omits the header.
    answer["VersionId"] = answer.get("VersionId", "null")
    # MinIO fails to decrypt the ETag of some empty objects here, although its listings have the right one.
    if answer.get("ContentLength") == 0 and len(answer.get("ETag", "")) > 64:
        answer["ETag"] = EMPTY_ETAG
    return {**answer, "Body": digest(response["Body"].read())} if "Body" in response else answer


def listing(s3: Any, operation: str, page_size: int, **arguments: Any) -> Answers:
    found: Answers = {"Contents": [], "Versions": [], "DeleteMarkers": [], "CommonPrefixes": []}
    for page in s3.get_paginator(operation).paginate(**arguments, PaginationConfig={"PageSize": page_size}):
        for kind, entries in found.items():
            entries += [{name: it[name] for name in LISTED if name in it} for it in page.get(kind, [])]
    # Quorate lists whole seconds, as S3 does.
    for entry in found["Contents"] + found["Versions"] + found["DeleteMarkers"]:
        entry["LastModified"] = int(entry["LastModified"].timestamp())
    return found


def settings(s3: Any, bucket: str) -> Answers:
    found = {name: attempt(getattr(s3, name), Bucket=bucket).get(field) for name, field in SETTINGS.items()}
    rules = attempt(s3.get_bucket_encryption, Bucket=bucket).get("ServerSideEncryptionConfiguration", {})
    found["encryption"] = [it["ApplyServerSideEncryptionByDefault"] for it in rules.get("Rules", [])]
    return {**found, "policy": json.loads(attempt(s3.get_bucket_policy, Bucket=bucket).get("Policy", "null"))}


def version_answers(s3: Any, at: dict[str, str], listed: Answers) -> Answers:
    found = {"head": read(s3.head_object, **at)}
    if "ETag" in listed:
        tags = attempt(s3.get_object_tagging, **at)
        found["tags"] = {it["Key"]: it["Value"] for it in tags["TagSet"]} if "TagSet" in tags else tags
    if listed.get("Size", 0) > 10:
        found["range"] = read(s3.get_object, **at, Range=f"bytes={listed['Size'] // 2}-{listed['Size'] - 3}")
    if "-" in listed.get("ETag", ""):
        found["part"] = read(s3.get_object, **at, PartNumber=2)
    return {**found, "get": read(s3.get_object, **at)}


def bucket_answers(s3: Any, bucket: str, page_size: int, asks_minio: bool) -> Answers:
    found = {"settings": settings(s3, bucket)}
    for operation in ("list_objects", "list_objects_v2", "list_object_versions"):
        for arguments in ({}, {"Delimiter": "/"}, {"Prefix": "dir"}, {"Prefix": "dir/", "Delimiter": "/"}):
            found[f"{operation} {arguments}"] = listing(s3, operation, page_size, Bucket=bucket, **arguments)
    # Unlike S3, MinIO lists a common prefix under which all keys are deleted.
    if asks_minio or s3.list_buckets()["ResponseMetadata"]["HTTPHeaders"].get("server", "").startswith("MinIO"):
        keys = [it["Key"] for it in found["list_objects {}"]["Contents"]]
        for listed in (answer for name, answer in found.items() if name.startswith("list_objects")):
            prefixes = listed["CommonPrefixes"]
            prefixes[:] = [it for it in prefixes if any(key.startswith(it["Prefix"]) for key in keys)]
    history = found["list_object_versions {}"]
    for listed in history["Versions"] + history["DeleteMarkers"]:
        at = {"Bucket": bucket, "Key": listed["Key"]}
        if listed["IsLatest"]:
            found[f"{listed['Key']} current"] = read(s3.get_object, **at)
        for name, answer in version_answers(s3, {**at, "VersionId": listed["VersionId"]}, listed).items():
            found[f"{listed['Key']} {listed['VersionId']} {name}"] = answer
    return found


def contents(s3: Any, page_size: int = 1000, asks_minio: bool = False) -> Answers:
    """Returns the answers about all buckets. The reads make an import copy their keys.

    With `asks_minio`, the server passes on the listings of a running MinIO."""
    buckets = [it["Name"] for it in s3.list_buckets()["Buckets"]]
    found = {it: bucket_answers(s3, it, page_size, asks_minio) for it in buckets}
    return {f"{bucket} {name}": answer for bucket, answers in found.items() for name, answer in answers.items()}


def permissions(endpoint: str) -> Answers:
    """Returns the statuses that each identity gets. It leaves no object behind."""
    found = {}
    for name, key in [*IDENTITIES.items(), ("anonymous", None)]:
        s3 = s3_client(endpoint, key)
        # MinIO closes the connection of some refused requests without saying so.
        s3.meta.events.register("before-call.s3", lambda s3=s3, **_: s3.close())
        for bucket in ("plain", "versioned"):
            found[f"{name} lists {bucket}"] = attempt(s3.list_objects_v2, Bucket=bucket).get("Error")
            for it in ("open", "secret"):
                found[f"{name} reads {bucket}/{it}"] = read(s3.get_object, Bucket=bucket, Key=it).get("Error")
        found[f"{name} writes"] = attempt(s3.put_object, Bucket="plain", Key="probe").get("Error")
        found[f"{name} deletes"] = attempt(s3.delete_object, Bucket="plain", Key="probe").get("Error")
    return found


def assert_same(actual: Answers, expected: Answers) -> None:
    """Fails with the first differences, reduced to their unequal fields."""

    def unequal(one: Any, other: Any) -> Any:
        if isinstance(one, dict) and isinstance(other, dict):
            return {name: unequal(it, other.get(name)) for name, it in one.items() if it != other.get(name)}
        if isinstance(one, list) and isinstance(other, list):
            return [it for it in one if it not in other][:3] or [
                it.get("Key") if isinstance(it, dict) else it for it in one
            ]
        return one

    names = [name for name in {**expected, **actual} if actual.get(name) != expected.get(name)]
    pairs = [(name, actual.get(name), expected.get(name)) for name in names[:12]]
    lines = [f"{name}: {unequal(got, want)}, instead of {unequal(want, got)}" for name, got, want in pairs]
    assert not names, f"{len(names)} of {len(expected)} answers differ:\n" + "\n".join(lines)
