"""Parses the names that coord, kazoo, Curator and go-zookeeper give to the znodes of locks.

A *contender* is a znode that queues for a lock. Its name consists of a *marker* (a random id), a
*tag* such as `__lock__`, and a sequence number. coord's client also creates *twins*: extra znodes
that make its contender visible to kazoo and Curator. `coord.client._locks.queue.layouts` builds
these names.
"""

from collections.abc import Iterable
from typing import Any, Final, Literal, NamedTuple

from mypy_extensions import i64

from coord.base.lazy import lazy_pattern

Kind = Literal["write", "read", "upgrade"]
"""What a contender wants: the lock alone, shared with readers, or an upgrade of its read lock."""

NUMBER = r"(-?\d{10,19})$"

LOCK_SIGN: Final = "c002d000"
"""The prefix of the random ids in the contender names that coord's client creates with the layouts
"coord" and "zk". It tells them from the names of go-zookeeper and of a semaphore's permits."""

BARE_KAZOO = lazy_pattern("[0-9a-f]{32}")
"""kazoo's name for a permit, and for a member of a double barrier: the marker alone."""

OURS = "[0-9a-f]{32}-[0-9a-f]{16}"
"""The marker and the session, with which every name in our own layout begins."""

CURATOR_TAGS: dict[str, Kind] = {
    "lock-": "write",
    "latch-": "write",
    "__WRIT__": "write",
    "__READ__": "read",
    "up-__WRIT__": "upgrade",
}

KINDS: Final[dict[str, Kind]] = {
    **CURATOR_TAGS,
    "__lock__": "write",
    "__rlock__": "read",
    "up__lock__": "upgrade",
    "": "write",
    "read-": "read",
    "upgrade-": "upgrade",
}

_OUR_NAME: Final = lazy_pattern(rf"{OURS}(?:-(|read-|upgrade-)(-?\d{{10,19}})\Z)?")
_OURS_LETTERS: Final = 49
"""The length of the marker and the session."""
_WRITER_LETTERS: Final = _OURS_LETTERS + 11
FOREIGN_TAGS: Final = "up__lock__|up-__WRIT__|__r?lock__|__WRIT__|__READ__|lock-|latch-"
_THEIRS = lazy_pattern(f"({FOREIGN_TAGS}){NUMBER}")
_DOUBTFUL = lazy_pattern(r"(?!_c_).*(lock|latch)-\d+")
GO_NAME = lazy_pattern(rf"_c_(?!{LOCK_SIGN})[0-9a-f]{{32}}-lock-\d{{10,}}")


TERM = lazy_pattern("term-[0-9a-f]{32}")
"""The name of the znode that stands for the current holder of a lease."""
KAZOO_LEASE = "lease_holder"
"""The name of the znode in which kazoo's NonBlockingLease records its holder."""

_OF_A_HOLD = lazy_pattern(
    f"/{OURS}(-|__)"  # contenders and permits
    "|/[0-9a-f]{32}(-permit|__party__)$"
    "|/alive-[0-9a-f]{32}$"  # beside the term of a lease
    r"|/[0-9a-f]{32}(-up)?__r?lock__\d{10}$"
    r"|/_c_[0-9a-f-]{32,36}-(lock-|latch-|lease-|(up-)?__(WRIT|READ)__)\d{10}$"
)

_BESIDE = {
    lazy_pattern(r"(.*)/taken/[0-9a-f]{32}-\d{10}"): r"\1/entries",  # claims of a queue
    lazy_pattern(r"(.*)/members/[0-9a-f]{32}-\d{10}"): r"\1/round",  # members of a double barrier
    lazy_pattern(r"(.*)/[0-9a-f]{32}"): r"\1-__lock__",  # permits of kazoo's semaphore
}
"""Names that an application might use too -> a nearby znode that only the recipe creates."""


def number_of(name: str) -> int:
    """Return the sequence number with which a name or a path ends."""
    if (usual := _usual_number(name)) >= 0:
        return usual
    stem = name.rstrip("0123456789")
    number = int(name[len(stem) :])
    return -number if stem.endswith(("--", "_-")) else number


def _usual_number(name: str) -> i64:
    """Return the number of a name that ends with one dash and ten digits; else -1."""
    end: i64 = len(name)
    number: i64 = 0
    if end < 12 or ord(name[end - 11]) != ord("-") or ord(name[end - 12]) in (ord("-"), ord("_")):
        return -1
    for at in range(end - 10, end):
        digit: i64 = ord(name[at]) - ord("0")
        if not 0 <= digit <= 9:
            return -1
        number = number * 10 + digit
    return number


class Contender(NamedTuple):
    """One znode of a queue, parsed from its name."""

    number: int
    name: str
    kind: Kind


def contender_named(name: str, kind: Kind) -> Contender:
    """Return the contender of a name that ends with a sequence number."""
    made: Contender = _new_tuple(Contender, (number_of(name), name, kind))
    return made


_new_tuple: Final[Any] = tuple.__new__
"""The constructor of a NamedTuple is a Python function, which costs three times as much."""


def sort_names(names: Iterable[str]) -> tuple[list[Contender], list[Contender], set[str]]:
    """Parse the children of a lock's znode.

    Return three things: all contenders in queue order, the subset that is not named in coord's own
    layout, and the names that are not contenders. coord's twin znodes are in none of them.
    """
    queue: list[Contender] = []
    foreign: list[Contender] = []
    others: set[str] = set()
    for name in names:
        # Fast path: recognise coord's most common names without regular expressions.
        if len(name) >= _WRITER_LETTERS and name.startswith(LOCK_SIGN):
            first = ord(name[_OURS_LETTERS])
            second = ord(name[_OURS_LETTERS + 1])
            if second in (ord("_"), ord("l")) and first in (ord("_"), ord("-")):
                continue  # a twin
            if len(name) == _WRITER_LETTERS and (number := _usual_number(name)) >= 0:
                queue.append(_new_tuple(Contender, (number, name, "write")))
                continue
        if found := _OUR_NAME.match(name):
            if found[2]:
                queue.append(Contender(int(found[2]), name, KINDS[found[1]]))
        elif found := _THEIRS.search(name):
            foreign.append(Contender(int(found[2]), name, KINDS[found[1]]))
        else:
            others.add(name)
    queue += foreign
    queue.sort()
    return queue, foreign, others


def is_doubtful(contender: Contender) -> bool:
    """Whether this could be an application's own znode, such as "block-0000000007".

    A znode with such a name is a contender only if it is ephemeral.
    """
    return _DOUBTFUL.fullmatch(contender.name) is not None


def may_be_go(name: str) -> bool:
    """Whether this znode is named as go-zookeeper's are. Ours begin with `LOCK_SIGN` instead."""
    return GO_NAME.fullmatch(name) is not None


def is_of_a_hold(path: str) -> bool | str:
    """Tell whether an ephemeral znode is a recipe's: a contender, permit, claim or the like.

    If the name leaves a doubt, return another path: the answer is yes if that znode exists.
    """
    if _OF_A_HOLD.search(path) is not None:
        return True
    for pattern, witness in _BESIDE.items():
        if match := pattern.fullmatch(path):
            return match.expand(witness)
    return False
