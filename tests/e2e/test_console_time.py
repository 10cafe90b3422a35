"""The confirmation of a node's time in the console, in Chromium."""

from collections.abc import Callable

import pytest

from cluster import FEW_PARTITIONS, Cluster
from test_console import chromium, new_tab  # noqa: F401 (chromium and new_tab are fixtures)
from test_time import NEARLY_RIGHT, await_findings, restart_with_clock, set_clock

pytestmark = [pytest.mark.lengthy, pytest.mark.needs("chromium", "faketime")]


def test_the_operator_resumes_deletions(request: pytest.FixtureRequest, new_cluster: Callable[..., Cluster]) -> None:
    (node,) = new_cluster(1, partitions=FEW_PARTITIONS).nodes
    for seconds in (-240, -480):
        restart_with_clock(node, seconds)
    set_clock(node, NEARLY_RIGHT)
    await_findings(node, "TIME_UNCONFIRMED", 1)
    tab = request.getfixturevalue("new_tab")(node.admin_url).as_operator(node.cluster.token)

    tab.page.get_by_role("button", name="Confirm time").click()
    tab.page.get_by_role("button", name="Resume deletions").click()

    await_findings(node, "TIME_UNCONFIRMED", 0)
