"""When a checkout has to write its stubs again."""

import os

from coord.client import stubs


def test_one_newer_source_makes_the_stubs_stale(tmp_path, monkeypatch):
    monkeypatch.setattr(stubs, "CLIENT", tmp_path)
    monkeypatch.setattr(stubs, "GENERATOR", tmp_path / "generator")
    (tmp_path / "recipes").mkdir()
    for name in ("generator", "a.py", "recipes/b.py", "asyncio.pyi", "blocking.pyi"):
        (tmp_path / name).touch()
        os.utime(tmp_path / name, (1, 1))
    assert not stubs._are_stale()
    os.utime(tmp_path / "recipes/b.py", (2, 2))
    assert stubs._are_stale()
