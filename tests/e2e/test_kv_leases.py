"""The lease recipe of the manual, and waiting reads on a node that has lost its peers."""

import pathlib
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from signal import SIGSTOP
from typing import Any

import pytest

from cluster import clean_environment, until
from kv import Kv
from test_kv_features import create_bucket

PAGE = pathlib.Path(__file__).parents[2] / "docs" / "guides" / "key-value-coordination.md"


def test_lease_recipe_never_takes_the_lease_of_another_client(new_cluster: Any) -> None:
    cluster = new_cluster(1)
    api = Kv(cluster.nodes[0])
    assert api.ask("PUT", "locks", kv="strong").status == 201
    recipe = PAGE.read_text().split("## Leases")[1].split("```sh")[1].split("```")[0]
    variables = {"QUORATE_KV_URL": api.node.kv_url, "AUTH": f"Authorization: Bearer {api.key[0]}:{api.key[1]}"}

    def run(more: str) -> int:
        environment = {**clean_environment(), **variables, "no_proxy": "*"}
        return subprocess.run(["sh", "-c", recipe + more], env=environment, check=False, timeout=30).returncode

    assert run("") == 0 and api.get("locks", "leader").status == 404
    assert run('[ "$(await_release)" = 404 ]') == 0
    takeover = 'acquire && curl -fsS -X PUT -H "$AUTH" -d node-2 "$LEASE" && ! renew && ! renew && ! release'
    assert run(takeover) == 0
    assert run("acquire || renew || release") == 1
    assert api.get("locks", "leader").body == b"node-2"


@pytest.mark.lengthy
def test_waiting_reads_fail_when_their_node_loses_its_peers(new_cluster: Any) -> None:
    cluster = new_cluster(3)
    node, *peers = cluster.nodes
    api = Kv(node, timeout=90)
    strong, siblings = create_bucket(cluster, "strong"), create_bucket(cluster, "siblings")
    # The read at the level eventual must find the value on whichever replica it asks.
    levels = {strong: "strong", siblings: "all"}
    tags = {bucket: api.put(bucket, "k", b"v", level=level).headers["etag"] for bucket, level in levels.items()}
    cases = [(strong, "strong", 60), (strong, "strong", 3), (siblings, "quorum", 60), (siblings, "eventual", 60)]

    with ThreadPoolExecutor(len(cases)) as pool:
        waits = [
            pool.submit(api.get, bucket, "k", headers={"if-none-match": tags[bucket]}, level=level, wait=seconds)
            for bucket, level, seconds in cases
        ]
        until(lambda: node.metric("quorate_kv_waiters") == len(cases), 10, lambda: "the readers did not arrive")
        time.sleep(0.5)
        for peer in peers:
            peer.process.send_signal(SIGSTOP)
        started = time.monotonic()
    elapsed = time.monotonic() - started
    for peer in peers:
        peer.kill()

    assert [wait.result().status for wait in waits] == [503] * len(cases)
    assert elapsed < 25
