"""Replication and import while a proxy, a cache or an expired token answers in place of the destination."""

import pathlib
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from cluster import Cluster, until
from prerequisites import former_binary
from programs import stored
from receivers import target
from replicas import add_target, await_state, catch_up, new_bucket, replicate, rule, settle, state, status_of, verify
from service_mocks import Request, Response, Service, error
from squid import Squid

needs_squid = pytest.mark.needs("squid")
CACHEABLE = "public,max-age=600"


class Intercepted(Service):
    """A plain service whose requests `intercept` may answer instead."""

    def __init__(self, port: int, key: tuple[str, ...]) -> None:
        self.intercept: Callable[[Request], Response | None] = lambda _: None
        super().__init__(port, key)

    def respond(self, request: Request) -> Response:
        return self.intercept(request) or super().respond(request)


@pytest.fixture
def service(cluster: Cluster) -> Iterator[Intercepted]:
    started = Intercepted(cluster.nodes[0].s3_port, cluster.key)
    yield started
    started.close()


@pytest.fixture
def copy(cluster: Cluster, s3: Any) -> Iterator[str]:
    """Returns a versioned bucket, and removes the target of that name after the test."""
    yield (name := new_bucket(s3, versioned=True))
    cluster.nodes[0].cli("target", "remove", name, "--force", check=False)


def has_tried(found: Any) -> bool:
    return found["caught_up"] or "(key '" in (found["last_error"] or "")


def await_status(s3: Any, bucket: str, key: str, expected: str, **version: str) -> None:
    def status() -> str:
        return str(status_of(s3, bucket, key, **version))

    until(lambda: status() == expected, 30, lambda: f"{key} is {status()}")


@pytest.mark.parametrize(
    "response",
    [
        pytest.param(error(400, "ExpiredToken"), id="expired-token"),
        pytest.param((404, {}, b"page not found"), id="no-route", marks=pytest.mark.lengthy),
        pytest.param((200, {"content-length": "7"}, b"Sign in"), id="portal", marks=pytest.mark.lengthy),
    ],
)
def test_a_delete_marker_waits_for_the_destination(
    cluster: Cluster, s3: Any, service: Intercepted, copy: str, response: Response
) -> None:
    node, bucket = cluster.nodes[0], new_bucket(s3, versioned=True)
    replicate(s3, bucket, rule(add_target(node, service.url, copy, cluster.key)))
    s3.put_object(Bucket=bucket, Key="k", Body=b"first")
    catch_up(node, bucket)
    service.intercept = lambda _: error(503, "SlowDown")
    s3.delete_object(Bucket=bucket, Key="k")
    s3.put_object(Bucket=bucket, Key="k", Body=b"second")

    answered: list[Request] = []
    service.intercept = lambda request: answered.append(request) or response
    until(lambda: len(answered) >= 2, 30, lambda: str(answered))
    service.intercept = lambda _: None

    catch_up(node, bucket)
    versions = s3.list_object_versions(Bucket=copy)
    assert (len(versions["Versions"]), len(versions.get("DeleteMarkers", []))) == (2, 1)


@pytest.mark.lengthy
def test_plain_copies_are_sent_again_when_the_mode_becomes_exact(cluster: Cluster, s3: Any) -> None:
    node, bucket, copy = cluster.nodes[0], new_bucket(s3, versioned=True), new_bucket(s3)
    older = s3.put_object(Bucket=bucket, Key="older than the rule")["VersionId"]
    replicate(s3, bucket, rule(add_target(node, node.endpoint, copy, cluster.key)))
    written = {s3.put_object(Bucket=bucket, Key="k", Body=b"%d" % n)["VersionId"] for n in range(3)}
    assert catch_up(node, bucket)["mode"] == "plain"

    s3.put_bucket_versioning(Bucket=copy, VersioningConfiguration={"Status": "Enabled"})

    assert not await_state(node, bucket, lambda found: found["mode"] == "exact")["caught_up"]
    assert settle(node, bucket)["condition"] == "incomplete"
    assert {it["VersionId"] for it in s3.list_object_versions(Bucket=copy)["Versions"]} == {*written, "null"}
    s3.delete_object(Bucket=bucket, Key="older than the rule", VersionId=older)
    settle(node, bucket)
    assert verify(node, bucket) == (1, {"k": "extra"})
    s3.delete_object(Bucket=copy, Key="k", VersionId="null")
    assert verify(node, bucket) == (0, {})
    catch_up(node, bucket)
    target(node, "remove", copy, "--force")


@pytest.mark.lengthy
def test_a_cache_may_remove_the_directive_of_a_read(cluster: Cluster, service: Intercepted, copy: str) -> None:
    removed: list[str | None] = []
    service.intercept = lambda request: removed.append(request.headers.pop("cache-control", None))
    add_target(cluster.nodes[0], service.url, copy, cluster.key)

    cluster.nodes[0].cli("target", "test", copy)

    assert "no-cache, no-store" in removed


@pytest.mark.lengthy
def test_only_the_destination_rejects_a_change(cluster: Cluster, s3: Any, service: Intercepted, copy: str) -> None:
    node, bucket = cluster.nodes[0], new_bucket(s3, versioned=True)
    replicate(s3, bucket, rule(add_target(node, service.url, copy, cluster.key)))
    service.rejection = (413, {}, b"<html>Request Entity Too Large</html>")
    first = s3.put_object(Bucket=bucket, Key="k", Body=b"first")["VersionId"]
    await_state(node, bucket, lambda found: found["last_error"])
    assert status_of(s3, bucket, "k") == "PENDING"
    service.rejection = None
    s3.put_object(Bucket=bucket, Key="k", Body=b"second")
    catch_up(node, bucket)

    service.rejection = error(400, "InvalidTag")
    s3.put_object_tagging(Bucket=bucket, Key="k", VersionId=first, Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})

    await_status(s3, bucket, "k", "FAILED", VersionId=first)
    assert status_of(s3, bucket, "k") == "COMPLETED"


@pytest.mark.lengthy
@needs_squid
@pytest.mark.parametrize("denied", ["all", "posts"])
def test_a_denial_by_squid_causes_no_plain_copies(
    cluster: Cluster, s3: Any, copy: str, tmp_path: pathlib.Path, denied: str
) -> None:
    node, bucket, squid = cluster.nodes[0], new_bucket(s3, versioned=True), Squid(tmp_path)
    with squid.started(f"acl posts method POST\nhttp_access deny {denied}"):
        replicate(s3, bucket, rule(add_target(node, node.endpoint, copy, cluster.key, "--proxy", squid.url)))
        written = [s3.put_object(Bucket=bucket, Key="k", Body=b"%d" % n)["VersionId"] for n in range(4)]
        found = await_state(node, bucket, has_tried)
        assert (found["mode"], status_of(s3, bucket, "k")) == (None, "PENDING"), found
        assert node.cli("target", "test", copy, check=False).returncode == 1
    with squid.started():
        catch_up(node, bucket)
        assert state(node, bucket)["mode"] == "exact"
    assert [it["VersionId"] for it in s3.list_object_versions(Bucket=copy)["Versions"]] == written[::-1]


@pytest.mark.lengthy
@needs_squid
def test_an_import_bypasses_the_cache_of_squid(cluster: Cluster, s3: Any, tmp_path: pathlib.Path) -> None:
    node, origin, squid = cluster.nodes[0], new_bucket(s3), Squid(tmp_path)
    with squid.started():
        add_target(node, node.endpoint, origin, cluster.key, "--proxy", squid.url)
        for body in (b"old", b"new"):
            s3.put_object(Bucket=origin, Key="k", Body=body, CacheControl=CACHEABLE)
            node.cli("bucket", "import", bucket := new_bucket(s3), "--from", origin)
            node.cli("bucket", "import", "wait", bucket, "--timeout", "60")
            assert stored(s3, bucket) == {"k": body}
    target(node, "remove", origin)


@pytest.mark.lengthy
@needs_squid
def test_cache_control_passes_squid_or_is_reported(
    cluster: Cluster, s3: Any, bucket: str, copy: str, tmp_path: pathlib.Path
) -> None:
    node, squid = cluster.nodes[0], Squid(tmp_path)
    with squid.started():
        replicate(s3, bucket, rule(add_target(node, node.endpoint, copy, cluster.key, "--proxy", squid.url)))
        s3.put_object(Bucket=bucket, Key="kept", Body=b"data", CacheControl=CACHEABLE)
        found = await_state(node, bucket, has_tried)
        assert (found["mode"], found["last_error"]) == ("plain", None)
        # Squid adds a max-age to this value.
        s3.put_object(Bucket=bucket, Key="changed", Body=b"data", CacheControl="private")
        await_status(s3, bucket, "changed", "FAILED")
    assert stored(s3, copy) == {"kept": b"data", "changed": b"data"}

    target(node, "set", copy, "--no-proxy")
    assert verify(node, bucket, "--repair")[1] == {"changed": "different"}
    await_status(s3, bucket, "changed", "COMPLETED")
    assert s3.head_object(Bucket=copy, Key="changed")["CacheControl"] == "private"


@pytest.mark.lengthy
def test_a_response_from_a_cache_is_rejected(cluster: Cluster, service: Intercepted, copy: str) -> None:
    add_target(cluster.nodes[0], service.url, copy, cluster.key, "--read-only")
    service.intercept = lambda _: (200, {"age": "5"}, b"<ListBucketResult></ListBucketResult>")

    assert "bypass that cache" in cluster.nodes[0].cli("target", "test", copy, check=False).stdout


@pytest.mark.upgrade("cdb732a")
def test_the_previous_release_confirms_deliveries(cluster: Cluster, s3: Any, bucket: str, new_cluster: Any) -> None:
    node, remote = cluster.nodes[0], new_cluster(1, binary=former_binary("cdb732a")).nodes[0]
    copy = new_bucket(remote.s3())
    replicate(s3, bucket, rule(add_target(node, remote.endpoint, copy, remote.cluster.key)))
    for key in ("kept", "deleted"):
        s3.put_object(Bucket=bucket, Key=key, Body=b"data")
    found = await_state(node, bucket, has_tried)
    assert (found["mode"], found["last_error"]) == ("exact", None)

    s3.delete_object(Bucket=bucket, Key="deleted")

    catch_up(node, bucket)
    assert stored(remote.s3(), copy) == {"kept": b"data"}
    target(node, "remove", copy, "--force")
