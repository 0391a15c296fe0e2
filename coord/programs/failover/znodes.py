"""The znodes of an election. PATH holds the primary's name, and those below it hold JSON.

PATH/state        the `Election`
PATH/member-NAME  a sidecar's `Report`; ephemeral
PATH/switch       an operator's `Switch`; ephemeral
PATH/alive        a lock that all sidecars share, to learn how long their sessions are sure to last

The console decodes them from a replica's store, so this module does not import the client.
"""

import json
from collections.abc import Mapping
from typing import Final, Protocol
from urllib.parse import quote, unquote

import attrs
import cattrs

from coord.programs.failover.rules.state import Election, Health, Report, Switch, View

STATE: Final = "/state"
SWITCH: Final = "/switch"
ALIVE: Final = "/alive"
MEMBER: Final = "/member-"
_OPTIONAL_FIELDS: Final = frozenset(
    {"members", "is_settled", "is_starting", "flaws", "mark", "is_stalled", "voters"}
)
"""Version 0.19 ignores these fields, and drops them when it stores an election."""
_VOTED: Final = "election"
_SPOILT_REPORT: Final = Report(health=Health.DOUBTFUL, why="its znode has foreign data")


class RefusedError(Exception):
    """The znodes are not in a state that allows the command. The text says what to do."""


class _Stat(Protocol):
    @property
    def ephemeral_owner(self) -> int: ...
    @property
    def mzxid(self) -> int: ...
    @property
    def version(self) -> int: ...


class Znode(Protocol):
    """A znode, as a client or a replica has read it."""

    @property
    def data(self) -> bytes:
        """Its data."""

    @property
    def stat(self) -> _Stat:
        """Its metadata."""


class _Transaction(Protocol):
    def set_data(self, path: str, value: bytes, version: int = -1) -> None: ...


def member(name: str) -> str:
    """Return the path of a sidecar's report, below PATH."""
    return MEMBER + quote(name, safe=":")


def encoded(value: Election | Report | Switch) -> bytes:
    """Return the data of a znode."""
    fields = attrs.asdict(value)
    if isinstance(value, Election) and value.voters:
        # Rule 15: version 0.19 would drop the voters, so it must take this for foreign data.
        fields = {"voters": fields.pop("voters"), _VOTED: fields}
    return json.dumps(fields).encode()


def is_election(data: bytes) -> bool:
    """Whether these data of a znode named `state` make its parent the PATH of a group."""
    return _decoded(data, Election) is not None


def _decoded[Stored: (Election, Report, Switch)](data: bytes, kind: type[Stored]) -> Stored | None:
    """Return None for foreign data. They include `{}`, which would pass for the defaults."""
    try:
        fields = json.loads(data)
        if _VOTED in fields:
            fields = {**fields[_VOTED], "voters": fields["voters"]}
        is_whole = set(fields) >= attrs.fields_dict(kind).keys() - _OPTIONAL_FIELDS
        return cattrs.structure(fields, kind) if is_whole else None
    except ValueError, TypeError, KeyError, RecursionError, cattrs.BaseValidationError:
        return None


def view_of(tree: Mapping[str, Znode], *, if_missing: Election, if_spoilt: Election) -> View:
    """Decode the subtree at PATH. Rule 11: ignore all znodes that no sidecar can have written."""
    if STATE not in tree:
        return View(if_missing)
    stored, stat = _decoded(tree[STATE].data, Election), tree[STATE].stat
    election = stored or if_spoilt
    ephemerals = {path: znode for path, znode in tree.items() if znode.stat.ephemeral_owner}
    reports = {
        unquote(path.removeprefix(MEMBER)): _decoded(znode.data, Report) or _SPOILT_REPORT
        for path, znode in ephemerals.items()
        if path.startswith(MEMBER)
    }
    switch = _decoded(ephemerals[SWITCH].data, Switch) if SWITCH in ephemerals else None
    return View(
        election,
        reports,
        switch if switch and switch.token == election.token else None,
        stat.mzxid,
        stat.version,
        is_spoilt=stored is None,
        is_misannounced=tree["/"].data != election.primary.encode(errors="replace"),
    )


def store(transaction: _Transaction, path: str, view: View, election: Election) -> None:
    """Replace the election of `view`, or fail with BadVersion. Rule 1: PATH changes with it."""
    transaction.set_data(path + STATE, encoded(election), view.version)
    if view.is_misannounced or election.primary != view.election.primary:
        transaction.set_data(path, election.primary.encode())


def spoilt_advice(path: str) -> str:
    """Return what to tell people of an election that cannot be read."""
    return f"{path}{STATE} has foreign data. If that lasts, delete it"
