"""The control plane of sites after a restore, a network partition or a removal, and with a site of version 0.4.0."""

import contextlib
import json
import secrets
import shutil
import signal
import time
from collections.abc import Callable, Iterator

import pytest
import urllib3

from cluster import BINARY, Cluster, Node
from iam_accounts import client, session_key
from kv import Kv
from prerequisites import former_binary
from refusals import refused
from site_pair import SitePair, contents, copy_states, eventually, placement, read, report
from test_site_registry import findings, names, new_key, works

NewCluster = Callable[..., Cluster]
OLD_BINARY = former_binary("cdb732a")
UPGRADE = pytest.mark.upgrade("cdb732a")


@pytest.fixture
def sites(new_cluster: NewCluster) -> Iterator[SitePair]:
    with contextlib.closing(SitePair(new_cluster(1), new_cluster(1))) as pair:
        yield pair


def back_up(cluster: Cluster) -> None:
    for node in cluster.nodes:
        node.stop()
    for node in cluster.nodes:
        shutil.copytree(node.data_dir, f"{node.data_dir}.backup")
    cluster.restart()


def restore(cluster: Cluster) -> None:
    cluster.kill_all()
    for node in cluster.nodes:
        shutil.rmtree(node.data_dir)
        shutil.move(f"{node.data_dir}.backup", node.data_dir)
    for node in cluster.nodes:
        node.start()


def await_delivery(node: Node, bucket: str) -> None:
    """Waits until the reported lag covers all writes so far."""
    written = time.monotonic()

    def is_delivered() -> bool:
        elapsed_ms = (time.monotonic() - written) * 1000
        return all(it["lag_ms"] is not None and it["lag_ms"] < elapsed_ms for it in placement(node, bucket)["copies"])

    eventually(is_delivered, "the lag covers all writes")


@pytest.mark.lengthy
@pytest.mark.parametrize(("name", "nodes"), [("east", 1), ("west", 1), ("east", 3)])
def test_a_restored_site_never_serves_its_old_state_and_is_refilled(
    new_cluster: NewCluster, name: str, nodes: int
) -> None:
    with contextlib.closing(SitePair(new_cluster(nodes), new_cluster(1))) as sites:
        bucket, deleted = sites.new_bucket("--copies", "west", "--stale-reads", "true"), sites.new_bucket()
        s3, revoked, cluster = sites.east.s3(), new_key(sites.east), sites.clusters[name]
        for where, key in [(bucket, "changed"), (bucket, "deleted"), (bucket, "kept"), (deleted, "k")]:
            s3.put_object(Bucket=where, Key=key, Body=b"old")
        await_delivery(sites.east, bucket)
        back_up(cluster)
        for key in ("changed", "new"):
            s3.put_object(Bucket=bucket, Key=key, Body=b"new")
        s3.delete_object(Bucket=bucket, Key="deleted")
        s3.delete_object(Bucket=deleted, Key="k")
        s3.delete_bucket(Bucket=deleted)
        sites.west.cli("key", "delete", revoked[0], "--force")
        await_delivery(sites.east, bucket)
        expected, node = contents(s3, bucket), cluster.nodes[-1]

        restore(cluster)

        def has_recovered() -> bool:
            assert not works(node, revoked)
            data = read(node.s3(), bucket, "changed")
            assert data not in (b"old", None)
            return data == b"new" and copy_states(node, bucket) == ["ready"]

        eventually(has_recovered, "the restored site has a complete copy again")
        assert contents(sites.east.s3(), bucket) == contents(sites.west.s3(), bucket) == expected
        assert deleted not in names(node.s3())
        assert not works(sites.east, revoked) and not works(sites.west, revoked)
        assert "SITE_RESTORED" not in findings(node)
        node.cli("site", "switch", bucket, "--to", name)
        node.cli("site", "promote", name)


@pytest.mark.lengthy
def test_a_backup_that_is_started_beside_its_site_changes_nothing(sites: SitePair) -> None:
    bucket = sites.new_bucket("--copies", "west")
    back_up(sites.east.cluster)
    with contextlib.closing(Cluster(1)) as drill:
        (clone,) = drill.nodes
        drill.secret = sites.east.cluster.secret
        shutil.move(f"{sites.east.data_dir}.backup", clone.data_dir)
        clone.write_config()
        # A copy refuses to start if its original responds on the peer network, which a drill does not share.
        sites.east.process.send_signal(signal.SIGSTOP)
        clone.start()
        sites.east.process.send_signal(signal.SIGCONT)

        eventually(lambda: "another cluster" in findings(clone).get("SITE_RESTORED", ""), "the clone names the cause")

        assert not clone.healthy("ready")
        assert report(sites.west, "site", "list")["principal"] == placement(sites.west, bucket)["home"] == "east"


@pytest.mark.lengthy
def test_a_partition_shows_in_the_lag_and_mutual_failovers_converge(sites: SitePair) -> None:
    bucket, nodes = sites.new_bucket("--copies", "west"), {"east": sites.east, "west": sites.west}
    # East's failover then starts a later term of the principal, in which west's failover is unknown.
    sites.east.cli("site", "promote", "west")
    for node in nodes.values():
        eventually(lambda n=node: " ready " in n.cli("site", "buckets").stdout, "the copy is shown as ready")
    sites.cut()
    time.sleep(2)
    for node in nodes.values():
        assert " unknown " in node.cli("site", "buckets").stdout
        assert placement(node, bucket)["copies"][0]["lag_ms"] >= 2000

    sites.west.cli("site", "failover", "east", "--force")
    sites.east.cli("site", "failover", "west", "--force")
    for name, node in nodes.items():
        node.s3().put_object(Bucket=bucket, Key=name, Body=b"")
    sites.heal()

    eventually(lambda: {placement(it, bucket)["home"] for it in nodes.values()} == {"west"}, "there is one home")
    sites.await_copies(bucket, ["ready"])
    assert set(contents(sites.east.s3(), bucket)) == set(nodes)
    sites.east.cli("site", "verify", bucket)


def test_a_disabled_key_is_not_forwarded(sites: SitePair) -> None:
    bucket, west, key = sites.new_bucket(), sites.west, sites.east.cluster.key
    s3, body = west.s3(), secrets.token_bytes(300_000)
    session = client(west, "s3", session_key(client(west, "sts", key).get_session_token()))
    form = s3.generate_presigned_post(bucket, "form")
    url = s3.generate_presigned_url("put_object", {"Bucket": bucket, "Key": "url"})

    def statuses() -> list[int]:
        posted = urllib3.request("POST", form["url"], fields={**form["fields"], "file": ("f", body)})
        return [posted.status, urllib3.request("PUT", url, body=b"").status, Kv(west).put(bucket, "k", b"").status]

    west.cli("site", "disable-key", new_key(west)[0])
    assert max(statuses()) < 300
    assert read(session, bucket, "form") == body

    west.cli("site", "disable-key", key[0])
    body = b"forbidden"
    assert statuses() == [403, 403, 403]
    with refused("InvalidAccessKeyId"):
        s3.put_object(Bucket=bucket, Key="k", Body=b"")
    with refused("InvalidToken"):
        session.put_object(Bucket=bucket, Key="k", Body=b"")
    assert set(contents(sites.east.s3(), bucket)) == {"form", "url"}


@UPGRADE
@pytest.mark.parametrize("old", ["east", "west"])
def test_a_site_of_the_previous_release_replicates_switches_and_fails_over(new_cluster: NewCluster, old: str) -> None:
    clusters = [new_cluster(1, binary=OLD_BINARY if name == old else BINARY) for name in ("east", "west")]
    with contextlib.closing(SitePair(*clusters)) as sites:
        east, west = sites.east.s3(), sites.west.s3()
        buckets = plain, versioned = [sites.new_bucket("--copies", "west", "--stale-reads", "true") for _ in range(2)]
        east.put_bucket_versioning(Bucket=versioned, VersioningConfiguration={"Status": "Enabled"})

        def write(node: Node, key: str, body: bytes) -> None:
            for bucket in buckets:
                node.s3().put_object(Bucket=bucket, Key=key, Body=body, Tagging="a=b")

        def await_everywhere(key: str, body: bytes | None) -> None:
            eventually(lambda: all(read(s3, it, key) == body for s3 in (east, west) for it in buckets), f"{key} agrees")

        for node, successor in [(sites.east, "west"), (sites.west, "east")]:
            body = secrets.token_bytes(300_000)
            write(node, "k", body)
            await_everywhere("k", body)
            for bucket in buckets:
                node.s3().delete_object(Bucket=bucket, Key="k")
            await_everywhere("k", None)
            node.cli("site", "switch", *buckets, "--to", successor)

        sites.cut()
        write(sites.east, "late", b"late")
        write(sites.east, "both", b"east")
        sites.east.kill()
        plan = json.loads(sites.west.cli("site", "failover", "east", "--force", "-o", "json").stdout)
        assert {it["bucket"] for it in plan["buckets"]} == set(buckets)
        write(sites.west, "both", b"west")
        sites.heal()
        sites.east.start("ready")
        for bucket in buckets:
            sites.await_copies(bucket, ["ready"])
        sites.east.cli("site", "switch", "--from", "west", "--to", "east")
        sites.west.cli("site", "promote", "east")

        await_everywhere("late", b"late")
        await_everywhere("both", b"west")
        for node in (sites.east, sites.west):
            node.cli("site", "verify", *buckets)
            conflicts = report(node, "site", "conflicts")["conflicts"]
            assert [(it["bucket"], it["key"], it["kind"]) for it in conflicts] == [(plain, "both", "put")]
