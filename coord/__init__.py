"""The server of coord. docs/design/architecture.md describes its layers."""

import os

__version__ = "0.4.0"

# A checkout has client/ beside coord/. Until a build has linked that folder, imports look there.
if not os.path.isdir(os.path.join(__path__[0], "client")):
    __path__.append(os.path.dirname(__path__[0]))
