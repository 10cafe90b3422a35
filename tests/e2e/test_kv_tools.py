"""The tools around the key-value API: export, import, the benchmark, and the examples in the manual."""

import base64
import json
import pathlib
import secrets
import shutil
import subprocess
import sys
import time

import pytest

from cluster import clean_environment
from kv import Kv

EXAMPLES = pathlib.Path(__file__).parents[2] / "docs/examples"
BINARY_VALUE = bytes(range(256))


@pytest.fixture
def api(cluster):
    return Kv(cluster.nodes[1])


@pytest.fixture
def new_bucket(api):
    def create(mode):
        name = f"t-{secrets.token_hex(6)}"
        assert api.ask("PUT", name, kv=mode).status == 201
        return name

    return create


@pytest.fixture
def run(cluster):
    (key_id, secret), url = cluster.key, cluster.nodes[0].kv_url
    variables = {"QUORATE_KV_URL": url, "AWS_ACCESS_KEY_ID": key_id, "AWS_SECRET_ACCESS_KEY": secret}

    def run(*command, stdin=b"", status=0):
        environment = clean_environment(**variables)
        done = subprocess.run(command, input=stdin, env=environment, capture_output=True, timeout=240, check=False)
        assert done.returncode == status, done
        return (done.stderr if status == 1 else done.stdout).decode()

    return run


@pytest.fixture
def quorate(cluster, run):
    return lambda *arguments, **options: run(cluster.binary, *arguments, **options)


def line(key, *values, **fields):
    plain = {"values": [{"value": base64.b64encode(value).decode()} for value in values]} if values else {}
    return json.dumps({"key": key, **plain, **fields}).encode() + b"\n"


def update(api, bucket, key, headers=None, **change):
    reply = api.ask("POST", bucket, key, json.dumps(change).encode(), headers=headers)
    assert reply.status == 200, reply


@pytest.mark.parametrize("mode", ["siblings", "strong"])
def test_an_export_restores_every_kind_of_value(api, new_bucket, quorate, tmp_path, mode):
    source, copy, path = new_bucket(mode), new_bucket(mode), tmp_path / "export.jsonl"
    hour = {"x-quorate-ttl": "3600"}
    api.put(source, "binary\n\u202e ü", BINARY_VALUE, headers={"content-type": "image/png", **hour})
    api.put(source, "empty", b"")
    for value in (b"left", b"right"):
        api.put(source, "twice", value)
    update(api, source, "counter", hour, increment=-(2**62) - 1)
    update(api, source, "zero", increment=0)
    update(api, source, "set", add=["b", "a"])
    update(api, source, "emptied", add=["x"])
    update(api, source, "emptied", remove=["x"])
    api.put(source, "deleted", b"x")
    api.delete(source, "deleted")
    keys = [entry["key"] for entry in api.scan(source).json()["entries"]]

    assert json.loads(quorate("kv", "export", source, "--file", path, "-o", "json")) == {"exported": len(keys)}
    assert f"Imported {len(keys)} keys" in quorate("kv", "import", copy, "--file", path)

    assert [entry["key"] for entry in api.scan(copy).json()["entries"]] == keys
    binary = api.get(copy, "binary\n\u202e ü")
    assert (binary.body, binary.headers["content-type"]) == (BINARY_VALUE, "image/png")
    assert api.values(copy, "twice") == ({b"left", b"right"} if mode == "siblings" else {b"right"})
    assert api.values(copy, "empty") == {b""}
    for key, value in {"counter": -(2**62) - 1, "zero": 0, "set": ["a", "b"]}.items():
        assert api.get(copy, key).json()["value"] == value
    for key in ("binary\n\u202e ü", "counter"):
        before, after = (int(api.get(bucket, key).headers["x-quorate-expires"]) for bucket in (source, copy))
        assert 0 <= after - before < 60_000
    assert path.stat().st_mode & 0o777 == 0o600
    assert "the file exists" in quorate("kv", "export", source, "--file", path, status=1)
    assert quorate("kv", "export", source, "--prefix", "tw").count("\n") == 1


@pytest.mark.parametrize("mode", ["siblings", "strong"])
def test_an_import_replaces_keys_only_on_request_and_never_doubles_a_counter(api, new_bucket, quorate, mode):
    bucket = new_bucket(mode)
    records = line("k", b"new") + line("n", type="counter", value=5) + line("s", type="set", value=["new"])
    api.put(bucket, "k", b"old")
    update(api, bucket, "s", add=["old"])

    first = json.loads(quorate("kv", "import", bucket, "-o", "json", stdin=records, status=3))

    assert first == {"imported": 1, "existing": 2, "expired": 0}
    assert api.values(bucket, "k") == {b"old"}
    quorate("kv", "import", bucket, "--overwrite", stdin=records)
    assert api.values(bucket, "k") == {b"new"}
    assert [api.get(bucket, key).json()["value"] for key in "ns"] == [5, ["new"]]


def test_a_counter_that_has_a_plain_sibling_is_restored(api, new_bucket, quorate):
    source, copy = new_bucket("siblings"), new_bucket("siblings")
    update(api, source, "mixed", increment=7)
    api.put(source, "mixed", b"plain")

    quorate("kv", "import", copy, stdin=quorate("kv", "export", source).encode())

    siblings = api.get(copy, "mixed").json()["siblings"]
    assert {(it.get("type"), base64.b64decode(it["value"])) for it in siblings} == {("counter", b"7"), (None, b"plain")}


def test_an_import_accepts_windows_files_and_names_the_line_of_an_error(api, new_bucket, quorate):
    bucket = new_bucket("strong")
    expired = line("gone", type="counter", value=1, expires=int(time.time() * 1000) - 1)
    windows = (b"\xef\xbb\xbf" + line("a", b"1") + b"\n  \n" + expired + line("b", b"2")).replace(b"\n", b"\r\n")

    assert "Skipped 1 expired key" in quorate("kv", "import", bucket, stdin=windows.rstrip())

    assert [entry["key"] for entry in api.scan(bucket).json()["entries"]] == ["a", "b"]
    for number, (bad, cause) in enumerate(
        [
            (b'{"key": "x", "values": [', "column"),
            (line("x", b"1", b"2"), "2 siblings"),
            (line("x", b"x" * (257 << 10)), 'cannot import the key "x"'),
        ]
    ):
        message = quorate("kv", "import", bucket, stdin=line(f"good{number}", b"1") + b"\n" + bad, status=1)
        assert "line 3: " in message and cause in message
        assert api.values(bucket, f"good{number}") == {b"1"}


@pytest.mark.lengthy
def test_an_export_and_an_import_span_pages_and_batches(new_bucket, quorate):
    bucket = new_bucket("siblings")
    records = [line(f"{number:04}", secrets.token_bytes(200_000 if number < 30 else 9)) for number in range(1_100)]

    quorate("kv", "import", bucket, stdin=b"".join(records))

    assert list(map(json.loads, quorate("kv", "export", bucket).splitlines())) == list(map(json.loads, records))


@pytest.mark.parametrize("operation", ["put", "get", "cas"])
def test_the_benchmark_drives_the_key_value_api(cluster, api, quorate, operation):
    bucket, endpoints = f"t-{secrets.token_hex(6)}", [f"--endpoint={node.kv_url}" for node in cluster.nodes]
    load = "--api kv --size 1KiB --keys 4 --concurrency 2 --duration 1s -o json".split()

    report = json.loads(quorate("bench", operation, "--bucket", bucket, *endpoints, *load))

    assert report["api"] == "kv" and report["measured"][0]["operations"] > 0 and report["damage"] == []
    page = api.scan(bucket).json()
    assert (page["kv"], page["entries"][0]["bytes"]) == ("strong", 1024)


@pytest.mark.parametrize(
    ("language", "command"),
    [
        ("python", [sys.executable, "kv.py"]),
        ("javascript", ["node", "kv.mjs"]),
        # With an empty build cache, Go first compiles its standard library.
        pytest.param("go", ["go", "run", "kv.go"], marks=pytest.mark.lengthy),
    ],
)
def test_the_examples_keep_a_cart_a_counter_and_a_lease(api, run, language, command):
    if not shutil.which(command[0]):
        pytest.skip(f"{command[0]} is not installed")

    for visits in (1, 2):
        printed = run(*command[:-1], EXAMPLES / command[-1])

        assert printed == f"cart: bread milk\nvisits: {visits}\nlease: acquired\nrival: rejected\nlease: renewed\n"
    assert api.get("shop", f"carts/{language}").json()["value"] == ["bread", "milk"]
    assert api.get("leases", language).status == 404
