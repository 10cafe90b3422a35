"""A bucket of the previous release is split, widened and packed during an upgrade, under load and with kills."""

import itertools
import random
import time
from collections.abc import Callable
from typing import Any

import pytest

from cluster import BINARY, Cluster, Node, until
from content import KIB, data
from load import ABSENT, Load, Worker, wait_for_requests
from membership import admin, small_cluster, wait_for, wait_until_down, wait_until_moved
from prerequisites import former_binary
from test_packing import BUCKET, COLD, HASTY, PACKING, PATIENCE, for_each, retried
from test_reencoding import CODED, codes

__all__ = ["small_cluster"]  # Marks the imported fixture as used.
pytestmark = pytest.mark.upgrade("cdb732a")

SHARDS = 16
SPLITTING = '[index]\nsplit_size = "32KiB"\n'
INLINE, SMALL, LARGE = 2 * KIB, 512 * KIB, 1300 * KIB
# The old release writes these objects, and no client changes them.
TO_PACK = {f"kept/small/{number:03}": SMALL for number in range(96)}
TO_CODE = {f"kept/large/{number}": LARGE for number in range(4)}
KEPT = {f"kept/inline/{number:03}": INLINE for number in range(320)} | TO_PACK | TO_CODE
WRITERS, KEYS_PER_WRITER = 3, 120


class Owner(Worker):
    """The only writer of the keys under one prefix. It sends each request to a random node."""

    def __init__(self, load: Load, clients: list[Any], number: int, prefix: str) -> None:
        super().__init__(load, clients[0], number, random.Random(number))
        self.clients, self.prefix = clients, prefix
        self.listings = 0

    def store(self, key: str, size: int) -> None:
        self.turn += 1
        seed = f"{self.number}.{self.turn}"
        # A write that fails may still take effect.
        self.allowed[key] = self.allowed.get(key, {ABSENT}) | {(seed, size)}
        self.rng.choice(self.clients).put_object(
            Bucket=BUCKET, Key=key, Body=data(seed, size), Metadata={"seed": seed}, StorageClass=COLD
        )
        self.allowed[key] = {(seed, size)}

    def put(self) -> None:
        size = self.rng.choices([INLINE, 200 * KIB, LARGE], [40, 9, 1])[0]
        self.store(self.rng.choice(sorted(self.allowed)), size)

    def get(self) -> None:
        self.client = self.rng.choice(self.clients)
        super().get()

    def list(self) -> None:
        self.check_listing(self.rng.choice(self.clients))

    def check_listing(self, client: Any) -> None:
        """Lists the prefix in short pages, so that pages end inside ranges and cross their bounds."""
        pages = client.get_paginator("list_objects_v2").paginate(
            Bucket=BUCKET, Prefix=self.prefix, PaginationConfig={"PageSize": self.rng.randrange(30, 200)}
        )
        entries = [(entry["Key"], entry["Size"]) for page in pages for entry in page.get("Contents", [])]
        sizes = dict(entries)
        if entries != sorted(sizes.items()):
            self.load.wrong.append(("the listing is unordered or repeats a key", entries))
        for key in sizes.keys() | self.allowed.keys():
            allowed = {value[1] if value else None for value in self.allowed.get(key, {ABSENT})}
            if sizes.get(key) not in allowed:
                self.load.wrong.append(("listed size", key, sizes.get(key), allowed))
        self.listings += 1


class Keeper(Owner):
    """An owner that only reads and lists its keys."""

    def put(self) -> None:
        self.get()

    def delete(self) -> None:
        self.list()


def fill(cluster: Cluster) -> Load:
    """Writes the bucket, deletes some of its objects, and returns a load that knows the result."""
    clients = [node.s3() for node in cluster.nodes]
    cluster.nodes[0].cli("bucket", "create", BUCKET, "--level", "strong", "--owner", cluster.key[0])
    load = Load(clients, BUCKET, threads=0)
    writers = [Owner(load, clients, number, f"{number}/") for number in range(WRITERS)]
    load.workers = [*writers, Keeper(load, clients, WRITERS, "kept/")]

    def write(owner: Owner) -> None:
        own = {f"{owner.prefix}{number:03}": INLINE for number in range(KEYS_PER_WRITER)}
        sizes = own if owner in writers else KEPT
        for key, size in (sizes | {f"{key}-deleted": INLINE for key in list(sizes)[::10]}).items():
            retried(lambda k=key, s=size: owner.store(k, s))
            if key not in sizes:
                retried(lambda k=key: clients[0].delete_object(Bucket=BUCKET, Key=k))
                owner.allowed[key] = {ABSENT}

    for_each(load.workers, write)
    return load


def check_progress(load: Load) -> None:
    """Waits until every client has verified another listing, and fails on any wrong response so far."""
    before = {owner: owner.listings for owner in load.workers if isinstance(owner, Owner)}
    until(
        lambda: load.wrong or all(owner.listings > count for owner, count in before.items()),
        PATIENCE,
        lambda: str(load.failures[-5:]),
    )
    assert load.wrong == []


def audit(load: Load, node: Node) -> None:
    """Reads and lists all keys through one node."""
    client = node.s3()
    owners = {key: owner for owner in load.workers for key in owner.allowed}

    def check(key: str) -> None:
        assert owners[key].read(client, key) in owners[key].allowed[key], key

    for_each(owners, check)
    for_each(load.workers, lambda owner: owner.check_listing(client))
    assert load.wrong == []


def outstanding(node: Node, unpacked: set[str]) -> list[str]:
    """Returns the changes that the bucket still lacks. Removes the keys that are now packed from `unpacked`."""
    redundancy = admin(node, f"buckets/{BUCKET}")[1]["redundancy"]
    placements = {key: admin(node, f"object/bytes?bucket={BUCKET}&key={key}")[1] for key in unpacked}
    unpacked -= {key for key, placement in placements.items() if placement.get("pack_offset") is not None}
    is_done = {
        # Widening alone turns each shard into one range.
        "split": redundancy["ranges"] >= 2 * SHARDS,
        "widened": redundancy["metadata_replicas"] == 5,
        # The last objects of a range stay replicated if they do not fill a stripe.
        "packed": len(unpacked) <= len(TO_PACK) // 2,
    }
    return [change for change, done in is_done.items() if not done]


def test_old_bucket_is_split_widened_and_packed_under_load_while_nodes_are_killed(
    small_cluster: Callable[..., Cluster],
) -> None:
    cluster = small_cluster(6, more_config=HASTY, binary=former_binary("cdb732a"))
    first, last = cluster.nodes[0], cluster.nodes[-1]
    load, unpacked = fill(cluster), set(TO_PACK)
    # The previous release widens the metadata by itself, at any time.
    assert {"split", "packed"} <= set(outstanding(first, unpacked)) and unpacked == set(TO_PACK)

    with load:
        for node in cluster.nodes:
            check_progress(load)
            node.config.write_text(node.config.read_text() + CODED + PACKING + SPLITTING)
            node.switch_to(BINARY)

        deadline, pauses = time.monotonic() + PATIENCE, random.Random(1)
        for kills, victim in enumerate(itertools.cycle(cluster.nodes), 1):
            # A plan advances only while its nodes are up, and each kill interrupts it at another step.
            time.sleep(pauses.uniform(0, 8))
            victim.kill()
            wait_for_requests(load, 30)
            check_progress(load)
            victim.start(wait="ready")
            missing = outstanding(victim, unpacked)
            print(f"{kills} kills, {load.done} requests, {len(load.failures)} failures; outstanding: {missing}")
            if not missing and kills >= len(cluster.nodes):
                break
            assert time.monotonic() < deadline, (missing, first.cli("transfers").stdout)
        check_progress(load)
        assert all(owner.thread.is_alive() for owner in load.workers)

    wait_until_moved(first)
    for node in (first, last):
        audit(load, node)
    wait_for(first, lambda: codes(first, BUCKET, TO_CODE) == {"4+2"})
    first.cli("repair", "start", "--wait")

    # Three metadata replicas would not keep a majority through two failures.
    victims = cluster.nodes[1:3]
    for victim in victims:
        victim.kill()
    wait_until_down(first, *victims)
    audit(load, first)
