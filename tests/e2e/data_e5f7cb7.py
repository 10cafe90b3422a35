"""The data that a cluster of commit e5f7cb7 stores for the upgrade tests, and the check that all of it is readable.

Run with that commit's binary (see `former.sh`), this file regenerates the fixture:

    python data_e5f7cb7.py target/former-e5f7cb7/release/quorate
"""

import io
import json
import pathlib
import sys
import tarfile

import former
from cluster import Cluster
from content import KIB, MIB
from kv import Kv
from test_disks import configure, folders

FIXTURE = pathlib.Path(__file__).parent.parent / "fixtures" / "folders-e5f7cb7.tar.xz"
NODES = 4
# The low limit gives small encrypted objects extents of their own, which keeps the fixture small.
CONFIG = """
[classes.STANDARD_IA]
code = "2+2"

[store]
attached_max = "32KiB"
"""
DISKS = ("disk-a", "disk-b")
CUSTOMER_KEY = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}
CODED = {"StorageClass": "STANDARD_IA"}
AES = {"ServerSideEncryption": "AES256"}
KMS = {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "team"}
# For each key: the size, and the arguments of PutObject.
OBJECTS = {
    "coded": (MIB + 7, CODED),
    "coded/two-stripes": (2 * MIB, CODED),
    "aes/inline": (KIB, AES),
    "aes/attached": (17 * KIB, AES),
    "aes/extent": (33 * KIB, AES),
    "kms/inline": (KIB, KMS),
    "customer/inline": (KIB, CUSTOMER_KEY),
}
# The objects of each bucket were written with another generation of the keys, and under another layout.
BUCKETS = ("before-change", "after-change")


def use_two_disks(node):
    node.stop()
    configure(node, *folders(node, *DISKS))
    node.start(wait="ready")


def write_objects(node, bucket):
    s3 = node.s3()
    for key, (size, arguments) in OBJECTS.items():
        s3.put_object(Bucket=bucket, Key=key, Body=former.text(key, size), **arguments)


def check_objects(node, bucket):
    s3 = node.s3()
    for key, (size, arguments) in OBJECTS.items():
        found = s3.get_object(Bucket=bucket, Key=key, **(CUSTOMER_KEY if arguments is CUSTOMER_KEY else {}))
        assert found["Body"].read() == former.text(key, size), (bucket, key)
        for header in ("StorageClass", "ServerSideEncryption", "SSECustomerAlgorithm"):
            assert found.get(header) == arguments.get(header), (bucket, key, header)


def write_encrypted_value(node, bucket):
    node.cli("encryption", "on")
    assert Kv(node).put("registers", bucket, f"value of {bucket}".encode()).status < 300
    node.cli("encryption", "off")


def fill(cluster):
    """Stores the data and replaces n2 with n5 half-way. Returns the ids that the cluster generated."""
    first, second = cluster.nodes[:2]
    use_two_disks(first)
    names = former.fill(cluster)
    s3 = first.s3()
    first.cli("encryption", "create", "team")
    for bucket in BUCKETS:
        if bucket == "after-change":
            cluster.more()
            cluster.change(first, "replace", "n2", "n5")
            second.stop()
            cluster.nodes.remove(second)
            first.cli("encryption", "rotate", "team")
            first.cli("encryption", "rotate", "default")
        s3.create_bucket(Bucket=bucket)
        write_objects(first, bucket)
        write_encrypted_value(first, bucket)
    upload = {"Bucket": BUCKETS[1], "Key": "open"}
    upload["UploadId"] = s3.create_multipart_upload(**upload, **KMS)["UploadId"]
    part = s3.upload_part(**upload, PartNumber=1, Body=former.text("open", KIB))
    names["open_encrypted"] = {**upload, "MultipartUpload": {"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]}}
    return names


def check(node, names):
    """Everything that `fill` stored is readable through this node."""
    former.must_be_whole(node, names)
    for bucket in BUCKETS:
        check_objects(node, bucket)
        assert Kv(node).get("registers", bucket).body == f"value of {bucket}".encode()


def complete_uploads(node, names):
    s3 = node.s3()
    s3.complete_multipart_upload(**names["open"])
    former.must_have_parts(s3, "open")
    s3.complete_multipart_upload(**names["open_encrypted"])
    assert s3.get_object(Bucket=BUCKETS[1], Key="open")["Body"].read() == former.text("open", KIB)


def make_fixture(binary):
    cluster = Cluster(NODES, more_config=CONFIG, binary=binary)
    try:
        # Few partitions keep the fixture small. The node that initializes the cluster decides their number.
        for node in cluster.nodes:
            node.variables["QUORATE_CLUSTER__PARTITIONS"] = "32"
        cluster.start()
        facts = {"names": fill(cluster), "secret": cluster.secret, "key": cluster.key}
        first = cluster.nodes[0]
        first.cli("repair", "start", "--wait")
        # A restart writes one node's log into table files. The others have logs to replay.
        first.stop()
        first.start(wait="ready")
        cluster.kill_all()
        directories = [node.data_dir for node in cluster.nodes] + [first.folder / disk for disk in DISKS]
        with tarfile.open(FIXTURE, "w:xz", preset=9) as archive:
            for directory in directories:
                archive.add(directory, directory.relative_to(cluster.folder), filter=former.needed)
            encoded = json.dumps(facts).encode()
            entry = tarfile.TarInfo("facts.json")
            entry.size = len(encoded)
            archive.addfile(entry, io.BytesIO(encoded))
    finally:
        cluster.close()


if __name__ == "__main__":
    make_fixture(sys.argv[1])
