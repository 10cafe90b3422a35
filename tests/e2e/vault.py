"""A real Vault server on loopback, set up with the policy from the manual."""

import contextlib
import http.client
import json
import os
import pathlib
import re
import shutil
import subprocess

from cluster import PATIENCE_SECONDS, clean_environment, free_port, until

INSTALLED = pathlib.Path(os.environ.get("E2E_SDKS", "/nonexistent")) / "vault" / "bin" / "vault"
BINARY = str(INSTALLED) if INSTALLED.exists() else shutil.which("vault") or str(INSTALLED)
MANUAL = pathlib.Path(__file__).parents[2] / "docs" / "guides" / "encryption.md"
POLICY = re.search(r"```hcl\n(.*?)```", MANUAL.read_text(encoding="utf-8"), re.DOTALL).group(1)


class Vault:
    """One server with file storage, so that it can be sealed, stopped and started again."""

    def __init__(self, folder):
        self.folder, self.port = folder, free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        self.token_file = folder / "token"
        self.process = self.root = self.unseal_key = None
        config = {
            "storage": {"file": {"path": str(folder / "storage")}},
            "listener": {"tcp": {"address": f"127.0.0.1:{self.port}", "tls_disable": True}},
            "disable_mlock": True,
            "disable_clustering": True,
        }
        (folder / "vault.json").write_text(json.dumps(config))

    @property
    def node_config(self):
        return f'[vault]\nurl = "{self.url}"\ntoken_file = "{self.token_file}"\n'

    def start(self):
        """Starts the server, which is sealed at first."""
        with open(self.folder / "log", "ab") as log:
            self.process = subprocess.Popen(
                [BINARY, "server", "-config", str(self.folder / "vault.json")],
                stdout=log,
                stderr=subprocess.STDOUT,
                stdin=subprocess.DEVNULL,
                env=clean_environment(HOME=str(self.folder)),
            )
        until(self._responds, 2 * PATIENCE_SECONDS, (self.folder / "log").read_text)

    def _responds(self):
        try:
            return bool(self.call("GET", "sys/seal-status"))
        except OSError:
            return False

    def stop(self):
        if self.process:
            self.process.kill()
            self.process.wait(timeout=40)

    def initialize(self):
        created = self.call("PUT", "sys/init", secret_shares=1, secret_threshold=1)
        self.root, self.unseal_key = created["root_token"], created["keys"][0]
        self.unseal()
        self.call("POST", "sys/mounts/transit", type="transit")
        self.set_policy(POLICY)
        self.issue_token()

    def seal(self):
        self.call("PUT", "sys/seal")

    def unseal(self):
        self.call("PUT", "sys/unseal", key=self.unseal_key)

    def set_policy(self, policy):
        self.call("PUT", "sys/policies/acl/quorate", policy=policy)

    def issue_token(self, **options):
        """Creates a token as the manual does, unless options say otherwise, and writes it to the nodes' file."""
        options = options or {"period": "24h"}
        created = self.call("POST", "auth/token/create-orphan", policies=["quorate"], no_default_policy=True, **options)
        token = created["auth"]["client_token"]
        self.token_file.write_text(token + "\r\n")
        return token

    def call(self, method, path, **body):
        """Sends a request with the root token, and returns the JSON response."""
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=60)) as connection:
            headers = {"x-vault-token": self.root} if self.root else {}
            connection.request(method, f"/v1/{path}", None if method == "GET" else json.dumps(body), headers)
            response = connection.getresponse()
            text = response.read()
        assert response.status in (200, 204), (path, response.status, text)
        return json.loads(text) if text else None
