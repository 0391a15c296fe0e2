"""Resolves host names for replicas, clients and commands, and outlasts failures of the DNS.

1. A name is looked up at each use, because its addresses may change.
2. The process remembers each name's last addresses. It uses them if a look-up fails or takes longer
   than FRESH_S; a late answer is kept for the next use. "No such name" is a failure like any other,
   because a name server that has just started also says that.
3. Each name has one look-up at a time, in a daemon thread. The system's resolver cannot be
   cancelled, and a hanging look-up must neither pile up threads nor delay the process's exit.
4. `recall` loads addresses that an earlier process has saved. They are often stale after a restart,
   so the first look-up of such a name gets more time, RECALLED_S.
"""

import contextlib
import ipaddress
import os
import socket
import threading
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Final

import trio

from coord.base.host.clock import monotonic
from coord.base.host.forks import delaying_forks

FRESH_S: Final = 0.1
RECALLED_S: Final = 2.0
FIRST_S: Final = 30.0
"""The wait for a name without known addresses. If the first name server is dead, the resolver asks
the next after 5 s, for each search domain."""
SET_UP_S: Final = 0.05
"""How long a look-up may delay a fork. glibc first reads its configuration under locks, which takes
under 1 ms. It holds none while it waits for a name server, and a fork must not wait for that."""
IN_NUMBERS: Final = socket.NI_NUMERICHOST | socket.NI_NUMERICSERV
_last: dict[str, tuple[str, ...]] = {}
_newest: dict[str, _LookUp] = {}


class _LookUp:
    """One call of the system's resolver, and the callers that wait for it."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.is_over = False
        self._fresh_until = monotonic() + (FRESH_S if name in _newest else RECALLED_S)
        self._fault: Exception = socket.gaierror(socket.EAI_AGAIN, "no name server answers")
        self._waiting: set[Callable[[], object]] = set()

    def run(self) -> None:
        try:
            with delaying_forks(SET_UP_S):
                found = socket.getaddrinfo(self.name, 0, type=socket.SOCK_STREAM)
            # getnameinfo appends the interface to a link-local address.
            numbers = (socket.getnameinfo(place, IN_NUMBERS)[0] for *_, place in found)
            _last[self.name] = tuple(dict.fromkeys(numbers))
        except (OSError, UnicodeError) as error:
            self._fault = error
        finally:
            self.is_over = True
            for wake in self._waiting.copy():
                with contextlib.suppress(trio.RunFinishedError):
                    wake()

    @contextlib.contextmanager
    def waking(self, wake: Callable[[], object]) -> Iterator[float]:
        """During the block, call `wake` when the look-up ends. Yield the seconds to wait for it."""
        self._waiting.add(wake)
        try:
            left_s = self._fresh_until - monotonic() if self.name in _last else FIRST_S
            yield 0 if self.is_over else max(0, left_s)
        finally:
            self._waiting.discard(wake)

    def addresses(self) -> tuple[str, ...]:
        if self.name not in _last:
            raise type(self._fault)(*self._fault.args)  # a copy, for a traceback per caller
        return _last[self.name]


def _begin(name: str) -> _LookUp:
    fresh = _LookUp(name)
    before = _newest.get(name)
    if before is not None and not before.is_over:
        return before
    try:
        threading.Thread(target=fresh.run, name=f"coord looks up {name}", daemon=True).start()
    except RuntimeError:  # no thread is available
        fresh.run()
    _newest[name] = fresh
    return fresh


def _is_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def learn(host: str) -> None:
    """Start a look-up in the background, in case the DNS is down when the name is needed."""
    if not _is_address(host):
        _begin(host)


def is_known(host: str) -> bool:
    """Whether `look_up` can answer without the DNS."""
    return host in _last or _is_address(host)


async def look_up(host: str) -> tuple[str, ...]:
    """Return the IP addresses of a host; raises OSError or UnicodeError if it never had any."""
    if _is_address(host):
        await trio.lowlevel.checkpoint()
        return (host,)
    asked, over = _begin(host), trio.Event()
    wake = partial(trio.lowlevel.current_trio_token().run_sync_soon, over.set)
    with asked.waking(wake) as seconds, trio.move_on_after(seconds):
        await over.wait()
    return asked.addresses()


def look_up_blocking(host: str) -> tuple[str, ...]:
    """Like `look_up`, but outside Trio."""
    if _is_address(host):
        return (host,)
    asked, over = _begin(host), threading.Event()
    with asked.waking(over.set) as seconds:
        over.wait(seconds)
    return asked.addresses()


def served_family(answers: Mapping[str, bool]) -> list[str]:
    """Return the IPv4 or the IPv6 addresses, whichever had more answers; IPv4 wins a tie.

    `answers` says for each address whether a server answered there. A name often has addresses of
    both families, while its servers listen at only one.
    """
    families = ([ip for ip in answers if (":" in ip) == is_six] for is_six in (False, True))
    return max(filter(None, families), key=lambda ips: sum(answers[ip] for ip in ips))


def recall(addresses: Mapping[str, tuple[str, ...]]) -> None:
    """Adopt an earlier process's addresses for names that have none yet (rule 4)."""
    for name, ips in addresses.items():
        if ips and all(map(_is_address, ips)):
            _last.setdefault(name, ips)


def in_use() -> dict[str, tuple[str, ...]]:
    """Return the last addresses of the names that this process has looked up."""
    return {name: _last[name] for name in _newest.copy() if name in _last}


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_newest.clear)  # a fork has no look-up threads
