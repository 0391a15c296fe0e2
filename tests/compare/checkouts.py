"""The two sides of a comparison, each a temporary copy in which a process records traces.

The work tree is copied too. So it has no compiled modules, and you can edit it meanwhile.
"""

import hashlib
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Self

ROOT = Path(__file__).resolve().parents[2]
TOOL = "tests/compare"
VERSION = re.compile(rb"^__version__ = .*", re.MULTILINE)
PART = re.compile(rb"\bcoord\.(base|core)\b")


class CannotRunError(Exception):
    """The comparison cannot be completed, because git, a workload or the coverage has failed."""


def git(*arguments: str) -> bytes:
    done = subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, check=False)
    if done.returncode:
        raise CannotRunError(f"`git {' '.join(arguments)}` failed: {done.stderr.decode().strip()}")
    return done.stdout


class Checkout:
    def __init__(self, name: str, root: Path, covered: str | None = None) -> None:
        """`covered` has the glob patterns of the files whose coverage is measured."""
        self.name = name
        self.root = root
        self._covered = covered
        self._digest = hashlib.sha256(sys.version.encode())
        for path in sorted(filter(Path.is_file, root.rglob("*"))):
            self._digest.update(bytes(path.relative_to(root)) + path.read_bytes())

    @classmethod
    def of_work_tree(cls, root: Path, covered: str | None = None) -> Self:
        names = git("ls-files", "-z", "--cached", "--others", "--exclude-standard").split(b"\0")
        for name in map(os.fsdecode, names):
            if (ROOT / name).is_file():  # git also lists deleted files
                (root / name).parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(ROOT / name, root / name)
        return cls("the work tree", root, covered)

    @classmethod
    def of_revision(cls, revision: str, root: Path, *, beside: Checkout) -> Self:
        """Unpack a git revision into `root`, to compare it with the checkout `beside`.

        The revision gets the folder tests/compare and coord's `__version__` from `beside`. Servers
        report the version number, so a different one could change the traces.
        """
        root.mkdir()
        subprocess.run(["tar", "-xf", "-"], cwd=root, input=git("archive", revision), check=True)
        shutil.rmtree(root / TOOL, ignore_errors=True)
        shutil.copytree(beside.root / TOOL, root / TOOL)
        if (root / "coord/wire").is_dir():  # up to 0.19, the parts had no folders
            for module in (root / TOOL).glob("*.py"):
                module.write_bytes(PART.sub(b"coord", module.read_bytes()))
        own, other = (each / "coord/__init__.py" for each in (root, beside.root))
        own.write_bytes(VERSION.sub(VERSION.search(other.read_bytes())[0], own.read_bytes()))
        return cls(revision, root)

    @contextmanager
    def recording(self, workload: str, folder: Path) -> Iterator[Path]:
        """Record a workload's traces in a subprocess while the block runs; yield their file.

        The file is complete after the block. Its name is a hash of the checkout's files and the
        workload, so an existing file is reused, unless coverage is measured.
        """
        digest = self._digest.copy()
        digest.update(workload.encode())
        traces = folder / f"{self.root.name}-{digest.hexdigest()[:20]}.gz"
        if traces.exists() and not self._covered:
            yield traces
            return
        with tempfile.TemporaryDirectory() as scratch, tempfile.TemporaryFile() as output:
            unfinished = traces.with_suffix(".part")
            command = [*self._python(), "-m", "tests.compare.workloads", workload, unfinished]
            with subprocess.Popen(
                command, cwd=self.root, env=self._environment(scratch), stdout=output, stderr=output
            ) as process:
                try:
                    yield traces
                    process.wait()
                finally:
                    process.kill()
            if process.returncode:
                output.seek(0)
                said = output.read()[-3000:].decode(errors="replace").rstrip()
                raise CannotRunError(f"{workload} cannot run on {self.name}:\n{said}")
            unfinished.replace(traces)

    def _environment(self, scratch: str) -> dict[str, str]:
        kept = {name: value for name, value in os.environ.items() if not name.startswith("COORD_")}
        kept.pop("PYTHONDONTWRITEBYTECODE", None)
        return kept | {"PYTHONHASHSEED": "0", "PYTHONPATH": str(self.root), "TMPDIR": scratch}

    def _python(self) -> list[str]:
        if self._covered:
            return [*coverage("run"), "--append", "--branch", f"--include={self._covered}"]
        return [sys.executable]

    def print_coverage(self) -> None:
        if subprocess.call([*coverage("report"), "--show-missing"], cwd=self.root):
            raise CannotRunError(f"No file that has run matches {self._covered}: see --help")


def coverage(command: str) -> list[str]:
    return [sys.executable, "-m", "coverage", command, f"--rcfile={os.devnull}"]


def record_both(old: Checkout, new: Checkout, workload: str, folder: Path) -> tuple[Path, Path]:
    """Record a workload in both checkouts at the same time, and return the two trace files."""
    folder = folder.resolve()
    folder.mkdir(parents=True, exist_ok=True)
    with old.recording(workload, folder) as before, new.recording(workload, folder) as after:
        return before, after
