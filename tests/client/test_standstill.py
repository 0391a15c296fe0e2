"""Which line is named: that of the program, wherever its libraries are installed."""

import os
import threading

import pytest

from coord.client import standstill


def named(program, library):
    """Return the line that is named while one file calls into the other."""
    names = {"ask": lambda: standstill.line_of(threading.get_ident())}
    exec(compile("def work(): return ask()", library, "exec"), names)
    names["ask"].__code__ = names["ask"].__code__.replace(co_filename=str(library))
    return eval(compile("work()", program, "eval"), names)


@pytest.mark.parametrize("record", ["yaml/reader.py,sha256=0,1\n", None], ids=["pip", "bazel"])
def test_a_library_is_known_outside_site_packages_also_beside_the_program(tmp_path, record):
    (info := tmp_path / ("PyYAML-6.dist-info" if record else "YAML-6.dist-info")).mkdir()
    if record:
        (info / "RECORD").write_text(record)
    program = tmp_path / "shop" / "orders.py"
    assert named(program, tmp_path / "yaml" / "reader.py").startswith(f"{program}, line 1")


@pytest.mark.parametrize("ours", [standstill._CLIENT, standstill._LOOPS[0]])
def test_a_program_is_no_library_because_its_name_begins_alike(ours, monkeypatch):
    monkeypatch.setattr(standstill, "_is_installed", lambda file: file.endswith("yaml.py"))
    program = f"{ours.removesuffix(os.sep)}_app/orders.py"
    assert named(program, "/lib/site-packages/yaml.py").startswith(f"{program}, line 1")
