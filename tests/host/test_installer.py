"""The advice on a missing package names pip, or uv if uv made the environment without pip."""

import shlex
import sys
import tomllib

import pytest

from coord.base.host.installer import install_command
from tests.support.pages import ROOT

PIP = f"{sys.executable} -m pip install"
UV = f"uv pip install --python {sys.executable}"


@pytest.mark.parametrize(
    ("settings", "has_pip", "installer"),
    [
        pytest.param(None, True, PIP, id="no venv"),
        pytest.param("home = /opt/uv/bin\n", False, PIP, id="venv without uv"),
        pytest.param("home = /usr/bin\nuv = 0.9.0\n", False, UV, id="uv venv"),
        pytest.param("home = /usr/bin\nuv = 0.9.0\n", True, PIP, id="uv venv with pip"),
    ],
)
def test_uv_is_advised_in_its_environments_without_pip(tmp_path, settings, has_pip, installer):
    if settings:
        (tmp_path / "pyvenv.cfg").write_text(settings)
    if has_pip:
        (tmp_path / "pip.py").touch()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sys, "prefix", str(tmp_path))
        patch.setattr(sys, "path", [str(tmp_path)])
        patch.delitem(sys.modules, "pip", raising=False)
        commands = install_command("coord[srv]"), install_command("PyYAML")
    assert commands == (f'{installer} "dnspython>=2.9.2"', f"{installer} PyYAML")


@pytest.mark.parametrize("extra", ["redis", "server", "srv"])
def test_the_advice_for_an_extra_names_its_packages_and_not_coord(extra):
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    everywhere = [each for each in project["optional-dependencies"][extra] if ";" not in each]
    command = install_command(f"coord[{extra}]")
    assert (
        shlex.split(command.partition(sys.executable)[2].removeprefix(" -m pip install"))
        == everywhere
    )
