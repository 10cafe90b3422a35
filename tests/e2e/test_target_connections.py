"""The credentials, proxies and certificates with which nodes connect to targets."""

import datetime
import json
import pathlib
import re
import socket
import time
import urllib.parse
from typing import Any

import pytest

from brokers import LOGIN, RabbitMq
from cluster import Cluster, Node, free_port, until
from iam_accounts import Account, allow, session_key
from issuer import CLIENT_ID, Issuer, certificates, federated_trust, reconfigure
from minio_clients import SDKS
from programs import run, stored
from receivers import Webhook, target
from replicas import add_target, await_state, catch_up, new_bucket, replicate, rule, settle, status_of
from service_mocks import Request, Response, Service
from storage_servers import minio_server, running

LOOPBACK = "subjectAltName=IP:127.0.0.1"


def failure_of(node: Node, name: str, *changes: object) -> str:
    """Changes a target, and returns the error of its test, which is empty if the test passes."""
    if changes:
        target(node, "set", name, *changes)
    return json.loads(node.cli("target", "test", name, "-o", "json", check=False).stdout)["error"] or ""


def self_signed(directory: pathlib.Path, *extensions: str) -> tuple[pathlib.Path, pathlib.Path]:
    """Creates a certificate that is marked as a CA, and returns its path and that of its key."""
    directory.mkdir(exist_ok=True)
    certificate, key = directory / "public.crt", directory / "private.key"
    command = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    command += [word for it in ("basicConstraints=critical,CA:TRUE", *extensions) for word in ("-addext", it)]
    run([*command, "-subj", "/CN=server", "-keyout", key, "-out", certificate])
    return certificate, key


def test_only_the_configured_certificate_is_accepted(cluster: Cluster, bucket: str, tmp_path: pathlib.Path) -> None:
    node = cluster.nodes[0]

    def failure(served: tuple[pathlib.Path, pathlib.Path], trusted: pathlib.Path | None = None) -> str:
        hook = Webhook(served).start()
        try:
            target(node, "add", bucket, hook.url, "--ca-file", trusted or served[0])
            return failure_of(node, bucket)
        finally:
            target(node, "remove", bucket)
            hook.stop()

    usual, expired = self_signed(tmp_path / "usual", LOOPBACK), tmp_path / "expired.crt"
    run(["openssl", "x509", "-in", usual[0], "-signkey", usual[1], "-days", "0", "-out", expired])
    end = time.monotonic() + 1
    assert failure(usual) == ""
    assert failure(self_signed(tmp_path / "nameless")) == ""
    assert failure(certificates(tmp_path)[1:]) == ""
    assert "certificate" in failure(self_signed(tmp_path / "other", LOOPBACK), usual[0])
    assert "not valid for name" in failure(self_signed(tmp_path / "misnamed", "subjectAltName=DNS:other.invalid"))
    time.sleep(max(0, end - time.monotonic()))
    assert "expired" in failure((expired, usual[1]))


def test_settings_that_would_have_no_effect_are_rejected(cluster: Cluster) -> None:
    node = cluster.nodes[0]
    s3, key = [node.endpoint, "--bucket", "copy"], ["--access-key-id", "id", "--secret-access-key", "secret"]
    for problem, arguments in {
        "or else either": [*s3, *key, "--credentials-file", "/run/aws"],
        "must be absolute": [*s3, "--credentials-file", "aws"],
        "an STS URL": [*s3, "--web-identity-token-file", "/run/token"],
        "must use https": [*s3, "--web-identity-token-file=/t", "--sts-url", node.endpoint, "--proxy", node.endpoint],
        "a role needs": [*s3, *key, "--role-arn", "arn"],
        "a profile needs": [*s3, *key, "--profile", "backup"],
        "only to an S3 target": [node.endpoint, "--session-token", "token"],
        "a broker cannot": [f"nats://127.0.0.1:{node.s3_port}/events", "--proxy", node.endpoint],
        "must have the form": [node.endpoint, "--proxy", node.tls_endpoint],
    }.items():
        assert problem in node.cli("target", "add", "invalid", *arguments, check=False).stderr


@pytest.mark.lengthy
@pytest.mark.needs("minio")
def test_sessions_of_minio_come_from_flags_and_files(
    cluster: Cluster, s3: Any, bucket: str, tmp_path: pathlib.Path
) -> None:
    node, file, certificate = cluster.nodes[0], tmp_path / "credentials", self_signed(tmp_path, LOOPBACK)[0]
    with minio_server(tmp_path) as server:
        copy = new_bucket(remote := server.client())
        session = server.client("sts").assume_role(RoleArn="arn:xxx:xxx:xxx:xxxx", RoleSessionName="test")
        key = session_key(session)
        replicate(s3, bucket, rule(add_target(node, server.endpoint, copy, key, "--ca-file", str(certificate))))
        assert "responded with 4" in failure_of(node, copy)
        assert failure_of(node, copy, "--session-token", key[2]) == ""
        assert key[2] not in json.dumps(target(node, "info", copy))
        assert "cannot read the file" in failure_of(node, copy, "--credentials-file", file, "--profile", "backup")

        def write_profile(secret: str) -> None:
            values = f"aws_access_key_id={key[0]}\r\naws_secret_access_key = {secret}\naws_session_token = {key[2]}"
            file.write_text(f"# rotated\n[backup]\n{values}\n[default]\naws_access_key_id = other\n")

        write_profile("outdated")
        s3.put_object(Bucket=bucket, Key="k", Body=b"data")
        await_state(node, bucket, lambda found: "403" in (found["last_error"] or ""))
        write_profile(key[1])
        catch_up(node, bucket)
        assert stored(remote, copy) == {"k": b"data"}

        file.write_text(json.dumps({**session["Credentials"], "Expiration": "2001-01-01T00:00:00Z"}))
        assert "have expired" in failure_of(node, copy)
        file.write_text(json.dumps(session["Credentials"], default=datetime.datetime.isoformat))
        assert failure_of(node, copy) == ""
        assert failure_of(node, copy, "--access-key-id", server.key[0], "--secret-access-key", server.key[1]) == ""
        target(node, "remove", copy, "--force")


class ShortSessions(Service):
    """An STS endpoint that reports its sessions to expire after 12 seconds."""

    def respond(self, request: Request) -> Response:
        status, _, body = super().respond(request)
        end = datetime.datetime.now(datetime.UTC) + datetime.timedelta(seconds=12)
        return status, {}, re.sub(rb"<Expiration>[^<]*", f"<Expiration>{end.isoformat()}".encode(), body)

    def tokens(self) -> list[str]:
        return [urllib.parse.parse_qs(it.body.decode())["WebIdentityToken"][0] for it in self.requests]


@pytest.mark.lengthy
def test_a_web_identity_is_cached_and_renewed(
    request: pytest.FixtureRequest, new_cluster: Any, tmp_path: pathlib.Path
) -> None:
    cluster, issuer, file = new_cluster(1), Issuer(), tmp_path / "token"
    request.addfinalizer(issuer.close)
    reconfigure(cluster, f'[oidc]\nissuers = ["{issuer.url}"]\n')
    node = cluster.nodes[0]
    until(lambda: node.metric("quorate_oidc_issuer_up") == 1, 30, node.tail)
    s3, account, sts = node.s3(), Account(node), ShortSessions(node.s3_port, cluster.key)
    request.addfinalizer(sts.close)
    provider = account.iam.create_open_id_connect_provider(Url=issuer.url, ClientIDList=[CLIENT_ID])
    trust = federated_trust(provider["OpenIDConnectProviderArn"], {"StringEquals": {f"{issuer.name}:sub": "ada"}})
    bucket, copy, role = new_bucket(s3), account.bucket(), account.role("backup", trust, allow("s3:*", "*"))
    flags = ["--bucket", copy, "--web-identity-token-file", file, "--role-arn", role, "--sts-url", sts.url]
    arn = target(node, "add", copy, node.endpoint, *flags)["arn"]

    file.write_text("some other secret")
    assert "JSON Web Token" in failure_of(node, copy) and not sts.requests
    file.write_text(denied := issuer.token(sub="eve"))
    assert "AccessDenied" in failure_of(node, copy)
    replicate(s3, bucket, rule(arn))

    def write_until_sent(token: str) -> None:
        file.write_text(token + "\n")
        sts.requests.clear()

        def is_sent() -> bool:
            s3.put_object(Bucket=bucket, Key="k", Body=(body := str(time.time()).encode()))
            assert catch_up(node, bucket)["last_error"] is None and stored(account.s3, copy) == {"k": body}
            return bool(sts.requests)

        until(is_sent, 30, lambda: "the session was not renewed")
        assert sts.tokens() == [token]

    # The session from the second token outlives the failed renewal with the third.
    for token in (issuer.token(jti="first"), issuer.token(jti="second"), denied):
        write_until_sent(token)
    assert node.metric("quorate_target_credential_refreshes_total") >= 5


@pytest.mark.lengthy
@pytest.mark.needs("tinyproxy")
def test_requests_pass_through_a_proxy(
    request: pytest.FixtureRequest, cluster: Cluster, s3: Any, bucket: str, tmp_path: pathlib.Path
) -> None:
    node, port, copy, tls = cluster.nodes[0], free_port(), new_bucket(s3), self_signed(tmp_path, LOOPBACK)
    hook, service = Webhook(tls).start(), Service(node.s3_port, cluster.key)
    request.addfinalizer(hook.stop)
    request.addfinalizer(service.close)
    tunnels = f"ConnectPort {urllib.parse.urlsplit(hook.url).port}"
    (tmp_path / "proxy.conf").write_text(f"Listen 127.0.0.1\nPort {port}\nBasicAuth ada hunter2\n{tunnels}\n")
    proxy, anonymous = f"http://ada:hunter2@127.0.0.1:{port}", f"http://127.0.0.1:{port}"
    replicate(s3, bucket, rule(add_target(node, node.endpoint, copy, cluster.key, "--proxy", proxy)))
    assert target(node, "set", copy, "--url", service.url)["proxy"] == proxy.replace("hunter2", "***")
    target(node, "add", bucket, hook.url, "--ca-file", tls[0], "--proxy", proxy)

    command = [SDKS / "tinyproxy/usr/bin/tinyproxy", "-d", "-c", "proxy.conf"]
    with running(command, tmp_path, lambda: socket.create_connection(("127.0.0.1", port)).close()):
        for name in (copy, bucket):
            assert "proxy authorization required" in failure_of(node, name, "--proxy", anonymous)
            assert failure_of(node, name, "--proxy", proxy) == ""
        s3.put_object(Bucket=bucket, Key="a b", Body=b"data")
        s3.put_object(Bucket=bucket, Key="secret", Body=b"data", ServerSideEncryption="AES256")
        settle(node, bucket)
    assert (stored(s3, copy), status_of(s3, bucket, "secret")) == ({"a b": b"data"}, "FAILED")
    assert all("tinyproxy" in sent.headers["via"] for sent in service.requests)
    assert "proxy-authorization" not in hook.headers[0]
    for name in (copy, bucket):
        assert f"proxy {anonymous}" in failure_of(node, name)
        assert failure_of(node, name, "--no-proxy") == ""
        target(node, "remove", name, "--force")


@pytest.mark.lengthy
@pytest.mark.needs("rabbitmq")
def test_rabbitmq_can_have_a_self_signed_certificate(cluster: Cluster, bucket: str, tmp_path: pathlib.Path) -> None:
    node, server = cluster.nodes[0], RabbitMq(tmp_path)
    for path, name in zip(self_signed(tmp_path, LOOPBACK), ("server.pem", "server.key"), strict=True):
        path.replace(tmp_path / name)
    target(node, "add", bucket, f"amqps://{LOGIN}127.0.0.1:{server.tls_port}?queue=events")
    with server.started():
        assert "certificate" in failure_of(node, bucket, "--ca-file", server.ca)
        assert failure_of(node, bucket, "--ca-file", tmp_path / "server.pem") == ""
