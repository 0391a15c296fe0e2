"""`coord rescue FOLDER`: founds a new ensemble from the last surviving replica's data."""

from collections.abc import Iterator, Mapping
from contextlib import closing
from pathlib import Path

import click

from coord.backups.restore import OF_RESERVATIONS, Rescue, Survivor
from coord.cli.connecting import NOT_KNOWN, said_by, tls_of_environment
from coord.cli.data.data_errors import data_errors
from coord.cli.options import PATH, flag
from coord.cli.output import REFUSED, WRONG, give_up, shown_time
from coord.consensus.configuration import shown_number
from coord.storage.errors import DamagedLog
from coord.storage.recovery import way_out
from coord.wire.address import Address


@click.command()
@click.argument("folder", type=PATH)
@flag("--yes", help="Do not ask for confirmation.")
def rescue(folder: Path, *, yes: bool) -> None:
    """Create a new ensemble from the data in FOLDER, after a quorum is lost for good.

    FOLDER is the data folder of a stopped replica. Writes that this replica never received are
    lost. Keep other survivors running: this command asks them whether they hold more. Afterwards,
    all other replicas need empty data folders; with their old ones they are refused. The old
    contents of FOLDER are kept in a subfolder.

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
        for reason in _objections(survivor):
            give_up(reason, REFUSED)
        print(*_consequences(survivor), sep="\n")
        print(f"Warning: {OF_RESERVATIONS}")
        if not yes:
            click.confirm("Create a new ensemble from this replica's data?", abort=True)
        kept = found.carry_out()
    others = [str(m.id) for m in survivor.configuration.members if m.id != survivor.replica]
    print(f"done; the old data are kept in {kept}")
    print(f"start replica {survivor.replica} now")
    if others:
        print(f"then start the others ({', '.join(others)}), each with an empty data folder")


def _consequences(survivor: Survivor) -> Iterator[str]:
    last, committed = survivor.last_index, survivor.commit_index
    yield (
        f"replica {survivor.replica} holds zxid 0x{survivor.zxid:x}, written at"
        f" {shown_time(survivor.time_ms)} (entry {last} of the log)"
    )
    if survivor.damaged_index is not None:
        yield f"lost: entry {survivor.damaged_index}, which is damaged, and all that follows it"
    yield "lost: any later write that only the other replicas have, even if it was acknowledged"
    if last > committed:
        yield f"kept, though it may never have been acknowledged: entries {committed + 1} to {last}"
    yield (
        f"ended: {survivor.sessions} sessions, and with them {survivor.ephemerals} ephemeral znodes"
    )


def _objections(survivor: Survivor) -> Iterator[str]:
    """Ask the other members, at their last known addresses, for reasons against a rescue."""
    tls = tls_of_environment()
    for member in survivor.configuration.members:
        if member.id == survivor.replica or not member.client_address:
            continue
        address = Address.parse(member.client_address)
        told = said_by(address, tls)
        if told == {}:
            print(NOT_KNOWN.format(member.id, address))
        elif told and (reason := objection(survivor, told)):
            yield f"replica {member.id} at {address} {reason}"


def objection(survivor: Survivor, told: Mapping[str, str]) -> str:
    """Return why another replica's status forbids the rescue, or ""."""
    if told.get("coord_ensemble") != shown_number(survivor.configuration.ensemble):
        return ""
    if told.get("coord_serving") == "1":
        return "serves, so no rescue is needed: start this replica, and it catches up"
    epoch, last = (int(told.get(f"coord_{name}", 0)) for name in ("adopted_epoch", "durable_index"))
    if (epoch, last) > (survivor.epoch, survivor.last_index):
        return (
            "holds more of what was written than this folder: stop that replica, and rescue its"
            " folder instead"
        )
    return ""
