"""Deleted data of every size leaves all files of the disks within `packing.repack_after`."""

import contextlib
import os
import pathlib
from collections.abc import Callable, Iterable

import pytest

from cluster import FEW_PARTITIONS, Cluster, until
from kv import Kv
from membership import kill_and_wait

HASTY = '[limits]\nrequest_deadline = "3s"\n[store]\nread_grace = "6s"\n[packing]\nrepack_after = "6s"\n'


def samples(value: bytes) -> list[bytes]:
    """Returns parts of a value. The header of a log block can interrupt one, so a long value has two."""
    return [value[20:52], *([value[420:452]] if len(value) >= 452 else [])]


def on_disk(directories: Iterable[pathlib.Path], wanted: dict[str, bytes]) -> set[str]:
    """Returns the names of the values that any file holds. Random bytes are not compressed."""
    found = set()
    for directory in directories:
        for parent, _, names in os.walk(directory):
            for name in (it for it in names if "reserve" not in it):
                with contextlib.suppress(FileNotFoundError):
                    contents = pathlib.Path(parent, name).read_bytes()
                    found |= {it for it, value in wanted.items() if any(at in contents for at in samples(value))}
    return found


def await_erasure(directories: list[pathlib.Path], wanted: dict[str, bytes]) -> None:
    # A search can miss a value that a compaction moves meanwhile.
    until(lambda: not any(on_disk(directories, wanted) for _ in range(2)), 120, lambda: on_disk(directories, wanted))


@pytest.mark.lengthy
def test_small_bodies_and_entries_leave_tables_log_and_backups(
    new_cluster: Callable[..., Cluster], tmp_path: pathlib.Path
) -> None:
    node = new_cluster(1, more_config=HASTY, partitions=FEW_PARTITIONS).nodes[0]
    s3, kv = node.s3(), Kv(node)
    names = ("deleted", "overwritten", "version", "register", "sibling", "expired", "part", "in-log", "kept")
    body = {name: os.urandom(900) for name in names}
    for bucket, flags in (("plain", []), ("versions", []), ("siblings", ["--level", "quorum"])):
        node.cli("bucket", "create", bucket, "--owner", node.cluster.key[0], *flags)
    s3.put_bucket_versioning(Bucket="versions", VersioningConfiguration={"Status": "Enabled"})
    for key in ("deleted", "overwritten", "kept"):
        s3.put_object(Bucket="plain", Key=key, Body=body[key])
    version = s3.put_object(Bucket="versions", Key="k", Body=body["version"])["VersionId"]
    s3.put_object(Bucket="versions", Key="k", Body=b"newer")
    upload = {"Bucket": "plain", "Key": "upload"}
    upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    s3.upload_part(**upload, PartNumber=1, Body=body["part"])
    entries = {"register": "plain", "sibling": "siblings"}
    assert {kv.put(bucket, key, body[key]).status for key, bucket in entries.items()} == {204}
    # A start moves the log to tables.
    node.stop()
    node.variables["QUORATE_NODE__METADATA_BACKUP_DIR"] = str(tmp_path)
    node.start(wait="ready")
    until(lambda: on_disk([tmp_path], body) >= {"deleted", "sibling"}, 60, node.tail)

    s3.put_object(Bucket="plain", Key="in-log", Body=body["in-log"])
    assert kv.put("siblings", "expired", body["expired"], headers={"x-quorate-ttl": "1"}).status == 204
    for key in ("deleted", "in-log"):
        s3.delete_object(Bucket="plain", Key=key)
    s3.put_object(Bucket="plain", Key="overwritten", Body=b"newer")
    s3.delete_object(Bucket="versions", Key="k", VersionId=version)
    s3.abort_multipart_upload(**upload)
    assert {kv.delete(bucket, key, kv.get(bucket, key).context).status for key, bucket in entries.items()} == {204}

    kept = body.pop("kept")
    await_erasure([node.data_dir, tmp_path], body)
    assert s3.get_object(Bucket="plain", Key="kept")["Body"].read() == kept


@pytest.mark.lengthy
def test_a_deleted_body_leaves_the_node_that_held_it_as_a_hint(new_cluster: Callable[..., Cluster]) -> None:
    cluster = new_cluster(4, more_config=HASTY, partitions=FEW_PARTITIONS)
    first, *_, last = cluster.nodes
    first.cli("bucket", "create", "sloppy", "--level", "eventual", "--owner", cluster.key[0])
    kill_and_wait(last)
    s3, body = first.s3(), {f"key-{number}": os.urandom(900) for number in range(12)}
    for key, value in body.items():
        s3.put_object(Bucket="sloppy", Key=key, Body=value)
    until(lambda: all(on_disk([it.data_dir], body) == set(body) for it in cluster.nodes[:3]), 30, first.tail)
    last.start(wait="ready")
    cluster.wait_until_connected()

    for key in body:
        s3.delete_object(Bucket="sloppy", Key=key)

    await_erasure([it.data_dir for it in cluster.nodes], body)
