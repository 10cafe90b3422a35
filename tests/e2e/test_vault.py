"""Keys in a real Vault: the manual's setup, token renewal, rotation, and each way in which Vault fails."""

import functools
import json
import secrets
import urllib.request

import pytest
from botocore.exceptions import ClientError

from cluster import PATIENCE_SECONDS, until
from kv import Kv
from vault import POLICY, Vault

pytestmark = pytest.mark.needs("vault")
BUCKET = "secrets"


@pytest.fixture(scope="module")
def vault(tmp_path_factory):
    server = Vault(tmp_path_factory.mktemp("vault"))
    try:
        server.start()
        server.initialize()
        yield server
    finally:
        server.stop()


@pytest.fixture(scope="module")
def nodes(vault, new_module_cluster):
    cluster = new_module_cluster(3, more_config=vault.node_config)
    s3(cluster.nodes[0]).create_bucket(Bucket=BUCKET)
    return cluster.nodes


@functools.cache
def s3(node):
    return node.s3()


def new_key(vault):
    """A Vault key that no node has cached."""
    name = f"key-{secrets.token_hex(4)}"
    vault.call("POST", f"transit/keys/{name}")
    return name


def put(node, key, name=None):
    name = name or key
    encrypted = {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": key}
    return s3(node).put_object(Bucket=BUCKET, Key=name, Body=name.encode(), **encrypted)


def assert_readable(node, name):
    assert s3(node).get_object(Bucket=BUCKET, Key=name)["Body"].read() == name.encode()


def failure(request, *arguments):
    """The status and error code of a request that must fail."""
    with pytest.raises(ClientError) as raised:
        request(*arguments)
    response = raised.value.response
    assert "replicas" not in response["Error"]["Message"]
    return response["ResponseMetadata"]["HTTPStatusCode"], response["Error"]["Code"]


def findings(node):
    health = json.loads(node.cli("status", "-o", "json", check=False).stdout)["health"]
    return {finding["code"]: finding for finding in health["findings"] if finding["code"].startswith("VAULT_")}


def assert_reported(nodes, affected, kind, level):
    """The fault is in the affected node's log and metrics, and in another node's status."""
    code, observer = f"VAULT_{kind.upper()}", nodes[nodes.index(affected) - 1]

    def is_shown():
        finding = findings(observer).get(code)
        return finding and f"n{affected.number}" in finding["summary"] and level in finding["level"].lower()

    until(is_shown, PATIENCE_SECONDS, lambda: f"no {level} {code}: {findings(observer)}")
    affected.await_log(code)
    with urllib.request.urlopen(f"{affected.admin_url}/metrics", timeout=10) as response:
        assert f'quorate_vault_fault{{kind="{kind}"}} 1' in response.read().decode()
    return findings(observer)[code]


def wait_for_recovery(nodes):
    until(lambda: not findings(nodes[0]), PATIENCE_SECONDS, lambda: findings(nodes[0]))


def test_the_documented_policy_serves_writes_and_reads_with_few_requests(vault, nodes):
    key = new_key(vault)
    before = nodes[0].metric("quorate_vault_requests_total")

    for number in range(20):
        assert put(nodes[0], key, f"{key}/{number}")["SSEKMSKeyId"] == key
        assert_readable(nodes[number % 3], f"{key}/{number}")

    assert nodes[0].metric("quorate_vault_requests_total") - before < 20
    assert failure(put, nodes[0], "missing") == (400, "KMS.NotFoundException")
    assert not findings(nodes[0])
    assert all(vault.token_file.read_text().strip() not in node.log_text() for node in nodes)


def test_entries_are_rejected_in_a_bucket_whose_default_key_is_in_vault(vault, nodes):
    s3, rule = nodes[0].s3(), {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": new_key(vault)}
    s3.create_bucket(Bucket="entries")
    rules = {"Rules": [{"ApplyServerSideEncryptionByDefault": rule}]}
    s3.put_bucket_encryption(Bucket="entries", ServerSideEncryptionConfiguration=rules)

    rejected = Kv(nodes[0]).put("entries", "k", b"v")

    assert rejected.status == 501 and b"Vault" in rejected.body


def test_a_new_object_is_readable_through_every_node_while_vault_is_sealed(vault, nodes):
    key, unused = new_key(vault), new_key(vault)
    put(nodes[0], key)

    vault.seal()
    try:
        for node in nodes:
            assert_readable(node, key)
        assert failure(put, nodes[1], unused) == (503, "KMS.KeyUnavailableException")
        assert "unseal" in assert_reported(nodes, nodes[1], "sealed", "critical")["next"]
    finally:
        vault.unseal()

    put(nodes[1], unused)
    wait_for_recovery(nodes)


def test_an_unreachable_vault_is_reported_until_it_returns(vault, nodes):
    key, unused = new_key(vault), new_key(vault)
    put(nodes[0], key)

    vault.stop()
    try:
        assert_readable(nodes[2], key)
        assert failure(put, nodes[0], unused) == (503, "KMS.DependencyTimeoutException")
        assert_reported(nodes, nodes[0], "unreachable", "critical")
    finally:
        vault.start()
        vault.unseal()

    wait_for_recovery(nodes)


@pytest.mark.parametrize(("action", "level"), [("keys", "warn"), ("encrypt", "warn"), ("decrypt", "critical")])
def test_a_missing_permission_is_permanent_and_names_its_path(vault, nodes, action, level):
    key = new_key(vault)
    put(nodes[0], key)
    request = assert_readable if action == "decrypt" else put

    vault.set_policy("\n".join(line for line in POLICY.splitlines() if f"transit/{action}/" not in line))
    try:
        assert failure(request, nodes[1], key) == (403, "KMS.AccessDeniedException")
        assert f"transit/{action}/{key}" in assert_reported(nodes, nodes[1], "permission_denied", level)["summary"]
    finally:
        vault.set_policy(POLICY)

    wait_for_recovery(nodes)
    request(nodes[1], key)


def replace_token(vault, **options):
    """Writes a new token to the file and revokes the former one, so that a node's next request loads the file."""
    former = vault.token_file.read_text().strip()
    token = vault.issue_token(**options)
    vault.call("POST", "auth/token/revoke", token=former)
    return token


def test_an_expired_token_is_permanent_until_the_file_is_replaced(vault, nodes):
    put(nodes[0], new_key(vault))
    replace_token(vault, ttl="1s", renewable=False)
    try:
        until(lambda: "VAULT_TOKEN_REJECTED" in findings(nodes[0]), PATIENCE_SECONDS, lambda: findings(nodes[0]))
        assert failure(put, nodes[0], new_key(vault)) == (403, "KMS.UnrecognizedClientException")
        assert_reported(nodes, nodes[0], "token_rejected", "critical")
    finally:
        vault.issue_token()

    for node in nodes:
        put(node, new_key(vault))
    wait_for_recovery(nodes)


def test_nodes_renew_a_token_before_it_expires(vault, nodes):
    token = replace_token(vault, ttl="10m")
    # Shortens the remaining lifetime, so that the test need not wait until a renewal is due.
    vault.call("POST", "auth/token/renew", token=token, increment="2m")

    def remaining():
        return vault.call("POST", "auth/token/lookup", token=token)["data"]["ttl"]

    until(lambda: remaining() > 120, PATIENCE_SECONDS, lambda: f"the token was not renewed: {remaining()} s left")


def versions_in_use(node, key):
    usage = json.loads(node.cli("encryption", "list", "--full", "-o", "json").stdout)["usage"]
    assert not usage["gaps"]
    return {it["generation"]: (it["objects"], it["uploads"]) for it in usage["in_use"] if it["name"] == key}


def test_rewrap_moves_objects_and_uploads_to_the_latest_key_version(vault, nodes):
    key = new_key(vault)
    for node in nodes:
        put(node, key, f"{key}/{node.number}")
    upload = {"Bucket": BUCKET, "Key": f"{key}/upload"}
    created = s3(nodes[0]).create_multipart_upload(**upload, ServerSideEncryption="aws:kms", SSEKMSKeyId=key)
    upload["UploadId"] = created["UploadId"]
    part = s3(nodes[0]).upload_part(**upload, PartNumber=1, Body=upload["Key"].encode())
    assert versions_in_use(nodes[0], key) == {1: (3, 1)}

    vault.call("POST", f"transit/keys/{key}/rotate")
    nodes[1].cli("encryption", "rewrap")
    for node in nodes:
        put(node, key, f"{key}/later-{node.number}")

    assert versions_in_use(nodes[0], key) == {2: (6, 1)}
    vault.call("POST", f"transit/keys/{key}/config", min_decryption_version=2)
    nodes[0].cluster.kill_all()
    nodes[0].cluster.restart()
    nodes[0].wait("cluster")
    parts = {"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]}
    s3(nodes[0]).complete_multipart_upload(**upload, MultipartUpload=parts)
    for name in ["1", "2", "3", "later-1", "later-2", "later-3", "upload"]:
        assert_readable(nodes[0], f"{key}/{name}")


def test_a_disabled_key_version_is_permanent_and_critical(vault, nodes):
    key = new_key(vault)
    put(nodes[0], key)
    vault.call("POST", f"transit/keys/{key}/rotate")

    vault.call("POST", f"transit/keys/{key}/config", min_decryption_version=2)

    assert failure(assert_readable, nodes[1], key) == (400, "KMS.DisabledException")
    assert key in assert_reported(nodes, nodes[1], "key_unusable", "critical")["summary"]
    vault.call("POST", f"transit/keys/{key}/config", min_decryption_version=1)
    wait_for_recovery(nodes)
    assert_readable(nodes[1], key)
