"""A node without redundancy: its notice, its default capacity and its metadata backups."""

import json
import pathlib
import shutil
import tempfile
from collections.abc import Callable

import pytest

from cluster import PATIENCE_SECONDS, Cluster, until
from test_disks import BUCKET, fill, finding, folders, restart

EVERY_SECOND = 'metadata_backup_interval = "1s"'


def backups(disk: pathlib.Path) -> list[pathlib.Path]:
    return sorted(disk.glob("metadata-backups/[0-9]*"))


def test_the_notice_changes_no_exit_code_and_a_member_keeps_its_capacity(new_cluster: Callable[..., Cluster]) -> None:
    (node,) = new_cluster(1).nodes
    assert "NO_REDUNDANCY" not in node.cli("status", check=False).stdout
    restart(node, *folders(node, "a", "b"))
    until(lambda: node.cli("status", check=False).returncode == 0, PATIENCE_SECONDS, node.tail)
    assert "NO_REDUNDANCY" in node.cli("status").stdout and "NO_REDUNDANCY" in node.cli("disk", "list").stdout

    node.kill()
    node.config.write_text(node.config.read_text().replace('capacity = "10GiB"', "accept_no_redundancy = true"))
    node.start("ready")

    report = json.loads(node.cli("disk", "list", "-o", "json").stdout)
    assert report["storage"]["notices"] == [] and report["capacity"] == 10 << 30
    assert "but the layout has" not in node.log_text()


@pytest.mark.lengthy
def test_objects_are_salvaged_from_a_backup_after_the_metadata_disk_is_lost(
    new_cluster: Callable[..., Cluster], tmp_path: pathlib.Path
) -> None:
    (node,) = new_cluster(1).nodes
    with tempfile.TemporaryDirectory(dir="/dev/shm") as name:
        other, (same,) = pathlib.Path(name), folders(node, "a")
        assert other.stat().st_dev != same.stat().st_dev
        restart(node, same, other, more=EVERY_SECOND)
        bodies, seen = fill(node, 6), set[pathlib.Path]()
        until(lambda: len(seen) > 4, PATIENCE_SECONDS, node.tail, lambda: seen.update(backups(other)))
        assert node.metric("quorate_store_backup_seconds") > 0
        node.kill()

        # The node may have been killed between a backup and the deletion of the oldest one.
        assert len(backups(other)) in (2, 3) and backups(same) == []
        assert any(table.stat().st_nlink > 1 for table in backups(other)[-1].glob("*.sst"))
        shutil.rmtree(node.data_dir)
        run = node.cli("salvage", "export", str(same), str(other), "--to", str(tmp_path / "out"), check=False)
        print(run.stdout, run.stderr)
        assert {it.name: it.read_bytes() for it in tmp_path.glob(f"out/*/{BUCKET}/*")} == bodies


@pytest.mark.lengthy
def test_a_failed_backup_is_reported_until_one_succeeds(new_cluster: Callable[..., Cluster]) -> None:
    (node,) = new_cluster(1).nodes
    directory = node.folder / "unmounted"
    restart(node, more=f'{EVERY_SECOND}\nmetadata_backup_dir = "{directory}"')

    assert str(directory) in finding(node, "METADATA_BACKUP_FAILED")["summary"]
    assert node.metric("quorate_store_backup_failed") == 1
    directory.mkdir()

    until(lambda: node.cli("status", check=False).returncode == 0, PATIENCE_SECONDS, node.tail)
    assert backups(directory) and node.metric("quorate_store_backup_failed") == 0


@pytest.mark.lengthy
def test_the_last_backup_stays_while_new_ones_fail(new_cluster: Callable[..., Cluster]) -> None:
    (node,) = new_cluster(1).nodes
    (directory,) = folders(node, "backups")
    setting = f'metadata_backup_dir = "{directory}"'
    node.variables["QUORATE_PACKING__REPACK_AFTER"] = "8s"
    restart(node, more=f"{EVERY_SECOND}\n{setting}")
    until(lambda: len(backups(directory)) > 1, PATIENCE_SECONDS, node.tail)

    # A backup must copy this file.
    identity = node.data_dir / "identity.json"
    hidden = identity.rename(node.folder / "hidden")
    until(lambda: "beyond its" in finding(node, "METADATA_BACKUP_FAILED")["summary"], PATIENCE_SECONDS, node.tail)
    (last,) = backups(directory)

    hidden.rename(identity)
    until(lambda: not last.exists() and backups(directory), PATIENCE_SECONDS, node.tail)


@pytest.mark.lengthy
def test_a_replaced_disk_is_named_as_the_cause_of_unreadable_objects(
    new_cluster: Callable[..., Cluster], tmp_path: pathlib.Path
) -> None:
    (node,) = new_cluster(1).nodes
    disks = folders(node, "a", "b")
    restart(node, *disks)
    bodies = fill(node, 18)
    node.stop()
    former = disks[0].rename(node.folder / "former")
    disks[0].mkdir()
    node.start("ready")

    node.cli("disk", "replace", str(disks[0]))

    until(lambda: "was replaced" in finding(node, "OBJECTS_UNREADABLE")["summary"], PATIENCE_SECONDS, node.tail)
    assert "quorate salvage" in finding(node, "DISK_RETIRING")["next"] and finding(node, "DATA_DAMAGED")
    node.stop()
    node.cli("salvage", "export", *map(str, [node.data_dir, former, *disks]), "--to", str(tmp_path / "out"))
    assert {it.name: it.read_bytes() for it in tmp_path.glob(f"out/*/{BUCKET}/*")} == bodies
