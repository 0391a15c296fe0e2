"""Keeps `import client` working: that was the name of `coord.client` in the first release.

Both names lead to the same modules, so a class is the same under both. The alias applies only if no
other module is called `client`. An installation has no folder `client`; there, the import hook in
.build/_coord_alias.py loads this module. Old programs and pickles also name modules that have moved
since; see `MOVED`.
"""

import sys
from collections.abc import Sequence
from importlib import import_module
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec
from importlib.util import find_spec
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
"""Module of the first release -> the module that has its public names now."""


class Alias(MetaPathFinder, Loader):
    """Resolves `client.X` to `coord.client.X`."""

    def find_spec(
        self, name: str, _path: Sequence[str] | None, _target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Return a spec for `client.X` if the library has that module; else None."""
        is_ours = name.startswith(f"{FORMER}.") and find_spec(_home(name)) is not None
        return ModuleSpec(name, self) if is_ours else None

    def exec_module(self, module: ModuleType) -> None:
        """Replace the new, empty module with the real one."""
        sys.modules[module.__name__] = import_module(_home(module.__name__))


def _home(name: str) -> str:
    within = name.removeprefix(f"{FORMER}.")
    return f"coord.{FORMER}.{MOVED.get(within, within)}"


def install() -> None:
    """Register the former name for the library and its loaded modules."""
    ours = [name for name in sys.modules if f"{name}.".startswith(f"coord.{FORMER}.")]
    sys.modules |= {name.removeprefix("coord."): sys.modules[name] for name in ours}
    sys.meta_path.insert(0, Alias())
