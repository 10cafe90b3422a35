"""The console's list of sites, in Chromium."""

import pytest
from playwright.sync_api import expect

from test_console import chromium, new_tab  # noqa: F401 (chromium and new_tab are fixtures)

pytestmark = pytest.mark.lengthy


def test_an_operator_adds_and_promotes_a_site_and_sees_it_fail(request, new_cluster):
    east, west = (new_cluster(1).nodes[0] for _ in range(2))
    tab = request.getfixturevalue("new_tab")(east.admin_url).as_operator(east.cluster.token)

    tab.go("#/sites")
    expect(tab.page.get_by_text("This cluster has no sites")).to_be_visible()
    tab.press("Add site")
    tab.type("Name of the new site", "west")
    tab.type("S3 endpoints of the new site", west.endpoint)
    tab.type("Invitation", west.cli("site", "invite").stdout.strip())
    tab.confirm("Add site")
    expect(tab.row("Sites", "west")).to_contain_text("in sync")

    tab.press("Promote")
    tab.confirm("Promote")
    expect(tab.row("Sites", "west")).to_contain_text("principal")
    west.kill()
    expect(tab.row("Sites", "west")).to_contain_text("unreachable", timeout=30_000)
