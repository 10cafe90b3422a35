"""The audit log, as a file and as requests to a real HTTP receiver."""

import base64
import http.server
import json
import os
import pathlib
import secrets
import socket
import ssl
import subprocess
import threading
import urllib.parse

import boto3
import pytest
import urllib3
from botocore.config import Config

from cluster import REGION, NodeEnded, clean_environment, until
from content import MIB, data
from kv import Kv
from refusals import presigned, refused, send, sign

web = urllib3.PoolManager(retries=False)


class Receiver(http.server.ThreadingHTTPServer):
    """A webhook on loopback that responds with `status` and stores the requests that it accepts."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), ReceiverHandler)
        self.status = 200
        self.failures = 0
        self.requests = []

    @property
    def url(self):
        return f"http://127.0.0.1:{self.server_port}/ingest/?token=url-secret"

    def start(self):
        threading.Thread(target=self.serve_forever, kwargs={"poll_interval": 0.05}, daemon=True).start()
        return self

    def events(self):
        return [json.loads(line) for _, _, body in list(self.requests) for line in body.splitlines()]

    def keys(self, bucket):
        return [event["key"] for event in self.events() if event.get("bucket") == bucket and "key" in event]


class ReceiverHandler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        body = self.rfile.read(int(self.headers["content-length"]))
        status = self.server.status
        if status == 200:
            self.server.requests.append((self.path, self.headers, body))
        else:
            self.server.failures += 1
        self.send_response(status)
        self.send_header("content-length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


@pytest.fixture
def receiver():
    with Receiver() as server:
        yield server.start()
        server.shutdown()


class AuditFile:
    """The audit log file of a node."""

    def __init__(self, path):
        self.path = path

    def text(self):
        text = self.path.read_text() if self.path.exists() else ""
        return text[: text.rfind("\n") + 1]

    def matching(self, **fields):
        events = map(json.loads, self.text().splitlines())
        return [event for event in events if all(event.get(name) == value for name, value in fields.items())]

    def one(self, **fields):
        """Waits for the only event that has these fields."""
        until(lambda: self.matching(**fields), 20, lambda: f"no event has {fields}: {self.text()[-3000:]}")
        (event,) = self.matching(**fields)
        return event


@pytest.fixture(scope="module")
def log(tmp_path_factory):
    return AuditFile(tmp_path_factory.mktemp("audit") / "audit.log")


@pytest.fixture(scope="module")
def node(new_module_cluster, log):
    config = f'[audit]\nfile = "{log.path}"\n'
    return new_module_cluster(1, more_config=config, s3_config='trusted_proxies = ["127.0.0.1"]').nodes[0]


@pytest.fixture(scope="module")
def s3(node):
    return node.s3()


@pytest.fixture
def bucket(s3):
    name = f"t-{secrets.token_hex(6)}"
    s3.create_bucket(Bucket=name)
    return name


@pytest.fixture(scope="module")
def spare_node(new_module_cluster):
    """A node that each test restarts with its own variables."""
    return new_module_cluster(1).nodes[0]


def restart(node, **variables):
    node.stop()
    node.variables = variables
    node.start(wait="ready")


def query_client(node, service, key=None):
    access_key, secret_key = key or node.cluster.key
    config = Config(retries={"total_max_attempts": 1}, proxies={})
    return boto3.session.Session(access_key, secret_key).client(
        service, REGION, endpoint_url=node.endpoint, config=config
    )


def get_missing_keys(node, bucket, count, padding=""):
    """Sends anonymous requests, each of which produces one line, and returns their keys."""
    keys = [f"{number}{padding}" for number in range(count)]
    for key in keys:
        assert web.request("GET", f"{node.endpoint}/{bucket}/{key}").status == 404
    return keys


def test_s3_request_has_one_line_with_its_principal_and_sizes(node, s3, bucket, log):
    body = data("audited", MIB + 5)
    put = s3.put_object(Bucket=bucket, Key="a b", Body=body)
    node.s3(tls=True).get_object(Bucket=bucket, Key="a b")["Body"].read()
    s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/a b")

    written = log.one(request_id=put["ResponseMetadata"]["RequestId"])
    assert (written["api"], written["operation"], written["key"]) == ("s3", "PutObject", "a b")
    assert (written["node"], written["source_ip"], written["tls"]) == ("n1", "127.0.0.1", False)
    assert written["bytes_received"] == len(body)
    assert (written["principal"]["type"], written["principal"]["access_key_id"]) == ("root", node.cluster.key[0])
    read = log.one(bucket=bucket, operation="GetObject")
    assert (read["status"], read["complete"], read["bytes_sent"], read["tls"]) == (200, True, len(body), True)
    assert log.one(bucket=bucket, operation="CopyObject")["copy_source"] == f"{bucket}/a%20b"


def test_denials_name_the_caller_as_far_as_it_is_known(node, bucket, log):
    stranger, (access_key, secret_key) = node.cluster.create_key("stranger"), node.cluster.key
    for name, key, code in [
        ("stranger", stranger, "AccessDenied"),
        ("wrong-secret", (access_key, "wrong"), "SignatureDoesNotMatch"),
        ("swapped", (secret_key.replace("/", "_"), access_key), "InvalidAccessKeyId"),
    ]:
        with refused(code):
            node.s3(key).put_object(Bucket=bucket, Key=name, Body=b"")
        event = log.one(bucket=bucket, key=name)
        assert (event["operation"], event["status"], event["error"]) == ("PutObject", 403, code)
    send(node, "GET", f"/{bucket}/anonymous", {"x-forwarded-for": "192.0.2.7"}, signed=False)

    assert log.one(bucket=bucket, key="stranger")["principal"]["access_key_id"] == stranger[0]
    assert log.one(bucket=bucket, key="wrong-secret", principal=None)["claimed_access_key_id"] == access_key
    assert secret_key.replace("/", "_") not in log.text()
    assert log.one(bucket=bucket, key="anonymous", principal=None)["source_ip"] == "192.0.2.7"


def test_delete_objects_lists_every_key_with_its_error(s3, bucket, log):
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObject", "Resource": f"arn:aws:s3:::{bucket}/7"}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [deny]}))
    keys = [str(number) for number in range(100)]

    s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": key} for key in keys], "Quiet": True})

    expected = [{"key": key, "error": "AccessDenied"} if key == "7" else {"key": key} for key in keys]
    assert log.one(bucket=bucket, operation="DeleteObjects")["objects"] == expected


def test_abandoned_download_is_logged_as_incomplete(node, s3, bucket, log):
    s3.put_object(Bucket=bucket, Key="large", Body=bytes(8 * MIB))
    headers = sign("GET", f"/{bucket}/large", {"host": "127.0.0.1"}, b"", node.cluster.key)
    with socket.socket() as connection:
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        connection.connect(("127.0.0.1", node.s3_port))
        lines = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
        connection.sendall(f"GET /{bucket}/large HTTP/1.1\r\n{lines}\r\n".encode())
        assert connection.recv(12) == b"HTTP/1.1 200"

    event = log.one(bucket=bucket, operation="GetObject")
    assert not event["complete"]
    assert event["bytes_sent"] < 8 * MIB


def test_client_text_cannot_forge_a_line(node, s3, bucket, log):
    key = 'a"}\n{"forged":1}\x1b[2J\x85\u2028é'
    s3.put_object(Bucket=bucket, Key=key, Body=b"")
    send(node, "GET", f"/{bucket}/agent", {"user-agent": b'"}\t\xff'})

    assert log.one(bucket=bucket, operation="PutObject")["key"] == key
    assert log.one(bucket=bucket, key="agent")["user_agent"] == '"}\t\ufffd'
    assert all(line.isprintable() for line in log.text().split("\n"))


def test_key_value_and_admin_requests_are_logged_but_probes_are_not(node, bucket, log):
    assert node.healthy("ready")
    assert web.request("GET", f"{node.endpoint}/minio/health/live").status == 200
    assert node.metric("quorate_audit_lines_dropped_total") == 0
    assert Kv(node).ask("PUT", bucket, "k", b"value").status < 300
    assert Kv(node, key=(node.cluster.key[0], "wrong")).ask("GET", bucket, "k").status == 403
    created = json.loads(node.cli("key", "create", "logged", "-o", "json").stdout)
    web.request("DELETE", f"{node.admin_url}/v1/buckets/{bucket}", headers={"authorization": "Bearer wrong"})

    assert log.one(api="kv", bucket=bucket, operation="put")["principal"]["access_key_id"] == node.cluster.key[0]
    assert log.one(api="kv", bucket=bucket, operation="get", principal=None)["error"] == "access_denied"
    event = log.one(api="admin", issued_access_key_id=created["access_key_id"])
    assert (event["operation"], event["principal"]) == ("POST /v1/keys", {"type": "operator"})
    denied = log.one(api="admin", path=f"/v1/buckets/{bucket}")
    assert (denied["status"], denied["error"], denied["principal"]) == (401, "UNAUTHORIZED", None)
    assert created["secret_access_key"] not in log.text()
    assert "/health/" not in log.text()
    assert "/metrics" not in log.text()


def test_console_request_has_one_line_that_names_the_person(node, bucket, log):
    url, (access_key, secret_key) = f"{node.admin_url}/console", node.cluster.key
    wrong = {"access_key_id": access_key, "secret_access_key": "mistyped-secret"}
    assert web.request("POST", f"{url}/api/session", json=wrong).status == 401
    sessions = {
        "operator": web.request("POST", f"{url}/api/session", json={"token": node.cluster.token}).json()["session"],
        "owner": web.request("POST", f"{url}/api/session", json={**wrong, "secret_access_key": secret_key}).json()[
            "session"
        ],
    }
    for name, session in sessions.items():
        headers = {"authorization": f"Bearer {session}"}
        assert web.request("PUT", f"{url}/s3/{bucket}/{name}", body=b"1", headers=headers).status == 200

    assert log.one(operation="SignIn", status=401)["claimed_access_key_id"] == access_key
    assert log.one(bucket=bucket, key="owner", via="console")["principal"]["access_key_id"] == access_key
    event = log.one(bucket=bucket, key="operator", via="console")
    assert (event["principal"], event["acting_as"]["access_key_id"]) == ({"type": "operator"}, access_key)
    assert [event["principal"]["type"] for event in log.matching(operation="SignIn", status=201)] == [
        "operator",
        "root",
    ]
    assert not [secret for secret in [*sessions.values(), "mistyped-secret"] if secret in log.text()]


def test_session_names_its_user_and_parent_key(node, bucket, log):
    iam = query_client(node, "iam")
    arn = iam.create_user(UserName="ada")["User"]["Arn"]
    made = iam.create_access_key(UserName="ada")["AccessKey"]
    key = (made["AccessKeyId"], made["SecretAccessKey"])
    with refused("AccessDenied"):
        query_client(node, "iam", key).create_user(UserName="eve")
    session = query_client(node, "sts", key).get_session_token()["Credentials"]
    temporary = (session["AccessKeyId"], session["SecretAccessKey"])
    send(node, "GET", f"/{bucket}/session", {"x-amz-security-token": session["SessionToken"]}, key=temporary)

    created = log.one(api="iam", operation="CreateUser", status=200)
    assert (created["resource"], created["parameters"]) == (arn, {"UserName": "ada"})
    assert log.one(api="iam", operation="CreateUser", error="AccessDenied")["principal"]["arn"] == arn
    assert log.one(api="iam", operation="CreateAccessKey")["issued_access_key_id"] == key[0]
    assert log.one(api="sts", operation="GetSessionToken")["issued_access_key_id"] == temporary[0]
    principal = log.one(bucket=bucket, key="session")["principal"]
    assert (principal["arn"], principal["access_key_id"], principal["parent_access_key_id"]) == (
        arn,
        temporary[0],
        key[0],
    )
    assert not [secret for secret in (key[1], temporary[1], session["SessionToken"]) if secret in log.text()]


@pytest.mark.needs("mc")
def test_mc_admin_is_logged_without_the_secret_of_the_new_user(node, log, tmp_path):
    program = pathlib.Path(os.environ["E2E_SDKS"]) / "minio-client/bin/mc"
    for arguments in (
        ["alias", "set", "q", node.endpoint, *node.cluster.key],
        ["admin", "user", "add", "q", "bob", "new-user-secret"],
        ["admin", "policy", "attach", "q", "readonly", "--user", "bob"],
    ):
        subprocess.run([program, "--config-dir", tmp_path, *arguments], env=clean_environment(), check=True)

    attached = log.one(api="minio-admin", resource="bob", parameters={"policies": "readonly"})
    assert attached["principal"]["access_key_id"] == node.cluster.key[0]
    assert log.one(api="minio-admin", path="/minio/admin/v3/add-user")["resource"] == "bob"
    assert "new-user-secret" not in log.text()


def test_no_secret_reaches_the_log(node, s3, bucket, log):
    customer_key = secrets.token_hex(16)
    node.s3(tls=True).put_object(
        Bucket=bucket, Key="k", Body=b"1", SSECustomerAlgorithm="AES256", SSECustomerKey=customer_key
    )
    link = presigned(node, "GET", f"/{bucket}/presigned")
    old_link = node.s3(signature_version="s3").generate_presigned_url("get_object", {"Bucket": bucket, "Key": "old"})
    form = s3.generate_presigned_post(bucket, "form")
    web.request("GET", node.endpoint + link)
    web.request("GET", old_link)
    web.request("POST", form["url"], fields={**form["fields"], "file": ("name", b"1")})
    send(node, "GET", urllib.parse.quote(link), signed=False)
    send(node, "GET", f"/{bucket}/referer", {"referer": f"http://ada:password-secret@localhost{link}"})
    send(
        node, "POST", "/?Action=AssumeRoleWithLDAPIdentity&LDAPUsername=ada&LDAPPassword=password-secret", signed=False
    )
    send(node, "POST", "/?Action=AssumeRoleWithWebIdentity&WebIdentityToken=token-secret", signed=False)
    Kv(node).ask("GET", bucket, "last")

    log.one(bucket=bucket, key="last")
    assert log.one(bucket=bucket, key="presigned")["query"].endswith("&X-Amz-Signature=REDACTED")
    assert log.one(bucket=bucket, key="form", operation="PostObject")["principal"]["type"] == "root"
    hidden = [
        *(customer_key, base64.b64encode(customer_key.encode()).decode(), "password-secret", "token-secret"),
        *(
            link.split("Signature=")[1],
            old_link.split("Signature=")[1].split("&")[0],
            form["fields"]["x-amz-signature"],
        ),
        *(node.cluster.key[1], node.cluster.token),
    ]
    assert [secret for secret in hidden if secret in log.text()] == []


def test_file_is_rotated_by_size_and_reopened_after_a_rename(spare_node, tmp_path):
    log = AuditFile(tmp_path / "audit.log")
    restart(spare_node, QUORATE_AUDIT__FILE=str(log.path), QUORATE_AUDIT__ROTATE_SIZE="64KiB")
    (first,) = get_missing_keys(spare_node, "before", 1)
    log.one(key=first)
    log.path.rename(tmp_path / "moved")

    keys = get_missing_keys(spare_node, "after", 1)
    log.one(bucket="after")
    keys += get_missing_keys(spare_node, "after", 40, padding="x" * 900)
    assert spare_node.stop() == 0

    assert AuditFile(tmp_path / "moved").matching(bucket="after") == []
    files = sorted(tmp_path.glob("audit.log*"), reverse=True)
    assert len(files) > 1
    assert [event["key"] for file in files for event in AuditFile(file).matching(bucket="after")] == keys


def test_unwritable_file_prevents_the_start(spare_node, tmp_path):
    with pytest.raises(NodeEnded, match=r"cannot write audit\.file"):
        restart(spare_node, QUORATE_AUDIT__FILE=str(tmp_path / "missing" / "audit.log"))


def test_webhook_receives_every_line_in_order_after_an_outage(spare_node, receiver):
    receiver.status = 503
    restart(
        spare_node,
        QUORATE_AUDIT__WEBHOOK_URL=receiver.url,
        QUORATE_AUDIT__WEBHOOK_AUTHORIZATION="Bearer hook-secret",
        QUORATE_AUDIT__WEBHOOK_BATCH_SIZE="20",
    )
    keys = get_missing_keys(spare_node, "outage", 50)
    failures = receiver.failures
    until(lambda: receiver.failures >= failures + 2, 20, lambda: "the node did not retry")
    receiver.status = 200

    until(lambda: receiver.keys("outage") == keys, 20, lambda: str(receiver.keys("outage")))
    assert [body.count(b"\n") for _, _, body in receiver.requests] == [20, 20, 10]
    path, headers, _ = receiver.requests[0]
    assert path == "/ingest/?token=url-secret"
    assert (headers["authorization"], headers["content-type"]) == ("Bearer hook-secret", "application/x-ndjson")
    assert spare_node.metric("quorate_audit_lines_dropped_total") == 0
    assert "-secret" not in spare_node.log_text()


def test_full_queue_drops_lines_and_every_node_reports_it(new_cluster, receiver, tmp_path):
    audited, other = new_cluster(2).nodes
    receiver.status = 500
    log = AuditFile(tmp_path / "audit.log")
    variables = {"WEBHOOK_URL": receiver.url, "QUEUE_SIZE": "64KiB", "FILE": str(log.path)}
    restart(audited, **{f"QUORATE_AUDIT__{name}": value for name, value in variables.items()})
    for batch in range(5):
        keys = get_missing_keys(audited, f"flood-{batch}", 10, padding="x" * 900)
        log.one(bucket=f"flood-{batch}", key=keys[-1])

    def summaries():
        findings = json.loads(other.cli("status", "-o", "json", check=False).stdout)["health"]["findings"]
        return [finding["summary"] for finding in findings if finding["code"] == "AUDIT_LOG_INCOMPLETE"]

    until(lambda: any("500" in summary for summary in summaries()), 20, lambda: other.cli("status", check=False).stdout)
    (summary,) = summaries()
    assert summary.startswith("node n1 has dropped")
    assert "url-secret" not in summary
    dropped = audited.metric("quorate_audit_lines_dropped_total")
    receiver.status = 200
    assert audited.stop() == 0
    assert dropped > 0
    assert len(receiver.events()) + dropped == len(log.matching()) == 50


def test_minio_variables_select_an_https_webhook(spare_node, tmp_path):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(spare_node.certificate, spare_node.certificate.with_name("key.pem"))
    with Receiver() as receiver:
        receiver.socket = context.wrap_socket(receiver.socket, server_side=True)
        receiver.start()
        restart(
            spare_node,
            MINIO_AUDIT_WEBHOOK_ENABLE_siem="on",
            MINIO_AUDIT_WEBHOOK_ENDPOINT_siem=f"https://127.0.0.1:{receiver.server_port}",
            MINIO_AUDIT_WEBHOOK_AUTH_TOKEN_siem="Splunk hook-secret",
            MINIO_AUDIT_WEBHOOK_QUEUE_DIR_siem=str(tmp_path),
            QUORATE_AUDIT__WEBHOOK_CA_FILE=str(spare_node.certificate),
        )
        keys = get_missing_keys(spare_node, "minio", 3)
        assert spare_node.stop() == 0
        receiver.shutdown()

    assert [json.loads(body)["key"] for _, _, body in receiver.requests] == keys
    _, headers, _ = receiver.requests[0]
    assert (headers["authorization"], headers["content-type"]) == ("Splunk hook-secret", "application/json")
    assert "environment variables: MINIO_AUDIT_WEBHOOK_QUEUE_DIR_siem remedy=" in spare_node.log_text()
