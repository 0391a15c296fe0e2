"""Parses contenders' names as bytes, which is how a replica stores them.

The patterns are built from those of `names`. They also tell which library and which recipe created
a znode, which a client that only takes the lock does not need to know.
"""

import re
from typing import Final, NamedTuple

from coord.base.wire.locks.names import BARE_KAZOO, FOREIGN_TAGS, GO_NAME, KINDS, OURS, TERM, Kind
from coord.base.wire.reservations import SIGN

_OURS: Final = OURS.encode()
_OUR_NAME: Final = re.compile(rb"(%b)-(|read-|upgrade-)(\d{10,19})" % _OURS)
CURATOR_PERMIT_TAG: Final = b"lease-"
_FOREIGN_NAME: Final = re.compile(
    rb"(?!%b)(.*?)(%b|%b)(\d{10,19})" % (_OURS, FOREIGN_TAGS.encode(), CURATOR_PERMIT_TAG)
)
_KINDS: Final = {tag.encode(): kind for tag, kind in KINDS.items()}
_LIBRARIES: Final = {
    "coord": re.compile(_OURS),
    "kazoo": re.compile(BARE_KAZOO.pattern.encode()),
    "Curator": re.compile(rb"_c_[0-9a-f-]{36}-"),
    "go-zookeeper": re.compile(rb"_c_[0-9a-f]{32}-"),
}
"""The pattern of the text before the tag in each library's contender names."""
_UNRESERVED: Final = rb"^(?!%b).*" % SIGN.encode()
"""Excludes the znodes of reservations. A reservation always creates one znode with each recipe's
tag, so its names do not tell whether the path is a lock, a read/write lock or an election."""

is_kazoos_permit: Final = _LIBRARIES["kazoo"].fullmatch
is_term: Final = re.compile(TERM.pattern.encode()).fullmatch
may_be_go: Final = re.compile(GO_NAME.pattern.encode()).fullmatch
is_twin: Final = re.compile(
    rb"%b.*(lock__|lock-|latch-|__WRIT__|__READ__)\d{10,19}" % _OURS
).fullmatch
is_latch: Final = re.compile(_UNRESERVED + rb"latch-\d{10,}$").search
is_of_read_write_lock: Final = re.compile(
    _UNRESERVED + rb"(__WRIT__|__READ__|__rlock__|up__lock__|-read-|-upgrade-)\d+$"
).search


class QueuedZnode(NamedTuple):
    """A contender for a lock, or a semaphore's permit, parsed from the name of its znode."""

    number: int
    name: bytes
    tag: bytes
    marker: bytes

    @property
    def library(self) -> str:
        """The client library that names its znodes like this; "" if no known library does."""
        # In kazoo's layout, only an upgrade has a dash between the marker and the tag.
        marker = self.marker.removesuffix(b"-") if self.tag == b"up__lock__" else self.marker
        return next((name for name, form in _LIBRARIES.items() if form.fullmatch(marker)), "")

    @property
    def kind(self) -> Kind:
        """Whether the contender wants to write, to read, or to upgrade its read lock."""
        return _KINDS.get(self.tag, "write")

    @property
    def reads(self) -> bool:
        """Whether the contender shares the lock with other readers."""
        return self.kind == "read"


def contender(name: bytes) -> QueuedZnode | None:
    """Parse a znode's name. Return None unless it is a permit or the main znode of a contender."""
    found = _OUR_NAME.fullmatch(name) or _FOREIGN_NAME.fullmatch(name)
    return QueuedZnode(int(found[3]), name, found[2], found[1]) if found else None
