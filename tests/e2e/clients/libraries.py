"""What analysts' libraries do with a bucket: libraries.py LIBRARY ENDPOINT BUCKET CERTIFICATE.

Prints what it found, as JSON.
"""

import glob
import json
import os
import sys

ENDPOINT, BUCKET, CERTIFICATE = sys.argv[2:]
KEY, SECRET = os.environ["AWS_ACCESS_KEY_ID"], os.environ["AWS_SECRET_ACCESS_KEY"]
REGION = "us-east-1"
ROWS = 300_000
MIB = 1 << 20


def pyarrow():
    """A partitioned data set, written and filtered; AWS's C++ SDK is beneath."""
    import pyarrow
    from pyarrow import dataset, fs

    files = fs.S3FileSystem(
        access_key=KEY,
        secret_key=SECRET,
        endpoint_override=ENDPOINT,
        region=REGION,
        tls_ca_file_path=CERTIFICATE,
        allow_bucket_creation=True,
    )
    files.create_dir(BUCKET)
    table = pyarrow.table({"id": range(ROWS), "part": [n % 3 for n in range(ROWS)]})
    root = f"{BUCKET}/numbers"
    dataset.write_dataset(
        table, root, filesystem=files, format="parquet", partitioning=["part"],
        partitioning_flavor="hive",
    )
    read = dataset.dataset(root, filesystem=files, partitioning="hive")
    found = read.to_table(filter=(dataset.field("part") == 1) & (dataset.field("id") < 100))
    with files.open_output_stream(f"{BUCKET}/stream") as stream:
        for _ in range(11):
            stream.write(b"a" * MIB)
    files.move(f"{BUCKET}/stream", f"{BUCKET}/moved")
    with files.open_input_file(f"{BUCKET}/moved") as moved:
        moved.seek(11 * MIB - 2)
        end = moved.read(10).decode()
    names = [i.path for i in files.get_file_info(fs.FileSelector(BUCKET)) if i.is_file]
    files.delete_dir(root)
    return {
        "filtered": found.num_rows,
        "end": end,
        "files": names,
        "left": files.get_file_info(root).type == fs.FileType.NotFound,
    }


def duckdb():
    """SQL over parquet files in the bucket, by the extension httpfs."""
    import duckdb
    import duckdb_extension_httpfs

    base = os.path.dirname(duckdb_extension_httpfs.__file__)
    extension = glob.glob(f"{base}/**/httpfs.duckdb_extension", recursive=True)[0]
    sql = duckdb.connect(config={"allow_unsigned_extensions": "true"})
    sql.execute(f"LOAD '{extension}'")
    sql.execute(f"SET ca_cert_file = '{CERTIFICATE}'")
    scheme, _, host = ENDPOINT.partition("://")
    sql.execute(
        f"CREATE SECRET (TYPE s3, KEY_ID '{KEY}', SECRET '{SECRET}', REGION '{REGION}', "
        f"ENDPOINT '{host}', URL_STYLE 'path', USE_SSL {scheme == 'https'})"
    )
    root = f"s3://{BUCKET}/numbers"
    rows = f"SELECT n AS id, n % 3 AS part, md5(n::VARCHAR) AS sum FROM range({ROWS}) t(n)"
    sql.execute(f"COPY ({rows}) TO '{root}' (FORMAT parquet, PARTITION_BY part)")
    sql.execute(f"COPY ({rows}) TO 's3://{BUCKET}/whole ü.csv' (FORMAT csv)")
    parquet = f"read_parquet('{root}/*/*.parquet', hive_partitioning = true)"
    count, total = sql.execute(f"SELECT count(*), sum(id) FROM {parquet} WHERE part = 1").fetchone()
    lines = sql.execute(f"SELECT count(*) FROM 's3://{BUCKET}/whole ü.csv'").fetchone()[0]
    parts = sql.execute(f"SELECT count(*) FROM glob('{root}/**')").fetchone()[0]
    return {"count": count, "sum": int(total), "lines": lines, "parted": parts >= 3}


def s3fs():
    """A file system for pandas and dask, over botocore."""
    import s3fs

    files = s3fs.S3FileSystem(
        key=KEY,
        secret=SECRET,
        endpoint_url=ENDPOINT,
        client_kwargs={"region_name": REGION, "verify": CERTIFICATE},
    )
    files.mkdir(BUCKET)
    files.pipe({f"{BUCKET}/a/{n}": b"%d" % n for n in range(20)})
    with files.open(f"{BUCKET}/big", "wb", block_size=5 * MIB) as big:
        for _ in range(11):
            big.write(b"b" * MIB)
    with files.open(f"{BUCKET}/big", "ab") as big:
        big.write(b"end")
    with files.open(f"{BUCKET}/big") as big:
        big.seek(-4, os.SEEK_END)
        end = big.read().decode()
    files.copy(f"{BUCKET}/a/7", f"{BUCKET}/b/ü 7")
    files.mv(f"{BUCKET}/a/8", f"{BUCKET}/b/8")
    found = {
        "end": end,
        "size": files.size(f"{BUCKET}/big"),
        "globbed": len(files.glob(f"{BUCKET}/a/1*")),
        "listed": files.find(f"{BUCKET}/b"),
        "read": files.cat_file(f"{BUCKET}/b/ü 7").decode(),
    }
    files.rm(BUCKET, recursive=True)
    return {**found, "left": files.exists(BUCKET)}


def opendal():
    """Apache OpenDAL, which signs and speaks by itself; the bucket is there already."""
    import opendal

    bucket = opendal.Operator(
        "s3",
        bucket=BUCKET,
        endpoint=ENDPOINT,
        region=REGION,
        access_key_id=KEY,
        secret_access_key=SECRET,
    )
    bucket.write("a/small", b"small", content_type="text/plain", user_metadata={"a": "b"})
    bucket.write("a/ü 1", b"1", if_not_exists=True)
    try:
        bucket.write("a/ü 1", b"2", if_not_exists=True)
        refused = False
    except opendal.exceptions.ConditionNotMatch:
        refused = True
    with bucket.open("big", "wb", chunk=5 * MIB) as big:
        for _ in range(11):
            big.write(b"c" * MIB)
    bucket.copy("a/ü 1", "copy")
    with bucket.open("big", "rb") as big:
        big.seek(11 * MIB - 2)
        end = big.read().decode()
    for line in (b"one ", b"two"):
        bucket.write("log", line, append=True)
    appended = bucket.read("log").decode()
    bucket.delete("log")
    stat = bucket.stat("a/small")
    found = {
        "refused": refused,
        "appended": appended,
        "end": end,
        "type": stat.content_type,
        "read": bucket.read("copy").decode(),
        "listed": sorted(entry.path for entry in bucket.list("", recursive=True)),
    }
    bucket.remove_all("")
    return {**found, "left": len(list(bucket.scan("")))}


LIBRARIES = {"pyarrow": pyarrow, "duckdb": duckdb, "s3fs": s3fs, "opendal": opendal}
print(json.dumps(LIBRARIES[sys.argv[1]]()), flush=True)
# Threads of some of these libraries end a program that ends in order with an abort.
os._exit(0)
