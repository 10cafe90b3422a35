"""Several base DNs, groups that a search misses, and searches that fail, with a real OpenLDAP."""

from collections.abc import Callable, Iterator

import pytest

from cluster import PATIENCE_SECONDS, Cluster, until
from identity_servers import OpenLdap
from issuer import findings
from session_probe import Probe
from test_ldap import BASE, ENTRIES, person
from test_ldap_names import GROUPS, PEOPLE, connect, group, sign_in

pytestmark = [pytest.mark.lengthy, pytest.mark.needs("openldap")]
NewCluster = Callable[..., Cluster]
BRANCH = f"ou=branch,{BASE}"
POSIX = "\nobjectClass: posixAccount\nuidNumber: 1\ngidNumber: 7\nhomeDirectory: /"
DIRECTORY = [
    *ENTRIES[:4],
    f"dn: {BRANCH}\nobjectClass: organizationalUnit\nou: branch",
    *(person(uid) for uid in ("ada", "twin", "busy")),
    *(person(uid).replace(PEOPLE, BRANCH) + POSIX for uid in ("bob", "twin", "unlisted")),
    group("staff", "ada", "bob", "twin", "unlisted"),
    group("guests", "bob").replace(GROUPS, BRANCH).replace("gidNumber: 1", "gidNumber: 7"),
    # OpenLDAP returns at most 500 entries by default.
    *(group(f"team-{number}", "busy") for number in range(501)),
]
STAFF = {f"cn=staff,{GROUPS}": "readwrite"}
MAPPINGS = {**STAFF, f"cn=guests,{BRANCH}": "no-secret"}


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[OpenLdap]:
    server = OpenLdap(tmp_path_factory.mktemp("ldap"), "\n\n".join(DIRECTORY))
    with server.started():
        yield server


def wait_for_finding(probe: Probe, words: str) -> None:
    node = probe.node
    until(lambda: any(words in it for it in findings(node, "LDAP_UNREACHABLE")), PATIENCE_SECONDS, node.tail)


def test_every_base_is_searched(new_cluster: NewCluster, server: OpenLdap) -> None:
    bases = {"user_base_dn": f"{PEOPLE}; {BRANCH};cn=ada,{PEOPLE}", "group_base_dn": f"{GROUPS};{BRANCH}"}
    probe = connect(new_cluster(1), server, MAPPINGS, **bases)

    ada, bob = (sign_in(probe.node.endpoint, name) for name in ("ada", "bob"))

    assert (probe.write(ada, "secret"), probe.write(bob), probe.write(bob, "secret")) == ("ok", "ok", "AccessDenied")
    # The first name is ambiguous, and the second user is a guest only by gidNumber.
    for name in ("twin", "unlisted"):
        with pytest.raises(ValueError, match="403"):
            sign_in(probe.node.endpoint, name)
    assert findings(probe.node, "LDAP_UNREACHABLE") == []


def test_semicolons_can_separate_the_components_of_one_base(new_cluster: NewCluster, server: OpenLdap) -> None:
    bases = {"user_base_dn": f"ou=people;{BASE}", "group_base_dn": GROUPS.replace(",", ";")}
    probe = connect(new_cluster(1), server, STAFF, **bases)

    assert probe.write(sign_in(probe.node.endpoint, "ada")) == "ok"
    with pytest.raises(ValueError, match="403"):
        sign_in(probe.node.endpoint, "bob")
    until(lambda: probe.node.metric("quorate_ldap_up") == 1, PATIENCE_SECONDS, probe.node.tail)


def test_a_restriction_outside_the_bases_refuses_only_its_members(new_cluster: NewCluster, server: OpenLdap) -> None:
    users = f"{PEOPLE};{BRANCH}"
    probe = connect(new_cluster(1), server, {**MAPPINGS, f"cn=deleted,{BASE}": "no-secret"}, user_base_dn=users)

    assert probe.write(sign_in(probe.node.endpoint, "ada"), "secret") == "ok"
    for name in ("bob", "unlisted"):
        with pytest.raises(ValueError, match="403"):
            sign_in(probe.node.endpoint, name)
    until(lambda: probe.node.metric("quorate_ldap_up") == 1, PATIENCE_SECONDS, probe.node.tail)


def test_a_failing_group_search_is_a_health_finding(new_cluster: NewCluster, server: OpenLdap) -> None:
    cluster = new_cluster(1)
    probe = connect(cluster, server, STAFF, group_base_dn=f"ou=missing,{BASE}")
    wait_for_finding(probe, "the group search failed with LDAP result code 32")

    probe = connect(cluster, server, STAFF)
    with pytest.raises(ValueError, match="400"):
        sign_in(probe.node.endpoint, "busy")
    sign_in(probe.node.endpoint, "ada")
    wait_for_finding(probe, "too many entries")
