"""The setup.py of the temporary copy in which backend.py builds a wheel."""

import json
import os
from pathlib import Path

from setuptools import Extension, find_packages, setup
from setuptools.command.build_py import build_py

DIGESTS = Path("coord/compiled.json")
"""Names the sources to compile. It is missing in a pure build."""
NO_WARNINGS = ["-Wno-all", "-Wno-sign-compare"]
"""The warnings that Python's own flags ask for take longer than compiling the generated code."""
DIRECT_CALLS = ["-fvisibility=hidden", "-fno-plt"]
"""Without them, compiled functions call each other and Python through the linker's stubs."""


class WithPathFile(build_py):
    """Adds coord.pth, which Python reads at every start."""

    def run(self) -> None:
        super().run()
        self.copy_file("coord.pth", self.build_lib)


def extensions() -> list[Extension]:
    """Translate the sources to C."""
    try:
        from mypyc.build import mypycify

        # The group names the library that all modules share: coord/shared__mypyc.
        # Above level 1, C compilers take twice as long, and what they make is no faster.
        # Modules that are only imported may need optional packages: their errors do not count.
        sources = ["--follow-imports=silent", *json.loads(DIGESTS.read_text())]
        found = mypycify(sources, group_name="coord.shared", opt_level="1", debug_level="0")
    except (Exception, SystemExit) as failure:
        raise SystemExit(f"mypyc failed: {failure!r}") from failure
    for extension in found:
        extension.extra_compile_args += [*NO_WARNINGS, *DIRECT_CALLS]
    return found


setup(
    packages=find_packages(),
    py_modules=[path.stem for path in Path().glob("_coord_*.py")],
    ext_modules=extensions() if DIGESTS.exists() else [],
    cmdclass={"build_py": WithPathFile},
    options={"build_ext": {"parallel": os.cpu_count()}},
)
