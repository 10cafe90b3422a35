"""The site list and the global registry: buckets, identities and settings across several clusters."""

import json
import secrets
from concurrent.futures import ThreadPoolExecutor

import pytest
from botocore.exceptions import ClientError

from cluster import free_port, until
from iam_accounts import FULL_ACCESS, client, session_key
from refusals import refused, send
from site_pair import SitePair, copy_states, placement

PATIENCE = 60


def add(at, name, other, *more, urls=None, check=True):
    """Adds the cluster of the node `other` as a site."""
    consent = ["--site-admin-url", other.admin_url, "--site-token", other.cluster.token]
    return at.cli("site", "add", name, *(urls or [other.endpoint]), *consent, *more, check=check)


def report(node):
    return json.loads(node.cli("site", "list", "-o", "json").stdout)


def site(node, name):
    return next(it for it in report(node)["sites"] if it["name"] == name)


def findings(node):
    status = json.loads(node.cli("status", "-o", "json", check=False).stdout)
    return {it["code"]: it["summary"] for it in status["health"]["findings"]}


def names(s3):
    return {it["Name"] for it in s3.list_buckets()["Buckets"]}


def new_key(node):
    made = json.loads(node.cli("key", "create", f"k{secrets.token_hex(4)}", "-o", "json").stdout)
    return made["access_key_id"], made["secret_access_key"]


def new_bucket(s3):
    name = f"t-{secrets.token_hex(6)}"
    s3.create_bucket(Bucket=name)
    return name


def works(node, key):
    try:
        client(node, "s3", key).list_buckets()
    except ClientError:
        return False
    return True


def tags(value):
    return {"TagSet": [{"Key": "k", "Value": value}]}


def tag_of(s3, bucket):
    return s3.get_bucket_tagging(Bucket=bucket)["TagSet"][0]["Value"]


def eventually(condition, what):
    until(condition, PATIENCE, lambda: f"timed out waiting until {what}")


def fails(run, *texts):
    assert run.returncode == 1, run.stdout + run.stderr
    for text in texts:
        assert text in run.stderr, run.stderr


@pytest.fixture(scope="module")
def nodes(new_module_cluster):
    """Three sites with different cluster secrets. Two of them had an encrypted object before they joined."""
    east, west, north = (new_module_cluster(1).nodes[0] for _ in range(3))
    for node, name in [(east, "from-east"), (west, "from-west")]:
        node.s3().create_bucket(Bucket=name)
        node.s3().put_object(Bucket=name, Key="k", Body=name.encode(), ServerSideEncryption="AES256")
    # Nothing listens on the first endpoint.
    add(east, "west", west, "--local-name", "east", urls=[f"http://127.0.0.1:{free_port()}", west.endpoint])
    invitation = north.cli("site", "invite").stdout.strip()
    west.cli("site", "add", "north", north.tls_endpoint, "--ca-file", north.certificate, "--invitation", invitation)
    return east, west, north


@pytest.fixture
def pair(new_cluster):
    east, west = (new_cluster(1).nodes[0] for _ in range(2))
    add(east, "west", west, "--local-name", "east")
    return east, west


def test_every_site_lists_all_sites_and_the_same_principal(nodes):
    for node, name in zip(nodes, ["east", "west", "north"], strict=True):
        listed = report(node)
        assert (listed["local"], listed["principal"]) == (name, "east")
        assert [(it["name"], it["reachable"]) for it in listed["sites"]] == [
            ("east", True),
            ("north", True),
            ("west", True),
        ]
    assert "principal" in nodes[1].cli("site", "list").stdout
    eventually(lambda: nodes[0].metric("quorate_site_reachable") == 2, "the metrics count both other sites")


def test_joining_merges_buckets_and_keys_and_keeps_encrypted_data_readable(nodes):
    east, west, north = nodes
    for home, name in [(east, "from-east"), (west, "from-west")]:
        assert name in names(north.s3(home.cluster.key))
        assert home.s3().get_object(Bucket=name, Key="k")["Body"].read() == name.encode()
    assert works(east, north.cluster.key)


def test_a_change_at_any_site_reaches_all_sites(nodes):
    key = new_key(nodes[2])
    clients = [node.s3(key) for node in nodes]
    eventually(lambda: all(works(node, key) for node in nodes), "every site knows the key")
    bucket = new_bucket(clients[1])
    for number, s3 in enumerate(clients):
        s3.put_bucket_tagging(Bucket=bucket, Tagging=tags(str(number)))
        assert tag_of(s3, bucket) == str(number)
        eventually(lambda n=number: {tag_of(it, bucket) for it in clients} == {str(n)}, "every site has the tag")
    clients[2].put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    eventually(lambda: clients[1].get_bucket_versioning(Bucket=bucket).get("Status"), "the home has versioning")
    assert "VersionId" in clients[1].put_object(Bucket=bucket, Key="k", Body=b"")
    nodes[1].cli("key", "delete", key[0], "--force")
    eventually(lambda: not any(works(node, key) for node in nodes), "no site accepts the key")


def test_a_level_change_is_applied_at_every_site(nodes):
    east, west, north = nodes
    bucket = new_bucket(west.s3())
    for level in ["strict", "strong"]:
        north.cli("bucket", "set", bucket, "--level", level)
        for node in (east, west):
            show = ("bucket", "info", bucket, "-o", "json")
            eventually(lambda n=node, s=show, want=level: json.loads(n.cli(*s).stdout)["level"] == want, level)


def test_exactly_one_site_wins_a_bucket_name(nodes):
    clients = [node.s3() for node in nodes]

    def create(s3, name):
        try:
            s3.create_bucket(Bucket=name)
        except ClientError as error:
            return error.response["Error"]["Code"]
        return "created"

    with ThreadPoolExecutor(3) as pool:
        for number in range(4):
            results = pool.map(create, clients, [f"contested-{number}"] * 3)
            assert sorted(results) == ["BucketAlreadyExists", "BucketAlreadyExists", "created"]


def test_concurrent_identity_changes_at_different_sites_are_all_kept(nodes):
    key = new_key(nodes[0])
    eventually(lambda: all(works(node, key) for node in nodes), "every site knows the key")
    iams = [client(node, "iam", key) for node in nodes]
    wanted = {f"user-{site}-{number}" for site in range(3) for number in range(3)}

    def create(site):
        for number in range(3):
            iams[site].create_user(UserName=f"user-{site}-{number}")

    with ThreadPoolExecutor(3) as pool:
        list(pool.map(create, range(3)))
    for iam in iams:
        eventually(lambda i=iam: {it["UserName"] for it in i.list_users()["Users"]} == wanted, "all users exist")


def test_a_session_works_at_every_site_until_its_key_is_deleted(nodes):
    east, west, north = nodes
    iam = client(west, "iam", west.cluster.key)
    iam.create_user(UserName="app")
    iam.attach_user_policy(UserName="app", PolicyArn=FULL_ACCESS)
    made = iam.create_access_key(UserName="app")["AccessKey"]
    session = session_key(client(west, "sts", (made["AccessKeyId"], made["SecretAccessKey"])).get_session_token())

    eventually(lambda: works(east, session) and works(north, session), "the other sites accept the session")
    client(north, "iam", west.cluster.key).delete_access_key(UserName="app", AccessKeyId=made["AccessKeyId"])
    eventually(lambda: not any(works(node, session) for node in nodes), "no site accepts the session")


def test_the_home_decides_whether_a_bucket_is_empty(nodes):
    east, west, north = (node.s3(nodes[1].cluster.key) for node in nodes)
    bucket = new_bucket(west)
    west.put_object(Bucket=bucket, Key="k", Body=b"data")
    eventually(lambda: bucket in names(north), "north knows the bucket")

    for s3 in (east, north):
        with refused("BucketNotEmpty"):
            s3.delete_bucket(Bucket=bucket)
    fails(nodes[0].cli("bucket", "delete", bucket, check=False), "not empty")
    west.delete_object(Bucket=bucket, Key="k")
    north.delete_bucket(Bucket=bucket)

    assert bucket not in names(north)
    eventually(lambda: bucket not in names(east) | names(west), "the bucket is gone")
    east.create_bucket(Bucket=bucket)


def test_a_planned_promotion_keeps_every_change(nodes):
    east, west, north = nodes
    s3 = north.s3()
    bucket = new_bucket(s3)
    for name, via in [("west", north), ("east", west)]:
        via.cli("site", "promote", name)
        s3.put_bucket_tagging(Bucket=bucket, Tagging=tags(name))
        for node in nodes:
            assert report(node)["principal"] == name
            eventually(lambda n=node, want=name: tag_of(n.s3(north.cluster.key), bucket) == want, "the tag arrives")
    assert not any(it["lost_changes"] for it in report(east)["sites"])


def test_requests_without_the_site_key_and_bad_arguments_are_rejected(nodes):
    east, west, _ = nodes
    for route in ("manifest", "join-inspect"):
        status, _, body = send(east, "POST", f"/.quorate/site/v1/{route}", signed=False)
        assert status == 403, body
    fails(add(east, "again", west, check=False), "already the site 'west'")
    fails(east.cli("site", "add", "Bad Name", west.endpoint, "--invitation", "x", check=False), "not a valid site name")
    fails(east.cli("site", "set", "west", f"{west.endpoint}/path", check=False), "not a valid endpoint")
    fails(east.cli("site", "promote", "south", check=False), "no site named 'south'")
    fails(west.cli("site", "remove", "east", check=False), "it is the principal")
    fails(east.cli("site", "remove", "west", "--force", check=False), "home of these buckets", "from-west")


def test_a_new_root_credential_replaces_only_that_of_its_site(new_cluster):
    def configure(node, key):
        node.stop()
        node.variables |= dict(zip(("QUORATE_ROOT_ACCESS_KEY_ID", "QUORATE_ROOT_SECRET_ACCESS_KEY"), key, strict=True))
        node.start(wait="ready")

    former, current, other = ((name, secrets.token_hex(16)) for name in ("former", "current", "other"))
    east, west = (new_cluster(1).nodes[0] for _ in range(2))
    configure(east, former)
    configure(west, other)
    add(east, "west", west, "--local-name", "east", "--local-url", east.endpoint)

    configure(east, current)

    for node in (east, west):
        eventually(lambda it=node: [works(it, key) for key in (former, current, other)] == [False, True, True], "keys")


@pytest.mark.lengthy
def test_a_conflict_prevents_joining_and_a_removed_site_is_separate_again(new_cluster):
    east, west = (new_cluster(1).nodes[0] for _ in range(2))
    for node in (east, west):
        node.s3().create_bucket(Bucket="both")
    east.s3().put_object(Bucket="both", Key="k", Body=b"east")

    fails(add(east, "west", west, check=False), "bucket both")
    fails(add(east, "self", east, check=False), "already the site")
    fails(east.cli("site", "add", "west", west.endpoint, "--invitation", "wrong", check=False), "not signed")
    assert report(east)["sites"] == report(west)["sites"] == []

    west.s3().delete_bucket(Bucket="both")
    add(east, "west", west)
    assert "both" in names(west.s3(east.cluster.key))
    east.cli("site", "remove", "west")

    eventually(lambda: not report(west)["sites"], "west has left")
    assert names(west.s3(east.cluster.key)) == set()
    assert not works(west, new_key(east))
    east.cli("site", "remove", "main")
    assert report(east)["sites"] == []
    east.s3().put_object(Bucket="both", Key="later", Body=b"")
    assert east.s3().get_object(Bucket="both", Key="k")["Body"].read() == b"east"


@pytest.mark.lengthy
def test_settings_freeze_without_the_principal_until_a_forced_promotion(pair):
    east, west = pair
    s3, leaked = west.s3(), new_key(east)
    bucket, empty = new_bucket(s3), new_bucket(s3)
    # The principal accepts changes that west never receives.
    west.stop()
    unknown = new_key(east)
    kept = new_bucket(east.s3())
    east.s3().put_object(Bucket=kept, Key="k", Body=b"only at east")
    east.kill()
    west.start(wait="ready")

    s3.put_object(Bucket=bucket, Key="k", Body=b"", ServerSideEncryption="AES256")
    with pytest.raises(ClientError, match="principal site 'east' is unreachable") as caught:
        s3.put_bucket_tagging(Bucket=bucket, Tagging=tags("frozen"))
    assert caught.value.response["ResponseMetadata"]["HTTPStatusCode"] == 503
    with refused("ServiceUnavailable"):
        s3.delete_bucket(Bucket=empty)
    s3.put_object(Bucket=empty, Key="still-writable", Body=b"")
    fails(west.cli("key", "delete", leaked[0], check=False), "principal site")
    west.cli("site", "disable-key", leaked[0])
    assert not works(west, leaked)
    west.cli("site", "enable-key", leaked[0])
    assert works(west, leaked)
    eventually(lambda: "east" in findings(west).get("SITE_UNREACHABLE", ""), "health names the principal")

    fails(west.cli("site", "promote", "west", check=False), "loses", "--force")
    west.cli("site", "promote", "west", "--force")
    s3.put_bucket_tagging(Bucket=bucket, Tagging=tags("after"))
    east.start(wait="ready")

    eventually(lambda: not works(east, unknown), "east has discarded its change")
    eventually(lambda: site(east, "east")["unapplied"], "east reports the bucket that it keeps")
    assert (report(east)["principal"], report(east)["term"]) == ("west", 2)
    assert tag_of(east.s3(west.cluster.key), bucket) == "after"
    assert f"credential {unknown[0]} was created or changed" in site(west, "east")["lost_changes"]
    # Health reports an entry that cannot be applied only after a few seconds.
    eventually(lambda: {"SITE_CHANGES_LOST", "SITE_REGISTRY_STALE"} <= set(findings(east)), "health reports both")
    assert east.s3().get_object(Bucket=kept, Key="k")["Body"].read() == b"only at east"
    east.s3().delete_object(Bucket=kept, Key="k")
    east.cli("site", "acknowledge")
    eventually(lambda: not any(code.startswith("SITE_") for code in findings(east)), "east is healthy")
    assert kept not in names(east.s3())


@pytest.mark.lengthy
def test_sites_of_three_nodes_survive_the_loss_of_a_node_each(new_cluster):
    east, west = new_cluster(3), new_cluster(3)
    add(east.nodes[1], "west", west.nodes[2], urls=[node.endpoint for node in west.nodes])
    assert len(site(west.nodes[0], "main")["endpoints"]) == 3
    east.nodes[0].kill()
    west.nodes[0].kill()

    def created():
        try:
            west.nodes[1].s3().create_bucket(Bucket="survivor")
        except ClientError:
            return False
        return True

    eventually(created, "a bucket can be created")
    for node in (*east.nodes[1:], *west.nodes[1:]):
        eventually(lambda n=node: "survivor" in names(n.s3(west.key)), "every node has the bucket")


@pytest.mark.lengthy
def test_a_lost_site_can_be_removed_by_abandoning_its_buckets(pair):
    east, west = pair
    bucket = new_bucket(west.s3())
    fails(east.cli("site", "remove", "west", "--abandon-buckets", check=False), bucket)
    west.s3().put_object(Bucket=bucket, Key="k", Body=b"west")
    west.kill()

    east.cli("site", "remove", "west", "--abandon-buckets")

    assert east.s3(west.cluster.key).list_objects_v2(Bucket=bucket)["KeyCount"] == 0
    west.start(wait="ready")
    eventually(lambda: not report(west)["sites"], "west has left")
    assert west.s3().get_object(Bucket=bucket, Key="k")["Body"].read() == b"west"


@pytest.mark.lengthy
def test_a_lost_site_can_be_removed_while_a_copy_of_its_bucket_is_filling(new_cluster):
    sites = SitePair(new_cluster(1), new_cluster(1))
    east, west = sites.east, sites.west
    bucket = new_bucket(west.s3())
    # West can no longer reach east, so it cannot fill the copy.
    sites.links[0].cut()
    east.cli("bucket", "set", bucket, "--copies", "east")
    west.kill()
    assert copy_states(east, bucket) == ["filling"]

    east.cli("site", "remove", "west", "--abandon-buckets")

    assert (placement(east, bucket)["home"], copy_states(east, bucket)) == ("east", [])
    east.s3().put_object(Bucket=bucket, Key="k", Body=b"")
    sites.close()


@pytest.mark.lengthy
def test_a_site_that_lost_its_secret_becomes_a_separate_cluster_with_its_objects(pair):
    _, west = pair
    bucket = new_bucket(west.s3())
    west.s3().put_object(Bucket=bucket, Key="k", Body=b"west")
    west.stop()
    west.write_config(secret=secrets.token_hex(32))
    west.start()

    delete = ("key", "delete", "key:#document:local/sites", "--force")
    eventually(lambda: west.cli(*delete, check=False).returncode == 0, "the site list is deleted")
    key = west.cluster.create_key("rescue")
    west.cli("key", "grant", key[0], bucket, "--read")

    assert report(west)["sites"] == []
    assert west.s3(key).get_object(Bucket=bucket, Key="k")["Body"].read() == b"west"
