"""Buckets across two sites: proxying, planned switches, moves, active-active buckets, failover and failback."""

import http.client
import json
import secrets
import socket
import subprocess
import time
import urllib.parse

import pytest
from botocore.exceptions import ClientError

from cluster import clean_environment, free_port
from kv import Kv
from site_pair import SitePair, Writers, contents, copy_states, eventually, placement, read, report
from test_watching import CREATED, Listener

WEBSITE_PORT = free_port()


@pytest.fixture(scope="module")
def sites(new_module_cluster):
    website = f'[website]\nlisten = "127.0.0.1:{WEBSITE_PORT}"\nroot_domains = ["web.localhost"]\n'
    pair = SitePair(new_module_cluster(1), new_module_cluster(1, more_config=website))
    yield pair
    pair.close()


def served_by(response):
    return response["ResponseMetadata"]["HTTPHeaders"].get("x-quorate-served-by")


def error_of(request, **arguments):
    with pytest.raises(ClientError) as raised:
        request(**arguments)
    return raised.value.response["Error"]


def get(port, target, host):
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=30)
    connection.request("GET", target, headers={"Host": host})
    response = connection.getresponse()
    return response.status, response.read()


def stored_objects(node, bucket):
    return report(node, "bucket", "info", bucket)["holds"]["objects"]


def findings(node):
    status = json.loads(node.cli("status", "-o", "json", check=False).stdout)
    return {it["code"] for it in status["health"]["findings"]}


def agrees(node, bucket):
    return report(node, "site", "verify", bucket)[0]["copies"][0]["differing_keys"] == 0


def allow_everyone(s3, bucket, **more):
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{bucket}/*"}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": [{**statement, **more}]}))


def test_any_site_forwards_signed_requests_to_the_home(sites, loopback_names):
    east, west, bucket = sites.east.s3(), sites.west.s3(), sites.new_bucket()
    key, body = "a b//c+ü", secrets.token_bytes(1_500_000)

    assert served_by(west.put_object(Bucket=bucket, Key=key, Body=body)) == "east"
    assert served_by(east.head_object(Bucket=bucket, Key=key)) is None
    assert west.head_object(Bucket=bucket, Key=key)["ContentLength"] == len(body)
    hosted = sites.west.cluster.client(f"http://s3.localhost:{sites.west.s3_port}", style="virtual")
    assert read(hosted, bucket, key) == read(sites.west.s3(tls=True), bucket, key) == body
    url = urllib.parse.urlsplit(west.generate_presigned_url("get_object", {"Bucket": bucket, "Key": key}))
    assert get(url.port, f"{url.path}?{url.query}", url.netloc) == (200, body)
    forged = sites.west.s3((sites.east.cluster.key[0], "x" * 40))
    assert error_of(forged.get_object, Bucket=bucket, Key=key)["Code"] == "SignatureDoesNotMatch"
    assert stored_objects(sites.west, bucket) == 0


def test_body_is_requested_only_after_the_home_has_authorized_the_request(sites):
    bucket = sites.new_bucket()
    url = urllib.parse.urlsplit(sites.west.s3().generate_presigned_url("put_object", {"Bucket": bucket, "Key": "k"}))

    def first_line(target):
        with socket.create_connection(("127.0.0.1", url.port), timeout=15) as connection:
            head = f"PUT {target} HTTP/1.1\r\nHost: {url.netloc}\r\nContent-Length: 3\r\nExpect: 100-continue\r\n\r\n"
            connection.sendall(head.encode())
            return connection.makefile().readline()

    assert " 100 " in first_line(f"{url.path}?{url.query}")
    assert " 403 " in first_line(url.path)


def test_home_sees_the_address_and_the_transport_of_the_client(sites):
    east, bucket = sites.east.s3(), sites.new_bucket()
    east.put_object(Bucket=bucket, Key="k", Body=b"v")
    condition = {"IpAddress": {"aws:SourceIp": "127.0.0.7/32"}, "Bool": {"aws:SecureTransport": "false"}}
    allow_everyone(east, bucket, Condition=condition)

    def status(source, port=sites.west.s3_port, path=f"/{bucket}/k", **headers):
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=30, source_address=(source, 0))
        connection.request("GET", path, headers=headers)
        return connection.getresponse().status

    assert (status("127.0.0.7"), status("127.0.0.1")) == (200, 403)
    assert status("127.0.0.7", sites.east.s3_port, "/.quorate/data/proxy", **{"x-quorate-forwarded": "AA=="}) == 403


def test_websites_and_values_are_served_through_another_site(sites):
    east, bucket = sites.east.s3(), sites.new_bucket()
    for key in ("index.html", "error.html"):
        east.put_object(Bucket=bucket, Key=key, Body=key.encode())
    allow_everyone(east, bucket)
    pages = {"IndexDocument": {"Suffix": "index.html"}, "ErrorDocument": {"Key": "error.html"}}
    east.put_bucket_website(Bucket=bucket, WebsiteConfiguration=pages)

    eventually(lambda: get(WEBSITE_PORT, "/", f"{bucket}.web.localhost") == (200, b"index.html"), "the page is served")
    assert get(WEBSITE_PORT, "/none", f"{bucket}.web.localhost") == (404, b"error.html")
    assert Kv(sites.west).put(bucket, "k", b"v").status < 300
    assert Kv(sites.east).get(bucket, "k").body == b"v"


def test_location_constraint_chooses_the_home_and_copies_stay_within_a_site(sites):
    east, near, far = sites.east.s3(), sites.new_bucket(), f"t-{secrets.token_hex(6)}"
    east.create_bucket(Bucket=far, CreateBucketConfiguration={"LocationConstraint": "west"})
    east.put_object(Bucket=far, Key="k", Body=b"v")

    assert report(sites.east, "bucket", "info", far)["placement"]["home"] == "west"
    assert served_by(east.copy_object(Bucket=far, Key="copy", CopySource=f"{far}/k")) == "west"
    assert "site 'west'" in error_of(east.copy_object, Bucket=near, Key="k", CopySource=f"{far}/k")["Message"]
    assert f"{far}.example.org. 60 IN A 127.0.0.1\n" in sites.east.cli("site", "buckets", "--dns", "example.org").stdout


def test_switch_under_load_loses_nothing(sites):
    bucket = sites.new_bucket("--copies", "west")
    east, west = sites.east.s3(), sites.west.s3()

    with Writers([east, west], bucket) as writers:
        for node, home in [(sites.east, "west"), (sites.east, "east")]:
            writers.await_more(10)
            assert report(node, "site", "switch", bucket, "--to", home)[0]["home"] == home
        writers.await_more(10)

    assert not writers.failures
    assert contents(west, bucket) == writers.etags()
    assert (placement(sites.west, bucket)["term"], served_by(west.list_objects_v2(Bucket=bucket))) == (3, "east")
    sites.east.cli("bucket", "set", bucket, "--stale-reads", "true")
    eventually(lambda: served_by(west.list_objects_v2(Bucket=bucket)) is None, "the copy serves reads")
    eventually(lambda: contents(west, bucket) == writers.etags(), "the copy has every write")
    assert served_by(west.put_object(Bucket=bucket, Key="k", Body=b"")) == "east"
    assert agrees(sites.west, bucket) and placement(sites.west, bucket)["copies"][0]["agreed_unix_ms"]


def test_listener_at_the_former_home_ends_after_a_switch(sites):
    bucket = sites.new_bucket("--copies", "west")

    with Listener(sites.east, bucket, [CREATED], ping=1) as listener:
        sites.east.cli("site", "switch", bucket, "--to", "west")
        eventually(lambda: listener.line() == "ended", "the stream ends")


def test_sites_forward_and_replicate_over_https(new_cluster):
    east, west = (new_cluster(1).nodes[0] for _ in range(2))
    add = ["site", "add", "west", west.tls_endpoint, "--site-admin-url", west.admin_url]
    add += ["--site-token", west.cluster.token, "--local-url", east.tls_endpoint, "--local-ca-file", east.certificate]
    untrusted = east.cli(*add, "--ca-file", east.certificate, check=False)
    assert untrusted.returncode == 1 and "certificate" in untrusted.stderr
    east.cli(*add, "--ca-file", west.certificate)
    s3, body = west.s3(east.cluster.key), secrets.token_bytes(300_000)
    east.s3().create_bucket(Bucket="secure")

    eventually(lambda: placement(west, "secure"), "west knows the bucket")
    assert served_by(s3.put_object(Bucket="secure", Key="k", Body=body, ServerSideEncryption="AES256")) == "main"
    east.cli("bucket", "move", "secure", "--to", "west")

    assert served_by(east.s3().head_object(Bucket="secure", Key="k")) == "west"
    assert read(east.s3(), "secure", "k") == body


def test_move_keeps_versions_and_locks_and_can_be_reversed(sites):
    east, bucket = sites.east.s3(), f"t-{secrets.token_hex(6)}"
    east.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
    bodies = [secrets.token_bytes(size) for size in (10, 300_000)]
    options = {"Bucket": bucket, "Key": "k", "ObjectLockLegalHoldStatus": "ON", "ServerSideEncryption": "AES256"}
    versions = [east.put_object(Body=body, **options)["VersionId"] for body in bodies]
    east.delete_object(Bucket=bucket, Key="k")
    upload = east.create_multipart_upload(Bucket=bucket, Key="open")["UploadId"]

    def listing():
        page = east.list_object_versions(Bucket=bucket)
        return page["Versions"], page["DeleteMarkers"]

    before = listing()
    refused = sites.east.cli("bucket", "move", bucket, "--to", "west", "--timeout", "1s", check=False)
    assert refused.returncode == 1 and "--abort-uploads" in refused.stderr
    for home, former in [("west", sites.east), ("east", sites.west)]:
        sites.east.cli("bucket", "move", bucket, "--to", home, "--abort-uploads")
        sites.await_copies(bucket, [])
        assert listing() == before and stored_objects(former, bucket) == 0
        assert [east.get_object(Bucket=bucket, Key="k", VersionId=it)["Body"].read() for it in versions] == bodies

    assert error_of(east.delete_object, Bucket=bucket, Key="k", VersionId=versions[0])["Code"] == "AccessDenied"
    assert error_of(east.list_parts, Bucket=bucket, Key="open", UploadId=upload)["Code"] == "NoSuchUpload"


def test_active_sites_converge_after_a_partition(sites):
    bucket = sites.new_bucket("--copies", "west", "--mode", "active")
    east, west = sites.east.s3(), sites.west.s3()
    etag = west.put_object(Bucket=bucket, Key="deleted", Body=b"1")["ETag"]
    assert served_by(west.put_object(Bucket=bucket, Key="deleted", Body=b"2", IfMatch=etag)) == "east"
    assert read(west, bucket, "deleted") == b"2"
    upload = {"Bucket": bucket, "Key": "parts"}
    upload["UploadId"] = west.create_multipart_upload(**upload)["UploadId"]
    part = east.upload_part(PartNumber=1, Body=b"part", **upload)
    assert served_by(part) == "west"

    sites.cut()
    try:
        west.complete_multipart_upload(MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]}, **upload)
        for s3, name in [(east, "east"), (west, "west")]:
            s3.put_object(Bucket=bucket, Key=name, Body=b"")
            s3.put_object(Bucket=bucket, Key="both", Body=name.encode())
        west.delete_object(Bucket=bucket, Key="deleted")
        assert read(east, bucket, "both") == b"east"
        failed = error_of(west.put_object, Bucket=bucket, Key="new", Body=b"", IfNoneMatch="*")
        assert failed["Code"] == "ServiceUnavailable"
    finally:
        sites.heal()

    eventually(lambda: contents(east, bucket) == contents(west, bucket), "the sites converge")
    assert set(contents(east, bucket)) == {"both", "east", "parts", "west"}
    assert read(east, bucket, "both") == b"west" and agrees(sites.east, bucket)


@pytest.mark.lengthy
@pytest.mark.parametrize("ending", ["cancel", "resume", "timeout"])
def test_interrupted_switch_does_not_leave_the_bucket_frozen(sites, ending):
    bucket, east = sites.new_bucket("--copies", "west"), sites.east.s3()
    token = sites.west.cluster.token
    environment = clean_environment(QUORATE_ADMIN_URL=sites.west.admin_url, QUORATE_ADMIN_TOKEN=token)
    timeout = "10s" if ending == "timeout" else "10m"
    # The delay keeps the switch in its frozen phase for long enough to kill the node that runs it.
    for link in sites.links:
        link.one_way = 0.2
    command = [sites.west.binary, "site", "switch", bucket, "--to", "west", "--timeout", timeout]
    with subprocess.Popen(command, env=environment, stderr=subprocess.DEVNULL):
        eventually(lambda: placement(sites.east, bucket)["frozen"], "the bucket is frozen")
        sites.west.kill()
    for link in sites.links:
        link.one_way = 0
    sites.west.start("ready")

    if ending == "cancel":
        eventually(lambda: "BUCKET_FROZEN" in findings(sites.east), "the freeze is reported")
        sites.east.cli("site", "switch", bucket, "--cancel")
    elif ending == "resume":
        sites.east.cli("site", "switch", bucket, "--to", "west")
    eventually(lambda: not placement(sites.east, bucket)["frozen"], "the freeze has ended")
    assert served_by(east.put_object(Bucket=bucket, Key="k", Body=b"")) == ("west" if ending == "resume" else None)


def test_failover_reports_the_risk_and_failback_recovers_the_late_writes(sites):
    bucket, lonely = sites.new_bucket("--copies", "west"), sites.new_bucket()
    east, west = sites.east.s3(), sites.west.s3()
    east.put_object(Bucket=bucket, Key="early", Body=b"early")
    eventually(lambda: stored_objects(sites.west, bucket) == 1, "the copy has the first write")
    sites.cut()
    cut_at = time.time()
    east.put_object(Bucket=bucket, Key="late", Body=b"late")

    refused = sites.west.cli("site", "failover", "east", "-o", "json", check=False)
    plan = json.loads(refused.stdout)
    assert (refused.returncode, plan["finished"], plan["new_principal"]) == (1, False, "west")
    at_risk = next(it for it in plan["buckets"] if it["bucket"] == bucket)
    assert at_risk["replicated_until_unix_ms"] < cut_at * 1000 and lonely in plan["without_copy"]
    assert placement(sites.west, bucket)["home"] == "east"
    assert "cannot remove a copy" in sites.west.cli("bucket", "set", bucket, "--copies", "none", check=False).stderr
    sites.west.cli("site", "failover", "east", "--bucket", bucket, "--force")
    assert (read(west, bucket, "early"), read(west, bucket, "late")) == (b"early", None)
    assert "BUCKET_FAILED_OVER" in findings(sites.west)
    west.put_object(Bucket=bucket, Key="both", Body=b"west")
    # The former home is only cut off, so it acknowledges a later write of the same key.
    east.put_object(Bucket=bucket, Key="both", Body=b"east")

    sites.east.kill()
    sites.heal()
    sites.east.start("ready")
    assert served_by(east.put_object(Bucket=bucket, Key="after", Body=b"after")) == "west"
    eventually(lambda: copy_states(sites.west, bucket) == ["ready"], "the former home has rejoined")
    assert (read(west, bucket, "late"), read(west, bucket, "both")) == (b"late", b"west")
    eventually(lambda: "SITE_WRITE_CONFLICTS" in findings(sites.west), "the conflict is reported")
    (conflict,) = report(sites.west, "site", "conflicts")["conflicts"]
    assert (conflict["site"], conflict["bucket"], conflict["key"], conflict["kind"]) == ("east", bucket, "both", "put")
    sites.west.cli("key", "grant", sites.east.cluster.key[0], conflict["saved_bucket"], "--read")
    eventually(lambda: read(west, conflict["saved_bucket"], conflict["saved_key"]) == b"east", "the write is saved")

    sites.west.cli("site", "switch", bucket, "--to", "east")
    assert [read(east, bucket, key) for key in ("both", "after")] == [b"west", b"after"]
    assert sites.west.cli("site", "conflicts", "--delete", check=False).returncode == 1
    sites.west.cli("site", "conflicts", "--delete", "--force")
    assert report(sites.east, "site", "conflicts")["conflicts"] == []
