"""Quorum systems: which sets of voters can elect a leader, and which can commit an entry."""

from coord.core.quorums.grammar import excerpt, greatest_id
from coord.core.quorums.system import QuorumError, QuorumSystem, joint
from coord.core.quorums.text import Counting, parse

__all__ = ["Counting", "QuorumError", "QuorumSystem", "excerpt", "greatest_id", "joint", "parse"]
