"""The web console in a real Chromium. Those marked `lengthy` take minutes together, or want a quiet machine.

E2E_CONSOLE_KEYS and E2E_CONSOLE_MIB say how large the large bucket and the large upload are; with E2E_HEAVY=1 they are
1,000,000 keys and 1 GiB. E2E_CONSOLE_PICTURES names a folder for pictures of all pages."""

import contextlib
import hashlib
import http.client
import json
import os
import pathlib
import re
import secrets
import time
import urllib.parse
from concurrent.futures import ThreadPoolExecutor

import pytest
import urllib3
from openapi_schema_validator import OAS31Validator
from openapi_spec_validator import validate
from playwright.sync_api import expect, sync_playwright

from browser import AFAR, Line, Tab, launch
from cluster import free_port, until
from content import MIB, Stream, data
from membership import admin, replica_names, wait_until_down
from refusals import refused
from replicas import add_target, new_bucket, replicate, rule
from servers import Server
from site_pair import SitePair
from test_availability import owners_agree
from test_quotas import wait_until_counted

IS_HEAVY = os.environ.get("E2E_HEAVY") == "1"
KEYS = int(os.environ.get("E2E_CONSOLE_KEYS", 1_000_000 if IS_HEAVY else 5_000))
UPLOAD_BYTES = int(os.environ.get("E2E_CONSOLE_MIB", 1024 if IS_HEAVY else 320)) * MIB
MARKUP = "<img src=x onerror=alert(1)>"
PICTURE = b'<svg xmlns="http://www.w3.org/2000/svg" width="40" height="30" onload="alert(1)"><rect width="40" height="30"/></svg>'

web = urllib3.PoolManager(retries=False)


@pytest.fixture(scope="module")
def chromium():
    with sync_playwright() as playwright:
        browser = launch(playwright)
        yield browser
        browser.close()


@pytest.fixture
def new_tab(chromium):
    tabs = []

    def make(url, **options):
        tabs.append(Tab(chromium, url, **options))
        return tabs[-1]

    yield make
    for tab in tabs:
        tab.context.close()
    assert [fault for tab in tabs for fault in tab.faults] == []


@pytest.fixture
def operator(new_tab, cluster):
    return new_tab(cluster.nodes[0].admin_url).as_operator(cluster.token)


@pytest.fixture
def owner(new_tab, cluster):
    return new_tab(cluster.nodes[0].admin_url).as_owner(cluster.key)


def at(page, **parameters):
    return f"#/{page}?{urllib.parse.urlencode(parameters)}"


def ask(node, path, session, method="GET", **more):
    """A request with its path as it is written: other clients would resolve dots in it."""
    connection = http.client.HTTPConnection("127.0.0.1", node.admin_port, timeout=30)
    headers = {"authorization": f"Bearer {session}"} if session else {}
    body = json.dumps(more["json"]) if "json" in more else None
    connection.request(method, path, body, {**headers, "content-type": "application/json", **more.get("headers", {})})
    answer = connection.getresponse()
    answer.data = answer.read()
    connection.close()
    return answer


def row_action(tab, key, action):
    tab.press(f"Actions for {key}")
    tab.press(action, within=tab.page.locator(".menu"))


def keys_of(s3, bucket):
    pages = s3.get_paginator("list_objects_v2").paginate(Bucket=bucket)
    return [found["Key"] for page in pages for found in page.get("Contents", [])]


def put_many(cluster, bucket, count, name):
    """Without signatures: making them would take Python longer than the nodes take for the objects."""
    cluster.nodes[0].s3().put_bucket_acl(Bucket=bucket, ACL="public-read-write")

    def put(first):
        connection = http.client.HTTPConnection("127.0.0.1", cluster.nodes[first % 3].s3_port, timeout=60)
        for number in range(first, count, 12):
            connection.request("PUT", f"/{bucket}/{name(number)}", b"")
            answer = connection.getresponse()
            assert (answer.read(), answer.status) == (b"", 200)

    with ThreadPoolExecutor(12) as pool:
        list(pool.map(put, range(12)))


def test_from_the_s3_port_to_a_first_object_and_back(new_tab, cluster, s3, tmp_path):
    node, body = cluster.nodes[0], "Grüße\n".encode() * 100
    (tmp_path / "hello.txt").write_bytes(body)
    tab = new_tab(node.admin_url)
    began = time.monotonic()

    tab.page.goto(node.endpoint)
    tab.faults.clear()
    tab.follow("Open the console")
    tab.press("Admin token")
    tab.type("Admin token", "not the token")
    tab.press("Sign in")
    tab.sees("Invalid admin token")
    tab.type("Admin token", cluster.token)
    tab.page.keyboard.press("Enter")
    tab.follow("Buckets")
    tab.press("Create bucket")
    tab.type("Name", "first-of-console")
    tab.choose("Owner", cluster.key[0])
    tab.sees(f"quorate bucket create first-of-console --level strong --n 3 --owner {cluster.key[0]}")
    tab.confirm("Create")
    tab.sees("This bucket is empty")
    tab.upload(tmp_path / "hello.txt")
    tab.sees("1 of 1 file uploaded")
    until(lambda: owners_agree(node, "first-of-console", ["hello.txt"]), 30, node.tail)
    tab.follow("hello.txt")

    print(f"first object after {time.monotonic() - began:.1f} s")
    assert time.monotonic() - began < 60
    stored = s3.get_object(Bucket="first-of-console", Key="hello.txt")
    assert (stored["Body"].read(), stored["ContentType"]) == (body, "text/plain")
    tab.sees("All 3 replicas are in sync")
    expect(tab.page.frame_locator("iframe").locator("pre")).to_contain_text("Grüße")
    with tab.page.expect_download() as saved:
        tab.press("Download")
    assert (saved.value.suggested_filename, saved.value.path().read_bytes()) == ("hello.txt", body)
    tab.press("Share")
    tab.confirm("Create presigned URL")
    link = tab.page.get_by_role("dialog", name="Presigned URL", exact=True).locator("code").inner_text()
    assert link.startswith(node.endpoint) and "X-Amz-Expires=3600" in link
    assert web.request("GET", link).data == body
    assert web.request("GET", link.replace("hello", "other")).status == 403
    tab.confirm("Done")
    tab.follow("View in ring")
    place = json.loads(node.cli("locate", "first-of-console", "hello.txt", "-o", "json").stdout)
    expect(tab.page.get_by_label("Partition number")).to_have_value(str(place["partition"]))
    expect(tab.page.get_by_role("definition").first).to_have_text("".join(it["name"] for it in place["replicas"]))


def test_an_owner_reaches_the_bucket_of_another_by_no_address(new_tab, cluster, s3, bucket):
    node, ann = cluster.nodes[0], cluster.create_key("ann-of-console")
    s3.put_object(Bucket=bucket, Key="plans", Body=b"not for ann")
    node.s3(ann).create_bucket(Bucket="of-ann")
    tab = new_tab(node.admin_url).as_owner(ann)

    expect(tab.page.get_by_role("table", name="Buckets").get_by_role("link")).to_have_text(["of-ann"])
    for page in ("objects", "object", "settings"):
        tab.go("#/cluster").sees("Sign in as an administrator or with the admin token to view this page")
        tab.go(at(page, bucket=bucket, key="plans")).sees(f"Bucket '{bucket}' does not exist, or you do not have access to it")
    source = {"x-amz-copy-source": f"{bucket}/plans"}
    for method, path, more, status in [
        ("GET", f"/console/api/buckets/{bucket}", {}, 404),
        ("GET", f"/console/s3/{bucket}?list-type=2", {}, 403),
        ("GET", f"/console/s3/{bucket}/plans", {}, 403),
        ("GET", f"/console/s3/{bucket}%2Fplans", {}, 403),
        ("GET", f"/console/s3/of-ann/../{bucket}/plans", {}, 404),
        ("GET", "/console/s3/plans", {"headers": {"host": f"{bucket}.localhost"}}, 404),
        ("PUT", "/console/s3/of-ann/copy", {"headers": source}, 403),
        ("DELETE", f"/console/s3/{bucket}/plans", {}, 403),
        ("GET", f"/console/download/{bucket}/plans", {}, 401),
        ("GET", f"/console/download/{bucket}/plans?X-Amz-Signature=0", {}, 400),
        ("GET", f"/console/admin/v1/buckets/{bucket}", {}, 403),
        ("GET", "/console/s3/../admin/v1/keys", {}, 404),
        ("GET", "/v1/keys", {}, 401),
    ]:
        answer = ask(node, path, tab.session, method, **more)
        assert (answer.status, b"not for ann" in answer.data) == (status, False), path
    link = ask(node, "/console/api/links", tab.session, "POST", json={"bucket": bucket, "key": "plans"})
    assert ask(node, json.loads(link.data)["url"], None).status == 403

    node.cli("key", "grant", ann[0], bucket, "--read")
    tab.go(at("objects", bucket=bucket)).sees("plans")
    expect(tab.page.get_by_role("button", name="Upload")).to_have_count(0)


def test_sessions_end_and_nothing_is_served_without_one(new_tab, cluster, s3, bucket):
    node, bob = cluster.nodes[0], cluster.create_key("bob-of-console")
    paths = ["/console/api/buckets", "/console/admin/v1/keys", f"/console/s3/{bucket}"]
    tab = new_tab(node.admin_url).as_operator(cluster.token)
    session = tab.session

    assert [ask(node, path, session).status for path in paths] == [200] * 3
    assert tab.context.cookies() == []
    assert cluster.token not in tab.page.evaluate("JSON.stringify([sessionStorage, localStorage])")
    # The page shows its form, and then loads itself anew: the tab must not be sent elsewhere in between.
    with tab.page.expect_event("load"):
        tab.press("Sign out")
    tab.sees("Admin token")
    for borne in (session, None, cluster.token):
        assert [ask(node, path, borne).status for path in paths] == [401] * 3
    wrong = {"access_key_id": bob[0], "secret_access_key": cluster.key[1]}
    assert ask(node, "/console/api/session", None, "POST", json=wrong).status == 401
    assert ask(node, "/", None).status == 401, "only browsers are led to the console"

    tab.as_owner(bob)
    node.cli("key", "rotate", bob[0])
    tab.follow("Buckets")
    tab.sees("Your session has ended")


def test_no_secret_is_asked_for_over_a_line_that_others_can_read(new_tab, cluster):
    tab = new_tab(f"http://{AFAR}:{cluster.nodes[0].admin_port}").go()

    tab.press("Password")

    tab.sees("sign-in with a password is disabled")
    expect(tab.page.locator("input")).to_have_count(0)
    tab.as_operator(cluster.token).sees("3 of 3")


def test_no_object_becomes_a_document_of_the_console(owner, cluster, s3, bucket):
    node = cluster.nodes[0]
    told = {"ContentType": "text/html", "CacheControl": "public, max-age=999", "ContentDisposition": "inline"}
    s3.put_object(Bucket=bucket, Key="page.html", Body=b"<script>alert(1)</script>", **told)
    s3.put_object(Bucket=bucket, Key="picture.svg", Body=PICTURE)
    s3.put_bucket_cors(Bucket=bucket, CORSConfiguration={"CORSRules": [{"AllowedMethods": ["GET"], "AllowedOrigins": ["*"]}]})
    link = ask(node, "/console/api/links", owner.session, "POST", json={"bucket": bucket, "key": "page.html"})
    foreign = {"origin": "https://example.org"}

    saved = ask(node, json.loads(link.data)["url"], None, headers=foreign)
    read = ask(node, f"/console/s3/{bucket}/page.html", owner.session, headers=foreign)

    assert (saved.headers["content-type"], saved.headers["content-disposition"]) == ("application/octet-stream", "attachment")
    for answer in (saved, read):
        assert answer.status == 200 and answer.headers["content-security-policy"].startswith("sandbox;")
        assert answer.headers["cache-control"] == "no-store" and "access-control-allow-origin" not in answer.headers
    frame = owner.page.frame_locator("iframe")
    owner.go(at("object", bucket=bucket, key="page.html"))
    expect(frame.locator("pre")).to_have_text("<script>alert(1)</script>")
    owner.go(at("object", bucket=bucket, key="picture.svg"))
    expect(frame.locator("img")).to_have_js_property("naturalWidth", 40)
    assert frame.locator("img").evaluate("() => self.origin") == "null"
    assert "TrustedHTML" in owner.page.evaluate("() => { try { document.body.innerHTML = '<p>' } catch (it) { return it.message } }")
    owner.faults[:] = [fault for fault in owner.faults if "TrustedHTML" not in fault]


def test_markup_in_names_is_text_everywhere(operator, cluster, s3, bucket, tmp_path):
    tab, key = operator, f"{MARKUP}/{MARKUP}"
    cluster.create_key(MARKUP)
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    s3.put_object(Bucket=bucket, Key=key, Body=MARKUP, Metadata={"note": MARKUP}, ContentType=MARKUP)
    s3.create_multipart_upload(Bucket=bucket, Key=f"{key}2")
    (tmp_path / f"{MARKUP}3").write_text("x")

    def is_text(where):
        expect(where).to_contain_text(MARKUP)
        expect(tab.page.locator("img:not([src='icon.svg'])")).to_have_count(0)

    tab.follow("Access keys")
    is_text(tab.page.get_by_role("table", name="Access keys"))
    tab.go(at("objects", bucket=bucket)).follow(f"{MARKUP}/")
    is_text(tab.page.get_by_role("navigation", name="Folders"))
    is_text(tab.page.get_by_role("table", name="Incomplete multipart uploads"))
    tab.upload(tmp_path / f"{MARKUP}3")
    is_text(tab.page.get_by_role("complementary", name="Uploads"))
    tab.sees("1 of 1 file uploaded")
    tab.press("Close")
    tab.go(at("object", bucket=bucket, key=key))
    is_text(tab.page.get_by_role("heading", level=1))
    expect(tab.page.get_by_role("definition").filter(has_text=MARKUP)).to_have_count(3)
    is_text(tab.page.frame_locator("iframe").locator("pre"))
    tab.page.get_by_role("button", name="Delete").first.click()
    is_text(tab.page.get_by_role("dialog"))
    tab.sees(f"aws s3 rm 's3://{bucket}/{key}'")
    tab.press("Cancel")
    tab.follow("View in ring")
    is_text(tab.page.locator(".command").filter(has_text="quorate locate"))


def test_odd_keys_are_listed_saved_and_deleted(owner, cluster, s3, bucket):
    keys = ["..", "a+b c%41?#&=", "ü\x01", "it's\r\n", "x/../y", "/rooted"]
    for key in keys:
        s3.put_object(Bucket=bucket, Key=key, Body=key.encode())

    for key in ("..", "a+b c%41?#&=", "x/../y"):
        owner.go(at("object", bucket=bucket, key=key))
        expect(owner.page.frame_locator("iframe").locator("pre")).to_have_text(key)
        with owner.page.expect_download() as saved:
            owner.press("Download")
        assert saved.value.path().read_bytes() == key.encode()
        wanted = {"bucket": bucket, "key": key, "share": {"endpoint": cluster.nodes[0].endpoint, "seconds": 60}}
        link = ask(cluster.nodes[0], "/console/api/links", owner.session, "POST", json=wanted)
        # As browsers do, this client resolves dots in a path.
        assert web.request("GET", json.loads(link.data)["url"]).data == key.encode()
    owner.go(at("objects", bucket=bucket)).sees("a+b c%41?#&=")
    owner.page.get_by_label("Select all on this page").check()
    owner.press("Delete 6")
    owner.sees(f"aws s3 rm $'s3://{bucket}/it\\x27s\\x0d\\x0a'")
    owner.confirm("Delete")

    owner.sees("This bucket is empty")
    assert keys_of(s3, bucket) == []


def test_dropped_folders_are_uploaded_and_replace_nothing_unasked(owner, s3, bucket, tree):
    root, files = tree
    s3.put_object(Bucket=bucket, Key="tree/a/one byte", Body=b"was here")
    owner.go(at("objects", bucket=bucket)).sees("tree/")

    owner.drop(root)

    owner.sees("4 of 5 files uploaded")
    assert s3.get_object(Bucket=bucket, Key="tree/a/one byte")["Body"].read() == b"was here"
    owner.press("Replace tree/a/one byte")
    owner.sees("5 of 5 files uploaded")
    for name, body in files.items():
        assert s3.get_object(Bucket=bucket, Key=f"tree/{name}")["Body"].read() == body, name


def test_a_writer_that_cannot_read_replaces_nothing_unasked(new_tab, cluster, s3, bucket, tmp_path):
    node, writer = cluster.nodes[0], cluster.create_key("writer-of-console")
    node.cli("key", "grant", writer[0], bucket, "--read", "--write")
    (tmp_path / "k").write_bytes(b"new")
    s3.put_object(Bucket=bucket, Key="k", Body=b"was here")
    tab = new_tab(node.admin_url).as_owner(writer).go(at("objects", bucket=bucket))
    tab.page.route("**/s3/*%2Fk", lambda it: it.fulfill(status=403) if it.request.method == "HEAD" else it.continue_())

    tab.upload(tmp_path / "k")

    tab.sees("An object with this name already exists")
    assert s3.get_object(Bucket=bucket, Key="k")["Body"].read() == b"was here"


def test_an_upload_that_goes_on_sends_again_what_has_changed(owner, s3, bucket, tmp_path):
    path, body = tmp_path / "disk\x01", bytearray(data("disk", 17 * MIB))

    def upload():
        path.write_bytes(body)
        os.utime(path, (0, 1_700_000_000))
        owner.go(at("objects", bucket=bucket)).upload(path)

    completions = re.compile(r"\?uploadId=")
    owner.page.route(completions, lambda it: it.fulfill(status=400))
    upload()
    owner.sees("Failed:")
    owner.page.unroute(completions)
    owner.page.goto("about:blank")
    body[5] ^= 1
    parts = []
    owner.page.on("request", lambda it: parts.extend(re.findall(r"partNumber=(\d+)", it.url)))

    upload()

    owner.sees("1 of 1 file uploaded")
    assert s3.get_object(Bucket=bucket, Key=path.name)["Body"].read() == body
    assert parts == ["1"]


def test_customer_keys_are_blocked_and_open_uploads_are_shown(owner, cluster, s3, bucket):
    upload = s3.create_multipart_upload(Bucket=bucket, Key="k")["UploadId"]
    s3.upload_part(Bucket=bucket, Key="k", UploadId=upload, PartNumber=1, Body=b"part")
    wait_until_counted(cluster.nodes[0], bucket, "4 B in 1 part")
    owner.go(at("settings", bucket=bucket, setting="encryption")).sees("1 incomplete upload, 4 B")

    owner.choose("Customer-provided keys (SSE-C)", "SSE-C")
    owner.press("Save")

    owner.sees("Default encryption saved")
    (rule,) = s3.get_bucket_encryption(Bucket=bucket)["ServerSideEncryptionConfiguration"]["Rules"]
    assert rule["BlockedEncryptionTypes"] == {"EncryptionType": ["SSE-C"]}
    owner.page.reload()
    expect(owner.page.get_by_label("Customer-provided keys (SSE-C)")).to_have_value("SSE-C")


def test_a_deleted_object_and_an_old_version_are_restored(new_tab, new_cluster):
    # The page loads the usage once after the bucket was emptied, so no replica may lag behind.
    (node,) = new_cluster(1).nodes
    owner, s3 = new_tab(node.admin_url).as_owner(node.cluster.key), node.s3()
    bucket = new_bucket(s3)
    owner.go(at("settings", bucket=bucket, setting="versions")).choose("Versioning", "Enabled")
    owner.press("Save")
    owner.sees("Bucket versioning saved")
    for body in (b"old", b"newer"):
        s3.put_object(Bucket=bucket, Key="a b", Body=body, ServerSideEncryption="aws:kms")
    s3.delete_object(Bucket=bucket, Key="a b")

    owner.follow("Objects")
    owner.page.get_by_label("Show versions").click()
    owner.follow("a b")
    owner.sees("This object has no current version")
    owner.press("Undelete")
    owner.sees("No data is deleted")
    owner.confirm("Undelete")
    expect(owner.page.frame_locator("iframe").locator("pre")).to_have_text("newer")
    owner.press("Restore", within=owner.row("Versions", "3 B"))
    owner.confirm("Restore")

    until(lambda: s3.get_object(Bucket=bucket, Key="a b")["Body"].read() == b"old", 10, lambda: "it is not restored")
    assert s3.head_object(Bucket=bucket, Key="a b")["ServerSideEncryption"] == "aws:kms"
    owner.go(at("settings", bucket=bucket)).press("Empty bucket")
    owner.type(f"Enter {bucket} to confirm", bucket)
    owner.confirm("Delete")
    owner.sees("0 objects")
    owner.press("Delete bucket")
    owner.type(f"Enter {bucket} to confirm", bucket)
    owner.confirm("Delete")
    with refused("NoSuchBucket", status=404):
        s3.list_objects_v2(Bucket=bucket)


def test_forms_write_the_documents_that_clients_read(operator, cluster, s3, bucket):
    tab = operator
    both = {"And": {"Prefix": "a/", "Tags": [{"Key": "k", "Value": "1"}], "ObjectSizeGreaterThan": 5}}
    rule = {"ID": "kept", "Status": "Enabled", "Filter": both, "Expiration": {"Days": 30}}
    s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [rule]})
    site = {"IndexDocument": {"Suffix": "index.html"}, "RoutingRules": [{"Redirect": {"ReplaceKeyWith": "a"}}]}
    s3.put_bucket_website(Bucket=bucket, WebsiteConfiguration=site)
    tab.go(at("settings", bucket=bucket))

    def change(title, add=None, typed=(), chosen=(), is_asked=False):
        tab.follow(title)
        expect(tab.page.get_by_role("heading", name=title)).to_be_visible()
        before = tab.page.get_by_label("JSON document").element_handle()
        if add:
            tab.press(add)
        for label, value in dict(chosen).items():
            tab.choose(label, value)
        for label, text in dict(typed).items():
            tab.type(label, text)
        tab.press("Save")
        if is_asked:
            tab.confirm("Save")
        tab.sees(f"{title} saved")
        before.wait_for_element_state("hidden")

    change("Lifecycle", typed={"Prefix": "b/", "Expire current versions after (days)": "7"}, is_asked=True)
    change("CORS", "Add rule", {"Allowed origins": "https://a.org, https://b.org", "Max age (seconds)": "60"})
    change("Static website", typed={"Error document": "404.html"})
    change("Bucket policy", "Add statement", {"Principal": "*", "Actions": "s3:GetObject"}, is_asked=True)
    change("Tags", "Add tag", {"Key": "team", "Value": "a b"})
    change("Default encryption", chosen={"Encryption type": "AES256"})
    change("Bucket versioning", chosen={"Versioning": "Enabled"})
    change("Object Lock", typed={"Default retention period (days)": "2"}, chosen={"Default retention mode": "GOVERNANCE"}, is_asked=True)
    change("Quota", typed={"Maximum size": "1.5GiB"})
    change("Consistency and storage class", chosen={"Storage class": "STANDARD_IA"})

    changed = {**rule, "Filter": {"And": {**both["And"], "Prefix": "b/"}}, "Expiration": {"Days": 7}}
    assert s3.get_bucket_lifecycle_configuration(Bucket=bucket)["Rules"] == [changed]
    cors = {"AllowedMethods": ["GET"], "AllowedOrigins": ["https://a.org", "https://b.org"], "MaxAgeSeconds": 60}
    assert s3.get_bucket_cors(Bucket=bucket)["CORSRules"] == [cors]
    assert s3.get_bucket_website(Bucket=bucket).items() >= {**site, "ErrorDocument": {"Key": "404.html"}}.items()
    assert s3.get_bucket_tagging(Bucket=bucket)["TagSet"] == [{"Key": "team", "Value": "a b"}]
    assert "AES256" in str(s3.get_bucket_encryption(Bucket=bucket))
    lock = s3.get_object_lock_configuration(Bucket=bucket)["ObjectLockConfiguration"]
    assert lock["Rule"] == {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 2}}
    told = json.loads(cluster.nodes[0].cli("bucket", "info", bucket, "-o", "json").stdout)
    assert (told["public"], told["class"], told["quota"]["bytes"]) == (True, "STANDARD_IA", 1536 * MIB)

    tab.follow("Default encryption")
    tab.choose("Encryption type", "")
    tab.press("Save")
    tab.confirm("Remove")
    with refused("ServerSideEncryptionConfigurationNotFoundError", status=404):
        s3.get_bucket_encryption(Bucket=bucket)

    tab.follow("CORS")
    expect(tab.page.get_by_label("Allowed origins")).to_have_value("https://a.org, https://b.org")
    tab.page.get_by_label("JSON document").fill(json.dumps({"CORSRules": [{**cors, "AllowedMethods": ["FETCH"]}]}))
    expect(tab.page.get_by_label("Allowed methods")).to_have_value("FETCH")
    tab.press("Save")
    expect(tab.page.get_by_role("alert")).to_contain_text("FETCH")
    tab.press("Remove")
    tab.confirm("Remove")
    with refused("NoSuchCORSConfiguration", status=404):
        s3.get_bucket_cors(Bucket=bucket)


def test_an_owner_enables_and_removes_server_access_logging(owner, s3, bucket):
    tab, target = owner, f"{bucket}-logs"
    s3.create_bucket(Bucket=target)

    def save_logging():
        tab.go(at("settings", bucket=bucket, setting="logging"))
        tab.type("Target bucket", target)
        tab.choose("Partition the keys", "EventTime")
        tab.press("Save")

    save_logging()
    tab.sees("does not allow the delivery of logs")
    tab.go(at("settings", bucket=target, setting="policy"))
    tab.press("Add statement")
    tab.type("Principal", "logging.s3.amazonaws.com")
    tab.type("Actions", "s3:PutObject")
    tab.press("Save")
    tab.sees("Bucket policy saved")
    save_logging()
    tab.sees("Server access logging saved")
    partitioned = {"PartitionedPrefix": {"PartitionDateSource": "EventTime"}}
    expected = {"TargetBucket": target, "TargetPrefix": "", "TargetObjectKeyFormat": partitioned}
    assert s3.get_bucket_logging(Bucket=bucket)["LoggingEnabled"] == expected

    tab.press("Remove")
    tab.confirm("Remove")
    assert "LoggingEnabled" not in s3.get_bucket_logging(Bucket=bucket)


def test_an_operator_enables_compression_and_sees_the_saving(operator, cluster, s3, bucket):
    tab, node = operator, cluster.nodes[0]
    tab.go(at("settings", bucket=bucket))
    tab.follow("Compression")
    tab.choose("Compression mode", "on")
    tab.press("Save")
    tab.sees("Compression saved")

    s3.put_object(Bucket=bucket, Key="zeros", Body=bytes(MIB))
    until(lambda: "Saved" in node.cli("bucket", "info", bucket).stdout, 20, lambda: "the object was not counted")
    tab.follow("General")
    tab.sees("of 1 MiB (99%) by compressing 1 object")


def test_an_operator_sets_the_rate_limits_of_buckets_and_accounts(operator, cluster, bucket):
    tab, name = operator, f"limited-{secrets.token_hex(4)}"
    key = cluster.create_key(name)

    def stored(kind, target):
        return json.loads(cluster.nodes[0].cli(kind, "info", target, "-o", "json").stdout)["rate_limits"]

    cluster.nodes[0].cli("bucket", "set", bucket, "--write-rate", "70", "--read-bandwidth", "3MiB")
    tab.go(at("settings", bucket=bucket))
    tab.sees("70 writes/s, 3 MiB/s read")
    tab.follow("Rate limits")
    tab.type("Read requests per second", "500")
    tab.type("Write requests per second", "")
    tab.press("Save")
    tab.sees("Rate limits saved")
    assert stored("bucket", bucket) == {"reads": 500, "read_bytes": 3 * MIB}

    tab.follow("Access keys")
    row_action(tab, name, "Rate limits")
    tab.type("Bytes written per second", "10")
    tab.press("Save")
    tab.sees("the minimum is 1 KiB/s")
    tab.type("Bytes written per second", "1.5MiB")
    tab.confirm("Save")
    expect(tab.row("Access keys", name)).to_contain_text("1.5 MiB/s written")
    assert stored("key", key[0]) == {"write_bytes": 3 * MIB // 2}


def test_a_credential_is_made_granted_rotated_and_deleted_by_keyboard(operator, cluster, s3, bucket):
    tab, node, name = operator, cluster.nodes[0], f"app-{secrets.token_hex(3)}"
    keyboard = tab.page.keyboard

    def reach(target):
        # The number of controls grows with the keys that other tests have left in the shared cluster.
        target.wait_for()
        for _ in range(200 + tab.page.locator("a, button").count()):
            if target.evaluate("it => it === document.activeElement"):
                return keyboard.press("Enter")
            keyboard.press("Tab")
        raise AssertionError(f"{target} is not reached by keyboard")

    def shown_key():
        lines = tab.page.locator("dialog code").filter(has_text="AWS_SECRET").inner_text()
        keyboard.press("Escape")
        return tuple(re.search(f"{part}=(.*)", lines)[1] for part in ("KEY_ID", "ACCESS_KEY"))

    # Names must match exactly, because each key of another test has a button that contains the key's name.
    reach(tab.page.get_by_role("link", name="Access keys", exact=True))
    reach(tab.page.get_by_role("button", name="Create account", exact=True))
    keyboard.type(f"{name}\n")
    key = shown_key()
    reach(tab.page.get_by_role("button", name=f"Actions for {name}"))
    reach(tab.page.get_by_role("button", name="Grant", exact=True))
    tab.choose("Bucket", bucket)
    tab.page.get_by_label("Read: list and download objects").press("Space")
    reach(tab.top.get_by_role("button", name="Save"))
    tab.sees(f"{bucket}: read")
    assert key[1] not in tab.page.content()
    node.s3(key).list_objects_v2(Bucket=bucket)
    with refused("AccessDenied", status=403):
        node.s3(key).put_object(Bucket=bucket, Key="k")

    row_action(tab, name, "Rotate")
    tab.confirm("Rotate")
    rotated = shown_key()
    assert rotated[0] == key[0]
    for other in cluster.nodes:
        other.s3(rotated).list_objects_v2(Bucket=bucket)
        with refused("SignatureDoesNotMatch", status=403):
            other.s3(key).list_buckets()
    row_action(tab, name, "Delete")
    tab.confirm("Delete")
    with refused("InvalidAccessKeyId", status=403):
        node.s3(rotated).list_buckets()


# These routes report an error until the bucket has an import, a verification, a target of its name, or a site.
FEATURE_ROUTES = {
    "/v1/buckets/{name}/import",
    "/v1/buckets/{name}/replication/verify",
    "/v1/targets/{name}",
    "/v1/buckets/{name}/placement",
    "/v1/conflicts",
}
# These routes report an error on an ordinary node.
MIGRATION_ROUTES = {"/v1/buckets/{name}/migration/changes"}
SERVER_ROUTES = {"/v1/server"}


@pytest.mark.lengthy
def test_the_load_page_follows_the_requests_of_other_nodes(operator, clients, bucket) -> None:
    def shows(text: str) -> bool:
        clients[2].put_object(Bucket=bucket, Key=MARKUP, Body=b"load")
        return operator.row("Load", text).count() == 1

    until(lambda: bucket in str(clients[2].list_buckets()), 30, lambda: "the bucket is unknown")
    operator.follow("Load")
    for grouping, name in {"Bucket": bucket, "Principal": "e2e", "Client": "127.0.0.1", "Key": MARKUP}.items():
        operator.follow(grouping)
        until(lambda name=name: shows(name), 30, operator.page.locator("main").inner_text)
    operator.pictures("load")
    operator.choose("Order", "bytes")
    operator.sees("quorate top --by key --sort bytes")


def strict_admin_document():
    document = json.loads((pathlib.Path(__file__).parents[2] / "docs/openapi-admin.json").read_text())
    for schema in document["components"]["schemas"].values():
        if "properties" in schema:
            schema["additionalProperties"] = False
    return document


def rejected_admin_reads(cluster, bucket):
    """Checks every GET route against the OpenAPI document, and returns the routes that report an error."""
    document = strict_admin_document()
    reads = {path: item["get"] for path, item in document["paths"].items() if "get" in item and path.startswith("/v1")}

    # test_identity_commands.py checks the routes of an account, because they need identities.
    reads = {path: operation for path, operation in reads.items() if "{account}" not in path}
    rejected = set()
    for path, operation in reads.items():
        query = f"?bucket={bucket}&key=k" * any(it["in"] == "query" for it in operation.get("parameters", []))
        query = "?state=degraded" if path == "/v1/objects" else query
        query = "" if path in MIGRATION_ROUTES else query
        query = f"?account={cluster.key[0]}" if path == "/v1/setup" else query
        name = "n1" if path.startswith("/v1/nodes/") else bucket
        answer = ask(cluster.nodes[0], path.format(name=name, id=cluster.key[0]) + query, cluster.token)

        assert answer.status < 500, (path, answer.data)
        if answer.status != 200:
            rejected.add(path)
        told = operation["responses"].get(str(answer.status), document["components"]["responses"]["Refusal"])
        schema = {**told["content"]["application/json"]["schema"], "components": document["components"]}
        OAS31Validator(schema).validate(json.loads(answer.data))
    return rejected


def test_the_admin_api_answers_as_its_document_says(cluster, s3, bucket):
    validate(json.loads((pathlib.Path(__file__).parents[2] / "docs/openapi-admin.json").read_text()))
    s3.put_object(Bucket=bucket, Key="k", Body=data("k", 2 * MIB))

    assert rejected_admin_reads(cluster, bucket) == FEATURE_ROUTES | SERVER_ROUTES | MIGRATION_ROUTES


def test_the_admin_api_describes_imports_replication_and_sites_as_its_document_says(new_cluster):
    cluster = new_cluster(1)
    node, s3 = cluster.nodes[0], cluster.nodes[0].s3()
    source, imported = new_bucket(s3), new_bucket(s3)
    s3.put_object(Bucket=source, Key="k", Body=b"v")
    add_target(node, node.endpoint, source, cluster.key)
    replicate(s3, source, rule(add_target(node, node.endpoint, new_bucket(s3), cluster.key)))
    assert admin(node, f"buckets/{source}/replication/verify", b"{}")[0] == 200
    node.cli("bucket", "import", imported, "--from", source)
    with contextlib.closing(SitePair(cluster, new_cluster(1))):
        rejected = rejected_admin_reads(cluster, source) & rejected_admin_reads(cluster, imported)
        assert rejected == SERVER_ROUTES | MIGRATION_ROUTES


def test_the_admin_api_describes_a_migration_as_its_document_says(new_cluster):
    old, new = new_cluster(1), new_cluster(1)
    bucket = new_bucket(old.nodes[0].s3())
    key = ["--access-key-id", old.key[0], "--secret-access-key", old.key[1]]
    new.nodes[0].cli("migrate", "start", old.nodes[0].endpoint, *key)
    new.nodes[0].s3().put_object(Bucket=bucket, Key="k", Body=b"v")

    assert not rejected_admin_reads(new, bucket) & MIGRATION_ROUTES


def test_the_admin_api_describes_a_server_as_its_document_says(tmp_path):
    document = strict_admin_document()
    with Server(tmp_path, disks=2) as server:
        for path in SERVER_ROUTES:
            schema = document["paths"][path]["get"]["responses"]["200"]["content"]["application/json"]["schema"]
            OAS31Validator({**schema, "components": document["components"]}).validate(json.loads(server.admin(path)))


@pytest.mark.lengthy
def test_the_integrity_page_names_lost_objects_and_acknowledges_the_loss(new_tab, new_cluster, tmp_path):
    cluster = new_cluster(2)
    node, client = cluster.nodes[0], cluster.nodes[0].s3()
    node.cli("bucket", "create", "single", "--n", "1", "--owner", cluster.key[0])
    for number in range(48):
        client.put_object(Bucket="single", Key=f"{MARKUP}{number}", Body=data("k", MIB + 1))
    cluster.nodes[1].kill()
    cluster.nodes[1].data_dir.rename(tmp_path / "lost")
    cluster.nodes[1].start(rebuild=True)
    until(lambda: "OBJECTS_LOST" in node.cli("status", check=False).stdout, 180, lambda: "no object is lost")
    until(lambda: "REBUILDING" not in node.cli("status", check=False).stdout, 180, lambda: "still rebuilding")
    tab = new_tab(node.admin_url).as_operator(cluster.token)

    tab.follow("Integrity")
    tab.press("List lost")
    expect(tab.row("Objects that are lost", MARKUP).first).to_contain_text("0 of 1 replica")
    tab.press("Acknowledge")
    tab.confirm("Acknowledge")

    expect(tab.row("Data loss", "single")).to_contain_text("yes")
    assert "DATA_LOST" not in node.cli("status", check=False).stdout


@pytest.mark.lengthy
@pytest.mark.alone
def test_the_first_page_is_painted_with_an_empty_cache(new_tab, cluster):
    def first_page():
        tab = new_tab(cluster.nodes[0].admin_url)
        # Chromium is still starting the processes of the new tab, which is none of the page's time.
        time.sleep(1.5)
        tab.page.goto(tab.url)
        painted = tab.page.evaluate("""new Promise((told) => new PerformanceObserver((seen) => seen.getEntriesByName('first-contentful-paint')
            .forEach((paint) => told(paint.startTime))).observe({type: 'paint', buffered: true}))""")
        tab.sees("Admin token")
        tab.page.close()
        return painted

    times = sorted(round(first_page()) for _ in range(7))

    print(f"painted with an empty cache after {times} ms")


@pytest.mark.lengthy
@pytest.mark.alone
def test_a_killed_node_shows_within_five_seconds(new_tab, new_cluster):
    cluster = new_cluster()
    tab = new_tab(cluster.nodes[0].admin_url).as_operator(cluster.token)
    expect(tab.row("Nodes", "n2")).to_contain_text("up")

    cluster.nodes[1].kill()
    began = time.monotonic()

    tab.sees("NODE_DOWN", seconds=5)
    print(f"the page said so after {time.monotonic() - began:.1f} s")
    expect(tab.row("Nodes", "n2")).to_contain_text("down")
    tab.sees("2 of 3")
    cluster.nodes[0].kill()
    tab.sees("Cannot connect to the node that serves this console", seconds=5)
    cluster.nodes[0].start()
    tab.sees("Your session has ended")


@pytest.mark.lengthy
def test_an_upload_goes_on_after_a_broken_connection_and_a_closed_page(new_tab, cluster, s3, bucket, tmp_path):
    path, stream, sent = tmp_path / "large.bin", Stream("large", UPLOAD_BYTES), hashlib.sha256()
    with open(path, "wb") as file:
        for start in range(0, UPLOAD_BYTES, MIB):
            piece = stream.at(start, start + MIB)
            sent.update(piece)
            file.write(piece)
    line = Line(cluster.nodes[0].admin_port, breaks_at=[UPLOAD_BYTES // 3, UPLOAD_BYTES * 3 // 4])
    tab = new_tab(line.url).as_owner(cluster.key).go(at("objects", bucket=bucket))
    patience = 30 + UPLOAD_BYTES // (4 * MIB)

    tab.upload(path)
    tab.sees("Retrying", seconds=patience)
    line.mend()
    until(lambda: tab.page.wait_for_timeout(50) or not line.breaks_at, patience, lambda: "the upload does not go on")
    tab.page.goto("about:blank")
    line.mend()
    tab.go(at("objects", bucket=bucket))
    expect(tab.row("Incomplete multipart uploads", "large.bin")).to_be_visible()
    tab.upload(path)
    tab.sees("1 of 1 file uploaded", seconds=patience)

    line.close()
    path.unlink()
    print(f"{line.sent // MIB} MiB were sent for {UPLOAD_BYTES // MIB} MiB")
    assert line.sent < UPLOAD_BYTES + 2 * 3 * 16 * MIB, "only the parts that were under way are sent again"
    stored = hashlib.sha256()
    for piece in s3.get_object(Bucket=bucket, Key="large.bin")["Body"].iter_chunks(MIB):
        stored.update(piece)
    assert stored.digest() == sent.digest()
    assert "Uploads" not in s3.list_multipart_uploads(Bucket=bucket)


@pytest.mark.lengthy
def test_a_large_folder_is_browsed_page_by_page(owner, cluster, bucket):
    put_many(cluster, bucket, KEYS, lambda number: f"many/{number:07}")
    times = []

    def shows(act, name):
        began = time.monotonic()
        act()
        owner.page.locator("table").get_by_text(name, exact=True).wait_for()
        times.append(round(time.monotonic() - began, 2))

    shows(lambda: owner.go(at("objects", bucket=bucket)), "many/")
    shows(lambda: owner.follow("many/"), "0000099")
    shows(lambda: owner.press("Next"), "0000100")
    shows(lambda: owner.press("Previous"), "0000000")
    shows(lambda: owner.type("Find objects by prefix", f"{KEYS - 1:07}"[:-1]), f"{KEYS - 1:07}")

    print(f"pages of {KEYS} keys came after {times} s")


@pytest.mark.lengthy
@pytest.mark.parametrize("what", ["objects", "versions"])
def test_a_folder_is_deleted_with_all_its_pages_and_nothing_else(owner, cluster, s3, bucket, what):
    versions = "yes" * (what == "versions")
    if versions:
        s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    put_many(cluster, bucket, 600, lambda number: f"old/a/{number % 171 if versions else number}")
    s3.put_object(Bucket=bucket, Key="older")

    owner.go(at("objects", bucket=bucket, versions=versions)).page.get_by_label("Select old/").check()
    owner.press("Delete 1")
    owner.press("Delete")

    owner.sees("deleted so far")
    owner.sees(f"600 {what} deleted", seconds=120)
    assert [found["Key"] for found in s3.list_object_versions(Bucket=bucket)["Versions"]] == ["older"]


@pytest.mark.lengthy
def test_a_node_is_added_by_a_plan_and_repair_is_steered(new_tab, new_cluster):
    cluster = new_cluster()
    node = cluster.nodes[0]
    cluster.more()
    tab = new_tab(node.admin_url).as_operator(cluster.token)

    tab.follow("Layout")
    tab.press("Add", within=tab.row("Waiting nodes", "n4"))
    tab.confirm("Stage")
    planned = json.loads(node.cli("layout", "plan", "-o", "json").stdout)["members"][-1]["after"]
    expect(tab.row("Plan", "n4")).to_contain_text(f"+{planned}")
    tab.press("Commit")
    tab.confirm("Commit")

    expect(tab.row("Transfers", "n4")).to_be_visible()
    tab.sees("No rebalance is in progress.", seconds=240)
    expect(tab.row("Members", "n4")).to_contain_text(str(planned))
    tab.press("Maintenance", within=tab.row("Members", "n4"))
    tab.confirm("Start")
    expect(tab.row("Members", "n4")).to_contain_text("maintenance for")
    assert "up, maintenance" in node.cli("node", "list").stdout
    tab.press("End maintenance", within=tab.row("Members", "n4"))
    tab.confirm("End")
    expect(tab.row("Members", "n4")).not_to_contain_text("maintenance for")
    tab.follow("Ring")
    expect(tab.row("Partition distribution", "n4")).to_contain_text(str(planned))
    tab.follow("Repair")
    tab.press("Pause")
    tab.confirm("Pause")
    assert "REPAIR_PAUSED" in node.cli("status").stdout
    tab.press("Start repair")
    tab.confirm("Start repair")
    tab.sees("has verified 1,024", seconds=120)


@pytest.mark.lengthy
def test_a_zone_in_maintenance_keeps_another_node_from_stopping(new_tab, new_cluster) -> None:
    cluster = new_cluster()
    tab = new_tab(cluster.nodes[0].admin_url).as_operator(cluster.token)

    tab.follow("Layout")
    tab.press("Maintenance", within=tab.row("Members", "n3"))
    tab.page.get_by_role("dialog").get_by_role("combobox", name="Nodes").select_option("zone")
    tab.sees("quorate node maintenance --zone zone-3 --for 1h")
    tab.confirm("Start")
    tab.press("Check stop", within=tab.row("Members", "n2"))
    tab.press("Check", within=tab.page.get_by_role("dialog"))

    tab.sees("Not OK to stop n2")
    tab.sees("NO_METADATA_QUORUM")


@pytest.mark.lengthy
def test_going_back_shows_what_would_be_lost_and_needs_consent(new_tab, new_cluster):
    cluster = new_cluster()
    node = cluster.nodes[0]
    node.cli("bucket", "create", "single", "--n", "1")
    (fourth,) = cluster.more()
    node.cli("node", "add", "n4", "--yes")
    until(lambda: any(it[0] == "n4" for it in replica_names(node)), 240, fourth.tail)
    fourth.kill()
    wait_until_down(node, fourth)
    tab = new_tab(node.admin_url).as_operator(cluster.token)

    tab.follow("Layout")
    tab.sees("Stalled: waiting for n4")
    tab.press("Roll back")
    tab.sees("loses every replica of bucket single")
    tab.page.get_by_label("I understand the risks").check()
    tab.sees("quorate layout cancel --force")
    tab.confirm("Roll back")

    assert "cancel" in node.cli("layout", "history").stdout


@pytest.mark.lengthy
def test_the_plots_count_the_requests_to_all_nodes(new_tab, new_cluster):
    cluster = new_cluster()
    other = cluster.nodes[1].s3()
    other.create_bucket(Bucket="counted")
    for number in range(20):
        other.put_object(Bucket="counted", Key=str(number), Body=b"x" * 1000)
    tab = new_tab(cluster.nodes[0].admin_url).as_operator(cluster.token)

    def counted():
        return sum(it["bytes_in"] for it in json.loads(ask(cluster.nodes[0], "/v1/traffic", cluster.token).data)["samples"])

    until(lambda: counted() >= 20_000, 45, lambda: f"{counted()} bytes were counted")
    expect(tab.page.get_by_role("img", name=re.compile(r"Throughput .* peak [1-9]"))).to_be_visible()


@pytest.mark.lengthy
def test_the_port_of_its_own_serves_the_console_and_nothing_else(new_tab, new_cluster, tmp_path):
    port, body = free_port(), data("tls", 20 * MIB)
    cluster = new_cluster(1, more_config=f'[console]\ntls_listen = "127.0.0.1:{port}"')
    cluster.nodes[0].s3().create_bucket(Bucket="over-tls")
    (tmp_path / "k").write_bytes(body)
    url = f"https://localhost:{port}"
    trusting = urllib3.PoolManager(ca_certs=str(cluster.nodes[0].certificate))

    tab = new_tab(url).as_owner(cluster.key)
    tab.follow("over-tls")
    tab.upload(tmp_path / "k")
    tab.follow("k")
    tab.press("Share")
    tab.confirm("Create presigned URL")

    link = tab.page.get_by_role("dialog", name="Presigned URL", exact=True).locator("code").inner_text()
    assert link.startswith(cluster.nodes[0].tls_endpoint) and trusting.request("GET", link).data == body
    for path in ("/metrics", "/v1/status"):
        assert trusting.request("GET", url + path, headers={"authorization": f"Bearer {cluster.token}"}).status == 404


@pytest.mark.lengthy
@pytest.mark.needs("axe")
@pytest.mark.parametrize(("scheme", "width"), [("light", 1280), ("dark", 1280), ("light", 375)])
def test_pages_have_no_barriers_and_fit_their_width(new_tab, cluster, s3, bucket, scheme, width):
    key = "a-long-name-" * 12
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    s3.put_bucket_cors(Bucket=bucket, CORSConfiguration={"CORSRules": [{"AllowedMethods": ["GET"], "AllowedOrigins": ["*"]}]})
    for name in (key, key, f"{key}/b"):
        s3.put_object(Bucket=bucket, Key=name, Body=b"text")
    tab = new_tab(cluster.nodes[0].admin_url, color_scheme=scheme, viewport={"width": width, "height": 860})
    found = {}

    def look(name, text):
        tab.sees(text)
        if folder := os.environ.get("E2E_CONSOLE_PICTURES"):
            tab.page.screenshot(path=f"{folder}/{name}-{scheme}-{width}.png", full_page=True)
        found[name] = tab.barriers() + ["too wide"] * (tab.page.evaluate("document.documentElement.scrollWidth") > width)

    tab.go()
    look("sign-in", "Admin token")
    tab.as_operator(cluster.token)
    for page, text in {
        "cluster": "quorate status", "ring": "replicas are in sync", "layout": "Members", "repair": "Background workers", "integrity": "Data loss",
        "buckets": "bucket list", "top": "quorate top", "trace": "quorate trace", "restore": "earlier",
        "objects": "aws s3 ls", "object": "quorate locate", "settings": "Allowed origins", "credentials": "key list",
        "disks": "All nodes", "encryption": "Usage by bucket", "values": "quorate kv list",
    }.items():
        tab.go(at(page, bucket=bucket, key=key, setting="cors"))
        look(page, text)
    tab.go(at("credentials"))
    tab.press("Create access key")
    look("dialog", "key create")

    assert {name: barriers for name, barriers in found.items() if barriers} == {}
