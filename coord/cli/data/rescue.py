"""`coord rescue FOLDER`: founds a new ensemble from the last surviving replica's data."""

from collections.abc import Iterator, Mapping
from contextlib import closing
from pathlib import Path
from shlex import quote

import click

from coord.base.text.moment import shown_time
from coord.base.wire.address import Address
from coord.cli.connecting import not_known, said_by, tls_of_environment
from coord.cli.data.data_errors import data_errors
from coord.cli.options import PATH, flag
from coord.cli.output import REFUSED, WRONG, give_up, warn
from coord.core.consensus.configuration import EnsembleMember, MemberRole, predecessor, shown_number
from coord.core.consensus.epochs import number_of, owner_of
from coord.core.status.report import Report
from coord.server.backups.catch_up import STALE_ACCEPTED
from coord.server.backups.restore import OF_RESERVATIONS, Rescue, Survivor
from coord.server.storage.errors import DamagedLog
from coord.server.storage.quarantine import quarantines
from coord.server.storage.recovery import way_out

Answers = Mapping[EnsembleMember, Report | None]
"""The status of each other member: None if it was not reached, empty if it reported none."""


@click.command()
@click.argument("folder", type=PATH)
@flag("--yes", help="Do not ask for confirmation.")
def rescue(folder: Path, *, yes: bool) -> None:
    """Create a new ensemble from the data in FOLDER, after a quorum is lost for good.

    FOLDER is the data folder of a stopped replica. Writes that this replica never received are
    lost. Keep other survivors running: this command asks them whether they hold more. Afterwards,
    all other replicas need empty data folders; with their old ones they are refused. The old
    contents of FOLDER are kept in a subfolder.

    First stop every voter that this host cannot reach. Voters that are only cut off may still
    commit writes, and would serve beside the new ensemble. The command names them.

    Exit status: 0 done; 1 another replica serves or holds more, you said no, or the disk fails; 2
    FOLDER cannot be used.
    """

    def damaged(fault: DamagedLog) -> str:
        return (
            f"{fault}. If other replicas survive, rescue the folder of one of them; else"
            f" {way_out(folder)}"
        )

    errors = data_errors(folder, unusable=WRONG, own={DamagedLog: (REFUSED, damaged)})
    with errors, closing(Rescue(folder, may_lack_entries=True)) as found:
        survivor = found.survivor
        answers = _ask_others(survivor)
        for reason in _objections(survivor, answers):
            give_up(reason, REFUSED)
        print(*_consequences(survivor), sep="\n")
        for quarantine in quarantines(folder):
            print(f"Warning: {quarantine.finding}. Rescue it only if no newer data are left")
        print(f"Warning: {OF_RESERVATIONS}")
        for line in _to_stop_first(answers):
            print(line, flush=True)
        if not yes:
            click.confirm("Create a new ensemble from this replica's data?", abort=True)
        kept = found.carry_out(warn)
    others = [str(m.id) for m in survivor.configuration.members if m.id != survivor.replica]
    print(f"done; the old data are kept in {kept}")
    print(
        "if this folder is a copy, start no replica on it: run `coord backup FILE --data"
        f" {quote(str(folder))}`, and restore FILE. Otherwise:"
    )
    print(f"start replica {survivor.replica} now")
    if others:
        print(f"then start the others ({', '.join(others)}), each with an empty data folder")


def _consequences(survivor: Survivor) -> Iterator[str]:
    last = survivor.last_index
    committed = survivor.commit_index
    yield (
        f"replica {survivor.replica} holds zxid 0x{survivor.zxid:x}, written at"
        f" {shown_time(survivor.time_ms)} (entry {last} of the log)"
    )
    yield (
        f"epoch {number_of(survivor.epoch)}, last entry {last}, leader {owner_of(survivor.epoch)}:"
        " of several copies, rescue the highest by epoch, then by leader, then by entry"
    )
    if survivor.is_stale:
        yield f"Warning: {STALE_ACCEPTED}"
    if survivor.damaged_index is not None:
        yield f"lost: entry {survivor.damaged_index}, which is damaged, and all that follows it"
    yield "lost: any later write that only the other replicas have, even if it was acknowledged"
    if last > committed:
        yield f"kept, though it may never have been acknowledged: entries {committed + 1} to {last}"
    yield (
        f"ended: {survivor.sessions} sessions, and with them {survivor.ephemerals} ephemeral znodes"
    )


def _other_members(survivor: Survivor) -> list[EnsembleMember]:
    """Return the other members, including the old voters of a change that may be unfinished."""
    configuration = survivor.configuration
    members = {member.id: member for member in configuration.members}
    if configuration.is_joint and (before := predecessor(configuration)):
        old_voters = set(before.voters()) - set(configuration.voters())
        members |= {member.id: member for member in before.members if member.id in old_voters}
    return [members[replica] for replica in sorted(members) if replica != survivor.replica]


def _ask_others(survivor: Survivor) -> Answers:
    """Ask the other members for their status, at their last known addresses."""
    tls = tls_of_environment()
    return {
        each: said_by(Address.parse(each.client_address), tls) if each.client_address else None
        for each in _other_members(survivor)
    }


def _objections(survivor: Survivor, answers: Answers) -> Iterator[str]:
    for member, status in answers.items():
        if status and (reason := objection(survivor, status)):
            yield f"replica {member.id} at {member.client_address} {reason}"


def _to_stop_first(answers: Answers) -> Iterator[str]:
    """Yield warnings about replicas that could keep serving beside the rescued ensemble."""
    for member, status in answers.items():
        if status and status.is_empty:
            yield not_known(member.id, member.client_address)
        elif status and status.has_leader:
            yield (
                f"Warning: replica {member.id} at {member.client_address} serves another ensemble,"
                " perhaps from an earlier rescue. Stop that ensemble first, or join it with an"
                " empty data folder instead"
            )
    # Warn of every unreachable member except observers. The survivor's membership may be outdated:
    # the quorums may have changed, and a learner may be a voter by now.
    unknown = (member for member, status in answers.items() if status is None or status.is_empty)
    silent = [member for member in unknown if member.role != MemberRole.OBSERVER]
    if not silent:
        return
    yield "Warning: these voters did not answer, and could still be committing writes:"
    for member in silent:
        client = f" at {member.client_address}" if member.client_address else ""
        yield f"  replica {member.id}{client} (peer address {member.peer_address})"
    yield (
        "Stop them first, and keep them from restarting on their old data folders. Otherwise two"
        " ensembles can serve, and a lock can have two holders."
    )


def objection(survivor: Survivor, status: Report) -> str:
    """Return why another replica's status forbids the rescue, or ""."""
    if status.ensemble != int(shown_number(survivor.configuration.ensemble), 16):
        return ""
    if status.serves:
        return "serves, so no rescue is needed: start this replica, and it catches up"
    if status.has_leader:
        return "follows a leader, so no rescue is needed: start this replica, and it catches up"
    if (status.adopted_epoch, status.durable_index) > (survivor.epoch, survivor.last_index):
        return (
            "holds more of what was written than this folder: stop that replica, and rescue its"
            " folder instead"
        )
    return ""
