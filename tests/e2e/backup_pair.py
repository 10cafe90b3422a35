"""A cluster and its backup: the `quorate backup` commands, and times to which a restore is complete."""

import dataclasses
import json
import pathlib
import subprocess
import time
from collections.abc import Iterable
from typing import Any

from cluster import Node, clean_environment, until
from replicas import PATIENCE_SECONDS, catch_up, end_second

# The warning of a restore that lacks evidence for its time.
UNPROVEN = "known to be complete only until"


def status(node: Node) -> Any:
    return json.loads(node.cli("backup", "status", "-o", "json", check=False).stdout)


def states(node: Node) -> list[str]:
    return [it["state"] for it in status(node)["buckets"]]


def await_complete(node: Node, count: int) -> None:
    until(lambda: states(node) == ["complete"] * count, PATIENCE_SECONDS, lambda: str(status(node)))


def settled_second(node: Node, buckets: Iterable[str]) -> str:
    """Returns a time at which the backup had all writes. Only a later save proves that to a restore."""
    for bucket in buckets:

        def if_complete(name: str = bucket) -> Any:
            return next((it for it in status(node)["buckets"] if (it["bucket"], it["state"]) == (name, "complete")), {})

        if until(if_complete, PATIENCE_SECONDS, lambda: str(status(node)))["is_exact"]:
            catch_up(node, bucket)
    time.sleep(2)
    second = end_second()
    # A round that began within that second and met the next write would prove only a part of it.
    time.sleep(0.5)
    return second


@dataclasses.dataclass
class Pair:
    """Production, and the directory with the files `backup.env` and `passphrase`."""

    production: Node
    folder: pathlib.Path

    def command(self, *arguments: str) -> list[Any]:
        files = ["--backup", self.folder / "backup.env", "--passphrase-file", self.folder / "passphrase"]
        return [self.production.binary, "backup", *arguments, *files]

    def start(self, node: Node, *arguments: str) -> subprocess.Popen[str]:
        variables = clean_environment(
            QUORATE_ADMIN_URL=node.admin_url,
            QUORATE_ADMIN_TOKEN=node.cluster.token,
            # Another node than that of the admin API must accept the keys that the command creates.
            AWS_ENDPOINT_URL=node.cluster.nodes[-1].endpoint,
            QUORATE_KV_URL=node.kv_url,
        )
        command = [node.binary, *self.command(*arguments)[1:]]
        return subprocess.Popen(command, env=variables, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)

    def run(self, node: Node, *arguments: str, code: int = 0) -> str:
        with self.start(node, *arguments) as process:
            try:
                output = process.communicate(timeout=2 * PATIENCE_SECONDS)[0]
            finally:
                process.kill()
        assert process.returncode == code, output
        return output

    def save(self, node: Node) -> None:
        """Sends all pending changes now. The cluster itself waits for up to half a minute if it is busy."""
        for it in status(node)["buckets"]:
            if it["is_exact"]:
                catch_up(node, it["bucket"])
        self.run(node, "test", "--sample", "1")

    def proven_second(self, node: Node) -> str:
        """Returns a time to which any cluster restores the present state with exit code 0."""
        self.save(node)
        second = settled_second(node, [it["bucket"] for it in status(node)["buckets"]])
        self.save(node)
        return second
