"""Conditions, expiry, waiting, ranges, batches, counters and sets of the key-value API, in both kinds of bucket."""

import base64
import concurrent.futures
import itertools
import json
import random
import secrets
import time

import pytest
from botocore.exceptions import ClientError

from cluster import FEW_PARTITIONS, until
from iam_accounts import Account, allow, deny
from kv import Kv
from membership import admin
from test_kv import code, command, keys

MODES = ["siblings", "strong"]
# The status of a write whose condition does not hold. Siblings reject every condition.
UNMET = {"siblings": 501, "strong": 412}


def create_bucket(cluster, mode):
    name = f"kv-{secrets.token_hex(6)}"
    created = Kv(cluster.nodes[0]).ask("PUT", name, kv=mode)
    assert created.status == 201, created
    live = [Kv(node) for node in cluster.nodes if node.alive()]
    until(lambda: all(api.scan(name).status == 200 for api in live), 20, lambda: "the bucket is not known")
    return name


def update(api, bucket, key, headers=None, level=None, **document):
    query = {"level": level} if level else {}
    return api.ask("POST", bucket, key, json.dumps(document).encode(), headers=headers, **query)


def batch(api, bucket, operations):
    answer = api.ask("POST", bucket, value=json.dumps({"operations": operations}).encode())
    assert answer.status == 200, answer
    return answer.json()["results"]


def put(key, value=b"v", **more):
    return {"op": "put", "key": key, "value": base64.b64encode(value).decode(), **more}


def fill(api, bucket, operations):
    assert {result["status"] for result in batch(api, bucket, operations)} == {204}


def pages(api, bucket, **query):
    token = {}
    while True:
        answer = api.scan(bucket, **query, **token)
        assert answer.status == 200, answer
        yield answer.json()["entries"]
        if answer.json()["next"] is None:
            return
        token = {"token": answer.json()["next"]}


def total(cluster, metric):
    return sum(node.metric(metric) for node in cluster.nodes if node.alive())


@pytest.fixture(scope="module")
def apis(cluster):
    return [Kv(node, timeout=90) for node in cluster.nodes]


@pytest.fixture(params=MODES)
def mode(request):
    return request.param


@pytest.fixture
def store(cluster, mode):
    return create_bucket(cluster, mode)


@pytest.fixture
def bucket(cluster):
    return create_bucket(cluster, "siblings")


@pytest.fixture
def waiting(cluster):
    """Starts a request in the background, and returns its future once a node reports one more waiter."""
    with concurrent.futures.ThreadPoolExecutor(8) as pool:

        def start(request):
            before = total(cluster, "quorate_kv_waiters")
            future = pool.submit(request)
            until(lambda: total(cluster, "quorate_kv_waiters") > before, 30, lambda: f"no waiter: {future.result(1)}")
            return future

        yield start


def test_unknown_headers_are_rejected_and_the_level_header_is_honoured(cluster, apis, bucket):
    api, locks = apis[0], create_bucket(cluster, "strong")
    context = api.put(locks, "lock", b"mine").context

    for header in ({"x-quorate-contxt": context}, {"x-quorate-ttl": "soon"}, {"if-match": "x"}):
        rejected = api.put(locks, "lock", b"theirs", headers=header)
        assert (*code(rejected), rejected.headers["x-quorate-outcome"]) == (400, "invalid_request", "none")
    assert code(api.get(locks, "lock", headers={"x-quorate-ttl": "5"})) == (400, "invalid_request")
    assert code(api.get(locks, "lock", headers={"x-quorate-level": "all"})) == (400, "invalid_level")
    assert api.get(locks, "lock").body == b"mine"
    level = {"x-quorate-level": "all"}
    for answer in (api.put(bucket, "k", b"v", headers=level), api.scan(bucket, headers=level)):
        assert answer.headers["x-quorate-level"] == "all"


def test_one_read_modify_write_loop_loses_no_update(apis, store):
    def add(number):
        api = apis[number % 3]
        while True:
            read = api.get(store, "list", format="json")
            siblings = read.json().get("siblings", [])
            items = {item for one in siblings for item in json.loads(base64.b64decode(one["value"]))}
            written = api.put(store, "list", json.dumps([*items, number]).encode(), read.context)
            if written.status != 412:
                return written.status

    absent = apis[0].get(store, "first")
    statuses = [api.put(store, "first", b"%d" % n, absent.context).status for n, api in enumerate(apis)]
    assert len(apis[0].values(store, "first")) == statuses.count(204)
    with concurrent.futures.ThreadPoolExecutor(6) as pool:
        assert set(pool.map(add, range(12))) == {204}
    assert {item for value in apis[1].values(store, "list") for item in json.loads(value)} == set(range(12))


def test_content_type_is_stored_and_accept_is_negotiated(apis, store):
    apis[0].put(store, "k", b'{"a": 1}', headers={"content-type": "application/json; charset=utf-8"})

    axios = apis[1].get(store, "k", headers={"accept": "application/json, text/plain, */*"})
    document = apis[1].get(store, "k", headers={"accept": "application/json"}).json()

    assert (axios.json(), axios.headers["content-type"]) == ({"a": 1}, "application/json; charset=utf-8")
    assert document["siblings"][0]["content_type"] == "application/json; charset=utf-8"
    apis[0].put(store, "text", b"v", headers={"content-type": "text/plain"})
    assert apis[1].get(store, "text", headers={"accept": "application/json, text/plain"}).json()["siblings"]


def test_a_content_type_that_cannot_be_stored_does_not_fail_the_write(apis, store):
    for key, content_type in {"long": "x" * 300, "latin": "text/plain; name=grüße"}.items():
        assert apis[0].put(store, key, b"v", headers={"content-type": content_type}).status == 204
        read = apis[1].get(store, key)
        assert (read.body, read.headers["content-type"]) == (b"v", "application/octet-stream")


def test_identical_siblings_are_merged(apis, bucket):
    # A replica merges only the siblings that it has received.
    for number in range(20):
        written = apis[number % 3].put(bucket, "k", b"same", level="all")
        assert (written.status, written.siblings) == (204, 1)

    assert apis[0].get(bucket, "k").body == b"same"
    assert apis[0].put(bucket, "k", b"other").siblings == 2


def test_buckets_are_created_with_ordinary_credentials(cluster, apis):
    name = create_bucket(cluster, "strong")
    stranger = Kv(cluster.nodes[0], key=cluster.create_key("kv-creator"))
    s3 = cluster.nodes[0].s3()
    s3.meta.events.register("before-sign.s3.CreateBucket", lambda request, **_: request.headers.add_header(
        "x-quorate-kv", "strong"))
    s3.create_bucket(Bucket=f"{name}-s3")

    assert apis[0].ask("PUT", name, kv="strong").status == 200
    assert code(apis[0].ask("PUT", name, kv="siblings")) == (409, "bucket_exists")
    assert code(stranger.ask("PUT", name, kv="strong")) == (409, "bucket_exists")
    assert code(apis[0].ask("PUT", "x", kv="strong")) == (400, "invalid_request")
    assert [apis[0].scan(it).json()["kv"] for it in (name, f"{name}-s3")] == ["strong", "strong"]


def test_values_count_toward_usage_and_quotas_and_explain_a_failed_deletion(cluster, s3, apis, store):
    node, api = cluster.nodes[0], apis[0]
    fill(api, store, [put(name, name.encode() * 1024) for name in "abc"])
    until(lambda: "3 KiB in 3 keys" in node.cli("bucket", "info", store).stdout, 30, lambda: "no usage is reported")
    node.cli("bucket", "set", store, "--max-objects", "3")

    assert code(api.put(store, "d", b"v")) == (403, "quota_exceeded")
    assert api.put(store, "a", b"smaller", api.get(store, "a").context).status == 204
    with pytest.raises(ClientError, match=f"BucketNotEmpty.*quorate kv delete {store} --all"):
        s3.delete_bucket(Bucket=store)
    refused = command(node, "delete", store, "--all", check=False)
    assert refused.returncode == 1 and b"3 keys" in refused.stderr and keys(api.scan(store)) == ["a", "b", "c"]
    assert b"Deleted 3 keys" in command(node, "delete", store, "--all", "--force").stdout
    s3.delete_bucket(Bucket=store)


def test_the_quota_counts_a_sibling_that_a_write_leaves(cluster, apis):
    node, api, bucket = cluster.nodes[0], apis[0], create_bucket(cluster, "siblings")
    context = api.put(bucket, "k", b"a" * 1024, level="all").context
    api.put(bucket, "k", b"b" * 1024, level="all")
    until(lambda: "2 KiB in 1 key" in node.cli("bucket", "info", bucket).stdout, 30, lambda: "no usage is reported")
    node.cli("bucket", "set", bucket, "--quota", "2KiB")

    assert code(api.put(bucket, "k", bytes(2048), context)) == (403, "quota_exceeded")
    assert api.put(bucket, "k", bytes(2048), api.get(bucket, "k").context).status == 204


def test_expired_keys_do_not_prevent_the_deletion_of_a_bucket(s3, apis, store):
    expires = int(apis[0].put(store, "k", b"v", headers={"x-quorate-ttl": "3"}).headers["x-quorate-expires"])
    # Reading the key would delete it. The margin covers a node's error in measuring the clocks of its peers.
    until(lambda: time.time() * 1000 > expires + 500, 30, lambda: "the expiry time is too late")

    s3.delete_bucket(Bucket=store)


def test_entity_tags_make_requests_conditional(apis, store, mode):
    first, second, third = apis
    written = first.put(store, "k", b"1")
    old = written.headers["etag"]

    def replacing(answer):
        return {"headers": {"if-match": answer.headers["etag"]}} if mode == "strong" else {"context": answer.context}

    cached = second.get(store, "k", headers={"if-none-match": f'"other", W/{old}'})
    assert (cached.status, cached.body, cached.headers["etag"]) == (304, b"", old)
    written = third.put(store, "k", b"1", **replacing(written))
    new = written.headers["etag"]
    assert new != old and first.get(store, "k", headers={"if-none-match": old}).headers["etag"] == new
    assert code(first.get(store, "k", headers={"if-match": old})) == (412, "condition_failed")
    for method, body in [("PUT", b"2"), ("DELETE", None)]:
        assert first.ask(method, store, "k", body, headers={"if-match": old}).status == UNMET[mode]
    assert first.put(store, "absent", b"v", headers={"if-match": "*"}).status == UNMET[mode]
    listing = first.scan(store)
    assert listing.json()["entries"][0]["etag"] == new
    assert second.scan(store, headers={"if-none-match": listing.headers["etag"]}).status == 304
    assert second.delete(store, "k", **replacing(written)).status == 204
    assert third.get(store, "k").status == 404


def test_an_expired_key_is_absent_and_is_reclaimed_without_a_request(cluster, apis, store, mode):
    before = total(cluster, "quorate_kv_expired_keys_total")
    long = apis[0].put(store, "long", b"v", headers={"x-quorate-ttl": "3600"})
    assert 3500 < int(apis[1].get(store, "long").headers["x-quorate-ttl"]) <= 3600
    assert abs(int(long.headers["x-quorate-expires"]) / 1000 - time.time() - 3600) < 100
    for ttl in ["0", "-1", "1.5", "x", "9" * 30]:
        assert code(apis[0].put(store, "k", b"v", headers={"x-quorate-ttl": ttl})) == (400, "invalid_request")
    fill(apis[0], store, [put(name, ttl=1) for name in ("read", "scanned", "untouched/1")])
    # The responses describe these keys only if they have not expired during the write.
    tag = apis[0].put(store, "renewed", b"v", headers={"x-quorate-ttl": "3"}).headers["etag"]
    assert update(apis[0], store, "set", {"x-quorate-ttl": "3"}, add="a").status == 200
    time.sleep(4)

    assert apis[1].get(store, "read").status == 404
    assert apis[2].put(store, "renewed", b"v", headers={"if-match": tag}).status == UNMET[mode]
    assert keys(apis[2].scan(store, end="u")) == ["long"]
    until(lambda: total(cluster, "quorate_kv_expired_keys_total") >= before + 5, 90, lambda: "a key is not reclaimed")
    until(lambda: keys(apis[0].scan(store, delimiter="/")) == ["long"], 90, lambda: "the prefix remains")
    assert update(apis[1], store, "set", add="b").json() | {"context": ""} == {
        "type": "set", "value": ["b"], "context": ""}


def test_a_lease_passes_to_the_client_that_waits_for_it(cluster, apis):
    locks, acquire = create_bucket(cluster, "strong"), {"if-none-match": "*", "x-quorate-ttl": "2"}
    held = apis[0].put(locks, "leader", b"a", headers=acquire)

    freed = apis[1].get(locks, "leader", headers={"if-none-match": "*"}, wait=60)

    assert freed.status == 404 and time.time() * 1000 >= int(held.headers["x-quorate-expires"])
    assert apis[1].put(locks, "leader", b"b", headers=acquire | {"x-quorate-ttl": "600"}).status == 204
    assert apis[2].put(locks, "leader", b"c", headers=acquire).status == 412
    assert apis[0].put(locks, "leader", b"a", headers={"if-match": held.headers["etag"]}).status == 412


def test_a_reader_waits_for_a_key_through_another_node(cluster, apis, store, waiting):
    writer, reader, _ = apis
    assert reader.get(store, "k", wait=0).status == 404
    created = waiting(lambda: reader.get(store, "k", wait=60))
    written = writer.put(store, "k", b"1")
    assert created.result().body == b"1"

    tag = {"if-none-match": written.headers["etag"]}
    assert reader.get(store, "k", headers=tag, wait=1).status == 304
    changed = waiting(lambda: reader.get(store, "k", headers=tag, wait=60))
    writer.put(store, "k", b"2", written.context)
    assert changed.result().body == b"2"
    assert reader.get(store, "k", headers=tag, wait=60).body == b"2"

    deleted = waiting(lambda: reader.get(store, "k", headers={"if-none-match": "*"}, wait=60))
    writer.delete(store, "k")
    assert code(deleted.result()) == (404, "no_such_key")
    assert code(reader.get(store, "k", wait=301)) == (400, "invalid_request")
    assert cluster.nodes[1].metric("quorate_kv_waiters") == 0


def test_a_reader_waits_for_a_prefix_beyond_its_first_page(apis, store, waiting):
    writer, _, reader = apis
    fill(writer, store, [put(f"app/{n}") for n in range(5)])
    query = {"prefix": "app/", "limit": 2}
    tag = {"if-none-match": reader.scan(store, wait=0, **query).headers["etag"]}
    writer.put(store, "other", b"v")
    assert reader.scan(store, headers=tag, wait=0, **query).status == 304

    changed = waiting(lambda: reader.scan(store, headers=tag, wait=60, **query))
    writer.delete(store, "app/4")

    assert keys(changed.result()) == ["app/0", "app/1"]
    assert changed.result().headers["etag"] != tag["if-none-match"]


def test_ranges_in_both_directions_match_a_model(apis, store):
    draw = random.Random(35)
    names = {"".join(draw.choices("ab/ü\0", k=draw.randint(1, 5))) for _ in range(300)}
    fill(apis[0], store, [put(name, name.encode()) for name in names])
    deleted = set(draw.sample(sorted(names), 60))
    fill(apis[1], store, [{"op": "delete", "key": name} for name in deleted])
    for case in range(24):
        prefix, start, end = draw.choice(["", "a", "b/"]), draw.choice(["", "a/", "ab"]), draw.choice(["", "b", "ü"])
        delimiter, reverse = draw.choice(["", "/"]), case % 3 > 0
        chosen = [n for n in names - deleted if n.startswith(prefix) and n >= start and (not end or n < end)]
        if delimiter:
            chosen = {prefix + "".join(n[len(prefix):].partition("/")[:2]) for n in chosen}
        query = {"prefix": prefix, "from": start, "end": end, "delimiter": delimiter, "values": "true"}
        query |= {"reverse": str(reverse).lower(), "limit": draw.choice([9, 50, 1000])}

        entries = [entry for page in pages(apis[case % 3], store, **query) for entry in page]

        assert [it.get("key", it.get("prefix")) for it in entries] == sorted(chosen, reverse=reverse), query
        assert all(base64.b64decode(it["values"][0]["value"]) == it["key"].encode() for it in entries if "key" in it)


@pytest.mark.lengthy
def test_scans_in_both_directions_cross_the_ranges_of_split_shards(new_cluster):
    cluster = new_cluster(3, more_config='[index]\nsplit_size = "32KiB"\n')
    apis = [Kv(node, timeout=90) for node in cluster.nodes]
    buckets = [create_bucket(cluster, mode) for mode in MODES]
    names = [f"{folder}/{number:03}" for folder in "abcdefgh" for number in range(60)]
    # The last range of a shard then has only tombstones, so a scan in reverse must pass through it.
    kept = [name for name in names if name < "f" and not name.endswith("7")]
    for bucket in buckets:
        for start in range(0, len(names), 60):
            fill(apis[0], bucket, [put(name, name.encode() * 800) for name in names[start : start + 60]])

    def ranges():
        return [admin(cluster.nodes[0], f"buckets/{bucket}")[1]["redundancy"]["ranges"] for bucket in buckets]

    # A bucket has 16 shards.
    until(lambda: min(ranges()) >= 3 * 16, 180, lambda: f"the buckets have {ranges()} ranges")
    queries = [
        ({"limit": 1000}, kept),
        ({"limit": 7}, kept),
        ({"limit": 40, "values": "true"}, kept),
        ({"limit": 9, "prefix": "c/"}, [name for name in kept if name.startswith("c/")]),
        ({"limit": 25, "from": "a/031", "end": "d/02"}, [name for name in kept if "a/031" <= name < "d/02"]),
        ({"limit": 1, "delimiter": "/"}, [f"{folder}/" for folder in "abcde"]),
        ({"limit": 1000, "delimiter": "/"}, [f"{folder}/" for folder in "abcde"]),
    ]
    for bucket in buckets:
        fill(apis[1], bucket, [{"op": "delete", "key": name} for name in names if name not in kept])
        for case, ((query, expected), reverse) in enumerate(itertools.product(queries, (True, False))):
            listed = pages(apis[case % 3], bucket, reverse=str(reverse).lower(), **query)
            found = [entry.get("key", entry.get("prefix")) for page in listed for entry in page]
            assert found == sorted(expected, reverse=reverse), (query, reverse)


def test_a_scan_with_values_does_not_read_each_key_again(new_cluster, mode):
    # In the shared cluster, the metric also counts the background work that other tests have left behind.
    cluster = new_cluster(3, partitions=FEW_PARTITIONS)
    api, store = Kv(cluster.nodes[0]), create_bucket(cluster, mode)
    fill(api, store, [put(f"{n:03}", bytes(1024)) for n in range(200)])
    cluster.nodes[0].cli("repair", "start", "--wait")
    list(pages(api, store, limit=1000))
    before = total(cluster, "quorate_quorum_reads_total")

    for reverse in ("false", "true"):
        assert sum(map(len, pages(api, store, limit=1000, values="true", reverse=reverse))) == 200

    assert total(cluster, "quorate_quorum_reads_total") - before < 100


def test_a_batch_has_a_result_for_each_operation(apis, store, mode):
    results = batch(apis[0], store, [
        put("a", b"1", content_type="text/plain", ttl=600),
        {"op": "get", "key": "a"},
        {"op": "get", "key": "absent"},
        put("a", b"2", if_match='"other"'),
        {"op": "update", "key": "n", "increment": 2},
        {"op": "update", "key": "n", "decrement": 5},
        {"op": "update", "key": "a", "add": "x"},
        {"op": "delete", "key": "a", "ttl": 1},
        {"op": "put", "key": "b", "value": "%"},
        {"op": "get", "key": ""},
    ])

    assert [result["status"] for result in results] == [204, 200, 404, UNMET[mode], 200, 200, 409, 400, 400, 400]
    assert results[1]["values"][0]["content_type"] == "text/plain" and results[1]["etag"] == results[0]["etag"]
    assert (results[5]["value"], results[6]["error"]["code"]) == (-3, "wrong_type")
    assert code(apis[0].ask("POST", store, value=b'{"operations": [{"op": "get", "kye": "a"}]}'))[0] == 400
    too_many = json.dumps({"operations": [put("k")] * 1001}).encode()
    assert code(apis[0].ask("POST", store, value=too_many)) == (413, "batch_too_large")
    apis[0].put(store, "large", bytes(256 << 10))
    statuses = [result["status"] for result in batch(apis[1], store, [{"op": "get", "key": "large"}] * 17)]
    assert statuses == [200] * 16 + [413]


def test_every_key_of_a_batch_or_a_prefix_is_authorized(cluster):
    account = Account(cluster.nodes[0])
    bucket, node = account.bucket(), cluster.nodes[0]
    arn, owner = f"arn:aws:s3:::{bucket}", Kv(node, account.key)
    fill(owner, bucket, [put(name) for name in ("p/1", "p/2", "p/secret", "q")])
    rights = [allow("kv:*Value", f"{arn}/p/*"), deny("kv:*", f"{arn}/p/secret"), allow("kv:ListKeys", arn)]
    user = Kv(node, account.user("batches", *rights, allow("kv:PutValue", f"{arn}/votes")))

    reads = batch(user, bucket, [{"op": "get", "key": name} for name in ("p/1", "p/secret", "q")] + [put("q")])
    deleted = user.ask("DELETE", bucket, prefix="p/").json()
    vote = update(user, bucket, "votes", add="mine")

    assert [result["status"] for result in reads] == [200, 403, 403, 403]
    assert (deleted["deleted"], [it["key"] for it in deleted["failed"]]) == (2, ["p/secret"])
    assert (vote.status, vote.body) == (204, b"")
    assert keys(owner.scan(bucket)) == ["p/secret", "q", "votes"]
    assert code(owner.ask("DELETE", bucket, prefix="")) == (400, "invalid_request")
    assert code(owner.ask("DELETE", bucket)) == (405, "method_not_allowed")
    assert code(user.ask("PUT", "kv-not-allowed", kv="strong")) == (403, "access_denied")
    assert code(Kv(node).ask("POST", bucket, value=b"{}")) == (403, "access_denied")


def test_concurrent_updates_of_counters_and_sets_merge(apis, store, mode):
    def work(number):
        api = apis[number % 3]
        assert update(api, store, "set", add=[f"{number:02}", "shared"]).status == 200
        return update(api, store, "counter", increment=1).json()["value"]

    with concurrent.futures.ThreadPoolExecutor(9) as pool:
        counts = list(pool.map(work, range(45)))

    counter = apis[0].get(store, "counter")
    assert (counter.status, counter.json()["value"], counter.headers["x-quorate-type"]) == (200, 45, "counter")
    assert mode == "siblings" or sorted(counts) == list(range(1, 46))
    assert update(apis[1], store, "set", remove="shared").json()["value"] == [f"{n:02}" for n in range(45)]
    entries = apis[2].scan(store).json()["entries"]
    assert [(it["type"], it["siblings"]) for it in entries] == [("counter", 1), ("set", 1)]
    assert code(update(apis[0], store, "counter", add="x")) == (409, "wrong_type")
    assert code(update(apis[0], store, "counter", increment=2**63 - 1)) == (409, "limit_exceeded")
    assert code(update(apis[0], store, "set", add=[f"m{n}" for n in range(2000)])) == (409, "limit_exceeded")
    assert code(update(apis[0], store, "set", add="x", increment=1)) == (400, "invalid_request")
    assert apis[1].delete(store, "counter").status == 204
    assert update(apis[2], store, "counter", decrement=3).json()["value"] == -3


def test_an_addition_wins_over_a_removal_that_has_not_observed_it(apis, bucket):
    observed = update(apis[0], bucket, "cart", add=["milk", "tea"]).json()["context"]
    update(apis[1], bucket, "cart", add="milk")

    assert update(apis[2], bucket, "cart", remove=["milk", "tea"], context=observed).json()["value"] == ["milk"]


def test_the_command_line_covers_the_new_requests(cluster):
    node, name = cluster.nodes[0], f"kv-{secrets.token_hex(6)}"
    command(node, "create-bucket", name, "--kv", "strong")
    put_options = ["--ttl", "600", "--content-type", "text/plain", "-o", "json"]
    tag = json.loads(command(node, "put", name, "a", "1", *put_options).stdout)["etag"]
    read = json.loads(command(node, "get", name, "a", "-o", "json").stdout)

    assert (read["etag"], read["siblings"][0]["content_type"]) == (tag, "text/plain") and read["siblings"][0]["expires"]
    assert command(node, "get", name, "a", "--wait", "0", "--if-none-match", tag, check=False).returncode == 3
    command(node, "put", name, "a", "2", "--if-match", tag)
    assert command(node, "delete", name, "a", "--if-match", tag, check=False).returncode == 1
    assert [command(node, "increment", name, "n", *amount).stdout for amount in ([], ["-5"])] == [b"1\n", b"-4\n"]
    command(node, "add", name, "s", "x", "y")
    assert command(node, "remove", name, "s", "x").stdout == command(node, "get", name, "s").stdout == b"y\n"
    listed = json.loads(command(node, "list", name, "--reverse", "--end", "s", "-o", "json").stdout)
    assert [entry["key"] for entry in listed["entries"]] == ["n", "a"]
    operations = json.dumps({"operations": [put("b"), {"op": "get", "key": "absent"}]}).encode()
    ran = command(node, "batch", name, value=operations, check=False)
    assert ran.returncode == 3 and b"204" in ran.stdout and b"does not exist" in ran.stdout
    assert command(node, "delete", name, "--prefix", "b", "--force").stdout == b"Deleted 1 key.\n"


@pytest.mark.lengthy
def test_encrypted_counters_sets_and_waiters_survive_the_loss_of_nodes(new_cluster):
    cluster = new_cluster(3)
    first, second, third = cluster.nodes
    first.cli("encryption", "on")
    bucket, secret = "carts", secrets.token_hex(16)
    first.cli("bucket", "create", bucket, "--level", "quorum", "--kv", "siblings", "--owner", cluster.key[0])
    update(Kv(first), bucket, "cart", {"x-quorate-ttl": "3600"}, "all", add=[secret, "old"])
    update(Kv(first), bucket, "visits", level="all", increment=1)
    assert {Kv(first).put(bucket, "same", b"same").siblings for _ in range(20)} == {1}

    def change(node, key, **document):
        assert update(Kv(node), bucket, key, level="eventual", **document).status == 200

    # Each side writes while the other side is down, like the sides of a network partition.
    second.kill()
    third.kill()
    change(first, "visits", increment=10)
    change(first, "cart", add="left", remove="old")
    first.kill()
    second.start()
    third.start()
    for node in (second, third):
        node.wait("ready")
    until(lambda: Kv(third).get(bucket, "visits").status == 200, 30, third.tail)
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        tag = {"if-none-match": Kv(third).get(bucket, "visits").headers["etag"]}
        waiter = pool.submit(Kv(third, timeout=90).get, bucket, "visits", headers=tag, wait=60)
        change(second, "visits", increment=100)
        assert waiter.result().json()["value"] == 101
    change(third, "cart", add="right")
    first.start(wait="ready")

    def merged():
        return [Kv(second).get(bucket, key, level="all").json().get("value") for key in ("visits", "cart")]

    expected = [111, sorted([secret, "left", "right"])]
    until(lambda: merged() == expected, 60, lambda: f"{merged()}")
    for action in (["rotate"], ["rewrap"], ["retire", "default", "1"]):
        until(lambda a=action: second.cli("encryption", *a, check=False).returncode == 0, 60, second.tail)
    assert merged() == expected and Kv(first).get(bucket, "cart").json()["expires"]
    cluster.kill_all()
    stored = (path for path in cluster.nodes[1].data_dir.rglob("*") if path.is_file() and "meta" in path.parts)
    assert not any(secret.encode() in path.read_bytes() for path in stored)
