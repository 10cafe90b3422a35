"""The bucket metrics, and the dashboard and the alert rules in a real Prometheus that is set up as the manual says."""

import contextlib
import json
import os
import pathlib
import re
import shutil
import subprocess
from collections.abc import Callable, Iterator
from typing import Any

import pytest
import urllib3

from cluster import PATIENCE_SECONDS, Cluster, Node, clean_environment, free_port, until
from kv import Kv

REPOSITORY = pathlib.Path(__file__).parents[2]
PROMETHEUS = pathlib.Path(os.environ.get("E2E_SDKS", "/nowhere")) / "prometheus/usr/bin/prometheus"
READ_ONLY_TOKEN = "a-token-for-monitoring"

web = urllib3.PoolManager(retries=False)


def bucket_metrics(node: Node) -> str:
    headers = {"authorization": f"Bearer {node.cluster.token}"}
    return web.request("GET", f"{node.admin_url}/metrics/buckets", headers=headers).data.decode()


def send_requests(node: Node, bucket: str) -> None:
    s3, values = node.s3(), Kv(node)
    s3.put_object(Bucket=bucket, Key="object", Body=bytes(1000))
    s3.get_object(Bucket=bucket, Key="object", Range="bytes=0-299")["Body"].read()
    values.put(bucket, "value", bytes(20))
    for name in (bucket, "no-such-bucket"):
        web.request("GET", f"{node.endpoint}/{name}/object")


def test_bucket_metrics_need_a_token_and_name_only_existing_buckets(new_cluster: Callable[..., Cluster]) -> None:
    # The buckets of other tests could occupy all series of the shared cluster.
    node, bucket = new_cluster(1).nodes[0], "holiday-photos"
    node.s3().create_bucket(Bucket=bucket)
    send_requests(node, bucket)

    text = bucket_metrics(node)
    counts = dict(re.findall(rf'_total{{bucket="{bucket}",\w+="(\w+)"}} (\d+)', text))
    assert counts == {"2xx": "4", "3xx": "0", "4xx": "1", "5xx": "0", "throttled": "0", "in": "1020", "out": "300"}
    assert "no-such-bucket" not in text
    assert web.request("GET", f"{node.admin_url}/metrics/buckets").status == 401
    assert bucket not in web.request("GET", f"{node.admin_url}/metrics").data.decode()


@contextlib.contextmanager
def prometheus(admin_url: str, directory: pathlib.Path) -> Iterator[Callable[..., Any]]:
    """Runs Prometheus, and yields a function that calls its API."""
    page = (REPOSITORY / "docs/operations/monitoring.md").read_text()
    (settings,) = re.findall(r"```yaml\n(rule_files.*?)```", page, re.DOTALL)
    target = admin_url.removeprefix("http://")
    settings = re.sub(r"targets: \[.*?\]", f'targets: ["{target}"]', settings)
    (directory / "settings.yml").write_text(settings + "global: {scrape_interval: 1s, evaluation_interval: 1s}\n")
    (directory / "quorate-token").write_text(READ_ONLY_TOKEN)
    shutil.copy(REPOSITORY / "config/alerts.yml", directory)
    address = f"127.0.0.1:{free_port()}"

    def ask(path: str, **fields: str) -> Any:
        response = web.request("GET", f"http://{address}/api/v1/{path}", fields=fields)
        assert response.status == 200, (fields, response.data)
        return response.json()["data"]

    def is_ready() -> bool:
        with contextlib.suppress(urllib3.exceptions.HTTPError):
            return web.request("GET", f"http://{address}/-/ready").status == 200
        return False

    flags = ["--config.file=settings.yml", "--storage.tsdb.path=data", f"--web.listen-address={address}"]
    with subprocess.Popen([PROMETHEUS, *flags], cwd=directory, env=clean_environment()) as process:
        try:
            until(is_ready, PATIENCE_SECONDS, lambda: "Prometheus did not start")
            yield ask
        finally:
            process.kill()


@pytest.mark.lengthy
@pytest.mark.needs("prometheus")
def test_every_query_of_the_dashboard_has_data_and_a_full_quota_raises_the_alert(
    new_cluster: Callable[..., Cluster], tmp_path: pathlib.Path
) -> None:
    cluster = new_cluster(1, more_config=f'read_only_token = "{READ_ONLY_TOKEN}"')
    (node,) = cluster.nodes
    for name, size in {"full": 950, "roomy": 10}.items():
        node.s3().create_bucket(Bucket=name)
        node.s3().put_object(Bucket=name, Key="object", Body=bytes(size))
    node.cli("bucket", "set", "full", "--quota", "1000")
    node.cli("bucket", "set", "roomy", "--quota", "1MiB")
    node.cli("key", "set", cluster.key[0], "--max-objects", "10")
    # The first count after a start then includes the objects, however long their upload took.
    node.stop()
    cluster.restart()
    node.s3().create_bucket(Bucket="deleted")
    assert '"deleted"' in bucket_metrics(node)
    node.s3().delete_bucket(Bucket="deleted")
    dashboard = json.loads((REPOSITORY / "config/dashboard.json").read_text())
    queries = [target["expr"] for panel in dashboard["panels"] for target in panel["targets"]]

    with prometheus(node.admin_url, tmp_path) as ask:

        def values(query: str) -> list[str]:
            return [it["value"][1] for it in ask("query", query=query)["result"] if it["value"][1] != "NaN"]

        def alerts() -> list[str]:
            return [
                it["annotations"]["summary"] for it in ask("alerts")["alerts"] if "Quota" in it["labels"]["alertname"]
            ]

        until(lambda: alerts() and '"deleted"' not in bucket_metrics(node), 90, lambda: bucket_metrics(node))
        assert alerts() == ["The bucket full has used 95% of its quota. Delete objects, or raise the quota."]
        assert sorted(values('quorate_bucket_bytes{bucket="full"}')) == ["1000", "950"]
        assert values('quorate_bucket_quota_used_percent{scope="account",name="e2e"}') == ["20"]
        node.cli("key", "set", cluster.key[0], "--max-objects", "100000")
        selector, label = re.findall(r"label_values\((.*), (\w+)\)", dashboard["templating"]["list"][1]["query"])[0]

        def empty() -> list[str]:
            jobs = "|".join(ask(f"label/{label}/values", **{"match[]": selector}))
            return [it for it in queries if not values(it.replace("$job", jobs).replace("$__rate_interval", "1m"))]

        until(lambda: not empty(), PATIENCE_SECONDS, lambda: str(empty()), lambda: send_requests(node, "roomy"))
        assert [rule for group in ask("rules")["groups"] for rule in group["rules"] if rule["health"] == "err"] == []
