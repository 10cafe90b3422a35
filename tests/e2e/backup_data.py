"""Buckets with everything that an archive must hold, and all that clients can learn about them."""

import base64
import datetime
import hashlib
import json
from typing import Any

from answers import Answers, attempt
from cluster import Node
from content import KIB, MIB, data, digest
from iam_accounts import Account, Key, allow, deny, enable_acls, policy
from kv import Kv
from minio_server import s3_client
from replicas import ENABLED
from test_kv_features import update

BUCKETS = ("locked", "ownerless", "plain", "sloppy", "suspended")
# Other stores hide, merge or reject these keys.
KEYS = ("k" * 1024, "é" * 512, " " * 400 + "x", "a/__XLDIR__/b", "report", "report/page", "dir/", "a//b", "/../up")
# boto3 does not encode the key for GetObjectAttributes.
CUSTOMER_KEY = {
    "SSECustomerAlgorithm": "AES256",
    "SSECustomerKey": base64.b64encode(b"k" * 32).decode(),
    "SSECustomerKeyMD5": base64.b64encode(hashlib.md5(b"k" * 32).digest()).decode(),
}
UNTIL = datetime.datetime(2099, 1, 1, tzinfo=datetime.UTC)
OPTIONS: dict[str, dict[str, Any]] = {
    "described": {
        "CacheControl": "max-age=60",
        "ContentDisposition": 'attachment; filename="a b"',
        "ContentEncoding": "gzip",
        "ContentLanguage": "de",
        "ContentType": "text/x",
        "Expires": UNTIL,
        "Metadata": {"long": "m" * 2036},
        "Tagging": "city=Z%C3%BCrich&empty=",
        "WebsiteRedirectLocation": "/x",
    },
    "cold": {"StorageClass": "STANDARD_IA"},
    "crc64": {"ChecksumAlgorithm": "CRC64NVME"},
    "sha256": {"ChecksumAlgorithm": "SHA256"},
    "sse-s3": {"ServerSideEncryption": "AES256"},
    "sse-kms": {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "team", "BucketKeyEnabled": True},
    "sse-c": CUSTOMER_KEY,
}
SETTINGS = (
    *("bucket_acl", "bucket_cors", "bucket_encryption", "bucket_lifecycle_configuration", "bucket_ownership_controls"),
    *("bucket_policy", "bucket_tagging", "bucket_versioning", "bucket_website", "object_lock_configuration"),
    "public_access_block",
)
DETAILS = ("owner_id", "level", "n", "kv", "quota", "class", "grants", "access", "object_acls")
ATTRIBUTES = ["ETag", "Checksum", "ObjectParts", "StorageClass", "ObjectSize"]


def put_checked_parts(s3: Any, bucket: str, key: str, **customer: str) -> None:
    """Creates an object whose parts have checksums and different sizes."""
    at, parts = {"Bucket": bucket, "Key": key, **customer}, []
    at["UploadId"] = s3.create_multipart_upload(**at, ChecksumAlgorithm="SHA256")["UploadId"]
    for number, size in enumerate((5 * MIB + 1, 70 * KIB), 1):
        part = s3.upload_part(**at, PartNumber=number, Body=data(f"{key}{number}", size), ChecksumAlgorithm="SHA256")
        parts.append({"PartNumber": number, "ETag": part["ETag"], "ChecksumSHA256": part["ChecksumSHA256"]})
    s3.complete_multipart_upload(**at, MultipartUpload={"Parts": parts})


def restrict(node: Node, bucket: str, *statements: dict[str, Any]) -> None:
    """Gives a bucket its settings. The policy denies everyone the keys below `secret/`."""
    s3, at = node.s3(), {"Bucket": bucket}
    denial = {**deny("s3:GetObject", f"arn:aws:s3:::{bucket}/secret/*"), "Principal": "*"}
    s3.put_bucket_policy(**at, Policy=policy(denial, *statements))
    default = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
    s3.put_bucket_encryption(**at, ServerSideEncryptionConfiguration={"Rules": [default]})
    s3.put_bucket_cors(**at, CORSConfiguration={"CORSRules": [{"AllowedMethods": ["GET"], "AllowedOrigins": ["*"]}]})
    s3.put_bucket_tagging(**at, Tagging={"TagSet": [{"Key": "city", "Value": "Zürich"}]})
    s3.put_bucket_website(**at, WebsiteConfiguration={"IndexDocument": {"Suffix": "index.html"}})
    s3.put_public_access_block(**at, PublicAccessBlockConfiguration={"BlockPublicPolicy": True})
    node.cli("bucket", "set", bucket, "--max-objects", "1", "--class", "ONEZONE_IA")


class History:
    """The writes to `BUCKETS`, in two halves, and the keys of their callers."""

    def __init__(self, node: Node) -> None:
        self.node, self.s3, self.guest = node, node.s3(tls=True), Account(node)
        self.callers: dict[str, Key | None] = {"guest": self.guest.key, "anonymous": None}
        self.callers["user"] = self.guest.user("user", allow("s3:*"), deny("s3:GetObject", "arn:aws:s3:::*/report"))

    def begin(self) -> None:
        node, s3, owner = self.node, self.s3, self.node.cluster.key[0]
        node.cli("encryption", "create", "team")
        s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
        s3.create_bucket(Bucket="plain")
        node.cli("bucket", "create", "sloppy", "--level", "eventual", "--owner", owner)
        node.cli("bucket", "create", "ownerless")
        node.cli("key", "grant", owner, "ownerless", "--owner", "--read", "--write")
        node.cli("key", "grant", self.guest.key[0], "sloppy", "--read")
        for key, options in OPTIONS.items():
            for bucket in ("locked", "plain"):
                s3.put_object(Bucket=bucket, Key=key, Body=data(key, 40 * KIB), **options)
        put_checked_parts(s3, "plain", "parts")
        s3.put_object(Bucket="plain", Key="appended", Body=data(0, 100 * KIB), WriteOffsetBytes=0)
        s3.put_object(Bucket="plain", Key="empty")
        for mode in ("COMPLIANCE", "GOVERNANCE") * 2:
            s3.put_object(Bucket="locked", Key="four", Body=mode, ObjectLockMode=mode, ObjectLockRetainUntilDate=UNTIL)
        for bucket in BUCKETS[:-1]:
            for key in ("deleted", "report"):
                s3.put_object(Bucket=bucket, Key=key, Body=b"first")
                assert Kv(node).put(bucket, key, b"first").status == 204
            assert update(Kv(node), bucket, "counter", increment=2).status == 200
            assert update(Kv(node), bucket, "set", add=["milk", "eggs"]).status == 200

    def finish(self) -> None:
        s3, api = self.s3, Kv(self.node)
        s3.create_bucket(Bucket="suspended")
        for state in (None, "Enabled", "Suspended"):
            if state:
                s3.put_bucket_versioning(Bucket="suspended", VersioningConfiguration={"Status": state})
            for key in ("deleted", f"until-{state}"):
                s3.put_object(Bucket="suspended", Key=key, Body=str(state))
        s3.put_object(Bucket="suspended", Key="until-None", Body=b"replaces the null version")
        for bucket in BUCKETS:
            for key in KEYS if bucket in ("locked", "plain") else ["report"]:
                s3.put_object(Bucket=bucket, Key=key, Body=key.encode())
            s3.delete_object(Bucket=bucket, Key="deleted")
            api.delete(bucket, "deleted")
            # The sloppy bucket keeps this value as a sibling.
            assert api.put(bucket, "report", b"second", headers={"content-type": "text/x"}).status == 204
            assert api.put(bucket, KEYS[0], b"lease", headers={"x-quorate-ttl": "86400"}).status == 204
            assert update(api, bucket, "counter", increment=-5).status == 200
            assert update(api, bucket, "set", remove="milk").status == 200
        assert api.values("sloppy", "report") == {b"first", b"second"}
        put_checked_parts(s3, "locked", "sse-c-parts", **CUSTOMER_KEY)
        s3.put_object(Bucket="plain", Key="appended", Body=b"more", WriteOffsetBytes=100 * KIB)
        self._change_versions()
        self._share()

    def _change_versions(self) -> None:
        s3, at = self.s3, {"Bucket": "locked", "Key": "report"}
        oldest = [it for it in s3.list_object_versions(Bucket="locked")["Versions"] if it["Key"] == "report"][-1]
        s3.put_object_tagging(**at, VersionId=oldest["VersionId"], Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
        s3.put_object_legal_hold(**at, VersionId=oldest["VersionId"], LegalHold={"Status": "ON"})
        s3.put_object_retention(**at, Retention={"Mode": "GOVERNANCE", "RetainUntilDate": UNTIL})
        erased = s3.head_object(Bucket="locked", Key="cold")["VersionId"]
        s3.delete_object(Bucket="locked", Key="cold", VersionId=erased)
        default = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}}
        s3.put_object_lock_configuration(Bucket="locked", ObjectLockConfiguration=default)
        abort = {**ENABLED, "ID": "abort", "Filter": {}, "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 3}}
        s3.put_bucket_lifecycle_configuration(Bucket="locked", LifecycleConfiguration={"Rules": [abort]})

    def _share(self) -> None:
        s3, guest = self.s3, {"Principal": {"AWS": self.guest.number}}
        enable_acls(s3, "plain")
        s3.put_object_acl(Bucket="plain", Key="report", ACL="public-read")
        s3.put_object(Bucket="plain", Key="secret/plan", Body=b"secret", ACL="public-read")
        writing = {**allow("s3:PutObject", "arn:aws:s3:::plain/guest*"), **guest}
        s3.put_bucket_policy(Bucket="plain", Policy=policy(writing))
        self.guest.s3.put_object(Bucket="plain", Key="guest", Body=b"guest", ACL="bucket-owner-full-control")
        restrict(self.node, "plain", writing)

    def view(self, node: Node) -> Answers:
        """Returns the answers of a cluster about all buckets, to their owner and to the other callers."""
        key, found = self.node.cluster.key, {}
        for bucket in BUCKETS:
            answers = stored(node, key, bucket) | settings(node, key, bucket)
            for name, caller in self.callers.items():
                s3 = s3_client(node.endpoint, caller)
                answers[f"{name} lists"] = attempt(s3.list_objects_v2, Bucket=bucket).get("Error")
                for it in ("report", "guest", "secret/plan", "described"):
                    answers[f"{name} reads {it}"] = ask(s3.get_object, Bucket=bucket, Key=it).get("Error")
            found |= {f"{bucket}: {name}": it for name, it in answers.items()}
        return found


def ask(request: Any, **arguments: Any) -> Answers:
    response = attempt(request, **arguments)
    response.pop("ResponseMetadata", None)
    return {**response, "Body": digest(response["Body"].read())} if "Body" in response else response


def stored(node: Node, key: Key, bucket: str) -> Answers:
    """Returns the answers about every version and entry. They do not contain the name of the bucket."""
    s3, api = node.s3(key, tls=True), Kv(node, key)
    listing = s3.list_object_versions(Bucket=bucket)
    found = {kind: listing.get(kind, []) for kind in ("Versions", "DeleteMarkers")}
    found["Contents"] = s3.list_objects_v2(Bucket=bucket, FetchOwner=True).get("Contents", [])
    for version in found["Versions"]:
        at = {"Bucket": bucket, "Key": version["Key"], "VersionId": version["VersionId"]}
        unlocked = at | (CUSTOMER_KEY if version["Key"].startswith("sse-c") else {})
        answers = {
            "get": ask(s3.get_object, **unlocked, ChecksumMode="ENABLED"),
            "attributes": ask(s3.get_object_attributes, **unlocked, ObjectAttributes=ATTRIBUTES),
            "tags": ask(s3.get_object_tagging, **at),
            "acl": ask(s3.get_object_acl, **at),
        }
        if "-" in version["ETag"]:
            answers["part"] = ask(s3.get_object, **unlocked, PartNumber=2, ChecksumMode="ENABLED")
        if unlocked != at:
            answers["without its key"] = ask(s3.get_object, **at)
        found |= {f"{version['Key'][:40]} {version['VersionId']} {name}": it for name, it in answers.items()}
    for name in (it["key"] for it in api.scan(bucket).json()["entries"]):
        answer = api.get(bucket, name)
        headers = {it: answer.headers[it] for it in ("etag", "content-type", "x-quorate-siblings", "x-quorate-expires")}
        body = sorted(api.values(bucket, name)) if answer.status == 300 else answer.body
        if name in ("counter", "set"):
            body = answer.json()["value"]
        found[f"entry {name[:40]}"] = {"status": answer.status, "body": body, **headers}
    return found


def settings(node: Node, key: Key, bucket: str) -> Answers:
    s3, info = node.s3(key), json.loads(node.cli("bucket", "info", bucket, "-o", "json").stdout)
    found = {name: ask(getattr(s3, f"get_{name}"), Bucket=bucket) for name in SETTINGS}
    return found | {name: info[name] for name in DETAILS}
