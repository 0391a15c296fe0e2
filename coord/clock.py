"""The clocks of code that runs in a user's process, where tests freeze the time or move it.

freezegun and `mock.patch` replace attributes of the module `time`, and freezegun also every name
in any module that refers to one of them. So these clocks come from a second instance of `time`,
which is not in `sys.modules`. time-machine changes the C functions, but only for the time of day.
"""

import sys
from importlib.machinery import BuiltinImporter, ModuleSpec
from typing import Any, Final

import trio

_time: Final[Any] = BuiltinImporter.create_module(ModuleSpec("time", None))
BuiltinImporter.exec_module(_time)

_BOOT: Final = getattr(_time, "CLOCK_BOOTTIME", getattr(_time, "CLOCK_MONOTONIC", None))
"""On macOS the second one counts the time asleep. Windows has neither."""


def monotonic() -> float:
    """Return the seconds since some moment, for timeouts."""
    seconds: float = _time.perf_counter()
    return seconds


def boottime() -> float:
    """Return the seconds since boot, those asleep included where the system counts them."""
    seconds: float = _time.monotonic() if _BOOT is None else _time.clock_gettime(_BOOT)
    return seconds


def time_of_day() -> float:
    """Return the seconds since 1970, to compare with a time that a server has given."""
    hatch = getattr(sys.modules.get("time_machine"), "escape_hatch", None)
    source = hatch.time if hatch is not None and hatch.is_travelling() else _time
    seconds: float = source.time()
    return seconds


def steady_trio() -> None:
    """Keep freezegun from the default clock of this run of Trio, which goes on from its reading.

    All timers of a client are Trio's: on a frozen clock no ping is sent and no lost lock cancels
    its body. Trio has no call to exchange the clock of a run, so the clock gets a subclass. A clock
    that the program has passed to `trio.run` stays as it is.
    """
    clock: Any = trio.lowlevel.current_clock()
    default = type(clock)
    if default.__name__ == "SystemClock" and default.__module__.startswith("trio."):
        offset = -monotonic() + clock.current_time()
        members = {"__slots__": (), "current_time": lambda _clock: offset + monotonic()}
        object.__setattr__(clock, "__class__", type("SteadyClock", (default,), members))
