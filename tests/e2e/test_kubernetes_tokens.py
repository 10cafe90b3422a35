"""Service account tokens of a real Kubernetes API server, set up as in the manual."""

import json
import pathlib
import re
import sys

import pytest

from iam_accounts import Account, allow
from identity_servers import Kubernetes
from issuer import WORKLOAD, anonymous_sts, reconfigure, workload_environment
from programs import run
from refusals import refused

pytestmark = [pytest.mark.lengthy, pytest.mark.needs("kubernetes")]
MANUAL = pathlib.Path(__file__).parents[2] / "docs" / "guides" / "single-sign-on.md"


@pytest.fixture(scope="module")
def kubernetes(tmp_path_factory):
    server = Kubernetes(tmp_path_factory.mktemp("kubernetes"))
    with server.started():
        server.call("/api/v1/namespaces", {"metadata": {"name": "analytics"}})
        for name in ("reports", "other", "quorate"):
            server.call("/api/v1/namespaces/analytics/serviceaccounts", {"metadata": {"name": name}})
        yield server


@pytest.mark.parametrize("source", ["jwks_url", "discovery_url", "jwks_file"])
def test_pod_writes_with_its_service_account_token(kubernetes, new_cluster, tmp_path, source):
    node = new_cluster(1).nodes[0]
    account, token_file = Account(node), tmp_path / "token"
    bucket = account.bucket()
    account.iam.create_open_id_connect_provider(Url=kubernetes.ISSUER, ClientIDList=["quorate"])
    section = MANUAL.read_text(encoding="utf-8").split("\n## Kubernetes service accounts\n")[1]
    trust = re.search(r"```json\n(.*?)```", section, re.DOTALL)[1]
    role = account.role("reports", trust.replace("123456789012", account.number), allow("s3:PutObject"))
    (tmp_path / "bearer").write_text(kubernetes.token("analytics", "quorate"))
    (tmp_path / "jwks.json").write_text(json.dumps(kubernetes.call("/openid/v1/jwks")))
    access = f'ca_file = "{kubernetes.ca}"\ntoken_file = "{tmp_path}/bearer"'
    keys = {
        "jwks_url": f'"{kubernetes.url}/openid/v1/jwks"\n{access}',
        "discovery_url": f'"{kubernetes.url}/.well-known/openid-configuration"\n{access}',
        "jwks_file": f'"{tmp_path}/jwks.json"',
    }
    reconfigure(node.cluster, f'[[oidc.issuers]]\nurl = "{kubernetes.ISSUER}"\n{source} = {keys[source]}')
    token_file.write_text(kubernetes.token("analytics", "reports", "quorate"))

    arn = run([sys.executable, "-c", WORKLOAD, bucket], **workload_environment(node, role, token_file))

    assert ":assumed-role/reports/" in arn
    assert account.s3.get_object(Bucket=bucket, Key="report")["Body"].read() == b"from a workload"
    for token, code in [
        (kubernetes.token("analytics", "other", "quorate"), "AccessDenied"),
        (kubernetes.token("analytics", "reports"), "InvalidIdentityToken"),
    ]:
        with refused(code):
            anonymous_sts(node).assume_role_with_web_identity(
                RoleArn=role, RoleSessionName="pod", WebIdentityToken=token
            )
