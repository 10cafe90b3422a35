"""Key-value entries at other sites and at replication targets."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from threading import Event
from typing import Any

import pytest

from cluster import Node
from iam_accounts import Account, allow, policy
from kv import Kv
from replicas import ENABLED, add_target, await_state, catch_up, replicate, rule, verify
from site_pair import SitePair, eventually, read, report
from test_kv_features import MODES, create_bucket, fill, put, update

LEFT_OUT = "key-value entries are left out"
KEYS = ("text", "counter", "set")


@pytest.fixture(scope="module")
def sites(new_module_cluster: Any) -> Iterator[SitePair]:
    pair = SitePair(new_module_cluster(1), new_module_cluster(1))
    yield pair
    pair.close()


@pytest.fixture(scope="module")
def clusters(new_module_cluster: Any) -> tuple[Node, Node]:
    source = new_module_cluster(1).nodes[0]
    source.cli("encryption", "on")
    return source, new_module_cluster(1).nodes[0]


def write_entries(node: Node, bucket: str) -> None:
    api, ttl = Kv(node), {"x-quorate-ttl": "3600"}
    assert api.put(bucket, "text", b"hello", headers={**ttl, "content-type": "text/plain"}).status < 300
    assert update(api, bucket, "counter", increment=5).status == 200
    assert update(api, bucket, "set", headers=ttl, add=["milk", "tea"]).status == 200


def entries(node: Node, bucket: str) -> list[Any]:
    answers = [Kv(node).get(bucket, key) for key in KEYS]
    assert {it.status for it in answers} == {200}, answers
    # A causal context is valid only in the cluster that issued it.
    names = ("etag", "content-type", "x-quorate-expires")
    return [(it.body.replace(it.context.encode(), b""), [it.headers[name] for name in names]) for it in answers]


def copied_bucket(sites: SitePair, mode: str) -> str:
    bucket = create_bucket(sites.east.cluster, mode)
    write_entries(sites.east, bucket)
    sites.east.cli("bucket", "set", bucket, "--copies", "west")
    sites.await_copies(bucket, ["ready"])
    return bucket


def assert_left_out(node: Node, bucket: str, cause: str) -> None:
    found = await_state(node, bucket, lambda it: cause in (it["last_error"] or "") and not it["pending"])
    assert found["last_error"].startswith(LEFT_OUT) and not found["caught_up"]
    assert found["condition"] == "objects_only"
    assert "objects only" in node.cli("replication", "status", bucket).stdout
    verified = node.cli("replication", "verify", bucket, check=False)
    assert verified.returncode == 1 and LEFT_OUT in verified.stdout and "in sync" not in verified.stdout


@pytest.mark.parametrize("mode", MODES)
def test_another_cluster_receives_old_and_new_entries(clusters: tuple[Node, Node], mode: str) -> None:
    node, remote = clusters
    source, backup = create_bucket(node.cluster, mode), create_bucket(remote.cluster, mode)
    for group in range(3):
        fill(Kv(node), source, [put(f"old/{group}/{number}") for number in range(100)])
    replicate(node.s3(), source, rule(add_target(node, remote.endpoint, backup, remote.cluster.key)))
    write_entries(node, source)
    catch_up(node, source)
    assert entries(remote, backup) == entries(node, source)
    assert Kv(remote).get(backup, "old/2/99").body == b"v"

    Kv(node).delete(source, "text")
    catch_up(node, source)
    assert Kv(remote).get(backup, "text").status == 404
    assert verify(node, source) == (0, {})
    update(Kv(remote), backup, "counter", increment=1)
    Kv(remote).delete(backup, "set")
    assert verify(node, source) == (1, {"counter": "different", "set": "missing"})


@pytest.mark.parametrize("cause", ["another key-value mode", "plain S3"])
def test_status_and_verify_say_that_entries_are_left_out(clusters: tuple[Node, Node], cause: str) -> None:
    node, remote = clusters
    source, backup = create_bucket(node.cluster, "strong"), create_bucket(remote.cluster, "siblings")
    if cause == "plain S3":
        remote.s3().put_bucket_versioning(Bucket=backup, VersioningConfiguration=ENABLED)
    replicate(node.s3(), source, rule(add_target(node, remote.endpoint, backup, remote.cluster.key)))
    catch_up(node, source)
    write_entries(node, source)
    node.s3().put_object(Bucket=source, Key="text", Body=b"object")

    assert_left_out(node, source, cause)
    assert read(remote.s3(), backup, "text") == b"object"


@pytest.mark.lengthy
def test_s3_permissions_do_not_allow_writing_entries(clusters: tuple[Node, Node]) -> None:
    node, remote = clusters
    account = Account(remote)
    source, backup = create_bucket(node.cluster, "strong"), account.bucket()
    replicate(node.s3(), source, rule(add_target(node, remote.endpoint, backup, account.user("u", allow("s3:*")))))
    write_entries(node, source)
    assert_left_out(node, source, "kv:PutValue")

    actions = allow(["kv:PutValue", "kv:DeleteValue", "kv:ListKeys"])
    account.iam.put_user_policy(UserName="u", PolicyName="entries", PolicyDocument=policy(actions))
    assert verify(node, source) == (1, dict.fromkeys(KEYS, "missing"))
    node.cli("replication", "resync", source)
    catch_up(node, source)
    assert Kv(remote, account.key).get(backup, "text").body == b"hello"


@pytest.mark.lengthy
@pytest.mark.parametrize("mode", MODES)
def test_switches_and_moves_keep_entries_and_count_every_increment(sites: SitePair, mode: str) -> None:
    bucket, done = copied_bucket(sites, mode), Event()
    before = entries(sites.east, bucket)

    def count(node: Node) -> list[str]:
        outcomes = []
        while not done.wait(0.01):
            answer = update(Kv(node), bucket, "hits", increment=1)
            outcomes.append("done" if answer.status == 200 else answer.headers["x-quorate-outcome"])
        return outcomes

    with ThreadPoolExecutor() as pool:
        counting = pool.map(count, [sites.east, sites.west])
        try:
            sites.east.cli("site", "switch", bucket, "--to", "west")
            assert entries(sites.west, bucket) == before
            sites.east.cli("bucket", "move", bucket, "--to", "east")
            sites.await_copies(bucket, [])
        finally:
            done.set()
    outcomes = [outcome for part in counting for outcome in part]
    assert Kv(sites.east).delete(bucket, "text").status < 300
    sites.east.cli("bucket", "move", bucket, "--to", "west")

    assert Kv(sites.west).get(bucket, "text").status == 404
    surplus = update(Kv(sites.west), bucket, "hits", increment=1).json()["value"] - 1 - outcomes.count("done")
    assert "done" in outcomes and 0 <= surplus <= outcomes.count("unknown")


@pytest.mark.lengthy
def test_failback_merges_siblings_and_sets_a_register_aside(sites: SitePair) -> None:
    siblings, strong = (copied_bucket(sites, mode) for mode in MODES)
    sites.cut()
    sites.west.cli("site", "failover", "east", "--force")
    for bucket in (siblings, strong):
        assert update(Kv(sites.west), bucket, "counter", increment=10).status == 200
        assert update(Kv(sites.east), bucket, "counter", increment=100).status == 200
        assert Kv(sites.east).put(bucket, "late", b"late").status < 300
    sites.heal()

    for bucket, total in ((siblings, 116), (strong, 16)):
        sites.await_copies(bucket, ["ready"])
        sites.west.cli("site", "switch", bucket, "--to", "east")
        assert update(Kv(sites.east), bucket, "counter", increment=1).json()["value"] == total
        assert Kv(sites.east).get(bucket, "late").body == b"late"
    (conflict,) = report(sites.west, "site", "conflicts")["conflicts"]
    assert (conflict["bucket"], conflict["key"]) == (strong, "counter")
    saved = conflict["saved_bucket"], conflict["saved_key"]
    sites.west.cli("key", "grant", sites.east.cluster.key[0], saved[0], "--read")
    eventually(lambda: read(sites.west.s3(), *saved) == b"105", "the write is saved")
