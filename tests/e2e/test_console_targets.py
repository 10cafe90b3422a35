"""The console's targets and notification rules, in Chromium."""

import pytest
from playwright.sync_api import expect

from cluster import Cluster
from receivers import Webhook, target
from test_console import chromium, new_tab  # noqa: F401 (chromium and new_tab are fixtures)

pytestmark = [pytest.mark.lengthy, pytest.mark.needs("chromium")]


def test_an_operator_adds_a_target_and_a_rule_and_sees_the_backlog(request, cluster, s3, bucket):
    node, hook = cluster.nodes[0], Webhook().start()
    request.addfinalizer(hook.stop)
    tab = request.getfixturevalue("new_tab")(node.admin_url).as_operator(cluster.token)

    def press_in_row(label):
        tab.press(label, tab.row("Targets", "from-console"))

    tab.follow("Targets")
    tab.press("Add event target")
    tab.type("Allowed buckets", "*")
    for label, text in {"Name": "from-console", "URL": hook.url, "Token": "hunter2"}.items():
        tab.type(label, text)
    assert "hunter2" not in tab.top.inner_text()
    tab.press("Add")
    tab.sees("arn:aws:sqs:::from-console")
    tab.confirm("Done")
    press_in_row("Test")
    tab.sees("passed the test")

    tab.go(f"#/settings?bucket={bucket}&setting=notifications")
    tab.press("Add rule")
    tab.type("Destination ARN", "arn:aws:sqs:::from-console")
    tab.type("Suffix", ".jpg")
    tab.press("Save")
    expect(tab.row("Deliveries", "from-console")).to_be_visible()
    expect(tab.page.get_by_label("Suffix", exact=True)).to_have_value(".jpg")
    hook.respond = lambda _: 503
    s3.put_object(Bucket=bucket, Key="a.jpg", Body=b"")

    tab.follow("Targets")
    tab.sees("responded with 503")
    press_in_row("Edit")
    tab.type("Backlog limit", "77")
    tab.confirm("Save")
    changed = target(node, "info", "from-console")
    assert (changed["backlog_limit"], changed["has_auth_token"]) == (77, True)
    assert changed["url"] == hook.url.replace("/hook", "/***")
    press_in_row("Remove")
    tab.sees("discards 1 pending change")
    tab.confirm("Remove")
    assert "QueueConfigurations" not in s3.get_bucket_notification_configuration(Bucket=bucket)


def test_an_operator_changes_the_credentials_and_the_proxy(request: pytest.FixtureRequest, cluster: Cluster) -> None:
    node = cluster.nodes[0]
    tab = request.getfixturevalue("new_tab")(node.admin_url).as_operator(cluster.token)

    def edit(values: dict[str, str]) -> list[object]:
        tab.press("Edit", tab.row("Targets", "proxied"))
        for label, text in values.items():
            tab.type(label, text)
        tab.confirm("Save")
        found = target(node, "info", "proxied")
        return [found[name] for name in ("credentials_file", "has_session_token", "proxy", "read_only")]

    tab.follow("Targets")
    tab.press("Add S3 target")
    tab.type("Allowed buckets", "*")
    values = {"Name": "proxied", "URL": node.endpoint, "Bucket": "copy", "Credentials file": "/run/aws"}
    for label, text in {**values, "HTTP proxy": f"http://ada:hunter2@127.0.0.1:{node.s3_port}"}.items():
        tab.type(label, text)
    tab.page.get_by_label("Read-only, for imports").check()
    assert "hunter2" not in tab.top.inner_text()
    tab.press("Add")
    tab.sees("arn:aws:s3:::proxied")
    tab.confirm("Done")

    assert edit({"Profile": "backup"}) == ["/run/aws", False, f"http://ada:***@127.0.0.1:{node.s3_port}", True]
    key = {"Access key ID": "id", "Secret access key": "secret", "Session token": "token"}
    assert edit({**key, "HTTP proxy": ""}) == [None, True, None, True]
