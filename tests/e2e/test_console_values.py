"""The console's pages for key-value entries, in Chromium."""

import json
import secrets
from collections.abc import Callable

import pytest
from playwright.sync_api import expect

from browser import Tab
from cluster import Cluster
from iam_accounts import Account, allow
from kv import Kv
from membership import kill_and_wait
from test_console import MARKUP, ask, at, chromium, new_tab, operator, owner  # noqa: F401
from test_kv_features import create_bucket

# The imported fixtures are used as arguments.
# ruff: noqa: F811


def test_values_and_siblings_are_browsed_edited_and_deleted(owner, cluster):
    api, bucket = Kv(cluster.nodes[1]), create_bucket(cluster, "siblings")
    api.put(bucket, "app/colour", MARKUP.encode())
    api.put(bucket, "app/colour", b"green", headers={"content-type": "text/plain", "x-quorate-ttl": "3600"})
    api.put(bucket, "app/../binary", b"\x00\xff\r\n")
    owner.go(at("objects", bucket=bucket)).follow("Key-value")
    owner.follow("app/")
    expect(owner.row("Keys", "colour")).to_contain_text("2 siblings")
    owner.pictures("values")

    owner.follow("colour")
    owner.sees(MARKUP)
    owner.pictures("siblings")
    owner.press("Resolve with this value", within=owner.page.locator(".card").filter(has_text="green"))
    owner.type("Value", "teal")
    owner.pictures("resolve")
    owner.confirm("Save")

    resolved = api.get(bucket, "app/colour")
    assert (resolved.status, resolved.body, resolved.headers["content-type"]) == (200, b"teal", "text/plain")
    assert 3000 < int(resolved.headers["x-quorate-ttl"]) <= 3600
    owner.go(at("value", bucket=bucket, key="app/../binary")).sees("00 ff 0d 0a")
    with owner.page.expect_download() as saved:
        owner.press("Download")
    assert saved.value.path().read_bytes() == b"\x00\xff\r\n"
    owner.press("Edit")
    owner.type("TTL in seconds", "600")
    owner.confirm("Save")
    owner.sees("(in 10 min)")
    assert api.values(bucket, "app/../binary") == {b"\x00\xff\r\n"}
    owner.go(at("values", bucket=bucket)).press("Actions for app/")
    owner.press("Delete")
    owner.confirm("Delete")
    owner.sees("This bucket has no key-value entries")


def test_counters_and_sets_are_created_and_changed(operator, cluster, bucket):
    tab, api = operator, Kv(cluster.nodes[1])
    tab.go(at("values", bucket=bucket)).press("Create counter")
    tab.type("Key", "visits")
    tab.type("Initial value", str(2**60 + 3))
    tab.confirm("Create")
    tab.press("Change")
    tab.type("Amount to add", "-2")
    tab.confirm("Apply")
    tab.sees(f"{2**60 + 1:,}")
    tab.pictures("counter")

    tab.follow(bucket)
    tab.press("Create set")
    tab.type("Key", "cart")
    tab.type("Members, one per line", "milk\ntea\n")
    tab.confirm("Create")
    tab.press("Remove tea")
    tab.confirm("Remove")
    expect(tab.row("Members", "tea")).to_have_count(0)
    tab.press("Add members")
    tab.type("Members, one per line", "bread")
    tab.confirm("Add")

    expect(tab.row("Members", "bread")).to_be_visible()
    tab.pictures("set")
    assert [api.get(bucket, key).json()["value"] for key in ("visits", "cart")] == [2**60 + 1, ["bread", "milk"]]


def test_an_edit_in_a_strong_bucket_never_overwrites_an_unseen_value(owner, cluster):
    api, bucket = Kv(cluster.nodes[1]), f"t-{secrets.token_hex(6)}"
    owner.press("Create bucket")
    owner.type("Name", bucket)
    owner.page.get_by_text("More options").click()
    owner.choose("Key-value mode", "strong")
    owner.confirm("Create")
    owner.follow("Key-value")
    owner.press("Create value")
    owner.type("Key", "leader")
    owner.type("Value", "mine")
    owner.confirm("Create")
    owner.press("Edit")

    api.put(bucket, "leader", b"theirs")
    owner.press("Save")

    owner.sees("The key was changed after this page loaded it")
    assert api.values(bucket, "leader") == {b"theirs"}
    stranger = Kv(cluster.nodes[0], cluster.create_key(f"stranger-{bucket}"))
    stranger.ask("PUT", f"{bucket}-other", kv="strong")
    assert stranger.put(f"{bucket}-other", "k", b"private").status == 204
    assert ask(cluster.nodes[0], f"/console/kv/v1/{bucket}-other/k", owner.session).status == 403
    assert ask(cluster.nodes[0], f"/console/kv/v1/{bucket}/leader", None).status == 401


@pytest.mark.lengthy
def test_a_user_with_only_key_value_rights_finds_its_entries(new_tab: Callable[..., Tab], cluster: Cluster) -> None:
    account = Account(cluster.nodes[0])
    bucket, key = account.bucket(), account.user("app")
    account.iam.attach_user_policy(UserName="app", PolicyArn="arn:aws:iam::aws:policy/KeyValueFullAccess")
    account.s3.put_object(Bucket=bucket, Key="hidden", Body=b"object")
    Kv(account.node, account.key).put(bucket, "colour", b"green")
    tab = new_tab(account.node.admin_url).as_owner(key)

    expect(tab.row("Buckets", bucket)).to_contain_text("key-value: read, write")
    tab.pictures("key-value-user-buckets", 1)
    tab.follow(bucket)
    expect(tab.row("Keys", "colour")).to_be_visible()
    tab.pictures("key-value-user")
    tab.press("Create counter")
    tab.type("Key", "visits")
    tab.confirm("Create")
    expect(tab.page.get_by_role("button", name="Change")).to_be_visible()
    tab.go(at("objects", bucket=bucket)).sees("You have no permissions on the objects")

    def view(path: str = "") -> object:
        return json.loads(ask(account.node, f"/console/api/buckets{path}", tab.session).data)

    assert [view(f"/{bucket}")[field] for field in ("holds", "objects", "open_uploads")] == [None] * 3
    account.bucket()
    tab = new_tab(account.node.admin_url).as_owner(account.user("one", allow("kv:ListKeys", f"arn:aws:s3:::{bucket}")))
    assert [(it["name"], it["rights"], it["value_rights"]) for it in view()] == [(bucket, [], ["read"])]


def test_entries_are_neither_called_objects_nor_linearizable(operator: Tab, cluster: Cluster) -> None:
    bucket = create_bucket(cluster, "siblings")
    for number in range(10):
        Kv(cluster.nodes[0]).put(bucket, f"key-{number}", b"1", w=3)

    operator.go(at("objects", bucket=bucket)).sees("This bucket has no objects")
    expect(operator.page.locator(".summary")).to_contain_text("0 objects, 0 B · 10 key-value entries")
    operator.pictures("only-entries")
    operator.go(at("settings", bucket=bucket)).sees("key-value entries are not linearizable")
    operator.pictures("guarantee")


@pytest.mark.lengthy
def test_the_last_node_lists_its_keys_on_request(
    new_tab: Callable[..., Tab], new_cluster: Callable[..., Cluster]
) -> None:
    cluster = new_cluster(4)
    last, *others = cluster.nodes
    last.cli("bucket", "create", "carts", "--level", "eventual", "--owner", cluster.key[0])
    assert Kv(last).put("carts", "first", b"1").status == 204
    tab = new_tab(last.admin_url).as_operator(cluster.token)
    kill_and_wait(*others)
    assert Kv(last).put("carts", "reachable", b"1", level="eventual").status == 204

    tab.go(at("values", bucket="carts")).press("List the reachable keys")

    tab.sees("this list may lack keys")
    expect(tab.row("Keys", "reachable")).to_have_count(1)
