"""Only an owner publishes objects, and a bucket that is shown as private is private."""

import json
import pathlib
from collections.abc import Callable
from typing import Any

import pytest

from cluster import BINARY, Cluster, Node
from iam_accounts import Account, allow, client, enable_acls, policy
from kv import Kv
from minio_clients import Shell
from prerequisites import former_binary
from refusals import refused, send
from test_forms import post

ALL_USERS = 'uri="http://acs.amazonaws.com/groups/global/AllUsers"'


@pytest.fixture
def account(cluster: Cluster) -> Account:
    return Account(cluster.nodes[0])


def anonymous(node: Node, path: str) -> int:
    return int(send(node, "GET", f"/{path}", signed=False)[0])


def shown(node: Node, s3: Any, bucket: str) -> str:
    """Returns the access that `bucket info` shows, after checking that its other displays agree."""
    info = json.loads(node.cli("bucket", "info", bucket, "-o", "json").stdout)
    is_private = ["Public", "no"] in map(str.split, node.cli("bucket", "info", bucket).stdout.splitlines())
    status = s3.get_bucket_policy_status(Bucket=bucket)["PolicyStatus"]["IsPublic"]
    assert info["public"] == status == (not is_private) == (info["access"] != "private")
    return str(info["access"])


def publishing_writes(s3: Any, bucket: str) -> dict[str, Callable[[], int]]:
    """Returns each way to write a public object, by its key. A call returns the status."""
    place, public = {"Bucket": bucket}, {"ACL": "public-read"}

    def status(request: Callable[[], Any]) -> Callable[[], int]:
        def run() -> int:
            try:
                request()
            except s3.exceptions.ClientError as error:
                return int(error.response["ResponseMetadata"]["HTTPStatusCode"])
            return 200

        return run

    def multipart() -> None:
        upload = {**place, "Key": "parts"}
        upload["UploadId"] = s3.create_multipart_upload(**upload, **public)["UploadId"]
        etag = s3.upload_part(**upload, PartNumber=1, Body=b"x")["ETag"]
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})

    def form() -> int:
        fields = {"acl": "public-read", "success_action_status": "200"}
        signed = s3.generate_presigned_post(bucket, "form", fields, [dict([it]) for it in fields.items()])
        return int(post(signed["url"], signed["fields"]).status)

    s3.put_object(**place, Key="source", Body=b"x")
    return {
        "canned": status(lambda: s3.put_object(**place, Key="canned", **public)),
        "granted": status(lambda: s3.put_object(**place, Key="granted", GrantRead=ALL_USERS)),
        "appended": status(lambda: s3.put_object(**place, Key="appended", Body=b"x", WriteOffsetBytes=0, **public)),
        "copied": status(lambda: s3.copy_object(**place, Key="copied", CopySource=f"{bucket}/source", **public)),
        "parts": status(multipart),
        "form": form,
    }


@pytest.mark.parametrize("writer", ["owner", "grant", "user", "session", "policy"])
def test_an_acl_in_a_new_bucket_is_accepted_and_never_publishes(account: Account, writer: str) -> None:
    node, bucket, key = account.node, account.bucket(), account.key
    rights = allow(["s3:PutObject", "s3:GetObject"], f"arn:aws:s3:::{bucket}/*")
    if writer == "user":
        key = account.user("app", rights)
    elif writer == "session":
        key = account.narrow(key, rights)
    elif writer == "grant":
        key = Account(node).key
        node.cli("key", "grant", key[0], bucket, "--read", "--write")
    elif writer == "policy":
        key = Account(node).key
        account.s3.put_bucket_policy(Bucket=bucket, Policy=policy({**rights, "Principal": {"AWS": key[0]}}))
    writes = publishing_writes(client(node, "s3", key), bucket)

    assert {write() for write in writes.values()} == {200}
    account.s3.put_object_acl(Bucket=bucket, Key="source", ACL="private")
    with refused("NotImplemented"):
        account.s3.put_object_acl(Bucket=bucket, Key="source", ACL="public-read")

    for state in ("off", "on"):
        node.cli("bucket", "set", bucket, "--acls", state)
        assert {anonymous(node, f"{bucket}/{it}") for it in [*writes, "source"]} == {403}
        assert shown(node, account.s3, bucket) == "private"
        assert account.s3.get_object(Bucket=bucket, Key="parts")["Body"].read() == b"x"


def test_buckets_of_the_other_apis_have_object_acls_off(account: Account) -> None:
    node, names = account.node, [f"{it}-{account.number}" for it in ("cli", "kv", "listed")]
    node.cli("bucket", "create", names[0], "--owner", account.key[0])
    assert Kv(node, account.key).ask("PUT", names[1], kv="strong").status == 201
    account.s3.create_bucket(Bucket=names[2], ACL="public-read")

    for bucket in names:
        account.s3.put_object(Bucket=bucket, Key="k", ACL="public-read")
        assert anonymous(node, f"{bucket}/k") == 403
    assert (anonymous(node, names[2]), shown(node, account.s3, names[2])) == (200, "public")
    assert anonymous(node, f"{names[2]}/missing") == 404


def test_with_acls_on_only_those_whom_the_owner_allows_publish(account: Account) -> None:
    node, bucket, other = account.node, account.bucket(), Account(account.node)
    node.cli("bucket", "set", bucket, "--acls", "on")
    node.cli("key", "grant", other.key[0], bucket, "--read", "--write")
    writes, own_id = publishing_writes(other.s3, bucket), other.s3.list_buckets()["Owner"]["ID"]

    assert {write() for write in writes.values()} == {403}
    with refused("AccessDenied"):
        other.s3.put_object(Bucket=bucket, Key="k", GrantFullControl=f"id={own_id}")
    assert shown(node, account.s3, bucket) == "private"

    sharing = {**allow("s3:PutObjectAcl", f"arn:aws:s3:::{bucket}/*"), "Principal": {"AWS": own_id}}
    account.s3.put_bucket_policy(Bucket=bucket, Policy=policy(sharing))
    assert {write() for write in writes.values()} == {200}
    assert {anonymous(node, f"{bucket}/{it}") for it in writes} == {200}
    assert shown(node, account.s3, bucket) == "per_object"

    node.cli("bucket", "set", bucket, "--acls", "off")
    assert {anonymous(node, f"{bucket}/{it}") for it in writes} == {403}
    assert shown(node, account.s3, bucket) == "private"


def test_owning_an_object_does_not_allow_publishing_it(account: Account) -> None:
    bucket, other = account.bucket(), Account(account.node)
    enable_acls(account.s3, bucket)
    writing = {**allow("s3:PutObject", f"arn:aws:s3:::{bucket}/*"), "Principal": {"AWS": other.number}}
    account.s3.put_bucket_policy(Bucket=bucket, Policy=policy(writing))
    other.s3.put_object(Bucket=bucket, Key="k")

    other.s3.put_object_acl(Bucket=bucket, Key="k", ACL="bucket-owner-read")
    with refused("AccessDenied"):
        other.s3.put_object_acl(Bucket=bucket, Key="k", ACL="public-read")


@pytest.mark.parametrize("everyone", [False, True])
def test_a_policy_lets_no_other_account_change_who_has_access(account: Account, everyone: bool) -> None:
    place, other = {"Bucket": account.bucket()}, Account(account.node)
    principal = "*" if everyone else {"AWS": other.number}
    account.s3.put_bucket_policy(**place, Policy=policy({**allow("s3:*"), "Principal": principal}))
    other.s3.put_bucket_acl(**place, ACL="private")

    for change in (
        lambda: enable_acls(other.s3, place["Bucket"]),
        lambda: other.s3.put_bucket_acl(**place, ACL="public-read"),
        lambda: other.s3.delete_public_access_block(**place),
    ):
        with refused("AccessDenied"):
            change()


@pytest.mark.needs("mc")
def test_mc_calls_only_a_private_bucket_private(account: Account, tmp_path: pathlib.Path) -> None:
    bucket, sh = account.bucket(), Shell(account.node.s3_port, account.key, tmp_path)
    enable_acls(account.s3, bucket)
    assert "`private`" in sh(f"mc anonymous get store/{bucket}")

    account.s3.put_object(Bucket=bucket, Key="k", ACL="public-read")

    assert "`custom`" in sh(f"mc anonymous get store/{bucket}")
    assert "`download`" in sh(f"mc anonymous set download store/{bucket}")
    assert "`custom`" in sh(f"mc anonymous set private store/{bucket}")
    with refused("NoSuchBucketPolicy"):
        account.s3.get_bucket_policy(Bucket=bucket)


def test_a_bucket_that_a_network_may_read_is_not_shown_as_private(account: Account) -> None:
    node, bucket = account.node, account.bucket()
    network = {"Principal": "*", "Condition": {"IpAddress": {"aws:SourceIp": "127.0.0.1/32"}}}
    account.s3.put_bucket_policy(Bucket=bucket, Policy=policy({**allow("s3:ListBucket"), **network}))

    assert anonymous(node, bucket) == 200
    assert json.loads(node.cli("bucket", "info", bucket, "-o", "json").stdout)["access"] == "public"


@pytest.mark.upgrade("cdb732a")
def test_buckets_of_the_previous_release_keep_their_public_objects(new_cluster: Callable[..., Cluster]) -> None:
    node = new_cluster(1, binary=former_binary("cdb732a")).nodes[0]
    former, heir = Account(node), Account(node)
    bucket, plain = former.bucket(), heir.bucket()
    former.s3.put_object(Bucket=bucket, Key="old", ACL="public-read")
    node.cli("bucket", "set-owner", bucket, heir.key[0])

    node.switch_to(BINARY)

    heir.s3.put_object(Bucket=bucket, Key="new", ACL="public-read")
    assert [anonymous(node, f"{bucket}/{it}") for it in ("old", "new")] == [200, 200]
    assert [shown(node, heir.s3, it) for it in (bucket, plain)] == ["per_object", "private"]
    with refused("AccessDenied"):
        former.s3.put_object_acl(Bucket=bucket, Key="old", ACL="private")
    node.cli("bucket", "set", bucket, "--acls", "off")
    assert (anonymous(node, f"{bucket}/old"), shown(node, heir.s3, bucket)) == (403, "private")
