"""What is set on buckets comes back as it was sent, and what was never set is absent as it is at AWS: tools that
manage buckets compare one with the other, and wait until both are the same."""

import json

from iam_accounts import enable_acls
from refusals import refused
from test_policies import owner_id

ABSENT = {
    "get_bucket_cors": "NoSuchCORSConfiguration",
    "get_bucket_encryption": "ServerSideEncryptionConfigurationNotFoundError",
    "get_bucket_lifecycle_configuration": "NoSuchLifecycleConfiguration",
    "get_bucket_ownership_controls": "OwnershipControlsNotFoundError",
    "get_bucket_policy": "NoSuchBucketPolicy",
    "get_bucket_replication": "ReplicationConfigurationNotFoundError",
    "get_bucket_tagging": "NoSuchTagSet",
    "get_bucket_website": "NoSuchWebsiteConfiguration",
    "get_object_lock_configuration": "ObjectLockConfigurationNotFoundError",
    "get_public_access_block": "NoSuchPublicAccessBlockConfiguration",
}
NOTHING = {
    "get_bucket_accelerate_configuration": {},
    "get_bucket_logging": {},
    "get_bucket_notification_configuration": {},
    "get_bucket_request_payment": {"Payer": "BucketOwner"},
    "get_bucket_versioning": {},
    "list_bucket_analytics_configurations": {"IsTruncated": False},
    "list_bucket_intelligent_tiering_configurations": {"IsTruncated": False},
    "list_bucket_inventory_configurations": {"IsTruncated": False},
    "list_bucket_metrics_configurations": {"IsTruncated": False},
}


def answer(call, **where):
    found = call(**where)
    del found["ResponseMetadata"]
    return found


def test_what_was_never_set_is_absent_as_at_aws(s3, bucket):
    for name, code in ABSENT.items():
        with refused(code, status=404):
            getattr(s3, name)(Bucket=bucket)
    for name, nothing in NOTHING.items():
        assert answer(getattr(s3, name), Bucket=bucket) == nothing, name
    with refused("NoSuchConfiguration", status=404):
        s3.get_bucket_metrics_configuration(Bucket=bucket, Id="EntireBucket")


def rule(name, **more):
    return {"ID": name, "Status": "Enabled", "Expiration": {"Days": 30}, **more}


def tag(key):
    return {"Key": key, "Value": "1"}


def test_each_document_comes_back_as_it_was_sent(cluster, s3):
    """In the forms in which Terraform's provider for AWS sends them."""
    bucket = "everything-is-set"
    ann = cluster.create_key("ann-of-documents")
    owner = s3.list_buckets()["Owner"]
    s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True, ObjectOwnership="BucketOwnerPreferred")
    rules = [
        rule("tags", Filter={"And": {"Prefix": "a/", "Tags": [tag("zebra"), tag("apple"), tag("Mango")]}}),
        rule("and of one", Filter={"And": {"Tags": [tag("one")]}}),
        rule("old", Prefix="a"),
        rule("all", Filter={}),
        rule("any", Filter={"Prefix": ""}, Expiration={"ExpiredObjectDeleteMarker": False}),
    ]
    statement = {
        "Sid": "Ann",
        "Effect": "Deny",
        "Principal": {"AWS": [ann[0]]},
        "Action": ["s3:GetObject", "s3:DeleteObject"],
        "Resource": f"arn:aws:s3:::{bucket}/*",
    }
    policy = json.dumps({"Version": "2012-10-17", "Statement": [statement]})
    cors = {"AllowedMethods": ["PUT", "GET"], "AllowedOrigins": ["https://b.org", "https://a.org"], "MaxAgeSeconds": 0}
    others = {"Type": "CanonicalUser", "ID": owner_id(cluster, ann), "DisplayName": "ann-of-documents"}
    grants = [
        {"Grantee": others, "Permission": "READ"},
        {"Grantee": {**owner, "Type": "CanonicalUser"}, "Permission": "FULL_CONTROL"},
        {
            "Grantee": {"Type": "Group", "URI": "http://acs.amazonaws.com/groups/global/AllUsers"},
            "Permission": "READ_ACP",
        },
    ]
    retention = {"DefaultRetention": {"Mode": "GOVERNANCE", "Years": 1}}
    lock = {"ObjectLockEnabled": "Enabled", "Rule": retention}
    block = {"BlockPublicAcls": True, "IgnorePublicAcls": False, "BlockPublicPolicy": True}
    for put, get, document in (
        ("put_bucket_versioning", "get_bucket_versioning", {"Status": "Enabled"}),
        ("put_bucket_tagging", "get_bucket_tagging", {"TagSet": [tag("zebra"), tag("apple")]}),
        ("put_bucket_acl", "get_bucket_acl", {"Grants": grants, "Owner": owner}),
        ("put_bucket_cors", "get_bucket_cors", {"CORSRules": [{**cors, "ID": "one"}, cors]}),
        ("put_bucket_lifecycle_configuration", "get_bucket_lifecycle_configuration", {"Rules": rules}),
        ("put_bucket_policy", "get_bucket_policy", policy),
        ("put_object_lock_configuration", "get_object_lock_configuration", lock),
        ("put_public_access_block", "get_public_access_block", {**block, "RestrictPublicBuckets": False}),
    ):
        operation = s3.meta.service_model.operation_model(s3.meta.method_to_api_mapping[put])
        payload = operation.input_shape.serialization["payload"]

        getattr(s3, put)(Bucket=bucket, **{payload: document})

        found = answer(getattr(s3, get), Bucket=bucket)
        found.pop("TransitionDefaultMinimumObjectSize", None)
        assert found in (document, {payload: document}), get
    # The policy names the credential, and means its owner.
    enable_acls(s3, bucket)
    s3.put_object(Bucket=bucket, Key="k", Body=b"x", GrantRead=f"id={others['ID']}")
    with refused("AccessDenied", status=403):
        cluster.nodes[1].s3(ann).get_object(Bucket=bucket, Key="k")
    statement["Principal"] = {"AWS": "ann-of-documents"}
    with refused("MalformedPolicy", status=400):
        s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": statement}))


def test_how_an_object_is_locked_is_told_to_who_may_know_it(cluster, s3):
    bucket = "locks-are-told"
    ann = cluster.create_key("ann-of-locks")
    s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
    s3.put_object(Bucket=bucket, Key="k", Body=b"x", ObjectLockLegalHoldStatus="ON")
    allow = {"Effect": "Allow", "Principal": {"AWS": owner_id(cluster, ann)}, "Resource": f"arn:aws:s3:::{bucket}/*"}
    hers = cluster.nodes[0].s3(ann)
    for actions, told in ((["s3:GetObject"], None), (["s3:GetObject", "s3:GetObjectLegalHold"], "ON")):
        s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": {**allow, "Action": actions}}))
        for read in (hers.head_object, hers.get_object):
            assert read(Bucket=bucket, Key="k").get("ObjectLockLegalHoldStatus") == told
