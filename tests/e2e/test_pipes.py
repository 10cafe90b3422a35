"""The bytes of large objects go between nodes by TCP where they can, and by QUIC where they cannot."""

import socket

import pytest

from cluster import Cluster, until
from content import MIB, data

PIPED = "quorate_peer_tcp_bytes_total"


@pytest.fixture
def unstarted():
    cluster = Cluster(3)
    yield cluster
    cluster.close()


def with_bucket(cluster):
    s3 = cluster.nodes[0].s3()
    s3.create_bucket(Bucket="films")
    return s3


def puts_until(s3, is_so):
    """Puts one more object until it is so, and gives their keys."""
    keys = []

    def one_more():
        keys.append(str(len(keys)))
        s3.put_object(Bucket="films", Key=keys[-1], Body=data(keys[-1], 3 * MIB))
        return is_so()

    until(one_more, 60, lambda: f"it is not so after {len(keys)} puts")
    return keys


def assert_whole(node, keys):
    for key in keys:
        assert node.s3().get_object(Bucket="films", Key=key)["Body"].read() == data(key, 3 * MIB)


def test_copies_go_by_tcp_also_to_a_node_that_was_killed_and_has_returned(new_cluster):
    cluster = new_cluster(3)
    s3, (first, second, third) = with_bucket(cluster), cluster.nodes
    puts_until(s3, lambda: min(second.metric(PIPED), third.metric(PIPED)) > 6 * MIB)
    assert first.metric("quorate_peer_tcp_connections") >= 2

    third.kill()
    puts_until(s3, lambda: True)
    third.start(wait="ready")
    cluster.wait_until_connected()
    keys = puts_until(s3, lambda: third.metric(PIPED) > 6 * MIB)

    first.kill()
    assert_whole(third, keys)


def test_nodes_whose_tcp_port_is_taken_or_not_wanted_get_their_copies_by_quic(unstarted):
    first, second, third = unstarted.nodes
    third.variables = {"QUORATE_PEER__TCP": "false"}
    with socket.create_server(("127.0.0.1", second.peer_port)):
        s3 = with_bucket(unstarted.start())

        keys = puts_until(s3, lambda: first.metric("quorate_peer_tcp_dials_total") >= 2)

        def have_all():
            return all(node.metric("quorate_peer_bytes_total") > len(keys) * 3 * MIB for node in (second, third))

        until(have_all, 30, unstarted.tails)

    assert [node.metric(PIPED) for node in unstarted.nodes] == [0, 0, 0]
    assert "free the port and restart the node" in second.log_text()
    with pytest.raises(ConnectionRefusedError), socket.socket() as probe:
        probe.connect(("127.0.0.1", third.peer_port))
    first.kill()
    assert_whole(third, keys)
