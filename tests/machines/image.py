"""Runs the image and both pages under Docker and Podman. The scripts are in `docker/`.

This module prepares the folder `check`, which the engines' hosts see at /check.
"""

import os
import re
import shutil
import subprocess
import textwrap
import tomllib
from argparse import Namespace
from pathlib import Path

from tests.machines.steps import HERE, PIP, PRELUDE, emptied, run, run_alone
from tests.support.pages import ROOT, blocks, page

RELEASES = {"0.16": "47aa187f", "0.17": "59b5b4c5"}
"""The versions from whose images the scripts upgrade, with their commits."""
PAGES = ("guide/compose", "operating/compose")


def check(base: Path, work: Path, options: Namespace) -> str:
    shared = emptied(work / "check")
    shutil.copytree(HERE / "docker", shared, dirs_exist_ok=True)
    (shared / "prelude.sh").write_text(PRELUDE)
    (shared / "parts").write_text(" ".join(options.only))
    names = _write_blocks(emptied(shared / "blocks"))
    _clone(shared)
    for source in (shared / "clone", *(shared / "releases").iterdir()):
        _fetch_wheels(source, shared / "wheels")
    (work / "base").symlink_to(base)
    met = run_alone("docker/hosts.sh", work)
    if not options.only and (missed := names - {*(shared / "used").read_text().split()}):
        raise subprocess.SubprocessError(f"no script has run the blocks {sorted(missed)}")
    return met


def _write_blocks(folder: Path) -> set[str]:
    """Give each block of the pages a file, such as `guide-build`. Return the files' names."""
    for name in PAGES:
        named = re.findall(r"(?ms)^ *<!-- example: (\S+) -->\n *```\w+\n(.*?)^ *```$", page(name))
        assert 2 * len(named) == page(name).count("```"), f"name each block of {name}"
        for title, text in named:
            filled = textwrap.dedent(text).replace("REGISTRY", "localhost")
            (folder / f"{name.partition('/')[0]}-{title}").write_text(filled)
    [steps] = [each for each in blocks(page("moving/from-zookeeper"), "sh") if "compose" in each]
    (folder / "moving-three").write_text(steps)
    return {each.name for each in folder.iterdir()}


def _clone(shared: Path) -> None:
    """Make clones of the releases, and of this checkout with its uncommitted files."""
    clone = ("git", "clone", "--quiet", "--no-hardlinks", "--no-checkout", ROOT)
    for version, commit in RELEASES.items():
        run(*clone, shared / "releases" / version)
        run("git", "reset", "--quiet", "--hard", commit, cwd=shared / "releases" / version)
    run(*clone, shared / "clone")
    run("git", "reset", "--quiet", "--mixed", "HEAD", cwd=shared / "clone")
    listing = ("git", "ls-files", "-z", "--cached", "--others", "--exclude-standard")
    for name in os.fsdecode(subprocess.check_output(listing, cwd=ROOT)).split("\0"):
        if (ROOT / name).is_file():
            (shared / "clone" / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, shared / "clone" / name)


def _fetch_wheels(source: Path, folder: Path) -> None:
    """Fetch what pip needs to build the image of a clone, where it reaches no index."""
    settings = tomllib.loads((source / "pyproject.toml").read_text())
    compiling = re.search(r"(?m)^COMPILING = .*", (source / ".build/backend.py").read_text())[0]
    needs = [
        *settings["build-system"]["requires"],
        *tomllib.loads(compiling)["COMPILING"],
        *settings["project"]["dependencies"],
        *settings["project"]["optional-dependencies"]["server"],
        *re.findall(r"\w+==[\d.]+", (source / "docs/deployment/Containerfile").read_text()),
    ]
    run(*PIP, "download", "--only-binary=:all:", "--dest", folder, *needs)
