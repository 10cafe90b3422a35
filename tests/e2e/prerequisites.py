"""A pytest plugin that installs the prerequisites of the selected tests, and rejects undeclared skips.

Installation happens after collection, so a test file must not look for a prerequisite while it is being imported.
"""

import fcntl
import os
import pathlib
import subprocess
import sys
import time
from collections.abc import Generator

import pytest

HERE = pathlib.Path(__file__).parent
# For the previous release: the variable that names an existing binary, and the directory in which to build one.
FORMER_COMMITS = {"cdb732a": ("QUORATE_CDB732A_BIN", "former-cdb732a")}
# A test that uses one of these fixtures needs the prerequisite of the same name.
FIXTURES = {"chromium", "minio"}
ERRORS = pytest.StashKey[dict[str, str | None]]()


def former_binary(commit: str) -> str:
    """Returns the path of the binary that the marker `upgrade(commit)` provides."""
    variable, directory = FORMER_COMMITS[commit]
    target = os.environ.get("CARGO_TARGET_DIR") or HERE.parents[1] / "target"
    return os.environ.get(variable) or f"{target}/{directory}/release/quorate"


def needed_by(item: pytest.Item) -> set[str]:
    """Returns the prerequisites of a test: names from install.sh, and earlier commits."""
    marked = {name for mark in item.iter_markers() if mark.name in ("needs", "upgrade") for name in mark.args}
    return marked | FIXTURES.intersection(getattr(item, "fixturenames", ()))


def is_strict(config: pytest.Config) -> bool:
    """Returns whether every selected test must run."""
    return os.environ.get("CI") == "true" or bool(config.option.suite) or config.option.markexpr == "upgrade"


def run_script(name: str, *arguments: str) -> str | None:
    """Runs an installation script, and returns an error message if the script fails."""
    start, command = time.monotonic(), " ".join([name, *arguments])
    done = subprocess.run([HERE / name, *arguments], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    if (seconds := time.monotonic() - start) > 2:
        print(f"e2e: {command} took {seconds:.0f} s", file=sys.stderr)
    return f"{command} failed:\n{done.stdout[-4000:]}" if done.returncode else None


def provide(name: str, may_build: bool) -> str | None:
    """Installs or builds one prerequisite, and returns an error message if it remains unavailable."""
    if name not in FORMER_COMMITS:
        return run_script("install.sh", name)
    binary, variable = pathlib.Path(former_binary(name)), FORMER_COMMITS[name][0]
    if os.environ.get(variable):
        return None if binary.exists() else f"{variable} names {binary}, which does not exist"
    if not may_build:
        return None if binary.exists() else f"{binary} does not exist; `make upgrade-test` builds it"
    directory = binary.parents[1]
    directory.parent.mkdir(parents=True, exist_ok=True)
    with open(f"{directory}.e2e-lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not binary.exists():
            print(f"e2e: building commit {name} in {directory}, which takes several minutes", file=sys.stderr)
        return run_script("former.sh", str(directory), name)


# xdist starts the first test after every worker has finished this hook, so no installation competes with a test.
@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    names = set() if config.option.collectonly else {name for item in items for name in needed_by(item)}
    config.stash[ERRORS] = {name: provide(name, may_build=is_strict(config)) for name in sorted(names)}


def pytest_runtest_setup(item: pytest.Item) -> None:
    for name in sorted(needed_by(item)):
        if error := item.config.stash[ERRORS][name]:
            if is_strict(item.config):
                pytest.fail(f"missing prerequisite: {error}", pytrace=False)
            pytest.skip(f"missing prerequisite: {error}")


def reject_undeclared_skip(
    node: pytest.Item | pytest.Collector, report: pytest.TestReport | pytest.CollectReport
) -> None:
    """Turns a skip into a failure in a strict run, unless a marker declares the skip."""
    if not report.skipped or hasattr(report, "wasxfail") or not is_strict(node.config):
        return
    reason = report.longrepr[2].removeprefix("Skipped: ")
    if not any(reason in mark.args for mark in node.iter_markers("may_skip")):
        report.outcome = "failed"
        report.longrepr = f"undeclared skip: {reason}\nProvide the prerequisite, or add the marker may_skip(reason)."


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    reject_undeclared_skip(item, report)
    return report


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(
    collector: pytest.Collector,
) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    report = yield
    reject_undeclared_skip(collector, report)
    return report
