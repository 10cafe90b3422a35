"""Draws the bar chart of report.py as SVG."""

from html import escape

COLUMNS = 3
PANEL_WIDTH, PANEL_HEIGHT = 300, 135
LABEL_WIDTH, BAR_WIDTH_MAX, ROW_HEIGHT = 95, 125, 19
MARGIN, TITLE_HEIGHT = 15, 60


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
