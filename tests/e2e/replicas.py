"""Support for the tests of bucket replication: targets, rules, status, and a relay that injects faults."""

import http.client
import http.server
import json
import secrets
import subprocess
import threading
import time
from collections.abc import Callable
from typing import Any

from cluster import BINARY, Node, clean_environment, until

PATIENCE_SECONDS = 120
ENABLED = {"Status": "Enabled"}
MIB = 1 << 20


def new_bucket(s3: Any, versioned: bool = False, **options: Any) -> str:
    """Creates a bucket and returns its name."""
    name = f"t-{secrets.token_hex(6)}"
    s3.create_bucket(Bucket=name, **options)
    if versioned:
        s3.put_bucket_versioning(Bucket=name, VersioningConfiguration=ENABLED)
    return name


def add_target(node: Node, url: str, bucket: str, key: tuple[str, ...], *flags: str) -> str:
    """Adds an S3 target that has the name of the remote bucket, and returns its ARN."""
    credentials = ["--access-key-id", key[0], f"--secret-access-key={key[1]}"]
    flags += () if "--allow" in flags else ("--allow", "*")
    added = node.cli("target", "add", bucket, url, "--bucket", bucket, *credentials, *flags, "-o", "json")
    return str(json.loads(added.stdout)["arn"])


def rule(arn: str, **elements: Any) -> dict[str, Any]:
    """Returns a rule for all objects and delete markers. `elements` adds or replaces elements."""
    basic = {"ID": "all", "Priority": 1, "Status": "Enabled", "Filter": {}, "DeleteMarkerReplication": ENABLED}
    return {**basic, "Destination": {"Bucket": arn}, **elements}


def replicate(s3: Any, bucket: str, *rules: dict[str, Any]) -> None:
    """Replaces the replication configuration of a bucket."""
    s3.put_bucket_replication(Bucket=bucket, ReplicationConfiguration={"Role": "", "Rules": list(rules)})


def state(node: Node, bucket: str) -> Any:
    """Returns the replication state of a bucket that has one target."""
    (only,) = json.loads(node.cli("replication", "status", bucket, "-o", "json").stdout)["replications"]
    return only


def await_state(node: Node, bucket: str, condition: Callable[[Any], object]) -> Any:
    """Waits until the replication state satisfies `condition`, and returns that state."""
    latest = None

    def holds() -> bool:
        nonlocal latest
        latest = state(node, bucket)
        return bool(condition(latest))

    until(holds, PATIENCE_SECONDS, lambda: f"the replication state stayed {latest}")
    return latest


def catch_up(node: Node, bucket: str) -> Any:
    """Waits until the destination has received every change, and returns the replication state."""
    return await_state(node, bucket, lambda found: found["caught_up"])


def is_settled(found: Any) -> bool:
    """Returns whether every change has been delivered or has failed permanently."""
    is_idle = not found["pending"] and not found["backfill"]
    return bool(found["caught_up"] or (is_idle and found["condition"] == "incomplete"))


def settle(node: Node, bucket: str) -> Any:
    """Waits until no change is left to deliver, and returns the replication state."""
    found = await_state(node, bucket, is_settled)
    assert found["caught_up"] == (found["last_error"] is None), found
    return found


def verify(node: Node, bucket: str, *flags: str) -> tuple[int, dict[str, str]]:
    """Returns the exit code of a verification, and the kind of each difference by key."""
    run = node.cli("replication", "verify", bucket, *flags, "-o", "json", check=False)
    assert run.stdout, run.stderr
    (target,) = json.loads(run.stdout)["targets"]
    assert target["error"] is None, target
    return run.returncode, {found["key"]: found["kind"] for found in target["differences"]}


def end_second() -> str:
    """Waits for the end of the current second, and returns it as a time for `restore`."""
    now = time.time()
    time.sleep(1.05 - now % 1)
    return f"@{int(now)}"


def restore(node: Node, bucket: str, to: str, *flags: str, key: tuple[str, str] | None = None) -> int:
    """Returns the exit code of `quorate bucket restore`."""
    access, secret = key or node.cluster.key
    variables = clean_environment(
        AWS_ACCESS_KEY_ID=access, AWS_SECRET_ACCESS_KEY=secret, AWS_ENDPOINT_URL=node.endpoint
    )
    command = [BINARY, "bucket", "restore", bucket, "--to", to, *flags]
    return subprocess.run(command, env=variables, check=False).returncode


def health_codes(node: Node, bucket: str) -> set[str]:
    """Returns the codes of the health findings that name a bucket."""
    findings = json.loads(node.cli("status", "-o", "json", check=False).stdout)["health"]["findings"]
    return {it["code"] for it in findings if bucket in it["summary"]}


def status_of(s3: Any, bucket: str, key: str, **options: Any) -> Any:
    """Returns the value of `x-amz-replication-status`, or None."""
    return s3.head_object(Bucket=bucket, Key=key, **options).get("ReplicationStatus")


def put_parts(s3: Any, bucket: str, key: str, sizes: list[int]) -> bytes:
    """Creates a multipart object with parts of these sizes, and returns its data."""
    where = {"Bucket": bucket, "Key": key}
    where["UploadId"] = s3.create_multipart_upload(**where)["UploadId"]
    bodies = [secrets.token_bytes(size) for size in sizes]
    parts = [
        {"PartNumber": number, "ETag": s3.upload_part(**where, PartNumber=number, Body=body)["ETag"]}
        for number, body in enumerate(bodies, 1)
    ]
    s3.complete_multipart_upload(**where, MultipartUpload={"Parts": parts})
    return b"".join(bodies)


class Relay:
    """An HTTP relay to a loopback port. `fault` maps a method and a path to one of these treatments:

    - None forwards the request.
    - "reject" responds with 503 and does not forward the request.
    - "lose response" forwards the request and then responds with 503.

    `rewrite` changes the body of each response to a GET.
    """

    def __init__(self, port: int) -> None:
        self.fault: Callable[[str, str], str | None] = lambda _method, _path: None
        self.rewrite: Callable[[bytes], bytes] = lambda body: body
        self.forwarded: list[tuple[str, str]] = []
        relay = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def relay(self) -> None:
                body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
                fault = relay.fault(self.command, self.path)
                status, headers, answer = 503, [("Content-Length", "0")], b""
                if fault != "reject":
                    upstream = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
                    upstream.request(self.command, self.path, body, dict(self.headers))
                    response = upstream.getresponse()
                    received = response.read()
                    upstream.close()
                    relay.forwarded.append((self.command, self.path))
                    if fault is None:
                        status, headers, answer = response.status, response.getheaders(), received
                if self.command == "GET":
                    answer = relay.rewrite(answer)
                    headers = [it for it in headers if it[0].lower() != "content-length"]
                    headers.append(("Content-Length", str(len(answer))))
                self.send_response_only(status)
                for name, value in headers:
                    if name.lower() not in ("transfer-encoding", "connection"):
                        self.send_header(name, value)
                self.end_headers()
                self.wfile.write(answer)

            do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = relay  # noqa: N815 (the names that http.server calls)

        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server.server_port}"
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def close(self) -> None:
        """Stops the relay."""
        self.server.shutdown()
        self.server.server_close()
