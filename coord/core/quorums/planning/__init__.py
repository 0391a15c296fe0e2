"""The planner: figures of a quorum system, comparisons, and the effects of failures.

It computes everything from the same expressions that the replicas evaluate.
"""

from coord.core.quorums.planning.analysis import Analysis, Assumptions, Side, analyse
from coord.core.quorums.planning.candidates import Objective, plan
from coord.core.quorums.planning.classes import TooLargeError
from coord.core.quorums.planning.latency import Delays
from coord.core.quorums.planning.outlook import Outlook, look_ahead

__all__ = [
    "Analysis",
    "Assumptions",
    "Delays",
    "Objective",
    "Outlook",
    "Side",
    "TooLargeError",
    "analyse",
    "look_ahead",
    "plan",
]
