"""The console restores a bucket to an earlier time exactly as `quorate bucket restore` does."""

import datetime
from collections.abc import Callable
from typing import Any

import pytest
from playwright.sync_api import expect

import replicas
from iam_accounts import enable_acls
from cluster import Cluster
from content import MIB, data
from test_bucket_restore import Bucket, end_second
from test_console import MARKUP, at, chromium, new_tab, put_many  # noqa: F401

# The imported fixtures are used as arguments.
# ruff: noqa: F811

# The time zone of `end_second` and of the command.
ZONE = "Etc/GMT+5"
ODD = "a/../ü +%?versionId=\x1b"
CUSTOMER = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}
ATTRIBUTES = {
    "ContentType": "a/b",
    "ContentEncoding": "gzip",
    "ContentLanguage": "de",
    "ContentDisposition": 'attachment; filename="a b"',
    "CacheControl": "max-age=5",
    "Expires": datetime.datetime(2040, 1, 1, tzinfo=datetime.UTC),
    "StorageClass": "DEEP_ARCHIVE",
    "WebsiteRedirectLocation": "/there",
    "ServerSideEncryption": "AES256",
    "Metadata": {"a": "b  c"},
    "Tagging": "t=a%2Bb%20c",
    "ACL": "public-read",
}
# The headers that differ between two equal copies.
VARYING = {"date", "last-modified", "x-amz-request-id", "x-amz-id-2", "x-amz-version-id", "x-amz-meta-quorate-restored"}


@pytest.fixture
def tab(new_tab: Any, cluster: Cluster) -> Any:
    return new_tab(cluster.nodes[0].admin_url, timezone_id=ZONE).as_owner(cluster.key)


def new_bucket(cluster: Cluster) -> Bucket:
    return Bucket(cluster, replicas.new_bucket(cluster.nodes[0].s3()))


def preview(tab: Any, time: str, *options: str) -> None:
    tab.type("Time", time.replace(" ", "T").removesuffix(":00"))
    for option in options:
        tab.page.get_by_label(option).check()
    tab.press("Preview")


def state(bucket: Bucket) -> Any:
    """Returns the history of all keys, and every attribute of the current objects."""
    page = bucket.s3.list_object_versions(Bucket=bucket.name)
    history = [(it["Key"], it["Size"], it["IsLatest"]) for it in page["Versions"]]
    markers = [(it["Key"], it["IsLatest"]) for it in page.get("DeleteMarkers", [])]
    objects = {}
    for key in (key for key, _, is_latest in history if is_latest):
        name = {"Bucket": bucket.name, "Key": key}
        headers = bucket.s3.head_object(**name)["ResponseMetadata"]["HTTPHeaders"]
        stable = {header: value for header, value in headers.items() if header not in VARYING}
        grants = sorted(map(str, bucket.s3.get_object_acl(**name)["Grants"]))
        body = bucket.s3.get_object(**name)["Body"].read()
        objects[key] = (stable, grants, bucket.s3.get_object_tagging(**name)["TagSet"], hash(body))
    return history, markers, objects


def test_the_console_and_the_command_give_the_same_result(tab: Any, cluster: Cluster) -> None:
    twins, tls = [new_bucket(cluster), new_bucket(cluster)], cluster.nodes[0].s3(tls=True)
    for bucket in twins:
        enable_acls(bucket.s3, bucket.name)
        for key in ("a/same", "a/deleted", "a/revived", ODD, f"a/{MARKUP}", "b/outside"):
            bucket.put(key, b"early")
            bucket.put(key, b"good")
        bucket.delete("a/revived")
        bucket.put("a/small", b"good", **ATTRIBUTES)
        bucket.put("a/large", data("large", 6 * MIB), **ATTRIBUTES)
        bucket.put("a/full", b"good", Metadata={"a": "x" * 2040})
        tls.put_object(Bucket=bucket.name, Key="a/customer", Body=b"good", **CUSTOMER)
    before = end_second()
    for bucket in twins:
        for key in ("revived", "new", MARKUP, "small", "large", "full", "customer"):
            bucket.put(f"a/{key}", b"evil")
        bucket.put(ODD, b"evil")
        bucket.put("b/outside", b"evil")
        bucket.delete("a/deleted")
    by_console, by_command = twins
    versions, flags = by_console.versions(), ["--prefix", "a/", "--delete", "--part-size", "5MiB"]
    plan = by_command.restore(before, *flags, "--dry-run", code=1)

    tab.go(at("objects", bucket=by_console.name, prefix="a/")).follow("Restore")
    expect(tab.page.get_by_label("Prefix")).to_have_value("a/")
    tab.page.get_by_text("More options").click()
    tab.type("Part size", "5MiB")
    preview(tab, before)
    tab.sees("2 keys without a version from that time")
    tab.page.get_by_label("Hide newer keys").check()
    expect(tab.page.get_by_role("table")).to_have_count(0)
    tab.press("Preview")

    listed = tab.page.get_by_role("table", name="Changes").locator("tbody tr")
    words = {"restore": "restore", "delete": "hide"}
    rows = [it["key"].replace("\x1b", "⟨U+001B⟩") + words[it["action"]] for it in plan["changes"]]
    expect(listed).to_have_count(8)
    expect(listed).to_contain_text(rows)
    expect(tab.row("Failures", "a/customer")).to_contain_text("SSE-C")
    tab.pictures("restore-preview")
    assert by_console.versions() == versions

    tab.press("Restore 8 keys")
    tab.sees("Restore incomplete")
    tab.pictures("restore-result")
    by_command.restore(before, *flags, code=1)

    assert state(by_console) == state(by_command)
    assert by_console.versions() > versions
    assert by_console.contents()["a/large"] == data("large", 6 * MIB)
    # The command recognizes the console's copies, except the one whose metadata has no room for the mark.
    rest = by_console.restore(before, *flags, "--dry-run", code=1)
    assert [it["key"] for it in rest["changes"]] == ["a/full"]
    tab.press("Preview the rest")
    expect(listed).to_contain_text(["a/full"])
    expect(listed).to_have_count(1)


def test_a_mistyped_time_needs_confirmation(tab: Any, cluster: Cluster, s3: Any) -> None:
    bucket = new_bucket(cluster)
    bucket.put("a", b"good")
    versions = bucket.versions()
    tab.go(at("restore", bucket=bucket.name))

    preview(tab, "2999-01-01 10:01")
    tab.sees("which is in the future")
    preview(tab, "2016-03-01 10:01")
    tab.sees("No key has a version from that time")
    preview(tab, "2016-03-01 10:01", "Hide newer keys")
    tab.sees("--to 2016-03-01T15:01:00Z --delete --dry-run")
    tab.press("Restore 1 key")
    tab.confirm("Cancel")
    assert bucket.versions() == versions

    s3.put_bucket_versioning(Bucket=bucket.name, VersioningConfiguration={"Status": "Suspended"})
    tab.press("Restore 1 key")
    tab.confirm("Restore")
    tab.sees("Versioning is suspended, so a write could replace a version")
    assert bucket.versions() == versions


def test_a_cancelled_restore_resumes_and_a_concurrent_write_wins(tab: Any, cluster: Cluster) -> None:
    bucket, keys = new_bucket(cluster), [f"k{number}" for number in range(8)]
    for key in keys:
        bucket.put(key, b"good")
    before = end_second()
    for key in keys:
        bucket.put(key, b"evil")
    held: list[Any] = []

    def hold_writes(route: Any) -> None:
        if route.request.method == "PUT":
            held.append(route)
            tab.page.evaluate("(count) => { document.body.dataset.held = count; }", len(held))
        else:
            route.continue_()

    preview(tab.go(at("restore", bucket=bucket.name)), before)
    tab.page.route("**/console/s3/**", hold_writes)
    tab.press("Restore 8 keys")
    expect(tab.page.locator("body")).to_have_attribute("data-held", "5")
    tab.sees("0 of 8 keys checked")
    tab.pictures("restore-progress")
    tab.press("Cancel")
    bucket.put("k0", b"concurrent")
    for route in held:
        route.continue_()

    tab.sees("Restore cancelled")
    expect(tab.row("Failures", "k0")).to_contain_text("The key changed during the restore")
    assert list(bucket.contents().values()) == [b"concurrent"] + [b"good"] * 4 + [b"evil"] * 3

    tab.page.unroute("**/console/s3/**", hold_writes)
    tab.press("Preview the rest")
    tab.press("Restore 4 keys")
    tab.sees("Restore complete")
    assert bucket.contents() == dict.fromkeys(keys, b"good")


@pytest.mark.lengthy
def test_versions_of_one_key_span_pages_of_the_listing(tab: Any, cluster: Cluster) -> None:
    bucket = new_bucket(cluster)
    bucket.put("z", b"good")
    before = end_second()
    put_many(cluster, bucket.name, 1010, lambda number: f"new-{number}")
    put_many(cluster, bucket.name, 1010, lambda _: "z")

    preview(tab.go(at("restore", bucket=bucket.name)), before)
    tab.sees("The list ends after 1,000 of 1,011 keys")
    tab.press("Restore 1 key")

    tab.sees("Restore complete")
    assert bucket.s3.get_object(Bucket=bucket.name, Key="z")["Body"].read() == b"good"


@pytest.mark.lengthy
def test_versions_that_a_backup_retained_are_restored_on_request(
    new_tab: Any, new_cluster: Callable[..., Cluster]
) -> None:
    cluster = new_cluster(1)
    node, source, backup = cluster.nodes[0], new_bucket(cluster), new_bucket(cluster)
    target = replicas.add_target(node, node.endpoint, backup.name, cluster.key)
    replicas.replicate(source.s3, source.name, replicas.rule(target))
    source.put("k", b"good")
    undone = source.s3.put_object(Bucket=source.name, Key="k", Body=b"undone")["VersionId"]
    replicas.catch_up(node, source.name)
    before_deletion = end_second()
    source.s3.delete_object(Bucket=source.name, Key="k", VersionId=undone)
    replicas.catch_up(node, source.name)
    now = end_second()
    tab = new_tab(node.admin_url, timezone_id=ZONE).as_operator(cluster.token).go(at("restore", bucket=backup.name))

    preview(tab, now)
    tab.sees("There is nothing to restore")
    preview(tab, before_deletion)
    tab.sees("Restore 1 key")
    tab.page.get_by_text("More options").click()
    preview(tab, now, "Also restore versions that a backup retained")
    tab.press("Restore 1 key")

    tab.sees("Restore complete")
    assert backup.contents() == {"k": b"undone"}
