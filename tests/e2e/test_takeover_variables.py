"""Every variable of MinIO is kept, known to be harmless, or listed before a takeover starts.

Names omit `MINIO_`, so `_SCANNER` stands for the internal variable `_MINIO_SCANNER`."""

import json
import pathlib
import re
import subprocess
from collections.abc import Iterable

import pytest

from answers import attempt
from cluster import BINARY, clean_environment
from minio_clients import SDKS
from minio_server import RELEASES, ROOT, Minio, s3_client
from servers import Server
from takeover_cases import CASES

pytestmark = [pytest.mark.lengthy, pytest.mark.needs("minio", "mc")]

# The variables that the help of `mc admin config set` omits. A test compares them with the names in the binary.
UNLISTED = """
    ACCESS_KEY ACCESS_KEY_FILE SECRET_KEY SECRET_KEY_FILE ROOT_USER ROOT_USER_FILE ROOT_PASSWORD ROOT_PASSWORD_FILE
    ADDRESS ARGS CERT_PASSWD CI_CD CONFIG CONFIG_ENV_FILE CONN_USER_TIMEOUT CONSOLE_ADDRESS CONSOLE_DEBUG_LOGLEVEL
    CRAWLER_DELAY CRAWLER_MAX_WAIT CROSSDOMAIN_XML DELETE_CLEANUP_INTERVAL DNS_CACHE_TTL DNS_WEBHOOK_ENDPOINT DOMAIN
    ENDPOINTS ERASURE_SET_DRIVE_COUNT FS_OSYNC IDLE_TIMEOUT INTERFACE LISTENERS MAX_IDLE_CONNS_PER_HOST MEMLIMIT
    NTP_SERVER OPERATOR_VERSION OPTS PCF_TILE_VERSION PUBLIC_IPS READ_HEADER_TIMEOUT RECV_BUF_SIZE REGION REGION_NAME
    ROOTDISK_THRESHOLD_SIZE ROOTDRIVE_THRESHOLD_SIZE SEND_BUF_SIZE SERVER_DEBUG SERVER_URL SHUTDOWN_TIMEOUT SRVR_PID
    STS_DURATION SYNC_BOOT UPDATE UPDATE_MINISIGN_PUBKEY VOLUMES VSPHERE_PLUGIN_VERSION WORM
    API_DISABLE_ODIRECT API_GZIP_OBJECTS API_REPLICATION_MAX_LRG_WORKERS API_REPLICATION_WORKERS API_REQUESTS_DEADLINE
    API_SECURE_CIPHERS API_SELECT_PARQUET AUDIT_LOGGER_HTTP_ENDPOINT LOGGER_HTTP_ENDPOINT
    BROWSER BROWSER_CONTENT_SECURITY_POLICY BROWSER_HSTS_INCLUDE_SUB_DOMAINS BROWSER_LOGIN_ANIMATION BROWSER_REDIRECT
    BROWSER_REDIRECT_URL BROWSER_SESSION_DURATION
    COMPRESS COMPRESS_ALLOW_ENCRYPTION COMPRESS_EXTENSIONS COMPRESS_MIMETYPES COMPRESS_MIME_TYPES
    IAM_OPA_AUTHTOKEN IAM_OPA_URL IDENTITY_LDAP_ENABLE IDENTITY_LDAP_USERNAME_FORMAT IDENTITY_TLS_ENABLE
    KMS_API_KEY KMS_AUTO_ENCRYPTION KMS_ENCLAVE KMS_KES_API_KEY KMS_KES_CAPATH KMS_KES_CERT_FILE KMS_KES_ENDPOINT
    KMS_KES_KEY_FILE KMS_KES_KEY_NAME KMS_KES_KEY_PASSWORD KMS_SECRET_KEY KMS_SECRET_KEY_FILE KMS_SERVER KMS_SSE_KEY
    LOG_COMPRESS LOG_DIR LOG_PREFIX LOG_QUERY_AUTH_TOKEN LOG_QUERY_URL LOG_SIZE
    NOTIFY_AMQP_IMMEDIATE NOTIFY_AMQP_PUBLISHING_CONFIRMS NOTIFY_KAFKA_PRODUCER_COMPRESSION_CODEC
    NOTIFY_KAFKA_PRODUCER_COMPRESSION_LEVEL NOTIFY_NATS_USER_CREDENTIALS
    PROMETHEUS_AUTH_TOKEN PROMETHEUS_AUTH_TYPE PROMETHEUS_EXTRA_LABELS PROMETHEUS_JOB_ID PROMETHEUS_OPEN_METRICS
    PROMETHEUS_URL SCANNER_CYCLE SCANNER_DELAY SCANNER_IDLE_SPEED SCANNER_MAX_WAIT HEAL_DRIVE_WORKERS
    STORAGE_CLASS_INLINE_BLOCK
    _AUTO_DRIVE_HEALING _BATCH_EXPIRATION_WORKERS _BATCH_KEYROTATION_WORKERS _BATCH_REPLICATION_WALK_QUORUM
    _BATCH_REPLICATION_WORKERS _DEBUG_NO_EXIT _DECOMMISSION_WORKERS _DECOM_ENDPOINT_HOST _DISK_MAX_TIMEOUT
    _DRIVE_ACTIVE_MONITORING _DRIVE_MAX_TIMEOUT _DSYNC_TRACE _HEAL_WORKERS _IAM_GROUP_REFRESH _IAM_SINGLE_FLIGHT
    _KAFKA_DEBUG _LOCK_RETRY_INTERVAL _OBJECT_MAX_VERSIONS _REBALANCE_WORKERS _REVERSE_PROXY _SCANNER _SERVER_DEBUG
    _SERVER_LOCAL _SUBNET_URL _VEEAM_FORCE_SC
"""

# The variables that Quorate applies, each with the case or the test that proves it.
KEPT = {
    "ROOT_(USER|PASSWORD)": "workload",
    "ROOT_(USER|PASSWORD)_FILE": "credential_files",
    "(ACCESS|SECRET)_KEY": "credential_older",
    "(ACCESS|SECRET)_KEY_FILE|ARGS|ENDPOINTS": "test_older_names_give_the_drives_and_the_credential",
    "CONFIG_ENV_FILE": "credential_env",
    "VOLUMES": "test_minio_volumes_and_auto_encryption_are_followed",
    "DOMAIN": "variable_domain",
    "API_CORS_ALLOW_ORIGIN": "variable_cors",
    "API_STALE_UPLOADS_EXPIRY": "test_abandoned_uploads_expire",
    "KMS_SECRET_KEY": "kms_key",
    "KMS_SECRET_KEY_FILE": "test_a_key_file_on_a_data_disk_is_no_outside_secret",
    "KMS_AUTO_ENCRYPTION": "variable_auto_encryption",
    "AUDIT_WEBHOOK_(ENABLE|ENDPOINT|AUTH_TOKEN)": "test_minio_variables_select_an_https_webhook",
    "NOTIFY_WEBHOOK_(ENABLE|ENDPOINT|AUTH_TOKEN)": "test_mc_event_with_a_webhook_from_minio_variables",
}

TARGET = "(AUDIT|LOGGER|NOTIFY)_[A-Z]+"
# The patterns spell out each key, so a new one that Quorate ignores fails the test.
HARMLESS = {
    r"\w+_COMMENT|SITE_NAME": "They only describe the installation.",
    f"{TARGET}_(QUEUE_(LIMIT|SIZE)|BATCH_(SIZE|COMMIT_TIMEOUT))": "They size the buffers of a target.",
    f"{TARGET}_(MAX_RETRY|RETRY_INTERVAL|HTTP_TIMEOUT)": "Quorate retries a delivery without limit.",
    r"\w+_WORKERS(_WAIT)?|API_REPLICATION_PRIORITY": "They tune background work.",
    "(SCANNER|CRAWLER)_(SPEED|IDLE_SPEED|CYCLE|DELAY|MAX_WAIT)": "They set the pace of the scanner.",
    "SCANNER_ALERT_EXCESS_(VERSIONS|FOLDERS)": "They warn of shapes that slow down MinIO's layout.",
    "HEAL_(BITROTSCAN|MAX_IO|MAX_SLEEP)": "Quorate always scrubs and repairs.",
    "(API_)?DELETE_CLEANUP_INTERVAL|API_STALE_UPLOADS_CLEANUP_INTERVAL": "They only delay the release of space.",
    "API_(REQUESTS_MAX|(REQUESTS|CLUSTER|REMOTE_TRANSPORT)_DEADLINE)|MEMLIMIT": "Quorate has its own load limits.",
    "(CONN_USER|IDLE|READ_HEADER|SHUTDOWN)_TIMEOUT|(RECV|SEND)_BUF_SIZE": "They tune connections.",
    "DNS_CACHE_TTL|MAX_IDLE_CONNS_PER_HOST|_LOCK_RETRY_INTERVAL": "They tune the traffic between servers.",
    "API_(DISABLE_)?ODIRECT|_?(DRIVE|DISK)_MAX_TIMEOUT": "They tune the use of drives.",
    "API_LIST_QUORUM|API_SYNC_EVENTS": "Listings are consistent, and an event is stored with its write.",
    "COMPRESS(ION)?(_ENABLE|_EXTENSIONS|_MIME_?TYPES|_ALLOW_ENCRYPTION)?": "Callers get the same bytes.",
    "ERASURE_SET_DRIVE_COUNT": "A takeover reads the layout from the drives.",
    "BROWSER(_REDIRECT(_URL)?|_LOGIN_ANIMATION)?|CONSOLE_ADDRESS": "The console is at admin.listen, behind a sign-in.",
    "BROWSER_(CSP|CONTENT_SECURITY|REFERRER)_POLICY": "They are written for the pages of MinIO's console.",
    "PROMETHEUS_(URL|JOB_ID|EXTRA_LABELS|AUTH_TOKEN)": "They feed the charts of MinIO's console.",
    "PROMETHEUS_(AUTH_TYPE|OPEN_METRICS)": "Quorate has other metrics, at admin.listen.",
    "SERVER_URL|PUBLIC_IPS|_SERVER_LOCAL": "They tell MinIO its own address.",
    "UPDATE(_MINISIGN_PUBKEY)?|CALLHOME_(ENABLE|FREQUENCY)": "Quorate never contacts a vendor.",
    "SUBNET_(LICENSE|API_KEY|PROXY)": "They concern the vendor's support.",
    "CI_CD|CONSOLE_DEBUG_LOGLEVEL": "They are for debugging.",
}

# The variables that restrict access, authenticate callers, audit or encrypt.
ACCESS = (
    r"(AUDIT|ETCD|IAM|IDENTITY|KMS|LAMBDA|POLICY|BROWSER_HSTS)_\w+|API_ROOT_ACCESS|API_SECURE_CIPHERS|CERT_PASSWD"
    "|(STS|BROWSER_SESSION)_DURATION|ADDRESS|INTERFACE|CONFIG|OPTS|DNS_WEBHOOK_ENDPOINT|NTP_SERVER|WORM|_SCANNER"
)

# The first match gives a value that is not the default. The others get a URL on loopback.
VALUES = {
    "API_(ROOT_ACCESS|SECURE_CIPHERS|ODIRECT)|BROWSER(_REDIRECT|_LOGIN_ANIMATION)?|UPDATE|_SCANNER": "off",
    r"\w+_(ENABLE|TLS|SASL|SKIP_VERIFY|PRELOAD|DOMAINS|SUBDOMAINS)|COMPRESS|WORM": "on",
    r"\w+_(SIZE|LIMIT|COUNT|WORKERS|VERSIONS|SECONDS)": "7",
    r"\w+_(DURATION|INTERVAL|TIMEOUT|DEADLINE)": "7m",
    r"\w+_BROKER": "tcp://127.0.0.1:9",
    "STORAGE_CLASS_(STANDARD|RRS)": "EC:3",
    "OPTS": "--certs-dir certs",
    ".*": "http://127.0.0.1:9/",
}


def variable(name: str) -> str:
    return f"_MINIO{name}" if name.startswith("_") else f"MINIO_{name}"


def matching(patterns: Iterable[str], name: str) -> str | None:
    return next((it for it in patterns if re.fullmatch(it, name)), None)


class Release:
    """The drives of a stopped MinIO, and the names of its variables."""

    def __init__(self, directory: pathlib.Path) -> None:
        self.home, self.drives = directory / "home", f"{directory}/d{{1...4}}"
        minio = Minio("2025", [self.drives], self.home)
        self.credential = minio.variables = {"MINIO_ROOT_USER": ROOT[0], "MINIO_ROOT_PASSWORD": ROOT[1]}
        with minio:
            minio.s3.create_bucket(Bucket="base")
            minio.s3.put_object(Bucket="base", Key="key", Body=b"body")
            # The list omits the deprecated authorizer.
            subsystems = [*re.findall(r'"key": *"(\w+)"', minio.mc("mc admin config set store --json")), "policy_opa"]
            helps = [json.loads(minio.mc(f"mc admin config set store {it} --env --json"))["help"] for it in subsystems]
        self.names = {key["key"].removeprefix("MINIO_") for it in helps for key in it["keysHelp"]}
        self.names |= set(UNLISTED.split())
        targeted = [it["subSys"].upper() for it in helps if it["multipleTargets"]]
        self.targeted = {it for it in self.names if it.startswith((*targeted, "AUDIT_LOGGER_HTTP", "LOGGER_HTTP"))}

    def check(self, variables: dict[str, str]) -> dict[str, str]:
        """Returns the kind of loss of each variable that the check lists."""
        env = clean_environment(HOME=str(self.home), **self.credential, **variables)
        command = [BINARY, "migrate", "check", self.drives, "-o", "json"]
        done = subprocess.run(command, env=env, capture_output=True, text=True, timeout=60, check=False)
        assert done.returncode in (0, 3), done.stderr
        # A remedy follows the colon, and may mention other variables.
        losses = [(it.partition(":")[0], it.rpartition(" ")[2]) for it in json.loads(done.stdout)["plan"]["not_kept"]]
        return {word: kind for subject, kind in losses for word in re.findall(r"\w+", subject) if word in variables}


@pytest.fixture(scope="module")
def release(tmp_path_factory: pytest.TempPathFactory) -> Release:
    return Release(tmp_path_factory.mktemp("minio"))


# The last two targets have names that resemble tuning and the variables of a Kubernetes service.
@pytest.mark.parametrize("suffix", ["", "_primary", "_MY_QUEUE_TTL", "_SERVICE_PORTAL"])
def test_every_variable_is_kept_harmless_or_listed(release: Release, suffix: str) -> None:
    names = release.targeted if suffix else release.names
    # A target needs its kept variables. The others would replace the credential or the drives.
    given = {variable(it) + suffix: it for it in sorted(names) if it in release.targeted or not matching(KEPT, it)}

    listed = release.check({full: VALUES[matching(VALUES, name) or ""] for full, name in given.items()})

    faults = []
    for full, name in given.items():
        if matching([*KEPT, *HARMLESS], name):
            # The node rejects these subsystems as a whole.
            expected = {None, "[settings]"} if name.startswith(("ETCD_", "STORAGE_CLASS_")) else {None}
        else:
            expected = {"[access]"} if re.fullmatch(ACCESS, name) else {"[access]", "[settings]"}
        if listed.get(full) not in expected:
            faults.append(f"{full} is listed as {listed.get(full)}, but must be one of {expected}")
    if faults:
        pytest.fail("\n".join(faults), pytrace=False)


@pytest.mark.parametrize("value", ["on", "no", "true"])
def test_root_access_is_read_as_minio_reads_it(release: Release, value: str) -> None:
    given = {"MINIO_API_ROOT_ACCESS": value}
    minio = Minio("2025", [release.drives], release.home)
    minio.variables = release.credential | given
    with minio:
        is_refused = "Error" in attempt(minio.s3.list_buckets)

    assert release.check(given) == ({"MINIO_API_ROOT_ACCESS": "[access]"} if is_refused else {})


@pytest.mark.parametrize("name", ["MINIO_ARGS", "MINIO_ENDPOINTS"])
def test_older_names_give_the_drives_and_the_credential(tmp_path: pathlib.Path, name: str) -> None:
    server = Server(tmp_path, disks=2)
    server.env[name] = server.arguments.pop()
    for file, text in zip(("MINIO_ACCESS_KEY_FILE", "MINIO_SECRET_KEY_FILE"), ROOT, strict=True):
        (tmp_path / file).write_text(text)
        server.env[file] = str(tmp_path / file)

    with server:
        s3_client(server.s3_url, ROOT).list_buckets()

    assert all(any(disk.iterdir()) for disk in server.disks)


def test_the_binary_has_no_other_variable(release: Release) -> None:
    binary = (SDKS / RELEASES["2025"] / "bin/minio").read_bytes()
    # Go stores strings without separators, so a name can run into the next string. Short matches are machine code.
    found = {it.decode() for it in re.findall(rb"MINIO_((?:(?!MINIO_)[A-Z0-9_]){4,})", binary)}
    known = {it.lstrip("_") for it in release.names}

    def is_known(text: str) -> bool:
        is_whole = any(text.startswith(it) and not re.match("_[A-Z]", text[len(it) :]) for it in known)
        return is_whole or any(it.startswith(text) for it in known)

    assert len(found) > 300
    assert sorted(it for it in found if not is_known(it)) == []


def test_the_tables_name_existing_variables_and_proofs(release: Release) -> None:
    sources = "".join(it.read_text() for it in pathlib.Path(__file__).parent.glob("test_*.py"))
    proofs = {it.name for it in CASES} | set(re.findall(r"^def (test_\w+)", sources, re.MULTILINE))

    assert set(KEPT.values()) - proofs == set()
    assert [it for it in [*KEPT, *HARMLESS] if not any(re.fullmatch(it, name) for name in release.names)] == []
