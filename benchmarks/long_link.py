"""A link of some length between the nodes of a local cluster, without help from the kernel.

Each node is moved to another port, and a relay takes its place. What arrives at one node's place leaves from the
sender's place, so all nodes keep the addresses by which they know each other.
"""

import collections
import contextlib
import multiprocessing
import select
import socket
import struct
import time

import contenders

MOVED_BY = 5
# udp(7): many packets with one call, each way.
UDP_SEGMENT, UDP_GRO = 103, 104


def place_at(port):
    place = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    place.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 << 20)
    place.setsockopt(socket.SOL_UDP, UDP_GRO, 1)
    place.bind(("127.0.0.1", port))
    return place


def relay(ports, one_way):
    places = {port: place_at(port) for port in ports}
    held = collections.deque()
    while True:
        select.select(places.values(), [], [], max(0, held[0][0] - time.monotonic()) if held else None)
        for port, place in places.items():
            with contextlib.suppress(BlockingIOError):
                while True:
                    data, notes, _, (_, sender) = place.recvmsg(1 << 16, 64, socket.MSG_DONTWAIT)
                    sizes = [(socket.SOL_UDP, UDP_SEGMENT, struct.pack("H", *struct.unpack("i", note[2]))) for note in notes]
                    held.append((time.monotonic() + one_way, places[sender - MOVED_BY], data, sizes, port + MOVED_BY))
        while held and held[0][0] <= time.monotonic():
            _, place, data, sizes, port = held.popleft()
            place.sendmsg([data], sizes, 0, ("127.0.0.1", port))


@contextlib.contextmanager
def between_nodes(environment, round_trip):
    """Starts the local cluster again, with so many seconds for a round trip between any two nodes."""
    contenders.output(contenders.CLUSTER, "stop", env=environment)
    files = sorted((contenders.ROOT / ".local").glob("node-*/quorate.toml"))
    ports = [9002 + 10 * node for node in range(len(files))]
    for file, port in zip(files, ports):
        listen = 'listen = "127.0.0.1:{}"'.format
        file.write_text(file.read_text().replace(listen(port), listen(port + MOVED_BY)))
    process = multiprocessing.Process(target=relay, args=(ports, round_trip / 2))
    process.start()
    try:
        contenders.output(contenders.CLUSTER, "start", env=environment)
        yield
    finally:
        process.kill()
        process.join()
