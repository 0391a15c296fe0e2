"""Compiles team_host.go, a team's program in Go."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.other_clients import GOPATH
from tests.support.pages import blocks, page

HERE = Path(__file__).parent


def build_go_host(folder):
    if shutil.which("go") is None or not Path(GOPATH, "src/github.com/samuel").exists():
        pytest.skip("golang-go or golang-github-samuel-go-zookeeper-dev is missing")
    source = folder / "team_host.go"
    [recipe] = blocks(page("operating/access"), "go")
    source.write_text((HERE / source.name).read_text() + recipe)
    built = str(folder / "go")
    environment = os.environ | {"GO111MODULE": "off", "GOPATH": GOPATH}
    subprocess.run(["go", "build", "-o", built, source], env=environment, check=True)
    return built
