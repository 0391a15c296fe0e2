"""Reads the sites and round trips from the replicas' answers to `tell`, and describes them."""

from collections.abc import Sequence
from typing import Final

from coord.status.diagnosis import Row, comparable_to, newest_of

SITE: Final = "coord_site_"
"""With a member's id, the key of its site."""
ROUND_TRIP: Final = "coord_round_trip_ms_"
"""With two ids, as in `1_2`, the key of the round trip between those members."""


def sites_of(rows: Sequence[Row]) -> dict[int, str]:
    """Return the site of each member that has one, as the replica with the newest log lists it."""
    return {
        int(key.removeprefix(SITE)): site
        for key, site in _newest(rows).items()
        if key.startswith(SITE)
    }


def round_trips_of(rows: Sequence[Row]) -> dict[tuple[int, int], float]:
    """Return the known round trips in ms. Each pair of members appears in both orders."""
    found: dict[tuple[int, int], float] = {}
    for row in comparable_to(_newest(rows), rows):
        for key in filter(lambda key: key.startswith(ROUND_TRIP), row):
            a, b = map(int, key.removeprefix(ROUND_TRIP).split("_"))
            is_first_hand = row.get("coord_replica") == str(a)
            if is_first_hand or (a, b) not in found:
                found[a, b] = found[b, a] = float(row[key])
    return found


def _newest(rows: Sequence[Row]) -> Row:
    answers = [row for row in rows if "coord_replica" in row]
    return newest_of(answers) if answers else {}
