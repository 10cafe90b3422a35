"""Fast and regular disks: placement by storage class, lifecycle transitions, and the usage reports."""

import json
import shutil
import tempfile
import urllib.request
from collections.abc import Callable
from typing import Any

import pytest

from cluster import Cluster, Node, until
from content import KIB, MIB, data
from test_packing import HASTY, PACKING, retried

PATIENCE = 180
COLD = "GLACIER_IR"
RULE = {
    "Status": "Enabled",
    "Filter": {"ObjectSizeGreaterThan": 1},
    "Transitions": [{"Days": 0, "StorageClass": COLD}],
    "NoncurrentVersionTransitions": [{"NoncurrentDays": 1, "StorageClass": COLD}],
}

# The bodies of all versions, by bucket, key and version ID.
Bodies = dict[tuple[str, str, str], bytes]


def report(node: Node, *command: str) -> Any:
    return json.loads(node.cli(*command, "-o", "json", check=False).stdout)


def held(cluster: Cluster, medium: str) -> int:
    disks = [disk for node in cluster.nodes for disk in report(node, "disk", "list")["disks"]]
    return sum(disk["held"] for disk in disks if disk["medium"] == medium)


def add_fast_disks(cluster: Cluster) -> None:
    for node in cluster.nodes:
        node.stop()
        (node.folder / "ssd").mkdir()
        section = f'[node]\nfast_disks = ["{node.folder / "ssd"}"]'
        node.config.write_text(node.config.read_text().replace("[node]", section))
    cluster.restart()
    for node in cluster.nodes:
        node.wait("cluster")


def write_every_kind(client: Any, small_objects: int) -> Bodies:
    bodies: Bodies = {}

    def put(bucket: str, key: str, size: int, **more: Any) -> None:
        body = data(f"{key}-{size}", size)
        response = retried(lambda: client.put_object(Bucket=bucket, Key=key, Body=body, **more))
        name = (bucket, key, response.get("VersionId", "null"))
        bodies[name] = bodies.get(name, b"") + body

    put("plain", "large", 5 * MIB)
    put("plain", "encrypted", 2 * MIB, ServerSideEncryption="AES256")
    put("plain", "appended", 2 * MIB)
    put("plain", "appended", 40 * KIB, WriteOffsetBytes=2 * MIB)
    put("versioned", "key", 40 * KIB)
    put("versioned", "key", 2 * MIB)
    for number in range(small_objects):
        put("plain", f"small-{number}", 512 * KIB)

    upload = {"Bucket": "plain", "Key": "multipart"}
    upload["UploadId"] = client.create_multipart_upload(**upload)["UploadId"]
    pieces = [data("first", 5 * MIB), data("last", 30 * KIB)]
    parts = [
        {"PartNumber": number, "ETag": client.upload_part(**upload, PartNumber=number, Body=piece)["ETag"]}
        for number, piece in enumerate(pieces, 1)
    ]
    client.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
    bodies["plain", "multipart", "null"] = b"".join(pieces)
    return bodies


@pytest.mark.lengthy
@pytest.mark.parametrize(("nodes", "code"), [(3, "copies"), (6, "4+2")])
def test_a_transition_moves_every_kind_of_body_off_the_fast_disks(
    new_cluster: Callable[..., Cluster], nodes: int, code: str
) -> None:
    space = shutil.disk_usage(tempfile.gettempdir())
    if space.used > 0.83 * (space.used + space.free):
        pytest.skip("the temporary directory is so full that a fast disk in it would spill")
    classes = f'[classes.STANDARD]\ncode = "{code}"\nmedia = "fast"\n'
    cluster = new_cluster(nodes, more_config=HASTY + PACKING + classes, s3_config='lifecycle_day = "2s"')
    node = cluster.nodes[0]
    client = node.s3()

    def eventually(condition: Callable[[], object]) -> None:
        until(condition, PATIENCE, lambda: node.cli("disk", "usage").stdout + node.cli("status", check=False).stdout)

    client.create_bucket(Bucket="plain")
    client.create_bucket(Bucket="versioned")
    client.put_bucket_versioning(Bucket="versioned", VersioningConfiguration={"Status": "Enabled"})
    eventually(lambda: "DISK_MEDIUM_MISSING" in str(report(node, "status")))
    add_fast_disks(cluster)
    eventually(lambda: "DISK_MEDIUM" not in str(report(node, "status")))

    bodies = write_every_kind(client, small_objects=24)
    logical = sum(map(len, bodies.values()))
    if code != "copies":
        eventually(lambda: sum(it.metric("quorate_packed_objects_total") for it in cluster.nodes))
    assert held(cluster, "regular") == 0
    assert held(cluster, "fast") > 1.4 * logical
    hot = {"class": "STANDARD", "medium": "fast", "logical": logical}
    eventually(lambda: report(node, "disk", "usage")["classes"] == [hot])

    for bucket in ("plain", "versioned"):
        client.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [RULE]})
    eventually(lambda: not any(metric(it, "fast") or not metric(it, "regular") for it in cluster.nodes))

    for (bucket, key, version), body in bodies.items():
        response = client.get_object(Bucket=bucket, Key=key, VersionId=version)
        assert response["StorageClass"] == COLD, key
        assert response["Body"].read() == body, key
    assert held(cluster, "fast") == 0
    eventually(lambda: report(node, "disk", "usage")["media"][0]["held"] == 0)
    usage = report(node, "disk", "usage")
    assert usage["classes"] == [{**hot, "logical": 0}, {"class": COLD, "medium": "regular", "logical": logical}]
    assert (usage["logical"], usage["is_counted"], usage["unreported"]) == (logical, True, [])
    assert usage["raw"] >= usage["media"][1]["held"] > 1.4 * logical
    assert "Raw bytes per logical byte" in node.cli("disk", "usage").stdout
    assert "Misplaced" in node.cli("disk", "list").stdout
    eventually(lambda: sum(it.metric("quorate_disk_cluster_bytes") > 0 for it in cluster.nodes) == 1)


def metric(node: Node, medium: str) -> int:
    """Returns the live bytes on one medium of `node`, according to its metrics."""
    series = f'quorate_disk_medium_bytes{{kind="held",medium="{medium}"}} '
    with urllib.request.urlopen(f"{node.admin_url}/metrics", timeout=5) as response:
        return int(response.read().decode().split(series)[1].split()[0])
