"""Everything that a MinIO installation can have, as cases for `test_takeover_differential.py`."""

import base64
import contextlib
import functools
import json
import secrets
from typing import Any

from answers import attempt, read
from cluster import until
from content import KIB, data
from installations import ORIGINS, Case, Installation, Step
from issuer import self_signed
from minio_server import IDENTITIES, ROOT, UNTIL, VARIABLES, Minio, statement

KMS = {"KMS_SECRET_KEY": VARIABLES["MINIO_KMS_SECRET_KEY"]}
# MinIO stores an object of this size in part files.
LARGE = data(1, 600 * KIB)


def put(bucket_options: dict[str, Any] | None = None, **options: Any) -> Step:
    """Returns a step that creates the bucket with the key `open`."""

    def step(it: Installation, bucket: str) -> None:
        it.s3.create_bucket(Bucket=bucket, **(bucket_options or {}))
        it.s3.put_object(**{"Bucket": bucket, "Key": "open", "Body": LARGE, **options})

    return step


def mc(script: str) -> Step:
    """Returns a step that runs a script, in which `$B` is the bucket."""
    return lambda it, bucket: it.mc(f"B=store/{bucket}; {script}")


def delivers(path: str) -> Step:
    """Returns a probe of whether a write reaches the webhook at `path`."""

    def probe(it: Installation, bucket: str) -> bool:
        key = secrets.token_hex(8)
        it.s3.put_object(Bucket=bucket, Key=key)
        it.s3.delete_object(Bucket=bucket, Key=key)
        with contextlib.suppress(AssertionError):
            return bool(
                until(lambda: any(at == path and key.encode() in body for at, body in it.services.received), 5, str)
            )
        return False

    return probe


def subscribe(target: str) -> Step:
    def step(it: Installation, bucket: str) -> None:
        if target == "stored":
            it.mc(it.expand("mc admin config set store notify_webhook:stored endpoint={mock}/stored"))
            it.restart_minio()
        it.mc(f"mc mb store/{bucket}; mc event add store/{bucket} arn:minio:sqs::{target}:webhook --event put")

    return step


def add_certificate(directory: str) -> Step:
    def step(it: Installation, _: str) -> None:
        # MinIO must not find the certificate before its last start.
        _ca, certificate, key = self_signed(it.home)
        (it.home / directory).mkdir(parents=True, exist_ok=True)
        certificate.rename(it.home / directory / "public.crt")
        key.rename(it.home / directory / "private.key")

    return step


def use_default_credential(it: Installation, _: str) -> None:
    it.root = ("minioadmin", "minioadmin")
    del it.variables["MINIO_ROOT_USER"], it.variables["MINIO_ROOT_PASSWORD"]


def move_credential(form: str) -> Step:
    def step(it: Installation, _: str) -> None:
        user, password = it.variables.pop("MINIO_ROOT_USER"), it.variables.pop("MINIO_ROOT_PASSWORD")
        files = {"user": user, "password": password, "env": f"MINIO_ROOT_USER={user}\nMINIO_ROOT_PASSWORD={password}"}
        for name, text in files.items():
            (it.home / name).write_text(text + "\n")
        it.variables |= {
            "older": {"MINIO_ACCESS_KEY": user, "MINIO_SECRET_KEY": password},
            "files": {"MINIO_ROOT_USER_FILE": f"{it.home}/user", "MINIO_ROOT_PASSWORD_FILE": f"{it.home}/password"},
            "env": {"MINIO_CONFIG_ENV_FILE": f"{it.home}/env"},
        }[form]

    return step


def write_yaml(it: Installation, _: str) -> None:
    (it.home / "minio.yaml").write_text(json.dumps({"version": "v2", "pools": [{"args": it.server.arguments}]}))


def heal(it: Installation, _: str) -> None:
    it.stop_minio()
    it.server.erase(it.drives[0])
    it.start_minio()
    marker = it.drives[0] / ".minio.sys/buckets/.healing.bin"

    def is_healed() -> bool:
        with contextlib.suppress(OSError):
            return b"Finished\xc3" in marker.read_bytes()
        return False

    until(is_healed, 120, (it.home / "log").read_text)


def expand(it: Installation, bucket: str) -> None:
    it.use_pools((1, 4), (5, 8))
    it.restart_minio()
    it.s3.create_bucket(Bucket=bucket)
    for number in range(8):
        it.s3.put_object(Bucket=bucket, Key=str(number), Body=data(number, KIB))


def decommission(it: Installation, bucket: str) -> None:
    expand(it, bucket)
    it.mc(f"mc admin decommission start store '{it.server.arguments[0]}'")
    status = functools.partial(it.mc, "mc admin decommission status store")
    until(lambda: "Complete" in status(), 120, status)


def remove_first_pool(it: Installation, bucket: str) -> None:
    decommission(it, bucket)
    it.use_pools((5, 8))
    it.restart_minio()


def rot(drives: slice) -> Step:
    def step(it: Installation, bucket: str) -> None:
        parts = [part for drive in it.drives for part in drive.glob(f"{bucket}/open/*/part.1")][drives]
        for part in parts:
            part.write_bytes(part.read_bytes()[:-4] + b"rot!")
        if drives.stop is None:
            it.spare(parts)

    return step


def lose_metadata(it: Installation, bucket: str) -> None:
    for path in [path for drive in it.drives for path in drive.glob(f"{bucket}/open/xl.meta")]:
        path.unlink()
    it.spare(part for drive in it.drives for part in drive.glob(f"{bucket}/open/*/part.1"))


def garble_metadata(it: Installation, bucket: str) -> None:
    for path in [path for drive in it.drives for path in drive.glob(f"{bucket}/open/xl.meta")]:
        path.write_bytes(path.read_bytes()[:40])
    it.spare(part for drive in it.drives for part in drive.glob(f"{bucket}/open/*/part.1"))


def stray(name: str, word: str, **more: Any) -> Case:
    """Returns a case with a foreign file at the path `word` of the last drive. `BUCKET` stands for the bucket."""

    def step(it: Installation, bucket: str) -> None:
        path = it.drives[-1] / word.replace("BUCKET", bucket)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text("not MinIO's")
        it.spare([path])

    pattern = "|".join(it for it in word.split("/") if it not in ("BUCKET", "open", ".minio.sys"))
    return Case(name, pattern, affects="^$", claims=("finish=files",), fill=put(), adjust=step, **more)


def open_upload(it: Installation, bucket: str) -> None:
    it.s3.create_bucket(Bucket=bucket)
    at = {"Bucket": bucket, "Key": "unfinished"}
    it.s3.upload_part(**at, UploadId=it.s3.create_multipart_upload(**at)["UploadId"], PartNumber=1, Body=LARGE)
    it.spare(part for drive in it.drives for part in drive.glob(".minio.sys/multipart/**/part.1"))


def fill_everything(it: Installation, _: str) -> None:
    it.minio.fill(seed=len(it.cases), operations=15)
    it.users |= IDENTITIES


def add_urn_policy(it: Installation, _: str) -> None:
    policy = {"Version": "2012-10-17", "Statement": [statement("Allow", ["s3:GetObject", "s3:PutObject"], "base/*")]}
    (it.home / "urn.json").write_text(json.dumps(policy))
    it.mc("mc admin policy create store urn:site:rw urn.json")
    it.add_user("editor", "urn:site:rw")


def copy_with_context(it: Installation, bucket: str) -> None:
    context = base64.b64encode(b'{"team":"blue"}').decode()
    put(ServerSideEncryption="aws:kms", SSEKMSKeyId="main", SSEKMSEncryptionContext=context)(it, bucket)
    it.s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/open", ServerSideEncryption="AES256")


def upload_public(it: Installation, bucket: str) -> list[int | None]:
    at = {"Bucket": bucket, "Key": "shared"}
    found = [attempt(it.s3.put_object, **at, ACL="public-read"), read(it.client(None).get_object, **at)]
    it.s3.delete_object(**at)
    return [answer.get("Error") for answer in found]


def put_minio_metadata(it: Installation, bucket: str) -> None:
    s3 = it.client(it.root)
    s3.meta.events.register("before-sign.s3", lambda request, **_: request.headers.add_header("X-Minio-Meta-A", "b"))
    s3.create_bucket(Bucket=bucket)
    s3.put_object(Bucket=bucket, Key="open", Body=b"a")
    assert read_minio_metadata(it, bucket) == "b"


def read_minio_metadata(it: Installation, bucket: str) -> object:
    return it.s3.head_object(Bucket=bucket, Key="open")["ResponseMetadata"]["HTTPHeaders"].get("x-minio-meta-a")


def backdate(it: Installation, bucket: str) -> None:
    s3 = it.client(it.root)
    time = "2020-01-01T00:00:00Z"
    s3.meta.events.register(
        "before-sign.s3", lambda request, **_: request.headers.add_header("X-Minio-Source-Mtime", time)
    )
    version = s3.put_object(Bucket=bucket, Key="backdated", Body=b"older")["VersionId"]
    assert it.s3.head_object(Bucket=bucket, Key="backdated", VersionId=version)["LastModified"].year == 2020


def start_other_minio(it: Installation, bucket: str) -> Minio:
    """Starts a second installation, which has `bucket` with versioning."""
    home = it.home.parent / bucket
    other = it.stack.enter_context(Minio("2025", [f"{home}/drive"], home))
    other.mc(f"mc mb --with-versioning store/{bucket}")
    return other


def spare_metadata(it: Installation, bucket: str) -> None:
    it.spare(path for drive in it.drives for path in drive.glob(f"{bucket}/open/xl.meta"))


def move_to_tier(it: Installation, bucket: str) -> None:
    endpoint = start_other_minio(it, bucket).endpoint
    key = f"--access-key {ROOT[0]} --secret-key {ROOT[1]}"
    it.mc(f"mc ilm tier add minio store COLD --endpoint {endpoint} {key} --bucket {bucket}")
    it.mc(f"mc mb store/{bucket}; mc ilm rule add store/{bucket} --transition-days 0 --transition-tier COLD")
    it.s3.put_object(Bucket=bucket, Key="open", Body=LARGE)
    until(lambda: it.s3.head_object(Bucket=bucket, Key="open").get("StorageClass") == "COLD", 60, str)


def replicate(it: Installation, bucket: str) -> None:
    url = start_other_minio(it, bucket).endpoint.replace("//", f"//{ROOT[0]}:{ROOT[1]}@")
    it.mc(f"mc mb --with-versioning store/{bucket}; mc replicate add store/{bucket} --remote-bucket {url}/{bucket}")
    it.s3.put_object(Bucket=bucket, Key="open", Body=LARGE)
    until(lambda: it.s3.head_object(Bucket=bucket, Key="open")["ReplicationStatus"] == "COMPLETED", 60, str)


def put_with_customer_key(it: Installation, bucket: str) -> None:
    """MinIO accepts such keys only over HTTPS."""
    add_certificate("temporary")(it, bucket)
    it.flags, it.scheme = [*it.flags, f"--certs-dir={it.home}/temporary"], "https"
    it.restart_minio()
    put(SSECustomerAlgorithm="AES256", SSECustomerKey="k" * 32)(it, bucket)
    it.flags, it.scheme = it.flags[:-1], "http"
    it.restart_minio()


def stored(config: str, word: str = "", **more: Any) -> Case:
    """Returns a case for a subsystem of `mc admin config`. The check may always name the subsystem."""
    subsystem = config.split()[0].partition(":")[0]
    return Case(more.pop("name", f"stored_{subsystem}"), word or subsystem, config=config, **more)


def variable(name: str, value: str, word: str = "", **more: Any) -> Case:
    """Returns a case for the variable `MINIO_name`. The check may always name the variable."""
    pattern = "|".join(filter(None, [name, word]))
    return Case(f"variable_{name.lower()}", pattern, variables={name: value, **more.pop("variables", {})}, **more)


def flag(*flags: str, **more: Any) -> Case:
    name = flags[0].partition("=")[0].lstrip("-")
    return Case(f"flag_{name.replace('-', '_')}", more.pop("word", name), flags=flags, **more)


def changed_key(key: str, change: Step) -> Case:
    fill = put({"ObjectLockEnabledForBucket": True}, Key=key)
    claims = ("callers=keys", "finish=keys", "drives=return")
    return Case(f"return_{key}", claims=claims, fill=fill, change=change, blocks=("buckets", key))


def changed_setting(name: str, word: str, fill: Step, change: Step) -> Case:
    claims = ("callers=settings", "finish=settings", "drives=return")
    return Case(f"return_{name}", claims=claims, fill=fill, change=change, blocks=("changed", word))


def publish(it: Installation, bucket: str) -> None:
    put()(it, bucket)
    it.publish(bucket)


def publish_encrypted(it: Installation, bucket: str) -> None:
    put(ServerSideEncryption="aws:kms", SSEKMSKeyId="main")(it, bucket)
    it.publish(bucket)


CALLERS: dict[str, Any] = {"claims": ("callers",), "is_late": True}
ROOT_OFF: dict[str, Any] = {**CALLERS, "kind": "access", "affects": "^root "}
AUTHORIZER: dict[str, Any] = {
    **CALLERS,
    "kind": "access",
    "affects": r"^(?!root|auditor|anonymous)\w+ (lists|reads|writes)",
    "is_loss": True,
}
HTTPS: dict[str, Any] = {**CALLERS, "affects": "^tls$"}
# A region becomes part of the ARNs of targets.
REGION: dict[str, Any] = {"claims": ("callers", "arns"), "is_late": True, "affects": "^location$"}
PARITY: dict[str, Any] = {"claims": ("layout=erasure", "drives", "parity"), "is_loss": True}
FILES: dict[str, Any] = {"claims": ("finish=files",), "is_loss": True}
LOST: dict[str, Any] = {**FILES, "fill": put()}

SUBSYSTEMS = [
    stored("api requests_max=500 list_quorum=optimal"),
    stored("api root_access=off", "root.access", name="stored_root_access", **ROOT_OFF),
    Case("stored_cors", config=f"api cors_allow_origin={ORIGINS[0]}", claims=("cors",)),
    stored("api object_max_versions=50", "object_max_versions", name="stored_max_versions", is_loss=True),
    stored("audit_kafka enable=off topic=audit brokers=127.0.0.1:{port}"),
    stored("audit_webhook:stored endpoint={mock}/audit", "audit", kind="access", fill=put(), probe=delivers("/audit")),
    stored("batch expiration_workers_wait=1ms"),
    stored("browser hsts_seconds=60"),
    stored("callhome enable=off frequency=48h"),
    stored("compression enable=on extensions=.txt"),
    stored("drive max_timeout=1m"),
    # MinIO would keep its identities in etcd and need a real server, so this case has no endpoint.
    stored("""etcd 'endpoints=" "' path_prefix=/tenant"""),
    stored("heal max_io=50"),
    stored("identity_ldap enable=off server_addr=127.0.0.1:{port}", "ldap"),
    stored(
        "identity_openid config_url={issuer}/.well-known/openid-configuration client_id=minio client_secret=secret",
        "openid",
        kind="access",
        is_loss=True,
    ),
    stored("identity_plugin url={mock}/identity role_policy=readonly", kind="access", is_loss=True),
    stored("identity_tls skip_verify=on"),
    stored("ilm expiration_workers=10"),
    stored("lambda_webhook:upper endpoint={mock}/lambda", "lambda", is_loss=True),
    stored("logger_webhook:log endpoint={mock}/log", "logger", is_loss=True),
    stored("notify_amqp enable=off url=amqp://127.0.0.1:{port}"),
    stored("notify_elasticsearch enable=off url={mock} index=events"),
    stored("notify_kafka enable=off brokers=127.0.0.1:{port} topic=events"),
    stored("notify_mqtt enable=off broker=tcp://127.0.0.1:{port} topic=events"),
    stored("notify_mysql enable=off table=events 'dsn_string=minio@tcp(127.0.0.1:{port})/minio'"),
    stored("notify_nats enable=off address=127.0.0.1:{port} subject=events"),
    stored("notify_nsq enable=off nsqd_address=127.0.0.1:{port} topic=events"),
    stored("notify_postgres enable=off table=events connection_string=postgres://127.0.0.1:{port}/minio"),
    stored("notify_redis enable=off address=127.0.0.1:{port} key=events"),
    stored(
        "notify_webhook:stored queue_limit=10 endpoint={mock}/stored",
        "webhook|notification",
        claims=("arns=targets",),
        adjust=subscribe("stored"),
        probe=delivers("/stored"),
    ),
    stored("policy_plugin url={mock}/authorize", "policy_plugin|authorizer", **AUTHORIZER),
    stored("scanner speed=slow"),
    stored("site name=west region=eu-west-1", "region", **REGION),
    stored("storage_class standard=EC:1", "storage.class", **PARITY),
    stored("subnet proxy={mock}"),
]

VARIABLES_AND_FLAGS = [
    Case(
        "default_credential",
        "minioadmin|root credential",
        "access",
        "^root ",
        claims=("callers", "credential"),
        prepare=use_default_credential,
    ),
    *(
        Case(f"credential_{it}", claims=("credential",), prepare=move_credential(it))
        for it in ("older", "files", "env")
    ),
    Case("home_certificate", "HTTPS:", "access", **HTTPS, adjust=add_certificate(".minio/certs")),
    Case("variable_cors", variables={"API_CORS_ALLOW_ORIGIN": ORIGINS[1]}, claims=("cors",)),
    Case(
        "variable_domain",
        variables={"DOMAIN": "s3.test"},
        probe=lambda it, _: it.send("GET", "/open", {"Host": "base.s3.test"}).status,
    ),
    variable("API_ROOT_ACCESS", "off", "root.access", **ROOT_OFF),
    variable("API_STALE_UPLOADS_EXPIRY", "48h"),
    variable("API_SYNC_EVENTS", "on"),
    variable(
        "AUDIT_WEBHOOK_ENABLE_env",
        "on",
        variables={"AUDIT_WEBHOOK_ENDPOINT_env": "{mock}/audit-env"},
        fill=put(),
        probe=delivers("/audit-env"),
    ),
    variable(
        "COMPRESSION_ENABLE",
        "on",
        variables={"COMPRESSION_ALLOW_ENCRYPTION": "on"},
        affects="^$",
        fill=put(Key="text.txt", Body=LARGE.hex().encode()),
    ),
    variable("ERASURE_SET_DRIVE_COUNT", "4", claims=("layout=erasure",)),
    variable("IDENTITY_TLS_ENABLE", "on", "identity_tls", kind="access", is_loss=True),
    Case("kms_key", variables=KMS, fill=put(ServerSideEncryption="AES256")),
    # Quorate shows this setting as each bucket's default encryption.
    Case(
        "variable_auto_encryption",
        "SSE-KMS",
        affects="^(anonymous reads|browser GET)",
        harmless=" settings$",
        variables={**KMS, "KMS_AUTO_ENCRYPTION": "on"},
    ),
    variable(
        "NOTIFY_REDIS_ENABLE",
        "on",
        "redis",
        variables={"NOTIFY_REDIS_ADDRESS": "127.0.0.1:{port}", "NOTIFY_REDIS_KEY": "events"},
        is_late=True,
        is_loss=True,
        claims=("callers",),
    ),
    variable(
        "NOTIFY_WEBHOOK_ENABLE_env",
        "on",
        variables={"NOTIFY_WEBHOOK_ENDPOINT_env": "{mock}/env"},
        claims=("arns=targets",),
        fill=subscribe("env"),
        probe=delivers("/env"),
    ),
    variable("POLICY_PLUGIN_URL", "{mock}/authorize", "policy_plugin|authorizer", **AUTHORIZER),
    variable("PROMETHEUS_AUTH_TYPE", "public"),
    variable("SCANNER_SPEED", "slowest"),
    variable("SERVER_URL", "{mock}"),
    variable("SITE_REGION", "eu-west-1", "region", **REGION),
    variable("STORAGE_CLASS_STANDARD", "EC:1", "storage.class", **PARITY),
    variable("STS_DURATION", "30m", is_loss=True),
    flag("--anonymous", "--json"),
    flag(
        "--certs-dir={home}/other/certs",
        **{**HTTPS, "claims": ("callers", "certificates")},
        adjust=add_certificate("other/certs"),
    ),
    flag("--config={home}/minio.yaml", word="--config|minio.yaml", claims=("layout",), prepare=write_yaml),
    flag("--console-address=127.0.0.1:{port}"),
    flag("--ftp=address=127.0.0.1:{port}", is_loss=True),
    flag("--idle-timeout=1m", "--read-header-timeout=1m", "--shutdown-timeout=1s", "--memlimit=4GiB"),
    # The ETag is no MD5 only if the client sends none.
    flag("--no-compat", word="", fill=mc("mc mb $B; mc cp config.json $B/open")),
    flag(
        "--sftp=address=127.0.0.1:{port}",
        "--sftp=ssh-private-key={home}/ssh/private.key",
        is_loss=True,
        prepare=add_certificate("ssh"),
    ),
]

DRIVES = [
    Case("single_drive", claims=("layout", "drives"), prepare=lambda it, _: it.use_pools((1, 1))),
    # Without the healed drive, the remaining one would not be enough.
    Case(
        "healed",
        # MinIO does not heal its list of pools.
        word="pool that may be missing",
        claims=("layout", "drives", "finish"),
        reshape=heal,
        damage=lambda it, _: [*map(it.server.erase, it.drives[2:])],
    ),
    Case("expanded", claims=("layout",), reshape=expand),
    Case("decommissioned", claims=("layout",), reshape=decommission),
    Case("removed_pool", claims=("layout",), reshape=remove_first_pool),
    Case("rotten_shard", claims=("drives",), fill=put(), damage=rot(slice(1))),
    Case("rotten_object", "b-rotten-object", **LOST, damage=rot(slice(None))),
    Case("lost_metadata", "b-lost-metadata", **LOST, damage=lose_metadata),
    Case("garbled_metadata", "b-garbled-metadata", **LOST, damage=garble_metadata),
    Case("open_upload", "multipart/|(open|unfinished) (multipart )?upload", **FILES, adjust=open_upload),
    stray("synology_index", "@eaDir/thumbnail"),
    stray("recycle_bin", "#recycle/deleted.doc"),
    stray("file_on_drive", "notes.txt"),
    stray("file_in_bucket", "BUCKET/copied/by-hand.jpg", is_loss=True),
    stray("file_in_object", "BUCKET/open/xl.meta.bak", is_loss=True),
    stray("file_in_metadata", ".minio.sys/saved-by-hand"),
]

DATA = [
    Case("workload", variables=KMS, fill=fill_everything),
    Case("reserved_tag", fill=put(Tagging="aws%3Acloudformation%3Astack-name=site")),
    Case("many_metadata_entries", fill=put(Metadata={f"k{number}": "v" for number in range(90)})),
    Case("minio_metadata", fill=put_minio_metadata, probe=read_minio_metadata),
    Case("urn_policy", fill=add_urn_policy),
    Case("copy_with_context", variables=KMS, fill=copy_with_context),
    Case("public_kms_object", "SSE-KMS|b-public-kms-object", variables=KMS, fill=publish_encrypted),
    Case(
        "customer_key",
        "b-customer-key",
        is_loss=True,
        claims=("finish=files", "certificates"),
        fill=put_with_customer_key,
        damage=spare_metadata,
    ),
    Case("remote_tier", "b-remote-tier", **FILES, fill=move_to_tier, damage=spare_metadata),
    Case("replicated", "b-replicated", is_loss=True, fill=replicate),
    Case("public_read", fill=put(ACL="public-read"), probe=upload_public),
    Case(
        "reduced_redundancy",
        "storage.class",
        affects="^$",
        claims=("drives",),
        fill=put(StorageClass="REDUCED_REDUNDANCY"),
    ),
    Case(
        "excluded_prefixes",
        "exclusions",
        is_loss=True,
        fill=mc("mc mb $B; mc version enable $B --excluded-prefixes tmp/"),
    ),
    Case(
        "expire_all_versions",
        "lifecycle",
        fill=mc("mc mb --with-versioning $B; mc ilm rule add $B --expire-days 9 --expire-all-object-versions"),
    ),
]

RETURNS = [
    Case("return_unchanged", claims=("callers", "finish", "drives=return"), change=lambda *_: None),
    changed_key(
        "retained",
        lambda it, bucket: it.s3.put_object_retention(
            Bucket=bucket, Key="retained", Retention={"Mode": "COMPLIANCE", "RetainUntilDate": UNTIL}
        ),
    ),
    changed_key("held", mc("mc legalhold set $B/held")),
    changed_key("tagged", mc("mc tag set $B/tagged state=changed")),
    changed_key("backdated", backdate),
    changed_setting(
        "removed_user",
        "the user 'leaver'",
        lambda it, _: it.add_user("leaver", "readonly"),
        mc("mc admin user remove store leaver"),
    ),
    changed_setting(
        "private_bucket",
        "b-return-private-bucket",
        publish,
        lambda it, bucket: it.s3.delete_bucket_policy(Bucket=bucket),
    ),
]
CASES = SUBSYSTEMS + VARIABLES_AND_FLAGS + DRIVES + DATA + RETURNS
