"""`quorate trace`, `quorate top` and `mc admin trace`, used as docs/operations/troubleshooting.md describes."""

import contextlib
import json
import pathlib
import secrets
import shlex
import subprocess
import time
from collections.abc import Callable, Iterator
from typing import Any

import pytest
import urllib3
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.exceptions import ClientError

from cluster import PATIENCE_SECONDS, Cluster, Node, clean_environment, until
from content import KIB, MIB, data
from identities import Account, allow, trust
from kv import Kv
from minio_clients import MC, Shell, sdk

ROOT = ("operator", "correct-horse-battery")
HOSTILE = "a\x1b[2J\n\x9b\u202eb"
ESCAPED = r"a\u{1b}[2J\n\u{9b}\u{202e}b"

web = urllib3.PoolManager(retries=False)


class Command:
    """A running command whose output, including stderr, goes to a file."""

    def __init__(self, arguments: list[str], environment: dict[str, str], directory: pathlib.Path) -> None:
        self.path = directory / secrets.token_hex(4)
        with self.path.open("wb") as output:
            self.process = subprocess.Popen(arguments, env=environment, stdout=output, stderr=output)

    def text(self) -> str:
        return self.path.read_text(errors="replace")

    def sees(self, text: str, repeating: Callable[[], object] = lambda: None) -> None:
        until(lambda: text in self.text(), PATIENCE_SECONDS, lambda: f"no {text!r} in:\n{self.text()}", repeating)

    def records(self) -> list[dict[str, Any]]:
        return [json.loads(line) for line in self.text().split("\n")[:-1] if line.startswith("{")]

    def close(self) -> None:
        self.process.kill()
        self.process.wait()


Run = Callable[[Node | Shell, str], Command]


@pytest.fixture
def run(tmp_path: pathlib.Path) -> Iterator[Run]:
    """Starts `quorate` for a node, or `mc` for a shell."""

    def start(target: Node | Shell, line: str) -> Command:
        if isinstance(target, Shell):
            program, environment = str(MC), target.environment
        else:
            program = target.binary
            environment = clean_environment(
                QUORATE_ADMIN_URL=target.admin_url, QUORATE_ADMIN_TOKEN=target.cluster.token
            )
        command = Command([program, *shlex.split(line)], environment, tmp_path)
        cleanup.callback(command.close)
        if line.startswith("trace"):
            command.sees("Tracing the requests")
        return command

    with contextlib.ExitStack() as cleanup:
        yield start


@pytest.fixture
def account(cluster: Cluster, tmp_path: pathlib.Path) -> Account:
    made = Account(cluster, tmp_path)
    wait_for_bucket(cluster, made.bucket, made.key)
    return made


def wait_for_bucket(cluster: Cluster, bucket: str, key: tuple[str, str] | None = None) -> None:
    clients = [node.s3(key) for node in cluster.nodes]
    until(lambda: all(bucket in str(it.list_buckets()) for it in clients), PATIENCE_SECONDS, cluster.tails)


def attempt(call: Callable[..., object], **arguments: object) -> Callable[[], None]:
    """Returns a function that makes a request which may fail."""

    def request() -> None:
        with contextlib.suppress(ClientError):
            call(**arguments)

    return request


def deny(sid: str, resource: str, action: str = "s3:*", **more: str) -> dict[str, str]:
    return {"Sid": sid, "Effect": "Deny", "Action": action, "Resource": f"arn:aws:s3:::{resource}", **more}


def test_a_denied_upload_at_another_node_names_the_policy_and_statement(
    cluster: Cluster, account: Account, run: Run
) -> None:
    bucket = account.bucket
    policy = allow("s3:PutObject", f"{bucket}/*")
    # The parser drops the statement about another service, which must not shift the numbers.
    policy["Statement"] += [deny("Foreign", "*", "ec2:*"), deny("KeepRaw", f"{bucket}/raw/*")]
    account.run("policy", "create", "uploader", account.file(policy))
    account.run("user", "create", "ann", "--policy", "uploader")
    ann = cluster.nodes[2].s3(account.new_key("ann"))
    trace = run(cluster.nodes[0], f"trace --bucket {bucket} --status 403")

    trace.sees(
        f"AccessDenied: s3:PutObject on arn:aws:s3:::{bucket}/raw/{ESCAPED}: "
        "denied by statement 3 (KeepRaw) of policy uploader of user ann",
        attempt(ann.put_object, Bucket=bucket, Key=f"raw/{HOSTILE}"),
    )

    assert f" n3 403 s3.PutObject {bucket}/raw/{ESCAPED} " in trace.text()
    assert f"{account.name}/user/ann from 127.0.0.1" in trace.text() and trace.text().isascii()
    with pytest.raises(ClientError, match=r"Access Denied$"):
        ann.put_object(Bucket=bucket, Key="raw/1")


@pytest.mark.lengthy
def test_each_kind_of_denial_is_explained(cluster: Cluster, account: Account, run: Run) -> None:
    node, bucket = account.node, account.bucket
    policy = allow(["s3:PutObject", "s3:GetObject"], f"{bucket}/*")
    policy["Statement"] += [deny("NoDrafts", f"{bucket}/draft"), deny("NoValues", "*", "kv:PutValue")]
    sdk(node.s3_port, account.key).policy_add("from-mc", account.file(policy))
    account.run("group", "create", "staff", "--policy", "from-mc")
    account.run("user", "create", "ann", "--group", "staff")
    role = account.run("role", "create", "closed", account.file(trust({"AWS": "123456789012"})))["arn"]
    key, narrow = account.new_key("ann"), allow("s3:ListBucket", bucket)
    narrowed = node.s3(account.new_key("ann", "--policy", account.file(narrow)))
    ann, sts = node.s3(key), account.client("sts", key)
    issued = sts.assume_role(RoleArn="arn:xxx:xxx:xxx:xxxx", RoleSessionName="job", Policy=json.dumps(narrow))
    session = account.client(
        "s3", [issued["Credentials"][it] for it in ("AccessKeyId", "SecretAccessKey", "SessionToken")]
    )
    frozen = {"Statement": [deny("Frozen", f"{bucket}/frozen", Principal="*")]}
    account.s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps(frozen))
    account.s3.put_public_access_block(Bucket=bucket, PublicAccessBlockConfiguration={"BlockPublicAcls": True})
    trace, place = run(node, "trace --status 403"), {"Bucket": bucket, "Key": "new"}

    for cause, request in {
        "denied by statement 2 (NoDrafts) of policy from-mc of group staff": attempt(
            ann.put_object, Bucket=bucket, Key="draft"
        ),
        "denied by statement 3 (NoValues) of policy from-mc": lambda: Kv(node, key, signed=True).put(bucket, "k", b"v"),
        "new: not allowed by policy from-mc of group staff": attempt(ann.delete_object, **place),
        "s3:CreateBucket on arn:aws:s3:::another: not allowed by policy from-mc": attempt(
            ann.create_bucket, Bucket="another"
        ),
        "user/bob: not allowed by policy from-mc": attempt(account.client("iam", key).create_user, UserName="bob"),
        "not allowed by the trust policy": attempt(sts.assume_role, RoleArn=role, RoleSessionName="job"),
        "not allowed by the policy of the access key": attempt(narrowed.put_object, **place),
        "not allowed by the session policy": attempt(session.put_object, **place),
        "denied by statement 1 (Frozen) of the bucket policy": attempt(
            account.s3.delete_objects, Bucket=bucket, Delete={"Objects": [{"Key": "frozen"}]}
        ),
        "the bucket belongs to another account": attempt(node.s3(cluster.key).put_object, **place),
        "the request is not signed": lambda: web.request("PUT", f"{node.endpoint}/{bucket}/new"),
        "BlockPublicAcls is set": attempt(account.s3.put_object, ACL="public-read", **place),
    }.items():
        assert cause not in trace.text()
        trace.sees(cause, request)


def test_filters_select_requests_and_no_secret_is_shown(cluster: Cluster, account: Account, run: Run) -> None:
    bucket, node = account.bucket, cluster.nodes[1]
    expected = {
        "--prefix logs/": ["ListObjectsV2", "PutObject"],
        f"--access-key {cluster.key[0]}": ["DeleteObject"],
        "--status 404,5xx": ["HeadObject"],
        "--status 2xx --prefix rep": ["GetObject"],
    }
    start = f"trace -o json --bucket {bucket}"
    traces = {flags: run(account.node, f"{start} --count {len(it)} {flags}") for flags, it in expected.items()}
    everything, s3 = run(account.node, f"{start} --count 7"), node.s3(account.key)
    url = s3.generate_presigned_url("get_object", {"Bucket": bucket, "Key": "report"})

    attempt(s3.head_object, Bucket="another-bucket", Key="logs/1")()
    assert web.request("GET", url.replace("?", "%3F")).status == 403
    attempt(node.s3(account.key[::-1]).get_bucket_acl, Bucket=bucket)()
    s3.put_object(Bucket=bucket, Key=f"logs/{HOSTILE}", Body=b"12345")
    s3.list_objects_v2(Bucket=bucket, Prefix="logs/2026")
    attempt(node.s3().delete_object, Bucket=bucket, Key="report")()
    attempt(s3.head_object, Bucket=bucket, Key="absent")()
    assert web.request("GET", url).status == 200

    assert [it.process.wait(PATIENCE_SECONDS) for it in (everything, *traces.values())] == [0] * 5
    assert {flags: sorted(it["operation"] for it in trace.records()) for flags, trace in traces.items()} == expected
    (put,) = (it for it in everything.records() if it["operation"] == "PutObject")
    assert (put["node"], put["target"], put["bytes_received"]) == ("n2", f"{bucket}/logs/{HOSTILE}", 5)
    text = everything.text()
    assert text.isascii() and account.key[1] not in text and url.split("X-Amz-Signature=")[1] not in text


def test_top_adds_up_the_requests_of_all_nodes(cluster: Cluster, account: Account, run: Run) -> None:
    bucket, clients = account.bucket, [node.s3(account.key) for node in cluster.nodes]
    sessions = {by: secrets.randbits(60) for by in ("bucket", "key", "principal", "client")}
    counts: dict[str, int] = {}

    def poll(end: bool = False) -> dict[str, int]:
        for by, session in sessions.items():
            query = {"session": session, "by": by, "filter": {"bucket": bucket}, "end": end}
            headers = {"authorization": f"Bearer {cluster.token}"}
            for row in web.request("POST", f"{account.node.admin_url}/v1/trace", json=query, headers=headers).json()[
                "top"
            ]:
                counts[row["name"]] = counts.get(row["name"], 0) + row["requests"]
        return counts

    def flood() -> None:
        for client in clients:
            client.head_object(Bucket=bucket, Key="report")

    poll()
    flood()
    attempt(cluster.nodes[1].s3().head_object, Bucket=bucket, Key="x")()
    expected = {bucket: 4, f"{bucket}/report": 3, f"{bucket}/x": 1, account.name: 3, "e2e": 1, "127.0.0.1": 4}
    until(lambda: poll() == expected, PATIENCE_SECONDS, lambda: str(counts))
    poll(end=True)

    def is_first() -> bool:
        top = run(account.node, "top --by principal --interval 1s")
        top.sees("(total)", flood)
        return top.text().splitlines()[1].endswith(account.name)

    until(is_first, PATIENCE_SECONDS, lambda: "the flooding account is not in the first row")


@pytest.mark.lengthy
def test_a_slow_request_leads_to_the_slow_disk_or_the_slow_client(tmp_path: pathlib.Path, run: Run) -> None:
    library, disk = tmp_path / "slow_disk.so", tmp_path / "disk2"
    subprocess.run(
        ["cc", "-shared", "-fPIC", "-o", library, pathlib.Path(__file__).with_name("slow_disk.c")], check=True
    )
    disk.mkdir()
    with contextlib.closing(Cluster(3)) as cluster:
        first, second, third = cluster.nodes
        third.variables = {"LD_PRELOAD": str(library), "QUORATE_NODE__DISKS": str(disk)}
        s3 = cluster.start().nodes[0].s3()
        s3.create_bucket(Bucket="photos")
        wait_for_bucket(cluster, "photos")
        text, records = (run(first, f"trace --min-duration 300ms -o {it}") for it in ("table", "json"))

        def upload(node: Node, size: int) -> Callable[[], None]:
            return attempt(node.s3().put_object, Bucket="photos", Key=f"{node.number}-{size}", Body=data("photo", size))

        def waits_for(key: str, wanted: tuple[str | None, ...], request: Callable[[], object]) -> None:
            def is_seen() -> bool:
                longest = (it["waits"][0] for it in records.records() if it["target"] == f"photos/{key}")
                return wanted in [(it["kind"], it["node"], it["disk"]) for it in longest]

            until(is_seen, PATIENCE_SECONDS, records.text, request)

        def trickle() -> Iterator[bytes]:
            time.sleep(0.6)
            yield b"late"

        url = s3.generate_presigned_url("put_object", {"Bucket": "photos", "Key": "late"})
        waits_for(
            "late",
            ("client", None, None),
            lambda: web.request("PUT", url, body=trickle(), headers={"content-length": "4"}),
        )

        # The two other replicas hide the disk from clients until one of them stops.
        (disk / "slow").touch()
        text.sees(f"ms disk write on n3:{disk}\n", upload(first, 64 * KIB))
        second.kill()
        text.sees("requests are missing from n2: the node is down")
        for size in (65 * KIB, 2 * MIB):
            waits_for(f"1-{size}", ("peer_data", "n3", None), upload(first, size))
            waits_for(f"3-{size}", ("disk_write", "n3", str(disk)), upload(third, size))
        text.sees("ms peer data on n3")
        (disk / "slow").unlink()
        first.cli("bucket", "set", "photos", "--write-bandwidth", "64KiB")
        waits_for(f"1-{128 * KIB}", ("rate_limit", None, None), upload(first, 128 * KIB))
        (third.data_dir / "slow").touch()
        text.sees(f"ms metadata write on n3:{third.data_dir}\n", upload(first, 1))
        flags = [[wait["unfinished"] for wait in it["waits"]] for it in records.records()]
        assert flags == [sorted(it) for it in flags]


def rejection(node: Node, key: tuple[str, str], query: str, status: int) -> str:
    """Returns the message with which MinIO's admin API rejects a trace."""
    request = AWSRequest("GET", f"{node.endpoint}/minio/admin/v3/trace?{query}")
    S3SigV4Auth(Credentials(*key), "s3", "us-east-1").add_auth(request)
    with web.request("GET", request.url, headers=dict(request.headers), preload_content=False) as response:
        assert response.status == status
        return response.json()["Message"]


@pytest.mark.lengthy
@pytest.mark.needs("mc")
def test_mc_admin_trace_shows_all_nodes_to_the_root_credential_only(tmp_path: pathlib.Path, run: Run) -> None:
    with contextlib.closing(Cluster(2)) as cluster:
        first, second = cluster.nodes
        first.variables = {"QUORATE_ROOT_ACCESS_KEY_ID": ROOT[0], "QUORATE_ROOT_SECRET_ACCESS_KEY": ROOT[1]}
        s3, mc = cluster.start().nodes[1].s3(), Shell(first.s3_port, ROOT, tmp_path)
        s3.create_bucket(Bucket="photos")
        s3.put_bucket_policy(
            Bucket="photos", Policy=json.dumps({"Statement": [deny("Raw", "photos/raw/*", Principal="*")]})
        )
        mc("mc admin user add store ann correct-horse && mc admin policy attach store consoleAdmin --user ann")
        # `mc` discards the body of an error response to this request, so the test sends it too.
        for key in (cluster.key, ("ann", "correct-horse")):
            assert "Unable to listen" in Shell(first.s3_port, key, tmp_path).fails("mc admin trace store")
            assert "root credential" in rejection(first, key, "s3=true", 403)
        assert "only calls of the type s3" in rejection(first, ROOT, "s3=false&scanner=true", 501)

        def requests() -> None:
            s3.head_bucket(Bucket="photos")
            attempt(s3.put_object, Bucket="photos", Key=f"raw/{HOSTILE}")()

        slow, plain = run(mc, "admin trace --response-duration 1m store"), run(mc, "admin trace store")
        plain.sees(f"[403 Forbidden] s3.PutObject n2/photos/raw/{ESCAPED}", requests)
        plain.sees("[200 OK] s3.HeadBucket n2/photos", requests)
        for flags in (
            "--errors",
            "--status-code 403",
            "--method PUT --node n2",
            "--funcname s3.PutObject",
            "--path photos/raw/*",
        ):
            verbose = run(mc, f"admin trace --verbose {flags} store")
            verbose.sees("denied by statement 1 (Raw) of the bucket policy", requests)
            assert "HeadBucket" not in verbose.text() and "\x1b" not in verbose.text()
        assert "photos" not in slow.text()

        made = json.loads(first.cli("user", "key", "create", "--for-account", "-o", "json").stdout)
        revoked = run(
            Shell(first.s3_port, (made["access_key_id"], made["secret_access_key"]), tmp_path), "admin trace store"
        )
        revoked.sees("HeadBucket", requests)
        mc(f"mc admin accesskey rm store {made['access_key_id']}")
        assert revoked.process.wait(PATIENCE_SECONDS) != 0
        second.kill()
        plain.sees("requests are missing from n2")
