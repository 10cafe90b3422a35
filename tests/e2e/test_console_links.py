"""The console's Network page, in Chromium."""

from collections.abc import Callable

import pytest
from playwright.sync_api import expect

from cluster import Cluster
from test_console import chromium, new_tab  # noqa: F401 (chromium and new_tab are fixtures)

pytestmark = [pytest.mark.lengthy, pytest.mark.needs("chromium")]


def test_the_matrix_shows_round_trips_and_finds_a_fault_among_hundreds_of_nodes(
    request: pytest.FixtureRequest, new_cluster: Callable[..., Cluster]
) -> None:
    first, _ = new_cluster(2).nodes
    tab = request.getfixturevalue("new_tab")(first.admin_url).as_operator(first.cluster.token)
    tab.follow("Network")
    matrix = tab.page.get_by_role("table", name="Peer matrix")
    expect(matrix).to_contain_text(" ms", timeout=30_000)

    nodes = [{"name": f"n{number}", "round_trip_micros": [300] * 440} for number in range(440)]
    report = {"nodes": nodes, "faults": [{"from": "n2", "to": "n400", "state": "lossy", "loss_percent": 9}]}
    tab.page.route("**/links", lambda route: route.fulfill(json={**report, "missing": []}))
    tab.page.reload()

    expect(matrix).to_contain_text("lossy 9%")
    tab.sees("Showing 10 of 440 columns")
    tab.pictures("network")
    tab.page.get_by_label("Filter columns by node name").fill("n439")
    expect(matrix.get_by_role("columnheader")).to_have_count(2)
