"""Finds the files that have changed since the last release."""

import ast
import re
import subprocess
from pathlib import Path

RELEASES_FILE = "tests/ensemble/upgrade.py"


class NoHistoryError(Exception):
    """Git cannot compare the checkout with the last release, as in a shallow clone."""


def last_release(root: Path) -> str:
    """Return the commit of the last release, from `RELEASES` in tests/ensemble/upgrade.py.

    That file is read as text. Importing it would import coord, which `python -m tests.faults` may
    do only in the forks that run the tests.
    """
    source = (root / RELEASES_FILE).read_text(encoding="utf-8")
    [releases] = re.findall(r"(?m)^RELEASES = (\([^)]*\))", source)
    return ast.literal_eval(releases)[-1]


def changed_since_release(root: Path) -> set[str]:
    """Return the paths of new and changed files, whether or not they are committed."""
    release = last_release(root)
    try:
        changed = _git_paths(root, "diff", "-z", "--name-only", "--no-renames", release, "--")
        return changed | _git_paths(root, "ls-files", "-z", "--others", "--exclude-standard")
    except OSError, subprocess.CalledProcessError:
        raise NoHistoryError(f"git cannot find the last release, {release}") from None


def _git_paths(root: Path, *arguments: str) -> set[str]:
    done = subprocess.run(["git", *arguments], cwd=root, capture_output=True, text=True, check=True)
    return set(done.stdout.split("\0")) - {""}
