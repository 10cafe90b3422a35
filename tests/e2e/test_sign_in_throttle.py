"""Wrong passwords and admin tokens are logged and throttled, without locking out anybody else."""

import contextlib
import http.client
import json
from collections.abc import Callable

from cluster import Cluster, Node


def call(node: Node, path: str, body: str | None, headers: dict[str, str], source: str = "127.0.0.1") -> int:
    connection = http.client.HTTPConnection("127.0.0.1", node.admin_port, timeout=30, source_address=(source, 0))
    with contextlib.closing(connection):
        connection.request("POST" if body else "GET", path, body, {"content-type": "application/json", **headers})
        return connection.getresponse().status


def sign_in(node: Node, fields: dict[str, str], source: str = "127.0.0.1") -> int:
    return call(node, "/console/api/session", json.dumps(fields), {}, source)


def test_guessed_passwords_throttle_only_their_address(new_cluster: Callable[..., Cluster]) -> None:
    (node,) = new_cluster(1).nodes
    name, password = node.cluster.key

    def attempt(secret: str, source: str) -> int:
        return sign_in(node, {"access_key_id": name, "secret_access_key": secret}, source)

    assert [attempt(f"guess-{it}", "127.0.0.2") for it in range(11)] == [401] * 10 + [429]
    assert (attempt(password, "127.0.0.2"), attempt(password, "127.0.0.1")) == (429, 201)
    node.await_log("a sign-in failed", 10)
    logged = [line for line in node.log_text().splitlines() if "a sign-in failed" in line]
    assert len(logged) == 10 and "127.0.0.2" in logged[0] and "guess-" not in node.log_text()
    assert node.metric("quorate_failed_sign_ins_total") == 12


def test_the_console_and_the_admin_api_share_one_throttle_on_tokens(new_cluster: Callable[..., Cluster]) -> None:
    (node,) = new_cluster(1, s3_config='trusted_proxies = ["127.0.0.1"]').nodes
    token, stranger, operator = node.cluster.token, {"x-forwarded-for": "192.0.2.1"}, {"x-forwarded-for": "192.0.2.2"}

    def attempts(token: str, client: dict[str, str]) -> list[int]:
        return [
            call(node, "/console/api/session", json.dumps({"token": token}), client),
            call(node, "/metrics/buckets", None, {"authorization": f"Bearer {token}", **client}),
        ]

    for client in (stranger, {}):
        assert [attempts(f"guess-{it}", client) for it in range(11)][8:] == [[401, 401], [401, 429], [429, 429]]

    assert [attempts(token, client) for client in (stranger, operator, {})] == [[429, 429], [201, 200], [201, 200]]
