"""The data that commit 40a4383 (version 0.3.0) stores for the upgrade tests, and the checks that all of it is usable.

One fixture extends the two sites of `data_e010cb8.py` by compressed bodies. The other one is a server with four disks.
Run with that commit's binary, this file regenerates both:

    FAKETIME_DONT_FAKE_MONOTONIC=0 faketime -m -f -1000d python data_40a4383.py target/former-40a4383/release/quorate
"""

import pathlib
import sys
import tarfile
import tempfile
from types import SimpleNamespace
from typing import Any

import data_0e08512 as oldest
import data_e010cb8 as earlier
import former
import test_compression as compression
from cluster import Cluster, Node, free_port
from content import KIB, MIB
from servers import Server

FIXTURE = oldest.FIXTURE.with_name("folders-40a4383.tar.xz")
SERVER_FIXTURE = oldest.FIXTURE.with_name("server-40a4383.tar.xz")
CLASSES = earlier.CLASSES
# The first two bodies have one frame each, and the last one has several.
COMPRESSED = {"small": 20 * KIB, "frame": 300 * KIB, "frames": 3 * MIB + 1}
# Ciphertext does not shrink in the archive, so only one small body is also encrypted.
ENCRYPTED = {"encrypted": 600 * KIB}


def write_compressed(node: Node) -> None:
    s3 = node.s3()
    s3.create_bucket(Bucket="compressed")
    compression.set_mode(node, "compressed", "all")
    for key, size in (COMPRESSED | ENCRYPTED).items():
        options = compression.SSE if key in ENCRYPTED else {}
        s3.put_object(Bucket="compressed", Key=key, Body=former.text(key, size), **options)
    compression.upload(s3, "compressed", "parts", [former.text("parts", size) for size in former.PARTS])


def check_compressed(node: Node) -> None:
    s3 = node.s3()
    for key, size in (COMPRESSED | ENCRYPTED).items():
        body, first = former.text(key, size), size // 2
        assert s3.get_object(Bucket="compressed", Key=key)["Body"].read() == body, key
        assert s3.get_object(Bucket="compressed", Key=key, Range=f"bytes={first}-")["Body"].read() == body[first:], key
    compression.check(s3, "compressed", "parts", [former.text("parts", size) for size in former.PARTS])
    compression.await_compressed(node, "compressed", len(COMPRESSED | ENCRYPTED) + 1)


def fill(east: Cluster, west: Cluster) -> oldest.Facts:
    facts = earlier.fill(east, west)
    write_compressed(east.nodes[0])
    return facts


def check(node: Node, facts: oldest.Facts) -> None:
    earlier.check(node, facts)
    check_compressed(node)


def new_server(directory: pathlib.Path, binary: str) -> Server:
    """Returns a server whose key-value port is on the address that `Kv` connects to."""
    server = Server(directory, env={"QUORATE_KV__LISTEN": f"127.0.0.1:{free_port()}"})
    server.binary = binary
    return server


def as_node(server: Server) -> Any:
    """Returns a view of a running server that the functions for a cluster's node accept."""
    key = (server.exports["AWS_ACCESS_KEY_ID"], server.exports["AWS_SECRET_ACCESS_KEY"])
    node = SimpleNamespace(s3=server.s3, cli=server.cli, kv_port=int(server.env["QUORATE_KV__LISTEN"].split(":")[1]))
    node.cluster = SimpleNamespace(key=key, nodes=[node])
    return node


def fill_server(server: Server) -> oldest.Facts:
    node = as_node(server)
    write_compressed(node)
    return {"names": former.fill(node.cluster), "key": list(node.cluster.key), "secret": server.secret}


def check_server(server: Server, facts: oldest.Facts) -> None:
    node = as_node(server)
    assert (list(node.cluster.key), server.secret) == (facts["key"], facts["secret"])
    former.must_be_whole(node, facts["names"])
    check_compressed(node)


def write_server_archive(path: pathlib.Path, server: Server, facts: oldest.Facts) -> None:
    with tarfile.open(path, "w:xz", preset=9) as archive:
        for disk in server.disks:
            archive.add(disk, f"{server.name}/{disk.name}", filter=former.needed)
        oldest.add_facts(archive, facts)


def make_server_fixture(binary: str, path: pathlib.Path) -> None:
    with tempfile.TemporaryDirectory() as directory:
        with new_server(pathlib.Path(directory), binary) as server:
            facts = fill_server(server)
            check_server(server, facts)
            # A restart writes the logs into table files. The repair then leaves new logs to replay.
            server.stop()
            server.start().cli("repair", "start", "--wait")
        write_server_archive(path, server, facts)


if __name__ == "__main__":
    oldest.make_fixture(sys.argv[1], sys.modules[__name__])
    make_server_fixture(sys.argv[1], SERVER_FIXTURE)
