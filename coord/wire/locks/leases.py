"""Parses the data of a lease's znodes: a term of coord's client, and kazoo's `lease_holder`.

Any client may have written these znodes, so no data raise an error.
"""

from datetime import UTC, datetime
from typing import Final, NamedTuple

from coord.lazy import json

KAZOO_DATE: Final = "%Y-%m-%dT%H:%M:%S"
"""The format of the end of kazoo's lease, in UTC."""
OUR_HOLDER: Final = "coord "
"""The start of the holder's name when coord's client shows its own term to kazoo."""


class TermData(NamedTuple):
    """The data of a term's znode."""

    seconds: float | None
    """How long the term lasts after each renewal; None if the data are foreign."""
    holder: bytes


class KazooLease(NamedTuple):
    """A lease that kazoo has taken."""

    holder: bytes
    end: float
    """In seconds since 1970."""


def parse_term(data: bytes) -> TermData:
    """Split a term's data into its duration and the holder's own data."""
    seconds, _, holder = data.partition(b"\n")
    try:
        return TermData(float(seconds), holder)
    except ValueError:
        return TermData(None, holder)


def parse_kazoo_lease(data: bytes) -> KazooLease | None:
    """Return kazoo's lease; None if the data are foreign, or only show a term of coord's client."""
    try:
        known = json.loads(data)
        holder = str(known["holder"])  # kazoo stores any identifier that JSON can express
        end = datetime.strptime(known["end"], KAZOO_DATE).replace(tzinfo=UTC)
    except (ValueError, LookupError, TypeError, RecursionError):
        return None
    if holder.startswith(OUR_HOLDER):
        return None
    return KazooLease(holder.encode(errors="replace"), end.timestamp())
