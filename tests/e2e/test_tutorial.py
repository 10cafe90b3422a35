"""The commands of the tutorial and of the page on the local cluster print what the pages show."""

import contextlib
import functools
import os
import pathlib
import pty
import re
import select
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Iterator

import boto3
import pytest
from botocore.config import Config

from cluster import BINARY, FEW_PARTITIONS, REGION, WORKER, clean_environment
from content import data
from load import ABSENT, PacedLoad
from manual import PATIENCE, ROOT, commands, shell

# The local cluster needs consecutive ports, so it stays between the ranges of `free_port` and of the kernel.
FIRST_PORT = 31000 + 100 * WORKER
VARIABLE = re.compile(r"pid \d+|\d+(?= partition replicas)|(?<=minimum: )\d+|127\.0\.0\.1:\d+|[\d.]+ (?:[KMGT]i)?B\b")


def missing_lines(sample: list[str], output: str) -> list[str]:
    """Returns the lines of the sample that the output lacks. An ellipsis stands for any text."""

    def normalize(text: str) -> str:
        return VARIABLE.sub("N", " ".join(text.replace("[y/N] y", "[y/N]").split()))

    return [
        line
        for line in sample
        if not re.search(".*".join(re.escape(part.strip()) for part in normalize(line).split("...")), normalize(output))
    ]


@pytest.mark.lengthy
def test_the_local_cluster_runs_as_printed(tmp_path: pathlib.Path, request: pytest.FixtureRequest) -> None:
    shutil.copy(ROOT / "Makefile", tmp_path)
    shutil.copytree(ROOT / "scripts", tmp_path / "scripts")
    (tmp_path / "target/release").mkdir(parents=True)
    (tmp_path / "target/release/quorate").symlink_to(os.path.abspath(BINARY))
    variables = {"CARGO_TARGET_DIR": str(tmp_path / "target"), "CLUSTER_FIRST_PORT": str(FIRST_PORT), "MAKEFLAGS": ""}
    run = functools.partial(shell, directory=tmp_path, CLUSTER_FOLDER="", **variables)
    request.addfinalizer(lambda: run("scripts/local-cluster.sh clean"))
    page = (ROOT / "docs/getting-started/local-cluster.md").read_text()
    steps = [command for command in commands(page) if command.is_in_block]
    # Each command has its own shell, which first repeats the earlier changes of the environment.
    profile = 'make() { command make --assume-old=build "$@"; }\n'

    for step in steps:
        if step is steps[-1]:
            for key in ("hello.txt", "second.txt"):
                read = f"aws --endpoint-url http://127.0.0.1:{FIRST_PORT + 30} s3 cp s3://first/{key} -"
                assert run(profile + read) == (0, "Hello, Quorate\n")
        is_status, deadline = step.text == "quorate status", time.monotonic() + PATIENCE
        code, output = run(profile + step.text)
        while is_status and missing_lines(step.output, output) and time.monotonic() < deadline:
            time.sleep(1)
            code, output = run(profile + step.text)
        print(f"$ {step.text}\n{output[-2000:]}")
        assert (code, missing_lines(step.output, output)) == (3 if is_status and "HEALTH_WARN" in output else 0, [])
        if step.text.startswith(("source ", "export ")):
            profile += step.text + "\n"

    assert not (tmp_path / ".local").exists()


Terminal = Callable[[str], tuple[int, str]]


@pytest.fixture
def terminal(tmp_path: pathlib.Path) -> Iterator[Terminal]:
    """One shell with background jobs, whose user answers "y". A call returns the exit code and the output."""
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/quorate").symlink_to(os.path.abspath(BINARY))
    environment = clean_environment(
        PATH=f"{tmp_path}/bin:{os.environ['PATH']}",
        HOME=str(tmp_path),
        AWS_EC2_METADATA_DISABLED="true",
        AWS_ENDPOINT_URL=f"http://127.0.0.1:{FIRST_PORT}",
        QUORATE_CLUSTER__PARTITIONS=str(FEW_PARTITIONS),
    )
    keyboard, device = pty.openpty()
    os.write(keyboard, b"y\n" * 10)
    pipe, output = subprocess.PIPE, tmp_path / "output"
    with subprocess.Popen(
        ["bash"], cwd=tmp_path, env=environment, stdin=pipe, stdout=pipe, pass_fds=[device], start_new_session=True
    ) as bash:

        def run(line: str) -> tuple[int, str]:
            assert bash.stdin and bash.stdout
            line = re.sub(r":(900\d)\b", lambda port: f":{int(port[1]) - 9000 + FIRST_PORT}", line)
            # Background jobs keep the earlier file open.
            output.unlink(missing_ok=True)
            os.write(bash.stdin.fileno(), f"{{ {line}\n}} <&{device} > output 2>&1; echo $?\n".encode())
            assert select.select([bash.stdout], [], [], PATIENCE)[0], f"'{line}' hangs: {output.read_text()}"
            return int(bash.stdout.readline()), output.read_text()

        yield run
        with contextlib.suppress(ProcessLookupError):
            os.killpg(bash.pid, signal.SIGKILL)
    os.close(keyboard)
    os.close(device)
    for log in sorted(tmp_path.glob("*.log")):
        print(log.name, *log.read_text().splitlines()[-30:], sep="\n")
    shutil.rmtree(tmp_path, ignore_errors=True)


def follow(terminal: Terminal, markdown: str) -> None:
    """Runs the code blocks of a part of the tutorial."""
    for step in (command for command in commands(markdown) if command.is_in_block):
        is_status, started = step.text == "quorate status", time.monotonic()
        code, output = terminal(step.text)
        while is_status and missing_lines(step.output, output) and time.monotonic() < started + 30:
            time.sleep(1)
            code, output = terminal(step.text)
        print(f"$ {step.text}  # {time.monotonic() - started:.0f} s\n{output[-4000:]}")
        assert (code, missing_lines(step.output, output)) == (3 if is_status and "HEALTH_WARN" in output else 0, [])


@pytest.mark.alone
def test_the_tutorial_loses_no_acknowledged_write(terminal: Terminal, tmp_path: pathlib.Path) -> None:
    """Beside the tutorial's writer, two clients overwrite, delete and read objects of all sizes."""
    _, start, *changes, salvage, _ = (ROOT / "docs/getting-started/tutorial.md").read_text().split("\n## ")
    follow(terminal, start)
    url, key, secret = terminal("echo $AWS_ENDPOINT_URL $AWS_ACCESS_KEY_ID $AWS_SECRET_ACCESS_KEY")[1].split()
    config = Config(retries={"total_max_attempts": 1}, proxies={})
    s3 = boto3.Session(key, secret, region_name=REGION).client("s3", endpoint_url=url, config=config)
    s3.create_bucket(Bucket="mixed")

    with PacedLoad([s3], "mixed", threads=2) as load:
        follow(terminal, "\n".join(changes))
    assert (load.wrong, load.audit([s3])) == ([], [])
    follow(terminal, salvage)

    print(f"{load.done} requests succeeded, and these failed:", *load.failed_after(0), sep="\n")
    assert len(load.failures) < load.done / 20
    assert load.acknowledged() > 20 and len((tmp_path / "ledger").read_text().splitlines()) > 5
    for worker in load.workers:
        for name, allowed in worker.allowed.items():
            file = tmp_path / "rescued/objects/mixed" / name
            is_allowed = (file.read_bytes() if file.exists() else ABSENT) in [it and data(*it) for it in allowed]
            assert is_allowed, f"the export of {name} is none of {allowed}"
