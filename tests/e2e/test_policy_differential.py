"""Compares the decisions of Quorate and of a real MinIO server under generated policies.

QUORATE_POLICY_SEEDS=FIRST:END selects other seeds for the long comparison.
"""

import collections
import json
import os
import random
import re
from collections.abc import Callable
from typing import Any

import pytest

from cluster import Cluster
from policy_comparison import (
    BUCKETS,
    FOLDERS,
    GROUP,
    REQUESTS,
    USER,
    Server,
    admin_statement,
    known_difference,
    statements,
)
from test_minio_admin import PREFIX
from test_minio_import import minio  # noqa: F401 (a fixture)

Servers = tuple[Server, Server]


@pytest.fixture
def servers(new_cluster: Callable[..., Cluster], minio: Any) -> Servers:  # noqa: F811
    cluster = new_cluster(1)
    # MinIO answers a valid listener only with the first event, but it validates the filter after the permission.
    return Server(minio.endpoint, minio.key, "&suffix=a&suffix=b"), Server(cluster.nodes[0].endpoint, cluster.key)


def compare(servers: Servers, seeds: range) -> int:
    """Returns the number of equal decisions. Fails unless Quorate is stricter in all others, for a known reason."""
    counts: collections.Counter[str] = collections.Counter()
    faults = []
    for seed in seeds:
        rng, kind = random.Random(seed), ["user", "session", "user", "service account"][seed % 4]
        own, narrowing = statements(rng), [] if kind == "user" else statements(rng)
        # MinIO rejects NotAction in these policies, and Quorate rejects aws:groups in a session policy.
        while "NotAction" in str(narrowing) or (kind == "session" and "aws:groups" in str(narrowing)):
            narrowing = statements(rng)
        shared = [admin_statement(rng), *(statements(rng) if rng.random() < 0.4 else [])]
        built_in = rng.choice(["", "", "", "", "readonly", "writeonly", "readwrite", "consoleAdmin"])
        for server in servers:
            server.attach(USER, own, built_in)
            server.attach(GROUP, shared)
        keys, unexplained = [server.key(kind, narrowing) for server in servers], []
        for request in REQUESTS:
            place = rng.choice(BUCKETS), rng.choice(FOLDERS)
            theirs, ours = (server.grants(key, request, place) for server, key in zip(servers, keys, strict=True))
            if ours == theirs:
                counts["allowed" if ours else "denied"] += 1
            elif ours < theirs and (reason := known_difference(request, place[0], own + shared + narrowing)):
                counts[reason] += 1
            elif ours < theirs and built_in.endswith("only") and re.search("Version|Tagging", request.unchecked):
                counts["Built-in policies"] += 1
            else:
                unexplained.append((request, place, theirs, ours))
        as_aws, wrong = unexplained and kind == "session" and servers[1].aws_session(narrowing), []
        for request, place, theirs, ours in unexplained:
            if ours < theirs and as_aws and not servers[1].grants(as_aws, request, place):
                counts["Session policies"] += 1
            else:
                wrong.append(f"  {request.line} {request.headers} in {place}: MinIO {theirs}, Quorate {ours}")
        if wrong:
            faults += [f"seed {seed}, {kind} {built_in}: {json.dumps([own, shared, narrowing])}", *wrong]
    print(dict(counts), *faults, sep="\n")
    assert len(faults) == 0
    equal = counts["allowed"] + counts["denied"]
    assert min(counts["allowed"], counts["denied"]) > equal / 5 and equal > 0.9 * counts.total()
    return equal


def test_a_sample_of_decisions_and_the_error_messages_agree_with_minio(servers: Servers) -> None:
    place = BUCKETS[0], FOLDERS[0]
    for server in servers:
        server.attach(USER, [{"Effect": "Allow", "Action": ["admin:Heal"]}])
        # A request that fails before it is authorized would always count as allowed.
        assert [it for it in REQUESTS if server.grants(server.user, it, place)] == []
        assert [it for it in REQUESTS if not server.grants(server.root, it, place)] == []
        assert "<Message>Access Denied.</Message>" in server.send(server.user, f"GET /{BUCKETS[0]}")[1]

    def error(server: Server, line: str, body: bytes) -> tuple[int, str, str]:
        key = server.user if line == "GET groups" else server.root
        status, text = server.send(key, line.replace(" ", " " + PREFIX), body)
        return status, json.loads(text)["Code"], json.loads(text)["Message"]

    failing = [
        ("GET groups", b""),
        ("GET user-info?accessKey=none", b""),
        ("GET group?group=none", b""),
        ("GET info-canned-policy?name=none", b""),
        ("GET info-service-account?accessKey=none", b""),
        ("DELETE remove-user?accessKey=none", b""),
        (f"PUT set-user-or-group-policy?isGroup=false&policyName=none&userOrGroup={USER}", b""),
        ("PUT update-group-members", json.dumps({"group": GROUP, "isRemove": True}).encode()),
    ]
    theirs, ours = ([error(server, *request) for request in failing] for server in servers)
    assert ours == theirs

    compare(servers, range(4))


@pytest.mark.lengthy
def test_twenty_thousand_decisions_agree_with_minio(servers: Servers) -> None:
    chosen = os.environ.get("QUORATE_POLICY_SEEDS")

    equal = compare(servers, range(*map(int, (chosen or "0:256").split(":"))))

    assert chosen or equal >= 20_000
