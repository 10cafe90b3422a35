"""The console's replication rules and status, in Chromium."""

import pytest
from playwright.sync_api import expect

from programs import stored
from replicas import add_target, catch_up, new_bucket
from test_console import MARKUP, chromium, new_tab  # noqa: F401 (chromium and new_tab are fixtures)

pytestmark = [pytest.mark.lengthy, pytest.mark.needs("chromium")]


def test_an_operator_adds_a_rule_and_repairs_a_replica(request, cluster, s3):
    node, bucket, copy = cluster.nodes[0], new_bucket(s3), new_bucket(s3)
    arn = add_target(node, node.endpoint, copy, cluster.key)
    s3.put_object(Bucket=bucket, Key=MARKUP, Body=b"older than the rule")
    tab = request.getfixturevalue("new_tab")(node.admin_url).as_operator(cluster.token)

    tab.go(f"#/settings?bucket={bucket}&setting=replication")
    tab.press("Add rule")
    tab.type("Destination ARN", arn)
    tab.press("Save")
    expect(tab.row("Destinations", copy)).to_contain_text("exact")
    assert s3.get_bucket_replication(Bucket=bucket)["ReplicationConfiguration"]["Rules"][0]["Destination"] == {
        "Bucket": arn
    }

    tab.press("Verify")
    tab.page.get_by_label("Queue missing and different objects").check()
    tab.confirm("Verify")
    expect(tab.row(f"Differences at {copy}", "missing")).to_contain_text(MARKUP)
    catch_up(node, bucket)
    assert stored(s3, copy) == {MARKUP: b"older than the rule"}
