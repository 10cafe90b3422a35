"""What a start concludes from the mounts, addresses and memory of its machine, in namespaces of the test."""

import concurrent.futures
import ctypes
import os
import pathlib
import re
import subprocess
from collections.abc import Callable, Iterator

import pytest

from servers import Server
from test_supervisor import SECRET, rejection

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="creates namespaces")

CLONE_NEWNS, CLONE_NEWNET = 0x20000, 0x40000000
# A start that has accepted its directories ends at its audit file.
ACCEPTED = "audit.file"
HOST = pathlib.Path("/mnt")
Isolated = Callable[[Callable[[], None]], None]


def sh(script: str) -> None:
    subprocess.run(["sh", "-ec", script], check=True)


@pytest.fixture
def isolated() -> Iterator[Isolated]:
    """Runs a function on a thread with its own network and mounts, in which /mnt is an empty file system."""

    def enter() -> None:
        assert ctypes.CDLL(None).unshare(CLONE_NEWNS | CLONE_NEWNET) == 0
        sh(f"mount --make-rprivate /; mount -t tmpfs host {HOST}; ip link set lo up")

    with concurrent.futures.ThreadPoolExecutor(1) as thread:
        thread.submit(enter).result()
        yield lambda work: thread.submit(work).result()


@pytest.fixture
def server(tmp_path: pathlib.Path) -> Server:
    env = {"QUORATE_AUDIT__FILE": str(tmp_path / "absent/audit"), "XDG_STATE_HOME": str(tmp_path / "state")}
    return Server(tmp_path, env=env)


def mount_disks(*paths: str) -> None:
    for path in paths:
        sh(f"mkdir -p {HOST}/{path}; mount -t tmpfs disk {HOST}/{path}")


def give_volumes(*sources: str) -> str:
    """Mounts the host's directories as a new container's volumes, and returns their range."""
    mount_disks("container")
    for number, source in enumerate(sources, 1):
        volume = f"{HOST}/container/data{number}"
        sh(f"mkdir -p {HOST}/{source} {volume}; mount --bind {HOST}/{source} {volume}")
    return f"{HOST}/container/data{{1...{len(sources)}}}"


@pytest.mark.parametrize(
    ("form", "mounted"),
    [*(("srv/quorate/d{}", it) for it in range(5)), ("disk{}/quorate", 3), ("disk{}/quorate", 4)],
)
def test_a_new_container_needs_all_disks_of_its_host(
    isolated: Isolated, server: Server, form: str, mounted: int
) -> None:
    def work() -> None:
        mount_disks(*(form.removesuffix("/quorate").format(it) for it in range(mounted)))
        sources = [form.format(it) for it in range(4)]

        message = rejection(server, give_volumes(*sources))

        if mounted == 4:
            assert ACCEPTED in message
        else:
            assert "mount" in message and ACCEPTED not in message
            assert not [file for source in sources for file in (HOST / source).iterdir()]

    isolated(work)


def test_named_volumes_and_a_single_directory_need_no_setting(isolated: Isolated, server: Server) -> None:
    def work() -> None:
        assert ACCEPTED in rejection(server, give_volumes(*(f"docker/volumes/v{it}/_data" for it in range(4))))
        give_volumes("home/ada/data")
        assert ACCEPTED in rejection(server, HOST / "container/data1")

    isolated(work)


def test_a_restart_without_the_only_disk_creates_no_store(isolated: Isolated, server: Server) -> None:
    def start() -> str:
        give_volumes("srv/quorate/d1")
        return rejection(server, HOST / "container/data1")

    def work() -> None:
        mount_disks("srv/quorate/d1")
        assert ACCEPTED in start()

        sh(f"umount {HOST}/srv/quorate/d1")
        assert "is not mounted" in start() and not list((HOST / "srv/quorate/d1").iterdir())

        # A new disk is no bare mount point.
        mount_disks("srv/quorate/d1")
        assert ACCEPTED in start()

    isolated(work)


@pytest.mark.parametrize(("first", "second"), [("d1", "d1/"), ("./d1//", "d1"), ("link", "d1"), ("d1", "link")])
def test_a_bare_mount_point_is_recognized_in_any_spelling(
    isolated: Isolated, server: Server, first: str, second: str
) -> None:
    def work() -> None:
        mount_disks("d1")
        (HOST / "link").symlink_to("d1")
        assert ACCEPTED in rejection(server, f"{HOST}/{first}")

        sh(f"umount {HOST}/d1")

        assert "is not mounted" in rejection(server, f"{HOST}/{second}") and not list((HOST / "d1").iterdir())

    isolated(work)


def test_only_the_nearest_entry_of_fstab_must_be_mounted(isolated: Isolated, server: Server) -> None:
    def work() -> None:
        (HOST / "fstab").write_text(f"LABEL=parent {HOST}/parent xfs nofail 0 2\n")
        sh(f"mkdir {HOST}/etc; cp {HOST}/fstab {HOST}/etc")
        sh(f"mount -t overlay -o lowerdir={HOST}/etc:/etc etc /etc")
        mount_disks(*(f"parent/d{it}" for it in range(1, 5)))

        assert ACCEPTED in rejection(server, f"{HOST}/parent/d{{1...4}}")
        assert "/etc/fstab lists" in rejection(server, HOST / "parent/node")

    isolated(work)


def test_ranges_are_padded_as_in_minio_and_never_beside_existing_data(server: Server) -> None:
    root = server.directory / "padded"

    assert ACCEPTED in rejection(server, f"{root}/d{{08...010}}")
    assert "differs only in leading zeros" in rejection(server, f"{root}/d{{08...09}}")

    assert sorted(it.name for it in root.iterdir()) == ["d008", "d009", "d010"]


@pytest.mark.parametrize(("hosts", "own"), [("198.18.0.{1...3}", "198.18.0.2/24"), ("[fd00::{1...3}]", "fd00::2/64")])
def test_a_server_finds_its_url_although_it_can_bind_any_address(
    isolated: Isolated, server: Server, hosts: str, own: str
) -> None:
    def work() -> None:
        sh("for it in ipv4 ipv6; do echo 1 > /proc/sys/net/$it/ip_nonlocal_bind; done")
        sh("ip link add own type veth peer name other; ip link set own up; ip link set other up")
        # The own IPv4 address is a secondary one, which no route has as its source.
        sh(f"ip addr add 198.18.0.9/24 dev own; ip addr add {own} dev own {'nodad' * (':' in own)}")
        env = {"QUORATE_S3__LISTEN": ":9500", "QUORATE_PEER__LISTEN": ":9502", **SECRET}

        assert ACCEPTED in rejection(server, f"http://{hosts}{server.directory}/d{{1...2}}", **env)

    isolated(work)


def test_the_memory_budget_follows_the_limit_that_lxcfs_shows(isolated: Isolated, server: Server) -> None:
    def work() -> None:
        (HOST / "meminfo").write_text("MemTotal:         524288 kB\nMemFree:          500000 kB\n")
        sh(f"mount --bind {HOST}/meminfo /proc/meminfo")
        del server.env["QUORATE_AUDIT__FILE"]
        server.arguments = [str(server.disks[0])]

        with server:
            (budget,) = re.findall(r'quorate_memory_limit_bytes\{.*"budget".* (\S+)', server.admin("/metrics"))

        assert float(budget) == 256 << 20

    isolated(work)
