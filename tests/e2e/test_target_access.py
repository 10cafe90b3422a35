"""A target serves only the accounts that the operator has chosen."""

import json
import pathlib
from collections.abc import Callable
from typing import Any

import pytest

from cluster import BINARY, FEW_PARTITIONS, Cluster, Node, until
from prerequisites import former_binary
from receivers import Webhook, configure, rule, target, wait_for_target
from refusals import refused
from replicas import new_bucket, replicate
from replicas import rule as replication_rule
from servers import Server

NOWHERE = "http://127.0.0.1:1"
REMOTE = ("--bucket", "remote", "--access-key-id", "id", "--secret-access-key", "secret")


def add(node: Node | Server, name: str, *arguments: str) -> str:
    """Adds a target without the allow list that the shared helpers supply, and returns its ARN."""
    return str(json.loads(node.cli("target", "add", name, *arguments, "-o", "json").stdout)["arn"])


def may_notify(s3: Any, arn: str, bucket: str | None = None) -> bool:
    try:
        configure(s3, bucket or new_bucket(s3), rule(arn))
    except s3.exceptions.ClientError as error:
        if error.response["Error"]["Code"] != "InvalidArgument":
            raise
        return False
    return True


def test_only_the_root_uses_a_target_of_a_server_by_default(tmp_path: pathlib.Path) -> None:
    variables = {"MINIO_NOTIFY_WEBHOOK_ENABLE_A": "on", "MINIO_NOTIFY_WEBHOOK_ENDPOINT_A": NOWHERE}
    with Server(tmp_path, disks=2, env=variables) as server:
        root, key = server.s3(), json.loads(server.cli("key", "create", "tenant", "-o", "json").stdout)
        hook, mirror = add(server, "hook", NOWHERE), add(server, "mirror", NOWHERE, *REMOTE)
        server.exports.update(AWS_ACCESS_KEY_ID=key["access_key_id"], AWS_SECRET_ACCESS_KEY=key["secret_access_key"])
        tenant = server.s3()

        for arn in (hook, "arn:minio:sqs::A:webhook"):
            assert may_notify(root, arn) and not may_notify(tenant, arn), arn
        replicate(root, new_bucket(root), replication_rule(mirror))
        with refused("InvalidArgument"):
            replicate(tenant, new_bucket(tenant), replication_rule(mirror))
        assert "every account" in server.cli("target", "set", "hook", "--allow", "*").stdout
        assert may_notify(tenant, hook)


def test_a_name_admits_no_other_account_and_a_new_owner_needs_consent(new_cluster: Callable[..., Cluster]) -> None:
    cluster = new_cluster(1, partitions=FEW_PARTITIONS)
    node, hook = cluster.nodes[0], Webhook().start()
    try:
        default, own = add(node, "default", hook.url), node.s3()
        own.create_bucket(Bucket="logs-own")
        key = cluster.create_key("tenant")
        logs, tenant = add(node, "logs", hook.url, "--allow", "logs-*,later"), node.s3(key)
        for bucket in ("logs-tenant", "later"):
            tenant.create_bucket(Bucket=bucket)
            assert not may_notify(tenant, logs, bucket) and not may_notify(tenant, default, bucket)
        target(node, "set", "logs", "--allow", "logs-*,later,another")
        assert not may_notify(tenant, logs, "logs-tenant")
        assert may_notify(own, default) and may_notify(own, logs, "logs-own")

        node.cli("bucket", "set-owner", "logs-own", key[0])
        assert not may_notify(tenant, logs, "logs-own")
        target(node, "set", "logs", "--allow", "logs-own")
        assert may_notify(tenant, logs, "logs-own")

        target(node, "set", "logs", "--allow", f"account:{cluster.key[0]}")
        tenant.put_object(Bucket="logs-own", Key="k", Body=b"")

        assert "allow list" in wait_for_target(node, "logs", lambda it: it["last_error"])["last_error"]
        assert not hook.objects()
    finally:
        hook.stop()


@pytest.mark.upgrade("cdb732a")
def test_an_existing_target_keeps_only_its_users_on_both_releases(new_cluster: Callable[..., Cluster]) -> None:
    cluster = new_cluster(3, binary=former_binary("cdb732a"), partitions=FEW_PARTITIONS)
    new, old, _ = cluster.nodes
    arn, stranger = add(old, "hook", NOWHERE), cluster.create_key("stranger")
    assert may_notify(old.s3(), arn)
    pattern = add(old, "pattern", NOWHERE, "--allow", "t-*")

    new.switch_to(BINARY)

    until(lambda: target(old, "info", "hook")["allow"] and target(new, "info", "pattern")["owners"], 30, new.tail)
    for node in (new, old):
        assert may_notify(node.s3(), arn) and not may_notify(node.s3(stranger), arn)
    assert may_notify(new.s3(), pattern) and not may_notify(new.s3(stranger), pattern)
    assert not may_notify(old.s3(stranger), add(new, "added", NOWHERE))
