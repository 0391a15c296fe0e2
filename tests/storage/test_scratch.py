"""Creating a temporary folder removes the ones that killed processes have left behind.

Only folders with the same name prefix and the same owner are removed.
"""

import shutil

from coord.server.storage.scratch import scratch_folder


def test_a_new_scratch_folder_removes_only_those_of_dead_processes(tmp_path, monkeypatch):
    with scratch_folder("kind-", tmp_path) as living:
        shutil.copytree(living, tmp_path / "kind-copy")
        (tmp_path / "kind-left").mkdir()
        (tmp_path / "kind-left" / "kind-left").touch()  # a lock that nobody holds
        kept = {living, tmp_path / "kind-copy"}
        with monkeypatch.context() as another, scratch_folder("other-", tmp_path) as other:
            another.setattr("coord.base.host.unix.geteuid", lambda: living.stat().st_uid + 1)
            with scratch_folder("kind-", tmp_path) as theirs:
                assert {*tmp_path.iterdir()} == {*kept, tmp_path / "kind-left", other, theirs}
        with scratch_folder("kind-", tmp_path) as own:
            assert {*tmp_path.iterdir()} == {*kept, own}
    assert [path.name for path in tmp_path.iterdir()] == ["kind-copy"]
