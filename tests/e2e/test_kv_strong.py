"""Keys that have one value: read, swapped and created through any node, with one of three dead."""

import concurrent.futures
import json
import threading

import pytest

from cluster import until
from kv import Kv
from test_kv import code, command
from test_kv_features import create_bucket


@pytest.fixture(scope="module")
def locks(cluster):
    """A bucket whose keys are strong, whatever its objects are."""
    created = cluster.nodes[0].cli(
        "bucket", "create", "strong-keys", "--kv", "strong", "--level", "eventual",
        "--owner", cluster.key[0], "-o", "json",
    )
    assert json.loads(created.stdout)["kv"] == "strong"
    until(
        lambda: all(Kv(node).scan("strong-keys").status == 200 for node in cluster.nodes),
        10,
        "all know the bucket",
    )
    return "strong-keys"


def test_a_value_is_swapped_by_who_has_read_it(cluster, locks):
    first, second, third = (Kv(node) for node in cluster.nodes)

    assert first.put(locks, "k", b"1").status == 204
    read = second.get(locks, "k")
    assert (read.body, read.siblings, read.headers["x-quorate-level"]) == (b"1", 1, "strong")
    assert third.put(locks, "k", b"2", read.context).status == 204
    assert code(first.put(locks, "k", b"3", read.context)) == (412, "condition_failed")
    assert code(first.ask("DELETE", locks, "k", context=read.context)) == (412, "condition_failed")
    # Who brings nothing replaces whatever stands.
    assert second.put(locks, "k", b"4").siblings == 1
    assert third.get(locks, "k").body == b"4"
    assert second.ask("DELETE", locks, "k").status == 204
    assert first.get(locks, "k").status == 404


def test_what_promises_less_is_refused(cluster, locks):
    kv, bucket = Kv(cluster.nodes[0]), create_bucket(cluster, "siblings")

    for query in ({"level": "quorum"}, {"r": "1"}, {"level": "eventual"}):
        assert code(kv.get(locks, "k", **query)) == (400, "invalid_level"), query
    # Where values stand side by side nobody is the first, and no request is linearizable.
    absent = {"if-none-match": "*"}
    assert code(kv.put(bucket, "k", b"v", headers=absent)) == (501, "not_implemented")
    assert code(kv.get(bucket, "k", level="strong")) == (400, "invalid_level")


def test_the_command_line_takes_a_lock_once(cluster, locks):
    node, other = cluster.nodes[:2]

    command(node, "put", locks, "leader", "a", "--if-absent")
    refused = command(other, "put", locks, "leader", "b", "--if-absent", check=False)
    assert refused.returncode == 1 and b"condition_failed" in refused.stderr, refused
    seen = json.loads(command(other, "get", locks, "leader", "-o", "json").stdout)
    command(other, "put", locks, "leader", "b", "--context", seen["context"])
    assert command(node, "get", locks, "leader").stdout == b"b"
    listed = json.loads(command(node, "list", locks, "-o", "json").stdout)
    assert [entry["key"] for entry in listed["entries"]] == ["leader"]


def test_of_many_who_take_a_lock_one_gets_it_while_a_node_dies(new_cluster):
    cluster = new_cluster()
    cluster.nodes[0].cli("bucket", "create", "locks", "--kv", "strong", "--owner", cluster.key[0])
    apis = [Kv(node) for node in cluster.nodes[:2]]
    until(lambda: all(kv.scan("locks").status == 200 for kv in apis), 10, "both know it")
    killer = threading.Timer(0.3, cluster.nodes[2].kill)
    killer.start()

    def take(attempt):
        lock, client = divmod(attempt, 10)
        absent = {"if-none-match": "*"}
        value = b"client %d" % client
        answer = apis[client % 2].put("locks", f"lock {lock:02}", value, headers=absent)
        return lock, value, answer

    with concurrent.futures.ThreadPoolExecutor(10) as pool:
        taken = list(pool.map(take, range(400)))
    killer.join()

    for lock in range(40):
        answers = [(value, answer) for number, value, answer in taken if number == lock]
        winners = [value for value, answer in answers if answer.status == 204]
        assert all(answer.status in (204, 412, 503) for _, answer in answers), answers
        in_doubt = {
            value
            for value, answer in answers
            if answer.headers.get("x-quorate-outcome") == "unknown"
        }
        stands = apis[0].get("locks", f"lock {lock:02}").body
        assert len(winners) <= 1 and stands in set(winners) | in_doubt, (lock, winners, in_doubt)
