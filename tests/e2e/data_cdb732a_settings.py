"""The settings that a node of commit cdb732a stores for the upgrade tests, and the checks that they have their effect.

Two versions of a setup file declare most of them, and an operator has changed some since. The fixture also has both
files and an export of the cluster. `data_cdb732a.py` regenerates it.
"""

import contextlib
import json
import os
import pathlib
import subprocess
import time
import tomllib
from typing import Any

import data_0e08512 as oldest
from answers import attempt
from membership import admin
from receivers import Webhook, configure, rule, target
from service_mocks import Service
from test_denials import NO_DELETES, minio_user, shown, writes_but_cannot_delete
from test_filter_encoding import NOTICE, assert_selects
from test_setup import EVERYTHING, ROOT_KEY, SECRETS, error_of

from cluster import Cluster, Node, clean_environment

PASSPHRASE = "correct horse battery"
NOWHERE = f"{oldest.FIXTURE_PEER_HOST}:9"
VARIABLES = {
    **SECRETS,
    "MINIO_ROOT_USER": ROOT_KEY[0],
    "MINIO_ROOT_PASSWORD": ROOT_KEY[1],
    "HOOK_URL": f"http://{NOWHERE}/hook",
    "PROXY": f"http://ada:hunter2@{NOWHERE}",
}
ADDITIONS = f"""
[targets.proxied]
url = "http://{NOWHERE}/proxied"
proxy = {{ env = "PROXY" }}

[buckets.edited]
public = "download"
lifecycle = [{{ prefix = "tmp/", expire_days = 7 }}]
cors = [{{ origins = ["*"], methods = ["GET"] }}]

[buckets.revised]
tags = {{ file = "second" }}

[buckets.deleted]

[users.revoked]
secret = {{ env = "APP_SECRET" }}
"""
# The items of the file that the operator has changed.
EDITED = {
    *("buckets.deleted", "buckets.edited.cors", "buckets.edited.lifecycle", "buckets.edited.policy"),
    *("keys.revoked", "keys.revoked.secret", "keys.revoked.user"),
}
# For each filter as Amazon's clients write it: a key that it selects.
ENCODED_FILTERS = [
    ({"prefix": "day%3D2/"}, "day=2/a"),
    ({"prefix": "new+scans/"}, "new scans/a"),
    ({"prefix": "c%2B%2B%2F"}, "c++/a"),
    ({"prefix": "100%/"}, "100%/a"),
    ({"prefix": "%c3%a9%20%28"}, "é (a"),
    ({"prefix": "x/", "suffix": "+1.csv"}, "x/a 1.csv"),
]
MINIO_FILTERS = [
    ({"prefix": "in/*", "suffix": "*.jpg"}, "in/a.jpg"),
    ({"prefix": "a+b/"}, "a+b/a"),
    ({"prefix": "p%20q/*"}, "p%20q/a"),
]
IGNORED_KEYS = ["day%3D2/a", "new+scans/a", "x/a+1.csv", "in/a.png", "a b/a", "p q/a"]
SETTINGS = (
    *("bucket_acl", "bucket_cors", "bucket_encryption", "bucket_lifecycle_configuration", "bucket_policy"),
    *("bucket_notification_configuration", "bucket_ownership_controls", "bucket_replication", "bucket_tagging"),
    *("bucket_versioning", "bucket_website", "object_lock_configuration", "public_access_block"),
)


def secrets(**clusters: Cluster) -> oldest.Facts:
    """Returns the facts that `stopped_cluster` needs. The key is that of the first cluster."""
    return {"key": next(iter(clusters.values())).key, "secrets": {name: it.secret for name, it in clusters.items()}}


def start_with(node: Node, file: pathlib.Path, text: str) -> None:
    """Restarts a node with a setup file that is newer than every earlier one."""
    node.stop()
    file.write_text(text)
    os.utime(file, (time.time(), time.time()))
    node.variables |= VARIABLES | {"QUORATE_SETUP": str(file)}
    node.start(wait="ready")


def write_filters(node: Node) -> None:
    arn, s3 = target(node, "add", "filtered", VARIABLES["HOOK_URL"])["arn"], node.s3(ROOT_KEY)
    s3.create_bucket(Bucket="filtered")
    configure(s3, "filtered", *(rule(arn, **it) for it, _ in ENCODED_FILTERS))
    stored = s3.get_bucket_notification_configuration(Bucket="filtered")["QueueConfigurations"]
    # The user agent selects MinIO's dialect for the new rules.
    mc = node.s3(ROOT_KEY, user_agent="MinIO (linux; amd64)")
    configure(mc, "filtered", *stored, *(rule(arn, **it) for it, _ in MINIO_FILTERS))
    # A rule that loses MinIO's ARN has an undecoded filter without a spelling, as every rule of version 0.3.0 has.
    s3.create_bucket(Bucket="literal")
    for it in ("arn:minio:sqs::filtered:webhook", arn):
        configure(s3, "literal", {"Id": "literal", **rule(it, prefix="a+b/")})


def edit(node: Node) -> None:
    s3 = node.s3(ROOT_KEY)
    s3.delete_bucket_policy(Bucket="edited")
    s3.delete_bucket_cors(Bucket="edited")
    expiry = {"ID": "manual", "Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Days": 70}}
    s3.put_bucket_lifecycle_configuration(Bucket="edited", LifecycleConfiguration={"Rules": [expiry]})
    s3.delete_bucket(Bucket="deleted")
    node.cli("user", "key", "delete", "revoked")


def bucket_settings(node: Node) -> dict[str, str]:
    """Returns the response to every request for a setting."""
    s3, found = node.s3(ROOT_KEY), {}
    for bucket in (it["Name"] for it in s3.list_buckets()["Buckets"]):
        for name in SETTINGS:
            response = attempt(getattr(s3, f"get_{name}"), Bucket=bucket)
            response.pop("ResponseMetadata", None)
            found[f"{bucket} {name}"] = json.dumps(response, sort_keys=True, default=str)
    return found


def declarations(node: Node) -> Any:
    """Returns the setup file that describes the cluster."""
    return json.loads(json.dumps(tomllib.loads(node.cli("apply", "--export").stdout), default=str))


def as_exported_now(declared: Any) -> Any:
    """Adds each bucket's key-value mode to an export of that commit, and removes the URLs that have a path."""
    buckets = {name: {"kv": "siblings", **it} for name, it in declared["buckets"].items()}
    targets = {
        name: {key: value for key, value in it.items() if key != "url" or value == f"http://{NOWHERE}"}
        for name, it in declared["targets"].items()
    }
    return {**declared, "buckets": buckets, "targets": targets}


def differences(node: Node, file: pathlib.Path) -> set[str]:
    """Returns the items in which the cluster differs from a setup file, including their secrets."""
    variables = clean_environment(**VARIABLES, QUORATE_ADMIN_URL=node.admin_url, QUORATE_ADMIN_TOKEN=node.cluster.token)
    command = [node.binary, "apply", "--dry-run", "--force", file, "-o", "json"]
    done = subprocess.run(command, env=variables, capture_output=True, text=True, timeout=90, check=False)
    assert done.returncode in (0, 3), done.stderr
    return {it["item"] for it in json.loads(done.stdout)["changes"]}


def check_effects(node: Node, facts: oldest.Facts) -> None:
    """Checks the policies, the filters, and the credentials of a target. It changes the URLs of targets."""
    key = tuple(facts["minio_key"])
    assert shown(node, ROOT_KEY, key[0]) == NO_DELETES and writes_but_cannot_delete(node, key, "revised")
    assert error_of(node.s3(("revoked", SECRETS["APP_SECRET"])).list_buckets) == "InvalidAccessKeyId"
    assert (
        error_of(node.s3(("app", SECRETS["APP_SECRET"])).put_object, Bucket="media", Key="secret/k") == "AccessDenied"
    )
    assert target(node, "info", "proxied")["proxy"] == VARIABLES["PROXY"].replace("hunter2", "***")
    with contextlib.ExitStack() as stack:
        hook, service = Webhook().start(), stack.enter_context(contextlib.closing(Service(node.s3_port, ROOT_KEY)))
        stack.callback(hook.stop)
        target(node, "set", "filtered", "--url", hook.url)
        assert_selects(node, hook, "filtered", [it for _, it in ENCODED_FILTERS + MINIO_FILTERS], IGNORED_KEYS)
        assert_selects(node, hook, "literal", ["a+b/a"], ["a b/a"])
        (notice,) = (it["summary"] for it in admin(node, "storage")[1]["notices"] if it["code"] == NOTICE)
        assert notice.endswith(": literal"), notice

        target(node, "set", "temporary", "--url", service.url)
        node.cli("target", "test", "temporary", check=False)
        sent = service.requests[0].headers
        assert sent["x-amz-security-token"] == "a-session-token" and "Credential=an-id/" in sent["authorization"]


def make_fixture(path: pathlib.Path, directory: pathlib.Path) -> None:
    second = EVERYTHING.read_text().replace("127.0.0.1:9", NOWHERE) + ADDITIONS
    files = {directory / "first.toml": second.replace('"second"', '"first"'), directory / "second.toml": second}
    export, passphrase = directory / "export.json", directory / "passphrase"
    with contextlib.closing(Cluster(1)) as cluster:
        (node,) = cluster.nodes
        node.variables |= VARIABLES
        oldest.start_fixture_cluster(cluster)
        cluster.key = ROOT_KEY
        for file, text in files.items():
            start_with(node, file, text)
        edit(node)
        write_filters(node)
        credentials = [
            "--access-key-id",
            "an-id",
            "--secret-access-key",
            "a-secret",
            "--session-token",
            "a-session-token",
        ]
        target(node, "add", "temporary", f"http://{NOWHERE}", "--bucket", "origin", "--read-only", *credentials)
        facts = {"minio_key": minio_user(node, ROOT_KEY, *NO_DELETES), **secrets(cluster=cluster)}
        facts |= {"settings": bucket_settings(node), "declarations": declarations(node)}
        passphrase.write_text(PASSPHRASE)
        node.cli("cluster", "export", str(export), "--passphrase-file", str(passphrase))
        node.kill()
        oldest.write_archive(path, {"cluster": cluster}, facts, *files, export, passphrase)
