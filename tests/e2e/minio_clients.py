"""MinIO's command-line client and Python SDK, pointed at one local server."""

import json
import os
import pathlib
import subprocess

import urllib3
from minio import MinioAdmin
from minio.credentials import StaticProvider

from cluster import clean_environment

SDKS = pathlib.Path(os.environ.get("E2E_SDKS", "/nowhere"))
MC = SDKS / "minio-client" / "bin" / "mc"


def sdk(port: int, key: tuple[str, ...]) -> MinioAdmin:
    """Returns minio-py's admin client without retries. The third item of `key`, if any, is a session token."""
    pool = urllib3.PoolManager(retries=False, timeout=60)
    return MinioAdmin(endpoint=f"127.0.0.1:{port}", credentials=StaticProvider(*key), secure=False, http_client=pool)


class Shell:
    """A shell in which `mc` has the single alias `store`."""

    def __init__(self, port: int, key: tuple[str, ...], directory: pathlib.Path) -> None:
        self.directory = directory
        # Without a configuration file, `mc` would create one with aliases for public servers.
        (directory / "config.json").write_text('{"version": "10", "aliases": {}}')
        self.environment = clean_environment(
            HOME=str(directory),
            MC_CONFIG_DIR=str(directory),
            MC_UPDATE="off",
            MC_NO_COLOR="true",
            MC_DISABLE_PAGER="true",
            MC_HOST_store=f"http://{':'.join(key)}@127.0.0.1:{port}",
        )
        self.environment["PATH"] = f"{MC.parent}:{os.environ['PATH']}"

    def _run(self, script: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            ["bash", "-euc", script],
            cwd=self.directory,
            env=self.environment,
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )

    def __call__(self, script: str) -> str:
        """Runs a script that must succeed, and returns its output."""
        done = self._run(script)
        assert done.returncode == 0 and "<ERROR>" not in done.stderr, done.stdout + done.stderr
        return done.stdout

    def json(self, command: str) -> list[dict[str, object]]:
        """Runs one `mc` command, and returns its JSON messages."""
        return [json.loads(line) for line in self(f"{command} --json").splitlines()]

    def fails(self, command: str) -> str:
        """Runs one `mc` command that must fail, and returns its error message."""
        done = self._run(command)
        assert done.returncode != 0, done.stdout
        return done.stderr
