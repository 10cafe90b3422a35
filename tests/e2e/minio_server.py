"""A real MinIO server, and a seeded workload that fills it."""

import base64
import contextlib
import datetime
import hashlib
import json
import pathlib
import random
import signal
import ssl
import subprocess
import urllib.request
from collections.abc import Callable
from typing import Any, Self

import boto3
from botocore import UNSIGNED
from botocore.config import Config
from botocore.exceptions import ClientError

from cluster import clean_environment, free_port, until
from content import KIB, MIB
from minio_clients import SDKS, Shell

RELEASES = {"2023": "minio-2023", "2024": "minio-2024", "2025": "minio-server"}
ROOT = ("minio-root", "minio-root-password")
# These variables also describe MinIO to Quorate.
VARIABLES = {
    "MINIO_ROOT_USER": ROOT[0],
    "MINIO_ROOT_PASSWORD": ROOT[1],
    "MINIO_KMS_SECRET_KEY": "main:" + base64.b64encode(hashlib.sha256(b"a test key").digest()).decode(),
    "MINIO_COMPRESSION_ENABLE": "on",
    "MINIO_COMPRESSION_ALLOW_ENCRYPTION": "on",
}
BUCKETS = ("encrypted", "locked", "plain", "suspended", "versioned")
KEYS = ("a", "b.txt", "c.txt", "dir/x", "dir/sub/y.txt", "dir-1", "folder/", "public/p", "sp ace+&%é<>", "z" * 200)
IDENTITIES = {name: (name, f"{name}-secret-key") for name in ("reader", "writer", "member", "off", "service", "narrow")}
UNTIL = datetime.datetime(2040, 1, 1, tzinfo=datetime.UTC)
UNVERIFIED = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
UNVERIFIED.check_hostname, UNVERIFIED.verify_mode = False, ssl.CERT_NONE


def s3_client(endpoint: str, key: tuple[str, str] | None, region: str = "us-east-1") -> Any:
    """Returns a client without retries, which is anonymous without a key, and accepts any certificate."""
    config = Config(
        signature_version="s3v4" if key else UNSIGNED,
        retries={"total_max_attempts": 1},
        request_checksum_calculation="when_required",
        proxies={},
    )
    access, secret = key or ("none", "none")
    options = {"aws_access_key_id": access, "aws_secret_access_key": secret, "region_name": region, "verify": False}
    client = boto3.client("s3", endpoint_url=endpoint, config=config, **options)
    client.meta.events.register("before-sign.s3", add_content_md5)
    return client


def add_content_md5(request: Any, **_: object) -> None:
    """Adds the digest that older releases require for settings and locks."""
    if request.method in ("PUT", "POST") and "Content-MD5" not in request.headers:
        body = request.body or b""
        request.headers["Content-MD5"] = base64.b64encode(
            hashlib.md5(body if isinstance(body, bytes) else body.getvalue(), usedforsecurity=False).digest()
        ).decode()


class Minio:
    """A server on loopback. As a context manager, it runs from entry to exit, and can be entered again."""

    def __init__(self, release: str, arguments: list[str], home: pathlib.Path, root: tuple[str, str] = ROOT) -> None:
        self.release, self.arguments, self.home, self.port = release, arguments, home, free_port()
        self.endpoint = f"http://127.0.0.1:{self.port}"
        self.variables = dict(VARIABLES)
        self.s3 = s3_client(self.endpoint, root)
        home.mkdir(exist_ok=True)
        self.mc = Shell(self.port, root, home)

    def __enter__(self) -> Self:
        # With `CI`, MinIO accepts directories of the root file system as drives.
        quiet = {"MINIO_UPDATE": "off", "MINIO_BROWSER": "off", "MINIO_CALLHOME_ENABLE": "off", "CI": "true"}
        binary = SDKS / RELEASES[self.release] / "bin" / "minio"
        with open(self.home / "log", "ab") as log:
            self.process = subprocess.Popen(
                [binary, "server", "--quiet", "--address", f"127.0.0.1:{self.port}", *self.arguments],
                env=clean_environment(HOME=str(self.home), **self.variables, **quiet),
                stdout=log,
                stderr=log,
            )
        try:
            until(self.is_ready, 60, (self.home / "log").read_text)
        except BaseException:
            self.process.kill()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.process.send_signal(signal.SIGTERM)
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.process.wait(10)
        self.process.kill()
        self.process.wait()

    def is_ready(self) -> bool:
        url = f"{self.endpoint}/minio/health/cluster"
        with contextlib.suppress(OSError), urllib.request.urlopen(url, timeout=5, context=UNVERIFIED):
            return True
        return False

    def fill(self, seed: int, operations: int = 120) -> None:
        """Creates identities, buckets with settings, and objects."""
        workload = Workload(self.s3, seed)
        workload.create_buckets()
        self.mc("mc quota set store/plain --size 5GiB")
        self.create_identities()
        workload.run(operations)

    def create_identities(self) -> None:
        writer = [
            statement("Allow", ["s3:GetObject", "s3:PutObject", "s3:DeleteObject"], "plain/*"),
            statement("Allow", ["s3:ListBucket"], "plain"),
            statement("Deny", ["s3:GetObject"], "plain/secret*"),
        ]
        narrow = [statement("Allow", ["s3:GetObject"], "plain/*")]
        for name, statements in (("writer", writer), ("narrow", narrow)):
            (self.home / f"{name}.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": statements}))
        self.mc("""
            for user in reader writer member off; do mc admin user add store $user $user-secret-key; done
            mc admin policy create store plain-writer writer.json
            mc admin policy attach store readonly --user reader
            mc admin policy attach store plain-writer --user writer
            mc admin policy attach store readwrite --user off
            mc admin user disable store off
            mc admin group add store team member
            mc admin policy attach store readwrite --group team
            mc admin user svcacct add store writer --access-key service --secret-key service-secret-key
            mc admin user svcacct add store member --access-key narrow --secret-key narrow-secret-key \\
                --policy narrow.json
        """)


def statement(effect: str, actions: list[str], resource: str) -> dict[str, Any]:
    return {"Effect": effect, "Action": actions, "Resource": [f"arn:aws:s3:::{resource}"]}


class Workload:
    """Random operations on the buckets in `BUCKETS`, for any S3 server."""

    def __init__(self, s3: Any, seed: int) -> None:
        self.s3, self.random = s3, random.Random(seed)

    def create_buckets(self) -> None:
        s3 = self.s3
        for bucket in BUCKETS:
            s3.create_bucket(Bucket=bucket, **({"ObjectLockEnabledForBucket": True} if bucket == "locked" else {}))
        for bucket in ("suspended", "versioned"):
            s3.put_object(Bucket=bucket, Key="dir/x", Body=b"older than versioning")
            s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
        for key in KEYS[:4]:
            self.put("suspended", key)
        s3.put_bucket_versioning(Bucket="suspended", VersioningConfiguration={"Status": "Suspended"})
        encryption = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]}
        s3.put_bucket_encryption(Bucket="encrypted", ServerSideEncryptionConfiguration=encryption)
        s3.put_bucket_tagging(Bucket="plain", Tagging={"TagSet": [{"Key": "team", "Value": "a b"}]})
        rule = {"ID": "tmp", "Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Days": 7}}
        s3.put_bucket_lifecycle_configuration(Bucket="versioned", LifecycleConfiguration={"Rules": [rule]})
        # MinIO applies the Deny only to anonymous requests.
        public = [statement("Allow", ["s3:GetObject"], "plain/open*"), statement("Deny", ["s3:PutObject"], "plain/pr*")]
        policy = {"Version": "2012-10-17", "Statement": [{**it, "Principal": {"AWS": ["*"]}} for it in public]}
        s3.put_bucket_policy(Bucket="plain", Policy=json.dumps(policy))

    def run(self, count: int) -> None:
        for bucket in BUCKETS:
            for key in ("open", "secret"):
                self.s3.put_object(Bucket=bucket, Key=key, Body=key.encode())
        for bucket, key in (("versioned", "a"), ("encrypted", "a"), ("plain", "b.txt"), ("encrypted", "b.txt")):
            self.put_parts(bucket, f"parts/{key}")
        operations: list[Callable[[str, str], None]] = [self.put, self.delete, self.remove, self.tag, self.lock]
        for _ in range(count):
            (operation,) = self.random.choices(operations, [10, 2, 1, 2, 3])
            operation("locked" if operation == self.lock else self.random.choice(BUCKETS), self.random.choice(KEYS))
        retention = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 1}}}
        self.s3.put_object_lock_configuration(Bucket="locked", ObjectLockConfiguration=retention)

    def body(self, key: str, size: int) -> bytes:
        """MinIO compresses keys that end in `.txt`, so those get text."""
        return self.random.randbytes(size // 2).hex().encode() if key.endswith(".txt") else self.random.randbytes(size)

    def headers(self) -> dict[str, Any]:
        optional = {
            "Metadata": {"colour": "blue green", "number": str(self.random.randrange(100))},
            "Tagging": "state=new&with%20space=a%2Bb",
            "ContentType": "application/x-test",
            "CacheControl": "max-age=60",
            "ContentDisposition": 'attachment; filename="a b"',
            "ContentLanguage": "de",
            "ServerSideEncryption": "AES256",
        }
        return {name: value for name, value in optional.items() if self.random.random() < 0.3}

    def put(self, bucket: str, key: str) -> None:
        limit = self.random.choice([0, 100, 10 * KIB, 100 * KIB, 600 * KIB, 3 * MIB])
        body = b"" if key.endswith("/") else self.body(key, self.random.randint(0, limit))
        self.s3.put_object(Bucket=bucket, Key=key, Body=body, **self.headers())

    def put_parts(self, bucket: str, key: str) -> None:
        at = {"Bucket": bucket, "Key": key}
        at["UploadId"] = self.s3.create_multipart_upload(**at, **self.headers())["UploadId"]
        parts = []
        for number, size in ((1, 5 * MIB + 2), (2, 70 * KIB)):
            etag = self.s3.upload_part(**at, PartNumber=number, Body=self.body(key, size))["ETag"]
            parts.append({"PartNumber": number, "ETag": etag})
        self.s3.complete_multipart_upload(**at, MultipartUpload={"Parts": parts})

    def delete(self, bucket: str, key: str) -> None:
        self.s3.delete_object(Bucket=bucket, Key=key)

    def some_version(self, bucket: str, key: str, *kinds: str) -> list[dict[str, str]]:
        """Returns the address of at most one version of a key."""
        listing = self.s3.list_object_versions(Bucket=bucket, Prefix=key)
        ids = [it["VersionId"] for kind in kinds for it in listing.get(kind, []) if it["Key"] == key]
        return [{"Bucket": bucket, "Key": key, "VersionId": it} for it in self.random.sample(ids, min(len(ids), 1))]

    def remove(self, bucket: str, key: str) -> None:
        for at in self.some_version(bucket, key, "Versions", "DeleteMarkers"):
            try:
                self.s3.delete_object(**at)
            except ClientError:
                assert bucket == "locked"

    def tag(self, bucket: str, key: str) -> None:
        for at in self.some_version(bucket, key, "Versions"):
            self.s3.put_object_tagging(**at, Tagging={"TagSet": [{"Key": "state", "Value": "tagged later"}]})

    def lock(self, bucket: str, key: str) -> None:
        if self.random.random() < 0.5:
            mode = self.random.choice(["GOVERNANCE", "COMPLIANCE"])
            self.s3.put_object(Bucket=bucket, Key=key, ObjectLockMode=mode, ObjectLockRetainUntilDate=UNTIL)
        for at in self.some_version(bucket, key, "Versions"):
            self.s3.put_object_legal_hold(**at, LegalHold={"Status": self.random.choice(["ON", "OFF"])})
