"""The simulator's stories: scripts that act on a run, wait for its replicas, and stop to explain.

A script never dictates what the replicas do. It waits until they have done it, and takes the names
and numbers in its text from the run.
"""

from collections.abc import Callable, Iterator
from typing import Final

import attrs

from coord.core.console.simulator.recording import entry_name
from coord.core.console.simulator.simulation import SimulatedVoters
from coord.core.quorums.tolerance import named


@attrs.frozen
class StoryStop:
    """A moment at which the page pauses. It marks the replicas in `focus`."""

    title: str
    text: str
    focus: list[int]


Script = Iterator[StoryStop | Callable[[], object]]
"""Yields stops, and conditions to wait for."""


@attrs.frozen
class SimulatedStory:
    """A script, and the run for which it was written."""

    title: str
    voters: int
    quorums: str
    seed: int
    script: Callable[[SimulatedVoters], Script]


def _calm(run: SimulatedVoters) -> Callable[[], bool]:
    """Return the condition that a leader serves and all running replicas have committed its log."""
    return lambda: (
        bool(run.leader)
        and all(
            each.node.established and each.node.commit_index == len(run.entries(run.leader))
            for each in run.running.values()
        )
    )


def _in_role(run: SimulatedVoters, role: str) -> list[int]:
    return [number for number in run.ids if run.recording.shown[number]["role"] == role]


def _committed(run: SimulatedVoters, name: str) -> list[int]:
    """Return the voters that have a committed write on disk; none before its commit."""
    found = [entry for entry in run.recording.committed if entry_name(entry) == name]
    return run.recording.holders(found[0]) if found else []


def _lost_leader(run: SimulatedVoters) -> Script:
    yield _calm(run)
    old = run.leader
    client = _in_role(run, "follower")[0]
    yield StoryStop(
        f"Replica {old} leads",
        "Five replicas keep the same log, and the leader decides its order. Entry 1 names the "
        f"members. Next, a client sends write A to replica {client}.",
        [old],
    )
    run.do("write", client)
    yield lambda: _committed(run, "A")
    yield StoryStop(
        "A is committed",
        "The leader knows that three of five have A on disk, and waits for no more. It tells the "
        f"others, and replica {client} answers its client. Next, the leader dies.",
        [old],
    )
    yield lambda: "A" in run.answered and _calm(run)()
    run.do("kill", old)
    run.do("write", client)
    yield run.after(5)
    yield StoryStop(
        "The leader is gone",
        f"The others see their connections to replica {old} close. Write B has just reached "
        f"replica {client}, and must wait. Followers now ask for pre-votes, then for promises. If "
        "two stand at once, only one can win.",
        [old],
    )
    yield lambda: _in_role(run, "elected")
    [new] = _in_role(run, "elected")
    yield StoryStop(
        f"Replica {new} is elected",
        "Three of five have promised to ignore the old leader. Any three include a replica that "
        f"has A, so A cannot be lost. Replica {new} serves once three have stored its first entry.",
        [new],
    )
    yield from _return_of_the_leader(run, old, new, client)


def _return_of_the_leader(run: SimulatedVoters, old: int, new: int, client: int) -> Script:
    yield lambda: "B" in run.answered and _calm(run)()
    yield StoryStop(
        "Writes go on",
        f"Replica {client} has passed B to the new leader, and B is committed. Its client noticed "
        f"only a delay. Next, replica {old} comes back with its old log.",
        [client, new],
    )
    run.do("start", old)
    yield _calm(run)
    yield StoryStop(
        "The old leader follows",
        f"Replica {old} has learned of the newer epoch and received the entries that it missed. "
        "All five logs are equal again.",
        [old],
    )


def _two_of_five(run: SimulatedVoters) -> Script:
    yield _calm(run)
    leader = run.leader
    (partner, *others) = _in_role(run, "follower")
    yield StoryStop(
        "Two disks are enough",
        "Most systems wait for three of five disks. Here a write needs two, and in return an "
        "election needs four. Next, three replicas die at once.",
        [leader],
    )
    run.do("kill", *others)
    run.do("write", leader)
    yield lambda: "A" in run.answered and _calm(run)()
    yield StoryStop(
        "A is committed by two of five",
        f"Only {named(_committed(run, 'A'))} have A. A majority system would stand still now. "
        "Is A safe? Next, these two die, and the three that never saw A come back.",
        _committed(run, "A"),
    )
    run.do("kill", leader, partner)
    run.do("start", *others)
    yield run.after(140)
    yield StoryStop(
        "Three cannot elect a leader",
        f"This is the price: {named(others)} are a majority, and must wait. It is also what keeps "
        f"A safe, for none of them has it. Next, replica {partner} starts.",
        others,
    )
    run.do("start", partner)
    yield lambda: _in_role(run, "elected")
    [new] = _in_role(run, "elected")
    yield StoryStop(
        "Any four include one of the two",
        f"Replica {new} has four promises, and takes the best log among the four: that of replica "
        f"{partner}, with A. Four and two of five always overlap, so no election misses a write.",
        sorted({new, partner}),
    )
    yield _calm(run)
    yield StoryStop(
        "Nothing is lost",
        f"A is now on disk at {named(_committed(run, 'A'))}. Two write quorums never had to "
        "overlap. Only an election quorum must overlap each of them: this is Flexible Paxos.",
        _committed(run, "A"),
    )


def _two_writes(run: SimulatedVoters) -> Script:
    def voters_for(name: str) -> list[int]:
        logs = {number: run.recording.shown[number]["log"] for number in run.ids}
        return [number for number, log in logs.items() if (3, name, "vote") in log]

    yield lambda: all(each.node.window for each in run.running.values())
    leader = run.leader
    (one, *_, other) = _in_role(run, "follower")
    yield StoryStop(
        "A write may skip the leader",
        "With F=4 a replica offers its client's write to all voters, and four equal votes commit "
        f"it. Next, write A reaches replica {one}, a follower.",
        [one],
    )
    run.do("write", one)
    yield lambda: "A" in run.answered and _calm(run)()
    yield StoryStop(
        "A is committed in two message delays",
        "One offer went out and the votes came back. The leader was just one of the voters. Next, "
        f"B reaches replica {one} and C reaches replica {other} in the same millisecond.",
        [one, other],
    )
    run.do("write", one, other)
    yield lambda: len(voters_for("B") + voters_for("C")) == len(run.ids)
    yield StoryStop(
        "The votes are split",
        f"Each voter gives entry 3 to the write that it saw first: B at {named(voters_for('B'))}, "
        f"C at {named(voters_for('C'))}. Neither can get four votes.",
        [one, other],
    )
    yield lambda: run.running[leader].node.last_index > 2
    yield StoryStop(
        "The leader decides",
        f"Replica {leader} sees from the votes that neither write can win. It ends the voting and "
        "orders the writes itself. Three disks now commit an entry, as without F=4.",
        [leader],
    )
    yield lambda: {"B", "C"} <= run.answered and _calm(run)()
    first, second = map(entry_name, run.recording.committed[2:])
    yield StoryStop(
        "One order everywhere",
        f"All five logs say {first}, then {second}. Both clients have their answers: the collision"
        " cost time, but no write was lost.",
        [],
    )


def _new_disk(run: SimulatedVoters) -> Script:
    yield lambda: run.leader
    run.do("write", run.leader, run.leader)
    yield lambda: "B" in run.answered and _calm(run)()
    leader = run.leader
    victim = _in_role(run, "follower")[-1]
    yield StoryStop(
        "Three copies",
        "A and B are on all three disks. Each disk also holds what its replica has promised. Next, "
        f"the disk of replica {victim} fails and is replaced.",
        [victim],
    )
    run.do("wipe", victim)
    run.do("start", victim)
    yield StoryStop(
        f"Replica {victim} has forgotten everything",
        "If it voted now, it could break a promise, or help to elect a leader that lacks a "
        "committed write. So the configuration names disks, and the new disk has no vote.",
        [victim],
    )
    yield _calm(run)
    yield StoryStop(
        "The new disk catches up first",
        f"The leader has sent replica {victim} the whole log. The new disk still counts in no "
        "quorum, so both other replicas are needed for now.",
        [victim],
    )
    yield lambda: run.running[leader].node.last_index > 3
    yield StoryStop(
        "The leader proposes the new disk",
        "Entry 4 is a configuration that names the new disk. It needs a quorum of the old disks "
        "and a quorum of the new ones. Entry 5 will end the change.",
        [leader],
    )
    yield lambda: len(run.recording.committed) > 4 and _calm(run)()
    yield StoryStop(
        f"Replica {victim} votes again",
        "No operator had to type a command. Next comes the proof: the leader dies, and a client "
        "sends write C.",
        [victim],
    )
    run.do("kill", leader)
    run.do("write", victim)
    yield lambda: "C" in run.answered and _calm(run)()
    yield StoryStop(
        "The new disk counts",
        f"Replica {run.leader} was elected, and C is on disk at {named(_committed(run, 'C'))}. "
        "Election and commit both needed the new disk.",
        _committed(run, "C"),
    )


STORIES: Final = {
    "lost-leader": SimulatedStory("A lost leader", 5, "majority", 37, _lost_leader),
    "two-of-five": SimulatedStory(
        "Why three of five are not needed", 5, "simple L=4 R=2", 98, _two_of_five
    ),
    "two-writes": SimulatedStory("Two writes that meet", 5, "simple L=3 R=3 F=4", 35, _two_writes),
    "new-disk": SimulatedStory("A disk replaced", 3, "majority", 37, _new_disk),
}
