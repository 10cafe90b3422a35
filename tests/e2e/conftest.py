"""Clusters for the tests, and what is printed when one of them fails."""

import os
import pathlib
import secrets
import shutil
import socket
import tempfile
import time

import pytest
import urllib3.util.connection

from cluster import Cluster
from content import KIB, MIB, data

pytest_plugins = ["prerequisites", "suites"]

LOGS = pathlib.Path(os.environ.get("E2E_LOGS", "/tmp/quorate-e2e-logs"))
_open = []


def pytest_sessionstart():
    # Nodes on such a disk report DISK_NEARFULL, and pause the background work that many tests await.
    space = shutil.disk_usage(tempfile.gettempdir())
    if space.free * 10 < space.used + space.free:
        pytest.exit(f"less than 10% of {tempfile.gettempdir()} is free; free space, or set TMPDIR", 1)


def pytest_collection_modifyitems(items):
    if os.environ.get("E2E_HEAVY") == "1":
        return
    for item in items:
        if "heavy" in item.keywords:
            item.add_marker(pytest.mark.skip(reason="set E2E_HEAVY=1 to run it"))


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item, call):
    outcome = yield
    report = outcome.get_result()
    item.stash.setdefault(_failed, False)
    if report.failed:
        item.stash[_failed] = True
        for cluster in _open:
            cluster.failed = True
            for node in cluster.nodes:
                state = "running" if node.alive() else f"ended: {node.process and node.process.poll()}"
                report.sections.append((f"node {node.number} ({state})", node.tail(12)))


_failed = pytest.StashKey[bool]()


def _opened(cluster):
    cluster.failed = False
    _open.append(cluster)
    try:
        return cluster.start()
    except BaseException:
        print(cluster.tails())
        cluster.failed = True
        _closed(cluster)
        raise


def _closed(cluster):
    if cluster in _open:
        _open.remove(cluster)
        cluster.close(keep_logs_in=LOGS if cluster.failed else None)


@pytest.fixture(scope="session")
def cluster():
    """Three nodes that all quiet tests share."""
    made = _opened(Cluster(3))
    yield made
    _closed(made)


def _clusters():
    made = []

    def make(count=3, **options):
        made.append(_opened(Cluster(count, **options)))
        return made[-1]

    yield make
    for one in made:
        _closed(one)


@pytest.fixture
def new_cluster():
    """Makes clusters for one test that breaks them."""
    yield from _clusters()


@pytest.fixture(scope="module")
def new_module_cluster():
    """Makes clusters for the tests of one file."""
    yield from _clusters()


@pytest.fixture(scope="session")
def s3(cluster):
    """boto3 on the first node."""
    return cluster.nodes[0].s3()


@pytest.fixture(scope="session")
def clients(cluster):
    """boto3 on each node."""
    return [node.s3() for node in cluster.nodes]


@pytest.fixture
def bucket(s3):
    """A bucket of this test's own."""
    name = f"t-{secrets.token_hex(6)}"
    s3.create_bucket(Bucket=name)
    return name


@pytest.fixture
def tree(tmp_path):
    """A folder with small files, odd names and one file that goes up in parts."""
    root = tmp_path / "tree"
    files = {
        "empty": b"",
        "a/one byte": b"1",
        "a/b/c+d.txt": data("c", 17 * KIB),
        "ü/größe.bin": data("g", 300 * KIB),
        "big.bin": data("big", 20 * MIB + 3),
    }
    for name, body in files.items():
        path = root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(body)
        # Objects tell whole seconds: what was written in the same second would seem newer than its copy.
        os.utime(path, (0, time.time() - 3600))
    return root, files


@pytest.fixture(scope="module")
def loopback_names():
    """Makes bucket.localhost this machine, as most resolvers do by themselves."""
    real = socket.getaddrinfo

    def resolve(host, *arguments, **more):
        if isinstance(host, str) and host.endswith(".localhost"):
            host = "127.0.0.1"
        return real(host, *arguments, **more)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(urllib3.util.connection.socket, "getaddrinfo", resolve)
        yield
