"""The console's list of sites, in Chromium."""

import pytest
from playwright.sync_api import expect

from site_pair import SitePair
from test_console import chromium, new_tab  # noqa: F401 (chromium and new_tab are fixtures)

pytestmark = [pytest.mark.lengthy, pytest.mark.needs("chromium")]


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
    tab.pictures("sites")
    count_lines = "it => { const all = new Range(); all.selectNodeContents(it); return all.getClientRects().length; }"
    for width in (375, 700, 900, 1280):
        tab.page.set_viewport_size({"width": width, "height": 860})
        assert tab.page.get_by_text(west.endpoint, exact=True).evaluate(count_lines) == 1, width

    tab.press("Promote")
    tab.confirm("Promote")
    expect(tab.row("Sites", "west")).to_contain_text("principal")
    west.kill()
    expect(tab.row("Sites", "west")).to_contain_text("unreachable", timeout=30_000)


def test_an_operator_adds_a_copy_and_switches_to_it(request, new_cluster):
    sites = SitePair(new_cluster(1), new_cluster(1))
    bucket = sites.new_bucket()
    tab = request.getfixturevalue("new_tab")(sites.east.admin_url).as_operator(sites.east.cluster.token)

    tab.go("#/sites")
    tab.press("Copies")
    tab.type("Sites with a copy", "west")
    tab.confirm("Save")
    expect(tab.row("Buckets", bucket)).to_contain_text("west ready", timeout=60_000)
    tab.press("Compare")
    tab.page.get_by_label("Read all data on both sides").check()
    with tab.page.expect_request("**/placement/verify") as sent:
        tab.confirm("Compare")
    assert sent.value.post_data_json == {"repair": False, "deep": True}
    tab.press("Change home")
    tab.confirm("Change home")
    expect(tab.row("Buckets", bucket)).to_contain_text("east ready", timeout=60_000)
    sites.close()
