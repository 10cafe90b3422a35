"""Failback of an unversioned bucket, in which every write of the failed home is delivered or set aside."""

import pytest

from cluster import FEW_PARTITIONS
from site_pair import SitePair, contents, copy_states, eventually, read, report

KEYS = [f"k{number:02}" for number in range(20)]
DELETED = KEYS[::4]


def write_all(node, bucket, body, deleted=()):
    s3 = node.s3()
    for key in KEYS:
        if key in deleted:
            s3.delete_object(Bucket=bucket, Key=key)
        else:
            s3.put_object(Bucket=bucket, Key=key, Body=body)


@pytest.mark.lengthy
def test_every_conflicting_write_of_a_failed_home_is_set_aside(new_cluster, request):
    east, west = new_cluster(3, partitions=FEW_PARTITIONS), new_cluster(3, partitions=FEW_PARTITIONS)
    # With this delay, east learns of its failover while some of its deliveries are in flight.
    sites = SitePair(east, west, round_trip=0.3)
    request.addfinalizer(sites.close)
    bucket = sites.new_bucket()
    write_all(sites.east, bucket, b"old")
    sites.east.cli("bucket", "set", bucket, "--copies", "west")
    sites.await_copies(bucket, ["ready"])
    west.kill_all()
    write_all(sites.east, bucket, b"east", DELETED)
    east.kill_all()
    west.restart()
    sites.west.cli("site", "failover", "east", "--bucket", bucket, "--force")
    write_all(sites.west, bucket, b"west")

    east.restart()

    eventually(lambda: copy_states(sites.west, bucket) == ["ready"], "the former home has rejoined")
    conflicts = {it["key"]: it["kind"] for it in report(sites.west, "site", "conflicts")["conflicts"]}
    assert conflicts == {key: "delete" if key in DELETED else "put" for key in KEYS}
    assert {read(sites.west.s3(), bucket, key) for key in contents(sites.west.s3(), bucket)} == {b"west"}
