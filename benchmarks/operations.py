#!/usr/bin/env python3
"""Compares the CPU time of each S3 operation with MinIO's, on one server with default settings and boto3.

Both stores run at once and take turns, so that a change in the machine's speed affects both. A row lasts until the
store is quiet again, and therefore includes the background work that follows at once.
"""

import argparse
import base64
import concurrent.futures
import contextlib
import dataclasses
import os
import re
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import boto3
import botocore.config

import chart
import contenders
import pages
import rivals
from one_server import QUORATE, SECRET, VARIABLES, with_children

KIB, MIB = 1 << 10, 1 << 20
# The share of a core below which a store is quiet, and the longest wait for that.
QUIET_SHARE, QUIET_SECONDS, WAIT_SECONDS_MAX = 0.03, 0.5, 10
TAGS = {"TagSet": [{"Key": "state", "Value": "new"}]}
RULE = {"ID": "old", "Status": "Enabled", "Filter": {"Prefix": "logs/"}, "Expiration": {"Days": 30}}

Request = Callable[[int], object]


@dataclasses.dataclass
class Store:
    """A running store, and a client with the SDK's default settings."""

    s3: Any
    pids: list[int]
    clients: int

    def cpu_seconds(self) -> float:
        # This is the value of clock_getcpuclockid, whose clock is far finer than the ticks in /proc.
        return sum(time.clock_gettime(~pid << 3 | 2) for pid in self.pids)

    def send(self, request: Request, count: int, clients: int = 8) -> None:
        with concurrent.futures.ThreadPoolExecutor(clients) as pool:
            list(pool.map(request, range(count)))

    def await_quiet(self) -> None:
        for _ in range(int(WAIT_SECONDS_MAX / QUIET_SECONDS)):
            before = self.cpu_seconds()
            time.sleep(QUIET_SECONDS)
            if self.cpu_seconds() - before < QUIET_SHARE * QUIET_SECONDS:
                return

    def measure(self, request: Request, count: int) -> float:
        """Returns the CPU time of one request, in microseconds."""
        self.await_quiet()
        before = self.cpu_seconds()
        self.send(request, count, self.clients)
        self.await_quiet()
        return (self.cpu_seconds() - before) * 1e6 / count

    def put(self, bucket: str, key: str, size: int, **options: str) -> Request:
        """Returns a request that writes the key `key`, in which `{}` stands for the request's number."""
        body = os.urandom(size)
        return lambda it: self.s3.put_object(Bucket=bucket, Key=key.format(it), Body=body, **options)

    def call(self, name: str, bucket: str, key: str | None = None, **options: object) -> Request:
        def request(number: int) -> None:
            at = {"Bucket": bucket} if key is None else {"Bucket": bucket, "Key": key.format(number)}
            if body := getattr(self.s3, name)(**at, **options).get("Body"):
                body.read()

        return request

    def upload(self, key: str, parts: int, size: int) -> Request:
        body = os.urandom(size)

        def request(number: int) -> None:
            at = {"Bucket": "plain", "Key": key.format(number)}
            at["UploadId"] = self.s3.create_multipart_upload(**at)["UploadId"]
            tags = [self.s3.upload_part(**at, PartNumber=it + 1, Body=body)["ETag"] for it in range(parts)]
            if tags:
                listed = [{"PartNumber": it + 1, "ETag": tag} for it, tag in enumerate(tags)]
                self.s3.complete_multipart_upload(**at, MultipartUpload={"Parts": listed})
            else:
                self.s3.abort_multipart_upload(**at)

        return request

    def delete_page(self, number: int) -> None:
        keys = [{"Key": f"tree/{number}/{it}"} for it in range(50)]
        assert not self.s3.delete_objects(Bucket="plain", Delete={"Objects": keys}).get("Errors")

    def create_and_delete(self, number: int) -> None:
        self.s3.create_bucket(Bucket=f"brief-{number}")
        self.s3.delete_bucket(Bucket=f"brief-{number}")

    def fill(self) -> None:
        """Writes what the reading rows need, so that any selection of rows can run."""
        for bucket in ("plain", "versioned"):
            self.s3.create_bucket(Bucket=bucket)
        self.s3.put_bucket_versioning(Bucket="versioned", VersioningConfiguration={"Status": "Enabled"})
        for folder in range(40):
            self.send(self.put("plain", f"tree/{folder}/{{}}", 100), 50)
        for _ in range(2):
            self.send(self.put("versioned", "old/{}", 4 * KIB), 500)
        self.send(self.put("plain", "4k/{}", 4 * KIB), 1000)
        self.send(self.put("plain", "256k/{}", 256 * KIB), 300)
        self.send(self.put("plain", "sse/{}", 2 * MIB, ServerSideEncryption="AES256"), 60)
        self.send(self.put("plain", "64m/{}", 64 * MIB), 4)


def rows(store: Store) -> dict[str, tuple[Request, int]]:
    """Returns the request and the number of repetitions of each row. The deletions come last."""
    put, call = store.put, store.call
    lifecycle = {"LifecycleConfiguration": {"Rules": [RULE]}}
    return {
        "PUT 4 KiB": (put("plain", "new/4k/{}", 4 * KIB), 1000),
        "PUT 4 KiB as a new version": (put("versioned", "old/{}", 4 * KIB), 500),
        "PUT 256 KiB": (put("plain", "new/256k/{}", 256 * KIB), 300),
        "PUT 2 MiB with SSE-S3": (put("plain", "new/sse/{}", 2 * MIB, ServerSideEncryption="AES256"), 60),
        "PUT 64 MiB": (put("plain", "new/64m/{}", 64 * MIB), 4),
        "Multipart upload, 8 × 8 MiB": (store.upload("new/parts/{}", 8, 8 * MIB), 4),
        "Start and abort an upload": (store.upload("new/aborted/{}", 0, 0), 300),
        "Copy 4 KiB": (call("copy_object", "plain", "copy/4k/{}", CopySource="plain/4k/0"), 500),
        "Copy 64 MiB": (call("copy_object", "plain", "copy/64m/{}", CopySource="plain/64m/0"), 4),
        "HEAD": (call("head_object", "plain", "4k/{}"), 1000),
        "GET 4 KiB": (call("get_object", "plain", "4k/{}"), 1000),
        "GET 256 KiB": (call("get_object", "plain", "256k/{}"), 300),
        "GET 2 MiB with SSE-S3": (call("get_object", "plain", "sse/{}"), 60),
        "GET 64 MiB": (call("get_object", "plain", "64m/{}"), 4),
        "GET 4 KiB of 64 MiB": (call("get_object", "plain", "64m/1", Range="bytes=9000000-9004095"), 1000),
        "PutObjectTagging": (call("put_object_tagging", "plain", "4k/{}", Tagging=TAGS), 1000),
        "GetObjectTagging": (call("get_object_tagging", "plain", "4k/{}"), 1000),
        "List 1,000 keys": (call("list_objects_v2", "plain", Prefix="4k/"), 20),
        "List 40 folders": (call("list_objects_v2", "plain", Prefix="tree/", Delimiter="/"), 300),
        "List one key by its prefix": (call("list_objects_v2", "plain", Prefix="tree/7/49"), 1000),
        "List 1,000 versions": (call("list_object_versions", "versioned"), 20),
        "List uploads": (call("list_multipart_uploads", "plain"), 500),
        "HeadBucket": (call("head_bucket", "plain"), 1000),
        "ListBuckets": (lambda _: store.s3.list_buckets(), 1000),
        "Set lifecycle rules": (call("put_bucket_lifecycle_configuration", "plain", None, **lifecycle), 100),
        "Create and delete a bucket": (store.create_and_delete, 50),
        "Write a delete marker": (call("delete_object", "versioned", "old/{}"), 500),
        "DELETE": (call("delete_object", "plain", "4k/{}"), 1000),
        "Delete 50 keys": (store.delete_page, 40),
    }


@contextlib.contextmanager
def started(program: str, port: int, disks: int, clients: int) -> Iterator[Store]:
    endpoint = f"http://{contenders.OWN_ADDRESS}:{port}"
    key = {"MINIO_KMS_SECRET_KEY": "key:" + base64.b64encode(bytes(range(32))).decode()}
    with contenders.Processes() as run:
        volumes = [run.made(f"d{disk}") for disk in range(disks)]
        own = key if program == "minio" else QUORATE
        run.start(program, "server", f"--address=:{port}", *volumes, **VARIABLES, **own)
        health = f"{endpoint}/minio/health/cluster"
        contenders.until(f"{program} is not healthy", lambda: contenders.status_of(health) == 200)
        # A retry would hide a failure, and a proxy is not in this network.
        config = botocore.config.Config(retries={"total_max_attempts": 1}, proxies={})
        credentials = {"aws_access_key_id": contenders.KEY_ID, "aws_secret_access_key": SECRET}
        s3 = boto3.client("s3", endpoint_url=endpoint, region_name="us-east-1", config=config, **credentials)
        yield Store(s3, with_children(run.pids), clients)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", type=Path, default=contenders.BUILT, help="path of the quorate binary")
    parser.add_argument("--disks", type=int, default=4, help="number of disks (default: 4)")
    parser.add_argument("--clients", type=int, default=8, help="number of concurrent requests (default: 8)")
    parser.add_argument("--only", default="", help="regular expression that selects rows (default: all)")
    options = parser.parse_args()
    rivals.install(["MinIO"])
    contenders.enter_own_network(65536)
    with (
        started(str(options.program.resolve()), 9000, options.disks, options.clients) as ours,
        started("minio", 9700, options.disks, options.clients) as theirs,
    ):
        for store in (ours, theirs):
            store.fill()
        print(f"Hardware: {pages.hardware()}.\n\n| Operation | Quorate | MinIO | MinIO / Quorate |\n|---|--:|--:|--:|")
        for (name, row), other in zip(rows(ours).items(), rows(theirs).values(), strict=True):
            if re.search(options.only, name):
                own, rival = ours.measure(*row), theirs.measure(*other)
                print(f"| {name} | {chart.duration(own)} | {chart.duration(rival)} | {rival / own:.2f} |", flush=True)


if __name__ == "__main__":
    main()
