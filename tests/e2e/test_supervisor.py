"""The supervisor of a server with several disks: its processes, ports, labels and configuration."""

import contextlib
import http.client
import json
import os
import pathlib
import shutil
import signal
import socket
import ssl
import tempfile
import urllib.error
import urllib.request

import pytest

from cluster import PATIENCE_SECONDS, until
from content import MIB, data
from servers import S3_PORT, Server

BODY = data(1, 2 * MIB)
SECRET = {"QUORATE_CLUSTER__SECRET": "a secret of this test alone"}


def store(server: Server) -> None:
    s3 = server.s3()
    s3.create_bucket(Bucket="kept")
    s3.put_object(Bucket="kept", Key="k", Body=BODY)


def check(server: Server) -> None:
    assert server.s3().get_object(Bucket="kept", Key="k")["Body"].read() == BODY


def rejection(server: Server, *arguments: object, **variables: str) -> str:
    run = server.local_cli("server", *map(str, arguments), **variables)
    assert run.returncode == 1, run.stderr
    return run.stderr


def test_four_disks_are_one_service(tmp_path: pathlib.Path) -> None:
    server = Server(tmp_path, env={"QUORATE_LOG__FORMAT": "json", "QUORATE_LIMITS__MEMORY": "1GiB"})
    server.env["MINIO_VOLUMES"] = server.arguments.pop()
    with server:
        store(server)
        check(server)
        assert server.local_cli("health").stdout == "ready\n"
        assert server.local_cli("status").returncode in (0, 3)
        shown = json.loads(server.cli("config", "show", "-o", "json").stdout)
        settings = {it["key"]: it["values"] for it in shown["settings"]}
        assert settings["limits.memory"][0]["value"].startswith("256 MiB")
        metrics = server.admin("/metrics")
        for disk in server.disks:
            assert f'quorate_disk_up{{disk="{disk}"}} 1' in metrics
        assert server.secret not in pathlib.Path(f"/proc/{server.pid}/cmdline").read_text()
        assert server.metric("quorate_peer_local_messages_total") > 0
        assert server.metric("quorate_peer_bytes_total") == server.metric("quorate_peer_connections") == 0
        with pytest.raises(urllib.error.HTTPError, match="401"):
            urllib.request.urlopen(f"{server.admin_url}/metrics/buckets")
        assert all(disk["shares_device_with"] for disk in server.report()["disks"])
        assert "s3.listen" in rejection(server)
        assert server.stop() == 0
    lines = [json.loads(line) for line in server.log().splitlines()]
    assert {it["disk"] for it in lines if it["fields"]["message"] == "stopped"} == set(map(str, server.disks))


def test_unsuitable_directories_are_rejected_before_anything_is_written(tmp_path: pathlib.Path) -> None:
    server = Server(tmp_path)
    empty, minio, used, _ = server.disks
    (minio / ".minio.sys").mkdir()
    (used / "photos").mkdir()
    (tmp_path / "link").symlink_to(empty)

    assert "holds MinIO's data" in rejection(server, empty, minio)
    assert "contains 'photos'" in rejection(server, empty, used)
    assert "same directory" in rejection(server, empty, tmp_path / "link")
    assert "overlaps" in rejection(server, empty, empty / "inner")
    assert "invalid range" in rejection(server, f"{empty}{{4...1}}")
    assert "exactly one must" in rejection(server, f"http://127.0.0.1{empty}")
    assert "contradicts" in rejection(server, empty, QUORATE_NODE__VOLUMES=server.arguments[0])
    assert not list(empty.iterdir())


def test_a_new_server_does_not_start_on_bare_mount_points(tmp_path: pathlib.Path) -> None:
    # The audit file ends a server that has accepted its directories.
    server = Server(tmp_path, env={"QUORATE_AUDIT__FILE": str(tmp_path / "absent" / "audit")})
    with tempfile.TemporaryDirectory(dir="/var/tmp") as name:
        disks = f"{name}/d{{1...2}}"

        assert "may not be mounted" in rejection(server, disks) and not list(pathlib.Path(name).iterdir())
        assert "audit.file" in rejection(server, disks, QUORATE_NODE__ACCEPT_NO_REDUNDANCY="true")
        with contextlib.chdir(name):
            assert "audit.file" in rejection(server, "trial{1...2}")


def test_a_server_exits_with_the_cause_if_no_node_can_start(tmp_path: pathlib.Path) -> None:
    server = Server(tmp_path, disks=1, env={"QUORATE_AUDIT__FILE": str(tmp_path / "absent" / "audit")})

    assert "cannot write audit.file" in rejection(server, *server.arguments).partition("no disk of this server")[2]


@pytest.mark.lengthy
def test_a_killed_server_process_is_restarted_and_an_erased_disk_is_replaced(tmp_path: pathlib.Path) -> None:
    with Server(tmp_path) as server:
        store(server)
        second, killed = server.disks[1], server.pid
        os.kill(killed, signal.SIGKILL)
        until(lambda: server.children() not in ([], [killed]), PATIENCE_SECONDS, server.tail)
        # The supervisor has kept the ports open, so this connection is not refused.
        assert urllib.request.urlopen(f"{server.admin_url}/health/live", timeout=20).status == 200
        server.wait_ready()
        check(server)
        restarted = server.pid

        for change in ("replace", "forget"):
            with pytest.raises(urllib.error.HTTPError, match="409"):
                server.admin("/v1/server/disks", {change: str(second)})
        server.erase(second)
        server.wait_state(second, "empty")
        check(server)
        server.admin("/v1/server/disks", {"replace": str(second)})
        server.wait_state(second, "ready")
        assert server.pid == restarted
        # The fixture checks that even a frozen server process ends with its supervisor.
        os.kill(server.pid, signal.SIGSTOP)


@pytest.mark.lengthy
def test_disks_may_move_and_the_first_may_be_absent(tmp_path: pathlib.Path) -> None:
    with Server(tmp_path) as server, Server(tmp_path, "other", disks=1) as other:
        store(server)
        added = tmp_path / "added"
        added.mkdir()
        server.admin("/v1/server/disks", {"add": str(added)})
    first, _, _, last = server.disks
    assert "one disk of the server s1" in rejection(server, first)
    assert "two servers" in rejection(server, first, other.disks[0])
    unmounted = first.rename(tmp_path / "unmounted")
    last.rename(first)
    last.mkdir()

    with server:
        assert server.states() == ["empty", "ready", "ready", "ready", "waiting"]
        check(server)
        assert not list(last.iterdir())
        other.disks[0].rename(last)
        server.wait_state(last, "foreign")
        shutil.rmtree(last)
        unmounted.rename(last)
        server.wait_state(last, "ready")
        assert len(json.loads(server.admin("/v1/server/disks", {"forget": str(added)}))["disks"]) == 4


@pytest.mark.lengthy
def test_a_hung_and_a_corrupt_disk_do_not_prevent_startup(tmp_path: pathlib.Path) -> None:
    with Server(tmp_path, disks=5) as server:
        store(server)
    hung, corrupt = server.disks[:2]
    # Opening a pipe without a writer blocks, like a read from a hung disk.
    (hung / "server.json").unlink()
    os.mkfifo(hung / "server.json")
    (corrupt / "identity.json").write_text("{")

    with server:
        assert server.states()[:2] == ["hung", "failed"]
        assert "identity.json" in server.report()["disks"][1]["reason"]
        assert server.stop() == 0


@pytest.mark.lengthy
def test_an_upload_finishes_while_the_server_stops(tmp_path: pathlib.Path) -> None:
    def is_refusing() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex((server.host, S3_PORT)) != 0

    with Server(tmp_path) as server:
        store(server)
        url = server.s3().generate_presigned_url("put_object", {"Bucket": "kept", "Key": "late"})
        upload = http.client.HTTPConnection(server.host, S3_PORT, timeout=30)
        upload.request("PUT", url.removeprefix(server.s3_url), BODY[:MIB], {"Content-Length": str(len(BODY))})
        check(server)
        server.signal(signal.SIGTERM)
        until(is_refusing, PATIENCE_SECONDS, server.tail)
        upload.send(BODY[MIB:])
        assert upload.getresponse().status == 200


@pytest.mark.lengthy
def test_a_file_configures_tls_the_audit_log_and_reloads_of_all_disks(tmp_path: pathlib.Path) -> None:
    file, audit = tmp_path / "quorate.toml", tmp_path / "audit"
    server = Server(tmp_path, env={"QUORATE_CONFIG": str(file)})
    text = f"""node.volumes = ["{server.arguments.pop()}"]
s3.tls_listen = "{server.host}:9503"
admin.tls_listen = "{server.host}:9505"
audit.file = "{audit}"
"""
    file.write_text(text)
    assert "node.volumes" in server.cli("config", "check", file).stdout
    with server:
        served = {ssl.get_server_certificate((server.host, port)) for port in [9505] + [9503] * 20}
        assert served == {(disk / "tls" / "cert.pem").read_text() for disk in server.disks} and len(served) == 1
        for _ in range(20):
            with pytest.raises(urllib.error.HTTPError):
                urllib.request.urlopen(f"{server.s3_url}/audited")
        until(lambda: sum("audited" in it for it in audit.read_text().splitlines()) == 20, 10, audit.read_text)
        file.write_text(text + 'repair.fetch_rate = "40MiB"\n')
        reloaded = json.loads(server.local_cli("config", "reload", "-o", "json").stdout)["nodes"]
        assert [(it["changed"], it["needs_restart"]) for it in reloaded] == [(["repair.fetch_rate"], [])] * 4
        server.signal(signal.SIGHUP)
        until(lambda: server.log().count("reloaded the configuration") == 8, 10, server.tail)


@pytest.mark.lengthy
def test_a_generated_secret_is_rotated_on_every_disk(tmp_path: pathlib.Path) -> None:
    root = {"QUORATE_ROOT_ACCESS_KEY_ID": "ada", "QUORATE_ROOT_SECRET_ACCESS_KEY": "12345678"}
    with Server(tmp_path, disks=3, env=root) as server:
        store(server)
        old = server.secret
        server.cli("secret", "generate")
    with server:
        server.cli("secret", "rewrap")
        until(lambda: server.cli("secret", "drop", check=False).returncode != 1, PATIENCE_SECONDS, server.tail)
    for disk in server.disks:
        assert old not in (disk / "node.toml").read_text() + (disk / "server.json").read_text()
    with server:
        check(server)


@pytest.mark.lengthy
def test_three_servers_start_from_the_same_urls(tmp_path: pathlib.Path) -> None:
    servers = [Server(tmp_path, f"s{number}", disks=2, env=SECRET) for number in (1, 2, 3)]
    urls = " ".join(f"http://{it.host}{it.arguments.pop()}" for it in servers)
    with contextlib.ExitStack() as stack:
        for server in servers:
            server.env.update(MINIO_VOLUMES=urls, QUORATE_NODE__SERVER="")
            stack.push(server).launch()
        assert [it.start().report()["name"] for it in servers] == [it.host for it in servers]
        store(servers[0])
        check(servers[2])


@pytest.mark.lengthy
def test_a_new_server_finds_a_seed_whose_first_disk_is_gone(tmp_path: pathlib.Path) -> None:
    with Server(tmp_path, disks=3) as first:
        first.erase(first.disks[0])
        first.wait_state(first.disks[0], "empty")
        with Server(tmp_path, "s2", disks=1, join=first) as second:
            until(lambda: "s2-d1" in first.admin("/v1/status"), PATIENCE_SECONDS, second.tail)


@pytest.mark.lengthy
def test_a_sole_node_becomes_a_disk_only_on_request(tmp_path: pathlib.Path) -> None:
    server = Server(tmp_path, env={"QUORATE_NODE__SERVER": "", "QUORATE_NODE__NAME": "s1"})
    pattern, server.arguments = server.arguments, [str(server.disks[2])]
    with server:
        store(server)
    server.arguments = pattern
    assert "--adopt" in rejection(server, *pattern)

    server.launch("--adopt")
    with server:
        assert server.states() == ["ready", "waiting", "waiting", "waiting"]
        server.cli("node", "add", "s1", "--yes", "--wait")
        server.erase(server.disks[2])
        server.wait_state(server.disks[2], "empty")
        check(server)


def test_a_node_with_objects_on_another_disk_is_not_adopted(tmp_path: pathlib.Path) -> None:
    other = tmp_path / "other"
    other.mkdir()
    server = Server(tmp_path, env={"QUORATE_NODE__SERVER": "", "QUORATE_NODE__DISKS": str(other)})
    pattern, server.arguments = server.arguments, [str(server.disks[0])]
    with server:
        store(server)
    del server.env["QUORATE_NODE__DISKS"]

    assert f"also stores objects in {other}" in rejection(server, "--adopt", *pattern)
    assert not list(server.directory.glob("d*/server.json"))
