"""A node that cannot start says why and how to mend it; one that can is soon of use."""

import os
import signal
import socket
import ssl
import subprocess
import time

import pytest
from botocore.exceptions import ClientError

from cluster import BINARY, Cluster, clean_environment, free_port, until
from content import MIB


@pytest.fixture
def node():
    """A node of a cluster that was not started."""
    cluster = Cluster(1)
    cluster.nodes[0].write_config()
    yield cluster.nodes[0]
    cluster.close()


def run(*arguments, patience=20, **environment):
    """Runs the binary, which shall end by itself; gives its code and all it said."""
    done = subprocess.run(
        [BINARY, *map(str, arguments)],
        env=clean_environment(**environment),
        capture_output=True,
        text=True,
        timeout=patience,
        check=False,
    )
    return done.returncode, done.stdout + done.stderr


def refuses(node, *words, **environment):
    code, said = run("server", "--config", node.config, **environment)
    assert code not in (0, 101, None) and code > 0, said
    for word in words:
        assert word in said, said
    assert "panicked" not in said
    return said


def change(node, old, new):
    text = node.config.read_text()
    assert old in text
    node.config.write_text(text.replace(old, new, 1))


def test_a_configuration_that_is_not_there_is_named(node):
    node.config.unlink()

    refuses(node, str(node.config), "No such file")


def test_an_unknown_key_is_an_error_that_names_the_nearest(node):
    change(node, "capacity =", "capasity =")

    refuses(node, "quorate.toml:4", "capasity", "did you mean 'capacity'?")


def test_an_unknown_section_is_an_error_that_names_the_nearest(node):
    change(node, "[admin]", "[admim]")

    refuses(node, "admim", "did you mean 'admin'?")


def test_an_unknown_variable_is_an_error(node):
    refuses(node, "QUORATE_NODE__NAMES", QUORATE_NODE__NAMES="x")


def test_a_configuration_that_is_not_toml_is_named_with_its_line(node):
    change(node, 'name = "n1"', 'name = "n1')

    refuses(node, "quorate.toml")


def test_a_missing_secret_is_named(node):
    change(node, f'secret = "{node.cluster.secret}"\n', "")

    refuses(node, "cluster.secret")


@pytest.mark.parametrize(
    ("old", "new", "words"),
    [
        ('capacity = "10GiB"', 'capacity = "10 bananas"', ("quorate.toml:4", "10 bananas")),
        ('zone = "zone-1"', 'zone = ""', ("zone",)),
        ('name = "n1"', 'name = "a b"', ("name",)),
        ('root_domains = ["localhost"', 'root_domains = ["http://x/"', ("root_domains",)),
    ],
)
def test_a_value_that_cannot_be_used_is_named(node, old, new, words):
    change(node, old, new)

    refuses(node, *words)


def test_a_secret_file_that_is_not_there_is_named(node, tmp_path):
    change(node, f'secret = "{node.cluster.secret}"', f'secret_file = "{tmp_path}/none"')

    refuses(node, f"{tmp_path}/none")


@pytest.mark.parametrize("port", ["s3_port", "tls_port", "admin_port", "peer_port"])
def test_a_port_that_is_taken_is_named(node, port):
    number = getattr(node, port)
    kind = socket.SOCK_DGRAM if port == "peer_port" else socket.SOCK_STREAM
    with socket.socket(socket.AF_INET, kind) as taken:
        taken.bind(("127.0.0.1", number))
        if kind == socket.SOCK_STREAM:
            taken.listen()

        refuses(node, f"127.0.0.1:{number}", "in use")


def test_a_data_folder_that_cannot_be_written_is_named(node, tmp_path):
    if os.geteuid() != 0:
        folder = tmp_path / "read-only"
        folder.mkdir(mode=0o500)
        change(node, str(node.data_dir), str(folder / "data"))
        refuses(node, str(folder))
        return
    # Root may write everywhere but to a file system that is mounted read-only.
    folder = tmp_path / "read-only"
    folder.mkdir()
    mount = ["mount", "-t", "tmpfs", "-o", "ro,size=1m", "quorate-e2e", str(folder)]
    if subprocess.run(mount, capture_output=True, check=False).returncode:
        pytest.skip("no read-only file system can be mounted here")
    try:
        change(node, str(node.data_dir), str(folder / "data"))
        refuses(node, str(folder), "ead-only")
    finally:
        subprocess.run(["umount", "-l", str(folder)], check=False)


def test_a_data_folder_that_is_a_file_is_named(node, tmp_path):
    (tmp_path / "file").write_text("x")
    change(node, str(node.data_dir), str(tmp_path / "file"))

    refuses(node, str(tmp_path / "file"))


def test_a_second_process_on_the_same_folder_is_refused(node):
    node.start()
    for port in ("s3_port", "tls_port", "kv_port", "kv_tls_port", "admin_port", "peer_port"):
        # Other ports, so that only the folder is in the way.
        kind = socket.SOCK_DGRAM if port == "peer_port" else socket.SOCK_STREAM
        text = node.config.read_text()
        node.config.write_text(text.replace(str(getattr(node, port)), str(free_port(kind))))

    refuses(node, str(node.data_dir))

    assert node.alive() and node.healthy("live")


def test_a_node_that_would_tell_peers_elsewhere_a_loopback_address_is_refused(node):
    node.write_config(peers=["192.0.2.7:9002"])

    refuses(node, "127.0.0.1", "/etc/hosts", "peer.advertise")


def test_no_arguments_and_unknown_arguments_get_usage():
    for arguments in ([], ["servr"], ["server", "--confg", "x"]):
        code, said = run(*arguments)
        assert code != 0 and "Usage" in said, said


def test_a_configuration_can_be_checked_without_a_start(node):
    code, said = run("config", "check", node.config)
    assert code == 0 and "node.capacity = 10 GiB (10737418240 bytes)" in said
    change(node, "capacity =", "capasity =")
    code, said = run("config", "check", node.config)
    assert code != 0 and "capacity" in said


def test_the_first_credential_can_be_made_as_soon_as_the_cluster_is_founded():
    for turn in range(3):
        cluster = Cluster(3)
        try:
            for one in cluster.nodes:
                one.write_config()
                one.start(wait=None)
            for one in cluster.nodes:
                one.wait("live")
            cluster.nodes[0].cli("cluster", "init", "--expect", "3")
            for one in cluster.nodes:
                one.wait("ready")

            made = cluster.nodes[turn].cli("key", "create", "first", "-o", "json", check=False)

            assert made.returncode == 0, f"turn {turn}: {made.stderr}\n{cluster.tails()}"
        finally:
            cluster.close()


def test_a_cluster_is_founded_by_all_its_nodes_and_founding_it_again_does_no_harm():
    cluster = Cluster(2)
    try:
        first, second = cluster.nodes
        first.write_config()
        first.start()
        assert "--expect N" in first.cli("status", check=False).stdout
        alone = first.cli("cluster", "init", "--expect", "1", check=False)
        assert alone.returncode == 1 and "cluster.peers lists 1 more" in alone.stderr, alone
        early = first.cli("cluster", "init", "--expect", "2", "--wait", "2", check=False)
        assert "waiting for 1 more node: 1 of 2 up (n1 at 127.0.0.1:" in early.stderr, early

        second.write_config()
        change(second, 'name = "n2"', 'name = "n1"')
        second.start()
        copied = first.cli("cluster", "init", "--expect", "2", check=False)
        assert copied.returncode == 1 and "two nodes are named n1, at 127.0.0.1:" in copied.stderr, copied
        second.stop()
        second.write_config()
        second.start()
        for node in (first, second, first):
            node.cli("cluster", "init", "--expect", "2")
        other = first.cli("cluster", "init", "--expect", "3", check=False)
        assert other.returncode == 1 and "a node count of 2, not 3" in other.stderr, other
    finally:
        cluster.close()


def test_a_renewed_certificate_is_shown_without_a_restart(node):
    node.start()

    def shown():
        return ssl.get_server_certificate(("127.0.0.1", node.tls_port))

    before = shown()
    for file in node.certificate.parent.iterdir():
        file.unlink()
    node.process.send_signal(signal.SIGHUP)

    until(lambda: shown() != before, 10, lambda: f"the old one is shown; {node.tail()}")
    assert node.alive()


def test_one_node_alone_is_a_cluster_and_keeps_its_objects():
    cluster = Cluster(1)
    try:
        node = cluster.start().nodes[0]
        client = node.s3()
        client.create_bucket(Bucket="one")
        client.put_object(Bucket="one", Key="k", Body=b"x" * MIB)
        node.stop()
        node.start(wait="ready")

        assert client.get_object(Bucket="one", Key="k")["Body"].read() == b"x" * MIB

        # Its credentials are sealed under the secret that it had.
        node.stop()
        node.write_config(secret="another secret of 16 bytes")
        node.start()
        assert not node.healthy("ready")
        assert "restart the nodes with their original cluster.secret" in node.cli("status", check=False).stdout
        with pytest.raises(ClientError) as refused:
            client.list_buckets()
        assert refused.value.response["ResponseMetadata"]["HTTPStatusCode"] == 503
    finally:
        cluster.close()


def test_a_node_that_starts_without_its_peers_waits_some_seconds_for_its_vote(new_cluster):
    cluster = new_cluster(3)
    for node in cluster.nodes:
        node.kill()
    began = time.monotonic()

    cluster.nodes[0].start(wait="ready")

    assert time.monotonic() - began >= 5
