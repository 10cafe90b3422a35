"""Encryption at rest needs a cluster secret that the data disks do not store, and applies at every site."""

import base64
import json
import pathlib
import re
import secrets
from collections.abc import Callable
from typing import Any

import pytest

from cluster import FEW_PARTITIONS, PATIENCE_SECONDS, Cluster, until
from prerequisites import former_binary
from refusals import refused
from servers import Server
from site_pair import SitePair, eventually
from test_erasure import await_erasure, on_disk

AES = {"ServerSideEncryption": "AES256"}
RULE = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]}
REMEDY = "QUORATE_CLUSTER__SECRET_FILE"


def findings(server: Server) -> set[str]:
    return {it["code"] for it in json.loads(server.admin("/v1/status"))["health"]["findings"]}


def traces_of_secret(server: Server) -> dict[str, bytes]:
    """Returns the generated secret, and the root's secret key as that secret encrypts it in the log."""
    log = b"".join(path.read_bytes() for path in sorted(server.disks[0].glob("meta/*.log")))
    found = re.search(re.escape(server.exports["AWS_ACCESS_KEY_ID"].encode()) + rb".{0,200}?\xc4\x44(.{68})", log, re.S)
    assert found
    return {"secret": server.secret.encode(), "encrypted row": found[1]}


def restart_with_outside_secret(server: Server, directory: pathlib.Path) -> None:
    server.stop()
    (directory / "secret").write_text(secrets.token_hex(32) + "\n")
    server.env[REMEDY] = str(directory / "secret")
    server.start()


def test_a_server_encrypts_only_after_its_secret_has_left_the_disks(tmp_path: pathlib.Path) -> None:
    with Server(tmp_path, disks=2) as server:
        s3 = server.s3()
        s3.create_bucket(Bucket="first")
        s3.put_object(Bucket="first", Key="plain", Body=b"plain")
        for command in (("encryption", "on"), ("encryption", "create", "team"), ("site", "invite")):
            assert REMEDY in server.cli(*command, check=False).stderr, command
        with refused("InvalidRequest"):
            s3.put_bucket_encryption(Bucket="first", ServerSideEncryptionConfiguration=RULE)
        for method in ("AES256", "aws:kms"):
            with refused("InvalidRequest"):
                s3.put_object(Bucket="first", Key="k", Body=b"k", ServerSideEncryption=method)
        assert "SECRET_ON_DISKS" not in findings(server)
        traces = traces_of_secret(server)
        (server.disks[1] / "node.toml.differing-00000000").write_bytes(traces["secret"])

        restart_with_outside_secret(server, tmp_path)
        assert "quorate secret rewrap" in server.cli("encryption", "on", check=False).stderr
        assert "SECRET_ON_DISKS" in findings(server) and on_disk(server.disks, traces) == set(traces)
        assert "has left the data disks" in server.cli("secret", "rewrap").stdout

        await_erasure(server.disks, traces)
        server.cli("encryption", "on")
        assert server.s3().put_object(Bucket="first", Key="k", Body=b"k")["ServerSideEncryption"] == "AES256"
        server.stop()
        s3 = server.start().s3()
        assert [s3.get_object(Bucket="first", Key=it)["Body"].read() for it in ("plain", "k")] == [b"plain", b"k"]
        assert "SECRET_ON_DISKS" not in findings(server)


def test_minios_key_is_the_outside_secret(tmp_path: pathlib.Path) -> None:
    server = Server(tmp_path, disks=2, env={"MINIO_KMS_AUTO_ENCRYPTION": "on"})
    refusal = server.local_cli("server", *server.arguments)
    assert refusal.returncode == 1 and "set MINIO_KMS_SECRET_KEY" in refusal.stderr

    server.env["MINIO_KMS_SECRET_KEY"] = key = "main:" + base64.b64encode(secrets.token_bytes(32)).decode()
    with server:
        server.s3().create_bucket(Bucket="first")
        assert server.s3().put_object(Bucket="first", Key="k", Body=b"k")["ServerSideEncryption"] == "AES256"
        assert "SECRET_ON_DISKS" not in findings(server)
        assert "cluster_secret" not in (server.disks[0] / "server.json").read_text()
        assert not on_disk(server.disks, {"key": key.encode()})


@pytest.mark.parametrize("key", ["OSMM+vkKUTCvQs9YL/CVMIMt43HFhkUpqJxTmGl6rYw=", "A" * 43 + "="])
def test_a_published_key_is_no_secret(tmp_path: pathlib.Path, key: str) -> None:
    server = Server(tmp_path, disks=2, env={"MINIO_KMS_AUTO_ENCRYPTION": "on", "MINIO_KMS_SECRET_KEY": f"main:{key}"})

    assert "no published sample" in server.local_cli("server", *server.arguments).stderr


def test_a_key_file_on_a_data_disk_is_no_outside_secret(tmp_path: pathlib.Path) -> None:
    server = Server(tmp_path, disks=2)
    file = server.disks[0] / ".kms.key"
    file.write_text("main:" + base64.b64encode(secrets.token_bytes(32)).decode())
    server.env["MINIO_KMS_SECRET_KEY_FILE"] = str(file)
    with server:
        assert REMEDY in server.cli("encryption", "on", check=False).stderr


@pytest.mark.parametrize("way", ["cluster", "AES256", "aws:kms"])
def test_an_upload_that_was_open_stores_no_further_plaintext(new_cluster: Callable[..., Cluster], way: str) -> None:
    (node,) = new_cluster(1, partitions=FEW_PARTITIONS).nodes
    s3, place, body = node.s3(), {"Bucket": "first", "Key": "k"}, secrets.token_bytes(100_000)
    s3.create_bucket(Bucket="first")
    upload = place | {"UploadId": s3.create_multipart_upload(**place)["UploadId"]}

    if way == "cluster":
        node.cli("encryption", "on")
    else:
        rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": way}}
        s3.put_bucket_encryption(Bucket="first", ServerSideEncryptionConfiguration={"Rules": [rule]})

    part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=body)["ETag"]}
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
    found = s3.get_object(**place)
    assert (found["Body"].read(), found["ServerSideEncryption"]) == (body, "AES256")
    assert not on_disk([node.data_dir], {"part": body})


@pytest.mark.lengthy
def test_the_rewrap_runs_where_the_old_secret_is_stored(tmp_path: pathlib.Path) -> None:
    with Server(tmp_path, disks=2) as first, Server(tmp_path, "s2", 2, join=first) as second:
        until(lambda: first.cli("node", "add", "s2", "--yes", check=False).returncode == 0, 60, first.tail)
        old, new = first.secret, secrets.token_hex(32)
        second.env["QUORATE_CLUSTER__PREVIOUS_SECRET"] = old
        for server in (second, first):
            server.stop()
            server.env["QUORATE_CLUSTER__SECRET"] = new
            server.start()

        def refusal() -> str:
            return second.cli("secret", "rewrap", check=False).stderr

        until(lambda: "the old secret would stay on the disks" in refusal(), 60, refusal)
        until(lambda: first.cli("secret", "rewrap", check=False).returncode == 0, 60, first.tail)
        await_erasure(first.disks, {"secret": old.encode()})


@pytest.mark.lengthy
def test_minios_variables_encrypt_an_existing_store_from_its_restart_on(tmp_path: pathlib.Path) -> None:
    with Server(tmp_path, disks=2) as server:
        server.s3().create_bucket(Bucket="first")
        server.env["MINIO_KMS_AUTO_ENCRYPTION"] = "on"

        restart_with_outside_secret(server, tmp_path)

        assert server.s3().put_object(Bucket="first", Key="k", Body=b"k")["ServerSideEncryption"] == "AES256"
        assert "SECRET_ON_DISKS" in findings(server)


@pytest.mark.lengthy
def test_a_copy_of_a_generated_secret_is_no_outside_secret(tmp_path: pathlib.Path) -> None:
    with Server(tmp_path, disks=2) as first:
        copy = {"QUORATE_CLUSTER__SECRET": first.secret}
    with Server(tmp_path, "s2", 2, env=copy) as second:
        assert REMEDY in second.cli("encryption", "on", check=False).stderr


@pytest.mark.lengthy
def test_the_move_replaces_the_metadata_backups(tmp_path: pathlib.Path) -> None:
    backups = tmp_path / "backups"
    backups.mkdir()
    server = Server(tmp_path, env={"QUORATE_NODE__METADATA_BACKUP_DIR": str(backups)}, disks=1)
    server.arguments = [str(server.disks[0])]
    del server.env["QUORATE_NODE__DATA_DIR"], server.env["QUORATE_NODE__SERVER"]
    server.env["QUORATE_NODE__METADATA_BACKUP_INTERVAL"] = "1s"
    with server:
        server.env["QUORATE_CLUSTER__SECRET"] = (server.disks[0] / "node.toml").read_text().split('secret = "')[1][:64]
        traces = traces_of_secret(server)
        until(lambda: on_disk([backups], traces) == set(traces), PATIENCE_SECONDS, server.tail)
        del server.env["QUORATE_CLUSTER__SECRET"], server.env["QUORATE_NODE__METADATA_BACKUP_INTERVAL"]

        restart_with_outside_secret(server, tmp_path)
        server.cli("secret", "rewrap", "--admin-url", server.admin_url)

        await_erasure([backups, *server.disks], traces)
        assert list(backups.rglob("*.sst"))


@pytest.mark.upgrade("cdb732a")
def test_existing_encryption_continues_is_reported_and_survives_the_move(tmp_path: pathlib.Path) -> None:
    server = Server(tmp_path, disks=2)
    current, server.binary = server.binary, former_binary("cdb732a")
    with server:
        s3 = server.s3()
        s3.create_bucket(Bucket="ruled")
        s3.put_bucket_encryption(Bucket="ruled", ServerSideEncryptionConfiguration=RULE)
        s3.put_object(Bucket="ruled", Key="old", Body=b"old")
        traces = traces_of_secret(server)
        server.stop()
        server.binary = current
        s3 = server.start().s3()

        assert "SECRET_ON_DISKS" in findings(server)
        assert s3.put_object(Bucket="ruled", Key="new", Body=b"new")["ServerSideEncryption"] == "AES256"
        restart_with_outside_secret(server, tmp_path)
        server.cli("secret", "rewrap")

        await_erasure(server.disks, traces)
        assert "SECRET_ON_DISKS" not in findings(server)
        keys = json.loads(server.admin("/v1/encryption"))["keys"]
        assert [it["generation"] for it in keys] == [1, 2]
        server.stop()
        s3 = server.start().s3()
        assert [s3.get_object(Bucket="ruled", Key=it)["Body"].read() for it in ("old", "new")] == [b"old", b"new"]


def test_encryption_on_covers_the_buckets_of_every_site(new_cluster: Callable[..., Cluster]) -> None:
    east, west = (new_cluster(1, partitions=FEW_PARTITIONS) for _ in range(2))
    east.nodes[0].cli("encryption", "on")
    pair = SitePair(east, west)
    try:
        s3 = pair.east.s3()
        s3.create_bucket(Bucket="remote", CreateBucketConfiguration={"LocationConstraint": "west"})

        def method() -> Any:
            return s3.put_object(Bucket="remote", Key="k", Body=b"k").get("ServerSideEncryption")

        eventually(lambda: method() == "AES256", "the new site encrypts")
        pair.west.cli("encryption", "off")
        assert method() is None
        pair.east.cli("encryption", "on")
        assert method() == "AES256"
        pair.cut()
        assert "not yet at all sites" in pair.east.cli("encryption", "on", check=False).stderr
    finally:
        pair.close()
