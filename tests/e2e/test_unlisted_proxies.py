"""The client behind a proxy that `s3.trusted_proxies` omits has an unknown address, which grants nothing."""

import json
from collections.abc import Callable
from typing import Any

from cluster import Cluster, until
from iam_accounts import Account, allow, client, deny, policy
from kv import Kv
from membership import findings
from refusals import refused, send

FORWARDING = [{"x-forwarded-for": "127.0.0.1"}, {"forwarded": "for=127.0.0.1"}, {"x-real-ip": "127.0.0.1"}]
FORWARDING += [{"x-forwarded-proto": "https"}, {"x-forwarded-host": "example.org"}, {"via": "1.1 proxy"}]
# Conditions that hold for a direct client on loopback, each with its opposite.
CONDITIONS = [
    ("IpAddress", "NotIpAddress", "aws:SourceIp", "127.0.0.0/8"),
    ("NotIpAddress", "IpAddress", "aws:SourceIp", "192.0.2.0/24"),
    ("IpAddressIfExists", "NotIpAddressIfExists", "aws:SourceIp", "127.0.0.0/8"),
    ("StringNotLike", "StringLike", "aws:SourceIp", "192.*"),
    ("StringEquals", "StringNotEquals", "aws:SecureTransport", "false"),
]


def test_a_rule_for_the_network_of_the_proxy_admits_none_of_its_clients(new_cluster: Callable[..., Cluster]) -> None:
    (node,) = new_cluster(1).nodes
    account = Account(node)
    bucket = account.bucket()
    listing: dict[str, Any] = {**allow("s3:ListBucket", f"arn:aws:s3:::{bucket}"), "Principal": "*"}
    assert "UNLISTED_PROXY" not in findings(node)

    for holds, fails, key, value in CONDITIONS:
        for statements in (
            [{**listing, "Condition": {holds: {key: value}}}],
            [listing, {**listing, "Effect": "Deny", "Condition": {fails: {key: value}}}],
        ):
            account.s3.put_bucket_policy(Bucket=bucket, Policy=policy(*statements))
            statuses = [send(node, "GET", f"/{bucket}", it, signed=False)[0] for it in [{}, *FORWARDING]]
            assert statuses == [200] + [403] * len(FORWARDING), statements

    until(lambda: "UNLISTED_PROXY" in findings(node), 30, lambda: "the proxy is reported")
    assert "127.0.0.1 is your proxy, add it to s3.trusted_proxies" in json.dumps(findings(node)["UNLISTED_PROXY"])
    assert node.metric("quorate_http_unlisted_proxy_requests_total") == 2 * len(FORWARDING) * len(CONDITIONS)

    user = account.user("inside", allow("*"), {**deny("*"), "Condition": {"IpAddress": {"aws:SourceIp": "192.0.2.1"}}})
    kv, iam = Kv(node, user, signed=True), client(node, "iam", user)
    assert [kv.scan(bucket, headers=it).status for it in [{}, *FORWARDING]] == [200] + [403] * len(FORWARDING)
    assert Kv(node, account.key).scan(bucket, headers=FORWARDING[0]).status == 403, "a bearer token needs loopback"
    iam.list_users()
    iam.meta.events.register("before-send", lambda request, **_: request.headers.update(FORWARDING[0]))
    with refused("AccessDenied"):
        iam.list_users()
