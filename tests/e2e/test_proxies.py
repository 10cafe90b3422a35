"""What the manual's recipes for proxies promise."""

import contextlib
import gzip
import http.client
import json
import pathlib
import shutil
import ssl
import time
from collections.abc import Callable

import pytest

from iam_accounts import enable_acls
from cluster import FEW_PARTITIONS, Cluster, until
from content import MIB, data
from programs import run
from proxies import DOMAIN, START, Proxy, program

pytestmark = [pytest.mark.lengthy, pytest.mark.needs("proxies")]

ODD_KEYS = [
    "a b+c%2Fd",
    "a//b",
    "//a",
    "folder/",
    "a/./b",
    "a/../b",
    "ü/ß€😀",
    "a?b&c=d#e",
    "~a!'()*:@,$;=\\\"<>|^`{}",
]


@pytest.fixture(scope="module")
def cluster(new_module_cluster):
    return new_module_cluster(3, s3_config='trusted_proxies = ["127.0.0.1"]')


@pytest.fixture(scope="module")
def s3(cluster):
    return cluster.nodes[0].s3()


@pytest.fixture(scope="module")
def proxies(cluster, loopback_names, tmp_path_factory):
    """All that are installed, by the language of their configuration."""
    installed = [language for language in START if program(language)]
    with contextlib.ExitStack() as ends:
        made = {}
        for language in installed:
            made[language] = Proxy(language, cluster, tmp_path_factory.mktemp(language))
            ends.callback(made[language].end)
        for proxy in made.values():
            proxy.wait(cluster)
        yield made


@pytest.fixture(params=START)
def proxy(request, proxies):
    if request.param not in proxies:
        pytest.skip(f"{START[request.param][0]} is not installed")
    return proxies[request.param]


def get(proxy, path, source="127.0.0.1", **headers):
    """What is answered to a request as it is written here, from an address of this machine."""
    context = ssl.create_default_context(cafile=proxy.certificate)
    peer = http.client.HTTPSConnection("127.0.0.1", proxy.port, timeout=30, source_address=(source, 0), context=context)
    with contextlib.closing(peer):
        peer.putrequest("GET", path, skip_host=True, skip_accept_encoding=True)
        for name, value in {"Host": f"{DOMAIN}:{proxy.port}", **headers}.items():
            peer.putheader(name.replace("_", "-"), value)
        peer.endheaders()
        answer = peer.getresponse()
        return answer.status, answer.read()


@pytest.mark.parametrize("style", ["path", "virtual"])
def test_keys_bodies_and_headers_pass_a_proxy_unchanged(cluster, bucket, proxy, style):
    through, direct = proxy.client(cluster, style=style), cluster.nodes[1].s3()
    bodies = {key: key.encode() for key in ODD_KEYS}
    bodies |= {"big": data("big", 9 * MIB), "empty": b"", "packed": gzip.compress(b"x" * 9999)}

    for key, body in bodies.items():
        encoding = {"ContentEncoding": "gzip"} if key == "packed" else {}
        metadata = {"a_b": "1", "c.d": "2"}
        through.put_object(Bucket=bucket, Key=key, Body=body, Metadata=metadata, **encoding)

    for key, body in bodies.items():
        assert direct.get_object(Bucket=bucket, Key=key)["Body"].read() == body, key
        answer = through.get_object(Bucket=bucket, Key=key)
        assert answer["Body"].read() == body, key
        # Caddy writes the names of headers with capitals.
        assert {k.lower(): v for k, v in answer["Metadata"].items()} == metadata
    listed = through.list_objects_v2(Bucket=bucket)["Contents"]
    assert {item["Key"] for item in listed} == set(bodies)


def test_a_rejected_upload_does_not_affect_the_next_request(cluster, bucket, proxy):
    client = proxy.client(cluster)

    with pytest.raises(client.exceptions.NoSuchBucket):
        client.put_object(Bucket="no-such-bucket", Key="k", Body=b"x")

    assert client.list_objects_v2(Bucket=bucket)["KeyCount"] == 0


def test_caddy_does_not_ask_for_the_body_of_a_rejected_upload(proxies: dict[str, Proxy]) -> None:
    """Otherwise, Caddy can close the connection while the client sends, and the client never sees the error."""
    proxy = proxies["caddyfile"]
    context = ssl.create_default_context(cafile=proxy.certificate)
    headers = {"Host": f"{DOMAIN}:{proxy.port}", "Expect": "100-continue", "Content-Length": "1"}
    with contextlib.closing(http.client.HTTPSConnection("127.0.0.1", proxy.port, timeout=30, context=context)) as peer:
        peer.request("PUT", "/no-such-bucket/k", headers=headers)
        assert peer.sock.recv(12) == b"HTTP/1.1 404"


def test_what_is_stored_packed_stays_packed_behind_a_proxy(cluster, bucket, proxy):
    client, body = proxy.client(cluster), gzip.compress(b"x" * 9999)
    enable_acls(client, bucket)
    client.put_object(Bucket=bucket, Key="k", Body=body, ContentEncoding="gzip", ACL="public-read")

    assert get(proxy, f"/{bucket}/k") == (200, body)


def test_a_proxy_speaks_http_2_to_clients(cluster, bucket, proxy, tmp_path):
    if not shutil.which("curl"):
        pytest.skip("curl is not installed")
    (tmp_path / "k").write_bytes(data("k", 3 * MIB))
    url = proxy.client(cluster).generate_presigned_url("put_object", {"Bucket": bucket, "Key": "k"})
    curl = ["curl", "-sS", "--http2", "--cacert", proxy.certificate, "-w", "%{http_version} %{http_code}"]

    assert run([*curl, "-T", tmp_path / "k", url]) == "2 200"
    body = cluster.nodes[2].s3().get_object(Bucket=bucket, Key="k")["Body"].read()
    assert body == data("k", 3 * MIB)


def test_policies_see_the_client_and_not_the_proxy(cluster, bucket, proxy):
    client = proxy.client(cluster)
    client.put_object(Bucket=bucket, Key="k", Body=b"for some")
    condition = {
        "IpAddress": {"aws:SourceIp": "127.0.0.2"},
        "Bool": {"aws:SecureTransport": "true"},
    }
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject"}
    statement |= {"Resource": f"arn:aws:s3:::{bucket}/*", "Condition": condition}
    policy = json.dumps({"Version": "2012-10-17", "Statement": [statement]})
    client.put_bucket_policy(Bucket=bucket, Policy=policy)

    assert get(proxy, f"/{bucket}/k", "127.0.0.2") == (200, b"for some")
    assert get(proxy, f"/{bucket}/k", "127.0.0.3")[0] == 403
    assert get(proxy, f"/{bucket}/k", "127.0.0.3", X_Forwarded_For="127.0.0.2")[0] == 403


def test_a_node_that_dies_is_left_out_within_seconds(cluster, bucket, proxies):
    clients = [proxy.client(cluster) for proxy in proxies.values()]
    cluster.nodes[2].kill()
    died = time.monotonic()

    def serves(client):
        """Whether each node would have had its turn."""
        try:
            for number in range(6):
                client.put_object(Bucket=bucket, Key=f"{number}", Body=b"")
        except Exception:  # noqa: BLE001 - clients try again, too
            return False
        return True

    for client in clients:
        until(lambda c=client: serves(c), 10, lambda: "a dead node still gets requests")
    assert time.monotonic() - died < 10


def test_the_key_value_proxy_passes_bearer_tokens_and_repeats_no_write(
    new_cluster: Callable[..., Cluster], tmp_path: pathlib.Path, request: pytest.FixtureRequest
) -> None:
    cluster = new_cluster(3, s3_config='trusted_proxies = ["127.0.0.1"]', partitions=FEW_PARTITIONS)
    proxy = Proxy("nginx", cluster, tmp_path, "## The key-value API")
    request.addfinalizer(proxy.end)
    context = ssl.create_default_context(cafile=proxy.certificate)

    def send(method: str, path: str, body: bytes = b"", **headers: str) -> tuple[int, bytes]:
        peer = http.client.HTTPSConnection("127.0.0.1", proxy.port, timeout=60, context=context)
        with contextlib.closing(peer), contextlib.suppress(ConnectionRefusedError):
            peer.request(method, f"/kv/v1/{path}", body, {"Authorization": "Bearer " + ":".join(cluster.key)} | headers)
            response = peer.getresponse()
            return response.status, response.read()
        return 0, b""

    until(lambda: send("PUT", "shop?kv=strong")[0] in (200, 201), 30, proxy.log.read_text, proxy.must_be_alive)
    assert send("PUT", "shop/a//b", b"blue")[0] == 204
    assert send("GET", "shop/a//b?wait=1") == (200, b"blue")
    assert send("POST", "shop", b'{"operations": [{"op": "get", "key": "a"}]}'.ljust(4 * MIB))[0] == 200
    assert b"invalid_context" in send("PUT", "shop/a", b"x", **{"X-Quorate-Context": "A" * 16384})[1]

    # By default, nginx would hide this failure by sending the PUT to another node.
    cluster.nodes[2].kill()
    until(lambda: send("PUT", "shop/c", b"x")[0] == 502, 30, proxy.log.read_text)
    until(lambda: send("GET", "shop/a//b") == (200, b"blue"), 30, proxy.log.read_text)
