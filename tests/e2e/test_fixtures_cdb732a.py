"""Everything that commit cdb732a (version 0.4.0) stored, exported or left unfinished stays usable."""

import contextlib
import json
import pathlib
import re
from collections.abc import Callable, Iterator

import data_cdb732a as stored
import data_cdb732a_settings as settings
import former
import make_minio_fixtures as minio
import pytest
from answers import assert_same, contents
from backup_pair import await_complete
from backup_pair import status as backup_status
from data_0e08512 import Facts, deliver_pending_events, stopped_cluster, unpack
from kv import Kv
from membership import admin, wait_for, wait_until_moved
from minio_server import ROOT, s3_client
from receivers import Webhook
from site_pair import read, report
from test_backup_commands import Clusters
from test_backup_manual import write_profile
from test_entry_history import kv
from test_export import actions
from test_healing import member
from test_migrate import migrate
from test_upgrade_40a4383 import check_server_fixture
from test_upgrade_e010cb8 import check_fixture

from cluster import Cluster, Node

NewCluster = Callable[..., Cluster]
# A new value for each kind of setting in the fixture's setup file.
NEW_VALUES = {
    'error = "404.html"': 'error = "missing.html"',
    "max_age_seconds = 600": "max_age_seconds = 60",
    'public = "list"': 'public = "all"',
    "objects = 1000": "objects = 2000",
    "reads = 5000": "reads = 6000",
    'env = "prod"': 'env = "test"',
    '"new scans+/"': '"old scans+/"',
    "priority = 2": "priority = 3",
    "expire_days = 30": "expire_days = 31",
    '"governance", days = 1': '"governance", days = 2',
    "block_sse_c = true": "block_sse_c = false",
    "vault/denied/": "vault/forbidden/",
    "admin:ListUsers": "admin:ListGroups",
    "media/secret/": "media/hidden/",
    'vault = "write"': 'vault = "read"',
    'allow = ["media"]': 'allow = ["media", "vault"]',
    "2099-01-31": "2098-01-31",
    # The operator has changed this setting.
    "expire_days = 7": "expire_days = 8",
}


def test_two_sites_open_completely_replicate_and_survive_the_loss_of_a_node(tmp_path: pathlib.Path) -> None:
    check_fixture(stored, tmp_path)


def test_a_server_opens_completely_and_survives_the_loss_of_a_disk(tmp_path: pathlib.Path) -> None:
    check_server_fixture(stored.path("server"), tmp_path)


def test_hints_and_events_are_delivered_and_an_out_member_returns(tmp_path: pathlib.Path) -> None:
    facts = unpack(stored.path("hints"), tmp_path)
    # The fixture's hints are older than the default limit, above which a node hands them off instead.
    config = '[hints]\nage_max = "36500d"\n\n[repair]\nin_after = "1s"\n'
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(stopped_cluster(tmp_path / "cluster", facts, config))
        holder, *replicas, absent = cluster.nodes

        def check_hinted(node: Node) -> None:
            for key, size in facts["objects"].items():
                assert read(node.s3(), "hinted", key) == former.text(key, size), key
            assert read(node.s3(), "hinted", facts["deleted"]) is None
            assert Kv(node).values("hinted", facts["value"], level="all") == {b"hinted"}
            assert Kv(node).get("hinted", facts["counter"], level="all").json()["value"] == 1

        for node in replicas:
            node.start(wait=None)
        for node in replicas:
            node.wait("ready")
        cluster.wait_until_connected()
        reader = replicas[0]
        assert [read(reader.s3(), "hinted", it) for it in facts["objects"]] == [None] * len(facts["objects"])
        assert read(reader.s3(), "hinted", facts["deleted"]) == b"deleted"
        assert (
            member(reader, "n5")["out_since_unix_ms"] and "n5: it is written off" in reader.cli("node", "list").stdout
        )

        holder.start(wait="ready")
        cluster.wait_until_connected()
        wait_for(holder, lambda: holder.metric("quorate_hints_delivered_total") >= facts["hints"], 60)
        wait_for(holder, lambda: holder.metric("quorate_hints") == 0, 60)
        holder.cli("repair", "start", "--wait")
        check_hinted(reader)
        webhook = Webhook().start()
        stack.callback(webhook.stop)
        deliver_pending_events(reader, webhook)

        absent.start(wait=None)
        wait_for(reader, lambda: member(reader, "n5")["out_since_unix_ms"] is None)
        wait_until_moved(reader)
        assert [it["what"] for it in admin(reader, "layout")[1]["history"]] == [["mark n5 out"], ["take n5 in"]]
        absent.wait("ready")
        cluster.wait_until_connected()
        check_hinted(absent)


def test_an_unfinished_takeover_finishes_with_every_version(tmp_path: pathlib.Path) -> None:
    facts, server = unpack(stored.path("takeover"), tmp_path), stored.takeover_server(tmp_path)
    s3 = s3_client(server.s3_url, ROOT)
    with contextlib.ExitStack() as stack:
        stack.push(server).start(*stored.HELD_BACK)
        status = report(server, "migrate", "status")
        assert status["state"] == "blocked" and "copying" in {it["state"] for it in status["buckets"]}
        changes = server.cli("migrate", "changes", "-o", "json").stdout.splitlines()
        assert facts["written"] in {json.loads(it)["version_id"] for it in changes}
        server.kill()

        # Version 0.4.0 did not record MinIO's settings, so only the operator can vouch for them.
        refused = server.start("--take-over").cli("migrate", "finish", "--yes")
        assert refused.returncode == 3 and "compare --skip-failed=changes" in refused.stdout
        assert report(server, "migrate", "compare", "--skip-failed=changes")["state"] == "ready"
        assert report(server, "migrate", "finish", "--yes")["state"] == "finished"

        assert [it for disk in server.disks for it in disk.glob("photos/**/xl.meta")] == []
        assert_same(stored.as_json(contents(s3)), facts["answers"])
        expected = {key: minio.pattern(size) for key, size in minio.SIZES.items()} | {"inline": b"newer"}
        assert {key: read(s3, "photos", key) for key in expected} == expected


def test_the_history_of_a_setup_file_protects_manual_changes_and_admits_new_values(tmp_path: pathlib.Path) -> None:
    facts, file = unpack(stored.path("settings"), tmp_path), tmp_path / "setup.toml"
    first, second = ((tmp_path / f"{it}.toml").read_text() for it in ("first", "second"))
    with stopped_cluster(tmp_path / "cluster", facts) as cluster:
        (node,) = cluster.nodes
        # The predecessor changes only the value in which it differs, and the stored file restores that.
        settings.start_with(node, file, first)
        assert node.s3().get_bucket_tagging(Bucket="revised")["TagSet"] == [{"Key": "file", "Value": "first"}]
        settings.start_with(node, file, second)
        assert_same(settings.bucket_settings(node), facts["settings"])
        assert settings.declarations(node) == settings.as_exported_now(facts["declarations"])
        assert "SETUP_SKIPPED" in node.cli("status").stdout
        assert settings.differences(node, tmp_path / "second.toml") == settings.EDITED
        settings.check_effects(node, facts)

        for old, new in NEW_VALUES.items():
            assert second.count(old) == 1, old
            second = second.replace(old, new)
        settings.start_with(node, file, second)

        assert settings.differences(node, file) == settings.EDITED
        assert node.s3().get_bucket_lifecycle_configuration(Bucket="edited")["Rules"][0]["Expiration"] == {"Days": 70}


def test_the_first_start_after_an_upgrade_withdraws_what_the_file_has_dropped(tmp_path: pathlib.Path) -> None:
    facts = unpack(stored.path("settings"), tmp_path)
    text = (tmp_path / "second.toml").read_text().replace('public = "list"\n', "")
    with stopped_cluster(tmp_path / "cluster", facts) as cluster:
        (node,) = cluster.nodes
        settings.start_with(node, tmp_path / "setup.toml", re.sub(r"(?s)\[keys.READER].*?disabled = false", "", text))

        declared = settings.declarations(node)
        assert "public" not in declared["buckets"]["example.com"] and declared["keys"]["READER"]["disabled"]
        assert declared["users"] == facts["declarations"]["users"]


def test_an_export_is_imported_into_a_new_cluster(new_cluster: NewCluster, tmp_path: pathlib.Path) -> None:
    facts, (node,) = unpack(stored.path("settings"), tmp_path), new_cluster(1, partitions=32).nodes
    arguments = (tmp_path / "export.json", "--passphrase-file", tmp_path / "passphrase")

    assert set(actions(node, *arguments).values()) == {"create"}

    node.cluster.key, lifecycle = tuple(facts["key"]), "media bucket_lifecycle_configuration"
    expected = {name: json.loads(it) for name, it in facts["settings"].items()}
    # An import disables the replication rules, and the lifecycle rules of their bucket.
    for rules in (expected["media bucket_replication"]["ReplicationConfiguration"], expected[lifecycle]):
        for rule in rules["Rules"]:
            rule["Status"] = "Disabled"
    assert_same({name: json.loads(it) for name, it in settings.bucket_settings(node).items()}, expected)
    disabled = {"buckets.media.lifecycle", "buckets.media.replication"}
    assert settings.differences(node, tmp_path / "second.toml") == settings.EDITED | disabled
    settings.check_effects(node, facts)


@pytest.fixture
def backup(tmp_path: pathlib.Path) -> Iterator[tuple[Clusters, Facts]]:
    """The running backup, and its source, which is stopped."""
    facts = unpack(stored.path("backup"), tmp_path)
    with (
        stopped_cluster(tmp_path / "production", facts) as source,
        stopped_cluster(tmp_path / "backup", facts) as store,
    ):
        store.key = tuple(facts["backup_key"])
        store.restart()
        write_profile(tmp_path / "backup.env", store.nodes[0], store.key)
        yield Clusters(source.nodes[0], store.nodes[0], tmp_path), facts


def test_an_exact_copy_and_an_archive_are_restored(backup: tuple[Clusters, Facts], new_cluster: NewCluster) -> None:
    (clusters, facts), (node,) = backup, new_cluster(1, partitions=32).nodes
    key = tuple(facts["key"])

    clusters.run(node, "restore", "--to", facts["good"])

    for bucket in stored.BACKED_UP:
        assert_same(stored.current_objects(node, key, bucket), facts["current"][bucket])
    assert_same(stored.history(node, key), facts["history"])
    assert "is not compared again" in clusters.run(node, "restore", "--to", facts["good"], code=3)


def test_a_backup_continues_with_its_pending_changes(backup: tuple[Clusters, Facts]) -> None:
    clusters, facts = backup
    node = clusters.production
    node.start(wait="ready")
    assert len(backup_status(node)["buckets"]) == len(stored.BACKED_UP)

    # The backup has another address than when the fixture was written.
    clusters.run(node, "setup")

    await_complete(node, len(stored.BACKED_UP))
    assert "has passed" in clusters.run(node, "test", "--all")
    assert read(clusters.backup.s3(), "exact", "pending") == b"pending"
    # The new archive has the present state, and that of version 0.4.0 still has the past.
    key = tuple(facts["key"])
    clusters.run(node, "restore", "archived", "--as", "present", "--to", "latest")
    assert read(node.s3(), "present", "pending") == b"pending"
    assert_same(stored.current_objects(node, key, "present"), stored.current_objects(node, key, "archived"))
    output = clusters.run(node, "restore", "archived", "--as", "past", "--to", facts["good"], code=3)
    assert "bucket past lacks its policy" in output
    assert_same(stored.current_objects(node, key, "past"), facts["current"]["archived"])


def test_a_salvage_export_is_loaded_into_a_new_cluster(new_cluster: NewCluster, tmp_path: pathlib.Path) -> None:
    facts, (node,) = unpack(stored.path("backup"), tmp_path), new_cluster(1, partitions=32).nodes

    # A migration does not restore the replication rules of the backup.
    migrate(node, "start", tmp_path / "salvaged", "--skip-unsupported=settings,access,entries")
    assert migrate(node, "finish")["state"] == "finished"

    for bucket in stored.BACKED_UP:
        kv(node, node.cluster.key, "import", bucket, "--file", f"{tmp_path}/salvaged/kv/{bucket}.jsonl")
        assert_same(stored.current_objects(node, node.cluster.key, bucket), facts["current"][bucket])
    assert_same(stored.history(node, node.cluster.key), facts["history"])
