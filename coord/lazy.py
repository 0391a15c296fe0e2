"""What a start does not wait for: modules and regular expressions that few programs use."""

import gc
import os
import re
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final

_IMPORTING: Final = threading.RLock()
"""A fork waits for it: the child would wait for ever for an import that another thread began."""
if hasattr(os, "register_at_fork"):
    os.register_at_fork(
        before=_IMPORTING.acquire,
        after_in_parent=_IMPORTING.release,
        after_in_child=_IMPORTING.release,
    )


class LazyModule:
    """A module that is imported, with these submodules, at the first access to an attribute.

    Only for other packages than coord: by then an upgrade may have replaced coord's files.
    """

    def __init__(self, name: str, *submodules: str) -> None:
        self._names = (name, *(f"{name}.{each}" for each in submodules))

    def __getattr__(self, attribute: str) -> Any:
        with _IMPORTING:
            module, *_submodules = map(import_module, self._names)
        found = getattr(module, attribute)
        setattr(self, attribute, found)
        return found


class _LazyPattern:
    """What `re.compile` returns, compiled at its first use: that takes 0.3 ms."""

    def __init__(self, pattern: str | bytes, flags: int = 0) -> None:
        self.pattern = pattern
        self._flags = flags

    def __getattr__(self, attribute: str) -> Any:
        if attribute.startswith("_"):  # as `copy` asks of an object that is still empty
            raise AttributeError(attribute)
        found = getattr(re.compile(self.pattern, self._flags), attribute)
        setattr(self, attribute, found)
        return found


if TYPE_CHECKING:
    lazy_pattern = re.compile
else:
    lazy_pattern = _LazyPattern


@contextmanager
def lasting_imports() -> Iterator[None]:
    """For a command's imports: the garbage collector skips what they make, also at the exit."""
    was_enabled, modules = gc.isenabled(), len(sys.modules)
    gc.disable()
    try:
        yield
    finally:
        if len(sys.modules) > modules:
            gc.freeze()
        if was_enabled:
            gc.enable()
