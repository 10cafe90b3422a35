"""Single sign-on to the console in Chromium, with a small issuer on loopback."""

import re
import types

import pytest
import urllib3
from playwright.sync_api import expect, sync_playwright

from browser import Tab, launch
from iam_accounts import Account, allow, client
from issuer import CLIENT_ID, CLIENT_SECRET, Issuer, federated_trust, reconfigure
from refusals import refused

pytestmark = pytest.mark.needs("chromium")

web = urllib3.PoolManager(retries=False)


@pytest.fixture(scope="module")
def world(new_module_cluster):
    cluster, issuer = new_module_cluster(1), Issuer()
    account = Account(cluster.nodes[0])
    bucket = account.bucket()
    account.s3.put_object(Bucket=bucket, Key="minutes.txt", Body=b"text")
    reconfigure(
        cluster,
        f"""[oidc]
issuers = [{{ url = "{issuer.url}", policy_claim = "policy", account = "{account.number}" }}]
console_issuer = "{issuer.url}"
console_client_id = "{CLIENT_ID}"
console_client_secret = "{CLIENT_SECRET}"
operator_claim = "realm_access.roles"
operator_values = ["storage-admin"]
""",
    )
    with sync_playwright() as playwright:
        browser = launch(playwright)
        yield types.SimpleNamespace(
            node=cluster.nodes[0], issuer=issuer, account=account.number, bucket=bucket, browser=browser
        )
        browser.close()
    issuer.close()


@pytest.fixture
def tab(world):
    tab = Tab(world.browser, world.node.admin_url)
    yield tab
    tab.context.close()
    assert [fault for fault in tab.faults if not fault.startswith(f"asked elsewhere: {world.issuer.url}")] == []


def sign_on(world, tab, user):
    world.issuer.user = user
    tab.go().press("Use single sign-on")


def test_user_browses_a_bucket_and_copies_temporary_credentials(world, tab):
    name = "<img src=x onerror=alert(1)>"
    sign_on(world, tab, {"policy": "AmazonS3ReadOnlyAccess", "preferred_username": name})

    tab.follow(world.bucket)
    tab.sees("minutes.txt")
    tab.sees(name)
    assert "code=" not in tab.page.url
    tab.press("Temporary credentials")
    key = tuple(re.findall(r"export \w+=(\S+)", tab.page.locator("dialog[open] code").inner_text()))

    s3 = client(world.node, "s3", key)
    assert s3.get_object(Bucket=world.bucket, Key="minutes.txt")["Body"].read() == b"text"
    with refused("AccessDenied"):
        s3.delete_object(Bucket=world.bucket, Key="minutes.txt")
    headers = {"authorization": f"Bearer {tab.session}"}
    assert web.request("GET", f"{tab.url}/console/admin/v1/status", headers=headers).status == 403


def test_configured_claim_makes_an_operator(world, tab):
    sign_on(world, tab, {"realm_access": {"roles": ["user", "storage-admin"]}})

    expect(tab.page.locator("header a.health")).to_be_visible()

    headers = {"authorization": f"Bearer {tab.session}"}
    assert web.request("GET", f"{tab.url}/console/admin/v1/status", headers=headers).status == 200
    assert web.request("GET", f"{tab.url}/console/api/sso/credentials", headers=headers).status == 400


def test_revoking_a_person_ends_the_session_of_an_operator(world, tab):
    def status():
        headers = {"authorization": f"Bearer {tab.session}"}
        return web.request("GET", f"{tab.url}/console/admin/v1/status", headers=headers).status

    sign_on(world, tab, {"realm_access": {"roles": ["storage-admin"]}, "email": "ada@example.org"})
    expect(tab.page.locator("header a.health")).to_be_visible()
    tab.page.goto(f"{tab.url}/health/live")

    world.node.cli("session", "revoke", "--person", "bob@example.org", "--account", world.account)
    assert status() == 200
    world.node.cli("session", "revoke", "--person", "ada@example.org", "--account", world.account)
    assert status() == 401


def test_failed_sign_on_shows_its_reason(world, tab):
    for user, reason in [
        (None, "access_denied"),
        ({"realm_access": {"roles": ["user"]}}, "names no policy"),
        ({"policy": "readwrite", "nonce": "another"}, "'nonce' claim"),
        ({"policy": "readwrite", "aud": "another-client"}, "client ID"),
    ]:
        sign_on(world, tab, user)

        tab.sees(reason)
        assert tab.session is None


def test_code_of_another_sign_in_is_useless(world, tab):
    world.issuer.user, console = {"policy": "readwrite"}, f"{tab.url}/console/"
    first, second = (web.request("POST", f"{console}api/sso/start", json={"redirect_uri": console}) for _ in range(2))
    callback = web.request("GET", first.json()["url"]).headers["location"]

    tab.page.goto(callback)
    tab.sees("was not started in this tab")

    stolen = {"code": re.search("code=([^&]+)", callback)[1], "verifier": second.json()["verifier"]}
    response = web.request("POST", f"{console}api/sso/session", json={**stolen, "redirect_uri": console})
    assert response.status == 403 and "invalid_grant" in response.json()["message"]
    assert tab.session is None


@pytest.mark.lengthy
def test_configured_role_decides_who_may_sign_in(world, new_cluster):
    node, issuer = new_cluster(1).nodes[0], world.issuer
    account = Account(node)
    bucket = account.bucket()
    provider = account.iam.create_open_id_connect_provider(Url=issuer.url, ClientIDList=[CLIENT_ID])
    trust = federated_trust(provider["OpenIDConnectProviderArn"], {"StringEquals": {f"{issuer.name}:team": "blue"}})
    reconfigure(
        node.cluster,
        f"""[oidc]
issuers = ["{issuer.url}"]
console_issuer = "{issuer.url}"
console_client_id = "{CLIENT_ID}"
console_client_secret = "{CLIENT_SECRET}"
console_role_arn = "{account.role('console', trust, allow('s3:*'))}"
""",
    )
    tab = Tab(world.browser, node.admin_url)

    sign_on(world, tab, {"team": "red"})
    tab.sees("does not trust this token")

    sign_on(world, tab, {"team": "blue", "sub": "auth0|ada"})
    tab.sees(bucket)
