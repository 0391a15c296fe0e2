"""A helper for console answers that are generators, which compute their result step by step."""

from collections.abc import Generator


def ended[T](steps: Generator[None, None, T]) -> T:
    """Run a generator to its end, and return its return value."""
    while True:
        try:
            next(steps)
        except StopIteration as end:
            return end.value
