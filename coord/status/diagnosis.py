"""Diagnoses an ensemble for its operator: what is wrong, what still works, what to do.

The input has one row per replica: its answer to `tell` (coord's extended `mntr`), or why it gave
none. An older release reports less, and the rest is inferred from the other rows. A voter "counts"
if it answers and has the disk with which it was admitted; with another disk it has lost its vote.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from coord.frozen import frozen
from coord.quorums import QuorumError, QuorumSystem, joint, parse
from coord.quorums.tolerance import LiveVoters, Pairs, named, possible_leaders, shortage, tolerance
from coord.state.genesis import CLOSED, OPEN, WARN

WELL: Final = 0
"""Every replica that was asked serves, every voter counts, and the disks have room."""
NOT_SERVING: Final = 1
"""A replica does not answer, is behind, or has no leader that a quorum confirms. Or the replicas
belong to different ensembles."""
DISK_FULL: Final = 3
"""A replica refuses writes that need disk space."""
VOTER_LOST: Final = 4
"""A voter does not count: it is down or cut off, or its disk hangs or is lost. Or a replica has
lost files of its data folder, and could not restart. Or a replica has met another ensemble."""

Row = Mapping[str, str]
"""A replica's figures, named without `zk_`; or the `fault` that kept it from answering."""
CLIENT: Final = "coord_client_"
"""The prefix of the keys under which a replica lists the members' client addresses."""
SECURITY_WARNING: Final = "coord_door_"
"""The key prefix for a replica's security warnings: ways around its access control."""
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
CATCHES_UP: Final = (
    "Such a replica has a leader, and catches up by itself: do not restart it, or stop another. If"
    " its lag does not shrink, its link to the leader, its disk or its processor is too slow for"
    " the writes"
)
AWAITS_QUORUM: Final = (
    "there is a leader, but no replica that was asked serves: writes work only if a replication"
    " quorum has caught up with it"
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
    " the replicas of the other now. Move their data folders aside, because those may hold writes"
    " that exist nowhere else, and start them with empty folders"
)
TOO_MANY_WRITES: Final = (
    "clients send them faster than the ensemble commits them. Run `coord top` to see who writes"
    " most"
)
READS_WITHOUT_LEADER: Final = (
    "without a leader, reads work for a few more seconds, and then only for clients that allow"
    " read-only connections"
)


@frozen
class Diagnosis:
    """The result of `diagnose`."""

    exit_status: int
    """The first of NOT_SERVING, DISK_FULL and VOTER_LOST that applies; else WELL."""
    findings: tuple[str, ...]
    behind: tuple[int, ...] = ()
    """The replicas that are behind their leader."""

    def status_for(self, asked: int, *, strict: bool = False) -> int:
        """Return the exit status for a command that has asked this many replicas.

        Asking one replica is a health check, which decides whether to restart it. So unless
        `strict` is set, it fails only if that replica neither serves nor is merely behind.
        """
        if strict or asked > 1:
            return self.exit_status
        return NOT_SERVING if self.exit_status == NOT_SERVING and not self.behind else WELL


def diagnose(rows: Sequence[Row]) -> Diagnosis:
    """Diagnose an ensemble from its replicas' rows."""
    told = _answers(rows)
    if not told:
        strangers = any("fault" not in row for row in rows)
        return Diagnosis(NOT_SERVING, (STRANGERS if strangers else SILENCE,))
    if len(ensembles := _by_ensemble(told)) > 1:
        return Diagnosis(NOT_SERVING, tuple(_different_ensembles(ensembles)))
    up, voteless = _counted_voters(rows)
    try:
        system = needed(newest_of(told))
    except QuorumError:  # not founded yet, or by a newer release: the replicas say what is missing
        absent = set[int]()
        findings = sorted({row["coord_missing"] for row in told if row.get("coord_missing")})
    else:
        absent = set(system.members) - up - voteless
        findings = _abilities(rows, system, up, voteless)
    if voteless:
        is_led = any(map(_serves, told))
        way = f". If this lasts, run `coord member readmit {min(voteless)}`" if is_led else ""
        findings.append(
            f"without a vote: {named(sorted(voteless))}. Its original data folder is lost, or not"
            f" mounted at data_dir{way}"
        )
    lags = behind(rows)
    findings += _lagging(lags)
    if former := sorted(_id(row) for row in told if is_former(row, rows)):
        findings.append(f"former member, but still running: {named(former)}. {FORMER}")
    if left_out := _left_out(rows):
        findings.append(left_out)
    findings += _disk_troubles(told)
    if holding := _flagged(told, "coord_writes_held_back"):
        findings.append(f"writes are being held back at {named(holding)}: {TOO_MANY_WRITES}")
    if foreign := _listed(told, "coord_foreign"):
        findings.append(
            f"in another ensemble: {named(sorted(foreign))}. Run `coord status` with the addresses"
            " of both ensembles, to see whether both serve"
        )
    status = _exit_status(rows, is_degraded=bool(absent or voteless or foreign))
    return Diagnosis(status, tuple(findings), tuple(lags))


def _lagging(lags: Mapping[int, int]) -> list[str]:
    listed = [
        f"replica {replica} by {ms // 1000} s" if ms >= 1000 else f"replica {replica}"
        for replica, ms in lags.items()
    ]
    return [f"behind: {', '.join(listed)}. {CATCHES_UP}"] if listed else []


def _exit_status(rows: Sequence[Row], *, is_degraded: bool) -> int:
    told = _answers(rows)
    if len(told) < len(rows) or not all(map(_serves, told)) or behind(rows):
        return NOT_SERVING
    if _flagged(told, "coord_writes_refused"):
        return DISK_FULL
    return VOTER_LOST if is_degraded or _flagged(told, "coord_files_gone") else WELL


def ensemble_of(row: Row) -> int:
    """Return the number of a replica's ensemble; 0 if it has none yet, or did not answer."""
    return int(row.get("coord_ensemble", "0"), 16)


def comparable_to(row: Row, rows: Sequence[Row]) -> list[Row]:
    """Return the status rows without those of replicas in a different ensemble than `row`."""
    own = ensemble_of(row)
    return [other for other in rows if not own or ensemble_of(other) in (0, own)]


def _by_ensemble(told: Sequence[Row]) -> dict[str, list[Row]]:
    ensembles: dict[str, list[Row]] = {}
    for row in filter(ensemble_of, told):
        ensembles.setdefault(row["coord_ensemble"], []).append(row)
    return ensembles


def _different_ensembles(ensembles: Mapping[str, Sequence[Row]]) -> Iterator[str]:
    yield (
        f"these servers belong to {len(ensembles)} different ensembles, as happens when old"
        " replicas still run after `coord rescue` or `coord restore`"
    )
    for number, rows in ensembles.items():
        state = "serves" if any(map(_serves, rows)) else "has no leader here"
        places = ", ".join(f"replica {_id(row)} at {row['address']}" for row in rows)
        yield f"ensemble {number} {state}: {places}"
    yield KEEP_ONE


def _disk_troubles(told: Sequence[Row]) -> Iterator[str]:
    if hanging := _flagged(told, "coord_disk_hangs"):
        yield (
            f"the disk hangs at {named(hanging)}: no write is stored there. Repair or replace the"
            " disk"
        )
    if refusing := _flagged(told, "coord_writes_refused"):
        cure = "delete znodes, or free space on the volume"
        if logs := _flagged(told, "coord_log_disk_short"):  # deletes do not shorten the log
            cure = f"free space on the log's own volume at {named(logs)}"
        yield (
            f"the disk is nearly full, so writes that need space are refused by {named(refusing)}:"
            f" {cure}"
        )
    if bare := _flagged(told, "coord_files_gone"):
        yield f"files of the data folder are gone at {named(bare)}: {BACKUP_FIRST}"


def remarks(row: Row, rows: Sequence[Row]) -> Iterator[str]:
    """Yield the warnings about one replica."""
    address = row["address"]
    if "fault" in row:
        who = f"replica {replica} at " if (replica := known_as(row, rows)) else ""
        yield f"{who}{address} does not answer: {row['fault']}"
    if reason := row.get("coord_not_compiled"):
        yield (
            f"{address} runs more slowly because its modules are not compiled: {reason}. Correct"
            " that, and install coord again"
        )
    for key in sorted(key for key in row if key.startswith("coord_warning_")):
        yield f"{address}: {row[key]}"


def access(rows: Sequence[Row]) -> Iterator[str]:
    """Yield the access mode, then each security warning once, with the replicas that it affects."""
    told = _answers(rows)
    founded = [row for row in told if row.get("coord_applied_index") != "0"]
    if telling := [row for row in founded if "coord_access" in row]:  # older releases omit it
        mode = newest_of(telling)["coord_access"]
        yield f"access: {ACCESS_MEANS.get(mode, mode)}"
    warned: dict[str, set[int]] = {}
    for row in told:
        for key in filter(lambda key: key.startswith(SECURITY_WARNING), row):
            warned.setdefault(row[key], set()).add(_id(row))
    for warning, replicas in warned.items():
        yield f"warning for {named(sorted(replicas))}: {warning}"


def releases(rows: Sequence[Row]) -> str:
    """Say which release runs where; "" if all run the same."""
    running: dict[str, list[int]] = {}
    for row in _answers(rows):
        commit = row.get("coord_commit") or "an unknown commit"  # older releases omit it
        running.setdefault(commit, []).append(_id(row))
    where = [f"{commit} at {named(sorted(replicas))}" for commit, replicas in running.items()]
    return (
        f"releases differ: {'; '.join(where)}. Upgrade all replicas to the same one"
        if len(where) > 1
        else ""
    )


def counting(rows: Sequence[Row]) -> set[int]:
    """Return the voters that count now; at least one row must be a replica's answer."""
    return _counted_voters(rows)[0]


def has_leader(row: Row) -> bool:
    """Whether a replica serves, or is behind a living leader."""
    return _serves(row) or row.get("coord_behind") == "1"


def lag_ms_of(replica: int, rows: Sequence[Row]) -> int | None:
    """Return the greater of a replica's lags by its own and by its leader's figure, if any."""
    own = [row.get("coord_lag_ms") for row in _answers(rows) if _id(row) == replica]
    leaders = [row.get(f"coord_peer_{replica}_lag_ms") for row in rows if _serves(row)]
    return max((int(ms) for ms in (*own, *leaders) if ms), default=None)


def behind(rows: Sequence[Row]) -> dict[int, int]:
    """Return the lag in ms of each replica that is behind, ordered by id.

    The leader's word counts too: a member may not have been asked, run an older release, or have
    only just learnt of old commits. A disk that hangs is a finding of its own.
    """
    told = _answers(rows)
    found = _listed([*filter(_serves, told)], "coord_far_behind")
    found.difference_update(_flagged(told, "coord_disk_hangs"))
    found.update(_flagged(told, "coord_behind"))
    return {each: lag_ms_of(each, rows) or 0 for each in sorted(found)}


def dependable(system: QuorumSystem, up: frozenset[int], rows: Sequence[Row]) -> frozenset[int]:
    """Return the voters in `up` that are not behind, unless the writes need those already."""
    current = up.difference(behind(rows))
    return current if system.is_replication_quorum(current) else up


def unlinked(rows: Sequence[Row]) -> Pairs:
    """Return the pairs of running voters that have no link. An older release reports none."""
    told = _answers(rows)
    if not told:
        return frozenset()
    running = (counting(rows) | set(map(_id, told))) & _listed([newest_of(told)], "coord_voters")
    return frozenset(pair for pair in pairs_in(rows, "coord_unlinked") if running.issuperset(pair))


def pairs_in(rows: Sequence[Row], figure: str) -> Pairs:
    """Return the pairs that a figure lists. If both ends report it, their word is the newest."""
    telling = [row for row in rows if figure in row]
    first_hand = set(map(_id, telling))
    found = set()
    for row in telling:
        for text in row[figure].split():
            one, other = map(int, text.split("_"))
            if _id(row) in (one, other) or not first_hand.issuperset((one, other)):
                found.add((one, other))
    return frozenset(found)


def named_pairs(pairs: Pairs) -> str:
    """Return `replicas 1 and 2, 1 and 3`."""
    return "replicas " + ", ".join(f"{one} and {other}" for one, other in sorted(pairs))


def leader_of(rows: Sequence[Row]) -> int:
    """Return the leader of the newest epoch in which a replica serves; 0 if none serves."""
    led = [(int(row["coord_epoch"]), int(row["coord_leader"])) for row in rows if _serves(row)]
    return max(led, default=(0, 0))[1]


def known_as(silent: Row, rows: Sequence[Row]) -> int:
    """Return the id of a silent replica, found by its address; 0 if nobody knows it."""
    known = (member for member, place in members_of(rows).items() if place == silent["address"])
    return next(known, 0)


def members_of(rows: Sequence[Row]) -> dict[int, str]:
    """Return each member's client address, or "", as the replica with the newest log lists it."""
    telling = [row for row in rows if any(key.startswith(CLIENT) for key in row)]
    return {
        int(key.removeprefix(CLIENT)): address
        for key, address in (newest_of(telling) if telling else {}).items()
        if key.startswith(CLIENT)
    }


def is_former(row: Row, rows: Sequence[Row]) -> bool:
    """Whether a replica still runs after its removal from the ensemble."""
    return bool(ensemble_of(row)) and _is_outside(row, comparable_to(row, rows))


def _is_outside(row: Row, rows: Sequence[Row]) -> bool:
    members = members_of(rows)
    return bool(members) and int(row.get("coord_replica", "0")) not in members


def _left_out(rows: Sequence[Row]) -> str:
    """Name the members that were not asked, and the silent addresses that belong to no member.

    Returns "" if only one replica was asked, which is deliberate.
    """
    members = members_of(rows)
    if not members or len(rows) == 1:
        return ""
    asked = {int(row.get("coord_replica") or known_as(row, rows)) for row in rows}
    others = sorted(members[each] or f"replica {each}" for each in members.keys() - asked)
    strangers = [row["address"] for row in rows if "fault" in row and not known_as(row, rows)]
    unasked = f"these members were not asked: {', '.join(others)}" if others else ""
    if not strangers:
        return unasked
    unknown = f"no member of the ensemble has the address {', '.join(strangers)}"
    if others:
        return (
            f"{unknown}; {unasked}. An address that does not answer may belong to one of them, or"
            " to a former member: check --hosts or COORD_HOSTS"
        )
    return f"{unknown}. If that is a former member's address, take it out of --hosts or COORD_HOSTS"


def _answers(rows: Sequence[Row]) -> list[Row]:
    return [row for row in rows if "coord_replica" in row]


def _id(row: Row) -> int:
    return int(row["coord_replica"])


def _serves(row: Row) -> bool:
    return row.get("coord_serving") == "1"


def _flagged(told: Sequence[Row], figure: str) -> list[int]:
    return sorted({_id(row) for row in told if row.get(figure) == "1"})


def newest_of(told: Sequence[Row]) -> Row:
    """Return the row of the replica with the most advanced log."""
    places = ("coord_commit_index", "coord_adopted_epoch", "coord_last_index")
    return max(told, key=lambda row: [int(row.get(place, "0")) for place in places])


def needed(row: Row) -> QuorumSystem:
    """Return the quorum system in force at a replica, joint during a change; raises QuorumError."""
    return joint(_systems(row))


def _systems(row: Row) -> list[QuorumSystem]:
    whole = f"{row.get('coord_voters', '')}: {row.get('coord_quorums', '')}"
    told = [each.partition(": ") for each in row.get("coord_needed", whole).split("; ")]
    return [parse(text, map(int, voters.split())) for voters, _, text in told]


def _listed(told: Sequence[Row], figure: str) -> set[int]:
    return {int(replica) for row in told for replica in row.get(figure, "").split()}


def _counted_voters(rows: Sequence[Row]) -> tuple[set[int], set[int]]:
    """Return the voters that count, and those that have lost their vote.

    The leader's view decides, if there is a leader. The list of voters comes from the newest log,
    because a replica that is cut off may have an outdated one.
    """
    told = _answers(rows)
    serving = filter(_serves, told)
    leading = [row for row in serving if row.get("server_state") in ("leader", "standalone")]
    observing = {_id(row) for row in told if row.get("server_state") == "observer"}
    voteless = _listed(leading or told, "coord_without_vote")
    voteless |= observing & _listed([newest_of(told)], "coord_voters")
    up = _listed(leading or told, "coord_counting")
    if not any("coord_counting" in row for row in leading):
        up |= set(map(_id, told)) - observing
    if not leading:
        silent = {known_as(row, rows) for row in rows if "fault" in row}
        up -= silent  # the others' view of them may be outdated
    return up.difference(voteless, _flagged(told, "coord_disk_hangs")), voteless


def _abilities(
    rows: Sequence[Row], system: QuorumSystem, up: set[int], voteless: set[int]
) -> list[str]:
    """Say what works, what may stop it, and how to repair that."""
    told = _answers(rows)
    is_served = any(map(_serves, told))
    is_led = any(map(has_leader, told))
    missing = shortage(system, up, voteless, has_leader=is_led)
    absent = set(system.members).difference(up, voteless, _flagged(told, "coord_disk_hangs"))
    cut_off = absent & set(map(_id, told))
    stopped = _stopped(rows, absent - cut_off)
    unheard = absent - cut_off - stopped
    pairs = unlinked(rows)
    voters = LiveVoters(system, dependable(system, frozenset(up), rows), pairs)
    findings = [missing or _outlook(voters, is_served=is_served, is_led=is_led)]
    if pairs:
        findings.append(f"no link between {named_pairs(pairs)}. {NO_LINK}")
    if stopped and is_served and not missing:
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


def _commits_elsewhere(told: Sequence[Row], unheard: set[int], refusing: set[int]) -> Iterator[str]:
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


def _stopped(rows: Sequence[Row], silent: set[int]) -> set[int]:
    """Return those of `silent` that refuse connections, and so are stopped rather than cut off."""
    refusing = [known_as(row, rows) for row in rows if "refused" in row.get("fault", "")]
    unplaced = {replica for replica in silent if not members_of(rows).get(replica)}
    return silent & set(refusing) | (unplaced if refusing.count(0) >= len(unplaced) else set())


def _leaderless(told: Sequence[Row], explained: set[int]) -> Iterator[str]:
    """Explain the replicas that have no leader while others do."""
    found: dict[str, list[int]] = {}
    for row in told:
        if not (_serves(row) or _id(row) in explained or is_former(row, told)):
            what = NEW if _is_outside(row, told) else "without a leader"
            found.setdefault(what, []).append(_id(row))
    for what, replicas in found.items():
        yield f"{what}: {named(sorted(replicas))}. {WAYS_OUT[what]}"


def _outlook(voters: LiveVoters, *, is_served: bool, is_led: bool) -> str:
    """Say whether writes work, given that enough voters run."""
    if is_led and not is_served:
        return AWAITS_QUORUM
    if not is_served:
        can_elect = possible_leaders(voters.system, voters.up, voters.unlinked)
        return ELECTING if can_elect else NO_POSSIBLE_LEADER
    borne = tolerance(voters)
    return f"writes and reads work: {borne if borne.led else 'the next failure may stop them'}"
