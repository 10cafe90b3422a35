"""`quorate salvage` exports the data of stopped nodes, and reports what it cannot vouch for."""

import base64
import contextlib
import json
import secrets
import shutil
import subprocess
import tarfile
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import data_0e08512
import data_40a4383
import data_e5f7cb7
import data_e010cb8
import former
from cluster import BINARY, FEW_PARTITIONS, Cluster, Node, clean_environment, until
from content import KIB, MIB, data, digest
from kv import Kv
from servers import Server
from test_kv_features import update
from test_packing import HASTY
from vault import Vault

Bodies = dict[tuple[str, str], bytes]

AES = {"ServerSideEncryption": "AES256"}
UNSAFE_KEYS = ["../../../escaped", "/absolute", "a", "a//b", "folder/", "line\nbreak", "ü" * 400]
# The first half is in table files, and the second half is in the write-ahead log.
SMALL = {("plain", f"small/{number}"): data(number, 3 * KIB) for number in range(120)}
STREAMED = data("streamed", MIB + 7)


def salvage(*arguments: str | Path) -> subprocess.CompletedProcess[str]:
    command = [BINARY, "salvage", *map(str, arguments)]
    run = subprocess.run(command, env=clean_environment(), capture_output=True, text=True, timeout=120, check=False)
    print(command, run.returncode, run.stdout[-3000:], run.stderr)
    return run


def snapshot(directory: Path) -> dict[Path, tuple[int, int]]:
    return {path: (path.stat().st_size, path.stat().st_ctime_ns) for path in directory.rglob("*")}


class Export:
    """A finished export, which changed no input and wrote only an index and the files that its report names."""

    def __init__(self, parent: Path, inputs: list[Path], *options: str | Path) -> None:
        self.root = Path(tempfile.mkdtemp(dir=parent)) / "export"
        before = list(map(snapshot, inputs))
        self.code = salvage("export", *inputs, *options, "--to", self.root).returncode
        assert list(map(snapshot, inputs)) == before
        self.summary = json.loads((self.root / "summary.json").read_text())
        self.items = self.lines("report.jsonl")
        named = {it["path"] for it in self.items if it["path"]} | {"report.jsonl", "summary.json"}
        buckets = {it["bucket"] for it in self.items if it["kind"] == "object" and it["bucket"]}
        settings = (self.root / "index/buckets.msgpack").read_bytes()
        buckets |= {it.stem for it in self.root.glob("index/*.jsonl") if it.stem.encode() in settings}
        named |= {"index/buckets.msgpack", *(f"index/{it}.jsonl" for it in buckets)}
        assert {it for it in self.root.parent.rglob("*") if it.is_file()} == {self.root / it for it in named}
        assert all(digest(self.read(it)) == it["sha256"] for it in self.items if it["sha256"])

    def lines(self, name: str) -> list[Any]:
        return [json.loads(line) for line in (self.root / name).read_text().splitlines()]

    def read(self, item: dict[str, Any]) -> bytes:
        return Path(self.root, item["path"]).read_bytes()

    def find(self, **fields: object) -> list[Any]:
        return [it for it in self.items if all(it[name] == value for name, value in fields.items())]

    def hashes(self) -> dict[tuple[str, str], str]:
        return {(it["bucket"], it["key"]): it["sha256"] for it in self.find(kind="object", current=True)}

    def only_lacks_clean_shutdown(self) -> bool:
        """Returns whether all items are verified, and the only doubt is that about the end of the logs."""
        reasons = ["clean shutdown" in it for it in self.summary["incomplete"]]
        return (self.code, self.summary["uncertain"], reasons) == (3, 0, [True])

    def lacks(self, bodies: Bodies) -> list[tuple[str, str]]:
        """Returns the objects that were not exported. No object may have wrong bytes."""
        found = self.hashes()
        assert [name for name, body in bodies.items() if found.get(name) not in (None, digest(body))] == []
        return [name for name in bodies if not found.get(name)]


def corrupt(path: Path, position: int) -> None:
    content = bytearray(path.read_bytes())
    content[position] ^= 0xFF
    path.write_bytes(content)


def largest(directory: Path, pattern: str) -> Path:
    return max(directory.glob(pattern), key=lambda it: it.stat().st_size)


def released_bodies(commit: str) -> Bodies:
    sizes = {(level, key): size for level in former.LEVELS for key, size in former.SIZES.items()}
    if commit == "e5f7cb7":
        sizes |= {(bucket, key): it[0] for bucket in data_e5f7cb7.BUCKETS for key, it in data_e5f7cb7.OBJECTS.items()}
    elif commit != "7b597d4":
        sizes |= {(bucket, key): size for bucket, (keys, size, _) in data_0e08512.OBJECTS.items() for key in keys}
    if commit in ("e010cb8", "40a4383"):
        sizes["media", "fast"] = len(data_e010cb8.FAST_BODY)
    if commit == "40a4383":
        sizes |= {("compressed", key): it for key, it in (data_40a4383.COMPRESSED | data_40a4383.ENCRYPTED).items()}
    parts = b"".join(former.text("parts", size) for size in former.PARTS)
    return {name: former.text(name[1], size) for name, size in sizes.items()} | {("strong", "parts"): parts}


def unpack(commit: str, directory: Path) -> tuple[list[Path], Any]:
    with tarfile.open(former.FIXTURE.with_name(f"folders-{commit}.tar.xz")) as archive:
        archive.extractall(directory, filter="data")
    nodes = sorted([*directory.glob("node-*"), *directory.glob("east/node-*")])
    return nodes, json.loads((directory / "facts.json").read_text())


@pytest.mark.parametrize("commit", ["7b597d4", "e5f7cb7", "0e08512", "e010cb8", "40a4383"])
def test_every_released_format_is_exported_without_one_node(commit: str, tmp_path: Path) -> None:
    nodes, facts = unpack(commit, tmp_path)
    (tmp_path / "secret").write_text(facts.get("secret") or facts["secrets"]["east"])
    (tmp_path / "keys").write_bytes(base64.b64encode(b"x" * 32) + b"\n" + base64.b64encode(b"k" * 32))
    keys = ["--secret-file", str(tmp_path / "secret"), "--customer-key-file", str(tmp_path / "keys")]
    export = Export(tmp_path, nodes[:-1], *keys)
    assert (export.lacks(released_bodies(commit)), export.find(key="deleted")) == ([], [])
    assert (export.code, export.summary["uncertain"]) == (3, 0)
    assert all("clean shutdown" in it or "sloppy writes" in it for it in export.summary["incomplete"])
    metadata = export.find(bucket="strong", key="inline")[0]["metadata"]
    assert (metadata["headers"]["x-amz-meta-was"], metadata["tags"]) == ("strong", {"a": "b"})
    assert export.find(bucket="locked", kind="delete_marker", current=True)
    for version, (key, size) in zip(facts["names"]["versions"], former.SIZES.items(), strict=True):
        [item] = export.find(version=version, path=f"versions/locked/k@{version}")
        assert export.read(item) == former.text(key, size)
        assert item["metadata"]["retention"] == {"mode": "COMPLIANCE", "until": former.UNTIL.timestamp() * 1000}
    [entry] = export.lines("kv/quorum.jsonl")
    assert {base64.b64decode(it["value"]) for it in entry["values"]} == {b"left", b"right"}


def test_one_of_three_replicas_is_uncertain_and_cannot_decode(tmp_path: Path) -> None:
    nodes, _ = unpack("0e08512", tmp_path)
    export = Export(tmp_path, [nodes[1], tmp_path / "dead-disk"])
    assert {bucket for bucket, _ in export.lacks(released_bodies("0e08512"))} == {"packed"}
    assert (export.code, export.summary["verified"]) == (4, 0) and export.summary["incomplete"]
    assert salvage("list", nodes[1], nodes[1], "--bucket", "strong").returncode == 3
    listed = salvage("list", tmp_path / "east/node-{1...2}", "--bucket", "split", "--prefix", "01", "-o", "json")
    assert [json.loads(line)["status"] for line in listed.stdout.splitlines()] == ["verified"] * 10
    assert "different clusters" in salvage("list", nodes[0], tmp_path / "west").stderr


def test_packs_are_exported_without_any_metadata(tmp_path: Path) -> None:
    nodes, facts = unpack("0e08512", tmp_path)
    export = Export(tmp_path, [node / "data/segments" for node in nodes[1:]], "--unreferenced")
    for key in facts["pack_offsets"]:
        assert {it["sha256"] for it in export.find(key=key)} == {digest(former.text(key, 250 * KIB))}
    assert export.code == 3


def write_objects(node: Node) -> Bodies:
    s3, bodies = node.s3(), {("plain", key): key.encode() for key in [*UNSAFE_KEYS, "a/b"]}
    bodies["plain", "streamed"] = STREAMED
    for (bucket, key), body in bodies.items():
        s3.put_object(Bucket=bucket, Key=key, Body=body)
    node.cli("bucket", "set", "logs", "--compression", "all")
    for name, options in (("clear", {}), ("encrypted", AES)):
        parts = [former.text(name, size) for size in (5 * MIB, 300 * KIB)]
        upload = {"Bucket": "logs", "Key": f"{name}/parts"}
        upload["UploadId"] = s3.create_multipart_upload(**upload, **options)["UploadId"]
        etags = [s3.upload_part(**upload, PartNumber=n, Body=part)["ETag"] for n, part in enumerate(parts, 1)]
        listed = [{"PartNumber": n, "ETag": etag} for n, etag in enumerate(etags, 1)]
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": listed})
        s3.put_object(Bucket="logs", Key=f"{name}/appended", Body=parts[1], **options)
        s3.put_object(Bucket="logs", Key=f"{name}/appended", Body=b"end", WriteOffsetBytes=len(parts[1]))
        bodies |= {("logs", f"{name}/parts"): b"".join(parts), ("logs", f"{name}/appended"): parts[1] + b"end"}
    s3.put_object(Bucket="versioned", Key="k", Body=b"null")
    s3.put_bucket_versioning(Bucket="versioned", VersioningConfiguration={"Status": "Enabled"})
    versions = [s3.put_object(Bucket="versioned", Key="k", Body=it)["VersionId"] for it in (b"kept", b"deleted")]
    s3.delete_object(Bucket="versioned", Key="k", VersionId=versions[1])
    return bodies | {("versioned", "k"): b"kept"}


def write_entries(node: Node) -> None:
    node.cli("encryption", "on")
    kv = Kv(node)
    for bucket in ("plain", "registers"):
        assert update(kv, bucket, "counter", increment=5).status == 200
        assert update(kv, bucket, "set", add=["x", "y"]).status == 200
        assert kv.put(bucket, "lease", b"v", headers={"x-quorate-ttl": "3600", "content-type": "a/b"}).status < 300
    node.cli("encryption", "off")


@pytest.fixture(scope="module", name="sole")
def sole_node() -> Iterator[tuple[Node, Bodies]]:
    """Yields a killed node, which was in the middle of a secret rotation, and its current objects."""
    with contextlib.closing(Cluster(1, partitions=FEW_PARTITIONS)) as cluster:
        node = cluster.start().nodes[0]
        s3 = node.s3()
        node.cli("bucket", "create", "plain", "--kv", "siblings", "--owner", cluster.key[0])
        for bucket in ("logs", "versioned"):
            s3.create_bucket(Bucket=bucket)
        node.cli("bucket", "create", "registers", "--kv", "strong", "--owner", cluster.key[0])
        bodies = write_objects(node)
        write_entries(node)
        for number, ((bucket, key), body) in enumerate(SMALL.items()):
            if number == len(SMALL) // 2:
                node.stop()
                rotating = f'secret = "{secrets.token_hex(32)}"\nprevious_secret = '
                node.config.write_text(node.config.read_text().replace("secret = ", rotating))
                cluster.restart()
            s3.put_object(Bucket=bucket, Key=key, Body=body)
        assert "a node is running" in salvage("list", node.data_dir).stderr
        node.kill()
        yield node, bodies | SMALL


def copy_of(node: Node, parent: Path) -> Path:
    return Path(shutil.copytree(node.data_dir, parent / "data", ignore=shutil.ignore_patterns("*reserve*")))


def test_every_kind_of_data_is_exported(sole: tuple[Node, Bodies], tmp_path: Path) -> None:
    node, bodies = sole
    export = Export(tmp_path, [node.data_dir], "--config", node.config)
    assert export.only_lacks_clean_shutdown()
    assert export.hashes() == {name: digest(body) for name, body in bodies.items()}
    assert {it["key"] for it in export.items if it["path"].startswith("renamed/")} == set(UNSAFE_KEYS)
    assert [(it["version"], export.read(it)) for it in export.find(current=False)] == [("null", b"null")]
    for bucket in ("plain", "registers"):
        entries = {it.pop("key"): it for it in export.lines(f"kv/{bucket}.jsonl")}
        assert entries["lease"]["values"][0].pop("expires") > export.find(key="lease")[0]["modified"]
        assert entries == {
            "counter": {"type": "counter", "value": 5},
            "set": {"type": "set", "value": ["x", "y"]},
            "lease": {"values": [{"value": "dg==", "content_type": "a/b"}]},
        }
    assert "not empty" in salvage("export", node.data_dir, "--to", export.root).stderr
    assert "within the input" in salvage("export", node.data_dir, "--to", node.data_dir / "out").stderr


def test_a_missing_secret_is_named(sole: tuple[Node, Bodies], tmp_path: Path) -> None:
    export = Export(tmp_path, [sole[0].data_dir])
    assert {it["key"].split("/")[0] for it in export.find(status="lost")} == {"encrypted", "counter", "set", "lease"}
    assert export.code == 4 and all("--secret-file" in it["reason"] for it in export.find(status="lost"))


@pytest.mark.parametrize(
    ("damage", "code", "missing"),
    [
        ("log", 3, range(1, 13)),
        ("empty log", 3, range(60, 61)),
        ("block", 4, range(1, 12)),
        ("table", 4, range(60, 70)),
        ("manifest", 3, range(1)),
    ],
)
def test_corrupt_metadata_costs_only_the_damaged_rows(
    sole: tuple[Node, Bodies], tmp_path: Path, damage: str, code: int, missing: range
) -> None:
    node, bodies = sole
    directory = copy_of(node, tmp_path)
    # The largest table file has the inline bodies.
    patterns = {"log": "*.log", "empty log": "*.log", "manifest": "MANIFEST-*"}
    file = largest(directory / "meta", patterns.get(damage, "*.sst"))
    if damage == "table":
        file.unlink()
    elif damage == "empty log":
        file.write_bytes(b"")
    else:
        corrupt(file, file.stat().st_size // 2)
    export = Export(tmp_path, [directory], "--config", node.config)
    assert export.code == code and len(export.lacks(bodies)) in missing
    assert bool(export.summary["verified"]) == (damage == "block")


def test_a_corrupt_segment_costs_only_the_damaged_object(sole: tuple[Node, Bodies], tmp_path: Path) -> None:
    node, bodies = sole
    directory = copy_of(node, tmp_path)
    segment = largest(directory / "segments", "*.seg")
    content = segment.read_bytes()
    disk_id, last_seal, third_chunk = 20, content.rindex(b"QREC\2"), content.index(STREAMED[600 * KIB :][:64])
    for position in (disk_id, last_seal, third_chunk):
        corrupt(segment, position)
    export = Export(tmp_path, [directory], "--config", node.config)
    assert (export.code, export.lacks(bodies)) == (4, [("plain", "streamed")])
    assert (export.root / "partial/plain/streamed").read_bytes() == STREAMED[: 512 * KIB]


def test_a_log_that_was_cut_between_records_is_not_called_complete(tmp_path: Path) -> None:
    with contextlib.closing(Cluster(1, partitions=FEW_PARTITIONS)) as cluster:
        node = cluster.start().nodes[0]
        node.s3().create_bucket(Bucket="plain")
        # The marker of this earlier run must not count.
        node.stop()
        node.start(wait="ready")
        node.s3().put_object(Bucket="plain", Key="early", Body=b"early")
        log = max(node.data_dir.glob("meta/*.log"))
        earlier = log.read_bytes()
        node.s3().put_object(Bucket="plain", Key="late", Body=b"late")
        node.stop()
        assert Export(tmp_path, [node.data_dir]).code == 0

        log.write_bytes(earlier)

        export = Export(tmp_path, [node.data_dir])
        assert export.only_lacks_clean_shutdown() and list(export.hashes()) == [("plain", "early")]


@pytest.mark.lengthy
def test_an_entry_that_only_an_absent_node_has_is_reported_as_possibly_missing(tmp_path: Path) -> None:
    with contextlib.closing(Cluster(3, partitions=FEW_PARTITIONS)) as cluster:
        absent, *others = cluster.start().nodes
        absent.s3().create_bucket(Bucket="objects")
        absent.cli("bucket", "create", "entries", "--kv", "siblings", "--owner", cluster.key[0])
        for node in others:
            node.stop()
        assert Kv(absent).put("entries", "k", b"v", headers={"x-quorate-level": "eventual"}).status < 300

        export = Export(tmp_path, [node.data_dir for node in others])

        (reason,) = export.summary["incomplete"]
        assert (export.code, export.items) == (3, []) and "'entries' accepted sloppy writes" in reason


def test_a_backup_and_a_data_disk_suffice(tmp_path: Path) -> None:
    disk, backups = tmp_path / "disk", tmp_path / "backups"
    disk.mkdir()
    backups.mkdir()
    with contextlib.closing(Cluster(1, partitions=FEW_PARTITIONS)) as cluster:
        node = cluster.nodes[0]
        node.variables |= {
            "QUORATE_NODE__DISKS": str(disk),
            "QUORATE_NODE__METADATA_BACKUP_DIR": str(backups),
            "QUORATE_NODE__METADATA_BACKUP_INTERVAL": "1s",
        }
        cluster.start()
        node.s3().create_bucket(Bucket="saved")
        bodies = {("saved", "inline"): b"inline", ("saved", "streamed"): STREAMED}
        for (bucket, key), body in bodies.items():
            node.s3().put_object(Bucket=bucket, Key=key, Body=body, **AES)
        earlier = set(backups.glob("*/[0-9]*"))
        # The next backup may have started before the writes.
        until(lambda: len(set(backups.glob("*/[0-9]*")) - earlier) > 1, 30, node.tail)
        node.kill()
        export = Export(tmp_path, [disk, backups], "--config", node.config)
        assert (export.code, export.lacks(bodies), export.summary["uncertain"]) == (3, [], 2)
        # The log is empty directly after a backup, which salvage cannot tell from a lost log.
        node.variables["QUORATE_NODE__METADATA_BACKUP_INTERVAL"] = "1h"
        node.start(wait="ready")
        node.stop()
        export = Export(tmp_path, [node.data_dir, disk, backups], "--config", node.config)
        assert (export.code, export.summary["warnings"]) == (0, [])


@pytest.mark.lengthy
def test_any_two_of_three_servers_suffice(tmp_path: Path) -> None:
    bodies = {("spread", str(number)): data(number, number**3 * KIB) for number in range(16)}
    with (
        Server(tmp_path, disks=2) as first,
        Server(tmp_path, "s2", 2, first) as second,
        Server(tmp_path, "s3", 2, first) as third,
    ):
        first.cli("node", "add", "s2", "s3", "--yes", "--wait")
        s3 = first.s3(attempts=5)
        s3.create_bucket(Bucket="spread")
        for (bucket, key), body in bodies.items():
            s3.put_object(Bucket=bucket, Key=key, Body=body)
        first.cli("repair", "start", "--wait")
        assert "a node is running" in salvage("list", *first.arguments).stderr
        assert [server.stop() for server in (first, second, third)] == [0, 0, 0]
    for one, other in ((first, second), (first, third), (second, third)):
        export = Export(tmp_path, one.disks + other.disks)
        assert (export.code, export.lacks(bodies)) == (0, [])


@pytest.mark.lengthy
def test_an_old_disk_brings_back_no_purged_object(tmp_path: Path) -> None:
    with contextlib.closing(Cluster(3, more_config=HASTY, partitions=FEW_PARTITIONS)) as cluster:
        first, _, third = cluster.start().nodes
        first.cli("bucket", "create", "changing", "--level", "all", "--owner", cluster.key[0])
        for key in ("deleted", "changed"):
            first.s3().put_object(Bucket="changing", Key=key, Body=b"old")
        third.stop()
        old = copy_of(third, tmp_path)
        third.start(wait="ready")
        cluster.wait_until_connected()
        first.s3().delete_object(Bucket="changing", Key="deleted")
        first.s3().put_object(Bucket="changing", Key="changed", Body=b"new")
        until(lambda: first.metric("quorate_tombstones_purged_total"), 120, cluster.tails)
        cluster.kill_all()
        assert len(Export(tmp_path, [old]).hashes()) == 2
        assert Export(tmp_path, [old, first.data_dir]).hashes() == {("changing", "changed"): digest(b"new")}


@pytest.mark.lengthy
def test_an_absent_fallback_node_makes_a_sloppy_bucket_uncertain(tmp_path: Path) -> None:
    with contextlib.closing(Cluster(4, partitions=FEW_PARTITIONS)) as cluster:
        node = cluster.start().nodes[0]
        node.cli("bucket", "create", "sloppy", "--level", "eventual", "--owner", cluster.key[0])
        node.s3().put_object(Bucket="sloppy", Key="k", Body=b"data")
        node.cli("repair", "start", "--wait")
        cluster.kill_all()
        directories = [it.data_dir for it in cluster.nodes]
        assert Export(tmp_path, directories).only_lacks_clean_shutdown()
        exports = [Export(tmp_path, [it for it in directories if it != absent]) for absent in directories]
        items = [it.find(key="k")[0] for it in exports]
        assert [it["status"] for it in items] == ["uncertain"] * 4
        assert sum("fallback" in it["reason"] for it in items) == 1


@pytest.mark.lengthy
def test_four_nodes_of_six_decode_a_4_plus_2_code(tmp_path: Path) -> None:
    classes = '[classes.STANDARD_IA]\ncode = "4+2"\n'
    with contextlib.closing(Cluster(6, more_config=classes, partitions=FEW_PARTITIONS)) as cluster:
        node = cluster.start().nodes[0]
        node.s3().create_bucket(Bucket="coded")
        bodies = {("coded", str(number)): data(number, 2 * MIB + number * 150 * KIB) for number in range(8)}
        for (bucket, key), body in bodies.items():
            node.s3().put_object(Bucket=bucket, Key=key, Body=body, StorageClass="STANDARD_IA")
        node.cli("repair", "start", "--wait")
        cluster.kill_all()
        directories = [it.data_dir for it in cluster.nodes]
        assert Export(tmp_path, directories[2:]).lacks(bodies) == []
        assert Export(tmp_path, directories[3:]).lacks(bodies) == list(bodies)


@pytest.mark.lengthy
def test_an_object_with_a_manifest_is_verified(tmp_path: Path) -> None:
    with contextlib.closing(Cluster(1, partitions=FEW_PARTITIONS)) as cluster:
        node = cluster.start().nodes[0]
        s3, upload = node.s3(), {"Bucket": "large", "Key": "k"}
        s3.create_bucket(Bucket="large")
        upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
        etags = {n: s3.upload_part(**upload, PartNumber=n, Body=bytes([n]) * 5 * MIB)["ETag"] for n in range(1, 66)}
        listed = [{"PartNumber": n, "ETag": etag} for n, etag in etags.items()]
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": listed})
        node.kill()
        item = json.loads(salvage("list", node.data_dir, "--scratch", tmp_path, "-o", "json").stdout)
        assert (item["status"], item["sha256"]) == ("verified", digest(b"".join(bytes([n]) * 5 * MIB for n in etags)))
        assert not list(tmp_path.iterdir())


@pytest.mark.lengthy
@pytest.mark.needs("vault")
def test_vault_decrypts_its_objects(tmp_path: Path) -> None:
    vault = Vault(tmp_path)
    with contextlib.ExitStack() as stack:
        stack.callback(vault.stop)
        vault.start()
        vault.initialize()
        vault.call("POST", "transit/keys/team")
        node = stack.enter_context(contextlib.closing(Cluster(1, more_config=vault.node_config))).start().nodes[0]
        node.s3().create_bucket(Bucket="secret")
        node.s3().put_object(Bucket="secret", Key="k", Body=STREAMED, **data_e5f7cb7.KMS)
        node.kill()
        assert Export(tmp_path, [node.data_dir], "--config", node.config).lacks({("secret", "k"): STREAMED}) == []
        vault.seal()
        assert "sealed" in Export(tmp_path, [node.data_dir], "--config", node.config).items[0]["reason"]
