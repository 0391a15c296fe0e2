"""Decides who holds and who waits for a lock, an election, a semaphore or a lease.

`describe_lock`, the commands and the console all call `lock_states`, and only present its answer.

1. A contender or a permit that cannot be read keeps its place.
2. While a lease runs, the queue at its path is only its door, and all contenders there wait.
3. A lease runs until another client may take it. After that it is *expired*: it holds nothing and
   blocks nobody, but its znode remains.
4. A lease that cannot be read counts as running.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Literal, NamedTuple

from coord.base.wire.locks.fetched import Znodes, child
from coord.base.wire.locks.holders import holder_count
from coord.base.wire.locks.leases import Term, alive_beside, term_in
from coord.base.wire.locks.names import (
    KAZOO_LEASE,
    TERM,
    Contender,
    contender_named,
    is_doubtful,
    may_be_go,
    sort_names,
)
from coord.base.wire.locks.semaphores import PERMITS, SemaphorePlace, semaphores_at
from coord.base.wire.locks.strays import SHIELD, failed_among


class LockState(NamedTuple):
    """The clients of one recipe at one path, each list in the order of its queue."""

    recipe: Literal["lock", "semaphore", "lease"]
    """An election and a read/write lock count as locks."""
    holders_at: str
    waiters_at: str
    """The parent of the holders' znodes, and that of the waiters'."""
    holders: Sequence[Contender] = ()
    waiting: Sequence[Contender] = ()
    failed: Sequence[Contender] = ()
    """The znodes left by failed Lock calls of go-zookeeper. They block the waiters behind them."""
    expired: Sequence[Contender] = ()
    terms: Mapping[str, Term] = {}
    """The readable terms of a lease, running or expired, by name."""
    limit: int | None = None

    def paths(self, most: int | None = None) -> list[str]:
        """Return the znodes of all clients; of the waiters, only the first `most`."""
        inside = (*self.holders, *self.expired, *self.failed)
        return [
            *(child(self.holders_at, each.name) for each in inside),
            *(child(self.waiters_at, each.name) for each in self.waiting[:most]),
        ]


def lock_states(
    znodes: Znodes,
    path: str,
    now_ms: float,
    contenders: Callable[[Iterable[str]], list[Contender]] | None = None,
) -> list[LockState]:
    """Return the state of each recipe that has clients at a path; those with holders come first.

    A path has several if a lock is taken where a lease has expired, or if another library's
    recipes share it.

    contenders: parses a lock's queue as one library does; None sees the contenders of all.
    """
    names = znodes.children(path) or []
    queue, foreign, others = sort_names(names)
    if contenders is not None:
        queue = contenders(names)
    unreal = {each.name for each in foreign if _is_persistent_lookalike(znodes, path, each)}
    queue = [each for each in queue if each.name not in unreal]
    states = [_semaphore(znodes, place) for place in semaphores_at(znodes, path)]
    lease = _lease(znodes, path, others, now_ms)
    if lease.holders:
        states.append(lease._replace(waiting=queue))  # rule 2
    else:
        has_go = any(may_be_go(each.name) for each in foreign)
        failed = _failed(znodes, path, names) if has_go else set()
        states += [_lock(znodes, path, queue, failed), lease]
    used = (each for each in states if each.holders or each.waiting or each.failed or each.expired)
    return sorted(used, key=lambda each: not each.holders)


def _is_persistent_lookalike(znodes: Znodes, path: str, contender: Contender) -> bool:
    """Whether this is an application's own znode, such as "block-0000000007"."""
    znode = znodes.znode(child(path, contender.name)) if is_doubtful(contender) else None
    return znode is not None and not znode.owner


def _lock(znodes: Znodes, path: str, queue: list[Contender], failed: set[str]) -> LockState:
    is_ungranted = bool(queue) and znodes.awaits_grant(child(path, queue[0].name))
    count = 0 if is_ungranted else holder_count(queue, failed)
    return LockState(
        "lock",
        path,
        path,
        holders=[each for each in queue[:count] if each.name not in failed],
        waiting=[each for each in queue[count:] if each.name not in failed],
        failed=[each for each in queue if each.name in failed],
    )


def _failed(znodes: Znodes, path: str, names: list[str]) -> set[str]:
    shield = znodes.znode(child(path, SHIELD)) if SHIELD in names else None
    return failed_among(names, None if shield is None else shield.data)


def _lease(znodes: Znodes, path: str, names: set[str], now_ms: float) -> LockState:
    running: list[Contender] = []
    expired: list[Contender] = []
    terms: dict[str, Term] = {}
    for name in [*sorted(filter(TERM.fullmatch, names)), *names & {KAZOO_LEASE}]:
        if name == KAZOO_LEASE and running:
            break  # it only shows the running term to kazoo
        if (znode := znodes.znode(child(path, name))) is None:
            running.append(Contender(0, name, "write"))  # rule 4
        elif term := term_in(name, znode.data, znode.mtime_ms):
            terms[name] = term
            is_alive = name != KAZOO_LEASE and alive_beside(name) in names
            runs = is_alive or term.until_ms > now_ms
            (running if runs else expired).append(Contender(0, name, "write"))
    return LockState("lease", path, path, running, expired=expired, terms=terms)


def _semaphore(znodes: Znodes, place: SemaphorePlace) -> LockState:
    holders = [each for _, each in sorted(_permits(znodes, place))]
    waiting = sort_names(znodes.children(place.door) or ())[0]
    is_curators = place.library == "curator"
    if is_curators and holders and waiting and _is_pending(znodes, place, holders[-1], waiting[0]):
        holders.pop()
    limit = None if is_curators else place.limit(znodes)
    return LockState("semaphore", place.permits, place.door, holders, waiting, limit=limit)


def _permits(znodes: Znodes, place: SemaphorePlace) -> Iterator[tuple[int, Contender]]:
    """Yield each permit with a number that orders it by age. kazoo's have no sequence number."""
    for name in filter(PERMITS[place.library].fullmatch, znodes.children(place.permits) or ()):
        if place.library == "kazoo":
            znode = znodes.znode(child(place.permits, name))
            yield 0 if znode is None else znode.czxid, Contender(0, name, "write")
        else:
            permit = contender_named(name, "write")
            yield permit.number, permit


def _is_pending(znodes: Znodes, place: SemaphorePlace, newest: Contender, first: Contender) -> bool:
    """Whether the newest permit of a Curator semaphore belongs to a client that is still waiting.

    Curator takes the door, and creates its permit. It leaves the door only once the permits are
    within the limit. If a client has left the door since, the permit was that client's.
    """
    permit = znodes.znode(child(place.permits, newest.name))
    waiter = znodes.znode(child(place.door, first.name))
    return (
        permit is not None
        and waiter is not None
        and permit.owner == waiter.owner
        and permit.czxid > waiter.czxid
        and not znodes.has_advanced(place.door, first.number, permit.czxid)
    )
