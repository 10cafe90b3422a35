"""Compares the changes to identities that Quorate and a real MinIO server permit under each admin action.

Quorate also receives each change through the IAM API, which must not permit more than MinIO's command does.
"""

import collections
import dataclasses
import json
from collections.abc import Callable
from typing import Any

import pytest
from botocore.exceptions import ClientError

from iam_accounts import Key, allow, policy
from policy_comparison import BUCKETS, GROUP, USER, Server, Statement
from test_minio_admin import PREFIX, encrypt
from test_minio_import import minio  # noqa: F401 (a fixture)
from test_policy_differential import Servers, servers  # noqa: F401 (a fixture)

ACTIONS = """CreateUser DeleteUser EnableUser DisableUser AddUserToGroup RemoveUserFromGroup EnableGroup DisableGroup
    CreatePolicy DeletePolicy AttachUserOrGroupPolicy UpdatePolicyAssociation CreateServiceAccount UpdateServiceAccount
    RemoveServiceAccount Heal"""
ADMIN, SECRET = "the-administrator", "user-secret"
READ = json.loads(policy(allow(["s3:GetObject"], ["arn:aws:s3:::*"])))


@dataclasses.dataclass(frozen=True)
class Write:
    """A request, the same change in the IAM API, and the request that undoes both.

    A request without `undo` repeats the current state, or fails after it has been authorized.
    """

    line: str
    document: Any = None
    iam: Callable[[Any], object] | None = None
    undo: "Write | None" = None
    preparation: "Write | None" = None

    def send(self, server: Server, key: Key) -> tuple[int, str]:
        body = b"" if self.document is None else json.dumps(self.document).encode()
        if body and any(it in self.line for it in ("add-user", "service-account", "idp/")):
            body = encrypt(body, key[1])
        return server.send(key, self.line.replace(" ", " " + PREFIX), body)

    def is_permitted(self, server: Server, key: Key) -> bool:
        if self.preparation:
            assert self.preparation.send(server, server.root)[0] < 300, self.preparation
        status, text = self.send(server, key)
        if status < 300:
            self.revert(server)
        # MinIO reports the service account of another user as missing.
        return status < 300 or not (self.undo or "AccessDenied" in text)

    def is_permitted_in_iam(self, server: Server, iam: Any) -> bool:
        if self.iam is None:
            return False
        try:
            self.iam(iam)
        except ClientError as error:
            return bool(error.response["Error"]["Code"] != "AccessDenied")
        self.revert(server)
        return True

    def revert(self, server: Server) -> None:
        if self.undo:
            status, text = self.undo.send(server, server.root)
            assert status < 300, (server.endpoint, self.undo, text)


def add_user(name: str) -> Write:
    return Write(f"PUT add-user?accessKey={name}", {"secretKey": SECRET, "status": "enabled"})


def add_key(user: str, name: str) -> Write:
    document = {"targetUser": user, "accessKey": name, "secretKey": SECRET}
    return Write("PUT add-service-account", document, lambda iam: iam.create_access_key(UserName=user))


def key_writes(whose: str, user: str) -> dict[str, Write]:
    name = f"{user}-service-key"
    update, key = f"POST update-service-account?accessKey={name}", {"UserName": user, "AccessKeyId": name}
    return {
        f"create {whose} key": add_key(user, name),
        f"enable {whose} key": Write(
            update,
            {"newStatus": "on"},
            lambda iam: iam.update_access_key(**key, Status="Active"),
            preparation=Write(update, {"newStatus": "off"}) if user == USER else None,
        ),
        f"widen {whose} key": Write(update, {"newPolicy": READ}),
        f"rekey {whose} key": Write(update, {"newSecretKey": SECRET}),
        f"delete {whose} key": Write(
            f"DELETE delete-service-account?accessKey={name}",
            iam=lambda iam: iam.delete_access_key(**key),
            undo=add_key(user, name),
        ),
    }


LOGIN = {"UserName": ADMIN, "AccessKeyId": ADMIN}
MEMBERS, MEMBER = "PUT update-group-members", {"group": "crew", "members": ["other"]}
WRITES = {
    "create user": dataclasses.replace(add_user("fresh"), undo=Write("DELETE remove-user?accessKey=fresh")),
    "set other secret": add_user(ADMIN),
    "set own secret": add_user(USER),
    "delete user": Write(
        f"DELETE remove-user?accessKey={ADMIN}", iam=lambda iam: iam.delete_access_key(**LOGIN), undo=add_user(ADMIN)
    ),
    "disable user": Write(
        f"PUT set-user-status?accessKey={ADMIN}&status=disabled",
        iam=lambda iam: iam.update_access_key(**LOGIN, Status="Inactive"),
        undo=add_user(ADMIN),
    ),
    "enable user": Write(
        f"PUT set-user-status?accessKey={ADMIN}&status=enabled",
        iam=lambda iam: iam.update_access_key(**LOGIN, Status="Active"),
    ),
    "add member": Write(MEMBERS, MEMBER, lambda iam: iam.add_user_to_group(GroupName="crew", UserName="other")),
    "remove member": Write(
        MEMBERS,
        {**MEMBER, "isRemove": True},
        lambda iam: iam.remove_user_from_group(GroupName="crew", UserName="other"),
        Write(MEMBERS, MEMBER),
    ),
    "delete group": Write(MEMBERS, {"group": "crew", "isRemove": True}, lambda iam: iam.delete_group(GroupName="crew")),
    "disable group": Write("PUT set-group-status?group=none&status=disabled"),
    "enable group": Write("PUT set-group-status?group=crew&status=enabled"),
    "create policy": Write(
        "PUT add-canned-policy?name=read",
        READ,
        lambda iam: iam.create_policy(PolicyName="read", PolicyDocument=json.dumps(READ)),
    ),
    "delete policy": Write("DELETE remove-canned-policy?name=none"),
    "set policy": Write("PUT set-user-or-group-policy?isGroup=false&policyName=read&userOrGroup=other"),
    "attach policy": Write("POST idp/builtin/policy/attach", {"policies": ["read"], "user": "other"}),
    "detach policy": Write("POST idp/builtin/policy/detach", {"policies": ["readonly"], "user": "other"}),
    **key_writes("own", USER),
    **key_writes("other", "other"),
}
# The changes that only MinIO permits. docs/reference/iam-and-sts.md gives the reasons.
REISSUES = {"rekey other key", "widen other key", "rekey own key", "widen own key"}
STRICTER = {
    "Allow UpdateServiceAccount": {"rekey other key", "widen other key"},
    "Deny DisableUser": {"disable user", "enable user"},
    "Deny DisableGroup": {"disable group", "enable group"},
    "Deny RemoveUserFromGroup": {"delete group", "remove member"},
    "Deny AttachUserOrGroupPolicy": {"attach policy", "detach policy"},
    "Deny UpdatePolicyAssociation": {"attach policy", "detach policy", "set policy"},
    "Deny CreateServiceAccount": {"create user", "set other secret", "set own secret", *REISSUES},
    "Deny RemoveServiceAccount": {"delete own key"},
}
# A user key may make these changes by default, because both servers let it create an equivalent key.
SELF_SERVICE = {"rekey own key", "widen own key"}
# Undoing these changes needs Argon2id, so they are compared only under the actions on service accounts.
COSTLY = {"delete own key", "delete other key"}


def statements_for(case: str) -> list[Statement]:
    """Returns a policy that allows only one action, or all actions except one."""
    effect, action = case.split()
    everything = [{"Effect": "Allow", "Action": ["admin:*"]}] if effect == "Deny" else []
    return [*everything, {"Effect": effect, "Action": [f"admin:{action}"]}]


def compare(pair: Servers, cases: list[str]) -> None:
    keys = {"user": (USER, SECRET), "service account": ("calling-key", SECRET)}
    setup = ["set other secret", "add member", "create policy", "set policy", "create own key", "create other key"]
    for server in pair:
        for write in (add_user("other"), add_key(USER, "calling-key"), *(WRITES[it] for it in setup)):
            assert write.send(server, server.root)[0] == 200, write
    clients = {kind: pair[1].client("iam", key) for kind, key in keys.items()}
    faults, counts = [], collections.Counter[bool]()
    for case in cases:
        for server in pair:
            server.attach(USER, statements_for(case))
        writes = {name: it for name, it in WRITES.items() if "ServiceAccount" in case or name not in COSTLY}
        for kind in keys if case.startswith("Allow") else ["user"]:
            theirs, ours = ({name for name, it in writes.items() if it.is_permitted(s, keys[kind])} for s in pair)
            in_iam = {name for name, it in writes.items() if it.is_permitted_in_iam(pair[1], clients[kind])}
            counts.update(name in ours for name in writes)
            own = SELF_SERVICE if kind == "user" and case.startswith("Allow") else set()
            differences = {"only Quorate permits": ours - theirs - own, "only the IAM API permits": in_iam - theirs}
            # A service account has no default rights over the keys of its user.
            expected = STRICTER.get(case, set()) | {it for it in WRITES if kind != "user" and " own " in it}
            differences["only MinIO permits"] = theirs - ours - expected
            faults += [f"{case}, {kind}: {text} {sorted(names)}" for text, names in differences.items() if names]
    print(dict(counts), *faults, sep="\n")
    assert len(faults) == 0
    assert min(counts[True], counts[False]) > len(cases)


@pytest.mark.lengthy
def test_the_members_of_a_disabled_group_are_denied_as_in_minio(servers: Servers) -> None:  # noqa: F811
    for server in servers:
        server.admin(f"PUT set-user-or-group-policy?isGroup=false&policyName=readwrite&userOrGroup={USER}")
        for status, expected in (("disabled", 403), ("enabled", 200)):
            server.admin(f"PUT set-group-status?group={GROUP}&status={status}")
            assert server.send(server.user, f"GET /{BUCKETS[0]}")[0] == expected, (server.endpoint, status)


@pytest.mark.lengthy
def test_no_admin_action_permits_more_than_in_minio(servers: Servers) -> None:  # noqa: F811
    compare(servers, [f"{effect} {action}" for effect in ("Allow", "Deny") for action in ACTIONS.split()])
