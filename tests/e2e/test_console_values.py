"""The console's pages for key-value entries, in Chromium."""

import secrets

from playwright.sync_api import expect

from kv import Kv
from test_console import MARKUP, ask, at, chromium, new_tab, operator, owner  # noqa: F401

# The imported fixtures are used as arguments.
# ruff: noqa: F811


def test_values_and_siblings_are_browsed_edited_and_deleted(owner, cluster, bucket):
    api = Kv(cluster.nodes[1])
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
