"""S3 server access logging with boto3 and the AWS CLI."""

import datetime
import json
import re
import secrets
import subprocess

import pytest

from cluster import REGION, clean_environment, until
from refusals import presigned, refused, send

# The expression with which Athena and other tools split a record, with a name for each field.
RECORD = re.compile(
    r"(?P<owner>\S+) (?P<bucket>\S+) \[(?P<time>[^]]+)\] (?P<ip>\S+) (?P<requester>\S+) (?P<request_id>\S+) "
    r'(?P<operation>\S+) (?P<key>\S+) "(?P<uri>[^"]*)" (?P<status>-|\d+) (?P<error>\S+) (?P<bytes_sent>\S+) '
    r'(?P<size>\S+) (?P<total_ms>\S+) (?P<turnaround_ms>\S+) "(?P<referer>[^"]*)" "(?P<agent>[^"]*)" (?P<version>\S+) '
    r"(?P<host_id>\S+) (?P<signature>\S+) \S+ (?P<authentication>\S+) (?P<host>\S+) \S+ \S+ \S+"
)
STAMP = r"\d{4}(-\d\d){5}-[0-9A-F]{16}"


@pytest.fixture(scope="module")
def cluster(new_module_cluster):
    return new_module_cluster(3, more_config='[audit]\naccess_log_interval = "1s"\n')


@pytest.fixture(scope="module")
def s3(cluster):
    return cluster.nodes[0].s3()


def new_bucket(s3):
    name = f"t-{secrets.token_hex(6)}"
    s3.create_bucket(Bucket=name)
    return name


@pytest.fixture
def source(s3):
    return new_bucket(s3)


@pytest.fixture
def target(s3, source):
    """A bucket whose policy accepts the logs of `source`."""
    name = new_bucket(s3)
    allow(s3, name, source)
    return name


def owner_of(s3):
    return s3.list_buckets()["Owner"]["ID"]


def allow(s3, target, source, account=None):
    statement = {
        "Effect": "Allow",
        "Principal": {"Service": "logging.s3.amazonaws.com"},
        "Action": "s3:PutObject",
        "Resource": f"arn:aws:s3:::{target}/logs/*",
        "Condition": {
            "ArnLike": {"aws:SourceArn": f"arn:aws:s3:::{source}"},
            "StringEquals": {"aws:SourceAccount": account or owner_of(s3)},
        },
    }
    s3.put_bucket_policy(Bucket=target, Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))


def enable(s3, source, target, **more):
    enabled = {"TargetBucket": target, "TargetPrefix": "logs/", **more}
    s3.put_bucket_logging(Bucket=source, BucketLoggingStatus={"LoggingEnabled": enabled})
    return enabled


def log_keys(s3, target):
    return [found["Key"] for found in s3.list_objects_v2(Bucket=target).get("Contents", [])]


def records(s3, target):
    texts = [s3.get_object(Bucket=target, Key=key)["Body"].read().decode("ascii") for key in log_keys(s3, target)]
    return [RECORD.fullmatch(line).groupdict() for text in texts for line in text.splitlines()]


def one(s3, target, **fields):
    """Waits for the only record that has these fields."""

    def matching():
        return [record for record in records(s3, target) if fields.items() <= record.items()]

    until(matching, 20, lambda: f"no record has {fields}: {records(s3, target)}")
    (record,) = matching()
    return record


def test_requests_on_every_node_become_records_in_the_format_of_aws(cluster, s3, source, target):
    enable(s3, source, target)
    first, second, third = cluster.nodes
    put = s3.put_object(Bucket=source, Key='a "b"\n', Body=b"0123456789")
    second.s3().get_object(Bucket=source, Key='a "b"\n', Range="bytes=0-3")["Body"].read()
    s3.copy_object(Bucket=source, Key="copy", CopySource={"Bucket": source, "Key": 'a "b"\n'})
    send(third, "GET", f"/{source}/anonymous", {"user-agent": 'x" "y'}, signed=False)
    link = presigned(first, "GET", f"/{source}/copy")
    send(first, "GET", link, signed=False)
    s3.delete_objects(Bucket=source, Delete={"Objects": [{"Key": "copy"}, {"Key": "other"}]})

    written, owner = one(s3, target, operation="REST.PUT.OBJECT"), owner_of(s3)
    assert (written["owner"], written["requester"], written["bucket"]) == (owner, owner, source)
    assert (written["key"], written["size"], written["ip"]) == ("a%20%22b%22%0A", "10", "127.0.0.1")
    assert (written["request_id"], written["host_id"]) == tuple(
        put["ResponseMetadata"][name] for name in ("RequestId", "HostId")
    )
    assert datetime.datetime.strptime(written["time"], "%d/%b/%Y:%H:%M:%S %z").tzinfo == datetime.timezone.utc
    assert one(s3, target, operation="REST.GET.OBJECT", status="206", bytes_sent="4")["size"] == "10"
    assert one(s3, target, operation="REST.COPY.OBJECT")["key"] == "copy"
    assert one(s3, target, operation="REST.COPY.OBJECT_GET")["key"] == written["key"]
    assert one(s3, target, key="anonymous", requester="-", status="403", error="AccessDenied")["agent"] == "x%22 %22y"
    assert link.split("Signature=")[1] not in one(s3, target, authentication="QueryString")["uri"]
    assert one(s3, target, operation="BATCH.DELETE.OBJECT", key="other")["status"] == "204"
    assert one(s3, target, operation="REST.POST.MULTI_OBJECT_DELETE")["status"] == "200"
    assert all(re.fullmatch(f"logs/{STAMP}", key) for key in log_keys(s3, target))


def test_partitioned_objects_use_the_default_encryption_of_the_target(s3, source, target):
    rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
    s3.put_bucket_encryption(Bucket=target, ServerSideEncryptionConfiguration={"Rules": [rule]})
    enabled = enable(
        s3, source, target, TargetObjectKeyFormat={"PartitionedPrefix": {"PartitionDateSource": "EventTime"}}
    )

    assert s3.get_bucket_logging(Bucket=source)["LoggingEnabled"] == enabled
    one(s3, target, operation="REST.GET.LOGGING_STATUS")
    key = log_keys(s3, target)[0]
    assert re.fullmatch(rf"logs/\d{{12}}/{REGION}/{source}/\d{{4}}/\d\d/\d\d/{STAMP}", key)
    assert "-00-00-00-" in key
    assert s3.head_object(Bucket=target, Key=key)["ServerSideEncryption"] == "AES256"


def test_target_must_belong_to_the_account_and_allow_the_service(cluster, s3, source, target):
    stranger = cluster.nodes[0].s3(cluster.create_key("stranger"))
    foreign = new_bucket(stranger)
    allow(stranger, foreign, source, owner_of(s3))

    for name in ("no-such-bucket", foreign):
        with refused("InvalidTargetBucketForLogging", status=400):
            enable(s3, source, name)
    with refused("AccessDenied"):
        enable(s3, source, new_bucket(s3))
    with refused("AccessDenied"):
        enable(s3, source, target, TargetPrefix="elsewhere/")
    with refused("AccessDenied"):
        enable(s3, new_bucket(s3), target)
    with refused("NotImplemented"):
        enable(
            s3, source, target, TargetGrants=[{"Grantee": {"Type": "CanonicalUser", "ID": "a"}, "Permission": "READ"}]
        )
    allow(s3, target, source, account="111111111111")
    with refused("AccessDenied"):
        enable(s3, source, target)
    assert "LoggingEnabled" not in s3.get_bucket_logging(Bucket=source)


def test_loops_are_rejected_and_deliveries_are_not_logged(s3, source, target):
    archive = new_bucket(s3)
    allow(s3, archive, target)
    allow(s3, source, "*")
    enable(s3, target, archive)
    enable(s3, source, target)

    for start in (source, target, archive):
        with refused("InvalidArgument"):
            enable(s3, start, source)

    one(s3, target, operation="REST.PUT.LOGGING_STATUS", status="400")
    s3.get_bucket_location(Bucket=target)
    one(s3, archive, operation="REST.GET.LOCATION")
    assert "REST.PUT.OBJECT" not in {record["operation"] for record in records(s3, archive)}


def test_delivery_stops_when_the_policy_is_removed(cluster, s3, source, target):
    node = cluster.nodes[1]
    enable(s3, source, target)
    s3.delete_bucket_policy(Bucket=target)
    before = node.metric("quorate_access_log_records_dropped_total")

    node.s3().put_object(Bucket=source, Key="unlogged", Body=b"")

    until(lambda: node.metric("quorate_access_log_records_dropped_total") == before + 1, 20, node.tail)
    assert "unlogged" not in {record["key"] for record in records(s3, target)}


def test_aws_cli_sets_and_removes_the_setting_that_bucket_info_shows(cluster, source, target):
    node = cluster.nodes[0]
    variables = {
        "AWS_ACCESS_KEY_ID": cluster.key[0],
        "AWS_SECRET_ACCESS_KEY": cluster.key[1],
        "AWS_DEFAULT_REGION": REGION,
    }

    def put(status):
        command = ["aws", "--endpoint-url", node.endpoint, "s3api", "put-bucket-logging", "--bucket", source]
        subprocess.run(
            [*command, "--bucket-logging-status", json.dumps(status)], env=clean_environment(**variables), check=True
        )

    put({"LoggingEnabled": {"TargetBucket": target, "TargetPrefix": "logs/\n"}})
    assert f"Access logs   to s3://{target}/logs/\\n\n" in node.cli("bucket", "info", source).stdout
    put({})
    assert json.loads(node.cli("bucket", "info", source, "-o", "json").stdout)["logging"] is None


def test_shutdown_delivers_the_buffered_records(new_cluster):
    node = new_cluster(1, more_config='[audit]\naccess_log_interval = "1h"\n').nodes[0]
    s3 = node.s3()
    source, target = new_bucket(s3), new_bucket(s3)
    allow(s3, target, source)
    enable(s3, source, target)
    s3.put_object(Bucket=source, Key="before", Body=b"")
    assert log_keys(s3, target) == []

    assert node.stop() == 0
    node.start(wait="ready")
    node.s3().put_object(Bucket=source, Key="after", Body=b"")
    assert node.stop() == 0
    node.start(wait="ready")

    assert [record["key"] for record in records(node.s3(), target) if record["key"] != "-"] in (
        ["before", "after"],
        ["after", "before"],
    )
