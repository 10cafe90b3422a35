"""AssumeRoleWithWebIdentity with small issuers on loopback: roles, policy claims, invalid tokens and key rotation."""

import datetime
import json
import secrets
import sys
import time
import types

import pytest
from minio import Minio
from minio.credentials import WebIdentityProvider

from cluster import PATIENCE_SECONDS, REGION, until
from iam_accounts import Account, allow, client, policy, session_key
from issuer import (
    CLIENT_ID,
    WORKLOAD,
    Issuer,
    SigningKey,
    anonymous_sts,
    certificates,
    federated_trust,
    findings,
    reconfigure,
    workload_environment,
)
from programs import run
from refusals import refused

ALGORITHMS = ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA"]
UNREACHABLE = "OIDC_ISSUER_UNREACHABLE"


@pytest.fixture(scope="module")
def world(new_module_cluster, tmp_path_factory):
    """Two nodes, an account, and an issuer for each way of configuring one. `unlisted` is not configured."""
    folder = tmp_path_factory.mktemp("issuers")
    ca, *tls = certificates(folder)
    issuers = {name: Issuer() for name in ("main", "rotating", "fixed", "unlisted")} | {"private": Issuer(tuple(tls))}
    it = types.SimpleNamespace(**issuers, cluster=new_module_cluster(2), folder=folder)
    it.node, it.other_node = it.cluster.nodes
    it.account = Account(it.node)
    it.bucket = it.account.bucket()
    it.main.keys += [SigningKey(algorithm) for algorithm in ALGORITHMS]
    it.private.bearer = secrets.token_hex(8)
    (folder / "bearer").write_text(it.private.bearer + "\n")
    (folder / "jwks.json").write_text(json.dumps(it.fixed.jwks()))
    it.providers = {
        issuer: it.account.iam.create_open_id_connect_provider(Url=issuer.url, ClientIDList=[CLIENT_ID])[
            "OpenIDConnectProviderArn"
        ]
        for issuer in issuers.values()
    }
    reconfigure(
        it.cluster,
        f"""[oidc]
refresh_interval = "6h"
issuers = [
  {{ url = "{it.main.url}", policy_claim = "policy", account = "{it.account.key[0]}", client_ids = ["{CLIENT_ID}"] }},
  "{it.rotating.url}",
  {{ url = "{it.fixed.url}", jwks_file = "{folder}/jwks.json" }},
  {{ url = "{it.private.url}", ca_file = "{ca}", token_file = "{folder}/bearer" }},
]
""",
    )
    for node in it.cluster.nodes:
        until(lambda node=node: node.metric("quorate_oidc_issuer_up") == 4, PATIENCE_SECONDS, node.tail)
    it.node.wait("cluster")
    yield it
    for issuer in issuers.values():
        issuer.close()


def new_role(world, issuer, condition=None, **more):
    """Creates a role that may use the bucket's objects. By default, it trusts the subject `ada`."""
    trust = federated_trust(world.providers[issuer], condition or {"StringEquals": {f"{issuer.name}:sub": "ada"}})
    access = allow(["s3:GetObject", "s3:PutObject"], f"arn:aws:s3:::{world.bucket}/*")
    return world.account.role(f"role-{secrets.token_hex(4)}", trust, access, **more)


def assume(world, token, role=None, **more):
    if role:
        more = {"RoleArn": role, "RoleSessionName": "job", **more}
    return anonymous_sts(world.node).assume_role_with_web_identity(WebIdentityToken=token, **more)


def put(world, response, key="key"):
    client(world.node, "s3", session_key(response)).put_object(Bucket=world.bucket, Key=key, Body=b"text")


def test_boto3_needs_only_a_role_arn_and_a_token_file(world):
    role, token_file = new_role(world, world.main), world.folder / "token"
    token_file.write_text(world.main.token() + "\n")

    arn = run([sys.executable, "-c", WORKLOAD, world.bucket], **workload_environment(world.node, role, token_file))

    assert arn.startswith(f"arn:aws:sts::{world.account.number}:assumed-role/{role.split('/')[-1]}/")
    assert world.account.s3.get_object(Bucket=world.bucket, Key="report")["Body"].read() == b"from a workload"


def test_session_has_the_rights_of_the_role_within_its_session_policy(world):
    role = new_role(world, world.main)
    narrow = policy(allow("s3:*", f"arn:aws:s3:::{world.bucket}/inbox/*"))

    response = assume(world, world.main.token(), role, Policy=narrow, DurationSeconds=900)

    assert (response["SubjectFromWebIdentityToken"], response["Audience"]) == ("ada", CLIENT_ID)
    assert response["AssumedRoleUser"]["Arn"].endswith("/job")
    lifetime = response["Credentials"]["Expiration"] - datetime.datetime.now(datetime.timezone.utc)
    assert 0 < lifetime.total_seconds() <= 900
    put(world, response, "inbox/key")
    with refused("AccessDenied"):
        put(world, response, "elsewhere")
    with refused("AccessDenied"):
        client(world.node, "s3", session_key(response)).delete_object(Bucket=world.bucket, Key="inbox/key")


def test_role_arn_may_name_the_account_by_its_owner_id(world):
    role = new_role(world, world.main).replace(world.account.number, world.account.s3.list_buckets()["Owner"]["ID"])

    response = assume(world, world.main.token(policy="readwrite"), role)

    assert ":assumed-role/" in response["AssumedRoleUser"]["Arn"]


def test_every_algorithm_is_verified(world):
    role = new_role(world, world.main)
    for key in world.main.keys:
        valid, other = world.main.token(key), world.main.token(key, sub="eve")

        assume(world, valid, role)
        with refused("InvalidIdentityToken"):
            assume(world, f"{valid.rpartition('.')[0]}.{other.rpartition('.')[2]}", role)


def test_invalid_tokens_and_parameters_are_rejected(world):
    role, token, now = new_role(world, world.main), world.main.token, int(time.time())
    invalid = [
        "not a token",
        token(header={"alg": "none"}).rpartition(".")[0] + ".",
        token(header={"alg": "HS256"}),
        token(header={"crit": ["exp"]}),
        token(world.rotating.keys[0]),
        token(iss=world.main.url + "/"),
        token(aud="another-client"),
        token(aud=None),
        token(exp=None),
        token(sub=None),
        token(nbf=now + 500),
        token(padding="x" * 20_000),
    ]
    for text in invalid:
        with refused("InvalidIdentityToken", status=400):
            assume(world, text, role)
    with refused("ExpiredTokenException", status=400):
        assume(world, token(exp=now - 120), role)
    with refused("MalformedPolicyDocument"):
        assume(world, token(), role, Policy="{}")
    for parameters in [{"DurationSeconds": 3601}, {"DurationSeconds": 1}, {"RoleSessionName": "a/b"}, {"Policy": ""}]:
        with refused("ValidationError", "MalformedPolicyDocument"):
            assume(world, token(), role, **parameters)
    assert token().partition(".")[0] not in world.node.log_text()
    assert world.node.metric("quorate_federation_sign_ins_total") >= len(invalid)


def test_trust_policy_decides_by_claims(world):
    name, token = world.main.name, world.main.token
    condition = {"StringLike": {f"{name}:sub": "team:*"}, "ForAnyValue:StringEquals": {f"{name}:groups": "writers"}}
    role = new_role(world, world.main, condition)

    put(world, assume(world, token(sub="team:a", groups=["readers", "writers"], aud="account", azp=CLIENT_ID), role))

    for text, arn in [
        (token(sub="other:a", groups=["writers"]), role),
        (token(sub="team:a", groups=["readers"]), role),
        (token(sub="team:a"), role),
        (token(sub="other:a", SUB="team:a", groups=["writers"]), role),
        (world.rotating.token(sub="team:a", groups=["writers"]), role),
        (token(sub="team:a", groups=["writers"]), world.account.arn("role/missing")),
    ]:
        with refused("AccessDenied", status=403):
            assume(world, text, arn)


def test_session_tags_need_permission_and_reach_the_policies(world):
    token = world.main.token(**{"https://aws.amazon.com/tags": {"principal_tags": {"team": ["blue"]}}})
    trust = federated_trust(world.providers[world.main], {"StringEquals": {"aws:RequestTag/team": "blue"}})
    own_folder = allow("s3:PutObject", f"arn:aws:s3:::{world.bucket}/${{aws:PrincipalTag/team}}/*")
    role = world.account.role("tagged", trust, own_folder)
    with refused("AccessDenied"):
        assume(world, token, role)
    trust = trust.replace('"sts:AssumeRoleWithWebIdentity"', '["sts:AssumeRoleWithWebIdentity", "sts:TagSession"]')
    world.account.iam.update_assume_role_policy(RoleName="tagged", PolicyDocument=trust)

    response = assume(world, token, role)

    put(world, response, "blue/key")
    with refused("AccessDenied"):
        put(world, response, "red/key")


def test_role_of_an_account_without_the_provider_cannot_be_assumed(world):
    stranger = Account(world.node)
    condition = {"StringEquals": {f"{world.main.name}:sub": "ada"}}
    role = stranger.role("borrower", federated_trust(stranger.arn(f"oidc-provider/{world.main.name}"), condition))

    with refused("AccessDenied", "InvalidIdentityToken"):
        assume(world, world.main.token(), role)


def test_a_tenant_cannot_make_a_node_contact_an_unlisted_issuer(world):
    role = new_role(world, world.unlisted)
    pointer = {"jku": f"{world.unlisted.url}/keys", "jwk": world.unlisted.keys[0].jwk()}

    for token in [world.unlisted.token(), world.main.token(world.unlisted.keys[0], pointer)]:
        with refused("InvalidIdentityToken"):
            assume(world, token, role)

    assert world.unlisted.requests == []


def test_keys_come_from_a_file_or_from_a_server_with_a_private_ca(world):
    for issuer in (world.fixed, world.private):
        put(world, assume(world, issuer.token(), new_role(world, issuer)))

    assert world.fixed.requests == []


def test_a_new_key_is_fetched_at_once_and_unknown_keys_cause_no_more_requests(world):
    issuer, role = world.rotating, new_role(world, world.rotating)
    old = issuer.token()
    assume(world, old, role)
    issuer.keys, issuer.requests = [SigningKey()], []

    assume(world, issuer.token(), role)

    for token in [old, *(issuer.token(SigningKey()) for _ in range(5))]:
        with refused("InvalidIdentityToken"):
            assume(world, token, role)
    assert issuer.requests.count("/realm/keys") == 1


def test_a_claim_names_the_policies_of_a_session_without_a_role(world):
    home = policy(allow("s3:PutObject", f"arn:aws:s3:::{world.bucket}/${{jwt:preferred_username}}/*"))
    world.account.iam.create_policy(PolicyName="home", PolicyDocument=home)
    token = world.main.token

    for names in (["home", "offline_access"], "readonly, home"):
        response = assume(world, token(policy=names, preferred_username="ada"))
        put(world, response, "ada/key")
        with refused("AccessDenied"):
            put(world, response, "bob/key")

    placeholder = assume(world, token(policy="home"), "arn:aws:iam::000000000000:role/unused")
    assert placeholder["AssumedRoleUser"]["Arn"] == f"arn:aws:sts::{world.account.number}:federated-user/ada"

    without_rules = world.rotating.token(policy="readwrite")
    for text in [token(), token(policy="missing"), token(policy=["a,readwrite"]), without_rules]:
        with refused("AccessDenied"):
            assume(world, text)
    with refused("InvalidIdentityToken"):
        assume(world, token(policy="readwrite", aud="another-client"))


def test_minio_sdk_uses_the_credentials_on_another_node(world):
    jwt = {"id_token": world.main.token(policy="readwrite"), "expires_in": "600"}
    provider = WebIdentityProvider(jwt_provider_func=lambda: jwt, sts_endpoint=world.node.endpoint)
    address = world.other_node.endpoint.removeprefix("http://")

    minio = Minio(endpoint=address, credentials=provider, secure=False, region=REGION)

    assert minio.bucket_exists(bucket_name=world.bucket)


def test_an_unusable_issuer_is_a_health_finding(new_cluster, request):
    issuer, elsewhere = Issuer(), Issuer()
    request.addfinalizer(issuer.close)
    request.addfinalizer(elsewhere.close)
    issuer.override = (302, f"{elsewhere.url}/keys")
    node = new_cluster(1, more_config=f'[oidc]\nissuers = ["{issuer.url}"]\nrefresh_interval = "1s"').nodes[0]

    def wait_for(words):
        until(lambda: any(words in it for it in findings(node, UNREACHABLE)), PATIENCE_SECONDS, node.tail)

    wait_for("status 302")
    assert node.metric("quorate_oidc_issuer_up") == 0
    with refused("IDPCommunicationError"):
        anonymous_sts(node).assume_role_with_web_identity(WebIdentityToken=issuer.token())

    issuer.metadata, issuer.override = {"jwks_uri": f"{elsewhere.url}/keys"}, None
    wait_for("set jwks_url")

    issuer.metadata = {}
    until(lambda: not findings(node, UNREACHABLE), PATIENCE_SECONDS, node.tail)
    assert elsewhere.requests == []
