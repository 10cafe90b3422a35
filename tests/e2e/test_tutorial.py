"""The commands of docs/getting-started/tutorial.md print what the page shows."""

import functools
import os
import pathlib
import re
import shutil
import time

import pytest

from cluster import BINARY, WORKER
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
def test_the_tutorial_runs_as_printed(tmp_path: pathlib.Path, request: pytest.FixtureRequest) -> None:
    shutil.copy(ROOT / "Makefile", tmp_path)
    shutil.copytree(ROOT / "scripts", tmp_path / "scripts")
    (tmp_path / "target/release").mkdir(parents=True)
    (tmp_path / "target/release/quorate").symlink_to(os.path.abspath(BINARY))
    variables = {"CARGO_TARGET_DIR": str(tmp_path / "target"), "CLUSTER_FIRST_PORT": str(FIRST_PORT), "MAKEFLAGS": ""}
    run = functools.partial(shell, directory=tmp_path, CLUSTER_FOLDER="", **variables)
    request.addfinalizer(lambda: run("scripts/local-cluster.sh clean"))
    page = (ROOT / "docs/getting-started/tutorial.md").read_text()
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
