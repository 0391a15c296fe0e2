"""The name `client`, by which programs imported this library before it was `coord.client`.

The older name leads to the same modules, so a class is the same under both. It works where nothing
else is called so. An installation has no folder of that name: .build/_coord_alias.py leads here.

Programs, and what they have pickled, also name modules that the library had then. Each leads to the
one in which its classes are now.
"""

import sys
from collections.abc import Sequence
from importlib import import_module
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec
from importlib.util import find_spec, spec_from_loader
from types import ModuleType

FORMER = "client"

MOVED = {
    "backoff": "recipes.election",
    "batch": "transactions",
    "codec": "typed",
    "counts": "instruments",
    "deadline": "session",
    "faults": "config",
    "hosts": "config",
    "opening": "client",
    "pending": "connection",
    "recipes.barrier": "recipes.barriers",
    "recipes.claim": "recipes.work_queue",
    "recipes.config": "typed",
    "recipes.counter": "recipes.values",
    "recipes.double_barrier": "recipes.barriers",
    "recipes.entries": "recipes.work_queue",
    "recipes.holds": "recipes.locks",
    "recipes.instances": "recipes.discovery",
    "recipes.members": "recipes.membership",
    "recipes.value": "recipes.values",
    "recipes.work": "recipes.work_queue",
    "tls": "config",
    "tree": "znodes",
}
"""Module of the first release -> where what users had from it is now."""


class Alias(MetaPathFinder, Loader):
    """Finds `client.errors` and the like: what they name is the module `coord.client.errors`."""

    def find_spec(
        self, name: str, _path: Sequence[str] | None, _target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Part of the protocol of `sys.meta_path`."""
        is_ours = name.startswith(f"{FORMER}.") and find_spec(_home(name)) is not None
        return spec_from_loader(name, self) if is_ours else None

    def exec_module(self, module: ModuleType) -> None:
        """Let the module that is meant take the place of this new, empty one."""
        sys.modules[module.__name__] = import_module(_home(module.__name__))


def _home(name: str) -> str:
    """Return the present name of a module, as `coord.client.config` for `client.tls`."""
    within = name.removeprefix(f"{FORMER}.")
    return f"coord.{FORMER}.{MOVED.get(within, within)}"


def install() -> None:
    """Give the older name to this library, and to each module of it that is there already."""
    ours = [name for name in sys.modules if f"{name}.".startswith(f"coord.{FORMER}.")]
    sys.modules |= {name.removeprefix("coord."): sys.modules[name] for name in ours}
    sys.meta_path.insert(0, Alias())
