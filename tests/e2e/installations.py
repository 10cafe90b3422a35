"""A MinIO installation that is built from independent cases, and the answers that its callers get."""

import contextlib
import dataclasses
import http.client
import http.server
import json
import pathlib
import socket
import threading
from collections.abc import Callable, Iterable
from typing import Any

from answers import Answers, attempt, contents, read
from cluster import free_port, until
from issuer import Issuer
from minio_server import ROOT, UNVERIFIED, Minio, s3_client, statement
from servers import Server

# This user can do everything, even if a case disables the root credential.
AUDITOR = ("auditor", "auditor-secret-key")
ORIGINS = ("https://app.example.org", "https://other.example.org")
Step = Callable[["Installation", str], object]


@dataclasses.dataclass(frozen=True)
class Case:
    """One property of an installation. Its steps receive the name of its own bucket.

    In settings, `{mock}` is the URL of `Services`, `{issuer}` that of an OpenID provider, `{port}` an unused port on
    loopback, and `{home}` MinIO's home directory."""

    name: str
    # The pattern by which the check may name a difference. Without one, the case must be kept.
    word: str = ""
    # The kind of loss that the operator must then accept.
    kind: str = ""
    # The pattern of the answers that may then differ. The default is the case's bucket and probe.
    affects: str = ""
    # The pattern of the answers that differ by design.
    harmless: str = ""
    # Whether the check must name the case although no answer shows a difference.
    is_loss: bool = False
    # Resources, as `NAME` or `NAME=GROUP`. Only cases of one group can share a resource.
    claims: tuple[str, ...] = ()
    # The arguments of `mc admin config set`.
    config: str = ""
    variables: dict[str, str] = dataclasses.field(default_factory=dict)
    flags: tuple[str, ...] = ()
    # Whether the settings would hinder the other cases, and therefore apply last.
    is_late: bool = False
    # The steps, in their order: before MinIO's first start, three while it runs, and one after its last stop.
    prepare: Step | None = None
    fill: Step | None = None
    reshape: Step | None = None
    adjust: Step | None = None
    damage: Step | None = None
    # A further question to both servers.
    probe: Step | None = None
    # The step during a return to MinIO, and the field of the status that must then contain `blocks`.
    change: Step | None = None
    blocks: tuple[str, str] | None = None

    @property
    def bucket(self) -> str:
        return "b-" + self.name.replace("_", "-")

    def fits(self, other: "Case") -> bool:
        """Returns whether one installation can have both cases."""
        own, others = (dict(f"{claim}={it.name}".split("=")[:2] for claim in it.claims) for it in (self, other))
        return all(others.get(resource, group) == group for resource, group in own.items())


class Services(http.server.ThreadingHTTPServer):
    """A receiver of webhooks, and an authorizer that denies everything to the user `guest`."""

    def __init__(self) -> None:
        self.received: list[tuple[str, bytes]] = []
        received = self.received

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers.get("content-length", 0)))
                received.append((self.path, body))
                reply = json.dumps({"result": b'"account":"guest"' not in body}).encode()
                self.send_response(200)
                self.send_header("content-length", str(len(reply)))
                self.end_headers()
                self.wfile.write(reply)

            def do_HEAD(self) -> None:
                self.send_response(200)
                self.end_headers()

            def log_message(self, *_: object) -> None:
                pass

        super().__init__(("127.0.0.1", 0), Handler)
        threading.Thread(target=self.serve_forever, args=(0.1,), daemon=True).start()

    def server_close(self) -> None:
        """Ends the thread first, which would otherwise poll whichever socket gets this descriptor next."""
        self.shutdown()
        super().server_close()

    def handle_error(self, *_: object) -> None:
        """Ignores the connections that a stopped server leaves behind."""


class Installation:
    """MinIO and Quorate on the same drives. `stack` ends everything that it starts."""

    def __init__(self, directory: pathlib.Path, cases: list[Case], stack: contextlib.ExitStack) -> None:
        self.cases, self.home, self.stack = cases, directory / "home", stack
        self.home.mkdir()
        self.server = Server(directory, disks=8, env={"HOME": str(self.home)})
        stack.callback(self.server.kill)
        self.services = stack.enter_context(Services())
        self.root, self.region, self.scheme = ROOT, "us-east-1", "http"
        self.variables = {"MINIO_ROOT_USER": ROOT[0], "MINIO_ROOT_PASSWORD": ROOT[1]}
        self.flags: list[str] = []
        self.users = {"guest": ("guest", "guest-secret-key"), "auditor": AUDITOR}
        # The files that no version accounts for.
        self.unaccounted: dict[pathlib.Path, bytes] = {}
        self.use_pools((1, 4))

    def use_pools(self, *pools: tuple[int, int]) -> None:
        """Sets the drives of both servers to these ranges."""
        self.drives = [it for first, last in pools for it in self.server.disks[first - 1 : last]]
        ranges = [f"{{{first}...{last}}}" if first < last else first for first, last in pools]
        self.server.arguments = [f"{self.server.directory}/d{it}" for it in ranges]

    def expand(self, text: str) -> str:
        if "{issuer}" in text:
            text = text.replace("{issuer}", self.stack.enter_context(contextlib.closing(Issuer())).url)
        return text.format(mock=f"http://127.0.0.1:{self.services.server_port}", port=free_port(), home=self.home)

    def run(self, step: str) -> None:
        for case in self.cases:
            if action := getattr(case, step):
                action(self, case.bucket)

    def apply_environment(self, is_late: bool) -> None:
        for case in (it for it in self.cases if it.is_late == is_late):
            self.variables |= {f"MINIO_{name}": self.expand(value) for name, value in case.variables.items()}
            self.flags += map(self.expand, case.flags)

    def start_minio(self) -> None:
        self.minio = Minio("2025", [*self.flags, *self.server.arguments], self.home, self.root)
        self.minio.variables = dict(self.variables)
        self.minio.endpoint = f"{self.scheme}://127.0.0.1:{self.minio.port}"
        self.stack.enter_context(self.minio)
        self.mc = self.minio.mc
        self.address(f"127.0.0.1:{self.minio.port}", self.root)

    def stop_minio(self) -> None:
        self.minio.__exit__()

    def restart_minio(self) -> None:
        self.stop_minio()
        self.start_minio()

    def address(self, authority: str, key: tuple[str, str]) -> None:
        """Directs `s3`, `client` and `send` to a server, with TLS if it accepts that."""
        host, port = authority.split(":")
        self.authority, self.has_tls = authority, False
        with contextlib.suppress(OSError), socket.create_connection((host, int(port)), 5) as plain:
            UNVERIFIED.wrap_socket(plain).close()
            self.has_tls = True
        self.s3 = self.client(key)

    def client(self, key: tuple[str, str] | None) -> Any:
        s3 = s3_client(f"{'https' if self.has_tls else 'http'}://{self.authority}", key, self.region)
        # MinIO closes the connection of some refused requests without saying so.
        s3.meta.events.register(
            "after-call.s3", lambda http_response, **_: http_response.status_code < 300 or s3.close()
        )
        return s3

    def send(self, method: str, path: str, headers: dict[str, str]) -> http.client.HTTPResponse:
        """Sends an anonymous request."""
        secure = http.client.HTTPSConnection(self.authority, timeout=10, context=UNVERIFIED)
        with contextlib.closing(
            secure if self.has_tls else http.client.HTTPConnection(self.authority, timeout=10)
        ) as it:
            it.request(method, path, headers=headers)
            return it.getresponse()

    def publish(self, bucket: str) -> None:
        """Lets everybody read the key `open`."""
        public = {**statement("Allow", ["s3:GetObject"], f"{bucket}/open"), "Principal": {"AWS": ["*"]}}
        self.s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [public]}))

    def add_user(self, name: str, policy: str) -> None:
        self.users[name] = (name, f"{name}-secret-key")
        self.mc(
            f"mc admin user add store {name} {name}-secret-key; mc admin policy attach store {policy} --user {name}"
        )

    def spare(self, paths: Iterable[pathlib.Path]) -> None:
        """Records files that the finish must not remove."""
        found = {it: it.read_bytes() for it in paths}
        assert found
        self.unaccounted |= found

    def build(self) -> Answers:
        """Creates the installation, and returns MinIO's answers."""
        self.run("prepare")
        self.apply_environment(is_late=False)
        self.start_minio()
        self.s3.create_bucket(Bucket="base")
        for key in ("open", "secret"):
            self.s3.put_object(Bucket="base", Key=key, Body=key.encode())
        self.publish("base")
        self.add_user("auditor", "consoleAdmin")
        self.add_user("guest", "readonly")
        for step in ("fill", "reshape", "adjust"):
            self.run(step)
        for case in sorted((it for it in self.cases if it.config), key=lambda it: it.is_late):
            self.mc(f"mc admin config set store {self.expand(case.config)}")
        self.stop_minio()
        self.apply_environment(is_late=True)
        for case in self.cases:
            self.region = "eu-west-1" if "eu-west-1" in f"{case.config}{case.variables}" else self.region
        if any(self.home.glob("**/certs/public.crt")):
            self.scheme = "https"
        self.start_minio()
        self.s3 = self.client(AUDITOR)
        until(lambda: "Error" not in attempt(self.s3.list_buckets), 30, (self.home / "log").read_text)
        found = self.answers(self.authority)
        self.stop_minio()
        self.run("damage")
        return found

    def answers(self, authority: str) -> Answers:
        """Returns a server's answers to all callers. It leaves no object behind."""
        self.address(authority, AUDITOR)
        found = {**contents(self.s3), "tls": self.has_tls}
        found["location"] = self.s3.get_bucket_location(Bucket="base")["LocationConstraint"]
        buckets = [name.split()[0] for name in found if name.endswith(" open current")]
        for name, key in {**self.users, "root": self.root, "anonymous": None}.items():
            s3 = self.client(key)
            found[f"{name} lists"] = attempt(s3.list_objects_v2, Bucket="base").get("Error")
            for bucket, it in [("base", "secret"), *((bucket, "open") for bucket in buckets)]:
                found[f"{name} reads {bucket}/{it}"] = read(s3.get_object, Bucket=bucket, Key=it).get("Error")
            written = attempt(s3.put_object, Bucket="base", Key="probe")
            found[f"{name} writes"] = {"Error": written.get("Error"), "is_encrypted": "ServerSideEncryption" in written}
            self.s3.delete_object(Bucket="base", Key="probe")
        for origin in ORIGINS:
            asked = {"Access-Control-Request-Method": "PUT", "Access-Control-Request-Headers": "content-type"}
            for method, headers in (("OPTIONS", asked), ("GET", {})):
                reply = self.send(method, "/base/open", {"Origin": origin, **headers})
                allowed = [reply.getheader(f"Access-Control-Allow-{it}") for it in ("Origin", "Credentials")]
                found[f"browser {method} {origin}"] = reply.status < 300 and allowed[0] is not None and allowed
        return found | {f"{it.bucket} probe": it.probe(self, it.bucket) for it in self.cases if it.probe}
