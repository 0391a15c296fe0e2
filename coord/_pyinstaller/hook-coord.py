"""Names the imports that PyInstaller cannot see, because only compiled code makes them."""

from importlib.util import find_spec

_OF_COMPILED = ["coord.shared__mypyc", "librt.strings"]

hiddenimports = _OF_COMPILED if find_spec(_OF_COMPILED[0]) else []
