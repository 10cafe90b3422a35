"""A node that was paused or is isolated does not act on access that has been withdrawn."""

import signal
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest

from cluster import Cluster, Node, until
from iam_accounts import Account, allow, client, policy
from kv import Kv
from membership import wait_until_down
from refusals import refused, send
from test_sign_in_throttle import sign_in

NewCluster = Callable[..., Cluster]


def test_a_resumed_node_rejects_what_was_withdrawn_during_its_pause(new_cluster: NewCluster) -> None:
    first, _, paused = new_cluster(3).nodes
    account = Account(first)
    bucket, key = account.bucket(), account.user("leaked", allow("*"))
    public = {**allow("s3:ListBucket", f"arn:aws:s3:::{bucket}"), "Principal": "*"}
    account.s3.put_bucket_policy(Bucket=bucket, Policy=policy(public))
    requests: list[Callable[[], int]] = [
        lambda: send(paused, "PUT", f"/{bucket}/k", key=key)[0],
        lambda: send(paused, "GET", "/", key=key)[0],
        lambda: send(paused, "GET", f"/{bucket}", signed=False)[0],
        lambda: send(paused, "GET", "/minio/admin/v3/list-canned-policies", key=key)[0],
        lambda: Kv(paused, key).scan(bucket).status,
        lambda: sign_in(paused, {"access_key_id": key[0], "secret_access_key": key[1]}),
    ]
    assert [request() for request in requests] == [200, 200, 200, 200, 200, 201]

    with ThreadPoolExecutor(len(requests)) as pool:
        paused.process.send_signal(signal.SIGSTOP)
        try:
            wait_until_down(first, paused)
            account.iam.delete_access_key(UserName="leaked", AccessKeyId=key[0])
            account.s3.delete_bucket_policy(Bucket=bucket)
            answers = [pool.submit(request) for request in requests]
            until(lambda: waiting_connections(paused) >= len(requests), 30, lambda: "the requests have arrived")
        finally:
            paused.process.send_signal(signal.SIGCONT)

    assert {answer.result() for answer in answers} <= {401, 403, 503}, [it.result() for it in answers]


def waiting_connections(node: Node) -> int:
    """Returns the number of connections to the node's HTTP ports that have unread data."""
    ports = {f"{port:04X}" for port in (node.s3_port, node.kv_port, node.admin_port)}
    with open("/proc/net/tcp") as table:
        rows = [line.split() for line in table][1:]
    return sum(it[1][-4:] in ports and it[3] == "01" and not it[4].endswith(":00000000") for it in rows)


@pytest.mark.lengthy
def test_an_isolated_node_serves_only_buckets_whose_own_level_is_sloppy(new_cluster: NewCluster) -> None:
    cluster = new_cluster(3)
    node, *others = cluster.nodes
    key = cluster.key
    node.cli("bucket", "create", "strong", "--kv", "siblings", "--owner", key[0])
    node.cli("bucket", "create", "sloppy", "--level", "eventual", "--owner", key[0])
    kv = Kv(node)
    assert kv.put("strong", "k", b"v", level="all").status < 300

    for other in others:
        other.kill()
    until(lambda: send(node, "GET", "/")[0] == 503, 60, lambda: "the lease has ended")

    assert kv.get("strong", "k", level="eventual").status == 503
    assert kv.put("strong", "k", b"w", level="eventual").status == 503
    assert send(node, "GET", "/strong?location")[0] == 503
    assert sign_in(node, {"access_key_id": key[0], "secret_access_key": key[1]}) == 503
    with refused("ServiceUnavailable"):
        client(node, "sts", key).get_session_token()
    assert send(node, "PUT", "/sloppy/k")[0] == 200
    assert sign_in(node, {"token": cluster.token}) == 201
