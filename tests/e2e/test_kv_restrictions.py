"""Key-value entries follow their bucket: its level, its Deny statements, its encryption and its retention."""

import json
import secrets
from collections.abc import Callable
from typing import Any

import pytest

from cluster import FEW_PARTITIONS, Cluster
from iam_accounts import Account, allow, deny, policy
from kv import Kv
from test_denials import minio_user
from test_encryption import holders
from test_kv import code, command, keys
from test_kv_features import MODES, batch, create_bucket, put, update

SSE = "x-amz-server-side-encryption"
DENIED = (403, "access_denied")


@pytest.fixture(scope="module", name="account")
def new_account(cluster: Cluster) -> Account:
    return Account(cluster.nodes[0])


def restrict(s3: Any, bucket: str, action: str, path: str = "/*", **more: Any) -> None:
    statement = {**deny(action, f"arn:aws:s3:::{bucket}{path}"), "Principal": "*", **more}
    s3.put_bucket_policy(Bucket=bucket, Policy=policy(statement))


def encrypt(s3: Any, bucket: str, algorithm: str, **more: str) -> None:
    rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": algorithm, **more}}
    s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": [rule]})


def denied_requests(api: Kv, bucket: str) -> set[str]:
    """Uses every route on keys under `secret/`, and returns the names of those that are denied."""
    statuses = {
        "get": api.get(bucket, "secret/a").status,
        "head": api.ask("HEAD", bucket, "secret/a").status,
        "wait": api.get(bucket, "secret/a", wait=0).status,
        "batch get": batch(api, bucket, [{"op": "get", "key": "secret/a"}])[0]["status"],
        "scan": api.scan(bucket).status,
        "wait for scan": api.scan(bucket, wait=0).status,
        "values": api.scan(bucket, values="true", prefix="sec").status,
        "put": api.put(bucket, "secret/b", b"v").status,
        "batch put": batch(api, bucket, [put("secret/b")])[0]["status"],
        "counter": update(api, bucket, "secret/n", increment=1).status,
        "set": update(api, bucket, "secret/s", add="x").status,
        "delete": api.delete(bucket, "secret/b").status,
        "batch delete": batch(api, bucket, [{"op": "delete", "key": "secret/b"}])[0]["status"],
    }
    deleted = api.ask("DELETE", bucket, prefix="secret/a")
    statuses["prefix"] = next((it["status"] for it in deleted.json().get("failed", [])), deleted.status)
    assert set(statuses.values()) <= {200, 204, 403}, statuses
    return {name for name, status in statuses.items() if status == 403}


@pytest.mark.parametrize(
    ("action", "path", "expected"),
    [
        ("s3:GetObject", "/secret/*", {"get", "head", "wait", "batch get", "values"}),
        ("s3:PutObject", "/secret/*", {"put", "batch put", "counter", "set"}),
        ("s3:DeleteObject", "/secret/*", {"delete", "batch delete", "prefix"}),
        ("s3:ListBucket", "", {"scan", "wait for scan", "values", "prefix"}),
        ("s3:*", "/other/*", set()),
    ],
)
def test_a_deny_covers_every_route(account: Account, action: str, path: str, expected: set[str]) -> None:
    node, bucket = account.node, account.bucket()
    owner, denial = Kv(node, account.key), deny(action, f"arn:aws:s3:::{bucket}{path}")
    callers = [
        Kv(node, account.user(bucket, allow("kv:*"), denial)),
        Kv(node, minio_user(node, account.key, allow("kv:*", "arn:aws:s3:::*"), denial)),
    ]
    for api in callers:
        owner.put(bucket, "secret/a", b"v")
        assert denied_requests(api, bucket) == expected

    owner.put(bucket, "secret/a", b"v")
    restrict(account.s3, bucket, action, path)
    assert denied_requests(owner, bucket) == expected
    if action == "s3:GetObject":
        assert update(owner, bucket, "secret/n", increment=1).body == b""
        assert owner.scan(bucket, values="true", prefix="open/").status == 200


def test_a_deny_of_permanent_deletions_covers_the_entries_of_a_versioned_bucket(account: Account) -> None:
    api, bucket = Kv(account.node, account.key), account.bucket()
    restrict(account.s3, bucket, "s3:DeleteObjectVersion")
    assert api.delete(bucket, "k").status == 204

    account.s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})

    assert code(api.delete(bucket, "k")) == DENIED


def test_a_user_that_may_only_use_entries_keeps_them(account: Account) -> None:
    bucket = account.bucket()
    key = account.user("entries", allow("kv:*"), {"Effect": "Deny", "NotAction": "kv:*", "Resource": "*"})

    assert Kv(account.node, key).put(bucket, "k", b"v").status == 204


def test_a_deny_tests_the_transport_the_address_the_signature_and_the_condition(account: Account) -> None:
    node, bucket = account.node, account.bucket()
    plain = Kv(node, account.key)

    def restrict_if(operator: str, key: str, value: str) -> None:
        restrict(account.s3, bucket, "s3:PutObject", Condition={operator: {key: value}})
        assert code(plain.put(bucket, "k", b"v")) == DENIED, key

    restrict_if("Bool", "aws:SecureTransport", "false")
    assert Kv(node, account.key, tls=True).put(bucket, "k", b"v").status == 204
    restrict_if("NotIpAddress", "aws:SourceIp", "192.0.2.0/24")
    restrict(account.s3, bucket, "s3:PutObject", Condition={"NotIpAddress": {"aws:SourceIp": "127.0.0.0/8"}})
    assert plain.put(bucket, "k", b"v").status == 204
    restrict_if("StringNotEquals", "s3:signatureversion", "AWS4-HMAC-SHA256")
    assert Kv(node, account.key, signed=True).put(bucket, "k", b"v").status == 204
    restrict_if("Null", "s3:if-none-match", "true")
    assert plain.put(bucket, "new", b"v", headers={"if-none-match": "*"}).status == 204
    assert [it["status"] for it in batch(plain, bucket, [put("a"), put("b", if_none_match="*")])] == [403, 204]


def test_entries_obey_the_encryption_rule(new_cluster: Callable[..., Cluster]) -> None:
    cluster = new_cluster(1, partitions=FEW_PARTITIONS)
    node, mark = cluster.nodes[0], secrets.token_hex(16)
    s3, api = node.s3(), Kv(node)
    node.cli("encryption", "create", "finance")
    buckets = [create_bucket(cluster, mode) for mode in MODES]
    for bucket in buckets:
        assert api.put(bucket, "k", mark.encode(), headers={SSE: "AES256"}).status == 501
        restrict(s3, bucket, "s3:PutObject", Condition={"Null": {f"s3:{SSE}": "true"}})
        rejected = api.put(bucket, "k", mark.encode())
        assert code(rejected) == DENIED and b"default encryption" in rejected.body

        for algorithm in ("AES256", "aws:kms"):
            encrypt(s3, bucket, algorithm)
            assert api.put(bucket, algorithm, mark.encode()).status == 204
            assert update(api, bucket, f"{algorithm}/set", add=mark).json()["value"] == [mark]
            assert api.get(bucket, algorithm).body == mark.encode()
        encrypt(s3, bucket, "aws:kms", KMSMasterKeyID="finance")
        assert api.put(bucket, "named", mark.encode()).status == 204

    node.cli("encryption", "rotate", "finance")
    assert node.cli("encryption", "retire", "finance", "1", check=False).returncode == 1
    node.cli("encryption", "rewrap")
    node.cli("encryption", "retire", "finance", "1")
    assert [api.get(it, "named").body for it in buckets] == [mark.encode()] * 2
    node.cli("encryption", "rotate", "finance")
    node.cli("encryption", "retire", "finance", "2", "--lose-what-it-opens")
    assert [api.get(it, key).status for it in buckets for key in ("named", "AES256")] == [500, 200] * 2

    api.put(create_bucket(cluster, "strong"), "k", b"clear text")
    cluster.kill_all()
    assert holders(cluster, b"clear text") and not holders(cluster, mark.encode())


def test_a_default_retention_rejects_new_values(account: Account) -> None:
    api, bucket = Kv(account.node, account.key), f"t-{secrets.token_hex(6)}"
    account.s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
    api.put(bucket, "earlier", b"v")
    rule = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}}
    account.s3.put_object_lock_configuration(Bucket=bucket, ObjectLockConfiguration=rule)

    assert b"default retention" in api.put(bucket, "k", b"v").body
    operations = [put("k"), {"op": "update", "key": "n", "add": "x"}]
    assert [it["status"] for it in batch(api, bucket, operations)] == [501, 501]
    assert keys(api.scan(bucket)) == ["earlier"]


def test_the_mode_of_a_new_bucket_follows_its_level(cluster: Cluster, bucket: str) -> None:
    node, api = cluster.nodes[0], Kv(cluster.nodes[0])
    for level, mode in {"strong": "strong", "strict": "strong", "quorum": "siblings", "eventual": "siblings"}.items():
        s3 = node.s3()
        s3.meta.events.register(
            "before-sign.s3.CreateBucket",
            lambda request, it=level, **_: request.headers.add_header("x-quorate-level", it),
        )
        s3.create_bucket(Bucket=f"{bucket}-s3-{level}")
        node.cli("bucket", "create", f"{bucket}-{level}", "--level", level, "--owner", cluster.key[0])
        assert [api.scan(f"{bucket}-{it}{level}").json()["kv"] for it in ("s3-", "")] == [mode] * 2
    for name, created, mode in [(f"{bucket}-kv", True, "strong"), (f"{bucket}-quorum", False, "siblings")]:
        found = json.loads(command(node, "create-bucket", name, "-o", "json").stdout)
        assert (found["created"], found["kv"]) == (created, mode)

    assert {api.put(bucket, "k", b"%d" % number).status for number in range(20)} == {204}
    assert api.get(bucket, "k").body == b"19"
    assert [api.put(bucket, "lock", b"v", headers={"if-none-match": "*"}).status for _ in range(2)] == [204, 412]
    assert b"--kv siblings" in api.get(bucket, "k", level="eventual").body
    changed = node.cli("bucket", "set", bucket, "--level", "quorum")
    assert "entries are linearizable" in changed.stdout and api.get(bucket, "k").body == b"19"


def test_siblings_reject_every_conditional_write(cluster: Cluster) -> None:
    api, bucket = Kv(cluster.nodes[0]), create_bucket(cluster, "siblings")
    written = api.put(bucket, "k", b"v")
    tag = written.headers["etag"]

    for headers in ({"if-match": tag}, {"if-match": "*"}, {"if-none-match": "*"}):
        rejected = [
            api.put(bucket, "k", b"other", headers=headers),
            api.put(bucket, "k", b"other", written.context, headers=headers),
            api.delete(bucket, "k", headers=headers),
            update(api, bucket, "n", headers, increment=1),
        ]
        assert all(it.status == 501 and b"causal context" in it.body for it in rejected), rejected
    assert batch(api, bucket, [put("k", if_match=tag)])[0]["status"] == 501
    assert api.get(bucket, "k", headers={"if-match": tag}).body == b"v"


def test_a_ttl_cannot_delete_what_a_deny_protects(account: Account) -> None:
    bucket, api = account.bucket(), Kv(account.node, account.key)
    restrict(account.s3, bucket, "s3:DeleteObject")

    assert api.put(bucket, "k", b"v").status == 204
    assert api.put(bucket, "k", b"v", headers={"x-quorate-ttl": "1"}).status == 403
    assert batch(api, bucket, [put("k") | {"ttl": 1}])[0]["status"] == 403
    user = Kv(account.node, account.user("keeper", allow("kv:*"), deny("kv:DeleteValue")))
    assert user.put(account.bucket(), "k", b"v", headers={"x-quorate-ttl": "1"}).status == 403
