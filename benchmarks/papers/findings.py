"""The result of a comparison with a paper: a table, an explanation, and curves for slides."""

from collections.abc import Mapping, Sequence

import attrs


@attrs.frozen
class PaperComparison:
    """One row of a table: a quantity, the paper's value, and coord's value."""

    what: str
    paper: str
    """The paper's value: as published and corrected, or as computed from the paper's rule."""
    coord: str
    """The value that the benchmark has measured for coord."""


Points = Sequence[tuple[float, float]]


@attrs.frozen
class Finding:
    """The result of one benchmark that compares coord with a paper."""

    setting: str
    """A description of what was measured, and on which setup."""
    rows: Sequence[PaperComparison]
    why: str
    """An explanation of why coord's figures differ from the paper's."""
    curves: Mapping[tuple[str, str], Points] = attrs.field(factory=dict)
    """The points to plot, keyed by (name of the slide, label of the curve)."""

    def __str__(self) -> str:
        width = max(len(row.what) for row in self.rows) + 2
        lines = [f"{row.what:<{width}}{row.paper:>14}{row.coord:>14}" for row in self.rows]
        return "\n".join(
            [self.setting, f"{'':<{width}}{'paper':>14}{'coord':>14}", *lines, self.why]
        )


def times(one: float, other: float) -> str:
    """Format the ratio `one / other` as a factor, such as "x1.50"."""
    return f"x{one / other:.2f}"
