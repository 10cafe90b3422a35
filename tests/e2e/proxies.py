"""nginx, Caddy and HAProxy as the manual sets them up, in front of a cluster on this machine."""

import getpass
import os
import pathlib
import re
import shutil
import subprocess

from cluster import clean_environment, free_port, until

MANUAL = pathlib.Path(__file__).parents[2] / "docs" / "guides" / "reverse-proxies.md"
# Debian's packages, unpacked beside the other clients: installing them would start services.
UNPACKED = pathlib.Path(os.environ.get("E2E_SDKS", "/nowhere")) / "proxies"
DOMAIN = "s3.localhost"

# What the manual cannot say, as it depends on where a program is tried out.
AROUND = {
    "caddyfile": "{{\n admin off\n auto_https disable_redirects\n default_bind 127.0.0.1\n}}\n{}",
    "haproxy": "{}",
    "nginx": f"user {getpass.getuser()};\n"
    "daemon off;\npid nginx.pid;\nerror_log stderr;\nevents {{}}\nhttp {{\naccess_log off;\n"
    "client_body_temp_path b;\nproxy_temp_path p;\nfastcgi_temp_path f;\nuwsgi_temp_path u;\n"
    "scgi_temp_path s;\n{}}}\n",
}
START = {
    "caddyfile": ["caddy", "run", "--adapter", "caddyfile", "--config"],
    "haproxy": ["haproxy", "-db", "-f"],
    "nginx": ["nginx", "-e", "stderr", "-p", ".", "-c"],
}


def program(language):
    """Where the program is that reads such a configuration, if it is installed."""
    places = [UNPACKED / "usr" / kind for kind in ("bin", "sbin")]
    path = os.pathsep.join(map(str, [*places, os.environ["PATH"], "/usr/sbin"]))
    return shutil.which(START[language][0], path=path)


class Proxy:
    """One of them, with the manual's configuration, for names and ports of this machine."""

    def __init__(self, language, cluster, folder, heading: str = "# Reverse proxies"):
        self.port = free_port()
        self.endpoint = f"https://{DOMAIN}:{self.port}"
        self.log = folder / "log"
        self.certificate = cluster.nodes[0].certificate
        key = self.certificate.with_name("key.pem")
        both = folder / "both.pem"
        both.write_text(self.certificate.read_text() + key.read_text())
        said = re.search(rf"```{language}\n(.*?)```", MANUAL.read_text().partition(heading)[2], re.DOTALL)[1]
        for number, node in enumerate(cluster.nodes, 1):
            if language == "haproxy" and f"server n{number} " not in said:
                said += f"    server n{number} n{number}.example.org:9000\n"
            said = said.replace(f"n{number}.example.org:9000", f"127.0.0.1:{node.s3_port}")
            said = said.replace(f"n{number}.example.org:9004", f"127.0.0.1:{node.kv_port}")
        for name, here in {
            "/etc/ssl/s3-with-key.pem": both,
            "/etc/ssl/s3.pem": self.certificate,
            "/etc/ssl/s3.key": key,
            "/etc/ssl/kv.pem": self.certificate,
            "/etc/ssl/kv.key": key,
            "kv.example.org": "localhost",
            "bind :443": f"bind 127.0.0.1:{self.port}",
            "listen 443": f"listen 127.0.0.1:{self.port}",
            "s3.example.org, *.s3.example.org": f"{DOMAIN}:{self.port}, *.{DOMAIN}:{self.port}",
            "s3.example.org": DOMAIN,
        }.items():
            said = said.replace(name, str(here))
        assert "example.org" not in said, said
        config = folder / "config"
        config.write_text(AROUND[language].format(said))
        libraries = ":".join(map(str, (UNPACKED / "usr/lib").glob("*-linux-gnu")))
        with open(self.log, "wb") as log:
            self.process = subprocess.Popen(
                [program(language), *START[language][1:], str(config)],
                cwd=folder,
                env=clean_environment(HOME=str(folder), LD_LIBRARY_PATH=libraries),
                stdout=log,
                stderr=subprocess.STDOUT,
                stdin=subprocess.DEVNULL,
            )

    def client(self, cluster, **options):
        return cluster.client(self.endpoint, verify=str(self.certificate), **options)

    def wait(self, cluster):
        client, said = self.client(cluster), []

        def answers():
            try:
                return client.list_buckets()
            except Exception as error:  # noqa: BLE001 - whatever it is, it is asked again
                said.append(f"{error!r}")
                return False

        until(answers, 20, lambda: f"{said[-1]}\n{self.log.read_text()}", self.must_be_alive)

    def must_be_alive(self):
        assert self.process.poll() is None, self.log.read_text()

    def end(self):
        self.process.terminate()
        self.process.wait(timeout=20)
