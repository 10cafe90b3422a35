"""Checks of what temporary credentials may do, and of the conditions that hold for them."""

from typing import Any

from botocore.exceptions import ClientError

from iam_accounts import Account, Key, allow, client, deny, policy, session_key, trust

Condition = dict[str, dict[str, Any]]


def write_outcome(s3: Any, bucket: str, name: str = "key") -> str:
    """Uploads an object, and returns `ok` or the error code."""
    try:
        s3.put_object(Bucket=bucket, Key=name, Body=b"")
    except ClientError as error:
        return str(error.response["Error"]["Code"])
    return "ok"


def denials(bucket: str, conditions: list[Condition]) -> list[dict[str, Any]]:
    """Returns a statement for each condition, which denies the upload of the object that is named by its index."""
    return [
        {**deny("s3:PutObject", f"arn:aws:s3:::{bucket}/{index}"), "Condition": condition}
        for index, condition in enumerate(conditions)
    ]


def denying(s3: Any, bucket: str, conditions: list[Condition]) -> list[Condition]:
    """Returns the conditions whose `denials` apply to a client that may otherwise write."""
    assert write_outcome(s3, bucket) == "ok"
    return [it for index, it in enumerate(conditions) if write_outcome(s3, bucket, str(index)) == "AccessDenied"]


class Probe:
    """A bucket in an account, and a role that every session of the account can assume."""

    def __init__(self, account: Account) -> None:
        self.account, self.node, self.bucket = account, account.node, account.bucket()
        self.role = account.role("chained", trust("*"), allow("s3:*"))

    def write(self, key: Key, name: str = "key") -> str:
        """Uploads an object, and returns `ok` or the error code."""
        return write_outcome(client(self.node, "s3", key), self.bucket, name)

    def chain(self, key: Key) -> Key:
        """Assumes the role with a session."""
        return session_key(client(self.node, "sts", key).assume_role(RoleArn=self.role, RoleSessionName="next"))

    def denying(self, key: Key, conditions: list[Condition]) -> list[Condition]:
        """Returns the conditions under which a Deny in the bucket policy applies to a session."""
        statements = ({**it, "Principal": "*"} for it in denials(self.bucket, conditions))
        self.account.s3.put_bucket_policy(Bucket=self.bucket, Policy=policy(*statements))
        return denying(client(self.node, "s3", key), self.bucket, conditions)

    def revoke(self, *flags: str) -> None:
        """Runs `quorate session revoke` in the account."""
        self.node.cli("session", "revoke", "--account", self.account.number, *flags)
