"""`quorate check s3-cas` against ourselves: many clients create the same keys through all gateways."""

import contextlib
import json
import subprocess

import pytest
from botocore.exceptions import BotoCoreError, ClientError

from cluster import BINARY, clean_environment, until

KEYS, CLIENTS = 50, 1000


def begin(cluster, bucket, keys, clients):
    """The check as a process of its own, through every gateway."""
    gateways = [node.endpoint for node in cluster.nodes]
    options = ["--bucket", bucket, "--keys", str(keys), "--clients", str(clients), "-o", "json"]
    return subprocess.Popen(
        [BINARY, "check", "s3-cas", *gateways, *options],
        env=clean_environment(
            AWS_ACCESS_KEY_ID=cluster.key[0], AWS_SECRET_ACCESS_KEY=cluster.key[1]
        ),
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )


def end(process):
    """What it found: endpoints that were silent, and checks by their names."""
    try:
        out, err = process.communicate(timeout=240)
    finally:
        process.kill()
    assert out, err[-3000:]
    found = json.loads(out)
    checks = {one["name"]: one for one in found["checks"]}
    assert found["reliable"] and process.returncode == 0, checks
    return found["silent"], checks


def test_conditional_writes_hold_through_three_gateways(cluster, bucket):
    silent, checks = end(begin(cluster, bucket, 20, 24))

    assert silent == {}
    assert {one["verdict"] for one in checks.values()} == {"holds"}, checks
    assert "races with one winner: 20 (0 unacknowledged)" in checks["racing creators"]["seen"]


@pytest.mark.alone
def test_of_a_thousand_creators_one_wins_each_key_while_a_node_dies_and_returns(new_cluster):
    cluster = new_cluster(3)
    client, third = cluster.nodes[0].s3(), cluster.nodes[2]
    client.create_bucket(Bucket="raced")

    def raced():
        """How many keys have been raced for; none if the gateway has too much to do to say."""
        with contextlib.suppress(ClientError, BotoCoreError):
            listed = client.list_objects_v2(Bucket="raced").get("Contents", [])
            return sum("/raced/" in one["Key"] for one in listed)
        return 0

    racing = begin(cluster, "raced", KEYS, CLIENTS)
    try:
        until(lambda: raced() >= 5, 60, lambda: f"only {raced()} keys were raced for")
        third.kill()
        until(lambda: raced() >= 15, 60, lambda: f"only {raced()} keys were raced for")
        third.start(wait=None)
        assert racing.poll() is None, "the races were over before the node was back"
        silent, checks = end(racing)
    finally:
        racing.kill()

    seen = checks["racing creators"]["seen"]
    print(seen, silent)
    assert list(silent) == [third.endpoint]
    assert f"keys: {KEYS}, clients per key: {CLIENTS}, races with one winner: {KEYS} (" in seen
    third.wait("ready")
