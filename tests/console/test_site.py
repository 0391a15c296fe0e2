"""`python -m coord.core.console.site`: where it finds Pyodide, and what it writes."""

import json
import os
import subprocess
import sys

import pytest

from coord.core.console.site import PYODIDE, VERSION


def package(folder, version=VERSION):
    folder.mkdir(parents=True)
    for name in PYODIDE:
        (folder / name).write_text(version)
    (folder / "package.json").write_text(json.dumps({"version": version}))
    return folder


def site(folder, *arguments):
    """Run `python -m coord.core.console.site` in `folder`, with only `folder`/bin on the PATH."""
    env = os.environ | {"PATH": str(folder / "bin"), "NODE_PATH": ""}
    command = [sys.executable, "-m", "coord.core.console.site", "out", *arguments]
    return subprocess.run(command, cwd=folder, env=env, capture_output=True, text=True, timeout=60)


def npm(folder, script):
    (folder / "bin").mkdir()
    (folder / "bin/npm").write_text(f"#!/bin/sh\n{script}\n")
    (folder / "bin/npm").chmod(0o755)


def test_the_archive_is_enough_to_run_a_story_and_licences_go_along(tmp_path):
    package(tmp_path / "node_modules/pyodide")
    assert [site(tmp_path).returncode for _again in range(2)] == [0, 0]
    program = (
        "import sys, random; sys.path.insert(0, 'out/python.zip')\n"
        "from coord.core.console.simulator.runs import Simulator\n"
        "list(Simulator(lambda seed: random.Random(seed).randint).answer({'story': 'two-writes'}))"
    )
    subprocess.run([sys.executable, "-I", "-S", "-c", program], cwd=tmp_path, check=True)
    licences = (tmp_path / "out/LICENSES.txt").read_text("utf-8")
    assert "Mozilla Public License" in licences
    assert "Hynek Schlawack" in licences


def test_npm_fetches_the_pinned_version_where_another_is_installed(tmp_path):
    package(tmp_path / "node_modules/pyodide", "0.26.0")
    package(tmp_path / "registry/node_modules/pyodide")
    npm(tmp_path, 'echo "$@" >asked; /bin/cp -R registry/node_modules "$6"')
    assert site(tmp_path).returncode == 0
    assert {"--ignore-scripts", f"pyodide@{VERSION}"} < {*(tmp_path / "asked").read_text().split()}
    assert (tmp_path / "out/pyodide/pyodide.js").read_text() == VERSION


@pytest.mark.parametrize("cause", ["there is no npm", "npm could not fetch", "lacks pyodide.mjs"])
def test_without_pyodide_the_command_says_how_to_get_it_and_writes_nothing(tmp_path, cause):
    if "could not" in cause:
        npm(tmp_path, "exit 1")
    done = site(tmp_path, *["--pyodide", "."] * ("lacks" in cause))
    assert done.returncode == 1
    assert cause in done.stderr
    assert f"npm install pyodide@{VERSION}" in done.stderr
    assert not (tmp_path / "out").exists()


def test_the_command_does_not_replace_another_site(tmp_path):
    (tmp_path / "out").mkdir()
    (tmp_path / "out/index.html").write_text("mine")
    assert "belongs to another site" in site(tmp_path, "--pyodide", package(tmp_path / "p")).stderr
    assert (tmp_path / "out/index.html").read_text() == "mine"
