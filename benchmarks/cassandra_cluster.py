"""A local Apache Cassandra cluster from Maven Central, with a commit log that is synced before each response."""

import contextlib
import json
import os
import socket
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import contenders

LIBRARIES = Path(os.environ.get("XDG_CACHE_HOME", Path.home() / ".cache")) / "quorate/cassandra"
CQL_PORT = 9042
START_SECONDS = 300
# The JDK's internal packages that Cassandra uses.
OPENED = [
    *(f"java.base/{it}" for it in ("java.io", "java.lang", "java.lang.module", "java.lang.reflect", "java.math")),
    *(f"java.base/{it}" for it in ("java.net", "java.nio", "java.util", "java.util.concurrent", "sun.nio.ch")),
    *(f"java.base/jdk.internal.{it}" for it in ("loader", "math", "misc", "module", "ref", "reflect", "util.jar")),
    "java.base/java.util.concurrent.atomic",
    "java.management.rmi/com.sun.jmx.remote.internal.rmi",
    "java.rmi/sun.rmi.registry",
    "java.rmi/sun.rmi.server",
    "java.sql/java.sql",
    "jdk.management/com.sun.management.internal",
    "jdk.unsupported/sun.misc",
]
LOGGING = """<configuration>
  <appender name="out" class="ch.qos.logback.core.ConsoleAppender">
    <encoder><pattern>%d %m%n</pattern></encoder>
  </appender>
  <root level="INFO"><appender-ref ref="out"/></root>
</configuration>"""


def install() -> None:
    if not LIBRARIES.exists():
        pom, download = Path(__file__).parent / "cassandra/pom.xml", LIBRARIES.with_suffix(".download")
        command = ["mvn", "-q", "-B", "-f", str(pom), "dependency:copy-dependencies", f"-DoutputDirectory={download}"]
        subprocess.run(command, check=True)
        download.rename(LIBRARIES)


def version() -> str:
    return next(LIBRARIES.glob("cassandra-all-*.jar")).stem.removeprefix("cassandra-all-")


def address(node: int) -> str:
    return f"127.0.0.{node + 1}"


def configuration(node: int, count: int) -> dict[str, object]:
    """Returns the settings that differ from the defaults. The nodes have equal shares of the ring."""
    seeds = [{"class_name": "org.apache.cassandra.locator.SimpleSeedProvider", "parameters": [{"seeds": address(0)}]}]
    return {
        "cluster_name": "bench",
        "partitioner": "org.apache.cassandra.dht.Murmur3Partitioner",
        "endpoint_snitch": "SimpleSnitch",
        "seed_provider": seeds,
        "listen_address": address(node),
        "rpc_address": address(node),
        "num_tokens": 1,
        "initial_token": str(2**64 * node // count - 2**63 + 1),
        "auto_bootstrap": False,
        "commitlog_sync": "batch",
        "storage_compatibility_mode": "NONE",
    }


class Cassandra:
    """The processes of a cluster."""

    def __init__(self, run: contenders.Processes, count: int) -> None:
        self.run, self.count = run, count
        self.pids = [0] * count

    def start(self, node: int) -> None:
        directory = self.run.made(f"node-{node}")
        # JSON is a subset of YAML.
        (directory / "cassandra.yaml").write_text(json.dumps(configuration(node, self.count)))
        (directory / "logback.xml").write_text(LOGGING)
        self.run.start(
            *("java", "-Xms2g", "-Xmx2g", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=300", "-XX:+AlwaysPreTouch"),
            # The load generator subtracts the time of the compiler threads, so they must not exit.
            "-XX:-UseDynamicNumberOfCompilerThreads",
            f"-javaagent:{next(LIBRARIES.glob('jamm-*.jar'))}",
            *(f"--add-opens={package}=ALL-UNNAMED" for package in OPENED),
            f"-Dcassandra.config={(directory / 'cassandra.yaml').as_uri()}",
            f"-Dcassandra.storagedir={directory}",
            f"-Dlogback.configurationFile={directory / 'logback.xml'}",
            *("-Dcassandra-foreground=yes", "-Dcassandra.skip_wait_for_gossip_to_settle=0"),
            *("-cp", f"{LIBRARIES}/*", "org.apache.cassandra.service.CassandraDaemon"),
        )
        self.pids[node] = self.run.pids[-1]

    def await_node(self, node: int) -> None:
        deadline = time.monotonic() + START_SECONDS
        while time.monotonic() < deadline:
            with contextlib.suppress(OSError), socket.create_connection((address(node), CQL_PORT), timeout=2):
                return
            time.sleep(0.5)
        log = (self.run.folder / f"log-{node}").read_text()
        raise TimeoutError(f"Cassandra on {address(node)} did not start within {START_SECONDS} s:\n{log[-3000:]}")


@contextlib.contextmanager
def cluster(count: int) -> Iterator[Cassandra]:
    with contenders.Processes() as run:
        nodes = Cassandra(run, count)
        for node in range(count):
            nodes.start(node)
        for node in range(count):
            nodes.await_node(node)
        yield nodes
