"""Servers with several disks. Each has its own loopback address, so all of them use the same ports."""

import contextlib
import json
import pathlib
import secrets
import shlex
import shutil
import signal
import subprocess
import urllib.request
from collections.abc import Iterator
from typing import Any, Self

import boto3
from botocore.config import Config

from cluster import BINARY, FEW_PARTITIONS, PATIENCE_SECONDS, REGION, NodeEnded, clean_environment, until

S3_PORT, ADMIN_PORT, PEER_PORT, KV_PORT = 9500, 9501, 9502, 9504


class Server:
    """A supervisor and its disks. As a context manager, it starts on entry and is killed on exit.

    With `join`, it has that running server's secret, and waits for `quorate node add`."""

    def __init__(
        self,
        directory: pathlib.Path,
        name: str = "s1",
        disks: int = 4,
        join: "Server | None" = None,
        env: dict[str, str] | None = None,
    ) -> None:
        self.name, self.directory, self.joins = name, directory / name, join is not None
        self.host = "127." + ".".join(str(1 + secrets.randbelow(250)) for _ in range(3))
        self.s3_url, self.admin_url = f"http://{self.host}:{S3_PORT}", f"http://{self.host}:{ADMIN_PORT}"
        self.disks = [self.directory / f"d{number}" for number in range(1, disks + 1)]
        for disk in self.disks:
            disk.mkdir(parents=True, exist_ok=True)
        self.arguments = [f"{self.directory}/d{{1...{disks}}}"]
        self.env = {
            "QUORATE_NODE__SERVER": name,
            "QUORATE_NODE__DATA_DIR": str(self.directory / "unused"),
            "QUORATE_S3__LISTEN": f"{self.host}:{S3_PORT}",
            "QUORATE_ADMIN__LISTEN": f"{self.host}:{ADMIN_PORT}",
            "QUORATE_PEER__LISTEN": f"{self.host}:{PEER_PORT}",
            "QUORATE_KV__LISTEN": f"{self.host}:{KV_PORT}",
            "QUORATE_CLUSTER__PARTITIONS": str(FEW_PARTITIONS),
        }
        if join:
            self.env["QUORATE_CLUSTER__PEERS"] = f"{join.host}:{PEER_PORT}"
            self.env["QUORATE_CLUSTER__SECRET"] = join.secret
        self.env.update(env or {})
        self.binary = BINARY
        self.process: subprocess.Popen[bytes] | None = None
        self.exports: dict[str, str] = {}

    def __enter__(self) -> Self:
        try:
            return self.start()
        except BaseException:
            self.kill()
            raise

    def __exit__(self, *_: object) -> None:
        self.kill()
        print(self.tail())

    def launch(self, *flags: str) -> None:
        """Starts the supervisor without waiting for anything."""
        with open(self.directory / "log", "ab") as log:
            self.process = subprocess.Popen(
                [self.binary, "server", *flags, *self.arguments],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=clean_environment(**self.env),
                start_new_session=True,
            )

    def start(self, *flags: str) -> Self:
        """Starts the server if necessary, and waits until it is ready or its disks wait to be added."""
        if not self.alive():
            self.launch(*flags)
        until(lambda: self.responds("/metrics"), PATIENCE_SECONDS, self.tail, self.must_be_alive)
        printed = self.local_cli("env", *(["--data", self.arguments[0]] if self.arguments else []))
        assert printed.returncode == 0, printed.stderr
        self.exports = dict(word.split("=", 1) for word in shlex.split(printed.stdout, comments=True) if "=" in word)
        if self.joins:
            until(lambda: "starting" not in self.states(), PATIENCE_SECONDS, self.tail)
        else:
            self.wait_ready()
        return self

    def wait_ready(self) -> None:
        until(lambda: self.responds("/health/ready"), PATIENCE_SECONDS, self.tail, self.must_be_alive)

    def alive(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def must_be_alive(self) -> None:
        if not self.alive():
            raise NodeEnded(self.tail())

    def signal(self, number: int) -> None:
        assert self.process
        self.process.send_signal(number)

    def stop(self) -> int:
        """Stops the server as a service manager does, and returns its exit code."""
        assert self.process
        self.signal(signal.SIGTERM)
        return self.process.wait(timeout=60)

    def kill(self) -> None:
        """Kills only the supervisor, and waits until its children have ended with it."""
        if self.process and self.alive():
            nodes = self.children()
            self.process.kill()
            self.process.wait()
            until(lambda: not any(map(is_running, nodes)), 10, lambda: f"orphans among {nodes}")

    def children(self) -> list[int]:
        """Returns the process IDs of the supervisor's children."""
        assert self.process
        found = []
        for process in pathlib.Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                if f"\nPPid:\t{self.process.pid}\n" in (process / "status").read_text():
                    found.append(int(process.name))
        return found

    @property
    def pid(self) -> int:
        """The ID of the server process."""
        (pid,) = self.children()
        return pid

    def erase(self, disk: pathlib.Path) -> None:
        """Exchanges a disk for an empty one."""
        removed = disk.rename(disk.with_name(f"erased-{secrets.token_hex(4)}"))
        disk.mkdir()
        shutil.rmtree(removed, ignore_errors=True)

    @property
    def token(self) -> str:
        return self.exports["QUORATE_ADMIN_TOKEN"]

    @property
    def secret(self) -> str:
        if configured := self.env.get("QUORATE_CLUSTER__SECRET"):
            return configured
        label = next(self.directory.glob("d*/server.json"))
        return str(json.loads(label.read_text())["server"]["settings"]["cluster_secret"])

    def responds(self, path: str) -> bool:
        with contextlib.suppress(OSError), urllib.request.urlopen(self.admin_url + path, timeout=2):
            return True
        return False

    def admin(self, path: str, body: object = None) -> str:
        """Sends a GET to the admin port, or a POST if there is a body."""
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"}
        data = None if body is None else json.dumps(body).encode()
        with urllib.request.urlopen(urllib.request.Request(self.admin_url + path, data, headers), timeout=40) as reply:
            return str(reply.read().decode())

    def report(self) -> Any:
        return json.loads(self.admin("/v1/server"))

    def metric(self, name: str) -> float:
        """Returns the sum of all series of a metric."""
        series = [line for line in self.admin("/metrics").splitlines() if line.startswith(name + "{")]
        return sum(float(line.rpartition(" ")[2]) for line in series)

    def states(self) -> list[str]:
        return [disk["state"] for disk in self.report()["disks"]]

    def wait_state(self, disk: pathlib.Path, *states: str) -> None:
        def has_state() -> bool:
            return any(it["path"] == str(disk) and it["state"] in states for it in self.report()["disks"])

        until(has_state, PATIENCE_SECONDS, lambda: f"{disk} is not {states}: {self.report()}\n{self.tail()}")

    def local_cli(self, *arguments: str, **more: str) -> subprocess.CompletedProcess[str]:
        """Runs a command with the server's own variables, as `docker exec` does."""
        env = clean_environment(**{**self.env, **more})
        command = [self.binary, *arguments]
        return subprocess.run(command, env=env, capture_output=True, text=True, timeout=500, check=False)

    def cli(self, *arguments: object, check: bool = True) -> subprocess.CompletedProcess[str]:
        """Runs a command with the variables that `quorate env` printed."""
        run = self.local_cli(*map(str, arguments), **self.exports)
        assert not check or run.returncode in (0, 3), f"{arguments}: {run.stdout}{run.stderr}"
        return run

    def s3(self, attempts: int = 1) -> Any:
        return boto3.client(
            "s3",
            endpoint_url=self.s3_url,
            region_name=REGION,
            aws_access_key_id=self.exports["AWS_ACCESS_KEY_ID"],
            aws_secret_access_key=self.exports["AWS_SECRET_ACCESS_KEY"],
            config=Config(signature_version="s3v4", retries={"total_max_attempts": attempts}, proxies={}),
        )

    def log(self) -> str:
        return (self.directory / "log").read_text(errors="replace")

    def tail(self) -> str:
        return f"the log of {self.name} ends with:\n" + "\n".join(self.log().splitlines()[-40:])


@contextlib.contextmanager
def founded(servers: list[Server]) -> Iterator[None]:
    """Starts servers with the same number of disks as one new cluster, and kills them on exit."""
    if len(servers) > 1:
        env = {"QUORATE_CLUSTER__SECRET": secrets.token_hex(32), "QUORATE_CLUSTER__EXPECT": str(len(servers))}
        env["QUORATE_CLUSTER__PEERS"] = ",".join(f"{it.host}:{PEER_PORT}" for it in servers)
        for server in servers:
            server.env |= env
    with contextlib.ExitStack() as stack:
        for server in servers:
            stack.push(server)
            server.launch()
        for server in servers:
            server.start()
        yield


def is_running(pid: int) -> bool:
    """Returns whether a process has a thread that may still hold its ports."""
    try:
        status = pathlib.Path(f"/proc/{pid}/status").read_text()
    except OSError:
        return False
    return "\nState:\tZ" not in status or "\nThreads:\t1\n" not in status
