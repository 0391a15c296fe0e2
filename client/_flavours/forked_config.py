"""Keeps a shared client's `zk.config` working in a forked child, such as a web worker.

1. The child makes its own `ConfigWatch`, which begins with the parent's last valid release. Its
   client does not wait for a session, so a worker also starts while the servers are down.
2. The child does so at its first use of the configuration. That use waits for the servers' answer,
   for START_SECONDS at most, because the fork may be long ago.
3. A program with `on_change` may never use the object again. So there a thread makes the first use.
4. A child that `on_change` itself has forked gets no calls: it would fork again.
"""

# ruff: noqa: SLF001  (these members are private to the library, not to their classes)

import os
import sys
import threading
from collections.abc import Callable
from contextvars import Context
from functools import partial, wraps
from typing import Any, NamedTuple
from weakref import ref

from coord.client import Client, ConfigWatch
from coord.client._diagnosis.logs import LibraryLog
from coord.client._flavours.bridge import TrioThread
from coord.client._flavours.proxies import Flavour
from coord.client._process.exit_and_fork import FORGETTERS, notice_fork
from coord.client.config_watch import START_SECONDS
from coord.client.conversion import JSON
from coord.client.releases import release_of

DELAY_SECONDS = 0.2
"""The delay before a forked child resumes `on_change`. It may first close files, fork or exec."""

_log = LibraryLog("readers")


class ProcessWatch(NamedTuple):
    """The `ConfigWatch` that one process uses, with the Trio thread that runs it."""

    process: int
    thread: TrioThread
    watch: ConfigWatch[Any]
    answered: threading.Event
    """Set once the servers have answered after the fork, or the wait for them has timed out."""


class ForkableConfig:
    """Remembers a call of `zk.config`, and repeats it in each forked child that uses the result."""

    def __init__(self, flavour: Flavour, client: Any, call: "partial[Any]") -> None:
        """Start the watch. `call` is `Client.config` with all arguments bound but the client."""
        self._flavour = flavour
        self._client = client
        self._call = call
        self._on_change = call.keywords.get("on_change")
        self._has_loop = flavour.running_loop() is not None
        self._calling: int | None = None
        """The thread in which `on_change` runs now."""
        self.proxy: Callable[[], object] = lambda: None
        # Trigger the lazy imports now. A child that is forked without Python's fork hooks during
        # another thread's import would deadlock on the import lock.
        _ = JSON.converter, release_of({})
        self.latest = self._begin(client, None)
        if self._on_change is not None:
            _hook_into_uwsgi()
            with _lock:
                _calling_back[:] = [*(each for each in _calling_back if each.is_open), self]

    @property
    def is_open(self) -> bool:
        """Whether the watch has not been stopped."""
        return not self.latest.watch._is_closed

    def here(self) -> ProcessWatch:
        """Return this process's watch, and create it at the first use after a fork."""
        if self.latest.process != os.getpid():
            notice_fork()
            with _lock:
                if self.latest.process != os.getpid():
                    self.latest = self._begin(self._client._early(), self.latest.watch)
        latest = self.latest
        if not latest.answered.is_set():
            latest.answered.wait(START_SECONDS + 1)
            latest.answered.set()
        return latest

    def _begin(self, client: Any, parent: ConfigWatch[Any] | None) -> ProcessWatch:
        target = client._target
        thread = client._thread
        options = dict(self._call.keywords)
        if parent is not None and self._has_loop and self._flavour.running_loop() is None:
            self._on_change = None
        if callable(self._on_change):
            options["on_change"] = self._flavour.later(thread, self._call_back)
        elif parent is not None:
            options["on_change"] = None
        answered = threading.Event()

        def make() -> ConfigWatch[Any]:
            watch: ConfigWatch[Any] = self._call.func(target, *self._call.args, **options)
            vars(watch)["_proxy"] = self.proxy
            if parent is None or not watch._take_over_from(parent):
                answered.set()
            return watch

        async def await_answer() -> None:
            await watch._reader.first_answer()
            answered.set()

        watch = thread.ask(make)
        if not answered.is_set():
            thread.spawn(await_answer, Context())
        return ProcessWatch(os.getpid(), thread, watch, answered)

    def _call_back(self, value: object) -> object:
        on_change: Any = self._on_change
        self._calling = threading.get_ident()
        try:
            return on_change(value)
        finally:
            self._calling = None

    def forked(self) -> None:
        """Resume the calls of `on_change` in a new child, unless `on_change` itself forked it."""
        calling, self._calling = self._calling, None
        if calling == threading.get_ident():
            self._on_change = None
        if self._on_change is None:
            return
        if self._has_loop:
            _log.warning(
                "after a fork, on_change for the configuration at %s has no event loop. It is"
                " called again only if this process first uses the configuration inside one",
                self.latest.watch._reader.path,
            )
            return
        timer = threading.Timer(DELAY_SECONDS, self.here)
        timer.daemon = True
        timer.start()


class _ConfigProxy:
    """The proxy of a shared client's configuration."""

    def __init__(self, forkable: ForkableConfig) -> None:
        self._forkable = forkable
        forkable.proxy = vars(forkable.latest.watch)["_proxy"] = ref(self)

    @property
    def _thread(self) -> TrioThread:
        return self._forkable.here().thread

    @property
    def _target(self) -> ConfigWatch[Any]:
        return self._forkable.here().watch

    def __repr__(self) -> str:
        return repr(self._forkable.latest.watch)

    def __del__(self) -> None:
        latest = self._forkable.latest
        if not latest.thread.is_foreign:
            latest.thread.soon(latest.watch._dropped)


def following_config(flavour: Flavour) -> Callable[..., Any]:
    """Return the method `config` of a shared client."""
    remote = flavour.remote_class(ConfigWatch)
    assert remote is not None
    cls = type(remote.__name__, (_ConfigProxy, remote), {"__doc__": remote.__doc__})

    @wraps(Client.config)
    def config(client: Any, *arguments: Any, **options: Any) -> Any:
        return cls(ForkableConfig(flavour, client, partial(Client.config, *arguments, **options)))

    config.__doc__ = flavour.explain(Client.config.__doc__)
    return config


_lock = threading.RLock()
_calling_back: list[ForkableConfig] = []
"""Keeps configurations with an `on_change` alive, even if the program drops its reference."""


def _after_fork() -> None:
    global _lock
    _lock = threading.RLock()
    for each in _calling_back:
        if each.is_open:
            each.forked()


def _hook_into_uwsgi() -> None:
    """Register a post-fork hook with uWSGI, whose forks bypass `os.register_at_fork`."""
    uwsgi: Any = sys.modules.get("uwsgi")
    if uwsgi is not None and not _calling_back:
        earlier = getattr(uwsgi, "post_fork_hook", None)

        def hook() -> None:
            notice_fork()
            if earlier is not None:
                earlier()

        uwsgi.post_fork_hook = hook


FORGETTERS.append(_after_fork)
