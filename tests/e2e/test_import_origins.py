"""Imports from real stores whose listings deviate from S3's: SeaweedFS and MinIO."""

import pathlib
from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any

import pytest

from cluster import Cluster
from content import MIB, data
from programs import stored
from refusals import refused
from replicas import catch_up, replicate, rule, verify
from storage_servers import seaweedfs_server
from test_bucket_import import PADDING, STALLED, Migration, check_listings_are_merged, minio  # noqa: F401 (fixture)

pytestmark = pytest.mark.lengthy


@pytest.fixture(scope="module")
def cluster(new_module_cluster: Any) -> Any:
    return new_module_cluster(3)


@pytest.fixture
def seaweedfs(cluster: Cluster, tmp_path: pathlib.Path) -> Iterator[Migration]:
    with seaweedfs_server(tmp_path) as server:
        yield Migration(cluster, server.endpoint, server.key)


@pytest.mark.needs("seaweedfs")
def test_every_key_of_seaweedfs_is_listed_and_copied(seaweedfs: Migration) -> None:
    m = seaweedfs
    keys = [f"photos/{number}" for number in range(1010)] + [f"photos-old/{number}" for number in range(200)]
    keys = sorted([*keys, "photos.txt", "z"])
    m.fill(*keys)
    m.start(*STALLED)

    assert m.command("cancel", m.name, code=1)["loss"]["objects"] == len(keys)
    assert m.listing(size=300) == m.listing("list_object_versions", 300) == keys
    assert m.listing(Prefix="photos") == keys[:-1]
    assert m.listing(size=1, Delimiter="/") == ["photos-old/", "photos.txt", "photos/", "z"]
    assert m.listing(size=1, Delimiter="s") == ["photos", "z"]
    with refused("NoSuchKey"):
        m.read("photos")

    assert m.finish()["last_pass"]["objects"] == len(keys)
    assert stored(m.new, m.name) == {key: key.encode() + PADDING for key in keys}


@pytest.mark.needs("seaweedfs")
def test_listings_of_seaweedfs_are_merged(seaweedfs: Migration) -> None:
    check_listings_are_merged(seaweedfs)


@pytest.mark.needs("seaweedfs")
def test_objects_that_seaweedfs_turned_into_directories_are_copied(seaweedfs: Migration) -> None:
    m, objects = seaweedfs, {"marker/": b"", "renamed": b"text", "renamed/a": b"a", "hidden": b"\0", "hidden/b": b"b"}
    for key, body in objects.items():
        content_type = "application/octet-stream" if key == "hidden" else "text/plain"
        m.old.put_object(**m.at(key, Body=body, ContentType=content_type, Tagging="k=v"))

    m.finish()

    assert stored(m.new, m.name) == objects
    assert m.new.get_object_tagging(**m.at("hidden"))["TagSet"] == [{"Key": "k", "Value": "v"}]


@pytest.mark.needs("seaweedfs")
def test_replicas_in_seaweedfs_are_verified(seaweedfs: Migration) -> None:
    m = seaweedfs
    m.new.create_bucket(Bucket=m.name)
    replicate(m.new, m.name, rule(m.arn))
    for key in ("p/1", "p-old/1", "p-old/2", "p.txt", "z"):
        m.new.put_object(**m.at(key, Body=b"data"))
    catch_up(m.node, m.name)
    assert verify(m.node, m.name) == (0, {})

    m.fill("p-old/1", "p-old/3")
    m.old.delete_object(**m.at("p.txt"))
    assert verify(m.node, m.name) == (1, {"p-old/1": "different", "p-old/3": "extra", "p.txt": "missing"})


def test_objects_that_minio_served_without_listing_them_are_kept(
    cluster: Cluster, minio: SimpleNamespace  # noqa: F811 (fixture)
) -> None:
    m = Migration(cluster, minio.endpoint, minio.key)
    objects = {"report": PADDING, "report/page": b"page", "report/scans/1": data(1, 5 * MIB)}
    for key, body in objects.items():
        m.old.put_object(**m.at(key, Body=body))
    assert list(stored(m.old, m.name)) == ["report"]
    warnings = m.start(*STALLED)["warnings"]

    for key in objects:
        m.new.head_object(**m.at(key))
    m.start()
    assert "report/page" in m.command("wait", m.name, "--timeout", "80", code=3)["error"]
    status = m.command("finish", m.name, "--timeout", "80")

    assert (status["state"], status["warnings"]) == ("finished", warnings)
    assert stored(m.new, m.name) == objects
    assert "report/page" in warnings[0]
