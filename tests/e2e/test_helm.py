"""The Helm chart: rendered by helm, and run as real nodes through the procedures of docs/guides/kubernetes.md."""

import json
import os
import pathlib
import shutil
import socket
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest

from cluster import until
from containers import own_network
from content import KIB, MIB, data
from pods import CHART, PATIENCE_SECONDS, SECRETS, Release, helm, render
from test_start import Bare

pytestmark = pytest.mark.needs("helm", "iproute2")

BODIES = {f"k{size}": data(size, size) for size in (10, 20 * KIB, MIB + 1)}
SMALL = {"environment": {"QUORATE_CLUSTER__PARTITIONS": 16}, "disk": {"size": "1Gi"}, "stop": {"drainSeconds": 0}}
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="creates network namespaces")


@pytest.fixture
def install(tmp_path):
    releases = []

    def create(nodes, ip_version, **values):
        releases.append(Release(tmp_path, ip_version))
        releases[-1].upgrade(nodes=nodes, **{**SMALL, **values})
        for pod in releases[-1].pods:
            pod.wait()
        s3 = releases[-1].pods[0].s3()
        s3.create_bucket(Bucket="kept")
        for key, body in BODIES.items():
            s3.put_object(Bucket="kept", Key=key, Body=body)
        return releases[-1]

    with own_network():
        yield create
        for release in releases:
            release.uninstall()


def check_objects(pod):
    for key, body in BODIES.items():
        assert pod.s3().get_object(Bucket="kept", Key=key)["Body"].read() == body


def members(pod):
    layout = json.loads(pod.execute_until_success("layout", "show", "-o", "json"))
    return sorted(member["name"] for member in layout["members"])


def wait_until_seen_down(observer, deleted):
    """For a second after its end, gossip reports a node as up, and its name would still refer to it."""

    def last_report():
        return [line for line in observer.log.read_text().splitlines() if f"address={deleted.address}:" in line][-1]

    until(lambda: "liveness=Down" in last_report(), PATIENCE_SECONDS, last_report)


def pod_template(**values):
    return render(**values)["StatefulSet"]["spec"]["template"]


def test_the_chart_passes_the_linter_and_rejects_impossible_sizes():
    assert helm("lint", "--strict").returncode == 0
    for nodes in (0, 441, "three"):
        assert "nodes must be a number from 1 to 440" in helm("template", nodes=nodes).stderr


def test_the_number_of_nodes_does_not_change_the_pod_template():
    assert pod_template(nodes=1) == pod_template(nodes=3) == pod_template(nodes=440)


@pytest.mark.parametrize("release", ["0.2.1", "0.2.2", "0.2.3"])
def test_the_reused_values_of_an_earlier_chart_render_like_the_defaults(tmp_path: pathlib.Path, release: str) -> None:
    """`helm upgrade --reuse-values` replaces the defaults of the new chart with those of the installed chart."""
    chart = shutil.copytree(CHART, tmp_path / "chart")
    shutil.copy(pathlib.Path(__file__).parent / "helm_values" / f"{release}.yaml", chart / "values.yaml")
    partial = {"stop": {"waitSeconds": 0}, "zones": {"enabled": True}, "serviceAccount": {"create": True}}

    assert render(chart=chart) == render()
    assert render(chart=chart, **partial) == render(**partial)
    assert ("DRAIN_TIME" in str(render(chart=chart, image={"tag": release}))) == (release == "0.2.3")


def test_the_stop_hook_does_not_delay_the_restart_after_a_failed_probe() -> None:
    (container,) = pod_template()["spec"]["containers"]

    assert [container[it]["terminationGracePeriodSeconds"] for it in ("startupProbe", "livenessProbe")] == [30, 30]


def test_the_pods_use_a_created_or_an_existing_service_account() -> None:
    created = render(serviceAccount={"create": True, "annotations": {"a": "b"}})
    existing = render(serviceAccount={"name": "mine", "automountToken": True})
    pods = [it["StatefulSet"]["spec"]["template"]["spec"] for it in (render(), created, existing)]

    assert [pod.get("serviceAccountName") for pod in pods] == [None, "quorate", "mine"]
    assert [pod["automountServiceAccountToken"] for pod in pods] == [False, False, True]
    account = created["ServiceAccount"]["metadata"]
    assert (account["name"], account["annotations"]) == ("quorate", {"a": "b"}) and "ServiceAccount" not in existing


def test_zones_spread_the_pods_and_need_a_kubernetes_that_labels_pods() -> None:
    template, older = pod_template(zones={"enabled": True}), ("template", "--kube-version=1.34.2")
    (spread,) = template["spec"]["topologySpreadConstraints"]

    assert spread["labelSelector"]["matchLabels"].items() <= template["metadata"]["labels"].items()
    assert "set zones.fromPodLabel=false" in helm(*older, zones={"enabled": True}).stderr
    manual = helm(*older, zones={"enabled": True, "fromPodLabel": False}).stdout
    assert "topologySpreadConstraints" in manual and "QUORATE_NODE__ZONE" not in manual


@needs_root
def test_a_node_joins_with_the_zone_of_its_pod(install: Callable[..., Release]) -> None:
    (pod,) = install(nodes=1, ip_version=4, zones={"enabled": True}).pods

    layout = json.loads(pod.execute_until_success("layout", "show", "-o", "json"))

    assert [member["zone"] for member in layout["members"]] == ["zone-of-quorate-0"]


def test_the_admin_port_is_closed_to_other_pods() -> None:
    def sources(port: int, **admin: object) -> list[object]:
        rules = render(admin=admin)["NetworkPolicy"]["spec"]["ingress"]
        (rule,) = (r for r in rules if any(it["port"] <= port <= it.get("endPort", it["port"]) for it in r["ports"]))
        return list(rule.get("from", ["anyone"]))

    own = {"podSelector": render()["StatefulSet"]["spec"]["selector"]}
    monitoring = {"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "monitoring"}}}
    scraper = {"podSelector": {"matchLabels": {"app": "scraper"}}}

    assert sources(9001) == [own, monitoring]
    assert (sources(9001, allowFrom=[]), sources(9001, allowFrom=[scraper])) == ([own], [own, scraper])
    assert [sources(port) for port in (9000, 9002, 9003, 9004)] == [["anyone"]] * 4
    assert "NetworkPolicy" not in render(admin={"networkPolicy": False})


def test_a_tls_secret_moves_the_admin_port_and_its_probes_to_https() -> None:
    pod = pod_template(admin={"tlsSecret": "certificate"})["spec"]
    container = pod["containers"][0]
    variables = {it["name"]: it.get("value") for it in container["env"]}

    assert variables["QUORATE_ADMIN__TLS_LISTEN"] == ":9001" and variables["QUORATE_ADMIN__LISTEN"].startswith("127.")
    assert variables["QUORATE_S3__TLS_CERT"] == container["volumeMounts"][-1]["mountPath"] + "/tls.crt"
    assert pod["volumes"] == [{"name": container["volumeMounts"][-1]["name"], "secret": {"secretName": "certificate"}}]
    assert {container[f"{it}Probe"]["httpGet"]["scheme"] for it in ("startup", "readiness", "liveness")} == {"HTTPS"}


def test_extra_volumes_and_variables_reach_the_pod():
    volume = {"name": "vault", "secret": {"secretName": "vault"}}
    mount = {"name": "vault", "mountPath": "/vault", "readOnly": True}
    variable = {"name": "QUORATE_NODE__CAPACITY", "valueFrom": {"configMapKeyRef": {"name": "c", "key": "k"}}}
    source = {"secretRef": {"name": "more"}}

    template = pod_template(
        extraVolumes=[volume],
        extraVolumeMounts=[mount],
        extraEnv=[variable],
        extraEnvFrom=[source],
        podAnnotations={"a": "b"},
        environment={"QUORATE_LIMITS__CONNECTIONS": 1_000_000, "QUORATE_PEER__TCP": False},
    )

    (container,) = template["spec"]["containers"]
    assert template["spec"]["volumes"] == [volume] and mount in container["volumeMounts"]
    assert [entry for entry in container["env"] if entry["name"] == variable["name"]] == [variable]
    assert source in container["envFrom"] and template["metadata"]["annotations"] == {"a": "b"}
    assert {"name": "QUORATE_LIMITS__CONNECTIONS", "value": "1000000"} in container["env"]
    assert {"name": "QUORATE_PEER__TCP", "value": "false"} in container["env"]


def test_the_memory_request_is_the_budget_of_a_pod_without_a_limit() -> None:
    def budgets(**values: object) -> list[str]:
        (container,) = render(**values)["StatefulSet"]["spec"]["template"]["spec"]["containers"]
        return [it["value"] for it in container["env"] if it["name"] == "QUORATE_LIMITS__MEMORY"]

    assert budgets() == ["$(POD_MEMORY)MiB"]
    assert budgets(environment={"QUORATE_LIMITS__MEMORY": "3GiB"}) == ["3GiB"]
    assert budgets(resources={"limits": {"memory": "2Gi"}}) == budgets(resources=None) == []


def test_each_of_several_volumes_is_claimed_mounted_and_listed() -> None:
    spec = render(disk={"count": 2})["StatefulSet"]["spec"]
    (container,) = spec["template"]["spec"]["containers"]

    assert [claim["metadata"]["name"] for claim in spec["volumeClaimTemplates"]] == ["data1", "data2"]
    assert container["volumeMounts"] == [{"name": it, "mountPath": f"/{it}"} for it in ("data1", "data2")]
    assert {"name": "QUORATE_NODE__VOLUMES", "value": "/data{1...2}"} in container["env"]
    assert render(disk={"count": None}) == render()
    assert "disk.count must be" in helm("template", disk={"count": 0}).stderr


@needs_root
@pytest.mark.lengthy
@pytest.mark.parametrize("nodes", [1, 2])
def test_a_pod_with_several_volumes_returns_at_a_new_address(install: Callable[..., Release], nodes: int) -> None:
    pod = install(nodes=nodes, ip_version=4, disk={"size": "1Gi", "count": 4 // nodes}).pods[0]

    pod.recreate()
    pod.wait()

    assert len(members(pod)) == 4
    check_objects(pod)


@pytest.mark.lengthy
@needs_root
def test_one_pod_grows_to_three_without_a_restart(install):
    release = install(nodes=1, ip_version=4)
    (first,) = release.pods

    # A pod that has the settings for one node, because the chart was bypassed, must not start a cluster of its own.
    release.scale(2)
    release.pods[1].wait_for_log("quorate node add quorate-1")
    assert not release.pods[1].passes("readinessProbe")

    release.upgrade(nodes=3, **SMALL)
    first.execute_until_success("node", "add", "quorate-1", "quorate-2", "--yes", "--wait")

    assert members(first) == ["quorate-0", "quorate-1", "quorate-2"]
    for pod in release.pods:
        pod.wait()
    first.delete()
    check_objects(release.pods[2])


@pytest.mark.lengthy
@needs_root
def test_a_lost_volume_is_rebuilt_in_an_ipv6_only_cluster(install):
    release = install(nodes=3, ip_version=6)
    first, lost, third = release.pods

    lost.delete()
    shutil.rmtree(lost.volume)
    lost.recreate()
    assert lost.process.wait(PATIENCE_SECONDS) == 1
    assert "quorate node rebuild quorate-1" in lost.log.read_text()
    third.execute_until_success("node", "rebuild", "quorate-1")
    lost.recreate()
    lost.wait()
    lost.wait_for_log("regained the vote")

    first.delete()
    check_objects(lost)


@needs_root
@pytest.mark.lengthy
def test_a_cluster_grows_shrinks_and_grows_again_under_the_same_name(install):
    release = install(nodes=3, ip_version=4)
    first = release.pods[0]

    for _ in range(2):
        release.upgrade(nodes=4, **SMALL)
        fourth = release.pods[3]
        fourth.wait("livenessProbe")
        first.execute_until_success("node", "add", "quorate-3", "--yes", "--wait")
        fourth.wait()
        check_objects(fourth)

        first.execute_until_success("node", "remove", "quorate-3", "--yes", "--wait")
        until(lambda: "safe to power off" in first.execute("transfers").stdout, PATIENCE_SECONDS, first.log.read_text)
        release.upgrade(nodes=3, **SMALL)
        shutil.rmtree(fourth.volume)
        wait_until_seen_down(first, fourth)
        assert members(first) == ["quorate-0", "quorate-1", "quorate-2"]
        check_objects(first)
    first.execute_until_success("status")


@needs_root
@pytest.mark.lengthy
def test_the_cluster_secret_is_rotated_with_two_rolling_restarts(install):
    release = install(nodes=3, ip_version=4)
    first = release.pods[0]
    rotated = {**SECRETS, "clusterSecret": "the new secret of this test"}

    def roll_out(secrets):
        release.upgrade(nodes=3, secrets=secrets, **SMALL)
        for pod in reversed(release.pods):
            pod.recreate()
            pod.wait()
            check_objects(pod)

    roll_out({**rotated, "previousClusterSecret": SECRETS["clusterSecret"]})
    first.execute_until_success("secret", "rewrap")
    assert "safe to drop the previous secret" in first.execute_until_success("secret", "status")
    roll_out(rotated)

    assert "No rotation is in progress" in first.execute_until_success("secret", "status")


@needs_root
@pytest.mark.parametrize(
    ("setting", "hosts"),
    [("bindv6only", ["127.0.0.1", "::1"]), ("conf/lo/disable_ipv6", ["127.0.0.1"])],
)
def test_a_port_alone_listens_on_every_ip_version_that_the_machine_has(tmp_path, setting, hosts):
    with own_network():
        with open(f"/proc/sys/net/ipv6/{setting}", "w", encoding="ascii") as sysctl:
            sysctl.write("1")
        node = Bare(tmp_path / "data", QUORATE_ADMIN__LISTEN=":9001", QUORATE_CLUSTER__PARTITIONS="16")
        for default in ("QUORATE_S3__LISTEN", "QUORATE_KV__LISTEN", "QUORATE_PEER__LISTEN"):
            del node.said[default]
        node.start()
        try:
            node.ready()
            for host in hosts:
                for port in (9000, 9001, 9002, 9004):
                    socket.create_connection((host, port), timeout=10).close()
        finally:
            node.stop()


def test_an_empty_security_context_leaves_the_ids_to_openshift() -> None:
    def context(**values: object) -> object:
        return pod_template(**values)["spec"]["securityContext"]

    restricted = {"runAsNonRoot": True, "seccompProfile": {"type": "RuntimeDefault"}}
    groups = {**restricted, "runAsGroup": 0, "fsGroup": 10001, "fsGroupChangePolicy": "OnRootMismatch"}
    assert context(podSecurityContext={}) == context(podSecurityContext=None) == restricted
    assert context() == {**groups, "runAsUser": 10001}
    assert context(podSecurityContext={"runAsUser": 1000680000}) == {**groups, "runAsUser": 1000680000}
    assert context(podSecurityContext={"runAsUser": None}) == groups


@needs_root
@pytest.mark.lengthy
def test_the_stop_hook_waits_for_the_previous_pod(install: Callable[..., Release]) -> None:
    first, _, third = install(nodes=3, ip_version=4).pods
    _, *hook = first.container["lifecycle"]["preStop"]["exec"]["command"]
    assert "--timeout=1800s" in hook and pod_template()["spec"]["terminationGracePeriodSeconds"] == 1900
    third.delete()

    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(first.execute, *hook)
        wait_until_seen_down(first, third)
        assert not waiting.done()
        third.recreate()
        assert waiting.result().stdout == "OK to stop quorate-0\n"

    first.delete()
    check_objects(third)
