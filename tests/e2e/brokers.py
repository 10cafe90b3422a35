"""Real Kafka, NATS and RabbitMQ servers on loopback. run.sh installs them."""

import contextlib
import json
import pathlib
import socket
import subprocess
from collections.abc import Iterator
from typing import Any

from cluster import free_port
from identity_servers import INSTALLED, is_listening, running
from issuer import certificates
from programs import run

KAFKA = INSTALLED / "kafka"
NATS = INSTALLED / "nats" / "usr" / "sbin" / "nats-server"
RABBITMQ = INSTALLED / "rabbitmq"
PASSWORD = "pass@word"
LOGIN = "writer:pass%40word@"


class Kafka:
    """One broker with a plain listener, and a TLS listener that requires SASL. It can join a `first` one."""

    def __init__(self, folder: pathlib.Path, first: "Kafka | None" = None) -> None:
        self.folder, self.port, self.tls_port = folder, free_port(), free_port()
        self.controller: str = first.controller if first else f"127.0.0.1:{free_port()}"
        self.ca, certificate, key = certificates(folder)
        (folder / "keystore.pem").write_text(key.read_text() + certificate.read_text())
        listeners = f"PLAINTEXT://127.0.0.1:{self.port},SASL_SSL://127.0.0.1:{self.tls_port}"
        modules = "org.apache.kafka.common.security"
        (folder / "server.properties").write_text(f"""
process.roles={"broker" if first else "broker,controller"}
node.id={2 if first else 1}
controller.quorum.voters=1@{self.controller}
controller.listener.names=CONTROLLER
listeners={listeners}{"" if first else ",CONTROLLER://" + self.controller}
advertised.listeners={listeners}
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL
sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512
listener.name.sasl_ssl.plain.sasl.jaas.config={modules}.plain.PlainLoginModule required user_writer="{PASSWORD}";
listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config={modules}.scram.ScramLoginModule required;
ssl.keystore.type=PEM
ssl.keystore.location={folder}/keystore.pem
log.dirs={folder}/data
log.cleaner.dedupe.buffer.size=2097152
num.partitions=3
offsets.topic.replication.factor=1
""")
        # The server is short-lived, so the optimizing compiler would only take CPU time from its start.
        self._java = ["java", "-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", f"{KAFKA}/*"]
        storage = ["format", "-t", "q1Sh-9_ISia_zwGINzRvyQ", "-c", folder / "server.properties"]
        user = f"SCRAM-SHA-512=[name=writer,password={PASSWORD}]"
        run([*self._java, "kafka.tools.StorageTool", *storage, "--add-scram", user])

    def configure(self, kind: str, name: str, setting: str) -> None:
        """Changes a setting of a client or a topic on the running broker."""
        command = [*self._java, "kafka.admin.ConfigCommand", "--bootstrap-server", f"127.0.0.1:{self.port}", "--alter"]
        run([*command, "--entity-type", kind, "--entity-name", name, "--add-config", setting])

    def started(self) -> contextlib.AbstractContextManager[None]:
        """Runs the broker."""
        log = self.folder / "log"
        log.write_text("")
        command = [*self._java, "kafka.Kafka", self.folder / "server.properties"]
        return running(command, log, lambda: "Kafka Server started" in log.read_text())


class Nats:
    """A NATS server with the given lines in its configuration file."""

    def __init__(self, folder: pathlib.Path, settings: str = "") -> None:
        self.folder, self.port = folder, free_port()
        (folder / "nats.conf").write_text(f'listen: "127.0.0.1:{self.port}"\n{settings}\n')

    def started(self) -> contextlib.AbstractContextManager[None]:
        """Runs the server."""
        return running([NATS, "-c", self.folder / "nats.conf"], self.folder / "log", lambda: is_listening(self.port))


class NatsClient:
    """The few commands of the NATS protocol that the tests need."""

    def __init__(self, port: int) -> None:
        self._socket = socket.create_connection(("127.0.0.1", port), timeout=90)
        self._reader = self._socket.makefile("rb")
        self._socket.sendall(b'CONNECT {"verbose":false}\r\n')
        self.subscribe("responses")

    def subscribe(self, subject: str) -> None:
        """Subscribes, and waits until the server has registered the subscription."""
        self._socket.sendall(f"SUB {subject} {subject}\r\nPING\r\n".encode())
        while (line := self._reader.readline()) != b"PONG\r\n":
            assert line, "the server closed the connection"

    def receive(self) -> Any:
        """Returns the JSON body of the next message."""
        while not (line := self._reader.readline()).startswith(b"MSG"):
            assert line, "the server closed the connection"
            if line == b"PING\r\n":
                self._socket.sendall(b"PONG\r\n")
        return json.loads(self._reader.read(int(line.split()[-1]) + 2))

    def request(self, subject: str, body: object) -> Any:
        """Calls the JetStream API."""
        text = json.dumps(body)
        self._socket.sendall(f"PUB $JS.API.{subject} responses {len(text)}\r\n{text}\r\n".encode())
        return self.receive()


class RabbitMq:
    """A RabbitMQ server with a plain and a TLS listener, and its own Erlang port mapper."""

    def __init__(self, folder: pathlib.Path) -> None:
        self.folder, self.port, self.tls_port = folder, free_port(), free_port()
        self.ca, certificate, key = certificates(folder)
        (folder / "rabbitmq.conf").write_text(f"""
listeners.tcp.1 = 127.0.0.1:{self.port}
listeners.ssl.1 = 127.0.0.1:{self.tls_port}
ssl_options.certfile = {certificate}
ssl_options.keyfile = {key}
default_user = writer
default_pass = {PASSWORD}
""")

    def control(self, *arguments: str) -> str:
        """Runs `rabbitmqctl` against the running server, and returns its output."""
        command = [RABBITMQ / "lib" / "rabbitmq" / "sbin" / "rabbitmqctl", *arguments]
        flags = {"RABBITMQ_CTL_ERL_ARGS": self._variables["RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS"]}
        return subprocess.check_output(command, env=self._variables | flags, text=True, timeout=120)

    @contextlib.contextmanager
    def started(self) -> Iterator[None]:
        """Runs the server."""
        mapper, folder = free_port(), self.folder
        self._variables = variables = {
            "PATH": f"{RABBITMQ}/bin:/usr/bin:/bin",
            "HOME": str(folder),
            "ERL_EPMD_ADDRESS": "127.0.0.1",
            "ERL_EPMD_PORT": str(mapper),
            "RABBITMQ_NODENAME": "rabbit@localhost",
            "RABBITMQ_DIST_PORT": str(free_port()),
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": "+S 1:1 +sbwt none -kernel inet_dist_use_interface {127,0,0,1}",
            "RABBITMQ_CONFIG_FILE": str(folder / "rabbitmq.conf"),
            "RABBITMQ_ENABLED_PLUGINS_FILE": str(folder / "plugins"),
            "RABBITMQ_MNESIA_BASE": str(folder / "data"),
            "RABBITMQ_LOG_BASE": str(folder),
        }
        server = RABBITMQ / "lib" / "rabbitmq" / "sbin" / "rabbitmq-server"
        with (
            running([RABBITMQ / "bin" / "epmd"], folder / "epmd.log", lambda: is_listening(mapper), **variables),
            running([server], folder / "log", lambda: is_listening(self.tls_port), **variables),
        ):
            yield
