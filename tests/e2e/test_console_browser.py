"""The console as an object browser, and its confirmations and outage reports, in Chromium.

If E2E_CONSOLE_PICTURES names a directory, the tests save screenshots there in light, dark and phone size.
"""

import io
import json
import pathlib
import re
import secrets
import subprocess
import zipfile

import pytest
from playwright.sync_api import expect

from iam_accounts import enable_acls
from cluster import REGION, clean_environment, until
from content import MIB, data
from membership import wait_until_down
from refusals import refused
from test_console import ask, at, chromium, keys_of, new_tab, operator, owner, put_many, row_action, web  # noqa: F401

# The imported fixtures are used as arguments.
# ruff: noqa: F811

PDF = (
    b"%PDF-1.4\n1 0 obj<</Type/Catalog/Pages 2 0 R>>endobj\n2 0 obj<</Type/Pages/Kids[3 0 R]/Count 1>>endobj\n"
    b"3 0 obj<</Type/Page/Parent 2 0 R/MediaBox[0 0 200 100]/Contents 4 0 R/Resources<</Font<</F<</Type/Font"
    b"/Subtype/Type1/BaseFont/Helvetica>>>>>>>>endobj\n4 0 obj<</Length 36>>stream\n"
    b"BT /F 24 Tf 20 40 Td (Hello) Tj ET\nendstream endobj\ntrailer<</Root 1 0 R>>"
)
RECORD_VIDEO = """async () => {
  const canvas = Object.assign(document.createElement('canvas'), { width: 64, height: 48 });
  const recorder = new MediaRecorder(canvas.captureStream(), { mimeType: 'video/webm;codecs=vp8' });
  const [painter, pieces] = [setInterval(() => canvas.getContext('2d').fillRect(0, 0, 64, 48), 30), []];
  recorder.ondataavailable = ({ data }) => {
    pieces.push(data);
    if (new Blob(pieces).size > 400 && recorder.state === 'recording') recorder.stop();
  };
  recorder.start(200);
  await new Promise((resolve) => { recorder.onstop = resolve; });
  clearInterval(painter);
  return [...new Uint8Array(await new Blob(pieces).arrayBuffer())];
}"""


def saved_by(tab, act):
    with tab.page.expect_download() as download:
        act()
    return download.value.suggested_filename, download.value.path().read_bytes()


def unzipped(content):
    with zipfile.ZipFile(io.BytesIO(content)) as archive:
        return {name: archive.read(name) for name in archive.namelist()}


def info(cluster, bucket):
    return json.loads(cluster.nodes[0].cli("bucket", "info", bucket, "-o", "json").stdout)


def test_a_selection_and_a_folder_are_downloaded_as_archives(owner, s3, bucket):
    large, odd = data("large", 2 * MIB + 1), ["d/../up", "d/a", "d/a/b", "d/c:\\ü+ &", "d/secret"]
    for key, body in {"top": b"top", "d/": b"", "d/empty/": b"", "d/large": large, **{it: it for it in odd}}.items():
        s3.put_object(Bucket=bucket, Key=key, Body=body)
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{bucket}/d/secret"}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [deny]}))
    owner.go(at("objects", bucket=bucket))

    name, folder = saved_by(owner, lambda: row_action(owner, "d/", "Download as ZIP"))

    files = unzipped(folder)
    assert b"secret: AccessDenied" in files.pop("NOT-INCLUDED.txt")
    renamed = {".._/up": b"d/../up", "a (2)": b"d/a", "a/b": b"d/a/b", "c__ü+ &": "d/c:\\ü+ &".encode()}
    assert (name, files) == ("d.zip", {**renamed, "empty/": b"", "large": large})
    s3.delete_bucket_policy(Bucket=bucket)
    owner.page.get_by_label("Select all on this page").check()
    name, everything = saved_by(owner, lambda: owner.press("Download 2"))
    assert name == f"{bucket}.zip"
    assert {"top", "d/secret"} <= unzipped(everything).keys() and "NOT-INCLUDED.txt" not in unzipped(everything)
    assert saved_by(owner, lambda: row_action(owner, "top", "Download")) == ("top", b"top")


def test_an_archive_needs_permissions_a_fresh_ticket_and_a_live_session(cluster, s3, bucket):
    node, key = cluster.nodes[0], cluster.create_key(f"zip-{secrets.token_hex(3)}")
    s3.put_object(Bucket=bucket, Key="plans", Body=b"not for strangers")
    claim = {"access_key_id": key[0], "secret_access_key": key[1]}
    session = json.loads(ask(node, "/console/api/session", None, "POST", json=claim).data)["session"]

    def prepare(session=session, **selection):
        return ask(node, "/console/api/archives", session, "POST", json={"bucket": bucket, **selection})

    def url():
        return json.loads(prepare(objects=[{"key": "plans"}]).data)["url"]

    assert [prepare(None, folders=[""]).status, prepare(folders=[""]).status, prepare().status] == [401, 403, 400]
    assert json.loads(ask(node, "/console/api/usage", session, "POST", json=[bucket]).data) == {}
    assert list(unzipped(ask(node, url(), None).data)) == ["NOT-INCLUDED.txt"]
    node.cli("key", "grant", key[0], bucket, "--read")
    first, second, *_ = (url() for _ in range(4))
    assert prepare(folders=[""]).status == 429
    assert unzipped(ask(node, first, None).data) == {"plans": b"not for strangers"}
    assert ask(node, first, None).status == 404
    ask(node, "/console/api/session", session, "DELETE")
    assert ask(node, second, None).status == 401


@pytest.mark.lengthy
def test_an_archive_spans_listing_pages_and_each_read_is_audited(new_cluster, tmp_path):
    log = tmp_path / "audit.log"
    cluster = new_cluster(1, more_config=f'[audit]\nfile = "{log}"')
    node, client = cluster.nodes[0], cluster.nodes[0].s3()
    client.create_bucket(Bucket="many")
    for number in range(1_001):
        client.put_object(Bucket="many", Key=str(number), Body=b"x")
    session = json.loads(ask(node, "/console/api/session", None, "POST", json={"token": cluster.token}).data)["session"]

    link = ask(node, "/console/api/archives", session, "POST", json={"bucket": "many", "folders": [""]})

    assert len(unzipped(ask(node, json.loads(link.data)["url"], None).data)) == 1_001
    until(lambda: "DownloadArchive" in log.read_text(), 30, lambda: "the download is not in the audit log")
    reads = [json.loads(it) for it in log.read_text().splitlines() if '"GetObject"' in it]
    assert len({it["key"] for it in reads}) == 1_001
    assert {(it["via"], it["principal"]["type"]) for it in reads} == {("console", "operator")}


def test_a_bucket_is_transferred_to_another_account(cluster, s3, bucket):
    node, heir = cluster.nodes[1], cluster.create_key(f"heir-{secrets.token_hex(3)}")
    s3.put_object(Bucket=bucket, Key="k", Body=b"kept")
    s3.put_bucket_acl(Bucket=bucket, ACL="public-read")
    assert node.cli("bucket", "set-owner", bucket, "QKUNKNOWN", check=False).returncode == 1

    report = json.loads(node.cli("bucket", "set-owner", bucket, heir[0], "-o", "json").stdout)

    assert report["owner_id"] == info(cluster, bucket)["owner_id"] != report["previous_owner_id"]
    for each in cluster.nodes:
        assert each.s3(heir).get_object(Bucket=bucket, Key="k")["Body"].read() == b"kept"
        with refused("AccessDenied", status=403):
            each.s3().put_object(Bucket=bucket, Key="k")
    assert [it["Name"] for it in node.s3(heir).list_buckets()["Buckets"]] == [bucket]


@pytest.mark.lengthy
def test_a_bucket_is_created_with_its_options_and_changes_its_owner(operator, cluster, s3):
    tab, name = operator, f"t-{secrets.token_hex(6)}"
    heir = cluster.create_key(f"a-first-{name}")
    tab.follow("Buckets")
    tab.press("Create bucket")
    tab.type("Name", name)
    tab.press("Create")
    expect(tab.page.locator("dialog select:invalid")).to_have_value("")

    tab.choose("Owner", cluster.key[0])
    tab.page.get_by_text("More options").click()
    tab.type("Quota", "2GiB")
    tab.page.get_by_label("Enable Object Lock").check()
    tab.pictures("create-bucket")
    tab.confirm("Create")

    tab.sees("This bucket is empty")
    assert s3.get_object_lock_configuration(Bucket=name)["ObjectLockConfiguration"]["ObjectLockEnabled"] == "Enabled"
    assert info(cluster, name)["quota"]["bytes"] == 2048 * MIB
    s3.put_object(Bucket=name, Key="k", Body=b"x" * 2048)
    tab.follow("Buckets")

    def is_counted():
        tab.press("Refresh")
        tab.page.wait_for_timeout(1000)
        return tab.row("Buckets", name).first.locator("td").all_inner_texts()[1:3] == ["1", "2 KiB"]

    until(is_counted, 60, lambda: "the bucket list does not show the usage")
    tab.pictures("buckets")
    tab.go(at("settings", bucket=name)).press("Change owner")
    tab.choose("New owner", heir[0])
    tab.confirm("Change owner")
    expect(tab.page.get_by_role("definition").filter(has_text="Change owner")).to_contain_text(f"a-first-{name}")
    tab.pictures("general")
    assert keys_of(cluster.nodes[0].s3(heir), name) == ["k"]


def test_risky_settings_are_saved_only_after_a_confirmation(operator, cluster, s3, bucket):
    tab = operator
    s3.put_public_access_block(Bucket=bucket, PublicAccessBlockConfiguration={"BlockPublicAcls": True})

    def is_asked(text):
        tab.press("Save")
        expect(tab.page.get_by_role("dialog")).to_contain_text(text)
        tab.confirm("Cancel")

    tab.go(at("settings", bucket=bucket, setting="level")).choose("Consistency level", "eventual")
    is_asked("from strong to eventual weakens")
    tab.follow("Bucket policy")
    tab.press("Add statement")
    tab.type("Principal", "*")
    tab.type("Actions", "s3:GetObject")
    is_asked(f"makes {bucket} public")
    tab.follow("Block public access")
    tab.page.get_by_label("Block new public ACLs").uncheck()
    is_asked("Without this protection")

    assert [info(cluster, bucket)[it] for it in ("level", "public")] == ["strong", False]
    assert s3.get_public_access_block(Bucket=bucket)["PublicAccessBlockConfiguration"]["BlockPublicAcls"]


def test_object_acls_are_turned_on_and_off(owner, cluster, s3, bucket):
    owner.go(at("settings", bucket=bucket)).press("Turn ACLs on")
    owner.confirm("Turn on")
    owner.sees("objects may be public")
    s3.put_object(Bucket=bucket, Key="k", ACL="public-read")
    assert web.request("GET", f"{cluster.nodes[0].endpoint}/{bucket}/k").status == 200

    owner.press("Turn ACLs off")
    owner.confirm("Turn off")
    assert web.request("GET", f"{cluster.nodes[0].endpoint}/{bucket}/k").status == 403


def test_presets_make_a_prefix_public_and_the_bucket_private_again(owner, cluster, s3, bucket):
    enable_acls(s3, bucket)
    s3.put_object(Bucket=bucket, Key="a*/k", Body=b"x")
    s3.put_object(Bucket=bucket, Key="ab/k", Body=b"x")
    s3.put_object(Bucket=bucket, Key="acl", Body=b"x", ACL="public-read")
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObject", "Resource": f"arn:aws:s3:::{bucket}/*"}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [deny]}))

    def statuses():
        paths = ["/a*/k", "/ab/k", "/acl", "?prefix=a*/", "?prefix=ab"]
        return [web.request("GET", f"{cluster.nodes[0].endpoint}/{bucket}{path}").status for path in paths]

    owner.go(at("settings", bucket=bucket)).press("Change access")
    owner.page.get_by_role("combobox", name="Access").select_option("list")
    owner.type("Public prefix", "a*/")
    owner.press("Save")
    owner.sees("Select the checkbox to confirm")
    owner.pictures("access")
    owner.page.get_by_label("I understand that these objects become public").check()
    owner.confirm("Save")
    assert statuses() == [200, 403, 200, 200, 403]

    expect(owner.page.locator(".summary")).to_contain_text("public")
    owner.press("Change access")
    owner.confirm("Save")
    assert statuses() == [403] * 5
    assert json.loads(s3.get_bucket_policy(Bucket=bucket)["Policy"])["Statement"] == [deny]


def test_tags_retention_legal_hold_and_the_expiry_of_a_link_are_edited(owner, s3):
    bucket = f"t-{secrets.token_hex(6)}"
    s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
    s3.put_object(Bucket=bucket, Key="k", Body=b"text", Tagging="old=1")
    owner.go(at("object", bucket=bucket, key="k")).press("Edit tags")
    owner.press("Remove")
    owner.press("Add tag")
    owner.type("Key", "team")
    owner.type("Value", "a b")
    owner.pictures("tags")
    owner.confirm("Save")
    owner.sees("team = a b")
    owner.press("Edit retention")
    owner.type("Retain until", "2099-01-02T12:00")
    owner.confirm("Save")
    owner.sees("GOVERNANCE until 2099-01-02 12:00:00")
    owner.press("Edit legal hold")
    owner.confirm("Place legal hold")

    assert s3.get_object_tagging(Bucket=bucket, Key="k")["TagSet"] == [{"Key": "team", "Value": "a b"}]
    assert s3.get_object_legal_hold(Bucket=bucket, Key="k")["LegalHold"] == {"Status": "ON"}
    expect(owner.page.get_by_role("definition").filter(has_text=re.compile("^ON"))).to_be_visible()
    owner.pictures("object")
    owner.press("Edit retention")
    owner.choose("Retention mode", "COMPLIANCE")
    owner.press("Save")
    owner.sees("confirm COMPLIANCE mode")
    owner.choose("Retention mode", "")
    owner.page.get_by_label("Bypass governance mode").check()
    owner.confirm("Save")
    assert "ObjectLockMode" not in s3.head_object(Bucket=bucket, Key="k")

    expect(owner.page.locator("main")).not_to_contain_text("GOVERNANCE until")
    owner.press("Share")
    owner.type("Expires after", "36")
    owner.confirm("Create presigned URL")
    owner.sees(f"X-Amz-Expires={36 * 3600}&")


@pytest.mark.lengthy
def test_the_listing_keeps_its_place_and_its_controls(owner, cluster, s3, bucket):
    page = owner.page
    put_many(cluster, bucket, 104, lambda number: f"d/k{number:03}" if number else "d/other")
    s3.put_object(Bucket=bucket, Key="d/k102")
    owner.go(at("objects", bucket=bucket, prefix="d/")).type("Find objects by prefix", "k")
    page.wait_for_url(re.compile("find=k"))
    page.get_by_label("Select d/k100").check()
    expect(page.get_by_role("button", name="Delete 1")).to_be_in_viewport()
    owner.pictures("listing-scrolled")
    owner.press("Next")

    for go_back in (page.go_back, lambda: owner.follow("d")):
        owner.follow("k102")
        owner.sees("Details")
        go_back()
        expect(page.get_by_role("table", name="Objects").get_by_role("link")).to_have_text(["k101", "k102", "k103"])
        expect(page.get_by_label("Find objects by prefix")).to_have_value("k")

    with owner.context.expect_page() as opened:
        page.get_by_role("link", name="k101").click(modifiers=["Control"])
    expect(opened.value.get_by_role("heading", level=1)).to_have_text("k101")
    row_action(owner, "d/k103", "Delete")
    owner.confirm("Delete")
    expect(owner.row("Objects", "k103")).to_have_count(0)
    s3.put_object(Bucket=bucket, Key="d/k999")
    owner.press("Refresh")
    expect(owner.row("Objects", "k999")).to_be_visible()


def test_a_chosen_folder_is_uploaded_and_the_tray_hides_no_row(owner, s3, bucket, tmp_path):
    names = [f"photos/{name}" for name in ("2026/a.txt", *(f"{number:02}.txt" for number in range(16)))]
    for name in names:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(name)
    owner.go(at("objects", bucket=bucket))

    with owner.page.expect_file_chooser() as chooser:
        owner.press("Upload folder")
    chooser.value.set_files(tmp_path / "photos")

    owner.sees("17 of 17 files uploaded")
    assert keys_of(s3, bucket) == sorted(names)
    owner.follow("photos/")
    tray = owner.page.get_by_role("complementary", name="Uploads")
    assert tray.bounding_box()["height"] < 60
    owner.press("Actions for photos/02.txt")
    owner.pictures("objects")
    owner.press("Show files")
    owner.page.evaluate("scrollTo(0, document.body.scrollHeight)")
    last = owner.row("Objects", "15.txt").bounding_box()
    assert last["y"] + last["height"] <= tray.bounding_box()["y"]
    owner.pictures("tray")


@pytest.mark.lengthy
def test_pdf_files_and_videos_are_previewed_without_an_origin(owner, s3, bucket):
    s3.put_object(Bucket=bucket, Key="film.webm", Body=bytes(owner.page.evaluate(RECORD_VIDEO)))
    s3.put_object(Bucket=bucket, Key="paper.pdf", Body=PDF)
    s3.put_object(Bucket=bucket, Key="fake.pdf", Body=b"<script>alert(1)</script>", ContentType="text/html")
    frame = owner.page.frame_locator("iframe")

    owner.go(at("object", bucket=bucket, key="film.webm"))
    expect(frame.locator("video")).to_have_js_property("videoWidth", 64)
    assert frame.locator("video").evaluate("() => self.origin") == "null"
    owner.pictures("video")
    for key in ("fake.pdf", "paper.pdf"):
        owner.go(at("object", bucket=bucket, key=key)).sees(f"--key {key}")
        viewer = frame.frame_locator("iframe").locator("iframe")
        expect(viewer).to_have_attribute("src", re.compile("^blob:null/"))
        assert viewer.evaluate("() => { try { return top.sessionStorage.length } catch (it) { return it.name } }") == (
            "SecurityError"
        )
        until(
            lambda: owner.page.wait_for_timeout(100) or any("chrome-extension:" in it.url for it in owner.page.frames),
            60,
            lambda: "the PDF viewer did not start",
        )
    owner.pictures("pdf", settle_seconds=10)


def test_copied_commands_work_and_names_are_displayed_in_order(operator, cluster, s3, bucket, tmp_path):
    tab, node = operator, cluster.nodes[0]
    variables = {
        "AWS_ENDPOINT_URL": node.endpoint,
        "AWS_ACCESS_KEY_ID": cluster.key[0],
        "AWS_SECRET_ACCESS_KEY": cluster.key[1],
        "AWS_DEFAULT_REGION": REGION,
        "QUORATE_ADMIN_URL": node.admin_url,
        "QUORATE_ADMIN_TOKEN": cluster.token,
    }

    def paste(start):
        line = tab.page.locator(".command code").filter(has_text=start).text_content()
        script = f'quorate() {{ "{pathlib.Path(cluster.binary).resolve()}" "$@"; }}; {line}'
        environment = clean_environment(**variables)
        subprocess.run(["bash", "-ec", script], cwd=tmp_path, env=environment, check=True, timeout=90)

    for key in ("file://x", "-rf", "a\u202efdp.exe"):
        s3.put_object(Bucket=bucket, Key=key, Body=key)
        name = key.split("/")[-1]
        tab.go(at("object", bucket=bucket, key=key))
        expect(tab.page.get_by_role("heading", level=1)).to_have_text(name.replace("\u202e", "⟨U+202E⟩"))
        paste("aws s3api get-object")
        paste("quorate locate")
        assert (tmp_path / name).read_text() == key

    assert "\u202e" not in tab.page.locator("body").inner_text() + tab.page.title()
    assert saved_by(tab, lambda: tab.press("Download"))[0] == "a_fdp.exe"


def test_the_menu_fits_a_phone(new_tab, cluster):
    tab = new_tab(cluster.nodes[0].admin_url, viewport={"width": 320, "height": 640}).as_operator(cluster.token)

    tab.press("Menu")

    links = tab.page.get_by_role("navigation", name="Pages").get_by_role("link").all()
    assert len(links) >= 10
    for control in [*links, tab.page.get_by_role("button", name="Sign out")]:
        expect(control).to_be_in_viewport(ratio=1)
    tab.pictures("menu")
    tab.follow("Disks")
    expect(tab.row("Disks", str(cluster.nodes[0].data_dir))).to_be_visible()
    expect(tab.page.get_by_role("navigation", name="Pages")).to_be_hidden()


@pytest.mark.lengthy
def test_disks_and_encryption_keys_are_managed(new_tab, new_cluster, tmp_path):
    cluster = new_cluster(1)
    node, disks = cluster.nodes[0], [tmp_path / "first", tmp_path / "second"]
    node.stop()
    for disk in disks:
        disk.mkdir()
    section = f"[node]\ndisks = {json.dumps([*map(str, disks)])}"
    node.config.write_text(node.config.read_text().replace("[node]", section))
    node.start(wait="ready")
    tab = new_tab(node.admin_url).as_operator(cluster.token)

    tab.follow("Disks")
    tab.press("Retire", within=tab.row("Disks", str(disks[1])))
    tab.confirm("Retire")
    expect(tab.row("Disks", str(disks[1]))).to_contain_text("retired")
    assert "retired" in node.cli("disk", "list").stdout
    expect(tab.row("Usage by medium", "regular")).to_be_visible()
    tab.pictures("disks")

    tab.follow("Encryption keys")
    tab.press("Create key")
    tab.type("Name", "team")
    tab.confirm("Create")
    node.s3().create_bucket(Bucket="sealed")
    node.s3().put_object(Bucket="sealed", Key="k", Body=b"x", ServerSideEncryption="aws:kms", SSEKMSKeyId="team")
    tab.press("Rotate", within=tab.row("Encryption keys", "team"))
    tab.confirm("Rotate")
    expect(tab.row("Usage by bucket", "sealed")).to_contain_text("team, generation 1")
    tab.press("Retire")
    tab.top.get_by_role("button", name="Retire").click()
    expect(tab.page.get_by_role("alert")).to_contain_text("sealed: 1 object")
    tab.confirm("Cancel")
    tab.pictures("encryption")
    tab.press("Rewrap")
    tab.confirm("Rewrap")
    expect(tab.row("Usage by bucket", "sealed")).to_contain_text("team, generation 2")
    tab.press("Retire")
    tab.confirm("Retire")
    expect(tab.row("Encryption keys", "team")).to_have_count(1)
    tab.press("Turn on")
    tab.confirm("Turn on")
    assert node.s3().put_object(Bucket="sealed", Key="plain")["ServerSideEncryption"] == "AES256"
    assert node.s3().get_object(Bucket="sealed", Key="k")["Body"].read() == b"x"


@pytest.mark.lengthy
def test_an_outage_is_visible_to_operators_and_explained_to_users(new_tab, new_cluster):
    cluster = new_cluster()
    node = cluster.nodes[0]
    node.s3().create_bucket(Bucket="photos")
    node.s3().put_object(Bucket="photos", Key="k", Body=b"x")
    node.cli("repair", "start")
    tab, user = new_tab(node.admin_url).as_operator(cluster.token), new_tab(node.admin_url).as_owner(cluster.key)
    tab.sees("1,024 of 1,024", seconds=240)

    cluster.nodes[2].kill()

    expect(tab.page.locator(".figure.warn")).to_contain_text(["n3 down", "0 of 1,024"])
    tab.pictures("outage")
    tab.follow("Repair")
    tab.sees("0 of 1,024 partitions recently verified")
    tab.follow("Ring")
    tab.sees("Down, and drawn in grey: n3")
    expect(tab.page.locator(".ring path.colour-2")).to_have_count(0)
    tab.pictures("outage-ring")

    cluster.nodes[1].kill()
    wait_until_down(node, *cluster.nodes[1:])
    tab.follow("Cluster")
    expect(tab.page.locator(".figure.bad")).to_contain_text(["1 of 3", "1,024 without a quorum"])
    for page in ("objects", "object", "values"):
        user.page.goto("about:blank")
        user.go(at(page, bucket="photos", key="k")).sees("The storage service is temporarily unavailable")
        shown = user.page.locator("main").inner_text()
        assert not re.search(r"127\.0\.0\.1|\bn[23]\b|status 503|quorate status", shown)
    user.pictures("outage-user")
    reply = ask(node, "/console/s3/photos?list-type=2", user.session)
    assert reply.status == 503 and not re.search(rb"127\.0\.0\.1|\bn[23]\b", reply.data)
