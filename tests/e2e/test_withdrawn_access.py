"""A reused name inherits no access, and the former owner of a bucket keeps none."""

import contextlib
import json
from collections.abc import Callable
from typing import Any

import pytest
from botocore.exceptions import ClientError

from cluster import BINARY, Cluster, Node, free_port
from iam_accounts import Account, Key, allow, client, deny, enable_acls, policy, session_key, trust
from prerequisites import former_binary
from refusals import refused, send
from site_pair import SitePair, eventually
from test_minio_admin import call

NewCluster = Callable[..., Cluster]


@pytest.fixture
def account(cluster: Cluster) -> Account:
    return Account(cluster.nodes[0])


def bucket_with(account: Account, *statements: dict[str, Any]) -> str:
    bucket = account.bucket()
    account.s3.put_bucket_policy(Bucket=bucket, Policy=policy(*statements))
    return bucket


def listing(principal: str, **more: Any) -> dict[str, Any]:
    return {**allow("s3:ListBucket"), "Principal": {"AWS": principal}, **more}


def may_list(node: Node, key: Key, bucket: str) -> bool:
    try:
        client(node, "s3", key).list_objects_v2(Bucket=bucket)
    except ClientError as error:
        if "AccessDenied" not in str(error):
            raise
        return False
    return True


def assume(account: Account, key: Key, role: str) -> Key:
    return session_key(client(account.node, "sts", key).assume_role(RoleArn=role, RoleSessionName="run"))


@pytest.mark.parametrize("way", ["cli", "minio", "rename"])
def test_a_new_user_inherits_no_allow_and_every_deny(account: Account, way: str) -> None:
    node, other, ann = account.node, Account(account.node), account.arn("user/ann")
    own_rights = allow(["s3:ListBucket", "sts:AssumeRole"])
    first, everyone = account.user("ann", own_rights), listing(account.number)
    all_but = {**deny("s3:ListBucket"), "Principal": "*", "Condition": {"ArnNotEquals": {"aws:PrincipalArn": ann}}}
    named = bucket_with(other, listing(ann))
    exempting = bucket_with(account, {**deny("s3:ListBucket"), "NotPrincipal": {"AWS": ann}})
    conditional = [
        bucket_with(other, listing("*", Condition={"ArnEquals": {"aws:PrincipalArn": ann}})),
        bucket_with(account, all_but),
        bucket_with(account, {**all_but, "Condition": {"StringNotEquals": {"aws:username": "ann"}}}),
    ]
    denying = bucket_with(other, everyone, {**deny("s3:ListBucket"), "Principal": {"AWS": ann}})
    buckets, roles = [named, exempting, *conditional], [it.role("job", trust(ann)) for it in (account, other)]
    assert all(may_list(node, first, it) for it in buckets) and all(assume(account, first, it) for it in roles)

    if way == "cli":
        node.cli("user", "delete", "ann", "--force", "--account", account.number)
    elif way == "minio":
        assert call(node, account.key, "DELETE", "remove-user?accessKey=ann")[0] == 200
    else:
        account.iam.update_user(UserName="ann", NewUserName="anna")
        assert may_list(node, first, named) and not may_list(node, first, denying)
    second = account.user("ann", own_rights)
    other.s3.put_bucket_policy(Bucket=named, Policy=other.s3.get_bucket_policy(Bucket=named)["Policy"])

    assert not any(may_list(node, second, it) for it in [*buckets, denying])
    for role in roles:
        with refused("AccessDenied"):
            assume(account, second, role)
    other.s3.put_bucket_policy(Bucket=named, Policy=policy(listing(ann)))
    assert may_list(node, second, named)


def test_a_new_role_inherits_no_allow(account: Account) -> None:
    role = account.role("job", trust(account.number))
    session = f"arn:aws:sts::{account.number}:assumed-role/job/run"
    buckets = [bucket_with(account, listing(it)) for it in (role, session)]
    assert all(may_list(account.node, assume(account, account.key, role), it) for it in buckets)

    account.iam.delete_role(RoleName="job")
    account.role("job", trust(account.number))

    assert not any(may_list(account.node, assume(account, account.key, role), it) for it in buckets)


def test_a_new_account_inherits_nothing_through_its_access_key_id(account: Account) -> None:
    node, key = account.node, (f"QK{account.number}", "the-same-secret")
    create = ("key", "create", "app", "--access-key-id", key[0], "--secret-access-key", key[1])
    node.cli(*create)
    bucket = bucket_with(account, listing(key[0]))
    node.cli("key", "grant", key[0], bucket, "--read")

    node.cli("key", "delete", key[0], "--force")
    node.cli(*create)

    assert not may_list(node, key, bucket)
    assert key[0] not in account.s3.get_bucket_policy(Bucket=bucket)["Policy"]


def test_a_former_owner_controls_no_object(account: Account) -> None:
    node, heir, bucket = account.node, Account(account.node), account.bucket()
    s3, place = account.s3, {"Bucket": bucket}
    own_id, heir_id = (it.s3.list_buckets()["Owner"]["ID"] for it in (account, heir))
    enable_acls(s3, bucket)
    s3.put_bucket_versioning(**place, VersioningConfiguration={"Status": "Enabled"})
    old = {"Key": "canned", "VersionId": s3.put_object(**place, Key="canned", ACL="public-read")["VersionId"]}
    s3.put_object(**place, Key="canned", ACL="authenticated-read")
    s3.put_object(**place, Key="granted", GrantFullControl=f"id={own_id}")
    upload = {**place, "Key": "open"}
    upload["UploadId"] = s3.create_multipart_upload(**upload, ACL="public-read")["UploadId"]
    etag = s3.upload_part(**upload, PartNumber=1, Body=b"x")["ETag"]
    s3.put_bucket_acl(**place, GrantWrite=f"id={heir_id}")
    heir.s3.put_object(**place, Key="foreign", ACL="bucket-owner-full-control")
    s3.put_bucket_acl(**place, ACL="private")

    node.cli("bucket", "set-owner", bucket, heir.key[0])

    heir.s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})
    objects = [old, *({"Key": it} for it in ("canned", "granted", "open", "foreign"))]
    for name in objects:
        with refused("AccessDenied"):
            s3.put_object_acl(**place, **name, ACL="private")
        assert own_id not in str(heir.s3.get_object_acl(**place, **name))
    assert send(node, "GET", f"/{bucket}/open", signed=False)[0] == 200

    heir.s3.put_object(**place, Key="shared", Body=b"x", GrantRead=f"id={own_id}")
    assert s3.get_object(**place, Key="shared")["Body"].read() == b"x"
    node.cli("bucket", "set-owner", bucket, account.key[0])
    for name in objects:
        with refused("AccessDenied"):
            heir.s3.get_object_acl(**place, **name)
        assert s3.get_object_acl(**place, **name)["Owner"]["ID"] == own_id


def test_a_former_owner_keeps_no_statement_and_no_destination(account: Account) -> None:
    node, heir, partner = account.node, Account(account.node), Account(account.node)
    user = account.user("app", allow("s3:*"))
    bucket = bucket_with(
        account,
        {**listing(""), "Principal": {"AWS": [account.key[0], partner.number]}},
        listing(account.arn("user/app")),
        listing("*", Condition={"StringEquals": {"aws:PrincipalAccount": account.number}}),
        {**deny("s3:PutObject"), "NotPrincipal": {"AWS": account.number}},
    )
    url = f"http://127.0.0.1:{free_port()}/events"
    arn = json.loads(node.cli("target", "add", bucket, url, "--allow", bucket, "-o", "json").stdout)["arn"]
    rules = {"QueueConfigurations": [{"QueueArn": arn, "Events": ["s3:ObjectRemoved:*"]}]}
    account.s3.put_bucket_notification_configuration(
        Bucket=bucket, NotificationConfiguration=rules, SkipDestinationValidation=True
    )

    report = node.cli("bucket", "set-owner", bucket, heir.key[0]).stdout

    assert [may_list(node, it, bucket) for it in (account.key, user, partner.key)] == [False, False, True]
    heir.s3.put_object(Bucket=bucket, Key="k")
    assert "QueueConfigurations" not in heir.s3.get_bucket_notification_configuration(Bucket=bucket)
    assert f"notification rules for the target {bucket} were deleted" in report


def test_a_revoked_owner_grant_leaves_nothing_that_its_holder_gave_itself(account: Account) -> None:
    node, holder, partner = account.node, Account(account.node), Account(account.node)
    place, own_id = {"Bucket": account.bucket()}, holder.s3.list_buckets()["Owner"]["ID"]
    node.cli("key", "grant", holder.key[0], place["Bucket"], "--owner")
    enable_acls(holder.s3, place["Bucket"])
    holder.s3.put_bucket_policy(**place, Policy=policy(listing(holder.number), listing(partner.number)))
    holder.s3.put_bucket_acl(**place, GrantFullControl=f"id={own_id}")
    holder.s3.put_object(**place, Key="k", GrantFullControl=f"id={own_id}")

    node.cli("key", "revoke", holder.key[0], place["Bucket"])

    assert [may_list(node, it.key, place["Bucket"]) for it in (holder, partner)] == [False, True]
    with refused("AccessDenied"):
        holder.s3.get_object(**place, Key="k")


@pytest.mark.lengthy
def test_a_withdrawal_names_the_site_that_has_missed_it(new_cluster: NewCluster) -> None:
    with contextlib.closing(SitePair(new_cluster(1), new_cluster(1))) as sites:
        first, second = Account(sites.east), Account(sites.east)
        assert sites.east.cli("key", "delete", first.key[0], "--force").stderr == ""

        sites.cut()

        result = sites.east.cli("key", "delete", second.key[0], "--force", check=False)
        assert result.returncode == 3 and "site west is unreachable" in result.stderr


@pytest.mark.lengthy
def test_a_user_that_another_site_deletes_leaves_no_allow(new_cluster: NewCluster) -> None:
    with contextlib.closing(SitePair(new_cluster(1), new_cluster(1))) as sites:
        account = Account(sites.east)
        first, bucket = account.user("ann"), bucket_with(account, listing(account.arn("user/ann")))
        eventually(lambda: may_list(sites.west, first, bucket), "the user has access")

        assert call(sites.west, account.key, "DELETE", "remove-user?accessKey=ann")[0] == 200

        assert not may_list(sites.east, account.user("ann"), bucket)


@pytest.mark.upgrade("cdb732a")
def test_a_site_of_the_previous_release_can_change_a_new_bucket(new_cluster: NewCluster) -> None:
    with contextlib.closing(SitePair(new_cluster(1), new_cluster(1, binary=former_binary("cdb732a")))) as sites:
        account = Account(sites.east)
        bucket, s3 = account.bucket(), client(sites.west, "s3", account.key)
        eventually(lambda: s3.head_bucket(Bucket=bucket), "the bucket exists")

        s3.put_bucket_acl(Bucket=bucket, ACL="public-read")

        assert send(sites.east, "GET", f"/{bucket}", signed=False)[0] == 200


@pytest.mark.upgrade("cdb732a")
def test_a_node_of_the_previous_release_gives_a_reused_name_no_allow(new_cluster: NewCluster) -> None:
    new, old, _ = new_cluster(3, binary=former_binary("cdb732a")).nodes
    new.switch_to(BINARY)
    account = Account(new)
    account.iam.create_user(UserName="ann")
    bucket = bucket_with(account, listing(account.arn("user/ann")))

    account.iam.delete_user(UserName="ann")

    assert not may_list(old, account.user("ann"), bucket)


@pytest.mark.upgrade("cdb732a")
def test_a_name_that_the_previous_release_freed_passes_on_no_allow(new_cluster: NewCluster) -> None:
    (node,) = new_cluster(1, binary=former_binary("cdb732a")).nodes
    account = Account(node)
    kept = account.user("bob")
    account.iam.create_user(UserName="ann")
    bucket = bucket_with(account, *(listing(account.arn(f"user/{it}")) for it in ("ann", "bob")))
    role = account.role("job", trust(account.arn("user/ann")))
    account.iam.delete_user(UserName="ann")

    node.switch_to(BINARY)

    eventually(lambda: "ann#" in str(account.iam.get_role(RoleName="job")), "the name is pinned")
    heir = account.user("ann")
    assert [may_list(node, it, bucket) for it in (heir, kept)] == [False, True]
    with refused("AccessDenied"):
        assume(account, heir, role)
    in_advance = bucket_with(account, listing(account.arn("user/cyd")))
    node.switch_to(BINARY)
    assert may_list(node, account.user("cyd"), in_advance)
