"""The usable and the free space in `quorate status`, compared with the bytes that fit on real file systems."""

import contextlib
import json
import pathlib
import shutil
import time
from collections.abc import Iterator
from typing import Any

import pytest
from botocore.exceptions import ClientError

from cluster import until
from content import MIB, data
from servers import Server
from test_hung_disk import mounted
from test_server_changes import WAIT, run
from test_server_process import needs_root

pytestmark = [pytest.mark.lengthy, needs_root]

# The size is a whole number of stripes in each code, because a partial stripe needs relatively more parity.
BODY = data("body", 3 * MIB)
TOLERANCE = 0.05
# After a rebalance, dead bytes and the files of the metadata store vary by several percent of such a small disk.
GROWN_TOLERANCE = 0.1


class Bucket:
    """A bucket that counts the bytes of its acknowledged objects."""

    def __init__(self, server: Server) -> None:
        self.server, self.s3, self.stored = server, server.s3(), 0
        self.s3.create_bucket(Bucket="filled")

    def put(self) -> bool:
        """Writes one more object, and returns whether it found space on all its disks."""
        try:
            self.s3.put_object(Bucket="filled", Key=str(self.stored), Body=BODY)
        except ClientError as error:
            if error.response["Error"]["Code"] != "InsufficientStorage":
                raise
            return False
        self.stored += len(BODY)
        # The other disks may accept a write that a full disk rejects, and the status reports that disk only later.
        log = self.server.log()
        return log.count("started rejecting client writes") == log.count("resumed accepting client writes")

    def fill(self) -> int:
        """Writes until the first disk is full, and returns the total size of the objects."""
        while self.put():
            pass
        return self.stored


@contextlib.contextmanager
def server_on(directory: pathlib.Path, sizes: list[int]) -> Iterator[Server]:
    """Mounts file systems with `sizes` in MiB, and starts a server on the first four."""
    with contextlib.ExitStack() as stack:
        for number, size in enumerate(sizes, 1):
            image = directory / f"d{number}.img"
            stack.callback(image.unlink, missing_ok=True)
            stack.enter_context(mounted(image, directory / "s1" / f"d{number}", size * MIB))
        yield stack.enter_context(Server(directory, env={"QUORATE_STORE__READ_GRACE": "1m"}))


def summary(server: Server) -> Any:
    return json.loads(server.cli("status", "-o", "json", check=False).stdout)["storage"]["summary"]


def wait_for_figure(server: Server, name: str, expected: object) -> None:
    """Waits for a figure, because the disks publish their free space only periodically."""

    def message() -> str:
        return f"{name} is not {expected}: {summary(server)}"

    until(lambda: summary(server)[name] == expected, 90, message, lambda: time.sleep(0.5))


def has_published_free_space(server: Server) -> bool:
    disks = json.loads(server.admin("/v1/storage"))["servers"][0]["disks"]
    return all(disk["free"] == pytest.approx(shutil.disk_usage(disk["path"]).free, abs=MIB) for disk in disks)


def grow(server: Server, disks: int) -> Bucket:
    """Stores 99 MiB as 2+2, and then adds disks until the server has `disks`."""
    bucket = Bucket(server)
    assert all(bucket.put() for _ in range(33))
    for number in range(5, disks + 1):
        run(server, "disk", "add", server.directory / f"d{number}", "--yes", *WAIT)
    return bucket


def test_unequal_disks_hold_the_usable_space(tmp_path: pathlib.Path) -> None:
    with server_on(tmp_path, [256, 128, 192, 256]) as server:
        bucket = Bucket(server)
        empty = summary(server)

        stored = pytest.approx(bucket.fill(), rel=TOLERANCE)

        assert empty["usable"] == stored
        assert empty["free"] == stored
        wait_for_figure(server, "free", pytest.approx(0, abs=len(BODY)))
        wait_for_figure(server, "usable", stored)


def test_the_files_of_other_programs_are_not_usable_space(tmp_path: pathlib.Path) -> None:
    with server_on(tmp_path, [128] * 4) as server:
        (server.disks[2] / "foreign").write_bytes(bytes(30 * MIB))

        wait_for_figure(server, "usable", pytest.approx(Bucket(server).fill(), rel=TOLERANCE))


def test_a_grown_server_holds_the_usable_space_after_reencoding(tmp_path: pathlib.Path) -> None:
    with server_on(tmp_path, [128] * 6) as server:
        bucket = grow(server, 6)
        until(lambda: server.metric("quorate_reencoded_bytes_total") >= bucket.stored, 120, server.tail)
        grown = summary(server)
        assert grown["code"] == "4+2"

        # The replaced fragments are kept for downloads in progress. A disk that they fill makes objects replicated.
        until(
            lambda: summary(server)["free"] + bucket.stored >= grown["usable"] * (1 - TOLERANCE),
            240,
            lambda: f"the replaced fragments are not freed: {summary(server)}",
            lambda: time.sleep(2),
        )

        assert bucket.fill() >= grown["usable"] * (1 - GROWN_TOLERANCE)
        wait_for_figure(server, "usable", pytest.approx(bucket.stored, rel=GROWN_TOLERANCE))


def test_a_grown_server_that_keeps_an_older_code_holds_the_free_space(tmp_path: pathlib.Path) -> None:
    with server_on(tmp_path, [128] * 5) as server:
        bucket = grow(server, 5)
        until(lambda: has_published_free_space(server), 90, server.tail, lambda: time.sleep(0.5))
        before, grown = bucket.stored, summary(server)
        assert grown["code"] == "3+2"

        added = bucket.fill() - before

        assert server.metric("quorate_reencoded_bytes_total") == 0
        assert grown["free"] == pytest.approx(added, abs=GROWN_TOLERANCE * grown["usable"])
