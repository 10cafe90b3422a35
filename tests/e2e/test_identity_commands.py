"""The commands `quorate user`, `group`, `policy` and `role`, checked by their effect on S3 requests."""

import codecs
import json
import pathlib
import re
import secrets
import urllib.parse
import urllib.request

import pytest
from openapi_schema_validator import OAS31Validator

from cluster import until
from identities import Account, allow, trust
from refusals import refused

REJECTED_KEY = ("InvalidAccessKeyId", "InvalidToken", "ExpiredToken")


@pytest.fixture
def account(cluster, tmp_path):
    return Account(cluster, tmp_path)


def temporary(response):
    return tuple(response["Credentials"][name] for name in ("AccessKeyId", "SecretAccessKey", "SessionToken"))


def test_a_user_has_the_permissions_of_its_policies_and_groups(account):
    objects = f"{account.bucket}/*"
    assert account.run("user", "create", "ann")["arn"] == f"arn:aws:iam::{account.number}:user/ann"
    key = account.new_key("ann")
    with refused("AccessDenied"):
        account.read(key)

    account.run("policy", "create", "reports", account.file(allow("s3:GetObject", objects)))
    account.run("group", "create", "staff", "--policy", "reports")
    account.run("group", "add", "staff", "ann")
    assert account.read(key) == b"figures"
    with refused("AccessDenied"):
        account.write(key)
    account.run("user", "put-policy", "ann", "drafts", account.file(allow("s3:PutObject", objects)))
    account.write(key)

    assert re.search(r"ann +enabled +1 +staff +drafts \(inline\)", account.text("user", "list"))
    assert key[0] in account.text("user", "info", "ann")
    assert key[1] not in account.text("user", "info", "ann", "-o", "json")
    assert [user["UserName"] for user in account.client("iam", account.key).list_users()["Users"]] == ["ann"]

    for switch, codes in ((("group", "staff"), ("AccessDenied",)), (("user", "ann"), REJECTED_KEY)):
        assert account.run(switch[0], "disable", switch[1])["enabled"] is False
        with refused(*codes):
            account.read(key)
        account.run(switch[0], "enable", switch[1])
        assert account.read(key) == b"figures"

    account.run("user", "delete-policy", "ann", "drafts")
    account.run("group", "remove", "staff", "ann")
    for request in (account.read, account.write):
        with refused("AccessDenied"):
            request(key)


def test_access_keys_are_disabled_expired_narrowed_and_deleted(account):
    account.run("user", "create", "app", "--policy", "readwrite")
    key = account.new_key("app", "--expires", "30d", "--name", "deploy\rother")
    assert "deploy\\rother" in account.text("user", "key", "list", "app")

    for block, status, unblock in [
        (["disable"], "disabled", ["enable"]),
        (["set", "--expires", "2020-01-01T00:00:00Z"], "expired", ["set", "--expires", "never"]),
    ]:
        assert account.run("user", "key", *block, key[0])["status"] == status
        with refused(*REJECTED_KEY):
            account.read(key)
        listed = account.client("iam", account.key).list_access_keys(UserName="app")["AccessKeyMetadata"]
        assert [it["Status"] for it in listed] == ["Inactive"]
        assert account.run("user", "key", *unblock, key[0])["status"] == "active"
        assert account.read(key) == b"figures"

    read_only = account.file(allow("s3:GetObject", "*"))
    account.run("user", "key", "set", key[0], "--policy", read_only)
    for narrowed in (key, account.new_key("--for-account", "--policy", read_only)):
        assert account.read(narrowed) == b"figures"
        with refused("AccessDenied"):
            account.write(narrowed)
    account.run("user", "key", "set", key[0], "--no-policy")
    account.write(key)

    assert account.run("user", "key", "delete", key[0]) == {"deleted": key[0]}
    with refused(*REJECTED_KEY):
        account.read(key)
    chosen = (f"app-{secrets.token_hex(4)}", "-a secret of my own")
    assert account.new_key("app", "--access-key-id", chosen[0], "--secret-access-key", chosen[1]) == chosen
    assert account.read(chosen) == b"figures"
    account.fails("user", "key", "create", "app", "--access-key-id", account.key[0], "--secret-access-key", "12345678")
    assert account.read(account.key) == b"figures"


def test_policy_versions_take_effect_and_can_be_restored(account):
    first = allow("s3:GetObject", "*")
    account.run("policy", "create", "app", account.file(first))
    account.run("user", "create", "app", "--policy", "app")
    key = account.new_key("app")

    assert account.run("policy", "update", "app", account.file(allow("s3:PutObject", "*")))["default_version"] == "v2"
    with refused("AccessDenied"):
        account.read(key)
    assert json.loads(account.text("policy", "show", "app", "--version", "v1")) == first
    account.run("policy", "set-default", "app", "v1")
    assert account.read(key) == b"figures"

    for _ in range(3):
        account.run("policy", "update", "app", account.file(first))
    assert "--delete-version" in account.fails("policy", "update", "app", account.file(first))
    updated = account.run("policy", "update", "app", account.file(first), "--delete-version", "v1")
    assert [version["id"] for version in updated["versions"]] == ["v2", "v3", "v4", "v5", "v6"]
    assert "built in" in account.fails("policy", "delete", "readonly", "--force")


def test_policy_files_of_windows_editors_work_and_invalid_input_changes_nothing(account):
    text = json.dumps(allow("s3:GetObject", "*"), indent=2) + "\n"
    windows = text.replace("\n", "\r\n")
    for name, content in (("utf8", codecs.BOM_UTF8 + windows.encode()), ("utf16", windows.encode("utf-16"))):
        account.run("policy", "create", name, account.file(content))
        assert account.text("policy", "show", name) == text

    assert "line 1" in account.fails("policy", "create", "bad", account.file(b"{,}"))
    assert "empty" in account.fails("policy", "create", "bad", account.file(b""))
    assert "larger than" in account.fails("policy", "create", "bad", "/dev/zero")
    assert "missing.json" in account.fails("policy", "create", "bad", str(account.directory / "missing.json"))
    assert "absent" in account.fails("user", "create", "ann", "--policy", "utf8", "--policy", "absent")
    account.fails("user", "create", "ann/../bob")
    assert account.run("user", "list") == []
    assert [it["name"] for it in account.run("policy", "list") if not it["built_in"]] == ["utf16", "utf8"]


def test_a_deletion_lists_its_dependents_and_needs_force(account):
    account.run("policy", "create", "reports", account.file(allow("s3:GetObject", "*")))
    arn = account.run("user", "create", "ann", "--policy", "reports")["arn"]
    key = account.new_key("ann")
    account.run("group", "create", "staff", "--member", "ann", "--policy", "reports")
    account.run("role", "create", "audit", account.file(trust({"AWS": arn})), "--policy", "reports")
    statement = {**allow("s3:ListBucket", account.bucket)["Statement"][0], "Principal": {"AWS": arn}}
    account.s3.put_bucket_policy(Bucket=account.bucket, Policy=json.dumps({"Statement": [statement]}))
    issuer = "https://issuer.example/realms/team"
    provider = account.run("role", "provider", "add", issuer, "--client-id", "quorate")["arn"]
    condition = {"StringEquals": {"issuer.example/realms/team:aud": "quorate"}}
    federated = trust({"Federated": provider}, "sts:AssumeRoleWithWebIdentity", Condition=condition)
    account.run("role", "create", "pods", account.file(federated))
    assert account.run("role", "provider", "set", provider, "--add-client-id", "other")["roles"] == ["pods"]
    deletions = [
        (("policy", "delete", "reports"), ["user/ann", "group/staff", "role/audit"]),
        (("group", "delete", "staff"), ["ann"]),
        (("user", "delete", "ann"), [key[0], "role/audit", f"bucket {account.bucket}"]),
        (("role", "provider", "delete", issuer), ["pods"]),
    ]

    for command, dependents in deletions:
        message = account.fails(*command)
        assert all(name in message for name in [*dependents, "--force"]), message
    assert account.read(key) == b"figures"
    for command, _ in deletions:
        account.run(*command, "--force")
        assert "does not exist" in account.fails(*command)

    with refused(*REJECTED_KEY):
        account.read(key)
    assert account.run("role", "info", "audit")["policies"]["attached"] == []
    account.run("role", "delete", "audit")


def test_revocation_ends_the_sessions_of_one_principal(account):
    arn = account.run("user", "create", "ann", "--policy", "readwrite")["arn"]
    key = account.new_key("ann")
    policy = account.file(trust({"AWS": arn}))
    role = account.run("role", "create", "audit", policy, "--policy", "readonly", "--max-session", "2h")
    sts = account.client("sts", key)

    def assume():
        return temporary(sts.assume_role(RoleArn=role["arn"], RoleSessionName="test", DurationSeconds=7200))

    of_role, of_user = assume(), temporary(sts.get_session_token())
    assert account.read(of_role) == b"figures"
    account.run("role", "revoke-sessions", "audit")
    with refused(*REJECTED_KEY):
        account.read(of_role)
    assert account.read(assume()) == account.read(of_user) == b"figures"

    account.run("user", "revoke-sessions", "ann")
    with refused(*REJECTED_KEY):
        account.read(of_user)
    assert account.read(key) == b"figures"

    account.run("role", "set", "audit", "--max-session", "1h")
    with refused("ValidationError"):
        assume()


def test_accounts_are_selected_by_number_name_or_key(account):
    node, name = account.node, "ann"
    assert re.fullmatch(r"\d{12}", account.number) and account.number in node.cli("key", "list").stdout
    # This cluster has no root credential.
    assert "--account" in node.cli("user", "create", name, check=False).stderr

    account.run("user", "create", name)
    for selector in (account.name, account.key[0]):
        assert name in node.cli("user", "--account", selector, "list").stdout
    refusal = node.cli("key", "delete", account.key[0], check=False)
    assert refusal.returncode == 1 and f"user/{name}" in refusal.stderr and account.read(account.key) == b"figures"
    node.cli("key", "delete", account.key[0], "--force")
    assert "does not exist" in account.fails("user", "list")
    unknown = node.cli("user", "list", "--account", "000000000000", check=False)
    assert unknown.returncode == 1 and "Next: quorate key list" in unknown.stderr


def test_the_responses_match_the_openapi_document(account):
    document = json.loads((pathlib.Path(__file__).parents[2] / "docs/openapi-admin.json").read_text())
    for schema in document["components"]["schemas"].values():
        if "properties" in schema:
            schema["additionalProperties"] = False
    policy = account.file(allow("s3:GetObject", "*"))
    account.run("policy", "create", "one", policy)
    arn = account.run("user", "create", "one", "--policy", "one")["arn"]
    account.run("group", "create", "one", "--member", "one")
    account.run("group", "put-policy", "one", "one", policy)
    account.run("role", "create", "one", account.file(trust({"AWS": arn})))
    names = {
        "access-keys": account.new_key("one", "--policy", policy, "--expires", "1d")[0],
        "oidc-providers": account.run("role", "provider", "add", "https://issuer.example/a", "--client-id", "a")["url"],
    }
    reads = {path: item["get"] for path, item in document["paths"].items() if "{account}" in path and "get" in item}
    assert len(reads) == 12

    for path, operation in reads.items():
        name = urllib.parse.quote(names.get(path.split("/")[4], "one"), safe="")
        url = account.node.admin_url + path.format(account=account.number, name=name)
        request = urllib.request.Request(url, headers={"authorization": f"Bearer {account.node.cluster.token}"})
        with urllib.request.urlopen(request, timeout=30) as response:
            body = json.load(response)
        schema = operation["responses"]["200"]["content"]["application/json"]["schema"]
        assert body, path
        OAS31Validator({**schema, "components": document["components"]}).validate(body)


@pytest.mark.lengthy
def test_the_root_account_is_the_default(new_cluster, tmp_path):
    cluster = new_cluster(1)
    node, other = cluster.nodes[0], Account(cluster, tmp_path)
    node.stop()
    node.variables = {"QUORATE_ROOT_ACCESS_KEY_ID": "ada", "QUORATE_ROOT_SECRET_ACCESS_KEY": "correct-horse"}
    node.start(wait="ready")
    until(lambda: node.cli("key", "info", "ada", check=False).returncode == 0, 30, lambda: "there is no root key")
    root = json.loads(node.cli("key", "info", "ada", "-o", "json").stdout)["account_number"]

    assert f"arn:aws:iam::{root}:user/ann" in node.cli("user", "create", "ann").stdout

    assert "does not exist" in other.fails("user", "info", "ann")


@pytest.mark.lengthy
def test_the_gauge_counts_identities(new_cluster, tmp_path):
    account = Account(new_cluster(1), tmp_path)
    for name in ("ann", "bob"):
        account.run("user", "create", name)
    account.new_key("ann")
    account.run("role", "create", "audit", account.file(trust({"AWS": f"arn:aws:iam::{account.number}:root"})))

    def counts():
        with urllib.request.urlopen(f"{account.node.admin_url}/metrics", timeout=5) as response:
            found = re.findall(r'quorate_iam_identities{kind="(\w+)"} (\d+)', response.read().decode())
        return {kind: int(count) for kind, count in found}

    expected = {"root_key": 2, "user": 2, "group": 0, "role": 1, "access_key": 1}
    until(lambda: counts() == expected, 60, lambda: f"the gauges are {counts()}")
