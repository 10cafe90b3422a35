"""A pytest plugin that selects the tests of `--suite`, and runs tests marked `alone` without other tests.

Every test that is not marked `manual` belongs either to the quick suite or to exactly one share of the rotation. The
soak suite instead takes the lengthy tests that have not passed for the longest time.
"""

import collections
import dataclasses
import datetime
import fcntl
import json
import math
import os
import pathlib
import random
import subprocess
from collections.abc import Container, Generator
from typing import Any

import pytest

from prerequisites import FORMER_COMMITS, former_binary

BUDGET_SECONDS = 360
# The assumed duration of a lengthy test that has no recorded duration.
DEFAULT_SECONDS = 30
DURATIONS_FILE = "durations.json"
# The time at which each lengthy test last passed. The file is committed, so that all machines share one queue.
LAST_PASSED_FILE = "last_passed.json"
# The assumed duration of the build of an earlier commit.
BUILD_SECONDS = 480
SUMMARY = pytest.StashKey[str]()


@dataclasses.dataclass
class Share:
    """Lengthy tests that run together, and the earlier commit whose binary they need, if any."""

    commit: str
    tests: list[str] = dataclasses.field(default_factory=list)
    seconds: int = 0


def groups(commits: dict[str, str], durations: dict[str, int], indivisible: Container[str]) -> list[Share]:
    """Returns the smallest units of selection. `commits` maps each test to the commit that it needs, or to "".

    The tests of a file stay together unless they exceed the budget, because they share fixtures. Tests in `indivisible`
    stay together even then.
    """
    files = collections.defaultdict(list)
    for test, commit in commits.items():
        files[test.partition("::")[0], commit].append(test)

    def seconds(tests: list[str]) -> int:
        return sum(durations.get(test, DEFAULT_SECONDS) for test in tests)

    found = []
    for (_, commit), tests in sorted(files.items()):
        together = seconds(tests) <= BUDGET_SECONDS or tests[0] in indivisible
        found += [Share(commit, it, seconds(it)) for it in ([tests] if together else [[test] for test in tests])]
    return found


def divide(commits: dict[str, str], durations: dict[str, int], indivisible: Container[str] = ()) -> list[Share]:
    """Packs tests into shares, first fit. Upgrade tests have their own shares, which leaves time for a build."""
    shares: list[Share] = []
    for group in groups(commits, durations, indivisible):
        limit = BUDGET_SECONDS - group.seconds
        share = next((share for share in shares if share.commit == group.commit and share.seconds <= limit), None)
        if share is None:
            shares.append(share := Share(group.commit))
        share.tests += group.tests
        share.seconds += group.seconds
    return shares


def longest_waiting(config: pytest.Config, candidates: list[Share]) -> set[str]:
    """Returns the tests that have waited longest and fit into --seconds, including the builds that they need."""
    passed, left = read_json(config, LAST_PASSED_FILE), config.option.seconds
    built = {"", *(commit for commit in FORMER_COMMITS if os.path.exists(former_binary(commit)))}
    # Checkouts with the same record choose different tests among equals. The workers of one run must agree.
    random.Random(os.environ.get("PYTEST_XDIST_TESTRUNUID")).shuffle(candidates)
    selected, omitted = set(), []
    for group in sorted(candidates, key=lambda it: min(passed.get(test, "") for test in it.tests)):
        cost = group.seconds + (0 if group.commit in built else BUILD_SECONDS)
        if cost <= left:
            left -= cost
            built.add(group.commit)
            selected.update(group.tests)
        else:
            omitted.append(f"; the next in line is {group.tests[0]}, which needs {cost} s")
    summary = f"soak: {len(selected)} lengthy tests take about {config.option.seconds - left} s"
    config.stash[SUMMARY] = summary + next(iter(omitted), "")
    return selected


def rotation_number(config: pytest.Config) -> int:
    """Returns E2E_ROTATION, or the UTC day of HEAD's commit date, counted from 1970."""
    try:
        if override := os.environ.get("E2E_ROTATION"):
            return int(override)
        command = ["git", "log", "-1", "--no-show-signature", "--format=%ct"]
        return int(subprocess.check_output(command, cwd=config.rootpath)) // 86400
    except (OSError, ValueError, subprocess.CalledProcessError) as error:
        raise pytest.UsageError(f"cannot select a share: {error}; set E2E_ROTATION to an integer") from error


def read_json(config: pytest.Config, name: str) -> dict[str, Any]:
    return json.loads((config.rootpath / name).read_text())


def update_json(config: pytest.Config, name: str, entries: dict[str, Any]) -> None:
    (config.rootpath / name).write_text(json.dumps(read_json(config, name) | entries, indent=2, sort_keys=True) + "\n")


def commit_of(item: pytest.Item) -> str:
    """Returns the earlier commit that a test needs, or an empty string."""
    marks = list(item.iter_markers("upgrade"))
    commits = {commit for mark in marks for commit in mark.args}
    if marks and (len(commits) != 1 or not commits <= FORMER_COMMITS.keys()):
        raise pytest.UsageError(f"{item.nodeid}: the marker upgrade takes one of {', '.join(FORMER_COMMITS)}")
    return next(iter(commits), "")


def select(config: pytest.Config, items: list[pytest.Item]) -> set[str]:
    """Returns the IDs of the tests in the requested suite."""
    automatic = {item.nodeid: item for item in items if not item.get_closest_marker("manual")}
    lengthy = {test: commit_of(item) for test, item in automatic.items() if item.get_closest_marker("lengthy")}
    if config.option.suite == "all":
        return set(automatic)
    if config.option.suite == "quick":
        return automatic.keys() - lengthy.keys()
    if config.option.suite == "essential":
        return {test for test in lengthy if automatic[test].get_closest_marker("essential")}
    indivisible = {test for test in lengthy if automatic[test].get_closest_marker("indivisible")}
    durations = read_json(config, DURATIONS_FILE)
    if config.option.suite == "soak":
        return longest_waiting(config, groups(lengthy, durations, indivisible))
    shares = divide(lengthy, durations, indivisible) or [Share("")]
    index = rotation_number(config) % len(shares)
    share = shares[index]
    config.stash[SUMMARY] = (
        f"rotation: share {index} of {len(shares)} (counted from 0) has {len(share.tests)} of {len(lengthy)} "
        f"lengthy tests and takes about {share.seconds} s"
    )
    return set(share.tests)


def pytest_addoption(parser: pytest.Parser) -> None:
    suites = ("quick", "essential", "soak", "rotation", "all")
    parser.addoption("--suite", choices=suites, help="Run a suite, and fail on undeclared skips")
    parser.addoption("--seconds", type=int, default=BUDGET_SECONDS, help="Limit the estimated time of the soak suite")
    parser.addoption("--record-durations", action="store_true", help=f"Update {DURATIONS_FILE} from this run")


def pytest_configure(config: pytest.Config) -> None:
    if hasattr(config, "workerinput"):
        # Each xdist worker has a subdirectory of the run's temporary directory.
        config.pluginmanager.register(MachineLock(pathlib.Path(config.option.basetemp).parent))
    elif config.option.record_durations or config.option.suite == "soak":
        config.pluginmanager.register(PassRecorder())


def pytest_report_header(config: pytest.Config) -> list[str]:
    return [f"rotation: E2E_ROTATION={rotation_number(config)}"] if config.option.suite == "rotation" else []


def pytest_report_collectionfinish(config: pytest.Config) -> list[str]:
    return [config.stash[SUMMARY]] if SUMMARY in config.stash else []


# This hook precedes the filters -m and -k, so that they see the implied marker and do not change the shares.
@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    for item in items:
        if any(not mark.args for mark in item.iter_markers("manual")):
            raise pytest.UsageError(f"{item.nodeid}: the marker manual takes a reason")
        if commit_of(item) or item.get_closest_marker("alone"):
            item.add_marker("lengthy")
    if config.option.suite:
        selected = select(config, items)
        config.hook.pytest_deselected(items=[item for item in items if item.nodeid not in selected])
        items[:] = [item for item in items if item.nodeid in selected]


class MachineLock:
    """A readers-writer lock between xdist workers, which a test marked `alone` holds exclusively."""

    def __init__(self, directory: pathlib.Path) -> None:
        self.directory = directory

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item: pytest.Item) -> Generator[None, object, object]:
        with open(self.directory / "machine.lock", "w") as machine:
            # A waiting test holds the turnstile, so that later tests cannot starve it.
            with open(self.directory / "turnstile.lock", "w") as turnstile:
                fcntl.flock(turnstile, fcntl.LOCK_EX)
                fcntl.flock(machine, fcntl.LOCK_EX if item.get_closest_marker("alone") else fcntl.LOCK_SH)
            return (yield)


class PassRecorder:
    """A recorder of when lengthy tests pass, and of their durations including setup and teardown."""

    def __init__(self) -> None:
        self.reports: dict[str, list[pytest.TestReport]] = collections.defaultdict(list)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if "lengthy" in report.keywords:
            self.reports[report.nodeid].append(report)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        durations = {
            test: math.ceil(sum(report.duration for report in reports))
            for test, reports in self.reports.items()
            if reports[-1].when == "teardown" and not any(report.failed for report in reports)
        }
        now = datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%dT%H:%MZ")
        # A suite allows only declared skips, and such a test must not stay at the front of the queue.
        if session.config.option.suite:
            update_json(session.config, LAST_PASSED_FILE, dict.fromkeys(durations, now))
        if session.config.option.record_durations:
            ran = {test: it for test, it in durations.items() if all(report.passed for report in self.reports[test])}
            update_json(session.config, DURATIONS_FILE, ran)
