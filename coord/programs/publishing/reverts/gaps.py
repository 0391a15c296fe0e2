"""Says why a history lacks what a revert needs, and what to do instead."""

from coord.server.history.changes import Gap
from coord.server.history.reading import ZnodeHistory

OTHER_WAYS = "Apply the earlier files again, or revert with --from and a followed backup"


def cause_of(gap: Gap) -> str:
    """Return a gap's reason. That of a cut answer advises --since, which does not help a revert."""
    if gap.is_cut:
        return "the changes exceed the limit of a replica's answer, which is 32 MiB"
    return gap.reason


def newest_gap(past: ZnodeHistory) -> Gap | None:
    """Return the last closed gap in the changes of persistent znodes."""
    gaps = [(each.zxids[1], each) for each in past.events if isinstance(each, Gap) and each.zxids]
    return max(gaps, key=lambda each: each[0])[1] if gaps else None


def what_is_lacking(past: ZnodeHistory) -> str:
    """Return sentences to append to a refusal, if the history has a gap; else ""."""
    gap = newest_gap(past)
    if gap is None or gap.zxids is None:
        return ""
    return f". The writes up to zxid {gap.zxids[1]:#x} are not known: {cause_of(gap)}. {OTHER_WAYS}"
