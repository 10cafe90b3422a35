"""The selection of tests and the handling of their prerequisites. These tests start no nodes."""

import os
import pathlib
import re
import shutil
import subprocess
import sys

import pytest

from prerequisites import HERE
from suites import BUDGET_SECONDS, divide

# A replacement for the installation scripts that logs its arguments.
INSTALLER = '#!/bin/sh\necho "$*" >>"$(dirname "$0")/installed"\ntest "$1" != unavailable\n'


class Project:
    """A directory with the real plugins, sample tests, and installation scripts that install nothing."""

    def __init__(self, directory: pathlib.Path) -> None:
        self.directory = directory
        for name in ("pytest.ini", "suites.py", "prerequisites.py", "durations.json", "last_passed.json"):
            shutil.copy(HERE / name, directory)
        for name in ("install.sh", "former.sh"):
            (directory / name).write_text(INSTALLER)
            (directory / name).chmod(0o755)
        (directory / "conftest.py").write_text('pytest_plugins = ["prerequisites", "suites"]\n')

    def add(self, name: str, *markers: str, body: str = "pass") -> None:
        decorators = "".join(f"@pytest.mark.{marker}\n" for marker in markers)
        source = f"import os, time, pytest\n{decorators}def test_it():\n    {body}\n"
        (self.directory / f"test_{name}.py").write_text(source)

    def run(self, *arguments: str, **variables: str) -> str:
        command = [sys.executable, "-m", "pytest", "-rA", "--basetemp", self.directory / "temporary", *arguments]
        environment = {"PATH": os.environ["PATH"], "CARGO_TARGET_DIR": "target", **variables}
        done = subprocess.run(command, cwd=self.directory, env=environment, capture_output=True, text=True, timeout=120)
        return done.stdout + done.stderr

    def installed(self) -> set[str]:
        return set((self.directory / "installed").read_text().splitlines())


@pytest.fixture
def project(tmp_path: pathlib.Path) -> Project:
    return Project(tmp_path)


def names(outcome: str, output: str) -> list[str]:
    return sorted(re.findall(rf"^(?:{outcome}) test_(\w+)\.py", output, re.MULTILINE))


def test_shares_contain_each_test_once_fit_the_budget_and_need_one_commit() -> None:
    commits = {f"test_{n % 17}.py::test_{n}": ("", "", "", "1111111", "2222222")[n % 5] for n in range(300)}
    durations = {test: n * 7 % 90 for n, test in enumerate(commits) if n % 11}

    shares = divide(commits, durations)

    assert sorted(test for share in shares for test in share.tests) == sorted(commits)
    assert all(share.seconds <= BUDGET_SECONDS for share in shares)
    assert all(commits[test] == share.commit for share in shares for test in share.tests)


def test_the_quick_suite_and_consecutive_shares_run_every_test_once(project: Project) -> None:
    project.add("new")
    project.add("slow", "lengthy", "essential")
    project.add("timed", "alone")
    project.add("upgrade", "upgrade('cdb732a')")
    project.add("huge", "manual('needs a large disk')")

    shares = [names("PASSED", project.run("--suite", "rotation", E2E_ROTATION=day)) for day in ("10", "11")]

    assert shares == [["slow", "timed"], ["upgrade"]]
    assert names("PASSED", project.run("--suite", "quick")) == ["new"]
    assert names("PASSED", project.run("--suite", "essential")) == ["slow"]
    assert names("PASSED", project.run("--suite", "all")) == ["new", "slow", "timed", "upgrade"]


def test_soak_runs_the_tests_that_waited_longest_and_repeats_a_failure(project: Project) -> None:
    for name in ("recent", "old", "never"):
        project.add(name, "lengthy")
    project.add("failing", "lengthy", body="assert False")
    project.add("unbuilt", "upgrade('cdb732a')")
    record = '{"test_old.py::test_it": "2001-01-01T00:00Z", "test_recent.py::test_it": "2002-01-01T00:00Z"}'
    (project.directory / "last_passed.json").write_text(record)

    for expected in ("never", "old", "recent"):
        output = project.run("--suite", "soak", "--seconds", "60")
        assert (names("PASSED", output), names("FAILED", output)) == ([expected], ["failing"])
        assert "the next in line is test_unbuilt.py::test_it, which needs 510 s" in output


def test_the_share_follows_the_commit_date(project: Project) -> None:
    environment = {"PATH": os.environ["PATH"], "GIT_COMMITTER_DATE": "2024-10-04T23:59:59Z"}
    git = ["git", "-C", str(project.directory), "-c", "user.name=Test", "-c", "user.email=test@example.invalid"]
    for arguments in (["init", "-q"], ["commit", "-q", "--allow-empty", "-m", "test"]):
        subprocess.run([*git, *arguments], env=environment, check=True)

    assert "E2E_ROTATION=20000\n" in project.run("--suite", "rotation")


def test_only_prerequisites_of_selected_tests_are_installed(project: Project) -> None:
    project.add("selected", "needs('mc')")
    project.add("omitted", "needs('kafka')")
    project.add("upgrade", "upgrade('cdb732a')")

    project.run("-k", "not omitted")
    assert project.installed() == {"mc"}
    project.run("-m", "upgrade")
    assert project.installed() == {"mc", "target/former-cdb732a cdb732a"}


def test_undeclared_skips_fail_in_ci_and_in_suites(project: Project) -> None:
    project.add("declared", "may_skip('other CPU')", "skipif(True, reason='other CPU')")
    project.add("missing", "needs('unavailable')")
    project.add("other_reason", "may_skip('other CPU')", body="pytest.skip('no root')")
    project.add("undeclared", "skipif(True, reason='no root')")
    (project.directory / "test_module.py").write_text("import pytest\npytest.importorskip('unavailable')\n")
    proceed = "--continue-on-collection-errors"

    assert "= 5 skipped in" in project.run()
    for output in (project.run(proceed, CI="true"), project.run(proceed, "--suite", "quick")):
        assert names("FAILED|ERROR", output) == ["missing", "module", "other_reason", "undeclared"]


def test_a_test_marked_alone_overlaps_with_no_other_test(project: Project) -> None:
    body = "log = open('log', 'ab', 0); log.write(b'{0}'); time.sleep(0.5); log.write(b'{1}')"
    project.add("alone", "alone", body=body.format("[", "]"))
    for name in ("first", "second", "third"):
        project.add(name, body=body.format("(", ")"))

    assert "4 passed" in project.run("-n", "2")

    before, found, _ = (project.directory / "log").read_text().partition("[]")
    assert found and before.count("(") == before.count(")")
