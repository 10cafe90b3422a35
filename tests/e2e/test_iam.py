"""The IAM API: users, keys, groups, roles and policies, as boto3 and the AWS CLI manage them."""

import concurrent.futures
import json
import pathlib
import sys
import urllib.parse

import pytest
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.exceptions import ClientError

from cluster import REGION, until
from iam_accounts import FULL_ACCESS, Account, allow, client, deny, policy, trust
from programs import run
from refusals import refused, send

FORM = {"content-type": "application/x-www-form-urlencoded"}


@pytest.fixture
def account(cluster):
    return Account(cluster.nodes[0])


def signed_headers(account, body, service="iam"):
    request = AWSRequest("POST", f"{account.node.endpoint}/", headers=FORM, data=body)
    SigV4Auth(Credentials(*account.key), service, REGION).add_auth(request)
    return dict(request.headers)


def post(account, body, headers=None):
    """Returns the status and the text of the response to a form body."""
    headers = signed_headers(account, body) if headers is None else headers
    status, _, text = send(account.node, "POST", "/", headers, body, signed=False)
    return status, text.decode()


def test_a_user_has_the_rights_of_its_policies_and_groups(account):
    bucket = account.bucket()
    s3 = client(account.node, "s3", account.user("alice"))
    with refused("AccessDenied"):
        s3.put_object(Bucket=bucket, Key="a", Body=b"1")

    account.iam.create_group(GroupName="writers")
    account.iam.attach_group_policy(GroupName="writers", PolicyArn=FULL_ACCESS)
    account.iam.add_user_to_group(GroupName="writers", UserName="alice")
    s3.put_object(Bucket=bucket, Key="a", Body=b"1")

    document = policy(deny("s3:PutObject", f"arn:aws:s3:::{bucket}/locked/*"))
    account.iam.put_user_policy(UserName="alice", PolicyName="locked", PolicyDocument=document)
    with refused("AccessDenied"):
        s3.put_object(Bucket=bucket, Key="locked/a", Body=b"1")
    assert s3.get_object(Bucket=bucket, Key="a")["Body"].read() == b"1"

    account.iam.remove_user_from_group(GroupName="writers", UserName="alice")
    with refused("AccessDenied"):
        s3.get_object(Bucket=bucket, Key="a")


def test_the_default_version_of_a_managed_policy_applies(account):
    iam, s3 = account.iam, client(account.node, "s3", account.user("alice"))
    arn = iam.create_policy(PolicyName="list", Path="/team/", PolicyDocument=policy(deny("s3:*")))["Policy"]["Arn"]
    assert arn == account.arn("policy/team/list")
    iam.attach_user_policy(UserName="alice", PolicyArn=arn)
    document = policy(allow("s3:ListAllMyBuckets"))
    assert iam.create_policy_version(PolicyArn=arn, PolicyDocument=document)["PolicyVersion"]["VersionId"] == "v2"
    with refused("AccessDenied"):
        s3.list_buckets()

    iam.set_default_policy_version(PolicyArn=arn, VersionId="v2")

    s3.list_buckets()
    assert iam.get_policy_version(PolicyArn=arn, VersionId="v2")["PolicyVersion"]["Document"] == json.loads(document)
    described = iam.get_policy(PolicyArn=arn)["Policy"]
    assert (described["DefaultVersionId"], described["AttachmentCount"]) == ("v2", 1)
    assert [it["UserName"] for it in iam.list_entities_for_policy(PolicyArn=arn)["PolicyUsers"]] == ["alice"]
    assert [it["Arn"] for it in iam.list_policies(Scope="Local")["Policies"]] == [arn]
    assert FULL_ACCESS in [it["Arn"] for it in iam.list_policies(Scope="AWS")["Policies"]]
    with refused("DeleteConflict", status=409):
        iam.delete_policy_version(PolicyArn=arn, VersionId="v2")
    with refused("DeleteConflict", status=409):
        iam.delete_policy(PolicyArn=arn)
    for _ in range(3):
        iam.create_policy_version(PolicyArn=arn, PolicyDocument=document)
    with refused("LimitExceeded", status=409):
        iam.create_policy_version(PolicyArn=arn, PolicyDocument=document)
    versions = iam.list_policy_versions(PolicyArn=arn)["Versions"]
    assert [it["VersionId"] for it in versions] == ["v5", "v4", "v3", "v2", "v1"]


def test_a_disabled_or_deleted_key_stops_working(account):
    key = account.user("alice", allow("s3:*"))
    s3, which = client(account.node, "s3", key), {"UserName": "alice", "AccessKeyId": key[0]}

    account.iam.update_access_key(**which, Status="Inactive")
    with refused("InvalidAccessKeyId"):
        s3.list_buckets()
    with refused("InvalidClientTokenId", status=403):
        client(account.node, "sts", key).get_caller_identity()
    account.iam.update_access_key(**which, Status="Active")
    s3.list_buckets()
    with refused("DeleteConflict"):
        account.iam.delete_user(UserName="alice")
    account.iam.delete_access_key(**which)
    with refused("InvalidAccessKeyId"):
        s3.list_buckets()


def test_listings_are_sorted_filtered_and_paginated(account):
    for name, path in (("d", "/x/"), ("C", "/x/y/"), ("b", "/"), ("a", "/x/")):
        account.iam.create_user(UserName=name, Path=path)

    pages = account.iam.get_paginator("list_users").paginate(PathPrefix="/x/", PaginationConfig={"PageSize": 2})

    assert [[user["UserName"] for user in page["Users"]] for page in pages] == [["a", "C"], ["d"]]
    assert account.iam.get_account_summary()["SummaryMap"]["Users"] == 4
    with refused("EntityAlreadyExists", status=409):
        account.iam.create_user(UserName="c")


def test_roles_and_providers_keep_their_attributes_and_text(account):
    iam, text = account.iam, "<b>&amp; 100% +"
    tags = [{"Key": "a", "Value": "1 + 1"}, {"Key": "b", "Value": ""}]
    account.role("app", trust(account.arn("root")), Description=text, Tags=tags)
    iam.untag_role(RoleName="app", TagKeys=["b"])
    iam.update_role(RoleName="app", MaxSessionDuration=7200)
    role = iam.get_role(RoleName="APP")["Role"]
    assert (role["Description"], role["MaxSessionDuration"], role["Tags"]) == (text, 7200, tags[:1])
    assert role["AssumeRolePolicyDocument"] == json.loads(trust(account.arn("root")))

    created = iam.create_open_id_connect_provider(Url="https://sso.invalid/realm", ClientIDList=["a"], Tags=tags)
    which = {"OpenIDConnectProviderArn": created["OpenIDConnectProviderArn"]}
    assert which["OpenIDConnectProviderArn"] == account.arn("oidc-provider/sso.invalid/realm")
    iam.add_client_id_to_open_id_connect_provider(**which, ClientID="b")
    iam.remove_client_id_from_open_id_connect_provider(**which, ClientID="a")
    provider = iam.get_open_id_connect_provider(**which)
    assert (provider["Url"], provider["ClientIDList"], provider["Tags"]) == ("sso.invalid/realm", ["b"], tags)


def test_an_account_cannot_reach_the_entities_of_another_account(cluster, account):
    other = Account(cluster.nodes[0])
    key = other.user("alice")
    arn = other.iam.create_policy(PolicyName="p", PolicyDocument=policy(allow("s3:*")))["Policy"]["Arn"]
    account.iam.create_policy(PolicyName="p", PolicyDocument=policy(allow("s3:*")))
    account.user("alice")

    with refused("NoSuchEntity", status=404):
        account.iam.delete_policy(PolicyArn=arn)
    with refused("NoSuchEntity", status=404):
        account.iam.attach_user_policy(UserName="alice", PolicyArn=arn)
    with refused("NoSuchEntity", status=404):
        account.iam.delete_access_key(UserName="alice", AccessKeyId=key[0])


def test_concurrent_changes_through_all_nodes_are_not_lost(cluster, account):
    clients = [client(node, "iam", account.key) for node in cluster.nodes]

    def create(number):
        def attempt():
            try:
                clients[number % 3].create_user(UserName=f"user-{number}")
            except ClientError as error:
                code = error.response["Error"]["Code"]
                assert code in ("Throttling", "ServiceUnavailable", "EntityAlreadyExists"), error
                return code == "EntityAlreadyExists"
            return True

        until(attempt, 30, lambda: f"user-{number} cannot be created")

    with concurrent.futures.ThreadPoolExecutor(6) as pool:
        list(pool.map(create, range(12)))

    for iam in clients:
        until(lambda iam=iam: len(iam.list_users()["Users"]) == 12, 10, lambda: "a user is missing")


@pytest.mark.parametrize(
    ("form", "status", "code"),
    [
        ("Version=2010-05-08", 400, "MissingAction"),
        ("Action=CreateLoginProfile&UserName=a", 400, "InvalidAction"),
        ("Action=CreateUser&Version=2011-06-15&UserName=a", 400, "InvalidAction"),
        ("Action=CreateUser", 400, "ValidationError"),
        ("Action=CreateUser&UserName=a%2Fb", 400, "ValidationError"),
        ("Action=CreateUser&UserName=a&UserName=b", 400, "ValidationError"),
        ("Action=CreateUser&UserName=a&PermissionsBoundary=" + urllib.parse.quote(FULL_ACCESS), 400, "ValidationError"),
        ("Action=CreateUser&UserName=a&Tags.member.2.Key=k&Tags.member.2.Value=v", 400, "ValidationError"),
        ("Action=CreateUser&UserName=%ff", 400, "MalformedQueryString"),
        ("Action=CreatePolicy&PolicyName=a&PolicyDocument=%7B", 400, "MalformedPolicyDocument"),
        pytest.param("Action=CreateUser&UserName=" + "a" * 2**18, 413, "RequestEntityTooLarge", id="oversized"),
    ],
)
def test_bad_input_is_rejected_and_changes_nothing(unchanged_account, form, status, code):
    response = post(unchanged_account, form.encode())

    assert response[0] == status and f"<Code>{code}</Code>" in response[1], response
    assert unchanged_account.iam.list_users()["Users"] == []


@pytest.fixture(scope="module")
def unchanged_account(cluster):
    return Account(cluster.nodes[0])


def test_the_signature_must_cover_the_body_and_name_the_service(unchanged_account):
    account, body = unchanged_account, b"Action=CreateUser&UserName=a"
    attempts = {
        "unsigned": FORM,
        "another body": signed_headers(account, b"Action=CreateUser&UserName=b"),
        "s3": signed_headers(account, body, "s3"),
        "sts": signed_headers(account, body, "sts"),
    }

    for name, headers in attempts.items():
        status, text = post(account, body, headers)
        assert status in (400, 403) and "<ErrorResponse" in text, (name, text)

    assert account.iam.list_users()["Users"] == []
    assert post(account, b"Action=ListUsers")[0] == 200
    assert account.node.metric("quorate_iam_requests_total") >= len(attempts)


def test_the_aws_cli_creates_a_user_that_assumes_a_role_through_a_profile(account, tmp_path):
    bucket, config = account.bucket(), tmp_path / "config"

    def aws(*arguments):
        output = run(
            [pathlib.Path(sys.executable).parent / "aws", *arguments],
            HOME=tmp_path,
            AWS_CONFIG_FILE=config,
            AWS_ENDPOINT_URL=account.node.endpoint,
            AWS_DEFAULT_REGION=REGION,
            AWS_EC2_METADATA_DISABLED="true",
        )
        return json.loads(output)

    def profile(name, key):
        return f"[profile {name}]\naws_access_key_id = {key[0]}\naws_secret_access_key = {key[1]}\n"

    config.write_text(profile("root", account.key))
    user = aws("--profile", "root", "iam", "create-user", "--user-name", "ci")["User"]
    key = account.iam.create_access_key(UserName="ci")["AccessKey"]
    role = account.role("deploy", trust(user["Arn"]), allow("s3:PutObject"))
    config.write_text(
        profile("ci", (key["AccessKeyId"], key["SecretAccessKey"]))
        + f"[profile deploy]\nrole_arn = {role}\nsource_profile = ci\n"
    )

    aws("--profile", "deploy", "s3api", "put-object", "--bucket", bucket, "--key", "release")

    assert account.s3.head_object(Bucket=bucket, Key="release")["ContentLength"] == 0
