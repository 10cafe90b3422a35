"""Import from and replication to real MinIO, SeaweedFS and Garage servers, with unusual keys and attributes."""

from collections.abc import Iterator
from typing import Any

import pytest

from cluster import Cluster
from content import MIB, data
from programs import stored
from receivers import target
from refusals import refused
from replicas import put_parts, replicate, rule, settle, status_of, verify
from storage_servers import SERVERS, Server
from test_bucket_import import STALLED, Migration

pytestmark = pytest.mark.lengthy

PORTABLE = ["a/b", "top", " edge ", "p+%41?#;&=", "é😀", "<x>'\"", "line\nbreak", "control\x01", "~*(!)"]
IRREGULAR = ["/top", "/alone", "a//b", "a\\b", "x/../top", "./top", "L" * 300, "data/", "/"]
# The irregular keys that each server stores under their own names.
KEPT = {"minio": ["a\\b", "data/"], "seaweedfs": [], "garage": IRREGULAR[2:-1]}


@pytest.fixture(scope="module")
def cluster(new_module_cluster: Any) -> Any:
    return new_module_cluster(2)


@pytest.fixture(scope="module", params=[pytest.param(name, marks=pytest.mark.needs(name)) for name in SERVERS])
def product(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture(scope="module")
def server(product: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    with SERVERS[product](tmp_path_factory.mktemp(product)) as started:
        yield started


@pytest.fixture
def m(cluster: Cluster, server: Server) -> Migration:
    return Migration(cluster, server.endpoint, server.key)


def start_replication(m: Migration) -> None:
    m.new.create_bucket(Bucket=m.name)
    replicate(m.new, m.name, rule(m.arn))
    assert target(m.node, "test", m.name)["ok"]


def test_each_key_is_replicated_or_reported_and_replaces_no_other(m: Migration, product: str) -> None:
    start_replication(m)
    for keys in (PORTABLE, IRREGULAR):
        for key in keys:
            m.new.put_object(**m.at(key, Body=key.encode()))
        found = settle(m.node, m.name)

    kept = PORTABLE + KEPT[product]
    assert stored(m.old, m.name) == {key: key.encode() for key in kept} | {"alone": b"/alone"}
    statuses = {key: status_of(m.new, m.name, key) for key in PORTABLE + IRREGULAR}
    assert statuses == {key: "COMPLETED" if key in kept else "FAILED" for key in statuses}
    assert "left out" in found["last_error"]
    assert verify(m.node, m.name)[1].keys() == {*IRREGULAR, "alone"} - set(kept)

    for key in IRREGULAR:
        m.new.delete_object(**m.at(key))
    settle(m.node, m.name)
    assert stored(m.old, m.name) == {key: key.encode() for key in PORTABLE}
    assert verify(m.node, m.name) == (0, {})
    assert settle(m.node, m.name)["last_error"] is None
    assert "Uploads" not in m.old.list_multipart_uploads(Bucket=m.name)


def test_attributes_are_replicated_or_reported(m: Migration, product: str) -> None:
    start_replication(m)
    attributes = {
        "tagged": {"Tagging": "a=1"},
        "spaced": {"Metadata": {"note": "a  b"}},
        "named": {"ContentDisposition": 'attachment;  filename="é"', "CacheControl": "no-cache"},
    }
    # This MinIO has no KMS, so the object would stay pending.
    if product != "minio":
        attributes["encrypted"] = {"ServerSideEncryption": "AES256"}
    for key, options in attributes.items():
        m.new.put_object(**m.at(key, Body=b"data", **options))
    objects = dict.fromkeys(attributes, b"data") | {"parts": put_parts(m.new, m.name, "parts", [5 * MIB, 6 * MIB, 1])}
    expected = dict.fromkeys(attributes, "different") if product == "garage" else {}
    if product == "garage":
        expected["encrypted"] = "missing"

    for flags in (["--repair"], []):
        assert bool(settle(m.node, m.name)["last_error"]) == bool(expected)
        assert {key for key in objects if status_of(m.new, m.name, key) != "COMPLETED"} == expected.keys()
        assert verify(m.node, m.name, *flags)[1] == expected
    assert stored(m.old, m.name) == {key: body for key, body in objects.items() if expected.get(key) != "missing"}
    assert "Uploads" not in m.old.list_multipart_uploads(Bucket=m.name)


def test_an_object_that_only_the_destination_has_survives_a_similar_key(m: Migration) -> None:
    start_replication(m)
    m.old.put_object(**m.at("top", Body=b"only copy"))
    for change in (m.new.put_object, m.new.delete_object):
        change(**m.at("/top"))
        settle(m.node, m.name)
        assert stored(m.old, m.name) == {"top": b"only copy"}


def test_a_deletion_reports_an_unmarked_replica_under_a_similar_key(m: Migration) -> None:
    m.new.create_bucket(Bucket=m.name)
    for key in ("/alone", "/top", "top"):
        m.new.put_object(**m.at(key, Body=key.encode()))
    replicate(m.new, m.name, rule(m.arn, Filter={"Prefix": "/"}))
    for key in ("/alone", "/top"):
        m.old.put_object(**m.at(key[1:], Body=key.encode()))
    m.new.delete_object(**m.at("/top"))

    assert "earlier replica" in (settle(m.node, m.name)["last_error"] or "")

    m.new.delete_object(**m.at("/alone"))
    settle(m.node, m.name)
    assert stored(m.old, m.name) == {"alone": b"/alone", "top": b"/top"}


def test_a_renamed_replica_is_deleted_although_the_source_has_its_name(m: Migration) -> None:
    m.new.create_bucket(Bucket=m.name)
    replicate(m.new, m.name, rule(m.arn, Filter={"Prefix": "/"}))
    for key in ("/top", "top"):
        m.new.put_object(**m.at(key, Body=key.encode()))
        settle(m.node, m.name)
    assert stored(m.old, m.name) == {"top": b"/top"}

    m.new.delete_object(**m.at("/top"))

    settle(m.node, m.name)
    assert stored(m.old, m.name) == {}


def test_each_key_is_imported_and_served_only_under_its_own_name(m: Migration, product: str) -> None:
    m.fill(*PORTABLE, *KEPT[product])
    m.start(*STALLED)
    for key in set(IRREGULAR) - set(KEPT[product]):
        with refused("NoSuchKey"):
            m.read(key)

    m.finish()

    assert m.listing() == sorted(PORTABLE + KEPT[product])
    assert stored(m.new, m.name) == stored(m.old, m.name)


def test_multipart_objects_with_checksums_are_imported(m: Migration, product: str) -> None:
    objects = {"CRC32": [data(1, 5 * MIB), b"end"], "SHA256": [b"one part"], "CRC64NVME": [data(2, 5 * MIB), b"end"]}
    for algorithm, bodies in objects.items():
        started = m.old.create_multipart_upload(**m.at(algorithm, ChecksumAlgorithm=algorithm))
        upload, parts = m.at(algorithm, UploadId=started["UploadId"]), []
        for number, body in enumerate(bodies, 1):
            part = m.old.upload_part(**upload, PartNumber=number, Body=body, ChecksumAlgorithm=algorithm)
            parts.append({"PartNumber": number} | {it: part[it] for it in {"ETag", f"Checksum{algorithm}"} & set(part)})
        m.old.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})

    m.finish()

    # boto3 verifies each checksum that a response has.
    assert stored(m.new, m.name) == {key: b"".join(bodies) for key, bodies in objects.items()}
    kept = [key for key in objects if f"Checksum{key}" in m.new.head_object(**m.at(key, ChecksumMode="ENABLED"))]
    assert kept == ([] if product == "seaweedfs" else ["CRC64NVME"])
