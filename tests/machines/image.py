"""Runs the image and both pages on Docker engines of its own. The scripts are in `docker/`.

This module prepares the folder `check`, which the engines' hosts see at /check.
"""

import os
import re
import shutil
import subprocess
import tomllib
from argparse import Namespace
from pathlib import Path

from tests.machines.steps import HERE, PIP, PRELUDE, emptied, run, run_alone
from tests.support.pages import ROOT, blocks, examples, page

RELEASE = "47aa187f"
"""The commit of version 0.16, from whose image the scripts upgrade."""
PAGES = ("guide/compose", "operating/compose")


def check(base: Path, work: Path, options: Namespace) -> str:
    shared = emptied(work / "check")
    shutil.copytree(HERE / "docker", shared, dirs_exist_ok=True)
    (shared / "prelude.sh").write_text(PRELUDE)
    (shared / "parts").write_text(" ".join(options.only))
    names = _write_blocks(emptied(shared / "blocks"))
    _clone(shared)
    _fetch_wheels(emptied(shared / "wheels"))
    (work / "base").symlink_to(base)
    met = run_alone("docker/hosts.sh", work)
    if not options.only and (missed := names - {*(shared / "used").read_text().split()}):
        raise subprocess.SubprocessError(f"no script has run the blocks {sorted(missed)}")
    return met


def _write_blocks(folder: Path) -> set[str]:
    """Give each block of the pages a file, such as `guide-build`. Return the files' names."""
    for name in PAGES:
        named = re.findall(r"(?ms)^<!-- example: (\S+) -->\n```\w+\n(.*?)^```$", page(name))
        assert len(named) == len(examples(page(name), r"\w+")), f"name each block of {name}"
        for title, text in named:
            (folder / f"{name.partition('/')[0]}-{title}").write_text(text)
    [steps] = [each for each in blocks(page("moving/from-zookeeper"), "sh") if "compose" in each]
    (folder / "moving-three").write_text(steps)
    return {each.name for each in folder.iterdir()}


def _clone(shared: Path) -> None:
    """Make clones of the release, and of this checkout with its uncommitted files."""
    for name, revision in {"released": RELEASE, "clone": "HEAD"}.items():
        run("git", "clone", "--quiet", "--no-hardlinks", "--no-checkout", ROOT, shared / name)
        run(
            "git",
            "reset",
            "--quiet",
            "--hard" if name == "released" else "--mixed",
            revision,
            cwd=shared / name,
        )
    listing = ("git", "ls-files", "-z", "--cached", "--others", "--exclude-standard")
    for name in os.fsdecode(subprocess.check_output(listing, cwd=ROOT)).split("\0"):
        if (ROOT / name).is_file():
            (shared / "clone" / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, shared / "clone" / name)


def _fetch_wheels(folder: Path) -> None:
    """Fetch what pip needs inside the images, which reach no index."""
    settings = tomllib.loads((ROOT / "pyproject.toml").read_text())
    compiling = re.search(r"(?m)^COMPILING = .*", (ROOT / ".build/backend.py").read_text())[0]
    needs = [
        *settings["build-system"]["requires"],
        *tomllib.loads(compiling)["COMPILING"],
        *settings["project"]["dependencies"],
        *settings["project"]["optional-dependencies"]["server"],
    ]
    run(*PIP, "download", "--only-binary=:all:", "--python-version=3.13", "--dest", folder, *needs)
