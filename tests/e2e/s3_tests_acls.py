"""A pytest plugin for ceph/s3-tests that turns object ACLs on in the buckets of the tests that need them."""

import re
from typing import Any

import pytest
from botocore.client import BaseClient

# The names of the tests that rely on an object's ACL or owner without asking for an ownership rule.
NEEDS_ACLS = re.compile(
    "acl|access_bucket|object_raw|presigned|object_anon|copy_not_owned|cors_origin|"
    "put_obj_copy_source|put_obj_grant|multipart_upload_owner"
)


@pytest.fixture(autouse=True)
def object_acls(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Adds `ObjectOwnership` to each CreateBucket request that has none."""
    call = BaseClient._make_api_call

    def with_ownership(client: Any, operation: str, parameters: dict[str, Any]) -> Any:
        defaults = {"ObjectOwnership": "ObjectWriter"} if operation == "CreateBucket" else {}
        return call(client, operation, {**defaults, **parameters})

    if NEEDS_ACLS.search(request.node.name):
        monkeypatch.setattr(BaseClient, "_make_api_call", with_ownership)
