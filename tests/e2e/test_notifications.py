"""Targets, bucket notification configurations, and the delivery of events to webhooks."""

import collections
import concurrent.futures
import contextlib
import hashlib
import itertools
import json
import threading

import pytest
import urllib3
from botocore.exceptions import BotoCoreError, ClientError

from cluster import until
from issuer import certificates
from minio_clients import Shell
from receivers import DELIVERY_SECONDS, Webhook, configure, object_of, rule, subscribe, target, wait_for_target


@pytest.fixture(scope="module")
def cluster(new_module_cluster):
    """A cluster of this file's own, because a failing target changes the cluster's health."""
    return new_module_cluster(s3_config='lifecycle_day = "1s"')


@pytest.fixture(scope="module")
def s3(cluster):
    return cluster.nodes[0].s3()


@pytest.fixture
def node(cluster):
    return cluster.nodes[0]


@pytest.fixture
def new_hook():
    made = []

    def make(**options):
        made.append(Webhook(**options))
        return made[-1]

    yield make
    for one in made:
        one.stop()


@pytest.fixture
def hook(new_hook):
    return new_hook().start()


def refusal(request):
    with pytest.raises(ClientError) as caught:
        request()
    return caught.value.response["Error"]


def failure(node, *arguments):
    done = node.cli("target", *map(str, arguments), check=False)
    assert done.returncode == 1, done.stdout + done.stderr
    return done.stdout + done.stderr


def wait_for_finding(node, code, name):
    def findings():
        status = json.loads(node.cli("status", "-o", "json", check=False).stdout)
        return [it for it in status["health"]["findings"] if it["code"] == code and name in it["summary"]]

    return until(findings, DELIVERY_SECONDS, lambda: node.cli("status", check=False).stdout)[0]


def test_each_kind_of_write_has_its_event(cluster, node, s3, hook):
    events = ["s3:ObjectCreated:*", "s3:ObjectRemoved:*", "s3:ObjectTagging:Put", "s3:ObjectCreated:DeleteTagging"]
    bucket, key = subscribe(node, hook.url, "--auth-token", "sesame", events=events), "a b/ü+.txt"
    at = {"Bucket": bucket, "Key": key}

    put = cluster.nodes[1].s3().put_object(**at, Body=b"hello", ContentType="text/plain", Metadata={"my-name": "v"})
    refusal(lambda: s3.put_object(**at, Body=b"rejected", IfNoneMatch="*"))
    s3.delete_object(Bucket=bucket, Key="never written")
    s3.copy_object(**at, CopySource=at, MetadataDirective="REPLACE")
    s3.put_object_tagging(**at, Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
    s3.delete_object_tagging(**at)
    upload = {**at, "UploadId": s3.create_multipart_upload(**at)["UploadId"]}
    part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"part")["ETag"]}
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
    s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": key}]})

    found = hook.wait_for(6)
    names = "Created:Put Created:Copy Tagging:Put Created:DeleteTagging Created:CompleteMultipartUpload Removed:Delete"
    assert [(it["key"], it["event"]) for it in found] == [(key, f"s3:Object{name}") for name in names.split()]
    sequencers = [it["sequencer"] for it in found]
    assert sequencers == sorted(set(sequencers)) and {len(it) for it in sequencers} == {16}
    assert (found[0]["size"], found[0]["eTag"], found[0]["contentType"]) == (5, put["ETag"].strip('"'), "text/plain")
    assert found[0]["userMetadata"]["X-Amz-Meta-My-Name"] == "v"
    first, record = hook.messages[0], hook.messages[0]["Records"][0]
    assert (first["EventName"], first["Key"]) == ("s3:ObjectCreated:Put", f"{bucket}/{key}")
    assert record["responseElements"]["x-amz-request-id"] == put["ResponseMetadata"]["RequestId"]
    assert record["userIdentity"]["principalId"] == cluster.key[0]
    assert {it["authorization"] for it in hook.headers} == {"Bearer sesame"}
    assert len({it["x-quorate-event-id"] for it in hook.headers}) == 6


def test_versions_and_filters_in_the_aws_format(node, s3, hook):
    bucket = subscribe(node, hook.url, "--format", "aws")
    configure(s3, bucket, {"Id": "photos", **rule(f"arn:aws:sqs:::{bucket}", prefix="in/", suffix=".jpg")})
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    at = {"Bucket": bucket, "Key": "in/a b.jpg"}

    for other in ("out/a.jpg", "in/a.png"):
        s3.put_object(Bucket=bucket, Key=other, Body=b"")
    version, marker = s3.put_object(**at, Body=b"1")["VersionId"], s3.delete_object(**at)["VersionId"]
    s3.delete_object(**at, VersionId=version)

    expected = {
        "ObjectCreated:Put": version,
        "ObjectRemoved:DeleteMarkerCreated": marker,
        "ObjectRemoved:Delete": version,
    }
    assert sorted((it["event"], it["versionId"]) for it in hook.wait_for(3)) == sorted(expected.items())
    record = hook.messages[0]["Records"][0]
    assert list(hook.messages[0]) == ["Records"] and record["eventSource"] == "aws:s3"
    assert (record["s3"]["object"]["key"], record["s3"]["configurationId"]) == ("in/a+b.jpg", "photos")


def test_a_form_and_a_lifecycle_rule_have_their_own_events(node, s3, hook):
    bucket = subscribe(node, hook.url, events=["s3:ObjectCreated:*", "s3:ObjectRemoved:*", "s3:LifecycleExpiration:*"])
    form = s3.generate_presigned_post(bucket, "k")
    assert urllib3.request("POST", form["url"], fields={**form["fields"], "file": ("k", b"1")}).status == 204
    expiry = {"Status": "Enabled", "Filter": {}, "Expiration": {"Days": 1}}
    s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [expiry]})

    assert [it["event"] for it in hook.wait_for(2)] == ["s3:ObjectCreated:Post", "s3:LifecycleExpiration:Delete"]


def test_a_configuration_round_trips_and_is_validated(cluster, node, s3, bucket, hook):
    arn, other = (target(node, "add", f"{bucket}-{n}", hook.url, "--allow", "t-*")["arn"] for n in range(2))
    closed = target(node, "add", f"{bucket}-closed", hook.url, "--allow", "another-bucket")["arn"]
    wanted = {
        "QueueConfigurations": [
            {"Id": "1", **rule(arn, prefix="a/")},
            {"Id": "2", **rule(other, prefix="a/")},
            {"Id": "3", **rule(f"arn:minio:sqs::{bucket}-0:webhook", prefix="b/", suffix=".x")},
        ],
        "TopicConfigurations": [{"Id": "4", "TopicArn": arn, "Events": ["s3:LifecycleExpiration:*"]}],
        "LambdaFunctionConfigurations": [{"Id": "5", "LambdaFunctionArn": other, "Events": ["s3:ObjectAcl:Put"]}],
    }
    s3.put_bucket_notification_configuration(Bucket=bucket, NotificationConfiguration=wanted)

    def error(*rules):
        return refusal(lambda: configure(s3, bucket, *rules))

    assert error(rule(closed))["Message"] == error(rule("arn:aws:sqs:::missing"))["Message"]
    for rules in (
        [rule(closed)],
        [rule(hook.url)],
        [rule(f"arn:minio:sqs::{bucket}-0:kafka")],
        [rule(arn, ["s3:ObjectCreated:Teleport"])],
        [rule(arn, prefix="a"), rule(arn, prefix="ab")],
        [{"Id": "same", **rule(arn)}, {"Id": "same", **rule(other)}],
    ):
        assert error(*rules)["Code"] == "InvalidArgument", rules
    assert error(rule(arn, ["s3:Replication:*"]))["Code"] == "NotImplemented"
    stored = cluster.nodes[2].s3().get_bucket_notification_configuration(Bucket=bucket)
    assert {name: stored[name] for name in stored if name != "ResponseMetadata"} == wanted

    configure(s3, bucket)
    assert list(s3.get_bucket_notification_configuration(Bucket=bucket)) == ["ResponseMetadata"]
    node.cli("bucket", "set", bucket, "--level", "strict")
    assert error(rule(arn))["Code"] == "NotImplemented" and "--level strong" in error(rule(arn))["Message"]


def test_secrets_are_never_shown(cluster, node, hook, tmp_path):
    (tmp_path / "token").write_text("hunter2-token\n")
    target(node, "add", "with-token", hook.url, "--auth-token", f"file:{tmp_path}/token")
    target(node, "add", "with-login", hook.url.replace("//", "//user:hunter2@") + "?code=hunter2")

    shown = [node.cli("target", "test", name).stdout for name in ("with-token", "with-login")]

    assert [it["authorization"] for it in hook.headers] == ["Bearer hunter2-token", "Basic dXNlcjpodW50ZXIy"]
    assert hook.messages[0]["Event"] == "s3:TestEvent"
    shown.append(failure(node, "add", "no-topic", f"kafka://user:hunter2@127.0.0.1:{hook.port}"))
    assert "names no topic" in shown[-1]
    for command in (["list"], ["list", "-o", "json"], ["info", "with-login"], ["info", "with-token"]):
        shown.append(cluster.nodes[1].cli("target", *command).stdout)
    assert "hunter2" not in "".join(shown + [it.log_text() for it in cluster.nodes])
    assert "with-token" not in node.cli("key", "list").stdout + node.cli("encryption", "list").stdout
    assert "already exists" in failure(node, "add", "with-token", hook.url)
    assert "does not exist" in failure(node, "test", "missing")


@pytest.mark.lengthy
def test_a_target_is_stored_encrypted_and_survives_a_secret_rotation(new_cluster, hook):
    (node,) = new_cluster(1).nodes
    target(node, "add", "kept", hook.url, "--auth-token", "hunter2")

    for variables in ({"QUORATE_CLUSTER__PREVIOUS_SECRET": node.cluster.secret}, {}):
        node.stop()
        assert not any(b"hunter2" in it.read_bytes() for it in (node.data_dir / "meta").rglob("*") if it.is_file())
        node.write_config(secret=node.cluster.secret[::-1])
        node.variables = variables
        node.start(wait="ready")
        if variables:
            node.cli("secret", "rewrap")

    assert target(node, "test", "kept")["ok"] and hook.headers[0]["authorization"] == "Bearer hunter2"


def test_untrusted_targets_wrong_keys_and_redirects_fail(cluster, node, bucket, hook, new_hook, tmp_path):
    ca, *server = certificates(tmp_path)
    secure = new_hook(tls=tuple(server)).start()
    target(node, "add", "secure", secure.url)
    assert "certificate" in failure(node, "test", "secure")
    target(node, "set", "secure", "--ca-file", ca)
    assert target(node, "test", "secure")["ok"]

    secure.respond, secure.location = lambda _: 307, hook.url
    message = failure(node, "test", "secure")
    assert "307" in message and "text of the receiver" not in message and not hook.headers

    keys = ["--access-key-id", cluster.key[0], "--secret-access-key", "incorrect"]
    assert target(node, "add", "remote", node.endpoint, "--bucket", bucket, *keys)["kind"] == "s3"
    assert "SignatureDoesNotMatch" in failure(node, "test", "remote")
    target(node, "set", "remote", "--secret-access-key", cluster.key[1])
    assert target(node, "test", "remote")["ok"]


def test_events_wait_until_the_certificate_of_the_webhook_is_trusted(node, s3, new_hook, tmp_path):
    ca, *server = certificates(tmp_path)
    secure = new_hook(tls=tuple(server)).start()
    bucket = subscribe(node, secure.url)
    s3.put_object(Bucket=bucket, Key="k", Body=b"x")

    wait_for_target(node, bucket, lambda report: "certificate" in str(report["last_error"]))
    assert not secure.headers
    target(node, "set", bucket, "--ca-file", ca)

    assert [it["key"] for it in secure.wait_for(1)] == ["k"]


def test_a_hot_key_keeps_its_order_when_the_target_moves(cluster, node, s3, new_hook, hook):
    bucket, clients = subscribe(node, new_hook().url), [it.s3() for it in cluster.nodes]
    for size in range(1, 41):
        clients[size % 3].put_object(Bucket=bucket, Key="hot", Body=b"x" * size)
    s3.delete_object(Bucket=bucket, Key="hot")

    wait_for_target(node, bucket, lambda it: it["pending"] >= 41 and it["last_error"])
    assert f"{bucket} (notification, 41 pending)" in failure(node, "remove", bucket)
    kept = refusal(lambda: s3.delete_bucket(Bucket=bucket))
    assert "has not received" in kept["Message"] and "127.0.0.1" not in kept["Message"]
    assert "refused" in wait_for_finding(node, "TARGET_FAILING", bucket)["summary"]
    target(node, "set", bucket, "--url", hook.url)

    assert [it.get("size") for it in hook.wait_for(41)] == [*range(1, 41), None]
    wait_for_target(node, bucket, lambda it: it["pending"] == 0)
    s3.delete_bucket(Bucket=bucket)
    target(node, "remove", bucket)


def test_stuck_keys_and_targets_do_not_block_others(node, s3, hook, new_hook):
    released, down = threading.Event(), new_hook()

    def respond(message):
        key = object_of(message)["key"]
        if key == "hanging":
            released.wait(DELIVERY_SECONDS)
        return 400 if key == "poison" and not released.is_set() else 200

    hook.respond, bucket = respond, subscribe(node, hook.url)
    configure(s3, bucket, rule(f"arn:aws:sqs:::{bucket}"), rule(target(node, "add", f"{bucket}-down", down.url)["arn"]))
    others = [f"k{n}" for n in range(20)]
    for key in ["hanging", "poison", "poison", *others]:
        s3.put_object(Bucket=bucket, Key=key, Body=b"")

    assert {it["key"] for it in hook.wait_for(20)} == set(others)
    released.set()
    assert collections.Counter(it["key"] for it in hook.wait_for(23))["poison"] == 2
    target(node, "remove", f"{bucket}-down", "--force")
    (left,) = s3.get_bucket_notification_configuration(Bucket=bucket)["QueueConfigurations"]
    assert left["QueueArn"] == f"arn:aws:sqs:::{bucket}"


def test_the_allow_list_is_checked_before_each_send(cluster, node, s3, hook):
    bucket = subscribe(node, hook.url, "--allow", f"account:{cluster.key[0]}")
    target(node, "set", bucket, "--allow", "another-bucket")
    s3.put_object(Bucket=bucket, Key="k", Body=b"")

    assert "allow list" in wait_for_target(node, bucket, lambda it: it["last_error"])["last_error"]
    assert not hook.headers
    target(node, "set", bucket, "--allow", f"another-bucket,{bucket}")
    hook.wait_for(1)


def test_a_full_backlog_blocks_writes_or_drops_events(node, s3, new_hook):
    down = new_hook()
    bucket, names, stored = subscribe(node, down.url, "--backlog-limit", 6), map(str, itertools.count()), []

    def put():
        key = next(names)
        try:
            s3.put_object(Bucket=bucket, Key=key, Body=b"")
        except ClientError as error:
            assert error.response["Error"]["Code"] == "SlowDown"
            return False
        stored.append(key)
        return True

    assert all(put() for _ in range(3))
    wait_for_finding(node, "TARGET_BACKLOG_HIGH", bucket)
    assert all(put() for _ in range(3))
    assert "rejected" in wait_for_finding(node, "TARGET_BACKLOG_FULL", bucket)["summary"]
    assert not put() and s3.list_objects_v2(Bucket=bucket)["KeyCount"] == 6

    target(node, "set", bucket, "--overflow", "drop")
    until(put, DELIVERY_SECONDS, lambda: "writes are still blocked")
    assert node.metric("quorate_outbox_dropped_total") == 1
    down.start()
    wait_for_target(node, bucket, lambda it: it["pending"] == 0)
    assert sorted(it["key"] for it in down.wait_for(6)) == stored[:6]


@pytest.mark.needs("mc")
def test_mc_event_with_a_webhook_from_minio_variables(cluster, hook, tmp_path):
    node, arn = cluster.nodes[2], "arn:minio:sqs::PRIMARY:webhook"
    settings = {"ENABLE": "on", "ENDPOINT": hook.url, "AUTH_TOKEN": "Token t"}
    node.stop()
    node.variables = {f"MINIO_NOTIFY_WEBHOOK_{name}_PRIMARY": value for name, value in settings.items()}
    node.start(wait="ready")
    node.variables = {}
    cluster.wait_until_connected()
    for each in cluster.nodes:
        each.wait("cluster")
    target(node, "set", "PRIMARY", "--allow", f"account:{cluster.key[0]}")
    mc = Shell(node.s3_port, cluster.key, tmp_path)

    mc(f"mc mb store/by-mc && mc event add store/by-mc {arn} --suffix .txt")
    (listed,) = mc.json("mc event ls store/by-mc")
    assert (listed["arn"], listed["suffix"]) == (arn, ".txt") and "s3:ObjectAccessed:*" in listed["event"]
    mc("echo hi | mc pipe store/by-mc/a.txt && mc cat store/by-mc/a.txt && mc rm store/by-mc/a.txt")

    def kinds():
        return {it["event"].removeprefix("s3:Object").split(":")[0] for it in hook.objects()}

    until(lambda: kinds() == {"Created", "Accessed", "Removed"}, DELIVERY_SECONDS, lambda: str(hook.objects()))
    assert {it["authorization"] for it in hook.headers} == {"Token t"}
    mc(f"mc event rm store/by-mc {arn} --event put,delete,get --suffix .txt")
    assert mc.json("mc event ls store/by-mc") == []
    mc(f"mc event add store/by-mc {arn} --event ilm && mc event rm store/by-mc --force")


def test_no_event_is_lost_or_invented_when_a_node_and_the_target_fail(cluster, node, s3, hook):
    bucket, victim, stop = subscribe(node, hook.url), cluster.nodes[1], threading.Event()
    attempted, acknowledged = collections.defaultdict(list), collections.defaultdict(list)

    def write(client, keys):
        for number, key in enumerate(itertools.cycle(keys)):
            if stop.wait(0.03):
                return
            body = f"{key} {number}".encode()
            etag = hashlib.md5(body, usedforsecurity=False).hexdigest()
            attempted[key].append(etag)
            with contextlib.suppress(ClientError, BotoCoreError):
                client.put_object(Bucket=bucket, Key=key, Body=body)
                acknowledged[key].append(etag)

    def write_more():
        def total():
            return sum(map(len, list(acknowledged.values())))

        goal = total() + 30
        until(lambda: total() >= goal, DELIVERY_SECONDS, lambda: "writes make no progress")

    with concurrent.futures.ThreadPoolExecutor() as pool:
        writers = [pool.submit(write, it.s3(), [f"{it.number}/{n}" for n in range(4)]) for it in cluster.nodes]
        try:
            for step in (hook.stop, victim.kill, hook.start, lambda: victim.start(wait="ready"), stop.set):
                write_more()
                step()
        finally:
            stop.set()
    for writer in writers:
        writer.result()

    def missing():
        return set(itertools.chain(*acknowledged.values())) - {it["eTag"] for it in hook.objects()}

    until(lambda: not missing(), DELIVERY_SECONDS, lambda: f"no event for {missing()}")
    wait_for_target(node, bucket, lambda it: it["pending"] == 0)
    for key, etags in attempted.items():
        events = [it for it in hook.objects() if it["key"] == key]
        assert {it["eTag"] for it in events} <= set(etags)
        assert [it["sequencer"] for it in events] == sorted(it["sequencer"] for it in events)
        assert [it["eTag"] for it in events if it["eTag"] in acknowledged[key]] == acknowledged[key]
        if events:
            assert s3.head_object(Bucket=bucket, Key=key)["ETag"].strip('"') == events[-1]["eTag"]
