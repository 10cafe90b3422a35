"""The fixtures of commit cdb732a (version 0.4.0), which `test_fixtures_cdb732a.py` opens.

Run with that commit's binary (see `former.sh`), this file regenerates the named fixtures, or all of them:

    export QUORATE_BIN=$PWD/../../target/former-cdb732a/release/quorate
    FAKETIME_DONT_FAKE_MONOTONIC=0 faketime -m -f -1000d python data_cdb732a.py [NAME...]

The sites and the server have the data of `data_40a4383.py`.
"""

import contextlib
import json
import pathlib
import shutil
import sys
import tempfile
import zipfile
from typing import Any

import data_0e08512 as oldest
import data_40a4383 as earlier
import data_cdb732a_settings as settings
import former
import make_minio_fixtures as minio
import test_backup_stores as backups
import test_compression as compression
from answers import bucket_answers, contents
from content import KIB, MIB, digest
from kv import Kv
from membership import admin, kill_and_wait, wait_for, wait_until_healthy, wait_until_moved
from minio_server import ROOT, VARIABLES, s3_client
from replicas import catch_up
from servers import Server
from site_pair import report
from test_backup_commands import Clusters, entries
from test_backup_manual import write_profile
from test_salvage import salvage
from test_sloppy import increment
from test_takeover import HELD_BACK

from cluster import BINARY, Cluster, Node


def path(name: str) -> pathlib.Path:
    return oldest.FIXTURE.with_name(f"{name}-cdb732a.tar.xz")


FIXTURE, CLASSES, fill, check = path("folders"), earlier.CLASSES, earlier.fill, earlier.check
# An inline body, an attached one, and one with an extent of its own.
HINTED_SIZES = [KIB, 100 * KIB, MIB + 7]
BACKED_UP = ("exact", "archived")


def make_sites(_: pathlib.Path) -> None:
    oldest.make_fixture(BINARY, sys.modules[__name__])


def make_server(_: pathlib.Path) -> None:
    earlier.make_server_fixture(BINARY, path("server"))


def replicas(node: Node, key: str) -> set[str]:
    located = admin(node, f"locate?bucket=hinted&key={key}")[1]
    return {it["name"] for it in located["replicas"] if it["role"] == "owner"}


def make_hints(_: pathlib.Path) -> None:
    """Five nodes with pending events. n5 is out and written off, and only n1 has the last writes, as hints."""
    config = '[repair]\nout_after = "3s"\nrebuild_after = "1s"\n'
    with contextlib.closing(Cluster(5, more_config=config)) as cluster:
        oldest.start_fixture_cluster(cluster)
        first, *others, absent = cluster.nodes
        first.cli("bucket", "create", "hinted", "--level", "eventual", "--owner", cluster.key[0])
        assert Kv(first).put("hinted", "first", b"").status == 204
        oldest.write_pending_events(first)
        wait_until_healthy(first)
        absent.kill()
        wait_for(first, lambda: "n5: it is written off" in first.cli("node", "list").stdout)
        wait_until_moved(first)

        foreign = [key for key in map(str, range(400)) if "n1" not in replicas(first, key)]
        # The shards of a bucket depend on its random ID.
        assert len(foreign) >= 6, "n1 is a replica of every shard; run this file again"
        deleted, value, counter, *keys = foreign
        objects, s3 = dict(zip(keys, HINTED_SIZES, strict=False)), first.s3()
        s3.put_object(Bucket="hinted", Key=deleted, Body=b"deleted")
        first.cli("repair", "start", "--wait")
        kill_and_wait(*others)
        s3.delete_object(Bucket="hinted", Key=deleted)
        for key, size in objects.items():
            s3.put_object(Bucket="hinted", Key=key, Body=former.text(key, size))
        assert Kv(first).put("hinted", value, b"hinted").status == 204
        assert increment(first, "hinted", counter).status == 200
        wait_for(first, lambda: first.metric("quorate_hints") >= len(objects) + 3)
        facts = {"objects": objects, "deleted": deleted, "value": value, "counter": counter}
        facts["hints"] = first.metric("quorate_hints")
        first.kill()
        oldest.write_archive(path("hints"), {"cluster": cluster}, facts | settings.secrets(cluster=cluster))


def as_json(answers: Any) -> Any:
    return json.loads(json.dumps(answers, default=str))


def takeover_server(directory: pathlib.Path) -> Server:
    return Server(directory, env={**VARIABLES, "QUORATE_CLUSTER__SECRET": "s" * 40})


def make_takeover(directory: pathlib.Path) -> None:
    """A server on MinIO's drives that has copied only the keys that a client has used."""
    server = takeover_server(directory)
    with zipfile.ZipFile(minio.FIXTURES / "minio-2025.zip") as drives:
        drives.extractall(server.directory)
    s3 = s3_client(server.s3_url, ROOT)
    with contextlib.ExitStack() as stack:
        stack.callback(server.kill)
        server.start(*HELD_BACK)
        s3.get_object(Bucket="photos", Key="encrypted")["Body"].read()
        facts = {"written": s3.put_object(Bucket="photos", Key="inline", Body=b"newer")["VersionId"]}
        assert report(server, "migrate", "status")["state"] == "copying"
        server.kill()
        # Every read copies a key, so the answers come from a continuation that the fixture does not contain.
        unfinished = takeover_server(directory / "unfinished")
        shutil.copytree(server.directory, unfinished.directory, dirs_exist_ok=True)
        server.start("--take-over").cli("migrate", "finish")
        earlier.write_server_archive(path("takeover"), unfinished, facts | {"answers": as_json(contents(s3))})


def current_objects(node: Node, key: tuple[str, str], bucket: str) -> Any:
    """Returns what an archive preserves of a bucket."""
    s3, found = node.s3(key), {"entries": entries(node, key, bucket)}
    for listed in s3.list_objects_v2(Bucket=bucket)["Contents"]:
        at = {"Bucket": bucket, "Key": listed["Key"]}
        response = s3.get_object(**at)
        found[f"object {listed['Key']}"] = {
            "body": digest(response["Body"].read()),
            "tags": s3.get_object_tagging(**at)["TagSet"],
            **{name: response.get(name) for name in backups.KEPT},
        }
    return as_json(found)


def history(node: Node, key: tuple[str, str]) -> Any:
    """Returns the answers about all versions of the bucket `exact`."""
    return as_json(bucket_answers(node.s3(key), "exact", 1000, asks_minio=False))


def write_backed_up(node: Node) -> None:
    s3 = node.s3()
    s3.create_bucket(Bucket="exact", ObjectLockEnabledForBucket=True)
    s3.create_bucket(Bucket="archived")
    for bucket in BACKED_UP:
        for key in backups.KEYS:
            s3.put_object(Bucket=bucket, Key=key, Body=key.encode(), Metadata={"a": "b"}, Tagging="state=good")
        s3.put_object(Bucket=bucket, Key="report", Body=former.text("report", 100 * KIB))
        compression.upload(s3, bucket, "parts", [former.text("parts", size) for size in former.PARTS])
        s3.delete_object(Bucket=bucket, Key="a//b")
        assert Kv(node).put(bucket, "text", b"good").status == 204
        assert increment(node, bucket, "counter").status == 200
    s3.put_object(Bucket="exact", Key="retained", ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=former.UNTIL)


def make_backup(directory: pathlib.Path) -> None:
    """A node, its salvage export, and a backup with an exact copy and an archive. Bad writes follow the time `good`."""
    with contextlib.closing(Cluster(1)) as production, contextlib.closing(Cluster(1)) as backup:
        for cluster in (production, backup):
            oldest.start_fixture_cluster(cluster)
        (node,), (store,), key = production.nodes, backup.nodes, production.key
        # The fixture records the address of the backup, so it must be one that no test listens on.
        profile, address = directory / "backup.env", f"{oldest.FIXTURE_PEER_HOST}:{store.s3_port}"
        store.stop()
        store.variables["QUORATE_S3__LISTEN"] = address
        store.start(wait="ready")
        write_profile(profile, store, backup.key)
        profile.write_text(profile.read_text().replace(store.endpoint, f"http://{address}"))
        (directory / "passphrase").write_text(settings.PASSPHRASE)

        write_backed_up(node)
        Clusters(node, store, directory).run(node, "setup", "--retention-days", "36500")
        facts = {
            "current": {bucket: current_objects(node, key, bucket) for bucket in BACKED_UP},
            "history": history(node, key),
            "good": backups.settled_second(node, BACKED_UP),
        }
        node.stop()
        assert salvage("export", node.data_dir, "--config", node.config, "--to", directory / "salvaged").returncode == 0
        node.start(wait="ready")
        for bucket in BACKED_UP:
            node.s3().put_object(Bucket=bucket, Key="report", Body=b"bad")
            node.s3().delete_object(Bucket=bucket, Key="parts")
            Kv(node).put(bucket, "text", b"bad", resolve="lww")
            catch_up(node, bucket)
        store.kill()
        for bucket in BACKED_UP:
            node.s3().put_object(Bucket=bucket, Key="pending", Body=b"pending")
        node.kill()
        clusters = {"production": production, "backup": backup}
        facts |= settings.secrets(**clusters) | {"backup_key": backup.key}
        oldest.write_archive(path("backup"), clusters, facts, directory / "salvaged", directory / "passphrase")


MAKERS = {
    "folders": make_sites,
    "server": make_server,
    "hints": make_hints,
    "takeover": make_takeover,
    "settings": lambda directory: settings.make_fixture(path("settings"), directory),
    "backup": make_backup,
}

if __name__ == "__main__":
    for name in sys.argv[1:] or MAKERS:
        with tempfile.TemporaryDirectory() as scratch:
            MAKERS[name](pathlib.Path(scratch))
