"""Mocks of cloud storage services. Each adds the reported behavior of a service to an S3 server on loopback."""

import dataclasses
import gzip
import http.client
import http.server
import re
import threading
import urllib.parse

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from cluster import REGION

Response = tuple[int, dict[str, str], bytes]


@dataclasses.dataclass
class Request:
    """A received request. The names of its headers are in lower case."""

    method: str
    target: str
    headers: dict[str, str]
    body: bytes

    @property
    def query(self) -> dict[str, str]:
        return dict(urllib.parse.parse_qsl(self.target.partition("?")[2], keep_blank_values=True))


def error(status: int, code: str, message: str = "") -> Response:
    """Returns an S3 error response."""
    return status, {}, f"<Error><Code>{code}</Code><Message>{message}</Message></Error>".encode()


class Service:
    """A plain S3 service in front of the server at `port`. It answers each PUT with `rejection`, if that is set."""

    def __init__(self, port: int, key: tuple[str, ...]) -> None:
        self.port, self.key = port, key
        self.requests: list[Request] = []
        self.rejection: Response | None = None
        service = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def serve(self) -> None:
                body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
                request = Request(self.command, self.path, {k.lower(): v for k, v in self.headers.items()}, body)
                service.requests.append(request)
                status, headers, body = service.respond(request)
                self.send_response_only(status)
                for name, value in headers.items():
                    if name not in ("transfer-encoding", "connection"):
                        self.send_header(name, value)
                self.end_headers()
                self.wfile.write(b"" if self.command == "HEAD" else body)

            do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = serve  # noqa: N815 (the names that http.server calls)

        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server.server_port}"
        threading.Thread(target=self.server.serve_forever, args=(0.02,), daemon=True).start()

    def respond(self, request: Request) -> Response:
        if "quorate-replication" in request.query:
            return error(405, "MethodNotAllowed")
        if self.rejection and request.method == "PUT":
            return self.rejection
        upstream = http.client.HTTPConnection("127.0.0.1", self.port, timeout=60)
        try:
            upstream.request(request.method, request.target, request.body, request.headers)
            response = upstream.getresponse()
            return response.status, {name.lower(): value for name, value in response.getheaders()}, response.read()
        finally:
            upstream.close()

    def puts(self) -> int:
        return sum(it.method == "PUT" for it in self.requests)

    def close(self) -> None:
        self.server.shutdown()
        self.server.server_close()


class Amazon(Service):
    """Accepts only the signature that botocore computes, with botocore's own choice of signed headers."""

    def is_signed_like_botocore(self, request: Request) -> bool:
        # botocore adds these headers after it has signed a request.
        later = ("authorization", "content-length", "accept-encoding")
        headers = {name: value for name, value in request.headers.items() if name not in later}
        # This directive of a read addresses caches, which may remove it.
        if request.method in ("GET", "HEAD"):
            headers.pop("cache-control", None)
        path = urllib.parse.quote(urllib.parse.unquote(request.target.partition("?")[0]), safe="/~")
        theirs = AWSRequest(request.method, self.url + path, headers, params=request.query)
        theirs.context["timestamp"] = headers["x-amz-date"]
        signer = S3SigV4Auth(Credentials(*self.key), "s3", REGION)
        signature = signer.signature(signer.string_to_sign(theirs, signer.canonical_request(theirs)), theirs)
        return request.headers["authorization"].endswith(f"Signature={signature}")

    def respond(self, request: Request) -> Response:
        if not self.is_signed_like_botocore(request):
            return error(403, "AccessDenied", "The signature differs from that of botocore")
        return super().respond(request)


class R2(Service):
    """Cloudflare R2 has no tags, and requires parts of equal size."""

    def respond(self, request: Request) -> Response:
        if "tagging" in request.query or "x-amz-tagging" in request.headers:
            return error(501, "NotImplemented", "not implemented")
        if request.method == "POST" and (upload := request.query.get("uploadId")):
            parts = [it for it in self.requests if it.method == "PUT" and it.query.get("uploadId") == upload]
            sizes = {int(it.query["partNumber"]): len(it.body) for it in parts}
            if sizes[len(sizes)] > sizes[1] or any(sizes[number] != sizes[1] for number in range(1, len(sizes))):
                return error(400, "InvalidPart", "All non-trailing parts must have the same length.")
        return super().respond(request)


class B2(Service):
    """Backblaze B2 rejects the header with tags."""

    def respond(self, request: Request) -> Response:
        if "x-amz-tagging" in request.headers:
            return error(400, "InvalidArgument", "Unsupported header 'x-amz-tagging' received for this API call.")
        return super().respond(request)


class Google(Service):
    """Google Cloud Storage decompresses a gzip object unless the request accepts gzip in an unsigned header."""

    def respond(self, request: Request) -> Response:
        if re.search("SignedHeaders=[^,]*accept-encoding", request.headers["authorization"]):
            return error(403, "SignatureDoesNotMatch")
        status, headers, body = super().respond(request)
        if headers.get("content-encoding") != "gzip":
            return status, headers, body
        headers["x-goog-stored-content-encoding"] = "gzip"
        headers["x-goog-stored-content-length"] = headers.get("content-range", headers["content-length"]).split("/")[-1]
        if "gzip" in request.headers.get("accept-encoding", ""):
            return status, headers, body
        for name in ("content-encoding", "content-length", "content-range"):
            headers.pop(name, None)
        body = gzip.decompress(body) if status == 200 else b"the range is ignored"
        return 200, {**headers, "etag": f"W/{headers['etag']}"}, body
