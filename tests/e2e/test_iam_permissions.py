"""Every IAM action is denied without its own permission for its own resource."""

import pathlib
import re

import pytest
from botocore import xform_name
from botocore.exceptions import ClientError

from iam_accounts import FULL_ACCESS, Account, allow, client, deny, policy, session_key, trust
from refusals import refused

TABLE = pathlib.Path(__file__).parents[2] / "src/access/iam_api/table.rs"
DOCUMENT = policy(allow("s3:GetObject"))
# The account number replaces this placeholder.
ACCOUNT = "arn:aws:iam::NUMBER:"
USER, GROUP, ROLE, POLICY = "user/team/U", "group/team/G", "role/team/R", "policy/team/P"
PROVIDER = "oidc-provider/sso.invalid"
SELECTORS = {
    USER: {"UserName": "u"},
    GROUP: {"GroupName": "g"},
    ROLE: {"RoleName": "r"},
    POLICY: {"PolicyArn": ACCOUNT + POLICY},
    PROVIDER: {"OpenIDConnectProviderArn": ACCOUNT + PROVIDER},
}
KEY = {"AccessKeyId": "AKIAAAAAAAAAAAAAAAAA"}
KEY_CHANGES = ("CreateAccessKey", "UpdateAccessKey", "DeleteAccessKey")
# The resource and the further parameters of each action. No request removes an entity that a later request needs.
REQUESTS = {
    "CreateUser": ("user/new/n", {"UserName": "n", "Path": "/new/"}),
    "CreateGroup": ("group/new/n", {"GroupName": "n", "Path": "/new/"}),
    "CreateRole": ("role/new/n", {"RoleName": "n", "Path": "/new/", "AssumeRolePolicyDocument": trust("*")}),
    "CreatePolicy": ("policy/new/n", {"PolicyName": "n", "Path": "/new/", "PolicyDocument": DOCUMENT}),
    "CreateOpenIDConnectProvider": ("oidc-provider/n.invalid", {"Url": "https://n.invalid", "ClientIDList": ["a"]}),
    "DeleteOpenIDConnectProvider": (
        "oidc-provider/n.invalid",
        {"OpenIDConnectProviderArn": ACCOUNT + "oidc-provider/n.invalid"},
    ),
    "UpdateAccessKey": (USER, {**KEY, "Status": "Active"}),
    "DeleteAccessKey": (USER, KEY),
    "AddUserToGroup": (GROUP, {"UserName": "u"}),
    "RemoveUserFromGroup": (GROUP, {"UserName": "u"}),
    "UpdateRoleDescription": (ROLE, {"Description": "d"}),
    "UpdateAssumeRolePolicy": (ROLE, {"PolicyDocument": trust("*")}),
    "CreatePolicyVersion": (POLICY, {"PolicyDocument": DOCUMENT}),
    "AddClientIDToOpenIDConnectProvider": (PROVIDER, {"ClientID": "b"}),
    "RemoveClientIDFromOpenIDConnectProvider": (PROVIDER, {"ClientID": "b"}),
    "UpdateOpenIDConnectProviderThumbprint": (PROVIDER, {"ThumbprintList": ["0" * 40]}),
}
for name in ("GetPolicyVersion", "DeletePolicyVersion", "SetDefaultPolicyVersion"):
    REQUESTS[name] = (POLICY, {"VersionId": "v1"})
for resource, names in {
    None: "ListUsers ListGroups ListRoles ListPolicies ListOpenIDConnectProviders GetAccountSummary "
    "ListVirtualMFADevices",
    USER: "GetUser UpdateUser DeleteUser ListGroupsForUser CreateAccessKey ListAccessKeys ListMFADevices "
    "ListSSHPublicKeys ListSigningCertificates ListServiceSpecificCredentials GetLoginProfile DeleteLoginProfile",
    GROUP: "GetGroup UpdateGroup DeleteGroup",
    ROLE: "GetRole UpdateRole DeleteRole ListInstanceProfilesForRole",
    POLICY: "GetPolicy DeletePolicy ListPolicyVersions ListEntitiesForPolicy",
    PROVIDER: "GetOpenIDConnectProvider",
}.items():
    REQUESTS |= {name: (resource, {}) for name in names.split()}
for kind, resource in (("User", USER), ("Group", GROUP), ("Role", ROLE)):
    REQUESTS |= {
        f"Put{kind}Policy": (resource, {"PolicyName": "p", "PolicyDocument": DOCUMENT}),
        f"Get{kind}Policy": (resource, {"PolicyName": "p"}),
        f"Delete{kind}Policy": (resource, {"PolicyName": "p"}),
        f"List{kind}Policies": (resource, {}),
        f"Attach{kind}Policy": (resource, {"PolicyArn": FULL_ACCESS}),
        f"Detach{kind}Policy": (resource, {"PolicyArn": FULL_ACCESS}),
        f"ListAttached{kind}Policies": (resource, {}),
    }
for kind, resource in (("User", USER), ("Role", ROLE), ("Policy", POLICY), ("OpenIDConnectProvider", PROVIDER)):
    REQUESTS |= {
        f"Tag{kind}": (resource, {"Tags": [{"Key": "k", "Value": "v"}]}),
        f"Untag{kind}": (resource, {"TagKeys": ["k"]}),
        f"List{kind}Tags": (resource, {}),
    }


@pytest.fixture(scope="module")
def account(cluster):
    """Returns an account whose entities cannot be deleted, because a policy is attached to them."""
    account = Account(cluster.nodes[0])
    iam = account.iam
    arn = iam.create_policy(PolicyName="P", Path="/team/", PolicyDocument=DOCUMENT)["Policy"]["Arn"]
    iam.create_user(UserName="U", Path="/team/")
    iam.create_group(GroupName="G", Path="/team/")
    iam.create_role(RoleName="R", Path="/team/", AssumeRolePolicyDocument=trust("*"))
    iam.create_open_id_connect_provider(Url="https://sso.invalid", ClientIDList=["a"])
    iam.attach_user_policy(UserName="U", PolicyArn=arn)
    iam.attach_group_policy(GroupName="G", PolicyArn=arn)
    iam.attach_role_policy(RoleName="R", PolicyArn=arn)
    return account


@pytest.fixture(scope="module")
def callers(account):
    keys = {
        "tester": account.user("tester"),
        "user without a policy": account.user("nobody"),
        "root session for S3": account.narrow(account.key, allow("s3:*")),
    }
    return {name: client(account.node, "iam", key) for name, key in keys.items()}


def call(account, iam, action):
    """Returns the error code of the action's request, or None if the request succeeds."""
    resource, parameters = REQUESTS[action]
    parameters = {**SELECTORS.get(resource, {}), **parameters}
    parameters = {
        name: value.replace("NUMBER", account.number) if name.endswith("Arn") else value
        for name, value in parameters.items()
    }
    try:
        getattr(iam, xform_name(action))(**parameters)
    except ClientError as error:
        return error.response["Error"]["Code"]
    return None


def test_every_action_has_a_request():
    assert set(re.findall(r"^    (\w+): (?:Read|Change)\(", TABLE.read_text(), re.MULTILINE)) == set(REQUESTS)


@pytest.mark.parametrize("action", sorted(REQUESTS))
def test_an_action_needs_its_own_permission(account, callers, action):
    resource = account.arn(REQUESTS[action][0]) if REQUESTS[action][0] else "*"

    def call_with(*statements):
        account.iam.put_user_policy(UserName="tester", PolicyName="main", PolicyDocument=policy(*statements))
        return call(account, callers["tester"], action)

    assert call(account, callers["user without a policy"], action) == "AccessDenied"
    assert call(account, callers["root session for S3"], action) == "AccessDenied"
    assert call_with(allow("*"), deny(f"iam:{action}", resource)) == "AccessDenied"
    assert call_with(allow(f"iam:{action}", resource)) in (None, "NoSuchEntity", "DeleteConflict")


@pytest.mark.parametrize("action", KEY_CHANGES)
def test_no_session_changes_keys(account, action):
    role = account.role(action, trust(account.arn("root")), allow("*"))
    sessions = [
        account.narrow(account.key, allow("*")),
        session_key(account.sts.get_session_token()),
        session_key(account.sts.assume_role(RoleArn=role, RoleSessionName="admin")),
    ]

    for key in sessions:
        assert call(account, client(account.node, "iam", key), action) == "AccessDenied"


@pytest.mark.parametrize("restriction", ["--policy", "--expires"])
def test_no_narrowed_or_expiring_key_changes_keys(account, restriction, tmp_path):
    (tmp_path / "policy.json").write_text(policy(allow("*")))
    key = account.user(restriction.lstrip("-"), allow("*"))
    iam = client(account.node, "iam", key)
    value = str(tmp_path / "policy.json") if restriction == "--policy" else "30d"
    assert call(account, iam, "CreateAccessKey") is None

    account.node.cli("user", "key", "set", key[0], restriction, value, "--account", account.number)

    assert call(account, iam, "ListAccessKeys") is None
    assert [call(account, iam, action) for action in KEY_CHANGES] == ["AccessDenied"] * len(KEY_CHANGES)


def test_a_user_manages_only_the_keys_that_its_policy_names(account):
    own_keys = allow("iam:*AccessKey*", "arn:aws:iam::*:user/${aws:username}")
    iam = client(account.node, "iam", account.user("self", own_keys))
    foreign = account.iam.create_access_key(UserName="U")["AccessKey"]["AccessKeyId"]
    root = account.iam.create_access_key()["AccessKey"]["AccessKeyId"]

    assert iam.create_access_key()["AccessKey"]["UserName"] == "self"
    assert len(iam.list_access_keys()["AccessKeyMetadata"]) == 2
    with refused("AccessDenied"):
        iam.create_access_key(UserName="U")
    for key_id in (foreign, root):
        with refused("NoSuchEntity"):
            iam.delete_access_key(AccessKeyId=key_id)
        with refused("NoSuchEntity"):
            iam.update_access_key(UserName="self", AccessKeyId=key_id, Status="Inactive")


def test_renaming_and_tagging_at_creation_need_further_permissions(account):
    statement = allow(["iam:CreateUser", "iam:UpdateUser"], account.arn("user/mine/*"))
    iam = client(account.node, "iam", account.user("manager", statement))
    iam.create_user(UserName="a", Path="/mine/")

    iam.update_user(UserName="a", NewUserName="b")
    with refused("AccessDenied"):
        iam.update_user(UserName="b", NewPath="/admins/")
    with refused("AccessDenied"):
        iam.create_user(UserName="c", Path="/mine/", Tags=[{"Key": "team", "Value": "admins"}])
