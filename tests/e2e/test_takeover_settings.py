"""MinIO's server configuration and environment in a migration: each setting is kept, harmless or listed."""

import pathlib
import urllib.error
import urllib.request
from typing import Any

import pytest
from botocore.exceptions import ClientError

from cluster import PATIENCE_SECONDS, until
from installations import Services
from minio_server import ROOT, s3_client
from servers import Server
from test_takeover import EVERY_RELEASE, new_takeover  # noqa: F401 (fixture)

pytestmark = [pytest.mark.lengthy, pytest.mark.needs("minio", "mc")]
PAGE, STRANGER = "https://app.example.org", "https://other.example.net"


@pytest.fixture
def new(new_takeover: Any) -> Any:  # noqa: F811
    return new_takeover


def allows(endpoint: str, bucket: str, origin: str) -> bool:
    """Returns whether a browser would let a page of this origin upload with credentials."""
    headers = {"Origin": origin, "Access-Control-Request-Method": "PUT"}
    request = urllib.request.Request(f"{endpoint}/{bucket}/key", headers=headers, method="OPTIONS")
    try:
        with urllib.request.urlopen(request, timeout=10) as reply:
            granted = [reply.headers[f"Access-Control-Allow-{it}"] for it in ("Origin", "Credentials")]
            return granted == [origin, "true"]
    except urllib.error.HTTPError:
        return False


def losses(output: str) -> str:
    return "\n".join(line for line in output.splitlines() if "Cannot keep" in line)


@pytest.mark.parametrize("release", EVERY_RELEASE)
def test_the_defaults_and_tuning_are_no_loss(new: Any, release: str) -> None:
    it = new(release, 4)
    with it.minio:
        it.minio.mc("mc admin config set store api requests_max=500; mc admin config set store heal max_sleep=2s")
        running = it.server.local_cli("migrate", "check", it.minio.endpoint)
    it.server.env |= {"MINIO_BROWSER": "off", "MINIO_NOTIFY_KAFKA_ENABLE": "off", "MINIO_NOTIFY_KAFKA_TOPIC": "t"}

    assert "configuration" not in losses(running.stdout), running.stdout
    assert (checked := it.check()).returncode == 0, checked.stdout + checked.stderr


def test_stored_settings_and_variables_are_listed_without_their_values(new: Any) -> None:
    it = new("2025", 4)
    with it.minio:
        it.minio.mc("""
            mc admin config set store storage_class standard=EC:1
            mc admin config set store api stale_uploads_expiry=2h
            mc admin config set store site region=eu-west-9
        """)
    with it.minio:
        running = it.server.local_cli("migrate", "check", it.minio.endpoint).stdout
    drives = it.server.local_cli(
        "migrate", "check", *it.server.arguments, MINIO_FUTURE="hunter2", MINIO_STS_DURATION="1h"
    ).stdout

    for output in (running, drives):
        for name in ("storage_class standard", "api stale_uploads_expiry", "site region"):
            assert name in losses(output), output
        assert "hunter2" not in output
    assert "MINIO_FUTURE" in drives and "MINIO_STS_DURATION, which prevents the start" in drives
    it.server.env |= {"QUORATE_S3__REGION": "eu-west-9", "MINIO_API_STALE_UPLOADS_EXPIRY": "2h"}
    assert "site region" not in (replaced := losses(it.check().stdout)) and "stale" not in replaced.lower()


def test_the_deprecated_authorizer_of_a_running_minio_is_listed(new: Any) -> None:
    it = new("2025", 1)
    with Services() as authorizer:
        it.minio.variables["MINIO_POLICY_OPA_URL"] = f"http://127.0.0.1:{authorizer.server_port}"
        with it.minio:
            checked = it.server.local_cli("migrate", "check", it.minio.endpoint)

    assert "POLICY_OPA" in losses(checked.stdout), checked.stdout + checked.stderr


def test_disabled_root_access_needs_consent_and_keeps_its_service_accounts_disabled(new: Any) -> None:
    it = new("2025", 1)
    with it.minio:
        it.minio.mc(f"""
            mc admin user svcacct add store {ROOT[0]} --access-key robot --secret-key robot-secret-key
            mc admin config set store api root_access=off
        """)

    refused = it.server.local_cli("server", "--take-over", "--skip-unsupported", *it.server.arguments)

    assert refused.returncode != 0 and "api root_access" in refused.stderr
    assert "'robot' stays disabled" in it.check().stdout
    it.server.start("--take-over", "--skip-unsupported=access")
    with pytest.raises(ClientError):
        s3_client(it.server.s3_url, ("robot", "robot-secret-key")).list_buckets()


def test_a_variable_does_not_publish_a_bucket_that_minio_kept_private(new: Any) -> None:
    it = new("2025", 1)
    with it.minio:
        it.minio.mc("mc mb store/private store/public; mc anonymous set download store/public")
    it.server.env["MINIO_DEFAULT_BUCKETS"] = "private:download,public:download"

    refused = it.server.local_cli("server", "--take-over", *it.server.arguments)

    assert refused.returncode != 0 and "'private': MINIO_DEFAULT_BUCKETS" in refused.stderr
    assert "'public': MINIO_DEFAULT_BUCKETS" not in refused.stderr
    it.server.env["MINIO_DEFAULT_BUCKETS"] = "private,public:download"
    it.server.start("--take-over")
    assert it.migrate("status", "--wait")["state"] == "ready"


def test_the_default_credential_and_a_certificate_are_listed(new: Any) -> None:
    it = new("2025", 1)
    with it.minio:
        pass
    certificates = it.minio.home / ".minio" / "certs"
    (certificates / "public.crt").touch()
    start = ("server", "--take-over", "--no-compat", *it.server.arguments)

    at_home = it.server.local_cli(*start, HOME=str(it.minio.home))
    by_flag = it.server.local_cli(*start, "--certs-dir", str(certificates))
    del it.server.env["MINIO_ROOT_USER"], it.server.env["MINIO_ROOT_PASSWORD"]

    for refused in (at_home, by_flag):
        assert refused.returncode != 0 and f"QUORATE_S3__TLS_CERT={certificates}/public.crt" in refused.stderr
    assert "minioadmin:minioadmin" in losses(it.check().stdout)
    assert not (it.drives[0] / ".quorate").exists()


@pytest.mark.parametrize("stored", [None, "https://*.example.org"])
def test_cors_outlasts_the_takeover_until_it_is_overridden(new: Any, stored: str | None) -> None:
    it = new("2025", 1)
    with it.minio:
        it.minio.s3.create_bucket(Bucket="old")
        if stored:
            it.minio.mc(f"mc admin config set store api 'cors_allow_origin={stored}'")
    it.server.start("--take-over")
    it.server.cli("migrate", "finish", "--yes")
    it.server.kill()
    del it.server.env["MINIO_COMPRESSION_ENABLE"]
    it.server.start()
    it.s3.create_bucket(Bucket="later")

    for bucket in ("old", "later"):
        assert [allows(it.server.s3_url, bucket, origin) for origin in (PAGE, STRANGER)] == [True, not stored]
    it.server.kill()
    it.server.env["QUORATE_S3__CORS_ORIGINS"] = "https://none.invalid"
    assert not allows(it.server.start().s3_url, "old", PAGE)


def test_a_repeated_start_keeps_the_origins_of_a_variable(new: Any) -> None:
    it = new("2025", 1)
    with it.minio:
        it.minio.s3.create_bucket(Bucket="old")
    it.server.env["MINIO_API_CORS_ALLOW_ORIGIN"] = PAGE
    it.server.start("--take-over")
    it.migrate("start")
    it.server.kill()
    del it.server.env["MINIO_API_CORS_ALLOW_ORIGIN"]

    it.server.start("--take-over")

    assert [allows(it.server.s3_url, "old", origin) for origin in (PAGE, STRANGER)] == [True, False]


def test_a_migration_opens_no_other_bucket_to_web_pages(new: Any, tmp_path: pathlib.Path) -> None:
    it = new("2025", 1)
    root = {"MINIO_ROOT_USER": ROOT[0], "MINIO_ROOT_PASSWORD": ROOT[1]}
    with it.minio, Server(tmp_path, "target", disks=2, env=root) as target:
        it.minio.mc("mc mb store/moved store/later")
        s3_client(target.s3_url, ROOT).create_bucket(Bucket="resident")

        for bucket in ("moved", "later"):
            target.cli("migrate", "start", it.minio.endpoint, "--bucket", bucket, "--skip-unsupported=hidden-keys")

        until(lambda: all(allows(target.s3_url, at, PAGE) for at in ("moved", "later")), PATIENCE_SECONDS, target.tail)
        assert not allows(target.s3_url, "resident", PAGE)


@pytest.mark.parametrize("flags", [(), ("--take-over",)])
@pytest.mark.parametrize("drives", [1, 4])
def test_a_volume_of_rustfs_is_refused(new: Any, drives: int, flags: tuple[str, ...]) -> None:
    it = new("2025", drives)
    del it.server.env["MINIO_COMPRESSION_ENABLE"]
    for drive in it.drives:
        (drive / ".rustfs.sys").mkdir()

    refused = it.server.local_cli("server", *flags, *it.server.arguments)

    assert refused.returncode != 0 and "RustFS" in refused.stderr
    assert [path.name for path in it.drives[0].iterdir()] == [".rustfs.sys"]


def test_disk_commands_know_a_drive_by_its_path(new: Any) -> None:
    it = new("2025", 4)
    with it.minio:
        it.minio.s3.create_bucket(Bucket="photos")
        it.minio.s3.put_object(Bucket="photos", Key="a", Body=b"kept")
    server, drive = it.server.start("--take-over"), it.drives[1]
    server.cli("migrate", "finish", "--yes")
    server.erase(drive)
    for name in ("@eaDir", "#recycle", "lost+found"):
        (drive / name).mkdir()
    server.wait_state(drive, "empty")

    server.cli("disk", "replace", drive, "--wait")

    server.wait_state(drive, "ready")
    assert ".quorate" not in server.cli("disk", "list").stdout
    assert "already a disk" in server.cli("disk", "add", drive, "--yes", check=False).stderr
    assert it.s3.get_object(Bucket="photos", Key="a")["Body"].read() == b"kept"
