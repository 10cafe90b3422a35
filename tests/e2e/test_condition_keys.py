"""Every condition key that a policy may name has a value, and any other key is rejected."""

import base64
import contextlib
import hashlib
import http.client
import pathlib
import re
import ssl
from collections.abc import Callable
from typing import Any

from cluster import REGION, Cluster
from iam_accounts import FULL_ACCESS, Account, Key, allow, client, deny, policy, session_key, trust
from kv import Kv
from refusals import refused, send, sign

SOURCE = pathlib.Path(__file__).parents[2] / "src/registry/settings/policy/condition_key.rs"
# These keys need an identity provider, MinIO's dialect or the logging service, and are tested together with them.
ELSEWHERE = {"jwt:", "ldap:", "aws:federatedprovider", "aws:groups", "aws:sourcearn", "aws:sourceaccount"}
SSE = "x-amz-server-side-encryption"
CLIENT = {"user-agent": "tool", "referer": "page"}
LOCK = {
    "x-amz-object-lock-mode": "GOVERNANCE",
    "x-amz-object-lock-retain-until-date": "2099-01-01T00:00:00Z",
    "x-amz-object-lock-legal-hold": "ON",
}
# Sends one request, and returns its status.
Probe = Callable[[], int]


class Requests:
    """The requests of a session of the user `ann`, and the values that they give to condition keys."""

    def __init__(self, account: Account) -> None:
        self.account, self.bucket = account, account.bucket()
        self.key = session_key(client(account.node, "sts", account.user("ann")).get_session_token())
        account.iam.tag_user(UserName="ann", Tags=[{"Key": "team", "Value": "red"}])
        account.s3.put_object(Bucket=self.bucket, Key="a", Tagging="team=red")
        self.role = account.role("job", trust(account.arn("root")))
        self.iam, self.sts = (client(account.node, service, self.key) for service in ("iam", "sts"))
        self.iam.meta.events.register("before-send", lambda request, **_: request.headers.update(CLIENT))

    def s3(self, method: str, path: str, headers: dict[str, str] | None = None, body: str = "") -> Probe:
        sent = {**CLIENT, "x-amz-security-token": self.key[2], **(headers or {})}
        target = f"/{self.bucket}{path}"
        return lambda: send(self.account.node, method, target, sent, body.encode(), self.key, tls=True)[0]

    def scan(self) -> int:
        node, path = self.account.node, f"/kv/v1/{self.bucket}?delimiter=d&prefix=p"
        headers = {**CLIENT, "host": node.kv_url.split("/")[2], "x-amz-security-token": self.key[2]}
        return int(Kv(node).raw("GET", path, None, sign("GET", path, headers, b"", self.key)).status)

    def query(self, call: Callable[..., Any], **arguments: Any) -> Probe:
        def probe() -> int:
            try:
                return int(call(**arguments)["ResponseMetadata"]["HTTPStatusCode"])
            except self.iam.exceptions.ClientError as error:
                return int(error.response["ResponseMetadata"]["HTTPStatusCode"])

        return probe

    def cases(self) -> list[tuple[Probe, dict[str, str]]]:
        number = self.account.number
        everywhere = {
            "aws:CurrentTime": "20*Z",
            "aws:EpochTime": "??????????",
            "aws:PrincipalAccount": number,
            "aws:PrincipalArn": self.account.arn("user/ann"),
            "aws:PrincipalIsAWSService": "false",
            "aws:PrincipalTag/team": "red",
            "aws:PrincipalType": "User",
            "aws:Referer": "page",
            "aws:ResourceAccount": number,
            "aws:SourceIp": "127.0.0.1",
            "aws:TokenIssueTime": "20*Z",
            "aws:UserAgent": "tool",
            "aws:userid": "AIDA*",
            "aws:username": "ann",
            "aws:ViaAWSService": "false",
        }
        listing = {"s3:prefix": "p", "s3:delimiter": "d"}
        signature = {"s3:authType": "REST-HEADER", "s3:signatureversion": "AWS4-HMAC-SHA256", "s3:signatureAge": "?*"}
        new_tags, tags = {"aws:RequestTag/a": "b", "aws:TagKeys": "a"}, [{"Key": "a", "Value": "b"}]
        creation = (
            f"<CreateBucketConfiguration><LocationConstraint>{REGION}</LocationConstraint>"
            "<Tags><Tag><Key>a</Key><Value>b</Value></Tag></Tags></CreateBucketConfiguration>"
        )
        assume = self.query(self.sts.assume_role, RoleArn=self.role, RoleSessionName="run", ExternalId="partner")
        return [
            (self.s3("GET", "?delimiter=d&max-keys=7&prefix=p"), {**everywhere, **listing, "s3:max-keys": "7"}),
            (self.s3("GET", "/a"), {**signature, "aws:SecureTransport": "true", "s3:TlsVersion": "1.3"}),
            (self.s3("GET", "/a?versionId=null"), {"s3:VersionId": "null", "s3:ExistingObjectTag/team": "red"}),
            (self.s3("PUT", "/b"), {"s3:ObjectCreationOperation": "true", "s3:ResourceAccount": number}),
            (
                self.s3("PUT", "/b", {"x-amz-tagging": "a=b"}),
                {"s3:RequestObjectTag/a": "b", "s3:RequestObjectTagKeys": "a"},
            ),
            (self.s3("PUT", "/b", LOCK), {f"s3:{name[6:]}": value[:10] + "*" for name, value in LOCK.items()}),
            (self.s3("PUT", "/b", LOCK), {"s3:object-lock-remaining-retention-days": "?????"}),
            (self.s3("PUT", "", body=creation), {**new_tags, "s3:LocationConstraint": REGION}),
            (self.scan, {**everywhere, **listing, "aws:SecureTransport": "false"}),
            (
                self.query(self.iam.get_user),
                {**everywhere, "aws:ResourceTag/team": "red", "iam:ResourceTag/team": "r*"},
            ),
            (self.query(self.iam.tag_role, RoleName="job", Tags=tags), new_tags),
            (self.query(self.iam.attach_role_policy, RoleName="job", PolicyArn=FULL_ACCESS), {"iam:PolicyARN": "*S3*"}),
            (assume, {"sts:RoleSessionName": "run", "sts:ExternalId": "partner"}),
            *self.header_cases(),
        ]

    def header_cases(self) -> list[tuple[Probe, dict[str, str]]]:
        grantee = f"id={self.account.s3.list_buckets()['Owner']['ID']}"
        copy = {"x-amz-copy-source": f"{self.bucket}/a"}
        context = base64.b64encode(b'{"a": "b"}').decode()
        requests = [
            ("/b", {"if-match": "0", "x-amz-content-sha256": hashlib.sha256().hexdigest(), "x-amz-acl": "private"}),
            ("/b", {"if-none-match": "*", "x-amz-storage-class": "STANDARD", "x-amz-website-redirect-location": "/a"}),
            ("/b", {**copy, "x-amz-metadata-directive": "COPY", "x-amz-tagging-directive": "COPY"}),
            (
                "?acl",
                {f"x-amz-grant-{it}": grantee for it in ("full-control", "read", "read-acp", "write", "write-acp")},
            ),
            ("/b", {SSE: "aws:kms", f"{SSE}-aws-kms-key-id": "none", f"{SSE}-context": context}),
            ("/b", {f"{SSE}-customer-algorithm": "AES256"}),
            ("", {"x-amz-object-ownership": "ObjectWriter"}),
        ]
        return [(self.s3("PUT", path, it), {f"s3:{name}": it[name] for name in it}) for path, it in requests]


def test_a_deny_takes_effect_for_every_condition_key(new_cluster: Callable[..., Cluster]) -> None:
    account = Account(new_cluster(1).nodes[0])
    cases = Requests(account).cases()
    tables = SOURCE.read_text().partition("/// Returns whether this is the")[0]
    accepted = {key.rstrip("/") for key in re.findall(r'"((?:aws|s3|iam|sts|jwt|ldap):[^"]*)"', tables)}
    assert {key.lower().partition("/")[0] for _, values in cases for key in values} == accepted - ELSEWHERE

    def is_denied(probe: Probe, *conditions: dict[str, Any]) -> bool:
        text = policy(allow("*"), *({**deny("*"), "Condition": it} for it in conditions))
        account.iam.put_user_policy(UserName="ann", PolicyName="main", PolicyDocument=text)
        return probe() == 403

    for probe, values in cases:
        # All keys of one statement must match, and none of the separate statements may.
        assert is_denied(probe, {"StringLike": values}), values
        assert not is_denied(probe, *({"StringLike": {key: "another"}} for key in values)), values


def test_a_key_that_never_has_a_value_is_rejected(cluster: Cluster) -> None:
    iam = Account(cluster.nodes[0]).iam
    for action, key in [
        ("s3:*", "ldap:department"),
        ("s3:*", "aws:groups"),
        ("s3:GetObject", "aws:ResourceTag/team"),
        ("s3:PutObject", "aws:RequestTag/team"),
        ("s3:*", "sts:ExternalId"),
        ("kv:*", "s3:ExistingObjectTag/team"),
        ("iam:*", "s3:TlsVersion"),
    ]:
        text = policy({**deny(action), "Condition": {"StringEquals": {key: "a"}}})
        with refused("MalformedPolicyDocument"):
            iam.create_policy(PolicyName="unfilled", PolicyDocument=text)


def test_the_tls_version_is_that_of_the_client(new_cluster: Callable[..., Cluster]) -> None:
    account = Account(new_cluster(1, s3_config='trusted_proxies = ["127.0.0.1"]').nodes[0])
    node, bucket = account.node, account.bucket()
    outdated = {**deny("s3:ListBucket"), "Principal": "*", "Condition": {"NumericLessThan": {"s3:TlsVersion": 1.3}}}
    account.s3.put_bucket_policy(Bucket=bucket, Policy=policy(outdated))

    def status(key: Key, version: ssl.TLSVersion, headers: dict[str, str]) -> int:
        context, host = ssl.create_default_context(cafile=node.certificate), f"localhost:{node.tls_port}"
        context.maximum_version = version
        with contextlib.closing(http.client.HTTPSConnection(host, context=context, timeout=30)) as connection:
            connection.request(
                "GET", f"/{bucket}", None, sign("GET", f"/{bucket}", {"host": host, **headers}, b"", key)
            )
            return connection.getresponse().status

    old, new, reported = ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3, "x-forwarded-tls-version"
    proxied = {"x-forwarded-for": "192.0.2.1", "x-forwarded-proto": "https"}
    for version, headers, expected in [
        (new, {}, 200),
        (old, {}, 403),
        (old, {reported: "TLSv1.3"}, 403),
        (new, proxied, 403),
        (new, {**proxied, reported: "TLSv1.2"}, 403),
        (old, {**proxied, reported: "TLSv1.3"}, 200),
    ]:
        assert status(account.key, version, headers) == expected, (version, headers)


def test_a_customer_key_must_not_cross_a_network_in_plain_text(new_cluster: Callable[..., Cluster]) -> None:
    account = Account(new_cluster(1, s3_config='trusted_proxies = ["127.0.0.1"]').nodes[0])
    s3, forwarded = account.s3, {"X-Forwarded-For": "192.0.2.1", "X-Forwarded-Proto": "https"}
    here = {"Bucket": account.bucket(), "Key": "k"}
    key = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}
    s3.meta.events.register("before-send.s3.*", lambda request, **_: request.headers.update(forwarded))
    s3.put_object(Body=b"secret", **here, **key)

    forwarded["X-Forwarded-Proto"] = "http"

    of_source = {f"CopySource{name}": value for name, value in key.items()}
    for call, more in [(s3.put_object, key), (s3.get_object, key), (s3.copy_object, {"CopySource": here, **of_source})]:
        with refused("InvalidRequest"):
            call(**here, **more)
    s3.put_object(**here)
