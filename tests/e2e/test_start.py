"""Nodes without a configuration file: variables alone start them, found their cluster and make what is first."""

import signal
import socket
import subprocess

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

from cluster import BINARY, PATIENCE_SECONDS, REGION, clean_environment, free_port, until


class Bare:
    """A node that only variables tell anything."""

    def __init__(self, folder, **said):
        self.folder = folder
        self.s3 = f"127.0.0.1:{free_port()}"
        self.peer = f"127.0.0.1:{free_port(socket.SOCK_DGRAM)}"
        self.log = folder.with_suffix(".log")
        self.process = None
        self.said = {
            "QUORATE_NODE__DATA_DIR": str(folder),
            "QUORATE_S3__LISTEN": self.s3,
            "QUORATE_KV__LISTEN": f"127.0.0.1:{free_port()}",
            "QUORATE_ADMIN__LISTEN": f"127.0.0.1:{free_port()}",
            "QUORATE_PEER__LISTEN": self.peer,
            **said,
        }

    def start(self):
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(
                [BINARY, "server"],
                stdout=log,
                stderr=subprocess.STDOUT,
                stdin=subprocess.DEVNULL,
                env=clean_environment(**self.said),
            )

    def ready(self):
        def message():
            return f"not ready: {self.run('health').stderr}\n{self.log.read_text()}"

        until(lambda: self.run("health").returncode == 0, PATIENCE_SECONDS, message, self.must_run)

    def must_run(self):
        assert self.process.poll() is None, self.log.read_text()

    def run(self, *arguments):
        """The binary with the variables of the node, as `docker exec` runs it."""
        return subprocess.run(
            [BINARY, *arguments],
            env=clean_environment(**self.said),
            capture_output=True,
            text=True,
            timeout=30,
            check=False,
        )

    def stop(self):
        if self.process and self.process.poll() is None:
            # The second signal skips the drain.
            self.process.send_signal(signal.SIGINT)
            self.process.send_signal(signal.SIGTERM)
        return self.process and self.process.wait(timeout=20)

    def client(self, key, secret):
        return boto3.client(
            "s3",
            endpoint_url=f"http://{self.s3}",
            region_name=REGION,
            aws_access_key_id=key,
            aws_secret_access_key=secret,
            config=Config(retries={"total_max_attempts": 1}, proxies={}),
        )


@pytest.fixture
def bare(tmp_path):
    made = []

    def make(**said):
        made.append(Bare(tmp_path / f"data-{len(made)}", **said))
        return made[-1]

    yield make
    for node in made:
        node.stop()


def buckets(client):
    return [bucket["Name"] for bucket in client.list_buckets()["Buckets"]]


def test_what_minio_is_told_starts_a_node_and_its_secret_can_be_changed(bare):
    node = bare(
        MINIO_ROOT_USER="minioadmin", MINIO_ROOT_PASSWORD="12345678", MINIO_DEFAULT_BUCKETS="one,two"
    )
    assert node.run("health").returncode == 1
    node.start()
    node.ready()
    s3 = node.client("minioadmin", "12345678")
    assert buckets(s3) == ["one", "two"]
    s3.put_object(Bucket="one", Key="k", Body=b"kept")
    assert "one" in node.run("bucket", "list").stdout, "the token is that of the data folder"

    second = node.run("server")
    assert second.returncode == 1 and "is in use" in second.stderr and "LISTEN" in second.stderr
    assert "ready" not in second.stdout
    assert node.stop() == 0

    node.said["MINIO_ROOT_PASSWORD"] = "another secret"
    node.start()
    node.ready()
    with pytest.raises(ClientError, match="SignatureDoesNotMatch"):
        s3.list_buckets()
    s3 = node.client("minioadmin", "another secret")
    assert s3.get_object(Bucket="one", Key="k")["Body"].read() == b"kept"


def test_a_node_that_nobody_told_anything_draws_a_credential_and_prints_it_when_asked(bare):
    node = bare()
    assert "no node has been started" in node.run("env").stderr
    node.start()
    node.ready()
    lines = node.run("env").stdout
    said = dict(word.split("=", 1) for word in lines.split() if "=" in word)

    assert said["AWS_ENDPOINT_URL"] == f"http://{node.s3}"
    s3 = node.client(said["AWS_ACCESS_KEY_ID"], said["AWS_SECRET_ACCESS_KEY"])
    s3.create_bucket(Bucket="first")
    assert said["AWS_SECRET_ACCESS_KEY"] not in node.log.read_text()


def test_three_nodes_found_their_cluster_once_all_are_there(bare):
    said = {
        "QUORATE_CLUSTER__EXPECT": "3",
        "QUORATE_CLUSTER__SECRET": "the same for all of them",
        "QUORATE_ROOT_ACCESS_KEY_ID": "ada",
        "QUORATE_ROOT_SECRET_ACCESS_KEY": "12345678",
        "QUORATE_BUCKETS": "shared",
    }
    nodes = [bare(**said, QUORATE_NODE__NAME=f"q{number}") for number in (1, 2, 3)]
    for node in nodes:
        node.said["QUORATE_CLUSTER__PEERS"] = ",".join(each.peer for each in nodes)
    first, second, third = nodes
    first.start()
    second.start()
    waits = f"no response from: {third.peer}"
    until(lambda: waits in first.log.read_text(), PATIENCE_SECONDS, first.log.read_text)
    assert first.run("health").returncode == 1

    third.start()
    for node in nodes:
        node.ready()

    for node in nodes:
        s3 = node.client("ada", "12345678")
        assert buckets(s3) == ["shared"]
        s3.put_object(Bucket="shared", Key=node.peer, Body=b"x")
