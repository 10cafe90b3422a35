"""Takeovers of installations that are drawn from everything that MinIO offers.

Every caller must get MinIO's answer, unless Quorate named the difference before it started. `E2E_SEED` draws other
combinations. `-k CASE` selects the installation with that case, and `E2E_CASES=CASE,...` omits all other cases."""

import contextlib
import json
import os
import pathlib
import random
import re
import subprocess
from typing import Any

import pytest

from answers import Answers, assert_same, attempt
from cluster import PATIENCE_SECONDS, until
from installations import Case, Installation
from minio_clients import SDKS
from minio_server import RELEASES, Minio, s3_client
from takeover_cases import CASES

pytestmark = [
    pytest.mark.lengthy,
    pytest.mark.needs("minio", "mc"),
    pytest.mark.filterwarnings("ignore::urllib3.exceptions.InsecureRequestWarning"),
]


def draw(seed: int, cases: list[Case]) -> list[list[Case]]:
    """Distributes the cases at random over about as few installations as their claims allow."""
    chance = random.Random(seed)
    installations: list[list[Case]] = []
    for case in sorted(chance.sample(cases, len(cases)), key=lambda it: -len(it.claims)):
        fitting = [it for it in installations if all(map(case.fits, it))]
        if not fitting:
            installations.append([])
        chance.choice(fitting or installations[-1:]).append(case)
    return installations


SELECTED = [it for it in CASES if it.name in os.environ.get("E2E_CASES", it.name).split(",")]
INSTALLATIONS = draw(int(os.environ.get("E2E_SEED", "1")), SELECTED)


def mentions(case: Case, lines: list[str]) -> list[str]:
    return [it for it in lines if case.word and re.search(case.word, it, re.IGNORECASE)]


class Operator:
    """The steps of the manual. It collects the faults that do not prevent the next step."""

    def __init__(self, installation: Installation) -> None:
        self.it, self.server, self.cases = installation, installation.server, installation.cases
        self.server.env |= installation.variables
        self.flags = list(installation.flags)
        # The variables and flags that Quorate rejected, and the lines of the check.
        self.rejected: list[str] = []
        self.listed: list[str] = []
        self.report: Any = None
        self.faults: list[str] = []

    def expect(self, holds: object, fault: str) -> None:
        if not holds:
            self.faults.append(fault)

    def remove_rejected(self, message: str) -> bool:
        """Removes the variables and flags that an error names, and returns whether there were any."""
        words = set(re.findall(r"[\w-]+", message))
        optional = {f"MINIO_{name}" for case in self.cases for name in case.variables} - {"MINIO_KMS_SECRET_KEY"}
        variables = sorted(words & optional & set(self.server.env))
        # Quorate's own `--config` takes another format, so that error names only the file.
        flags = [it for it in self.flags if it.partition("=")[0] in words or it.removeprefix("--config=") in message]
        for name in variables:
            del self.server.env[name]
        self.flags = [it for it in self.flags if it not in flags]
        self.rejected += variables + flags
        return bool(variables or flags)

    def check(self) -> None:
        while (
            done := self.server.local_cli("migrate", "check", *self.server.arguments, "-o", "json")
        ).returncode not in (0, 3):
            assert self.remove_rejected(done.stderr), done.stderr
        self.report = report = json.loads(done.stdout)
        plan, damaged = report["plan"], {it.bucket for it in self.cases if it.word}
        findings = [
            it
            for it in report["buckets"]
            if it["unreadable"] or it["problems"] or it["dropped"] or it["leftovers"]["files"]
        ]
        self.listed = [*plan["not_kept"], *plan["notes"], *map(json.dumps, findings), *report["leftovers"]["paths"]]
        self.expect(
            done.returncode == 3 or not (plan["not_kept"] or findings), "the check listed losses, but exited with 0"
        )
        for found in findings:
            self.expect(any(f'"{it}"' in json.dumps(found) for it in damaged), f"an intact bucket is listed: {found}")
        for line in plan["not_kept"]:
            is_expected = line.endswith("[settings]") or any(mentions(it, [line]) for it in self.cases)
            self.expect(is_expected, f"no case explains this loss: {line}")

    def launch(self, kinds: list[str]) -> str | None:
        """Starts the takeover with these kinds of losses, and returns the output if the server exits."""
        before = len(self.server.log()) if self.server.process else 0
        self.server.launch("--take-over", *self.flags, *([f"--skip-unsupported={','.join(kinds)}"] if kinds else []))
        until(lambda: not self.server.alive() or self.server.responds("/metrics"), PATIENCE_SECONDS, self.server.tail)
        return None if self.server.alive() else self.server.log()[before:]

    def start(self) -> None:
        """Checks and starts, and requires a refusal for each kind of loss that is not accepted."""
        while True:
            self.check()
            kinds = self.report["plan"]["unaccepted"]
            # The last attempt accepts all kinds.
            for omitted in [*kinds, None]:
                output = self.launch([it for it in kinds if it != omitted])
                if output is None:
                    self.expect(omitted is None, f"the server started although {omitted} was not accepted")
                    self.server.start()
                    return
                if omitted is None or "--skip-unsupported" not in output:
                    assert self.remove_rejected(output.partition("error:")[2]), output
                    break
                self.expect(
                    not any(self.it.server.directory.glob("d*/.quorate")), "a refused start wrote to the drives"
                )

    def is_named(self, case: Case) -> bool:
        if mentions(case, self.rejected):
            return True
        losses = mentions(case, self.report["plan"]["not_kept"])
        return any(it.endswith(f"[{case.kind}]") for it in losses) if case.kind else bool(mentions(case, self.listed))

    def compare(self, expected: Answers, moment: str) -> None:
        excused = [it.affects or rf"{it.bucket}[ /]" for it in self.cases if self.is_named(it)]
        excused += [it.harmless for it in self.cases if it.harmless]
        actual = self.it.answers(self.server.s3_url.removeprefix("http://"))
        names = [name for name in actual | expected if not any(re.search(it, name) for it in excused)]
        try:
            assert_same(*({name: side.get(name, "absent") for name in names} for side in (actual, expected)))
        except AssertionError as error:
            self.faults.append(f"{moment}: {error}")

    def migrate(self, *arguments: str) -> tuple[int, Any]:
        done = self.server.cli("migrate", *arguments, "-o", "json")
        return done.returncode, json.loads(done.stdout)

    def files(self) -> set[pathlib.Path]:
        return {
            it for drive in self.it.drives for it in drive.rglob("*") if ".quorate" not in it.parts and it.is_file()
        }

    def wait_for_copy(self) -> None:
        _, status = self.migrate("status", "--wait")
        if status["state"] == "blocked" and any(it["unreadable"] for it in self.report["buckets"]):
            self.migrate("compare", "--skip-failed")
            _, status = self.migrate("status", "--wait")
        assert status["state"] == "ready", status

    def return_to_minio(self) -> None:
        assert self.server.stop() == 0
        self.it.start_minio()
        self.it.run("change")
        self.it.stop_minio()
        assert self.launch(self.report["plan"]["unaccepted"]) is None, self.server.tail()

    def expect_blocked(self, reasons: list[tuple[str, str]]) -> None:
        before = self.files()
        if any(field == "changed" for field, _ in reasons):
            until(lambda: self.server.cli("migrate", "status", check=False).returncode == 3, 20, self.server.tail)
            self.expect(not self.server.responds("/health/ready"), "the server is ready with stale settings")
            refused = attempt(s3_client(self.server.s3_url, self.it.root).list_buckets)
            self.expect(refused == {"Error": 503}, "the S3 port serves with stale settings")
        else:
            self.server.wait_ready()
        code, status = self.migrate("finish", "--yes")
        self.expect((code, status["state"]) == (3, "blocked"), f"the finish was not blocked: {status}")
        named = {
            "changed": status["changed"],
            "buckets": [it["key"] for at in status["buckets"] for it in at["problems"]],
        }
        for field, word in reasons:
            self.expect(re.search(word, str(named[field])), f"the status omits {word}: {named}")
        self.expect(self.files() == before, "a blocked finish removed files")

    def finish(self) -> None:
        before = self.files()
        self.server.cli("migrate", "finish", check=False)
        self.expect(self.files() == before, "the finish removed files without a confirmation")
        _, status = self.migrate("finish", "--yes")
        assert status["state"] == "finished", status
        remaining = self.files()
        for path, content in self.it.unaccounted.items():
            self.expect(path in remaining and path.read_bytes() == content, f"the finish removed {path}")
        self.expect(not remaining or status["leftovers"]["files"], f"the status omits the leftovers {remaining}")
        self.expect(self.it.unaccounted or not remaining, f"the finish left {remaining}")


@pytest.mark.parametrize("cases", INSTALLATIONS, ids=lambda cases: "+".join(it.name for it in cases))
def test_callers_get_minios_answers_or_were_warned(
    cases: list[Case], tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # One case has more metadata entries than Python accepts in a response.
    monkeypatch.setattr("http.client._MAXHEADERS", 200)
    with contextlib.ExitStack() as stack:
        installation = Installation(tmp_path, cases, stack)
        expected = installation.build()
        operator = Operator(installation)
        stack.callback(lambda: print(*operator.faults, "Listed:", *operator.rejected, *operator.listed, sep="\n"))

        operator.start()
        for case in cases:
            operator.expect(not case.is_loss or operator.is_named(case), f"{case.name} was not named {case.kind}")
        operator.wait_for_copy()
        operator.compare(expected, "before the finish")
        if any(it.change for it in cases):
            operator.return_to_minio()
        if reasons := [it.blocks for it in cases if it.blocks]:
            operator.expect_blocked(reasons)
        else:
            operator.server.wait_ready()
            operator.finish()
            operator.compare(expected, "after the finish")

    if operator.faults:
        pytest.fail("\n".join(operator.faults), pytrace=False)


def test_every_subsystem_and_flag_has_a_case(tmp_path: pathlib.Path) -> None:
    with Minio("2025", [f"{tmp_path}/d{{1...4}}"], tmp_path / "home") as minio:
        subsystems = set(re.findall(r'"key": *"(\w+)"', minio.mc("mc admin config set store --json")))
    usage = subprocess.check_output([SDKS / RELEASES["2025"] / "bin/minio", "server", "--help"], text=True)
    # Every server of these tests has the first two flags.
    flags = set(re.findall(r"^  (--[\w-]+)", usage, re.MULTILINE)) - {"--address", "--quiet", "--help"}

    assert subsystems == {re.split("[ :]", it.config)[0] for it in CASES if it.config}
    assert flags and flags <= {flag.partition("=")[0] for it in CASES for flag in it.flags}
    assert len({it.name for it in CASES}) == len(CASES)
