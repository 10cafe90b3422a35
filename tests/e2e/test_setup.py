"""Setup files: at the start of a node or a server, through `quorate apply`, and from the values of the Helm chart."""

import contextlib
import functools
import json
import os
import pathlib
import re
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from typing import Any

import pytest
import yaml
from botocore.exceptions import ClientError

from cluster import BINARY, PATIENCE_SECONDS, Cluster, clean_environment, free_port, until
from manual import ROOT
from pods import helm
from receivers import Webhook
from servers import Server
from site_pair import SitePair
from test_start import Bare, buckets

GUIDE = (ROOT / "docs/guides/setup-file.md").read_text()
BLOCKS = {language: text for language, text in re.findall(r"(?s)```(\w+)\n(.*?)```", GUIDE)}
EVERYTHING = ROOT / "tests/fixtures/setup.toml"
ROOT_KEY = ("admin", "the root secret")
APP_KEY = ("app", "the first secret")
SECRETS = {name: f"value-of-{name}" for name in ("HOOK_TOKEN", "MIRROR_SECRET", "APP_SECRET", "READER_SECRET")}
# Encryption needs a cluster secret from outside the data directory.
OWN_SECRET = {"QUORATE_CLUSTER__SECRET": "a secret that no data disk stores"}
MATCHES = "The cluster matches the file.\n"
NewNode = Callable[..., Bare]


@pytest.fixture
def node(tmp_path: pathlib.Path) -> Iterator[NewNode]:
    nodes: list[Bare] = []

    def create(setup: str | None = None, **variables: str) -> Bare:
        root = {"MINIO_ROOT_USER": ROOT_KEY[0], "MINIO_ROOT_PASSWORD": ROOT_KEY[1], "APP_SECRET": APP_KEY[1]}
        nodes.append(Bare(tmp_path / f"data-{len(nodes)}", **{**root, **variables}))
        if setup is not None:
            nodes[-1].said["QUORATE_SETUP"] = write(tmp_path / f"setup-{len(nodes)}.toml", setup)
        return nodes[-1]

    yield create
    for it in nodes:
        it.stop()


def write(path: pathlib.Path | str, text: str) -> str:
    pathlib.Path(path).write_text(text)
    return str(path)


def started(node: Bare) -> Bare:
    node.stop()
    node.start()
    node.ready()
    return node


def anonymous(url: str, method: str = "GET") -> int:
    request = urllib.request.Request(url, b"x" if method == "PUT" else None, method=method)
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=30) as response:
            return int(response.status)
    except urllib.error.HTTPError as error:
        return error.code


def error_of(call: Callable[..., object], **arguments: object) -> str | None:
    try:
        call(**arguments)
    except ClientError as error:
        return str(error.response["Error"]["Code"])
    return None


def apply(node: Bare, *arguments: object, code: int = 0) -> str:
    run = node.run("apply", *map(str, arguments))
    assert run.returncode == code, run.stdout + run.stderr
    return str(run.stdout + run.stderr)


def check_guide(app: Any, root: Any, url: str) -> None:
    app.put_object(Bucket="site", Key="index.html", Body=b"hello")
    assert anonymous(f"{url}/site/index.html") == 200
    assert [anonymous(f"{url}/site"), anonymous(f"{url}/site/new", "PUT")] == [403, 403]
    put = app.put_object(Bucket="uploads", Key="tmp/a", Body=b"a")
    assert put["VersionId"] and "expiry-date" in put["Expiration"]
    assert anonymous(f"{url}/uploads/tmp/a") == 403
    assert error_of(app.delete_object, Bucket="uploads", Key="tmp/a", VersionId=put["VersionId"]) == "AccessDenied"
    assert error_of(app.create_bucket, Bucket="other") == "AccessDenied"
    assert error_of(app.delete_bucket_policy, Bucket="site") == "AccessDenied"
    assert buckets(root) == ["site", "uploads"]


def test_the_guides_file_is_in_effect_when_a_server_is_first_ready(tmp_path: pathlib.Path) -> None:
    service = yaml.safe_load(BLOCKS["yaml"])["services"]["s3"]
    assert service["volumes"][0] == f"./setup.toml:{service['environment']['QUORATE_SETUP']}:ro"
    variables = {"QUORATE_SETUP": write(tmp_path / "setup.toml", BLOCKS["toml"]), "APP_SECRET": APP_KEY[1]}
    with Server(tmp_path, env=variables) as server:
        root = server.s3()
        assert server.log().count('item="buckets.site"') == 1, "one of the four nodes creates the bucket"
        assert server.cli("apply", variables["QUORATE_SETUP"]).stdout == MATCHES
        server.exports |= {"AWS_ACCESS_KEY_ID": APP_KEY[0], "AWS_SECRET_ACCESS_KEY": APP_KEY[1]}
        check_guide(server.s3(), root, server.s3_url)
        assert APP_KEY[1] not in server.log()


def test_a_restart_applies_new_values_and_undoes_no_operators_change(node: NewNode) -> None:
    first = BLOCKS["toml"] + "\n[buckets.scratch]\n[users.second]\nsecret = { env = 'APP_SECRET' }\n"
    it = started(node(first))
    file, root = it.said["QUORATE_SETUP"], it.client(*ROOT_KEY)
    root.delete_bucket_policy(Bucket="site")
    root.delete_bucket(Bucket="scratch")
    for command in ("info", "rotate", "delete"):
        assert "use 'quorate user key'" in it.run("key", command, "app").stderr
    assert it.run("user", "key", "delete", "app").returncode == 0
    assert it.run("user", "disable", "second").returncode == 0

    # The file is rewritten, as a deployment tool would, so its age does not protect the changes.
    write(file, first.replace("expire_days = 7", "expire_days = 9").replace('"download"', '"list"') + "[buckets.new]\n")
    started(it)

    assert buckets(root) == ["new", "site", "uploads"]
    assert root.get_bucket_lifecycle_configuration(Bucket="uploads")["Rules"][0]["Expiration"] == {"Days": 9}
    assert error_of(root.get_bucket_policy, Bucket="site") == "NoSuchBucketPolicy"
    for name in ("app", "second"):
        assert error_of(it.client(name, APP_KEY[1]).list_objects_v2, Bucket="site") == "InvalidAccessKeyId"
    assert re.search(r"skipped a difference.*keys\.app.*revoked", it.log.read_text())

    write(file, first)
    started(it)
    assert root.get_bucket_lifecycle_configuration(Bucket="uploads")["Rules"][0]["Expiration"] == {"Days": 7}
    assert "! keys.app (line 9) is skipped: this secret was revoked" in apply(it, file, code=3)
    assert error_of(it.client(*APP_KEY).list_objects_v2, Bucket="site") == "InvalidAccessKeyId"
    it.said["APP_SECRET"] = "the second secret"
    assert "the second secret" not in apply(it, file)
    assert error_of(it.client("app", "the second secret").list_objects_v2, Bucket="site") is None


def test_a_secret_in_a_variable_rotates_after_files_were_applied_by_command(node: NewNode) -> None:
    it = started(node(BLOCKS["toml"]))
    apply(it, write(it.said["QUORATE_SETUP"], BLOCKS["toml"] + "[buckets.more]\n"))
    apply(it, write(it.log.with_suffix(".toml"), "[buckets.unrelated]\n"))
    it.said["APP_SECRET"] = "the second secret"
    started(it)
    assert error_of(it.client(*APP_KEY).list_objects_v2, Bucket="site") == "SignatureDoesNotMatch"
    assert error_of(it.client("app", "the second secret").list_objects_v2, Bucket="site") is None
    assert "is not declared" not in it.log.read_text()


def test_the_defaults_of_a_cluster_are_not_taken_for_an_operators_change(node: NewNode) -> None:
    it = started(node("[buckets.site]\n", QUORATE_S3__PRIVATE_BUCKETS="true", QUORATE_S3__DEFAULT_LEVEL="quorum"))
    public = "[buckets.site]\npublic = 'list'\n"
    assert "the bucket blocks public access" in apply(it, write(it.said["QUORATE_SETUP"], public), code=1)
    write(it.said["QUORATE_SETUP"], public + "block_public_access = false\n[buckets.own]\nlevel = 'strong'\n")
    exported = apply(started(it), "--export")
    assert anonymous(f"http://{it.s3}/site") == 200
    other = started(node(exported, QUORATE_S3__PRIVATE_BUCKETS="true", QUORATE_S3__DEFAULT_LEVEL="quorum"))
    assert apply(other, "--export") == exported and 'level = "strong"' in exported


def test_an_imported_export_does_not_let_a_file_revive_a_key(node: NewNode, tmp_path: pathlib.Path) -> None:
    first, flags = (
        started(node("[users.app]\n")),
        ("--passphrase-file", write(tmp_path / "phrase", "a long passphrase")),
    )
    assert first.run("cluster", "export", str(tmp_path / "before"), *flags).returncode == 0
    write(first.said["QUORATE_SETUP"], text := "[users.app]\nsecret = { env = 'APP_SECRET' }\n")
    assert started(first).run("user", "key", "delete", "app").returncode == 0
    assert first.run("cluster", "export", str(tmp_path / "after"), *flags).returncode == 0

    for it, export in ((first, "before"), (started(node("")), "after")):
        run = it.run("cluster", "import", str(tmp_path / export), *flags, "--overwrite")
        assert run.returncode in (0, 3), run.stderr
        write(it.said["QUORATE_SETUP"], text)
        assert error_of(started(it).client(*APP_KEY).list_buckets) == "InvalidAccessKeyId"


@pytest.mark.lengthy
def test_clusters_with_their_own_files_become_sites_and_share_revocations(tmp_path: pathlib.Path) -> None:
    east, west = Cluster(1), Cluster(1)
    with contextlib.closing(east), contextlib.closing(west):
        for cluster, text in ((east, "[users.app]\nsecret = { env = 'APP_SECRET' }"), (west, "[buckets.west]")):
            file = write(tmp_path / f"{len(text)}.toml", text)
            root = {"MINIO_ROOT_USER": ROOT_KEY[0], "MINIO_ROOT_PASSWORD": ROOT_KEY[1]}
            cluster.nodes[0].variables = {**root, "APP_SECRET": APP_KEY[1], "QUORATE_SETUP": file}
            cluster.start()
        with contextlib.closing(SitePair(east, west)) as pair:
            pair.west.cli("apply", write(tmp_path / "both.toml", "[buckets.west]\n[groups.staff]"))
            pair.west.cli("user", "key", "delete", "app")
            pair.west.stop()
            write(pair.west.variables["QUORATE_SETUP"], "[users.app]\nsecret = { env = 'APP_SECRET' }")
            pair.west.start(wait="ready")

            assert "staff" in pair.east.cli("group", "list").stdout
            assert error_of(pair.west.s3(APP_KEY).list_buckets) == "InvalidAccessKeyId"

            def is_public(bucket: str) -> bool:
                return error_of(pair.west.s3(ROOT_KEY).get_bucket_policy, Bucket=bucket) is None

            def shows(text: str) -> bool:
                return text in pair.west.cli("apply", str(tmp_path / "shop.toml"), check=False).stdout

            cases = (("path", "", "at another site"), ("name", "name = 'a'\n", "no longer declared"))
            for bucket, name, shown in cases:
                pair.east.cli("apply", write(tmp_path / "shop.toml", f"{name}[buckets.{bucket}]\npublic = true"))
                until(functools.partial(is_public, bucket), PATIENCE_SECONDS, str)
                write(tmp_path / "shop.toml", f"{name}[buckets.{bucket}]")
                until(functools.partial(shows, shown), PATIENCE_SECONDS, str)
                assert is_public(bucket) == (bucket == "path")


@pytest.mark.lengthy
def test_nodes_that_start_with_different_files_end_with_the_newest(
    new_cluster: Callable[..., Cluster], tmp_path: pathlib.Path
) -> None:
    cluster = new_cluster()
    for it in cluster.nodes:
        it.stop()
        text = f"account = 'e2e'\n[buckets.shared]\ntags = {{ file = '{it.number}' }}\n"
        it.variables["QUORATE_SETUP"] = write(tmp_path / f"{it.number}.toml", text)
        os.utime(it.variables["QUORATE_SETUP"], (time.time() - 1000 + 100 * it.number,) * 2)

    def tag() -> str:
        return str(cluster.nodes[0].s3().get_bucket_tagging(Bucket="shared")["TagSet"][0]["Value"])

    for it in cluster.nodes:
        it.start(wait=None)
    for it in cluster.nodes:
        it.wait("ready")
    assert tag() == "3"

    # This node misses a change, and then starts with an old file that was never applied.
    late = cluster.nodes[2]
    late.kill()
    cluster.nodes[0].cli("apply", write(tmp_path / "4.toml", text.replace("'3'", "'4'")))
    write(late.variables["QUORATE_SETUP"], text.replace("'3'", "'5'"))
    os.utime(late.variables["QUORATE_SETUP"], (time.time() - 500,) * 2)
    late.start(wait="ready")
    late.await_log("a newer file has declared or pruned it")
    assert tag() == "4"


@pytest.mark.lengthy
def test_a_node_without_a_quorum_does_not_confirm_a_file(
    new_cluster: Callable[..., Cluster], tmp_path: pathlib.Path
) -> None:
    first, *others = new_cluster().nodes
    first.cli("apply", file := write(tmp_path / "setup.toml", "[buckets.site]"))
    for it in others:
        it.kill()
    for arguments in ([file], ["--dry-run", file], ["--export"]):
        run = first.cli("apply", *arguments, check=False)
        assert (run.returncode, run.stdout) == (1, ""), run.stderr
    for it in others:
        it.start(wait="ready")
    until(lambda: first.cli("apply", file, check=False).stdout == MATCHES, PATIENCE_SECONDS, first.tail)


def test_every_setting_takes_effect_and_an_export_recreates_it(node: NewNode, tmp_path: pathlib.Path) -> None:
    hook = Webhook().start()
    try:
        it = started(node(**SECRETS, **OWN_SECRET, HOOK_URL=hook.url))
        root, app = it.client(*ROOT_KEY), it.client("app", SECRETS["APP_SECRET"])
        preview = apply(it, "--dry-run", EVERYTHING)
        assert buckets(root) == [] and "+ keys.app.secret = (hidden)" in preview
        assert apply(it, EVERYTHING).splitlines()[:-1] == preview.splitlines()[:-1]
        assert apply(it, EVERYTHING) == MATCHES

        app.put_object(Bucket="media", Key="new scans+/1", Body=b"1")
        assert hook.wait_for(1)[0]["size"] == 1
    finally:
        hook.stop()
    assert app.put_object(Bucket="vault", Key="k", Body=b"k")["ServerSideEncryption"] == "aws:kms"
    assert root.head_object(Bucket="vault", Key="k")["ObjectLockMode"] == "GOVERNANCE"
    for bucket, key in (("vault", "denied/k"), ("media", "secret/k"), ("example.com", "k")):
        assert error_of(app.put_object, Bucket=bucket, Key=key) == "AccessDenied"
    assert error_of(app.get_object, Bucket="vault", Key="k") == "AccessDenied"
    reader = it.client("READER", SECRETS["READER_SECRET"])
    assert reader.get_object(Bucket="media", Key="new scans+/1")["Body"].read() == b"1"
    assert error_of(reader.put_object, Bucket="media", Key="k") == "AccessDenied"
    assert anonymous(f"http://{it.s3}/example.com") == 200
    rule = root.get_bucket_lifecycle_configuration(Bucket="media")["Rules"][0]
    assert rule["Filter"]["And"]["Prefix"] == "a&b<c>/" and rule["Filter"]["And"]["ObjectSizeGreaterThan"] == 1024
    assert root.get_bucket_cors(Bucket="example.com")["CORSRules"][0]["AllowedMethods"] == ["GET", "PUT"]
    assert root.get_bucket_replication(Bucket="media")["ReplicationConfiguration"]["Rules"][0]["Priority"] == 2

    exported = apply(it, "--export")
    assert "value-of" not in exported + preview + it.log.read_text()
    assert apply(it, "--prune", write(tmp_path / "export.toml", exported)) == MATCHES
    completed = re.sub(r"(?m)^# (\w+ = )", r"\1", exported)
    variables = dict.fromkeys(re.findall(r'env = "(\w+)" }\n', exported), "another secret")
    other = node(completed, **{**variables, **OWN_SECRET, "HOOK_URL": hook.url})
    assert apply(started(other), "--export") == exported


def test_a_rejected_file_changes_nothing_and_pruning_keeps_data(node: NewNode, tmp_path: pathlib.Path) -> None:
    it, file = (
        started(node(BLOCKS["toml"], QUORATE_BUCKETS="manual", QUORATE_CLASSES__GLACIER="10+4")),
        tmp_path / "next.toml",
    )
    root = it.client(*ROOT_KEY)
    for text, message in (
        ("[users.new]\npolicies = ['missing']", "line 3: users.new.policies: "),
        ("[users.new]\nbuckets = { typo = 'read' }", "line 3: users.new.buckets.typo: this bucket does not exist"),
        ("[buckets.uploads]\nversioning = false", "line 3: buckets.uploads.versioning: versioning cannot be turned"),
        ("[buckets.site]\nnotifications = { target = 'x', events = 's3:ObjectCreated:*' }", "line 3: "),
        ("[buckets.cold]\nclass = 'GLACIER'", "line 3: buckets.cold.class: "),
        ("[keys.NEW]\nuser = 'app'", "line 2: keys.NEW: a new key needs"),
        ("[users.new]\nsecret = { env = 'UNSET' }", "line 3: users.new.secret: the variable UNSET is not set"),
    ):
        assert message in apply(it, write(file, f"[buckets.first]\n{text}"), code=1)
    assert buckets(root) == ["manual", "site", "uploads"]

    assert "the file declares nothing" in apply(it, "--prune", write(file, ""), code=1)
    root.put_object(Bucket="uploads", Key="k", Body=b"k")
    shown = apply(it, write(file, "[buckets.site]"), code=3)
    assert "? buckets.site.policy = public (download) is not declared (declared by /" in shown
    assert "toml': buckets.uploads: cannot prune a bucket that is not empty" in apply(it, "--prune", file, code=1)
    assert error_of(it.client(*APP_KEY).list_objects_v2, Bucket="site") is None
    refusal = apply(it, "--prune", "--yes", write(file, "[buckets.uploads]"), code=1)
    assert "another file may have declared this" in refusal and "site" in buckets(root)
    changes = json.loads(apply(it, "--prune", "--yes", "--force", file, "-o", "json"))["changes"]
    assert {change["item"] for change in changes} == {
        "buckets.site",
        "buckets.uploads.lifecycle",
        "users.app",
        "keys.app",
    }
    assert buckets(root) == ["manual", "uploads"]
    assert error_of(it.client(*APP_KEY).list_objects_v2, Bucket="uploads") == "InvalidAccessKeyId"


def test_commands_find_a_development_node(node: NewNode) -> None:
    it = node(BLOCKS["toml"])
    it.process = subprocess.Popen(
        [BINARY, "server", "--dev"], env=clean_environment(**it.said, QUORATE_S3__TLS_LISTEN=f"127.0.0.1:{free_port()}")
    )
    until(lambda: it.run("health").returncode == 0, PATIENCE_SECONDS, lambda: "not ready")
    assert apply(it, it.said["QUORATE_SETUP"]) == MATCHES


def test_a_node_is_never_ready_without_its_setup(node: NewNode) -> None:
    run = node("[buckets.site]\npublic = 'everyone'\n").run("server")
    assert run.returncode == 1 and "line 2: buckets.site.public: expected" in run.stderr

    it = node("[users.app]\ngroups = ['missing']\n")
    it.start()
    until(lambda: "line 2: users.app.groups" in it.log.read_text(), PATIENCE_SECONDS, it.log.read_text, it.must_run)
    assert "the setup file has not been applied" in it.run("health").stderr


def test_windows_files_and_standard_input_give_the_same_result(node: NewNode, tmp_path: pathlib.Path) -> None:
    it = started(node(BLOCKS["toml"]))
    text = BLOCKS["toml"].replace('env = "APP_SECRET"', 'file = "secret.txt"').replace("\n", "\r\n")
    for encoding in ("utf-8-sig", "utf-16"):
        (tmp_path / "secret.txt").write_bytes(f"{APP_KEY[1]}\r\n".encode(encoding))
        (tmp_path / "windows.toml").write_bytes(text.encode(encoding))
        assert apply(it, tmp_path / "windows.toml") == MATCHES
    environment = clean_environment(**it.said)
    run = subprocess.run(
        [BINARY, "apply", "-"], input=text.encode(), env=environment, cwd=tmp_path, capture_output=True, check=True
    )
    assert run.stdout.decode() == MATCHES


def test_initial_buckets_take_the_policies_of_mc_anonymous(node: NewNode) -> None:
    it = started(node(MINIO_DEFAULT_BUCKETS="site:public,files:download,inbox:upload,own"))
    root = it.client(*ROOT_KEY)

    def allowed(bucket: str) -> list[str]:
        root.put_object(Bucket=bucket, Key="k", Body=b"k")
        requests = {"list": ("", "GET"), "get": ("/k", "GET"), "put": ("/k", "PUT"), "delete": ("/k", "DELETE")}
        return [
            name for name, (key, method) in requests.items() if anonymous(f"http://{it.s3}/{bucket}{key}", method) < 300
        ]

    assert [allowed(name) for name in buckets(root)] == [["list", "get"], ["put"], [], ["list", "get", "put", "delete"]]
    apply(it, write(it.log.with_suffix(".toml"), "[buckets.own]\npublic = 'upload'"))
    for bucket in ("inbox", "own"):
        assert anonymous(f"http://{it.s3}/{bucket}/sent", "PUT") == 200
        assert root.get_object(Bucket=bucket, Key="sent")["Body"].read() == b"x"
    root.delete_bucket_policy(Bucket="site")
    started(it)
    assert allowed("site") == []
    it.said["MINIO_DEFAULT_BUCKETS"] = "files"
    started(it)
    assert [allowed(name) for name in ("files", "inbox", "own")] == [[], [], ["put"]]


@pytest.mark.needs("helm")
def test_helm_values_become_the_setup_file_of_the_pods(node: NewNode) -> None:
    def rendered(setup: object) -> tuple[str, str]:
        run = helm("template", "quorate", setup=setup, podAnnotations={"own": "kept"})
        assert run.returncode == 0, run.stderr
        objects = {(it["kind"], it["metadata"]["name"]): it for it in yaml.safe_load_all(run.stdout) if it}
        pod = objects["StatefulSet", "quorate"]["spec"]["template"]
        container, (volume,) = pod["spec"]["containers"][0], pod["spec"]["volumes"]
        (mount,) = (it["mountPath"] for it in container["volumeMounts"] if it["name"] == volume["name"])
        ((name, text),) = objects["ConfigMap", volume["configMap"]["name"]]["data"].items()
        assert {"name": "QUORATE_SETUP", "value": f"{mount}/{name}"} in container["env"]
        assert pod["metadata"]["annotations"]["own"] == "kept"
        return text, pod["metadata"]["annotations"]["checksum/setup"]

    uploads = {"versioning": True, "quota": 5_000_000_000, "lifecycle": [{"prefix": "tmp/", "expire_days": 7}]}
    app = {"secret": {"env": "APP_SECRET"}, "buckets": {"site": "readwrite", "uploads": "readwrite"}}
    text, checksum = rendered({"buckets": {"site": {"public": "download"}, "uploads": uploads}, "users": {"app": app}})
    verbatim, other_checksum = rendered(BLOCKS["toml"])
    assert verbatim == BLOCKS["toml"] and checksum != other_checksum

    it = started(node(text))
    check_guide(it.client(*APP_KEY), it.client(*ROOT_KEY), f"http://{it.s3}")
