"""Hides what was renamed in `tests/` after release 0.15, as this tool also runs in old trees."""

try:
    from tests.client.support.fake import Fake
except ModuleNotFoundError:
    from tests.client.fake import Fake

__all__ = ["Fake"]
