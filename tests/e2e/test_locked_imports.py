"""Imports into a bucket with object lock, from Quorate and from MinIO."""

import contextlib
import datetime
from typing import Any

import pytest

from cluster import Cluster
from content import MIB, data
from iam_accounts import Account, allow
from programs import stored
from refusals import refused
from service_mocks import Request, Response, Service
from test_bucket_import import STALLED, Migration, minio  # noqa: F401 (fixture)

UNTIL = (datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=1)).replace(microsecond=0)
LOCKS: dict[str, dict[str, Any]] = {
    "compliance": {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": UNTIL},
    "held": {"ObjectLockLegalHoldStatus": "ON"},
    "large": {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": UNTIL, "ObjectLockLegalHoldStatus": "ON"},
    "unlocked": {},
}
MINIO = pytest.param("minio", marks=[pytest.mark.lengthy, pytest.mark.needs("minio")])
BODIES = {key: data(1, 5 * MIB) if key == "large" else key.encode() * 200 for key in LOCKS}


def locked_origin(cluster: Cluster, endpoint: str, key: Any) -> Migration:
    m = Migration(cluster, endpoint, key)
    m.old.delete_bucket(Bucket=m.name)
    m.old.create_bucket(Bucket=m.name, ObjectLockEnabledForBucket=True)
    for name, lock in LOCKS.items():
        m.old.put_object(**m.at(name, Body=BODIES[name], **lock))
    return m


def locks(s3: Any, m: Migration) -> dict[str, dict[str, Any]]:
    heads = {key: s3.head_object(**m.at(key)) for key in LOCKS}
    return {key: {name: head[name] for name in head if name.startswith("ObjectLock")} for key, head in heads.items()}


@pytest.mark.parametrize("store", ["quorate", MINIO])
def test_locks_are_kept_and_enforced(cluster: Cluster, new_cluster: Any, request: Any, store: str) -> None:
    if store == "minio":
        server = request.getfixturevalue("minio")
        m = locked_origin(cluster, server.endpoint, server.key)
    else:
        origin = new_cluster(1)
        m = locked_origin(cluster, origin.nodes[0].endpoint, origin.key)
    m.new.create_bucket(Bucket=m.name, ObjectLockEnabledForBucket=True)
    assert locks(m.old, m) == LOCKS
    m.start(*STALLED)

    with refused("AccessDenied"):
        m.new.delete_object(**m.at("compliance", VersionId="null"))
    # The large object is still in the origin.
    assert locks(m.new, m) == LOCKS
    m.finish()

    assert locks(m.new, m) == LOCKS and stored(m.new, m.name) == BODIES
    for key in ("compliance", "held", "large"):
        with refused("AccessDenied"):
            m.new.delete_object(**m.at(key, VersionId="null"))
    m.new.delete_object(**m.at("unlocked", VersionId="null"))


def test_locks_are_never_dropped(cluster: Cluster, new_cluster: Any) -> None:
    origin = new_cluster(1)
    m = locked_origin(cluster, origin.nodes[0].endpoint, origin.key)
    m.new.create_bucket(Bucket=m.name)

    assert "object lock" in m.command(m.name, "--from", m.name, code=1)
    m.new.delete_bucket(Bucket=m.name)
    m.start("--owner", cluster.key[0])
    m.finish()

    assert locks(m.new, m) == LOCKS


@pytest.mark.lengthy
def test_the_bytes_are_kept_if_the_operator_gives_up_a_lock(cluster: Cluster, new_cluster: Any) -> None:
    account = Account(new_cluster(1).nodes[0])
    m = locked_origin(cluster, account.node.endpoint, account.key)
    key = account.user("reader", allow(["s3:ListBucket", "s3:GetObject*"]))
    m.node.cli("target", "set", m.name, "--access-key-id", key[0], f"--secret-access-key={key[1]}")
    # The key may not read the bucket's configuration, and the first object has no lock.
    m.old.put_object(**m.at("a", Body=b"a"))
    assert "may not read object locks" in m.command(m.name, "--from", m.name, code=1)
    m.start("--owner", cluster.key[0], "--skip-unsupported")

    assert m.command("wait", m.name, "--timeout", "60", code=3)["last_pass"]["failed"] == 3
    m.command("finish", m.name, "--skip-failed=versions", "--timeout", "60", code=3)
    assert m.command("finish", m.name, "--skip-failed=attributes", "--timeout", "60")["state"] == "finished"

    assert stored(m.new, m.name) == {"a": b"a", **BODIES}


class WithoutLockHeaders(Service):
    """Reports a lock only to the operations that read it."""

    def respond(self, request: Request) -> Response:
        status, headers, body = super().respond(request)
        return status, {name: it for name, it in headers.items() if "object-lock" not in name}, body


@pytest.mark.lengthy
@pytest.mark.parametrize("actions", [["s3:*"], ["s3:ListBucket", "s3:GetObject*"]], ids=["all", "objects"])
def test_locks_that_the_headers_omit_are_kept(cluster: Cluster, new_cluster: Any, actions: list[str]) -> None:
    account = Account(new_cluster(1).nodes[0])
    with contextlib.closing(WithoutLockHeaders(account.node.s3_port, account.key)) as service:
        m = locked_origin(cluster, service.url, account.key)
        key = account.user("reader", allow(actions))
        m.node.cli("target", "set", m.name, "--access-key-id", key[0], f"--secret-access-key={key[1]}")

        m.start("--owner", cluster.key[0])
        m.finish()

    assert locks(m.new, m) == LOCKS


class WithOtherCodes(WithoutLockHeaders):
    """Has its own error code for an object without a lock."""

    def respond(self, request: Request) -> Response:
        status, headers, body = super().respond(request)
        return status, headers, body.replace(b"NoSuchObjectLockConfiguration", b"NoSuchRetentionOrHoldOnObject")


@pytest.mark.lengthy
def test_an_unknown_answer_about_a_lock_needs_consent(cluster: Cluster, new_cluster: Any) -> None:
    account = Account(new_cluster(1).nodes[0])
    with contextlib.closing(WithOtherCodes(account.node.s3_port, account.key)) as service:
        m = locked_origin(cluster, service.url, account.key)
        key = account.user("reader", allow(["s3:ListBucket", "s3:GetObject*"]))
        m.node.cli("target", "set", m.name, "--access-key-id", key[0], f"--secret-access-key={key[1]}")
        m.old.put_object(**m.at("a", Body=b"a"))

        assert "may not read object locks" in m.command(m.name, "--from", m.name, code=1)


def test_an_object_is_not_copied_if_its_lock_is_withheld(cluster: Cluster, new_cluster: Any) -> None:
    account = Account(new_cluster(1).nodes[0])
    m = locked_origin(cluster, account.node.endpoint, account.key)
    key = account.user("reader", allow(["s3:ListBucket", "s3:GetObject", "s3:GetObjectTagging"]))
    m.node.cli("target", "set", m.name, "--access-key-id", key[0], f"--secret-access-key={key[1]}")
    m.new.create_bucket(Bucket=m.name, ObjectLockEnabledForBucket=True)
    m.start()

    status = m.command("wait", m.name, "--timeout", "60", code=3)

    assert "needs s3:GetObjectRetention" in str(status) and status["state"] != "finished"


def test_an_origin_that_hides_its_locks_needs_consent(cluster: Cluster, new_cluster: Any) -> None:
    account = Account(new_cluster(1).nodes[0])
    m = locked_origin(cluster, account.node.endpoint, account.key)
    key = account.user("reader", allow(["s3:ListBucket", "s3:GetObject", "s3:GetObjectTagging"]))
    m.node.cli("target", "set", m.name, "--access-key-id", key[0], f"--secret-access-key={key[1]}")
    m.new.create_bucket(Bucket=m.name)

    assert "may not read object locks" in m.command(m.name, "--from", m.name, code=1)
    m.start("--skip-unsupported")
    m.finish()

    assert stored(m.new, m.name) == BODIES
