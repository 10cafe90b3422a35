"""Clusters, sites and servers of commit cdb732a (version 0.4.0) are upgraded and rolled back under load."""

import hashlib
import json
import pathlib
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

import data_0e08512 as sites
import data_40a4383 as stored
import former
from cluster import BINARY, FEW_PARTITIONS, Cluster, Node, until
from content import KIB, MIB, data
from iam_accounts import allow, client, policy
from kv import Kv
from load import Load, wait_for_requests
from membership import destroy, kill_and_wait, wait_until_healthy, wait_until_moved
from prerequisites import former_binary
from receivers import Webhook, subscribe
from servers import Server, founded
from site_pair import Writers, contents, copy_states, eventually, read, report
from test_members import Race, members, must_be_rare
from test_sloppy import create_buckets, increment, non_replica
from test_upgrade_hold import HOLD, await_state

pytestmark = pytest.mark.upgrade("cdb732a")
OLD_BINARY = former_binary("cdb732a")
PREVIOUS_REVISION, REVISION = 15, 16
NewCluster = Callable[..., Cluster]


class Ledger:
    """The hashes of acknowledged objects, and the steps that have also written identities and an entry."""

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
        # A large account is stored as a delta log.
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


def test_two_sites_are_upgraded_rolled_back_and_upgraded_again_under_load(
    request: pytest.FixtureRequest, new_cluster: NewCluster
) -> None:
    options = {"more_config": stored.CLASSES + sites.EAGER, "binary": OLD_BINARY, "partitions": FEW_PARTITIONS}
    east, west = (new_cluster(count, **options) for count in sites.NODES.values())
    facts, ledger, loads, acknowledged = stored.fill(east, west), Ledger(), [], {}
    (first, second, last), (remote,) = east.nodes, west.nodes
    # In this order, each release at one site exchanges changes with the other release at the other site.
    nodes = [first, remote, second, last]
    # The writes to this bucket must reach both a webhook and the other site.
    webhook = Webhook().start()
    request.addfinalizer(webhook.stop)
    followed = subscribe(first, webhook.url)
    first.cli("bucket", "set", followed, "--copies", "west", "--stale-reads", "true")
    eventually(lambda: copy_states(remote, followed) == ["ready"], "the copy is ready")
    first.s3().create_bucket(Bucket="raced")
    race = Race([first.s3()], "raced")

    def write_and_check(step: str) -> None:
        ledger.write(first, step)
        for node in (last, remote):
            ledger.check(node)
        assert all(Kv(last).values("quorum", it) == {it.encode()} for it in ledger.steps)
        stored.check(last, facts)
        sites.check_copies(first, remote, step, sites.write_at_homes(first, remote, step))
        for load in loads:
            assert load.wrong + load.audit([last.s3()]) == []

    def restart_all(binary: str, step: str) -> None:
        for node in nodes:
            clients, bucket = [it.s3() for it in east.nodes if it is not node], f"load-{len(loads)}"
            clients[0].create_bucket(Bucket=bucket)
            writers = Writers(clients, followed, pause=0.2)
            with Load(clients, bucket, threads=2) as load, race.through(clients), writers:
                wait_for_requests(load, 10)
                node.switch_to(binary)
                wait_for_requests(load, 20)
                writers.await_more(2)
            assert writers.failures == []
            loads.append(load)
            acknowledged.update(writers.etags())
            if node is first:
                write_and_check(f"{step}-mixed")
        write_and_check(step)

    first.cli("upgrade", "hold")
    await_state(nodes, held=True)
    for binary, step in ((BINARY, "upgraded"), (OLD_BINARY, "rolled-back"), (BINARY, "held")):
        restart_all(binary, step)
    await_state(nodes, stage="awaiting_finalization", held=True, revision=PREVIOUS_REVISION)
    assert "UPGRADE_HELD" in last.cli("status", check=False).stdout
    assert "--all-sites" in remote.cli("upgrade", "finalize", check=False).stderr
    remote.cli("upgrade", "finalize", "--all-sites")
    await_state(nodes, stage="current", held=False, revision=REVISION)

    eventually(lambda: {it["key"] for it in webhook.objects()} == set(acknowledged), "every write has its event")
    eventually(lambda: contents(remote.s3(), followed) == acknowledged, "every write has reached the other site")
    pending = Webhook().start()
    request.addfinalizer(pending.stop)
    sites.deliver_pending_events(first, pending)
    race.must_be_right(first.s3())
    failures = [failure for load in loads for failure in load.failures]
    must_be_rare(failures + race.failures, sum(load.done for load in loads))
    wait_until_healthy(first)


def test_a_hold_covers_crashes_and_new_members_and_its_end_bars_old_ones(new_cluster: NewCluster) -> None:
    cluster = new_cluster(2, binary=OLD_BINARY)
    first, second = cluster.nodes
    first.switch_to(BINARY)
    await_state([first], stage="mixed", held=False)
    second.stop()
    eventually(lambda: not report(first, "upgrade", "status")["members"][1].get("version"), "the old node is down")
    assert "previous release are down" in first.cli("upgrade", "hold", check=False).stderr
    second.start(wait="ready")
    eventually(lambda: first.cli("upgrade", "hold", check=False).returncode == 0, "the upgrade is held")
    second.switch_to(BINARY)
    cluster.binary = BINARY
    (third,) = cluster.more()
    eventually(lambda: first.cli("node", "add", "n3", "--yes", check=False).returncode == 0, "the node is added")
    wait_until_moved(first)
    eventually(lambda: all(it.metric("quorate_upgrade_held") == 1 for it in cluster.nodes), "all nodes are held")

    cluster.kill_all()
    first.variables |= HOLD
    cluster.restart()
    await_state(cluster.nodes, stage="awaiting_finalization", revision=PREVIOUS_REVISION)
    foreign = cluster.folder / "export.json"
    foreign.write_text(new_cluster(1).nodes[0].cli("cluster", "export").stdout)
    assert "upgrade is held" in first.cli("cluster", "import", str(foreign), check=False).stderr
    third.switch_to(OLD_BINARY)
    third.switch_to(BINARY)
    await_state([first], stage="awaiting_finalization")
    first.cli("upgrade", "finalize")
    await_state(cluster.nodes, stage="current", held=False, revision=REVISION)

    cluster.binary = OLD_BINARY
    cluster.more()
    eventually(lambda: "upgrade it first" in first.cli("node", "add", "n4", "--yes", check=False).stderr, "refusal")


def test_no_sloppy_write_fails_or_repeats_at_a_gateway_that_is_not_a_replica(new_cluster: NewCluster) -> None:
    cluster, written = new_cluster(4, binary=OLD_BINARY, partitions=FEW_PARTITIONS), []
    create_buckets(cluster)
    cluster.nodes[0].cli("upgrade", "hold")
    # Each key has three replicas, so one of the four gateways must forward its writes.
    places = [(level, f"key-{number}") for level in ("eventual", "quorum") for number in range(8)]

    def write_through(gateways: list[Node]) -> None:
        for gateway in gateways:
            s3, body = gateway.s3(), b"%d" % len(written)

            def write(place: tuple[str, str], node: Node = gateway, s3: Any = s3, body: bytes = body) -> None:
                s3.put_object(Bucket=place[0], Key=place[1], Body=body)
                answers = [increment(node, *place), Kv(node).put(place[0], f"{place[1]}/value", body, resolve="lww")]
                assert [it for it in answers if it.status >= 300] == [], (node.number, node.binary, place)

            with ThreadPoolExecutor(4) as pool:
                list(pool.map(write, places))
            written.append(body)

    def restart(node: Node, binary: str) -> None:
        node.stop()
        write_through([it for it in cluster.nodes if it.alive()])
        node.binary = binary
        node.start(wait="ready")
        # The node may not have heard from all its peers yet.
        write_through([node])
        cluster.wait_until_connected()
        write_through(cluster.nodes)

    gateway = non_replica(cluster, *places[0])
    others = [it for it in cluster.nodes if it is not gateway]
    for node in others:
        restart(node, BINARY)
    # A node of the previous release that starts while a member is down does not hear that member's revision.
    kill_and_wait(others[0])
    gateway.switch_to(OLD_BINARY)
    write_through([gateway])
    others[0].start(wait="ready")
    cluster.wait_until_connected()
    restart(gateway, BINARY)
    for binary in (OLD_BINARY, BINARY):
        for node in cluster.nodes:
            restart(node, binary)

    gateway.cli("repair", "start", "--wait")
    for level, key in places:
        assert Kv(gateway).get(level, key, level="all").json()["value"] == len(written), (level, key)
        assert Kv(gateway).get(level, f"{key}/value", level="all", resolve="lww").body == written[-1], (level, key)
        assert read(gateway.s3(), level, key) == written[-1], (level, key)


def test_a_server_is_upgraded_rolled_back_and_upgraded_again(tmp_path: pathlib.Path) -> None:
    loads = []
    with stored.new_server(tmp_path, OLD_BINARY) as server:
        facts = stored.fill_server(server)
        server.cli("upgrade", "hold")
        for step, binary in enumerate((BINARY, OLD_BINARY, BINARY)):
            server.s3().create_bucket(Bucket=f"load-{step}")
            with Load([server.s3()], f"load-{step}", threads=2) as load:
                wait_for_requests(load, 40)
                # The requests in flight have unknown outcomes, which the audit allows.
                assert server.stop() == 0
            loads.append(load)
            server.binary = binary
            server.start()

            stored.check_server(server, facts)
            assert [it.wrong + it.audit([server.s3()]) for it in loads] == [[]] * len(loads)


def test_members_of_both_releases_are_added_rebuilt_and_removed(new_cluster: NewCluster) -> None:
    cluster = new_cluster(3, binary=OLD_BINARY, partitions=FEW_PARTITIONS)
    names, (first, second, third) = former.fill(cluster), cluster.nodes
    first.switch_to(BINARY)
    cluster.more()
    cluster.binary = BINARY
    (fifth,) = cluster.more()

    cluster.change(first, "add", "n4", "n5")
    destroy(third)
    third.binary = BINARY
    until(lambda: second.cli("node", "rebuild", "n3", check=False).returncode == 0, 60, second.tail)
    third.start(wait="ready")
    cluster.wait_until_connected()
    cluster.change(second, "remove", "n1")
    first.stop()

    assert members(fifth) == ["n2", "n3", "n4", "n5"]
    for node in (second, third, fifth):
        former.must_be_whole(node, names)


def test_stored_policies_keep_every_spelling_of_a_date(new_cluster: NewCluster) -> None:
    (node,) = new_cluster(1, binary=OLD_BINARY).nodes
    dates = {"decimals": "2040-01-01T00:00:00.0000000000Z", "separator": "2040-01-01_00:00:00Z"}
    for bucket, date in dates.items():
        node.s3().create_bucket(Bucket=bucket)
        node.s3().put_object(Bucket=bucket, Key="k", Body=b"text")
        more = {"Principal": "*", "Condition": {"DateLessThan": {"aws:CurrentTime": date}}}
        statement = allow("s3:GetObject", f"arn:aws:s3:::{bucket}/*") | more
        node.s3().put_bucket_policy(Bucket=bucket, Policy=policy(statement))

    node.switch_to(BINARY)

    assert [read(node.s3(), bucket, "k") for bucket in dates] == [b"text"] * 2


def test_a_webhook_that_is_switched_off_during_a_hold_stops_with_the_hold(new_cluster: NewCluster) -> None:
    (node,) = new_cluster(1, binary=OLD_BINARY).nodes
    switch = "MINIO_NOTIFY_WEBHOOK_ENABLE_PRIMARY"
    node.variables = {**node.variables, "MINIO_NOTIFY_WEBHOOK_ENDPOINT_PRIMARY": "http://127.0.0.1:9/", switch: "on"}
    node.switch_to(OLD_BINARY)
    node.cli("upgrade", "hold")
    node.variables[switch] = "off"
    node.switch_to(BINARY)
    assert not report(node, "target", "info", "PRIMARY")["disabled"]

    node.cli("upgrade", "finalize")

    until(lambda: report(node, "target", "info", "PRIMARY")["disabled"], 60, node.tail)


def test_old_data_on_three_servers_gains_the_protection_of_its_code(tmp_path: pathlib.Path) -> None:
    servers = [Server(tmp_path, name) for name in ("s1", "s2", "s3")]
    for server in servers:
        server.binary = OLD_BINARY
    bodies = {str(number): data(number, size) for number, size in enumerate([KIB, 64 * KIB] * 100 + [MIB + 1] * 5)}

    def now() -> Any:
        return json.loads(servers[0].admin("/v1/storage"))["summary"]["now"]

    with founded(servers):
        s3 = servers[0].s3(attempts=5)
        for bucket in ("old", "load"):
            s3.create_bucket(Bucket=bucket)
        for key, body in bodies.items():
            s3.put_object(Bucket="old", Key=key, Body=body)
        with Load([it.s3() for it in servers], "load", threads=3) as load:
            for server in servers:
                wait_for_requests(load, 40)
                assert server.stop() == 0
                server.binary = BINARY
                server.start()
                assert server is servers[-1] or (now()["survives"] or {"disks": 0})["disks"] < 2
            until(lambda: now()["survives"] == {"disks": 4, "servers": 1, "zones": 0}, 480, now)
        for server, number in ((0, 0), (1, 1), (2, 2), (2, 3)):
            servers[server].erase(servers[server].disks[number])
        until(lambda: now()["survives"] == {"disks": 0, "servers": 0, "zones": 0}, 60, now)

        assert [key for key, body in bodies.items() if read(s3, "old", key) != body] == []
        assert s3.list_objects_v2(Bucket="old")["KeyCount"] == len(bodies)
        assert load.wrong + load.audit([s3]) == []
