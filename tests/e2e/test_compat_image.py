"""The compat image, run by bubblewrap with the services of a Compose file that was written for MinIO."""

import os
import pathlib
import shlex
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from typing import Any

import boto3
import pytest
import yaml
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from cluster import BINARY, REGION, until
from containers import Container, Image, own_network

ROOT = pathlib.Path(__file__).parents[2]
SERVICES = yaml.safe_load((ROOT / "tests/e2e/clients/minio-compose.yaml").read_text().replace("$$", "$"))["services"]
pytestmark = [
    pytest.mark.lengthy,
    pytest.mark.needs("bubblewrap", "iproute2"),
    pytest.mark.skipif(os.geteuid() != 0, reason="creates network namespaces"),
]


@pytest.fixture(scope="module")
def archive(tmp_path_factory: pytest.TempPathFactory) -> pathlib.Path:
    """The image of `make package`, or else an image of the binary under test."""
    if given := os.environ.get("QUORATE_COMPAT_IMAGE"):
        return pathlib.Path(given)
    path = tmp_path_factory.mktemp("image") / "image.tar"
    command = [sys.executable, ROOT / "scripts/package/image.py", "--compat", "--compression", "0", "--version", "0"]
    inputs = ["--program", BINARY, "--licences", ROOT / "LICENSE", "--architecture", os.uname().machine]
    subprocess.run([*command, *inputs, "--to", path], check=True, timeout=600)
    return path


@pytest.fixture
def container(request: pytest.FixtureRequest, archive: pathlib.Path) -> Iterator[Container]:
    service = {"hostname": "minio", **SERVICES[request.param]}
    for field in ("entrypoint", "command"):
        if isinstance(service.get(field), str):
            service[field] = shlex.split(service[field])
    # The directories of pytest are closed to other users.
    directory = pathlib.Path(tempfile.mkdtemp())
    directory.chmod(0o755)
    image = Image(archive, directory / "root")
    (directory / "hosts").write_text("127.0.0.1 localhost\n198.18.0.1 minio\n")
    user = service.get("user", image.config["User"]).split(":")[0]
    made = Container(image, service, 1, directory / "hosts", directory / "service", user)
    with own_network():
        made.start()
        yield made
        made.process.kill()
        made.process.wait()
    shutil.rmtree(directory)


def wait_for_service(container: Container) -> Any:
    """Waits for the health check and the buckets of the service, and returns a client."""
    s3 = boto3.client(
        "s3",
        endpoint_url=f"http://{container.address}:{container.service.get('x-port', 9000)}",
        region_name=REGION,
        aws_access_key_id="ada",
        aws_secret_access_key="correct-horse",
        config=Config(proxies={}),
    )

    def has_buckets() -> bool:
        try:
            names = [it["Name"] for it in s3.list_buckets()["Buckets"] if it["Name"] != "kept"]
        except (BotoCoreError, ClientError):
            return False
        return names == container.service.get("x-buckets", [])

    until(container.is_healthy, 60, container.log.read_text)
    until(has_buckets, 30, container.log.read_text)
    return s3


@pytest.mark.parametrize("container", SERVICES, indirect=True)
def test_a_service_for_minio_becomes_healthy_and_keeps_its_objects(container: Container) -> None:
    s3 = wait_for_service(container)
    s3.create_bucket(Bucket="kept")
    s3.put_object(Bucket="kept", Key="key", Body=b"kept")

    assert container.stop() == 0
    container.start()

    assert wait_for_service(container).get_object(Bucket="kept", Key="key")["Body"].read() == b"kept"


@pytest.mark.parametrize("container", ["plain"], indirect=True)
def test_the_mc_script_never_reports_a_false_success(container: Container) -> None:
    wait_for_service(container)
    for command, message in {
        "MC_HOST_down=http://127.0.0.1:9 timeout 1 mc ready down": "connect",
        "mc ready unknown": "does not exist",
        "mc alias set store http://localhost:9000 ada wrong-secret": "SignatureDoesNotMatch",
        "mc mb local/photos": "no credential",
        "MC_HOST_store=http://ada:correct-horse@localhost:9000 mc mb store/a": "InvalidBucketName",
        "mc mb --with-lock local/photos": "'--with-lock' is not supported",
        "mc anonymous set none local/photos": "'anonymous' is not supported",
    }.items():
        done = container.execute("sh", "-c", command)
        assert done.returncode != 0 and message in done.stderr, (command, done.stderr)
    assert container.execute("quorate", "health").stdout == "ready\n"
