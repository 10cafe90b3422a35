"""A denial holds on every path to the data, and a policy keeps its dialect wherever it is stored."""

import contextlib
import json
import pathlib
from collections.abc import Callable
from typing import Any

import pytest

from cluster import BINARY, Cluster, Node
from iam_accounts import Account, Key, allow, client, deny, policy, session_key, trust
from kv import Kv
from prerequisites import former_binary
from refusals import refused, send
from site_pair import SitePair, eventually
from test_minio_admin import PREFIX, call, unique

NewCluster = Callable[..., Cluster]
ALL = "arn:aws:s3:::*"
NO_DELETES = [{**allow("s3:*", ALL), "Principal": "*"}, deny("s3:Del*Object", ALL)]


@pytest.fixture
def account(cluster: Cluster) -> Account:
    return Account(cluster.nodes[0])


def minio_user(node: Node, root: Key, *statements: dict[str, Any]) -> Key:
    """Creates a user and a policy of the same name through MinIO's admin API."""
    name = unique("user")
    for path, document in [
        (f"add-canned-policy?name={name}", json.loads(policy(*statements))),
        (f"add-user?accessKey={name}", {"secretKey": "user-secret", "status": "enabled"}),
        (f"set-user-or-group-policy?isGroup=false&policyName={name}&userOrGroup={name}", None),
    ]:
        assert call(node, root, "PUT", path, document, "add-user" in path) == (200, None)
    return name, "user-secret"


def shown(node: Node, root: Key, name: str) -> Any:
    return json.loads(send(node, "GET", f"{PREFIX}info-canned-policy?name={name}", key=root)[2]).get("Statement")


def writes_but_cannot_delete(node: Node, key: Key, bucket: str) -> bool:
    headers = {"x-amz-security-token": key[2]} if len(key) > 2 else {}
    requests = [("PUT", ""), ("DELETE", ""), ("DELETE", "?versionId=null")]
    return [send(node, how, f"/{bucket}/a{query}", headers, key=key)[0] for how, query in requests] == [200, 403, 403]


def test_a_denial_of_deletes_covers_versions_in_minios_dialect_only(account: Account) -> None:
    node, bucket, everything = account.node, account.bucket(), allow("s3:*", ALL)
    excepted = {"Effect": "Allow", "NotAction": "s3:DeleteObject", "Resource": ALL}
    by_id = {**deny("s3:DeleteObject", ALL), "Condition": {"StringLike": {"aws:userid": "user-*"}}}
    by_group = {**deny("s3:DeleteObject", ALL), "Condition": {"StringEquals": {"aws:groups": "Guests"}}}

    for statements in (NO_DELETES, [excepted], [everything, by_id], [everything, by_group]):
        key = minio_user(node, account.key, *statements)
        call(node, account.key, "PUT", "update-group-members", {"group": "Guests", "members": [key[0]]})
        assert writes_but_cannot_delete(node, key, bucket), statements
        assert shown(node, account.key, key[0]) == statements

    role = account.role("all", trust(account.arn("root")), allow("*"))
    for statements in ([allow("*"), NO_DELETES[1]], [{**excepted, "Resource": "*"}]):
        session = account.narrow(account.key, *statements)
        chained = session_key(client(node, "sts", session).assume_role(RoleArn=role, RoleSessionName="chained"))
        assert writes_but_cannot_delete(node, session, bucket) and writes_but_cannot_delete(node, chained, bucket)
    assert send(node, "DELETE", f"/{bucket}/a?versionId=null", key=account.user("aws", excepted))[0] == 204


def test_sessions_and_built_in_policies_gain_no_rights_from_minios_dialect(account: Account) -> None:
    node, bucket, reader = account.node, account.bucket(), account.user("reader")
    account.s3.put_object(Bucket=bucket, Key="a")
    account.iam.attach_user_policy(UserName="reader", PolicyArn="arn:aws:iam::aws:policy/readonly")
    session = account.narrow(account.key, allow(["s3:GetObject", "s3:ListBucket"], f"arn:aws:s3:::{bucket}/*"))

    for key in (reader, session):
        headers = {"x-amz-security-token": key[2]} if key is session else {}
        paths = [f"/{bucket}/a", f"/{bucket}/a?versionId=null", f"/{bucket}/missing", f"/{bucket}", "/"]
        assert [send(node, "GET", path, headers, key=key)[0] for path in paths] == [200, 403, 403, 403, 403]
    by_id = {**deny("s3:*"), "Condition": {"StringEquals": {"aws:userid": "reader"}}}
    with refused("AccessDenied"):
        client(node, "s3", account.narrow(reader, allow("*"), by_id)).get_object(Bucket=bucket, Key="a")


def test_a_new_version_through_the_iam_api_keeps_the_dialect(account: Account) -> None:
    key = minio_user(account.node, account.key, allow("s3:*", ALL))
    text = policy(allow("s3:*", ALL), NO_DELETES[1])

    account.iam.create_policy_version(PolicyArn=account.arn(f"policy/{key[0]}"), PolicyDocument=text, SetAsDefault=True)

    assert writes_but_cannot_delete(account.node, key, account.bucket())


def test_minios_allow_of_versions_does_not_bypass_a_deny_in_the_other_dialect(account: Account) -> None:
    node, (first, second) = account.node, (account.bucket(), account.bucket())
    key = minio_user(node, account.key, allow(["s3:PutObject", "s3:DeleteObject"], ALL))
    assert send(node, "DELETE", f"/{first}/a?versionId=null", key=key)[0] == 204

    account.s3.put_bucket_policy(Bucket=first, Policy=policy({**deny("s3:DeleteObject"), "Principal": "*"}))
    inline = policy(deny("s3:DeleteObject", f"arn:aws:s3:::{second}/*"))
    account.iam.put_user_policy(UserName=key[0], PolicyName="guard", PolicyDocument=inline)

    assert writes_but_cannot_delete(node, key, first) and writes_but_cannot_delete(node, key, second)


def test_a_minio_user_cannot_achieve_through_other_apis_what_it_is_denied(account: Account) -> None:
    node, bucket = account.node, account.bucket()
    no_sharing = deny("s3:PutBucketPolicy", [f"arn:aws:s3:::{bucket}", f"arn:aws:s3:::{bucket}-new"])
    key = minio_user(node, account.key, allow("*"), no_sharing, {"Effect": "Deny", "Action": "admin:CreatePolicy"})
    assert send(node, "PUT", f"/{bucket}/a", {"x-amz-acl": "private"}, key=key)[0] == 200

    for request in ("PUT /a", "POST /a?uploads", "PUT /a?acl", "PUT ?acl", "PUT -new"):
        method, path = request.split()
        assert send(node, method, f"/{bucket}{path}", {"x-amz-acl": "public-read-write"}, key=key)[0] == 403, request
    for setting in ("publicAccessBlock", "ownershipControls"):
        assert send(node, "DELETE", f"/{bucket}?{setting}", key=key)[0] == 403
    with refused("AccessDenied"):
        client(node, "iam", key).put_user_policy(UserName=key[0], PolicyName="a", PolicyDocument=policy(allow("*")))


def test_the_four_basic_actions_allow_as_much_as_in_minio(account: Account) -> None:
    bucket, _hidden = account.bucket(), account.bucket()
    basic = allow(["s3:ListBucket", "s3:GetObject", "s3:PutObject", "s3:DeleteObject"], f"arn:aws:s3:::{bucket}/*")
    s3 = client(account.node, "s3", minio_user(account.node, account.key, basic))

    s3.put_object(Bucket=bucket, Key="a", Tagging="a=b")
    s3.copy_object(Bucket=bucket, Key="b", CopySource=f"{bucket}/a")

    assert len(s3.list_object_versions(Bucket=bucket)["Versions"]) == 2
    assert [it["Name"] for it in s3.list_buckets()["Buckets"]] == [bucket]


def test_private_buckets_have_the_defaults_of_aws(new_cluster: NewCluster) -> None:
    node = new_cluster(1, s3_config="private_buckets = true").nodes[0]
    s3, public = node.s3(), policy({**allow("s3:ListBucket"), "Principal": "*"})
    s3.create_bucket(Bucket="by-s3")
    node.cli("bucket", "create", "by-cli", "--owner", node.cluster.key[0])
    assert Kv(node).ask("PUT", "by-kv", kv="strong").status == 201

    for bucket in ("by-s3", "by-cli", "by-kv"):
        assert all(s3.get_public_access_block(Bucket=bucket)["PublicAccessBlockConfiguration"].values())
        [rule] = s3.get_bucket_ownership_controls(Bucket=bucket)["OwnershipControls"]["Rules"]
        assert rule == {"ObjectOwnership": "BucketOwnerEnforced"}
    with refused("InvalidBucketAclWithObjectOwnership"):
        s3.create_bucket(Bucket="open", ACL="public-read")
    with refused("AccessDenied"):
        s3.create_bucket(Bucket="open", ACL="public-read", ObjectOwnership="ObjectWriter")
    with refused("AccessDenied"):
        s3.put_bucket_policy(Bucket="by-s3", Policy=public)
    s3.delete_public_access_block(Bucket="by-s3")
    s3.put_bucket_policy(Bucket="by-s3", Policy=public)
    assert send(node, "GET", "/by-s3", signed=False)[0] == 200


def test_no_request_reveals_a_withheld_value(account: Account) -> None:
    node, bucket = account.node, account.bucket()
    secret, owner = f"arn:aws:s3:::{bucket}/secret/*", Kv(account.node, account.key)
    for name in ("open/a", "secret/a"):
        assert owner.ask("POST", bucket, name, b'{"increment": 987654321}').status == 200
    writer = account.user("writer", allow("*"), deny("kv:GetValue", secret))
    keys = [
        writer,
        account.user("denied", allow("kv:*"), deny("kv:*", secret)),
        account.user("excepted", {"Effect": "Allow", "Action": "kv:*", "NotResource": secret}),
        account.user("scanner", allow(["kv:ListKeys", "kv:ScanValues"]), deny("kv:ScanValues", secret)),
        minio_user(node, account.key, allow("kv:*", ALL), deny("kv:*", secret)),
    ]

    for api in (Kv(node, key) for key in keys):
        for query in ({}, {"prefix": "sec"}, {"prefix": "secret/a"}, {"wait": "1s"}, {"reverse": "true"}):
            assert api.scan(bucket, values="true", **query).status == 403, query
        assert b"987654321" in api.scan(bucket, values="true", prefix="open/").body
        assert api.scan(bucket).status == 200
        for amount in (0, 2**63 - 1):
            assert b"987654321" not in api.ask("POST", bucket, "secret/a", json.dumps({"increment": amount})).body

    rule = {"Status": "Enabled", "Prefix": "", "Destination": {"Bucket": "arn:aws:s3:::none"}}
    with refused("AccessDenied"):
        node.s3(writer).put_bucket_replication(Bucket=bucket, ReplicationConfiguration={"Role": "", "Rules": [rule]})


def test_a_deny_follows_a_renamed_user(account: Account) -> None:
    node, bucket, ann = account.node, account.bucket(), {"Principal": {"AWS": account.arn("user/ann")}}
    key, other = account.user("ann", allow("*")), account.user("bob", allow("*"))
    account.s3.put_bucket_policy(Bucket=bucket, Policy=policy({**deny("s3:Delete*"), **ann}))
    [trusted] = json.loads(trust(account.arn("root")))["Statement"]
    role = account.role("job", policy(trusted, {**trusted, "Effect": "Deny", **ann}))

    for old, new in (("ann", "anna"), ("anna", "hanna"), ("bob", "rob")):
        account.iam.update_user(UserName=old, NewUserName=new)

    assert writes_but_cannot_delete(node, key, bucket)
    with refused("AccessDenied"):
        client(node, "sts", key).assume_role(RoleArn=role, RoleSessionName="run")
    assert send(node, "DELETE", f"/{bucket}/a", key=other)[0] == 204


def test_an_sse_kms_object_is_not_served_anonymously(account: Account) -> None:
    node, bucket = account.node, account.bucket()
    account.s3.put_bucket_policy(Bucket=bucket, Policy=policy({**allow("s3:*Object"), "Principal": "*"}))

    for method, status in (("AES256", 200), ("aws:kms", 400)):
        account.s3.put_object(Bucket=bucket, Key="a", Body=b"1", ServerSideEncryption=method)
        assert [send(node, it, f"/{bucket}/a", signed=False)[0] for it in ("GET", "HEAD")] == [status] * 2
        assert send(node, "PUT", f"/{bucket}/b", {"x-amz-copy-source": f"{bucket}/a"}, signed=False)[0] == status
    assert send(node, "GET", f"/{bucket}/a")[0] == 200


@pytest.mark.lengthy
def test_the_dialect_survives_an_edit_an_export_and_a_full_account(
    new_cluster: NewCluster, tmp_path: pathlib.Path
) -> None:
    source, fresh = new_cluster(1).nodes[0], new_cluster(1).nodes[0]
    root, key = source.cluster.key, minio_user(source, source.cluster.key, allow("s3:*", ALL))
    source.s3().create_bucket(Bucket="kept")
    (tmp_path / "policy.json").write_text(policy(*NO_DELETES))
    source.cli("policy", "update", key[0], str(tmp_path / "policy.json"), "--account", root[0])
    # These policies almost fill the account.
    large = json.loads(policy(allow("s3:GetObject", "arn:aws:s3:::" + "a" * 20_000)))
    for number in range(60):
        assert call(source, root, "PUT", f"add-canned-policy?name=large{number}", large) == (200, None)
    (tmp_path / "passphrase").write_text("correct horse battery")
    arguments = (str(tmp_path / "export.json"), "--passphrase-file", str(tmp_path / "passphrase"))

    source.cli("cluster", "export", *arguments)
    fresh.cli("cluster", "import", *arguments)

    assert writes_but_cannot_delete(fresh, key, "kept") and shown(fresh, root, key[0]) == NO_DELETES


def check_beside_previous_release(new: Node, old: Node, root: Key) -> None:
    """Stores a policy through `new`, lets `old` rewrite the account, and checks the denial on both."""
    key = minio_user(new, root, *NO_DELETES)
    eventually(lambda: shown(old, root, key[0]), "the previous release has the policy")
    client(old, "iam", root).create_user(UserName="later")
    iam = client(new, "iam", root)
    eventually(lambda: "later" in str(iam.list_users()), "the change has arrived")
    for node, bucket in ((new, "at-new"), (old, "at-old")):
        node.s3(root).create_bucket(Bucket=bucket)
        assert writes_but_cannot_delete(node, key, bucket)
    assert shown(new, root, key[0]) == NO_DELETES


@pytest.mark.upgrade("cdb732a")
def test_policies_keep_their_effect_beside_a_node_of_the_previous_release(new_cluster: NewCluster) -> None:
    cluster = new_cluster(3, binary=former_binary("cdb732a"))
    cluster.nodes[0].switch_to(BINARY)
    check_beside_previous_release(cluster.nodes[0], cluster.nodes[1], cluster.key)


@pytest.mark.upgrade("cdb732a")
def test_policies_keep_their_effect_at_a_site_of_the_previous_release(new_cluster: NewCluster) -> None:
    with contextlib.closing(SitePair(new_cluster(1), new_cluster(1, binary=former_binary("cdb732a")))) as sites:
        check_beside_previous_release(sites.east, sites.west, sites.east.cluster.key)


@pytest.mark.lengthy
def test_a_forwarded_request_keeps_its_tls_version(new_cluster: NewCluster) -> None:
    with contextlib.closing(SitePair(new_cluster(1), new_cluster(1))) as sites:
        bucket, root = sites.new_bucket(), sites.east.cluster.key
        current = {**allow("s3:ListBucket"), "Principal": "*", "Condition": {"NumericEquals": {"s3:TlsVersion": 1.3}}}
        sites.east.s3(root).put_bucket_policy(Bucket=bucket, Policy=policy(current))

        eventually(lambda: send(sites.west, "GET", f"/{bucket}", signed=False, tls=True)[0] == 200, "TLS is allowed")
        assert send(sites.west, "GET", f"/{bucket}", signed=False)[0] == 403
