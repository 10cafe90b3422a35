"""MinIO's client: every command of it that is about buckets and objects, as a person types them."""

import contextlib
import json
import os
import pathlib
import subprocess

import pytest

from cluster import clean_environment, until
from content import MIB, data
from programs import read_tree, run, stored

MC = pathlib.Path(os.environ.get("E2E_SDKS", "/nowhere")) / "minio-client" / "bin" / "mc"
pytestmark = [pytest.mark.lengthy, pytest.mark.needs("mc")]


class Client:
    """`mc` with one alias, `q`, for a node."""

    def __init__(self, cluster, node, home):
        self.environment = clean_environment(HOME=str(home), MC_CONFIG_DIR=str(home), MC_UPDATE="off")
        self("alias", "set", "q", node.endpoint, *cluster.key)

    def _run(self, arguments, **options):
        done = subprocess.run(
            self.words(arguments),
            env=self.environment,
            capture_output=True,
            timeout=60,
            check=False,
            **options,
        )
        said = done.stdout.decode(errors="replace") + done.stderr.decode(errors="replace")
        return done, f"{arguments}: {done.returncode}: {said}"

    def words(self, arguments):
        return [str(word) for word in [MC, "--no-color", "--disable-pager", "--quiet", *arguments]]

    def __call__(self, *arguments, text=None):
        """What it prints; it must succeed. It may be given a text to read."""
        done, said = self._run(arguments, input=text and text.encode())
        # Some commands report an error and end as if there were none.
        assert done.returncode == 0 and "<ERROR>" not in said, said
        return done.stdout.decode(errors="replace")

    def json(self, *arguments):
        """What it prints for programs."""
        return [json.loads(line) for line in self("--json", *arguments).splitlines()]

    def refused(self, *arguments):
        """What it says; it must fail."""
        done, said = self._run(arguments)
        assert "<ERROR>" in said, said
        return said

    @contextlib.contextmanager
    def beside(self, *arguments):
        """Runs it until the block ends."""
        process = subprocess.Popen(
            self.words(arguments), env=self.environment, stdout=subprocess.DEVNULL
        )
        try:
            yield
            assert process.poll() is None, f"{arguments} ended: {process.returncode}"
        finally:
            process.terminate()
            process.wait(timeout=20)


@pytest.fixture(scope="module")
def cluster(new_module_cluster):
    return new_module_cluster(3)


@pytest.fixture(scope="module")
def mc(cluster, tmp_path_factory):
    return Client(cluster, cluster.nodes[0], tmp_path_factory.mktemp("home"))


def names(listing):
    """The keys of `mc --json ls` or `find`."""
    return [item["key"] for item in listing]


def test_buckets_are_made_listed_and_removed(mc):
    for name, options in {
        "plain": [],
        "locked": ["--with-lock"],
        "versioned": ["--with-versioning"],
        "regional": ["--region", "eu-west-1"],
    }.items():
        mc("mb", *options, f"q/{name}")
    mc("mb", "--ignore-existing", "q/plain")
    mc("ready", "q")
    assert "status=ok" in mc("ping", "--count", "1", "q")

    assert {"locked/", "plain/", "regional/", "versioned/"} <= set(names(mc.json("ls", "q")))
    assert "enabled" in mc("version", "info", "q/versioned")
    assert "Versioning: Enabled" in mc("stat", "q/locked")
    assert "does not exist" in mc.refused("ls", "q/nowhere")
    mc("pipe", "q/plain/folder/1", text="1")
    assert "--force" in mc.refused("rb", "q/plain")
    mc("rb", "--force", "q/plain", "q/versioned")
    mc("rb", "q/locked", "q/regional")
    assert not {"locked/", "plain/", "regional/", "versioned/"} & set(names(mc.json("ls", "q")))


def test_a_folder_goes_up_across_and_down(cluster, mc, tree, tmp_path):
    root, files = tree
    mc("mb", "q/copies")
    mc("cp", "--recursive", f"{root}/", "q/copies/tree/")
    mc("cp", "--recursive", "q/copies/tree/", "q/copies/again/")
    mc("mv", "--recursive", "q/copies/again/", "q/copies/moved/")
    mc("cp", "--recursive", "q/copies/moved/", f"{tmp_path}/down/")

    assert read_tree(tmp_path / "down") == files
    both = {f"{folder}/{name}": body for folder in ("tree", "moved") for name, body in files.items()}
    assert stored(cluster.nodes[2].s3(), "copies") == both
    assert mc("diff", root, "q/copies/tree") == ""
    assert "10 objects" in mc("du", "q/copies")
    assert "└─ größe.bin" in mc("tree", "--files", "q/copies/tree")
    found = mc.json("find", "q/copies", "--name", "*.bin", "--larger", "1MiB")
    assert sorted(names(found)) == ["q/copies/moved/big.bin", "q/copies/tree/big.bin"]
    mc("rm", "--recursive", "--force", "q/copies/moved")
    listed = mc("ls", "--recursive", "--summarize", "q/copies")
    assert "Total Objects: 5" in listed and "moved" not in listed


def test_large_objects_go_up_in_parts_of_any_size(cluster, mc, tmp_path):
    body = data("large", 21 * MIB) * 7
    (tmp_path / "large").write_bytes(body)
    mc("mb", "q/large")
    mc("put", "--part-size", "130MiB", tmp_path / "large", "q/large/put")
    mc("cp", "q/large/put", "q/large/across")
    mc("get", "q/large/across", tmp_path / "back")

    assert (tmp_path / "back").read_bytes() == body
    part = cluster.nodes[1].s3().head_object(Bucket="large", Key="put", PartNumber=1)
    assert (part["ContentLength"], part["PartsCount"]) == (130 * MIB, 2)
    (tmp_path / "summed").write_bytes(body[: 20 * MIB])
    mc("cp", "--checksum", "CRC64NVME", tmp_path / "summed", "q/large/summed")
    assert "CRC64NVME" in mc("stat", "q/large/summed")
    assert mc("ls", "--incomplete", "--recursive", "q/large") == ""


def test_objects_are_piped_shown_and_described(mc, tmp_path):
    (tmp_path / "lines").write_text("a\nb\nc\n")
    mc("mb", "q/shown")
    described = ["--attr", "Cache-Control=max-age=90;colour=red", "--tags", "k=v&l=w"]
    mc("cp", "--preserve", *described, tmp_path / "lines", "q/shown/lines")
    mc("pipe", "--tags", "k=v", "q/shown/piped", text="piped")
    assert "pre-conditions" in mc.refused("put", "--if-not-exists", tmp_path / "lines", "q/shown/piped")

    assert mc("cat", "q/shown/lines") == mc("head", "q/shown/lines") == "a\nb\nc\n"
    assert mc("cat", "--offset", "2", "q/shown/lines") == "b\nc\n"
    assert mc("cat", "--tail", "2", "q/shown/lines") == "c\n"
    assert mc("head", "--lines", "2", "q/shown/lines") == "a\nb\n"
    [described] = mc.json("stat", "q/shown/lines")
    metadata = described["metadata"]
    assert (metadata["Cache-Control"], metadata["X-Amz-Meta-Colour"]) == ("max-age=90", "red")
    assert "mode:" in metadata["X-Amz-Meta-Mc-Attrs"]
    assert mc.json("tag", "list", "q/shown/lines")[0]["tagset"] == {"k": "v", "l": "w"}
    mc("tag", "set", "q/shown/lines", "k=x")
    assert names(mc.json("find", "q/shown", "--tags", "k=v")) == ["q/shown/piped"]
    assert names(mc.json("find", "q/shown", "--metadata", "colour=r.*")) == ["q/shown/lines"]
    mc("tag", "set", "q/shown", "of=bucket")
    assert mc.json("tag", "list", "q/shown")[0]["tagset"] == {"of": "bucket"}
    mc("tag", "remove", "q/shown")


def test_folders_and_buckets_are_kept_alike(cluster, mc, tree, tmp_path):
    root, files = tree
    mc("mb", "q/mirrored", "q/second")
    watching = ["mirror", "--watch", "--overwrite", "--remove", root, "q/mirrored"]
    with mc.beside(*watching):
        second = cluster.nodes[1].s3()

        def is_there():
            listed = second.list_objects_v2(Bucket="mirrored").get("Contents", [])
            return {item["Key"] for item in listed} == set(files)

        until(is_there, 20, lambda: "what was there is not mirrored")
        (root / "new").write_text("new")
        (root / "empty").unlink()
        files["new"] = b"new"
        del files["empty"]
        until(is_there, 20, lambda: "a change is not mirrored")
    (root / "a/one byte").write_text("changed")
    files["a/one byte"] = b"changed"
    mc("mirror", "--overwrite", "--remove", "--preserve", root, "q/mirrored")
    mc("mirror", "q/mirrored", "q/second")
    mc("mirror", "q/second", tmp_path / "down")

    assert read_tree(tmp_path / "down") == files
    assert mc("diff", "q/mirrored", "q/second") == ""


def test_versions_are_listed_undone_and_removed(mc):
    mc("mb", "--with-versioning", "q/versions")
    for text in ("one", "two", "three"):
        mc("pipe", "q/versions/k", text=text)
    mc("undo", "q/versions/k")
    assert mc("cat", "q/versions/k") == "two"
    mc("rm", "q/versions/k")
    assert "does not exist" in mc.refused("cat", "q/versions/k")

    listed = mc.json("ls", "--versions", "q/versions/k")
    assert [version.get("isDeleteMarker", False) for version in listed] == [True, False, False]
    assert mc("cat", "--version-id", listed[2]["versionId"], "q/versions/k") == "one"
    mc("undo", "--last", "1", "q/versions/k")
    assert mc("cat", "q/versions/k") == "two"
    mc("rm", "--recursive", "--force", "--versions", "--older-than", "1d", "q/versions")
    assert len(mc.json("ls", "--versions", "q/versions")) == 2
    mc("rm", "--recursive", "--force", "--versions", "--non-current", "q/versions")
    mc("rm", "--recursive", "--force", "--versions", "q/versions")
    assert mc("ls", "--versions", "q/versions") == ""
    mc("version", "suspend", "q/versions")
    assert "suspended" in mc("version", "info", "q/versions")


def test_what_is_locked_stays(mc, tmp_path):
    (tmp_path / "k").write_text("kept")
    mc("mb", "--with-lock", "q/kept")
    mc("retention", "set", "--default", "GOVERNANCE", "1d", "q/kept")
    mc("cp", tmp_path / "k", "q/kept/k")
    assert "GOVERNANCE" in mc("retention", "info", "q/kept/k")
    assert "object lock" in mc.refused("rm", "--versions", "--force", "q/kept/k")
    held = ["--legal-hold", "on", "--retention-mode", "governance", "--retention-duration", "2d"]
    mc("cp", *held, tmp_path / "k", "q/kept/held")
    assert "ON" in mc("legalhold", "info", "q/kept/held")
    bypass = ["rm", "--versions", "--force", "--bypass"]
    assert "object lock" in mc.refused(*bypass, "q/kept/held")
    mc("legalhold", "clear", "q/kept/held")
    mc("retention", "set", "--bypass", "governance", "1d", "q/kept/held")

    mc(*bypass, "q/kept/held")
    mc(*bypass, "--recursive", "q/kept")
    mc("retention", "clear", "--default", "q/kept")
    mc("rb", "q/kept")


def test_buckets_are_opened_and_get_rules(mc, tmp_path):
    mc("mb", "q/open")
    mc("pipe", "q/open/k", text="for all")
    url = mc("anonymous", "set", "download", "q/open") and mc("anonymous", "links", "q/open").strip()
    assert run(["curl", "-sSf", url]) == "for all"
    assert "open/* => readonly" in mc("anonymous", "list", "q/open")
    (tmp_path / "policy").write_text(mc("anonymous", "get-json", "q/open"))
    mc("anonymous", "set", "private", "q/open")
    assert "private" in mc("anonymous", "get", "q/open")
    mc("anonymous", "set-json", tmp_path / "policy", "q/open")
    assert "download" in mc("anonymous", "get", "q/open")

    cors = "<CORSConfiguration><CORSRule><AllowedOrigin>*</AllowedOrigin>"
    cors += "<AllowedMethod>GET</AllowedMethod></CORSRule></CORSConfiguration>"
    (tmp_path / "cors").write_text(cors)
    mc("cors", "set", "q/open", tmp_path / "cors")
    assert "<AllowedOrigin>*</AllowedOrigin>" in mc("cors", "get", "q/open")
    mc("cors", "remove", "q/open")

    mc("ilm", "rule", "add", "--prefix", "tmp/", "--tags", "a=b", "--expire-days", "3", "q/open")
    mc("ilm", "rule", "add", "--noncurrent-expire-days", "7", "--expire-delete-marker", "q/open")
    (tmp_path / "rules").write_text(mc("ilm", "rule", "export", "q/open"))
    first = json.loads((tmp_path / "rules").read_text())["Rules"][0]["ID"]
    mc("ilm", "rule", "edit", "--id", first, "--expire-days", "4", "q/open")
    mc("ilm", "rule", "rm", "--id", first, "q/open")
    assert len(mc.json("ilm", "rule", "ls", "q/open")[0]["config"]["Rules"]) == 1
    mc("ilm", "rule", "import", "q/open", text=(tmp_path / "rules").read_text())
    assert len(mc.json("ilm", "rule", "ls", "q/open")[0]["config"]["Rules"]) == 2
    extended = ["--expire-days", "1", "--expire-all-object-versions"]
    assert "ExpiredObjectAllVersions" in mc.refused("ilm", "rule", "add", *extended, "q/open")


def test_urls_are_shared_for_reading_and_writing(mc, tmp_path):
    (tmp_path / "up").write_text("by a form")
    mc("mb", "q/shared")
    mc("pipe", "q/shared/k", text="shared")
    [download] = mc.json("share", "download", "--expire", "1h", "q/shared/k")
    [upload] = mc.json("share", "upload", "q/shared/form")

    assert run(["curl", "-sSf", download["share"]]) == "shared"
    command = upload["share"].replace("<FILE>", str(tmp_path / "up"))
    run(["sh", "-c", f"{command} -sSf"])
    assert mc("cat", "q/shared/form") == "by a form"
    assert f"{download['url']}" in mc("share", "list", "download")


def test_what_is_not_served_is_refused_by_name(mc, tmp_path):
    (tmp_path / "k").write_text("k")
    mc("mb", "q/refusals")
    mc("pipe", "q/refusals/k.csv", text="a,b")
    target = "q/refusals/k"
    for command, word in {
        ("event", "add", "q/refusals", "arn:minio:sqs::1:webhook"): "event target",
        ("cp", "--storage-class", "COLD", tmp_path / "k", target): "storage class",
        ("ilm", "rule", "add", "--transition-days", "1", "--transition-tier", "T", "q/refusals"): "XML",
        ("sql", "--query", "select * from S3Object", "q/refusals/k.csv"): "select",
        ("admin", "config", "get", "q", "region"): "quorate status",
        ("quota", "set", "q/refusals", "--size", "1GiB"): "quorate bucket set",
    }.items():
        assert word in mc.refused(*command)


def test_all_goes_on_while_a_node_is_dead(cluster, mc, tree, tmp_path):
    root, files = tree
    mc("mb", "--with-versioning", "q/despite")
    cluster.nodes[2].kill()
    mc("mirror", root, "q/despite")
    mc("cp", "--recursive", "q/despite/a/", "q/despite/b/")
    mc("rm", "--recursive", "--force", "--versions", "q/despite/b/")

    mc("mirror", "q/despite", tmp_path / "down")
    assert read_tree(tmp_path / "down") == files
    mc("rb", "--force", "q/despite")
