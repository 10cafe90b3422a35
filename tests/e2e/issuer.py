"""A small OpenID Connect issuer on loopback, and the calls that exchange its tokens for credentials."""

import base64
import functools
import hashlib
import http.server
import json
import pathlib
import secrets
import ssl
import threading
import time
import urllib.parse
from typing import Any

import boto3
from botocore import UNSIGNED
from botocore.config import Config
from Crypto.Hash import SHA256, SHA384, SHA512
from Crypto.PublicKey import ECC, RSA
from Crypto.Signature import DSS, eddsa, pkcs1_15, pss

from cluster import REGION, Cluster, Node
from iam_accounts import policy
from programs import run

CLIENT_ID = "quorate"
CLIENT_SECRET = "a secret & more"
CURVES = {"ES256": "P-256", "ES384": "P-384", "EdDSA": "Ed25519"}
HASHES: dict[str, Any] = {"256": SHA256, "384": SHA384, "512": SHA512}

Response = tuple[int, Any]
Certificates = tuple[pathlib.Path, pathlib.Path, pathlib.Path]


def encode(data: bytes) -> str:
    """Returns unpadded Base64 with the URL alphabet."""
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


@functools.cache
def _rsa_key() -> Any:
    return RSA.generate(2048)


class SigningKey:
    """A key pair for one algorithm. All RSA keys are the same key, because generating one is slow."""

    def __init__(self, algorithm: str = "ES256") -> None:
        self.algorithm, self.id = algorithm, secrets.token_hex(4)
        self.private: Any = ECC.generate(curve=CURVES[algorithm]) if algorithm in CURVES else _rsa_key()

    def jwk(self) -> dict[str, str]:
        """Returns the public key as a JSON Web Key."""
        common = {"kid": self.id, "alg": self.algorithm, "use": "sig"}
        if self.algorithm not in CURVES:
            return {**common, "kty": "RSA", "n": encode(self.private.n.to_bytes(256, "big")), "e": "AQAB"}
        common["crv"] = CURVES[self.algorithm]
        raw = self.private.public_key().export_key(format="raw")
        if self.algorithm == "EdDSA":
            return {**common, "kty": "OKP", "x": encode(raw)}
        size = len(raw) // 2
        return {**common, "kty": "EC", "x": encode(raw[1:][:size]), "y": encode(raw[-size:])}

    def sign(self, message: bytes) -> bytes:
        """Returns the signature in the format of JSON Web Signature."""
        if self.algorithm == "EdDSA":
            return bytes(eddsa.new(self.private, "rfc8032").sign(message))
        schemes: dict[str, Any] = {"RS": pkcs1_15.new, "PS": pss.new, "ES": lambda key: DSS.new(key, "fips-186-3")}
        return bytes(schemes[self.algorithm[:2]](self.private).sign(HASHES[self.algorithm[2:]].new(message)))


def certificates(folder: pathlib.Path, name: str = "IP:127.0.0.1") -> Certificates:
    """Creates a CA and a certificate for `name`. Returns the paths of the CA, the certificate and its key."""
    ca, ca_key, certificate, key = (folder / name for name in ("ca.pem", "ca.key", "server.pem", "server.key"))
    request = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    run([*request, "-subj", "/CN=test CA", "-keyout", ca_key, "-out", ca])
    extensions = ["-addext", f"subjectAltName={name}", "-addext", "basicConstraints=CA:FALSE"]
    signer = ["-CA", ca, "-CAkey", ca_key]
    run([*request, "-subj", "/CN=127.0.0.1", *extensions, *signer, "-keyout", key, "-out", certificate])
    return ca, certificate, key


def self_signed(folder: pathlib.Path) -> Certificates:
    """Works like `certificates`, but the server's certificate is its own CA."""
    certificate, key = folder / "self-signed.pem", folder / "self-signed.key"
    request = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    extensions = ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=critical,CA:TRUE"]
    run([*request, "-subj", "/CN=127.0.0.1", *extensions, "-keyout", key, "-out", certificate])
    return certificate, certificate, key


class Issuer:
    """An issuer that signs in whichever user the test names, and records the requests that it receives."""

    def __init__(self, tls: tuple[pathlib.Path, pathlib.Path] | None = None) -> None:
        self.keys = [SigningKey()]
        self.requests: list[str] = []
        # Changes to the discovery document.
        self.metadata: dict[str, Any] = {}
        # The claims of the next user who signs in. None makes the issuer deny the sign-in.
        self.user: dict[str, Any] | None = {}
        # If set, the response to every request.
        self.override: Response | None = None
        # If set, the bearer token that every request must carry.
        self.bearer: str | None = None
        # The only way in which the client may authenticate: client_secret_basic, client_secret_post or none.
        self.authentication = "client_secret_basic"
        # The response of the UserInfo endpoint. A test announces that endpoint through `metadata`.
        self.user_info: Response = (200, {"sub": "ada"})
        self.access_token = secrets.token_urlsafe()
        self._codes: dict[str, dict[str, str]] = {}
        self._server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), functools.partial(_Handler, self))
        if tls:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(*tls)
            self._server.socket = context.wrap_socket(self._server.socket, server_side=True)
        self.name = f"127.0.0.1:{self._server.server_port}/realm"
        self.url = f"{'https' if tls else 'http'}://{self.name}"
        threading.Thread(target=self._server.serve_forever, args=(0.02,), daemon=True).start()

    def close(self) -> None:
        """Stops the server."""
        self._server.shutdown()
        self._server.server_close()

    def jwks(self) -> dict[str, Any]:
        """Returns the key set."""
        return {"keys": [key.jwk() for key in self.keys]}

    def token(self, key: SigningKey | None = None, header: dict[str, Any] | None = None, **claims: Any) -> str:
        """Returns a valid token with the given changes. The value None removes a claim."""
        key = key or self.keys[0]
        claims = {"iss": self.url, "sub": "ada", "aud": CLIENT_ID, "exp": int(time.time()) + 600, **claims}
        claims = {name: value for name, value in claims.items() if value is not None}
        header = {"alg": key.algorithm, "kid": key.id, **(header or {})}
        message = ".".join(encode(json.dumps(part).encode()) for part in (header, claims))
        return f"{message}.{encode(key.sign(message.encode()))}"

    def respond(self, path: str, fields: dict[str, str], authorization: str | None) -> Response:
        """Returns the status, and the JSON body or the target of a redirect."""
        self.requests.append(path)
        if self.override:
            return self.override
        if self.bearer and authorization != f"Bearer {self.bearer}":
            return 403, {}
        if path == "/realm/.well-known/openid-configuration":
            paths = {"jwks_uri": "keys", "authorization_endpoint": "authorize", "token_endpoint": "token"}
            endpoints = {name: f"{self.url}/{end}" for name, end in paths.items()}
            return 200, {"issuer": self.url, **endpoints, **self.metadata}
        if path == "/realm/authorize":
            code = secrets.token_urlsafe()
            self._codes[code] = fields
            result = {"error": "access_denied"} if self.user is None else {"code": code}
            return 302, f"{fields['redirect_uri']}?{urllib.parse.urlencode({**result, 'state': fields['state']})}"
        if path == "/realm/token":
            return self._exchange(fields, authorization)
        if path == "/realm/userinfo":
            return self.user_info if authorization == f"Bearer {self.access_token}" else (401, {})
        return (200, self.jwks()) if path == "/realm/keys" else (404, {})

    def _exchange(self, fields: dict[str, str], authorization: str | None) -> Response:
        client = base64.b64encode(f"{CLIENT_ID}:{urllib.parse.quote(CLIENT_SECRET)}".encode()).decode()
        # Okta rejects a request that identifies the client twice.
        if authorization and "client_id" in fields:
            return 400, {"error": "invalid_request"}
        expected = {
            "client_secret_basic": (f"Basic {client}", None, None),
            "client_secret_post": (None, CLIENT_ID, CLIENT_SECRET),
            "none": (None, CLIENT_ID, None),
        }
        if (authorization, fields.get("client_id"), fields.get("client_secret")) != expected[self.authentication]:
            return 401, {"error": "invalid_client"}
        start = self._codes.pop(fields["code"], {})
        challenge = encode(hashlib.sha256(fields["code_verifier"].encode()).digest())
        if (start.get("code_challenge"), start.get("redirect_uri")) != (challenge, fields["redirect_uri"]):
            return 400, {"error": "invalid_grant"}
        claims: dict[str, Any] = {"nonce": start["nonce"], **(self.user or {})}
        return 200, {"id_token": self.token(**claims), "access_token": self.access_token}


class _Handler(http.server.BaseHTTPRequestHandler):
    def __init__(self, issuer: Issuer, *arguments: Any) -> None:
        self.issuer = issuer
        super().__init__(*arguments)

    def do_GET(self) -> None:
        path, _, query = self.path.partition("?")
        form = query or self.rfile.read(int(self.headers.get("content-length", 0))).decode()
        status, body = self.issuer.respond(path, dict(urllib.parse.parse_qsl(form)), self.headers["authorization"])
        self.send_response(status)
        if status == 302:
            self.send_header("location", body)
        content = body if isinstance(body, bytes) else json.dumps(body).encode()
        self.send_header("content-length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    do_POST = do_GET

    def log_message(self, format: str, *arguments: Any) -> None:
        """Keeps the requests out of the test output."""


def reconfigure(cluster: Cluster, more_config: str) -> None:
    """Restarts all nodes with additional configuration sections."""
    cluster.more_config = more_config
    for node in cluster.nodes:
        node.stop()
        node.write_config()
    cluster.restart()


def findings(node: Node, code: str) -> list[str]:
    """Returns the summaries of the health findings with this code."""
    health = json.loads(node.cli("status", "-o", "json", check=False).stdout)["health"]
    return [finding["summary"] for finding in health["findings"] if finding["code"] == code]


def federated_trust(provider_arn: str, condition: dict[str, Any]) -> str:
    """Returns a trust policy for the tokens of a provider that meet a condition."""
    statement = {"Effect": "Allow", "Action": "sts:AssumeRoleWithWebIdentity", "Condition": condition}
    return policy({**statement, "Principal": {"Federated": provider_arn}})


@functools.cache
def anonymous_sts(node: Node) -> Any:
    """Returns an STS client that has no credentials and leaves all validation to the node."""
    retries = {"total_max_attempts": 1}
    config = Config(signature_version=UNSIGNED, retries=retries, proxies={}, parameter_validation=False)
    return boto3.session.Session().client("sts", endpoint_url=node.endpoint, region_name=REGION, config=config)


def workload_environment(node: Node, role_arn: str, token_file: pathlib.Path) -> dict[str, str]:
    """Returns the variables of a workload that has a role and a token file, and no other credentials."""
    return {
        "AWS_ROLE_ARN": role_arn,
        "AWS_WEB_IDENTITY_TOKEN_FILE": str(token_file),
        "AWS_ENDPOINT_URL": node.endpoint,
        "AWS_ENDPOINT_URL_STS": node.endpoint,
        "AWS_DEFAULT_REGION": REGION,
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_CONFIG_FILE": "/dev/null",
        "AWS_SHARED_CREDENTIALS_FILE": "/dev/null",
    }


# A workload that writes one object to the bucket in its argument, and prints its own ARN.
WORKLOAD = """
import sys, boto3
boto3.client("s3").put_object(Bucket=sys.argv[1], Key="report", Body=b"from a workload")
print(boto3.client("sts").get_caller_identity()["Arn"])
"""
