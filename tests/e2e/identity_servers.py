"""Real identity providers on loopback: Kubernetes' API server, Keycloak and OpenLDAP. run.sh installs them."""

import contextlib
import json
import os
import pathlib
import secrets
import shutil
import signal
import socket
import subprocess
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import urllib3

from cluster import clean_environment, free_port, until
from issuer import Certificates, certificates
from programs import run

INSTALLED = pathlib.Path(os.environ.get("E2E_SDKS", "/nonexistent"))
KUBERNETES = INSTALLED / "kubernetes" / "bin"
KEYCLOAK = INSTALLED / "keycloak"
OPENLDAP = INSTALLED / "openldap"
# Keycloak needs minutes to start on a busy machine.
START_SECONDS = 600


@contextlib.contextmanager
def running(
    command: Sequence[object], log: pathlib.Path, is_ready: Callable[[], object], **variables: str
) -> Iterator[None]:
    """Runs a server in a process group of its own, from when it is ready until the block ends."""
    with open(log, "ab") as output:
        process = subprocess.Popen(
            [str(argument) for argument in command],
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
            env=clean_environment(**variables),
            start_new_session=True,
        )

    def responds() -> bool:
        assert process.poll() is None, log.read_text()[-3000:]
        try:
            return bool(is_ready())
        except (OSError, urllib3.exceptions.HTTPError):
            return False

    try:
        until(responds, START_SECONDS, lambda: log.read_text()[-3000:])
        yield
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def is_listening(port: int) -> bool:
    """Returns whether a loopback port accepts connections."""
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


class Kubernetes:
    """An API server with its etcd. It issues service account tokens without any kubelet."""

    # The usual issuer inside a cluster. The tests never resolve this name.
    ISSUER = "https://kubernetes.default.svc.cluster.local"

    def __init__(self, folder: pathlib.Path) -> None:
        self.folder, self.port = folder, free_port()
        self.url = f"https://127.0.0.1:{self.port}"
        self.ca, self._certificate, self._key = certificates(folder)
        self._admin = secrets.token_hex(16)
        headers = {"authorization": f"Bearer {self._admin}", "content-type": "application/json"}
        self._pool = urllib3.PoolManager(ca_certs=str(self.ca), headers=headers, retries=False, timeout=30)

    @contextlib.contextmanager
    def started(self) -> Iterator[None]:
        """Runs both servers."""
        etcd_port, peers = free_port(), f"http://127.0.0.1:{free_port()}"
        clients, signing_key = f"http://127.0.0.1:{etcd_port}", self.folder / "service-accounts.key"
        run(["openssl", "genrsa", "-out", signing_key, "2048"])
        (self.folder / "tokens.csv").write_text(f"{self._admin},admin,1,system:masters\n")
        etcd = {
            "data-dir": self.folder / "etcd",
            "listen-client-urls": clients,
            "advertise-client-urls": clients,
            "listen-peer-urls": peers,
            "initial-advertise-peer-urls": peers,
            "initial-cluster": f"default={peers}",
        }
        server = {
            "etcd-servers": clients,
            "bind-address": "127.0.0.1",
            "advertise-address": "127.0.0.1",
            "endpoint-reconciler-type": "none",
            "secure-port": self.port,
            "tls-cert-file": self._certificate,
            "tls-private-key-file": self._key,
            "token-auth-file": self.folder / "tokens.csv",
            "authorization-mode": "RBAC",
            "service-cluster-ip-range": "10.0.0.0/24",
            "service-account-issuer": self.ISSUER,
            "service-account-key-file": signing_key,
            "service-account-signing-key-file": signing_key,
        }
        with (
            running(self._command("etcd", etcd), self.folder / "etcd.log", lambda: is_listening(etcd_port)),
            running(self._command("kube-apiserver", server), self.folder / "log", self._is_ready),
        ):
            yield

    @staticmethod
    def _command(program: str, flags: dict[str, Any]) -> list[object]:
        return [KUBERNETES / program, *(f"--{name}={value}" for name, value in flags.items())]

    def _is_ready(self) -> bool:
        return bool(self._pool.request("GET", f"{self.url}/readyz").status == 200)

    def call(self, path: str, body: dict[str, Any] | None = None) -> Any:
        """Sends a request as the administrator: a POST if there is a body, otherwise a GET."""
        response = self._pool.request("POST" if body else "GET", self.url + path, body=body and json.dumps(body))
        assert response.status < 300, response.data
        return response.json()

    def token(self, namespace: str, name: str, *audiences: str) -> str:
        """Returns a token of a service account, as the kubelet requests it for a projected volume."""
        path = f"/api/v1/namespaces/{namespace}/serviceaccounts/{name}/token"
        return str(self.call(path, {"spec": {"audiences": audiences}})["status"]["token"])


@contextlib.contextmanager
def keycloak(folder: pathlib.Path, realm: dict[str, Any]) -> Iterator[str]:
    """Runs Keycloak with one realm in memory, and yields the realm's issuer URL."""
    port, home = free_port(), folder / "keycloak"
    shutil.copytree(KEYCLOAK, home)
    (home / "data" / "import").mkdir(parents=True, exist_ok=True)
    (home / "data" / "import" / f"{realm['realm']}-realm.json").write_text(json.dumps(realm))
    url = f"http://127.0.0.1:{port}/realms/{realm['realm']}"
    command = [home / "bin" / "kc.sh", "start-dev", "--db=dev-mem", "--import-realm", "--http-host=127.0.0.1"]

    def is_ready() -> bool:
        return bool(urllib3.request("GET", url, retries=False, timeout=30).status == 200)

    # The server is short-lived, so the optimizing compiler would only take CPU time from its start.
    options = "-XX:TieredStopAtLevel=1"
    with running([*command, f"--http-port={port}"], folder / "log", is_ready, JAVA_OPTS_APPEND=options):
        yield url


class OpenLdap:
    """A slapd for dc=example,dc=org that requires TLS, and shows its entries only to cn=reader."""

    def __init__(self, folder: pathlib.Path, entries: str, tls: Certificates | None = None) -> None:
        self.folder, self.plain_port, self.tls_port = folder, free_port(), free_port()
        self.ca, certificate, key = tls or certificates(folder)
        (folder / "data").mkdir()
        (folder / "entries.ldif").write_text(entries, encoding="utf-8")
        names = ("core", "cosine", "inetorgperson", "nis")
        schemas = (f"include {OPENLDAP}/etc/ldap/schema/{name}.schema" for name in names)
        settings = f"""
modulepath {OPENLDAP}/usr/lib/ldap
moduleload back_mdb
TLSCertificateFile {certificate}
TLSCertificateKeyFile {key}
security tls=1
allow bind_anon_dn
database mdb
suffix "dc=example,dc=org"
directory {folder}/data
access to * by dn.exact="cn=reader,dc=example,dc=org" read by anonymous auth
"""
        (folder / "slapd.conf").write_text("\n".join(schemas) + settings)
        self._command = [OPENLDAP / "usr" / "sbin" / "slapd", "-f", folder / "slapd.conf"]
        self._libraries = ":".join(str(path) for path in OPENLDAP.glob("usr/lib/*-linux-gnu"))
        program, *configuration = self._command
        run([program, "-T", "add", *configuration, "-l", folder / "entries.ldif"], LD_LIBRARY_PATH=self._libraries)

    def started(self) -> contextlib.AbstractContextManager[None]:
        """Runs the server."""
        urls = f"ldap://127.0.0.1:{self.plain_port} ldaps://127.0.0.1:{self.tls_port}"
        command, log = [*self._command, "-d", "stats", "-h", urls], self.folder / "log"
        return running(command, log, lambda: is_listening(self.tls_port), LD_LIBRARY_PATH=self._libraries)
