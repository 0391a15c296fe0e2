"""Parses the data of a lease's znodes: a term of coord's client, and kazoo's `lease_holder`.

Any client may have written these znodes, so no data raise an error.
"""

import math
from datetime import UTC, datetime
from typing import Final, NamedTuple

from coord.base.lazy import json
from coord.base.wire.locks.names import KAZOO_LEASE

SKEW_SECONDS: Final = 1.0
"""How far the servers' clocks may differ. Contenders wait this much longer."""
KAZOO_DATE: Final = "%Y-%m-%dT%H:%M:%S"
"""The format of the end of kazoo's lease, in UTC."""
OUR_HOLDER: Final = "coord "
"""The start of the holder's name when coord's client shows its own term to kazoo."""


class TermData(NamedTuple):
    """The data of a term's znode."""

    seconds: float | None
    """How long the term lasts after each renewal; None if the data are foreign."""
    holder: bytes


class Term(NamedTuple):
    """One holder's time with a lease, in any layout."""

    holder: bytes
    end_ms: int
    """When the holder must stop, unless it renews the lease."""
    until_ms: int
    """When another client may take the lease."""


def alive_beside(term: str) -> str:
    """Return the name or the path of the ephemeral znode that shows a term's holder to be alive."""
    return "alive-".join(term.rsplit("term-", 1))


def term_in(name: str, data: bytes, mtime_ms: int) -> Term | None:
    """Parse a term or kazoo's `lease_holder`. A term with foreign data has ended when written."""
    if name == KAZOO_LEASE:
        return parse_kazoo_lease(data)
    seconds, holder = parse_term(data)
    if seconds is None or not 0 <= seconds < math.inf:
        return Term(holder, mtime_ms, mtime_ms)
    end_ms = mtime_ms + round(min(seconds, 1e9) * 1000)
    return Term(holder, end_ms, end_ms + round(SKEW_SECONDS * 1000))


def parse_term(data: bytes) -> TermData:
    """Split a term's data into its duration and the holder's own data."""
    seconds, _, holder = data.partition(b"\n")
    try:
        return TermData(float(seconds), holder)
    except ValueError:
        return TermData(None, holder)


def parse_kazoo_lease(data: bytes) -> Term | None:
    """Return kazoo's lease; None if the data are foreign, or only show a term of coord's client."""
    try:
        known = json.loads(data)
        holder = str(known["holder"])  # kazoo stores any identifier that JSON can express
        end = datetime.strptime(known["end"], KAZOO_DATE).replace(tzinfo=UTC)
    except ValueError, LookupError, TypeError, RecursionError:
        return None
    if holder.startswith(OUR_HOLDER):
        return None
    end_ms = round(end.timestamp() * 1000)
    return Term(holder.encode(errors="replace"), end_ms, end_ms)
