"""Rate limits of accounts and buckets.

The tests assert only bounds that hold on a machine of any speed: a limit is not exceeded, and other callers are served.
"""

import contextlib
import http.client
import io
import itertools
import json
import secrets
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import urllib3
from boto3.s3.transfer import TransferConfig
from botocore.exceptions import ClientError

from iam_accounts import enable_acls
from cluster import REGION, clean_environment, until
from content import KIB, MIB, data
from kv import Kv
from refusals import presigned, refused, send

HEADER = "x-quorate-rate-limit"
web = urllib3.PoolManager(retries=False)


class Tenant:
    """A new account with one bucket, which contains the object and the value `k`."""

    def __init__(self, cluster):
        self.node, self.bucket = cluster.nodes[0], f"t-{secrets.token_hex(6)}"
        self.key = cluster.create_key(self.bucket)
        self.s3, self.kv = self.node.s3(self.key), Kv(self.node, self.key)
        self.s3.create_bucket(Bucket=self.bucket)
        self.put("k", b"x")
        assert self.kv.put(self.bucket, "k", b"x").status < 300

    def limit_account(self, *flags):
        return self.node.cli("key", "set", self.key[0], *flags).stdout

    def limit_bucket(self, *flags):
        return self.node.cli("bucket", "set", self.bucket, *flags).stdout

    def put(self, key, body, **options):
        return self.s3.put_object(Bucket=self.bucket, Key=key, Body=body, **options)

    def get(self, key="k", bucket=None):
        return self.s3.get_object(Bucket=bucket or self.bucket, Key=key)["Body"].read()


@pytest.fixture
def tenant(cluster):
    return Tenant(cluster)


@pytest.fixture(scope="module")
def other(cluster):
    return Tenant(cluster)


def rejecting_limit(request):
    """Sends an S3 or key-value request. Returns the name of the limit that rejected it, or None if it succeeded."""
    try:
        response = request()
    except ClientError as error:
        metadata = error.response["ResponseMetadata"]
        assert (metadata["HTTPStatusCode"], error.response["Error"]["Code"]) == (503, "SlowDown"), error
        return metadata["HTTPHeaders"][HEADER]
    if getattr(response, "status", 200) < 300:
        return None
    assert (response.status, response.headers["retry-after"]) == (503, "1"), response
    return response.headers[HEADER]


def assert_limited(rate, name, *requests, overshoot=0):
    """Sends 24 requests from eight threads, and checks that at most `rate` per second and one burst succeed."""
    started = time.monotonic()
    with ThreadPoolExecutor(8) as pool:
        results = list(pool.map(rejecting_limit, itertools.islice(itertools.cycle(requests), 24)))
    assert set(results) <= {None, name}
    assert 1 <= results.count(None) <= rate * (time.monotonic() - started + 1) + overshoot
    return results.count(name)


@contextlib.contextmanager
def paced(total, rate):
    """Checks that the block, which transfers `total` bytes, does not exceed `rate` after one burst."""
    started = time.monotonic()
    yield
    assert total <= rate * (time.monotonic() - started + 1)


def test_an_account_shares_its_request_limits_between_both_apis(tenant, other):
    node, bucket = tenant.node, tenant.bucket
    tenant.limit_account("--read-rate", "2", "--write-rate", "1", "--list-rate", "1")
    before = node.metric("quorate_rate_limit_rejections_total")

    rejected = assert_limited(2, "account.reads", tenant.get, lambda: tenant.kv.get(bucket, "k"))
    assert (other.get(), other.kv.get(other.bucket, "k").body) == (b"x", b"x")
    writes = lambda: tenant.put("new", b"x"), lambda: tenant.kv.put(bucket, "new", b"x")
    rejected += assert_limited(1, "account.writes", *writes)
    listings = lambda: tenant.s3.list_objects_v2(Bucket=bucket), lambda: tenant.kv.scan(bucket)
    rejected += assert_limited(1, "account.lists", *listings)

    assert node.metric("quorate_rate_limit_rejections_total") - before == rejected
    tenant.limit_account("--read-rate", "none")
    assert [tenant.get() for _ in range(10)] == [b"x"] * 10


def test_every_node_enforces_the_limit_of_a_bucket_on_anonymous_requests(cluster, tenant):
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "*"}
    tenant.s3.put_bucket_policy(Bucket=tenant.bucket, Policy=json.dumps({"Statement": statement}))
    tenant.limit_bucket("--read-rate", "2")

    for node in cluster.nodes[1:]:
        assert_limited(2, "bucket.reads", lambda url=f"{node.endpoint}/{tenant.bucket}/k": web.request("GET", url))


def test_denied_requests_do_not_use_the_limit_of_a_bucket(tenant, other):
    tenant.limit_bucket("--read-rate", "1")

    # Any charge would turn one of the following responses into a 503.
    for _ in range(5):
        with refused("AccessDenied", status=403):
            other.get(bucket=tenant.bucket)
        assert send(tenant.node, "GET", f"/{tenant.bucket}/k", signed=False)[0] == 403
        assert other.kv.get(tenant.bucket, "k").status == 403
    assert tenant.get() == b"x"


def test_reads_that_an_object_acl_allows_use_the_limit_of_the_bucket(tenant, other):
    enable_acls(tenant.s3, tenant.bucket)
    tenant.put("shared", b"x", ACL="public-read")
    tenant.limit_bucket("--read-rate", "1")

    # The bucket is charged after the ACL was read, so each of the other seven threads can have a request in flight.
    assert_limited(1, "bucket.reads", lambda: other.get("shared", tenant.bucket), overshoot=7)


def test_each_key_of_a_batch_deletion_counts_as_a_write(tenant):
    tenant.limit_bucket("--write-rate", "1")
    batch = {"Objects": [{"Key": f"{number}"} for number in range(120)]}

    assert len(tenant.s3.delete_objects(Bucket=tenant.bucket, Delete=batch)["Deleted"]) == 120

    assert rejecting_limit(lambda: tenant.s3.delete_object(Bucket=tenant.bucket, Key="k")) == "bucket.writes"
    assert tenant.get() == b"x"


def test_uploads_and_downloads_are_paced_and_arrive_intact(tenant):
    body, rate = data("paced", 1536 * KIB), MIB
    tenant.limit_account("--write-bandwidth", "1MiB")
    tenant.limit_bucket("--read-bandwidth", "1MiB")

    with paced(len(body), rate):
        tenant.put("large", body)
    with paced(len(body), rate):
        assert tenant.get("large") == body


@pytest.mark.parametrize("flag", ["--read-bandwidth", "--write-bandwidth"])
def test_copies_are_paced(tenant, flag):
    body = data("copied", 384 * KIB)
    tenant.put("source", body)
    tenant.limit_bucket(flag, "256KiB")

    with paced(len(body), 256 * KIB):
        tenant.s3.copy_object(Bucket=tenant.bucket, Key="copy", CopySource=f"{tenant.bucket}/source")

    tenant.limit_bucket(flag, "none")
    assert tenant.get("copy") == body


def test_form_uploads_are_paced(tenant):
    body = data("form", 96 * KIB)
    tenant.limit_account("--write-bandwidth", "64KiB")
    form = tenant.s3.generate_presigned_post(tenant.bucket, "form")

    with paced(len(body), 64 * KIB):
        assert web.request("POST", form["url"], fields={**form["fields"], "file": ("form", body)}).status == 204

    assert tenant.get("form") == body


def test_values_are_paced(tenant):
    value, rate = data("value", 96 * KIB), 64 * KIB
    tenant.limit_account("--read-bandwidth", "64KiB", "--write-bandwidth", "64KiB")

    with paced(len(value), rate):
        assert tenant.kv.put(tenant.bucket, "sized", value).status < 300
    with paced(len(value), rate):
        assert tenant.kv.get(tenant.bucket, "sized").body == value
    # An iterator is sent with chunked encoding, so the node does not know the length in advance.
    with paced(len(value), rate):
        assert tenant.kv.put(tenant.bucket, "chunked", iter([value])).status < 300


def test_paced_transfers_leave_capacity_for_other_tenants(new_cluster):
    cluster = new_cluster(1, more_config='[limits]\nrequests = 16\nbody_bytes = "16MiB"\n')
    tenant, other, node, body = Tenant(cluster), Tenant(cluster), cluster.nodes[0], data("slow", 2 * MIB)
    tenant.put("large", body)
    tenant.limit_account("--read-bandwidth", "1KiB", "--write-bandwidth", "1KiB")

    def wait_for_paced_transfers(count):
        until(lambda: node.metric("quorate_rate_limit_paced_transfers") == count, 30, node.tail)

    def start_download():
        connection = http.client.HTTPConnection("127.0.0.1", node.s3_port, timeout=60)
        connection.request("GET", presigned(node, "GET", f"/{tenant.bucket}/large", tenant.key))
        return connection.getresponse()

    with ThreadPoolExecutor(2) as pool:
        try:
            # One tenant may hold a quarter of the 8 body buffers and of the 16 request slots.
            uploads = [pool.submit(tenant.put, f"upload-{number}", body) for number in range(2)]
            wait_for_paced_transfers(2)
            assert rejecting_limit(lambda: tenant.put("third", body)) == "account.write_bytes"
            downloads = [start_download() for _ in range(2)]
            assert [rejecting_limit(start_download) for _ in range(3)] == ["account.read_bytes"] * 3
            until(lambda: node.metric("quorate_rate_limit_wait_seconds_total") > 0, 30, node.tail)

            other.put("large", body)
            assert other.get("large") == body
        finally:
            tenant.limit_account("--read-bandwidth", "none", "--write-bandwidth", "none")

    assert all(upload.result()["ETag"] for upload in uploads)
    assert [download.read() == body for download in downloads] == [True, True]
    wait_for_paced_transfers(0)
    node.await_log("tenant reached a rate limit")


def test_limits_are_shown_validated_and_kept(cluster, tenant):
    node, description = cluster.nodes[1], "50 reads/s, 2 MiB/s written"
    for change in (tenant.limit_account, tenant.limit_bucket):
        change("--read-rate", "50", "--list-rate", "5")
        change("--write-bandwidth", "2MiB/s", "--list-rate", "none", "--max-objects", "9")
        assert description in change("--quota", "1GiB")
    node.cli("key", "rotate", tenant.key[0])

    for kind, name in (("key", tenant.key[0]), ("bucket", tenant.bucket)):
        info = json.loads(node.cli(kind, "info", name, "-o", "json").stdout)
        assert (info["rate_limits"], info["quota"]["objects"]) == ({"reads": 50, "write_bytes": 2 * MIB}, 9)
        assert any(name in line and description in line for line in node.cli(kind, "list").stdout.splitlines())
        for flag, value, reason in (("--read-rate", "0", "use 'none'"), ("--read-bandwidth", "10", "minimum is 1 KiB")):
            result = node.cli(kind, "set", name, flag, value, check=False)
            assert result.returncode != 0 and reason in result.stderr
        headers = {"authorization": f"Bearer {cluster.token}"}
        for change in ({"read_bytes": 10}, {"requests": 10}, {"reads": -1}):
            url = f"{node.admin_url}/v1/{kind}s/{name}/rate-limits"
            assert web.request("PATCH", url, json=change, headers=headers).status == 400


@pytest.mark.lengthy
def test_the_aws_cli_retries_until_its_files_are_stored(tenant, tmp_path):
    for number in range(12):
        (tmp_path / f"file-{number}").write_bytes(b"x")
    tenant.limit_account("--write-rate", "4")
    environment = clean_environment(
        AWS_ACCESS_KEY_ID=tenant.key[0],
        AWS_SECRET_ACCESS_KEY=tenant.key[1],
        AWS_DEFAULT_REGION=REGION,
        AWS_ENDPOINT_URL=tenant.node.endpoint,
        AWS_RETRY_MODE="standard",
        AWS_MAX_ATTEMPTS="30",
    )

    with paced(12, 4):
        subprocess.run(["aws", "s3", "sync", tmp_path, f"s3://{tenant.bucket}/sync"], env=environment, check=True)

    assert tenant.s3.list_objects_v2(Bucket=tenant.bucket, Prefix="sync/")["KeyCount"] == 12


@pytest.mark.lengthy
def test_the_parts_of_a_multipart_transfer_share_one_limit(tenant):
    body, received = data("parts", 15 * MIB), io.BytesIO()
    config = TransferConfig(multipart_threshold=5 * MIB, multipart_chunksize=5 * MIB)
    tenant.limit_account("--read-bandwidth", "5MiB", "--write-bandwidth", "5MiB")

    with paced(len(body), 5 * MIB):
        tenant.s3.upload_fileobj(io.BytesIO(body), tenant.bucket, "parts", Config=config)
    with paced(len(body), 5 * MIB):
        tenant.s3.download_fileobj(tenant.bucket, "parts", received, Config=config)

    assert received.getvalue() == body


@pytest.mark.lengthy
def test_paced_transfers_outlast_the_timeouts_for_slow_clients(tenant):
    """Each transfer takes more than 70 s at half of the minimum rate for clients, whose timeouts are 30 s and 60 s."""
    body = data("slowest", 38 * KIB)
    tenant.put("source", body)
    tenant.limit_account("--read-bandwidth", "1KiB", "--write-bandwidth", "1KiB")
    patient, kv = tenant.node.s3(tenant.key, read_timeout=180), Kv(tenant.node, tenant.key, timeout=180)

    with paced(2 * len(body), KIB), ThreadPoolExecutor(4) as pool:
        downloads = [pool.submit(tenant.get, "source") for _ in range(2)]
        upload = pool.submit(patient.put_object, Bucket=tenant.bucket, Key="upload", Body=body)
        write = pool.submit(kv.put, tenant.bucket, "value", body)

    assert [download.result() == body for download in downloads] == [True, True]
    assert upload.result()["ETag"] and write.result().status < 300
