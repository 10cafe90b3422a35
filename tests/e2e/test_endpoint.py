"""What an endpoint does with clients that were set up for another one."""

import boto3

from cluster import Cluster
from iam_accounts import allow, policy
from refusals import refused, send


def test_a_bucket_in_an_unknown_host_is_never_mistaken_for_one_in_the_path(cluster, s3, bucket):
    node, host = cluster.nodes[1], f"{bucket}.s3.example.org"
    s3.create_bucket(Bucket="photos")

    def ask(method, path, host=host, **headers):
        headers = {name.replace("_", "-"): value for name, value in headers.items()}
        return send(node, method, path, {"host": host, **headers})

    for method, path, headers in [
        ("DELETE", "/photos", {}),
        ("DELETE", "/photos?x-id=DeleteObject", {}),
        ("PUT", "/notes.txt", {}),
        ("PUT", "/notes.txt", {"x_amz_meta_a": "b"}),
        ("GET", "/photos", {}),
        ("GET", "/?list-type=2", {}),
        ("PUT", "/absent/a", {}),
        ("GET", "/photos/a", {}),
        ("PUT", "/photos/a", {}),
        ("HEAD", "/photos", {}),
    ]:
        status, _, body = ask(method, path, **headers)
        assert 400 <= status < 500 and (method == "HEAD" or b"s3.root_domains" in body), (method, path, status, body)
    buckets = [found["Name"] for found in s3.list_buckets()["Buckets"]]
    assert "photos" in buckets and "notes.txt" not in buckets

    # Path style, at a host that begins with no bucket's name, and a request that no object could answer.
    assert ask("PUT", "/photos/a", host="s3.example.org", x_amz_acl="", x_amz_storage_class="")[0] == 200
    assert ask("HEAD", "/photos", host="s3.example.org")[0] == 200
    assert b"<Key>a</Key>" in ask("GET", "/photos?list-type=2")[2]
    # Virtual-host style where nothing need be configured.
    assert ask("GET", "/a", host="photos.localhost.")[0] == 200


def test_only_a_bucket_that_the_client_may_have_meant_makes_a_host_ambiguous(cluster: Cluster) -> None:
    node, stranger = cluster.nodes[0], cluster.nodes[0].s3(cluster.create_key("squatter"))
    for s3, bucket in [(node.s3(), "meant"), (node.s3(), "docs"), (stranger, "endpoint"), (stranger, "later")]:
        s3.create_bucket(Bucket=bucket)
        s3.put_object(Bucket=bucket, Key="a", Body=b"")
        public = {**allow("s3:GetObject", f"arn:aws:s3:::{bucket}/*"), "Principal": "*"}
        s3.put_bucket_policy(Bucket=bucket, Policy=policy(public))

    for host, path, status in [("meant", "docs", 400), ("meant", "later", 400), ("endpoint", "docs", 200)]:
        assert send(node, "GET", f"/{path}/a", {"host": f"{host}.example.org"}, signed=False)[0] == status, (host, path)


def test_any_region_is_served_unless_one_is_configured(cluster):
    def client(region):
        keys = dict(zip(("aws_access_key_id", "aws_secret_access_key"), cluster.key, strict=True))
        session = boto3.session.Session(region_name=region, **keys)
        return session.client("s3", endpoint_url=cluster.nodes[0].endpoint)

    here = client("eu-west-1")
    for name, location in (("abroad", "eu-west-1"), ("abroad-eu", "EU")):
        configuration = {"LocationConstraint": location}
        here.create_bucket(Bucket=name, CreateBucketConfiguration=configuration)
    here.put_object(Bucket="abroad", Key="k", Body=b"")
    assert client("us-east-1").list_objects_v2(Bucket="abroad")["KeyCount"] == 1
    with refused("InvalidLocationConstraint", status=400):
        configuration = {"LocationConstraint": "ap-south-1"}
        here.create_bucket(Bucket="elsewhere", CreateBucketConfiguration=configuration)


def test_who_asks_for_no_object_is_told_what_there_is(cluster):
    node = cluster.nodes[2]

    def ask(path, method="GET", **headers):
        return send(node, method, path, headers, signed=False)

    for path in ("/minio/health/live", "/minio/health/cluster", "/health/ready"):
        assert ask(path)[0] == 200 and ask(path, "HEAD")[0] == 200, path
    status, headers, page = ask("/", accept="text/html,*/*;q=0.8")
    assert status == 200 and "default-src 'none'" in headers["content-security-policy"]
    assert f"AWS_ENDPOINT_URL=http://127.0.0.1:{node.s3_port}\n".encode() in page
    status, _, body = ask("/minio/admin/v3/heal")
    assert status == 501 and b"quorate status" in body
