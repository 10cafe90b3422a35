"""Accounts, users and sessions for the tests of the IAM and STS APIs."""

import json
import secrets
from typing import Any

import boto3
from botocore.config import Config

from cluster import REGION, Node

Key = tuple[str, ...]
FULL_ACCESS = "arn:aws:iam::aws:policy/AmazonS3FullAccess"
# One session for all clients, because each session loads the service models again.
_SESSION = boto3.session.Session()


def client(node: Node, service: str, key: Key, **options: Any) -> Any:
    """Returns a boto3 client without retries. The third item of `key`, if any, is a session token."""
    if service == "s3":
        options = {"s3": {"addressing_style": "path"}, "signature_version": "s3v4", **options}
    return _SESSION.client(
        service,
        endpoint_url=node.endpoint,
        region_name=REGION,
        aws_access_key_id=key[0],
        aws_secret_access_key=key[1],
        aws_session_token=key[2] if len(key) > 2 else None,
        config=Config(retries={"mode": "standard", "total_max_attempts": 1}, proxies={}, **options),
    )


def policy(*statements: dict[str, Any]) -> str:
    """Returns the text of a policy document."""
    return json.dumps({"Version": "2012-10-17", "Statement": list(statements)})


def allow(action: str | list[str], resource: str | list[str] = "*") -> dict[str, Any]:
    """Returns an Allow statement of an identity policy."""
    return {"Effect": "Allow", "Action": action, "Resource": resource}


def deny(action: str | list[str], resource: str | list[str] = "*") -> dict[str, Any]:
    """Returns a Deny statement of an identity policy."""
    return {"Effect": "Deny", "Action": action, "Resource": resource}


def trust(principal: str, **more: Any) -> str:
    """Returns a trust policy that lets `principal` assume the role."""
    return policy({"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"AWS": principal}, **more})


def enable_acls(s3: Any, bucket: str) -> None:
    """Turns the object ACLs of a bucket on."""
    s3.put_bucket_ownership_controls(Bucket=bucket, OwnershipControls={"Rules": [{"ObjectOwnership": "ObjectWriter"}]})


def session_key(response: dict[str, Any]) -> Key:
    """Returns the temporary credentials in an STS response."""
    credentials = response["Credentials"]
    return credentials["AccessKeyId"], credentials["SecretAccessKey"], credentials["SessionToken"]


class Account:
    """A new account, with clients that sign with its root key."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.key: Key = node.cluster.create_key(f"account-{secrets.token_hex(4)}")
        self.iam = client(node, "iam", self.key)
        self.sts = client(node, "sts", self.key)
        self.s3 = client(node, "s3", self.key)
        self.number: str = self.sts.get_caller_identity()["Account"]

    def arn(self, resource: str) -> str:
        """Returns the ARN of an IAM resource in this account."""
        return f"arn:aws:iam::{self.number}:{resource}"

    def bucket(self) -> str:
        """Creates a bucket and returns its name."""
        name = f"t-{secrets.token_hex(6)}"
        self.s3.create_bucket(Bucket=name)
        return name

    def user(self, name: str, *statements: dict[str, Any]) -> Key:
        """Creates a user with an inline policy named `main`, and returns its access key."""
        self.iam.create_user(UserName=name)
        if statements:
            self.iam.put_user_policy(UserName=name, PolicyName="main", PolicyDocument=policy(*statements))
        key = self.iam.create_access_key(UserName=name)["AccessKey"]
        return key["AccessKeyId"], key["SecretAccessKey"]

    def role(self, name: str, trust_policy: str, *statements: dict[str, Any], **more: Any) -> str:
        """Creates a role with an inline policy named `main`, and returns its ARN."""
        role = self.iam.create_role(RoleName=name, AssumeRolePolicyDocument=trust_policy, **more)["Role"]
        if statements:
            self.iam.put_role_policy(RoleName=name, PolicyName="main", PolicyDocument=policy(*statements))
        return str(role["Arn"])

    def narrow(self, key: Key, *statements: dict[str, Any]) -> Key:
        """Returns a session of `key` that is limited by a session policy."""
        response = client(self.node, "sts", key).assume_role(
            RoleArn="arn:xxx:xxx:xxx:xxxx", RoleSessionName="narrow", Policy=policy(*statements)
        )
        return session_key(response)
