"""Pods without Kubernetes: real nodes, started with the environment of the rendered Helm chart.

Each pod has a network namespace, a host name, an /etc/hosts that stands in for the cluster's DNS, and a volume at
/data. Like the kubelet, a pod resolves its environment each time it starts.
"""

import os
import pathlib
import re
import subprocess

import boto3
import yaml
from botocore.config import Config

from cluster import BINARY, REGION, until

CHART = pathlib.Path(__file__).parents[2] / "config" / "helm"
HELM = pathlib.Path(os.environ.get("E2E_SDKS", "")) / "helm" / "bin" / "helm"
SECRETS = {"clusterSecret": "a secret of this test alone", "rootAccessKeyId": "ada", "rootSecretAccessKey": "12345678"}
# RFC 2544 and RFC 3849 reserve these networks for tests and documentation.
NETWORKS = {4: ("198.18.0.", "/24"), 6: ("2001:db8::", "/64 nodad")}
PATIENCE_SECONDS = 180


def helm(*arguments, chart=CHART, **values):
    text = yaml.safe_dump({"secrets": SECRETS, **values})
    return subprocess.run([HELM, *arguments, chart, "-f", "-"], input=text, capture_output=True, text=True, timeout=60)


def render(**values):
    """The chart's objects by kind. The two services share one entry."""
    run = helm("template", "quorate", **values)
    assert run.returncode == 0, run.stderr
    return {manifest["kind"]: manifest for manifest in yaml.safe_load_all(run.stdout) if manifest}


def ip(command, *prefix):
    subprocess.run([*prefix, "ip", *command.split()], check=True)


class Release:
    """An installed chart. It must be created inside `containers.own_network`."""

    def __init__(self, directory, ip_version):
        self.directory = directory
        self.prefix, self.suffix = NETWORKS[ip_version]
        self.hosts = directory / "hosts"
        self.pods, self.objects, self.addresses_used = [], {}, 0
        if ip_version == 6:
            ip(f"addr add {self.prefix}254{self.suffix} dev bridge")

    def upgrade(self, **values):
        """Applies the chart. No pod is restarted, so the pod template must not have changed."""
        before, self.objects = self.objects, render(**values)
        spec = self.objects["StatefulSet"]["spec"]
        assert not before or before["StatefulSet"]["spec"]["template"] == spec["template"]
        self.scale(spec["replicas"])

    def scale(self, replicas):
        """Changes only the number of pods, as `kubectl scale` does."""
        while len(self.pods) > replicas:
            self.pods.pop().delete()
        new = [Pod(self, number) for number in range(len(self.pods), replicas)]
        self.pods += new
        self.publish()
        for pod in new:
            pod.start()

    def next_address(self):
        self.addresses_used += 1
        return f"{self.prefix}{self.addresses_used}"

    def publish(self):
        service = self.objects["StatefulSet"]["spec"]["serviceName"]
        lines = [f"{pod.address} {pod.name}.{service} {pod.name}\n" for pod in self.pods]
        self.hosts.write_text("127.0.0.1 localhost\n" + "".join(lines))

    def uninstall(self):
        for pod in self.pods:
            pod.delete()


class Pod:
    """One pod of the StatefulSet, with its volume."""

    def __init__(self, release, number):
        self.release = release
        self.name = f"{release.objects['StatefulSet']['metadata']['name']}-{number}"
        self.address = release.next_address()
        self.volume, self.log = release.directory / self.name, release.directory / f"{self.name}.log"
        self.process = self.sandbox = self.environment = None

    @property
    def container(self):
        return self.release.objects["StatefulSet"]["spec"]["template"]["spec"]["containers"][0]

    def resolve_environment(self):
        objects = self.release.objects
        # The image's defaults. The directory stands in for the volume that the chart mounts there.
        found = {"PATH": os.environ["PATH"], "QUORATE_NODE__DATA_DIR": str(self.volume)}
        for source in self.container.get("envFrom", []):
            assert source["configMapRef"]["name"] == objects["ConfigMap"]["metadata"]["name"]
            found.update(objects["ConfigMap"]["data"])
        for variable in self.container["env"]:
            match variable:
                case {"valueFrom": {"secretKeyRef": {"name": name, "key": key} as reference}}:
                    assert name == objects["Secret"]["metadata"]["name"]
                    if reference.get("optional") and key not in objects["Secret"]["stringData"]:
                        continue
                    value = objects["Secret"]["stringData"][key]
                case {"valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}:
                    value = self.address
                case {"valueFrom": {"fieldRef": {"fieldPath": "metadata.labels['topology.kubernetes.io/zone']"}}}:
                    value = f"zone-of-{self.name}"
                case {"valueFrom": {"resourceFieldRef": {"resource": "requests.memory", "divisor": "1Mi"}}}:
                    value = str(1024 * int(self.container["resources"]["requests"]["memory"].removesuffix("Gi")))
                case _:
                    value = re.sub(r"\$\((\w+)\)", lambda match: found[match[1]], variable["value"])
            found[variable["name"]] = value
        if volumes := found.get("QUORATE_NODE__VOLUMES"):
            found["QUORATE_NODE__VOLUMES"] = f"{self.volume}{volumes}"
        else:
            assert {"name": "data", "mountPath": "/data"} in self.container["volumeMounts"]
        return found

    def create_sandbox(self):
        setup = 'hostname "$0" && mount --bind "$1" /etc/hosts && echo ready && exec cat'
        command = ["unshare", "--net", "--uts", "--mount", "sh", "-c", setup, self.name, self.release.hosts]
        self.sandbox = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert self.sandbox.stdout.readline() == b"ready\n"
        pid = self.sandbox.pid
        ip(f"link add to{pid} type veth peer name eth0 netns {pid}")
        ip(f"link set to{pid} master bridge up")
        for command in (f"addr add {self.address}{self.release.suffix} dev eth0", "link set eth0 up", "link set lo up"):
            ip(command, *self.inside())

    def inside(self):
        return ["nsenter", f"--target={self.sandbox.pid}", "--net", "--uts", "--mount"]

    def start(self):
        """Starts the container, and the pod's sandbox if there is none."""
        if not self.sandbox:
            self.create_sandbox()
        self.volume.mkdir(exist_ok=True)
        self.environment = self.resolve_environment()
        command = [*self.inside(), BINARY, *self.container.get("args", ["server"])]
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(command, env=self.environment, stdout=log, stderr=log)

    def delete(self):
        if self.process:
            self.process.terminate()
            self.process.wait(90)
        if self.sandbox:
            self.sandbox.communicate(timeout=30)
        self.process = self.sandbox = None

    def recreate(self):
        """Replaces the pod, as the StatefulSet does after `kubectl delete pod`. The new pod has another address."""
        self.delete()
        self.address = self.release.next_address()
        self.release.publish()
        self.start()

    def execute(self, *arguments):
        """Runs `quorate` as `kubectl exec` does."""
        command = [*self.inside(), BINARY, *arguments]
        return subprocess.run(command, env=self.environment, capture_output=True, text=True, timeout=600)

    def execute_until_success(self, *arguments):
        runs = []

        def succeeds():
            runs.append(self.execute(*arguments))
            return runs[-1].returncode == 0

        until(succeeds, PATIENCE_SECONDS, lambda: runs[-1].stdout + runs[-1].stderr)
        return runs[-1].stdout

    def url(self, port_name):
        (port,) = [port["containerPort"] for port in self.container["ports"] if port["name"] == port_name]
        return f"http://[{self.address}]:{port}" if ":" in self.address else f"http://{self.address}:{port}"

    def passes(self, probe):
        """Sends one of the container's probes to the pod's address, as the kubelet does."""
        request = self.container[probe]["httpGet"]
        url = self.url(request["port"]) + request["path"]
        return subprocess.run([BINARY, "health", "--url", url], env={}, capture_output=True).returncode == 0

    def wait(self, probe="readinessProbe"):
        def must_run():
            assert self.process.poll() is None, self.log.read_text()

        until(lambda: self.passes(probe), PATIENCE_SECONDS, self.log.read_text, must_run)

    def wait_for_log(self, text):
        until(lambda: text in self.log.read_text(), PATIENCE_SECONDS, self.log.read_text)

    def s3(self):
        return boto3.client(
            "s3",
            endpoint_url=self.url("s3"),
            region_name=REGION,
            aws_access_key_id=SECRETS["rootAccessKeyId"],
            aws_secret_access_key=SECRETS["rootSecretAccessKey"],
            config=Config(s3={"addressing_style": "path"}, proxies={}),
        )
