"""Limits the page cache without privileges, by occupying all but a given amount of the available memory.

The ballast follows the memory use of other processes, and ends with its parent. Swap defeats it.
"""

import contextlib
import mmap
import select
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

BLOCK_BYTES = 32 << 20


def proc_field(path: str, name: str) -> int:
    """Returns the number after `name:` in a file under /proc."""
    return int(Path("/proc", path).read_text().partition(f"\n{name}:")[2].split()[0])


def adjust(blocks: list[mmap.mmap], target: int) -> None:
    while (surplus := proc_field("meminfo", "MemAvailable") * 1024 - target) > BLOCK_BYTES:
        blocks.append(mmap.mmap(-1, BLOCK_BYTES, flags=mmap.MAP_PRIVATE | mmap.MAP_POPULATE))
    for _ in range(min(len(blocks), -surplus // BLOCK_BYTES)):
        blocks.pop().close()


@contextlib.contextmanager
def page_cache_limit(target: int) -> Iterator[None]:
    with subprocess.Popen([sys.executable, __file__, str(target)], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as it:
        if it.stdout and it.stdout.readline():
            yield
            if it.poll() is None:
                return
        raise RuntimeError("the process that limits the page cache was killed; raise --page-cache, or set it to 0")


def main() -> None:
    # If memory runs out, the kernel must kill this process and no other.
    Path("/proc/self/oom_score_adj").write_text("1000")
    blocks: list[mmap.mmap] = []
    target = int(sys.argv[1])
    adjust(blocks, target)
    print("ready", flush=True)
    while not select.select([sys.stdin], [], [], 0.1)[0]:
        adjust(blocks, target)


if __name__ == "__main__":
    main()
