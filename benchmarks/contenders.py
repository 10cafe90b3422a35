"""The servers that benchmarks/benchmarks.py compares: each as a cluster on this machine, with redundancy.

Each is a context manager that gives a `Running`, and ends its processes and removes their data afterwards.
"""

import contextlib
import dataclasses
import os
import re
import shutil
import ssl
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
CLUSTER = ROOT / "scripts" / "local-cluster.sh"
BUILT = os.environ.get("QUORATE_BIN", ROOT / "target" / "release" / "quorate")
# Of the form that Garage demands.
KEY_ID, SECRET = "GK" + "0123456789ab" * 2, "0123456789abcdef" * 4
PATIENCE_SECONDS = 60
# A second address of this machine, in a network of its own. In a container MinIO refuses to run at 127.0.0.1.
OWN_ADDRESS = "10.77.0.1"


@dataclasses.dataclass
class Running:
    """A cluster that takes requests."""

    version: str
    endpoints: list[str]
    pids: list[int]
    key_id: str = KEY_ID
    secret: str = SECRET
    directory: Path = ROOT / ".local"


def output(*command, **options):
    return subprocess.run(command, check=True, capture_output=True, text=True, **options).stdout


def enter_own_network(packet_bytes):
    """Runs this program anew in a network namespace, whose one link has packets of that size."""
    # No link is up in a new namespace. The machine's own links must never be changed.
    if output("ip", "link", "show", "up").strip():
        os.execvp("unshare", ["unshare", "--map-root-user", "--net", sys.executable, *sys.argv])
    output("ip", "link", "set", "lo", "up", "mtu", str(packet_bytes))
    output("ip", "address", "add", OWN_ADDRESS, "dev", "lo")


def until(what, is_so):
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not is_so():
        if time.monotonic() > deadline:
            raise TimeoutError(f"after {PATIENCE_SECONDS} s {what}")
        time.sleep(0.2)


def status_of(url, *handlers):
    """The status that `url` answers with, asked without a proxy; 0 if it does not answer."""
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({}), *handlers).open(url, timeout=2) as answer:
            return answer.status
    except urllib.error.HTTPError as error:
        return error.code
    except OSError:
        return 0


class Processes(contextlib.ExitStack):
    """Processes and their folder, which lies on the same disk as that of Quorate's nodes."""

    def __init__(self):
        super().__init__()
        self.folder = Path(self.enter_context(tempfile.TemporaryDirectory(prefix=".local-", dir=ROOT)))
        self.pids = []

    def made(self, name):
        (self.folder / name).mkdir(parents=True, exist_ok=True)
        return self.folder / name

    def start(self, *command, **environment):
        log = self.enter_context(open(self.folder / f"log-{len(self.pids)}", "wb"))
        environment = {"PATH": os.environ["PATH"], "HOME": str(self.folder), **environment}
        # Linux can divide CPU time by session, and each of Quorate's nodes has its own.
        process = subprocess.Popen(
            command, cwd=self.folder, env=environment, stdout=log, stderr=log, start_new_session=True
        )
        self.callback(process.wait)
        self.callback(process.kill)
        self.pids.append(process.pid)


def local_pids():
    return [int(path.read_text()) for path in (ROOT / ".local").glob("node-*/pid")]


@contextlib.contextmanager
def quorate(program, nodes=3, configuration="", of_peer="", of_cluster=""):
    """Three copies, each synced, at level `strong`; unless the configuration says something else."""
    if (ROOT / ".local").exists():
        raise SystemExit("there is a local cluster already; it would distort the figures: make cluster-clean")
    environment = {**os.environ, "QUORATE_BIN": str(program), "MORE_CONFIG": configuration, "MORE_PEER_CONFIG": of_peer}
    environment["MORE_CLUSTER_CONFIG"] = of_cluster
    try:
        output(CLUSTER, "start", str(nodes), env=environment)
        said = dict(re.findall(r"export (\w+)=(.*)", (ROOT / ".local" / "cluster.env").read_text()))
        yield Running(
            version=output(program, "--version").split()[1],
            endpoints=[f"http://127.0.0.1:{9000 + 10 * node}" for node in range(nodes)],
            pids=local_pids(),
            key_id=said["AWS_ACCESS_KEY_ID"],
            secret=said["AWS_SECRET_ACCESS_KEY"],
        )
    finally:
        output(CLUSTER, "clean", env=environment)


def certify_minio(run):
    """Creates a certificate that all MinIO nodes use and trust, and returns a URL handler that trusts it too."""
    directory = run.made(".minio/certs")
    certificate = directory / "public.crt"
    output(
        "openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
        "-subj", "/CN=minio", "-addext", f"subjectAltName=IP:{OWN_ADDRESS}",
        "-keyout", directory / "private.key", "-out", certificate,
    )
    shutil.copy(certificate, run.made(".minio/certs/CAs"))
    return urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=certificate))


@contextlib.contextmanager
def minio(scheme="http", **settings):
    """Four nodes with one drive each: two fragments of data and two of parity."""
    with Processes() as run:
        trust = [certify_minio(run)] if scheme == "https" else []
        endpoints = [f"{scheme}://{OWN_ADDRESS}:{9700 + node}" for node in range(4)]
        drives = [f"{endpoint}{run.made(f'drive-{node}')}" for node, endpoint in enumerate(endpoints)]
        for endpoint in endpoints:
            # Without MINIO_CI_CD it refuses drives on the disk of the system.
            run.start(
                "minio", "server", "--quiet", "--address", endpoint.removeprefix(f"{scheme}://"), *drives,
                MINIO_ROOT_USER=KEY_ID, MINIO_ROOT_PASSWORD=SECRET[:40],
                MINIO_CI_CD="1", MINIO_BROWSER="off", MINIO_UPDATE="off", MINIO_CALLHOME_ENABLE="off", **settings,
            )
        for endpoint in endpoints:
            until("MinIO is not healthy", lambda: status_of(f"{endpoint}/minio/health/cluster", *trust) == 200)
        version = re.search(r"\d{4}-\d\d-\d\d", output("minio", "--version"))
        yield Running(version[0] if version else "", endpoints, run.pids, secret=SECRET[:40], directory=run.folder)


@contextlib.contextmanager
def seaweedfs():
    """A master, three volume servers and a filer: three copies of bytes, one of names, none of them synced."""
    with Processes() as run:
        here, master = "-ip=127.0.0.1", "127.0.0.1:9710"
        run.start(
            "weed", "master", here, "-port=9710", f"-mdir={run.made('master')}", "-peers=none",
            "-defaultReplication=002", "-volumeSizeLimitMB=4096", "-telemetry=false",
        )
        for node in range(3):
            folder = run.made(f"volume-{node}")
            run.start("weed", "volume", here, f"-port={9711 + node}", f"-master={master}", f"-dir={folder}", "-max=100")
        run.start(
            "weed", "filer", here, "-port=9715", f"-master={master}", f"-defaultStoreDir={run.made('filer')}",
            "-s3", "-s3.port=9716", "-s3.port.iceberg=0", AWS_ACCESS_KEY_ID=KEY_ID, AWS_SECRET_ACCESS_KEY=SECRET,
        )
        until("SeaweedFS does not answer", lambda: status_of("http://127.0.0.1:9716/") != 0)
        until("SeaweedFS has no volume", lambda: status_of(f"http://{master}/dir/assign") == 200)
        yield Running(output("weed", "version").split()[2], ["http://127.0.0.1:9716"], run.pids, directory=run.folder)


GARAGE_CONFIGURATION = """
metadata_dir = "{folder}/meta"
data_dir = "{folder}/data"
replication_factor = 3
rpc_bind_addr = "127.0.0.1:{rpc_port}"
rpc_public_addr = "127.0.0.1:{rpc_port}"
rpc_secret = "{secret}"

[s3_api]
s3_region = "us-east-1"
api_bind_addr = "127.0.0.1:{s3_port}"
"""


@contextlib.contextmanager
def garage(settings=""):
    """Three nodes and three copies, which it does not sync unless it is told to."""
    with Processes() as run:
        files = [run.made(f"node-{node}") / "garage.toml" for node in range(3)]
        for node, file in enumerate(files):
            ports = {"rpc_port": 9720 + node, "s3_port": 9725 + node}
            file.write_text(settings + GARAGE_CONFIGURATION.format(folder=file.parent, secret=SECRET, **ports))
            # It logs every request unless it is told not to.
            run.start("garage", "-c", file, "server", RUST_LOG="warn")
        endpoints = [f"http://127.0.0.1:{9725 + node}" for node in range(3)]
        for endpoint in endpoints:
            until("Garage does not answer", lambda: status_of(endpoint) != 0)

        def tell(*command):
            return output("garage", "-c", files[0], *command)

        for node, file in enumerate(files):
            name = output("garage", "-c", file, "node", "id", "-q").strip()
            if node > 0:
                tell("node", "connect", name)
            tell("layout", "assign", "-z", f"zone-{node}", "-c", "100G", name[:16])
        tell("layout", "apply", "--version", "1")
        tell("key", "import", "--yes", KEY_ID, SECRET)
        tell("key", "allow", "--create-bucket", KEY_ID)
        version = re.search(r"\d+\.\d+\.\d+", output("garage", "--version"))
        yield Running(version[0] if version else "", endpoints, run.pids, directory=run.folder)


def installed():
    """The other servers that are on the path, by name."""
    known = {"MinIO": ("minio", minio), "SeaweedFS": ("weed", seaweedfs), "Garage": ("garage", garage)}
    return {name: start for name, (program, start) in known.items() if shutil.which(program)}
