"""The backlogs of background work in the CLI and in the metrics."""

import json

from cluster import until
from content import KIB, data


def test_replaced_bodies_appear_in_the_garbage_backlog(cluster):
    node = cluster.nodes[0]

    def backlogs():
        return {it["name"]: it for it in json.loads(node.cli("workers", "-o", "json").stdout)["backlogs"]}

    before, client = backlogs()["garbage"]["size"], node.s3()
    client.create_bucket(Bucket="backlogs")
    for number in range(21):
        client.put_object(Bucket="backlogs", Key="key", Body=data(str(number), 40 * KIB))

    until(lambda: backlogs()["garbage"]["size"] >= before + 10, 10, lambda: str(backlogs()))
    assert not backlogs()["garbage"]["is_growing"]
    screen = node.cli("workers").stdout
    assert "Due for" in screen and "garbage" in screen, screen
    until(lambda: node.metric("quorate_backlog_size") >= 10, 30, lambda: "the gauge did not move")
