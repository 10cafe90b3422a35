"""A held upgrade from commit 0e08512 can be rolled back until it is finalized."""

import hashlib
import json
from collections.abc import Callable
from typing import Any

import pytest
from playwright.sync_api import expect

import data_0e08512 as stored
import former
from cluster import Cluster, Node, until
from content import KIB, MIB, data
from iam_accounts import allow, client, deny, policy
from kv import Kv
from load import Load
from membership import wait_until_moved
from receivers import Webhook
from site_pair import eventually, read, report
from test_console import chromium, new_tab  # noqa: F401 (chromium and new_tab are fixtures)
from test_members import must_be_rare
from test_upgrade import upgrade
from test_upgrade_e5f7cb7 import wait_for_requests
from test_upgrade_indexes import OLD_BINARY, roll_back

HOLD = {"QUORATE_UPGRADE_HOLD": "true"}
OLD_REVISION = 4


def await_state(nodes: list[Node], **expected: Any) -> None:
    def states() -> list[dict[str, Any]]:
        return [report(node, "upgrade", "status") for node in nodes]

    until(lambda: all(it == it | expected for it in states()), 60, states)


def try_new_policy(node: Node) -> str:
    """Tries to store a policy that the old release cannot parse, and returns the error code."""
    document = policy(deny("s3:*") | {"Condition": {"NumericLessThan": {"s3:TlsVersion": "1.2"}}})
    create = client(node, "iam", node.cluster.key).create_policy
    return former.code_of(create, PolicyName="tls", PolicyDocument=document)


class Ledger:
    """The hashes of acknowledged objects, and the writes that have another format in the new release."""

    def __init__(self) -> None:
        self.hashes: dict[str, bytes] = {}
        self.steps: list[str] = []

    def write(self, node: Node, step: str) -> None:
        s3, iam = node.s3(), client(node, "iam", node.cluster.key)
        for kind, options in enumerate(({}, {"StorageClass": "STANDARD_IA"}, {"ServerSideEncryption": "AES256"})):
            for size in (KIB, 200 * KIB, MIB + 1):
                key = f"{step}/{kind}/{size}"
                s3.put_object(Bucket="from-east", Key=key, Body=data(key, size), **options)
                s3.put_object_tagging(Bucket="from-east", Key=key, Tagging={"TagSet": [{"Key": "a", "Value": step}]})
                self.hashes[key] = hashlib.sha256(data(key, size)).digest()
        # Without the hold, a large account becomes a delta log.
        document = policy(allow("s3:GetObject", [f"arn:aws:s3:::{step}/{number}" for number in range(120)]))
        iam.create_policy(PolicyName=step, PolicyDocument=document)
        iam.create_user(UserName=step)
        assert Kv(node).put("quorum", step, step.encode(), headers={"x-quorate-ttl": "3600"}).status < 300
        self.steps.append(step)

    def check(self, node: Node) -> None:
        s3, iam = node.s3(), client(node, "iam", node.cluster.key)

        def wrong() -> list[str]:
            found = {key: hashlib.sha256(read(s3, "from-east", key) or b"").digest() for key in self.hashes}
            return [key for key, digest in self.hashes.items() if found[key] != digest]

        until(lambda: not wrong(), 60, wrong)
        eventually(lambda: {it["UserName"] for it in iam.list_users()["Users"]} >= set(self.steps), "all users exist")


@pytest.mark.upgrade("0e08512")
@pytest.mark.alone
def test_two_sites_are_upgraded_rolled_back_and_upgraded_again_under_load(
    request: pytest.FixtureRequest, new_cluster: Callable[..., Cluster]
) -> None:
    config = stored.CLASSES + stored.EAGER
    east, west = (new_cluster(count, more_config=config, binary=OLD_BINARY) for count in stored.NODES.values())
    facts, ledger, loads = stored.fill(east, west), Ledger(), []
    first, _, last, remote = nodes = east.nodes + west.nodes

    def restart_all(restart: Callable[[Node], None]) -> None:
        for node in nodes:
            clients, bucket = [it.s3() for it in east.nodes if it is not node], f"load-{len(loads)}"
            clients[0].create_bucket(Bucket=bucket)
            with Load(clients, bucket, threads=2) as load:
                wait_for_requests(load, 10)
                # The other site has only one node, and the old release does not have the check.
                if node is not remote and (upgraded := [it for it in east.nodes if it.binary != OLD_BINARY]):
                    check = upgraded[0].cli("node", "ok-to-stop", "--zone", f"zone-{node.number}", "--wait")
                    assert check.returncode == 0, check.stdout
                restart(node)
                wait_for_requests(load, 20)
            loads.append(load)

    def write_and_check(step: str) -> None:
        ledger.write(first, step)
        for node in (last, remote):
            ledger.check(node)
        assert all(Kv(last).values("quorum", it) == {it.encode()} for it in ledger.steps)
        stored.check(last, facts)
        stored.check_copies(first, remote, step, stored.write_at_homes(first, remote, step))
        for load in loads:
            assert load.wrong + load.audit([last.s3()]) == []

    # One node with the variable holds both sites.
    first.variables |= HOLD
    upgrade(first)
    assert "n2, n3" in first.cli("upgrade", "finalize", "--all-sites", check=False).stderr
    eventually(lambda: first.metric("quorate_upgrade_held") == 1, "the node is held")
    write_and_check("mixed")
    restart_all(upgrade)
    await_state(nodes, stage="awaiting_finalization", held=True, revision=OLD_REVISION)
    assert "UPGRADE_HELD" in last.cli("status", check=False).stdout
    assert [try_new_policy(node) for node in (last, remote)] == ["ServiceUnavailable"] * 2
    assert Kv(first).put("from-east", "replicated-entry", b"1").status >= 400
    write_and_check("held")

    restart_all(roll_back)
    write_and_check("rolled-back")

    first.variables.clear()
    restart_all(upgrade)
    await_state(nodes, stage="awaiting_finalization", held=True, revision=OLD_REVISION)
    assert "--all-sites" in remote.cli("upgrade", "finalize", check=False).stderr
    remote.cli("upgrade", "finalize", "--all-sites")
    await_state(nodes, stage="current", held=False)
    assert try_new_policy(last) == "no error"
    eventually(lambda: Kv(first).put("from-east", "replicated-entry", b"1").status < 300, "entries are accepted")
    write_and_check("finalized")
    webhook = Webhook().start()
    request.addfinalizer(webhook.stop)
    stored.deliver_pending_events(first, webhook)
    must_be_rare([failure for load in loads for failure in load.failures], sum(load.done for load in loads))
    until(lambda: first.cli("status", check=False).returncode == 0, 180, lambda: first.cli("status").stdout)


@pytest.mark.upgrade("0e08512")
def test_a_hold_covers_crashes_and_new_members_and_its_end_bars_old_ones(new_cluster: Callable[..., Cluster]) -> None:
    cluster = new_cluster(2, binary=OLD_BINARY)
    first, second = cluster.nodes
    upgrade(first)
    await_state([first], stage="mixed", held=False)
    second.stop()
    eventually(lambda: not report(first, "upgrade", "status")["members"][1].get("version"), "the old node is down")
    assert "previous release are down" in first.cli("upgrade", "hold", check=False).stderr
    second.start(wait="ready")
    eventually(lambda: first.cli("upgrade", "hold", check=False).returncode == 0, "the upgrade is held")
    upgrade(second)
    cluster.binary = first.binary
    (third,) = cluster.more()
    eventually(lambda: first.cli("node", "add", "n3", "--yes", check=False).returncode == 0, "the node is added")
    wait_until_moved(first)
    eventually(lambda: all(it.metric("quorate_upgrade_held") == 1 for it in cluster.nodes), "all nodes are held")

    cluster.kill_all()
    first.variables |= HOLD
    cluster.restart()
    await_state(cluster.nodes, stage="awaiting_finalization", revision=OLD_REVISION)
    foreign = cluster.folder / "export.json"
    foreign.write_text(new_cluster(1).nodes[0].cli("cluster", "export").stdout)
    assert "upgrade is held" in first.cli("cluster", "import", str(foreign), check=False).stderr
    roll_back(third)
    upgrade(third)
    await_state([first], stage="awaiting_finalization")
    first.cli("upgrade", "finalize")
    await_state(cluster.nodes, stage="current", held=False)

    cluster.binary = OLD_BINARY
    cluster.more()
    eventually(lambda: "upgrade it first" in first.cli("node", "add", "n4", "--yes", check=False).stderr, "refusal")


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
