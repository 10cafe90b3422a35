"""Real S3 servers of other projects, each as one process on loopback."""

import contextlib
import dataclasses
import pathlib
import secrets
import subprocess
from collections.abc import Callable, Iterator
from typing import Any

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from cluster import REGION, clean_environment, free_port, until
from minio_clients import SDKS


@dataclasses.dataclass
class Server:
    """The address and the root credential of a server."""

    port: int
    key: tuple[str, str]
    certificate: pathlib.Path | None = None

    @property
    def endpoint(self) -> str:
        return f"{'https' if self.certificate else 'http'}://127.0.0.1:{self.port}"

    def client(self, service: str = "s3") -> Any:
        config = Config(retries={"total_max_attempts": 1}, s3={"addressing_style": "path"}, proxies={})
        verify = str(self.certificate) if self.certificate else None
        session = boto3.Session(*self.key, region_name=REGION)
        return session.client(service, endpoint_url=self.endpoint, verify=verify, config=config)


@contextlib.contextmanager
def running(command: list[Any], directory: pathlib.Path, probe: Callable[[], object], **more: str) -> Iterator[None]:
    """Runs a server with the variables `more`, and waits until `probe` raises no error."""

    def is_ready() -> bool:
        with contextlib.suppress(BotoCoreError, ClientError, OSError, subprocess.CalledProcessError):
            probe()
            return True
        return False

    environment, log = clean_environment(HOME=str(directory), **more), directory / "server.log"
    with log.open("w") as output:
        process = subprocess.Popen(command, env=environment, cwd=directory, stdout=output, stderr=output)
    try:
        until(is_ready, 120, lambda: f"{command[0]} did not start:\n{log.read_text()[-2000:]}")
        yield
    finally:
        process.kill()
        process.wait()


@contextlib.contextmanager
def minio_server(directory: pathlib.Path, **settings: str) -> Iterator[Server]:
    """Runs MinIO, with TLS if `directory` has the files public.crt and private.key."""
    certificate = directory / "public.crt"
    server = Server(free_port(), ("minio-root", secrets.token_hex(8)), certificate if certificate.exists() else None)
    command = [SDKS / "minio-server/bin/minio", "server", "--address", f"127.0.0.1:{server.port}"]
    variables = {f"MINIO_{name}": "off" for name in ("UPDATE", "BROWSER", "CALLHOME_ENABLE")}
    variables |= {"MINIO_ROOT_USER": server.key[0], "MINIO_ROOT_PASSWORD": server.key[1], **settings}
    with running([*command, "--certs-dir", directory, "drive"], directory, server.client().list_buckets, **variables):
        yield server


@contextlib.contextmanager
def seaweedfs_server(directory: pathlib.Path) -> Iterator[Server]:
    """Runs SeaweedFS."""
    services = ("master", "volume", "filer", "s3")
    ports = {f"{service}.port{kind}": free_port() for service in services for kind in ("", ".grpc")}
    server = Server(ports["s3.port"], ("seaweed-root", secrets.token_hex(8)))
    command = [SDKS / "seaweedfs/bin/weed", "server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-s3"]
    command += ["-master.telemetry=false", "-master.peers=none", "-master.volumeSizeLimitMB=16", "-volume.max=100"]
    command += ["-s3.port.iceberg=0", *(f"-{name}={port}" for name, port in ports.items())]
    variables = {"AWS_ACCESS_KEY_ID": server.key[0], "AWS_SECRET_ACCESS_KEY": server.key[1]}
    with running(command, directory, server.client().list_buckets, **variables):
        yield server


@contextlib.contextmanager
def garage_server(directory: pathlib.Path) -> Iterator[Server]:
    """Runs Garage."""
    server, rpc = Server(free_port(), (f"GK{secrets.token_hex(12)}", secrets.token_hex(32))), free_port()
    (directory / "garage.toml").write_text(f"""
        metadata_dir = "{directory}/meta"
        data_dir = "{directory}/data"
        replication_factor = 1
        rpc_bind_addr = "127.0.0.1:{rpc}"
        rpc_public_addr = "127.0.0.1:{rpc}"
        rpc_secret = "{secrets.token_hex(32)}"
        s3_api = {{ s3_region = "{REGION}", api_bind_addr = "127.0.0.1:{server.port}" }}
    """)
    command = [SDKS / "garage/bin/garage", "-c", directory / "garage.toml"]

    def garage(*arguments: str) -> str:
        return subprocess.run([*command, *arguments], capture_output=True, text=True, check=True).stdout

    with running([*command, "server"], directory, lambda: garage("status")):
        garage("layout", "assign", "-z", "zone", "-c", "1G", garage("node", "id", "-q")[:16])
        garage("layout", "apply", "--version", "1")
        garage("key", "import", "--yes", *server.key)
        garage("key", "allow", "--create-bucket", server.key[0])
        yield server


SERVERS = {"minio": minio_server, "seaweedfs": seaweedfs_server, "garage": garage_server}
