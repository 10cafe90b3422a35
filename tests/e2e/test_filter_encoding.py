"""Notification filters are URL-decoded as in Amazon S3, and a stored filter never changes its meaning."""

import secrets
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from cluster import BINARY, Cluster, Node
from prerequisites import former_binary
from receivers import Webhook, configure, rule, target

NOTICE = "FILTER_ENCODING_LITERAL"


@pytest.fixture
def hook() -> Iterator[Webhook]:
    started = Webhook().start()
    yield started
    started.stop()


def subscribe(node: Node, hook: Webhook, *filters: dict[str, str]) -> str:
    name = f"f-{secrets.token_hex(6)}"
    node.s3().create_bucket(Bucket=name)
    arn = target(node, "add", name, hook.url)["arn"]
    configure(node.s3(), name, *(rule(arn, **it) for it in filters))
    return name


def write_back(s3: Any, bucket: str) -> set[str]:
    """Reads and saves the configuration, as a tool does when it adds a rule. Returns the filter values."""
    rules = s3.get_bucket_notification_configuration(Bucket=bucket)["QueueConfigurations"]
    configure(s3, bucket, *rules)
    return {it["Value"] for each in rules for it in each["Filter"]["Key"]["FilterRules"]}


def assert_selects(node: Node, hook: Webhook, bucket: str, selected: list[str], ignored: list[str]) -> None:
    before = len(hook.objects())
    for key in ignored + selected:
        node.s3().put_object(Bucket=bucket, Key=key, Body=b"x")
    found = hook.wait_for(before + len(selected))[before:]
    assert sorted(it["key"] for it in found) == sorted(selected)


def test_encoded_filters_fire_and_are_read_as_written(cluster: Cluster, hook: Webhook) -> None:
    node, prefixes = cluster.nodes[0], ["day%3D2/", "new+scans/", "c%2B%2B/", "100%/", "day=3/", "%c3%a9%20"]
    bucket = subscribe(node, hook, *({"prefix": it} for it in prefixes), {"prefix": "x/", "suffix": "+1.csv"})
    selected = ["day=2/a", "new scans/a", "c++/a", "100%/a", "day=3/a", "é a", "x/a 1.csv"]

    for _ in range(2):
        assert_selects(node, hook, bucket, selected, ["day%3D2/a", "new+scans/a", "x/a+1.csv"])
        assert write_back(node.s3(), bucket) == {*prefixes, "x/", "+1.csv"}
    assert NOTICE not in node.cli("status", check=False).stdout


@pytest.mark.upgrade("cdb732a")
def test_filters_keep_their_meaning_across_releases(new_cluster: Callable[..., Cluster], hook: Webhook) -> None:
    former = former_binary("cdb732a")
    node, buckets = new_cluster(1, binary=former).nodes[0], []
    node.cli("upgrade", "hold")
    for binary in (BINARY, former, BINARY):
        buckets.append(subscribe(node, hook, {"prefix": "a+b/"}, {"prefix": "%c3%a9%2f"}))
        patterns = subscribe(node, hook)
        mc, arn = node.s3(user_agent="MinIO (linux; amd64)"), target(node, "info", patterns)["arn"]
        configure(mc, patterns, rule(arn, prefix="c+d/*", suffix="*.jpg"))

        node.switch_to(binary)

        for bucket in buckets:
            assert_selects(node, hook, bucket, ["a b/k", "é/k"], ["a+b/k"])
            assert write_back(node.s3(), bucket) == {"a+b/", "%c3%a9%2f"}
        assert_selects(node, hook, patterns, ["c+d/k.jpg"], ["c d/k.jpg"])
        assert write_back(node.s3(), patterns) == {"c+d/*", "*.jpg"}
        assert NOTICE not in node.cli("status", check=False).stdout
