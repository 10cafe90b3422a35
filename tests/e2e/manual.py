"""The commands in the manual, and a runner that executes them as an operator would."""

import dataclasses
import os
import pathlib
import pty
import re
import signal
import subprocess
import textwrap
import time
from collections.abc import Iterator
from typing import Self

from cluster import REGION, Node, clean_environment

ROOT = pathlib.Path(__file__).parents[2]
PATIENCE = 240
CODE = re.compile(r"```(?P<language>\w*)\n(?P<block>.*?) *```|`(?P<span>[^`]+)`", re.DOTALL)


@dataclasses.dataclass(eq=False)
class Command:
    """A line of a shell block with its sample output, or a code span in a sentence."""

    text: str
    is_in_block: bool = True
    output: list[str] = dataclasses.field(default_factory=list)


def commands(markdown: str) -> Iterator[Command]:
    for code in CODE.finditer(markdown):
        block = textwrap.dedent(code["block"] or "").replace("\\\n", " ")
        if code["span"]:
            yield Command(" ".join(code["span"].split()), is_in_block=False)
        elif code["language"] == "sh":
            yield from (Command(line) for line in block.splitlines() if line.strip())
        elif code["language"] == "console":
            for exchange in re.split(r"(?m)^\$ ", block)[1:]:
                text, *output = exchange.splitlines()
                yield Command(text, output=output)


def section(page: str, heading: str) -> str:
    """Returns the text between a heading and the next heading of any level."""
    parts = re.split(r"(?m)^##+ (.*)\n", (ROOT / "docs" / page).read_text())
    assert heading in parts, f"{page} has no section '{heading}'"
    return parts[parts.index(heading) + 1]


def shell(script: str, directory: pathlib.Path, **variables: str) -> tuple[int, str]:
    """Runs a script at a terminal whose user answers "y". Returns the exit code and all output."""
    environment = clean_environment(AWS_EC2_METADATA_DISABLED="true", HOME=str(directory), **variables)
    keyboard, terminal = pty.openpty()
    try:
        os.write(keyboard, b"y\n")
        with subprocess.Popen(
            ["bash", "-euc", script],
            cwd=directory,
            env=environment,
            stdin=terminal,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        ) as process:
            try:
                output = process.communicate(timeout=PATIENCE)[0]
            except subprocess.TimeoutExpired:
                os.killpg(process.pid, signal.SIGKILL)
                raise AssertionError(f"'{script}' did not finish: {process.communicate()[0][-3000:]}") from None
    finally:
        os.close(keyboard)
        os.close(terminal)
    return process.returncode, output


class Procedure:
    """One section of a runbook, whose commands a test selects by a few of their words.

    The commands must run in the order of the page, and every command in a code block must run. `names` replaces the
    page's placeholders and paths. `systemctl` acts on the test's node instead of a service.
    """

    def __init__(self, page: str, heading: str, node: Node, names: dict[str, object] | None = None) -> None:
        self.text, self.node, self.names = section(page, heading), node, names or {}
        self.remaining = list(commands(self.text))
        self.required = {command for command in self.remaining if command.is_in_block}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error: object, *_: object) -> None:
        assert error or not self.required, f"the test omits {[command.text for command in self.required]}"

    def run(self, words: str, on: Node | None = None, codes: tuple[int, ...] = (0,)) -> str:
        line = self._advance(words)
        code, output = execute(line, on or self.node)
        print(f"$ {line}\n{output[-1500:]}")
        assert code in codes, f"'{line}' exited with {code}: {output}"
        return output

    def wait(self, words: str, *shown: str, gone: tuple[str, ...] = (), on: Node | None = None) -> str:
        """Repeats a command until it shows some texts and no longer shows others, or without texts, until it succeeds.

        The section must mention each text, so that a page cannot wait for a message that was reworded.
        """
        prose = " ".join(self.text.split())
        assert all(text in prose for text in shown + gone), f"the section does not mention all of {shown + gone}"
        line, deadline = self._advance(words), time.monotonic() + PATIENCE
        # The codes 3 and 4 accompany a complete report.
        codes = (0, 3, 4) if shown or gone else (0,)
        while True:
            code, output = execute(line, on or self.node)
            if code in codes and all(text in output for text in shown) and not any(text in output for text in gone):
                print(f"$ {line}\n{output}")
                return output
            assert time.monotonic() < deadline, f"'{line}' still exits with {code}: {output}"
            time.sleep(0.5)

    def _advance(self, words: str) -> str:
        """Returns the first command with these words, from the previous command on."""
        index = next((i for i, command in enumerate(self.remaining) if words in command.text), None)
        assert index is not None, f"no command with '{words}' follows in the section"
        del self.remaining[:index]
        self.required.discard(self.remaining[0])
        line = self.remaining[0].text
        for name, value in self.names.items():
            line = line.replace(name, str(value))
        # Runbooks erase directories, so an edited page must never reach a real installation.
        outside = re.search(r"""[\s"'=]/""", line.replace(str(self.node.cluster.folder), "."))
        assert not outside, f"'{line}' names a path outside the test's directory"
        return line


def execute(line: str, node: Node) -> tuple[int, str]:
    """Runs a command line on the machine of a node."""
    if "systemctl" in line:
        steps = {
            "systemctl stop quorate": [node.stop],
            "systemctl start quorate": [node.start],
            "systemctl restart quorate": [node.stop, node.start],
        }
        for step in steps[line]:
            step()
        return 0, ""
    return shell(
        f'quorate() {{ "$BINARY" "$@"; }}\n{line}',
        node.cluster.folder,
        BINARY=os.path.abspath(node.binary),
        QUORATE_ADMIN_URL=node.admin_url,
        QUORATE_ADMIN_TOKEN=node.cluster.token,
        AWS_ENDPOINT_URL=node.endpoint,
        AWS_ACCESS_KEY_ID=node.cluster.key[0],
        AWS_SECRET_ACCESS_KEY=node.cluster.key[1],
        AWS_DEFAULT_REGION=REGION,
    )
