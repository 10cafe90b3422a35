"""A node or a site that has missed changes, or that was removed, does not overrule the others."""

import contextlib
from collections.abc import Callable

import pytest

from cluster import Cluster, free_port
from refusals import refused
from replicas import add_target, replicate, rule
from site_pair import SitePair, contents, eventually, report
from test_site_control import await_delivery
from test_site_registry import add, new_bucket, new_key, works

NewCluster = Callable[..., Cluster]
pytestmark = pytest.mark.lengthy


def test_a_restarted_node_never_accepts_a_key_that_was_revoked_meanwhile(new_cluster: NewCluster) -> None:
    cluster = new_cluster(3)
    key, node = cluster.create_key("leaked"), cluster.nodes[2]
    node.stop()
    cluster.nodes[0].cli("key", "delete", key[0])

    node.start()

    with refused("InvalidAccessKeyId"):
        node.s3(key).list_buckets()


def test_a_failover_at_a_stale_site_keeps_the_newer_registry(new_cluster: NewCluster) -> None:
    east, west, north = (new_cluster(1).nodes[0] for _ in range(3))
    add(east, "west", west, "--local-name", "east")
    add(east, "north", north)
    s3, revoked = west.s3(), new_key(east)
    bucket, old = new_bucket(s3), {"ID": "old", "Status": "Enabled", "Filter": {}, "Expiration": {"Days": 1}}
    s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [old]})
    north.stop()
    s3.delete_bucket_lifecycle(Bucket=bucket)
    east.cli("key", "delete", revoked[0])
    later = new_key(east)
    east.kill()
    north.start("ready")

    north.cli("site", "failover", "east", "--force")

    assert (works(north, revoked), works(north, later)) == (False, True)
    # A planned promotion completes a synchronization.
    north.cli("site", "promote", "west")
    assert (works(west, revoked), works(west, later)) == (False, True)
    with refused("NoSuchLifecycleConfiguration"):
        s3.get_bucket_lifecycle_configuration(Bucket=bucket)
    assert not any(it["lost_changes"] for it in report(west, "site", "list")["sites"])


def test_a_removed_site_stops_replicating_to_the_backup(new_cluster: NewCluster) -> None:
    with contextlib.closing(SitePair(new_cluster(1), new_cluster(1))) as sites:
        bucket, backup, east = sites.new_bucket("--copies", "west"), sites.new_bucket(), sites.east
        key = ("--access-key-id", east.cluster.key[0], "--secret-access-key", east.cluster.key[1])
        east.cli("target", "add", "backup", east.endpoint, "--bucket", backup, "--allow", bucket, *key)
        every = {"Status": "Enabled", "Prefix": "", "Destination": {"Bucket": "arn:aws:s3:::backup"}}
        east.s3().put_bucket_replication(Bucket=bucket, ReplicationConfiguration={"Role": "", "Rules": [every]})
        east.s3().put_object(Bucket=bucket, Key="k", Body=b"kept")
        await_delivery(east, bucket)

        east.cli("site", "remove", "west", "--force")

        eventually(lambda: not report(sites.west, "site", "list")["sites"], "west has left")
        with refused("ReplicationConfigurationNotFoundError"):
            sites.west.s3().get_bucket_replication(Bucket=bucket)
        assert set(contents(sites.west.s3(), bucket)) == {"k"}
        east.s3().get_bucket_replication(Bucket=bucket)


def test_a_removal_names_the_targets_that_cannot_stop_the_site(new_cluster: NewCluster) -> None:
    east, west, backup = (new_cluster(1).nodes[0] for _ in range(3))
    add(east, "west", west)
    s3, replica = east.s3(), new_bucket(backup.s3())
    for url, name in ((backup.endpoint, replica), (f"http://127.0.0.1:{free_port()}", "silent")):
        replicate(s3, new_bucket(s3), rule(add_target(east, url, name, backup.cluster.key)))
    add_target(east, backup.endpoint, "unused", backup.cluster.key)
    west.kill()

    advice = east.cli("site", "remove", "west", "--force").stderr

    assert f"Target {replica} now tells site west" in advice, advice
    assert [it for it in (replica, "silent", "unused") if f"target set {it} " in advice] == ["silent", "unused"], advice
