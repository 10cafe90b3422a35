"""The data directories of commit 0e08512 open completely, and its sites can be upgraded one node at a time."""

import contextlib
import pathlib
from collections.abc import Callable, Iterator
from types import ModuleType

import pytest
from botocore.exceptions import ClientError

import data_0e08512 as stored
import former
from cluster import Cluster, Node, until
from iam_accounts import allow, client, deny, policy
from load import Load
from prerequisites import former_binary
from receivers import Webhook, subscribe
from refusals import refused
from site_pair import Writers, contents, copy_states, eventually
from test_members import Race, must_be_rare
from test_upgrade import upgrade
from test_upgrade_e5f7cb7 import wait_for_requests

OLD_BINARY = former_binary("0e08512")
Unpacked = tuple[Cluster, Cluster, stored.Facts]


@pytest.fixture
def new_webhook() -> Iterator[Callable[[], Webhook]]:
    with contextlib.ExitStack() as stack:

        def start() -> Webhook:
            webhook = Webhook().start()
            stack.callback(webhook.stop)
            return webhook

        yield start


@contextlib.contextmanager
def open_fixture(data: ModuleType, tmp_path: pathlib.Path, configure: Callable[[Node], None]) -> Iterator[Unpacked]:
    """Yields both sites of a fixture on this release and still disconnected, and the facts that it records."""
    facts = stored.unpack(data.FIXTURE, tmp_path)
    # Without packing and with the default split size, every pack and range is one that the old release wrote.
    config = data.CLASSES + "[packing]\nenabled = false\n"
    with contextlib.ExitStack() as stack:
        east, west = (stack.enter_context(stored.stopped_cluster(tmp_path / it, facts, config)) for it in stored.NODES)
        for cluster in (east, west):
            for node in cluster.nodes:
                configure(node)
            cluster.restart()
            for node in cluster.nodes:
                node.wait("cluster")
        yield east, west, facts


@pytest.fixture
def unpacked(tmp_path: pathlib.Path) -> Iterator[Unpacked]:
    with open_fixture(stored, tmp_path, lambda _: None) as sites:
        yield sites


def test_the_fixture_opens_completely_and_survives_the_loss_of_a_node(unpacked: Unpacked) -> None:
    east, _, facts = unpacked
    first, second, third = east.nodes

    stored.check(first, facts)
    assert stored.ranges(first) == facts["ranges"]
    assert stored.pack_offsets(first) == facts["pack_offsets"]
    second.s3().complete_multipart_upload(**facts["names"]["open"])

    second.kill()
    former.must_have_parts(third.s3(), "open")
    stored.check_objects(third)


def test_the_fixture_delivers_its_pending_changes_and_its_sites_still_replicate(
    unpacked: Unpacked, new_webhook: Callable[[], Webhook]
) -> None:
    east, west, facts = unpacked
    first, remote = east.nodes[0], west.nodes[0]
    for node, bucket in ((remote, "from-east"), (first, "from-west")):
        assert list(contents(node.s3(), bucket)) == ["replicated"]

    for name, cluster in (("west", west), ("east", east)):
        stored.set_endpoints(first, name, [node.endpoint for node in cluster.nodes], [first, remote])

    stored.deliver_pending_events(first, new_webhook())
    stored.check_copies(first, remote, "pending", facts["pending_versions"])
    stored.check_copies(first, remote, "new", stored.write_at_homes(first, remote, "new"))
    stored.check_identities(remote, facts)


@pytest.mark.upgrade("0e08512")
def test_the_nodes_of_two_sites_are_upgraded_one_at_a_time_under_load(
    new_cluster: Callable[..., Cluster], new_webhook: Callable[[], Webhook]
) -> None:
    config = stored.CLASSES + stored.EAGER
    east, west = (new_cluster(count, more_config=config, binary=OLD_BINARY) for count in stored.NODES.values())
    facts = stored.fill(east, west)
    (first, second, last), (remote,) = east.nodes, west.nodes
    # The writes to this bucket must reach both a webhook and the other site.
    webhook = new_webhook()
    followed = subscribe(first, webhook.url)
    first.cli("bucket", "set", followed, "--copies", "west", "--stale-reads", "true")
    eventually(lambda: copy_states(remote, followed) == ["ready"], "the copy is ready")
    first.s3().create_bucket(Bucket="raced")
    race, loads, acknowledged = Race([first.s3()], "raced"), [], {}

    # In this order, each release at one site exchanges changes with the other release at the other site.
    for step, node in enumerate((first, remote, second, last)):
        clients = [other.s3() for other in east.nodes if other is not node]
        name = f"step-{step}"
        clients[0].create_bucket(Bucket=name)
        writers = Writers(clients, followed, pause=0.2)
        with Load(clients, name, threads=3) as load, race.through(clients), writers:
            wait_for_requests(load, 30)
            upgrade(node)
            wait_for_requests(load, 60)
            writers.await_more(5)
        assert writers.failures == []
        loads.append(load)
        acknowledged |= writers.etags()
        for reader in (first, last):
            stored.check(reader, facts)
            key = f"{name}-{reader.number}"
            stored.check_copies(reader, remote, key, stored.write_at_homes(reader, remote, key))
        stored.check_identities(remote, facts)

    stored.deliver_pending_events(first, new_webhook())
    eventually(lambda: {it["key"] for it in webhook.objects()} == set(acknowledged), "every write has its event")
    eventually(lambda: contents(remote.s3(), followed) == acknowledged, "every write has reached the other site")
    race.must_be_right(first.s3())
    for load in loads:
        assert load.wrong == []
        assert load.audit([first.s3()]) == []
    failures = [failure for load in loads for failure in load.failures]
    must_be_rare(failures + race.failures, sum(load.done for load in loads))
    until(lambda: first.cli("status", check=False).returncode == 0, 180, lambda: first.cli("status").stdout)


@pytest.mark.upgrade("0e08512")
def test_a_denial_that_older_nodes_cannot_parse_waits_for_the_last_upgrade(new_cluster: Callable[..., Cluster]) -> None:
    cluster = new_cluster(3, binary=OLD_BINARY)
    first, *others = cluster.nodes
    upgrade(first)
    iam, sts = client(first, "iam", cluster.key), client(first, "sts", cluster.key)
    action = "s3:PutBucketDefaultStorageClass"
    denial = policy(deny(action))
    changes = [
        lambda: iam.put_user_policy(UserName="ann", PolicyName="inline", PolicyDocument=denial),
        lambda: iam.create_policy(PolicyName="managed", PolicyDocument=denial),
        lambda: sts.assume_role(RoleArn="arn:xxx:xxx:xxx:xxxx", RoleSessionName="session", Policy=denial),
    ]

    def succeeds(change: Callable[[], object]) -> bool:
        with contextlib.suppress(ClientError):
            return bool(change())
        return False

    until(lambda: succeeds(lambda: iam.create_user(UserName="ann")), 30, first.tail)
    iam.put_user_policy(UserName="ann", PolicyName="grant", PolicyDocument=policy(allow(action)))
    for change in changes:
        with refused("ServiceUnavailable", status=503):
            change()

    for node in others:
        upgrade(node)
    until(lambda: succeeds(changes[0]), 30, first.tail)
    for change in changes[1:]:
        change()
