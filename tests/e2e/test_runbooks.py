"""The runbooks of the manual, run from their pages against real nodes. Each test reads all of its data afterwards."""

# ruff: noqa: F811 - the imported fixture is also an argument

import json
import re
import shutil
from collections.abc import Callable

import pytest

from cluster import BINARY, Cluster, Node
from content import KIB, MIB, data
from kv import Kv
from manual import Procedure
from membership import (
    admin,
    destroy,
    findings,
    small_cluster,  # noqa: F401 - small_cluster is a fixture
    status,
    wait_for,
    wait_until_down,
    wait_until_healthy,
    wait_until_moved,
)
from prerequisites import former_binary
from programs import stored
from site_pair import SitePair, eventually, placement, read, report
from test_backup_manual import follow, write_profile
from test_disks import configure, disk, folders
from test_object_health import listed

pytestmark = pytest.mark.lengthy
NewCluster = Callable[..., Cluster]

BACKUP = "operations/manual-backups.md"
DISASTER = "operations/disaster-recovery.md"
DISKS = "operations/node-disks.md"
FAILURES = "operations/node-failures.md"
LOSS = "operations/data-loss.md"
MEMBERS = "operations/adding-and-removing-nodes.md"
RESTARTING = "operations/restarting.md"
UPGRADING = "operations/upgrading.md"
ZONES = dict(enumerate("abc", 1))


class Photos:
    """The bucket of the manual's examples, with inline, small and streamed objects, and key-value entries."""

    def __init__(self, node: Node, *flags: str, **put_options: str) -> None:
        self.objects: dict[str, bytes] = {}
        self.entries: list[str] = []
        self.put_options = put_options
        node.cli("bucket", "create", "photos", "--owner", node.cluster.key[0], "--kv", "strong", *flags)
        self.write(node, "first")

    def write(self, node: Node, label: str) -> None:
        s3 = node.s3()
        for number, size in enumerate([100, 40 * KIB] * 8 + [MIB + 1]):
            key = f"{label}/{number}"
            self.objects[key] = data(key, size)
            s3.put_object(Bucket="photos", Key=key, Body=self.objects[key], **self.put_options)
        assert Kv(node).put("photos", label, label.encode()).status == 204
        self.entries.append(label)

    def check(self, *nodes: Node) -> None:
        for node in nodes:
            found = stored(node.s3(), "photos")
            assert [key for key in found | self.objects if found.get(key) != self.objects.get(key)] == []
            assert [Kv(node).get("photos", key).body.decode() for key in self.entries] == self.entries


def members(node: Node) -> set[str]:
    return {member["name"] for member in admin(node, "layout")[1]["members"]}


def start_new_nodes(cluster: Cluster, count: int) -> list[Node]:
    """Starts nodes, and waits until the first node knows them."""
    first, new = cluster.nodes[0], cluster.more(count)
    names = {f"n{node.number}" for node in new}
    wait_for(first, lambda: names <= {it["name"] for it in status(first)["nodes"] if it["liveness"] == "up"})
    return new


def rebuild(node: Node, via: Node) -> None:
    names = {"n2": f"n{node.number}", "/var/lib/quorate": node.data_dir}
    with Procedure(FAILURES, "Rebuilding a node", via, names) as steps:
        steps.run("quorate hints")
        steps.run("systemctl stop", on=node)
        steps.run("find")
        assert not any(node.data_dir.iterdir())
        wait_until_down(via, node)
        steps.run("node rebuild")
        steps.run("systemctl start", on=node)
        node.cluster.wait_until_connected()
        for each in (node, via):
            steps.wait("quorate status", gone=("REBUILDING", "NO_VOTE"), on=each)


def test_node_failures(small_cluster: NewCluster) -> None:
    first, second, third = small_cluster(3).nodes
    photos = Photos(first)
    third.kill()
    wait_until_down(first, third)
    photos.write(first, "missed")

    with Procedure(FAILURES, "A node is temporarily down", first) as steps:
        third.start()
        steps.wait("quorate status", "HEALTH_OK")
    # These two nodes are the only ones that acknowledged the last writes.
    rebuild(second, first)
    rebuild(first, second)

    third.kill()
    wait_until_down(first, third)
    photos.check(first)


def test_adding_removing_and_replacing_nodes(small_cluster: NewCluster) -> None:
    cluster = small_cluster(3, dict(enumerate("abcabc", 1)))
    first, second, third = cluster.nodes
    photos = Photos(first)

    with Procedure(MEMBERS, "Adding nodes", first) as steps:
        start_new_nodes(cluster, 2)
        steps.wait("quorate status", "waiting to join")
        steps.run("node add")
        steps.run("transfers")
        steps.wait("quorate status", "HEALTH_OK")
    with Procedure(MEMBERS, "Removing a node", first) as steps:
        steps.run("node remove")
        steps.wait("transfers", "safe to power off")
        destroy(second)
    with Procedure(MEMBERS, "Replacing a node", first) as steps:
        destroy(third)
        wait_for(first, lambda: "n3" not in first.voting_members())
        (sixth,) = start_new_nodes(cluster, 1)
        steps.run("node replace")
        steps.wait("transfers", "No rebalance is in progress")

    assert members(first) == {"n1", "n4", "n5", "n6"}
    cluster.wait_until_connected()
    photos.check(first, sixth)


def test_staging_and_cancelling_layout_changes(small_cluster: NewCluster) -> None:
    cluster = small_cluster(3)
    first = cluster.nodes[0]
    photos, partitions = Photos(first), len(admin(first, "ring/partitions")[1]["partitions"])

    with Procedure(MEMBERS, "Changing zones and capacities", first) as steps:
        for words in ("stage set", "layout plan", "layout commit"):
            steps.run(words)
    wait_until_moved(first)
    assert "zone-b" in first.cli("layout", "show").stdout

    (fourth,) = start_new_nodes(cluster, 1)
    with Procedure(MEMBERS, "Doubling the partitions", first, {"n33 n34": "n4"}) as steps:
        for words in ("double-partitions", "stage add", "layout plan", "layout commit"):
            steps.run(words)
    assert len(admin(first, "ring/partitions")[1]["partitions"]) == 2 * partitions

    start_new_nodes(cluster, 1)
    pause = Procedure(MEMBERS, "Pausing a plan", first)
    pause.run("repair pause")
    first.cli("node", "add", "n5", "--yes")
    wait_for(first, lambda: "PLAN_STALLED" in findings(first))
    with Procedure(MEMBERS, "Cancelling a plan", first) as steps:
        steps.run("--dry-run")
        assert "n5" in members(first)
        steps.run("# apply")
        steps.run("repair resume")
        steps.run("transfers")

    assert members(first) == {"n1", "n2", "n3", "n4"}
    photos.check(first, fourth)


def test_adding_replacing_and_removing_disks(small_cluster: NewCluster) -> None:
    cluster = small_cluster(3)
    first = cluster.nodes[0]
    a, b = folders(first, "a", "b")
    names = {"/mnt/quorate": first.folder}

    def start_with(*disks: object) -> None:
        configure(first, *disks)
        first.start("ready")
        cluster.wait_until_connected()

    first.stop()
    start_with(a)
    assert str(a) in Procedure(DISKS, "Adding a disk", first).run("disk list")
    photos = Photos(first)
    wait_for(first, lambda: disk(first, a)["held"] > 0)
    first.stop()
    start_with(a, b)

    first.stop()
    shutil.rmtree(a)
    start_with(a, b)
    with Procedure(DISKS, "Replacing a failed disk", first, names) as steps:
        assert "missing" in steps.run("disk list", codes=(0, 3))
        wait_for(first, lambda: disk(first, b)["held"] > 0)
        a.mkdir()
        steps.run("disk replace")
        steps.wait("disk list", gone=("former disk",))
        steps.wait("quorate status")
    with Procedure(DISKS, "Removing a disk", first, names) as steps:
        steps.run("disk retire /")
        steps.wait("disk list", "retired")
    first.cli("repair", "start", "--wait")
    wait_until_healthy(first)

    # From here on, only the replaced disk has the bodies.
    for node in cluster.nodes:
        node.stop()
    for node in cluster.nodes[1:]:
        for segment in (node.data_dir / "segments").glob("*"):
            segment.unlink()
    shutil.rmtree(b)
    configure(first, a)
    cluster.restart()
    photos.check(first)


def test_rolling_restart(small_cluster: NewCluster) -> None:
    cluster = small_cluster(3, ZONES)
    photos = Photos(cluster.nodes[0])

    for node in cluster.nodes:
        zone, other = ZONES[node.number], cluster.nodes[node.number % 3]
        with Procedure(RESTARTING, "Rolling restart", other, {"--zone a": f"--zone {zone}"}) as steps:
            steps.run("node maintenance")
            steps.run("ok-to-stop")
            photos.write(node, zone)
            steps.run("systemctl restart", on=node)
            steps.run("--end")

    cluster.wait_until_connected()
    photos.check(*cluster.nodes)
    wait_until_healthy(cluster.nodes[0])


@pytest.mark.upgrade("cdb732a")
def test_upgrading_and_rolling_back(small_cluster: NewCluster) -> None:
    cluster = small_cluster(3, ZONES, binary=former_binary("cdb732a"))
    first, _, third = cluster.nodes
    photos = Photos(first)

    with Procedure(UPGRADING, "Upgrading", first) as steps:
        steps.run("upgrade hold")
        for node in cluster.nodes:
            steps.names["ZONE"] = ZONES[node.number]
            steps.run("ok-to-stop")
            node.switch_to(BINARY)
        photos.write(third, "held")

        third.switch_to(cluster.binary)
        photos.check(third)
        third.switch_to(BINARY)

        wait_for(first, lambda: report(first, "upgrade", "status")["held"])
        steps.run("upgrade status")
        steps.run("upgrade finalize")
        steps.wait("quorate status", gone=("UPGRADE_HELD",))

    wait_for(first, lambda: not report(first, "upgrade", "status")["held"])
    photos.check(*cluster.nodes)


def test_restoring_a_copy_of_all_data_directories(small_cluster: NewCluster) -> None:
    cluster = small_cluster(3)
    first = cluster.nodes[0]
    photos = Photos(first, ServerSideEncryption="AES256")
    for node in cluster.nodes:
        node.stop()
    for node in cluster.nodes:
        shutil.copytree(node.data_dir, node.folder / "copy", ignore=shutil.ignore_patterns("reserve-*"))
    cluster.restart()
    first.s3().delete_object(Bucket="photos", Key="first/1")

    for node in cluster.nodes:
        destroy(node)
        (node.folder / "copy").rename(node.data_dir)
    cluster.restart()
    with Procedure(BACKUP, "Copying the data directories", first) as steps:
        steps.wait("repair start")
        steps.wait("quorate status", "HEALTH_OK")

    photos.check(*cluster.nodes)


def test_disaster_recovery(small_cluster: NewCluster, request: pytest.FixtureRequest) -> None:
    sites = SitePair(small_cluster(1), small_cluster(1))
    request.addfinalizer(sites.close)
    east, west = sites.east, sites.west
    photos = Photos(east)
    with Procedure(DISASTER, "Before a failure", east) as steps:
        steps.run("bucket set")
        steps.wait("site buckets", "ready")
    sites.await_copies("photos", ["ready"])
    sites.cut()
    photos.write(east, "undelivered")
    east.s3().put_object(Bucket="photos", Key="both/0", Body=b"from east")
    east.kill()

    with Procedure(DISASTER, "Failing over", west, {"DOMAIN": "s3.test"}) as steps:
        steps.run("site list", codes=(0, 3))
        assert "The new principal is site west." in steps.run("site failover", codes=(1,))
        steps.run("--force")
        assert "photos.s3.test" in steps.run("--dns")
    assert read(west.s3(), "photos", "undelivered/0") is None
    photos.write(west, "both")

    sites.heal()
    east.start("ready")
    with Procedure(DISASTER, "Failing back", west) as steps:
        steps.wait("site buckets", "ready", gone=("failed",))
        sites.await_copies("photos", ["ready"])
        assert "both/0" in steps.run("site conflicts")
        key = re.findall(r"export AWS_\w+=(\S+)", steps.run("key create"))
        steps.names["KEYID"] = key[0]
        steps.run("key grant")
        eventually(lambda: read(west.s3(key), "quorate-conflicts-east", "none") is None, "east knows the grant")
        assert list(stored(west.s3(key), "quorate-conflicts-east").values()) == [b"from east"]
        steps.run("--delete")
        steps.run("bucket delete")
        steps.wait("site list")
        for words in ("site verify", "site switch", "site promote"):
            steps.run(words)
    assert placement(east, "photos")["home"] == "east"
    photos.check(east, west)

    sites.await_copies("photos", ["ready"])
    east.kill()
    Procedure(DISASTER, "Failing over", west).run("east --force")
    Procedure(DISASTER, "If the site does not return", west).run("site remove")
    photos.check(west)


@pytest.mark.needs("jq")
def test_recovering_lost_data_from_a_backup(small_cluster: NewCluster) -> None:
    cluster, backup = small_cluster(2), small_cluster(1).nodes[0]
    (first, second), directory = cluster.nodes, cluster.folder
    for name, node in (("production", first), ("new", first), ("backup", backup)):
        write_profile(directory / f"{name}.env", node, node.cluster.key)
    (directory / "passphrase").write_text("correct horse battery\n")
    (directory / "quorate").symlink_to(BINARY)
    s3, objects = first.s3(), {f"{number}": data(number, MIB + 1 if number % 2 else 100) for number in range(60)}
    first.cli("bucket", "create", "photos", "--n", "1", "--owner", cluster.key[0])
    s3.put_bucket_versioning(Bucket="photos", VersioningConfiguration={"Status": "Enabled"})
    for key, body in objects.items():
        s3.put_object(Bucket="photos", Key=key, Body=body)
    follow("Setting up a backup", directory)
    # Automatic healing would change the set of lost objects while the test compares it with the listing.
    denial = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject*", "Resource": "arn:aws:s3:::photos/*"}
    backup.s3().put_bucket_policy(Bucket="photos", Policy=json.dumps({"Version": "2012-10-17", "Statement": [denial]}))

    rebuild(second, first)
    wait_for(first, lambda: "DATA_LOST" in findings(first))
    assert any(read(s3, "photos", key) != body for key, body in objects.items())
    with Procedure(LOSS, "Listing the affected objects", first) as steps:
        steps.wait("--degraded")
        steps.run("--unreadable")
        failing = {key for key in objects if isinstance(read(s3, "photos", key), Exception)}
        wait_for(first, lambda: listed(first, "lost") == failing)
        lost = json.loads(steps.run("--lost"))["objects"]
    with Procedure(LOSS, "Recovering from a loss", first) as steps:
        assert "photos" in steps.run("loss list")
        steps.run("put-bucket-replication")
        backup.s3().delete_bucket_policy(Bucket="photos")
        follow("Restoring by hand", directory)
        steps.run("object list")
        for it in lost:
            s3.put_object(Bucket="photos", Key=it["key"], Body=read(backup.s3(), "photos", it["key"]))
            s3.delete_object(Bucket="photos", Key=it["key"], VersionId=it["version_id"])
        follow("Resuming the backup", directory)
        steps.run("loss acknowledge")
        steps.wait("quorate status", gone=("DATA_LOST", "OBJECTS_LOST"))

    for client in (s3, backup.s3()):
        assert [key for key, body in objects.items() if read(client, "photos", key) != body] == []


def test_rotating_the_cluster_secret(small_cluster: NewCluster) -> None:
    cluster = small_cluster(3)
    first = cluster.nodes[0]
    photos = Photos(first, ServerSideEncryption="AES256")

    with Procedure("operations/secret-rotation.md", "Rotating the secret of a cluster", first) as steps:
        new = steps.run("openssl").strip()
        (sample,) = re.findall(r"\[cluster\]\n(.*?)```", steps.text, re.DOTALL)
        both = sample.replace("NEW", new).replace("OLD", cluster.secret)
        for node in cluster.nodes:
            steps.run("ok-to-stop", on=node)
            node.stop()
            node.config.write_text(node.config.read_text().replace(f'secret = "{cluster.secret}"', both))
            node.start()
        cluster.wait_until_connected()
        assert len(set(re.findall(r"(?m)^n\d +(\w+)", steps.run("secret status", codes=(3,))))) == 1
        steps.run("secret rewrap")
        steps.wait("secret status", "It is safe to drop the previous secret")
        for node in cluster.nodes:
            steps.run("ok-to-stop", on=node)
            node.stop()
            node.write_config(secret=new)
            node.start()
            cluster.wait_until_connected()
        steps.wait("secret status", "No rotation is in progress")

    photos.check(*cluster.nodes)


def test_rotating_an_encryption_key(small_cluster: NewCluster) -> None:
    cluster = small_cluster(3)
    first = cluster.nodes[0]
    first.cli("encryption", "create", "team")
    photos = Photos(first, ServerSideEncryption="aws:kms", SSEKMSKeyId="team")
    first.cli("repair", "start", "--wait")

    with Procedure("guides/encryption.md", "Rotating a key", first) as steps:
        for words in ("encryption rotate", "encryption rewrap", "encryption retire"):
            steps.run(words)
        assert re.findall(r"(?m)^team +(\d+)", steps.run("encryption list")) == ["2"]

    photos.check(*cluster.nodes)
