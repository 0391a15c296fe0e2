"""The figures that coord should reach in each situation. Site C has no targets."""

from collections.abc import Iterator, Mapping

import attrs

from benchmarks.links.situations import (
    CATCH_UP,
    CATCH_UP_PATIENCE_S,
    ELECTIONS,
    LOST,
    SITUATIONS,
    STILL_OUT,
    Figures,
    longest_pause,
    median_pause,
)
from benchmarks.sites.layout import LEADER_SITES


@attrs.frozen
class Target:
    """The most that a figure may be."""

    most: float
    is_relative: bool = False
    """Whether `most` is a multiple of the same figure of the situation's baseline."""

    def text(self, baseline: str | None) -> str:
        """Return the target in words."""
        if not self.is_relative:
            return f"at most {self.most:g}" if self.most else "0"
        return f"at most {'' if self.most == 1 else f'{self.most:g} times '}that of {baseline}"


NONE = Target(0)
AS_THE_BASELINE = Target(1, is_relative=True)

TARGETS: Mapping[str, Mapping[str, Target]] = {
    "loss": {ELECTIONS: NONE, LOST: AS_THE_BASELINE}
    | {median_pause(site): Target(1.2, is_relative=True) for site in LEADER_SITES},
    "cut": {LOST: NONE, STILL_OUT: NONE}
    | {longest_pause(site): Target(7) for site in LEADER_SITES},
    "wipe": {CATCH_UP: Target(CATCH_UP_PATIENCE_S), ELECTIONS: NONE, LOST: NONE},
    "restart": {LOST: AS_THE_BASELINE},
}


def shown(value: float) -> str:
    """Format a count as it is, and a time to a hundredth."""
    return str(value) if isinstance(value, int) else f"{value:.2f}"


def misses(row: str, results: Mapping[str, Figures]) -> Iterator[str]:
    """Yield a sentence for each target that a system has missed. Baselines have no targets."""
    baseline = SITUATIONS[row].baseline
    for system, figures in results.items():
        for name, target in TARGETS[row].items():
            if system == baseline or (target.is_relative and baseline not in results):
                continue
            limit = target.most * (results[str(baseline)][name] if target.is_relative else 1)
            if figures[name] > limit:
                yield (
                    f"Missed with {system} in `{row}`: {name}: {shown(figures[name])}, but the"
                    f" limit is {shown(limit)}."
                )


def unjudged(row: str, results: Mapping[str, Figures]) -> Iterator[str]:
    """Yield a sentence for each target whose baseline has not run."""
    baseline = SITUATIONS[row].baseline
    for name, target in TARGETS[row].items():
        if target.is_relative and baseline not in results:
            yield f"Not judged in `{row}`, because {baseline} has not run: {name}."
