"""The claims, policies and revocation of OpenID Connect sessions, and the console's requests to an issuer."""

import contextlib
import pathlib
import urllib.parse
from collections.abc import Callable, Iterator
from typing import Any

import pytest
import urllib3
from playwright.sync_api import sync_playwright

from browser import Tab, launch
from cluster import BINARY, Cluster
from iam_accounts import Account, Key, allow, client, deny, policy, session_key, trust
from issuer import (
    CLIENT_ID,
    CLIENT_SECRET,
    Issuer,
    SigningKey,
    anonymous_sts,
    federated_trust,
    reconfigure,
    self_signed,
)
from prerequisites import former_binary
from refusals import refused
from session_probe import Condition, Probe, write_outcome
from site_pair import SitePair, eventually

NewCluster = Callable[..., Cluster]
SECRET = f'console_client_secret = "{CLIENT_SECRET}"'
FORMER = "arn:aws:iam::210987654321"
TAGS = "https://aws.amazon.com/tags"
web = urllib3.PoolManager(retries=False)


class World(Probe):
    """An account whose policies the claim `policy` names, and whose role `web` trusts the issuer."""

    def __init__(self, cluster: Cluster, issuer: Issuer, settings: str = SECRET, **fields: str) -> None:
        super().__init__(Account(cluster.nodes[0]))
        self.issuer = issuer
        provider = self.account.iam.create_open_id_connect_provider(Url=issuer.url, ClientIDList=[CLIENT_ID])
        condition = {"StringEquals": {f"{issuer.name}:aud": CLIENT_ID}}
        trusted = federated_trust(provider["OpenIDConnectProviderArn"], condition)
        self.web_role = self.account.role("web", trusted, allow("s3:*"))
        fields |= {"url": issuer.url, "policy_claim": "policy", "account": self.account.number, "client_ids": CLIENT_ID}
        entry = "\n".join(f'{name} = "{value}"' for name, value in fields.items())
        console = f'console_issuer = "{issuer.url}"\nconsole_client_id = "{CLIENT_ID}"'
        reconfigure(cluster, f"[oidc]\n{console}\n{settings}\n[[oidc.issuers]]\n{entry}")

    def session(self, role: str | None = None, **claims: Any) -> Key:
        """Exchanges a token for a session."""
        claims.setdefault("policy", "readwrite")
        parameters = {"WebIdentityToken": self.issuer.token(**claims), **({"RoleArn": role} if role else {})}
        return session_key(anonymous_sts(self.node).assume_role_with_web_identity(**parameters))

    def sign_on(self, **claims: Any) -> Key:
        """Signs in to the console, and returns the temporary credentials."""
        self.issuer.user, console = claims, f"{self.node.admin_url}/console/"
        start = web.request("POST", f"{console}api/sso/start", json={"redirect_uri": console}).json()
        query = urllib.parse.urlsplit(web.request("GET", start["url"]).headers["location"]).query
        callback = {"code": urllib.parse.parse_qs(query)["code"][0], "verifier": start["verifier"]}
        response = web.request("POST", f"{console}api/sso/session", json={**callback, "redirect_uri": console})
        if response.status >= 400:
            raise PermissionError(response.json()["message"])
        headers = {"authorization": f"Bearer {response.json()['session']}"}
        key = web.request("GET", f"{console}api/sso/credentials", headers=headers).json()
        return key["access_key_id"], key["secret_access_key"], key["session_token"]

    def create_policy(self, name: str, *statements: dict[str, Any]) -> str:
        """Creates a managed policy, and returns its ARN."""
        return str(self.account.iam.create_policy(PolicyName=name, PolicyDocument=policy(*statements))["Policy"]["Arn"])


@pytest.fixture(scope="module")
def world(new_module_cluster: NewCluster) -> Iterator[World]:
    with contextlib.closing(Issuer()) as issuer:
        issuer.metadata["userinfo_endpoint"] = f"{issuer.url}/userinfo"
        issuer.metadata["token_endpoint_auth_methods_supported"] = ["client_secret_basic", "client_secret_post"]
        yield World(new_module_cluster(1), issuer)


def test_every_claim_is_a_condition_key_of_every_kind_of_session(world: World) -> None:
    names = """sub jti upn name groups given_name family_name middle_name nickname preferred_username profile picture
        website email gender birthdate phone_number address scope client_id costCenter"""
    claims: dict[str, Any] = {name: f"my-{name}" for name in names.split()}
    values = {**claims, "iss": world.issuer.url, "aud": CLIENT_ID, "realm.roles": "second"}
    claims["realm"] = {"roles": ["first", "second"]}
    holding: list[Condition] = [{"StringEquals": {f"jwt:{name}": value}} for name, value in values.items()]
    holding.append({"StringEquals": {f"{world.issuer.name}:groups": "my-groups"}})
    failing: list[Condition] = [{"StringEquals": {key: "my-sub"}} for key in ("jwt:name", "jwt:no", "other.test:sub")]
    direct = world.session(**claims)

    for key in (direct, world.session(world.web_role, **claims), world.chain(world.chain(direct))):
        assert world.denying(key, holding + failing) == holding


def test_an_unknown_claim_denies_and_never_allows(world: World) -> None:
    objects = f"arn:aws:s3:::{world.bucket}"
    others = {**allow("s3:*", f"{objects}/others"), "Condition": {"StringNotEquals": {"jwt:teams": "red"}}}
    world.create_policy("teams", others, allow("s3:*", f"{objects}/t/*"), deny("s3:*", f"{objects}/t/${{jwt:teams}}"))
    red: list[Condition] = [{"StringEquals": {"jwt:teams": "red"}}]
    blue = world.session(policy="teams", teams=["blue"])
    assert [world.write(blue, it) for it in ("others", "t/red", "t/blue")] == ["ok", "ok", "AccessDenied"]
    oversized: dict[str, Any] = {"teams": ["red", *(f"team-{number}" for number in range(900))]}
    distributed: dict[str, Any] = {"_claim_names": {"teams": "source"}}

    for claims in (oversized, distributed):
        assert world.denying(world.session(**claims), red) == red
        key = world.session(policy="teams", **claims)
        assert [world.write(key, it) for it in ("others", "t/red")] == ["AccessDenied"] * 2


def test_a_trust_policy_does_not_treat_an_unknown_claim_as_absent(world: World) -> None:
    provider = world.account.arn(f"oidc-provider/{world.issuer.name}")
    role = world.account.role("members", federated_trust(provider, {"StringNotEquals": {"jwt:groups": "guests"}}))

    world.session(role, groups=["staff"])
    with refused("AccessDenied"):
        world.session(role, groups=["guests"])
    with refused("AccessDenied"):
        world.session(role, _claim_names={"groups": "source"})


def test_a_claim_must_have_the_exact_name_of_a_policy(world: World) -> None:
    world.create_policy("Uploads", allow("s3:*"))
    for exact, other in [("consoleAdmin", "ConsoleAdmin"), ("Uploads", "uploads")]:
        assert world.write(world.session(policy=[exact])) == "ok"
        with refused("AccessDenied"):
            world.session(policy=[other])

    world.create_policy("no-uploads", deny("s3:PutObject"))
    assert world.write(world.session(policy=["readonly", "uploads"])) == "AccessDenied"
    with refused("AccessDenied"):
        world.session(policy=["readwrite", "No-Uploads"])


def test_an_unclear_name_of_a_restriction_refuses_the_sign_in(world: World) -> None:
    world.create_policy("no-pay", deny("s3:PutObject"))
    for item in ("readonly,no-pay", "a; no-pay", "readonly no-pay", " no-pay", "/org/no-pay", '["no-pay"]'):
        with refused("AccessDenied"):
            world.session(policy=["readwrite", item])
    for nested in (["no-pay"], {"name": "no-pay"}):
        with refused("InvalidIdentityToken"):
            world.session(policy=["readwrite", nested])

    assert world.write(world.session(policy="readwrite, no-pay")) == "AccessDenied"
    assert world.write(world.session(policy=["readwrite", "a,readonly", "no-pay committee"])) == "ok"


def test_omitted_and_structured_groups_are_unknown(world: World) -> None:
    guest: list[Condition] = [{"ForAnyValue:StringEquals": {"jwt:groups": "guests"}}]

    assert world.denying(world.session(hasgroups=True), guest) == guest
    assert world.denying(world.session(groups=["staff", {"name": "guests"}]), guest) == guest
    assert world.denying(world.session(groups=["staff"]), guest) == []


def test_session_tags_restrict_in_both_formats_or_refuse_the_sign_in(world: World) -> None:
    provider = world.account.arn(f"oidc-provider/{world.issuer.name}")
    trusted = federated_trust(provider, {"StringEquals": {"jwt:aud": CLIENT_ID}})
    action = '"sts:AssumeRoleWithWebIdentity"'
    role = world.account.role("tagged", trusted.replace(action, f'[{action}, "sts:TagSession"]'), allow("s3:*"))
    red: list[Condition] = [{"StringEquals": {"aws:PrincipalTag/team": "red"}}]
    flat: dict[str, Any] = {f"{TAGS}/principal_tags/Team": "red"}
    nested: dict[str, Any] = {TAGS: [{"principal_tags": {"team": ["red"]}}]}
    invalid: list[dict[str, Any]] = [
        {f"{TAGS}/principal_tag/team": "red"},
        {f"{TAGS}/principal_tags/team": ["blue", ["red"]]},
        {**flat, TAGS: {"principal_tags": {"team": ["blue"]}}},
        {"_claim_names": {TAGS: "source"}},
    ]

    for arn in (role, None):
        for claims in (flat, nested, flat | nested):
            assert world.denying(world.session(arn, **claims), red) == red, (arn, claims)
        for claims in invalid:
            with refused("InvalidIdentityToken"):
                world.session(arn, **claims)
    with refused("AccessDenied"):
        world.session(world.web_role, **flat)
    world.chain(world.session(role, **flat))
    transitive = world.session(role, **flat, **{f"{TAGS}/transitive_tag_keys": ["Team"]})
    with refused("AccessDenied"):
        world.chain(transitive)
    accepting = {"Effect": "Allow", "Action": ["sts:AssumeRole", "sts:TagSession"], "Principal": {"AWS": "*"}}
    request = {"RoleArn": world.account.role("accepting", policy(accepting), allow("s3:*")), "RoleSessionName": "next"}
    for _ in range(2):
        sts = client(world.node, "sts", transitive)
        with refused("ValidationError"):
            sts.assume_role(**request, Tags=[{"Key": "team", "Value": "blue"}])
        transitive = session_key(sts.assume_role(**request))
        assert world.denying(transitive, red) == red


@pytest.mark.lengthy
def test_a_trust_policy_can_test_the_request(new_cluster: NewCluster) -> None:
    with contextlib.closing(Issuer()) as issuer:
        world = World(cluster := new_cluster(1), issuer)
        reconfigure(cluster, cluster.more_config.replace(SECRET, f'{SECRET}\nconsole_role_arn = "{world.web_role}"'))
        keys = {"aws:UserAgent": ["Boto3/*", "python-urllib3/*"], "aws:ResourceAccount": world.account.number}
        trusted = federated_trust(world.account.arn(f"oidc-provider/{issuer.name}"), {"StringLike": keys})
        world.account.iam.update_assume_role_policy(RoleName="web", PolicyDocument=trusted)

        assert (world.write(world.session(world.web_role)), world.write(world.sign_on())) == ("ok", "ok")


@pytest.mark.parametrize("names", [["writeonly"], ["restriction", "readwrite"]])
def test_deleting_a_policy_never_widens_a_session(world: World, names: list[str]) -> None:
    arn = world.create_policy(names[0], allow("s3:*"), deny("s3:*", f"arn:aws:s3:::{world.bucket}/secret"))
    key = world.session(policy=names)
    chained = world.chain(key)
    assert (world.write(key), world.write(key, "secret")) == ("ok", "AccessDenied")

    world.account.iam.delete_policy(PolicyArn=arn)

    assert (world.write(key, "secret"), world.write(chained)) == ("AccessDenied", "InvalidToken")
    world.create_policy(names[0], allow("s3:*"))
    assert world.write(key, "secret") == "AccessDenied"


def test_sessions_are_revoked_by_person_or_by_account(world: World) -> None:
    ada: dict[str, Any] = {"sub": "auth0|1", "preferred_username": "ada", "email": "ada@example.org"}
    others = [world.session(sub="bob"), session_key(world.account.sts.get_session_token())]
    arn = client(world.node, "sts", world.session(**ada)).get_caller_identity()["Arn"]
    for name in [*ada.values(), arn.rpartition("/")[2]]:
        keys = [world.session(**ada), world.chain(world.session(**ada))]
        if name in ada.values():
            keys.append(world.session(world.web_role, **ada))
        assert {world.write(key) for key in keys} == {"ok"}

        world.revoke("--person", name)
        world.revoke("--person", "carol")

        assert {world.write(key) for key in keys} == {"InvalidToken"}
    assert {world.write(key) for key in others} == {"ok"}

    for flags in (["--all"], ["--person", "carol"]):
        world.revoke(*flags)
        assert {world.write(key) for key in others} == {"InvalidToken"}
    assert (world.write(world.session()), world.write(world.account.key)) == ("ok", "ok")


def test_a_revocation_needs_exactly_one_scope(world: World) -> None:
    url = f"{world.node.admin_url}/v1/accounts/{world.account.number}/revoke-sessions"
    headers = {"authorization": f"Bearer {world.node.cluster.token}"}
    for body in ({"all": False}, {"person": " "}, {"person": "ada", "all": True}):
        assert web.request("POST", url, json=body, headers=headers).status == 400


@pytest.mark.lengthy
@pytest.mark.needs("chromium")
def test_the_console_revokes_sessions(world: World) -> None:
    ada, bob = world.session(), world.session(sub="bob")
    with sync_playwright() as playwright:
        tab = Tab(launch(playwright), world.node.admin_url).as_operator(world.node.cluster.token)
        tab.go(f"#/roles?account={world.account.number}").press("Revoke by person")
        tab.type("Person", "ada")
        tab.sees("quorate session revoke --person ada")
        tab.confirm("Revoke")
        assert (world.write(ada), world.write(bob)) == ("InvalidToken", "ok")

        tab.press("Revoke all")
        tab.confirm("Revoke")
        assert (world.write(bob), tab.faults) == ("InvalidToken", [])
        tab.pictures("sessions")


def test_a_role_under_a_former_account_number_is_not_a_placeholder(world: World) -> None:
    partner = Account(world.node)
    partner.role("shared", trust(world.account.arn("root")))

    def assume(arn: str) -> Key:
        return session_key(world.account.sts.assume_role(RoleArn=arn, RoleSessionName="job"))

    for obtain in (assume, world.session):
        of_former_account = [f"{FORMER}:role/{name}" for name in ("web", "shared", "unknown")]
        for arn in (*of_former_account, "arn:aws:iam::123456789012:role/path/WEB"):
            with refused("AccessDenied"):
                obtain(arn)
        for arn in ("arn:xxx:xxx:xxx:xxxx", "arn:aws:iam::123456789012:role/shared"):
            assert world.write(obtain(arn)) == "ok"


def test_deleting_a_provider_ends_the_sessions_that_it_gave(world: World) -> None:
    iam, federated = world.account.iam, world.session(world.web_role)
    chained, unrelated = world.chain(federated), world.chain(world.account.key)
    assert [world.write(it) for it in (federated, chained, unrelated)] == ["ok"] * 3

    iam.delete_open_id_connect_provider(OpenIDConnectProviderArn=world.account.arn(f"oidc-provider/{world.issuer.name}"))
    iam.create_open_id_connect_provider(Url=world.issuer.url, ClientIDList=[CLIENT_ID])

    assert [world.write(it) for it in (federated, chained, unrelated)] == ["InvalidToken", "InvalidToken", "ok"]
    assert world.write(world.session(world.web_role)) == "ok"


@pytest.mark.parametrize("method", ["client_secret_basic", "client_secret_post"])
def test_the_console_authenticates_in_one_way(world: World, method: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(world.issuer, "authentication", method)

    assert world.write(world.sign_on(policy="readwrite")) == "ok"


def test_user_info_adds_the_claims_that_the_id_token_lacks(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    info: dict[str, Any] = {"sub": "ada", "policy": ["readwrite"], "groups": ["guests"]}
    guests, staff = ({"StringEquals": {"jwt:groups": name}} for name in ("guests", "staff"))
    for body in (info, world.issuer.token(exp=None, **info).encode()):
        monkeypatch.setattr(world.issuer, "user_info", (200, body))
        assert world.denying(world.sign_on(), [guests, staff]) == [guests]
        assert world.write(world.sign_on(policy="readonly")) == "AccessDenied"

    wrong_key = world.issuer.token(SigningKey(), **info).encode()
    for response in [(200, {**info, "sub": "bob"}), (200, wrong_key), (500, info)]:
        monkeypatch.setattr(world.issuer, "user_info", response)
        with pytest.raises(PermissionError, match="UserInfo"):
            world.sign_on()
    assert world.denying(world.sign_on(policy="readwrite"), [guests]) == [guests]
    assert world.issuer.access_token not in world.node.log_text()


@pytest.mark.lengthy
@pytest.mark.parametrize("case", ["elsewhere", "configured", "internal", "off"])
def test_user_info_is_read_only_from_a_configured_server(new_cluster: NewCluster, case: str) -> None:
    with contextlib.closing(Issuer()) as issuer, contextlib.closing(Issuer()) as other:
        issuer.authentication, other.access_token = "none", issuer.access_token
        issuer.metadata["userinfo_endpoint"] = f"{(issuer if case == 'off' else other).url}/userinfo"
        if case == "internal":
            issuer.metadata["token_endpoint"] = f"{other.url}/token"
        source = {"configured": f"{other.url}/userinfo", "off": "off"}.get(case, "auto")
        world = World(new_cluster(1), issuer, f'console_userinfo = "{source}"', token_url=f"{issuer.url}/token")

        assert world.write(world.sign_on(policy="readwrite")) == "ok"

        assert ("/realm/userinfo" in issuer.requests) == (case == "internal")
        assert other.requests == (["/realm/userinfo"] if case == "configured" else [])


@pytest.mark.lengthy
def test_only_the_configured_self_signed_issuer_is_trusted(new_cluster: NewCluster, tmp_path: pathlib.Path) -> None:
    ca, certificate, key = self_signed(tmp_path)
    with contextlib.closing(Issuer((certificate, key))) as issuer:
        world = World(new_cluster(1), issuer, ca_file=str(ca))
        assert world.write(world.session()) == "ok"

        self_signed(tmp_path)
        reconfigure(world.node.cluster, world.node.cluster.more_config)
        with refused("IDPCommunicationError"):
            world.session()


@pytest.mark.upgrade("cdb732a")
def test_sessions_and_revocations_reach_a_site_of_the_previous_release(new_cluster: NewCluster) -> None:
    east, west = (new_cluster(1, binary=former_binary("cdb732a")) for _ in range(2))
    with contextlib.closing(Issuer()) as issuer, contextlib.closing(SitePair(east, west)) as sites:
        world = World(east, issuer)
        ada, bob = [world.session(), world.session(world.web_role)], world.session(sub="bob")
        sites.east.switch_to(BINARY)
        world.create_policy("custom", allow("s3:*"))
        ada += [world.session(policy="custom"), world.chain(world.session())]
        client(sites.west, "s3", world.account.key).create_bucket(Bucket="in-west")

        def in_west(*keys: Key) -> set[str]:
            return {write_outcome(client(sites.west, "s3", key), "in-west") for key in keys}

        eventually(lambda: in_west(*ada, bob) == {"ok"}, "the previous release accepts the sessions")
        assert {world.write(key) for key in ada} == {"ok"}

        world.revoke("--person", "ada")

        assert ({world.write(key) for key in ada}, world.write(bob)) == ({"InvalidToken"}, "ok")
        eventually(lambda: in_west(*ada) == {"InvalidToken"}, "the previous release rejects the sessions")
        sites.west.switch_to(BINARY)
        eventually(lambda: in_west(bob) == {"ok"}, "the upgraded site accepts other people")
        assert in_west(*ada) == {"InvalidToken"}
