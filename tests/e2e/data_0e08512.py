"""The data that two sites of commit 0e08512 store for the upgrade tests, and the checks that all of it is usable.

Run with that commit's binary (see `former.sh`), this file regenerates the fixture:

    FAKETIME_DONT_FAKE_MONOTONIC=0 faketime -m -f -1000d python data_0e08512.py target/former-0e08512/release/quorate

The fixture is dated in the past, because writes can fail while the clock is behind the stored timestamps.
"""

import contextlib
import io
import json
import pathlib
import shutil
import sys
import tarfile
from collections.abc import Iterator
from types import ModuleType
from typing import Any

import former
from cluster import Cluster, Node, until
from content import KIB
from iam_accounts import allow, client, deny, policy, session_key, trust
from membership import admin, wait_until_moved
from receivers import Webhook, configure, rule, target, wait_for_target
from site_pair import PATIENCE, copy_states, eventually, read, report

Facts = dict[str, Any]

FIXTURE = pathlib.Path(__file__).parent.parent / "fixtures" / "folders-0e08512.tar.xz"
# The directory of a node's fast disk, which only later fixtures have.
FAST_DISK = "ssd"
NODES = {"east": 3, "west": 1}
CLASSES = '[classes.STANDARD_IA]\ncode = "2+1"\n'
# These settings make a small amount of data split and pack within seconds.
EAGER = """
[index]
split_size = "16KiB"

[packing]
age = "1s"
size = "1MiB"
"""
# No process can listen on port 0, so changes for this endpoint stay pending on every machine.
UNREACHABLE = "http://127.0.0.1:0"
# Nodes contact the last known addresses of their peers. The fixture records an address that no test listens on.
FIXTURE_PEER_HOST = "127.0.85.12"
WEBHOOK_TOKEN = "token-of-the-webhook"
# For each bucket: the keys, the size of each object, and the storage class.
OBJECTS = {
    "split": ([f"{number:03}" for number in range(96)], 3 * KIB, "STANDARD"),
    "packed": ([f"{number:03}" for number in range(32)], 250 * KIB, "STANDARD_IA"),
}
PENDING_EVENTS = {
    "kept": ["s3:ObjectCreated:Put"],
    "removed ü": ["s3:ObjectCreated:Put", "s3:ObjectRemoved:Delete"],
}


def ranges(node: Node) -> list[int]:
    """Returns the partition numbers of the ranges of the bucket `split`."""
    return sorted(it["partition"] for it in admin(node, "ring/partitions")[1]["ranges"] if it["bucket"] == "split")


def pack_offsets(node: Node) -> dict[str, int]:
    """Returns the offset of each packed object within its pack."""
    reports = {key: admin(node, f"object/bytes?bucket=packed&key={key}")[1] for key in OBJECTS["packed"][0]}
    return {key: it["pack_offset"] for key, it in reports.items() if it.get("pack_offset") is not None}


def write_objects(node: Node) -> None:
    s3 = node.s3()
    for bucket, (keys, size, storage_class) in OBJECTS.items():
        s3.create_bucket(Bucket=bucket)
        for key in keys:
            s3.put_object(Bucket=bucket, Key=key, Body=former.text(key, size), StorageClass=storage_class)
    eventually(lambda: len(ranges(node)) >= 4, "shards are split")
    eventually(lambda: any(pack_offsets(node).values()), "several objects share a pack")
    wait_until_moved(node)


def check_objects(node: Node) -> None:
    s3 = node.s3()
    for bucket, (keys, size, _) in OBJECTS.items():
        # Short pages end inside ranges and cross their bounds.
        pages = s3.get_paginator("list_objects_v2").paginate(Bucket=bucket, PaginationConfig={"PageSize": 25})
        assert [entry["Key"] for page in pages for entry in page["Contents"]] == keys
        for key in keys:
            assert read(s3, bucket, key) == former.text(key, size), (bucket, key)


def write_identities(node: Node) -> Facts:
    """Creates a user with an inline policy, a group with a managed policy, and a role that the user may assume."""
    iam, user, group = client(node, "iam", node.cluster.key), {"UserName": "reader"}, {"GroupName": "readers"}
    user_arn = iam.create_user(**user)["User"]["Arn"]
    iam.put_user_policy(**user, PolicyName="except", PolicyDocument=policy(deny("s3:*", "arn:aws:s3:::split/001")))
    managed = iam.create_policy(PolicyName="read", PolicyDocument=policy(allow("s3:GetObject", "arn:aws:s3:::split/*")))
    iam.create_group(**group)
    iam.attach_group_policy(**group, PolicyArn=managed["Policy"]["Arn"])
    iam.add_user_to_group(**group, **user)
    role_arn = iam.create_role(RoleName="archivist", AssumeRolePolicyDocument=trust(user_arn))["Role"]["Arn"]
    document = policy(allow("s3:GetObject", "arn:aws:s3:::packed/*"))
    iam.put_role_policy(RoleName="archivist", PolicyName="read", PolicyDocument=document)
    created = {name: iam.create_access_key(**user)["AccessKey"] for name in ("active_key", "inactive_key")}
    iam.update_access_key(**user, AccessKeyId=created["inactive_key"]["AccessKeyId"], Status="Inactive")
    return {"role": role_arn} | {name: (it["AccessKeyId"], it["SecretAccessKey"]) for name, it in created.items()}


def check_identities(node: Node, facts: Facts) -> None:
    def results(key: tuple[str, ...]) -> list[str]:
        get = client(node, "s3", key).get_object
        objects = [("split", "000"), ("split", "001"), ("packed", "000")]
        return [former.code_of(get, Bucket=bucket, Key=name, Range="bytes=0-0") for bucket, name in objects]

    assert results(facts["active_key"]) == ["no error", "AccessDenied", "AccessDenied"]
    assert results(facts["inactive_key"]) == ["InvalidAccessKeyId"] * 3
    session = client(node, "sts", facts["active_key"]).assume_role(RoleArn=facts["role"], RoleSessionName="upgrade")
    assert results(session_key(session)) == ["AccessDenied", "AccessDenied", "no error"]


def write_pending_events(node: Node) -> None:
    s3 = node.s3()
    s3.create_bucket(Bucket="notifying")
    with contextlib.ExitStack() as stack:
        webhook = Webhook().start()
        stack.callback(webhook.stop)
        arn = target(node, "add", "pending", webhook.url, "--auth-token", WEBHOOK_TOKEN)["arn"]
        configure(s3, "notifying", rule(arn))
        # The events of a bucket that is no longer allowed stay pending, and no node connects to the recorded port.
        target(node, "set", "pending", "--allow", "another-bucket")
    for key in PENDING_EVENTS:
        s3.put_object(Bucket="notifying", Key=key, Body=b"event")
    s3.delete_object(Bucket="notifying", Key="removed ü")


def deliver_pending_events(node: Node, webhook: Webhook) -> None:
    """Points the target at the webhook, and checks that the events of each key arrive in order."""
    target(node, "set", "pending", "--url", webhook.url, "--allow", "notifying")
    received: dict[str, list[str]] = {}
    for event in webhook.wait_for(sum(map(len, PENDING_EVENTS.values()))):
        received.setdefault(event["key"], []).append(event["event"])
    assert received == PENDING_EVENTS
    assert {headers["authorization"] for headers in webhook.headers} == {f"Bearer {WEBHOOK_TOKEN}"}
    wait_for_target(node, "pending", lambda it: it["pending"] == 0)


def join_sites(east: Cluster, west: Cluster) -> None:
    """Creates a versioned bucket `from-SITE` at each site, with a copy that serves reads at the other site."""
    first, remote = east.nodes[0], west.nodes[0]
    consent = ["--site-admin-url", remote.admin_url, "--site-token", west.token]
    own = [argument for node in east.nodes for argument in ("--local-url", node.endpoint)]
    first.cli("site", "add", "west", remote.endpoint, *consent, "--local-name", "east", *own)
    west.key = east.key
    for home, bucket, copy in ((first, "from-east", "west"), (remote, "from-west", "east")):
        home.s3().create_bucket(Bucket=bucket)
        home.s3().put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
        home.cli("bucket", "set", bucket, "--copies", copy, "--stale-reads", "true")
        for node in (first, remote):
            eventually(lambda n=node, b=bucket: copy_states(n, b) == ["ready"], f"the copy of {bucket} is ready")
    check_copies(first, remote, "replicated", write_at_homes(first, remote, "replicated"))


def write_at_homes(east: Node, west: Node, key: str) -> dict[str, str]:
    """Writes the key at the home of both replicated buckets, and returns the version ID in each bucket."""
    return {
        bucket: home.s3().put_object(Bucket=bucket, Key=key, Body=former.text(key, 20 * KIB))["VersionId"]
        for bucket, home in (("from-east", east), ("from-west", west))
    }


def check_copies(east: Node, west: Node, key: str, versions: dict[str, str]) -> None:
    """Waits until each copy serves the version that `write_at_homes` wrote, without forwarding the request."""
    for bucket, s3 in (("from-east", west.s3()), ("from-west", east.s3())):
        eventually(lambda s=s3, b=bucket: read(s, b, key) == former.text(key, 20 * KIB), f"{bucket}/{key} is copied")
        found = s3.head_object(Bucket=bucket, Key=key)
        assert found["VersionId"] == versions[bucket]
        assert "x-quorate-served-by" not in found["ResponseMetadata"]["HTTPHeaders"]


def set_endpoints(principal: Node, site: str, endpoints: list[str], observers: list[Node]) -> None:
    """Changes the endpoints of a site, and waits until the observers know them."""

    def is_known(node: Node) -> bool:
        return any(it["name"] == site and it["endpoints"] == endpoints for it in report(node, "site", "list")["sites"])

    principal.cli("site", "set", site, *endpoints)
    until(lambda: all(map(is_known, observers)), PATIENCE, lambda: principal.cli("site", "list").stdout)


def fill(east: Cluster, west: Cluster) -> Facts:
    """Stores the data and joins the clusters as sites. Returns the ids and secrets that they generated."""
    first = east.nodes[0]
    facts = {"names": former.fill(east), **write_identities(first)}
    write_objects(first)
    join_sites(east, west)
    write_pending_events(first)
    return facts


def check(node: Node, facts: Facts) -> None:
    """Checks the objects, values and identities that `fill` stored, through one node."""
    former.must_be_whole(node, facts["names"])
    check_objects(node)
    check_identities(node, facts)


def start_fixture_cluster(cluster: Cluster) -> None:
    addresses = {node: f"{FIXTURE_PEER_HOST}:{node.peer_port}" for node in cluster.nodes}
    for node, address in addresses.items():
        node.variables |= {
            # Few partitions keep the fixture small.
            "QUORATE_CLUSTER__PARTITIONS": "32",
            "QUORATE_CLUSTER__PEERS": ",".join(addresses.values()),
            "QUORATE_PEER__LISTEN": address,
            "QUORATE_PEER__ADVERTISE": address,
        }
    cluster.start()


def write_archive(path: pathlib.Path, sites: dict[str, Cluster], facts: Facts, *more: pathlib.Path) -> None:
    """Archives the data of stopped clusters under their names, and further files or directories under theirs."""
    with tarfile.open(path, "w:xz", preset=9) as archive:
        for item in more:
            archive.add(item, item.name, filter=former.needed)
        for name, cluster in sites.items():
            for node in cluster.nodes:
                for directory in filter(pathlib.Path.exists, (node.data_dir, node.folder / FAST_DISK)):
                    archive.add(directory, name / directory.relative_to(cluster.folder), filter=former.needed)
        add_facts(archive, facts)


def add_facts(archive: tarfile.TarFile, facts: Facts) -> None:
    encoded = json.dumps(facts).encode()
    entry = tarfile.TarInfo("facts.json")
    entry.size = len(encoded)
    archive.addfile(entry, io.BytesIO(encoded))


def unpack(path: pathlib.Path, directory: pathlib.Path) -> Facts:
    with tarfile.open(path) as archive:
        archive.extractall(directory, filter="data")
    return dict(json.loads((directory / "facts.json").read_text()))


@contextlib.contextmanager
def stopped_cluster(directory: pathlib.Path, facts: Facts, config: str = "") -> Iterator[Cluster]:
    """Yields a cluster of this release with the data that `write_archive` stored under the name of `directory`."""
    with contextlib.closing(Cluster(len(list(directory.iterdir())), more_config=config)) as cluster:
        cluster.secret, cluster.key = facts["secrets"][directory.name], tuple(facts["key"])
        for node in cluster.nodes:
            for disk in (directory / node.folder.name).iterdir():
                shutil.move(disk, node.folder)
            node.write_config()
        try:
            yield cluster
        finally:
            # Pytest shows this output only if the test has failed.
            print(cluster.tails())


def make_fixture(binary: str, data: ModuleType) -> None:
    """Writes the fixture of `data`, which is this module or one that extends it."""
    sites = {name: Cluster(count, more_config=data.CLASSES + EAGER, binary=binary) for name, count in NODES.items()}
    with contextlib.closing(sites["east"]) as east, contextlib.closing(sites["west"]) as west:
        for cluster in (east, west):
            start_fixture_cluster(cluster)
        first, remote = east.nodes[0], west.nodes[0]
        facts = data.fill(east, west)
        data.check(first, facts)

        # The fixture must not record ports of this run. The disconnected sites then accumulate pending changes.
        set_endpoints(first, "east", [UNREACHABLE], [*east.nodes, remote])
        set_endpoints(first, "west", [UNREACHABLE], east.nodes)
        facts["pending_versions"] = write_at_homes(first, remote, "pending")
        first.cli("repair", "start", "--wait")
        # A restart writes one node's log into table files. The others have logs to replay.
        first.stop()
        first.start(wait="ready")
        wait_until_moved(first)
        facts |= {"key": east.key, "secrets": {name: cluster.secret for name, cluster in sites.items()}}
        facts |= {"ranges": ranges(first), "pack_offsets": pack_offsets(first)}
        for cluster in (east, west):
            cluster.kill_all()
        write_archive(data.FIXTURE, sites, facts)


if __name__ == "__main__":
    make_fixture(sys.argv[1], sys.modules[__name__])
