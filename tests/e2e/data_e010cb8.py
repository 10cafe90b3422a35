"""The data that two sites of commit e010cb8 store for the upgrade tests, and the checks that all of it is usable.

It extends the data of `data_0e08512.py` by bodies on fast disks, a policy in MinIO's dialect, an account with a delta
log, offered writes and replicated key-value entries. Run with that commit's binary, this file regenerates the fixture:

    FAKETIME_DONT_FAKE_MONOTONIC=0 faketime -m -f -1000d python data_e010cb8.py target/former-e010cb8/release/quorate
"""

import sys

import data_0e08512 as earlier
import former
from cluster import Cluster, Node
from content import KIB
from iam_accounts import client
from kv import Kv
from site_pair import eventually, read
from test_denials import NO_DELETES, minio_user, shown, writes_but_cannot_delete
from test_fast_disks import held
from test_kv_features import update

FIXTURE = earlier.FIXTURE.with_name("folders-e010cb8.tar.xz")
CLASSES = earlier.CLASSES + '[classes.REDUCED_REDUNDANCY]\ncode = "copies"\nmedia = "fast"\n'
FAST_BODY = former.text("fast", 300 * KIB)
# An account with this many users is stored as a delta log.
USERS = {f"member-{number}" for number in range(90)}
OFFERED = [b"first", b"second", b"third"]


def attach_fast_disk(node: Node) -> None:
    (node.folder / earlier.FAST_DISK).mkdir(exist_ok=True)
    node.variables["QUORATE_NODE__FAST_DISKS"] = str(node.folder / earlier.FAST_DISK)


def write_offers(node: Node) -> list[str]:
    """Writes versions with conditions, which a gateway offers in one round trip. Returns their IDs."""
    s3, condition, versions = node.s3(), {"IfNoneMatch": "*"}, []
    s3.create_bucket(Bucket="offered")
    s3.put_bucket_versioning(Bucket="offered", VersioningConfiguration={"Status": "Enabled"})
    for body in OFFERED:
        written = s3.put_object(Bucket="offered", Key="key", Body=body, **condition)
        condition = {"IfMatch": written["ETag"]}
        versions.append(written["VersionId"])
    return versions


def fill(east: Cluster, west: Cluster) -> earlier.Facts:
    for cluster in (east, west):
        for node in cluster.nodes:
            node.stop()
            attach_fast_disk(node)
        cluster.restart()
    facts, first = earlier.fill(east, west), east.nodes[0]
    first.s3().create_bucket(Bucket="media")
    first.s3().put_object(Bucket="media", Key="fast", Body=FAST_BODY, StorageClass="REDUCED_REDUNDANCY")
    eventually(lambda: held(east, "fast") >= 3 * len(FAST_BODY), "the body is on the fast disks")
    iam = client(first, "iam", east.key)
    for name in sorted(USERS):
        iam.create_user(UserName=name)
    assert update(Kv(first), "from-east", "counter", increment=5).status == 200
    return facts | {"minio_key": minio_user(first, east.key, *NO_DELETES), "offered": write_offers(first)}


def check(node: Node, facts: earlier.Facts) -> None:
    earlier.check(node, facts)
    s3, root, key = node.s3(), node.cluster.key, tuple(facts["minio_key"])
    assert read(s3, "media", "fast") == FAST_BODY
    versions = [s3.get_object(Bucket="offered", Key="key", VersionId=it)["Body"].read() for it in facts["offered"]]
    assert versions == OFFERED
    assert {it["UserName"] for it in client(node, "iam", root).list_users(MaxItems=1000)["Users"]} >= USERS
    assert shown(node, root, key[0]) == NO_DELETES and writes_but_cannot_delete(node, key, "media")
    assert Kv(node).get("from-east", "counter").json()["value"] == 5


if __name__ == "__main__":
    earlier.make_fixture(sys.argv[1], sys.modules[__name__])
