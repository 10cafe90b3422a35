"""Two clusters that are joined as the sites `east` and `west`, with links between them that tests can delay or cut."""

import asyncio
import json
import secrets
import threading
import time

from botocore.exceptions import BotoCoreError, ClientError

from cluster import free_port, until

PATIENCE = 90


class Link:
    """A TCP proxy on loopback in front of one port. It delays every byte by `one_way` seconds."""

    def __init__(self, port, one_way=0.0):
        self.target, self.one_way, self.port = port, one_way, free_port()
        self.endpoint = f"http://127.0.0.1:{self.port}"
        self.is_cut, self.writers = False, set()
        self.loop = asyncio.new_event_loop()
        # The loop runs only in its own thread, because Playwright may already run one in this thread.
        threading.Thread(target=self.loop.run_forever, daemon=True).start()
        listening = asyncio.start_server(self._accept, "127.0.0.1", self.port)
        self.server = asyncio.run_coroutine_threadsafe(listening, self.loop).result(PATIENCE)

    async def _accept(self, reader, writer):
        writers = {writer}
        try:
            if not self.is_cut:
                # The handshake of a new connection takes one round trip.
                await asyncio.sleep(2 * self.one_way)
                far_reader, far_writer = await asyncio.open_connection("127.0.0.1", self.target)
                writers.add(far_writer)
                self.writers |= writers
                await asyncio.gather(self._relay(reader, far_writer), self._relay(far_reader, writer))
        except OSError:
            pass
        finally:
            self.writers -= writers
            for each in writers:
                each.close()

    async def _relay(self, reader, writer):
        queue = asyncio.Queue(256)

        async def receive():
            try:
                while data := await reader.read(1 << 16):
                    await queue.put((time.monotonic() + self.one_way, data))
            except OSError:
                pass
            await queue.put((0, b""))

        receiving = asyncio.create_task(receive())
        try:
            while True:
                due, data = await queue.get()
                await asyncio.sleep(max(0, due - time.monotonic()))
                if not data or self.is_cut:
                    return
                writer.write(data)
                await writer.drain()
        finally:
            receiving.cancel()
            writer.close()

    def cut(self):
        self.is_cut = True
        self.loop.call_soon_threadsafe(lambda: [writer.close() for writer in list(self.writers)])

    def close(self):
        self.cut()
        self.loop.call_soon_threadsafe(self.server.close)


class SitePair:
    """Joins two running clusters. The credential of the first one is used at both sites."""

    def __init__(self, east, west, round_trip=0.0):
        self.clusters = {"east": east, "west": west}
        self.east, self.west = east.nodes[0], west.nodes[0]
        links = {name: [Link(n.s3_port, round_trip / 2) for n in it.nodes] for name, it in self.clusters.items()}
        self.links = links["east"] + links["west"]
        own = [argument for link in links["east"] for argument in ("--local-url", link.endpoint)]
        consent = ["--site-admin-url", self.west.admin_url, "--site-token", west.token]
        urls = [link.endpoint for link in links["west"]]
        self.east.cli("site", "add", "west", *urls, *consent, "--local-name", "east", *own)
        west.key = east.key

    def cut(self):
        for link in self.links:
            link.cut()

    def heal(self):
        for link in self.links:
            link.is_cut = False

    def close(self):
        for link in self.links:
            link.close()

    def new_bucket(self, *flags):
        """Creates a bucket at `east`. With flags for `quorate bucket set`, it waits until the copies are complete."""
        name = f"t-{secrets.token_hex(6)}"
        self.east.s3().create_bucket(Bucket=name)
        if flags:
            self.east.cli("bucket", "set", name, *flags)
            self.await_copies(name, ["ready"])
        return name

    def await_copies(self, bucket, states):
        for node in (self.east, self.west):
            eventually(lambda n=node: copy_states(n, bucket) == states, f"the copies of {bucket} are {states}")


def eventually(condition, what):
    until(lambda: condition() or time.sleep(0.1), PATIENCE, lambda: f"timed out waiting until {what}")


def report(node, *command):
    return json.loads(node.cli(*command, "-o", "json").stdout)


def placement(node, bucket):
    return next((it for it in report(node, "site", "buckets") if it["bucket"] == bucket), None)


def copy_states(node, bucket):
    found = placement(node, bucket)
    return found and [copy["state"] for copy in found["copies"]]


def read(s3, bucket, key):
    """Returns the data of an object, None if it does not exist, or the error of a failed request."""
    try:
        return s3.get_object(Bucket=bucket, Key=key)["Body"].read()
    except ClientError as error:
        return None if error.response["Error"]["Code"] == "NoSuchKey" else error
    except BotoCoreError as error:
        return error


def contents(s3, bucket):
    """Returns the ETag of every key."""
    pages = s3.get_paginator("list_objects_v2").paginate(Bucket=bucket)
    return {it["Key"]: it["ETag"] for page in pages for it in page.get("Contents", [])}


class Writers:
    """Threads that write new keys. Like an SDK, each thread retries a failed request for a while."""

    def __init__(self, clients, bucket, pause=0.02, size=64):
        self.clients, self.bucket, self.pause, self.size = clients, bucket, pause, size
        # The ETag and the time of the acknowledgement, by key.
        self.acknowledged, self.failures, self.longest = {}, [], 0.0
        self.stopping = threading.Event()
        self.threads = [threading.Thread(target=self._write, args=(n,)) for n in range(len(clients))]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.stopping.set()
        for thread in self.threads:
            thread.join()

    def await_more(self, count):
        wanted = len(self.acknowledged) + count
        eventually(lambda: len(self.acknowledged) >= wanted, f"{count} more writes are acknowledged")

    def etags(self):
        return {key: etag for key, (etag, _) in self.acknowledged.items()}

    def _write(self, number):
        while not self.stopping.wait(self.pause):
            key, body, started = secrets.token_hex(8), secrets.token_bytes(self.size), time.monotonic()
            while not self._put(number, key, body) and time.monotonic() < started + PATIENCE:
                time.sleep(0.2)
            self.longest = max(self.longest, time.monotonic() - started)

    def _put(self, number, key, body):
        """Returns whether the request needs no retry."""
        try:
            etag = self.clients[number].put_object(Bucket=self.bucket, Key=key, Body=body)["ETag"]
        except BotoCoreError:
            return False
        except ClientError as error:
            # SDKs do not retry client errors.
            is_final = error.response["ResponseMetadata"]["HTTPStatusCode"] < 500
            self.failures += [error] * is_final
            return is_final
        self.acknowledged[key] = (etag, time.monotonic())
        return True
