"""Holds, their finalization, and the refusal of newer data."""

import json
from collections.abc import Callable
from typing import Any

import pytest
from playwright.sync_api import expect

import former
from cluster import Cluster, Node, until
from iam_accounts import client, deny, policy
from site_pair import report
from test_console import chromium, new_tab  # noqa: F401 (chromium and new_tab are fixtures)

HOLD = {"QUORATE_UPGRADE_HOLD": "true"}


def await_state(nodes: list[Node], **expected: Any) -> None:
    def states() -> list[dict[str, Any]]:
        return [report(node, "upgrade", "status") for node in nodes]

    until(lambda: all(it == it | expected for it in states()), 60, states)


def try_new_policy(node: Node) -> str:
    """Tries to store a policy that version 0.2.2 cannot parse, and returns the error code."""
    document = policy(deny("s3:*") | {"Condition": {"NumericLessThan": {"s3:TlsVersion": "1.2"}}})
    create = client(node, "iam", node.cluster.key).create_policy
    return former.code_of(create, PolicyName="tls", PolicyDocument=document)


def test_data_of_a_newer_release_is_refused(new_cluster: Callable[..., Cluster]) -> None:
    (node,) = new_cluster(1).nodes
    node.await_new_formats()
    node.stop()
    path = node.data_dir / "identity.json"
    identity = json.loads(path.read_text())

    path.write_text(json.dumps(identity | {"format": identity["format"] + 1}))
    node.assert_refuses_its_data()

    path.write_text(json.dumps(identity))
    node.start(wait="ready")


def test_a_late_hold_promises_no_rollback(new_cluster: Callable[..., Cluster]) -> None:
    (node,) = new_cluster(1).nodes
    node.stop()
    node.variables |= HOLD
    node.start(wait="ready")
    await_state([node], stage="current", held=False)

    node.cli("upgrade", "hold")

    await_state([node], stage="current", held=True)
    assert try_new_policy(node) == "no error"
    assert "UPGRADE_HELD" not in node.cli("status").stdout
    assert not any("upgrade" in name for name in report(node, "cluster", "export")["contents"])


@pytest.mark.lengthy
@pytest.mark.needs("chromium")
def test_the_console_holds_and_finalizes(request: pytest.FixtureRequest, new_cluster: Callable[..., Cluster]) -> None:
    (node,) = new_cluster(1).nodes
    tab = request.getfixturevalue("new_tab")(node.admin_url).as_operator(node.cluster.token)

    for action, held, text in (("Hold", True, "The hold lets"), ("Finalize", False, "cannot be rolled back")):
        tab.press(f"{action} upgrade")
        tab.confirm(action)
        expect(tab.page.get_by_text(text)).to_be_visible()
        await_state([node], held=held)
