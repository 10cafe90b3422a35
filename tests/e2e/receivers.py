"""A webhook on loopback that records the events it accepts, and the commands that subscribe a bucket to it."""

import http.server
import json
import pathlib
import secrets
import ssl
import threading
import urllib.parse
from collections.abc import Callable, Iterable
from typing import Any

from cluster import free_port, until

Message = dict[str, Any]
CHANGES = ("s3:ObjectCreated:*", "s3:ObjectRemoved:*")
# Deliveries wait for backoff, for gossip and for a busy machine.
DELIVERY_SECONDS = 90


def object_of(message: Message) -> dict[str, Any]:
    """Returns the object of a message's only record, with its key decoded and with the event name."""
    (record,) = message["Records"]
    found = record["s3"]["object"]
    return {**found, "key": urllib.parse.unquote_plus(found["key"]), "event": record["eventName"]}


class _Server(http.server.ThreadingHTTPServer):
    request_queue_size = 256

    def handle_error(self, *_: object) -> None:
        """Ignores the connections that a killed node leaves behind."""


class Webhook:
    """A receiver whose `respond` function chooses the status for each message."""

    def __init__(self, tls: tuple[pathlib.Path, pathlib.Path] | None = None) -> None:
        self.port, self._tls = free_port(), tls
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self.port}/hook"
        self.respond: Callable[[Message], int] = lambda _: 200
        # The accepted messages and the headers of all requests, in order of arrival.
        self.messages: list[Message] = []
        self.headers: list[dict[str, str]] = []
        self.location = self.url
        self._server: _Server | None = None

    def start(self) -> "Webhook":
        """Opens the port."""
        webhook = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                message = json.loads(self.rfile.read(int(self.headers["content-length"])))
                webhook.headers.append({name.lower(): value for name, value in self.headers.items()})
                status = webhook.respond(message)
                if status == 200:
                    webhook.messages.append(message)
                self.send_response(status)
                self.send_header("location", webhook.location)
                self.end_headers()
                self.wfile.write(b"text of the receiver")

            def log_message(self, *_: object) -> None:
                pass

        self._server = _Server(("127.0.0.1", self.port), Handler)
        if self._tls:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(*self._tls)
            self._server.socket = context.wrap_socket(self._server.socket, server_side=True)
        threading.Thread(target=self._server.serve_forever, args=(0.05,), daemon=True).start()
        return self

    def stop(self) -> None:
        """Closes the port."""
        if self._server:
            self._server.shutdown()
            self._server.socket.close()
            self._server = None

    def objects(self) -> list[dict[str, Any]]:
        """Returns the objects of the accepted events in order of first arrival, without repeated deliveries."""
        found = [object_of(message) for message in list(self.messages) if message["Records"]]
        return list({(it["key"], it.get("versionId"), it["sequencer"]): it for it in found}.values())

    def wait_for(self, count: int) -> list[dict[str, Any]]:
        """Waits until `count` distinct events have arrived, and returns their objects."""
        until(lambda: len(self.objects()) >= count, DELIVERY_SECONDS, lambda: f"expected {count}: {self.objects()}")
        return self.objects()


def target(node: Any, *arguments: object) -> Any:
    """Runs `quorate target`, and returns its JSON output. A new target is open to all accounts by default."""
    if arguments[0] == "add" and "--allow" not in arguments:
        arguments += ("--allow", "*")
    return json.loads(node.cli("target", *map(str, arguments), "-o", "json").stdout)


def rule(arn: str, events: Iterable[str] = CHANGES, **filters: str) -> dict[str, Any]:
    """Returns a queue configuration for boto3."""
    rules = [{"Name": name, "Value": value} for name, value in filters.items()]
    return {"QueueArn": arn, "Events": list(events), **({"Filter": {"Key": {"FilterRules": rules}}} if rules else {})}


def configure(s3: Any, bucket: str, *rules: dict[str, Any]) -> None:
    """Replaces the notification rules of a bucket."""
    s3.put_bucket_notification_configuration(Bucket=bucket, NotificationConfiguration={"QueueConfigurations": rules})


def subscribe(node: Any, url: str, *flags: object, events: Iterable[str] = CHANGES) -> str:
    """Creates a bucket, and a target of the same name that receives its events. Returns the name."""
    name, s3 = f"n-{secrets.token_hex(6)}", node.s3()
    s3.create_bucket(Bucket=name)
    configure(s3, name, rule(target(node, "add", name, url, *flags)["arn"], events))
    return name


def wait_for_target(node: Any, name: str, holds: Callable[[dict[str, Any]], object]) -> dict[str, Any]:
    """Waits until the report on a target satisfies `holds`, and returns the report."""
    report: dict[str, Any] = {}

    def check() -> object:
        report.update(target(node, "info", name))
        return holds(report)

    until(check, DELIVERY_SECONDS, lambda: str(report))
    return report
