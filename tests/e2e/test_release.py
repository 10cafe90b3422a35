"""The version is the same in all places, and the commands of the README work."""

# ruff: noqa: F811 - the imported fixture is also an argument

import os
import pathlib
import re
import shutil
import tomllib
import urllib.request

import pytest
import yaml

from cluster import BINARY, Cluster
from manual import ROOT, commands
from programs import run
from test_tutorial import FIRST_PORT, Terminal, follow, terminal  # noqa: F401 - terminal is a fixture

VERSION = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]


def readme_section(heading: str) -> str:
    return (ROOT / "README.md").read_text().split(f"# {heading}\n")[1].split("\n#")[0]


def test_the_binary_and_its_metric_report_the_version_and_the_commit(cluster: Cluster) -> None:
    printed = run([BINARY, "--version"])
    with urllib.request.urlopen(f"{cluster.nodes[0].admin_url}/metrics", timeout=10) as response:
        metrics = response.read().decode().splitlines()

    match = re.fullmatch(rf"quorate {re.escape(VERSION)} \(commit (\w+)\)\n", printed)
    assert match, printed
    assert f'quorate_build_info{{commit="{match[1]}",version="{VERSION}"}} 1' in metrics
    if commit := os.environ.get("BUILT_FROM_COMMIT"):
        assert match[1] == commit


def test_the_chart_and_the_changelog_have_the_version() -> None:
    chart = yaml.safe_load((ROOT / "config/helm/Chart.yaml").read_text())

    assert chart["version"] == chart["appVersion"] == VERSION
    assert f"\n## {VERSION.removesuffix('-dev')}\n" in (ROOT / "CHANGELOG.md").read_text()


@pytest.mark.lengthy
def test_the_first_bucket_of_the_readme_survives_the_loss_of_a_disk(terminal: Terminal) -> None:
    for listener, offset in {"S3": 0, "ADMIN": 1, "PEER": 2, "KV": 4}.items():
        terminal(f"export QUORATE_{listener}__LISTEN=127.0.0.1:{FIRST_PORT + offset}")

    follow(terminal, readme_section("Quick start"))

    assert terminal("kill %1 && wait && rm -r d2")[0] == 0
    start, wait = [it.text for it in commands(readme_section("Quick start")) if it.is_in_block][:2]
    assert terminal(f"{start}\n{wait}")[0] == 0
    assert terminal("aws s3 cp s3://first/hello -") == (0, "hello\n")


@pytest.mark.lengthy
def test_the_cluster_of_the_readme_survives_a_crash(terminal: Terminal, tmp_path: pathlib.Path) -> None:
    for name in ("Makefile", "README.md"):
        shutil.copy(ROOT / name, tmp_path)
    shutil.copytree(ROOT / "scripts", tmp_path / "scripts")
    (tmp_path / "release").symlink_to("bin")
    terminal(f"export CARGO_TARGET_DIR=$PWD CLUSTER_FIRST_PORT={FIRST_PORT} CLUSTER_FOLDER= MAKEFLAGS=")
    # CI runs these two targets as steps of their own.
    terminal('make() { command make --assume-old=build --assume-old=test "$@"; }')

    try:
        follow(terminal, readme_section("From source"))
        assert terminal("aws s3 cp s3://first/README.md - | cmp - README.md") == (0, "")
    finally:
        terminal("make cluster-clean")
