"""An account that a test manages through the command line, and clients for its identities."""

import json
import secrets

import boto3
from botocore.config import Config

from cluster import REGION


def allow(actions, *resources):
    """Returns a policy with one statement. Resources are bucket names or `bucket/key` patterns."""
    arns = [f"arn:aws:s3:::{resource}" for resource in resources]
    return {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": actions, "Resource": arns}]}


def trust(principal, action="sts:AssumeRole", **more):
    """Returns a trust policy with one statement."""
    statement = {"Effect": "Allow", "Principal": principal, "Action": action, **more}
    return {"Version": "2012-10-17", "Statement": [statement]}


class Account:
    """A new account with one bucket that holds the object `report`. All requests go to the first node."""

    def __init__(self, cluster, directory):
        self.node, self.directory = cluster.nodes[0], directory
        self.name = f"team-{secrets.token_hex(4)}"
        self.key = cluster.create_key(self.name)
        self.number = json.loads(self.node.cli("key", "info", self.key[0], "-o", "json").stdout)["account_number"]
        self.bucket = f"{self.name}-data"
        self.s3 = self.node.s3(self.key)
        self.s3.create_bucket(Bucket=self.bucket)
        self.s3.put_object(Bucket=self.bucket, Key="report", Body=b"figures")

    def text(self, *arguments):
        return self.node.cli(*arguments, "--account", self.number).stdout

    def run(self, *arguments):
        return json.loads(self.text(*arguments, "-o", "json"))

    def fails(self, *arguments):
        """Runs a command that must fail, and returns its error message."""
        run = self.node.cli(*arguments, "--account", self.number, check=False)
        assert (run.returncode, run.stdout) == (1, ""), run
        return run.stderr

    def file(self, document):
        path = self.directory / f"{secrets.token_hex(4)}.json"
        path.write_bytes(document if isinstance(document, bytes) else json.dumps(document, indent=2).encode())
        return str(path)

    def new_key(self, *arguments):
        created = self.run("user", "key", "create", *arguments)
        return created["access_key_id"], created["secret_access_key"]

    def client(self, service, key):
        """Returns a boto3 client. `key` is an access key ID, a secret and, optionally, a session token."""
        names = ("aws_access_key_id", "aws_secret_access_key", "aws_session_token")
        config = Config(retries={"total_max_attempts": 1}, s3={"addressing_style": "path"}, proxies={})
        return boto3.client(
            service, endpoint_url=self.node.endpoint, region_name=REGION, config=config,
            **dict(zip(names, key, strict=False)),
        )

    def read(self, key):
        return self.client("s3", key).get_object(Bucket=self.bucket, Key="report")["Body"].read()

    def write(self, key):
        self.client("s3", key).put_object(Bucket=self.bucket, Key="draft", Body=b"text")
