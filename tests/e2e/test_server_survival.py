"""Servers that lose as many disks as their code has parity fragments, compared with MinIO on the same disks."""

import contextlib
import dataclasses
import fcntl
import functools
import json
import os
import pathlib
import secrets
import struct
import time
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError
from containers import NETWORK, own_network

from cluster import PATIENCE_SECONDS, REGION, free_port, until
from content import GIB, KIB, MIB, data, digest
from minio_clients import SDKS
from servers import KV_PORT, Server, founded
from storage_servers import running
from test_hung_disk import mounted
from test_hung_disk import run as shell
from test_server_faults import EXT4_IOC_SHUTDOWN
from test_server_process import needs_root

pytestmark = [pytest.mark.lengthy, pytest.mark.needs("minio"), needs_root]

# The number of objects of each size. A small object uses only some of the disks, so few of them could survive by luck.
COUNTS = {10 * MIB: 1, 1536 * KIB: 3, 100 * KIB: 30, 8 * KIB: 30, KIB: 30, 0: 5}
# The ioctl's flag that flushes neither the journal nor data.
NO_FLUSH = struct.pack("I", 2)
# The time for which unavailable requests are repeated, because a server must first notice a failure.
RETRY_SECONDS = 10
UNAVAILABLE = (BotoCoreError, ClientError, OSError)
# Keys with this prefix are written with failed disks. A rejected write may still take effect, so listings ignore it.
DEGRADED = "degraded/"

Key = tuple[str, str]
Requests = dict[str, Callable[[], None]]


class Disks(contextlib.ExitStack):
    """An ext4 file system for each disk of some servers. Those with the numbers in `failing` can fail."""

    def __init__(self, directory: pathlib.Path, servers: int, count: int, failing: tuple[int, ...]) -> None:
        super().__init__()
        self.servers = [directory / f"s{number}" for number in range(1, servers + 1)]
        self.paths = [server / f"d{number}" for server in self.servers for number in range(1, count + 1)]
        self.failing = [self.paths[number - 1] for number in failing]

    def mount(self) -> None:
        for path in self.paths:
            self.callback(path.with_suffix(".img").unlink, missing_ok=True)
            self.enter_context(mounted(path.with_suffix(".img"), path, 2 * GIB))

    def fail(self) -> None:
        """Shuts the file systems down, so that even open files return EIO."""
        for path in self.failing:
            descriptor = os.open(path, os.O_RDONLY)
            fcntl.ioctl(descriptor, EXT4_IOC_SHUTDOWN, NO_FLUSH)
            os.close(descriptor)

    def remove(self) -> None:
        """Leaves empty, read-only mount points, which no server can mistake for new disks and fill."""
        for path in self.failing:
            shell("umount", "--lazy", path)
            shell("mount", "-t", "tmpfs", "-o", "ro", "quorate-e2e", path)

    def replace(self) -> None:
        for path in self.failing:
            image = path.with_suffix(".img")
            image.unlink()
            shell("mkfs.ext4", "-q", image, "2G")
            shell("umount", "--lazy", path)
            shell("mount", "-o", "loop", image, path)


def client(url: str, key: Key) -> Any:
    config = Config(retries={"total_max_attempts": 1}, read_timeout=15, max_pool_connections=16, proxies={})
    return boto3.Session(*key, region_name=REGION).client("s3", endpoint_url=url, config=config)


def unserved(requests: Requests) -> dict[str, str]:
    """Returns the error of each request that stays unavailable or returns a wrong result even once."""
    errors = dict.fromkeys(requests, "not sent, because other requests took too long")
    start = time.monotonic()

    def needs_retry(name: str) -> bool:
        if time.monotonic() > start + 3 * RETRY_SECONDS:
            return False
        try:
            requests[name]()
        except (AssertionError, *UNAVAILABLE) as error:
            errors[name] = repr(error)[:300]
            return is_transient(error)
        del errors[name]
        return False

    pending = list(requests)
    with ThreadPoolExecutor(16) as pool:
        while pending:
            is_last = time.monotonic() > start + RETRY_SECONDS
            retries = list(pool.map(needs_retry, pending))
            pending = [name for name, retry in zip(pending, retries, strict=True) if retry and not is_last]
            time.sleep(1 if pending else 0)
    return errors


def is_transient(error: BaseException) -> bool:
    """Returns whether a client would retry. It would believe a response such as NoSuchKey."""
    if isinstance(error, ClientError):
        return bool(error.response["ResponseMetadata"]["HTTPStatusCode"] >= 500)
    return not isinstance(error, AssertionError) and getattr(error, "code", 500) >= 500


@dataclasses.dataclass
class Outcome:
    """The errors of one phase, by the name of the request."""

    reads: dict[str, str]
    writes: dict[str, str]


class Ledger:
    """The acknowledged writes to one store, each with a request that checks it."""

    def __init__(self, s3: Any) -> None:
        self.s3 = s3
        self.keys: dict[str, set[str]] = {}
        self.versions: set[str] = set()
        self.checks: Requests = {"list buckets": self.check_buckets, "list versions": self.check_versions}

    def create_bucket(self, bucket: str) -> None:
        self.s3.create_bucket(Bucket=bucket)
        self.keys[bucket] = set()
        self.checks[f"list {bucket}"] = functools.partial(self.check_listing, bucket)

    def put(self, bucket: str, key: str, size: int) -> None:
        body = data(f"{bucket}/{key}/{size}", size)
        version = self.s3.put_object(Bucket=bucket, Key=key, Body=body).get("VersionId")
        self.record(bucket, key, body)
        if bucket == "versioned":
            self.versions.add(version)
            check = functools.partial(self.check_object, digest(body), Bucket=bucket, Key=key, VersionId=version)
            self.checks[f"get {bucket}/{key}, version of {size} bytes"] = check

    def put_parts(self, bucket: str, key: str) -> None:
        upload = {"Bucket": bucket, "Key": key}
        upload["UploadId"] = self.s3.create_multipart_upload(**upload)["UploadId"]
        bodies = [data(key, 5 * MIB), data(f"{key}/last", 100 * KIB)]
        parts = [
            {"PartNumber": number, "ETag": self.s3.upload_part(**upload, PartNumber=number, Body=body)["ETag"]}
            for number, body in enumerate(bodies, 1)
        ]
        self.s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
        self.record(bucket, key, b"".join(bodies))

    def delete(self, bucket: str, key: str) -> None:
        response = self.s3.delete_object(Bucket=bucket, Key=key)
        if bucket == "versioned":
            self.versions.add(response["VersionId"])
        self.keys[bucket].remove(key)
        self.checks[f"get {bucket}/{key}"] = functools.partial(self.check_object, None, Bucket=bucket, Key=key)

    def record(self, bucket: str, key: str, body: bytes) -> None:
        self.keys[bucket].add(key)
        self.checks[f"get {bucket}/{key}"] = functools.partial(self.check_object, digest(body), Bucket=bucket, Key=key)

    def check_object(self, expected: str | None, **address: str) -> None:
        found = None
        with contextlib.suppress(self.s3.exceptions.NoSuchKey):
            found = digest(self.s3.get_object(**address)["Body"].read())
        assert found == expected

    def check_listing(self, bucket: str) -> None:
        listed = {it["Key"] for it in self.s3.list_objects_v2(Bucket=bucket).get("Contents", [])}
        assert not self.keys[bucket] - listed
        assert not {key for key in listed - self.keys[bucket] if not key.startswith(DEGRADED)}

    def check_versions(self) -> None:
        page = self.s3.list_object_versions(Bucket="versioned")
        assert {it["VersionId"] for it in page.get("Versions", []) + page.get("DeleteMarkers", [])} == self.versions

    def check_buckets(self) -> None:
        assert not self.keys.keys() - {it["Name"] for it in self.s3.list_buckets()["Buckets"]}

    def fill(self) -> None:
        # The bucket "small" never gets an erasure-coded object, so its protection cannot depend on one.
        for bucket in ("large", "small", "versioned"):
            self.create_bucket(bucket)
        self.s3.put_bucket_versioning(Bucket="versioned", VersioningConfiguration={"Status": "Enabled"})
        self.put_parts("large", "multipart")
        for size, count in COUNTS.items():
            self.put("versioned", "history", size)
            for number in range(count):
                self.put("large" if size > MIB else "small", f"{size}-{number}", size)
        for bucket in ("small", "versioned"):
            self.put(bucket, "deleted", KIB)
            self.delete(bucket, "deleted")

    def write_last(self) -> None:
        """Writes all sizes at once into a new bucket, so that each is acknowledged just before the failure."""
        self.create_bucket("newest")
        with ThreadPoolExecutor(len(COUNTS)) as pool:
            list(pool.map(lambda size: self.put("newest", str(size), size), COUNTS))

    def probe(self, phase: str) -> Outcome:
        """Checks the ledger, writes, and checks it again, because a failed disk serves from memory until a write."""
        reads = unserved(self.checks)
        prefix = f"{DEGRADED}{phase}/"
        requests: Requests = {f"put {it}": functools.partial(self.put, "large", f"{prefix}{it}", it) for it in COUNTS}
        requests["put parts"] = functools.partial(self.put_parts, "large", f"{prefix}multipart")
        # A rejected attempt may have taken its name.
        requests["create bucket"] = lambda: self.create_bucket(f"{phase}-{secrets.token_hex(4)}")
        writes = unserved(requests)
        reads |= unserved({name: it for name, it in self.checks.items() if name not in reads})
        print(f"{phase}: {len(reads)} of {len(self.checks)} reads and {len(writes)} of {len(requests)} writes failed")
        for name, error in [*list(reads.items())[:8], *list(writes.items())[:3]]:
            print(f"  {name}: {error}")
        return Outcome(reads, writes)


def write_entries(server: Server, key: Key) -> Requests:
    """Writes key-value entries in both modes, and returns their checks."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    names = [f"entry-{number:02}" for number in range(20)]

    def send(method: str, path: str, value: bytes | None = None) -> bytes:
        url, headers = f"http://{server.host}:{KV_PORT}/kv/v1/{path}", {"Authorization": f"Bearer {':'.join(key)}"}
        with opener.open(urllib.request.Request(url, value, headers, method=method), timeout=15) as response:
            return bytes(response.read())

    def check_entry(path: str) -> None:
        assert digest(send("GET", path)) == digest(data(path, KIB))

    def check_scan(bucket: str) -> None:
        assert sorted(it["key"] for it in json.loads(send("GET", bucket))["entries"]) == names

    checks: Requests = {}
    for mode in ("siblings", "strong"):
        server.cli("bucket", "create", mode, "--kv", mode, "--owner", key[0])
        checks[f"scan {mode}"] = functools.partial(check_scan, mode)
        for path in (f"{mode}/{name}" for name in names):
            send("PUT", path, data(path, KIB))
            checks[f"get {path}"] = functools.partial(check_entry, path)
    return checks


def create_key(server: Server) -> Requests:
    """Creates an access key, and returns its check. No request uses the key before, because that could cache it."""
    key = (secrets.token_hex(10).upper(), secrets.token_hex(20))
    s3 = client(server.s3_url, key)
    server.cli("key", "create", "newest", "--access-key-id", key[0], "--secret-access-key", key[1])
    return {"use the new access key": s3.list_buckets}


@contextlib.contextmanager
def minio(disks: Disks, addresses: list[str], key: Key, check: Callable[[], object]) -> Iterator[None]:
    """Runs one process for each server."""
    host = dict(zip(disks.servers, addresses, strict=True))
    drives = [f"http://{host[it.parent]}{it}" if len(addresses) > 1 else str(it) for it in disks.paths]
    variables = {f"MINIO_{name}": "off" for name in ("UPDATE", "BROWSER", "CALLHOME_ENABLE")}
    variables |= {"MINIO_ROOT_USER": key[0], "MINIO_ROOT_PASSWORD": key[1]}
    with contextlib.ExitStack() as stack:
        for directory, address in host.items():
            command = [SDKS / "minio-server/bin/minio", "server", "--address", address, *drives]
            is_last = address == addresses[-1]
            stack.enter_context(running(command, directory, check if is_last else lambda: None, **variables))
        yield


def minio_outcomes(disks: Disks) -> dict[str, Outcome]:
    addresses, key = [f"{NETWORK}254:{free_port()}" for _ in disks.servers], ("minio-root", secrets.token_hex(8))
    ledger = Ledger(client(f"http://{addresses[0]}", key))
    with minio(disks, addresses, key, ledger.s3.list_buckets):
        ledger.fill()
        ledger.write_last()
        disks.fail()
        failed = ledger.probe("failed")
    disks.remove()
    # MinIO may never become ready without these disks, which is an outcome and not an error.
    with minio(disks, addresses, key, lambda: None):
        unserved({"start": ledger.s3.list_buckets})
        return {"failed": failed, "restarted": ledger.probe("restarted")}


def replace_failed(servers: list[Server], disks: Disks) -> str:
    """Returns the output of the commands that fail. No write exists only on the failed disks, so none needs --force."""
    disks.replace()
    failed = {it: own for it in servers if (own := [disk for disk in it.disks if disk in disks.failing])}
    for server, own in failed.items():
        for disk in own:
            server.wait_state(disk, "empty")
    runs = [server.cli("disk", "replace", *own, check=False) for server, own in list(failed.items())[:-1]]
    server, own = failed.popitem()
    runs.append(server.cli("disk", "replace", *own, "--wait", "--timeout", "480s", check=False))
    return "".join(run.stderr + run.stdout for run in runs if run.returncode)


def quorate_outcomes(disks: Disks) -> dict[str, Outcome]:
    servers = [Server(it.parent, it.name, len(disks.paths) // len(disks.servers)) for it in disks.servers]
    for server in servers:
        del server.env["QUORATE_CLUSTER__PARTITIONS"]
    server = servers[0]
    with founded(servers):
        key = (server.exports["AWS_ACCESS_KEY_ID"], server.exports["AWS_SECRET_ACCESS_KEY"])
        ledger = Ledger(client(server.s3_url, key))
        ledger.fill()
        ledger.checks |= write_entries(server, key) | create_key(server)
        ledger.write_last()
        disks.fail()
        failed = ledger.probe("failed")

        for it in servers:
            it.kill()
        disks.remove()
        for it in servers:
            it.launch()
        # A server that cannot write need not report that it is ready.
        until(lambda: server.responds("/metrics"), PATIENCE_SECONDS, server.tail, server.must_be_alive)
        unserved({"start": ledger.s3.list_buckets})
        restarted = ledger.probe("restarted")

        errors = replace_failed(servers, disks)
        replaced = ledger.probe("replaced")
        if errors:
            replaced.writes["disk replace"] = errors
        return {"failed": failed, "restarted": restarted, "replaced": replaced}


@pytest.mark.parametrize(
    ("servers", "count", "failing"),
    [(1, 4, (1, 3)), (1, 6, (2, 6)), (1, 12, (1, 2, 7, 12)), (3, 4, (1, 6, 7, 12))],
    ids=["1x4", "1x6", "1x12", "3x4"],
)
def test_a_server_with_failed_disks_serves_everything_and_no_less_than_minio(
    tmp_path: pathlib.Path, servers: int, count: int, failing: tuple[int, ...]
) -> None:
    print("MinIO")
    # In a container, MinIO refuses peers on loopback addresses.
    with Disks(tmp_path / "minio", servers, count, failing) as disks, own_network():
        disks.mount()
        rival = minio_outcomes(disks)
    has_majority = 2 * len(failing) < servers * count
    # The comparison would be void if the fault had no effect, or if the setup had broken MinIO.
    assert ("put 0" not in rival["failed"].writes) == has_majority
    assert "get large/multipart" not in rival["failed"].reads

    print("Quorate")
    with Disks(tmp_path / "quorate", servers, count, failing) as disks:
        disks.mount()
        quorate = quorate_outcomes(disks)

    for phase, outcome in quorate.items():
        assert not outcome.reads, phase
        excused = rival[phase].writes if phase in rival and not has_majority else {}
        assert not outcome.writes.keys() - excused.keys(), phase
