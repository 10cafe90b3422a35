"""Backups and a mounted bucket: what people trust a store with, while a node dies and returns."""

import os
import shutil
import subprocess

import pytest

from cluster import REGION, until
from content import MIB, data
from programs import read_tree, run

pytestmark = pytest.mark.lengthy


@pytest.mark.needs("restic")
def test_restic_backs_up_checks_prunes_and_restores_while_a_node_is_away(
    new_cluster, tree, tmp_path
):
    cluster = new_cluster(3)
    first, second, third = cluster.nodes
    root, files = tree

    def restic(node, *arguments):
        repository = f"s3:{node.tls_endpoint}/backups"
        return run(
            ["restic", "--cacert", node.certificate, "-r", repository, *arguments],
            AWS_ACCESS_KEY_ID=cluster.key[0],
            AWS_SECRET_ACCESS_KEY=cluster.key[1],
            AWS_DEFAULT_REGION=REGION,
            RESTIC_PASSWORD="not a secret",
            RESTIC_CACHE_DIR=tmp_path / "cache",
        )

    restic(first, "init")
    restic(first, "backup", root)
    third.kill()
    (root / "later.bin").write_bytes(data("later", 9 * MIB))
    (root / "a/one byte").unlink()
    restic(second, "backup", root)
    restic(first, "check", "--read-data")
    third.start(wait="ready")
    cluster.wait_until_connected()
    restic(third, "forget", "--keep-last", "1", "--prune")
    first.kill()

    restic(third, "check", "--read-data")
    restic(third, "restore", "latest", "--target", tmp_path / "restored")

    expected = {**files, "later.bin": data("later", 9 * MIB)}
    del expected["a/one byte"]
    assert read_tree(tmp_path / "restored" / root.relative_to("/")) == expected


@pytest.fixture
def mounted(new_cluster, tmp_path):
    """A cluster, and its bucket `mounted` as a folder of this machine, by s3fs and FUSE."""
    if not shutil.which("s3fs") or not os.access("/dev/fuse", os.R_OK | os.W_OK):
        pytest.skip("s3fs is not installed, or this machine has no /dev/fuse")
    cluster = new_cluster(3)
    cluster.nodes[1].s3().create_bucket(Bucket="mounted")
    folder, password = tmp_path / "mounted", tmp_path / "password"
    folder.mkdir()
    password.write_text(":".join(cluster.key))
    password.chmod(0o600)
    options = f"url={cluster.nodes[1].endpoint},use_path_request_style,passwd_file={password}"
    run(["s3fs", "mounted", folder, "-o", options])
    until(lambda: os.path.ismount(folder), 20, lambda: "the bucket is not mounted")
    yield cluster, folder
    subprocess.run(["umount", folder], check=True, timeout=60)


@pytest.mark.needs("s3fs")
def test_a_mounted_bucket_is_a_folder_like_others_while_nodes_die(mounted, tree):
    (cluster, folder), (root, files) = mounted, tree
    first, gateway, third = cluster.nodes
    shutil.copytree(root, folder / "tree")
    third.kill()
    with open(folder / "tree/a/one byte", "ab") as file:
        file.write(b" more")
    (folder / "tree/ü").rename(folder / "tree/moved")
    (folder / "tree/empty").unlink()
    third.start(wait="ready")
    until(lambda: "DOWN" not in gateway.cli("status", check=False).stdout, 20, lambda: "still DOWN")
    first.kill()

    expected = {**files, "a/one byte": b"1 more"}
    expected["moved/größe.bin"] = expected.pop("ü/größe.bin")
    del expected["empty"]
    assert read_tree(folder / "tree") == expected
    body = third.s3().get_object(Bucket="mounted", Key="tree/moved/größe.bin")["Body"]
    assert body.read() == files["ü/größe.bin"]
    shutil.rmtree(folder / "tree")
    assert os.listdir(folder) == []
