"""A real Squid on loopback, as a caching forward proxy."""

import contextlib
import pathlib
from collections.abc import Iterator

from cluster import free_port
from identity_servers import INSTALLED, is_listening, running

SQUID = INSTALLED / "squid"
# Squid gives up root's rights, so it must not need any file of its package.
SETTINGS = """
visible_hostname localhost
dns_nameservers 127.0.0.1
udp_incoming_address 127.0.0.1
pinger_enable off
pid_filename none
netdb_filename none
access_log none
cache_log /dev/null
mime_table /dev/null
icon_directory /
error_directory /
unlinkd_program /bin/true
logfile_daemon /bin/true
max_filedescriptors 1024
cache_mem 8 MB
"""


class Squid:
    """A proxy that keeps its address across restarts."""

    def __init__(self, directory: pathlib.Path) -> None:
        self.directory, self.port = directory, free_port()
        self.url = f"http://127.0.0.1:{self.port}"

    @contextlib.contextmanager
    def started(self, rules: str = "") -> Iterator[None]:
        """Runs the proxy, which forwards each request to loopback unless `rules` deny it."""
        file, name = self.directory / "squid.conf", f"quorate{self.port}"
        file.write_text(f"http_port 127.0.0.1:{self.port}{SETTINGS}{rules}\nhttp_access allow to_localhost\n")
        libraries = ":".join(map(str, SQUID.glob("usr/lib/*-linux-gnu")))
        command = [next(SQUID.glob("usr/sbin/squid*")), "-N", "-d1", "-n", name, "-f", file]
        try:
            with running(command, self.directory / "log", lambda: is_listening(self.port), LD_LIBRARY_PATH=libraries):
                yield
        finally:
            for segment in pathlib.Path("/dev/shm").glob(f"{name}-*"):
                segment.unlink()
