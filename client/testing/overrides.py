"""Gives a configuration a fixed value during a test.

`override` changes the class of the configuration for a while. That serves all flavours alike, and
costs a program nothing outside its tests.
"""

from contextlib import AbstractContextManager
from typing import Any, Protocol, Self

from coord.client._flavours.proxies import Remote
from coord.client._requests.waiting import seconds_to_wait
from coord.client._settings.config_watch import BadConfig, ConfigWatch


class AnyConfigWatch[T](Protocol):
    """A `ConfigWatch` of any flavour."""

    @property
    def refused(self) -> BadConfig[T] | None:
        """Unlike `current`, this lets a type checker refuse a value of another class."""


def override[T](config: AnyConfigWatch[T], value: T) -> AbstractContextManager[T]:
    """Give a configuration this value while a block runs, in all threads and in new forks.

        config = zk.config("/rate", int)
        with client.testing.override(config, 7):
            assert config.current == 7

    `current` and `ready()` return `value`, `is_stale` is false, and `release`, `refused` and
    `stale_since` are None. `with config:` neither starts nor stops the configuration. None of these
    connects. Blocks nest. Write a plain `with` in every flavour; it is no decorator.

    `on_change`, loops over the configuration, its cache file and its report still follow the
    servers, and never get `value`. `config.stop()` still ends them.
    """
    cls = config._flavour.remote_class(ConfigWatch) if isinstance(config, Remote) else None  # noqa: SLF001
    if not isinstance(config, cls or ConfigWatch):
        raise TypeError(
            f"config must be the result of zk.config(), not a {type(config).__name__}: write"
            " override(config, value)"
        )
    return _OverrideBlock(config, value)


class _OverrideBlock[T]:
    """No `contextmanager`: as a decorator, that would keep a class of tests from running."""

    def __init__(self, config: object, value: T) -> None:
        self._config = config
        self._value = value
        self._classes: list[type] = vars(config).setdefault("_classes", [type(config)])
        """The real class, and one for each open block. The last is in force."""
        real = self._classes[0]
        fixed = _FixedForThreads if hasattr(real, "close") else _FixedForTasks
        # Copy the members: Python refuses to change to a class with another first base.
        members = {**vars(_Fixed), **vars(fixed), "current": property(lambda _: value)}
        self._class = type(real.__name__, (real,), members)

    def __enter__(self) -> T:
        self._classes.append(self._class)
        self._config.__class__ = self._classes[-1]
        return self._value

    def __exit__(self, *_error: object) -> None:
        self._classes.remove(self._class)  # fixtures and tasks may end out of order
        self._config.__class__ = self._classes[-1]


class _Fixed:
    """The members that an override replaces."""

    __slots__ = ()  # so that there is no `__dict__` to copy

    current: object
    _classes: list[Any]

    is_stale = False
    release = refused = stale_since = None

    def stop(self) -> None:
        forkable = getattr(self, "_forkable", None)
        if forkable is None or not forkable.would_connect:
            self._classes[0].stop(self)
        else:
            forkable.stop_unconnected()


class _FixedForThreads(_Fixed):
    __slots__ = ()

    def ready(self, *, timeout: object = None) -> object:
        seconds_to_wait(timeout)  # a wrong argument must fail the test
        return self.current

    def close(self) -> None:
        self.stop()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        pass


class _FixedForTasks(_Fixed):
    __slots__ = ()

    async def ready(self, *, timeout: object = None) -> object:
        seconds_to_wait(timeout)
        return self.current

    async def aclose(self) -> None:
        self.stop()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_error: object) -> None:
        pass
