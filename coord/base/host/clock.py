"""Clocks for code that runs in a user's process, whose tests may freeze or move the time.

freezegun and `mock.patch` replace functions of the module `time`; freezegun also replaces them in
every module that has imported them. So these clocks use a second instance of `time` that is not in
`sys.modules`. The library time-machine patches the C functions, but only those for the time of day.
"""

import sys
from collections.abc import Callable
from functools import partial
from importlib.machinery import BuiltinImporter, ModuleSpec
from typing import Any, Final

lazy import trio

_time: Final[Any] = BuiltinImporter.create_module(ModuleSpec("time", None))
BuiltinImporter.exec_module(_time)

_UNNAMED: Final = 7 if sys.platform == "linux" else getattr(_time, "CLOCK_MONOTONIC", None)
BOOT: Final[Any] = getattr(_time, "CLOCK_BOOTTIME", _UNNAMED)
"""The id of a clock that keeps running while the machine is suspended. On Linux that is
CLOCK_BOOTTIME (7), which some conda-forge builds of Python do not define. On macOS it is
CLOCK_MONOTONIC. Windows has neither."""


def monotonic() -> float:
    """Return seconds since an arbitrary moment, for timeouts."""
    seconds: float = _time.perf_counter()
    return seconds


boottime: Final[Callable[[], float]] = (
    _time.monotonic if BOOT is None else partial(_time.clock_gettime, BOOT)
)
"""Returns the seconds since boot, including sleep where the system counts it."""


def time_of_day() -> float:
    """Return the real Unix time, to compare with a server's."""
    hatch = getattr(sys.modules.get("time_machine"), "escape_hatch", None)
    source = hatch.time if hatch is not None and hatch.is_travelling() else _time
    seconds: float = source.time()
    return seconds


def sleep(seconds: float) -> None:
    """Block the calling thread, for the modules that may not import `time`."""
    _time.sleep(seconds)


def steady_trio(*, as_monotonic: bool = False) -> None:
    """Protect the default clock of this Trio run from freezegun, without a jump in its time.

    All timers of a client are Trio's. On a frozen clock it would send no ping, and a lost lock
    would not cancel its body. Trio cannot swap the clock of a run, so the clock's class is
    replaced. A clock that the program passed to `trio.run` is left alone.

    as_monotonic: jump to the time of `time.monotonic`, which a program without Trio can read.
    """
    clock: Any = trio.lowlevel.current_clock()
    default = type(clock)
    if default.__name__ == "SystemClock" and default.__module__.startswith("trio."):
        now = _time.perf_counter  # as `monotonic`: Trio asks twice in each turn of its loop
        offset = -now() + (_time.monotonic() if as_monotonic else clock.current_time())
        members: dict[str, Any] = {"__slots__": (), "current_time": lambda _clock: offset + now()}
        if as_monotonic and sys.platform == "linux":  # the same clock there, without a Python call
            members["current_time"] = _time.monotonic
        object.__setattr__(clock, "__class__", type("SteadyClock", (default,), members))
