"""The clients of a popular object share its disk reads."""

import random
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest

from cluster import Cluster
from content import MIB

pytestmark = pytest.mark.lengthy


@pytest.mark.parametrize(("cache", "least", "most"), [("128MiB", 1, 1.7), ("0", 7, 9)])
def test_clients_with_different_ranges_share_one_read(
    new_cluster: Callable[..., Cluster], cache: str, least: float, most: float
) -> None:
    node = new_cluster(1, more_config=f'[limits]\nread_cache = "{cache}"\n').nodes[0]
    # The body has two extents.
    s3, body = node.s3(), random.Random(1).randbytes(72 * MIB)
    s3.create_bucket(Bucket="films")
    s3.put_object(Bucket="films", Key="k", Body=body, ServerSideEncryption="AES256")
    # The downloads must overlap, however the threads are scheduled.
    started = threading.Barrier(8, timeout=60)
    before = node.metric("quorate_store_segment_bytes_read_total")

    def download(client: int) -> None:
        position, end = client * 700_001, len(body) - client * 300_007
        response = s3.get_object(Bucket="films", Key="k", Range=f"bytes={position}-{end - 1}")
        started.wait()
        for chunk in response["Body"].iter_chunks(MIB):
            assert body.startswith(chunk, position), position
            position += len(chunk)
        assert position == end

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(download, range(8)))

    assert least <= (node.metric("quorate_store_segment_bytes_read_total") - before) / len(body) <= most
    s3.put_object(Bucket="films", Key="k", Body=body[1 : 5 * MIB])
    assert s3.get_object(Bucket="films", Key="k")["Body"].read() == body[1 : 5 * MIB]
