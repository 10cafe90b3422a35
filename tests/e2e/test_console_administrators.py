"""The root credential and its account's administrators sign in to the console as operators, and no other key does."""

import contextlib
import json
import pathlib
import secrets
import tarfile
from collections.abc import Iterator
from typing import Any

import boto3
import pytest
from playwright.sync_api import expect

import data_40a4383 as released
from cluster import BINARY, PATIENCE_SECONDS, REGION, Cluster, Node, until
from site_pair import SitePair
from test_audit_log import AuditFile
from test_console import at, chromium, new_tab, web  # noqa: F401

# The imported fixtures are used as arguments.
# ruff: noqa: F811

Key = tuple[str, str]
ROOT = ("minioadmin", "a root password")
SETTING = "QUORATE_CONSOLE__ADMINISTRATORS"


class Session:
    """A console session of an access key."""

    def __init__(self, node: Any, key: Key) -> None:
        self.url = f"{node.admin_url}/console"
        claim = {"access_key_id": key[0], "secret_access_key": key[1]}
        response = web.request("POST", f"{self.url}/api/session", json=claim)
        assert response.status == 201, response.data
        self.info = response.json()

    def status(self, path: str = "admin/v1/buckets", method: str = "GET", **more: Any) -> int:
        headers = {"authorization": f"Bearer {self.info['session']}"}
        return int(web.request(method, f"{self.url}/{path}", headers=headers, **more).status)


def role(node: Any, key: Key) -> str:
    """Signs in, and checks that the admin API agrees with the console's description of the session."""
    session = Session(node, key)
    assert session.status() == (200 if session.info["is_operator"] else 403)
    return "operator" if session.info["is_operator"] else "candidate" if session.info["could_administer"] else "user"


def new_key(node: Any, *arguments: str) -> Key:
    made = json.loads(node.cli("user", "key", "create", *arguments, "-o", "json").stdout)
    return made["access_key_id"], made["secret_access_key"]


def new_user(node: Any, *flags: str, account: str | None = None) -> tuple[str, Key]:
    name, scope = f"u-{secrets.token_hex(4)}", ["--account", account] if account else []
    node.cli("user", "create", name, *flags, *scope)
    return name, new_key(node, name, *scope)


def policy(directory: pathlib.Path, effect: str, action: str) -> str:
    path = directory / f"{secrets.token_hex(4)}.json"
    statement = {"Effect": effect, "Action": action, "Resource": "*"}
    path.write_text(json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    return str(path)


@contextlib.contextmanager
def new_store(count: int = 1, **options: Any) -> Iterator[Cluster]:
    cluster = Cluster(count, **options)
    for node in cluster.nodes:
        node.variables = {"MINIO_ROOT_USER": ROOT[0], "MINIO_ROOT_PASSWORD": ROOT[1]}
    try:
        yield cluster.start()
    finally:
        print(cluster.tails())
        cluster.close()


def restart(node: Node, **variables: str) -> None:
    node.stop()
    node.variables |= variables
    node.start("ready")


@pytest.fixture(scope="module")
def log(tmp_path_factory: pytest.TempPathFactory) -> AuditFile:
    return AuditFile(tmp_path_factory.mktemp("audit") / "audit.log")


@pytest.fixture(scope="module")
def node(log: AuditFile) -> Iterator[Node]:
    with new_store(more_config=f'[audit]\nfile = "{log.path}"\n') as cluster:
        yield cluster.nodes[0]


@pytest.fixture
def spare() -> Iterator[Node]:
    with new_store() as cluster:
        yield cluster.nodes[0]


def test_the_root_user_of_a_new_store_administers(node: Node, new_tab: Any) -> None:
    node.s3().create_bucket(Bucket="of-a-tenant")
    node.s3().put_object(Bucket="of-a-tenant", Key="report.txt", Body=b"text")
    tab = new_tab(node.admin_url).go()
    expect(tab.page.get_by_label("User name")).to_be_focused()
    tab.pictures("sign-in")

    tab.type("User name", ROOT[0])
    tab.type("Password", "a wrong password")
    tab.press("Sign in")
    tab.sees("Invalid user name or password")
    tab.as_owner(ROOT)

    tab.follow("Access keys")
    tab.sees(node.cluster.key[0])
    tab.go(at("objects", bucket="of-a-tenant")).sees("report.txt")
    expect(tab.page.locator(".who")).to_contain_text("root")
    assert ROOT[1] not in tab.page.evaluate("JSON.stringify([sessionStorage, localStorage])")


def test_the_root_user_makes_another_user_an_administrator(node: Node, new_tab: Any) -> None:
    root = new_tab(node.admin_url).as_owner(ROOT)
    root.follow("Identities")
    root.press("Create user")
    root.type("Name", "ada")
    root.confirm("Create")
    root.press("Attach policy")
    root.choose("Policy", "arn:aws:iam::aws:policy/consoleAdmin")
    root.confirm("Attach")
    root.press("Create access key")
    with root.page.expect_response("**/access-keys*") as created:
        root.confirm("Create")
    root.confirm("Done")

    ada = new_tab(node.admin_url).as_owner(("ada", created.value.json()["secret_access_key"]))
    ada.follow("Identities")
    expect(ada.row("Users", "ada")).to_contain_text("consoleAdmin")
    ada.pictures("administrator")

    root.press("Detach")
    root.confirm("Detach")
    ada.sees("Your session has ended")


def test_a_user_name_selects_only_that_users_working_keys(node: Node) -> None:
    (name, disabled), (_, other) = new_user(node, "--policy", "consoleAdmin"), new_user(node)
    working, narrowed = new_key(node, name), new_key(node, name, "--expires", "1d")
    node.cli("user", "key", "disable", disabled[0])

    assert [role(node, (name, key[1])) for key in (working, narrowed)] == ["operator", "user"]
    for secret in (disabled[1], other[1], ROOT[1], ""):
        claim = {"access_key_id": name, "secret_access_key": secret}
        assert web.request("POST", f"{node.admin_url}/console/api/session", json=claim).status == 401


def test_every_node_of_a_new_cluster_accepts_an_administrator() -> None:
    with new_store(3) as cluster:
        _, key = new_user(cluster.nodes[0], "--policy", "consoleAdmin")

        assert [role(it, key) for it in cluster.nodes] == ["operator"] * 3


def test_only_unrestricted_administrators_of_the_root_account_are_operators(node: Node, tmp_path: pathlib.Path) -> None:
    everything, tenant = policy(tmp_path, "Allow", "*"), node.cluster.key
    node.cli("policy", "create", "wildcard", everything)
    node.cli("group", "create", "admins")
    node.cli("group", "attach", "admins", "AdministratorAccess")
    name, administrator = new_user(node, "--policy", "AdministratorAccess")
    denied_name, denied = new_user(node, "--policy", "consoleAdmin")
    node.cli("user", "put-policy", denied_name, "limit", policy(tmp_path, "Deny", "s3:DeleteBucket"))
    operators = {
        "root": ROOT,
        "AdministratorAccess": administrator,
        "consoleAdmin": new_user(node, "--policy", "consoleAdmin", "--policy", "readonly")[1],
        "group member": new_user(node, "--group", "admins")[1],
    }
    users = {
        "wildcard": new_user(node, "--policy", "wildcard")[1],
        "full access": new_user(node, "--policy", "IAMFullAccess", "--policy", "AmazonS3FullAccess")[1],
        "with a Deny": denied,
        "tenant": tenant,
        "tenant's administrator": new_user(node, "--policy", "AdministratorAccess", account=tenant[0])[1],
        "key with a policy": new_key(node, name, "--policy", everything),
        "key with an expiry": new_key(node, name, "--expires", "1d"),
        "root key with a policy": new_key(node, "--for-account", "--policy", everything),
    }

    roles = {label: role(node, key) for label, key in (operators | users).items()}

    assert roles == dict.fromkeys(operators, "operator") | dict.fromkeys(users, "user")
    sts = boto3.session.Session(*administrator).client("sts", REGION, endpoint_url=node.endpoint)
    temporary = sts.get_session_token()["Credentials"]
    claim = {"access_key_id": temporary["AccessKeyId"], "secret_access_key": temporary["SecretAccessKey"]}
    claim["session_token"] = temporary["SessionToken"]
    assert web.request("POST", f"{node.admin_url}/console/api/session", json=claim).status == 401


@pytest.mark.parametrize(
    "change",
    [
        "group detach {group} consoleAdmin",
        "group remove {group} {user}",
        "group disable {group}",
        "user disable {user}",
        "user key disable {key}",
        "user key set {key} --expires 1d",
        "user put-policy {user} limit {deny}",
    ],
)
def test_the_session_ends_with_the_right(node: Node, tmp_path: pathlib.Path, change: str) -> None:
    group = f"g-{secrets.token_hex(4)}"
    node.cli("group", "create", group)
    node.cli("group", "attach", group, "consoleAdmin")
    user, key = new_user(node, "--group", group)
    node.s3().create_bucket(Bucket=group)
    paths = ("admin/v1/buckets", f"s3/{group}", "api/buckets")
    sessions = {path: Session(node, key) for path in paths}
    assert [session.status(path) for path, session in sessions.items()] == [200] * 3

    node.cli(*change.format(group=group, user=user, key=key[0], deny=policy(tmp_path, "Deny", "kv:*")).split())

    assert [session.status(path) for path, session in sessions.items()] == [401] * 3


def test_a_share_link_ends_with_the_administrator_who_made_it(node: Node) -> None:
    name, key = new_user(node, "--policy", "AdministratorAccess")
    node.s3(ROOT).create_bucket(Bucket=name)
    node.s3(ROOT).put_object(Bucket=name, Key="k")
    session, wanted = (
        Session(node, key),
        {"bucket": name, "key": "k", "share": {"endpoint": node.endpoint, "seconds": 600}},
    )
    headers = {"authorization": f"Bearer {session.info['session']}"}
    link = web.request("POST", f"{session.url}/api/links", headers=headers, json=wanted).json()["url"]
    assert web.request("GET", link).status == 200
    node.s3().create_bucket(Bucket=f"{name}-foreign")
    assert session.status("api/links", "POST", json=wanted | {"bucket": f"{name}-foreign"}) == 400

    node.cli("user", "delete", name, "--force")

    assert web.request("GET", link).status == 403


def test_a_promoted_user_signs_in_again_and_is_named_in_the_audit_log(node: Node, log: AuditFile) -> None:
    name, key = new_user(node)
    node.s3().create_bucket(Bucket=name)
    earlier = Session(node, key)
    node.cli("user", "attach", name, "AdministratorAccess")
    assert earlier.status() == 403

    session = Session(node, key)
    assert session.status(f"admin/v1/buckets/{name}") == 200
    assert session.status(f"s3/{name}/note", "PUT", body=b"1") == 200
    assert session.status("api/session", "DELETE") == 204

    def events() -> list[Any]:
        named = log.matching(via="console")
        return [it for it in named if (it["principal"] or {}).get("access_key_id") == key[0]]

    until(lambda: len(events()) == 6, PATIENCE_SECONDS, events)
    of_operator = {it["api"]: it for it in events() if it["principal"]["type"] == "operator"}
    assert sorted(of_operator) == ["admin", "console", "s3"]
    assert all(it["principal"]["arn"].endswith(f":user/{name}") for it in of_operator.values())
    assert of_operator["s3"]["acting_as"]["access_key_id"] == node.cluster.key[0]


def test_a_new_root_credential_keeps_the_right_and_the_setting_withdraws_it(spare: Node) -> None:
    renamed = ("renamed-root", "another password")
    restart(spare, MINIO_ROOT_USER=renamed[0])
    restart(spare, MINIO_ROOT_PASSWORD=renamed[1])
    assert role(spare, renamed) == "operator"

    restart(spare, **{SETTING: "false"})
    assert role(spare, renamed) == "user"


def test_an_import_makes_no_key_an_operator(node: Node, spare: Node, tmp_path: pathlib.Path) -> None:
    _, key = new_user(node, "--policy", "consoleAdmin")
    (tmp_path / "passphrase").write_text("a passphrase for the export\n")
    export = [str(tmp_path / "export"), "--passphrase-file", str(tmp_path / "passphrase")]
    node.cli("cluster", "export", *export)

    spare.cli("cluster", "import", *export, "--keep-existing")

    assert [role(spare, it) for it in (key, ROOT)] == ["candidate"] * 2


def test_a_new_site_makes_no_key_an_operator(spare: Node) -> None:
    _, key = new_user(spare, "--policy", "consoleAdmin")
    with new_store() as west, contextlib.closing(SitePair(spare.cluster, west)) as pair:
        until(lambda: west._knows(pair.west, key), PATIENCE_SECONDS, pair.west.tail)

        assert role(pair.west, key) == "candidate"

        pair.east.cli("site", "remove", "west")
        until(lambda: "left the group of sites" in pair.west.log_text(), PATIENCE_SECONDS, pair.west.tail)
        pair.west.stop()
        pair.west.start(wait="ready")
        assert role(pair.west, key) == "candidate"


def test_an_upgraded_store_needs_the_setting_that_the_console_names(tmp_path: pathlib.Path, new_tab: Any) -> None:
    with tarfile.open(released.SERVER_FIXTURE) as archive:
        archive.extractall(tmp_path, filter="data")
    server = released.new_server(tmp_path, BINARY)
    # A root credential that is created after the upgrade does not make the store a new one.
    server.env |= {"MINIO_ROOT_USER": ROOT[0], "MINIO_ROOT_PASSWORD": ROOT[1]}
    with server:
        _, key = new_user(server, "--policy", "consoleAdmin")
        assert [role(server, it) for it in (ROOT, key, new_user(server)[1])] == ["candidate", "candidate", "user"]
        tab = new_tab(server.admin_url).as_owner(ROOT)
        tab.press("Administer the cluster")
        tab.sees(f"{SETTING}=true")
        tab.pictures("administration-hint")

        assert server.stop() == 0
        server.env[SETTING] = "true"
        server.start()

        assert [role(server, it) for it in (ROOT, key)] == ["operator"] * 2
