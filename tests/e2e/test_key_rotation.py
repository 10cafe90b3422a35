"""Rotation of the cluster's keys: rewrap reaches every record, and retire loses nothing unless it is forced."""

import base64
import concurrent.futures
import contextlib
import http.client
import itertools
import json
import threading
import urllib.parse

import pytest
from botocore.exceptions import ClientError

from cluster import FEW_PARTITIONS, PATIENCE_SECONDS, until
from content import KIB, MIB, data
from kv import Kv
from membership import kill_and_wait

LEVELS = ["strong", "strict", "quorum", "all"]
SIZES = {"inline": 100, "attached": 100 * KIB, "extent": MIB + 7}


def encrypting_cluster(new_cluster, count=3):
    cluster = new_cluster(count, partitions=FEW_PARTITIONS)
    cluster.nodes[0].cli("encryption", "on")
    return cluster


def create_bucket(cluster, name, *options):
    cluster.nodes[0].cli("bucket", "create", name, "--owner", cluster.key[0], *options)


def dependents(node, generation):
    """The counts of objects, versions, uploads and values of each bucket that depend on a generation."""
    usage = json.loads(node.cli("encryption", "list", "--full", "-o", "json").stdout)["usage"]
    assert not usage["gaps"]
    of_generation = (it for it in usage["in_use"] if it["generation"] == generation)
    return {it["bucket"]: (it["objects"], it["versions"], it["uploads"], it["values"]) for it in of_generation}


def refusal(node, *arguments):
    run = node.cli("encryption", *arguments, check=False)
    assert run.returncode == 1, run.stdout + run.stderr
    return run.stdout + run.stderr


def read_object(s3, **name):
    found = s3.get_object(**name)
    return found["Body"].read(), found["ETag"], found["LastModified"], found.get("VersionId")


def read_value(node, bucket):
    """All that a client sees of the key `k`: values, context, dots and timestamps."""
    response = Kv(node).get(bucket, "k", headers={"accept": "application/json"})
    assert response.status in (200, 300), response
    return response.json()


def wait_until_up(cluster):
    def all_are_up(node):
        status = json.loads(node.cli("status", "-o", "json", check=False).stdout)
        return all(peer["liveness"] == "up" for peer in status["nodes"])

    for node in cluster.nodes:
        until(lambda node=node: all_are_up(node), PATIENCE_SECONDS, node.tail)


def test_the_documented_rotation_keeps_every_kind_of_record_unchanged(new_cluster):
    cluster = encrypting_cluster(new_cluster)
    first, second, third = cluster.nodes
    s3, names, uploads = first.s3(), [], []
    for level in LEVELS:
        create_bucket(cluster, level, "--level", level, "--kv", "siblings")
        for key, size in SIZES.items():
            s3.put_object(Bucket=level, Key=key, Body=data(level + key, size))
            names.append({"Bucket": level, "Key": key})
        upload = {"Bucket": level, "Key": "upload"}
        upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
        uploads.append((upload, s3.upload_part(**upload, PartNumber=1, Body=level.encode())["ETag"]))
    kms = {"ServerSideEncryption": "aws:kms", "SSEKMSEncryptionContext": base64.b64encode(b'{"a":"b"}').decode()}
    s3.create_bucket(Bucket="versioned", ObjectLockEnabledForBucket=True)
    for body in (b"first", data("second", 100 * KIB), b"third"):
        stored = s3.put_object(Bucket="versioned", Key="k", Body=body, ObjectLockLegalHoldStatus="ON", **kms)
        names.append({"Bucket": "versioned", "Key": "k", "VersionId": stored["VersionId"]})
    s3.delete_object(Bucket="versioned", Key="k")
    create_bucket(cluster, "siblings", "--level", "strict", "--kv", "siblings")
    create_bucket(cluster, "register", "--kv", "strong")
    for node, bucket in itertools.product(cluster.nodes, ("siblings", "register")):
        assert Kv(node).put(bucket, "k", f"from {node.number}".encode()).status == 204
    objects = [read_object(s3, **name) for name in names]
    values = [read_value(first, bucket) for bucket in ("siblings", "register")]
    counts = dict.fromkeys(LEVELS, (3, 0, 1, 0))
    counts |= {"versioned": (0, 3, 0, 0), "siblings": (0, 0, 0, 3), "register": (0, 0, 0, 1)}

    assert "current generation" in refusal(second, "retire", "default", "1", "--lose-what-it-opens")
    second.cli("encryption", "rotate")
    assert dependents(third, 1) == counts
    assert "Next: quorate encryption rewrap" in third.cli("encryption", "list").stdout
    refused = refusal(second, "retire", "default", "1")
    assert "quorum: 3 objects, 1 open upload" in refused and "siblings: 3 values" in refused
    second.cli("encryption", "rewrap")
    assert (dependents(third, 1), dependents(third, 2)) == ({}, counts)
    assert "No record depended on it" in second.cli("encryption", "retire", "default", "1").stdout

    cluster.kill_all()
    cluster.restart()
    wait_until_up(cluster)
    for node in cluster.nodes:
        client = node.s3()
        assert [read_object(client, **name) for name in names] == objects
        assert [read_value(node, bucket) for bucket in ("siblings", "register")] == values
    for upload, etag in uploads:
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})
        assert read_object(s3, Bucket=upload["Bucket"], Key="upload")[0] == upload["Bucket"].encode()
    for bucket, before in zip(("siblings", "register"), values, strict=True):
        assert Kv(third).put(bucket, "k", b"replaced", before["context"]).status == 204
        assert Kv(first).values(bucket, "k") == {b"replaced"}


def test_a_node_that_is_down_blocks_retirement_until_its_replicas_and_hints_are_rewrapped(new_cluster):
    cluster = encrypting_cluster(new_cluster, 4)
    first, absent = cluster.nodes[0], cluster.nodes[3]
    s3, kv = first.s3(), Kv(first)
    create_bucket(cluster, "sloppy", "--level", "quorum")
    keys = [f"k{number}" for number in range(12)]
    for key in keys:
        s3.put_object(Bucket="sloppy", Key=key, Body=b"stale")
        assert kv.put("sloppy", key, b"before").status == 204

    # A coordinator that still sees the node as up stores its hint only after a timeout, which can be after the rewrap.
    kill_and_wait(absent)
    for key in keys[:6]:
        s3.put_object(Bucket="sloppy", Key=key, Body=b"hinted")
        assert kv.put("sloppy", key, b"hinted").status == 204
    first.cli("encryption", "rotate")

    assert "node n4 is down" in refusal(first, "rewrap")
    refused = refusal(first, "retire", "default", "1")
    assert "could not be counted" in refused and "node n4 is down" in refused
    absent.start(wait="ready")
    wait_until_up(cluster)
    first.cli("encryption", "rewrap")
    first.cli("encryption", "retire", "default", "1")
    for key in keys:
        is_hinted = key in keys[:6]
        assert Kv(absent).values("sloppy", key, level="all") == ({b"before", b"hinted"} if is_hinted else {b"before"})
        assert read_object(s3, Bucket="sloppy", Key=key)[0] == (b"hinted" if is_hinted else b"stale")


@pytest.mark.lengthy
def test_rotations_undo_no_concurrent_write(new_cluster):
    cluster = encrypting_cluster(new_cluster)
    for level in ("strong", "strict"):
        create_bucket(cluster, level, "--level", level)
    create_bucket(cluster, "register", "--kv", "strong")
    stop, keys = threading.Event(), 8

    def write_objects(bucket, s3):
        for count in itertools.count():
            name = {"Bucket": bucket, "Key": str(count % keys)}
            if count >= keys:
                assert read_object(s3, **name)[0] == str(count - keys).encode()
            s3.put_object(**name, Body=str(count).encode())
            if stop.is_set() and count >= 2 * keys:
                return

    def write_values(bucket, kv):
        contexts = {}
        for count in itertools.count():
            key = str(count % keys)
            if count >= keys:
                assert kv.values(bucket, key) == {str(count - keys).encode()}
            written = kv.put(bucket, key, str(count).encode(), contexts.get(key))
            assert written.status == 204, written
            contexts[key] = written.context
            if stop.is_set() and count >= 2 * keys:
                return

    first, second, third = cluster.nodes
    first.s3().put_object(Bucket="strong", Key="idle", Body=b"idle")
    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        writers = [
            pool.submit(write_objects, "strong", first.s3()),
            pool.submit(write_objects, "strict", second.s3()),
            pool.submit(write_values, "strict", Kv(third)),
            pool.submit(write_values, "register", Kv(first)),
        ]
        try:
            for generation, node in enumerate(cluster.nodes, 1):
                node.cli("encryption", "rotate")

                def is_retired(node=node, generation=generation):
                    node.cli("encryption", "rewrap", check=False)
                    return node.cli("encryption", "retire", "default", str(generation), check=False).returncode == 0

                until(is_retired, 2 * PATIENCE_SECONDS, node.tail)
        finally:
            stop.set()
        for writer in writers:
            writer.result()
    assert read_object(third.s3(), Bucket="strong", Key="idle")[0] == b"idle"


def test_a_put_that_outlasts_its_generation_is_stored_under_the_current_one(new_cluster):
    node = encrypting_cluster(new_cluster, 1).nodes[0]
    s3, body = node.s3(), data("slow", 2 * MIB)
    s3.create_bucket(Bucket="slow")
    url = urllib.parse.urlsplit(s3.generate_presigned_url("put_object", {"Bucket": "slow", "Key": "k"}))

    with contextlib.closing(http.client.HTTPConnection(url.netloc, timeout=60)) as connection:
        connection.putrequest("PUT", f"{url.path}?{url.query}")
        connection.putheader("content-length", str(len(body)))
        connection.endheaders(body[:KIB])
        # This PUT is the first to need a key, so the key exists once the PUT has chosen it.
        until(lambda: "default" in node.cli("encryption", "list").stdout, PATIENCE_SECONDS, node.tail)
        node.cli("encryption", "rotate")
        node.cli("encryption", "retire", "default", "1")
        connection.send(body[KIB:])
        assert connection.getresponse().status == 200

    assert read_object(s3, Bucket="slow", Key="k")[0] == body


def test_data_under_a_generation_that_was_retired_by_force_is_an_error_and_not_absent(new_cluster):
    cluster = encrypting_cluster(new_cluster, 1)
    node = cluster.nodes[0]
    s3, kv = node.s3(), Kv(node)
    create_bucket(cluster, "siblings", "--kv", "siblings")
    create_bucket(cluster, "register", "--kv", "strong")
    s3.create_bucket(Bucket="versioned", ObjectLockEnabledForBucket=True)
    s3.put_object(Bucket="versioned", Key="k", Body=b"lost")
    upload = {"Bucket": "versioned", "Key": "upload"}
    upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    parts = {"Parts": [{"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"lost")["ETag"]}]}
    for bucket in ("siblings", "register"):
        assert kv.put(bucket, "k", b"lost").status == 204
    node.cli("encryption", "rotate")

    retired = node.cli("encryption", "retire", "default", "1", "--lose-what-it-opens").stdout

    for bucket in ("siblings", "register"):
        for response in (kv.get(bucket, "k"), kv.scan(bucket, values="true")):
            assert (response.status, response.json()["code"]) == (500, "undecryptable"), response
    assert "register: 1 value" in retired and "versioned: 1 object, 1 open upload" in retired
    assert "UNREADABLE" in node.cli("encryption", "list").stdout
    assert "siblings/k: " in refusal(node, "rewrap")
    with pytest.raises(ClientError, match="KMS.NotFoundException"):
        s3.get_object(Bucket="versioned", Key="k")
    with pytest.raises(ClientError, match="KMS.NotFoundException"):
        s3.complete_multipart_upload(**upload, MultipartUpload=parts)
    assert kv.put("register", "k", b"new", headers={"if-none-match": "*"}).status == 412

    assert kv.put("siblings", "k", b"new").status == 204
    partial = kv.get("siblings", "k")
    assert partial.status == 500 and [it["bytes"] for it in partial.json()["siblings"]] == [3]
    assert kv.put("siblings", "k", b"recovered", partial.context).status == 204
    assert kv.values("siblings", "k") == {b"recovered"}
    s3.put_object(Bucket="versioned", Key="k", Body=b"restored")
    assert read_object(s3, Bucket="versioned", Key="k")[0] == b"restored"
