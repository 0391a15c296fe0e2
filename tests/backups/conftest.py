"""Makes the fixtures of `tests/storage` available to the tests of backups."""

from tests.storage.conftest import open_log, open_tree, start

__all__ = ["open_log", "open_tree", "start"]
