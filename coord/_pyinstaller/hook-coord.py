"""Names the imports that PyInstaller cannot see, because only compiled code makes them."""

import ast
import json
from importlib.util import find_spec
from pathlib import Path

_SHARED = "coord.shared__mypyc"


def _imports_of(source: Path) -> list[str]:
    found = []
    for node in ast.walk(ast.parse(source.read_bytes())):
        if isinstance(node, ast.Import):
            found += [each.name for each in node.names]
        elif isinstance(node, ast.ImportFrom) and node.module:
            folder = _ROOT.joinpath(*node.module.split("."))
            modules = [each.name for each in node.names if (folder / f"{each.name}.py").exists()]
            found += [node.module, *(f"{node.module}.{name}" for name in modules)]
    return found


_ROOT = Path(__file__).parents[2]

hiddenimports: list[str] = []
if find_spec(_SHARED):
    _sources = json.loads((_ROOT / "coord" / "compiled.json").read_bytes())
    _used = [
        _ROOT / each for each in _sources if each.startswith(("coord/client/", "coord/base/wire/"))
    ]
    hiddenimports = sorted({_SHARED, *(name for each in _used for name in _imports_of(each))})
