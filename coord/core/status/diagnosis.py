"""Diagnoses an ensemble for its operator: what is wrong, what still works, what to do.

The input has one row per replica: the `Report` of its answer to `tell`, or of why it gave none.
An older release reports less, and the rest is inferred from the other rows. A voter "counts"
if it answers and has the disk with which it was admitted; with another disk it has lost its vote.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Final

from coord.base.frozen import frozen
from coord.core.quorums import QuorumError, QuorumSystem, joint, parse
from coord.core.quorums.tolerance import (
    LiveVoters,
    Pairs,
    named,
    possible_leaders,
    shortage,
    tolerance,
)
from coord.core.state.genesis import CLOSED, OPEN, WARN
from coord.core.status.hung_disks import HungDisks, hung_disk_findings
from coord.core.status.report import Report, grouped
from coord.core.status.slow_hosts import helpful_successors, slow_host_findings

WELL: Final = 0
"""Every replica that was asked serves, every voter counts, and the disks have room."""
NOT_SERVING: Final = 1
"""A replica does not answer, is behind, or has no leader that a quorum confirms. Or the replicas
belong to different ensembles. Or writes stall, as when hung logs leave no replication quorum."""
DISK_FULL: Final = 3
"""A replica's disk is nearly full, or it refuses writes that need disk space."""
VOTER_LOST: Final = 4
"""A voter does not count: it is down or cut off, or its disk hangs or is lost. Or a replica has
lost files of its data folder, and could not restart. Or a replica has a stale tree, or has met
another ensemble."""
NOT_CLOSED: Final = 5
"""Access is open, although a replica's file says closed. Only a strict check fails for that."""

ACCESS_MEANS: Final = {
    OPEN: "open (no request needs a grant)",
    WARN: "warn (a request without a grant is served, and logged)",
    CLOSED: "closed (a request needs a grant)",
}

NEW: Final = "not a member yet"
CUT_OFF: Final = "cut off from the leader"
UNHEARD: Final = "not answering"
WAYS_OUT: Final = {
    "without a leader": "If this lasts, read its log",
    NEW: "Add it with `coord member add`",
    CUT_OFF: (
        "The process runs, but the leader does not hear it. If this lasts, check the network"
        " between their `peer` addresses, and read its log"
    ),
    UNHEARD: "Start the process if it is stopped. If it runs, it hangs or the network to it is cut",
}
BEHIND_ADVICE: Final = (
    "Such a replica has a leader: do not restart it, or stop another. If its lag shrinks, wait. If"
    " the lag keeps growing, check its link to the leader: the link may be too narrow, or drop long"
    " packets because of a wrong MTU. Then check its disk and its processor"
)
AWAITS_QUORUM: Final = (
    "there is a leader, but no replica that was asked serves: writes work only if a replication"
    " quorum has caught up with it"
)
NOT_CAUGHT_UP: Final = (
    "writes stop: there is a leader, but no replication quorum has caught up with it. If this"
    " lasts, check the bandwidth and the MTU of its links"
)
FORMER: Final = "Stop its process. To add it again, give it an empty data folder and a new id"
BACKUP_FIRST: Final = (
    "do not stop any replica yet. Take a backup (`coord backup FILE`), then do what that"
    " replica's warning says"
)
SILENCE: Final = (
    "no replica answers: start the replicas, or check the addresses in --hosts or COORD_HOSTS"
)
STRANGERS: Final = (
    "the servers at these addresses answer, but not as replicas of coord, so their state is"
    " unknown: check the addresses in --hosts or COORD_HOSTS"
)
ELECTING: Final = (
    "writes stop: enough replicas run, but no leader is confirmed. An election takes a second or"
    " two; if this lasts, the replicas cannot reach each other: check their `peer` addresses"
)
NO_POSSIBLE_LEADER: Final = "writes stop: enough replicas run, but none has links to a quorum"
NO_LINK: Final = (
    "Every pair of voters needs a link, because any voter may have to lead. If this lasts, check"
    " routes and firewalls between their `peer` addresses, and read their logs"
)
KEEP_ONE: Final = (
    "ensembles share no data, so if two serve, a lock can have two holders. If an address in"
    " --hosts or COORD_HOSTS is wrong, correct it. Otherwise choose the ensemble to keep, and stop"
    " the replicas of the other now. Their data may hold writes that exist nowhere else: set them"
    ' aside ("Emptying a data folder" in docs/operating/failures.md), and start those replicas with'
    " empty folders"
)
TOO_MANY_WRITES: Final = (
    "clients send them faster than the ensemble commits them. Run `coord top` to see who writes"
    " most"
)
READS_WITHOUT_LEADER: Final = (
    "without a leader, reads work for a few more seconds, and then only for clients that allow"
    " read-only connections"
)


class Harmless(str):
    """A finding that a healthy ensemble can have. Every other finding is a warning."""

    __slots__ = ()


@frozen
class Diagnosis:
    """The result of `diagnose`."""

    exit_status: int
    """The first of NOT_SERVING, DISK_FULL and VOTER_LOST that applies; else WELL."""
    findings: tuple[str, ...]
    behind: tuple[int, ...] = ()
    """The replicas that are behind their leader."""
    is_only_stalled: bool = False
    """Whether stalled writes are the only reason for NOT_SERVING."""
    is_open_against_file: bool = False

    def status_for(self, asked: int, *, strict: bool = False) -> int:
        """Return the exit status for a command that has asked this many replicas.

        Asking one replica is a health check, which decides whether to restart it. So unless
        `strict` is set, it fails only if that replica neither serves nor is merely behind.
        """
        if strict and self.is_open_against_file:
            return self.exit_status or NOT_CLOSED
        if strict or asked > 1:
            return self.exit_status
        is_alive = self.exit_status != NOT_SERVING or self.behind or self.is_only_stalled
        return WELL if is_alive else NOT_SERVING


def diagnose(rows: Sequence[Report]) -> Diagnosis:
    """Diagnose an ensemble from its replicas' rows."""
    told = _answers(rows)
    if not told:
        strangers = any(not row.fault for row in rows)
        return Diagnosis(NOT_SERVING, (STRANGERS if strangers else SILENCE,))
    ensembles = grouped((row.ensemble, row) for row in told if row.ensemble)
    if len(ensembles) > 1:
        return Diagnosis(NOT_SERVING, tuple(_different_ensembles(ensembles)))
    up, voteless = _counted_voters(rows)
    lags = behind(rows)
    is_stalled = can_be_spared = False
    successors: list[int] = []
    try:
        system = needed(newest_of(told))
    except QuorumError:  # not founded yet, or by a newer release: the replicas say what is missing
        absent = set[int]()
        findings = sorted({row.missing for row in told if row.missing})
    else:
        absent = set(system.members) - up - voteless
        hung = HungDisks(told, system, up)
        is_stalled = hung.is_stalled
        can_be_spared = hung.can_be_spared(up - set(lags), unlinked(rows)) and not _is_damaged(told)
        successors = helpful_successors(system, up - set(lags), unlinked(rows), leader_of(rows))
        findings = _abilities(rows, system, up, voteless, hung)
    findings += _without_vote(voteless, told)
    findings += _lagging(lags, told)
    findings += _mismatched_hosts(rows)
    findings += hung_disk_findings(told, can_be_spared=can_be_spared)
    findings += _disk_troubles(told)
    findings += slow_host_findings(told, leader_of(rows), successors)
    if not is_stalled:
        findings += _held_back(told)
    if foreign := {each for row in told for each in row.foreign}:
        findings.append(
            f"in another ensemble: {named(sorted(foreign))}. Run `coord status` with the addresses"
            " of both ensembles, to see whether both serve"
        )
    findings += (unclosed := [*_open_against_files(told)])
    status = _exit_status(rows, is_degraded=bool(absent or voteless or foreign))
    if is_stalled and status != NOT_SERVING:
        return Diagnosis(NOT_SERVING, tuple(findings), is_only_stalled=True)
    return Diagnosis(status, tuple(findings), tuple(lags), is_open_against_file=bool(unclosed))


def _open_against_files(told: Sequence[Report]) -> Iterator[str]:
    if replicas := _ids(row for row in told if row.is_open_against_file):
        yield (
            f'access is open, although the file of {named(replicas)} says "closed". Run `coord'
            ' settings --access closed`, or write access = "open" there and restart'
        )


def _held_back(told: Sequence[Report]) -> Iterator[str]:
    working = [row for row in told if not (row.disk_hangs or row.commits_stall)]
    if holding := _ids(row for row in working if row.holds_writes):
        yield f"writes are being held back at {named(holding)}: {TOO_MANY_WRITES}"


def _mismatched_hosts(rows: Sequence[Report]) -> Iterator[str]:
    """Name the differences between the servers that were asked and the ensemble's members."""
    if former := _ids(row for row in _answers(rows) if is_former(row, rows)):
        yield f"former member, but still running: {named(former)}. {FORMER}"
    if left_out := _left_out(rows):
        yield left_out


def _without_vote(voteless: set[int], told: Sequence[Report]) -> Iterator[str]:
    if voteless:
        is_led = any(row.serves for row in told)
        way = f". If this lasts, run `coord member readmit {min(voteless)}`" if is_led else ""
        yield (
            f"without a vote: {named(sorted(voteless))}. Its original data folder is lost, or not"
            f" mounted at data_dir{way}"
        )


def _lagging(lags: Mapping[int, int], told: Sequence[Report]) -> list[str]:
    hung = _ids(row for row in told if row.disk_hangs)  # they get advice of their own
    listed = [
        f"replica {replica} by {ms // 1000} s" if ms >= 1000 else f"replica {replica}"
        for replica, ms in lags.items()
        if replica not in hung
    ]
    return [f"behind: {', '.join(listed)}. {BEHIND_ADVICE}"] if listed else []


def _exit_status(rows: Sequence[Report], *, is_degraded: bool) -> int:
    told = _answers(rows)
    if len(told) < len(rows) or not all(row.serves for row in told) or behind(rows):
        return NOT_SERVING
    if any(row.refuses_writes or row.is_disk_short for row in told):
        return DISK_FULL
    return VOTER_LOST if is_degraded or _is_damaged(told) else WELL


def _is_damaged(told: Sequence[Report]) -> bool:
    return any(row.has_lost_files or row.is_stale for row in told)


def comparable_to(row: Report, rows: Sequence[Report]) -> list[Report]:
    """Return the status rows without those of replicas in a different ensemble than `row`."""
    return [other for other in rows if not row.ensemble or other.ensemble in (0, row.ensemble)]


def _different_ensembles(ensembles: Mapping[int, Sequence[Report]]) -> Iterator[str]:
    yield (
        f"these servers belong to {len(ensembles)} different ensembles, as happens when old"
        " replicas still run after `coord rescue` or `coord restore`"
    )
    for number, rows in ensembles.items():
        state = "serves" if any(row.serves for row in rows) else "has no leader here"
        places = ", ".join(f"replica {row.replica} at {row.address}" for row in rows)
        yield f"ensemble {number:016x} {state}: {places}"
    yield KEEP_ONE


def _disk_troubles(told: Sequence[Report]) -> Iterator[str]:
    yield from _full_disks(told)
    if bare := _ids(row for row in told if row.has_lost_files):
        yield f"files of the data folder are gone at {named(bare)}: {BACKUP_FIRST}"
    if stale := _ids(row for row in told if row.is_stale):
        yield (
            f"the tree is stale at {named(stale)}: reads there may give old values. See"
            ' "A stale tree" in docs/operating/failures.md'
        )


def _full_disks(told: Sequence[Report]) -> Iterator[str]:
    short = _ids(row for row in told if row.is_disk_short)
    what = f"the disk is nearly full at {named(short)}" if short else "the disk is nearly full"
    cure = "delete znodes, or free space on the volume"
    # Deletes do not shorten the log.
    if logs := _ids(row for row in told if row.is_log_disk_short):
        cure = f"free space on the log's own volume at {named(logs)}"
    if refusing := _ids(row for row in told if row.refuses_writes):
        yield f"{what}, so writes that need space are refused by {named(refusing)}: {cure}"
    elif short:
        yield f"{what}, and a replica exits if its disk fills up: {cure}"


def remarks(row: Report, rows: Sequence[Report]) -> Iterator[str]:
    """Yield the warnings about one replica."""
    address = row.address
    if row.fault:
        who = f"replica {replica} at " if (replica := known_as(row, rows)) else ""
        yield f"{who}{address} does not answer: {row.fault}"
    if reason := row.not_compiled:
        yield (
            f"{address} runs more slowly because its modules are not compiled: {reason}. Correct"
            " that, and install coord again"
        )
    for warning in row.warnings.values():
        yield f"{address}: {warning}"


def access(rows: Sequence[Report]) -> Iterator[str]:
    """Yield the access mode, then each security warning once, with the replicas that it affects."""
    told = _answers(rows)
    founded = [row for row in told if row.applied_index != 0]
    if telling := [row for row in founded if row.access]:  # older releases omit it
        mode = newest_of(telling).access
        yield f"access: {ACCESS_MEANS.get(mode, mode)}"
    warned = grouped((warning, row) for row in told for warning in row.security_warnings.values())
    for warning, affected in warned.items():
        yield f"warning for {named(_ids(affected))}: {warning}"


def releases(rows: Sequence[Report]) -> str:
    """Say which release runs where; "" if all run the same."""
    # Older releases omit their commit.
    running = grouped((row.commit or "an unknown commit", row.replica) for row in _answers(rows))
    where = [f"{commit} at {named(sorted(replicas))}" for commit, replicas in running.items()]
    return (
        f"releases differ: {'; '.join(where)}. Upgrade all replicas to the same one"
        if len(where) > 1
        else ""
    )


def counting(rows: Sequence[Report]) -> set[int]:
    """Return the voters that count now; at least one row must be a replica's answer."""
    return _counted_voters(rows)[0]


def lag_ms_of(replica: int, rows: Sequence[Report]) -> int | None:
    """Return the greater of a replica's lags by its own and by its leader's figure, if any."""
    own = [row.lag_ms for row in _answers(rows) if row.replica == replica]
    leaders = [row.member_lags_ms.get(replica) for row in rows if row.serves]
    return max((ms for ms in (*own, *leaders) if ms is not None), default=None)


def behind(rows: Sequence[Report]) -> dict[int, int]:
    """Return the lag in ms of each replica that is behind, ordered by id.

    The leader's word counts too: a member may not have been asked, run an older release, or have
    only just learnt of old commits. A disk that hangs is a finding of its own.
    """
    told = _answers(rows)
    found = {each for row in told if row.serves for each in row.far_behind}
    found.difference_update(row.replica for row in told if row.disk_hangs)
    found.update(row.replica for row in told if row.is_behind)
    return {each: lag_ms_of(each, rows) or 0 for each in sorted(found)}


def dependable(system: QuorumSystem, up: frozenset[int], rows: Sequence[Report]) -> frozenset[int]:
    """Return the voters in `up` that are not behind, unless the writes need those already."""
    current = up.difference(behind(rows))
    return current if system.is_replication_quorum(current) else up


def unlinked(rows: Sequence[Report]) -> Pairs:
    """Return the pairs of running voters that have no link. An older release reports none."""
    told = _answers(rows)
    if not told:
        return frozenset()
    running = (counting(rows) | set(_ids(told))) & set(newest_of(told).voters)
    return frozenset(filter(running.issuperset, pairs_in(rows, lambda row: row.unlinked)))


def pairs_in(rows: Sequence[Report], figure: Callable[[Report], Pairs | None]) -> Pairs:
    """Return the pairs that a figure lists. If both ends report it, their word is the newest."""
    telling = [row for row in rows if figure(row) is not None]
    first_hand = set(_ids(telling))
    found = set()
    for row in telling:
        for one, other in figure(row) or ():
            if row.replica in (one, other) or not first_hand.issuperset((one, other)):
                found.add((one, other))
    return frozenset(found)


def named_pairs(pairs: Pairs) -> str:
    """Return `replicas 1 and 2, 1 and 3`."""
    return "replicas " + ", ".join(f"{one} and {other}" for one, other in sorted(pairs))


def leader_of(rows: Sequence[Report]) -> int:
    """Return the leader of the newest epoch in which a replica serves; 0 if none serves."""
    led = [(row.epoch, row.leader) for row in rows if row.serves]
    return max(led, default=(0, 0))[1]


def known_as(silent: Report, rows: Sequence[Report]) -> int:
    """Return the id of a silent replica, found by its address; 0 if nobody knows it."""
    known = (member for member, place in members_of(rows).items() if place == silent.address)
    return next(known, 0)


def members_of(rows: Sequence[Report]) -> dict[int, str]:
    """Return each member's client address, or "", as the replica with the newest log lists it."""
    telling = [row for row in rows if row.members]
    return dict(newest_of(telling).members) if telling else {}


def is_former(row: Report, rows: Sequence[Report]) -> bool:
    """Whether a replica still runs after its removal from the ensemble."""
    return bool(row.ensemble) and _is_outside(row, comparable_to(row, rows))


def _is_outside(row: Report, rows: Sequence[Report]) -> bool:
    members = members_of(rows)
    return bool(members) and row.replica not in members


def _left_out(rows: Sequence[Report]) -> str:
    """Name the members that were not asked, and the silent addresses that belong to no member.

    Returns "" if only one replica was asked, which is deliberate.
    """
    members = members_of(rows)
    if not members or len(rows) == 1:
        return ""
    asked = {row.replica or known_as(row, rows) for row in rows}
    others = sorted(members[each] or f"replica {each}" for each in members.keys() - asked)
    strangers = [row.address for row in rows if row.fault and not known_as(row, rows)]
    unasked = f"these members were not asked: {', '.join(others)}" if others else ""
    if not strangers:
        return Harmless(unasked)
    unknown = f"no member of the ensemble has the address {', '.join(strangers)}"
    if others:
        return (
            f"{unknown}; {unasked}. An address that does not answer may belong to one of them, or"
            " to a former member: check --hosts or COORD_HOSTS"
        )
    return f"{unknown}. If that is a former member's address, take it out of --hosts or COORD_HOSTS"


def _answers(rows: Sequence[Report]) -> list[Report]:
    return [row for row in rows if row.replica]


def _ids(rows: Iterable[Report]) -> list[int]:
    return sorted({row.replica for row in rows})


def newest_of(told: Sequence[Report]) -> Report:
    """Return the row of the replica with the most advanced log."""
    return max(told, key=lambda row: (row.commit_index, row.adopted_epoch, row.last_index))


def needed(row: Report) -> QuorumSystem:
    """Return the quorum system in force at a replica, joint during a change; raises QuorumError."""
    return joint(_systems(row))


def _systems(row: Report) -> list[QuorumSystem]:
    if row.needed is None:
        return [parse(row.quorums, row.voters)]
    told = [each.partition(": ") for each in row.needed.split("; ")]
    return [parse(text, map(int, voters.split())) for voters, _, text in told]


def _counted_voters(rows: Sequence[Report]) -> tuple[set[int], set[int]]:
    """Return the voters that count, and those that have lost their vote.

    The leader's view decides, if there is a leader. The list of voters comes from the newest log,
    because a replica that is cut off may have an outdated one.
    """
    told = _answers(rows)
    leading = [row for row in told if row.serves and row.mode in ("leader", "standalone")]
    observing = {row.replica for row in told if row.mode == "observer"}
    voteless = {each for row in leading or told for each in row.without_vote}
    voteless |= observing & set(newest_of(told).voters)
    up = {each for row in leading or told for each in row.counting or ()}
    if all(row.counting is None for row in leading):
        up |= set(_ids(told)) - observing
    if not leading:
        silent = {known_as(row, rows) for row in rows if row.fault}
        up -= silent  # the others' view of them may be outdated
    return up.difference(voteless, _ids(row for row in told if row.disk_hangs)), voteless


def _abilities(
    rows: Sequence[Report], system: QuorumSystem, up: set[int], voteless: set[int], hung: HungDisks
) -> list[str]:
    """Say what works, what may stop it, and how to repair that."""
    told = _answers(rows)
    is_served = any(row.serves for row in told)
    is_led = any(row.has_leader for row in told)
    has_room = not any(row.refuses_writes for row in told if row.serves)
    absent = set(system.members).difference(
        up, voteless, _ids(row for row in told if row.disk_hangs)
    )
    cut_off = absent & set(_ids(told))
    stopped = _stopped(rows, absent - cut_off)
    unheard = absent - cut_off - stopped
    missing = hung.shortage(stopped, voteless, is_led=is_led)
    missing = missing or shortage(system, up, voteless, has_leader=is_led, has_room=has_room)
    pairs = unlinked(rows)
    voters = LiveVoters(system, dependable(system, frozenset(up), rows), pairs)
    treeless = "" if is_led else _without_trees(told, set(system.members))
    stall = hung.unexplained_stall
    trouble = treeless or stall or missing
    findings = [trouble or _outlook(voters, told, is_served=is_served, is_led=is_led)]
    if pairs:
        findings.append(f"no link between {named_pairs(pairs)}. {NO_LINK}")
    if stopped and is_served and (stall or not missing):
        whom = "it" if len(stopped) == 1 else "them"
        findings.append(f"not running: {named(sorted(stopped))}. Start {whom} again")
    for what, replicas in ((CUT_OFF, cut_off), (UNHEARD, unheard)):
        if replicas:
            findings.append(f"{what}: {named(sorted(replicas))}. {WAYS_OUT[what]}")
    if not (is_served and system.is_replication_quorum(up)):
        findings += _commits_elsewhere(told, unheard, stopped)
    if is_served:
        findings += _leaderless(told, cut_off | set(behind(rows)))
    return findings if is_led else [*findings, READS_WITHOUT_LEADER]


def _without_trees(told: Sequence[Report], voters: set[int]) -> str:
    """Name the way out if no voter that answers has a tree, so that none can lead; else ""."""
    damaged = _ids(row for row in told if row.lacks_tree)
    holders = _ids(row for row in told if not row.lacks_tree and row.last_index)
    if not damaged or not voters.isdisjoint(holders):
        return ""
    what = f"writes stop: there is no intact tree at {named(damaged)}, and a leader needs one"
    if unknown := sorted(voters.union(members_of(told)).difference(_ids(told))):
        return (
            f"{what}. There may be one at {named(unknown)}: start what is stopped, keep all data"
            " folders, and run `coord status` with the addresses of all replicas"
        )
    if holders:
        return (
            f"{what}. No voter has a tree, so stop all replicas, and run `coord rescue` on the data"
            f" folder of replica {holders[0]}"
        )
    return (
        f"{what}. No other replica has a tree, so waiting does not help. Unless a volume is only"
        ' not mounted, restore a backup with `coord restore`: see "Restoring" in'
        " docs/operating/backups.md"
    )


def _commits_elsewhere(
    told: Sequence[Report], unheard: set[int], refusing: set[int]
) -> Iterator[str]:
    """Warn if the unreachable voters can commit without the others.

    During a reconfiguration, a quorum of either the old or the new configuration is enough, because
    those voters may have completed or abandoned the change.
    """
    systems = _systems(newest_of(told))
    if any(system.is_replication_quorum(unheard) for system in systems):
        yield (
            f"{named(sorted(unheard))} could still be committing writes and granting locks: the"
            " unreachable voters are a replication quorum, and may only be cut off. Do not run"
            " `coord rescue` or `coord restore` until you have stopped them"
        )
    elif any(system.is_replication_quorum(unheard | refusing) for system in systems):
        yield (
            "a refused connection usually means a stopped replica, but a firewall can refuse it"
            f" too. In that case {named(sorted(unheard | refusing))} could still be committing"
            " writes: check on each host before you run `coord rescue` or `coord restore`"
        )


def _stopped(rows: Sequence[Report], silent: set[int]) -> set[int]:
    """Return those of `silent` that refuse connections, and so are stopped rather than cut off."""
    refusing = [known_as(row, rows) for row in rows if row.is_port_closed]
    unplaced = {replica for replica in silent if not members_of(rows).get(replica)}
    return silent & set(refusing) | (unplaced if refusing.count(0) >= len(unplaced) else set())


def _leaderless(told: Sequence[Report], explained: set[int]) -> Iterator[str]:
    """Explain the replicas that have no leader while others do."""
    found: dict[str, list[int]] = {}
    for row in told:
        if not (row.serves or row.replica in explained or is_former(row, told)):
            what = NEW if _is_outside(row, told) else "without a leader"
            found.setdefault(what, []).append(row.replica)
    for what, replicas in found.items():
        yield f"{what}: {named(sorted(replicas))}. {WAYS_OUT[what]}"


def _outlook(voters: LiveVoters, told: Sequence[Report], *, is_served: bool, is_led: bool) -> str:
    """Say whether writes work, given that enough voters run."""
    if is_led and not is_served:
        has_all_voters = set(_ids(told)).issuperset(voters.system.members)
        return NOT_CAUGHT_UP if has_all_voters else AWAITS_QUORUM
    if not is_served:
        can_elect = possible_leaders(voters.system, voters.up, voters.unlinked)
        return ELECTING if can_elect else NO_POSSIBLE_LEADER
    if any(row.refuses_writes for row in told if row.serves):
        accepting = _ids(row for row in told if row.serves and not row.refuses_writes)
        others = f"are accepted only by {named(accepting)}" if accepting else "are refused"
        return f"reads and deletes work, but other writes {others}"
    # Writes are refused once every replication quorum needs a nearly full disk.
    with_room = voters.up.difference(row.replica for row in told if row.is_disk_short)
    borne = tolerance(LiveVoters(voters.system, with_room, voters.unlinked))
    reserve = borne if borne.led > 0 else "the next failure may stop them"
    return Harmless(f"writes and reads work: {reserve}")
