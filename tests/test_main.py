"""If a command lacks a package of the extra `server`, `coord` says in one line what to install."""

import re
import sys
import tomllib

import pytest

from coord.__main__ import SERVER_EXTRA
from coord.base.host.installer import install_command
from tests.support.commands import ROOT, run
from tests.zookeeper.files import SNAPPY

pytestmark = pytest.mark.short


def coord_without(module, line):
    program = f"import sys; sys.modules[{module!r}] = None; import coord.__main__ as it; it.main()"
    return run(sys.executable, "-c", program, *line.split())


@pytest.mark.parametrize(
    ("module", "line"),
    [("click", "--help"), ("rich", "status --help"), ("lmdb", "serve replica.toml")],
)
def test_a_missing_package_of_the_extra_is_named_in_one_line(module, line):
    done = coord_without(module, line)
    (said,) = done.stderr.splitlines()
    assert done.returncode == 1
    assert f"package {module} is not installed" in said
    assert said.endswith(install_command("coord[server]"))


def test_an_import_without_cramjam_names_that_package(tmp_path):
    (tmp_path / "snapshot.0.snappy").write_bytes(SNAPPY)
    done = coord_without("cramjam", f"import {tmp_path} {tmp_path / 'backup'}")
    (said,) = done.stderr.splitlines()
    assert (done.returncode, "package cramjam is not installed" in said) == (1, True)


def test_another_missing_module_keeps_its_traceback():
    assert "Traceback" in coord_without("coord.cli.main", "--help").stderr


def test_the_install_hint_covers_each_required_package_of_the_server_extra():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    names = {re.match(r"\w+", each)[0] for each in project["optional-dependencies"]["server"]}
    assert names - SERVER_EXTRA == {"isal"}  # which is optional
