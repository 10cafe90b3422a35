"""Writes measurements into the marked sections of README.md and docs/benchmarks.md."""

import os
import re
import textwrap
from pathlib import Path

import contenders

README = contenders.ROOT / "README.md"
MANUAL = contenders.ROOT / "docs/benchmarks.md"


def replace_section(page: Path, name: str, paragraphs: list[str]) -> None:
    before, start, rest = page.read_text().partition(f"<!-- Start of generated results: {name} -->")
    _, end, after = rest.partition(f"<!-- End of generated results: {name} -->")
    if not end:
        raise ValueError(f"{page} has no markers for the section '{name}'")
    page.write_text("\n\n".join([before + start, *paragraphs, end + after]))


def wrap(text: str) -> str:
    return textwrap.fill(text, 120, break_on_hyphens=False, break_long_words=False)


def hardware() -> str:
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    return f"{os.cpu_count()} cores ({model[1] if model else os.uname().machine}) and {memory:.0f} GiB of memory"


def provenance(build: str, versions: dict[str, str]) -> str:
    stores = ", ".join(map(" ".join, versions.items()))
    return f"- **Build:** {build}.\n- **Hardware:** {hardware()}.\n- **Stores:** {stores}."
