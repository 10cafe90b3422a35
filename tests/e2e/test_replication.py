"""Bucket replication from one Quorate cluster to another: the configuration, the delivery and the commands."""

import time
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from cluster import until
from iam_accounts import Account, allow, deny
from programs import stored
from refusals import refused
from replicas import (
    ENABLED,
    MIB,
    PATIENCE_SECONDS,
    add_target,
    await_state,
    catch_up,
    health_codes,
    new_bucket,
    put_parts,
    replicate,
    rule,
    settle,
    state,
    status_of,
    verify,
)

DISABLED = {"Status": "Disabled"}


@pytest.fixture(scope="module")
def source(new_module_cluster):
    return new_module_cluster(3, s3_config='lifecycle_day = "1s"')


@pytest.fixture(scope="module")
def destination(new_module_cluster):
    return new_module_cluster(1)


@pytest.fixture
def pair(source, destination):
    """Returns a function that creates a bucket in each cluster, and the target that connects them."""

    def create(versioned=False, remote_versioned=None):
        node, remote = source.nodes[0], destination.nodes[0]
        s3, remote_s3 = node.s3(), remote.s3()
        copy = new_bucket(remote_s3, versioned if remote_versioned is None else remote_versioned)
        arn = add_target(node, remote.endpoint, copy, destination.key)
        return SimpleNamespace(node=node, s3=s3, bucket=new_bucket(s3, versioned), remote=remote_s3, copy=copy, arn=arn)

    return create


def history(s3, bucket):
    listing = s3.list_object_versions(Bucket=bucket)
    versions = listing.get("Versions", []) + listing.get("DeleteMarkers", [])
    return [(it["Key"], it["VersionId"], it["LastModified"], it.get("ETag"), it["IsLatest"]) for it in versions]


def test_a_configuration_is_returned_as_it_was_written(pair):
    it = pair(versioned=True)
    tags = [{"Key": "a", "Value": "1"}, {"Key": "b", "Value": ""}]
    rules = [
        rule(it.arn, Filter={"Prefix": "x/"}, ExistingObjectReplication=ENABLED),
        rule(
            it.arn,
            ID="tagged",
            Priority=7,
            Filter={"And": {"Prefix": "x/", "Tags": tags}},
            DeleteMarkerReplication=DISABLED,
        ),
        {
            "ID": "first schema",
            "Prefix": "y/",
            "Status": "Disabled",
            "Destination": {"Bucket": it.arn, "StorageClass": "STANDARD_IA"},
        },
    ]
    configuration = {"Role": "arn:aws:iam::123456789012:role/any", "Rules": rules}
    it.s3.put_bucket_replication(Bucket=it.bucket, ReplicationConfiguration=configuration)

    for code, invalid in [
        ("InvalidArgument", [rule("arn:aws:s3:::no-such-target")]),
        ("InvalidArgument", [rule(it.arn), rule(it.arn, Priority=2)]),
        ("InvalidRequest", [rule(it.arn), rule(it.arn, ID="same priority")]),
        ("InvalidRequest", [rule(it.arn, Filter={"Tag": tags[0]})]),
        ("NotImplemented", [rule(it.arn, Destination={"Bucket": it.arn, "Metrics": ENABLED})]),
    ]:
        with refused(code):
            replicate(it.s3, it.bucket, *invalid)
    with refused("InvalidBucketState"):
        it.s3.put_bucket_versioning(Bucket=it.bucket, VersioningConfiguration={"Status": "Suspended"})

    assert it.s3.get_bucket_replication(Bucket=it.bucket)["ReplicationConfiguration"] == configuration
    it.s3.delete_bucket_replication(Bucket=it.bucket)
    with refused("ReplicationConfigurationNotFoundError"):
        it.s3.get_bucket_replication(Bucket=it.bucket)
    it.s3.put_bucket_versioning(Bucket=it.bucket, VersioningConfiguration={"Status": "Suspended"})
    with refused("InvalidRequest"):
        replicate(it.s3, it.bucket, rule(it.arn))
    it.s3.delete_bucket_replication(Bucket=it.bucket)


def test_a_rule_needs_an_allowed_target_and_permission_to_read_all_its_objects(source, destination):
    node, account = source.nodes[0], Account(source.nodes[0])
    bucket = account.bucket()
    url, objects = destination.nodes[0].endpoint, f"arn:aws:s3:::{bucket}"
    arn = add_target(node, url, f"{bucket}-copy", destination.key, "--allow", bucket)
    with refused("InvalidArgument"):
        replicate(account.s3, account.bucket(), rule(arn))
    statements = [
        allow("s3:PutReplicationConfiguration"),
        allow("s3:GetObject", [f"{objects}/open/*", f"{objects}/single"]),
        deny("s3:GetObject", f"{objects}/open/a/secret*"),
    ]
    user = node.s3(account.user("ann", *statements))

    for prefix in ("", "closed/", "single", "open/", "open/a/"):
        with refused("AccessDenied"):
            replicate(user, bucket, rule(arn, Filter={"Prefix": prefix}))
    replicate(user, bucket, rule(arn, Filter={"Prefix": "open/b/"}))


def test_an_https_destination_receives_nothing_until_its_certificate_is_trusted(source, destination):
    node, remote = source.nodes[0], destination.nodes[0]
    s3, remote_s3 = node.s3(), remote.s3()
    bucket, copy = new_bucket(s3), new_bucket(remote_s3)
    replicate(s3, bucket, rule(add_target(node, f"https://127.0.0.1:{remote.tls_port}", copy, destination.key)))
    s3.put_object(Bucket=bucket, Key="k", Body=b"data")

    await_state(node, bucket, lambda found: "certificate" in str(found["last_error"]))
    assert (status_of(s3, bucket, "k"), stored(remote_s3, copy)) == ("PENDING", {})
    node.cli("target", "set", copy, "--ca-file", str(remote.certificate))

    catch_up(node, bucket)
    assert stored(remote_s3, copy) == {"k": b"data"}


def test_versions_arrive_exactly_and_a_verification_repairs_a_loss(pair, source):
    it = pair(versioned=True)
    for body in (b"old 1", b"old 2"):
        it.s3.put_object(Bucket=it.bucket, Key="old", Body=body)
    where = {"Bucket": it.arn, "StorageClass": "REDUCED_REDUNDANCY"}
    replicate(it.s3, it.bucket, rule(it.arn, Destination=where, ExistingObjectReplication=ENABLED))
    it.s3.put_object(Bucket=it.bucket, Key="a/../b +%?é", Body=b"odd", Metadata={"m": "1"}, Tagging="t=1")
    large = put_parts(it.s3, it.bucket, "large", [5 * MIB, 3])
    it.s3.delete_object(Bucket=it.bucket, Key="old")

    assert catch_up(it.node, it.bucket)["mode"] == "exact"
    assert history(it.remote, it.copy) == history(it.s3, it.bucket)
    assert stored(it.remote, it.copy) == {"a/../b +%?é": b"odd", "large": large}
    assert (status_of(it.s3, it.bucket, "large"), status_of(it.remote, it.copy, "large")) == ("COMPLETED", "REPLICA")
    assert it.remote.head_object(Bucket=it.copy, Key="large")["StorageClass"] == "REDUCED_REDUNDANCY"
    assert verify(it.node, it.bucket) == (0, {})

    lost = it.remote.head_object(Bucket=it.copy, Key="large")["VersionId"]
    it.remote.delete_object(Bucket=it.copy, Key="large", VersionId=lost)
    assert verify(it.node, it.bucket) == (1, {"large": "missing"})
    assert not await_state(it.node, it.bucket, lambda found: found["condition"] == "differs")["caught_up"]
    until(lambda: sum(node.metric("quorate_replication_problems") for node in source.nodes), 30, lambda: "no metric")
    assert "TARGET_DIFFERS" in health_codes(it.node, it.bucket)
    assert verify(it.node, it.bucket, "--repair") == (1, {"large": "missing"})
    catch_up(it.node, it.bucket)
    assert "TARGET_DIFFERS" not in health_codes(it.node, it.bucket)
    assert verify(it.node, it.bucket) == (0, {})


def test_only_a_wider_rule_or_a_resync_copies_older_objects(pair):
    it = pair()
    for key in ("a/old", "b/old", "c/old"):
        it.s3.put_object(Bucket=it.bucket, Key=key, Body=b"old")
    only_new = rule(it.arn, ID="new", Filter={"Prefix": "c/"})

    def backfill(prefix):
        return rule(it.arn, ID=prefix, Filter={"Prefix": prefix}, ExistingObjectReplication=ENABLED)

    def copied():
        catch_up(it.node, it.bucket)
        return sorted(stored(it.remote, it.copy))

    replicate(it.s3, it.bucket, backfill("a/"), only_new)
    it.s3.put_object(Bucket=it.bucket, Key="c/new", Body=b"new")
    assert copied() == ["a/old", "c/new"]
    statuses = [status_of(it.s3, it.bucket, key) for key in ("a/old", "b/old", "c/old", "c/new")]
    assert statuses == ["COMPLETED", None, None, "COMPLETED"]
    replicate(it.s3, it.bucket, backfill("a/"), backfill("b/"), only_new)
    assert copied() == ["a/old", "b/old", "c/new"]
    it.node.cli("replication", "resync", it.bucket)
    assert copied() == ["a/old", "b/old", "c/new", "c/old"]


def test_plain_requests_keep_the_current_object_equal(pair):
    """A versioned bucket cannot have exact replicas in an unversioned one."""
    it = pair(versioned=True, remote_versioned=False)
    replicate(it.s3, it.bucket, rule(it.arn))
    customer_key = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}
    secure = it.node.s3(tls=True)
    secure.put_object(Bucket=it.bucket, Key="sse-c", Body=b"secret", **customer_key)
    for number in range(20):
        it.s3.put_object(Bucket=it.bucket, Key="hot", Body=b"%d" % number, Metadata={"n": str(number)})
    it.s3.put_object_tagging(Bucket=it.bucket, Key="hot", Tagging={"TagSet": [{"Key": "k", "Value": "v"}]})
    it.s3.put_object(Bucket=it.bucket, Key="sse-s3", Body=b"sealed", ServerSideEncryption="AES256")
    it.s3.put_object(Bucket=it.bucket, Key="gone", Body=b"gone")
    it.s3.delete_object(Bucket=it.bucket, Key="gone")
    large = put_parts(it.s3, it.bucket, "large", [5 * MIB + 1, 7])

    assert settle(it.node, it.bucket)["mode"] == "plain"
    assert stored(it.remote, it.copy) == {"hot": b"19", "large": large, "sse-s3": b"sealed"}
    original, replica = it.s3.head_object(Bucket=it.bucket, Key="hot"), it.remote.get_object(Bucket=it.copy, Key="hot")
    assert replica["Metadata"]["quorate-source-version"] == original["VersionId"]
    assert (replica["Metadata"]["n"], replica["TagCount"]) == ("19", 1)
    assert it.remote.head_object(Bucket=it.copy, Key="sse-s3")["ServerSideEncryption"] == "AES256"
    assert status_of(secure, it.bucket, "sse-c", **customer_key) == "FAILED"

    it.remote.put_object(Bucket=it.copy, Key="hot", Body=b"xx")
    it.remote.put_object(Bucket=it.copy, Key="stray", Body=b"")
    assert verify(it.node, it.bucket, "--repair") == (1, {"hot": "different", "sse-c": "missing", "stray": "extra"})
    assert settle(it.node, it.bucket)["condition"] == "incomplete"
    assert "TARGET_INCOMPLETE" in health_codes(it.node, it.bucket)
    assert verify(it.node, it.bucket) == (1, {"sse-c": "missing", "stray": "extra"})


def test_changes_survive_an_outage_of_the_target_and_the_loss_of_a_node(pair, source, destination):
    it = pair()
    replicate(it.s3, it.bucket, rule(it.arn))
    destination.nodes[0].kill()
    for number in range(30):
        it.s3.put_object(Bucket=it.bucket, Key=f"k{number % 20}", Body=b"%d" % number)
    it.s3.delete_object(Bucket=it.bucket, Key="k0")

    failing = await_state(
        it.node, it.bucket, lambda found: found["pending"] >= 20 and found["lag_seconds"] > 0 and found["last_error"]
    )
    assert "connect" in failing["last_error"] and not failing["caught_up"]
    assert it.s3.get_object(Bucket=it.bucket, Key="k1")["ReplicationStatus"] == "PENDING"
    assert "failing" in it.node.cli("replication", "status").stdout
    source.nodes[1].kill()
    destination.nodes[0].start(wait="ready")

    catch_up(it.node, it.bucket)
    assert stored(it.remote, it.copy) == stored(it.s3, it.bucket)
    assert status_of(it.s3, it.bucket, "k1") == "COMPLETED"
    source.nodes[1].start(wait="ready")
    source.wait_until_connected()


@pytest.mark.lengthy
def test_lifecycle_rules_wait_for_replication(pair):
    it = pair()
    it.remote.delete_bucket(Bucket=it.copy)
    replicate(it.s3, it.bucket, rule(it.arn, Filter={"Prefix": "k/replicated"}))
    for key in ("k/replicated", "k/unselected"):
        it.s3.put_object(Bucket=it.bucket, Key=key, Body=b"x")
    expiry = {"Status": "Enabled", "Filter": {}, "Expiration": {"Days": 1}}
    it.s3.put_bucket_lifecycle_configuration(Bucket=it.bucket, LifecycleConfiguration={"Rules": [expiry]})

    def remain(*keys):
        def listed():
            return tuple(found["Key"] for found in it.s3.list_objects_v2(Bucket=it.bucket).get("Contents", []))

        until(lambda: listed() == keys, PATIENCE_SECONDS, lambda: f"the bucket contains {listed()}")

    remain("k/replicated")
    it.remote.create_bucket(Bucket=it.copy)
    remain()
    assert stored(it.remote, it.copy) == {"k/replicated": b"x"}


@pytest.mark.lengthy
def test_a_backfill_resumes_from_its_checkpoint_on_another_node(new_cluster, destination):
    cluster = new_cluster(3)
    s3, remote = cluster.nodes[0].s3(), destination.nodes[0].s3()
    bucket, copy = new_bucket(s3), new_bucket(remote)
    # The scan must outlast its first checkpoint, so the number of objects follows the machine's speed.
    count, end = 0, time.monotonic() + 20
    with ThreadPoolExecutor(8) as pool:
        while time.monotonic() < end or count < 1000:
            keys = [f"{number:06}" for number in range(count, count + 100)]
            count += len(list(pool.map(lambda key: s3.put_object(Bucket=bucket, Key=key, Body=b"x"), keys)))
    arn = add_target(cluster.nodes[0], destination.nodes[0].endpoint, copy, destination.key)
    replicate(s3, bucket, rule(arn, ExistingObjectReplication=ENABLED))

    def queued(node):
        return node.metric("quorate_replication_backfill_queued_total")

    def has_checkpoint():
        backfill = state(cluster.nodes[0], bucket)["backfill"]
        assert backfill, "the backfill finished before its first checkpoint"
        return backfill["queued"] > 0

    until(has_checkpoint, PATIENCE_SECONDS, lambda: "the backfill saved no checkpoint")
    scanner, survivor, other = sorted(cluster.nodes, key=queued, reverse=True)
    scanner.kill()

    catch_up(survivor, bucket)
    assert 0 < queued(survivor) + queued(other) < count
    assert verify(survivor, bucket) == (0, {})
