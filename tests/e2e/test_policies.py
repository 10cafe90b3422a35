"""Policies, access control lists, ownership, blocks of public access, and grants."""

import base64
import hashlib
import json
import urllib.request

import boto3
import pytest
from botocore import UNSIGNED
from botocore.config import Config

from iam_accounts import enable_acls
from cluster import REGION, until
from refusals import refused, send
from test_forms import post


@pytest.fixture(scope="module")
def ann(cluster):
    """Another owner, with her credential and owner id."""
    key = cluster.create_key("ann")
    return key, owner_id(cluster, key)


@pytest.fixture(scope="module")
def bob(cluster):
    key = cluster.create_key("bob")
    return key, owner_id(cluster, key)


def owner_id(cluster, key):
    return json.loads(cluster.nodes[0].cli("key", "info", key[0], "-o", "json").stdout)["owner_id"]


def unsigned(node):
    return boto3.client(
        "s3",
        endpoint_url=node.endpoint,
        region_name=REGION,
        config=Config(signature_version=UNSIGNED, retries={"total_max_attempts": 1}, proxies={}),
    )


def allow(bucket, action, principal="*", effect="Allow", resource="/*", **condition):
    statement = {
        "Effect": effect,
        "Principal": principal,
        "Action": action,
        "Resource": f"arn:aws:s3:::{bucket}{resource}",
    }
    if condition:
        statement["Condition"] = condition
    return statement


def policy(*statements):
    return json.dumps({"Version": "2012-10-17", "Statement": list(statements)})


def test_a_policy_opens_what_it_names_on_every_node_at_once(cluster, s3, bucket, ann, bob):
    s3.put_object(Bucket=bucket, Key="open/k", Body=b"x")
    s3.put_object(Bucket=bucket, Key="k", Body=b"y")
    text = policy(allow(bucket, "s3:GetObject", {"AWS": ann[1]}, resource="/open/*"))

    s3.put_bucket_policy(Bucket=bucket, Policy=text)

    for node in cluster.nodes:
        hers = node.s3(ann[0])
        assert hers.get_object(Bucket=bucket, Key="open/k")["Body"].read() == b"x"
        with refused("AccessDenied", status=403):
            hers.get_object(Bucket=bucket, Key="k")
        with refused("AccessDenied", status=403):
            node.s3(bob[0]).get_object(Bucket=bucket, Key="open/k")
        assert node.s3().get_bucket_policy(Bucket=bucket)["Policy"] == text
    s3.delete_bucket_policy(Bucket=bucket)
    for node in cluster.nodes:
        with refused("AccessDenied", status=403):
            node.s3(ann[0]).get_object(Bucket=bucket, Key="open/k")
        with refused("NoSuchBucketPolicy", status=404):
            node.s3().get_bucket_policy(Bucket=bucket)


def test_a_denial_binds_the_owner_but_for_the_policy_itself(s3, bucket):
    s3.put_object(Bucket=bucket, Key="k", Body=b"x")
    deny = [allow(bucket, "*", effect="Deny", resource=place) for place in ("", "/*")]
    s3.put_bucket_policy(Bucket=bucket, Policy=policy(*deny))

    for attempt in (
        lambda: s3.get_object(Bucket=bucket, Key="k"),
        lambda: s3.put_object(Bucket=bucket, Key="k", Body=b"y"),
        lambda: s3.list_objects_v2(Bucket=bucket),
        lambda: s3.get_bucket_acl(Bucket=bucket),
        lambda: s3.delete_bucket(Bucket=bucket),
    ):
        with refused("AccessDenied", status=403):
            attempt()
    s3.delete_bucket_policy(Bucket=bucket)
    assert s3.get_object(Bucket=bucket, Key="k")["Body"].read() == b"x"


def test_who_may_do_everything_by_a_policy_cannot_change_that_policy(cluster, s3, bucket, ann):
    text = policy(*(allow(bucket, "s3:*", {"AWS": ann[1]}, resource=place) for place in ("", "/*")))
    s3.put_bucket_policy(Bucket=bucket, Policy=text)
    hers = cluster.nodes[1].s3(ann[0])

    hers.put_bucket_tagging(Bucket=bucket, Tagging={"TagSet": [{"Key": "a", "Value": "1"}]})
    for attempt in (
        lambda: hers.get_bucket_policy(Bucket=bucket),
        lambda: hers.put_bucket_policy(Bucket=bucket, Policy=policy(allow(bucket, "s3:*"))),
        lambda: hers.delete_bucket_policy(Bucket=bucket),
    ):
        with refused("AccessDenied", status=403):
            attempt()

    assert s3.get_bucket_policy(Bucket=bucket)["Policy"] == text


def test_a_policy_can_let_objects_be_created_and_none_be_replaced(s3, bucket):
    unless = {"Null": {"s3:if-none-match": "true"}, "Bool": {"s3:ObjectCreationOperation": "true"}}
    s3.put_bucket_policy(Bucket=bucket, Policy=policy(allow(bucket, "s3:PutObject", effect="Deny", **unless)))

    s3.put_object(Bucket=bucket, Key="k", Body=b"x", IfNoneMatch="*")
    with refused("PreconditionFailed", status=412):
        s3.put_object(Bucket=bucket, Key="k", Body=b"y", IfNoneMatch="*")
    for passing_by in ({}, {"IfNoneMatch": '"0"'}):
        with refused("AccessDenied", status=403):
            s3.put_object(Bucket=bucket, Key="k", Body=b"y", **passing_by)
    where = {"Bucket": bucket, "Key": "in parts"}
    where["UploadId"] = s3.create_multipart_upload(**where)["UploadId"]
    part = s3.upload_part(**where, PartNumber=1, Body=b"z")
    parts = {"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]}
    with refused("AccessDenied", status=403):
        s3.complete_multipart_upload(**where, MultipartUpload=parts)
    s3.complete_multipart_upload(**where, MultipartUpload=parts, IfNoneMatch="*")

    assert s3.get_object(Bucket=bucket, Key="k")["Body"].read() == b"x"


def test_conditions_look_at_the_request_and_at_the_object(cluster, s3, bucket, ann):
    for key, tags in (("red", "class=red"), ("blue", "class=blue"), ("plain", "")):
        s3.put_object(Bucket=bucket, Key=key, Body=b"x", Tagging=tags)
    here = {"IpAddress": {"aws:SourceIp": "127.0.0.0/8"}, "Bool": {"aws:SecureTransport": "false"}}
    s3.put_bucket_policy(
        Bucket=bucket,
        Policy=policy(
            allow(bucket, "s3:GetObject", StringEquals={"s3:ExistingObjectTag/class": "red"}),
            allow(bucket, "s3:ListBucket", resource="", StringLike={"s3:prefix": "r*"}, **here),
            allow(
                bucket,
                ["s3:PutObject", "s3:PutObjectTagging"],
                StringEquals={"s3:RequestObjectTag/class": "new", "s3:x-amz-acl": "private"},
            ),
        ),
    )
    hers = cluster.nodes[1].s3(ann[0])

    assert hers.get_object(Bucket=bucket, Key="red")["Body"].read() == b"x"
    for key in ("blue", "plain"):
        with refused("AccessDenied", status=403):
            hers.get_object(Bucket=bucket, Key=key)
    assert hers.list_objects_v2(Bucket=bucket, Prefix="re")["KeyCount"] == 1
    with refused("AccessDenied", status=403):
        hers.list_objects_v2(Bucket=bucket)
    hers.put_object(Bucket=bucket, Key="hers", Body=b"z", Tagging="class=new", ACL="private")
    for wrong in ({"Tagging": "class=new"}, {"ACL": "private"}, {"Tagging": "class=x", "ACL": "private"}):
        with refused("AccessDenied", status=403):
            hers.put_object(Bucket=bucket, Key="hers", Body=b"z", **wrong)


def test_who_may_not_list_a_key_is_not_told_that_it_is_absent(cluster, s3, bucket, ann):
    rule = allow(bucket, "s3:ListBucket", resource="", StringLike={"s3:prefix": "open/*"})
    s3.put_bucket_policy(Bucket=bucket, Policy=policy(rule))
    hers = cluster.nodes[2].s3(ann[0])

    with refused("NoSuchKey", status=404):
        hers.get_object(Bucket=bucket, Key="open/none")
    with refused("AccessDenied", status=403):
        hers.get_object(Bucket=bucket, Key="none")


def test_a_policy_that_is_not_understood_is_refused_and_the_old_one_stays(s3, bucket):
    good = policy(allow(bucket, "s3:GetObject"))
    s3.put_bucket_policy(Bucket=bucket, Policy=good)

    for wrong in (
        "",
        "{}",
        policy(allow(bucket, "s3:GetObjekt")),
        policy(allow("another-bucket", "s3:GetObject")),
        policy(allow(bucket, "s3:GetObject", {"Service": "x.amazonaws.com"})),
        policy(allow(bucket, "s3:GetObject", StringEquals={"aws:SourceVpc": "vpc-1"})),
        policy(allow(bucket, "s3:GetObject", StringAlmostEquals={"s3:prefix": "x"})),
        policy({**allow(bucket, "s3:GetObject"), "Until": "tomorrow"}),
    ):
        with refused("MalformedPolicy", status=400):
            s3.put_bucket_policy(Bucket=bucket, Policy=wrong)
    assert s3.get_bucket_policy(Bucket=bucket)["Policy"] == good


def test_anybody_reads_lists_and_writes_where_lists_say_so(cluster, s3, bucket):
    enable_acls(s3, bucket)
    s3.put_object(Bucket=bucket, Key="shown", Body=b"x", ACL="public-read")
    s3.put_object(Bucket=bucket, Key="hidden", Body=b"y")
    anybody = unsigned(cluster.nodes[1])

    with urllib.request.urlopen(f"{cluster.nodes[2].endpoint}/{bucket}/shown") as answer:
        assert answer.read() == b"x"
    assert anybody.head_object(Bucket=bucket, Key="shown")["ContentLength"] == 1
    for attempt in (
        lambda: anybody.get_object(Bucket=bucket, Key="hidden"),
        lambda: anybody.list_objects_v2(Bucket=bucket),
        lambda: anybody.put_object(Bucket=bucket, Key="new", Body=b"z"),
        lambda: anybody.create_bucket(Bucket="of-nobody"),
    ):
        with refused("AccessDenied", status=403):
            attempt()

    s3.put_bucket_acl(Bucket=bucket, ACL="public-read-write")

    keys = [entry["Key"] for entry in anybody.list_objects_v2(Bucket=bucket)["Contents"]]
    assert keys == ["hidden", "shown"]
    anybody.put_object(Bucket=bucket, Key="new", Body=b"z")
    with refused("AccessDenied", status=403):
        anybody.get_object(Bucket=bucket, Key="hidden")
    wrong = cluster.nodes[0].s3((cluster.key[0], "x" * 40))
    with refused("SignatureDoesNotMatch", status=403):
        wrong.get_object(Bucket=bucket, Key="shown")


def test_lists_grant_to_owners_by_id(cluster, s3, bucket, ann, bob):
    enable_acls(s3, bucket)
    s3.put_object(Bucket=bucket, Key="k", Body=b"x", GrantRead=f"id={ann[1]}")
    hers, his = cluster.nodes[1].s3(ann[0]), cluster.nodes[1].s3(bob[0])

    assert hers.get_object(Bucket=bucket, Key="k")["Body"].read() == b"x"
    with refused("AccessDenied", status=403):
        hers.get_object_acl(Bucket=bucket, Key="k")
    with refused("AccessDenied", status=403):
        his.get_object(Bucket=bucket, Key="k")
    for grants, code in (
        ({"GrantRead": "id=nobody"}, "InvalidArgument"),
        ({"GrantRead": "emailAddress=a@example.org"}, "UnresolvableGrantByEmailAddress"),
        ({"ACL": "private", "GrantRead": f"id={ann[1]}"}, "InvalidRequest"),
    ):
        with refused(code, status=400):
            s3.put_object_acl(Bucket=bucket, Key="k", **grants)


def test_what_others_write_is_theirs_until_ownership_is_enforced(cluster, s3, bucket, ann):
    enable_acls(s3, bucket)
    s3.put_bucket_policy(Bucket=bucket, Policy=policy(allow(bucket, "s3:PutObject*")))
    hers = cluster.nodes[2].s3(ann[0])
    hers.put_object(Bucket=bucket, Key="hers", Body=b"x")
    hers.put_object(Bucket=bucket, Key="shared", Body=b"y", ACL="bucket-owner-full-control")

    assert hers.get_object(Bucket=bucket, Key="hers")["Body"].read() == b"x"
    with refused("AccessDenied", status=403):
        s3.get_object(Bucket=bucket, Key="hers")
    assert s3.get_object(Bucket=bucket, Key="shared")["Body"].read() == b"y"
    assert hers.get_object_acl(Bucket=bucket, Key="shared")["Owner"]["ID"] == ann[1]
    listed = s3.list_objects_v2(Bucket=bucket, FetchOwner=True)["Contents"]
    assert {entry["Owner"]["ID"] for entry in listed} == {ann[1]}

    enforced = {"Rules": [{"ObjectOwnership": "BucketOwnerEnforced"}]}
    s3.put_bucket_ownership_controls(Bucket=bucket, OwnershipControls=enforced)

    assert s3.get_object(Bucket=bucket, Key="hers")["Body"].read() == b"x"
    with refused("AccessDenied", status=403):
        hers.get_object(Bucket=bucket, Key="hers")
    with refused("AccessControlListNotSupported", status=400):
        s3.put_object(Bucket=bucket, Key="k", Body=b"x", ACL="public-read")
    with refused("AccessControlListNotSupported", status=400):
        s3.put_bucket_acl(Bucket=bucket, ACL="public-read")
    s3.delete_object(Bucket=bucket, Key="hers")


def test_a_policy_opens_no_objects_of_other_owners(cluster, s3, bucket, ann, bob):
    # Else all objects are the bucket owner's, for the policy to open.
    writers = {"Rules": [{"ObjectOwnership": "ObjectWriter"}]}
    s3.put_bucket_ownership_controls(Bucket=bucket, OwnershipControls=writers)
    s3.put_bucket_policy(Bucket=bucket, Policy=policy(allow(bucket, ["s3:GetObject", "s3:PutObject"])))
    hers, his = cluster.nodes[0].s3(ann[0]), cluster.nodes[1].s3(bob[0])
    hers.put_object(Bucket=bucket, Key="hers", Body=b"x")
    s3.put_object(Bucket=bucket, Key="own", Body=b"y")

    assert his.get_object(Bucket=bucket, Key="own")["Body"].read() == b"y"
    assert hers.get_object(Bucket=bucket, Key="hers")["Body"].read() == b"x"
    for client in (his, s3):
        with refused("AccessDenied", status=403):
            client.get_object(Bucket=bucket, Key="hers")


def test_a_policy_that_denies_lists_denies_them_in_writes_too(s3, bucket):
    s3.put_bucket_policy(Bucket=bucket, Policy=policy(allow(bucket, "s3:PutObjectAcl", effect="Deny")))

    s3.put_object(Bucket=bucket, Key="k", Body=b"x")
    for attempt in (
        lambda: s3.put_object(Bucket=bucket, Key="k", Body=b"x", ACL="public-read"),
        lambda: s3.create_multipart_upload(Bucket=bucket, Key="k", ACL="public-read"),
        lambda: s3.copy_object(Bucket=bucket, Key="k2", CopySource=f"{bucket}/k", ACL="public-read"),
    ):
        with refused("AccessDenied", status=403):
            attempt()


def test_a_policy_can_forbid_forms(s3, bucket):
    form = s3.generate_presigned_post(bucket, "k")
    assert post(form["url"], form["fields"]).status == 204

    forbid = allow(bucket, "s3:PutObject", effect="Deny", StringEquals={"s3:authType": "POST"})
    s3.put_bucket_policy(Bucket=bucket, Policy=policy(forbid))

    assert post(form["url"], form["fields"]).status == 403
    s3.put_object(Bucket=bucket, Key="k", Body=b"x")


def test_public_access_is_blocked_as_each_part_of_the_block_says(cluster, s3, bucket):
    enable_acls(s3, bucket)
    s3.put_object(Bucket=bucket, Key="k", Body=b"x", ACL="public-read")
    anybody = unsigned(cluster.nodes[0])
    names = ["BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets"]

    def block(*wanted):
        parts = {name: name in wanted for name in names}
        s3.put_public_access_block(Bucket=bucket, PublicAccessBlockConfiguration=parts)
        assert s3.get_public_access_block(Bucket=bucket)["PublicAccessBlockConfiguration"] == parts

    block("BlockPublicAcls", "BlockPublicPolicy")
    assert anybody.get_object(Bucket=bucket, Key="k")["Body"].read() == b"x"
    for attempt in (
        lambda: s3.put_object_acl(Bucket=bucket, Key="k", ACL="public-read"),
        lambda: s3.put_bucket_acl(Bucket=bucket, ACL="authenticated-read"),
        lambda: s3.put_bucket_policy(Bucket=bucket, Policy=policy(allow(bucket, "s3:GetObject"))),
    ):
        with refused("AccessDenied", status=403):
            attempt()
    block("IgnorePublicAcls")
    with refused("AccessDenied", status=403):
        anybody.get_object(Bucket=bucket, Key="k")
    s3.put_bucket_policy(Bucket=bucket, Policy=policy(allow(bucket, "s3:GetObject")))
    assert s3.get_bucket_policy_status(Bucket=bucket)["PolicyStatus"]["IsPublic"]
    assert anybody.get_object(Bucket=bucket, Key="k")["Body"].read() == b"x"
    block("IgnorePublicAcls", "RestrictPublicBuckets")
    with refused("AccessDenied", status=403):
        anybody.get_object(Bucket=bucket, Key="k")
    s3.delete_public_access_block(Bucket=bucket)
    assert anybody.get_object(Bucket=bucket, Key="k")["Body"].read() == b"x"


def test_a_grant_of_the_operators_works_through_every_node_within_two_seconds(cluster, s3, bucket, bob):
    s3.put_object(Bucket=bucket, Key="k", Body=b"x")
    (key, _), grants = bob[0], ("key", "grant", bob[0][0], bucket)

    def all_can(attempt):
        def works(node):
            try:
                attempt(node.s3(bob[0]))
            except Exception:  # noqa: BLE001 - it is asked again
                return False
            return True

        until(lambda: all(works(node) for node in cluster.nodes), 2, lambda: "not everywhere")

    cluster.nodes[1].cli(*grants, "--read")
    all_can(lambda his: his.get_object(Bucket=bucket, Key="k"))
    with refused("AccessDenied", status=403):
        cluster.nodes[0].s3(bob[0]).put_object(Bucket=bucket, Key="k", Body=b"y")

    cluster.nodes[2].cli(*grants, "--write")
    all_can(lambda his: his.put_object(Bucket=bucket, Key="his", Body=b"y"))
    # It acts for the bucket's owner, so what it writes is the owner's.
    assert s3.get_object(Bucket=bucket, Key="his")["Body"].read() == b"y"
    with refused("AccessDenied", status=403):
        cluster.nodes[0].s3(bob[0]).delete_bucket(Bucket=bucket)
    info = json.loads(cluster.nodes[0].cli("bucket", "info", bucket, "-o", "json").stdout)
    assert [(grant["access_key_id"], grant["rights"]) for grant in info["grants"]] == [(key, ["read", "write"])]
    assert f"{bucket}:read,write" in cluster.nodes[0].cli("key", "list").stdout

    cluster.nodes[0].cli("key", "revoke", key, bucket)
    for node in cluster.nodes:
        with refused("AccessDenied", status=403):
            node.s3(bob[0]).get_object(Bucket=bucket, Key="k")


def test_settings_outlive_a_restart_and_a_node_that_was_away(new_cluster):
    cluster = new_cluster()
    s3 = cluster.nodes[0].s3()
    s3.create_bucket(Bucket="kept", ACL="public-read", ObjectOwnership="ObjectWriter")
    text = policy(allow("kept", "s3:GetObject"))
    s3.put_bucket_policy(Bucket="kept", Policy=text)

    cluster.kill_all()
    cluster.restart()

    for node in cluster.nodes:
        own = node.s3()
        assert own.get_bucket_policy(Bucket="kept")["Policy"] == text
        assert len(own.get_bucket_acl(Bucket="kept")["Grants"]) == 2
        status, _, _ = send(node, "GET", "/kept", signed=False)
        assert status == 200


def test_a_version_that_is_named_is_the_one_that_a_condition_means(cluster, s3, ann):
    client, bucket = cluster.nodes[1].s3(ann[0]), "by-version"
    s3.create_bucket(Bucket=bucket)
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    old, new = (s3.put_object(Bucket=bucket, Key="k", Body=body)["VersionId"] for body in (b"1", b"2"))
    only = allow(bucket, "s3:GetObjectVersion", StringEquals={"s3:VersionId": old})
    keep = allow(bucket, "s3:DeleteObjectVersion", effect="Deny", StringEquals={"s3:VersionId": old})
    s3.put_bucket_policy(Bucket=bucket, Policy=policy(only, keep))
    client.create_bucket(Bucket="by-version-hers")

    def copy(version, query=""):
        headers = {"x-amz-copy-source": f"/{bucket}/k?versionId={version}"}
        return send(cluster.nodes[1], "PUT", f"/by-version-hers/k{query}", headers, key=ann[0])[0]

    assert client.get_object(Bucket=bucket, Key="k", VersionId=old)["Body"].read() == b"1"
    assert (copy(old), copy(new), copy(new, f"?versionId={old}")) == (200, 403, 400)
    lines = [{"Key": "k", "VersionId": version} for version in (old, new)]
    deleted = s3.delete_objects(Bucket=bucket, Delete={"Objects": lines})
    assert [line["VersionId"] for line in deleted["Deleted"]] == [new]
    assert [line["Code"] for line in deleted["Errors"]] == ["AccessDenied"]


def test_a_version_in_the_url_of_a_deletion_of_keys_is_refused(cluster, s3, bucket):
    """It would name another action, which the policy does not deny."""
    s3.put_object(Bucket=bucket, Key="k", Body=b"x")
    s3.put_bucket_policy(Bucket=bucket, Policy=policy(allow(bucket, "s3:DeleteObject", effect="Deny")))
    document = b"<Delete><Object><Key>k</Key></Object></Delete>"
    headers = {"content-md5": base64.b64encode(hashlib.md5(document).digest()).decode()}

    path = f"/{bucket}?delete&versionId=null"
    status, _, answer = send(cluster.nodes[0], "POST", path, headers, document)

    assert status == 400 and b"(versionId)" in answer, answer
    assert s3.get_object(Bucket=bucket, Key="k")["Body"].read() == b"x"


def test_who_may_only_write_cannot_try_out_what_an_object_holds(cluster, s3, bucket, bob):
    node = cluster.nodes[0]
    node.cli("key", "grant", bob[0][0], bucket, "--write")
    etag = s3.put_object(Bucket=bucket, Key="k", Body=b"x")["ETag"]

    def delete(condition):
        return send(node, "DELETE", f"/{bucket}/k", {"if-match": condition}, key=bob[0])[0]

    line = f"<Delete><Object><Key>k</Key><ETag>{etag}</ETag></Object></Delete>".encode()
    headers = {"content-md5": base64.b64encode(hashlib.md5(line).digest()).decode()}
    many = send(node, "POST", f"/{bucket}?delete", headers, line, key=bob[0])

    assert (delete(etag), delete('"0"')) == (403, 403)
    assert b"<Code>AccessDenied</Code>" in many[2], many
    assert s3.get_object(Bucket=bucket, Key="k")["Body"].read() == b"x"
    assert delete("*") == 204


def test_who_may_only_write_cannot_try_out_what_it_replaces(cluster, s3, bucket, bob):
    node = cluster.nodes[0]
    node.cli("key", "grant", bob[0][0], bucket, "--write")
    where = {"Bucket": bucket, "Key": "k"}
    etag = s3.put_object(**where, Body=b"x")["ETag"]
    his, source = node.s3(bob[0]), f"{bucket}-his"
    his.create_bucket(Bucket=source)
    his.put_object(Bucket=source, Key="k", Body=b"y")
    upload = his.create_multipart_upload(**where)["UploadId"]
    part = his.upload_part(**where, UploadId=upload, PartNumber=1, Body=b"z")
    parts = {"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]}

    for guess in (etag, '"0"'):
        for name in ("if-match", "if-none-match"):
            guessed = {name: guess}
            copied = {**guessed, "x-amz-copy-source": f"/{source}/k"}
            assert send(node, "PUT", f"/{bucket}/k", guessed, b"y", key=bob[0])[0] == 403, guessed
            assert send(node, "PUT", f"/{bucket}/k", copied, key=bob[0])[0] == 403, guessed
        with refused("AccessDenied", status=403):
            his.complete_multipart_upload(**where, UploadId=upload, MultipartUpload=parts, IfMatch=guess)

    assert s3.get_object(**where)["Body"].read() == b"x"
    his.put_object(**where, Body=b"y", IfMatch="*")
    etag = s3.head_object(**where)["ETag"]
    s3.put_object(**where, Body=b"z", IfMatch=etag)


def test_who_may_only_write_cannot_lock_what_it_writes(cluster, s3, ann):
    bucket, until_then = "written-by-ann", "2099-01-01T00:00:00Z"
    s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
    cluster.nodes[0].cli("key", "grant", ann[0][0], bucket, "--write")
    hers = cluster.nodes[0].s3(ann[0])
    retained = {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": until_then}

    hers.put_object(Bucket=bucket, Key="k", Body=b"x")
    for lock in (retained, {"ObjectLockLegalHoldStatus": "ON"}):
        with refused("AccessDenied", status=403):
            hers.put_object(Bucket=bucket, Key="k", Body=b"x", **lock)
        with refused("AccessDenied", status=403):
            hers.create_multipart_upload(Bucket=bucket, Key="k", **lock)
        with refused("AccessDenied", status=403):
            hers.copy_object(Bucket=bucket, Key="k2", CopySource=f"{bucket}/k", **lock)

    s3.put_bucket_policy(Bucket=bucket, Policy=policy(allow(bucket, "s3:PutObjectRetention", {"AWS": ann[1]})))
    hers.put_object(Bucket=bucket, Key="k", Body=b"x", **retained)
    assert s3.head_object(Bucket=bucket, Key="k")["ObjectLockMode"] == "GOVERNANCE"
