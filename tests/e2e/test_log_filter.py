"""Log targets, which do not depend on the crate that contains a module."""

import json


def test_a_filter_selects_modules_by_their_stable_targets(new_cluster):
    log = '[log]\nformat = "json"\nfilter = "off,quorate::net=debug,quorate::node=info"\n'
    node = new_cluster(3, more_config=log).nodes[0]
    node.stop()

    events = [json.loads(line) for line in node.log_text().splitlines() if line.startswith("{")]

    assert {"::".join(event["target"].split("::")[:2]) for event in events} == {"quorate::net", "quorate::node"}
