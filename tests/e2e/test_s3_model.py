"""Checks that a node handles or deliberately rejects every operation and request header of the S3 API model.

If a new model fails these tests, implement the new item or add it to a list of rejections. A rejected header must
also be known to `is_rejected` in src/api/s3/request/headers.rs, so that `s3.ignored_headers` cannot name it.

The tests use only botocore's serializer, because a client would send some operations to other hosts.
"""

import base64
import collections
import dataclasses
import hashlib
import re
import secrets
import urllib.request

import pytest
from botocore.loaders import Loader
from botocore.model import ServiceModel
from botocore.serialize import create_serializer
from botocore.utils import percent_encode_sequence

from aws_cli_v2 import models_directory
from refusals import send

CONFIGURATIONS = ("Analytics", "IntelligentTiering", "Inventory", "Metrics")
REJECTED_OPERATIONS = {
    *(f"{verb}Bucket{kind}Configuration" for verb in ("Put", "Delete") for kind in CONFIGURATIONS),
    *(f"{verb}BucketMetadata{kind}Configuration" for verb in ("Create", "Get", "Delete") for kind in ("", "Table")),
    *(f"UpdateBucketMetadata{kind}TableConfiguration" for kind in ("Annotation", "Inventory", "Journal")),
    *(f"{verb}ObjectAnnotation" for verb in ("Get", "Put", "Delete")),
    "CreateSession",
    "GetBucketAbac",
    "GetObjectTorrent",
    "GetPart",
    "ListDirectoryBuckets",
    "PutBucketAbac",
    "PutBucketAccelerateConfiguration",
    "PutBucketRequestPayment",
    "RenameObject",
    "SelectObjectContent",
    "UpdateObjectEncryption",
    "WriteGetObjectResponse",
}
# The handlers whose names differ from those of their operations.
HANDLERS = {
    **{f"GetBucket{kind}Configuration": "GetBucketSetting" for kind in (*CONFIGURATIONS, "Accelerate")},
    **{f"ListBucket{kind}Configurations": "GetBucketSetting" for kind in CONFIGURATIONS},
    "GetBucketLocation": "GetBucketSetting",
    "GetBucketRequestPayment": "GetBucketSetting",
    "GetBucketLifecycle": "GetBucketLifecycleConfiguration",
    "PutBucketLifecycle": "PutBucketLifecycleConfiguration",
    "GetBucketNotification": "GetBucketNotificationConfiguration",
    "PutBucketNotification": "PutBucketNotificationConfiguration",
}
# The rejected headers of handled operations. A rejected operation is rejected with any header.
REJECTED_HEADERS = {
    "x-amz-bucket-object-lock-token",
    "x-amz-if-match-initiated-time",
    "x-amz-mfa",
    "x-amz-object-lock-event-hold",
    "x-amz-object-lock-event-hold-duration-days",
    "x-amz-object-lock-event-hold-duration-years",
}
# The status with which each unsupported value of a handled header is rejected.
REJECTED_VALUES = {
    ("x-amz-acl", "aws-exec-read"): 501,
    ("x-amz-bucket-namespace", "account-regional"): 501,
    ("x-amz-server-side-encryption", "aws:kms:dsse"): 400,
}
# A node ignores unknown headers outside `x-amz-*`, so only this list can reveal a new one.
STANDARD_HEADERS = {
    *(f"content-{name}" for name in ("disposition", "encoding", "language", "length", "md5", "type")),
    *(f"if-{name}" for name in ("match", "modified-since", "none-match", "unmodified-since")),
    "cache-control",
    "expires",
    "range",
}
# Optional parameters that the request needs. Without one, ListDirectoryBuckets is identical to ListBuckets.
EXTRA_PARAMETERS = {"ListDirectoryBuckets": {"MaxDirectoryBuckets": 1}}
SAMPLE_VALUES = {"blob": b"1", "boolean": False, "integer": 1, "long": 1, "string": "1", "timestamp": "2100-01-01"}


def samples(shape):
    """Returns every value of an enumeration, or one minimal value of any other shape."""
    if shape.type_name == "structure":
        return [{name: samples(shape.members[name])[0] for name in shape.required_members}]
    if shape.type_name == "list":
        return [[value] for value in samples(shape.member)]
    if shape.type_name == "map":
        return [{"name": "value"}]
    return shape.metadata.get("enum") or [SAMPLE_VALUES[shape.type_name]]


def headers_of(operation):
    """Yields the header name, the parameter name and the shape of each request header of an operation."""
    for parameter, shape in operation.input_shape.members.items():
        if shape.serialization.get("location") in ("header", "headers"):
            yield shape.serialization["name"].lower(), parameter, shape


@dataclasses.dataclass
class Probe:
    """Sends minimal requests for the object `key` in a bucket."""

    node: object
    bucket: str
    upload: str

    def call(self, operation, **more):
        """Sends one request, and returns the status and the body of the response."""
        known = {"Bucket": self.bucket, "Key": "key", "CopySource": f"{self.bucket}/source", "UploadId": self.upload}
        parameters = samples(operation.input_shape)[0] | EXTRA_PARAMETERS.get(operation.name, {}) | more
        parameters = {name: known.get(name, value) for name, value in parameters.items()}
        request = create_serializer("rest-xml", include_validation=False).serialize_to_request(parameters, operation)
        path, body, headers = request["url_path"], request["body"], dict(request["headers"])
        if request["query_string"]:
            path += ("&" if "?" in path else "?") + percent_encode_sequence(request["query_string"])
        if body:
            headers.setdefault("Content-MD5", base64.b64encode(hashlib.md5(body).digest()).decode())
        status, _, response = send(self.node, request["method"], path, headers, body)
        return status, response.decode()

    def handler_counts(self):
        """Returns the number of requests of each handler. `Refused` counts the requests that reached none."""
        with urllib.request.urlopen(f"{self.node.admin_url}/metrics", timeout=30) as response:
            text = response.read().decode()
        counts = collections.Counter()
        for handler, count in re.findall(r'^quorate_s3_requests_total\{.*operation="(\w+)".*\} (\d+)$', text, re.M):
            counts[handler] += int(count)
        return counts


@pytest.fixture(scope="module", params=["botocore", pytest.param("awscli2", marks=pytest.mark.needs("awscli2"))])
def operations(request):
    """Returns all operations of one model."""
    directory = models_directory() if request.param == "awscli2" else Loader.BUILTIN_DATA_PATH
    loader = Loader([str(directory)], include_default_search_paths=False)
    model = ServiceModel(loader.load_service_model("s3", "service-2"))
    assert len(model.operation_names) > 100
    return [model.operation_model(name) for name in model.operation_names]


@pytest.fixture(scope="module")
def node(new_module_cluster):
    """Returns a node whose metrics count only the requests of this file."""
    return new_module_cluster(1).nodes[0]


@pytest.fixture(scope="module")
def new_probe(node):
    """Returns a function that creates a probe with a new bucket."""
    client = node.s3()

    def create():
        bucket = f"t-{secrets.token_hex(6)}"
        client.create_bucket(Bucket=bucket)
        for key in ("key", "source"):
            client.put_object(Bucket=bucket, Key=key, Body=b"1")
        return Probe(node, bucket, client.create_multipart_upload(Bucket=bucket, Key="key")["UploadId"])

    return create


def test_every_operation_reaches_its_own_handler_or_is_rejected(operations, new_probe):
    problems = []
    for operation in operations:
        probe = new_probe()
        before = probe.handler_counts()
        status, response = probe.call(operation)
        handlers = list(probe.handler_counts() - before)
        if operation.name in REJECTED_OPERATIONS:
            is_expected = handlers == ["Refused"] and status == 501
        else:
            is_expected = handlers == [HANDLERS.get(operation.name, operation.name)] and status < 500
        if not is_expected:
            problems.append(f"{operation.name} reached {handlers}: {status} {response!r}")
    assert not problems, "\n".join(problems)


def test_every_header_of_every_operation_is_handled_or_rejected(operations, new_probe):
    """A handled header may cause a 4xx response, because the node validates the sample value."""
    problems = []
    for operation in operations:
        if operation.name in REJECTED_OPERATIONS:
            continue
        probe = new_probe()
        if operation.name == "PutObjectAcl":
            probe.node.cli("bucket", "set", probe.bucket, "--acls", "on")
        for header, parameter, shape in headers_of(operation):
            if not header.startswith("x-amz-"):
                if header not in STANDARD_HEADERS:
                    problems.append(f"{operation.name} has the unknown header {header}")
                # A sample length would not match the body.
                if header == "content-length":
                    continue
            for value in ["*"] if header == "if-none-match" else samples(shape):
                status, response = probe.call(operation, **{parameter: value})
                rejection = 501 if header in REJECTED_HEADERS else REJECTED_VALUES.get((header, str(value)))
                if not (status == rejection if rejection else status < 500):
                    problems.append(f"{operation.name} with {header}={value}: {status} {response!r}")
    assert not problems, "\n".join(problems)


def test_no_header_of_a_handled_operation_can_be_ignored(operations, node, tmp_path):
    handled = [operation for operation in operations if operation.name not in REJECTED_OPERATIONS]
    headers = {header for operation in handled for header, _, _ in headers_of(operation)}
    config = tmp_path / "quorate.toml"
    for header in sorted(headers - STANDARD_HEADERS):
        name = f"{header}name" if header.endswith("-") else header
        config.write_text(node.config.read_text().replace("[s3]", f'[s3]\nignored_headers = ["{name}"]'))

        result = node.cli("config", "check", str(config), check=False)

        reason = "it requests a restriction" if header in REJECTED_HEADERS else "Quorate handles it"
        assert result.returncode != 0, name
        assert f"cannot ignore '{name}', because {reason}" in result.stderr
