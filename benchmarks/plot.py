"""Draws SVG plots of the `ensemble` benchmark's table, and of the `overload` row of `uses`."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

NEEDED = "a drawing needs matplotlib: pip install -e '.[benchmarks]'"

try:
    import matplotlib
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure
    from matplotlib.lines import Line2D
except ImportError:
    MISSING: str | None = NEEDED
else:
    MISSING = None

PANELS = {
    "throughput": "operations a second →",
    "p50_ms": "← median latency, ms",
    "p99_ms": "← 99th percentile, ms",
    "cpu_us": "← µs of CPU, all servers",
}
"""The title of the panel for each measured figure. The arrow points towards better values."""
STYLES: Mapping[str, Mapping[str, Any]] = {
    "coord": {"marker": "o", "color": "#0b6fa4"},
    "zookeeper": {"marker": "D", "color": "#c2571a"},
    "etcd": {"marker": "s", "color": "#3b7d3b"},
    "plain": {"marker": "^", "color": "#6b6b6b"},
}
WIDTH, HEAD, ROW = 13.0, 1.3, 0.34
"""In inches: the plot's width, the height of its title and legend, and the height of a row."""


def short(value: float) -> str:
    """Format a number with up to three significant digits, or as a whole number from 100 on."""
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def mark(axes: Axes, place: int, values: Mapping[str, float]) -> None:
    """Draw one row of a panel: a point for each system, labelled with its value."""
    kinds = sorted(values, key=values.__getitem__)
    axes.plot([values[kinds[0]], values[kinds[-1]]], [place, place], color="#bbbbbb", zorder=1)
    outer_first = [kinds[-1], *kinds[:-1]]
    spots = ((7, 0), "left"), ((-7, 0), "right"), ((0, 8), "center")
    for kind, (offset, side) in zip(outer_first, spots, strict=False):
        axes.scatter(values[kind], place, s=28, zorder=2, **STYLES[kind])
        axes.annotate(
            short(values[kind]),
            (values[kind], place),
            offset,
            textcoords="offset points",
            ha=side,
            va="center",
            fontsize=8,
            color=STYLES[kind]["color"],
        )


def panel(axes: Axes, table: Sequence[Mapping[str, Any]], figure: str) -> None:
    """Draw one measured figure, such as throughput, for every row, on a logarithmic scale."""
    for place, entry in enumerate(table):
        mark(axes, place, {kind: entry[kind][figure] for kind in STYLES if kind in entry})
    axes.set(xscale="log", title=PANELS[figure], ylim=(len(table) - 0.5, -0.5))
    axes.margins(x=0.35)  # room for the labels beside the outermost points
    axes.set_yticks(range(len(table)), [entry["row"] for entry in table])
    axes.grid(axis="x", color="#eeeeee")
    axes.minorticks_off()
    axes.tick_params(length=0)
    axes.spines[:].set_visible(False)


def draw(table: Sequence[Mapping[str, Any]], title: str, file: Path) -> None:
    """Plot the `ensemble` benchmark's table to an SVG file. Equal arguments give equal bytes."""
    with matplotlib.rc_context({"svg.fonttype": "none", "svg.hashsalt": "coord"}):
        whole = Figure(figsize=(WIDTH, HEAD + ROW * len(table)), layout="constrained")
        all_axes = whole.subplots(1, len(PANELS), sharey=True, squeeze=False)[0]
        for axes, figure in zip(all_axes, PANELS, strict=True):
            panel(axes, table, figure)
        points = [
            Line2D([], [], linestyle="", label=kind, **style)
            for kind, style in STYLES.items()
            if kind in table[0]
        ]
        whole.suptitle(title, fontsize=11)
        whole.legend(handles=points, loc="outside lower center", ncols=3, frameon=False)
        whole.savefig(file, format="svg", metadata={"Date": None})


def draw_goodput(curves: Mapping[str, Mapping[float, float]], file: Path) -> None:
    """Plot lock acquisitions against callers, both per second, with a line for each library."""
    with matplotlib.rc_context({"svg.fonttype": "none", "svg.hashsalt": "coord"}):
        whole = Figure(figsize=(6.5, 3.2), layout="constrained")
        axes = whole.subplots()
        axes.set(xscale="log", xlabel="callers a second", ylabel="holds a second")
        for label, curve in curves.items():
            style = STYLES[label.split()[-1].lower()]
            axes.plot([*curve], [*curve.values()], label=label, clip_on=False, **style)
            axes.set_xticks([*curve], [short(each) for each in curve])
        axes.set_ylim(bottom=0)
        axes.minorticks_off()
        axes.grid(axis="y", color="#eeeeee")
        axes.spines[["top", "right"]].set_visible(False)
        axes.legend(frameon=False)
        whole.savefig(file, format="svg", metadata={"Date": None})
