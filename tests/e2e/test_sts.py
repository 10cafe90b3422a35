"""Temporary credentials: how STS issues them, where they work, and when they end."""

import datetime
import urllib.parse

import pytest
from botocore.exceptions import ClientError
from minio import Minio
from minio.credentials import AssumeRoleProvider
from urllib3 import encode_multipart_formdata

from cluster import until
from iam_accounts import Account, allow, client, deny, policy, session_key, trust
from refusals import refused, send

PLACEHOLDER = {"RoleArn": "arn:xxx:xxx:xxx:xxxx", "RoleSessionName": "session"}


@pytest.fixture
def account(cluster):
    return Account(cluster.nodes[0])


def assume(account, key, role, **more):
    return client(account.node, "sts", key).assume_role(RoleArn=role, RoleSessionName="session", **more)


def error_code(request, **parameters):
    try:
        request(**parameters)
    except ClientError as error:
        return error.response["Error"]["Code"]
    return None


def fetch(node, url):
    parts = urllib.parse.urlsplit(url)
    status, _, body = send(node, "GET", f"{parts.path}?{parts.query}", signed=False)
    return status, body


def test_get_caller_identity_names_each_kind_of_caller(account):
    key = account.user("alice", deny("*"))
    assumed = assume(account, account.key, account.role("app", trust(account.arn("root")), Path="/team/"))

    def identity(key):
        return client(account.node, "sts", key).get_caller_identity()

    assert identity(account.key)["Arn"] == account.arn("root") and len(account.number) == 12
    assert identity(key)["Arn"] == account.arn("user/alice")
    assert identity(key)["UserId"] == account.iam.get_user(UserName="alice")["User"]["UserId"]
    role = identity(session_key(assumed))
    assert role["Arn"] == f"arn:aws:sts::{account.number}:assumed-role/app/session"
    assert assumed["AssumedRoleUser"] == {"Arn": role["Arn"], "AssumedRoleId": role["UserId"]}
    status, body = fetch(account.node, account.sts.generate_presigned_url("get_caller_identity", HttpMethod="GET"))
    assert status == 200 and account.arn("root").encode() in body


def test_a_session_works_in_headers_presigned_urls_and_forms(account):
    node, bucket = account.node, account.bucket()
    key = account.narrow(account.key, allow("s3:*", f"arn:aws:s3:::{bucket}/table/*"))
    s3, legacy = client(node, "s3", key), client(node, "s3", key, signature_version="s3")
    account.s3.put_object(Bucket=bucket, Key="private", Body=b"secret")

    s3.put_object(Bucket=bucket, Key="table/a", Body=b"1")
    with refused("AccessDenied"):
        s3.get_object(Bucket=bucket, Key="private")
    with refused("AccessDenied"):
        s3.copy_object(Bucket=bucket, Key="table/b", CopySource=f"{bucket}/private")
    for signer in (s3, legacy):
        for name, readable, written in (("table/a", 200, 204), ("private", 403, 403)):
            url = signer.generate_presigned_url("get_object", {"Bucket": bucket, "Key": name})
            assert fetch(node, url)[0] == readable, url
            fields = signer.generate_presigned_post(bucket, name)["fields"]
            body, content_type = encode_multipart_formdata({**fields, "file": ("file", b"2")})
            response = send(node, "POST", f"/{bucket}", {"content-type": content_type}, body, signed=False)
            assert response[0] == written, response


def test_minio_clients_obtain_a_session_without_a_role(account):
    bucket = account.bucket()
    key = account.user("alice", allow("s3:*"))
    provider = AssumeRoleProvider(
        sts_endpoint=account.node.endpoint, access_key=key[0], secret_key=key[1], policy=policy(allow("s3:Get*"))
    )
    account.s3.put_object(Bucket=bucket, Key="a", Body=b"123")

    minio = Minio(endpoint=f"127.0.0.1:{account.node.s3_port}", credentials=provider, secure=False)

    assert minio.stat_object(bucket_name=bucket, object_name="a").size == 3


def test_a_session_never_has_more_rights_than_its_source(account):
    node, bucket = account.node, account.bucket()
    role = account.role("admin", trust("*"), allow("*"))
    reader = account.user("reader", allow("s3:GetObject"))
    with refused("AccessDenied"):
        client(node, "s3", account.narrow(reader, allow("*"))).put_object(Bucket=bucket, Key="a")

    sts = client(node, "sts", account.narrow(account.key, allow("s3:GetObject")))
    with refused("AccessDenied"):
        sts.get_session_token()
    with refused("AccessDenied"):
        sts.assume_role(**PLACEHOLDER)
    with refused("AccessDenied"):
        sts.assume_role(**PLACEHOLDER, Policy=policy(allow("*")))
    with refused("AccessDenied"):
        sts.assume_role(RoleArn=role, RoleSessionName="session")

    limited = client(node, "s3", session_key(assume(account, account.key, role, Policy=policy(allow("s3:List*")))))
    limited.list_objects_v2(Bucket=bucket)
    with refused("AccessDenied"):
        limited.put_object(Bucket=bucket, Key="a")


def test_a_deny_prevents_sessions_without_a_role(account):
    sts = client(account.node, "sts", account.user("alice", deny("sts:*", account.arn("user/alice"))))

    with refused("AccessDenied"):
        sts.get_session_token()
    with refused("AccessDenied"):
        sts.assume_role(**PLACEHOLDER)


def test_session_tags_need_a_role_that_allows_them(account):
    bucket, tags = account.bucket(), [{"Key": "team", "Value": "red"}]
    tagging = trust("*", Action=["sts:AssumeRole", "sts:TagSession"])
    role = account.role("tagged", tagging, allow("s3:PutObject", f"arn:aws:s3:::{bucket}/${{aws:PrincipalTag/team}}/*"))
    s3 = client(account.node, "s3", session_key(assume(account, account.key, role, Tags=tags)))

    s3.put_object(Bucket=bucket, Key="red/a")
    with refused("AccessDenied"):
        s3.put_object(Bucket=bucket, Key="blue/a")
    with refused("AccessDenied"):
        assume(account, account.key, account.role("untagged", trust("*")), Tags=tags)
    with refused("ValidationError"):
        account.sts.assume_role(**PLACEHOLDER, Tags=tags)


def test_the_trust_policy_decides_who_assumes_a_role(cluster, account):
    other = Account(cluster.nodes[0])
    named, permitted = account.user("named"), account.user("permitted", allow("sts:AssumeRole"))
    for_user = account.role("for-user", trust(account.arn("user/named")))
    for_account = account.role("for-account", trust(account.arn("root")))
    external = {"StringEquals": {"sts:ExternalId": "shared"}}
    for_partner = account.role("for-partner", trust(other.arn("root"), Condition=external), allow("s3:*"))

    assume(account, named, for_user)
    assume(account, permitted, for_account)
    partner = session_key(assume(account, other.key, for_partner, ExternalId="shared"))

    client(account.node, "s3", partner).put_object(Bucket=account.bucket(), Key="a")
    account.iam.put_user_policy(UserName="named", PolicyName="no", PolicyDocument=policy(deny("sts:*", for_user)))
    for key, role, more in (
        (named, for_user, {}),
        (named, for_account, {}),
        (permitted, for_user, {}),
        (other.key, for_account, {}),
        (other.key, for_partner, {}),
        (other.key, for_partner, {"ExternalId": "wrong"}),
        (other.user("plain"), for_partner, {"ExternalId": "shared"}),
        (account.key, account.arn("role/missing"), {}),
    ):
        with refused("AccessDenied", status=403):
            assume(account, key, role, **more)


def test_durations_and_policies_are_validated(account):
    role = account.role("app", trust("*"), allow("sts:AssumeRole"), MaxSessionDuration=7200)

    before = datetime.datetime.now(datetime.timezone.utc).replace(microsecond=0)
    response = assume(account, account.key, role, DurationSeconds=7200)
    after = datetime.datetime.now(datetime.timezone.utc)

    assert before <= response["Credentials"]["Expiration"] - datetime.timedelta(hours=2) <= after
    with refused("ValidationError", status=400):
        assume(account, account.key, role, DurationSeconds=7201)
    assume(account, session_key(response), role)
    with refused("ValidationError", status=400):
        assume(account, session_key(response), role, DurationSeconds=3601)
    unchecked = client(account.node, "sts", account.key, parameter_validation=False)
    for document in ("", " ", "{}"):
        with refused("MalformedPolicyDocument", "ValidationError", status=400):
            unchecked.assume_role(**PLACEHOLDER, Policy=document)
    with refused("PackedPolicyTooLarge", status=400):
        account.narrow(account.key, allow("s3:*", [f"arn:aws:s3:::bucket/{number:0100}" for number in range(70)]))


def test_a_session_ends_with_its_key_or_its_role(account):
    node, key = account.node, account.user("alice", allow("s3:*"))
    own = session_key(client(node, "sts", key).get_session_token())
    role = account.role("app", trust(account.arn("root")), allow("s3:*"))
    assumed = session_key(assume(account, account.key, role))
    ended = ("InvalidToken", "InvalidAccessKeyId")
    for session in (own, assumed):
        client(node, "s3", session).list_buckets()
    for mismatched in ((*own[:2], assumed[2]), (*own[:2], own[2][:-8]), own[:2], (*key, own[2])):
        with refused(*ended):
            client(node, "s3", mismatched).list_buckets()

    account.iam.update_access_key(UserName="alice", AccessKeyId=key[0], Status="Inactive")
    account.iam.delete_role_policy(RoleName="app", PolicyName="main")
    with refused("AccessDenied"):
        client(node, "s3", assumed).list_buckets()
    account.iam.delete_role(RoleName="app")
    account.role("app", trust(account.arn("root")), allow("s3:*"))

    for session in (own, assumed):
        with refused(*ended):
            client(node, "s3", session).list_buckets()


@pytest.mark.lengthy
def test_sessions_and_revocation_survive_the_loss_of_the_issuing_node(new_cluster):
    first, second, third = new_cluster().nodes
    account = Account(first)
    bucket, key = account.bucket(), account.user("alice", allow("s3:*"))
    session = account.narrow(key, allow("s3:*"))
    s3, iam = client(third, "s3", session), client(second, "iam", account.key)

    first.kill()

    until(lambda: error_code(s3.put_object, Bucket=bucket, Key="a") is None, 30, lambda: "the session does not work")
    disable = {"UserName": "alice", "AccessKeyId": key[0], "Status": "Inactive"}
    until(lambda: error_code(iam.update_access_key, **disable) is None, 30, lambda: "the key cannot be disabled")
    first.start(wait="ready")
    for node in (first, second, third):
        list_buckets = client(node, "s3", session).list_buckets
        until(
            lambda request=list_buckets: error_code(request) in ("InvalidToken", "InvalidAccessKeyId"),
            30,
            lambda: "a node still accepts the session",
        )
