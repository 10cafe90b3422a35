#!/usr/bin/env python3
"""Prints the licences of all that is compiled into the program, each text once, with the crates that it is of."""

import json
import subprocess
from pathlib import Path

NAMES = ("licen", "copying", "copyright", "notice", "unlicense")
# Offered under another licence as well.
LEFT_OUT = {"rocksdb/COPYING", "zstd/COPYING"}


def shipped():
    """Crates that the program is linked with, and their folders."""
    tree = ["cargo", "tree", "--locked", "--package=quorate", "--edges=normal", "--prefix=none", "--format={p}"]
    linked = {tuple(line.split()[:2]) for line in subprocess.check_output(tree, text=True).splitlines() if line}
    metadata = json.loads(subprocess.check_output(["cargo", "metadata", "--locked", "--format-version=1"]))
    return [package for package in metadata["packages"] if (package["name"], f"v{package['version']}") in linked]


def main():
    texts = {}
    for package in sorted(shipped(), key=lambda package: package["name"]):
        name, folder = f"{package['name']} {package['version']}", Path(package["manifest_path"]).parent
        # Libraries in C lie one folder below.
        for file in sorted([*folder.glob("*"), *(folder.glob("*/*") if package["source"] else [])]):
            if file.is_file() and file.name.lower().startswith(NAMES) and str(file.relative_to(folder)) not in LEFT_OUT:
                texts.setdefault(file.read_text(errors="replace").strip(), set()).add(name)
        texts.setdefault(f"Licence: {package['license']}", set()).add(name)
    for text, crates in texts.items():
        print("=" * 100, ", ".join(sorted(crates)), "", text, "", sep="\n")


if __name__ == "__main__":
    main()
