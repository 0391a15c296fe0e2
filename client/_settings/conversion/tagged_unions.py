"""Finds the duration in the data that an error of pydantic is about, also inside a tagged union.

An error's location has a step for each union on its way, which names a member and is no key of the
data. It may be spelled like one, and a `Discriminator` function may derive it from anything.

1. A tagged union tries one member, so all its errors have the same step there. Any other union has
   errors for each member. It is left alone: another member may need the value as it is written.
2. If a location can be read in several ways, only a value that is declared as a `timedelta` counts.
"""

from collections.abc import Iterator, Sequence
from datetime import timedelta
from typing import Any

from coord.client._settings.conversion.field_types import alternatives, part_types
from coord.client._settings.conversion.locations import Location

Place = tuple[Any, Any]
"""A dict or list of the data, and a key or index in it."""


class ErrorLocations:
    """The locations of all errors that one validation has found in `raw`."""

    def __init__(self, raw: Any, cls: Any, locations: Sequence[Location]) -> None:
        self._raw = raw
        self._cls = cls
        self._next_steps: dict[Location, set[object]] = {}
        for location in locations:
            for at, step in enumerate(location):
                self._next_steps.setdefault(location[:at], set()).add(step)

    def durations_at(self, location: Location) -> Iterator[Place]:
        """Yield the places of the data that an error about a duration may mean, the best first."""
        yield from self._declared(self._raw, alternatives(self._cls), location, 0)
        # A validator may accept a duration in a field of any type.
        holder = self._raw
        for step in location[:-1]:
            holder = holder[step] if _has(holder, step) else None
        if location and _has(holder, location[-1]):
            yield holder, location[-1]

    def _declared(self, raw: Any, kinds: list[Any], location: Location, at: int) -> Iterator[Place]:
        if at == len(location):
            return
        if _has(raw, step := location[at]):
            inner = alternatives(*part_types(kinds, raw, step))
            if at == len(location) - 1 and timedelta in inner:
                yield raw, step
            yield from self._declared(raw[step], inner, location, at + 1)
        if len(self._next_steps[location[:at]]) == 1:  # rule 1
            yield from self._declared(raw, kinds, location, at + 1)


def _has(raw: Any, step: Any) -> bool:
    if isinstance(raw, list):
        return isinstance(step, int) and -len(raw) <= step < len(raw)
    return isinstance(raw, dict) and step in raw
