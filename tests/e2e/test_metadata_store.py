"""The metadata store of a real node: its open file budget, its blob files and its metrics."""

from cluster import until
from content import KIB, data


def test_open_files_follow_the_limit_and_blob_files_can_be_switched(new_cluster):
    node = new_cluster(1).nodes[0]
    node.s3().create_bucket(Bucket="rows")
    bodies = {}

    def restart(blob_files):
        node.stop()
        node.variables = {"QUORATE_STORE__BLOB_FILES": blob_files}
        node.start(wait="ready", files=8192)

    def put(key):
        bodies[key] = data(key, 4 * KIB)
        node.s3().put_object(Bucket="rows", Key=key, Body=bodies[key])

    # Each start flushes the rows of the previous run.
    put("in a table")
    restart("false")
    assert not list(node.data_dir.glob("meta/*.blob"))
    put("in a blob file")
    restart("true")
    assert list(node.data_dir.glob("meta/*.blob"))
    restart("false")

    for key, body in bodies.items():
        assert node.s3().get_object(Bucket="rows", Key=key)["Body"].read() == body
    until(lambda: node.metric("quorate_store_open_files_max") == 1024, 30, node.tail)
    assert node.metric("quorate_store_files") > 0
    assert node.metric("quorate_store_row_reads_total") > 0
