"""The check for the numbered rules of the consensus modules.

A broken rule means that memory, the disk or this code is wrong. The replica must then stop, or it
could lose an acknowledged write. The check is no `assert`, because `python -O` removes those.
"""


class BrokenInvariant(Exception):  # noqa: N818 - named for what happened
    """A numbered rule of a consensus module does not hold: stop the replica."""


def require(condition: bool, rule: str) -> None:  # noqa: FBT001 - the condition is the argument
    """Raise BrokenInvariant with the rule's text unless the condition holds."""
    if not condition:
        raise BrokenInvariant(
            f"{rule}. This invariant is broken: that is a bug in coord to report, unless the disk"
            " or the memory is faulty"
        )
