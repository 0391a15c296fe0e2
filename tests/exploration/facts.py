"""The safety rules that the search checks in each state, and the facts of a replica that they need.

1. Log matching: if two logs have an entry of one epoch at one index, they are equal up to there.
2. Epoch ownership: only an epoch's owner leads it, and not again after a restart.
3. Agreement: one entry is committed at an index; it never changes, not even across a restart.
4. Leader completeness: a leader has every entry that was known as committed in an earlier epoch.
5. Replication: a committed entry is durable at a replication quorum, and stays there.
6. Durability: a promise, `Prepare` or acknowledgement reports only what is on the sender's disk.
7. Reads: a confirmed barrier covers all that was committed anywhere when it was asked for.

`ExploredReplica` checks rules 2, 6 and 7 whenever it acts, and rule 3 for the entries that it
applies. Its disk checks that the hard state never goes back. The consensus modules' own assertions
run too.
"""

from collections.abc import Sequence

import attrs

from coord.core.consensus.role import RoleName
from coord.core.quorums import QuorumSystem
from tests.exploration.replica import ExploredReplica


@attrs.frozen(cache_hash=True)
class Facts:
    """The parts of one replica's state that the safety rules compare between replicas."""

    broken: str = ""
    """The rule that the replica has broken by itself; "" for none."""
    log: tuple[tuple[int, int], ...] = ()
    """The replica's log, durable or not: (epoch, chain) of each entry, from index 1."""
    durable: tuple[int, ...] = ()
    """The chains of the entries on the replica's disk, from index 1."""
    decided: tuple[tuple[int, int], ...] = ()
    """Each entry that the replica ever knew as committed: (chain, first epoch in which it knew)."""
    leads: int = 0
    """The epoch that the replica leads; 0 if it is not a leader."""

    @classmethod
    def of(cls, replica: ExploredReplica) -> Facts:
        node = replica.node
        disk = replica.disk
        journal = node._journal
        entries = [e for e in disk.entries if e.index < journal.log._tail_first] + journal.log._tail
        return cls(
            log=tuple((entry.epoch, entry.chain) for entry in entries),
            durable=tuple(entry.chain for entry in disk.entries),
            decided=tuple(replica.decided[index] for index in sorted(replica.decided)),
            leads=node.epoch if node.role is RoleName.LEADER else 0,
        )


def broken_rule(all_facts: Sequence[Facts], system: QuorumSystem) -> str:
    """Return a rule that the replicas break, or "". `all_facts` is in the order of their ids."""
    for one in all_facts:
        if one.broken:
            return one.broken
        if one.decided and not system.is_replication_quorum(_holders(one, all_facts)):
            return f"5: entry {len(one.decided)} is committed and not at a replication quorum"
        for other in all_facts:
            if rule := _broken_between(one, other):
                return rule
    return ""


def _holders(one: Facts, all_facts: Sequence[Facts]) -> set[int]:
    place = len(one.decided) - 1
    chain = one.decided[-1][0]
    return {
        number
        for number, facts in enumerate(all_facts, 1)
        if len(facts.durable) > place and facts.durable[place] == chain
    }


def _broken_between(one: Facts, other: Facts) -> str:
    for index, (mine, theirs) in enumerate(zip(one.log, other.log, strict=False), 1):
        if mine[0] == theirs[0] and mine[1] != theirs[1]:
            return f"1: two entries {index} of one epoch"
    for index, (mine, theirs) in enumerate(zip(one.decided, other.decided, strict=False), 1):
        if mine[0] != theirs[0]:
            return f"3: two entries are committed as {index}"
    for index, (chain, epoch) in enumerate(other.decided, 1):
        lacks = len(one.log) < index or one.log[index - 1][1] != chain
        if epoch < one.leads and lacks:
            return f"4: the leader of a later epoch lacks the committed entry {index}"
    return ""
