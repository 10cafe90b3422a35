"""A start never destroys or replaces data.

Each file and directory of a stopped node or server is removed, emptied and truncated in turn. The start must serve
everything or refuse with a remedy, and must serve everything once the file is back. `E2E_SEED` varies the sample.
"""

import contextlib
import os
import pathlib
import random
import re
import shutil
from collections.abc import Callable, Iterator
from typing import Any

import botocore.exceptions
import pytest

from cluster import PATIENCE_SECONDS, until
from content import KIB, MIB, data, digest
from servers import Server

SIZES = [0, 100, 8 * KIB, 40 * KIB, 700 * KIB, 2 * MIB]
REMEDY = re.compile(r"put .*back|restore", re.IGNORECASE)


def remove(path: pathlib.Path) -> None:
    if path.is_dir():
        shutil.rmtree(path)
    else:
        path.unlink()


def empty(path: pathlib.Path) -> None:
    if path.is_dir():
        shutil.rmtree(path)
        path.mkdir()
    else:
        os.truncate(path, 0)


def halve(path: pathlib.Path) -> None:
    os.truncate(path, path.stat().st_size // 2)


def cut_last_byte(path: pathlib.Path) -> None:
    os.truncate(path, max(path.stat().st_size - 1, 0))


Damage = Callable[[pathlib.Path], None]
Case = tuple[pathlib.Path, Damage]


class Store:
    """A stopped sole node or server with rows in table files and in its log, and a copy of its directories."""

    def __init__(self, directory: pathlib.Path, disks: int, **env: str) -> None:
        self.server = server = Server(directory, disks=disks, env={"QUORATE_STORE__SEGMENT_SIZE": "1MiB", **env})
        server.env["QUORATE_S3__TLS_LISTEN"] = f"{server.host}:9503"
        if disks == 1:
            server.arguments = [str(server.disks[0])]
            del server.env["QUORATE_NODE__SERVER"]
        self.original = directory / "original"
        self.ledger: dict[tuple[str, str], str] = {}
        self.keys: list[str] = []
        for bucket in ("flushed", "logged"):
            with server:
                self.fill(bucket)
                assert server.stop() == 0
        self.save()

    def fill(self, bucket: str) -> None:
        s3 = self.server.s3(attempts=4)
        s3.create_bucket(Bucket=bucket)
        self.server.cli("key", "create", f"key-of-{bucket}")
        self.keys.append(f"key-of-{bucket}")
        s3.put_object(Bucket=bucket, Key="deleted", Body=data(bucket, 40 * KIB))
        for size in SIZES:
            body = data(f"{bucket} {size}", size)
            s3.put_object(Bucket=bucket, Key=str(size), Body=body)
            self.ledger[bucket, str(size)] = digest(body)
        s3.delete_object(Bucket=bucket, Key="deleted")

    def save(self) -> None:
        shutil.rmtree(self.original, ignore_errors=True)
        for disk in self.server.disks:
            # These files only reserve space, and copying them would take most of the time.
            for reserve in disk.glob("reserve-*"):
                os.truncate(reserve, 2)
            shutil.copytree(disk, self.original / disk.name)

    def cases(self) -> list[Case]:
        """Returns each damage to each path below the first disk."""
        first = self.original / "d1"
        return [
            (path.relative_to(first), damage)
            for path in sorted(first.rglob("*"))
            for damage in ([remove, empty] if path.is_dir() else [remove, empty, halve, cut_last_byte])
        ]

    def sample(self, kinds: str) -> list[Case]:
        """Returns one case for each kind of path whose name matches `kinds`."""
        cases = [case for case in self.cases() if re.search(kinds, str(case[0]))]
        random.Random(os.environ.get("E2E_SEED", "1")).shuffle(cases)
        return list({kind_of(path): (path, damage) for path, damage in cases}.values())

    def counterpart(self, disk: pathlib.Path, path: pathlib.Path) -> pathlib.Path:
        """Returns the path of `disk` that corresponds to one of the first disk, whose files have other numbers."""

        def of_kind(root: pathlib.Path) -> list[pathlib.Path]:
            paths = (it.relative_to(root) for it in sorted(root.rglob("*")))
            return [it for it in paths if kind_of(it) == kind_of(path)]

        own = of_kind(self.original / disk.name)
        return own[min(of_kind(self.original / "d1").index(path), len(own) - 1)]

    def reset(self) -> None:
        for disk in self.server.disks:
            shutil.rmtree(disk, ignore_errors=True)
            shutil.copytree(self.original / disk.name, disk)

    def put_back(self, disk: pathlib.Path, path: pathlib.Path) -> None:
        source = self.original / disk.name / path
        if source.is_dir():
            shutil.copytree(source, disk / path, dirs_exist_ok=True)
        else:
            shutil.copy2(source, disk / path)

    @contextlib.contextmanager
    def started(self, *flags: str, may_refuse: bool = False) -> Iterator[bool]:
        """Starts the store, and yields whether it became ready instead of exiting.

        A server keeps running while any disk can start. With `may_refuse`, it may also stay unready.
        """
        server = self.server

        def has_lost_quorum() -> bool:
            with contextlib.suppress(OSError):
                return may_refuse and 2 * server.states().count("failed") > len(server.disks)
            return False

        (server.directory / "log").unlink()
        server.launch(*flags)
        try:
            until(
                lambda: not server.alive() or server.responds("/health/ready") or has_lost_quorum(),
                PATIENCE_SECONDS,
                server.tail,
            )
            yield server.alive() and server.responds("/health/ready")
        finally:
            server.kill()

    def contents(self) -> dict[tuple[str, str], str]:
        s3, found = self.server.s3(attempts=4), {}
        for bucket in (it["Name"] for it in s3.list_buckets()["Buckets"]):
            for key in (it["Key"] for it in s3.list_objects_v2(Bucket=bucket).get("Contents", [])):
                found[bucket, key] = digest(s3.get_object(Bucket=bucket, Key=key)["Body"].read())
        return found

    def assert_serves_everything(self) -> None:
        assert self.contents() == self.ledger
        listed = self.server.cli("key", "list").stdout
        assert all(key in listed for key in self.keys), listed

    def try_damage(self, disks: list[pathlib.Path], path: pathlib.Path, damage: Damage) -> None:
        self.reset()
        targets = [(disk, self.counterpart(disk, path)) for disk in disks]
        for disk, own in targets:
            damage(disk / own)
        with self.started(may_refuse=len(disks) > 1) as is_ready:
            if is_ready:
                self.assert_serves_everything()
            else:
                assert len(disks) == len(self.server.disks), f"one disk stopped the server: {self.server.tail()}"
                assert REMEDY.search(self.server.log().rpartition("error: ")[2]), self.server.tail()
            assert "panicked" not in self.server.log()
        # Without its final newline, this file is intact. The start advanced it, so the original would be a rollback.
        if not (is_ready and (path.name, damage) == ("identity.json", cut_last_byte)):
            for disk, own in targets:
                self.put_back(disk, own)
        with self.started() as is_ready:
            assert is_ready, f"putting it back did not help: {self.server.tail()}"
            self.assert_serves_everything()
            if len(disks) < len(self.server.disks):
                until(lambda: set(self.server.states()) == {"ready"}, PATIENCE_SECONDS, self.server.tail)

    def check(self, disks: list[pathlib.Path], cases: list[Case]) -> None:
        assert cases
        failures = []
        for path, damage in cases:
            try:
                self.try_damage(disks, path, damage)
            except (AssertionError, botocore.exceptions.ClientError, botocore.exceptions.BotoCoreError) as error:
                failures.append(f"{damage.__name__} {path}: {str(error)[-700:]}")
        assert not failures, "\n\n".join(failures)


def kind_of(path: pathlib.Path) -> str:
    return re.sub(r"\d+", "N", str(path))


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Store:
    return Store(tmp_path_factory.mktemp("node"), 1, QUORATE_STORE__BLOB_FILES="true")


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Store:
    return Store(tmp_path_factory.mktemp("server"), 4)


def test_a_sole_node_with_each_kind_of_file_damaged(node: Store) -> None:
    node.check(node.server.disks, [(pathlib.Path("meta/CURRENT"), remove), *node.sample("")])


def test_a_server_with_files_damaged_on_all_disks(server: Store) -> None:
    server.check(server.server.disks, server.sample(r"\.log$|^segments$|server\.json$"))


def test_a_server_that_starts_without_most_of_its_disks_is_unready(server: Store) -> None:
    server.reset()
    for disk in server.server.disks[1:]:
        remove(disk / "meta/CURRENT")

    with server.started(may_refuse=True):
        server.server.wait_state(server.server.disks[0], "unready")
        until(lambda: "too few for a quorum" in str(server.server.report()), PATIENCE_SECONDS, server.server.tail)
        assert not server.server.responds("/health/ready")
        for disk in server.server.disks[1:]:
            server.put_back(disk, pathlib.Path("meta/CURRENT"))
        server.server.wait_ready()
        server.assert_serves_everything()


def test_a_server_restores_the_segments_of_one_disk(server: Store) -> None:
    server.check(server.server.disks[:1], server.sample("^segments$"))


def test_an_operator_can_accept_the_loss_of_a_segment(node: Store) -> None:
    def status_of(s3: Any, bucket: str, key: str) -> int:
        try:
            assert digest(s3.get_object(Bucket=bucket, Key=key)["Body"].read()) == node.ledger[bucket, key]
        except botocore.exceptions.ClientError as error:
            return int(error.response["ResponseMetadata"]["HTTPStatusCode"])
        return 200

    node.reset()
    (disk,), path = node.server.disks, pathlib.Path("segments/0000000001.seg")
    remove(disk / path)
    with node.started() as is_ready:
        assert not is_ready and path.name in node.server.log() and "--accept-loss" in node.server.log()

    for flags in (["--accept-loss"], []):
        with node.started(*flags) as is_ready:
            assert is_ready, node.server.tail()
            assert [status_of(node.server.s3(), it, str(40 * KIB)) for it in ("flushed", "logged")] == [503, 200]

    node.put_back(disk, path)
    with node.started():
        node.assert_serves_everything()


def test_a_sole_node_needs_its_data_directory_and_the_segments_of_its_further_disks(tmp_path: pathlib.Path) -> None:
    (tmp_path / "disk").mkdir()
    store = Store(tmp_path, 1, QUORATE_NODE__DISKS=str(tmp_path / "disk"))

    empty(store.server.disks[0])

    with store.started() as is_ready:
        assert not is_ready and "mount the data directory" in store.server.log()
    store.reset()
    segment = min((tmp_path / "disk").glob("*.seg"))
    moved = segment.rename(tmp_path / "moved")
    with store.started() as is_ready:
        assert not is_ready and segment.name in store.server.log()
    moved.rename(segment)
    with store.started():
        store.assert_serves_everything()


def test_a_sole_node_does_not_start_anew_beside_its_backups(tmp_path: pathlib.Path) -> None:
    (tmp_path / "metadata-backups/1700000000").mkdir(parents=True)
    env = {"QUORATE_NODE__METADATA_BACKUP_DIR": str(tmp_path), "QUORATE_NODE__SERVER": ""}
    server = Server(tmp_path, disks=1, env=env)

    assert "mount the data directory" in server.local_cli("server", str(server.disks[0])).stderr


@pytest.mark.lengthy
@pytest.mark.parametrize("damage", [remove, empty, halve, cut_last_byte])
def test_every_file_of_a_sole_node(node: Store, damage: Damage) -> None:
    node.check(node.server.disks, [case for case in node.cases() if case[1] is damage])


@pytest.mark.lengthy
@pytest.mark.parametrize("damage", [remove, empty, halve, cut_last_byte])
@pytest.mark.parametrize("disks", [1, 4])
def test_every_file_of_a_server(server: Store, disks: int, damage: Damage) -> None:
    server.check(server.server.disks[:disks], [case for case in server.cases() if case[1] is damage])


@pytest.mark.lengthy
def test_the_logs_of_a_killed_node(tmp_path: pathlib.Path) -> None:
    store = Store(tmp_path, 1)
    with store.server:
        store.fill("killed")
    store.save()

    # A cut within the last write of a killed node looks like a write that was never acknowledged.
    cases = [case for case in store.cases() if case[1] is not cut_last_byte]
    store.check(store.server.disks, [case for case in cases if re.search(r"\.log|\.seg$|MANIFEST", case[0].name)])
