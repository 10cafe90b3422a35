#!/usr/bin/env python3
"""Compares the machine code of each product crate with its limit, because the build time follows the size of the code.

`make code-size` passes Cargo's JSON messages on standard input, and the file with the limits as the only argument.
"""

import json
import pathlib
import subprocess
import sys
import tomllib
from collections.abc import Iterable

SOURCES = pathlib.Path(__file__).resolve().parents[1] / "src"


def libraries(messages: Iterable[str]) -> dict[str, str]:
    """Returns the archive of each crate in a directory of `src/`, by the name of that directory."""
    found: dict[str, str] = {}
    for message in map(json.loads, messages):
        if message["reason"] != "compiler-artifact":
            continue
        directory = pathlib.Path(message["manifest_path"]).resolve().parent
        archives = [name for name in message["filenames"] if name.endswith(".rlib")]
        if directory.parent == SOURCES and archives:
            found[directory.name] = archives[0]
    return found


def kilobytes_of_code(archive: str) -> int:
    listing = subprocess.run(["size", "-A", archive], capture_output=True, text=True, check=True).stdout
    # Each function has a section of its own, which an incremental build repeats in several code generation units.
    sizes = dict(line.split()[:2] for line in listing.splitlines() if line.startswith(".text."))
    return sum(map(int, sizes.values())) // 1000


def problems(sizes: dict[str, int], limits: dict[str, int]) -> list[str]:
    found = [f"{name} has a limit, but no code was found for it" for name in limits if not sizes.get(name)]
    for name, size in sizes.items():
        if name not in limits:
            found.append(f"{name} has {size} kB of code, but no limit")
        elif size > limits[name]:
            found.append(f"{name} has {size} kB of code, which exceeds its limit of {limits[name]} kB")
    return found


def main(path: str) -> int:
    limits = tomllib.loads(pathlib.Path(path).read_text(encoding="utf-8-sig"))
    sizes = {name: kilobytes_of_code(archive) for name, archive in sorted(libraries(sys.stdin).items())}
    for name, size in sizes.items():
        print(f"{name:<12}{size:>7} kB of {limits.get(name, 0):>6}")
    print(f"{'total':<12}{sum(sizes.values()):>7} kB")
    found = problems(sizes, limits)
    for problem in found:
        print(f"code-size: {problem}; see {path} for the remedies", file=sys.stderr)
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
