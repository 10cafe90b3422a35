"""Static websites: the S3 operations that configure them, and the listener that serves them."""

import contextlib
import http.client
import json
import secrets
import socket
import ssl
import urllib.request
import urllib.parse
from collections.abc import Callable

import pytest

from iam_accounts import enable_acls
from cluster import REGION, Cluster, free_port, until
from programs import run
from refusals import presigned, refused, send, sign
from site_pair import SitePair

DOMAIN = "sites.test"
INDEX = {"IndexDocument": {"Suffix": "index.html"}}
WITH_ERROR_PAGE = {**INDEX, "ErrorDocument": {"Key": "error.html"}}
PAGES = {"index.html": b"home", "docs/index.html": b"docs", "docs/a b+ü.html": b"odd", "error.html": b"sorry"}


class Site:
    """A bucket, and a visitor of its website who never follows a redirect."""

    def __init__(self, node, name):
        self.node, self.name, self.s3 = node, name, node.s3()
        self.host = f"{name}.{DOMAIN}:{node.website_port}"
        self.s3.create_bucket(Bucket=name)
        for key, body in PAGES.items():
            self.s3.put_object(Bucket=name, Key=key, Body=body, ContentType="text/html")

    def configure(self, configuration):
        self.s3.put_bucket_website(Bucket=self.name, WebsiteConfiguration=configuration)

    def publish(self, actions=("s3:GetObject", "s3:ListBucket"), **more):
        arn = f"arn:aws:s3:::{self.name}"
        statement = {"Effect": "Allow", "Principal": "*", "Action": actions, "Resource": [arn, f"{arn}/*"], **more}
        policy = {"Version": "2012-10-17", "Statement": [statement]}
        self.s3.put_bucket_policy(Bucket=self.name, Policy=json.dumps(policy))

    def visit(self, path, method="GET", headers=None, tls=False):
        port = self.node.website_tls_port if tls else self.node.website_port
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=30)) as connection:
            if tls:
                context = ssl.create_default_context(cafile=self.node.certificate)
                plain = socket.create_connection(("127.0.0.1", port), timeout=30)
                connection.sock = context.wrap_socket(plain, server_hostname=f"{self.name}.{DOMAIN}")
            connection.request(method, path, headers={"host": self.host, **(headers or {})})
            response = connection.getresponse()
            return response.status, response.headers, response.read()

    def page(self, path, **options):
        status, _, body = self.visit(path, **options)
        return status, body

    def redirect(self, path, **options):
        status, headers, _ = self.visit(path, **options)
        return status, headers["location"]

    def error(self, path, **options):
        status, headers, _ = self.visit(path, **options)
        return status, headers["x-amz-error-code"]


@pytest.fixture(scope="module")
def node(new_module_cluster, tmp_path_factory):
    port, tls_port = free_port(), free_port()
    config = f'[website]\nlisten = "127.0.0.1:{port}"\ntls_listen = "127.0.0.1:{tls_port}"\nroot_domains = ["{DOMAIN}"]'
    audit_log = tmp_path_factory.mktemp("audit") / "audit.log"
    node = new_module_cluster(1, more_config=f'{config}\n[audit]\nfile = "{audit_log}"').nodes[0]
    node.audit_log = audit_log
    node.website_port, node.website_tls_port = port, tls_port
    return node


@pytest.fixture
def private(node):
    """A website whose objects are not public."""
    site = Site(node, f"site-{secrets.token_hex(4)}")
    site.configure(INDEX)
    return site


@pytest.fixture
def site(private):
    """A website that everyone may read and list."""
    private.publish()
    return private


def test_a_configuration_is_stored_shown_and_deleted(node, site):
    rule = {
        "Condition": {"KeyPrefixEquals": "old/", "HttpErrorCodeReturnedEquals": "404"},
        "Redirect": {
            "HostName": "other.test",
            "Protocol": "https",
            "ReplaceKeyPrefixWith": "",
            "HttpRedirectCode": "302",
        },
    }
    for configuration, summary in [
        ({"RedirectAllRequestsTo": {"HostName": "other.test", "Protocol": "https"}}, "redirects to https://other.test"),
        (
            {**WITH_ERROR_PAGE, "RoutingRules": [rule] * 50},
            '"index.html", error document "error.html", 50 routing rules',
        ),
    ]:
        site.configure(configuration)
        found = site.s3.get_bucket_website(Bucket=site.name)
        del found["ResponseMetadata"]
        assert found == configuration
        assert summary in node.cli("bucket", "info", site.name).stdout
    with refused("InvalidRequest", status=400):
        site.configure({**INDEX, "RoutingRules": [rule] * 51})
    with refused("InvalidArgument", status=400):
        site.configure({"IndexDocument": {"Suffix": "a/index.html"}})
    report = json.loads(node.cli("bucket", "info", site.name, "-o", "json").stdout)
    assert report["website"]["objects"]["error_key"] == "error.html"

    site.s3.delete_bucket_website(Bucket=site.name)

    with refused("NoSuchWebsiteConfiguration", status=404):
        site.s3.get_bucket_website(Bucket=site.name)
    assert site.error("/") == (404, "NoSuchWebsiteConfiguration")


def test_the_aws_cli_publishes_a_site(node, tmp_path):
    key, site = node.cluster.key, Site(node, "from-the-cli")
    credentials = {"AWS_ACCESS_KEY_ID": key[0], "AWS_SECRET_ACCESS_KEY": key[1], "AWS_DEFAULT_REGION": REGION}
    (tmp_path / "start.html").write_text("<p>start")
    aws = ["aws", "--endpoint-url", node.endpoint, "s3"]

    enable_acls(site.s3, site.name)
    run([*aws, "website", "s3://from-the-cli", "--index-document", "start.html"], **credentials)
    run([*aws, "sync", tmp_path, "s3://from-the-cli", "--acl", "public-read"], **credentials)

    status, headers, body = site.visit("/")
    assert (status, headers["content-type"], body) == (200, "text/html", b"<p>start")


def test_directories_are_served_by_their_index_document(node, site):
    before = node.metric("quorate_website_requests_total")

    assert site.page("/") == (200, b"home")
    assert site.page("/docs/") == (200, b"docs")
    assert site.page(urllib.parse.quote("/docs/a b+ü.html")) == (200, b"odd")
    assert site.redirect("/docs?x=1") == (302, "/docs/?x=1")
    assert site.error("/missing") == (404, "NoSuchKey")
    assert site.page("/", tls=True) == (200, b"home")

    assert node.metric("quorate_website_requests_total") == before + 6


def test_head_range_and_conditional_requests_work(site):
    status, headers, body = site.visit("/", "HEAD")

    assert (status, headers["content-length"], body) == (200, "4", b"")
    assert site.page("/", headers={"range": "bytes=1-2"}) == (206, b"om")
    assert site.page("/", headers={"if-none-match": headers["etag"]}) == (304, b"")
    assert site.error("/", headers={"range": "bytes=9-"}) == (416, "InvalidRange")
    assert site.page("/missing", method="HEAD") == (404, b"")


def test_the_error_document_keeps_the_status(site):
    site.configure(WITH_ERROR_PAGE)

    status, headers, body = site.visit("/missing", headers={"range": "bytes=0-1", "if-none-match": "*"})

    assert (status, body, headers["etag"]) == (404, b"sorry", None)
    site.publish(["s3:GetObject"], Resource=f"arn:aws:s3:::{site.name}/error.html")
    assert site.page("/missing") == (403, b"sorry")
    site.s3.delete_object(Bucket=site.name, Key="error.html")
    status, headers, body = site.visit("/%3Cscript%3E")
    assert (status, headers["content-type"]) == (403, "text/html; charset=utf-8")
    assert b"AccessDenied" in body and b"script" not in body


def test_a_website_grants_no_access(node, private):
    private.configure(WITH_ERROR_PAGE)
    path = f"/{private.name}/index.html"
    signature = presigned(node, "GET", path).partition("?")[2]
    signed = sign("GET", "/index.html", {"host": private.host}, b"", node.cluster.key)

    for target, headers in [
        ("/", {}),
        ("/docs", {}),
        ("/missing", {}),
        (f"/?{signature}", {}),
        ("/index.html", signed),
    ]:
        status, _, body = private.visit(target, headers=headers)
        assert status == 403 and b"AccessDenied" in body, target

    enable_acls(private.s3, private.name)
    private.s3.put_object_acl(Bucket=private.name, Key="index.html", ACL="public-read")
    assert private.page("/") == (200, b"home")
    private.s3.put_public_access_block(Bucket=private.name, PublicAccessBlockConfiguration={"IgnorePublicAcls": True})
    assert private.error("/") == (403, "AccessDenied")


def test_policy_conditions_see_the_visitor(private):
    private.publish(
        Condition={"Bool": {"aws:SecureTransport": "true"}, "StringLike": {"aws:Referer": "https://a.test/*"}}
    )
    referer = {"referer": "https://a.test/page"}

    assert private.page("/", headers=referer, tls=True) == (200, b"home")
    assert private.error("/", headers=referer) == (403, "AccessDenied")
    assert private.error("/", tls=True) == (403, "AccessDenied")


def test_the_listener_serves_nothing_but_websites(node, site):
    site.publish(["s3:*"])

    for method in ("PUT", "POST", "DELETE"):
        assert site.error("/index.html", method=method) == (405, "MethodNotAllowed")
    for query in ("list-type=2", "acl", "policy", "response-content-type=text/plain", "versionId=1"):
        assert site.page(f"/?{query}") == (200, b"home")
    for path in ("/console/", "/metrics", "/health/live", f"/../{site.name}/index.html"):
        assert site.error(path) == (404, "NoSuchKey")
    for host in ("127.0.0.1", "localhost", DOMAIN, f"unknown.{DOMAIN}"):
        assert site.error(f"/{site.name}/index.html", headers={"host": host}) == (404, "NoSuchBucket")
    assert site.error("/%ff") == (400, "InvalidURI")
    assert site.error("/" + "k" * 1025) == (400, "KeyTooLongError")
    assert b"<ListBucketResult" in send(node, "GET", f"/{site.name}/", signed=False)[2]


def test_the_host_selects_the_bucket(node, site):
    named = Site(node, "www.example.test")
    named.configure({"IndexDocument": {"Suffix": "error.html"}})
    named.publish()

    assert site.page("/", headers={"host": "WWW.example.test:80"}) == (200, b"sorry")
    assert site.page("/", headers={"host": f"{site.name}.localhost"}) == (200, b"home")


def test_all_requests_can_be_redirected(private):
    private.configure({"RedirectAllRequestsTo": {"HostName": "other.test"}})

    assert private.redirect("/a%20b/c?d=e") == (301, "http://other.test/a%20b/c?d=e")
    assert private.redirect("/", tls=True) == (301, "https://other.test/")
    assert private.redirect("/%0d%0aset-cookie:a") == (301, "http://other.test/%0D%0Aset-cookie%3Aa")


def test_the_first_matching_routing_rule_applies(site):
    rules = [
        {
            "Condition": {"KeyPrefixEquals": "old/gone"},
            "Redirect": {"ReplaceKeyWith": "error.html", "HttpRedirectCode": "307"},
        },
        {"Condition": {"KeyPrefixEquals": "old/"}, "Redirect": {"ReplaceKeyPrefixWith": "docs/"}},
        {
            "Condition": {"KeyPrefixEquals": "docs/", "HttpErrorCodeReturnedEquals": "404"},
            "Redirect": {"HostName": "archive.test", "Protocol": "https"},
        },
        {
            "Condition": {"KeyPrefixEquals": "app/", "HttpErrorCodeReturnedEquals": "404"},
            "Redirect": {"ReplaceKeyPrefixWith": "#!/"},
        },
    ]
    site.configure({**WITH_ERROR_PAGE, "RoutingRules": rules})

    assert site.redirect("/old/gone.html") == (307, f"http://{site.host}/error.html")
    assert site.redirect("/old/page") == (301, f"http://{site.host}/docs/page")
    assert site.page("/docs/") == (200, b"docs")
    assert site.redirect("/docs/missing") == (301, "https://archive.test/docs/missing")
    assert site.redirect("/app/route") == (301, f"http://{site.host}/#!/route")
    assert site.page("/missing") == (404, b"sorry")


def test_an_object_redirects_only_on_the_website(node, site):
    s3, where = site.s3, {"Bucket": site.name, "Key": "moved"}
    s3.put_object(**where, Body=b"stub", WebsiteRedirectLocation="/docs/")

    assert site.redirect("/moved") == (301, "/docs/")
    status, headers, body = send(node, "GET", f"/{site.name}/moved")
    assert (status, headers["x-amz-website-redirect-location"], body) == (200, "/docs/", b"stub")

    s3.copy_object(Bucket=site.name, Key="copy", CopySource=where)
    assert site.page("/copy") == (200, b"stub")
    s3.copy_object(**where, CopySource=where, WebsiteRedirectLocation="https://other.test/")
    assert site.redirect("/moved") == (301, "https://other.test/")

    upload = {**where, "UploadId": s3.create_multipart_upload(**where, WebsiteRedirectLocation="/parts")["UploadId"]}
    part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"1")["ETag"]}
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
    assert site.redirect("/moved") == (301, "/parts")

    for location in ("docs", "javascript:alert(1)", "/" + "a" * 2048):
        with refused("InvalidRedirectLocation", status=400):
            s3.put_object(**where, WebsiteRedirectLocation=location)
    s3.delete_bucket_policy(Bucket=site.name)
    assert site.redirect("/moved") == (403, None)


def test_cors_rules_apply(site):
    rule = {"AllowedMethods": ["GET"], "AllowedOrigins": ["https://app.test"]}
    site.s3.put_bucket_cors(Bucket=site.name, CORSConfiguration={"CORSRules": [rule]})
    origin = {"origin": "https://app.test"}
    preflight = {**origin, "access-control-request-method": "GET"}

    for path, method, headers in [("/", "GET", origin), ("/missing", "GET", origin), ("/", "OPTIONS", preflight)]:
        assert site.visit(path, method, headers)[1]["access-control-allow-origin"] == "https://app.test"
    assert site.error("/", method="OPTIONS", headers={**preflight, "origin": "https://b.test"}) == (
        403,
        "AccessForbidden",
    )


def test_the_audit_log_has_one_event_for_each_visit(node, site):
    site.configure(WITH_ERROR_PAGE)

    def visits():
        events = [json.loads(line) for line in node.audit_log.read_text().split("\n")[:-1]]
        events = [event for event in events if event["api"] == "website" and event.get("bucket") == site.name]
        return [(event["key"], event["status"], event.get("error")) for event in events]

    # A visit is logged after its response, so the next connection could overtake it.
    for count, path in enumerate(("/docs", "/missing", "/last"), 1):
        site.visit(path)
        until(lambda count=count: len(visits()) >= count, 30, lambda: f"the visits are not logged: {visits()}")
    assert visits() == [("docs", 302, None), ("missing", 404, "NoSuchKey"), ("last", 404, "NoSuchKey")]


def test_a_rate_limit_rejects_visitors_and_is_not_counted_as_a_server_error(site):
    site.node.cli("bucket", "set", site.name, "--read-rate=1")

    responses = (site.visit("/") for _ in range(200))
    status, headers, _ = next(response for response in responses if response[0] != 200)

    assert status == 503 and headers["x-quorate-rate-limit"]
    with urllib.request.urlopen(f"{site.node.admin_url}/metrics", timeout=5) as metrics:
        assert b'quorate_website_requests_total{status="throttled"}' in metrics.read()


def test_a_missing_public_page_is_404_without_permission_to_list(private: Site) -> None:
    rule = {"Condition": {"HttpErrorCodeReturnedEquals": "404"}, "Redirect": {"ReplaceKeyWith": "app"}}
    private.publish(["s3:GetObject"], Resource=f"arn:aws:s3:::{private.name}/docs/*")
    private.s3.put_bucket_versioning(Bucket=private.name, VersioningConfiguration={"Status": "Enabled"})
    private.s3.delete_object(Bucket=private.name, Key="docs/index.html")

    for path in ("/docs/missing", "/docs/"):
        assert private.error(path) == private.error(path, method="HEAD") == (404, "NoSuchKey")
    private.configure({**INDEX, "RoutingRules": [rule]})
    assert private.redirect("/docs/missing") == (301, f"http://{private.host}/app")

    assert private.error("/missing") == private.error("/index.html") == (403, "AccessDenied")
    with pytest.raises(OSError, match="403"):
        urllib.request.urlopen(f"{private.node.endpoint}/{private.name}/docs/missing", timeout=30)
    private.s3.put_public_access_block(
        Bucket=private.name, PublicAccessBlockConfiguration={"RestrictPublicBuckets": True}
    )
    assert private.error("/docs/missing") == (403, "AccessDenied")


@pytest.mark.lengthy
def test_a_missing_page_is_404_at_a_site_that_forwards_the_visit(new_cluster: Callable[..., Cluster]) -> None:
    port = free_port()
    config = f'[website]\nlisten = "127.0.0.1:{port}"\nroot_domains = ["{DOMAIN}"]'
    with contextlib.closing(SitePair(new_cluster(1), new_cluster(1, more_config=config))) as sites:
        # The bucket is stored in the east, and its visitors use the listener of the west.
        sites.east.website_port = port
        site = Site(sites.east, "forwarded")
        site.configure(INDEX)
        site.publish(["s3:GetObject"])

        until(lambda: site.page("/") == (200, b"home"), 60, lambda: str(site.page("/")))
        assert site.error("/missing") == (404, "NoSuchKey")
