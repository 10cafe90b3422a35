"""Members come and go while clients read and write."""

import json
import threading
import time

import pytest
from botocore.exceptions import BotoCoreError, ClientError

from cluster import until
from content import MIB, data
from load import Load

RACED_KEYS = 20


class Race:
    """Two writers that count up the same keys, each only where its read is still true."""

    def __init__(self, clients, bucket):
        self.bucket = bucket
        self.keys = [f"count/{n:02d}" for n in range(RACED_KEYS)]
        self.acknowledged = dict.fromkeys(self.keys, 0)
        self.in_doubt = dict.fromkeys(self.keys, 0)
        self.failures = []
        self._lock = threading.Lock()
        self._ending = threading.Event()
        for key in self.keys:
            clients[0].put_object(Bucket=bucket, Key=key, Body=b"0", IfNoneMatch="*")
        self.threads = []
        self.clients = clients

    def through(self, clients):
        """Goes on through these."""
        self.clients = clients
        return self

    def __enter__(self):
        self._ending.clear()
        self.threads = [threading.Thread(target=self.run, args=(one,)) for one in self.clients]
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self._ending.set()
        for thread in self.threads:
            thread.join()

    def run(self, client):
        while not self._ending.is_set():
            for key in self.keys:
                self.count_up(client, key)

    def count_up(self, client, key):
        try:
            found = client.get_object(Bucket=self.bucket, Key=key)
            count = int(found["Body"].read()) + 1
        except (ClientError, BotoCoreError) as error:
            self.failures.append(repr(error))
            return
        kept = self.acknowledged
        try:
            client.put_object(
                Bucket=self.bucket, Key=key, Body=str(count).encode(), IfMatch=found["ETag"]
            )
        except (ClientError, BotoCoreError) as error:
            code = getattr(error, "response", {}).get("Error", {}).get("Code")
            if code in ("PreconditionFailed", "ConditionalRequestConflict"):
                return
            self.failures.append(repr(error))
            kept = self.in_doubt
        with self._lock:
            kept[key] += 1

    def must_be_right(self, client):
        """Each count is what was acknowledged, and at most what is in doubt more."""
        for key in self.keys:
            count = int(client.get_object(Bucket=self.bucket, Key=key)["Body"].read())
            least = self.acknowledged[key]
            assert least <= count <= least + self.in_doubt[key], (key, count, least, self.in_doubt[key])


def must_be_rare(failures, done):
    """A request that is under way when its owners change may have to be sent again: clients' libraries do so."""
    others = [failure for failure in failures if "ServiceUnavailable" not in str(failure)]
    assert others == []
    assert len(failures) * 100 <= done, failures[:5]


def members(node):
    layout = json.loads(node.cli("layout", "show", "-o", "json").stdout)
    return sorted(member["name"] for member in layout["members"])


@pytest.mark.alone
def test_one_node_grows_to_three_and_its_founder_leaves(new_cluster):
    cluster = new_cluster(1)
    founder = cluster.nodes[0]
    clients = [founder.s3(), founder.s3()]
    clients[0].create_bucket(Bucket="load")
    clients[0].create_bucket(Bucket="later")
    with Load(clients, "load", threads=3) as load, Race(clients, "load") as race:
        second, third = cluster.more(2)
        cluster.change(founder, "add", "n2", "n3")
        assert members(third) == ["n1", "n2", "n3"]
    assert load.wrong == []
    must_be_rare(load.failures + race.failures, load.done)
    assert load.audit([node.s3() for node in cluster.nodes]) == []
    race.must_be_right(third.s3())

    others = [second.s3(), third.s3()]
    with Load(others, "later", threads=3) as later, race.through(others):
        (fourth,) = cluster.more()
        cluster.change(second, "replace", "n1", "n4")
        founder.stop()
        assert members(fourth) == ["n2", "n3", "n4"]
    assert later.wrong == []
    must_be_rare(later.failures + race.failures, load.done + later.done)
    third.kill()
    assert later.audit([second.s3(), fourth.s3()]) == []
    race.must_be_right(fourth.s3())


@pytest.mark.alone
def test_a_killed_node_is_replaced_under_load(new_cluster):
    cluster = new_cluster(3)
    first, second, third = cluster.nodes
    clients = [first.s3(), second.s3()]
    clients[0].create_bucket(Bucket="load")
    with Load(clients, "load", threads=3) as load, Race(clients, "load") as race:
        third.kill()
        (fourth,) = cluster.more()
        cluster.change(first, "replace", "n3", "n4")
        assert members(fourth) == ["n1", "n2", "n4"]
    assert load.wrong == []
    second.kill()
    survivors = [first.s3(), fourth.s3()]
    assert load.audit(survivors) == []
    race.must_be_right(fourth.s3())

    # The disk of the one that was given up harms nothing when it comes back.
    second.start(wait="ready")
    third.start(wait=None)
    assert load.audit([first.s3(), second.s3(), fourth.s3()]) == []
    assert not third.healthy("ready")


def test_a_newcomer_fetches_no_faster_than_it_may(new_cluster):
    cluster = new_cluster(1, more_config='[repair]\nfetch_rate = "2MiB"')
    founder = cluster.nodes[0]
    client = founder.s3()
    client.create_bucket(Bucket="paced")
    for number in range(40):
        client.put_object(Bucket="paced", Key=str(number), Body=data(str(number), MIB // 2))
    (newcomer,) = cluster.more()

    began = time.monotonic()
    founder.cli("node", "add", "n2", "--yes", "--force")
    until(lambda: newcomer.metric("quorate_fetched_bytes_total") >= 20 * MIB, 90, newcomer.tail)

    # The last four fetches pause after their bytes have come.
    assert time.monotonic() - began >= 18 / 2
