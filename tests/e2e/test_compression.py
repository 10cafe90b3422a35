"""Bucket compression, which clients must not be able to observe."""

import hashlib
import json
from typing import Any

import pytest

from cluster import Cluster, Node, until
from content import KIB, MIB, data
from replicas import add_target, catch_up, new_bucket, replicate, rule, verify

SSE = {"ServerSideEncryption": "AES256"}
LOG = b"".join(b"%d INFO GET /items/%d status=200 agent=curl/8.5\n" % (it, it * it % 977) for it in range(110_000))
NOISE = data(1, 5 * MIB)
# The first part stays unchanged, the second one mixes both kinds of frames, and the last one is a single frame.
PARTS = [NOISE, NOISE[: 600 * KIB] + LOG + NOISE[: 600 * KIB] + LOG[:MIB], LOG[:9_000]]


def set_mode(node: Node, bucket: str, mode: str) -> str:
    return str(node.cli("bucket", "set", bucket, "--compression", mode).stdout)


def report(node: Node, bucket: str) -> Any:
    return json.loads(node.cli("bucket", "info", bucket, "-o", "json").stdout)["compression"]


def await_compressed(node: Node, bucket: str, count: int) -> Any:
    until(lambda: report(node, bucket)["compressed_objects"] == count, 20, lambda: str(report(node, bucket)))
    return report(node, bucket)


def upload(s3: Any, bucket: str, key: str, parts: list[Any], **options: Any) -> None:
    """Creates a multipart object. Each part is either its data or the parameters of UploadPartCopy."""
    where = {"Bucket": bucket, "Key": key}
    where["UploadId"] = s3.create_multipart_upload(**where, **options)["UploadId"]
    listed = []
    for number, part in enumerate(parts, 1):
        if isinstance(part, bytes):
            stored = s3.upload_part(**where, PartNumber=number, Body=part)
        else:
            stored = s3.upload_part_copy(**where, PartNumber=number, **part)["CopyPartResult"]
        listed.append({"PartNumber": number, "ETag": stored["ETag"]})
    s3.complete_multipart_upload(**where, MultipartUpload={"Parts": listed})


def check(s3: Any, bucket: str, key: str, parts: list[bytes]) -> None:
    """Checks an object, each of its parts, and ranges around the boundaries of frames and parts."""
    whole, end = b"".join(parts), 0

    def matches(expected: bytes, **options: Any) -> bool:
        return bool(s3.get_object(Bucket=bucket, Key=key, **options)["Body"].read() == expected)

    assert matches(whole, ChecksumMode="ENABLED")
    assert matches(whole[-1:], Range="bytes=-1")
    for number, part in enumerate(parts, 1):
        assert matches(part, PartNumber=number)
        start, end = end, end + len(part)
        for first in (min(start + 512 * KIB, end) - 1, (start + end) // 2, end - 2):
            assert matches(whole[first : first + 300_001], Range=f"bytes={first}-{first + 300_000}")


@pytest.mark.parametrize("encryption", [{}, SSE], ids=["plaintext", "SSE-S3"])
def test_etags_checksums_ranges_and_parts_are_unchanged(
    cluster: Cluster, clients: Any, bucket: str, encryption: dict[str, str]
) -> None:
    node, sizes = cluster.nodes[0], [100, 20 * KIB, MIB, 3 * MIB + 1]
    set_mode(node, bucket, "all")
    for size in sizes:
        put = clients[0].put_object(Bucket=bucket, Key=str(size), Body=LOG[:size], **encryption)
        assert put["ETag"] == f'"{hashlib.md5(LOG[:size]).hexdigest()}"'
        check(clients[1], bucket, str(size), [LOG[:size]])
    upload(clients[0], bucket, "parts", PARTS, **encryption)
    set_mode(node, bucket, "off")

    check(clients[2], bucket, "parts", PARTS)
    found = await_compressed(node, bucket, 4)
    assert found["logical_bytes"] == sum(sizes) + sum(map(len, PARTS))
    assert 8 * MIB < found["saved_bytes"] < 11 * MIB
    assert "by compressing 4 objects" in node.cli("bucket", "info", bucket).stdout
    assert node.metric("quorate_compression_bytes_total") > found["logical_bytes"]


def test_copies_and_late_encryption_read_compressed_data(cluster: Cluster, s3: Any, bucket: str) -> None:
    node, short = cluster.nodes[0], LOG[:MIB]
    set_mode(node, bucket, "on")
    s3.put_object(Bucket=bucket, Key="log", Body=LOG)
    s3.put_object(Bucket=bucket, Key="secret", Body=short, **SSE)

    for key in ("copy", "log"):
        s3.copy_object(Bucket=bucket, Key=key, CopySource=f"{bucket}/log", MetadataDirective="REPLACE")
        check(s3, bucket, key, [LOG])
    # The second part encrypts the upload, so the completion must store the first part again.
    first = {"CopySource": f"{bucket}/log", "CopySourceRange": f"bytes=7-{5 * MIB + 6}"}
    upload(s3, bucket, "joined", [first, {"CopySource": f"{bucket}/secret"}])

    check(s3, bucket, "joined", [LOG[7 : 5 * MIB + 7], short])
    await_compressed(node, bucket, 2)
    for key in ("copy", "log"):
        s3.delete_object(Bucket=bucket, Key=key)
    assert await_compressed(node, bucket, 0)["saved_bytes"] == 0


def test_the_setting_reports_encryption_and_ends_with_its_bucket(cluster: Cluster, s3: Any, bucket: str) -> None:
    node, default = cluster.nodes[0], {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
    s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": [default]})

    assert "inactive because all new objects are encrypted" in set_mode(node, bucket, "on")
    assert "inactive" not in set_mode(node, bucket, "all")

    s3.delete_bucket(Bucket=bucket)
    s3.create_bucket(Bucket=bucket)
    assert report(node, bucket)["mode"] == "off"


@pytest.mark.lengthy
def test_replicas_and_imports_are_compressed_by_their_receiver(new_cluster: Any) -> None:
    here, there = (new_cluster(1).nodes[0] for _ in range(2))
    source, replica, imported = new_bucket(here.s3(), True), new_bucket(there.s3(), True), new_bucket(there.s3())
    for node, bucket in ((here, source), (there, replica), (there, imported)):
        set_mode(node, bucket, "all")
    replicate(here.s3(), source, rule(add_target(here, there.endpoint, replica, there.cluster.key)))
    # The long object is transferred in chunks, whose boundaries differ from those of its parts.
    objects = {"short": PARTS, "long": [LOG * 12, *PARTS]}
    for key, parts in objects.items():
        upload(here.s3(), source, key, parts)
    default = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
    there.s3().put_bucket_encryption(Bucket=imported, ServerSideEncryptionConfiguration={"Rules": [default]})

    catch_up(here, source)
    add_target(there, here.endpoint, source, here.cluster.key)
    there.cli("bucket", "import", imported, "--from", source)
    there.cli("bucket", "import", "wait", imported, "--timeout", "80")

    assert verify(here, source, "--deep") == (0, {})
    for bucket in (replica, imported):
        await_compressed(there, bucket, 2)
        for key, parts in objects.items():
            check(there.s3(), bucket, key, parts)
