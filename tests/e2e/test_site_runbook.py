"""The disaster-recovery runbook, played under load on two three-node sites that are 30 ms apart.

Run it with `make e2e E2E_ARGS="-s test_site_runbook.py"` to see the replication lag. RUNBOOK_SECONDS sets the length of
the measurement, and RUNBOOK_WRITERS the number of clients, each of which writes up to 20 objects per second.
"""

import os
import secrets
import statistics
import time

import pytest

from site_pair import SitePair, Writers, contents, copy_states, eventually, read, report

ROUND_TRIP = 0.030
SECONDS = float(os.environ.get("RUNBOOK_SECONDS", "20"))
WRITERS = int(os.environ.get("RUNBOOK_WRITERS", "4"))


def measure_lag(home, copy, bucket):
    """Returns the times from the acknowledgement of a write until a read at the copy returns it."""
    lags, end = [], time.monotonic() + SECONDS
    while time.monotonic() < end or len(lags) < 10:
        key = f"probe/{secrets.token_hex(8)}"
        home.put_object(Bucket=bucket, Key=key, Body=bytes(4096))
        acknowledged = time.monotonic()
        while not isinstance(read(copy, bucket, key), bytes):
            assert time.monotonic() < acknowledged + 90, f"{key} was not replicated"
            time.sleep(0.01)
        lags.append(time.monotonic() - acknowledged)
    return lags


def timed(node, *command):
    started = time.monotonic()
    result = report(node, *command)
    print(f"quorate {' '.join(command)}: {time.monotonic() - started:.1f} s")
    return result


@pytest.mark.alone
def test_site_is_killed_failed_over_and_brought_back_under_load(new_cluster):
    east, west = new_cluster(3), new_cluster(3)
    sites = SitePair(east, west, ROUND_TRIP)
    bucket = sites.new_bucket("--copies", "west", "--stale-reads", "true")
    # Half of the clients use each site.
    nodes = [(east, west)[n % 2].nodes[n // 2 % 3] for n in range(WRITERS)]

    with Writers([node.s3() for node in nodes], bucket, pause=0.05, size=4096) as writers:
        started = time.monotonic()
        lags = measure_lag(east.nodes[1].s3(), west.nodes[1].s3(), bucket)
        rate = (len(writers.acknowledged) + len(lags)) / (time.monotonic() - started)
        cuts = statistics.quantiles(lags, n=100, method="inclusive")
        print(f"\nlag of {len(lags)} probes at {rate:.0f} PUT/s: p50 {cuts[49]:.3f} s, p99 {cuts[98]:.3f} s")

        east.kill_all()
        killed, clock_offset = time.monotonic(), time.time() - time.monotonic()
        (plan,) = timed(sites.west, "site", "failover", "east", "--force")["buckets"]
        survived = contents(sites.west.s3(), bucket)
        missing = [at for key, (_, at) in dict(writers.acknowledged).items() if at < killed and key not in survived]
        print(f"acknowledged writes that were missing after the failover: {len(missing)}")
        assert all((at + clock_offset) * 1000 >= plan["replicated_until_unix_ms"] for at in missing)
        writers.await_more(50)

        east.restart()
        eventually(lambda: copy_states(sites.west, bucket) == ["ready"], "the former home has rejoined")
        writers.await_more(20)
        writers.longest = 0.0
        timed(sites.west, "site", "switch", bucket, "--to", "east")
        writers.await_more(20)
        print(f"longest PUT during the failback: {writers.longest:.1f} s")

    assert not writers.failures
    assert not any(it["lost_changes"] for it in report(sites.east, "site", "list")["sites"])
    for cluster in (east, west):
        s3 = cluster.nodes[2].s3()
        eventually(lambda s3=s3: writers.etags().items() <= contents(s3, bucket).items(), "no write is missing")
    assert timed(sites.east, "site", "verify", bucket)[0]["copies"][0]["differing_keys"] == 0
    sites.close()
