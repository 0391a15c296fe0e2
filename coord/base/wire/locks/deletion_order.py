"""Orders the deletes within the transaction that removes a subtree with locks in it."""

from collections.abc import Iterable


def in_order_of_deletion(paths: Iterable[str]) -> list[str]:
    """Sort paths: children before their parents, and the highest sequence numbers first.

    A lock's waiter then gets the event for its own znode before the event for the znode ahead of
    it. In the opposite order it would briefly believe that it had acquired the lock.
    """
    return sorted(paths, key=lambda each: (each.count("/"), each[-10:]), reverse=True)
