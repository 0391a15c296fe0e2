"""Diagnoses an ensemble for its operator: what is wrong, what still works, what to do.

The input has one row per replica: its answer to `tell` (`coord.cli.servers.monitor`), or why it
gave none. An older release reports less, and the rest is inferred from the other rows.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from coord.frozen import frozen
from coord.quorums import QuorumError, QuorumSystem, joint, parse
from coord.quorums.tolerance import LiveVoters, named, shortage, tolerance

WELL: Final = 0
"""Every replica that was asked serves, every voter counts, and the disks have room."""
NOT_SERVING: Final = 1
"""A replica does not answer, or has no leader that a quorum confirms."""
DISK_FULL: Final = 3
"""A replica refuses writes that need disk space."""
VOTE_LOST: Final = 4
"""A voter does not count: it is down or cut off, or its disk hangs or is lost. Or a replica has
lost files of its data folder, and could not restart."""

Row = Mapping[str, str]
"""A replica's figures, named without `zk_`; or the `fault` that kept it from answering."""


@frozen
class Diagnosis:
    """The result of `diagnose`."""

    exit_status: int
    """The first of NOT_SERVING, DISK_FULL and VOTE_LOST that applies; else WELL."""
    findings: tuple[str, ...]

    def status_for(self, asked: int, *, strict: bool = False) -> int:
        """Return the exit status for a command that has asked this many replicas.

        A health check of one replica only decides whether to restart it, so others do not count.
        """
        if strict or asked > 1:
            return self.exit_status
        return NOT_SERVING if self.exit_status == NOT_SERVING else WELL


def diagnose(rows: Sequence[Row]) -> Diagnosis:
    """Diagnose an ensemble from its replicas' rows."""
    told = [row for row in rows if "coord_replica" in row]
    if not told:
        strangers = any("fault" not in row for row in rows)
        return Diagnosis(NOT_SERVING, (STRANGERS if strangers else SILENCE,))
    newest = newest_of(told)
    system = _system(newest)
    silent = {known_as(row, rows) for row in rows if "fault" in row}
    up, voteless = _votes(told, _ids(newest, "coord_voters"), silent)
    hanging = _hanging(told)
    up -= hanging
    absent = set() if system is None else set(system.members) - up - voteless
    if system is None:  # not founded yet: the replicas say what is missing
        findings = sorted({row["coord_missing"] for row in told if row.get("coord_missing")})
    else:
        findings = _abilities(rows, system, up, voteless)
    if voteless:
        is_led = any(map(_serves, told))
        way = f". If it stays so: `coord member readmit {min(voteless)}`" if is_led else ""
        findings.append(
            f"without a vote: {named(sorted(voteless))}. The disk with which it was admitted is"
            f" lost, or not mounted at data_dir{way}"
        )
    if former := sorted(int(row["coord_replica"]) for row in told if is_former(row, rows)):
        findings.append(f"no member any more: {named(former)}. {FORMER}")
    if left_out := _left_out(rows):
        findings.append(left_out)
    if hanging:
        findings.append(
            f"the disk hangs at {named(sorted(hanging))}: nothing is stored there. Mend it"
        )
    if refusing := sorted(int(row["coord_replica"]) for row in told if _refuses(row)):
        findings.append(f"writes that take room are refused by {named(refusing)}: {_cure(told)}")
    if bare := sorted(int(row["coord_replica"]) for row in told if _lacks_files(row)):
        findings.append(f"files are gone at {named(bare)}: {BACKUP_FIRST}")
    return Diagnosis(_status(rows, told, bool(absent or voteless or bare)), tuple(findings))


def remarks(row: Row, rows: Sequence[Row]) -> Iterator[str]:
    """Yield the warnings about one replica."""
    address = row["address"]
    if "fault" in row:
        who = f"replica {replica} at " if (replica := known_as(row, rows)) else ""
        yield f"{who}{address} does not answer: {row['fault']}"
    if reason := row.get("coord_not_compiled"):
        yield f"{address} is slower than it could be, for it is not compiled: {reason}"
    for key in sorted(key for key in row if key.startswith("coord_warning_")):
        yield f"{address}: {row[key]}"


def releases(rows: Sequence[Row]) -> str:
    """Say which release runs where; "" if all run the same."""
    running: dict[str, list[int]] = {}
    for row in rows:
        if "coord_replica" in row:
            commit = row.get("coord_commit") or "an unknown commit"  # older releases omit it
            running.setdefault(commit, []).append(int(row["coord_replica"]))
    where = [f"{commit} at {named(sorted(replicas))}" for commit, replicas in running.items()]
    return f"releases differ: {'; '.join(where)}" if len(where) > 1 else ""


def counting(rows: Sequence[Row]) -> set[int]:
    """Return the voters that count now; at least one row must be a replica's answer."""
    told = [row for row in rows if "coord_replica" in row]
    silent = {known_as(row, rows) for row in rows if "fault" in row}
    return _votes(told, _ids(newest_of(told), "coord_voters"), silent)[0] - _hanging(told)


def leader_of(rows: Sequence[Row]) -> int:
    """Return the leader of the newest epoch in which a replica serves; 0 if none serves."""
    led = [(int(row["coord_epoch"]), int(row["coord_leader"])) for row in rows if _serves(row)]
    return max(led, default=(0, 0))[1]


def known_as(silent: Row, rows: Sequence[Row]) -> int:
    """Return the id of a silent replica, found by its address; 0 if nobody knows it."""
    known = (member for member, place in members_of(rows).items() if place == silent["address"])
    return next(known, 0)


def members_of(rows: Sequence[Row]) -> dict[int, str]:
    """Return each member's client address, or "", from the newest log that lists them."""
    telling = [row for row in rows if any(key.startswith(CLIENT) for key in row)]
    return {
        int(key.removeprefix(CLIENT)): address
        for key, address in (newest_of(telling) if telling else {}).items()
        if key.startswith(CLIENT)
    }


def is_former(row: Row, rows: Sequence[Row]) -> bool:
    """Whether a replica still runs after its removal from the ensemble."""
    return _is_outside(row, rows) and bool(int(row.get("coord_ensemble", "0"), 16))


def _is_outside(row: Row, rows: Sequence[Row]) -> bool:
    members = members_of(rows)
    return bool(members) and int(row.get("coord_replica", "0")) not in members


def _left_out(rows: Sequence[Row]) -> str:
    """Name the members that were not asked, and the silent addresses of no member.

    If only one replica was asked, that was deliberate.
    """
    members = members_of(rows)
    if not members or len(rows) == 1:
        return ""
    asked = {int(row.get("coord_replica") or known_as(row, rows)) for row in rows}
    others = sorted(members[each] or f"replica {each}" for each in members.keys() - asked)
    strangers = [row["address"] for row in rows if "fault" in row and not known_as(row, rows)]
    unasked = f"not asked: {', '.join(others)}" if others else ""
    if not strangers:
        return unasked
    unknown = f"no member is known at {', '.join(strangers)}"
    if others:
        return f"{unknown}; {unasked}. A silent address may be one of theirs, or a former member's"
    return f"{unknown}. Take a former member's address out of --hosts or COORD_HOSTS"


def _status(rows: Sequence[Row], told: Sequence[Row], lacks_votes: bool) -> int:  # noqa: FBT001
    if len(told) < len(rows) or not all(map(_serves, told)):
        return NOT_SERVING
    if any(map(_refuses, told)):
        return DISK_FULL
    return VOTE_LOST if lacks_votes else WELL


def _serves(row: Row) -> bool:
    return row.get("coord_serving") == "1"


def _lacks_files(row: Row) -> bool:
    return row.get("coord_files_gone") == "1"


def _refuses(row: Row) -> bool:
    return row.get("coord_writes_refused") == "1"


def _cure(told: Sequence[Row]) -> str:
    """Say how to free space. Deleting znodes does not shorten the log."""
    if logs := sorted(int(row["coord_replica"]) for row in told if _lacks_room_for_log(row)):
        return f"make room on the log's own volume at {named(logs)}"
    return "delete znodes, or make room on the volume"


def _lacks_room_for_log(row: Row) -> bool:
    return row.get("coord_log_disk_short") == "1"


def newest_of(told: Sequence[Row]) -> Row:
    """Return the row of the replica with the most advanced log."""
    places = ("coord_commit_index", "coord_adopted_epoch", "coord_last_index")
    return max(told, key=lambda row: [int(row.get(place, "0")) for place in places])


def needed(row: Row) -> QuorumSystem:
    """Return the quorum system in force at a replica, joint during a change; raises QuorumError."""
    whole = f"{row.get('coord_voters', '')}: {row.get('coord_quorums', '')}"
    told = [each.partition(": ") for each in row.get("coord_needed", whole).split("; ")]
    return joint([parse(text, map(int, voters.split())) for voters, _, text in told])


def _system(newest: Row) -> QuorumSystem | None:
    """Return `needed(newest)`, or None if this release cannot parse it."""
    try:
        return needed(newest)
    except QuorumError:
        return None


def _hanging(told: Sequence[Row]) -> set[int]:
    return {int(row["coord_replica"]) for row in told if row.get("coord_disk_hangs") == "1"}


def _ids(row: Row, name: str) -> set[int]:
    return {int(replica) for replica in row.get(name, "").split()}


def _votes(told: Sequence[Row], voters: set[int], silent: set[int]) -> tuple[set[int], set[int]]:
    """Return the voters that count, and those that have lost their vote.

    The leader's view decides, if there is a leader. `voters` comes from the newest log, because a
    replica that is cut off may have an outdated list.
    """
    leading = [row for row in told if _serves(row) and row.get("server_state") in LEADING]
    voteless = {replica for row in leading or told for replica in _ids(row, "coord_without_vote")}
    observing = {int(row["coord_replica"]) for row in told if row.get("server_state") == "observer"}
    voteless |= observing & voters
    up = {replica for row in leading or told for replica in _ids(row, "coord_counting")}
    if not any("coord_counting" in row for row in leading):
        up |= {int(row["coord_replica"]) for row in told} - observing
    if not leading:
        up -= silent  # the others' view of them may be outdated
    return up - voteless, voteless


def _abilities(
    rows: Sequence[Row], system: QuorumSystem, up: set[int], voteless: set[int]
) -> list[str]:
    """Say what works, what may stop it, and how to repair that."""
    told = [row for row in rows if "coord_replica" in row]
    is_served = any(map(_serves, told))
    missing = shortage(system, up, voteless, has_leader=is_served)
    absent = set(system.members) - up - voteless - _hanging(told)
    cut_off = absent & {int(row["coord_replica"]) for row in told}
    stopped = _stopped(rows, absent - cut_off)
    unheard = absent - cut_off - stopped
    findings = [missing or (_working(system, up) if is_served else ELECTING)]
    if stopped and is_served and not missing:
        findings.append(
            f"away: {named(sorted(stopped))}. Start {'it' if len(stopped) == 1 else 'them'} again"
        )
    for what, replicas in ((CUT_OFF, cut_off), (UNHEARD, unheard)):
        if replicas:
            findings.append(f"{what}: {named(sorted(replicas))}. {WAYS_OUT[what]}")
    return [*findings, *(_leaderless(told, cut_off) if is_served else [READS_WITHOUT_LEADER])]


def _stopped(rows: Sequence[Row], silent: set[int]) -> set[int]:
    """Return the replicas that refuse connections. A silent one may only be cut off."""
    refusing = [known_as(row, rows) for row in rows if "refused" in row.get("fault", "")]
    unplaced = {replica for replica in silent if not members_of(rows).get(replica)}
    return silent & set(refusing) | (unplaced if refusing.count(0) >= len(unplaced) else set())


def _leaderless(told: Sequence[Row], cut_off: set[int]) -> Iterator[str]:
    """Explain the replicas that have no leader while others do."""
    found: dict[str, list[int]] = {}
    for row in told:
        replica = int(row["coord_replica"])
        if not (_serves(row) or replica in cut_off or is_former(row, told)):
            what = NEW if _is_outside(row, told) else "without a leader"
            found.setdefault(what, []).append(replica)
    for what, replicas in found.items():
        yield f"{what}: {named(sorted(replicas))}. {WAYS_OUT[what]}"


def _working(system: QuorumSystem, up: set[int]) -> str:
    borne = tolerance(LiveVoters(system, frozenset(up)))
    return f"writes and reads work: {borne if borne.led else 'the next failure may stop them'}"


NEW: Final = "no member yet"
CUT_OFF: Final = "cut off"
UNHEARD: Final = "not heard"
WAYS_OUT: Final = {
    "without a leader": "If it stays so, look at its log",
    NEW: "Let it in with `coord member add`",
    CUT_OFF: (
        "The process runs, but the leader does not hear it. If it stays so, look at the network"
        " between their `peer` addresses, and at its log"
    ),
    UNHEARD: "Where a process runs, it hangs or the network to it is cut; else start it",
}

FORMER: Final = "Stop a former member: it may come back with an empty data folder, and a new id"

BACKUP_FIRST: Final = (
    "stop no replica yet. Take a backup (`coord backup FILE`), then do what its warning says"
)

SILENCE: Final = "no replica answers: start them, or look at the addresses"

STRANGERS: Final = "who answers is no replica of coord, and says no more"

CLIENT: Final = "coord_client_"
"""The prefix of the keys under which a replica lists the members' client addresses."""

LEADING: Final = frozenset({"leader", "standalone"})

ELECTING: Final = (
    "writes stop: enough replicas run, but no leader is confirmed. An election takes a second or"
    " two; if it stays so, they do not reach each other: look at the addresses in `peer`"
)

READS_WITHOUT_LEADER: Final = (
    "reads go on for some seconds, then only for clients that allow read-only answers"
)
