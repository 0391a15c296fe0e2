"""Builds coord with setuptools, and compiles its hot modules with mypyc.

The compiled modules come from the same source. Where there is no C compiler, or it fails, or mypyc
refuses, the build goes on without any of them: everything works then, only slower. COORD_PURE=1
asks for that. It takes seconds then, for mypyc is not even fetched.

pyproject.toml names the modules under [tool.coord]. What they were compiled from is recorded beside
the package, so that a process can tell when the sources have changed since. So is the commit,
and why compiling failed: pip hides the warnings of a build that succeeds.

Outside the package only coord.pth and _coord_alias.py are installed, for `import client`.
"""

import json
import os
import shlex
import shutil
import subprocess
import sys
import sysconfig
import textwrap
import tomllib
import warnings
from contextlib import suppress
from hashlib import blake2b
from importlib.machinery import EXTENSION_SUFFIXES
from pathlib import Path
from typing import Any

from setuptools import Extension, find_packages, setup
from setuptools.build_meta import _BuildMetaBackend
from setuptools.command.build_ext import build_ext
from setuptools.command.build_py import build_py
from setuptools.command.sdist import sdist
from stub import link

# What builds files; the other commands only ask for the metadata.
BUILDING = {"bdist_wheel", "editable_wheel"}
# What compiling needs: mypyc, and the packages whose types the compiled modules use.
COMPILING = ["mypy>=2.4,<2.5", "attrs>=24.2", "lmdb>=1.5.1", "trio>=0.29"]
ALIAS = Path(".build/_coord_alias.py")
RECORD = Path("coord/compiled.json")  # read by coord/cli/version.py
COMMIT = Path("coord/commit.txt")  # read by coord/cli/version.py and coord/tasks/monitoring.py
REASON = Path("coord/not_compiled.txt")  # read by both, too
# What Python's own flags ask for takes longer on the generated code than to compile it.
NO_WARNINGS = ["-Wno-all", "-Wno-sign-compare"]
# Else each call of one compiled function by another takes a detour: something else might stand in.
DIRECT_CALLS = ["-fvisibility=hidden"]


class Backend(_BuildMetaBackend):
    """The hooks of PEP 517 and PEP 660, without a setup.py."""

    def run_setup(self, setup_script: str = "setup.py") -> None:  # noqa: ARG002 - as declared
        """Run the command that stands in sys.argv."""
        if "editable_wheel" in sys.argv:
            remove_compiled()
            link()
        record_commit()
        compiled, Sources.reason = extensions() if BUILDING & set(sys.argv) else ([], "")
        setup(
            packages=packages(),
            package_dir={"coord.client": "client"},
            ext_modules=compiled,
            cmdclass={"build_py": Sources, "build_ext": AllOrNothing, "sdist": WithBackend},
        )

    def _get_build_requires(self, _settings: Any, requirements: list[str]) -> list[str]:
        return [
            *requirements,
            *([] if os.environ.get("COORD_PURE") or no_compiler() else COMPILING),
        ]


class Sources(build_py):
    """Puts in place all that is not compiled."""

    reason = ""
    """Why the compiler is not even tried; "": it is, or nobody wants it."""

    def run(self) -> None:
        """Copy the sources, and add the reason and the finder of the older name `client`."""
        # A wheel takes all of this folder, with what the build of another commit has left there.
        shutil.rmtree(self.build_lib, ignore_errors=True)
        super().run()
        record_reason(self, self.reason)
        install = self.get_finalized_command("install")
        top = Path(install.install_lib if self.editable_mode else self.build_lib)
        shutil.copyfile(ALIAS, top / ALIAS.name)
        (top / "coord.pth").write_text(f"import {ALIAS.stem}\n")


class AllOrNothing(build_ext):
    """Compiles all extensions, or none: each is useless without the library that all share."""

    def finalize_options(self) -> None:
        """Compile on all cores, unless told otherwise."""
        super().finalize_options()
        self.parallel = self.parallel or True

    def run(self) -> None:
        """Compile; a failure leaves nothing behind that would be imported."""
        inplace = self.inplace
        try:
            super().run()
        except Exception as failure:  # noqa: BLE001 - whatever it is, all works without
            record_reason(self, f"the C compiler failed: {missing_header() or failure}")
            self.inplace = 0
            for path in self.get_outputs():
                Path(path).unlink(missing_ok=True)
            RECORD.unlink(missing_ok=True)
            if inplace:
                remove_compiled()
            self.inplace = inplace
            self.extensions = []


class WithBackend(sdist):
    """An archive of the sources from which coord can be built again."""

    def make_release_tree(self, base_dir: str, files: list[str]) -> None:
        """Add what no rule of setuptools takes for a part: this folder, and the manual."""
        own = [str(path) for path in Path(".build").glob("*.py")]
        manual = [str(path) for path in Path("docs").rglob("*") if path.is_file()]
        super().make_release_tree(base_dir, [*files, *own, *manual])


def packages() -> list[str]:
    """Return all packages, the folder client/ as `coord.client`."""
    client = find_packages(include=["client", "client.*"])
    server = find_packages(include=["coord", "coord.*"], exclude=["coord.client", "coord.client.*"])
    return [*server, *(f"coord.{name}" for name in client)]


def record_commit() -> None:
    """Write down which commit this is; an archive of the sources has brought the file along."""
    if not Path(".git").exists():
        return
    COMMIT.unlink(missing_ok=True)
    command = ["git", "describe", "--always", "--dirty", "--exclude=*", "--abbrev=12"]
    # Without git, or with one that does not trust this folder, nobody knows.
    with suppress(OSError, subprocess.CalledProcessError):
        COMMIT.write_bytes(subprocess.run(command, capture_output=True, check=True).stdout)


def compiler() -> list[str]:
    """Return the command that setuptools compiles with."""
    return shlex.split(os.environ.get("CC") or sysconfig.get_config_var("CC") or "cc")


def no_compiler() -> str:
    """Say that the C compiler is missing; "": it is there."""
    name = compiler()[0]
    return "" if shutil.which(name) else f"there is no C compiler {name}"


def missing_header() -> str:
    """Return what the compiler says of a header that Python's extensions need; "": nothing.

    The error of setuptools tells only an exit status.
    """
    flags = shlex.split(" ".join(os.environ.get(name, "") for name in ("CFLAGS", "CPPFLAGS")))
    command = [*compiler(), *flags, f"-I{sysconfig.get_path('include')}", "-E", "-x", "c", "-"]
    try:
        done = subprocess.run(
            command,
            input=b"#include <Python.h>\n",
            capture_output=True,
            check=False,
            env=os.environ | {"LC_ALL": "C"},
        )
    except OSError:
        return ""
    return done.stderr.decode(errors="replace").partition("error: ")[2].partition("\n")[0]


def extensions() -> tuple[list[Extension], str]:
    """Return what is to be compiled; or nothing, and the reason unless COORD_PURE=1 is that."""
    RECORD.unlink(missing_ok=True)
    if os.environ.get("COORD_PURE"):
        return [], ""
    if reason := no_compiler():
        return [], reason
    tables = tomllib.loads(Path("pyproject.toml").read_text())
    patterns = tables["tool"]["coord"]["compiled"]
    modules = sorted(str(path) for pattern in patterns for path in Path().glob(pattern))
    sources = {module: blake2b(Path(module).read_bytes()).hexdigest() for module in modules}
    try:
        from mypyc.build import mypycify

        # The group names the library that all modules share: coord/shared__mypyc.
        # Above level 1, C compilers take twice as long, and what they make is no faster.
        found = mypycify(modules, group_name="coord.shared", opt_level="1", debug_level="0")
    except (Exception, SystemExit) as failure:  # noqa: BLE001 - whatever it is, all works without
        return [], f"mypyc failed: {failure!r}"
    for extension in found:
        extension.extra_compile_args += [*NO_WARNINGS, *DIRECT_CALLS]
    RECORD.write_text(json.dumps(sources, indent=0))
    return found, ""


def record_reason(command: build_py | build_ext, reason: str) -> None:
    """Write into the package why it has no compiled modules; "" removes an earlier build's."""
    path = REASON if command.editable_mode else Path(command.build_lib) / REASON
    path.unlink(missing_ok=True)
    if reason:
        warnings.warn(f"coord is built without compiled modules: {reason}", stacklevel=2)
        path.write_text(textwrap.shorten(reason, 200), encoding="utf-8", errors="replace")


def remove_compiled() -> None:
    """Remove what an earlier editable installation put beside the sources: it would be imported."""
    for suffix in EXTENSION_SUFFIXES:
        for path in (*Path().glob(f"*__mypyc{suffix}"), *Path("coord").rglob(f"*{suffix}")):
            path.unlink()


_backend = Backend()
build_wheel = _backend.build_wheel
build_sdist = _backend.build_sdist
build_editable = _backend.build_editable
prepare_metadata_for_build_wheel = _backend.prepare_metadata_for_build_wheel
prepare_metadata_for_build_editable = _backend.prepare_metadata_for_build_editable
get_requires_for_build_wheel = _backend.get_requires_for_build_wheel
get_requires_for_build_editable = _backend.get_requires_for_build_editable
get_requires_for_build_sdist = _backend.get_requires_for_build_sdist
