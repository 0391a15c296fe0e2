"""Merges the answers that several replicas give to one history query, as parsed JSON."""

import math
from typing import Any


def is_complete(answer: Any) -> bool:
    """Whether an answer has no gap, so that no other replica needs to be asked."""
    return _incompleteness(answer) == (0, 0)


def _incompleteness(answer: Any) -> tuple[int, float]:
    """Return a sort key that puts complete histories first, then older gaps, then failures."""
    if "events" not in answer:
        return 1 + ("error" in answer), math.inf
    return 0, max([0, *(_sort_zxid(each) for each in answer["events"] if "reason" in each)])


def _sort_zxid(event: Any) -> float:
    if "reason" not in event:
        return float(event["zxid"])
    return math.inf if event["until_ms"] is None else (event["zxids"] or [0, 0])[1] + 0.5


def merged(answers: list[Any]) -> Any:
    """Return the most complete history, with its gaps filled from the other replicas' answers."""
    best, *others = sorted(answers, key=_incompleteness)
    for other in (each for each in others if "events" in each):
        changes = [each for each in best["events"] if "action" in each]
        known = {(each["zxid"], each["path"]) for each in changes}
        more = [
            each
            for each in other["events"]
            if "action" in each
            and (each["zxid"], each["path"]) not in known
            and each["zxid"] < _incompleteness(best)[1]
            and each["zxid"] > best["closed_zxid"]
        ]
        if more:
            best["events"] = sorted(best["events"] + more, key=_sort_zxid)
    return best
