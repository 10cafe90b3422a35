"""The stores of the sustained workload, with shortened grace periods and a view of their queued background work."""

import contextlib
import dataclasses
import functools
import os
import re
import shutil
import time
import tomllib
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path

import contenders
import one_server

# The caches and segments are scaled down with the data. Earlier releases know all of these keys.
QUORATE_CONFIGURATION = """
[store]
block_cache = "16MiB"
write_buffers = "32MiB"
segment_size = "32MiB"
read_grace = "{grace}s"
[repair]
interval = "{grace}s"
purge_lag = "{grace}s"
[limits]
read_cache = "16MiB"
request_deadline = "{deadline}s"
"""


@dataclasses.dataclass
class Cluster:
    running: contenders.Running
    disk_bytes: Callable[[], int]
    # Returns the names of the queues that still hold work.
    backlogs: Callable[[], set[str]] = set
    # Starts the work whose interval has no setting. It is called once per grace period.
    maintain: Callable[[], object] = lambda: None


def allocated_bytes(root: Path) -> int:
    total = 0
    for directory, _, names in os.walk(root):
        for name in names:
            # A store can delete a file at any time.
            with contextlib.suppress(FileNotFoundError):
                total += Path(directory, name).stat().st_blocks * 512
    return total


def file_system_growth() -> Callable[[], int]:
    """Measures a store with a file per object, because visiting those files would take CPU time from the store."""
    # The processes of the previous store may still be closing their deleted files.
    time.sleep(5)
    os.sync()
    before = shutil.disk_usage(contenders.ROOT).used
    return lambda: max(0, shutil.disk_usage(contenders.ROOT).used - before)


def backlogs_in(metrics: str) -> set[str]:
    gauges = re.findall(r'^quorate_backlog_(size|age_seconds)\{.*backlog="(\w+)"\} (\S+)$', metrics, re.MULTILINE)
    # Objects that are too few for a pack stay in that backlog, but never make it late.
    return {name for kind, name, value in gauges if float(value) > 0 and (kind, name) != ("size", "packing")}


def backlogs_of(node: int) -> set[str]:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://127.0.0.1:{9001 + 10 * node}/metrics", timeout=60) as response:
        return backlogs_in(response.read().decode())


def quorate_server(program: Path, grace: int, disks: int) -> Iterator[Cluster]:
    settings = tomllib.loads(QUORATE_CONFIGURATION.format(grace=grace, deadline=grace // 2))
    variables = {f"QUORATE_{name}__{key}".upper(): it for name, keys in settings.items() for key, it in keys.items()}
    # A server packs small objects, which by default would happen long after the measurement.
    variables["QUORATE_PACKING__AGE"] = f"{grace}s"
    with one_server.servers(str(program), 1, disks, QUORATE_CLUSTER__PARTITIONS="16", **variables) as running:
        yield Cluster(running, functools.partial(allocated_bytes, running.directory), lambda: backlogs_of(0))


@contextlib.contextmanager
def quorate(program: Path, grace: int, disks: int = 0) -> Iterator[Cluster]:
    if disks:
        yield from quorate_server(program, grace, disks)
        return
    configuration = QUORATE_CONFIGURATION.format(grace=grace, deadline=grace // 2)
    # Repair compares every partition in each interval. With the default of 1,024, it would never pause.
    with contenders.quorate(program, 3, configuration, of_cluster="partitions = 16") as running:
        disk = functools.partial(allocated_bytes, running.directory)
        yield Cluster(running, disk, lambda: {name for node in range(3) for name in backlogs_of(node)})


@contextlib.contextmanager
def minio(grace: int, disks: int = 0) -> Iterator[Cluster]:
    disk = file_system_growth()
    # The scanner visits all objects whether or not they changed, so at its default speed it might never fall idle.
    settings = {"MINIO_API_DELETE_CLEANUP_INTERVAL": f"{grace}s", "MINIO_SCANNER_SPEED": "slowest"}
    with one_server.servers("minio", 1, disks, **settings) if disks else contenders.minio(**settings) as running:
        trash = functools.partial(running.directory.glob, f"{'*/d*' if disks else 'drive-*'}/.minio.sys/tmp/.trash/*")
        yield Cluster(running, disk, lambda: {"trash"} if any(trash()) else set())


@contextlib.contextmanager
def seaweedfs(_grace: int) -> Iterator[Cluster]:
    with contenders.seaweedfs() as running:
        yield Cluster(
            running,
            functools.partial(allocated_bytes, running.directory),
            lambda: {"vacuum"} if any(running.directory.glob("volume-*/*.cpd")) else set(),
            lambda: contenders.status_of("http://127.0.0.1:9710/vol/vacuum"),
        )


@contextlib.contextmanager
def garage(grace: int) -> Iterator[Cluster]:
    disk = file_system_growth()
    # Garage checks each new block after twice this timeout.
    with contenders.garage(f"rpc_timeout_msec = {grace * 500}") as running:
        run = functools.partial(contenders.output, "garage", "-c", running.directory / "node-0/garage.toml")
        run("worker", "set", "--all-nodes", "resync-tranquility", "0")

        def backlogs() -> set[str]:
            lengths = re.findall(r"resync queue length:\s*(\d+)", run("stats", "--all-nodes"))
            return set() if lengths == ["0"] * len(running.pids) else {"resync"}

        yield Cluster(running, disk, backlogs)


RIVALS: dict[str, Callable[[int], contextlib.AbstractContextManager[Cluster]]] = {
    "MinIO": minio,
    "SeaweedFS": seaweedfs,
    "Garage": garage,
}
