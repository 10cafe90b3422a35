"""A Jepsen-style test of two three-node sites with lifecycle rules, object locks and a backup target.

Clients write to both sites without retries and record what was acknowledged. Meanwhile the nemesis partitions the
sites, fails the running home over, kills nodes, and fails back. The history is checked at both sites and at the backup.
"""

import contextlib
import datetime
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from botocore.exceptions import BotoCoreError, ClientError

from replicas import add_target, catch_up, new_bucket, replicate, rule
from site_pair import Link, SitePair, eventually, report

KEYS = [f"kept/{number}" for number in range(8)]
RETENTION = {"Mode": "COMPLIANCE", "RetainUntilDate": datetime.datetime(2090, 1, 1, tzinfo=datetime.UTC)}
# A day lasts one second, so every version under `tmp/` expires during the test unless it is locked.
LIFECYCLE = {
    "Status": "Enabled",
    "Filter": {"Prefix": "tmp/"},
    "Expiration": {"Days": 4},
    "NoncurrentVersionExpiration": {"NoncurrentDays": 2},
}


def server(response, site):
    return response["ResponseMetadata"]["HTTPHeaders"].get("x-quorate-served-by", site)


class History:
    """The clients and their records. A version is a pair of a key and a version ID."""

    def __init__(self, bucket):
        self.bucket, self.stopping = bucket, threading.Event()
        self.data, self.retained, self.held, self.maybe_deleted = {}, set(), set(), set()
        self.deleted, self.maybe_locked, self.writers = set(), set(), {}
        self.acknowledged = {"east": 0, "west": 0}

    def run_client(self, site, nodes):
        clients = [node.s3() for node in nodes]
        choices = random.Random(site)
        while not self.stopping.wait(0.1):
            with contextlib.suppress(BotoCoreError, ClientError):
                self.operate(site, choices.choice(clients), choices)
                self.acknowledged[site] += 1

    def operate(self, site, s3, choices):
        action = choices.choice(["put", "put", "put", "tag", "tag", "retain", "hold", "delete"])
        if action == "put" or not self.data:
            key = choices.choice([*KEYS, "tmp/a", "tmp/b", "tmp/c"])
            body = choices.randbytes(choices.choice([100, 50_000]))
            response = s3.put_object(Bucket=self.bucket, Key=key, Body=body)
            self.writers[key, response["VersionId"]] = server(response, site)
            self.data[key, response["VersionId"]] = body
            return
        version = choices.choice(list(self.data))
        where = {"Bucket": self.bucket, "Key": version[0], "VersionId": version[1]}
        if action in ("retain", "hold"):
            self.maybe_locked.add(version)
        if action == "tag":
            s3.put_object_tagging(**where, Tagging={"TagSet": [{"Key": "n", "Value": str(choices.randrange(99))}]})
        elif action == "retain":
            s3.put_object_retention(**where, Retention=RETENTION)
            self.retained.add(version)
        elif action == "hold":
            s3.put_object_legal_hold(**where, LegalHold={"Status": "ON"})
            self.held.add(version)
        else:
            self.maybe_deleted.add(version)
            # A site also acknowledges the deletion of a version that it has not received.
            if server(s3.delete_object(**where), site) == self.writers[version]:
                self.deleted.add(version)

    def await_progress(self, *sites):
        wanted = {site: self.acknowledged[site] + 40 for site in sites}
        eventually(lambda: all(self.acknowledged[site] >= wanted[site] for site in sites), f"{sites} serve requests")

    def check(self, s3, bucket):
        """Checks that every locked version exists, and every other version that nothing was allowed to delete."""
        durable = {version for version in self.data if version[0] in KEYS} - self.maybe_deleted
        for version in durable | self.retained | self.held:
            found = s3.get_object(Bucket=bucket, Key=version[0], VersionId=version[1])
            assert found["Body"].read() == self.data[version], version
            assert version not in self.retained or found.get("ObjectLockMode") == "COMPLIANCE", version
            assert version not in self.held or found.get("ObjectLockLegalHoldStatus") == "ON", version


def fail_over_and_back(sites, backup_link, history):
    east, west = sites.clusters["east"], sites.clusters["west"]
    backup_link.cut()
    history.await_progress("east", "west")
    sites.cut()
    report(sites.west, "site", "failover", "east", "--force")
    history.await_progress("east", "west")
    east.kill_all()
    west.nodes[2].kill()
    backup_link.is_cut = False
    history.await_progress("west")
    west.nodes[2].start()
    sites.heal()
    started = time.monotonic()
    east.restart()
    sites.await_copies(history.bucket, ["ready"])
    print(f"\nthe former home rejoined after {time.monotonic() - started:.1f} s")
    report(sites.west, "site", "switch", history.bucket, "--to", "east")
    history.await_progress("east", "west")


@pytest.mark.alone
@pytest.mark.essential
def test_split_brain_loses_no_version_and_no_lock(new_cluster):
    east, west = (new_cluster(3, s3_config='lifecycle_day = "1s"') for _ in range(2))
    sites, backup = SitePair(east, west, 0.030), new_cluster(1)
    s3, backup_s3, backup_link = sites.east.s3(), backup.nodes[0].s3(), Link(backup.nodes[0].s3_port)
    bucket, replica = (new_bucket(client, ObjectLockEnabledForBucket=True) for client in (s3, backup_s3))
    replicate(s3, bucket, rule(add_target(sites.east, backup_link.endpoint, replica, backup.key)))
    s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [LIFECYCLE]})
    sites.east.cli("bucket", "set", bucket, "--copies", "west", "--stale-reads", "true")
    sites.await_copies(bucket, ["ready"])
    history = History(bucket)

    with ThreadPoolExecutor() as pool:
        clients = [pool.submit(history.run_client, name, it.nodes) for name, it in sites.clusters.items()]
        try:
            fail_over_and_back(sites, backup_link, history)
        finally:
            history.stopping.set()
    for client in clients:
        client.result()

    eventually(lambda: s3.list_objects_v2(Bucket=bucket, Prefix="tmp/")["KeyCount"] == 0, "the objects expire")
    print(f"{history.acknowledged} requests, {len(history.data)} versions")
    assert history.retained
    assert history.held
    for node in (sites.east, sites.west):
        catch_up(node, bucket)
        history.check(node.s3(), bucket)
        stored = {(it["Key"], it["VersionId"]) for it in node.s3().list_object_versions(Bucket=bucket)["Versions"]}
        assert not stored & (history.deleted - history.maybe_locked)
    history.check(backup_s3, replica)
    assert report(sites.east, "site", "verify", bucket)[0]["copies"][0]["differing_keys"] == 0
    backup_link.close()
    sites.close()
