"""One client cannot hold every request slot, and a server has one set of limits for all of its disks."""

import contextlib
import pathlib
import socket
import time
import urllib.parse
from collections.abc import Callable
from typing import Any

from botocore.exceptions import ClientError

from cluster import Cluster, until
from content import MIB, data
from iam_accounts import Account, allow, policy
from servers import Server

SLOTS = 16


def stall(open_sockets: contextlib.ExitStack, method: str, address: str, source: str = "127.0.0.1") -> int:
    """Starts a transfer that makes no progress, and returns the first status that it receives."""
    url, peer = urllib.parse.urlsplit(address), open_sockets.enter_context(socket.socket())
    peer.settimeout(30)
    peer.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    peer.bind((source, 0))
    peer.connect((url.hostname, url.port))
    upload = "Content-Type: application/json\r\nContent-Length: 1000\r\nExpect: 100-continue\r\n"
    body = "" if method == "GET" else upload
    peer.sendall(f"{method} {url.path}?{url.query} HTTP/1.1\r\nHost: {url.netloc}\r\n{body}\r\n".encode())
    return int(peer.recv(12, socket.MSG_WAITALL)[-3:])


def link(s3: Any, operation: str, bucket: str, key: str) -> str:
    return str(s3.generate_presigned_url(operation, {"Bucket": bucket, "Key": key}))


def test_slow_downloads_leave_slots_to_other_clients(new_cluster: Callable[..., Cluster]) -> None:
    (node,) = new_cluster(1, more_config=f"[limits]\nrequests = {SLOTS}\n").nodes
    account = Account(node)
    bucket = account.bucket()
    account.s3.put_object(Bucket=bucket, Key="large", Body=data("large", 24 * MIB))
    public = {**allow("s3:GetObject", f"arn:aws:s3:::{bucket}/*"), "Principal": "*"}
    account.s3.put_bucket_policy(Bucket=bucket, Policy=policy(public))
    slow, other = (link(node.s3(account.user(it, allow("*"))), "get_object", bucket, "large") for it in ("a", "b"))
    anonymous = f"{node.endpoint}/{bucket}/large"

    for first, second in [(slow, other), (anonymous, anonymous)]:
        with contextlib.ExitStack() as sockets:
            assert [stall(sockets, "GET", first) for _ in range(SLOTS)] == [200] * 12 + [503] * 4
            assert stall(sockets, "GET", second, "127.0.0.2") == 200
            node.s3().list_buckets()
        until(lambda: node.metric("quorate_http_connections") <= 8, 30, lambda: "the downloads have ended")


def test_unfinished_sign_ins_leave_slots_to_other_clients(new_cluster: Callable[..., Cluster]) -> None:
    (node,) = new_cluster(1, more_config=f"[limits]\nrequests = {SLOTS}\n").nodes

    with contextlib.ExitStack() as sockets:
        statuses = [stall(sockets, "POST", f"{node.admin_url}/console/api/session") for _ in range(SLOTS)]
        assert statuses == [100] * 12 + [503] * 4
        node.cli("bucket", "list")


def test_a_server_has_one_share_and_one_rate_limit(tmp_path: pathlib.Path) -> None:
    with Server(tmp_path, env={"QUORATE_LIMITS__REQUESTS": str(SLOTS)}) as server:
        s3 = server.s3()
        s3.create_bucket(Bucket="shared")
        with contextlib.ExitStack() as sockets:
            statuses = [stall(sockets, "PUT", link(s3, "put_object", "shared", f"k{it}")) for it in range(SLOTS)]
            assert statuses == [100] * 12 + [503] * 4
            s3.list_buckets()

        server.cli("bucket", "set", "shared", "--read-rate", "1")
        started, admitted = time.monotonic(), 0
        for number in range(32):
            try:
                s3.get_object(Bucket="shared", Key=f"k{number}")
            except ClientError as error:
                admitted += error.response["Error"]["Code"] == "NoSuchKey"
        assert 1 <= admitted <= 1 + time.monotonic() - started
