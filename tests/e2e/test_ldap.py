"""AssumeRoleWithLDAPIdentity with a real OpenLDAP server."""

import re
import types
import urllib.parse
from concurrent.futures import ThreadPoolExecutor

import pytest
from minio.credentials import LdapIdentityProvider

from cluster import PATIENCE_SECONDS, until
from iam_accounts import Account, allow, client, policy
from identity_servers import OpenLdap
from issuer import certificates, findings, reconfigure
from refusals import refused, send

pytestmark = [pytest.mark.lengthy, pytest.mark.needs("openldap")]
BASE = "dc=example,dc=org"
PASSWORD = "pass word&+"


def person(uid, cn=None):
    attributes = f"objectClass: inetOrgPerson\nuid: {uid}\ncn: {cn or uid}\nsn: Test\nuserPassword: {PASSWORD}"
    return f"dn: cn={cn or uid},ou=people,{BASE}\n{attributes}"


ENTRIES = [
    f"dn: {BASE}\nobjectClass: dcObject\nobjectClass: organization\ndc: example\no: Example",
    f"dn: cn=reader,{BASE}\nobjectClass: person\ncn: reader\nsn: Service\nuserPassword: lookup",
    *(f"dn: ou={name},{BASE}\nobjectClass: organizationalUnit\nou: {name}" for name in ("people", "groups")),
    person("ada", "Ada (R&D)"),
    *(person(uid) for uid in ("bob", "carol", "dave")),
    *(person("twin", cn) for cn in ("first twin", "second twin")),
    f"dn: cn=developers,ou=groups,{BASE}\nobjectClass: groupOfNames\ncn: developers\n"
    + "\n".join(f"member: cn={cn},ou=people,{BASE}" for cn in ("Ada (R&D)", "dave", "first twin", "second twin")),
]


def configure(world, url=None, ca=None, password="lookup"):
    reconfigure(
        world.node.cluster,
        f"""[ldap]
url = "{url or f'ldaps://127.0.0.1:{world.server.tls_port}'}"
ca_file = "{ca or world.server.ca}"
bind_dn = "cn=reader,{BASE}"
bind_password = "{password}"
user_base_dn = "ou=people,{BASE}"
user_filter = "(&(objectClass=*)(!(sn=Former*))(|(uid=%s)(mail=%s)))"
group_base_dn = "ou=groups,{BASE}"
account = "{world.account.number}"

[ldap.policies]
"CN=Developers, ou=groups,{BASE}" = ["readwrite"]
"cn=bob,ou=people,{BASE}" = ["home"]
""",
    )


@pytest.fixture
def world(new_cluster, tmp_path):
    node = new_cluster(1).nodes[0]
    account, server = Account(node), OpenLdap(tmp_path, "\n\n".join(ENTRIES) + "\n")
    bucket = account.bucket()
    home = policy(allow("s3:PutObject", f"arn:aws:s3:::{bucket}/${{ldap:username}}/*"))
    account.iam.create_policy(PolicyName="home", PolicyDocument=home)
    return types.SimpleNamespace(node=node, account=account, server=server, bucket=bucket)


def put(world, user, key, **more):
    """Signs in with MinIO's SDK, and writes an object."""
    provider = LdapIdentityProvider(world.node.endpoint, user, PASSWORD, **more)
    session = provider.retrieve()
    s3 = client(world.node, "s3", (session.access_key, session.secret_key, session.session_token))
    s3.put_object(Bucket=world.bucket, Key=key, Body=b"text")


def error(world, user, password=PASSWORD):
    """Returns the code and the message of a sign-in that must fail."""
    form = {"Action": "AssumeRoleWithLDAPIdentity", "LDAPUsername": user, "LDAPPassword": password}
    headers = {"content-type": "application/x-www-form-urlencoded"}
    _, _, body = send(world.node, "POST", "/", headers, urllib.parse.urlencode(form).encode(), signed=False)
    return re.search("<Code>(.*)</Code><Message>(.*)</Message>", body.decode()).groups()


@pytest.mark.parametrize("scheme", ["ldaps", "ldap"])
def test_users_get_the_policies_of_their_entries_and_groups(world, scheme):
    port = world.server.tls_port if scheme == "ldaps" else world.server.plain_port
    with world.server.started():
        configure(world, f"{scheme}://127.0.0.1:{port}")

        put(world, "ada", "anywhere")
        put(world, "bob", "bob/key")

        with refused("AccessDenied"):
            put(world, "bob", "ada/key")
        with refused("AccessDenied"):
            put(world, "ada", "anywhere", policy=policy(allow("s3:GetObject")))
        assert error(world, "carol")[0] == "AccessDenied"


def test_wrong_credentials_are_indistinguishable_and_limited(world):
    with world.server.started():
        configure(world)

        wrong = error(world, "ada", "wrong")
        assert wrong[0] == "AccessDenied"
        for name in ("nobody", "twin", "ad*", "ada)(uid=*", "\\61da"):
            assert error(world, name) == wrong
        assert error(world, "ada", "")[0] == "ValidationError"

        for name in ("dave", "DAVE") * 5:
            assert error(world, name, "guess") == wrong
        assert error(world, "dave")[0] == "Throttling"
        put(world, "ada", "key")
        assert PASSWORD not in world.node.log_text()


def test_concurrent_guesses_get_no_more_answers_than_successive_ones(world):
    with world.server.started(), ThreadPoolExecutor(40) as pool:
        configure(world)

        codes = list(pool.map(lambda number: error(world, "nobody", f"guess {number}")[0], range(40)))

        assert 0 < codes.count("AccessDenied") <= 11


def test_an_unusable_server_is_a_health_finding(world, tmp_path_factory):
    def wait_for(words):
        node = world.node
        until(lambda: any(words in it for it in findings(node, "LDAP_UNREACHABLE")), PATIENCE_SECONDS, node.tail)
        assert error(world, "ada")[0] == "IDPCommunicationError"

    configure(world)
    wait_for("Connection refused")
    with world.server.started():
        until(lambda: not findings(world.node, "LDAP_UNREACHABLE"), PATIENCE_SECONDS, world.node.tail)
        assert world.node.metric("quorate_ldap_up") == 1

        configure(world, password="wrong")
        wait_for("ldap.bind_dn failed with LDAP result code 49")

        configure(world, ca=certificates(tmp_path_factory.mktemp("other-ca"))[0])
        wait_for("certificate")
