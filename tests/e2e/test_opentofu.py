"""OpenTofu with the AWS provider creates, changes and destroys identities and a bucket without drift."""

import json
import os
import pathlib
import shutil

import pytest

from iam_accounts import Account, client
from programs import run
from refusals import refused

PREFIX = pathlib.Path(os.environ.get("E2E_SDKS", "/nonexistent")) / "opentofu"
TOFU = PREFIX / "bin/tofu"


@pytest.mark.alone
@pytest.mark.needs("opentofu")
def test_the_plan_after_an_apply_is_empty(cluster, tmp_path):
    account = Account(cluster.nodes[0])
    shutil.copy(pathlib.Path(__file__).parent / "clients/identities.tf", tmp_path)

    def tofu(*arguments, prefix="first"):
        return run(
            [TOFU, f"-chdir={tmp_path}", *arguments, "-no-color"],
            HOME=tmp_path,
            NO_PROXY="",
            AWS_ACCESS_KEY_ID=account.key[0],
            AWS_SECRET_ACCESS_KEY=account.key[1],
            AWS_ENDPOINT_URL=account.node.endpoint,
            AWS_EC2_METADATA_DISABLED="true",
            TF_VAR_endpoint=account.node.endpoint,
            TF_VAR_prefix=prefix,
        )

    tofu("init", f"-plugin-dir={PREFIX / 'plugins'}")
    for prefix, forbidden in (("first", "second"), ("second", "first")):
        tofu("apply", "-auto-approve", prefix=prefix)
        assert "No changes." in tofu("plan", "-detailed-exitcode", prefix=prefix)

        outputs = {name: output["value"] for name, output in json.loads(tofu("output", "-json")).items()}
        bucket, s3 = outputs["bucket"], client(account.node, "s3", tuple(outputs["key"]))
        s3.put_object(Bucket=bucket, Key=f"{prefix}/a")
        with refused("AccessDenied"):
            s3.put_object(Bucket=bucket, Key=f"{forbidden}/a")
        assert account.s3.get_bucket_tagging(Bucket=bucket)["TagSet"] == [{"Key": "prefix", "Value": prefix}]

    tofu("destroy", "-auto-approve", prefix="second")

    assert account.iam.list_users()["Users"] == account.iam.list_roles()["Roles"] == []
    assert account.s3.list_buckets()["Buckets"] == []
