"""pyiceberg with the credentials that a catalog issues for one table."""

import json
import os
import pathlib
import subprocess

import pytest

from cluster import Cluster, clean_environment
from iam_accounts import Account, allow

pytestmark = pytest.mark.lengthy

TABLES_PYTHON = pathlib.Path(os.environ.get("E2E_TABLES", "/nowhere")) / "bin/python"
ICEBERG_WRITER = """
import json, sys, pyarrow
from pyiceberg.catalog.sql import SqlCatalog
catalog = SqlCatalog("tests", **json.loads(sys.argv[1]))
catalog.create_namespace("db")
rows = pyarrow.table({"row": ["a", "b"]})
catalog.create_table("db.orders", rows.schema, location=sys.argv[2] + "/orders").append(rows)
print(catalog.load_table("db.orders").scan().to_arrow()["row"].to_pylist())
try:
    catalog.create_table("db.salaries", rows.schema, location=sys.argv[2] + "/salaries")
except OSError as error:
    print(error)
"""


@pytest.mark.needs("tables")
def test_pyiceberg_writes_one_table_with_credentials_for_its_prefix(cluster: Cluster, tmp_path: pathlib.Path) -> None:
    account = Account(cluster.nodes[0])
    bucket = account.bucket()
    arn = f"arn:aws:s3:::{bucket}"
    listing = {**allow("s3:ListBucket", arn), "Condition": {"StringLike": {"s3:prefix": "orders/*"}}}
    key = account.narrow(account.key, allow("s3:*", f"{arn}/orders/*"), listing)
    settings = {
        "uri": f"sqlite:///{tmp_path}/catalog.db",
        "s3.endpoint": account.node.endpoint,
        "s3.region": "us-east-1",
        **dict(zip(("s3.access-key-id", "s3.secret-access-key", "s3.session-token"), key, strict=True)),
    }

    command = [str(TABLES_PYTHON), "-c", ICEBERG_WRITER, json.dumps(settings), f"s3://{bucket}"]
    environment = clean_environment(AWS_EC2_METADATA_DISABLED="true")
    result = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120, check=False)

    assert result.stdout.startswith("['a', 'b']\n") and "denied" in result.stdout.lower(), result
    listed = account.s3.list_objects_v2(Bucket=bucket, Delimiter="/")["CommonPrefixes"]
    assert listed == [{"Prefix": "orders/"}]
