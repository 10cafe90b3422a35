"""A real Keycloak: console sign-in in Chromium, and its tokens at AssumeRoleWithWebIdentity."""

import types

import pytest
import urllib3
from playwright.sync_api import expect, sync_playwright

from browser import Tab, launch
from iam_accounts import Account, allow, client, session_key
from identity_servers import keycloak
from issuer import CLIENT_ID, CLIENT_SECRET, anonymous_sts, federated_trust, reconfigure
from refusals import refused

pytestmark = [pytest.mark.lengthy, pytest.mark.needs("keycloak", "chromium")]
PASSWORD = "correct horse"
GROUPS = {"ada": "readwrite", "olga": "storage-admins"}


def realm(console_url):
    """Returns the realm that the manual describes: a client that requires PKCE and has a group mapper."""
    claims = {"claim.name": "groups", "full.path": "false", "id.token.claim": "true", "access.token.claim": "true"}
    mapper = {"name": "groups", "protocol": "openid-connect", "protocolMapper": "oidc-group-membership-mapper"}
    # This claim is only in the UserInfo response.
    teams = {"claim.name": "teams", "full.path": "false", "id.token.claim": "false", "userinfo.token.claim": "true"}
    application = {
        "clientId": CLIENT_ID,
        "secret": CLIENT_SECRET,
        "redirectUris": [console_url],
        "directAccessGrantsEnabled": True,
        "attributes": {"pkce.code.challenge.method": "S256"},
        "protocolMappers": [{**mapper, "config": claims}, {**mapper, "name": "teams", "config": teams}],
    }
    person = {"enabled": True, "lastName": "Test", "credentials": [{"type": "password", "value": PASSWORD}]}
    users = [
        {**person, "username": name, "firstName": name, "email": f"{name}@example.org", "groups": [group]}
        for name, group in GROUPS.items()
    ]
    groups = [{"name": group} for group in GROUPS.values()]
    return {"realm": "main", "enabled": True, "clients": [application], "groups": groups, "users": users}


@pytest.fixture(scope="module")
def world(new_module_cluster, tmp_path_factory):
    node = new_module_cluster(1).nodes[0]
    account = Account(node)
    bucket = account.bucket()
    with keycloak(tmp_path_factory.mktemp("keycloak"), realm(f"{node.admin_url}/console/")) as url:
        reconfigure(
            node.cluster,
            f"""[oidc]
issuers = [{{ url = "{url}", policy_claim = "groups", account = "{account.number}", client_ids = ["{CLIENT_ID}"] }}]
console_issuer = "{url}"
console_client_id = "{CLIENT_ID}"
console_client_secret = "{CLIENT_SECRET}"
operator_claim = "teams"
operator_values = ["storage-admins"]
""",
        )
        with sync_playwright() as playwright:
            browser = launch(playwright)
            yield types.SimpleNamespace(node=node, account=account, bucket=bucket, url=url, browser=browser)
            browser.close()


def sign_on(world, name):
    tab = Tab(world.browser, world.node.admin_url)
    tab.go().press("Use single sign-on")
    tab.page.locator("#username").fill(name)
    tab.page.locator("#password").fill(PASSWORD)
    tab.page.locator("#kc-login").click()
    expect(tab.page.locator("header + main h1")).to_be_visible()
    return tab


def tokens(world, name):
    form = {"grant_type": "password", "scope": "openid", "username": name, "password": PASSWORD}
    form |= {"client_id": CLIENT_ID, "client_secret": CLIENT_SECRET}
    url = f"{world.url}/protocol/openid-connect/token"
    return urllib3.PoolManager(timeout=60).request("POST", url, fields=form, encode_multipart=False).json()


def test_user_uploads_through_the_console(world, tmp_path):
    (tmp_path / "notes.txt").write_text("text")
    tab = sign_on(world, "ada")

    tab.follow(world.bucket)
    tab.upload(tmp_path / "notes.txt")

    expect(tab.page.get_by_role("link", name="notes.txt", exact=True).first).to_be_visible()
    assert world.account.s3.get_object(Bucket=world.bucket, Key="notes.txt")["Body"].read() == b"text"
    expect(tab.page.locator("header a.health")).to_have_count(0)


def test_member_of_the_operator_group_manages_the_cluster(world):
    expect(sign_on(world, "olga").page.locator("header a.health")).to_be_visible()


def test_id_and_access_tokens_are_exchanged_for_credentials(world):
    provider = world.account.iam.create_open_id_connect_provider(Url=world.url, ClientIDList=[CLIENT_ID])
    condition = {"ForAnyValue:StringEquals": {f"{world.url.removeprefix('http://')}:groups": "readwrite"}}
    trust = federated_trust(provider["OpenIDConnectProviderArn"], condition)
    role = {"RoleArn": world.account.role("writers", trust, allow("s3:PutObject")), "RoleSessionName": "ada"}
    ada, assume = tokens(world, "ada"), anonymous_sts(world.node).assume_role_with_web_identity

    for kind in ("id_token", "access_token"):
        for parameters in (role, {}):
            key = session_key(assume(WebIdentityToken=ada[kind], **parameters))
            client(world.node, "s3", key).put_object(Bucket=world.bucket, Key=kind, Body=b"")

    with refused("InvalidIdentityToken"):
        assume(WebIdentityToken=ada["refresh_token"], **role)
    with refused("AccessDenied"):
        assume(WebIdentityToken=tokens(world, "olga")["id_token"], **role)
