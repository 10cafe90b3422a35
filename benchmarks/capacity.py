#!/usr/bin/env python3
"""Computes the nodes, memory, durability, availability and throughput of a planned cluster.

docs/operations/capacity-planning.md explains the model and its assumptions. Sizes are decimal: 1 TB is 10^12 bytes.
"""

import argparse
import dataclasses
import math
import re
from collections.abc import Callable
from typing import Any

MIB = 1 << 20
SECONDS_PER_YEAR = 365.25 * 24 * 3600

# Limits and defaults of Quorate.
NODES_MAX = 440
PARTITIONS_MAX = 65_536
PARTITIONS_PER_NODE = 64
RANGES_PER_NODE_MAX = 32
INLINE_MAX = 16 << 10
CHUNK_BYTES = 256 << 10
EXTENT_BYTES_MAX = 64 * MIB
# An object of an erasure-coded class is packed if it is shorter than this many stripes.
PACKED_STRIPES = 4
# Each replica or fragment of an extent has a row in the tables `extent_rows`, `extents` and `chunks`, and one in
# the job index. Each replica of an object record also has a row in that index.
ROWS_PER_FRAGMENT = 4
ROWS_PER_RECORD = 2
# The part of store.scrub_interval over which a disk is read.
SCRUB_SHARE = 0.9
# The limits on concurrent fetches, from src/blob/fetch_throttle.rs and src/blob/fetcher.rs.
FETCHES_PER_DISK = 8
FETCHES_MIN = 4
FETCHES_MAX = 128
RATE_PER_FETCH = 2 * MIB
IN_FLIGHT_KIB_MAX = 512 << 10
# The number of stripes that are decoded in one step.
REBUILD_STRIPES = 4
# The most bytes that a disk reads or writes for one transfer without a seek.
RUN_BYTES = 2 * MIB
# An object up to this size is replicated first, even if its class has an erasure code.
REPLICATED_MAX = MIB

# Planning values for the CPU seconds of all nodes, rounded from the benchmark with TLS and three replicas.
GET_CPU, GET_CPU_PER_MIB = 0.001, 0.003
PUT_CPU, PUT_CPU_PER_MIB = 0.003, 0.007

# The compressed size of an object record, and its share of indexes and filters, from `make benchmark-metadata`.
RECORD_DISK_BYTES = 121
INDEX_BYTES_PER_ROW = 6.3
# The uncompressed size of a fragment's rows in the three tables.
FRAGMENT_DISK_BYTES = 417
# The estimated sizes of their rows in the job index, after prefix compression and with keys of 31 bytes.
RECORD_JOB_BYTES = 51
FRAGMENT_JOB_BYTES = 25


def option(default: float, meaning: str) -> Any:
    return dataclasses.field(default=default, metadata={"help": meaning})


@dataclasses.dataclass(frozen=True)
class Inputs:
    """The workload and the hardware. Each field is a command-line option."""

    petabytes: float = option(100, "total size of all objects in PB")
    objects: float = option(100e9, "number of objects, which are assumed to have equal size")
    disks: float = option(24, "data disks per node")
    disk_terabytes: float = option(20, "size of a data disk in TB")
    fill: float = option(0.8, "fraction of the disks that may be used")
    zones: float = option(4, "number of zones, which are assumed to have equal size")
    pack_mib: float = option(32, "packing.size in MiB")
    pack_live: float = option(0.925, "mean fraction of live data in packs; at least 0.85 because of repacking")
    segment_live: float = option(0.95, "mean fraction of live data in segments; at least 0.9 because of compaction")
    scrub_days: float = option(14, "store.scrub_interval in days")
    fetch_mib: float = option(256, "repair.fetch_rate in MiB/s")
    step_ms: float = option(100, "time for one round of reads from peers, or for one sync, in milliseconds")
    disk_mib: float = option(100, "sequential rate of a disk that is available to background work, in MiB/s")
    out_minutes: float = option(30, "repair.out_after in minutes")
    disk_failures: float = option(0.02, "failures per disk and year")
    node_failures: float = option(0.02, "losses of a whole node, or of its metadata disk, per node and year")
    node_downtime: float = option(0.001, "fraction of the time for which a node is down without losing data")
    reads: float = option(100_000, "GETs of whole objects per second")
    writes: float = option(10_000, "PUTs per second")
    seek_ms: float = option(8, "time of a random access or a sync on a data disk, in milliseconds")
    transfer_mib: float = option(200, "full sequential rate of a data disk in MiB/s")
    network_gbit: float = option(25, "network rate of a node in each direction, in Gbit/s")
    cores: float = option(16, "CPU cores per node")
    utilization: float = option(0.7, "fraction of the disk time, the network and the cores that the load may use")


@dataclasses.dataclass(frozen=True)
class Scheme:
    """A code with `data` + `parity` fragments. Three replicas are the code 1+2."""

    data: int
    parity: int

    @classmethod
    def parse(cls, text: str) -> "Scheme":
        if re.fullmatch(r"[1-9]\d*", text):
            return cls(1, int(text) - 1)
        if code := re.fullmatch(r"([2-9]|1[0-6])\+([1-4])", text):
            return cls(int(code[1]), int(code[2]))
        raise argparse.ArgumentTypeError(f"'{text}' is neither a replication factor nor a code from 2+1 to 16+4")

    @property
    def width(self) -> int:
        return self.data + self.parity

    @property
    def metadata_replicas(self) -> int:
        return self.width if self.data == 1 else max(3, 2 * self.parity + 1)

    def __str__(self) -> str:
        return f"{self.width} replicas" if self.data == 1 else f"{self.data}+{self.parity}"


THREE_REPLICAS = Scheme(1, 2)


def more_down_than(tolerated: int, places: int, down: float) -> float:
    """Returns the chance that over `tolerated` of `places` are down, if each is down with the chance `down`."""
    return sum(math.comb(places, n) * down**n * (1 - down) ** (places - n) for n in range(tolerated + 1, places + 1))


def no_majority(replicas: int, down: float) -> float:
    """Returns the chance that no majority of `replicas` is up."""
    return more_down_than((replicas - 1) // 2, replicas, down)


@dataclasses.dataclass(frozen=True)
class Cost:
    """The work that requests cause on all nodes together, without any cache."""

    seeks: float
    # The bytes that disks read or write. Each of them also travels between two nodes.
    moved: float
    cpu_seconds: float

    def __add__(self, other: "Cost") -> "Cost":
        return Cost(self.seeks + other.seeks, self.moved + other.moved, self.cpu_seconds + other.cpu_seconds)

    def __mul__(self, factor: float) -> "Cost":
        return Cost(self.seeks * factor, self.moved * factor, self.cpu_seconds * factor)


def read_cost(scheme: Scheme, size: float) -> Cost:
    """Returns the cost of reading `size` bytes of consecutive chunks."""
    disks = min(scheme.data, max(1, size / CHUNK_BYTES))
    return Cost(disks * math.ceil(size / disks / RUN_BYTES), size, GET_CPU + GET_CPU_PER_MIB * size / MIB)


def write_cost(scheme: Scheme, size: float) -> Cost:
    """Returns the cost of storing a body of `size` bytes, without its record."""
    share = size / scheme.data
    return Cost(scheme.width * math.ceil(share / RUN_BYTES), scheme.width * share, PUT_CPU_PER_MIB * size / MIB)


def fatal_failures(scheme: Scheme, failures: float, downtime: float) -> float:
    """Returns how often per year one group of `scheme.width` places has more than `scheme.parity` of them lost.

    Each place fails `failures` times a year, and is awaiting repair for the fraction `downtime` of the time. A failure
    is fatal if `parity` of the other places are awaiting repair.
    """
    return scheme.width * failures * math.comb(scheme.width - 1, scheme.parity) * min(downtime, 1) ** scheme.parity


def restore_rate(inputs: Inputs, scheme: Scheme, fragment: float, disks: float) -> float:
    """Returns the bytes per second that a node with `disks` working disks restores while clients are active."""
    limit, step = inputs.fetch_mib * MIB, inputs.step_ms / 1000
    fetches = min(disks * FETCHES_PER_DISK if disks > 1 else 0, limit // RATE_PER_FETCH, FETCHES_MAX)
    fetches = min(max(fetches, FETCHES_MIN), (IN_FLIGHT_KIB_MAX << 10) // fragment)
    rounds = 1 if scheme.data == 1 else math.ceil(fragment / (REBUILD_STRIPES * CHUNK_BYTES))
    duration = (rounds + 1) * step + fragment / (inputs.disk_mib * MIB)
    # After a fetch, the node pauses for as long as the fetch took, but for at most a second.
    return min(limit, fetches * fragment / (duration + min(duration, 1)), disks * inputs.disk_mib * MIB)


class Plan:
    """The cluster that stores `inputs` with `scheme`. Sizes are in bytes, and times are in seconds."""

    def __init__(self, inputs: Inputs, scheme: Scheme) -> None:
        self.inputs, self.scheme = inputs, scheme
        size = inputs.petabytes * 1e15 / inputs.objects
        is_packed = scheme.data > 1 and size < PACKED_STRIPES * scheme.data * CHUNK_BYTES
        self.size, self.is_packed = size, is_packed
        extent_bytes = inputs.petabytes * 1e15 / (inputs.pack_live if is_packed else 1)
        if is_packed:
            self.extents = extent_bytes / (inputs.pack_mib * MIB)
        else:
            self.extents = inputs.objects * math.ceil(size / EXTENT_BYTES_MAX)
        self.raw_bytes = extent_bytes * scheme.width / scheme.data / inputs.segment_live
        node_capacity = inputs.disks * inputs.disk_terabytes * 1e12 * inputs.fill
        # A node can be rebuilt only if another node is free to take each of its fragments.
        self.nodes = max(math.ceil(self.raw_bytes / node_capacity), max(scheme.width, scheme.metadata_replicas) + 1)
        self.clusters = math.ceil(self.nodes / NODES_MAX)
        self.cluster_nodes = math.ceil(self.nodes / self.clusters)
        self.partitions = min(1 << (PARTITIONS_PER_NODE * self.cluster_nodes - 1).bit_length(), PARTITIONS_MAX)

        records = inputs.objects * scheme.metadata_replicas / self.nodes
        fragments = self.extents * scheme.width / self.nodes
        self.rows = ROWS_PER_RECORD * records + ROWS_PER_FRAGMENT * fragments
        self.metadata_bytes = records * RECORD_DISK_BYTES + fragments * FRAGMENT_DISK_BYTES
        self.metadata_bytes += records * RECORD_JOB_BYTES + fragments * FRAGMENT_JOB_BYTES
        self.index_bytes = self.rows * INDEX_BYTES_PER_ROW
        self.range_records = inputs.objects / (RANGES_PER_NODE_MAX * self.nodes)

        self.scrub_rate = self.raw_bytes / self.nodes / inputs.disks / (SCRUB_SHARE * inputs.scrub_days * 86_400)
        node_bytes = self.raw_bytes * inputs.segment_live / self.nodes
        fragment = extent_bytes / self.extents / scheme.data
        # A node restores its own failed disk. The partitions of a failed node go to other nodes in its zone.
        partitions_held = self.partitions * scheme.width / self.cluster_nodes
        receivers = max(1, min(self.cluster_nodes / inputs.zones - 1, partitions_held))
        self.disk_rebuild = node_bytes / inputs.disks / restore_rate(inputs, scheme, fragment, max(1, inputs.disks - 1))
        # A decoded fragment counts `data` times toward the fetch rate of a peer, and once toward that of its receiver.
        cluster_rate = (self.cluster_nodes - 1) * inputs.fetch_mib * MIB / (1 if scheme.data == 1 else scheme.data + 1)
        node_rate = min(receivers * restore_rate(inputs, scheme, fragment, inputs.disks), cluster_rate)
        self.node_rebuild = inputs.out_minutes * 60 + node_bytes / node_rate
        if inputs.disks == 1:
            # The node fails with its only disk, so the other nodes share the rebuild.
            self.disk_rebuild = self.node_rebuild

    def awaiting_repair(self, disks: float) -> float:
        """Returns the fraction of the time for which data on one of `disks` disks of a node awaits repair."""
        by_disk, by_node = disks * self.inputs.disk_failures, self.inputs.node_failures
        return (by_disk * self.disk_rebuild + by_node * self.node_rebuild) / SECONDS_PER_YEAR

    def fatal_failures_across(self, disks: float) -> float:
        """Returns the fatal failures per year of a group whose data is on `disks` disks of each of its nodes."""
        failures = disks * self.inputs.disk_failures + self.inputs.node_failures
        return fatal_failures(self.scheme, failures, self.awaiting_repair(disks))

    @property
    def object_loss(self) -> float:
        """The chance that a given object is lost within a year."""
        extents = max(1, self.extents / self.inputs.objects)
        return -math.expm1(-extents * self.fatal_failures_across(1))

    @property
    def any_loss(self) -> float:
        """An upper bound on the chance that any object is lost within a year.

        Every loss affects at least one extent, one partition and one set of `parity` + 1 nodes. Counting the fatal
        failures of each kind of group therefore gives an upper bound, and the lowest bound applies.
        """
        per_partition = self.fatal_failures_across(self.inputs.disks)
        fatal = self.scheme.parity + 1
        distinct_groups = math.comb(self.cluster_nodes, fatal) / math.comb(self.scheme.width, fatal)
        by_nodes = self.clusters * min(self.partitions, distinct_groups) * per_partition
        return -math.expm1(-min(self.extents * self.fatal_failures_across(1), by_nodes))

    @property
    def down(self) -> float:
        """The chance that a given replica or fragment is unavailable."""
        return min(1, self.inputs.node_downtime + self.awaiting_repair(1))

    def failed_requests(self, per_extent: float) -> float:
        """Returns an upper bound on the fraction of requests that fail at the record or at one of the extents."""
        extents = math.ceil(self.size / EXTENT_BYTES_MAX)
        return min(1, no_majority(self.scheme.metadata_replicas, self.down) + extents * per_extent)

    @property
    def failed_reads(self) -> float:
        return self.failed_requests(more_down_than(self.scheme.parity, self.scheme.width, self.down))

    @property
    def failed_writes(self) -> float:
        # A body that cannot be erasure-coded is replicated instead.
        replicas = self.scheme if self.scheme.data == 1 else THREE_REPLICAS
        return self.failed_requests(no_majority(replicas.width, self.down))

    @property
    def survives_zone(self) -> bool:
        """Whether every object is readable while one zone is down."""
        zones, replicas = self.inputs.zones, self.scheme.metadata_replicas
        return math.ceil(self.scheme.width / zones) <= self.scheme.parity and 2 * math.ceil(replicas / zones) < replicas

    @property
    def load(self) -> Cost:
        """The cost of one second of requests, including the packing of the new objects."""
        inputs, scheme, size = self.inputs, self.scheme, self.size
        first = THREE_REPLICAS if self.is_packed and size <= REPLICATED_MAX else scheme
        record = Cost(0, 0, PUT_CPU * scheme.metadata_replicas / THREE_REPLICAS.width)
        put = write_cost(first, size) + record
        if self.is_packed:
            pack = inputs.pack_mib * MIB
            put += read_cost(first, size) + write_cost(scheme, pack) * (size / pack) + record
        # A packed body starts and ends inside chunks, which are read whole.
        get = read_cost(scheme, size + CHUNK_BYTES if self.is_packed else size)
        return get * inputs.reads + put * inputs.writes

    @property
    def disk_busy(self) -> float:
        """The fraction of a data disk's time that the requests and scrubbing take."""
        disks, rate = self.nodes * self.inputs.disks, self.inputs.transfer_mib * MIB
        return (self.load.seeks * self.inputs.seek_ms / 1000 + self.load.moved / rate) / disks + self.scrub_rate / rate

    @property
    def network_gbit(self) -> float:
        """A node's traffic in its busier direction."""
        with_clients = max(self.inputs.reads, self.inputs.writes) * self.size
        return (self.load.moved + with_clients) * 8 / 1e9 / self.nodes

    @property
    def cores(self) -> float:
        return self.load.cpu_seconds / self.nodes

    @property
    def nodes_for_load(self) -> int:
        """The number of nodes with which the busiest resource stays within `utilization`."""
        busiest = max(self.disk_busy, self.network_gbit / self.inputs.network_gbit, self.cores / self.inputs.cores)
        return math.ceil(self.nodes * busiest / self.inputs.utilization)


def nines(chance: float) -> str:
    """Returns the number of leading nines of 1 - `chance`."""
    return str(math.floor(-math.log10(chance))) if chance > 0 else "unlimited"


FIGURES: dict[str, Callable[[Plan], str]] = {
    "Disk space used (PB)": lambda plan: f"{plan.raw_bytes / 1e15:,.2f}",
    "Nodes": lambda plan: f"{plan.nodes:,}",
    "Clusters": lambda plan: f"{plan.clusters}",
    "Partitions per cluster": lambda plan: f"{plan.partitions:,}",
    "Metadata replicas": lambda plan: f"{plan.scheme.metadata_replicas}",
    "Rows per node (millions)": lambda plan: f"{plan.rows / 1e6:,.0f}",
    "Records per range (millions)": lambda plan: f"{plan.range_records / 1e6:,.1f}",
    "Metadata per node (GB)": lambda plan: f"{plan.metadata_bytes / 1e9:,.0f}",
    "Indexes and filters per node (GB)": lambda plan: f"{plan.index_bytes / 1e9:,.1f}",
    "Scrub reads per disk (MB/s)": lambda plan: f"{plan.scrub_rate / 1e6:,.1f}",
    "Rebuild of a disk (hours)": lambda plan: f"{plan.disk_rebuild / 3600:,.1f}",
    "Rebuild of a node (hours)": lambda plan: f"{plan.node_rebuild / 3600:,.1f}",
    "Loss of a given object per year": lambda plan: f"{plan.object_loss:.0e}",
    "Loss of any object per year, at most": lambda plan: f"{plan.any_loss:.2g}",
    "Nines of durability": lambda plan: nines(plan.object_loss),
    "Nines of read availability": lambda plan: nines(plan.failed_reads),
    "Nines of write availability": lambda plan: nines(plan.failed_writes),
    "Readable with a zone down": lambda plan: "yes" if plan.survives_zone else "no",
    "Disk time used": lambda plan: f"{plan.disk_busy:.0%}",
    "Network per node (Gbit/s)": lambda plan: f"{plan.network_gbit:,.1f}",
    "Busy cores per node": lambda plan: f"{plan.cores:,.1f}",
    "Nodes that the load needs": lambda plan: f"{plan.nodes_for_load:,}",
}


def table(plans: list[Plan]) -> str:
    """Formats the plans as a Markdown table with one column each."""
    lines = ["| | " + " | ".join(str(plan.scheme) for plan in plans) + " |", "|---|" + "--:|" * len(plans)]
    lines += [f"| {name} | {' | '.join(map(figure, plans))} |" for name, figure in FIGURES.items()]
    return "\n".join(lines)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    for field in dataclasses.fields(Inputs):
        flag = "--" + field.name.replace("_", "-")
        parser.add_argument(flag, type=float, default=field.default, metavar="N", help=field.metadata["help"])
    defaults = [Scheme.parse(text) for text in ("3", "4+2", "6+3", "8+4", "10+4")]
    parser.add_argument("schemes", nargs="*", type=Scheme.parse, help="replication factors and codes, such as 3 10+4")
    options = vars(parser.parse_args())
    schemes = options.pop("schemes") or defaults
    for name, value in options.items():
        may_be_zero = name.endswith("_failures") or name in ("node_downtime", "reads", "writes")
        if not math.isfinite(value) or value < 0 or (value == 0 and not may_be_zero):
            parser.error(f"--{name.replace('_', '-')} must be a positive number")
    inputs = Inputs(**options)
    if max(inputs.fill, inputs.pack_live, inputs.segment_live, inputs.node_downtime, inputs.utilization) > 1:
        parser.error("--fill, --pack-live, --segment-live, --node-downtime and --utilization must be at most 1")
    if inputs.petabytes * 1e15 / inputs.objects <= INLINE_MAX:
        parser.error("objects of up to 16 KiB are stored in the metadata tables, which this model does not cover")
    print(table([Plan(inputs, scheme) for scheme in schemes]))


if __name__ == "__main__":
    main()
