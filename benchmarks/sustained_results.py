"""Judges the runs of the sustained workload, and presents them as tables and a chart. This module performs no I/O."""

import dataclasses
import statistics
from collections.abc import Callable
from typing import Any

import chart

MIB, GIB = 2**20, 2**30
# The highest growth from the third to the last quarter of a run that counts as level.
LEVEL_GROWTH_MAX = 0.05
# With a lower turnover, a store could look level without freeing anything.
TURNOVER_MIN = 0.25
# The highest CPU use, in cores, at which a whole cluster counts as idle.
IDLE_CORES_MAX = 0.1

# The JSON output of `quorate bench`.
Report = dict[str, Any]


@dataclasses.dataclass
class Sample:
    """The resource use of all processes of a store at one time. CPU time and disk reads are cumulative."""

    seconds: float
    cpu_seconds: float
    disk_bytes: int
    memory_bytes: int
    read_bytes: int


def is_idle(samples: list[Sample], window: float) -> bool:
    """Returns whether the store used almost no CPU time during the last `window` seconds."""
    last = samples[-1]
    first = next((it for it in reversed(samples) if last.seconds - it.seconds >= window), None)
    return first is not None and last.cpu_seconds - first.cpu_seconds <= IDLE_CORES_MAX * (last.seconds - first.seconds)


def trend(values: list[int], turnover: float) -> str:
    """Judges evenly spaced values. `turnover` is the bytes that clients wrote, divided by the initial disk use."""
    quarter = len(values) // 4
    if quarter < 2 or turnover < TURNOVER_MIN:
        return "run too short"
    growth = statistics.mean(values[-quarter:]) / max(1, statistics.mean(values[-2 * quarter : -quarter])) - 1
    return f"{'level' if growth <= LEVEL_GROWTH_MAX else 'growing'} ({growth:+.1%})"


@dataclasses.dataclass
class Run:
    """The measurements of one store."""

    version: str
    load: Report
    verification: Report
    during: list[Sample]
    after: list[Sample]
    # The background work that was left when the wait for it ended.
    unfinished: list[str]

    def requests(self) -> int:
        return sum(it["operations"] for it in self.load["measured"])

    def rate(self) -> float:
        return self.requests() / float(self.load["seconds"])

    def cost(self, until: Sample | None = None) -> float:
        """Returns the CPU microseconds per request, by default with the background work that followed the load."""
        return ((until or self.after[-1]).cpu_seconds - self.during[0].cpu_seconds) * 1e6 / self.requests()

    def wrong(self) -> int:
        return sum(it["errors"].get("damaged", 0) for it in (self.load, self.verification))

    def retried(self) -> int:
        return sum(count for kind, count in self.load["errors"].items() if kind != "damaged")

    def trend_of(self, value: Callable[[Sample], int]) -> str:
        speed = sum(it["mib_per_second"] for it in self.load["measured"] if it["operation"] == "put")
        turnover = speed * MIB * self.load["seconds"] / max(1, self.during[0].disk_bytes)
        return trend([value(it) for it in self.during], turnover)

    def wait(self) -> str:
        left = f", unfinished ({', '.join(self.unfinished)})" if self.unfinished else ""
        return f"{self.after[-1].seconds - self.during[-1].seconds:.0f} s{left}"


Rows = dict[str, Callable[[Run], str]]
HEADLINE_ROWS: Rows = {
    "Requests per second": lambda it: f"{it.rate():,.0f}",
    "p99 latency": lambda it: f"{it.load['latency_ms']['p99']:,.0f} ms",
    "CPU time per request, with background work": lambda it: (
        ("at least " if it.unfinished else "") + chart.duration(it.cost())
    ),
    "Peak disk use": lambda it: f"{max(each.disk_bytes for each in it.during + it.after) / GIB:.2f} GiB",
    "Trend of disk use": lambda it: it.trend_of(lambda each: each.disk_bytes),
    "Retried requests": lambda it: f"{it.retried():,}",
    "Wrong responses": lambda it: f"{it.wrong():,}",
}
ALL_ROWS: Rows = {
    **HEADLINE_ROWS,
    "CPU time per request, during the load": lambda it: chart.duration(it.cost(it.during[-1])),
    "Wait for background work": Run.wait,
    "Disk use before the load": lambda it: f"{it.during[0].disk_bytes / GIB:.2f} GiB",
    "Disk use after the wait": lambda it: f"{it.after[-1].disk_bytes / GIB:.2f} GiB",
    "Disk reads during the load": lambda it: f"{(it.during[-1].read_bytes - it.during[0].read_bytes) / GIB:.2f} GiB",
    "Peak memory": lambda it: f"{max(each.memory_bytes for each in it.during + it.after) / MIB:,.0f} MiB",
    "Trend of memory": lambda it: it.trend_of(lambda each: each.memory_bytes),
    "Client CPU time per request": lambda it: chart.duration(it.load["client"]["cpu_us_per_operation"]),
}


def table(runs: dict[str, Run], rows: Rows) -> str:
    lines = [f"| {title} | {' | '.join(map(cell, runs.values()))} |" for title, cell in rows.items()]
    return "\n".join([f"| | {' | '.join(runs)} |", "|---|" + "--:|" * len(runs), *lines])


def comparison(runs: dict[str, Run]) -> str:
    """Compares the first Quorate binary with the best rival, or returns nothing if either is missing."""
    own, rivals = runs.get("Quorate"), [it for it in runs if not it.startswith("Quorate")]
    if not own or not rivals:
        return ""
    fastest, cheapest = max(rivals, key=lambda it: runs[it].rate()), min(rivals, key=lambda it: runs[it].cost())
    speed = f"Quorate served {own.rate() / runs[fastest].rate():.2f} times the requests of the fastest rival, {fastest}"
    if own.unfinished:
        return f"{speed}. Quorate's background work did not finish, so its CPU time is not comparable."
    ratio = f"{'at least ' if runs[cheapest].unfinished else ''}{runs[cheapest].cost() / own.cost():.2f}"
    return f"{speed}. The most efficient rival, {cheapest}, used {ratio} times Quorate's CPU time per request."


def draw(runs: dict[str, Run]) -> str:
    def timeline(field: str) -> dict[str, chart.Line]:
        return {name: [(it["seconds"], it[field]) for it in run.load["timeline"]] for name, run in runs.items()}

    def usage(value: Callable[[Sample], float]) -> dict[str, chart.Line]:
        return {
            name: [(it.seconds - run.during[0].seconds, value(it)) for it in run.during + run.after]
            for name, run in runs.items()
        }

    return chart.draw_lines({
        "Requests per second": timeline("operations_per_second"),
        "p99 latency in ms": timeline("p99_ms"),
        "Disk use in GiB, during and after the load": usage(lambda it: it.disk_bytes / GIB),
        "Memory in MiB, during and after the load": usage(lambda it: it.memory_bytes / MIB),
    })
