"""The verdicts, the chart and the published pages of benchmarks/sustained.py. No node is started."""

import pathlib
import shutil
import sys
from types import SimpleNamespace
from unittest import mock
from xml.etree import ElementTree

import pytest

# The benchmarks import each other by names that test modules may also have.
with mock.patch.object(sys, "path", [str(pathlib.Path(__file__).resolve().parents[2] / "benchmarks"), *sys.path]):
    with mock.patch.dict(sys.modules):
        sys.modules.pop("kv", None)
        import chart
        import pages
        import sustained
        import sustained_results as results
        import sustained_stores as stores


def sample(seconds, cpu_seconds):
    return results.Sample(seconds, cpu_seconds, disk_bytes=2**30, memory_bytes=2**20, read_bytes=0)


def run(requests, later_cpu_seconds, unfinished=()):
    """Returns a run that used ten CPU seconds during its load."""
    load = {
        "seconds": 10,
        "measured": [{"operation": "put", "operations": requests, "mib_per_second": 50}],
        "errors": {"503 SlowDown": 2, "damaged": 1},
        "latency_ms": {"p99": 7},
        "client": {"cpu_us_per_operation": 30},
        "timeline": [{"seconds": 10, "operations_per_second": requests / 10, "p99_ms": 7}],
    }
    during, after = [sample(it, 50 + it) for it in range(11)], [sample(40, 60 + later_cpu_seconds)]
    return results.Run("1.0", load, {"errors": {"damaged": 3}}, during, after, list(unfinished))


@pytest.mark.parametrize(("values", "turnover", "verdict"), [
    ([min(100 + 5 * it, 200) for it in range(40)], 3, "level"),
    ([100 + it % 5 * 20 for it in range(40)], 3, "level"),
    (list(range(100, 200)), 1, "growing"),
    (list(range(100, 110)), 0.1, "run too short"),
    ([100] * 3, 3, "run too short"),
])
def test_trends(values, turnover, verdict):
    assert results.trend(values, turnover).startswith(verdict)


@pytest.mark.parametrize(("busy_until", "queued_until", "waited", "left"), [
    (0, 0, 60, []),
    (100, 0, 120, []),
    (0, 600, 600, []),
    (0, 9999, 900, ["garbage"]),
    (9999, 0, 900, ["not idle"]),
])
def test_the_wait_needs_an_idle_store_with_empty_queues(monkeypatch, busy_until, queued_until, waited, left):
    slept = []
    monkeypatch.setattr(sustained, "time", SimpleNamespace(sleep=slept.append, monotonic=lambda: sum(slept)))
    cluster = SimpleNamespace(backlogs=lambda: {"garbage"} if sum(slept) < queued_until else set())
    driver = sustained.Driver(cluster, sustained.parse_options([]))
    driver.sample = lambda: sample(sum(slept), min(sum(slept), busy_until))

    samples, found = driver.settle(60)

    assert (samples[-1].seconds, found) == (waited, left)


def test_only_backlogs_with_work_are_named():
    metrics = 'quorate_backlog_size{backlog="garbage"} 12\nquorate_backlog_size{backlog="outbox"} 0\n'
    assert stores.backlogs_in(metrics) == {"garbage"}


def test_unfinished_work_never_favors_quorate():
    finished, unfinished = run(1000, 0), run(1000, 10, ["garbage"])
    assert "used at least 2.00 times" in results.comparison({"Quorate": finished, "Garage": unfinished})
    assert "not comparable" in results.comparison({"Quorate": unfinished, "Garage": finished})


def test_a_stall_leaves_a_gap_in_the_chart():
    svg = chart.draw_lines({"p99": {"a & b": [(0, 0), (1, 4), (2, None), (3, 2), (4, 2)]}})
    assert ElementTree.fromstring(svg).find(".//{*}path").get("d") == "M0 160L90 0M270 80L360 80"


def test_the_headline_counts_background_work_and_shows_a_loss(tmp_path, monkeypatch):
    (tmp_path / "images").mkdir()
    for name in ("README", "MANUAL"):
        monkeypatch.setattr(pages, name, shutil.copy(getattr(pages, name), tmp_path / name))
    options = sustained.parse_options(["--publish=commit abc", f"--output={tmp_path}"])

    for _ in range(2):
        sustained.present({"Quorate": run(4000, 30), "MinIO": run(2000, 0)}, ["Garage"], options)
    for section in ("short", "encrypted"):
        pages.replace_section(pages.MANUAL, section, [])

    readme = " ".join(pages.README.read_text().split())
    for text in ("served 2.00 times", "used 0.50 times", "Garage failed", "| Wrong responses | 4 | 4 |", "## License"):
        assert readme.count(text) == 1, text
    assert "commit abc" in pages.MANUAL.read_text()


@pytest.mark.parametrize("arguments", ["--rate=100", "--contenders Quorate MinIO", "--page-cache=-1"])
def test_partial_or_invalid_runs_are_not_published(arguments):
    with pytest.raises(SystemExit):
        sustained.parse_options(["--publish=build", *arguments.split()])
