"""`mc stat`, `mc quota` and `mc admin info`, which read the usage and the quotas through MinIO's admin API."""

import json
import pathlib
import re
from collections.abc import Callable

import pytest

from cluster import BINARY, Cluster, Node
from containers import own_network
from iam_accounts import allow, deny, policy
from kv import Kv
from minio_clients import Shell, sdk
from programs import run
from test_minio_admin import DENIED, call
from test_quotas import wait_until_counted

ROOT_KEY = ("admin", "admin-secret")
pytestmark = pytest.mark.needs("mc")


@pytest.fixture(scope="module")
def node(new_module_cluster: Callable[..., Cluster]) -> Node:
    node = new_module_cluster(1).nodes[0]
    node.variables = {"MINIO_ROOT_USER": ROOT_KEY[0], "MINIO_ROOT_PASSWORD": ROOT_KEY[1]}
    node.stop()
    node.start(wait="ready")
    return node


@pytest.fixture
def sh(node: Node, tmp_path: pathlib.Path) -> Shell:
    return Shell(node.s3_port, ROOT_KEY, tmp_path)


def test_stat_counts_the_objects_of_the_callers_own_buckets(node: Node, tmp_path: pathlib.Path) -> None:
    tenant = Shell(node.s3_port, node.cluster.key, tmp_path)
    tenant("mc mb store/filled; printf 12345 | tee a >b; mc cp a b store/filled")
    Kv(node).put("filled", "entry", b"not an object")

    # This replaces a cached count from before the upload.
    wait_until_counted(node, "filled", "in 1 key")
    report = tenant("mc stat store/filled")

    assert "Total size: 10 B" in report and "Objects count: 2" in report
    assert json.loads(sdk(node.s3_port, node.cluster.key).get_data_usage_info())["isComplete"] is True
    assert "filled" not in sdk(node.s3_port, ROOT_KEY).get_data_usage_info()


def test_a_quota_is_set_enforced_and_cleared(node: Node, sh: Shell) -> None:
    sh("mc mb store/limited; head -c 2000 /dev/zero >file")
    node.cli("bucket", "set", "limited", "--max-objects", "7")

    assert "hard quota of 1.0 KiB" in sh("mc quota set store/limited --size 1KiB; mc quota info store/limited")
    assert "quota" in sh.fails("mc cp file store/limited")
    assert "quota of 0 B" in sh("mc quota clear store/limited; mc cp file store/limited; mc quota info store/limited")

    assert "does not exist" in sh.fails("mc quota info store/missing")
    for unsupported in ({"quota": 1, "quotatype": "fifo"}, {"size": 1, "rate": 1}, {"size": -1}):
        assert call(node, ROOT_KEY, "PUT", "set-bucket-quota?bucket=limited", unsupported)[0] == 400
    assert json.loads(node.cli("bucket", "info", "limited", "-o", "json").stdout)["quota"] == {"objects": 7}


def test_a_tenant_sees_its_quota_but_cannot_lift_it(node: Node, tmp_path: pathlib.Path) -> None:
    tenant = Shell(node.s3_port, node.cluster.key, tmp_path)
    tenant("mc mb store/rented")
    node.cli("bucket", "set", "rented", "--quota", "1MiB")

    assert "ask the operator" in tenant.fails("mc quota clear store/rented")
    assert call(node, ROOT_KEY, "PUT", "set-bucket-quota?bucket=rented", {"quota": 0}) == DENIED
    assert call(node, ROOT_KEY, "GET", "get-bucket-quota?bucket=rented") == DENIED
    assert "1.0 MiB" in tenant("mc quota info store/rented")


@pytest.mark.lengthy
def test_a_user_needs_the_admin_actions_of_minio(node: Node, sh: Shell) -> None:
    requests = {
        "admin:DataUsageInfo": ("GET", "datausageinfo"),
        "admin:GetBucketQuota": ("GET", "get-bucket-quota?bucket=shared"),
        "admin:SetBucketQuota": ("PUT", "set-bucket-quota?bucket=shared", {"quota": 1}),
    }

    def allowed_by(*statements: dict[str, object]) -> set[str]:
        (sh.directory / "policy.json").write_text(policy(*statements))
        sh("mc admin policy create store quotas policy.json")
        return {name for name, request in requests.items() if call(node, ("ann", "ann-secret"), *request)[0] == 200}

    everything = "arn:aws:s3:::*"
    allowed_by(allow("s3:*", everything))
    sh("mc mb store/shared; mc admin user add store ann ann-secret; mc admin policy attach store quotas --user ann")
    assert not allowed_by(allow("s3:*", everything))
    for action in requests:
        assert allowed_by(allow(action, everything)) == {action}
        assert allowed_by(allow("admin:*", everything), deny(action, everything)) == set(requests) - {action}


@pytest.mark.lengthy
@pytest.mark.needs("iproute2")
def test_the_key_of_make_cluster_administers_the_cluster(tmp_path: pathlib.Path) -> None:
    script = pathlib.Path(__file__).parents[2] / "scripts/local-cluster.sh"
    variables = {"CLUSTER_FOLDER": tmp_path / "local", "QUORATE_BIN": BINARY, "MINIO_ROOT_USER": "unrelated"}
    with own_network():
        for _ in ("first start", "restart"):
            try:
                printed = run([script, "start", "3"], **variables)
                (key,) = re.findall(r"AWS_ACCESS_KEY_ID=(\w+) AWS_SECRET_ACCESS_KEY=(\w+)", printed)
                sh = Shell(9000, key, tmp_path)
                assert sh("mc admin info store").count("Version: Quorate") == 3
                sh("mc mb --ignore-existing store/first; mc quota set store/first --size 1GiB")
            finally:
                run([script, "stop"], **variables)
