"""The server of coord. docs/design/architecture.md describes its layers."""

import os
import sys

__version__ = "0.4.0"

if not os.path.isdir(os.path.join(__path__[0], "client")):
    from importlib.machinery import ModuleSpec, PathFinder

    class _ClientBeside:
        """Finds `coord.client` in a checkout's client/, until a build links that into coord/."""

        @staticmethod
        def find_spec(name: str, *_where: object, **_options: object) -> ModuleSpec | None:
            checkout = os.path.dirname(__path__[0])
            return PathFinder.find_spec(name, [checkout]) if name == "coord.client" else None

    sys.meta_path.append(_ClientBeside)
