"""The compat image, run by bubblewrap with the services of a Compose file that was written for MinIO."""

import json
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

from answers import Answers, assert_same, attempt
from cluster import BINARY, REGION, clean_environment, until
from containers import Container, Image, own_network
from minio_clients import Shell
from minio_server import ROOT as CREDENTIAL
from minio_server import VARIABLES, Minio, s3_client, statement
from servers import Server

ROOT = pathlib.Path(__file__).parents[2]
SERVICES = yaml.safe_load((ROOT / "tests/e2e/clients/minio-compose.yaml").read_text().replace("$$", "$"))["services"]
SCRIPTS = ROOT / "scripts/package/compat"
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
        "MC_HOST_down=http://127.0.0.1:9 mc ping down --count 1": "connect",
        "mc ls --with-lock local/photos": "'--with-lock' is not supported",
        "mc cp --attr a=b /etc/hosts local/photos": "'--attr' is not supported",
        "mc admin user add local ada secret": "'admin user' is not supported",
    }.items():
        done = container.execute("sh", "-c", command)
        assert done.returncode != 0 and message in done.stderr, (command, done.stderr)
    assert container.execute("quorate", "health").stdout == "ready\n"


FILES = ("a b+c%20&é[1].txt", ".hidden", "sub/empty", "sub/deep/i.PNG", *(f"t.{it}" for it in ("html", "js", "svg")))
COMMANDS = f"""
mc ls store/files
mc stat store/files
mc cp tree/t.js store/files
mc anonymous set download store/files
mc mb store/files store/open --region=us-east-1
mc mb --with-lock store/locked
mc mb --with-versioning store/versioned
mc version enable store/open
mc version suspend store/versioned
mc cp tree store/files
mc cp missing store/files
mc cp tree/t.js store/files
mc cp tree/t.js store/files/renamed.txt
mc cp tree/t.js tree/t.svg store/files/two/
mc cp tree/t.html store/files/two
mc cp --recursive tree store/files/named
mc cp -r tree/ store/files/contents/
mc cp -r ./tree/sub store/locked
cd tree/sub && mc cp -r . store/files/dot
mc cp -r tree/sub/. store/files/inner
mc cp 'store/files/contents/{FILES[0]}' back/ && cmp 'back/{FILES[0]}' 'tree/{FILES[0]}'
mc cp store/files/missing back/missing
ls back
mc stat store/files
mc stat store/files/t.js
mc stat store/files/contents
mc stat store/files/missing
mc ls store
mc ls store/files/contents
mc ls store/files/t
mc ls store/files/missing
mc ls --recursive store/files/named/
mc ping store --count 1 >/dev/null
mc ping -x store >/dev/null
mc anonymous set download store/open
mc anonymous set upload store/open
mc anonymous set public store/open
mc anonymous set none store/open
mc anonymous set download store/open/a
mc anonymous set public 'store/open/b é/'
mc anonymous set upload store/open/c
mc anonymous set private store/open
mc anonymous set download 'store/open/b é/'
mc anonymous set none store/open/a
mc anonymous set download store/open
mc anonymous set none store/open
""".strip().splitlines()


@pytest.fixture
def scripted(tmp_path: pathlib.Path) -> Iterator[tuple[Server, Shell]]:
    """A server, and a shell whose `mc` is the script."""
    server = Server(tmp_path, disks=1, env={name: it for name, it in VARIABLES.items() if "ROOT" in name})
    server.arguments = [str(server.disks[0])]
    home = tmp_path / "script"
    home.mkdir()
    (home / "mc").symlink_to(SCRIPTS / "mc.sh")
    shell = Shell(0, CREDENTIAL, home)
    shell.environment["PATH"] = f"{home}:{os.environ['PATH']}"
    shell.environment["MC_HOST_store"] = server.s3_url.replace("//", f"//{':'.join(CREDENTIAL)}@")
    with server:
        yield server, shell


def effects(shell: Shell, endpoint: str) -> Answers:
    """Runs `COMMANDS`, and returns their exit codes, the listed names, the anonymous access and the objects."""
    for name in FILES:
        path = shell.directory / "tree" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text("" if "empty" in name else name)
    s3, anonymous = s3_client(endpoint, CREDENTIAL), s3_client(endpoint, None)
    anonymous.meta.events.register("before-call.s3", lambda **_: anonymous.close())
    found: Answers = {}
    for number, command in enumerate(COMMANDS):
        *lines, code = shell(f"({command}) 2>errors && echo 0 || echo 1").splitlines()
        answer = found[f"{number} {command}"] = {"code": code}
        if "ls " in command:
            answer["names"] = sorted(
                line.partition("UTC]")[2].replace("STANDARD", "").split() or [line] for line in lines
            )
        for key in ("", "a", "b é/", "c") if "anonymous" in command and "open" in command else ():
            at = {"Bucket": "open", "Key": key + "x"}
            attempt(s3.put_object, **at)
            answer[key] = [
                attempt(anonymous.list_objects_v2, Bucket="open", Prefix=key).get("Error"),
                *(attempt(it, **at).get("Error") for it in (anonymous.head_object, anonymous.put_object)),
            ]
    for bucket in ("files", "locked", "open", "versioned"):
        found[bucket] = s3.get_bucket_versioning(Bucket=bucket).get("Status")
        for listed in s3.list_objects_v2(Bucket=bucket).get("Contents", []):
            stored = s3.get_object(Bucket=bucket, Key=listed["Key"])
            found[f"{bucket}/{listed['Key']}"] = (
                [stored["ContentType"], stored["Body"].read()] if bucket != "open" else 1
            )
    return found


@pytest.mark.needs("minio", "mc")
def test_the_mc_script_has_the_effects_of_minios_client(scripted: Any, tmp_path: pathlib.Path) -> None:
    server, shell = scripted
    with Minio("2025", [str(tmp_path / "drive")], tmp_path / "minio") as minio:
        expected = effects(minio.mc, minio.endpoint)

    assert_same(effects(shell, server.s3_url), expected)


def test_the_mc_script_changes_only_policies_that_it_can_reproduce(scripted: Any) -> None:
    server, shell = scripted
    s3 = s3_client(server.s3_url, CREDENTIAL)
    shell("mc mb store/open; mc policy set upload store/open/in; mc policy download store/open/out")
    canned = json.loads(s3.get_bucket_policy(Bucket="open")["Policy"])["Statement"]
    reads = {**statement("Allow", ["s3:GetObject"], "open/out*"), "Principal": {"AWS": ["*"]}}
    assert reads in canned
    for change in (
        {"Effect": "Deny"},
        {"Condition": {"IpAddress": {"aws:SourceIp": "192.0.2.0/24"}}},
        {"Resource": ["arn:aws:s3:::open/other*"]},
        {"Action": ["s3:GetObject", "s3:GetObjectTagging"]},
    ):
        statements = [{**it, **change} if it == reads else it for it in canned]
        s3.put_bucket_policy(Bucket="open", Policy=json.dumps({"Version": "2012-10-17", "Statement": statements}))

        assert "custom policy" in shell.fails("mc anonymous set download store/open/more")
        assert json.loads(s3.get_bucket_policy(Bucket="open")["Policy"])["Statement"] == statements

    s3.put_bucket_policy(
        Bucket="open", Policy=json.dumps({"Statement": canned[::-1], "Version": "2012-10-17"}, indent=2)
    )
    shell("mc anonymous set none store/open/in; mc anonymous set none store/open/out")
    assert attempt(s3.get_bucket_policy, Bucket="open") == {"Error": 404}
    assert "object lock" in shell.fails("mc mb --with-lock store/open")


def test_the_minio_script_passes_on_certificates_and_spares_drives_of_rustfs(tmp_path: pathlib.Path) -> None:
    for directory in (".minio/certs", "data/.rustfs.sys", "data/photos"):
        (tmp_path / directory).mkdir(parents=True)
    (tmp_path / ".minio/certs/public.crt").touch()
    (tmp_path / "quorate").write_text('#!/bin/sh\necho "$* $MINIO_DEFAULT_BUCKETS"')
    (tmp_path / "quorate").chmod(0o755)

    def command(*flags: str, **variables: str) -> list[str]:
        env = clean_environment(HOME=str(tmp_path), PATH=f"{tmp_path}:{os.environ['PATH']}", **variables)
        arguments = [str(SCRIPTS / "minio.sh"), "server", *flags, "data"]
        return subprocess.check_output(arguments, cwd=tmp_path, env=env, text=True).split()[1:]

    assert command() == ["data", "--certs-dir", f"{tmp_path}/.minio/certs"]
    assert command("--certs-dir", "other") == ["--certs-dir", "other", "data"]
    assert command("--take-over", "--skip-unsupported=access") == ["--take-over", "--skip-unsupported=access", "data"]
    assert command(QUORATE_TAKE_OVER="true") == command(QUORATE_S3__TLS_CERT="cert.pem") == ["data"]
