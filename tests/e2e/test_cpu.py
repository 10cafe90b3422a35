"""The binary on older x86-64 CPUs, emulated by qemu-user: it works or names the missing feature, and never crashes.

QUORATE_BIN may be any build, including one from `cargo install --git`, which ignores `.cargo/config.toml`.
"""

import platform
import subprocess

import pytest

from cluster import BINARY, clean_environment
from content import MIB, data

pytestmark = pytest.mark.skipif(platform.machine() != "x86_64", reason="concerns x86-64 binaries")
CODE = '[classes.STANDARD_IA]\ncode = "2+1"\n'


def emulated(directory, cpu):
    script = directory / f"quorate-{cpu}"
    script.write_text(f'#!/bin/sh\nexec qemu-x86_64 -cpu {cpu} "{BINARY}" "$@"\n')
    script.chmod(0o755)
    return str(script)


@pytest.mark.parametrize(("cpu", "lacks"), [("qemu64", "sse4.2"), ("Nehalem", "pclmulqdq")])
def test_a_binary_for_a_newer_cpu_names_the_missing_feature(tmp_path, cpu, lacks, new_cluster):
    binary = emulated(tmp_path, cpu)
    run = subprocess.run([binary, "--version"], env=clean_environment(), capture_output=True, text=True, timeout=60)

    if run.returncode == 0:
        store_coded_object(new_cluster, binary)
    else:
        assert run.returncode == 1 and lacks in run.stderr and "this CPU lacks" in run.stderr


@pytest.mark.lengthy
def test_erasure_coding_works_without_avx2(tmp_path, new_cluster):
    store_coded_object(new_cluster, emulated(tmp_path, "Westmere"))


def store_coded_object(new_cluster, binary):
    """One node with this binary encodes an object, and decodes it without each of the other nodes."""
    cluster = new_cluster(3, more_config=CODE)
    old, *others = cluster.nodes
    others[0].s3().create_bucket(Bucket="coded")
    old.stop()
    old.binary = binary
    old.start(wait=None)
    old.wait("ready", patience=180)
    body = data("cpu", 2 * MIB + 3)

    old.s3().put_object(Bucket="coded", Key="k", Body=body, StorageClass="STANDARD_IA")

    assert "2+1" in others[0].cli("object", "bytes", "coded", "k").stdout
    for other in others:
        other.stop()
        assert old.s3().get_object(Bucket="coded", Key="k")["Body"].read() == body
        other.start(wait="ready")
