"""Orders the deletes of a subtree's one transaction, for the console and for the commands."""

from collections.abc import Iterable


def in_order_of_deletion(paths: Iterable[str]) -> list[str]:
    """Return children before their parents, and the highest sequence numbers first.

    So a lock's waiter hears of its own end before that of its blockers, and does not begin.
    """
    return sorted(paths, key=lambda each: (each.count("/"), each[-10:]), reverse=True)
