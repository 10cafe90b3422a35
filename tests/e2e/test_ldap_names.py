"""The names and groups of users in a real OpenLDAP, in mappings, conditions and revocations."""

import pathlib
from collections.abc import Callable, Iterator

import boto3
import pytest
import urllib3
from minio.credentials import LdapIdentityProvider

from cluster import REGION, Cluster, free_port
from iam_accounts import Account, Key, allow, client, deny, policy
from identity_servers import OpenLdap, running
from issuer import reconfigure, self_signed
from minio_clients import Shell
from session_probe import Condition, Probe, denials, denying
from test_ldap import BASE, ENTRIES, PASSWORD, person
from test_minio_import import MINIO

pytestmark = [pytest.mark.lengthy, pytest.mark.needs("openldap")]
GROUPS, PEOPLE = f"ou=groups,{BASE}", f"ou=people,{BASE}"
GUESTS, GRACE = rf"cn=Guests\, EU,{GROUPS}", rf"cn=Hopper\, Grace,{PEOPLE}"
TEAMS = [f"team-{number}" for number in range(300)]


def group(cn: str, *members: str) -> str:
    attributes = "".join(f"\nmemberUid: {uid}" for uid in members)
    return f"dn: cn={cn},{GROUPS}\nobjectClass: posixGroup\ngidNumber: 1{attributes}"


DIRECTORY = "\n\n".join(
    [
        *ENTRIES[:4],
        person("ada") + "\nuid: countess\nmail: lovelace@example.org",
        person("grace", r"Hopper\, Grace"),
        person("eve") + "\nmail: victor",
        *(person(uid) for uid in ("Bob", "busy", "victor", "stale")),
        group("staff", "ada", "Bob", "grace", "busy", "victor", "stale"),
        group("suspended", "ada", "Bob"),
        group(r"Guests\, EU", "grace"),
        *(group(team, "busy") for team in TEAMS),
    ]
)
MAPPINGS = {f"cn=staff,{GROUPS}": "readwrite", f"cn=suspended,{GROUPS}": "no-secret", GUESTS: "no-secret"}
# This mapping grants access even if a sign-in misses the groups that restrict it.
MAPPINGS[f"cn=ada,{PEOPLE}"] = "readwrite"


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[OpenLdap]:
    server = OpenLdap(tmp_path_factory.mktemp("ldap"), DIRECTORY)
    with server.started():
        yield server


def connect(cluster: Cluster, server: OpenLdap, mappings: dict[str, str], **changes: str) -> Probe:
    """Creates an account for the users of the directory."""
    probe = Probe(Account(cluster.nodes[0]))
    document = policy(deny("s3:PutObject", f"arn:aws:s3:::{probe.bucket}/secret"))
    probe.account.iam.create_policy(PolicyName="no-secret", PolicyDocument=document)
    settings = {
        "url": f"ldaps://127.0.0.1:{server.tls_port}",
        "ca_file": str(server.ca),
        "bind_dn": f"cn=reader,{BASE}",
        "bind_password": "lookup",
        "user_base_dn": PEOPLE,
        "user_filter": "(|(mail=%s)(mail=%s@example.org)(uid=%s))",
        "group_base_dn": GROUPS,
        "group_filter": "(memberUid=%s)",
        "account": probe.account.number,
        **changes,
    }
    lines = ["[ldap]", *(f"{key} = '{value}'" for key, value in settings.items()), "[ldap.policies]"]
    reconfigure(cluster, "\n".join([*lines, *(f"'{dn}' = ['{name}']" for dn, name in mappings.items())]))
    return probe


@pytest.fixture(scope="module")
def probe(new_module_cluster: Callable[..., Cluster], server: OpenLdap) -> Probe:
    return connect(new_module_cluster(1), server, {**MAPPINGS, f"cn=stale,{PEOPLE}": "deleted"})


def sign_in(endpoint: str, name: str) -> Key:
    session = LdapIdentityProvider(endpoint, name, PASSWORD).retrieve()
    return session.access_key, session.secret_key, str(session.session_token)


@pytest.mark.parametrize("name", ["ada", "Ada", " ADA ", "\uff41da", "countess", "Lovelace", "lovelace@example.org"])
def test_every_name_of_a_user_gives_the_same_session(probe: Probe, name: str) -> None:
    key = sign_in(probe.node.endpoint, name)

    assert (probe.write(key), probe.write(key, "secret")) == ("ok", "AccessDenied")
    assert client(probe.node, "sts", key).get_caller_identity()["Arn"].endswith(":federated-user/ada")


@pytest.mark.parametrize("name", ["bob", "grace"])
def test_groups_match_despite_capitals_and_escapes(probe: Probe, name: str) -> None:
    key = sign_in(probe.node.endpoint, name)

    assert (probe.write(key), probe.write(key, "secret")) == ("ok", "AccessDenied")


@pytest.mark.parametrize("name", ["eve", "stale"])
def test_a_name_of_another_user_or_a_missing_policy_gives_no_session(probe: Probe, name: str) -> None:
    with pytest.raises(ValueError, match="403"):
        sign_in(probe.node.endpoint, name)


def test_conditions_compare_names_as_the_directory_does(probe: Probe) -> None:
    spellings = [GUESTS, GUESTS.upper(), rf"cn=guests\2C eu, {GROUPS}", f'commonName="Guests, EU",{GROUPS}']
    holding: list[Condition] = [
        *({"ForAnyValue:StringEquals": {"ldap:groups": it}} for it in spellings),
        {"StringLike": {"ldap:groups": r"CN=Guests\, *"}},
        {"StringEquals": {"ldap:user": GRACE}},
        {"StringEquals": {"ldap:username": "Grace"}},
    ]
    failing: list[Condition] = [
        {"StringEquals": {"ldap:groups": f"cn=suspended,{GROUPS}"}},
        {"StringNotEquals": {"ldap:groups": GUESTS}},
        {"StringEquals": {"ldap:username": "ada"}},
    ]
    key = sign_in(probe.node.endpoint, "GRACE")

    for session in (key, probe.chain(key)):
        assert probe.denying(session, holding + failing) == holding


def test_groups_that_exceed_the_token_still_deny(probe: Probe) -> None:
    conditions: list[Condition] = [{"StringEquals": {"ldap:groups": f"cn={it},{GROUPS}"}} for it in TEAMS[::99]]
    key = sign_in(probe.node.endpoint, "busy")

    for session in (key, probe.chain(key)):
        assert probe.denying(session, [*conditions, {"StringEquals": {"ldap:username": "ada"}}]) == conditions


@pytest.mark.parametrize("name", ["Grace", GRACE])
def test_a_person_is_revoked_by_name_or_distinguished_name(probe: Probe, name: str) -> None:
    grace, ada = (sign_in(probe.node.endpoint, it) for it in ("grace", "ada"))
    assert probe.write(grace) == "ok"

    probe.revoke("--person", name)

    assert (probe.write(grace), probe.write(ada)) == ("InvalidToken", "ok")


def test_a_malformed_mapping_is_a_configuration_error(probe: Probe, tmp_path: pathlib.Path) -> None:
    (tmp_path / "node.toml").write_text(probe.node.cluster.more_config.replace("\\,", ","))

    done = probe.node.cli("config", "check", str(tmp_path / "node.toml"), check=False)

    assert done.returncode != 0 and "not a valid distinguished name" in done.stdout + done.stderr


@pytest.mark.parametrize("scheme", ["ldaps", "ldap"])
def test_a_self_signed_server_is_trusted(
    new_cluster: Callable[..., Cluster], tmp_path: pathlib.Path, scheme: str
) -> None:
    server = OpenLdap(tmp_path, DIRECTORY, self_signed(tmp_path))
    url = f"{scheme}://127.0.0.1:{server.tls_port if scheme == 'ldaps' else server.plain_port}"
    with server.started():
        probe = connect(new_cluster(1), server, MAPPINGS, url=url)

        assert probe.write(sign_in(probe.node.endpoint, "ada")) == "ok"


def denying_on_minio(server: OpenLdap, folder: pathlib.Path, bucket: str, tested: list[Condition]) -> list[Condition]:
    """Returns the conditions of `folder/policy.json` that deny an upload of `grace` on MinIO."""
    port, root = free_port(), ("minio-root", "minio-password")
    endpoint = f"http://127.0.0.1:{port}"
    ldap = {
        "SERVER_ADDR": f"127.0.0.1:{server.tls_port}",
        "LOOKUP_BIND_DN": f"cn=reader,{BASE}",
        "LOOKUP_BIND_PASSWORD": "lookup",
        "USER_DN_SEARCH_BASE_DN": PEOPLE,
        "USER_DN_SEARCH_FILTER": "(uid=%s)",
        "GROUP_SEARCH_BASE_DN": GROUPS,
        "GROUP_SEARCH_FILTER": "(memberUid=%s)",
    }
    variables = {f"MINIO_IDENTITY_LDAP_{name}": value for name, value in ldap.items()}
    variables |= {f"MINIO_{name}": "off" for name in ("UPDATE", "BROWSER", "CALLHOME_ENABLE")}
    variables |= {"MINIO_ROOT_USER": root[0], "MINIO_ROOT_PASSWORD": root[1], "SSL_CERT_FILE": str(server.ca)}

    def is_ready() -> bool:
        return bool(urllib3.request("GET", f"{endpoint}/minio/health/cluster", retries=False).status == 200)

    command = [MINIO, "server", "--quiet", "--address", f"127.0.0.1:{port}", folder / "drive"]
    with running(command, folder / "log", is_ready, HOME=str(folder), **variables):
        shell = Shell(port, root, folder)
        shell(f"mc mb store/{bucket}; mc admin policy create store tested policy.json")
        shell(f"mc idp ldap policy attach store tested --group '{GUESTS}'")
        s3 = boto3.session.Session(*sign_in(endpoint, "grace"), REGION).client("s3", endpoint_url=endpoint)
        return denying(s3, bucket, tested)


@pytest.mark.needs("minio", "mc")
def test_every_condition_that_denies_on_minio_denies(
    new_cluster: Callable[..., Cluster], server: OpenLdap, tmp_path: pathlib.Path
) -> None:
    keys = ["ldap:user", "ldap:username", "ldap:groups", "aws:groups", "jwt:groups", "jwt:sub"]
    tested: list[Condition] = [
        {operator: {key: value}}
        for operator in ("StringEquals", "StringNotEquals")
        for key in [*keys, "aws:username", "aws:userid"]
        for value in ("grace", GRACE, GUESTS)
    ]
    probe = connect(new_cluster(1), server, {GUESTS: "tested"})
    (tmp_path / "policy.json").write_text(policy(allow("s3:*", "arn:aws:s3:::*"), *denials(probe.bucket, tested)))
    expected = denying_on_minio(server, tmp_path, probe.bucket, tested)
    assert len(expected) == len(tested) // 2
    port = int(probe.node.endpoint.rpartition(":")[2])

    Shell(port, probe.account.key, tmp_path)("mc admin policy create store tested policy.json")

    s3 = client(probe.node, "s3", sign_in(probe.node.endpoint, "grace"))
    assert denying(s3, probe.bucket, tested) == expected
