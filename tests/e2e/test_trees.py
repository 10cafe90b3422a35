"""The AWS CLI with a tree of thousands of files: pages of listings, and many requests at once."""

import os
import time

import pytest

from content import data
from programs import read_tree, run
from test_clients import of_the_aws_cli

pytestmark = pytest.mark.lengthy

# More than two pages of a listing. What takes the time is the CLI, with some hundreds a second.
FILES = 2001
TRANSFERS = ("upload: ", "download: ", "delete: ")


def place(path, body):
    """A file that is an hour old: `sync` takes what is as new as its object for newer."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(body)
    os.utime(path, (time.time() - 3600,) * 2)


@pytest.fixture
def many(tmp_path):
    """A folder with thousands of small files."""
    files = {f"{n % 40:02d}/{n:05d} ü.txt": data(n, n % 700) for n in range(FILES)}
    for name, body in files.items():
        place(tmp_path / "many" / name, body)
    return tmp_path / "many", files


@pytest.mark.alone
def test_the_aws_cli_copies_syncs_and_removes_thousands_of_files(cluster, bucket, many, tmp_path):
    node, (root, files) = cluster.nodes[1], many
    environment = of_the_aws_cli(cluster, node, tmp_path / "home")
    there, down = f"s3://{bucket}/tree", tmp_path / "down"

    def moved(*arguments):
        """How many files that command transferred or removed."""
        told = run(["aws", "--endpoint-url", node.endpoint, "s3", *arguments], **environment)
        return sum(line.startswith(TRANSFERS) for line in told.splitlines())

    assert moved("cp", "--recursive", root, there) == FILES
    assert moved("sync", root, there) == 0
    assert moved("sync", there, down) == FILES
    assert read_tree(down) == files

    changed = [*sorted(files)[::500], "new"]
    for name in changed:
        place(down / name, b"changed" * 200)
    assert moved("sync", down, there) == len(changed)
    assert moved("sync", down, there) == 0

    assert moved("rm", "--recursive", there) == FILES + 1
    assert "Contents" not in cluster.nodes[2].s3().list_objects_v2(Bucket=bucket)
