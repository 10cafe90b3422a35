"""Sign-in through a real Samba domain controller, whose groups do not list the users whose primary group they are."""

import base64
import os
import pathlib
import secrets
import socket
from collections.abc import Callable, Iterator
from types import SimpleNamespace
from typing import Any

import pytest

from cluster import PATIENCE_SECONDS, Cluster, until
from identity_servers import INSTALLED, running
from issuer import certificates
from programs import run
from session_probe import Condition
from test_ldap import BASE, PASSWORD
from test_ldap_names import connect, sign_in

NEEDS_ROOT = "Samba listens on fixed, privileged ports"
pytestmark = [
    pytest.mark.alone,
    pytest.mark.needs("samba"),
    pytest.mark.may_skip(NEEDS_ROOT),
    pytest.mark.skipif(os.geteuid() != 0, reason=NEEDS_ROOT),
]
USERS = f"cn=Users,{BASE}"
# Samba loads its modules from fixed paths, so a private mount namespace shows the unpacked files there.
OVERLAY = f'mount -t overlay overlay -o "lowerdir={INSTALLED}/samba/usr:/usr" /usr && exec "$@"'
UNPACKED = ["unshare", "--mount", "sh", "-c", OVERLAY, "sh"]
POPULATE = """
import sys
from samba.auth import system_session
from samba.param import LoadParm
from samba.samdb import SamDB
settings = LoadParm()
settings.load(sys.argv[1])
domain = SamDB(settings.samdb_url(), session_info=system_session(), lp=settings)
domain.set_pwdProperties(0)
domain.add_ldif(sys.argv[2])
[group] = domain.search(expression="(cn=contractors)", attrs=["primaryGroupToken"])
domain.modify_ldif(sys.argv[3] % group["primaryGroupToken"])
"""


def entries() -> str:
    password = base64.b64encode(f'"{PASSWORD}"'.encode("utf-16-le")).decode()
    account = f"objectClass: user\nuserAccountControl: 512\nunicodePwd:: {password}"
    users = [f"dn: cn={name},{USERS}\nsAMAccountName: {name}\n{account}" for name in ("ada", "bob")]
    groups = [
        f"dn: cn={name},{USERS}\nobjectClass: group" + "".join(f"\nmember: cn={it},{USERS}" for it in members)
        for name, members in {"staff": ["ada", "bob"], "contractors": ["bob"], "external": ["contractors"]}.items()
    ]
    return "\n\n".join(users + groups) + "\n"


@pytest.fixture(scope="module")
def domain(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Any]:
    folder: pathlib.Path = tmp_path_factory.mktemp("ad")
    host = f"127.89.{secrets.randbelow(256)}.{1 + secrets.randbelow(254)}"
    ca, certificate, key = certificates(folder, f"IP:{host}")
    settings = {
        "server services": "ldap",
        "interfaces": f"{host}/8",
        "bind interfaces only": "yes",
        "vfs objects": "acl_xattr xattr_tdb",
        "tls cafile": ca,
        "tls certfile": certificate,
        "tls keyfile": key,
        "log file": folder / "log",
        "pid directory": folder,
        "ncalrpc dir": folder / "rpc",
    }
    flags = ["--realm=EXAMPLE.ORG", "--domain=EXAMPLE", "--host-name=dc", f"--host-ip={host}", "--dns-backend=NONE"]
    flags += [f"--targetdir={folder}", *(f"--option={name}={value}" for name, value in settings.items())]
    run([*UNPACKED, "samba-tool", "domain", "provision", "--configfile=/dev/null", *flags])
    configuration = folder / "etc" / "smb.conf"
    change = f"dn: cn=bob,{USERS}\nchangetype: modify\nreplace: primaryGroupID\nprimaryGroupID: %s\n"
    run([*UNPACKED, "/usr/bin/python3", "-c", POPULATE, configuration, entries(), change])

    def is_ready() -> bool:
        with socket.create_connection((host, 636), timeout=5):
            return True

    command = [*UNPACKED, "samba", "--foreground", "--no-process-group", "--debug-stdout", "--model=single"]
    with running([*command, "-s", configuration, "--option=server services=ldap"], folder / "log", is_ready):
        yield SimpleNamespace(url=f"ldaps://{host}", tls_port=636, ca=ca)


@pytest.mark.parametrize(("rule", "group"), [("", "contractors"), (":1.2.840.113556.1.4.1941:", "external")])
def test_the_primary_group_restricts_its_users(
    new_cluster: Callable[..., Cluster], domain: Any, rule: str, group: str
) -> None:
    probe = connect(
        new_cluster(1),
        domain,
        {f"cn=staff,{USERS}": "readwrite", f"cn={group},{USERS}": "no-secret"},
        url=domain.url,
        bind_dn=f"cn=ada,{USERS}",
        bind_password=PASSWORD,
        user_base_dn=BASE,
        user_filter="(sAMAccountName=%s)",
        group_base_dn=BASE,
        group_filter=f"(&(objectClass=group)(member{rule}=%d))",
    )
    ada, bob = (sign_in(probe.node.endpoint, name) for name in ("ada", "bob"))
    member: list[Condition] = [{"ForAnyValue:StringEquals": {"ldap:groups": f"cn={group},{USERS}"}}]

    assert (probe.write(ada, "secret"), probe.write(bob, "secret")) == ("ok", "AccessDenied")
    assert (probe.denying(ada, member), probe.denying(bob, member)) == ([], member)
    until(lambda: probe.node.metric("quorate_ldap_up") == 1, PATIENCE_SECONDS, probe.node.tail)
