"""The binary on older x86-64 CPUs, emulated by qemu-user: it works or names the missing feature, and never crashes.

QUORATE_BIN may be any build, including one from `cargo install --git`, which ignores `.cargo/config.toml`.
"""

import platform
import subprocess

import pytest
from botocore.exceptions import BotoCoreError, ClientError

from cluster import BINARY, Cluster, clean_environment, until
from content import MIB, data

pytestmark = [
    pytest.mark.skipif(platform.machine() != "x86_64", reason="concerns x86-64 binaries"),
    pytest.mark.may_skip("concerns x86-64 binaries"),
    pytest.mark.needs("qemu"),
]
CONFIG = '[classes.STANDARD_IA]\ncode = "2+1"\n[limits]\nrequest_deadline = "120s"\n'
PATIENCE_SECONDS = 300


def emulated(directory, cpu):
    script = directory / f"quorate-{cpu}"
    script.write_text(f'#!/bin/sh\nexec qemu-x86_64 -cpu {cpu} "{BINARY}" "$@"\n')
    script.chmod(0o755)
    return str(script)


@pytest.mark.parametrize(("cpu", "lacks"), [("qemu64", "sse4.2"), ("Nehalem", "pclmulqdq")])
def test_a_binary_for_a_newer_cpu_names_the_missing_feature(tmp_path, cpu, lacks):
    binary = emulated(tmp_path, cpu)
    run = subprocess.run([binary, "--version"], env=clean_environment(), capture_output=True, text=True, timeout=60)

    if run.returncode == 0:
        check_erasure_coding(binary)
    else:
        assert run.returncode == 1 and lacks in run.stderr and "this CPU lacks" in run.stderr


@pytest.mark.lengthy
def test_erasure_coding_works_without_avx2(tmp_path):
    check_erasure_coding(emulated(tmp_path, "Westmere"))


def check_erasure_coding(binary):
    """One node with this binary encodes an object, and decodes it without each of the other nodes."""
    cluster = Cluster(3, more_config=CONFIG)
    for node in cluster.nodes:
        node.variables["QUORATE_CLUSTER__PARTITIONS"] = "16"
    try:
        old, *others = cluster.start().nodes
        others[0].s3().create_bucket(Bucket="coded")
        old.stop()
        old.binary = binary
        old.start(wait=None)
        old.wait("ready", patience=PATIENCE_SECONDS)
        s3, body = old.s3(read_timeout=PATIENCE_SECONDS), data("cpu", MIB + 3)

        def is_stored_coded():
            s3.put_object(Bucket="coded", Key="k", Body=body, StorageClass="STANDARD_IA")
            return "2+1" in others[0].cli("object", "bytes", "coded", "k", check=False).stdout

        retry_while_alive(old, is_stored_coded)
        for other in others:
            other.stop()
            retry_while_alive(old, lambda: s3.get_object(Bucket="coded", Key="k")["Body"].read() == body)
            other.start(wait="ready")
    finally:
        cluster.close()


def retry_while_alive(node, condition):
    """An emulated node is slow enough to miss heartbeats and deadlines, so only its death is final."""

    def holds():
        try:
            return condition()
        except (BotoCoreError, ClientError):
            return False

    until(holds, PATIENCE_SECONDS, node.tail, node.must_be_alive)
