"""Sends requests to real nodes through every API, and reports whether they were allowed."""

import itertools
import json
import re
import subprocess
import urllib.parse
from dataclasses import dataclass, field

import urllib3
from botocore.auth import S3SigV4Auth, S3SigV4QueryAuth, SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

import access_model as m
from cluster import BINARY, PATIENCE_SECONDS, REGION, clean_environment, until

DOMAIN = "sites.test"
WEB = urllib3.PoolManager(num_pools=16, maxsize=16, retries=False, timeout=90)
ADDRESSES = itertools.cycle([f"127.1.{third}.{fourth}" for third in range(16) for fourth in range(1, 255)])
S3_REQUESTS = {
    m.GET: ("GET", "/{bucket}/{key}"),
    m.PUT: ("PUT", "/{bucket}/{key}.new"),
    m.DELETE: ("DELETE", "/{bucket}/{key}.absent"),
    m.LIST: ("GET", "/{bucket}"),
    m.GET_ACL: ("GET", "/{bucket}/{key}?acl="),
    m.GET_POLICY: ("GET", "/{bucket}?policy="),
}
KV_REQUESTS = {
    m.KV_GET: ("GET", "/kv/v1/{bucket}/{key}"),
    m.KV_PUT: ("PUT", "/kv/v1/{bucket}/{key}"),
    m.KV_DELETE: ("DELETE", "/kv/v1/{bucket}/{key}"),
    m.KV_LIST: ("GET", "/kv/v1/{bucket}"),
}


def send(method, url, body=None, headers=None, key=(), signer=S3SigV4Auth, service="s3"):
    request = AWSRequest(method, url, headers, body or b"")
    if key:
        signer(Credentials(*key), service, REGION).add_auth(request)
    return WEB.request(method, request.url, body=body, headers=dict(request.headers), redirect=False)


def answered(request):
    """Repeats a request while the node cannot decide it."""
    responses = []

    def attempt():
        responses.append(request())
        return responses[-1].status != 503 and b"ConditionalRequestConflict" not in responses[-1].data

    until(attempt, 2 * PATIENCE_SECONDS, lambda: f"no answer: {responses[-1].data}")
    return responses[-1]


def was_allowed(response):
    """An absent policy or entry is reported only to a caller that may read it."""
    if response.status < 300 or re.search(rb"NoSuchBucketPolicy|no_such_key", response.data):
        return True
    assert response.status in (401, 403) or b"The provided token is" in response.data, (response.status, response.data)
    return False


def channels(caller, action, target):
    """Returns the ways in which `caller` can attempt `action`."""
    if action in (m.ASSUME, m.LIST_GROUPS):
        return [] if not caller.account else ["sts"] if action == m.ASSUME else ["iam", "mc admin"]
    signs_in = bool(caller.account) and not caller.parent
    if action == m.OPERATE:
        return ["console admin"] * signs_in
    # An operator's console uses the bucket owner's key instead.
    console = ["console"] * (signs_in and not (caller.account.is_root and caller.works() and caller.is_unrestricted()))
    if action in KV_REQUESTS:
        batch = ["kv batch"] * (action in (m.KV_GET, m.KV_DELETE))
        return ["kv", *batch, *["kv eventual"] * (target.kv == "siblings"), *console]
    if not caller.account:
        return ["anonymous", *["website"] * (action == m.GET)]
    return ["signed", "presigned", *console]


@dataclass(eq=False)
class Gateway:
    """The ports of a node or a server."""

    name: str
    s3_url: str
    kv_url: str
    admin_url: str
    website_url: str
    token: str
    process: object
    console_sessions: dict = field(default_factory=dict)

    def __repr__(self):
        return self.name

    def s3(self, caller, method, path, body=None, headers=None):
        return answered(lambda: send(method, self.s3_url + path, body, headers, caller.key))

    def kv(self, caller, method, path, body=None):
        return answered(lambda: send(method, self.kv_url + path, body, None, caller.key))

    def query(self, caller, service, action, **parameters):
        version = {"iam": "2010-05-08", "sts": "2011-06-15"}[service]
        body = urllib.parse.urlencode({"Action": action, "Version": version, **parameters}).encode()
        headers = {"content-type": "application/x-www-form-urlencoded"}
        return answered(lambda: send("POST", self.s3_url + "/", body, headers, caller.key, SigV4Auth, service))

    def admin(self, method, path, **body):
        headers = {"authorization": f"Bearer {self.token}"}
        response = answered(lambda: WEB.request(method, self.admin_url + path, json=body or None, headers=headers))
        assert response.status < 300, (method, path, response.status, response.data)
        return response.json() if response.data else None

    def console(self, caller, method, path, body=None):
        """Uses the caller's existing session, and signs in only if that session has ended."""
        url = f"{self.admin_url}/console"

        def request():
            headers = {"authorization": f"Bearer {self.console_sessions.get(caller)}"}
            return answered(lambda: send(method, url + path, body, headers))

        # A promotion to operator also needs a new session.
        ended = (401, 403) if path.startswith("/admin/") else (401,)
        if caller in self.console_sessions and (response := request()).status not in ended:
            return response
        claim = {"access_key_id": caller.key[0], "secret_access_key": caller.key[1]}
        # Each sign-in has its own address, so that the failures of a deleted key do not throttle its successor.
        with urllib3.PoolManager(retries=False, timeout=90, source_address=(next(ADDRESSES), 0)) as client:
            response = answered(lambda: client.request("POST", f"{url}/api/session", json=claim))
        if response.status != 201:
            return response
        self.console_sessions[caller] = response.json()["session"]
        return request()

    def assume(self, caller, role):
        return self.query(caller, "sts", "AssumeRole", RoleArn=arn(role), RoleSessionName="model")

    def attempt(self, channel, caller, action, target, key):
        """Returns whether the request is allowed. It changes nothing that the model records."""
        method, path = (S3_REQUESTS | KV_REQUESTS).get(action, ("", ""))
        path, body = path.format(bucket=target and target.name, key=key), b"1" if method == "PUT" else None
        if action in KV_REQUESTS and target.kv == "siblings":
            options = ["resolve=lww"] * (method == "PUT") + ["level=eventual"] * (channel == "kv eventual")
            path += "?" * bool(options) + "&".join(options)
        headers = {"x-forwarded-for": "192.0.2.1"} if caller is m.FORWARDED else {}
        match channel:
            case "signed" | "anonymous":
                response = self.s3(caller, method, path, body, headers)
            case "presigned":
                response = answered(lambda: send(method, self.s3_url + path, None, None, caller.key, S3SigV4QueryAuth))
            case "website":
                headers["host"] = f"{target.name}.{DOMAIN}"
                response = answered(lambda: send("GET", f"{self.website_url}/{key}", headers=headers))
            case "kv" | "kv eventual":
                response = self.kv(caller, method, path, body)
            case "kv batch":
                response = answered(lambda: self._batch(caller, target, {"op": method.lower(), "key": key}))
            case "console":
                response = self.console(caller, method, "/s3" * (action in S3_REQUESTS) + path, body)
            case "console admin":
                response = self.console(caller, "GET", "/admin/v1/keys")
            case "sts":
                response = self.assume(caller, target)
            case "iam":
                response = self.query(caller, "iam", "ListGroups")
            case "mc admin":
                response = self.s3(caller, "GET", "/minio/admin/v3/groups")
        return was_allowed(response)

    def _batch(self, caller, bucket, operation):
        """Returns the result of a batch's only operation as a response."""
        response = self.kv(caller, "POST", f"/kv/v1/{bucket.name}", json.dumps({"operations": [operation]}).encode())
        if response.status != 200:
            return response
        return urllib3.HTTPResponse(response.data, status=response.json()["results"][0]["status"])

    def displays(self, bucket, owner, operator):
        """Returns whether each display calls the bucket public."""
        (listed,) = (it for it in self.admin("GET", "/v1/buckets") if it["name"] == bucket.name)
        env = clean_environment(QUORATE_ADMIN_URL=self.admin_url, QUORATE_ADMIN_TOKEN=self.token)
        info = subprocess.check_output([BINARY, "bucket", "info", bucket.name], env=env, text=True, timeout=90)
        shown = {
            "bucket info": re.search(r"^ *Public\W+(\w+)", info, re.MULTILINE)[1] != "no",
            "admin API": self.admin("GET", f"/v1/buckets/{bucket.name}")["public"],
            "admin API's list": listed["public"],
            "console": self.console(operator, "GET", f"/api/buckets/{bucket.name}").json()["is_public"],
        }
        # AWS does not count a policy for a small network as public.
        if owner.works() and not any(it.is_local for it in bucket.policy):
            shown["GetBucketPolicyStatus"] = (
                element(self.s3(owner, "GET", f"/{bucket.name}?policyStatus="), "IsPublic") == "true"
            )
        return shown


def element(response, name):
    found = re.search(f"<{name}>(.*?)</{name}>", response.data.decode())
    assert found, (name, response.data)
    return found[1]


def arn(principal):
    if isinstance(principal, m.Account):
        return f"arn:aws:iam::{principal.number}:root"
    return f"arn:aws:iam::{principal.account.number}:{principal.kind}/{principal.name}"


def rendered(statement):
    resource = f"arn:aws:s3:::{statement.bucket}"
    found = {
        "Effect": statement.effect,
        "Action": statement.actions,
        "Resource": [resource, f"{resource}/{statement.prefix}*"],
    }
    if statement.principal:
        found["Principal"] = "*" if statement.principal == m.EVERYONE else {"AWS": arn(statement.principal)}
    if statement.is_local:
        found["Condition"] = {"IpAddress": {"aws:SourceIp": "127.0.0.0/8"}}
    return found


def document(*statements):
    return json.dumps({"Version": "2012-10-17", "Statement": statements})
