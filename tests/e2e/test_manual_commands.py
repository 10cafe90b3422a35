"""Every `quorate` command line in the manual names existing subcommands and flags."""

import functools
import re
from collections.abc import Iterator

import pytest

from cluster import BINARY
from manual import ROOT, commands
from programs import run

# The binary at the start of a command, also after variables or inside a container.
INVOCATION = re.compile(
    r"(?:^|[|;&(]|\b(?:until|while|if|do|sudo(?: -u \S+)?|exec(?: -\w+)* \S+(?: --)?) )"
    r"\s*(?:\w+=\S* +)*(?:[^\s=]*(?:bin|release)/)?quorate ([^|;&)<>#]*)"
)


@functools.cache
def interface(*path: str) -> tuple[set[str], dict[str, bool], bool]:
    """Returns the subcommands of a command, whether each of its flags takes a value, and whether it has arguments."""
    text = run([BINARY, *path, "-h"])
    flags = {}
    for short, long, value in re.findall(r"(?m)^ +(?:(-\w), )?(--[\w-]+)( <)?", text):
        flags |= dict.fromkeys((short, long), bool(value))
    return set(re.findall(r"(?m)^  ([a-z][\w-]*)  ", text)), flags, "\nArguments:" in text


def unknown_word(arguments: str) -> str | None:
    path: list[str] = []
    words = iter(arguments.split())
    for word in words:
        subcommands, flags, has_arguments = interface(*path)
        if re.match(r"--?[a-z]", word):
            if word.partition("=")[0] not in flags:
                return word
            if flags.get(word):
                next(words, None)
        elif word in subcommands - {"help"}:
            path.append(word)
        elif not has_arguments and word != "help":
            # A placeholder stands for any subcommand.
            return word if word.islower() else None
    return None


def invocations(markdown: str) -> Iterator[str]:
    for command in commands(markdown):
        yield from INVOCATION.findall(re.sub(r"""'[^']*'|"(?!\$\(quorate)[^"]*\"""", "TEXT", command.text))


def test_the_manual_names_only_existing_subcommands_and_flags() -> None:
    # The command-line reference is generated from the parser.
    pages = {*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md")} - {ROOT / "docs/reference/cli.md"}
    found = [(page.relative_to(ROOT), line) for page in sorted(pages) for line in invocations(page.read_text())]

    wrong = [f"{page}: '{word}' in 'quorate {line}'" for page, line in found if (word := unknown_word(line))]

    assert not wrong, "\n".join(wrong)
    assert len(found) > 500, "most command lines were not recognized"


@pytest.mark.parametrize(
    "markdown",
    [
        "Run `quorate node\nmistake n1`.",
        "```sh\nuntil quorate -o json mistake | grep x; do :; done\n```",
        '```sh\neval "$(quorate mistake)"\n```',
        "```console\n$ docker exec q1 quorate node add n4 \\\n  --mistake=1\n```",
    ],
    ids=["span", "loop", "substitution", "continuation"],
)
def test_a_mistake_is_found(markdown: str) -> None:
    (line,) = invocations(markdown)

    assert "mistake" in str(unknown_word(line))
