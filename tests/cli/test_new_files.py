"""Files that may hold the only copy of a password are durable before their command succeeds."""

import os

import pytest

from coord.cli import new_files


@pytest.mark.skipif(os.name != "posix", reason="only Unix can flush a folder")
def test_a_new_file_is_flushed_with_its_text_and_with_each_folder_that_names_it(
    tmp_path, monkeypatch
):
    def flush(descriptor):
        flushed[os.fstat(descriptor).st_ino] = os.fstat(descriptor).st_size

    flushed = {}
    monkeypatch.setattr(new_files, "flush_file", flush)
    new_files.write_all([("shop.env", "secret", 0o600)], tmp_path / "new")
    places = (tmp_path / "new/shop.env", tmp_path / "new", tmp_path)
    assert flushed == {each.stat().st_ino: each.stat().st_size for each in places}
