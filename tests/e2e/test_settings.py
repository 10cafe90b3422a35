"""Reloading and comparing the settings of running nodes, and `quorate report`."""

import contextlib
import json
import pathlib
import signal
import socket
import subprocess
import urllib.parse
import zipfile
from collections.abc import Callable
from typing import Any

import pytest

from cluster import BINARY, PATIENCE_SECONDS, Cluster, Node, clean_environment, free_port
from content import MIB, data
from membership import admin, small_cluster, status, wait_for, wait_until_down

__all__ = ["small_cluster"]

Clusters = Callable[..., Cluster]
LOG_REQUESTS = '[log]\nfilter = "info,quorate::s3=debug"\n'


def configure(node: Node, text: str) -> None:
    """Replaces the text that an earlier call appended to the node's file."""
    node.config.write_text(node.config.read_text().split("# appended")[0] + f"# appended\n{text}")


def values(via: Node, key: str) -> dict[str, list[str]]:
    shown = json.loads(via.cli("config", "show", key, "-o", "json").stdout)
    return {group["value"]: group["nodes"] for group in shown["settings"][0]["values"]}


def request_id(node: Node) -> str:
    return str(node.s3().list_buckets()["ResponseMetadata"]["RequestId"])


def report(via: Node, path: pathlib.Path) -> tuple[dict[str, Any], dict[str, str]]:
    """Returns the summary and all files of a new report."""
    run = via.cli("report", str(path))
    with zipfile.ZipFile(path) as archive:
        files = {name: archive.read(name).decode() for name in archive.namelist()}
    summary = json.loads(files["summary.json"])
    assert run.returncode == (3 if summary["missing"] else 0), run
    return summary, files


def nodes_with_metrics(files: dict[str, str]) -> list[str]:
    return sorted(name.split("/")[1].split("-")[0] for name, text in files.items() if "quorate_started_seconds" in text)


def test_a_reload_applies_only_valid_files_and_names_what_needs_a_restart(small_cluster: Clusters) -> None:
    first, second = small_cluster(2).nodes
    wait_until_down(first)
    configure(first, LOG_REQUESTS)
    configure(second, LOG_REQUESTS + "[limits]\nrequests = 0\n")

    rejected = first.cli("config", "reload", check=False)
    assert rejected.returncode == 1 and "n2: invalid" in rejected.stdout and "limits.requests" in rejected.stdout
    second.process.send_signal(signal.SIGHUP)
    wait_for(first, lambda: second.log_text().count("failed to reload the configuration") == 2)
    assert values(first, "log.filter") == {"info": ["n1", "n2"]}
    quiet = {node: request_id(node) for node in (first, second)}
    assert [node.metric("quorate_config_reload_failed") for node in (first, second)] == [0, 1]

    configure(second, LOG_REQUESTS + "[packing]\nrepack_below = 7\n")
    for result in ("applied log.filter", "nothing to apply"):
        run = first.cli("config", "reload")
        assert run.stdout == f"n1: {result}\nn2: {result}\nn2: needs a restart for packing.repack_below\n"
        assert run.returncode == 3
    for node, earlier in quiet.items():
        node.await_log(request_id(node))
        assert earlier not in node.log_text()
    assert "7" not in values(first, "packing.repack_below")
    assert second.metric("quorate_config_keys_pending_restart") == 1

    configure(second, "")
    second.process.send_signal(signal.SIGHUP)
    wait_for(first, lambda: second.metric("quorate_config_keys_pending_restart") == 0)
    last = request_id(second)
    assert second.metric("quorate_config_reload_failed") == 0
    assert values(first, "log.filter") == {"info,quorate::s3=debug": ["n1"], "info": ["n2"]}
    differences = first.cli("config", "show", "--differences").stdout
    assert "log.filter *" in differences and "log.format" not in differences
    second.stop()
    assert last not in second.log_text()


def test_a_reload_on_the_node_reports_the_mistake_in_the_file_that_holds_the_token(tmp_path: pathlib.Path) -> None:
    (tmp_path / "file").write_text(f'[admin]\nlisten = "127.0.0.1:{free_port()}"\n[limits]\nrequests = 0')
    environment = clean_environment(QUORATE_CONFIG=str(tmp_path / "file"), QUORATE_NODE__DATA_DIR=str(tmp_path))

    run = subprocess.run([BINARY, "config", "reload"], env=environment, capture_output=True, text=True, check=False)

    assert run.returncode == 1 and "limits.requests: must be at least 1" in run.stderr


def test_reloaded_limits_apply_to_new_requests_and_interrupt_none(small_cluster: Clusters) -> None:
    node = small_cluster(1, more_config="# appended\n[limits]\nrequests = 4").nodes[0]
    s3 = node.s3()
    s3.create_bucket(Bucket="limited")
    held: list[socket.socket] = []

    def start_upload() -> bool:
        url = urllib.parse.urlsplit(
            s3.generate_presigned_url("put_object", {"Bucket": "limited", "Key": str(len(held))})
        )
        connection = stack.enter_context(socket.create_connection(("127.0.0.1", node.s3_port), PATIENCE_SECONDS))
        headers = f"Host: {url.netloc}\r\nContent-Length: 1\r\nExpect: 100-continue"
        with contextlib.suppress(ConnectionError):
            connection.sendall(f"PUT {url.path}?{url.query} HTTP/1.1\r\n{headers}\r\n\r\n".encode())
            if connection.recv(1024).startswith(b"HTTP/1.1 100"):
                held.append(connection)
                return True
        return False

    with contextlib.ExitStack() as stack:
        # One credential may use three quarters of the request slots.
        for limits, uploads in (("requests = 4", 3), ("requests = 8", 6), ("requests = 2", 6), ("connections = 6", 6)):
            configure(node, f"[limits]\n{limits}\n")
            assert node.cli("config", "reload").returncode == 0
            while len(held) <= uploads and start_upload():
                pass
            assert len(held) == uploads, limits
        assert node.metric("quorate_http_requests_refused_total") == 1
        assert node.metric("quorate_http_connections_refused_total") == 1
        for connection in held:
            connection.sendall(b"x")
            assert connection.recv(1024).startswith(b"HTTP/1.1 200")


@pytest.mark.lengthy
def test_reloaded_repair_settings_reach_the_fetcher_and_self_healing(small_cluster: Clusters) -> None:
    cluster = small_cluster(1)
    node = cluster.nodes[0]
    node.s3().create_bucket(Bucket="moved")
    node.s3().put_object(Bucket="moved", Key="k", Body=data("k", 8 * MIB))
    cluster.more()

    def planned_seconds() -> int | None:
        return admin(node, "layout/plan", b'{"wishes": [{"add": {"node": "n2"}}]}')[1].get("least_seconds")

    configure(node, '[repair]\nfetch_rate = "1MiB"\nout_after = "77s"\n')
    node.cli("config", "reload")
    wait_for(node, lambda: (planned_seconds() or 0) >= 8)
    assert admin(node, "nodes")[1]["out_after_seconds"] == 77
    configure(node, '[repair]\nfetch_rate = "1GiB"\n')
    node.cli("config", "reload")
    assert planned_seconds() == 0


@pytest.mark.lengthy
def test_a_report_has_no_secrets_and_survives_the_loss_of_a_quorum(
    small_cluster: Clusters, tmp_path: pathlib.Path
) -> None:
    closed = f"127.0.0.1:{free_port()}"
    secrets = f"""read_only_token = "hush-0123456789abcdef"
        [vault]\nurl = "http://me:hush@{closed}"\ntoken = "hush"
        [audit]\nwebhook_url = "http://{closed}/hush?hush"\nwebhook_authorization = "hush"
        [oidc]\nissuers = [{{ url = "http://{closed}", jwks_url = "http://{closed}/keys?key=hush" }}]"""
    cluster = small_cluster(3, more_config=secrets)
    first, *others = cluster.nodes
    wait_until_down(first)
    wait_for(first, lambda: "OIDC_ISSUER_UNREACHABLE" in str(status(first)))

    summary, files = report(first, tmp_path / "all.zip")
    assert summary["missing"] == [] and nodes_with_metrics(files) == ["n1", "n2", "n3"]
    assert len(json.loads(files["layout.json"])["members"]) == len(summary["nodes"]) == 3
    assert sorted(row["name"] for row in json.loads(files["links.json"])["nodes"]) == ["n1", "n2", "n3"]
    assert f"http://(hidden)@{closed}" in files["settings.json"]
    files["config show"] = first.cli("config", "show").stdout
    files["read-only status"] = first.cli("status", "--token", "hush-0123456789abcdef", check=False).stdout
    for secret in ("hush", cluster.secret, cluster.token, cluster.key[1]):
        assert [name for name, text in files.items() if secret in text] == []
    assert first.cli("report", str(tmp_path / "all.zip"), check=False).returncode == 1
    assert first.cli("report", str(tmp_path / "no.zip"), "--token", "wrong", check=False).returncode == 1
    assert [(file.name, file.stat().st_mode & 0o777) for file in tmp_path.iterdir()] == [("all.zip", 0o600)]

    for node in others:
        node.kill()
    wait_until_down(first, *others)
    summary, files = report(first, tmp_path / "one.zip")
    assert nodes_with_metrics(files) == ["n1"] and "metrics of n3: the node is down" in summary["missing"]
    assert "HEALTH_CRITICAL" in files["status.json"]
    configure(first, LOG_REQUESTS)
    run = first.cli("config", "reload")
    assert run.returncode == 3 and "n1: applied log.filter\nn2: reload not confirmed: the node is down" in run.stdout
