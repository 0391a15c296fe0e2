"""The *shared client*: one client for a whole process and its settings, without a `with` block.

It connects at its first use, and again after a fork or after an error has ended it. Inside
`servers.intercept()` it passes all calls to a *stand-in*: a second shared client, which is
connected to the test kit and ends with that block.
"""

# ruff: noqa: SLF001  (these members are private to the library, not to their classes)

import logging
import math
import threading
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager, suppress
from contextvars import Context
from functools import partial, wraps
from operator import methodcaller
from typing import Any, Self, Unpack, get_origin, get_type_hints
lazy from multiprocessing.reduction import ForkingPickler

import trio
from outcome import Value

from coord.base.host.clock import boottime
from coord.client import AuthFailed, Away, Client, ClientConfig
from coord.client._base.client_config import Overrides
from coord.client._base.diagnosis.usage_errors import refuse_block
from coord.client._base.instruments import Instrument
from coord.client._base.runtime.spawning import spawn
from coord.client._connection.dev_addresses import config_of
from coord.client._connection.pickled_logins import with_own_login, without_login
from coord.client._connection.server_choice import open_any
from coord.client._flavours.bridge import BridgedCall, TrioThread, trio_thread
from coord.client._flavours.forked_config import following_config
from coord.client._flavours.proxies import Flavour
from coord.client._flavours.shared_methods import shared_methods
from coord.client._flavours.thread_calls import ThreadBlock, call, seconds_left
from coord.client._flavours.threads import THREADS
from coord.client._process import exit_and_fork
from coord.client._process.exit_and_fork import FORGETTERS, notice_fork
from coord.client._process.interception import ENDERS, Interception, current_interception
from coord.client._requests.waiting import waiting_for
from coord.client.client import running

_log = logging.getLogger("coord.client.instruments")

LASTING = (Client.barrier, Client.counter, Client.fence, Client.queue, Client.typed, Client.value)
"""The methods whose results may be module globals. A shared client does not connect for these."""


class _Lasting:
    """A shared client's queue, counter or similar object. It connects at its first use."""

    def __init__(self, client: Sharing, make: Callable[[Client], Any]) -> None:
        self._client = client
        self._make = make
        self._made: tuple[Client, Any] | None = None

    @property
    def _thread(self) -> TrioThread:
        return trio_thread()

    @property
    def _target(self) -> Any:
        return self._made_by(self._client._target)

    @property
    def _target_at_once(self) -> Any:
        return self._made_by(self._client._target_at_once)

    def _made_by(self, client: Client) -> Any:
        made = self._made  # another thread may replace it, for another client
        if made is None or made[0] is not client:  # a fork has a new client
            made = self._made = client, self._thread.ask(partial(self._make, client))
        return made[1]

    __repr__ = object.__repr__  # a proxy's repr would connect


def _lasting(flavour: Flavour, function: Callable[..., Any]) -> Callable[..., Any]:
    made = get_type_hints(function)["return"]
    remote = flavour.remote_class(get_origin(made) or made)
    assert remote is not None
    members = {"__doc__": remote.__doc__, "__module__": flavour.module, **shared_methods(remote)}
    cls = type(remote.__name__, (_Lasting, remote), members)

    @wraps(function)
    def method(client: Sharing, *arguments: Any, **options: Any) -> Any:
        return cls(client, lambda target: function(target, *arguments, **options))

    method.__doc__ = flavour.explain(function.__doc__)
    return method


def shared_class(flavour: Flavour) -> Any:
    """Return the base class of shared clients for threads, or for asyncio."""
    remote = flavour.remote_class(Client)
    assert remote is not None
    methods = shared_methods(remote) | {each.__name__: _lasting(flavour, each) for each in LASTING}
    cls = type("Client", (remote,), methods | {"config": following_config(flavour)})
    refuse_block(cls, "needs no `with`: write `zk = shared()`, or call connect() for a block")
    return cls


class Sharing:
    """Enters the block of `connect` on behalf of the process, and stays in it until `close`."""

    _hidden = "forget of"
    _waits = True
    """Whether a use without a time limit waits for the first session."""

    @classmethod
    def of(
        cls,
        hosts: str | ClientConfig | None,
        overrides: Overrides,
        instruments: Iterable[Instrument] = (),
    ) -> Self:
        """Return the shared client for these settings, and give it the instruments."""
        config = config_of(hosts, overrides, "shared")
        found: Self = _clients.setdefault((cls, config), cls(config))
        found._add_instruments(instruments)
        if config.auth:  # the import takes time, and matters only with a password
            ForkingPickler.register(cls, cls._reduce_with_login)
        return found

    def __reduce__(self) -> tuple[Any, ...]:
        """Unpickle as the other process's own shared client, with that process's login."""
        return methodcaller("_unpickled", without_login(self._config)), (type(self),)

    def _reduce_with_login(self) -> tuple[Any, ...]:
        """`multiprocessing` sends its pickles to the program's own processes, and saves none."""
        return methodcaller("_unpickled", self._config), (type(self),)

    @classmethod
    def _unpickled(cls, config: ClientConfig) -> Self:
        """Pickles call this by its name. cloudpickle would copy a bound method, with `_clients`."""
        return cls.of(with_own_login(config, (each for _cls, each in _clients.copy())), {})

    def __init__(self, config: ClientConfig, interception: Interception | None = None) -> None:
        self._config = config
        self._interception = interception
        """The block in which this client is a stand-in."""
        self._instruments: dict[type, list[Instrument]] = {}
        self._warned_of: set[type] = set()
        self.forget()

    def _add_instruments(self, instruments: Iterable[Instrument]) -> None:
        """Keep the first instruments of each class: a handler may make new ones at every call."""
        by_class: dict[type, list[Instrument]] = {}
        for each in instruments:
            by_class.setdefault(type(each), []).append(each)
        for cls, given in by_class.items():
            kept = self._instruments.setdefault(cls, given)
            if kept is given:
                self._pass_instruments_on()
                for (original, _), stand_in in _stand_ins.copy().items():
                    if original is self:
                        stand_in._pass_instruments_on()
            elif cls not in self._warned_of and any(each not in kept for each in given):
                self._warned_of.add(cls)
                _log.warning(
                    "the shared client already has a %s, and ignores further ones: make the"
                    " instrument once, and pass the same object to every call of shared()",
                    cls.__name__,
                )

    def _all_instruments(self) -> list[Instrument]:
        return [each for kept in self._instruments.copy().values() for each in kept]

    def _pass_instruments_on(self) -> None:
        """Give a client that is already open the instruments that it lacks."""
        notice_fork()
        if self._instruments and (opened := self._opened) is not None:
            loop = opened[1]._calls.loop
            trio_thread().soon(lambda: loop.instruments.adopt(self._all_instruments(), loop.state))

    def forget(self) -> None:
        """Start without a connection. A fork calls this: the connection belongs to the parent."""
        self._opening = threading.Lock()
        self._openers: set[int] = set()
        """The threads that hold or wait for `_opening`, to detect reentry by a signal handler."""
        self._opened: tuple[ThreadBlock, Client] | None = None
        self._users: set[object] = set()
        """The calls that wait for the first session, and None for all that did not wait."""

    __repr__ = object.__repr__  # a proxy's repr would connect

    @property
    def _thread(self) -> TrioThread:
        return trio_thread()

    @property
    def _target(self) -> Client:
        if not self._waits:
            return self._target_at_once
        return self._in(current_interception())._connected()

    @property
    def _target_at_once(self) -> Client:
        return self._client_in(current_interception())

    def _client_in(self, interception: Interception | None) -> Client:
        """Return the client of the test kit, or with None the real one, without waiting for it."""
        sharing = self._in(interception)
        sharing._users.add(None)
        return (sharing._use() or sharing._open())[1]

    def _in(self, interception: Interception | None) -> Sharing:
        notice_fork()
        return self if interception is None else self._stand_in(interception)

    def _connected(self) -> Client:
        """Return the client once it has had a connection."""
        if (opened := self._use()) is not None and opened[1]._calls.loop.life.has_begun:
            return opened[1]
        me = object()
        try:
            self._users.add(me)
            client = (self._working() or self._open())[1]
            self._await_session(client)
            return client
        finally:
            self._users.discard(me)
            self._thread.soon(self._close_if_unwanted)

    def _close_if_unwanted(self) -> None:
        """In the Trio thread: stop connecting if all callers have given up."""
        if (opened := self._opened) is None or opened[1]._calls.loop.life.has_begun:
            return
        # A refused client stays, because it limits the rate of further logins.
        if opened[1]._calls.loop.life.is_refused or not self._opening.acquire(blocking=False):
            return
        # Hide the client first: a caller that comes now is either counted, or waits for the lock.
        opened, self._opened = self._opened, None
        if opened is None or self._users or opened[1]._calls.loop.life.has_begun:
            self._opened = opened
        else:
            opened[0].body.end(Value(None))
        self._opening.release()

    def _stand_in(self, interception: Interception) -> Sharing:
        interception.refuse_fork()
        if (found := _stand_ins.get((self, interception))) is None:
            new = Sharing(self._config, interception)
            new._instruments = self._instruments
            found = _stand_ins.setdefault((self, interception), new)
        return found

    def _await_session(self, client: Client, seconds: float = math.inf) -> None:
        """Wait for a client's first connection, or for `seconds`; raise if the client gives up."""
        if not client._calls.loop.life.has_begun:
            call(self._thread, partial(_first_connection, client, seconds), BridgedCall)

    def _working(self) -> tuple[ThreadBlock, Client] | None:
        opened = self._opened
        return None if opened is None or opened[1]._calls.loop.life.has_failed else opened

    def _use(self) -> tuple[ThreadBlock, Client] | None:
        """Return the working client, if any. If its login was refused, it tries again now."""
        if (opened := self._working()) is not None and opened[1]._calls.loop.life.is_refused:
            self._thread.soon(opened[1]._calls.loop.logins.hurry)
        return opened

    def _open(self) -> tuple[ThreadBlock, Client]:
        if (me := threading.get_ident()) in self._openers:
            return self._replace()  # a signal handler has reentered: taking the lock would deadlock
        try:
            self._openers.add(me)
            return self._open_in_turn()
        finally:
            self._openers.discard(me)

    def _open_in_turn(self) -> tuple[ThreadBlock, Client]:
        left = seconds_left()
        if not self._opening.acquire(timeout=-1 if left is None else left):
            raise TimeoutError(
                "the shared client has no session yet, because no server answered in time at"
                f" {self._config.hosts}: check that the servers run"
            )
        try:
            return self._replace()
        finally:
            self._opening.release()

    def _replace(self) -> tuple[ThreadBlock, Client]:
        """Connect, unless there is a working client. A signal handler may do so meanwhile."""
        old = self._opened
        if (working := self._working()) is not None:
            return working
        if old is not None:
            old[0].body.end(Value(None))
        block = ThreadBlock(trio_thread(), THREADS, self._connect)
        # The client's tasks outlive the caller, so they get an empty context.
        new = block, block.open(context=Context())
        self._opened = opened = new if self._opened is old else self._opened or new
        if opened is not new:
            block.leave(None, None)
        self._pass_instruments_on()  # another thread may have added some meanwhile
        if self._interception is not None and self._interception.has_ended:
            self._abandon()  # another thread has left the block meanwhile
        return opened

    @asynccontextmanager
    async def _connect(self) -> AsyncIterator[Client]:
        """Run a client, and return it before it is connected: each caller has its own patience."""
        route = self._config, open_any, boottime
        config, open_stream, clock = (
            route if self._interception is None else self._interception.redirect(*route)
        )
        async with running(config, self._all_instruments(), None, open_stream, clock) as zk:
            waiting = trio.CancelScope()
            spawn(zk._nursery, self._close_unless_connected, zk, waiting)
            try:
                yield zk
            finally:
                waiting.cancel()  # the close would wait for that task as for a request

    async def _close_unless_connected(self, zk: Client, waiting: trio.CancelScope) -> None:
        with waiting:
            try:
                await zk._calls.loop.connected()
            except AuthFailed:
                pass  # the client tries again by itself
            except Exception:  # noqa: BLE001  (waiting requests raise it; the next use tries again)
                while (opened := self._opened) is None or opened[1] is not zk:  # noqa: ASYNC110
                    await trio.sleep(0.01)  # the connecting thread is about to set `_opened`
                self._opened = None
                # Close the failed client, or it would keep reconnecting.
                opened[0].body.end(Value(None))

    def _early(self) -> Sharing:
        """Return the shared client for these settings that does not wait for a session."""
        return self

    def close(self) -> None:
        """Close the session, unless it holds a lock or leadership."""
        if (opened := self._working()) is not None:
            block, client = opened
            with suppress(Away):  # there is no session yet
                if client.session.holds:
                    return
            block.leave(None, None)

    def _abandon(self) -> None:
        """Close the session of a stand-in, whose holds are then lost."""
        if (opened := self._opened) is not None:
            opened[0].give_up()  # it waits only briefly: a body may need the caller's event loop


async def _first_connection(client: Client, seconds: float) -> None:
    loop = client._calls.loop
    with trio.move_on_after(seconds), waiting_for("a session", loop):
        await loop.room()


class EarlySharing(Sharing):
    """Never waits for the first session, so that no event loop is blocked."""

    _waits = False


class SharedClient(Sharing, shared_class(THREADS)):  # type: ignore[misc]  # made at run time
    """A shared client for threads."""

    def _early(self) -> Sharing:
        return EarlySharedClient.of(self._config, {}, self._all_instruments())


class EarlySharedClient(EarlySharing, SharedClient):
    """A shared client for threads that does not wait for its first session."""


_clients: dict[tuple[type, ClientConfig], Any] = {}
_stand_ins: dict[tuple[Sharing, Interception], Sharing] = {}


def shared(
    hosts: str | ClientConfig | None = None,
    *,
    wait: bool = True,
    instruments: Iterable[Instrument] = (),
    **overrides: Unpack[Overrides],
) -> Any:
    """Return the client that all threads of this process share for these settings.

        zk = client.blocking.shared("host:2181")

        def handle(request):
            with zk.lock("/locks/orders"):
                ...

    Use it in request handlers and modules. The client needs no block. It connects at its first use,
    reconnects after a fork, and closes its session when the process ends. A call waits for the
    first session, but at most 1 s longer than its `timeout`. Its configurations, queues, counters
    and similar objects may be module globals too: they follow into a fork.

    You may pass the client to a child of `multiprocessing`, or to a task of joblib or Dask. Only
    `multiprocessing` gets its password. Another process that unpickles it uses its own login, from
    COORD_ENV_FILE or COORD_AUTH, and without one raises ClientConfigError at the first use.

    hosts: as for `connect`.
    wait: with False only requests wait for the session, so `zk.config` can use its `cache_file`.
    instruments: observe the client from now on, also if it is connected already. They do not select
        the client. It keeps the first instruments of each class, so a repeated call adds nothing.
    overrides: as for `connect`.
    """
    return (SharedClient if wait else EarlySharedClient).of(hosts, overrides, instruments)


def _close_all() -> None:
    for client in list(_clients.values()):
        client.close()


def _forget_all() -> None:
    for client in _clients.values():
        client.forget()
    _stand_ins.clear()


def _close_stand_ins(interception: Interception) -> None:
    for key in _stand_ins.copy():
        if key[1] is interception:
            _stand_ins.pop(key)._abandon()


exit_and_fork.CLOSERS.append(_close_all)
FORGETTERS.append(_forget_all)
ENDERS.append(_close_stand_ins)
