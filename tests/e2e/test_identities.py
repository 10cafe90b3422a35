"""The identity model: key-value actions, bucket policies that name users, size limits and upgrades."""

import secrets
from collections.abc import Callable

import pytest

from cluster import Cluster, until
from iam_accounts import Account, allow, client, deny, policy, session_key
from kv import Kv
from refusals import refused
from test_secret_rotation import await_members, restart

NewCluster = Callable[..., Cluster]


@pytest.fixture
def account(cluster: Cluster) -> Account:
    return Account(cluster.nodes[0])


def test_the_key_value_api_has_actions_of_its_own(cluster: Cluster, account: Account) -> None:
    bucket, node = account.bucket(), cluster.nodes[1]
    arn = f"arn:aws:s3:::{bucket}"
    listing = {**allow("kv:ListKeys", arn), "Condition": {"StringLike": {"s3:prefix": "carts/*"}}}
    key = account.user("shop", allow("kv:*Value", f"{arn}/carts/*"), deny("kv:DeleteValue"), listing)
    session = session_key(client(node, "sts", key).get_session_token())
    objects_only = Kv(node, account.user("objects", allow("s3:*")))

    for shop in (Kv(node, key), Kv(node, key, signed=True), Kv(node, session, signed=True)):
        name = f"carts/{secrets.token_hex(4)}"
        assert shop.put(bucket, name, b"apples").status == 204
        assert shop.get(bucket, name).body == b"apples"
        assert shop.ask("GET", bucket, prefix="carts/").status == 200
        denied = [
            shop.put(bucket, "orders/1", b"x"),
            shop.ask("DELETE", bucket, name),
            shop.ask("GET", bucket),
            shop.ask("GET", bucket, prefix="carts/", values="true"),
            objects_only.get(bucket, name),
        ]
        assert [(it.status, it.json()["code"]) for it in denied] == [(403, "access_denied")] * 5
    with refused("AccessDenied"):
        client(node, "s3", key).put_object(Bucket=bucket, Key="carts/object", Body=b"x")


def test_a_user_of_another_account_needs_both_policies(cluster: Cluster, account: Account) -> None:
    guests, bucket = Account(cluster.nodes[1]), account.bucket()
    account.s3.put_object(Bucket=bucket, Key="report", Body=b"shared")
    invited, unlisted = (guests.user(name, allow("s3:GetObject")) for name in ("ann", "bob"))
    without_policy = guests.user("cat")
    principal = {"AWS": [guests.arn("user/ann"), guests.arn("user/cat")]}
    text = policy({**allow("s3:GetObject", f"arn:aws:s3:::{bucket}/*"), "Principal": principal})

    account.s3.put_bucket_policy(Bucket=bucket, Policy=text)

    where = {"Bucket": bucket, "Key": "report", "ExpectedBucketOwner": account.number}
    assert client(cluster.nodes[2], "s3", invited).get_object(**where)["Body"].read() == b"shared"
    for key in (unlisted, without_policy):
        with refused("AccessDenied"):
            client(cluster.nodes[2], "s3", key).get_object(**where)
    assert account.s3.get_bucket_policy(Bucket=bucket)["Policy"] == text
    with refused("MalformedPolicy"):
        account.s3.put_bucket_policy(Bucket=bucket, Policy=text.replace(guests.number, "100000000000"))


def test_copies_and_batch_deletes_stay_within_a_home_directory(account: Account) -> None:
    bucket = account.bucket()
    for key in ("home/ann/own", "home/bob/private"):
        account.s3.put_object(Bucket=bucket, Key=key, Body=b"x")
    home = f"arn:aws:s3:::{bucket}/home/${{aws:username}}/*"
    ann = client(account.node, "s3", account.user("ann", allow("s3:*", home)))

    ann.copy_object(Bucket=bucket, Key="home/ann/copy", CopySource=f"{bucket}/home/ann/own")
    with refused("AccessDenied"):
        ann.copy_object(Bucket=bucket, Key="home/ann/stolen", CopySource=f"{bucket}/home/bob/private")
    with refused("AccessDenied"):
        ann.get_object(Bucket=bucket, Key="home/ann/missing")
    objects = [{"Key": "home/ann/own"}, {"Key": "home/bob/private"}]
    result = ann.delete_objects(Bucket=bucket, Delete={"Objects": objects})

    assert [(it["Key"], it["Code"]) for it in result["Errors"]] == [("home/bob/private", "AccessDenied")]
    listed = account.s3.list_objects_v2(Bucket=bucket)["Contents"]
    assert [it["Key"] for it in listed] == ["home/ann/copy", "home/bob/private"]


@pytest.mark.lengthy
def test_a_full_account_reaches_a_node_that_was_down_and_can_still_revoke(new_cluster: NewCluster) -> None:
    cluster = new_cluster(3)
    account = Account(cluster.nodes[0])
    key = account.user("ann", allow("s3:*"))
    cluster.nodes[2].kill()
    large = policy(allow("s3:GetObject", "arn:aws:s3:::" + "x" * 19_000))
    with refused("LimitExceeded", status=409):
        for number in range(120):
            account.iam.create_policy(PolicyName=f"large-{number}", PolicyDocument=large)
    assert number > 100

    cluster.nodes[2].start(wait="ready")
    account.iam.update_access_key(UserName="ann", AccessKeyId=key[0], Status="Inactive")

    def count() -> int:
        pages = client(cluster.nodes[2], "iam", account.key).get_paginator("list_policies")
        return sum(len(page["Policies"]) for page in pages.paginate(Scope="Local"))

    until(lambda: count() == number, 30, cluster.nodes[2].tail)
    with refused("InvalidAccessKeyId"):
        client(cluster.nodes[1], "s3", key).list_buckets()


@pytest.mark.lengthy
def test_users_survive_a_secret_rotation_and_older_tokens_do_not(new_cluster: NewCluster) -> None:
    cluster = new_cluster(1)
    node, old, new = cluster.nodes[0], cluster.secret, secrets.token_hex(32)
    key = Account(node).user("ann", allow("s3:*"))
    before = session_key(client(node, "sts", key).get_session_token())

    restart(node, new, old)
    await_members([node])
    node.cli("secret", "rewrap")
    client(node, "s3", before).list_buckets()
    after = session_key(client(node, "sts", key).get_session_token())
    restart(node, new)
    await_members([node])

    client(node, "s3", key).list_buckets()
    client(node, "s3", after).list_buckets()
    with refused("InvalidToken"):
        client(node, "s3", before).list_buckets()


def test_hiding_a_built_in_policy_needs_permission_to_change_policies(account: Account) -> None:
    iam = client(account.node, "iam", account.user("author", allow("iam:CreatePolicy")))

    iam.create_policy(PolicyName="new", PolicyDocument=policy(allow("*")))
    with refused("AccessDenied"):
        iam.create_policy(PolicyName="ReadOnly", PolicyDocument=policy(allow("*")))
