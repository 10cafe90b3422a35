"""The subvolumes and bind mounts of one btrfs file system count as one disk."""

import json
import os
import pathlib
import shutil
from collections.abc import Iterator

import pytest

from servers import Server
from test_hung_disk import run
from test_server_status import screen, status

pytestmark = [
    pytest.mark.lengthy,
    pytest.mark.needs("btrfs"),
    pytest.mark.skipif(
        os.geteuid() != 0 or "btrfs" not in pathlib.Path("/proc/filesystems").read_text(),
        reason="needs root and a kernel with btrfs",
    ),
]


@pytest.fixture
def pool(tmp_path: pathlib.Path) -> Iterator[pathlib.Path]:
    """A file system with the disks of the server s1: three subvolumes, and a bind mount of a fourth."""
    image, root = tmp_path / "image", tmp_path / "pool"
    root.mkdir()
    run("truncate", "--size=16G", image)
    run("mkfs.btrfs", "-q", image)
    run("mount", "-o", "loop", image, root)
    try:
        (root / "s1/d4").mkdir(parents=True)
        for name in ("s1/d1", "s1/d2", "s1/d3", "other"):
            run("btrfs", "subvolume", "create", root / name)
        run("mount", "--bind", root / "other", root / "s1/d4")
        yield root
    finally:
        run("umount", "--recursive", "--lazy", root)


def test_subvolumes_share_their_space_and_their_device(pool: pathlib.Path) -> None:
    size = pytest.approx(shutil.disk_usage(pool).total, rel=0.1)

    with Server(pool) as server:
        shown = screen(server, "4/4 disks up")

        assert sum(node["capacity"] for node in status(server)["nodes"]) == size
        assert sum(it["total"] for it in json.loads(server.admin("/v1/usage"))["media"]) == size
        assert "DISKS_SHARE_DEVICE" in shown and "loop" in shown
