"""What a cluster of the oldest commit that can be upgraded stores, and how it is found again.

Run with that commit's program (`former.sh`), it makes the fixture anew:

    python former.py target/former-7b597d4/release/quorate
"""

import datetime
import io
import json
import pathlib
import sys
import tarfile
import time

from botocore.exceptions import ClientError

from cluster import Cluster
from content import KIB, MIB
from kv import Kv

FIXTURE = pathlib.Path(__file__).parent.parent / "fixtures" / "folders-7b597d4.tar.xz"
# Inline, attached, and an extent of its own.
SIZES = {"empty": 0, "inline": 3 * KIB, "attached/ü": 100 * KIB, "extent": MIB + 7}
PARTS = [5 * MIB, 1000]
LEVELS = ["strong", "quorum"]
UNTIL = datetime.datetime(2200, 1, 1, tzinfo=datetime.timezone.utc)


def text(name, size):
    """Bytes that differ from one object to the next, and take no room in the fixture."""
    line = f"{name} of {size} bytes\n".encode()
    return (line * (size // len(line) + 1))[:size]


def upload(s3, key):
    """An upload with all its parts; what it takes to complete it."""
    upload_id = s3.create_multipart_upload(Bucket="strong", Key=key)["UploadId"]
    parts = []
    for number, size in enumerate(PARTS, 1):
        told = s3.upload_part(
            Bucket="strong", Key=key, UploadId=upload_id, PartNumber=number, Body=text(key, size)
        )
        parts.append({"PartNumber": number, "ETag": told["ETag"]})
    return {"Bucket": "strong", "Key": key, "UploadId": upload_id, "MultipartUpload": {"Parts": parts}}


def fill(cluster):
    """Stores something in every table; returns the names that the cluster chose."""
    node = cluster.nodes[0]
    s3, kv, owner = node.s3(), Kv(node), ["--owner", cluster.key[0]]
    for level in LEVELS:
        node.cli("bucket", "create", level, "--level", level, *owner)
        for key, size in SIZES.items():
            s3.put_object(
                Bucket=level, Key=key, Body=text(key, size), Metadata={"was": level}, Tagging="a=b"
            )
        s3.put_object(Bucket=level, Key="deleted", Body=b"gone")
        s3.delete_object(Bucket=level, Key="deleted")
    s3.complete_multipart_upload(**upload(s3, "parts"))

    s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    lock = {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": UNTIL}
    versions = [
        s3.put_object(Bucket="locked", Key="k", Body=text(key, size), **lock)["VersionId"]
        for key, size in SIZES.items()
    ]
    s3.delete_object(Bucket="locked", Key="k")
    s3.put_bucket_tagging(Bucket="locked", Tagging={"TagSet": [{"Key": "team", "Value": "x"}]})

    node.cli("bucket", "create", "registers", "--kv", "strong", *owner)
    assert kv.put("registers", "k", b"one").status < 300
    for value in (b"left", b"right"):
        assert kv.put("quorum", "siblings", value).status <= 300
    return {"versions": versions, "open": upload(s3, "open")}


def code_of(call, **arguments):
    try:
        call(**arguments)
    except ClientError as error:
        return error.response["Error"]["Code"]
    return "no error"


def must_be_whole(node, names):
    """All that `fill` stored is found through this node."""
    s3, kv = node.s3(), Kv(node)
    for level in LEVELS:
        for key, size in SIZES.items():
            found = s3.get_object(Bucket=level, Key=key)
            assert found["Body"].read() == text(key, size), (level, key)
            assert found["Metadata"] == {"was": level}
            assert s3.get_object_tagging(Bucket=level, Key=key)["TagSet"] == [{"Key": "a", "Value": "b"}]
        assert code_of(s3.get_object, Bucket=level, Key="deleted") == "NoSuchKey"
    assert {entry["Key"] for entry in s3.list_objects_v2(Bucket="quorum")["Contents"]} == set(SIZES)
    must_have_parts(s3, "parts")

    assert code_of(s3.get_object, Bucket="locked", Key="k") == "NoSuchKey"
    for version, (key, size) in zip(names["versions"], SIZES.items(), strict=True):
        named = {"Bucket": "locked", "Key": "k", "VersionId": version}
        assert s3.get_object(**named)["Body"].read() == text(key, size), key
        assert code_of(s3.delete_object, **named) == "AccessDenied"
    assert s3.get_bucket_tagging(Bucket="locked")["TagSet"] == [{"Key": "team", "Value": "x"}]

    assert kv.get("registers", "k").body == b"one"
    assert kv.values("quorum", "siblings") == {b"left", b"right"}


def must_have_parts(s3, key):
    whole = b"".join(text(key, size) for size in PARTS)
    assert s3.get_object(Bucket="strong", Key=key)["Body"].read() == whole, key


def make_fixture(binary):
    cluster = Cluster(3, binary=binary).start()
    try:
        facts = {"names": fill(cluster), "secret": cluster.secret, "key": cluster.key}
        time.sleep(2)
        # A start writes one node's log into table files; the others have logs to replay.
        cluster.nodes[0].stop()
        cluster.nodes[0].start(wait="ready")
        cluster.kill_all()
        with tarfile.open(FIXTURE, "w:xz", preset=9) as archive:
            for node in cluster.nodes:
                archive.add(node.data_dir, f"node-{node.number}/data", filter=needed)
            encoded = json.dumps(facts).encode()
            entry = tarfile.TarInfo("facts.json")
            entry.size = len(encoded)
            archive.addfile(entry, io.BytesIO(encoded))
    finally:
        cluster.close()


def needed(entry):
    """A node makes reserves and a certificate by itself, and RocksDB's diary tells of the machine."""
    name = pathlib.PurePath(entry.name).name
    if name.startswith(("reserve-", "LOG")) or name == "tls":
        return None
    entry.uid, entry.gid, entry.uname, entry.gname = 0, 0, "", ""
    return entry


if __name__ == "__main__":
    make_fixture(sys.argv[1])
