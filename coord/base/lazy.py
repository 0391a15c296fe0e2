"""Defers the import of modules, and the compiling of patterns, that few programs use.

`import coord.client` loads the core of the client at once, so that an upgrade beneath a running
program does not mix two versions there. The flavours and the optional parts load at their first
use. After an upgrade, a flavour or the test kit refuses to load (see `late_loading.py`). The
class decorators of `coord/base/frozen.py` defer work too.

Two limits of Python's `lazy import` decide where it may stand:

1. A fork does not wait for it. If another thread is loading the module, the child waits for ever
   for that module's lock. So what the client's threads may load while a program forks is a
   `LazyModule`.
2. mypyc compiles it as an eager import, without a warning. So no compiled module has one.
"""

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
"""A fork waits for this lock. Otherwise it could copy another thread's unfinished import, for which
the child would wait for ever."""
if hasattr(os, "register_at_fork"):
    os.register_at_fork(
        before=_IMPORTING.acquire,
        after_in_parent=_IMPORTING.release,
        after_in_child=_IMPORTING.release,
    )


class LazyModule:
    """A module that is imported, with these submodules, at the first access to an attribute.

    Do not use it for coord's own modules: after an upgrade it would load those of another release.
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
    """Like `re.compile`, but compiles at the first access to an attribute."""

    def __init__(self, *arguments: Any) -> None:
        self._arguments = arguments

    def __getattr__(self, attribute: str) -> Any:
        found = getattr(re.compile(*self._arguments), attribute)
        setattr(self, attribute, found)
        return found


if TYPE_CHECKING:  # PyInstaller finds the modules by these imports, too
    import dataclasses as dataclasses
    import decimal as decimal
    import difflib as difflib
    import hashlib as hashlib
    import json as json
    import numbers as numbers
    import tomllib as tomllib
    import uuid as uuid

    import yaml as yaml

    lazy_pattern = re.compile
else:
    dataclasses = LazyModule("dataclasses")
    decimal = LazyModule("decimal")
    difflib = LazyModule("difflib")
    hashlib = LazyModule("hashlib")
    json = LazyModule("json")
    numbers = LazyModule("numbers")
    tomllib = LazyModule("tomllib")
    uuid = LazyModule("uuid")
    yaml = LazyModule("yaml")
    lazy_pattern = _LazyPattern


@contextmanager
def lasting_imports() -> Iterator[None]:
    """Wrap a command's imports: their objects live on, so the collector need not scan them."""
    was_enabled, modules = gc.isenabled(), len(sys.modules)
    gc.disable()
    try:
        yield
    finally:
        if len(sys.modules) > modules:
            gc.freeze()
        if was_enabled:
            gc.enable()
