"""Generated policies, and the requests with which two servers are compared under them.

No request changes anything that a later decision depends on. A request that would do so has an invalid body or a target
that does not exist, so it fails after it has been authorized.
"""

import base64
import contextlib
import dataclasses
import hashlib
import http.client
import json
import random
import re
import urllib.parse
from fnmatch import fnmatchcase
from typing import Any

import urllib3

from iam_accounts import Key, client, policy, session_key
from refusals import sign
from test_minio_admin import PREFIX, encrypt

Statement = dict[str, Any]
USER, GROUP, SERVICE_KEY = "Compared", "Team", ("compared-service", "service-secret")
BUCKETS = ["shop-data", "shop-logs"]
FOLDERS = ["public", "secret", USER]
TAGS = "<Tagging><TagSet><Tag><Key>team</Key><Value>red</Value></Tag></TagSet></Tagging>"
RETENTION = "<Retention><Mode>GOVERNANCE</Mode><RetainUntilDate>2099-01-01T00:00:00Z</RetainUntilDate></Retention>"
LOCK = {"x-amz-object-lock-mode": "GOVERNANCE", "x-amz-object-lock-retain-until-date": "2099-01-01T00:00:00Z"}
PARTS = "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>0</ETag></Part></CompleteMultipartUpload>"


@dataclasses.dataclass(frozen=True)
class Request:
    """A request. `unchecked` lists the actions that AWS checks for it and MinIO does not insist on."""

    line: str
    unchecked: str = ""
    headers: dict[str, str] = dataclasses.field(default_factory=dict)
    body: str = ""


SETTINGS = ["policy", "tagging", "lifecycle", "encryption", "replication"]
COPY, ATTRIBUTES = {"x-amz-copy-source": "{b}/{f}/red"}, {"x-amz-object-attributes": "ETag"}
DELETION = "<Delete><Object><Key>{f}/gone</Key>%s</Object></Delete>"
FORM = Request("POST /{b}")
REQUESTS = [
    FORM,
    Request("GET /"),
    Request("GET /?events=s3%3AObjectCreated%3A%2A{listen}"),
    *(Request(f"{method} /{{b}}") for method in ("PUT", "HEAD", "GET", "DELETE")),
    Request("PUT /{b}", headers={"x-amz-bucket-object-lock-enabled": "true"}),
    Request("GET /{b}?list-type=2&prefix={f}%2F&delimiter=%2F&max-keys=5"),
    Request("GET /{b}?versions&max-keys=1&prefix={f}%2F", "ListBucketVersions"),
    Request("GET /{b}?events=s3%3AObjectCreated%3A%2A{listen}"),
    *(Request("GET /{b}?" + name) for name in [*SETTINGS, "uploads", "location", "policyStatus"]),
    *(Request("GET /{b}?" + name) for name in ["notification", "versioning", "object-lock"]),
    *(Request("PUT /{b}?" + name, body="<") for name in [*SETTINGS, "notification", "versioning", "object-lock"]),
    *(Request("DELETE /{b}?" + name) for name in SETTINGS),
    Request("GET /{b}?cors", "GetBucketCORS"),
    Request("PUT /{b}?cors", "PutBucketCORS", body="<"),
    Request("DELETE /{b}?cors", "PutBucketCORS"),
    Request("GET /{b}?acl", "GetBucketAcl"),
    Request("PUT /{b}?acl", "PutBucketAcl", {"x-amz-acl": "private"}),
    Request("GET /{b}?website", "GetBucketWebsite"),
    Request("GET /{b}?logging", "GetBucketLogging"),
    Request("GET /{b}?accelerate", "GetAccelerateConfiguration"),
    Request("GET /{b}?requestPayment", "GetBucketRequestPayment"),
    *(Request("GET /{b}/{f}/" + name) for name in ("red", "plain", "missing", "")),
    Request("HEAD /{b}/{f}/red"),
    Request("GET /{b}/{f}/red?versionId={red}", "GetObjectVersion"),
    Request("HEAD /{b}/{f}/plain?versionId={plain}", "GetObjectVersion"),
    Request("GET /{b}/{f}/red?attributes", headers=ATTRIBUTES),
    Request("GET /{b}/{f}/red?attributes&versionId={red}", headers=ATTRIBUTES),
    Request("PUT /{b}/{f}/new"),
    Request("PUT /{b}/{f}/new", headers={"x-amz-acl": "private", "x-amz-storage-class": "STANDARD"}),
    Request("PUT /{b}/{f}/new", "PutObjectTagging", {"x-amz-tagging": "team=red"}),
    Request("PUT /{b}/{f}/new", headers=LOCK),
    Request("PUT /{b}/{f}/new", headers={"x-amz-object-lock-legal-hold": "ON"}),
    Request("PUT /{b}/public/new", "GetObjectTagging PutObjectTagging", COPY),
    Request("PUT /{b}/{f}/new", "GetObjectVersion", {"x-amz-copy-source": "{b}/{f}/plain?versionId={plain}"}),
    Request("DELETE /{b}/{f}/gone"),
    Request("DELETE /{b}/{f}/gone?versionId={gone}"),
    Request("POST /{b}?delete", body=DELETION % ""),
    Request("POST /{b}?delete", body=DELETION % "<VersionId>{gone}</VersionId>"),
    Request("GET /{b}/{f}/red?tagging"),
    Request("GET /{b}/{f}/red?tagging&versionId={red}", "GetObjectVersionTagging"),
    Request("PUT /{b}/{f}/red?tagging", body=TAGS),
    Request("PUT /{b}/{f}/red?tagging&versionId={red}", "PutObjectVersionTagging", body=TAGS),
    Request("DELETE /{b}/{f}/plain?tagging"),
    Request("DELETE /{b}/{f}/plain?tagging&versionId={plain}", "DeleteObjectVersionTagging"),
    Request("GET /{b}/{f}/plain?acl", "GetObjectAcl"),
    Request("PUT /{b}/{f}/plain?acl", "PutObjectAcl", {"x-amz-acl": "private"}),
    *(Request("GET /{b}/{f}/plain?" + name) for name in ("retention", "legal-hold")),
    Request("PUT /{b}/{f}/plain?retention", body=RETENTION),
    Request("PUT /{b}/{f}/plain?legal-hold", body="<LegalHold><Status>OFF</Status></LegalHold>"),
    Request("POST /{b}/{f}/plain?restore", body="<RestoreRequest><Days>1</Days></RestoreRequest>"),
    Request("POST /{b}/{f}/new?uploads"),
    Request("PUT /{b}/{f}/parts?partNumber=1&uploadId={upload}", body="1"),
    Request("PUT /{b}/{f}/parts?partNumber=1&uploadId={upload}", headers=COPY),
    Request("GET /{b}/{f}/parts?uploadId={upload}"),
    Request("POST /{b}/{f}/parts?uploadId={upload}", body=PARTS),
    Request("DELETE /{b}/{f}/parts?uploadId={aborted}"),
    *(Request("GET " + PREFIX + path) for path in ("groups", "group?group=none", "user-info?accessKey=none")),
    Request(f"GET {PREFIX}info-canned-policy?name=none"),
]

COMMON_ACTIONS = "* * GetObject PutObject DeleteObject ListBucket Get* Put* List* Delete* *Object *Object* *Bucket*"
OTHER_ACTIONS = """
    *Tagging *Version *Policy ???Object AbortMultipartUpload CreateBucket DeleteBucket DeleteBucketCors
    DeleteBucketPolicy DeleteObjectTagging DeleteObjectVersion GetBucketCors GetBucketLocation GetBucketPolicy
    GetObjectAttributes GetObjectRetention GetObjectTagging GetObjectVersion GetObjectVersionAttributes
    GetObjectVersionTagging ListAllMyBuckets ListBucketMultipartUploads ListBucketVersions ListMultipartUploadParts
    ListenNotification PutBucketCors PutBucketPolicy PutBucketVersioning PutObjectLegalHold PutObjectRetention
    PutObjectTagging PutObjectVersionTagging *Configuration"""
RESOURCES = """
    * * * */* shop-* shop-*/* shop-data shop-data/ shop-data/* shop-data/* shop-logs* *-logs shop-????/public/*
    */secret/* shop-data/secret shop-data/secret* */red */${aws:username}/* shop-data/${aws:userid}/*
    */${ldap:username}/* */${jwt:sub}*"""
TEXTS = {
    "aws:username": [USER, USER.lower(), "C*", "${aws:userid}"],
    "aws:userid": [USER, "other", "${aws:username}"],
    "aws:principaltype": ["User", "AssumedRole"],
    "aws:groups": [GROUP, "other"],
    "aws:UserAgent": ["tool", "t*", ""],
    "aws:Referer": ["*", ""],
    "jwt:sub": [USER],
    "s3:authType": ["REST-HEADER", "POST"],
    "s3:prefix": ["", "public/", "${aws:username}/*", "s*"],
    "s3:delimiter": ["/"],
    "s3:versionid": ["", "?*"],
    "s3:x-amz-storage-class": ["STANDARD"],
    "s3:x-amz-copy-source": ["shop-data/secret/*", "shop-logs/public/red"],
    "s3:object-lock-mode": ["GOVERNANCE"],
    "s3:ExistingObjectTag/team": ["red", "blue"],
    "s3:RequestObjectTag/team": ["red", "blue"],
    "s3:RequestObjectTagKeys": ["team", "other"],
}
COMPARISONS = [
    (["IpAddress", "NotIpAddress"], "aws:SourceIp", ["127.0.0.0/8", "10.0.0.0/8"]),
    (["Bool"], "aws:SecureTransport", ["true", "false"]),
    (["DateLessThan", "DateNotEquals"], "aws:CurrentTime", ["2001-01-01T00:00:00Z", "2099-01-01T00:00:00Z"]),
    (["NumericLessThan", "NumericNotEquals", "NumericGreaterThanIfExists"], "s3:max-keys", ["3", "5"]),
]


def condition(rng: random.Random) -> dict[str, Any]:
    if rng.random() < 0.2:
        operators, key, values = rng.choice(COMPARISONS)
        return {rng.choice(operators): {key: rng.choice(values)}}
    key = rng.choice(list(TEXTS))
    if rng.random() < 0.15:
        return {"Null": {key: rng.choice(["true", "false"])}}
    quantifier = rng.choice(["", "", "ForAnyValue:", "ForAllValues:"])
    operator = "String" + rng.choice(["", "Not"]) + rng.choice(["Equals", "Like", "EqualsIgnoreCase"])
    return {quantifier + operator: {key: sorted(set(rng.choices(TEXTS[key], k=2)))}}


def statement(rng: random.Random, effect: str) -> Statement:
    actions = [rng.choice(rng.choice([COMMON_ACTIONS, OTHER_ACTIONS]).split()) for _ in range(rng.randint(1, 4))]
    resources = rng.choices(RESOURCES.split(), k=rng.randint(1, 3 if effect == "Allow" else 1))
    result: Statement = {
        "Effect": effect,
        "NotAction" if rng.random() < 0.2 else "Action": [f"s3:{it}" for it in actions],
        "NotResource" if rng.random() < 0.1 else "Resource": [f"arn:aws:s3:::{it}" for it in resources],
    }
    if rng.random() < 0.4:
        result["Condition"] = condition(rng)
        # MinIO accepts most keys only together with certain actions, or with all actions.
        if "Action" in result and '"s3:' in json.dumps(result["Condition"]):
            result["Action"] = ["s3:*"]
    return result


def statements(rng: random.Random) -> list[Statement]:
    """Returns the statements of one policy."""
    result = [statement(rng, "Allow") for _ in range(rng.randint(1, 2))]
    if rng.random() < 0.3:
        result[0] = {"Effect": "Allow", "Action": ["s3:*"], "Resource": ["arn:aws:s3:::*"]}
    return result + [statement(rng, "Deny") for _ in range(rng.randint(0, 1))]


def admin_statement(rng: random.Random) -> Statement:
    action = rng.choice(["*", "*", "GetUser", "GetGroup", "ListGroups", "GetPolicy", "Heal"])
    return {"Effect": rng.choice(["Allow", "Allow", "Deny"]), "Action": [f"admin:{action}"]}


def known_difference(request: Request, bucket: str, active: list[Statement]) -> str | None:
    """Returns the row of docs/reference/iam-and-sts.md by which only MinIO may allow the request."""
    is_copy, path = "x-amz-copy-source" in request.headers, request.line.split()[1].partition("?")[0]
    differing_keys = {
        "aws:groups": True,
        "s3:prefix": path.endswith(("/missing", "{f}/")),
        "ObjectTag": is_copy or "/red" in path or "x-amz-tagging" in request.headers,
        "s3:versionid": is_copy or "<VersionId>" in request.body,
    }
    if "x-amz-object-lock-legal-hold" in request.headers:
        return "Uploads with a legal hold"
    for it in active:
        negation = "" if it["Effect"] == "Deny" else "Not"
        actions, resources = it.get(negation + "Action", []), it.get(negation + "Resource", [])
        if any(fnmatchcase(f"s3:{name}".lower(), p.lower()) for name in request.unchecked.split() for p in actions):
            return "Actions that MinIO does not check"
        if "ObjectAcl" in request.unchecked and resources:
            return "ACLs of objects"
        if path in ("/", "/{b}") and "arn:aws:s3:::*-logs" in resources and (path == "/" or bucket == "shop-logs"):
            return "Patterns for bucket names"
        if any(applies and key in json.dumps(it.get("Condition")) for key, applies in differing_keys.items()):
            return "Values of condition keys"
        if path.startswith(PREFIX) and it["Effect"] == "Allow" and "NotAction" in it:
            return "Admin rights"
    return None


class Server:
    """MinIO or Quorate, with the buckets, the user and the group of the comparison."""

    def __init__(self, endpoint: str, root: Key, listen: str = "") -> None:
        self.endpoint, self.root, self.listen = endpoint, root, listen
        self.user: Key = (USER, "user-secret")
        self.ids: dict[tuple[str, str], dict[str, str]] = {}
        self.has_service_key = False
        self.sts = self.client("sts", self.user)
        s3 = self.client("s3", root)
        for bucket in BUCKETS:
            s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
            for folder in FOLDERS:
                self.ids[bucket, folder] = self._fill(s3, bucket, folder)
        self.admin(f"PUT add-user?accessKey={USER}", {"secretKey": self.user[1], "status": "enabled"}, encrypted=True)
        self.admin("PUT update-group-members", {"group": GROUP, "members": [USER]})

    def client(self, service: str, key: Key) -> Any:
        node: Any = self
        return client(node, service, key)

    @staticmethod
    def _fill(s3: Any, bucket: str, folder: str) -> dict[str, str]:
        ids = {"b": bucket, "f": folder}
        for name, more in (("red", {"Tagging": "team=red"}), ("plain", {}), ("gone", {})):
            ids[name] = s3.put_object(Bucket=bucket, Key=f"{folder}/{name}", Body=b"1", **more)["VersionId"]
        for name in ("upload", "aborted"):
            ids[name] = s3.create_multipart_upload(Bucket=bucket, Key=f"{folder}/parts")["UploadId"]
        s3.abort_multipart_upload(Bucket=bucket, Key=f"{folder}/parts", UploadId=ids["aborted"])
        return ids

    def send(self, key: Key, line: str, body: bytes = b"", headers: dict[str, str] | None = None) -> tuple[int, str]:
        (method, path), host = line.split(), urllib.parse.urlsplit(self.endpoint).netloc
        headers = {**(headers or {}), "host": host, "user-agent": "tool"}
        if method in ("PUT", "POST") and "x-amz-copy-source" not in headers:
            headers["content-md5"] = base64.b64encode(hashlib.md5(body).digest()).decode()
        if len(key) > 2:
            headers["x-amz-security-token"] = key[2]
        with contextlib.closing(http.client.HTTPConnection(host, timeout=60)) as connection:
            connection.request(method, path, body, sign(method, path, headers, body, key))
            response = connection.getresponse()
            is_stream = "events=" in path and response.status == 200
            return response.status, "" if is_stream else response.read().decode("latin-1")

    def _post_form(self, key: Key, bucket: str, folder: str) -> tuple[int, str]:
        form = self.client("s3", key).generate_presigned_post(bucket, f"{folder}/new")
        with urllib3.PoolManager(headers={"user-agent": "tool"}, retries=False, timeout=60) as pool:
            response = pool.request("POST", form["url"], fields={**form["fields"], "file": ("new", b"1")})
            return response.status, response.data.decode()

    def admin(self, line: str, document: Any = None, *, encrypted: bool = False) -> str:
        body = b"" if document is None else json.dumps(document).encode()
        body = encrypt(body, self.root[1]) if encrypted else body
        status, text = self.send(self.root, line.replace(" ", " " + PREFIX), body)
        assert status < 300, (self.endpoint, line, text, document)
        return text

    def attach(self, holder: str, listed: list[Statement], built_in: str = "") -> None:
        """Replaces the policies of the user or the group."""
        self.admin(f"PUT add-canned-policy?name={holder}", json.loads(policy(*listed)))
        names, is_group = "%2C".join(filter(None, [holder, built_in])), str(holder == GROUP).lower()
        self.admin(f"PUT set-user-or-group-policy?isGroup={is_group}&policyName={names}&userOrGroup={holder}")

    def key(self, kind: str, narrowing: list[Statement]) -> Key:
        """Returns the user's own key, or a session or a service account with a policy."""
        if kind == "user":
            return self.user
        text = policy(*narrowing)
        if kind == "session":
            return session_key(self.sts.assume_role(RoleArn="arn:xxx:xxx:xxx:xxxx", RoleSessionName="any", Policy=text))
        if self.has_service_key:
            line = f"POST update-service-account?accessKey={SERVICE_KEY[0]}"
            self.admin(line, {"newPolicy": json.loads(text)}, encrypted=True)
        else:
            fields = {"targetUser": USER, "accessKey": SERVICE_KEY[0], "secretKey": SERVICE_KEY[1]}
            self.admin("PUT add-service-account", {**fields, "policy": json.loads(text)}, encrypted=True)
            self.has_service_key = True
        return SERVICE_KEY

    def aws_session(self, narrowing: list[Statement]) -> Key:
        """Returns a session in Quorate whose only restriction is a session policy in AWS's dialect."""
        iam = self.client("iam", self.root)
        for holder, is_group in ((USER, "false"), (GROUP, "true")):
            self.admin(f"PUT set-user-or-group-policy?isGroup={is_group}&policyName=&userOrGroup={holder}")
        iam.attach_user_policy(UserName=USER, PolicyArn="arn:aws:iam::aws:policy/AdministratorAccess")
        return self.key("session", narrowing)

    def grants(self, key: Key, request: Request, place: tuple[str, str]) -> set[str]:
        """Returns an empty set for a denied request. The set for ListBuckets contains the listed names."""
        ids = {**self.ids[place], "listen": self.listen}
        headers = {name: value.format(**ids) for name, value in request.headers.items()}
        line, body = request.line.format(**ids), request.body.format(**ids).encode()
        status, text = self._post_form(key, *place) if request is FORM else self.send(key, line, body, headers)
        if "AccessDenied" in text or (status == 403 and not text):
            return set()
        assert status not in (403, 500, 503) or "InvalidObjectState" in text, (self.endpoint, request, text)
        return set(re.findall("<Name>(.*?)</Name>", text)) if request.line == "GET /" else {"allowed"}
