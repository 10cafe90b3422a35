"""HTTPS and the read-only token on the admin port."""

import contextlib
import json
import os
import pathlib
import re
import ssl
from collections.abc import Callable

import pytest
import urllib3

from cluster import PATIENCE_SECONDS, Cluster, Node, free_port, until

READ_ONLY = "read-only-0123456789abcdef"
TLS_PORT = free_port()
URL = f"https://localhost:{TLS_PORT}"


@pytest.fixture(scope="module")
def node(new_module_cluster: Callable[..., Cluster], tmp_path_factory: pytest.TempPathFactory) -> Node:
    file = tmp_path_factory.mktemp("admin") / "token"
    file.write_text(READ_ONLY + "\n")
    return new_module_cluster(
        1, more_config=f'tls_listen = "127.0.0.1:{TLS_PORT}"\nread_only_token_file = "{file}"'
    ).nodes[0]


def test_the_cli_verifies_the_certificate_and_a_reload_renews_it(node: Node) -> None:
    trusted = ("--admin-ca-file", str(node.certificate))
    untrusted = node.cli("ring", "--admin-url", URL, check=False)
    assert untrusted.returncode == 1 and "--admin-ca-file" in untrusted.stderr
    node.cli("ring", "--admin-url", URL, "--admin-insecure")
    node.cli("health", "--admin-url", URL.removeprefix("https://"), *trusted)
    before = node.certificate.read_text()

    node.certificate.write_text("half a certif")
    rejected = node.cli("config", "reload", check=False)
    assert rejected.returncode == 1 and "cert.pem" in rejected.stdout
    assert ssl.get_server_certificate(("127.0.0.1", TLS_PORT)) == before

    node.certificate.unlink()
    assert node.cli("config", "reload").stdout == "n1: applied the TLS certificate\n"
    assert node.certificate.read_text() != before
    node.cli("ring", "--admin-url", URL, *trusted)
    node.s3(tls=True).list_buckets()


def test_the_read_only_token_works_exactly_where_it_is_documented(node: Node, tmp_path: pathlib.Path) -> None:
    document = json.loads((pathlib.Path(__file__).parents[2] / "docs/openapi-admin.json").read_text())
    pool = urllib3.PoolManager(ca_certs=str(node.certificate), headers={"Authorization": f"Bearer {READ_ONLY}"})
    for path, methods in document["paths"].items():
        for method, operation in methods.items():
            response = pool.request(method.upper(), URL + re.sub(r"\{\w+}", "n1", path))
            is_allowed = operation.get("security") == [] or {"readOnlyToken": []} in operation.get("security", [])
            assert (response.status not in (401, 403)) == is_allowed, (method, path, response.data)
            for secret in (node.cluster.secret, node.cluster.token, node.cluster.key[1]):
                assert secret.encode() not in response.data, path

    assert pool.request("GET", f"{URL}/console/admin/v1/keys").status == 401
    for token, status in ((READ_ONLY, 401), (node.cluster.token, 201)):
        response = pool.request("POST", f"{URL}/console/api/session", json={"token": token})
        assert response.status == status and "set-cookie" not in response.headers
    assert node.cli("report", str(tmp_path / "report.zip"), "--token", READ_ONLY).returncode == 0
    assert "read-only token does not allow" in node.cli("key", "list", "--token", READ_ONLY, check=False).stderr


def call(node: Node, method: str, path: str, body: str = "") -> urllib3.BaseHTTPResponse:
    headers = {"Authorization": f"Bearer {node.cluster.token}", "Content-Type": "application/json"}
    return urllib3.request(method, node.admin_url + path, body=body or None, headers=headers)


def test_metrics_and_health_need_no_token(node: Node) -> None:
    for path in ("/metrics", "/health/live", "/health/ready", "/health/cluster"):
        assert urllib3.request("GET", node.admin_url + path).status == 200, path


def test_a_created_key_has_its_secret_and_exactly_four_fields(node: Node) -> None:
    request = {"name": "app", "access_key_id": "QKEXAMPLE0123456789A", "secret_access_key": "s" * 40}

    response = call(node, "POST", "/v1/keys", json.dumps(request))

    assert response.status == 201
    assert response.json() == {**request, "owner_id": response.json()["owner_id"]}


def test_invalid_requests_are_rejected_with_a_reason(node: Node) -> None:
    for method, path, body, status, word in (
        ("POST", "/v1/keys", '{"name":"app","access_key_id":"QKX"}', 400, "must be set together"),
        ("POST", "/v1/buckets", '{"name":"b-1","levle":"quorum"}', 400, "levle"),
        ("POST", "/v1/buckets", "{", 400, "JSON"),
        ("GET", "/v1/locate?bucket=b", "", 400, "key"),
        ("GET", "/v1/object/history?key=k", "", 400, "bucket"),
        ("PATCH", "/v1/buckets/b", '{"level":"best"}', 400, "best"),
        ("GET", "/v1/buckets/gone", "", 404, "'gone' does not exist"),
        ("POST", "/v1/layout/stage", '{"wishes":[]}', 400, "wishes"),
        ("POST", "/v1/layout/commit", '{"farce":1}', 400, "farce"),
        ("GET", "/v1/moon", "", 404, "/v1/moon"),
        ("PUT", "/v1/status", "", 404, "PUT /v1/status"),
    ):
        response = call(node, method, path, body)
        assert response.status == status and word in response.json()["message"], (path, response.data)


def test_the_https_listener_is_live_while_the_node_is_starting(tmp_path: pathlib.Path) -> None:
    # The startup cannot finish, because it reads a CA file that is a pipe without a writer.
    os.mkfifo(tmp_path / "ca")
    address = f"127.0.0.1:{free_port()}"
    vault = f'[vault]\nurl = "https://127.0.0.1:{free_port()}"\ntoken = "x"\nca_file = "{tmp_path}/ca"'
    with contextlib.closing(Cluster(1, more_config=f'tls_listen = "{address}"\n{vault}')) as cluster:
        starting = cluster.nodes[0]
        starting.write_config()
        starting.start(wait=None)

        def probe_error(kind: str) -> str:
            return starting.cli(
                "health", "--url", f"https://{address}/health/{kind}", "--admin-insecure", check=False
            ).stderr

        until(lambda: not probe_error("live"), PATIENCE_SECONDS, starting.tail)
        assert "the node is starting" in probe_error("ready")


def test_the_check_rejects_an_address_that_cannot_be_bound(node: Node, tmp_path: pathlib.Path) -> None:
    file = tmp_path / "quorate.toml"
    file.write_text(node.config.read_text().replace(f"127.0.0.1:{TLS_PORT}", f"192.0.2.1:{TLS_PORT}"))

    checked = node.cli("config", "check", str(file), check=False)

    assert checked.returncode != 0 and "admin.tls_listen" in checked.stderr
