"""The backup and the restore of a key whose newest versions were deleted."""

import json
from collections.abc import Callable
from typing import Any

import pytest

from cluster import until
from replicas import (
    ENABLED,
    PATIENCE_SECONDS,
    add_target,
    catch_up,
    end_second,
    new_bucket,
    replicate,
    restore,
    rule,
    verify,
)


def test_a_restore_returns_the_version_that_was_current_at_the_source(new_cluster: Callable[..., Any]) -> None:
    cluster = new_cluster(1)
    node = cluster.nodes[0]
    s3 = node.s3()
    source, backup, restored = (new_bucket(s3, versioned=True) for _ in range(3))

    def copy(origin: str, destination: str) -> None:
        arn = add_target(node, node.endpoint, destination, cluster.key)
        replicate(s3, origin, rule(arn, ExistingObjectReplication=ENABLED))
        catch_up(node, origin)

    good, bad, worse = (s3.put_object(Bucket=source, Key="k", Body=it)["VersionId"] for it in (b"good", b"1", b"2"))
    copy(source, backup)
    before_deletions = end_second()
    for version in (bad, worse):
        s3.delete_object(Bucket=source, Key="k", VersionId=version)
    catch_up(node, source)
    assert node.metric("quorate_replication_withdrawals_total") == 2
    copy(backup, restored)

    for bucket in (backup, restored):
        assert s3.get_object(Bucket=bucket, Key="k")["Body"].read() == b"good"
        pages = s3.get_paginator("list_object_versions").paginate(Bucket=bucket, PaginationConfig={"PageSize": 1})
        listed = [(it["VersionId"], it["IsLatest"]) for page in pages for it in page["Versions"]]
        assert listed == [(worse, False), (bad, False), (good, True)]
    assert verify(node, backup) == (0, {})
    (report,) = json.loads(node.cli("replication", "verify", source, "-o", "json", check=False).stdout)["targets"]
    assert (report["differing"], report["extra"]) == (2, 2)

    # The deletions may have been malicious instead.
    now = end_second()
    # The last restore is repeated, as after an interruption.
    for flags, expected in (([], b"good"), *[(["--include-deleted"], b"2")] * 2):
        assert restore(node, restored, now, *flags) == 0
        assert s3.get_object(Bucket=restored, Key="k")["Body"].read() == expected
    assert restore(node, backup, before_deletions) == 0
    assert s3.get_object(Bucket=backup, Key="k")["Body"].read() == b"2"


@pytest.mark.lengthy
def test_a_backup_with_its_own_target_takes_back_a_version_that_it_expired(new_cluster: Callable[..., Any]) -> None:
    cluster = new_cluster(1, s3_config='lifecycle_day = "1s"')
    node = cluster.nodes[0]
    s3 = node.s3()
    source, backup, further = (new_bucket(s3, versioned=True) for _ in range(3))
    for origin, destination in ((source, backup), (backup, further)):
        replicate(s3, origin, rule(add_target(node, node.endpoint, destination, cluster.key)))
    expiry = {**ENABLED, "Filter": {}, "NoncurrentVersionExpiration": {"NoncurrentDays": 1}}
    s3.put_bucket_lifecycle_configuration(Bucket=backup, LifecycleConfiguration={"Rules": [expiry]})

    def retained() -> list[str]:
        return [it["VersionId"] for it in s3.list_object_versions(Bucket=backup).get("Versions", [])]

    _, bad = (s3.put_object(Bucket=source, Key="k", Body=it)["VersionId"] for it in (b"good", b"bad"))
    until(lambda: retained() == [bad], PATIENCE_SECONDS, lambda: f"the backup has {retained()}")
    s3.delete_object(Bucket=source, Key="k", VersionId=bad)
    catch_up(node, source)

    assert s3.get_object(Bucket=backup, Key="k")["Body"].read() == b"good"
