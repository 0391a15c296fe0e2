"""Backups are tested on the same stores as storage."""

from tests.storage.conftest import open_log, open_tree, start

__all__ = ["open_log", "open_tree", "start"]
