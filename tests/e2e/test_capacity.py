"""The arithmetic of benchmarks/capacity.py, and the manual's copy of its results. No node is started."""

import dataclasses
import math
import pathlib
import random
import re
import runpy
import subprocess
import sys

import pytest

ROOT = pathlib.Path(__file__).resolve().parents[2]
SCRIPT = ROOT / "benchmarks" / "capacity.py"
MODULE = runpy.run_path(str(SCRIPT))
Inputs, Plan, Scheme = MODULE["Inputs"], MODULE["Plan"], MODULE["Scheme"]
YEAR = 365.25 * 86400
# A billion objects of 1 MB, on nodes with 50 TB of usable space that fetch 100 MB/s.
ROUND = Inputs(
    petabytes=1, objects=1e9, disks=10, disk_terabytes=10, fill=0.5, zones=3, segment_live=1,
    pack_mib=50e6 / 2**20, pack_live=0.75, fetch_mib=100e6 / 2**20, disk_failures=0.01, node_failures=0,
)


def run(*arguments):
    return subprocess.run([sys.executable, SCRIPT, *arguments], capture_output=True, text=True, check=False)


def test_replicas():
    plan = Plan(ROUND, Scheme.parse("3"))

    assert (plan.raw_bytes, plan.nodes, plan.clusters, plan.partitions) == (3e15, 60, 1, 4096)
    assert plan.rows == pytest.approx(50e6 * 6)
    assert plan.scrub_rate == pytest.approx(5e12 / (12.6 * 86400))
    assert plan.disk_rebuild == pytest.approx(50_000)
    assert plan.node_rebuild == pytest.approx(1800 + 500_000 / 19)
    assert plan.object_loss == pytest.approx(3 * 0.01 * (0.01 * 50_000 / YEAR) ** 2, rel=1e-6, abs=0)
    assert plan.any_loss == pytest.approx(4096 * 3 * 0.1 * (0.1 * 50_000 / YEAR) ** 2, rel=1e-4, abs=0)


def test_small_objects_are_packed_and_peers_share_the_k_reads_of_a_rebuild() -> None:
    plan = Plan(ROUND, Scheme.parse("4+2"))

    assert (plan.raw_bytes, plan.nodes) == (pytest.approx(2e15), 40)
    assert plan.rows == pytest.approx((2 * 5e9 + 4 * 6 * 1e15 / 0.75 / 50e6) / 40)
    assert plan.disk_rebuild == pytest.approx(50_000)
    assert plan.node_rebuild == pytest.approx(1800 + 500_000 * 5 / 39)


@pytest.mark.parametrize("disks", [12, 24])
def test_defaults_restore_a_full_disk_within_a_day_and_give_eleven_nines(disks: int) -> None:
    plan = Plan(Inputs(disks=disks, fill=1, segment_live=1), Scheme.parse("10+4"))

    assert plan.disk_rebuild < 24 * 3600
    assert plan.object_loss < 1e-11


def test_concurrency_limits_the_rebuild_of_small_extents() -> None:
    inputs = dataclasses.replace(ROUND, objects=1e10, disks=2, disk_terabytes=50)

    assert Plan(inputs, Scheme.parse("3")).disk_rebuild == pytest.approx(25e12 / (4 * 1e5 / 0.4), rel=0.01)


def test_the_only_disk_of_a_node_is_rebuilt_by_the_other_nodes() -> None:
    plan = Plan(dataclasses.replace(ROUND, disks=1, disk_terabytes=100), Scheme.parse("3"))

    assert plan.disk_rebuild == pytest.approx(1800 + 50e12 / (19 * 4e6 / 0.42), rel=0.01)


def test_constants_match_the_code() -> None:
    code = "".join(path.read_text() for path in (ROOT / "src" / "blob").rglob("*.rs"))

    for name in ("FETCHES_PER_DISK", "FETCHES_MIN", "FETCHES_MAX"):
        assert f"const {name}: usize = {MODULE[name]};" in code
    assert f"const STRIPES_MAX: u32 = {MODULE['REBUILD_STRIPES']};" in code
    assert f"const IN_FLIGHT_KIB_MAX: u32 = {MODULE['IN_FLIGHT_KIB_MAX'] >> 10} << 10;" in code
    assert f"const RATE_PER_FETCH: ByteCount = ByteCount::mib({MODULE['RATE_PER_FETCH'] >> 20});" in code
    assert f"const DEFAULT_RATE_WITH_CLIENTS: ByteCount = ByteCount::mib({Inputs().fetch_mib});" in code


def test_dead_bytes_in_segments_take_space_but_are_not_rebuilt() -> None:
    plan = Plan(dataclasses.replace(ROUND, segment_live=0.5), Scheme.parse("3"))

    assert (plan.raw_bytes, plan.disk_rebuild) == (6e15, pytest.approx(25_000))


def test_large_objects_have_their_own_extents():
    plan = Plan(dataclasses.replace(ROUND, objects=1e7), Scheme.parse("4+2"))

    assert (plan.raw_bytes, plan.extents) == (1.5e15, 2e7)


def test_more_than_440_nodes_form_several_clusters():
    plan = Plan(dataclasses.replace(ROUND, petabytes=10, objects=1e10), Scheme.parse("3"))

    assert (plan.nodes, plan.clusters, plan.cluster_nodes) == (600, 2, 300)


def test_loss_formula_matches_a_simulation_of_failures():
    scheme, repair, years = Scheme(4, 2), 0.01, 100_000
    randomness, now, repaired, fatal = random.Random(1), 0.0, [0.0] * scheme.width, 0
    while now < years:
        now += randomness.expovariate(scheme.width)
        repaired[randomness.randrange(scheme.width)] = now + repair
        fatal += sum(time > now for time in repaired) > scheme.parity

    assert math.isclose(fatal / years, MODULE["fatal_failures"](scheme, 1, repair), rel_tol=0.2)


def test_requests_need_a_majority_of_the_record_and_enough_of_the_body() -> None:
    inputs = dataclasses.replace(ROUND, disk_failures=0, node_downtime=0.1)
    replicated, coded = (Plan(inputs, Scheme.parse(it)) for it in ("3", "4+2"))
    two_of_three, three_of_five, three_of_six = 0.028, 0.00856, 0.01585

    assert replicated.failed_reads == pytest.approx(two_of_three + 0.1**3)
    assert coded.failed_reads == pytest.approx(three_of_five + three_of_six)
    assert coded.failed_writes == pytest.approx(three_of_five + two_of_three)


@pytest.mark.parametrize(("scheme", "zones"), [("3", 3), ("4+2", 3), ("10+4", 4), ("2+2", 3)])
def test_fewest_zones_with_which_one_may_be_down(scheme: str, zones: int) -> None:
    assert [Plan(Inputs(zones=it), Scheme.parse(scheme)).survives_zone for it in (zones - 1, zones)] == [False, True]


def test_the_busiest_resource_decides_how_many_nodes_the_load_needs() -> None:
    inputs = dataclasses.replace(ROUND, reads=6000, writes=2000, seek_ms=10, transfer_mib=100e6 / 2**20)
    plan = Plan(inputs, Scheme.parse("3"))

    # Each of the 600 disks has 20 transfers per second, with 10 ms for the seek and 10 ms for the data.
    assert plan.disk_busy == pytest.approx(0.4 + plan.scrub_rate / 100e6)
    assert (plan.network_gbit, plan.nodes_for_load) == (pytest.approx(18 * 8 / 60), 39)
    assert Plan(dataclasses.replace(inputs, network_gbit=1), plan.scheme).nodes_for_load == 206


def test_a_packed_object_is_replicated_read_and_encoded() -> None:
    plan = Plan(dataclasses.replace(ROUND, reads=0, writes=1), Scheme.parse("4+2"))

    assert plan.load.moved == pytest.approx(3e6 + 1e6 + 1.5e6)


def test_manual_shows_the_results_of_the_script():
    page = (ROOT / "docs" / "operations" / "capacity-planning.md").read_text()

    assert run().stdout in page
    variants = re.findall(r"^\|[^|]+\| `(--.+)` (\|.+)$", page, re.MULTILINE)
    assert len(variants) == 5
    for arguments, nines in variants:
        assert f"| Nines of durability {nines.replace('*', '')}" in run(*arguments.split()).stdout, arguments


@pytest.mark.parametrize("arguments", ["--fill 1.5", "--objects 0", "--disks nan", "--objects 1e15", "1+2", "0"])
def test_invalid_input_is_rejected(arguments):
    result = run(*arguments.split())

    assert (result.returncode, result.stdout) == (2, "")
