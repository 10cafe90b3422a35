"""Encryption at rest: under keys of the cluster, of clients, and of a keeper outside; and nothing in clear on any disk."""

import base64
import hashlib
import secrets

import pytest
from botocore.exceptions import ClientError

from content import KIB, MIB, data
from kv import Kv
from test_forms import post

# At each size a body lies elsewhere: beside its head, attached to it, in extents.
SIZES = [0, 1, 16 * KIB, 256 * KIB - 16, 256 * KIB, 1 * MIB, 3 * MIB + 7]
KNOWN = b"a text that must not be found on any disk "


def key_of(seed, prefix="SSECustomer"):
    """The parameters of a client's own key. boto3 would encode it for most operations, but not for all."""
    key = hashlib.sha256(seed.encode()).digest()
    return {
        f"{prefix}Algorithm": "AES256",
        f"{prefix}Key": base64.b64encode(key).decode(),
        f"{prefix}KeyMD5": base64.b64encode(hashlib.md5(key).digest()).decode(),
    }


OURS, OTHER = key_of("ours"), key_of("other")
MODES = {"none": {}, "s3": {"ServerSideEncryption": "AES256"}, "c": OURS}


def to_read(mode):
    return OURS if mode == "c" else {}


def refused(call, *codes, **arguments):
    with pytest.raises(ClientError) as error:
        call(**arguments)
    found = error.value.response
    assert found["Error"]["Code"] in codes, found
    return found


def upload(s3, bucket, key, parts, part_options=None, **options):
    """Uploads these parts, the second one twice."""
    begun = s3.create_multipart_upload(Bucket=bucket, Key=key, **options)
    into = {"Bucket": bucket, "Key": key, "UploadId": begun["UploadId"], **(part_options or {})}
    if len(parts) > 1:
        s3.upload_part(PartNumber=2, Body=b"replaced", **into)
    done = [s3.upload_part(PartNumber=n, Body=part, **into) for n, part in enumerate(parts, 1)]
    listed = [
        {"PartNumber": n, "ETag": part["ETag"], "ChecksumCRC32": part["ChecksumCRC32"]}
        for n, part in enumerate(done, 1)
    ]
    return s3.complete_multipart_upload(MultipartUpload={"Parts": listed}, **into)


@pytest.mark.parametrize("mode", ["s3", "c"])
def test_objects_of_every_size_come_back_whole_and_by_ranges(s3, bucket, mode):
    for size in SIZES:
        key, body = f"k{size}", data(f"enc{size}", size)

        put = s3.put_object(Bucket=bucket, Key=key, Body=body, **MODES[mode])
        got = s3.get_object(Bucket=bucket, Key=key, **to_read(mode))

        assert got["Body"].read() == body
        assert got["ContentLength"] == size
        md5 = f'"{hashlib.md5(body).hexdigest()}"'
        assert (put["ETag"] == md5) == (mode == "s3") and got["ETag"] == put["ETag"]
        told = {"ServerSideEncryption"} if mode == "s3" else {"SSECustomerAlgorithm", "SSECustomerKeyMD5"}
        assert told <= put.keys() and told <= got.keys()
        edge = 256 * KIB - 16
        for first, last in [(0, 0), (size - 1, size - 1), (size // 2, size), (edge - 1, edge), (edge, edge)]:
            if 0 <= first < size:
                part = s3.get_object(Bucket=bucket, Key=key, Range=f"bytes={first}-{last}", **to_read(mode))
                assert part["Body"].read() == body[first : last + 1], (size, first, last)
    listed = s3.list_objects_v2(Bucket=bucket)["Contents"]
    assert {it["Key"]: it["Size"] for it in listed} == {f"k{size}": size for size in SIZES}


@pytest.mark.parametrize("mode", ["s3", "c"])
def test_an_uploaded_object_reads_by_ranges_and_parts(s3, bucket, mode):
    parts = [data(f"p{n}", size) for n, size in enumerate([5 * MIB, 5 * MIB + 12345, 77])]
    body = b"".join(parts)

    upload(s3, bucket, "k", parts, to_read(mode), **MODES[mode])

    read = {"Bucket": bucket, "Key": "k", **to_read(mode)}
    assert s3.get_object(**read)["Body"].read() == body
    for number, part in enumerate(parts, 1):
        assert s3.get_object(PartNumber=number, **read)["Body"].read() == part
    for first in [0, 5 * MIB - 3, 10 * MIB, len(body) - 90]:
        got = s3.get_object(Range=f"bytes={first}-{first + 600_000}", **read)["Body"].read()
        assert got == body[first : first + 600_001], first
    seen = s3.get_object_attributes(ObjectAttributes=["ObjectSize", "ObjectParts"], **read)
    assert seen["ObjectSize"] == len(body) and seen["ObjectParts"]["TotalPartsCount"] == 3


def test_a_clients_key_is_needed_for_whatever_reads_or_adds(s3, bucket):
    here = {"Bucket": bucket, "Key": "k"}
    s3.put_object(Body=b"text", **here, **OURS)

    for call in [s3.get_object, s3.head_object]:
        for wrong in [{}, OTHER]:
            refused(call, "InvalidRequest", "400", **here, **wrong)
    attributes = {"ObjectAttributes": ["ObjectSize"], **here}
    refused(s3.get_object_attributes, "InvalidRequest", **attributes)
    refused(s3.copy_object, "InvalidRequest", Bucket=bucket, Key="copy", CopySource=here)

    begun = s3.create_multipart_upload(ChecksumAlgorithm="CRC32", **here, **OURS)
    into = {"UploadId": begun["UploadId"], "PartNumber": 1, **here}
    for wrong in [{}, OTHER]:
        refused(s3.upload_part, "InvalidRequest", Body=b"part", **into, **wrong)
    part = s3.upload_part(Body=b"part", **into, **OURS)
    parts = {"Parts": [{"PartNumber": 1, "ETag": part["ETag"], "ChecksumCRC32": part["ChecksumCRC32"]}]}
    done = {"UploadId": begun["UploadId"], "MultipartUpload": parts, **here}
    for wrong in [{}, OTHER]:
        refused(s3.complete_multipart_upload, "InvalidRequest", **done, **wrong)
    s3.complete_multipart_upload(**done, **OURS)
    assert s3.get_object(**here, **OURS)["Body"].read() == b"part"

    s3.put_object(Bucket=bucket, Key="clear", Body=b"text")
    refused(s3.get_object, "InvalidRequest", Bucket=bucket, Key="clear", **OURS)


def test_headers_that_contradict_or_lack_something_are_refused(s3, bucket):
    here = {"Bucket": bucket, "Key": "k"}
    key = OURS["SSECustomerKey"]
    prefix = "x-amz-server-side-encryption"

    def put(headers, operation="PutObject", call=s3.put_object, code="InvalidArgument"):
        def add(params, **_):
            params["headers"].update(headers)

        s3.meta.events.register_first(f"before-call.s3.{operation}", add)
        try:
            answer = refused(call, code, "400", **here)
            assert key not in str(answer)
        finally:
            s3.meta.events.unregister(f"before-call.s3.{operation}", add)

    put({f"{prefix}-customer-algorithm": "AES256"})
    put({f"{prefix}-customer-key": key})
    put({f"{prefix}-customer-algorithm": "AES256", f"{prefix}-customer-key": key})
    wrong = base64.b64encode(bytes(16)).decode()
    whole = {f"{prefix}-customer-algorithm": "AES256", f"{prefix}-customer-key": key}
    put({**whole, f"{prefix}-customer-key-MD5": wrong})
    put({prefix: "AES192"})
    put({prefix: "AES256", f"{prefix}-aws-kms-key-id": "a"})
    put({f"{prefix}-aws-kms-key-id": "a"})
    s3.put_object(Body=b"text", **here)
    put({prefix: "AES256"}, "GetObject", s3.get_object)


@pytest.mark.parametrize("target", MODES)
@pytest.mark.parametrize("source", MODES)
def test_copies_are_encrypted_anew(s3, bucket, source, target):
    of_source = key_of("ours", "CopySourceSSECustomer") if source == "c" else {}
    for size in [3, 2 * MIB + 1]:
        body = data("copied", size)
        s3.put_object(Bucket=bucket, Key="from", Body=body, **MODES[source])
        origin = {"Bucket": bucket, "Key": "from"}

        s3.copy_object(Bucket=bucket, Key="to", CopySource=origin, **of_source, **MODES[target])

        got = s3.get_object(Bucket=bucket, Key="to", **to_read(target))
        assert got["Body"].read() == body
        assert ("ServerSideEncryption" in got) == (target == "s3" or (target == "none" and source != "none"))


def test_an_object_is_encrypted_by_a_copy_onto_itself(s3, bucket):
    here = {"Bucket": bucket, "Key": "k"}
    s3.put_object(Body=KNOWN, **here)

    s3.copy_object(CopySource=here, ServerSideEncryption="AES256", **here)

    got = s3.get_object(**here)
    assert got["Body"].read() == KNOWN and got["ServerSideEncryption"] == "AES256"
    s3.put_object_tagging(Tagging={"TagSet": [{"Key": "a", "Value": "b"}]}, **here)
    assert s3.get_object(**here)["Body"].read() == KNOWN


@pytest.mark.parametrize("mode", ["s3", "c"])
def test_a_form_uploads_an_encrypted_object(s3, bucket, mode):
    names = {
        "ServerSideEncryption": "x-amz-server-side-encryption",
        "SSECustomerAlgorithm": "x-amz-server-side-encryption-customer-algorithm",
        "SSECustomerKey": "x-amz-server-side-encryption-customer-key",
        "SSECustomerKeyMD5": "x-amz-server-side-encryption-customer-key-MD5",
    }
    asked = {names[name]: value for name, value in MODES[mode].items()}
    conditions = [{name: value} for name, value in asked.items()]
    form = s3.generate_presigned_post(bucket, "k", Fields=asked, Conditions=conditions)

    made = post(form["url"], form["fields"], KNOWN)

    assert made.status == 204, made.data
    assert asked.items() - {(names["SSECustomerKey"], OURS["SSECustomerKey"])} <= {
        (name, made.headers.get(name)) for name in asked
    }
    assert s3.get_object(Bucket=bucket, Key="k", **to_read(mode))["Body"].read() == KNOWN


def test_versions_keep_their_keys(s3, bucket):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    here = {"Bucket": bucket, "Key": "k"}
    made = {
        s3.put_object(Body=body, **here, **MODES[mode])["VersionId"]: (body, mode)
        for mode in ["s3", "none", "c"]
        for body in [b"small " + mode.encode(), data(mode, 300 * KIB)]
    }

    for version, (body, mode) in made.items():
        assert s3.get_object(VersionId=version, **here, **to_read(mode))["Body"].read() == body


def holders(cluster, text):
    """The files of all nodes that have this text."""
    files = [path for node in cluster.nodes for path in node.data_dir.rglob("*") if path.is_file()]
    return [path for path in files if text in path.read_bytes()]


def test_no_disk_has_an_encrypted_text_in_clear(new_cluster):
    cluster = new_cluster(3)
    s3 = cluster.nodes[0].s3()
    s3.create_bucket(Bucket="secret")
    s3.put_bucket_versioning(Bucket="secret", VersioningConfiguration={"Status": "Enabled"})
    mark = secrets.token_hex(16).encode()
    for mode in ["s3", "c"]:
        for size in [100, 100 * KIB, 2 * MIB]:
            body = (mark + KNOWN) * (size // 70 + 1)
            for _ in range(2):
                s3.put_object(Bucket="secret", Key=f"{mode}{size}", Body=body, **MODES[mode])
        upload(s3, "secret", mode, [(mark * 200_000)[: 5 * MIB], mark * 9], to_read(mode), **MODES[mode])
    control = secrets.token_hex(16).encode()
    s3.put_object(Bucket="secret", Key="clear", Body=control)

    cluster.kill_all()

    assert holders(cluster, control), "the search finds what is there"
    assert not holders(cluster, mark)
    assert not holders(cluster, OURS["SSECustomerKey"].encode())
    assert not holders(cluster, base64.b64decode(OURS["SSECustomerKey"]))


def test_a_bucket_encrypts_what_its_writers_leave_clear(s3, bucket):
    def set_to(**default):
        rules = [{"ApplyServerSideEncryptionByDefault": default, "BucketKeyEnabled": False}]
        s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": rules})
        found = s3.get_bucket_encryption(Bucket=bucket)["ServerSideEncryptionConfiguration"]
        assert found["Rules"] == rules

    here = {"Bucket": bucket, "Key": "k"}
    absent = "ServerSideEncryptionConfigurationNotFoundError"
    refused(s3.get_bucket_encryption, absent, Bucket=bucket)

    set_to(SSEAlgorithm="AES256")
    assert s3.put_object(Body=b"text", **here)["ServerSideEncryption"] == "AES256"
    assert s3.get_object(**here)["ServerSideEncryption"] == "AES256"
    upload(s3, bucket, "parts", [data("one", 5 * MIB), b"two"])
    assert s3.head_object(Bucket=bucket, Key="parts")["ServerSideEncryption"] == "AES256"
    assert "SSECustomerAlgorithm" in s3.put_object(Body=b"text", **here, **OURS)

    set_to(SSEAlgorithm="aws:kms", KMSMasterKeyID="nobody-made-it")
    refused(s3.put_object, "KMS.NotFoundException", Body=b"text", **here)

    s3.delete_bucket_encryption(Bucket=bucket)
    refused(s3.get_bucket_encryption, absent, Bucket=bucket)
    assert "ServerSideEncryption" not in s3.put_object(Body=b"text", **here)


def test_named_keys_are_made_rotated_and_retired(new_cluster):
    cluster = new_cluster(3)
    s3, cli = cluster.nodes[0].s3(), cluster.nodes[1].cli
    s3.create_bucket(Bucket="bbb")
    s3.create_bucket(Bucket="kept")
    s3.put_bucket_versioning(Bucket="kept", VersioningConfiguration={"Status": "Enabled"})
    named = {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "team"}
    refused(s3.put_object, "KMS.NotFoundException", Bucket="bbb", Key="k", Body=b"x", **named)

    cli("encryption", "create", "team")
    first = s3.put_object(Bucket="bbb", Key="k", Body=b"first", **named)
    assert first["ServerSideEncryption"] == "aws:kms" and first["SSEKMSKeyId"] == "team"
    assert first["ETag"] != f'"{hashlib.md5(b"first").hexdigest()}"'
    big = data("big", 2 * MIB)
    s3.put_object(Bucket="bbb", Key="big", Body=big, ServerSideEncryption="AES256")
    versions = [s3.put_object(Bucket="kept", Key="k", Body=body, **named)["VersionId"] for body in (b"1", big)]
    cli("encryption", "rotate", "team")
    cli("encryption", "rotate")
    s3.put_object(Bucket="bbb", Key="second", Body=b"second", **named)
    assert "generation 1" in cli("object", "history", "bbb", "k").stdout
    assert "generation 2" in cli("object", "history", "bbb", "second").stdout

    assert cli("encryption", "retire", "team", "1", check=False).returncode != 0
    assert "and rewrapped 4." in cli("encryption", "rewrap").stdout
    for name in ("team", "default"):
        cli("encryption", "retire", name, "1", "--lose-what-it-opens")
    for key, body in {"k": b"first", "second": b"second", "big": big}.items():
        assert s3.get_object(Bucket="bbb", Key=key)["Body"].read() == body
    for version, body in zip(versions, (b"1", big)):
        assert s3.get_object(Bucket="kept", Key="k", VersionId=version)["Body"].read() == body

    cli("encryption", "rotate", "team")
    cli("encryption", "retire", "team", "2", "--lose-what-it-opens")
    for node in cluster.nodes:
        refused(node.s3().get_object, "KMS.NotFoundException", Bucket="bbb", Key="k")


def test_one_setting_encrypts_everything_new(new_cluster):
    cluster = new_cluster(3)
    s3 = cluster.nodes[0].s3()
    s3.create_bucket(Bucket="bbb")
    for kv in ("siblings", "strong"):
        cluster.nodes[0].cli("bucket", "create", kv, "--kv", kv)
    mark = secrets.token_hex(16).encode()

    cluster.nodes[2].cli("encryption", "on")

    for node in cluster.nodes:
        assert node.s3().put_object(Bucket="bbb", Key="k", Body=mark)["ServerSideEncryption"] == "AES256"
    rules = s3.get_bucket_encryption(Bucket="bbb")["ServerSideEncryptionConfiguration"]["Rules"]
    assert rules[0]["ApplyServerSideEncryptionByDefault"] == {"SSEAlgorithm": "AES256"}
    for bucket in ("siblings", "strong"):
        # The operator's buckets belong to nobody, so the key is granted them.
        cluster.nodes[0].cli("key", "grant", cluster.key[0], bucket, "--owner")
        assert Kv(cluster.nodes[0]).ask("PUT", bucket, "k", mark * 3).status in (200, 204)
        read = Kv(cluster.nodes[1]).ask("GET", bucket, "k")
        assert read.status == 200 and read.body == mark * 3
        assert str(len(mark) * 3) in Kv(cluster.nodes[1]).ask("GET", bucket).body.decode()

    # What only a retired generation opens can still be replaced and deleted.
    cluster.nodes[0].cli("encryption", "rotate")
    cluster.nodes[0].cli("encryption", "rewrap", "--bucket", "bbb")
    cluster.nodes[0].cli("encryption", "retire", "default", "1", "--lose-what-it-opens")
    for bucket in ("siblings", "strong"):
        kv = Kv(cluster.nodes[2])
        assert kv.ask("PUT", bucket, "k", b"new", kv.get(bucket, "k").context).status in (200, 204)
        assert kv.ask("GET", bucket, "k").body == b"new"
        assert kv.ask("DELETE", bucket, "k").status in (200, 204)
        cluster.nodes[0].cli("bucket", "delete", bucket)

    cluster.nodes[0].cli("encryption", "off")
    assert "ServerSideEncryption" not in s3.put_object(Bucket="bbb", Key="clear", Body=b"clear text")
    cluster.kill_all()
    assert holders(cluster, b"clear text") and not holders(cluster, mark)
    cluster.restart()
    assert s3.get_object(Bucket="bbb", Key="k")["Body"].read() == mark
