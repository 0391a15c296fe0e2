"""`coord rescue FOLDER`: a new ensemble out of the data of a last survivor."""

from collections.abc import Iterator, Mapping
from pathlib import Path

import click

from coord.cli.console import REFUSED, WRONG, Ends, give_up, shown_time
from coord.cli.data_errors import data_errors
from coord.cli.servers import NOT_KNOWN, said_by, tls_of_environment
from coord.consensus.configuration import shown_number
from coord.storage.errors import DamagedLog
from coord.storage.founding import Rescue, Survivor
from coord.storage.recovery import way_out
from coord.wire.address import Address


@click.command()
@click.argument("folder", type=click.Path(path_type=Path))
@click.option("--yes", is_flag=True, help="Do not ask.")
def rescue(folder: Path, yes: bool) -> None:  # noqa: FBT001 - click's way
    """Found a new ensemble with the data in FOLDER, when too few others will ever come back.

    FOLDER belongs to a replica that is stopped. What the others acknowledged and this one had not
    received is lost: let other survivors run meanwhile, and they say if they hold more. All others
    come back with empty data folders; with their old ones they are refused. What was in FOLDER is
    kept below it.

    Exit status: 0 when it is done; 1 when it is not, since another replica serves or holds more,
    you said no, or the disk fails; 2 when FOLDER cannot be used.
    """
    own: Ends = {
        DamagedLog: (
            REFUSED,
            lambda fault: (
                f"{fault}. If others survive, rescue the folder of one; else {way_out(folder)}"
            ),
        ),
    }
    with data_errors(folder, unusable=WRONG, own=own):
        found = Rescue(folder, may_lack_entries=True)
        try:
            survivor = found.survivor
            for hindrance in _hindrances(survivor):
                give_up(hindrance, REFUSED)
            for line in _told(survivor):
                print(line)
            if not yes:
                click.confirm("Found a new ensemble with this state?", abort=True)
            kept = found.carry_out()
        finally:
            found.close()
    others = [str(m.id) for m in survivor.configuration.members if m.id != survivor.replica]
    print(f"done; the old data are kept in {kept}")
    print(f"start replica {survivor.replica} now")
    if others:
        print(f"then the others ({', '.join(others)}), each with an empty data folder")


def _told(survivor: Survivor) -> Iterator[str]:
    """What goes on, and what may be lost."""
    last, committed = survivor.last_index, survivor.commit_index
    yield (
        f"replica {survivor.replica} holds zxid 0x{survivor.zxid:x}, of"
        f" {shown_time(survivor.time_ms)} (entry {last} of the log)"
    )
    if survivor.damaged_index is not None:
        yield f"lost: entry {survivor.damaged_index}, which is damaged, and all that follows it"
    yield "lost: whatever the other replicas acknowledged after that"
    if last > committed:
        yield f"kept, though it may never have been acknowledged: entries {committed + 1} to {last}"
    yield (
        f"ended: {survivor.sessions} sessions, and with them {survivor.ephemerals} ephemeral znodes"
    )


def _hindrances(survivor: Survivor) -> Iterator[str]:
    """Ask the other members, at the addresses that the ensemble knows, what speaks against it."""
    tls = tls_of_environment()
    for member in survivor.configuration.members:
        if member.id == survivor.replica or not member.client_address:
            continue
        address = Address.parse(member.client_address)
        told = said_by(address, tls)
        if told == {}:
            print(NOT_KNOWN.format(member.id, address))
        elif told and (hindrance := objection(survivor, told)):
            yield f"replica {member.id} at {address} {hindrance}"


def objection(survivor: Survivor, told: Mapping[str, str]) -> str:
    """Say why what another replica tells of itself speaks against a rescue; "": it does not."""
    if told.get("coord_ensemble") != shown_number(survivor.configuration.ensemble):
        return ""
    if told.get("coord_serving") == "1":
        return "serves: start this replica, and it follows"
    epoch, last = (int(told.get(f"coord_{name}", 0)) for name in ("adopted_epoch", "durable_index"))
    if (epoch, last) > (survivor.epoch, survivor.last_index):
        return "holds more of what was written: stop that one, and rescue its folder"
    return ""
