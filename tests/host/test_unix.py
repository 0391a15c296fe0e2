"""`host.unix` can be imported without Unix's modules, and says whether this is a Unix."""

import runpy
import sys

import pytest

from coord.base.host import unix


def test_a_python_without_the_modules_of_unix_is_no_unix(monkeypatch):
    assert unix.IS_HERE
    monkeypatch.setitem(sys.modules, "resource", None)
    assert not runpy.run_path(unix.__file__)["IS_HERE"]


def test_windows_has_none_of_the_names(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(sys, "platform", "win32")
        names = runpy.run_path(unix.__file__)
    assert not names["IS_HERE"]
    with pytest.raises(AttributeError, match="Windows has no flock"):
        names["__getattr__"]("flock")
