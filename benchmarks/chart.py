"""Draws the bar chart of report.py and the line chart of sustained.py as SVG."""

import itertools
import math
from html import escape

COLUMNS = 3
PANEL_WIDTH, PANEL_HEIGHT = 300, 135
LABEL_WIDTH, BAR_WIDTH_MAX, ROW_HEIGHT = 95, 125, 19
MARGIN, TITLE_HEIGHT = 15, 60
PLOT_WIDTH, PLOT_HEIGHT, PLOT_GAP, TICKS = 360, 160, 75, 4
LINE_COLORS = ["#1f6feb", "#d55e00", "#009e73", "#57606a", "#cc79a7", "#e69f00"]

# Pairs of a time in seconds and a value. A missing value leaves a gap.
Line = list[tuple[float, float | None]]


def duration(microseconds: float) -> str:
    return f"{microseconds:,.0f} µs" if microseconds < 10_000 else f"{microseconds / 1000:,.1f} ms"


def panel(workload: str, costs: dict[str, float]) -> list[str]:
    shapes = [f'<text font-weight="bold">{escape(workload)}</text>']
    for row, (store, cost) in enumerate(costs.items(), start=1):
        y, width = row * ROW_HEIGHT, round(BAR_WIDTH_MAX * cost / max(costs.values()))
        color = "#1f6feb" if store.startswith("Quorate") else "#9aa4af"
        shapes += [
            f'<text y="{y}">{escape(store)}</text>',
            f'<rect x="{LABEL_WIDTH}" y="{y - 11}" width="{width}" height="13" fill="{color}"/>',
            f'<text x="{LABEL_WIDTH + width + 5}" y="{y}">{duration(cost)}</text>',
        ]
    return shapes


def draw(costs: dict[str, dict[str, float]]) -> str:
    """Returns one panel for each workload, given the microseconds per request by workload and store."""
    width, height = 2 * MARGIN + COLUMNS * PANEL_WIDTH, TITLE_HEIGHT + -(-len(costs) // COLUMNS) * PANEL_HEIGHT
    title = "Server CPU time per request. Shorter is better, and each workload has its own scale."
    shapes = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}" role="img"',
        ' font-family="sans-serif" font-size="12">',
        f'<title>{title}</title><rect width="100%" height="100%" fill="white"/>',
        f'<text x="{MARGIN}" y="25" font-size="15">{title}</text>',
    ]
    for index, (workload, of_stores) in enumerate(costs.items()):
        x, y = MARGIN + index % COLUMNS * PANEL_WIDTH, TITLE_HEIGHT + index // COLUMNS * PANEL_HEIGHT
        shapes += [f'<g transform="translate({x} {y})">', *panel(workload, of_stores), "</g>"]
    return "\n".join([*shapes, "</svg>\n"])


def axis_step(largest: float) -> float:
    """Returns a round distance between ticks, such that the last tick is at least `largest`."""
    least = (largest or 1) / TICKS
    magnitude = 10.0 ** math.floor(math.log10(least))
    return next(it * magnitude for it in (1, 1.5, 2, 3, 5, 7.5, 10, 15) if it * magnitude >= least)


def plot(title: str, lines: dict[str, Line]) -> list[str]:
    points = [point for line in lines.values() for point in line]
    x_step, y_step = axis_step(max(x for x, _ in points)), axis_step(max(y or 0 for _, y in points))
    shapes = [f'<text y="-12" font-weight="bold">{escape(title)}</text>']
    for tick in range(TICKS + 1):
        left, top = PLOT_WIDTH * tick // TICKS, PLOT_HEIGHT - PLOT_HEIGHT * tick // TICKS
        shapes += [
            f'<line x2="{PLOT_WIDTH}" y1="{top}" y2="{top}" stroke="#d8dee4"/>',
            f'<text x="-6" y="{top + 4}" text-anchor="end">{tick * y_step:,g}</text>',
            f'<text x="{left}" y="{PLOT_HEIGHT + 18}" text-anchor="middle">{tick * x_step:,g} s</text>',
        ]
    for line, color in zip(lines.values(), itertools.cycle(LINE_COLORS)):
        path, command = "", "M"
        for x, y in line:
            if y is not None:
                path += f"{command}{PLOT_WIDTH * x / x_step / TICKS:.0f} {PLOT_HEIGHT * (1 - y / y_step / TICKS):.0f}"
            command = "M" if y is None else "L"
        shapes.append(f'<path d="{path}" fill="none" stroke="{color}" stroke-width="2" stroke-linejoin="round"/>')
    return shapes


def draw_lines(plots: dict[str, dict[str, Line]]) -> str:
    """Returns two columns of plots over time. Every plot must name the same stores in the same order."""
    across, down = PLOT_WIDTH + PLOT_GAP, PLOT_HEIGHT + PLOT_GAP
    stores = zip(next(iter(plots.values())), itertools.cycle(LINE_COLORS))
    legend = "".join(f'<tspan dx="20" fill="{color}">&#9632; {escape(store)}</tspan>' for store, color in stores)
    shapes = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {2 * across + 40} {-(-len(plots) // 2) * down + 40}"',
        ' role="img" font-family="sans-serif" font-size="12">',
        f'<title>{escape("; ".join(plots))}</title><rect width="100%" height="100%" fill="white"/>',
        f'<text x="{PLOT_GAP - 20}" y="28" font-size="15">{legend}</text>',
    ]
    for index, (title, lines) in enumerate(plots.items()):
        x, y = PLOT_GAP + index % 2 * across, PLOT_GAP + index // 2 * down
        shapes += [f'<g transform="translate({x} {y})">', *plot(title, lines), "</g>"]
    return "\n".join([*shapes, "</svg>\n"])
