"""A MinIO compose file whose image was replaced: its command, variables and volume are followed or rejected."""

import base64
import os
import json
import subprocess

import pytest

from cluster import BINARY, clean_environment
from test_start import Bare

# The variables that MinIO's image sets. None of these files exists unless the user provides it.
IMAGE_DEFAULTS = {
    "MINIO_ACCESS_KEY_FILE": "access_key",
    "MINIO_SECRET_KEY_FILE": "secret_key",
    "MINIO_ROOT_USER_FILE": "access_key",
    "MINIO_ROOT_PASSWORD_FILE": "secret_key",
    "MINIO_KMS_SECRET_KEY_FILE": "kms_master_key",
    "MINIO_CONFIG_ENV_FILE": "config.env",
}
USER, PASSWORD = "ada", "correct-horse"
ROOT = {"MINIO_ROOT_USER": USER, "MINIO_ROOT_PASSWORD": PASSWORD}
GUIDE = "docs/guides/migrating-from-minio.md"


class Service(Bare):
    """A node with the variables of MinIO's image and no data directory setting of Quorate's."""

    def __init__(self, directory):
        super().__init__(directory / "data", **IMAGE_DEFAULTS, QUORATE_CLUSTER__PARTITIONS="16")
        self.directory = directory
        del self.said["QUORATE_NODE__DATA_DIR"]

    def launch(self, *command):
        with open(self.log, "wb") as log:
            self.process = subprocess.Popen(
                [BINARY, *map(str, command)],
                stdout=log,
                stderr=log,
                stdin=subprocess.DEVNULL,
                env=clean_environment(**self.said),
                cwd=self.directory,
            )

    def serve(self, *command):
        """Starts the node, and returns a client with the root credential."""
        self.launch(*command)
        self.ready()
        return self.client(USER, PASSWORD)

    def rejection(self, *command):
        """The message of a start that must fail without writing anything."""
        before = {*self.directory.rglob("*"), self.log}
        self.launch(*command)
        assert self.process.wait(timeout=20) == 1
        assert set(self.directory.rglob("*")) == before
        return self.log.read_text()


@pytest.fixture
def service(tmp_path):
    made = Service(tmp_path)
    yield made
    made.stop()


def make_minio_drive(path):
    (path / ".minio.sys").mkdir(parents=True)
    (path / ".minio.sys" / "format.json").write_text('{"version":"1","format":"xl-single"}')
    (path / "photos").mkdir()


@pytest.mark.parametrize(("drive", "given"), [("data", "data"), ("data/minio", "data"), ("data", "data/quorate")])
def test_a_minio_volume_is_rejected_and_left_untouched(service, tmp_path, drive, given):
    make_minio_drive(tmp_path / drive)

    message = service.rejection("server", tmp_path / given)

    assert f"'{tmp_path / drive}' holds MinIO's data" in message and GUIDE in message


def test_a_minio_drive_is_rejected_as_a_disk_and_by_config_check(service, tmp_path):
    make_minio_drive(tmp_path / "mnt" / "disk")
    config = tmp_path / "quorate.toml"
    config.write_text(f'[node]\ndata_dir = "{service.folder}"\ndisks = ["{tmp_path}/mnt/disk"]\n[cluster]\nexpect = 1')

    for command in (("server", "--config", config), ("config", "check", config)):
        assert "node.disks: cannot use" in service.rejection(*command)


def test_a_node_that_already_has_data_beside_minio_still_starts(service):
    service.said.update(ROOT)
    service.serve("server", service.folder).create_bucket(Bucket="kept")
    service.stop()
    make_minio_drive(service.folder)

    service.serve("server", service.folder).head_bucket(Bucket="kept")


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("MINIO_KMS_AUTO_ENCRYPTION", "maybe"),
        ("MINIO_KMS_SECRET_KEY", "name:c2VjcmV0"),
        ("MINIO_KMS_KES_ENDPOINT", "https://127.0.0.1:7373"),
        ("MINIO_STORAGE_CLASS_STANDARD", "EC:2"),
        ("MINIO_ERASURE_SET_DRIVE_COUNT", "4"),
        ("MINIO_COMPRESSION_ENABLE", "on"),
        ("MINIO_CONFIG", "pools.yaml"),
        ("MINIO_API_ROOT_ACCESS", "off"),
        ("MINIO_POLICY_PLUGIN_URL", "http://127.0.0.1:1/allow"),
        ("MINIO_STS_DURATION", "15m"),
        ("MINIO_AUDIT_KAFKA_ENABLE_main", "on"),
    ],
)
def test_a_storage_variable_that_cannot_be_followed_is_rejected(service, name, value):
    service.said[name] = value

    message = service.rejection("server", service.folder)

    assert f"cannot apply {name}" in message and GUIDE in message
    assert "c2VjcmV0" not in message


def test_the_default_files_of_the_image_count_if_they_exist(service, tmp_path):
    (tmp_path / "kms_master_key").write_text("name:c2VjcmV0")
    assert "cannot apply MINIO_KMS_SECRET_KEY" in service.rejection("server", service.folder)

    (tmp_path / "kms_master_key").unlink()
    (tmp_path / "config.env").write_text("export MINIO_STORAGE_CLASS_STANDARD='EC:4'\n")
    assert "MINIO_STORAGE_CLASS_STANDARD" in service.rejection("server", service.folder)


def test_minio_volumes_and_auto_encryption_are_followed(service, tmp_path):
    volume, marker = tmp_path / "volume", b"a text that must not be on the disk"
    variables = {**ROOT, "MINIO_VOLUMES": volume, "MINIO_KMS_AUTO_ENCRYPTION": "on", "MINIO_COMPRESSION_ENABLE": "off"}
    variables["MINIO_KMS_SECRET_KEY"] = "main:" + base64.b64encode(os.urandom(32)).decode()
    lines = "".join(f'{name}="{value}"\r\n' for name, value in variables.items())
    (tmp_path / "minio.env").write_text("\ufeff# Saved on Windows\r\n" + lines)
    service.said["MINIO_CONFIG_ENV_FILE"] = str(tmp_path / "minio.env")

    s3 = service.serve("server", service.folder)
    s3.create_bucket(Bucket="secret")

    assert s3.put_object(Bucket="secret", Key="k", Body=marker)["ServerSideEncryption"] == "AES256"
    assert s3.get_object(Bucket="secret", Key="k")["Body"].read() == marker
    assert "secret" in service.run("bucket", "list").stdout
    service.stop()
    assert not service.folder.exists() and (volume / "identity.json").exists()
    files = [path for path in volume.rglob("*") if path.is_file() and not path.name.startswith("reserve")]
    assert not any(marker in path.read_bytes() for path in files)

    # Following the variable must neither abandon existing data nor override one of Quorate's own settings.
    service.said.update(IMAGE_DEFAULTS, MINIO_VOLUMES=str(tmp_path / "elsewhere"))
    assert "this node's data is in" in service.rejection("server", volume)
    assert "Remove one of the two" in service.rejection("server", "--data", service.folder)


@pytest.mark.parametrize(
    "variables",
    [
        {"MINIO_ACCESS_KEY": USER, "MINIO_SECRET_KEY": PASSWORD},
        {**ROOT, "MINIO_ACCESS_KEY": "an-application", "MINIO_SECRET_KEY": "its-own-secret"},
        {"MINIO_ROOT_USER": USER + "\n", "MINIO_ROOT_PASSWORD": PASSWORD + "\n"},
        {"QUORATE_ROOT_ACCESS_KEY_ID": USER + "\r\n", "QUORATE_ROOT_SECRET_ACCESS_KEY": PASSWORD + "\n"},
        {**ROOT, "MINIO_ROOT_PASSWORD": "overridden by the file", "MINIO_ROOT_PASSWORD_FILE": "password"},
    ],
)
def test_the_root_credential_is_read_as_minio_reads_it(service, tmp_path, variables):
    (tmp_path / "password").write_text(f"\ufeff{PASSWORD}\r\n")
    service.said.update(variables)

    service.serve("server", service.folder).list_buckets()


def test_the_command_line_of_minio_is_accepted(service):
    service.said.update(ROOT)

    service.serve("minio", "server", service.folder, "--quiet").list_buckets()
    service.stop()
    assert "INFO" not in service.log.read_text()

    service.serve("--json", "server", "--anonymous", "--console-address", ":9001", service.folder).list_buckets()
    service.stop()
    assert any(json.loads(line)["level"] == "INFO" for line in service.log.read_text().splitlines())


def test_a_certificate_directory_is_not_silently_served_as_plain_http(service, tmp_path):
    (tmp_path / "public.crt").touch()

    assert "QUORATE_S3__TLS_CERT" in service.rejection("server", service.folder, "--certs-dir", tmp_path)
