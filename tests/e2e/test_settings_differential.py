"""Gives Quorate and a real MinIO server the same variables, bucket documents and requests of older clients.

Quorate must behave like MinIO, or name the field that it rejects and a remedy.
"""

import dataclasses
import itertools
import json
import pathlib
import secrets
from collections.abc import Callable, Iterator
from typing import Any

import pytest
import urllib3

from cluster import Cluster, Node, until
from iam_accounts import policy
from minio_clients import Shell
from receivers import Webhook, configure, object_of, rule
from refusals import refused
from servers import Server
from storage_servers import minio_server

pytestmark = pytest.mark.needs("mc", "minio")
ARN = "arn:minio:sqs::HOOK:webhook"
ORIGIN = "https://app.example.org"
SETTINGS = {
    "MINIO_API_CORS_ALLOW_ORIGIN": f"{ORIGIN},http://*.test:*",
    "MINIO_API_STALE_UPLOADS_EXPIRY": "3s",
    "MINIO_API_STALE_UPLOADS_CLEANUP_INTERVAL": "1s",
    "MINIO_API_REQUESTS_MAX": "100",
    "MINIO_PROMETHEUS_AUTH_TYPE": "public",
    "MINIO_NOTIFY_WEBHOOK_ENABLE_HOOK": "on",
}


@dataclasses.dataclass
class Store:
    """The clients of one server, and the receiver of its events."""

    s3: Any
    sh: Shell
    hook: Webhook
    key: tuple[str, str]

    def request(self, method: str, path: str, **headers: str) -> urllib3.BaseHTTPResponse:
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        return urllib3.request(method, f"{self.s3.meta.endpoint_url}/{path}", headers=named, retries=False)

    def allows(self, origin: str, path: str) -> bool:
        asked = {"access_control_request_method": "PUT", "access_control_request_headers": "content-type,x-amz-date"}
        response = self.request("OPTIONS", path, origin=origin, **asked)
        return response.status < 300 and response.headers.get("access-control-allow-origin") == origin


Stores = tuple[Store, Store]


@pytest.fixture(scope="module")
def node(new_module_cluster: Callable[..., Cluster]) -> Node:
    return new_module_cluster(1, s3_config='lifecycle_day = "1s"\nsignature_v2 = true').nodes[0]


@pytest.fixture(scope="module")
def stores(node: Node, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Stores]:
    """MinIO and Quorate, in this order."""
    hooks = Webhook().start(), Webhook().start()
    theirs, ours = ({**SETTINGS, "MINIO_NOTIFY_WEBHOOK_ENDPOINT_HOOK": hook.url} for hook in hooks)
    with minio_server(tmp_path_factory.mktemp("minio"), **theirs) as minio:
        key = minio.key
        node.variables = {**ours, "MINIO_ROOT_USER": key[0], "MINIO_ROOT_PASSWORD": key[1]}
        node.stop()
        node.start(wait="ready")
        until(lambda: "HOOK" in node.cli("target", "list").stdout, 30, node.tail)
        yield (
            Store(minio.client(), Shell(minio.port, key, tmp_path_factory.mktemp("mc")), hooks[0], key),
            Store(node.s3(key), Shell(node.s3_port, key, tmp_path_factory.mktemp("mc")), hooks[1], key),
        )
    for hook in hooks:
        hook.stop()


@pytest.fixture
def bucket(stores: Stores) -> str:
    """A new bucket in both stores, which the shells know as `$B`."""
    name = f"b-{secrets.token_hex(6)}"
    for store in stores:
        store.s3.create_bucket(Bucket=name)
        store.sh.environment["B"] = f"store/{name}"
    return name


def imported(**fields: object) -> str:
    return f"echo '{json.dumps({'Rules': [{'ID': 'a', 'Status': 'Enabled', **fields}]})}' | mc ilm rule import $B"


def test_lifecycle_rules_read_back_alike(stores: Stores, bucket: str) -> None:
    flags = [
        "--noncurrent-expire-newer 3",
        "--noncurrent-expire-newer 3 --noncurrent-expire-days 9 --prefix a/",
        "--noncurrent-expire-days 9 --expire-delete-marker",
        "--expire-days 9 --tags empty=",
        "--expire-days 9 --size-lt 1MiB",
        "--expire-days 9 --size-lt 1MiB --size-gt 1KiB --prefix b --tags 'a=1&b=2'",
    ]
    found = []
    for store in stores:
        store.sh(imported(Expiration={"Date": "2099-01-01T00:00:00Z"}))
        store.sh("; ".join(f"mc ilm rule add {it} $B" for it in flags))
        found.append([{**it, "ID": ""} for it in json.loads(store.sh("mc ilm rule export $B"))["Rules"]])
    assert found[0] == found[1] and len(found[1]) == 1 + len(flags)


def test_mc_adds_an_immediate_transition_beside_a_legacy_rule(stores: Stores, bucket: str) -> None:
    ours, legacy = stores[1], {"ID": "a", "Status": "Enabled", "Prefix": "logs/", "Expiration": {"Days": 9}}
    ours.s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [legacy]})

    ours.sh("mc ilm rule add --transition-days 0 --transition-tier GLACIER $B")

    first, second = ours.s3.get_bucket_lifecycle_configuration(Bucket=bucket)["Rules"]
    assert (first, second["Transitions"]) == (legacy, [{"Days": 0, "StorageClass": "GLACIER"}])
    error = ours.sh.fails("mc ilm rule add --transition-days 1 --transition-tier WARM $B")
    assert "StorageClass" in error and "GLACIER" in error


@pytest.mark.lengthy
def test_other_documents_read_back_alike(stores: Stores, bucket: str) -> None:
    script = """mc tag set $B 'a=1&empty='; mc tag list $B
        for access in download upload public private; do mc anonymous set $access $B/in; mc anonymous get $B/in; done
        mc version enable $B; mc version suspend $B; mc version info $B
        mc mb --with-lock $B-2; mc retention set --default governance 1y $B-2; mc retention info --default $B-2
        mc retention clear --default $B-2; mc retention info --default $B-2"""
    theirs, ours = (store.sh(script).replace(store.s3.meta.endpoint_url, "") for store in stores)
    assert theirs == ours


@pytest.mark.parametrize(
    ("command", "field", "remedy"),
    [
        ("mc ilm rule add --expire-days 1 --expire-all-object-versions $B", "ExpiredObjectAllVersions", "mc ilm"),
        ("mc ilm rule add --noncurrent-expire-newer 101 $B", "NewerNoncurrentVersions", "between 1 and 100"),
        (imported(DelMarkerExpiration={"Days": 1}), "DelMarkerExpiration", "--expire-delete-marker"),
        ("mc version enable --excluded-prefixes tmp/ $B", "ExcludedPrefixes", "lifecycle rule"),
        ("mc version enable --exclude-folders $B", "ExcludeFolders", "lifecycle rule"),
        (f"mc event add $B {ARN} --prefix 'a/*/b'", "a/*/b", "end of the prefix"),
        (f"mc event add $B {ARN} --suffix '.jp?'", ".jp?", "start of the suffix"),
        (f"mc event add $B {ARN} --event replica", "s3:Replication", "Remove it"),
        ("mc admin config set store scanner speed=slow", "settings", "quorate.toml"),
    ],
)
def test_an_error_has_field_and_remedy(stores: Stores, bucket: str, command: str, field: str, remedy: str) -> None:
    stores[0].sh(command)
    error = stores[1].sh.fails(command)
    assert field in error and remedy in error


def test_mc_replicate_names_the_alternative(stores: Stores, bucket: str) -> None:
    remote = f"{stores[0].sh.environment['MC_HOST_store']}/{bucket}"
    assert "quorate target add" in stores[1].sh.fails(f"mc replicate add $B --remote-bucket {remote}")


def test_a_version_count_keeps_the_newest_versions(stores: Stores, bucket: str) -> None:
    s3 = stores[1].s3
    stores[1].sh("mc version enable $B; mc ilm rule add --noncurrent-expire-newer 3 $B")
    written = [s3.put_object(Bucket=bucket, Key="k", Body=b"x")["VersionId"] for _ in range(7)]

    def versions() -> list[str]:
        return [it["VersionId"] for it in reversed(s3.list_object_versions(Bucket=bucket)["Versions"])]

    until(lambda: len(versions()) <= 4, 60, versions)
    assert versions() == written[-4:]


@pytest.mark.parametrize("side", [0, 1], ids=["minio", "quorate"])
def test_wildcard_filters_select_events_and_can_be_removed(stores: Stores, bucket: str, side: int) -> None:
    store, flags = stores[side], f"$B {ARN} --event put --prefix 'in/*' --suffix '*.jpg'"
    store.sh(f"mc event add {flags}; mc event add --ignore-existing {flags}")
    for key in ("out/a.jpg", "in/a.png", "in/a.jpg", "in/b/c.jpg"):
        store.s3.put_object(Bucket=bucket, Key=key, Body=b"x")

    def keys() -> set[str]:
        return {object_of(it)["key"] for it in store.hook.messages if it["Key"].startswith(bucket)}

    until(lambda: len(keys()) >= 2, 60, keys)
    assert not store.sh(f"mc event rm {flags} >/dev/null; mc event ls $B")
    assert keys() == {"in/a.jpg", "in/b/c.jpg"}


@pytest.mark.parametrize("side", [0, 1], ids=["minio", "quorate"])
def test_the_filters_of_mc_are_not_decoded(stores: Stores, bucket: str, side: int) -> None:
    store = stores[side]
    store.sh(f"mc event add $B {ARN} --event put --prefix a+b/; mc event add $B {ARN} --event put --prefix c%3D/")
    for key in ("a b/k", "c=/k", "a+b/k", "c%3D/k"):
        store.s3.put_object(Bucket=bucket, Key=key, Body=b"x")

    def keys() -> set[str]:
        return {it["Key"] for it in store.hook.messages if it["Key"].startswith(bucket)}

    until(lambda: len(keys()) >= 2, 60, keys)
    assert keys() == {f"{bucket}/a+b/k", f"{bucket}/c%3D/k"}


def test_an_asterisk_allows_credentials_from_every_origin(tmp_path: pathlib.Path) -> None:
    variables = {"MINIO_API_CORS_ALLOW_ORIGIN": "*"}
    with minio_server(tmp_path, **variables) as minio, Server(tmp_path, env=variables) as ours:
        requests = (ORIGIN, "OPTIONS"), (ORIGIN, "GET"), ("null", "OPTIONS")
        for url, (origin, method) in itertools.product((minio.endpoint, ours.s3_url), requests):
            asked = {"origin": origin, **({"access-control-request-method": "PUT"} if method == "OPTIONS" else {})}
            headers = urllib3.request(method, f"{url}/bucket/key", headers=asked).headers
            allowed = headers["access-control-allow-origin"], headers["access-control-allow-credentials"]
            assert allowed == (origin, "true") and "Origin" in headers["vary"], (url, method)


def test_mc_shows_the_comment_in_a_policy_and_accepts_a_short_japanese_secret(stores: Stores, bucket: str) -> None:
    for store in stores:
        store.sh(f"mc admin user add store {bucket} ひみつのことば; printf '// readers\\n{{}}' >policy.json")
    assert "has a comment" in stores[1].sh.fails("mc admin policy create store readers policy.json")


def test_a_literal_asterisk_stays_literal_and_is_reported(node: Node, stores: Stores, bucket: str) -> None:
    configure(stores[1].s3, bucket, rule("arn:aws:sqs:::HOOK", suffix="*.jpg"))
    stores[1].sh(f"mc event add $B {ARN} --suffix '*.png'")
    status = node.cli("status", check=False).stdout
    assert "FILTER_WILDCARD_LITERAL" in status and bucket in status

    configure(stores[1].s3, bucket, rule(ARN, suffix="*.jpg"))
    assert "FILTER_WILDCARD_LITERAL" not in node.cli("status", check=False).stdout


def test_the_same_origins_are_allowed_until_a_bucket_has_rules(stores: Stores, bucket: str) -> None:
    origins = {ORIGIN: True, "http://a.test:81": True, f"{ORIGIN}.test": False, "http://a.tests:81": False}
    for store in stores:
        for path in (f"{bucket}/key", "missing-bucket", ""):
            assert {origin: store.allows(origin, path) for origin in origins} == origins, path
        url = store.s3.generate_presigned_url("put_object", {"Bucket": bucket, "Key": "key"})
        headers = urllib3.request("PUT", url, body=b"x", headers={"origin": ORIGIN}).headers
        assert headers["access-control-allow-origin"] == ORIGIN
        assert "etag" in headers["access-control-expose-headers"].lower()
        assert store.request("GET", f"{bucket}/key", origin=ORIGIN).status == 403

    own = {"AllowedOrigins": ["https://own.test"], "AllowedMethods": ["PUT"], "AllowedHeaders": ["*"]}
    stores[1].s3.put_bucket_cors(Bucket=bucket, CORSConfiguration={"CORSRules": [own]})
    assert stores[1].allows("https://own.test", bucket) and not stores[1].allows(ORIGIN, bucket)


@pytest.mark.lengthy
def test_abandoned_uploads_expire(stores: Stores, bucket: str) -> None:
    created = [store.s3.create_multipart_upload(Bucket=bucket, Key="k") for store in stores]
    assert created[1]["AbortRuleId"] == "s3.abort_uploads_after"

    def uploads() -> list[Any]:
        return [store.s3.list_multipart_uploads(Bucket=bucket, Prefix="k").get("Uploads") for store in stores]

    until(lambda: not any(uploads()), 60, uploads)


def test_only_ignored_variables_are_reported_with_a_remedy(node: Node, stores: Stores) -> None:
    lines = [line for line in node.log_text().splitlines() if "ignored unsupported MinIO" in line]
    remedies = {"CLEANUP_INTERVAL": "six hours", "REQUESTS_MAX": "limits.requests", "PROMETHEUS": "/metrics"}
    assert len(lines) == len(remedies), lines
    for name, remedy in remedies.items():
        assert any(name in line and remedy in line for line in lines), lines


def test_an_older_sdk_completes_an_upload(cluster: Cluster) -> None:
    def rename_root(params: dict[str, Any], **_: object) -> None:
        assert b"<CompleteMultipartUpload" in params["body"]
        params["body"] = params["body"].replace(b"CompleteMultipart", b"CompletedMultipart")

    s3, at = cluster.client(cluster.nodes[0].endpoint), {"Bucket": f"b-{secrets.token_hex(6)}", "Key": "k"}
    s3.meta.events.register("before-call.s3.CompleteMultipartUpload", rename_root)
    s3.create_bucket(Bucket=at["Bucket"])
    upload = {**at, "UploadId": s3.create_multipart_upload(**at)["UploadId"]}
    part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"part")["ETag"]}

    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})

    assert s3.get_object(**at)["Body"].read() == b"part"


def test_signature_version_2_is_off_by_default(cluster: Cluster) -> None:
    with refused("InvalidRequest"):
        cluster.client(cluster.nodes[0].endpoint, signature_version="s3").list_buckets()


def test_mc_signs_with_version_2(stores: Stores, bucket: str) -> None:
    for store in stores:
        store.sh(f"mc alias set nas {store.s3.meta.endpoint_url} {' '.join(store.key)} --api S3v2")
        store.sh(f"echo data >file; mc cp file 'nas/{bucket}/a b/é+(1)'")
        assert store.sh(f"mc cat 'nas/{bucket}/a b/é+(1)'") == "data\n"
        assert "é+(1)" in store.sh(f"mc rm -r --force nas/{bucket}")


def test_a_policy_recognizes_version_2(node: Node, stores: Stores, bucket: str) -> None:
    ours, at = stores[1], {"Bucket": bucket, "Key": "a b"}
    old = node.s3(ours.key, signature_version="s3")
    old.put_object(**at, Body=b"x", ContentType="text/plain", Metadata={"a": "b"})
    assert [it["Key"] for it in old.list_objects(Bucket=bucket)["Contents"]] == ["a b"]
    with refused("SignatureDoesNotMatch"):
        node.s3((ours.key[0], "wrong"), signature_version="s3").get_object(**at)

    denial = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{bucket}/*"}
    condition = {"StringEquals": {"s3:signatureversion": "AWS"}, "Null": {"s3:signatureAge": "false"}}
    ours.s3.put_bucket_policy(Bucket=bucket, Policy=policy({**denial, "Condition": condition}))

    assert ours.s3.get_object(**at)["Body"].read() == b"x"
    with refused("AccessDenied"):
        old.get_object(**at)


def test_an_import_lists_around_names_that_minio_rejects(node: Node, stores: Stores, bucket: str) -> None:
    theirs, ours = stores
    remote = [".top", "aaa", "ccc/-a", "ccc/..b", "ccc/.hidden", "ccc/z", "ddd/e"]
    local = ["../up", "/root", "ccc/ . /b", "ccc/.", "ccc/./odd", "ccc/./other", "ccc//a", "ccc//b", "ccc/" + "n" * 300]
    for key in remote:
        theirs.s3.put_object(Bucket=bucket, Key=key, Body=b"x" * 1000)
    credential = ["--access-key-id", theirs.key[0], "--secret-access-key", theirs.key[1]]
    node.cli("target", "add", bucket, theirs.s3.meta.endpoint_url, "--bucket", bucket, "--allow", bucket, *credential)
    node.cli("bucket", "import", bucket, "--from", bucket, "--bandwidth", "1", "--manual-finish")
    for key in local:
        ours.s3.put_object(Bucket=bucket, Key=key, Body=b"x")

    for prefix in ("", ".", "/", "ccc/", "ccc/.", "ccc/./", "ccc//"):
        for delimiter in ("", "/", "."):
            rests = [key.removeprefix(prefix) for key in remote + local if key.startswith(prefix)]
            expected = {prefix + "".join(rest.partition(delimiter or "\0")[:2]) for rest in rests}
            pages = ours.s3.get_paginator("list_objects_v2").paginate(
                Bucket=bucket, Prefix=prefix, Delimiter=delimiter, PaginationConfig={"PageSize": 1}
            )
            found = list(pages.search("[Contents[].Key, CommonPrefixes[].Prefix][]"))
            assert found == sorted(expected), (prefix, delimiter)
