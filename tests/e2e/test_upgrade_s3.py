"""Encrypted objects, uploads and bucket settings in a cluster that still has a node of commit e5f7cb7."""

import pytest
from botocore.exceptions import ClientError

from cluster import until
from content import MIB, data
from refusals import refused
from test_upgrade import upgrade
from test_upgrade_e5f7cb7 import OLD_BINARY, needs_old_binary
from test_upload_rules import DAYS, KMS, SSE, create, deny, listed

pytestmark = needs_old_binary


@pytest.fixture
def mixed(new_cluster):
    """Two upgraded nodes, and a third one of e5f7cb7."""
    cluster = new_cluster(3, binary=OLD_BINARY)
    cluster.nodes[0].s3().create_bucket(Bucket="mixed")
    for node in cluster.nodes[:2]:
        upgrade(node)
    return cluster


def body_of(client, key):
    return client.get_object(Bucket="mixed", Key=key)["Body"].read()


def test_old_and_new_nodes_read_and_continue_each_others_writes(mixed):
    new, _, old = (node.s3() for node in mixed.nodes)
    mixed.nodes[0].cli("encryption", "create", "data")
    old.put_object(Bucket="mixed", Key="shortened", Body=b"old", SSEKMSKeyId="alias/hr/data", **KMS)
    assert body_of(new, "shortened") == b"old"

    # The old node drops the key id and the context when it rewrites the record.
    attributes = {"SSEKMSKeyId": "alias/data", "SSEKMSEncryptionContext": "eyJhIjoiYiJ9", **KMS}
    body = data("new", 5 * MIB)
    new.put_object(Bucket="mixed", Key="context", Body=body, **attributes)
    assert body_of(old, "context") == body
    old.put_object_tagging(Bucket="mixed", Key="context", Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
    assert body_of(new, "context") == body

    for creator, finisher in [(old, new), (new, old)]:
        upload = create(creator, "mixed", "copy")
        first = new.upload_part_copy(PartNumber=1, CopySource="mixed/context", **upload)["CopyPartResult"]
        second = old.upload_part(PartNumber=2, Body=b"end", **upload)
        done = finisher.complete_multipart_upload(MultipartUpload=listed(first, second), **upload)
        assert done["ServerSideEncryption"] == "AES256"
        assert body_of(creator, "copy") == body + b"end"

    encrypted, plaintext = create(old, "mixed", ServerSideEncryption="AES256"), create(old, "mixed")
    deny(new, "mixed", "s3:PutObject", Null={SSE: "true"})
    new.upload_part(PartNumber=1, Body=b"part", **encrypted)
    with refused("AccessDenied"):
        new.upload_part(PartNumber=1, Body=b"part", **plaintext)
    for node in mixed.nodes:
        assert "in 3 objects" in node.cli("bucket", "info", "mixed").stdout


def test_settings_that_an_old_member_cannot_enforce_wait_for_its_upgrade(mixed):
    s3, old = mixed.nodes[0].s3(), mixed.nodes[2]

    def block(blocked):
        rules = [{"BlockedEncryptionTypes": {"EncryptionType": [blocked]}}]
        s3.put_bucket_encryption(Bucket="mixed", ServerSideEncryptionConfiguration={"Rules": rules})

    def failure(change):
        try:
            change()
        except ClientError as error:
            return str(error)
        return ""

    changes = [
        lambda: deny(s3, "mixed", "s3:PutObjectRetention", NumericGreaterThan={DAYS: "10"}),
        lambda: block("SSE-C"),
    ]
    block("NONE")
    for change in changes:
        assert "node n3 runs a release that does not support" in failure(change)

    upgrade(old)

    until(lambda: not any(map(failure, changes)), 60, lambda: [failure(change) for change in changes])
