"""The delivery of events to real Kafka, NATS and RabbitMQ servers."""

import base64
import concurrent.futures
import json
import pathlib
from typing import Any

import pytest

from brokers import LOGIN, PASSWORD, Kafka, Nats, NatsClient, RabbitMq
from cluster import Node, free_port, until
from issuer import certificates
from receivers import DELIVERY_SECONDS, object_of, subscribe, target, wait_for_target

pytestmark = pytest.mark.lengthy
needs_nats = pytest.mark.needs("nats")
KEYS = [f"key {n}" for n in range(6)]


@pytest.fixture(scope="module")
def node(new_module_cluster):
    return new_module_cluster().nodes[0]


@pytest.fixture
def single(new_cluster: Any) -> Any:
    """Returns the only node of a cluster, which therefore makes every delivery."""
    return new_cluster(1).nodes[0]


def write(node, bucket, sizes):
    s3 = node.s3()
    for size in sizes:
        for key in KEYS:
            s3.put_object(Bucket=bucket, Key=key, Body=b"x" * size)


def receive_in_order(messages, fetch, sizes):
    """Adds fetched messages until each key has an event of each size, and checks their order."""

    def sizes_by_key():
        objects = [object_of(it) for it in messages if it["Records"]]
        return {key: list(dict.fromkeys(it["size"] for it in objects if it["key"] == key)) for key in KEYS}

    def is_complete():
        messages.extend(fetch())
        return all(len(found) >= len(sizes) for found in sizes_by_key().values())

    until(is_complete, DELIVERY_SECONDS, lambda: str(sizes_by_key()))
    assert sizes_by_key() == dict.fromkeys(KEYS, sizes)


def probe(node, name, url, *flags):
    """Adds a target and returns the error of its test, if any."""
    target(node, "add", name, url, *flags)
    return json.loads(node.cli("target", "test", name, "-o", "json", check=False).stdout)["error"]


def wait_for_error(node, bucket, text=""):
    return wait_for_target(node, bucket, lambda it: it["last_error"] and text in it["last_error"])


@pytest.mark.needs("kafka")
def test_kafka_receives_the_events_from_before_its_start_and_after_its_crash(node, tmp_path):
    kafka, server, messages, partitions = pytest.importorskip("kafka"), Kafka(tmp_path), [], set()
    bucket = subscribe(node, f"kafka://127.0.0.1:{server.port}/events")

    def consume(sizes):
        consumer = kafka.KafkaConsumer(bootstrap_servers=f"127.0.0.1:{server.port}", auto_offset_reset="earliest")
        wait_for_target(node, bucket, lambda it: it["pending"] == 0)
        consumer.subscribe(["events"])

        def fetch():
            records = [record for batch in consumer.poll(500).values() for record in batch]
            partitions.update((record.key.decode(), record.partition) for record in records)
            return [json.loads(record.value) for record in records]

        receive_in_order(messages, fetch, sizes)
        consumer.close()

    write(node, bucket, [1, 2])
    wait_for_error(node, bucket, "Kafka")
    with server.started():
        consume([1, 2])
        secure, trust = f"127.0.0.1:{server.tls_port}/tests", ("--ca-file", server.ca)
        assert probe(node, "sasl-plain", f"kafka+tls://{LOGIN}{secure}", *trust) is None
        assert probe(node, "sasl-scram", f"kafka+tls://{LOGIN}{secure}?sasl=scram-sha-512", *trust) is None
        error = probe(node, "sasl-wrong", f"kafka+tls://writer:hunter2@{secure}", *trust)
        assert error and "hunter2" not in error + node.log_text()
    write(node, bucket, [3])
    wait_for_error(node, bucket)
    with server.started():
        consume([1, 2, 3])
    assert sorted(key for key, _ in partitions) == [f"{bucket}/{key}" for key in KEYS]


@pytest.mark.needs("kafka")
@pytest.mark.parametrize(
    ("rate", "message_bytes", "count"),
    [(20_000, 1 << 20, 600), (1_000, 1 << 20, 40), (5_000, 1_500, 100)],
    ids=["short-throttles", "long-throttles", "small-batches"],
)
def test_a_kafka_quota_delays_events_without_duplicating_them(
    node: Node, tmp_path: pathlib.Path, rate: int, message_bytes: int, count: int
) -> None:
    kafka, server, s3, received = pytest.importorskip("kafka"), Kafka(tmp_path), node.s3(), []
    with server.started():
        bucket = subscribe(node, f"kafka://127.0.0.1:{server.port}/events")
        until(lambda: node.cli("target", "test", bucket, check=False).returncode == 0, 60, lambda: "no topic")
        server.configure("clients", "quorate", f"producer_byte_rate={rate}")
        server.configure("topics", "events", f"max.message.bytes={message_bytes}")
        address = f"127.0.0.1:{server.port}"
        consumer = kafka.KafkaConsumer("events", bootstrap_servers=address, auto_offset_reset="earliest")

        def fetch() -> bool:
            received.extend(it.key for batch in consumer.poll(1000).values() for it in batch if it.key)
            assert len(received) == len(set(received))
            return len(received) == count

        with concurrent.futures.ThreadPoolExecutor(16) as pool:
            list(pool.map(lambda n: s3.put_object(Bucket=bucket, Key=str(n), Body=b""), range(count)))
        until(fetch, 2 * DELIVERY_SECONDS, lambda: f"received {len(received)}")
        wait_for_target(node, bucket, lambda it: it["pending"] == 0)
        assert fetch()
        consumer.close()


@pytest.mark.needs("kafka")
def test_events_follow_a_kafka_partition_to_its_new_leader(node: Node, tmp_path: pathlib.Path) -> None:
    kafka, first, messages = pytest.importorskip("kafka"), Kafka(tmp_path), []
    (tmp_path / "second").mkdir()
    second, address = Kafka(tmp_path / "second", first), f"127.0.0.1:{first.port}"

    def write_and_receive(sizes: list[int]) -> None:
        write(node, bucket, sizes[-1:])
        consumer = kafka.KafkaConsumer("events", bootstrap_servers=address, auto_offset_reset="earliest")
        receive_in_order(
            messages, lambda: [json.loads(it.value) for batch in consumer.poll(500).values() for it in batch], sizes
        )
        consumer.close()

    with first.started():
        with second.started():
            admin = kafka.KafkaAdminClient(bootstrap_servers=address)
            admin.create_topics([kafka.admin.NewTopic("events", -1, -1, replica_assignments={0: [2, 1]})])
            admin.close()
            bucket = subscribe(node, f"kafka://127.0.0.1:{second.port},{address}/events")
            write_and_receive([1])
        write_and_receive([1, 2])


@needs_nats
def test_jetstream_stores_each_event_once_across_a_crash(node, tmp_path):
    server, messages = Nats(tmp_path, f'jetstream {{ store_dir: "{tmp_path}/data" }}'), []

    def fetch():
        stored = client.request("STREAM.MSG.GET.events", {"seq": len(messages) + 1}).get("message")
        assert not stored or b"Nats-Msg-Id" in base64.b64decode(stored["hdrs"])
        return [json.loads(base64.b64decode(stored["data"]))] if stored else []

    with server.started():
        client, address = NatsClient(server.port), f"nats://127.0.0.1:{server.port}"
        assert "error" not in client.request("STREAM.CREATE.events", {"name": "events", "subjects": ["s3.>"]})
        bucket = subscribe(node, f"{address}/s3.events")
        write(node, bucket, [1, 2])
        receive_in_order(messages, fetch, [1, 2])
        assert "no JetStream stream" in probe(node, "no-stream", f"{address}/other")
        client.request("STREAM.CREATE.small", {"name": "small", "subjects": ["small"], "max_msg_size": 8})
        assert "JetStream rejected" in probe(node, "small", f"{address}/small")
    write(node, bucket, [3])
    wait_for_error(node, bucket)
    with server.started():
        client = NatsClient(server.port)
        receive_in_order(messages, fetch, [1, 2, 3])
        assert not fetch() and len(messages) == 3 * len(KEYS)


@needs_nats
def test_nats_without_jetstream_passes_events_to_subscribers(node, tmp_path):
    server = Nats(tmp_path)
    with server.started():
        client = NatsClient(server.port)
        client.subscribe("events")
        bucket = subscribe(node, f"nats://127.0.0.1:{server.port}/events?jetstream=auto")
        write(node, bucket, [1, 2])
        receive_in_order([], lambda: [client.receive()], [1, 2])
        wait_for_target(node, bucket, lambda it: it["pending"] == 0)
        assert "jetstream=auto" in probe(node, "unconfirmed", f"nats://127.0.0.1:{server.port}/events")


@needs_nats
def test_nats_with_tls_and_permissions(node, tmp_path):
    ca, certificate, key = certificates(tmp_path)
    user = f'{{ user: writer, password: "{PASSWORD}", permissions: {{ publish: {{ deny: "denied" }} }} }}'
    tls = f'tls {{ cert_file: "{certificate}", key_file: "{key}" }}'
    server = Nats(tmp_path, f"{tls}\nauthorization {{ users: [{user}] }}")
    address = f"127.0.0.1:{server.port}"
    with server.started():
        assert probe(node, "nats-tls", f"nats+tls://{LOGIN}{address}/events?jetstream=off", "--ca-file", ca) is None
        unheard = f"nats+tls://{LOGIN}{address}/events?jetstream=auto"
        assert "no stream or subscriber" in probe(node, "nats-unheard", unheard, "--ca-file", ca)
        assert "certificate" in probe(node, "nats-untrusted", f"nats+tls://{LOGIN}{address}/events")
        assert "authorization" in probe(node, "nats-wrong", f"nats+tls://writer:x@{address}/events", "--ca-file", ca)
        assert "ermissions" in probe(node, "nats-denied", f"nats+tls://{LOGIN}{address}/denied", "--ca-file", ca)


@pytest.mark.needs("rabbitmq")
def test_rabbitmq_keeps_unroutable_events_pending_and_survives_a_crash(node, tmp_path):
    pika, server, messages = pytest.importorskip("pika"), RabbitMq(tmp_path), []
    address = f"amqp://{LOGIN}127.0.0.1:{server.port}"

    def connect():
        return pika.BlockingConnection(pika.URLParameters(f"{address}/%2F?heartbeat=0")).channel()

    def fetch(queue="events"):
        _, properties, body = channel.basic_get(queue, auto_ack=True)
        assert not body or (properties.delivery_mode, properties.content_type) == (2, "application/json")
        return [json.loads(body)] if body else []

    with server.started():
        channel, bucket = connect(), subscribe(node, f"{address}?exchange=amq.topic&routing_key=s3.events")
        write(node, bucket, [1, 2])
        wait_for_error(node, bucket, "unroutable")
        channel.queue_declare("events", durable=True, arguments={"x-max-length": 1000})
        channel.queue_bind("events", "amq.topic", "s3.#")
        receive_in_order(messages, fetch, [1, 2])

        assert probe(node, "existing-queue", f"{address}/?queue=events") is None
        secure = f"amqps://{LOGIN}127.0.0.1:{server.tls_port}?queue=new"
        assert probe(node, "amqp-tls", secure, "--ca-file", server.ca) is None
        assert fetch("new")[0]["Event"] == "s3:TestEvent"
        assert "NOT_FOUND" in probe(node, "no-exchange", f"{address}?exchange=missing")
        error = probe(node, "amqp-wrong", f"amqp://writer:hunter2@127.0.0.1:{server.port}?queue=events")
        assert error and "hunter2" not in error + node.log_text()
    write(node, bucket, [3])
    wait_for_error(node, bucket)
    with server.started():
        channel = connect()
        receive_in_order(messages, fetch, [1, 2, 3])


@needs_nats
@pytest.mark.parametrize("leaf_store", [False, True], ids=["plain-leaf", "leaf-with-jetstream"])
def test_events_wait_for_the_hub_of_a_nats_leaf_node(single: Node, tmp_path: pathlib.Path, leaf_store: bool) -> None:
    node = single
    (tmp_path / "leaf").mkdir()
    address, store = f"127.0.0.1:{free_port()}", 'jetstream {{ store_dir: "{0}/{1}", domain: {1} }}\n'.format
    hub = Nats(tmp_path, store(tmp_path, "hub") + f'leafnodes {{ listen: "{address}" }}')
    remote = f'leafnodes {{ remotes: [{{ url: "nats://{address}" }}] }}'
    leaf = Nats(tmp_path / "leaf", (store(tmp_path, "leaf") if leaf_store else "") + remote)

    def write_and_start_hub(size: int) -> None:
        write(node, bucket, [size])
        report = wait_for_target(node, bucket, lambda it: "(key '" in (it["last_error"] or ""))
        with hub.started():
            wait_for_target(node, bucket, lambda it: it["pending"] == 0)
            stream = NatsClient(hub.port).request("STREAM.INFO.events", {})
            assert stream["state"]["messages"] == size * len(KEYS), report

    with hub.started():
        assert "error" not in NatsClient(hub.port).request("STREAM.CREATE.events", {"name": "events"})
    with leaf.started():
        bucket = subscribe(node, f"nats://127.0.0.1:{leaf.port}/events?jetstream=auto")
        assert "no stream or subscriber" in node.cli("target", "test", bucket, check=False).stdout
        write_and_start_hub(1)
        # A subscriber at the leaf must not take the place of the stream, even for a restarted node.
        subscriber = NatsClient(leaf.port)
        subscriber.subscribe("events")
        node.stop()
        node.start(wait="ready")
        write_and_start_hub(2)


@pytest.mark.needs("rabbitmq")
def test_a_rabbitmq_disk_alarm_adds_no_connections_or_duplicates(single: Node, tmp_path: pathlib.Path) -> None:
    node, pika, server = single, pytest.importorskip("pika"), RabbitMq(tmp_path)
    address, s3 = f"amqp://{LOGIN}127.0.0.1:{server.port}", node.s3()
    with server.started():
        server.control("set_disk_free_limit", "1000000GB")
        bucket = subscribe(node, f"{address}?queue=events")
        s3.put_object(Bucket=bucket, Key="k", Body=b"")
        # The error appears once the first publish has timed out.
        error = wait_for_error(node, bucket)["last_error"]
        write(node, bucket, [1])
        assert node.cli("target", "test", bucket, check=False).returncode == 1
        connections = server.control("list_connections", "--silent", "state").split()
        server.control("set_disk_free_limit", "1MB")
        wait_for_target(node, bucket, lambda it: it["pending"] == 0)

        channel = pika.BlockingConnection(pika.URLParameters(f"{address}/%2F")).channel()
        count = channel.queue_declare("events", passive=True).method.message_count
    assert (connections, count) == (["blocked"], 1 + len(KEYS))
    assert "alarm" in error
