"""Real nodes on loopback: started from a configuration file, ended by their recorded pids."""

import collections
import fcntl
import json
import os
import pathlib
import secrets
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
import time
import urllib.request

import boto3
from botocore.config import Config

BINARY = os.environ.get("QUORATE_BIN", "target/release/quorate")
REGION = "us-east-1"
# Cores are often shared with builds; what must be quick is measured where it matters.
PATIENCE_SECONDS = 30
# A ring size for tests that repair often. Verifying the default ring every five seconds takes half a core.
FEW_PARTITIONS = 32
# The format of a data directory that only this release can open, which is its feature revision.
DIRECTORY_FORMAT = 16
# Only recent ports are remembered, because a long run needs more ports than its range has.
GIVEN_PORTS = collections.deque(maxlen=2000)
# Each process of a run that is spread over several draws its ports from a range of its own.
WORKER = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw")) % 4
# Nodes that start from a data fixture contact its former addresses, from port 20000 up, and would disturb other tests
# there. Chromium blocks port 10080.
PORTS = range(10200 + 2450 * WORKER, 12650 + 2450 * WORKER)
# Concurrent runs share these ranges, and a port is unbound until its node starts. Each process therefore locks one byte
# of this file for each of its latest ports.
PORT_LOCKS = os.open(f"{tempfile.gettempdir()}/quorate-ports-{os.getuid()}.lock", os.O_CREAT | os.O_WRONLY, 0o600)
LOCKED_PORTS = 120
# A new session parses the service models again, which takes 30 times as long as creating a client.
# Sessions are not thread-safe, but their clients are.
_SESSION, _SESSION_LOCK = boto3.session.Session(), threading.Lock()


class NodeEnded(Exception):
    """A node's process ended on its own."""


def free_port(kind=socket.SOCK_STREAM):
    """A port that nobody listens on now, and that was not given recently; outside the range from which the
    kernel draws others'."""
    while True:
        port = secrets.choice(PORTS)
        if port in GIVEN_PORTS:
            continue
        # A port for peers takes its number for TCP, too.
        with socket.socket(socket.AF_INET, kind) as probe, socket.socket() as stream:
            try:
                probe.bind(("127.0.0.1", port))
                if kind == socket.SOCK_DGRAM:
                    stream.bind(("127.0.0.1", port))
                fcntl.lockf(PORT_LOCKS, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, port)
            except OSError:
                continue
            if len(GIVEN_PORTS) >= LOCKED_PORTS:
                fcntl.lockf(PORT_LOCKS, fcntl.LOCK_UN, 1, GIVEN_PORTS[-LOCKED_PORTS])
            GIVEN_PORTS.append(port)
            return port


def clean_environment(**more):
    """This process's environment without what would configure nodes or clients."""
    kept = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith(("QUORATE_", "AWS_", "RCLONE_"))
        and name.lower() not in ("http_proxy", "https_proxy", "all_proxy")
    }
    return {**kept, "NO_PROXY": "*", **more}


class Node:
    """One process, its ports and its folder."""

    def __init__(self, cluster, number, data_dir=None):
        self.cluster = cluster
        self.number = number
        self.folder = cluster.folder / f"node-{number}"
        self.data_dir = pathlib.Path(data_dir) if data_dir else self.folder / "data"
        self.s3_port, self.tls_port, self.admin_port = free_port(), free_port(), free_port()
        self.kv_port, self.kv_tls_port = free_port(), free_port()
        self.peer_port = free_port(socket.SOCK_DGRAM)
        self.config = self.folder / "quorate.toml"
        self.log = self.folder / "log"
        self.binary = cluster.binary
        self.variables = {}
        self.process = None

    @property
    def endpoint(self):
        return f"http://127.0.0.1:{self.s3_port}"

    @property
    def tls_endpoint(self):
        return f"https://localhost:{self.tls_port}"

    @property
    def kv_url(self):
        return f"http://127.0.0.1:{self.kv_port}"

    @property
    def admin_url(self):
        return f"http://127.0.0.1:{self.admin_port}"

    @property
    def certificate(self):
        return self.data_dir / "tls" / "cert.pem"

    def write_config(self, secret=None, peers=None):
        self.data_dir.mkdir(parents=True, exist_ok=True)
        others = [n.peer_port for n in self.cluster.nodes if n is not self]
        peers = peers if peers is not None else [f"127.0.0.1:{port}" for port in others]
        partitions = f"partitions = {self.cluster.partitions}\n" if self.cluster.partitions else ""
        self.config.write_text(
            f"""[node]
name = "n{self.number}"
zone = "zone-{self.number}"
capacity = "10GiB"
data_dir = "{self.data_dir}"

[cluster]
secret = "{secret or self.cluster.secret}"
peers = {json.dumps(peers)}
{partitions}
[peer]
listen = "127.0.0.1:{self.peer_port}"
advertise = "127.0.0.1:{self.peer_port}"

[s3]
listen = "127.0.0.1:{self.s3_port}"
tls_listen = "127.0.0.1:{self.tls_port}"
root_domains = ["localhost", "s3.localhost"]
{self.cluster.s3_config}

[kv]
listen = "127.0.0.1:{self.kv_port}"
tls_listen = "127.0.0.1:{self.kv_tls_port}"

[admin]
listen = "127.0.0.1:{self.admin_port}"
token = "{self.cluster.token}"

{self.cluster.more_config}
"""
        )

    def start(self, wait="live", rebuild=False, files=None):
        """With `files` it may have so many files and connections open."""
        assert not self.alive(), f"node {self.number} runs already"
        limited = ["prlimit", f"--nofile={files}:{files}"] if files else []
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(
                [*limited, self.binary, "server", "--config", str(self.config), *["--rebuild"] * rebuild],
                stdout=log,
                stderr=subprocess.STDOUT,
                stdin=subprocess.DEVNULL,
                env=clean_environment(**self.variables),
                start_new_session=True,
            )
        if wait:
            self.wait(wait)

    def assert_refuses_its_data(self) -> None:
        """Starts the node, which must exit because a newer release has written its data directory."""
        self.start(wait=None)
        until(lambda: not self.alive(), 10, self.tail)
        assert "unsupported format version" in self.tail(), self.tail()

    def switch_to(self, binary: str) -> None:
        """Restarts the node with another release, and waits until its peers use it again."""
        self.stop()
        self.binary = binary
        self.start(wait="ready")
        self.cluster.wait_until_connected()

    def await_new_formats(self) -> None:
        identity = self.data_dir / "identity.json"
        until(lambda: json.loads(identity.read_text())["format"] == DIRECTORY_FORMAT, 10, identity.read_text)

    def alive(self):
        return self.process is not None and self.process.poll() is None

    def healthy(self, what):
        return self.responds(f"/health/{what}")

    def responds(self, path: str) -> bool:
        try:
            with urllib.request.urlopen(f"{self.admin_url}{path}", timeout=2) as answer:
                return answer.status == 200
        except OSError:
            return False

    def wait(self, what, patience=PATIENCE_SECONDS):
        until(
            # A starting node is already live, but serves its metrics only once all its ports are open.
            lambda: self.healthy(what) and (what != "live" or self.responds("/metrics")),
            patience,
            lambda: f"node {self.number} is not {what}; {self.findings()}{self.tail()}",
            lambda: self.must_be_alive(),
        )

    def findings(self) -> str:
        """Returns the output of `quorate status`, which explains a failing health check."""
        return self.cli("status", check=False).stdout if self.responds("/metrics") else ""

    def voting_members(self) -> set[str]:
        headers = {"Authorization": f"Bearer {self.cluster.token}"}
        request = urllib.request.Request(f"{self.admin_url}/v1/status", headers=headers)
        with urllib.request.urlopen(request, timeout=60) as response:
            return {it["name"] for it in json.load(response)["nodes"] if it["liveness"] == "up" and it["votes"]}

    def must_be_alive(self):
        if not self.alive():
            raise NodeEnded(f"node {self.number} ended; {self.tail()}")

    def kill(self):
        """As a crash would: no warning."""
        self._end(signal.SIGKILL)

    def stop(self):
        """Shuts the node down in order. The second signal skips the drain."""
        if self.alive():
            self.process.send_signal(signal.SIGINT)
        return self.drain()

    def drain(self) -> int | None:
        """Stops the node as a service manager does."""
        self._end(signal.SIGTERM)
        return self.process.returncode if self.process else None

    def _end(self, how):
        if self.process is None:
            return
        if self.process.poll() is None:
            self.process.send_signal(how)
        self.process.wait(timeout=40)

    def rss_bytes(self):
        with open(f"/proc/{self.process.pid}/status", encoding="ascii") as status:
            for line in status:
                if line.startswith("VmRSS:"):
                    return int(line.split()[1]) * 1024
        raise NodeEnded(f"node {self.number} has no resident memory; {self.tail()}")

    def log_text(self):
        return self.log.read_text(errors="replace") if self.log.exists() else ""

    def await_log(self, text, count=1):
        """A separate thread writes the log, so a line can follow the response to the request that caused it."""
        until(lambda: self.log_text().count(text) >= count, PATIENCE_SECONDS, lambda: f"no {text!r}; {self.tail()}")

    def tail(self, lines=25):
        kept = self.log_text().splitlines()[-lines:]
        return f"the end of {self.log}:\n" + "\n".join(kept)

    def metric(self, name):
        """The sum over all labels of that counter; 0 if it has not been counted yet."""
        with urllib.request.urlopen(f"{self.admin_url}/metrics", timeout=5) as answer:
            text = answer.read().decode()
        lines = (line for line in text.splitlines() if line.split("{")[0].split(" ")[0] == name)
        return sum(float(line.rsplit(" ", 1)[1]) for line in lines)

    def cli(self, *arguments, check=True):
        run = subprocess.run(
            [self.binary, *arguments],
            env=clean_environment(
                QUORATE_ADMIN_URL=self.admin_url, QUORATE_ADMIN_TOKEN=self.cluster.token
            ),
            capture_output=True,
            text=True,
            timeout=90,
            check=False,
        )
        if check and run.returncode not in (0, 3):
            raise AssertionError(f"{arguments}: {run.returncode}: {run.stdout}{run.stderr}")
        return run

    def s3(self, key=None, tls=False, **options):
        """A boto3 client of this node that tries nothing twice."""
        return self.cluster.client(
            self.tls_endpoint if tls else self.endpoint,
            key,
            verify=str(self.certificate) if tls else None,
            **options,
        )


class Cluster:
    """Nodes that form one cluster, in a temporary folder."""

    def __init__(self, count, data_dirs=None, more_config="", s3_config="", binary=BINARY, partitions=None):
        self.partitions = partitions
        self.binary = binary
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix="quorate-e2e-"))
        self.secret = secrets.token_hex(32)
        self.token = secrets.token_hex(32)
        self.more_config = more_config
        self.s3_config = s3_config
        self.nodes = []
        self.key = None
        for number in range(1, count + 1):
            self.nodes.append(Node(self, number, (data_dirs or {}).get(number)))
            self.nodes[-1].folder.mkdir(parents=True)

    def start(self):
        for node in self.nodes:
            node.write_config()
            node.start(wait=None)
        for node in self.nodes:
            node.wait("live")
        self.nodes[0].cli("cluster", "init", "--expect", str(len(self.nodes)))
        for node in self.nodes:
            node.wait("ready")
        self.nodes[0].wait("cluster")
        self.wait_until_connected()
        self.key = self.create_key("e2e")
        return self

    def create_key(self, name):
        """A credential that every node knows of."""
        made = json.loads(self._key_create(name).stdout)
        key = (made["access_key_id"], made["secret_access_key"])
        for node in self.nodes:
            if node.alive():
                until(lambda n=node: self._knows(n, key), 10, lambda: f"{name} is not known")
        return key

    def _key_create(self, name):
        """Credentials need all members up, and gossip may still be on its way to one of them."""
        made = None

        def attempt():
            nonlocal made
            made = self.nodes[0].cli("key", "create", name, "-o", "json", check=False)
            return made.returncode == 0

        until(attempt, 10, lambda: f"key create: {made.stdout}{made.stderr}")
        return made

    def _knows(self, node, key):
        try:
            node.s3(key).list_buckets()
        except Exception:  # noqa: BLE001 - whatever it is, it is asked again
            return False
        return True

    def client(self, endpoint, key=None, verify=None, style="path", **options):
        key = key or self.key
        config = Config(
            retries={"mode": "standard", "total_max_attempts": 1},
            s3={"addressing_style": style},
            signature_version=options.pop("signature_version", "s3v4"),
            connect_timeout=5,
            read_timeout=options.pop("read_timeout", 60),
            max_pool_connections=options.pop("max_pool_connections", 32),
            proxies={},
            **options,
        )
        with _SESSION_LOCK:
            return _SESSION.client(
                "s3",
                endpoint_url=endpoint,
                region_name=REGION,
                aws_access_key_id=key[0],
                aws_secret_access_key=key[1],
                verify=verify,
                config=config,
            )

    def more(self, count=1):
        """So many nodes more, which run and wait to be added."""
        new = [Node(self, len(self.nodes) + n, None) for n in range(1, count + 1)]
        peers = [f"127.0.0.1:{node.peer_port}" for node in self.nodes if node.alive()]
        for node in new:
            node.folder.mkdir(parents=True)
            node.write_config(peers=peers)
            node.start()
        self.nodes += new
        return new

    def change(self, via, *arguments):
        """Has the members change so, and waits until they have."""
        return via.cli("node", *arguments, "--yes", "--wait").stdout

    def restart(self):
        for node in self.nodes:
            node.start(wait=None)
        for node in self.nodes:
            node.wait("ready")
        self.wait_until_connected()

    def wait_until_connected(self) -> None:
        """Waits until the running nodes see each other as up and voting.

        Readiness does not imply this, and a node sends registry changes only to the members that it sees as up.
        """
        running = [node for node in self.nodes if node.alive()]
        names = {f"n{node.number}" for node in running}
        for node in running:
            until(lambda n=node: names <= n.voting_members(), 2 * PATIENCE_SECONDS, self.tails, node.must_be_alive)

    def kill_all(self):
        for node in self.nodes:
            if node.alive():
                node.process.send_signal(signal.SIGKILL)
        for node in self.nodes:
            if node.process:
                node.process.wait(timeout=40)

    def tails(self):
        return "\n\n".join(node.tail() for node in self.nodes)

    def close(self, keep_logs_in=None):
        self.kill_all()
        try:
            if keep_logs_in:
                self._keep_logs(keep_logs_in)
        finally:
            shutil.rmtree(self.folder, ignore_errors=True)

    def _keep_logs(self, folder):
        folder.mkdir(parents=True, exist_ok=True)
        for node in self.nodes:
            if node.log.exists():
                shutil.copy(node.log, folder / f"{self.folder.name}-node-{node.number}.log")


def until(condition, patience, message, also=lambda: None):
    """Polls `condition`, and returns its first true result. Fails after `patience` seconds."""
    end = time.monotonic() + patience
    while True:
        if result := condition():
            return result
        also()
        if time.monotonic() > end:
            raise AssertionError(message())
        time.sleep(0.05)
