"""Libraries that read and write tables and files in buckets, each doing an analyst's job."""

import os
import pathlib

import pytest

from test_sdks import endpoint, run

pytestmark = pytest.mark.lengthy

PROGRAM = pathlib.Path(__file__).parent / "clients" / "libraries.py"
PYTHON = pathlib.Path(os.environ.get("E2E_TABLES", "/nowhere")) / "bin/python"
FOUND = {
    "pyarrow": {
        "filtered": 33,
        "end": "aa",
        "files": ["pyarrow-{}/moved"],
        "left": True,
    },
    "duckdb": {"count": 100_000, "sum": 14_999_950_000, "lines": 300_000, "parted": True},
    "s3fs": {
        "end": "bend",
        "size": 11534339,
        "globbed": 11,
        "listed": ["s3fs-{}/b/8", "s3fs-{}/b/ü 7"],
        "read": "7",
        "left": False,
    },
    "opendal": {
        "refused": True,
        "appended": "one two",
        "end": "cc",
        "type": "text/plain",
        "read": "1",
        "listed": ["a/small", "a/ü 1", "big", "copy"],
        "left": 0,
    },
}


def named(value, scheme):
    """What is expected, with the bucket's name where it stands."""
    if isinstance(value, list):
        return [one.format(scheme) for one in value]
    return value


@pytest.mark.parametrize("tls", [False, True], ids=["http", "https"])
@pytest.mark.parametrize("library", FOUND)
@pytest.mark.needs("tables")
def test_a_library_writes_finds_and_reads(cluster, library, tls):
    node, scheme = cluster.nodes[1], "https" if tls else "http"
    bucket = f"{library}-{scheme}"
    if library in ("duckdb", "opendal"):
        node.s3().create_bucket(Bucket=bucket)

    found = run(
        cluster,
        [PYTHON, PROGRAM, library, endpoint(node, tls), bucket, node.certificate],
        SSL_CERT_FILE=node.certificate,
    )

    assert found == {name: named(value, scheme) for name, value in FOUND[library].items()}
