"""Text that tenants choose, in the output of commands and in the log."""

from typing import Any

from cluster import free_port, until
from replicas import add_target, await_state, new_bucket, replicate, rule

KEY = "a\nHEALTH_OK\x1b[2J\x9b\u202eb"
ESCAPED = r"a\nHEALTH_OK\u{1b}[2J\u{9b}\u{202e}b"


def assert_harmless(text: str) -> None:
    assert not any(it in text for it in ("\nHEALTH_OK", "\x1b", "\x9b", "\u202e")), ascii(text)


def test_a_key_adds_no_lines_and_no_escape_sequences(new_cluster: Any) -> None:
    node = new_cluster(1).nodes[0]
    s3 = node.s3()
    bucket = new_bucket(s3)
    replicate(s3, bucket, rule(add_target(node, f"http://127.0.0.1:{free_port()}", "down", node.cluster.key)))
    s3.put_object(Bucket=bucket, Key=KEY, Body=b"data")
    await_state(node, bucket, lambda found: KEY in (found["last_error"] or ""))

    def shows_key(command: str) -> bool:
        text = node.cli(*command.split(), check=False).stdout
        assert_harmless(text)
        return ESCAPED in text

    commands = ("target list", "target info down", "replication status")
    until(lambda: all(map(shows_key, commands)), 30, lambda: node.cli("target", "list").stdout)
    for command in ("status", "workers", "target list -o json"):
        assert_harmless(node.cli(*command.split(), check=False).stdout)
    assert_harmless(node.cli("replication", "status", KEY, check=False).stderr)
    error = node.cli("replication", "status", "a\n  b", check=False).stderr
    assert r"a\n  b" in error and "\n  " not in error, ascii(error)
    assert_harmless(node.tail())
