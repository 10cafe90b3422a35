"""Cached reads under the system call filters that systemd units and container runtimes install."""

import platform
import struct
import subprocess
import sys

import pytest

from cluster import BINARY
from content import KIB, data

pytestmark = [
    pytest.mark.skipif(platform.machine() != "x86_64", reason="uses the system call numbers of x86-64"),
    pytest.mark.may_skip("uses the system call numbers of x86-64"),
]

MINCORE, CACHESTAT = 27, 451
ALLOW, KILL, EPERM = 0x7FFF0000, 0x80000000, 0x00050001  # Return values of a filter, seccomp(2).
LAUNCHER = """#!{python}
import ctypes, os, struct, sys
program = ctypes.create_string_buffer({program!r})
prctl, word = ctypes.CDLL(None).prctl, ctypes.c_ulong
assert prctl(38, word(1), word(0), word(0), word(0)) == 0  # PR_SET_NO_NEW_PRIVS
assert prctl(22, word(2), struct.pack("HP", {length}, ctypes.addressof(program))) == 0  # PR_SET_SECCOMP
os.execv({binary!r}, [{binary!r}, *sys.argv[1:]])
"""


def restart_filtered(node, actions, variables):
    """Restarts the node under a filter that maps system call numbers to actions."""
    instructions = [(0x20, 0, 0, 0)]  # Load the system call number.
    for number, action in actions.items():
        instructions += [(0x15, 0, 1, number), (0x06, 0, 0, action)]  # If it is equal, return the action.
    instructions.append((0x06, 0, 0, ALLOW))
    program = b"".join(struct.pack("HBBI", *instruction) for instruction in instructions)
    launcher = node.folder / "launcher"
    node.stop()
    launcher.write_text(
        LAUNCHER.format(python=sys.executable, program=program, length=len(instructions), binary=BINARY)
    )
    launcher.chmod(0o755)
    node.binary, node.variables = str(launcher), {"INVOCATION_ID": "0" * 32, **variables}
    node.start("ready")


def test_a_system_call_filter_never_kills_the_node_and_mincore_replaces_cachestat(new_cluster):
    (node,) = new_cluster(1).nodes
    body = data("cached", 200 * KIB)
    node.s3().create_bucket(Bucket="kept")
    node.s3().put_object(Bucket="kept", Key="k", Body=body)

    def bytes_read_from_cache():
        for _ in range(3):
            assert node.s3().get_object(Bucket="kept", Key="k")["Body"].read() == body
        return node.metric("quorate_store_segment_bytes_read_cached_total")

    restart_filtered(node, {MINCORE: KILL, CACHESTAT: KILL}, {})
    assert bytes_read_from_cache() == 0
    node.await_log("install the quorate.service of this release")

    kind = subprocess.run(["stat", "-f", "-c", "%T", node.data_dir], capture_output=True, text=True, check=True)
    if kind.stdout.strip() in ("ext2/ext3", "xfs"):
        restart_filtered(node, {CACHESTAT: EPERM}, {"QUORATE_PAGE_CACHE_QUERIES": "1"})
        assert bytes_read_from_cache() > 0
