"""Lets `import client` find `coord.client`, where nothing else has that name.

Installed beside the package, and imported by coord.pth whenever Python starts. So it imports
nothing that is not loaded by then, and nothing of coord until a program asks for `client`.
"""

import os
import sys

REMAINS = os.path.join(os.path.dirname(__file__), "client")
"""Where older releases were. An upgrade leaves the folder if it holds bytecode that pip did not
write, as pytest's of the plugin. Python would take that for a namespace package."""


class CoordAlias:
    """A finder of `sys.meta_path`, and its loader."""

    @classmethod
    def find_spec(cls, name, path=None, target=None):
        if name != "client":
            return None
        # All others go first, also those that were added later, as by an editable installation.
        for finder in sys.meta_path:
            if finder is not cls and hasattr(finder, "find_spec"):
                spec = finder.find_spec(name, path, target)
                if spec is not None and not is_remains(spec):
                    return spec
        from importlib.machinery import ModuleSpec

        return ModuleSpec(name, cls, is_package=True)

    @staticmethod
    def create_module(_spec):
        return None

    @staticmethod
    def exec_module(_module):
        from coord.client import alias

        alias.install()


def is_remains(spec):
    """Whether all that was found is the folder of an older release, with nothing but bytecode."""
    folders = [os.path.realpath(each) for each in spec.submodule_search_locations or ()]
    return folders == [os.path.realpath(REMAINS)] and not any(
        names and os.path.basename(at) != "__pycache__" for at, _, names in os.walk(REMAINS)
    )


# In the last place, no import that succeeds ever calls it.
sys.meta_path.insert(0 if os.path.isdir(REMAINS) else len(sys.meta_path), CoordAlias)
