"""`coord member`: lists or changes the ensemble's members while it serves."""

import json
import ssl
from collections.abc import Callable
from functools import wraps
from typing import Any, Final

import attrs
import click
import trio
from rich.table import Table

from coord.cli.console import NOT_YET, progress, table_console
from coord.cli.reconfiguration import (
    ASK_AGAIN_S,
    OBSERVER,
    VOTER,
    ReconfigClient,
    ReconfigError,
    abilities,
    body_of,
    change_options,
    run_reconfig,
    tell_phases,
    with_member,
    without,
)
from coord.cli.servers import hosts_option, said_by
from coord.quorums import QuorumError
from coord.quorums.tolerance import named
from coord.wire.address import Address
from coord.wire.requests import AlterReply, EnsembleTold, MemberTold

SILENCE_S: Final = 30.0
"""The command stops waiting for a new member that has had no leader for this long."""
STARTS_WITHIN_S: Final = 30.0
UNFOUNDED: Final = "0" * 16
"""The ensemble number that a replica reports before it belongs to one."""
ID: Final = click.IntRange(1, 255)


@attrs.frozen
class NewMember:
    """A replica that is to become a member, or to get other addresses or another role."""

    id: int
    peer: Address
    client: Address
    is_unseen: bool = False
    """Whether to skip the check that it is running."""

    def line(self, role: str) -> str:
        """Return its line in ZooKeeper's syntax. coord ignores the second port."""
        as_there = OBSERVER if role == OBSERVER else "participant"
        return f"server.{self.id}={self.peer}:{self.peer.port}:{as_there};{self.client}"

    def told(self, role: str) -> MemberTold:
        """Return it as the ensemble will report it once it has caught up."""
        is_whole = role == VOTER
        return MemberTold(self.id, role, str(self.peer), str(self.client), is_whole, is_level=True)


class _Place(click.ParamType[Address]):
    """An address, as an argument."""

    name = "host:port"

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> Address:
        try:
            return value if isinstance(value, Address) else Address.parse(value)
        except ValueError as error:
            self.fail(str(error), param, ctx)


def new_member_arguments(name: str) -> Callable[[Callable[..., None]], Callable[..., None]]:
    """Add the arguments that make a `NewMember`. `name` is the argument for its id."""

    def give(command: Callable[..., None]) -> Callable[..., None]:
        @wraps(command)
        def gathered(peer: Address, client: Address, no_check: bool, **others: Any) -> None:  # noqa: FBT001 - click's way
            is_unseen = no_check or others["dry_run"]
            new_member = NewMember(others.pop(name), peer, client, is_unseen=is_unseen)
            command(new_member=new_member, **others)

        for option in (
            click.option(
                "--no-check", is_flag=True, help="Do not look whether the replica runs there."
            ),
            click.argument("client", type=_Place()),
            click.argument("peer", type=_Place()),
            click.argument(name, type=ID),
        ):
            gathered = option(gathered)
        return gathered

    return give


_quorums = click.option(
    "--quorums", default="", metavar="TEXT", help="Another quorum system, from this change on."
)


def _read_ids(
    context: click.Context, parameter: click.Parameter, words: tuple[str, ...]
) -> tuple[int, ...]:
    """Parse `4 5` or `4,5`."""
    ids = [ID(each, parameter, context) for word in words for each in word.split(",")]
    return tuple(dict.fromkeys(ids))


@click.group()
def member() -> None:
    """List or change the ensemble's members while it serves.

    Exit status: 0 done; 1 refused, and nothing was changed; 2 wrong usage; 69 no server answers; 75
    another change is in progress, or a new member does not catch up.
    """


@member.command(name="list")
@hosts_option
@click.option("--json", "as_json", is_flag=True, help="Print everything as JSON.")
def list_members(hosts: str, as_json: bool) -> None:  # noqa: FBT001 - click's way
    """List the members with their roles, and say how many more may fail."""

    async def work(reconfig: ReconfigClient) -> None:
        reply = await reconfig.look()
        if as_json:
            print(json.dumps({"leader": reply.leader, **attrs.asdict(reply.after)}, indent=2))
        else:
            _print_members(reply)
            print(abilities(reply.after))

    run_reconfig(hosts, work)


@member.command()
@new_member_arguments("replica")
@click.option("--observer", is_flag=True, help="It is to follow and serve, and not to vote.")
@_quorums
@click.option("--no-wait", is_flag=True, help="Do not wait until it votes: it will by itself.")
@change_options
def add(
    new_member: NewMember,
    observer: bool,  # noqa: FBT001 - click passes options by name
    quorums: str,
    no_wait: bool,  # noqa: FBT001
    dry_run: bool,  # noqa: FBT001
    hosts: str,
) -> None:
    """Add REPLICA. Other replicas reach it at PEER and clients at CLIENT, both host:port.

    Start the replica first, with an empty data folder. It follows the leader at once, and votes
    when it has caught up.
    """
    if quorums and (observer or no_wait):
        raise click.UsageError("--quorums goes neither with --observer nor with --no-wait")
    role = OBSERVER if observer else VOTER
    first = new_member.line(OBSERVER if quorums else role)

    async def work(reconfig: ReconfigClient) -> None:
        _require_free((await reconfig.look()).before, new_member)
        await require_running(reconfig, new_member)
        reply = await reconfig.preview(first)
        tell_phases(reply.before, _foreseen(reply.after, new_member.told(role), quorums))
        if dry_run:
            return
        await reconfig.change(first)
        if quorums:
            await _take_part(reconfig, new_member, VOTER, quorums)
        elif not observer and not no_wait:
            await await_member(reconfig, new_member, lambda told: told.role == VOTER)
        what = "is a member, and votes when it has caught up" if no_wait else _does(role)
        print(f"replica {new_member.id} {what}")

    run_reconfig(hosts, work)


@member.command()
@click.argument("replicas", nargs=-1, required=True, callback=_read_ids)
@_quorums
@change_options
def remove(replicas: tuple[int, ...], quorums: str, dry_run: bool, hosts: str) -> None:  # noqa: FBT001
    """Remove REPLICAS, which then stop by themselves. Never reuse their ids."""
    leaving, joining = ",".join(map(str, replicas)), _line_of(quorums)

    async def work(reconfig: ReconfigClient) -> None:
        reply = await reconfig.preview(joining, leaving)
        tell_phases(reply.before, reply.after)
        if not dry_run:
            await reconfig.change(joining, leaving)
            print(f"removed: {named(replicas)}")

    run_reconfig(hosts, work)


@member.command()
@click.argument("old", type=ID)
@new_member_arguments("new")
@_quorums
@change_options
def replace(old: int, new_member: NewMember, quorums: str, dry_run: bool, hosts: str) -> None:  # noqa: FBT001
    """Replace replica OLD, dead or alive, with replica NEW at PEER and CLIENT.

    Start NEW first, with an empty data folder. When it has caught up, it takes over OLD's vote in
    one step. If this command is interrupted, run it again to resume.
    """

    async def work(reconfig: ReconfigClient) -> None:
        before = (await reconfig.look()).before
        role = OBSERVER if _member(before, old).role == OBSERVER else VOTER
        _require_free(before, new_member)
        await require_running(reconfig, new_member)
        told = without((await reconfig.preview(new_member.line(OBSERVER))).after, old)
        tell_phases(before, _foreseen(told, new_member.told(role), quorums))
        if not dry_run:
            await reconfig.change(new_member.line(OBSERVER))
            await _take_part(reconfig, new_member, role, quorums, leaving=old)
            print(f"replica {new_member.id} {_does(role)} instead of replica {old}")

    run_reconfig(hosts, work)


@member.command()
@new_member_arguments("replica")
@change_options
def move(new_member: NewMember, dry_run: bool, hosts: str) -> None:  # noqa: FBT001
    """Change REPLICA's addresses to PEER (for replicas) and CLIENT (for clients).

    The replica keeps its data folder. If it finds the others by itself, you do not need this.
    """

    async def work(reconfig: ReconfigClient) -> None:
        line = new_member.line(_member((await reconfig.look()).before, new_member.id).role)
        await require_running(reconfig, new_member)
        await _change_at_once(reconfig, line, dry_run=dry_run)
        if not dry_run:
            print(f"replica {new_member.id} is known at {new_member.peer} and {new_member.client}")

    run_reconfig(hosts, work)


@member.command()
@click.argument("replica", type=ID)
@click.argument("new_role", metavar="[voter|observer]", type=click.Choice([VOTER, OBSERVER]))
@_quorums
@change_options
def role(replica: int, new_role: str, quorums: str, dry_run: bool, hosts: str) -> None:  # noqa: FBT001
    """Make REPLICA a voter, or an observer, which serves clients but does not vote."""

    async def work(reconfig: ReconfigClient) -> None:
        found = _member((await reconfig.look()).before, replica)
        if not found.client_address:
            raise ReconfigError(
                f"nobody knows where clients reach replica {replica}: `member move`"
            )
        places = (Address.parse(found.peer_address), Address.parse(found.client_address))
        changed = NewMember(replica, *places)
        joining = f"{changed.line(new_role)}\n{_line_of(quorums)}"
        reply = await reconfig.preview(joining)
        tell_phases(reply.before, _foreseen(reply.after, changed.told(new_role), quorums))
        if not dry_run:
            await reconfig.change(joining)
            await await_member(reconfig, changed, lambda told: told.role == new_role)
            print(f"replica {replica} {_does(new_role)}")

    run_reconfig(hosts, work)


@member.command()
@click.argument("replica", type=ID)
@change_options
def readmit(replica: int, dry_run: bool, hosts: str) -> None:  # noqa: FBT001
    """Give REPLICA its vote back after it has lost its disk.

    The ensemble does this by itself, unless the leader has readmit = "manual".
    """

    async def work(reconfig: ReconfigClient) -> None:
        found = _member((await reconfig.look()).before, replica)
        if found.is_whole:
            raise ReconfigError(f"replica {replica} votes, and has the disk that it always had")
        await _change_at_once(reconfig, f"server.{replica}.disk=new", dry_run=dry_run)
        if not dry_run:
            print(f"replica {replica} votes again")

    run_reconfig(hosts, work)


async def _change_at_once(reconfig: ReconfigClient, joining: str, *, dry_run: bool) -> None:
    """Say what a change means, and have it made."""
    reply = await reconfig.preview(joining)
    tell_phases(reply.before, reply.after)
    if not dry_run:
        await reconfig.change(joining)


async def _take_part(
    reconfig: ReconfigClient, new_member: NewMember, role: str, quorums: str, leaving: int = 0
) -> None:
    """Wait until an observer has caught up. Then change role, quorums and members in one step."""
    await await_member(reconfig, new_member, lambda told: told.is_level)
    joining = f"{new_member.line(role)}\n{_line_of(quorums)}"
    await reconfig.change(joining, str(leaving) if leaving else "")


def _line_of(quorums: str) -> str:
    return f"quorums={quorums}" if quorums else ""


def _does(role: str) -> str:
    return "follows and serves" if role == OBSERVER else "votes"


def _member(told: EnsembleTold, replica: int) -> MemberTold:
    for found in told.members:
        if found.id == replica:
            return found
    raise ReconfigError(f"replica {replica} is no member")


def _require_free(told: EnsembleTold, new_member: NewMember) -> None:
    """Refuse an id that is taken, unless an interrupted run of this command took it."""
    for found in told.members:
        is_begun = found.role != VOTER and found.peer_address == str(new_member.peer)
        if found.id == new_member.id and not is_begun:
            raise ReconfigError(
                f"replica {found.id} is a {found.role} already, at {found.peer_address}: no id is"
                " used twice"
            )


def _foreseen(told: EnsembleTold, new_member: MemberTold, quorums: str) -> EnsembleTold:
    """Return the ensemble with the new member. Refuse if the quorum system does not fit it."""
    after = with_member(told, new_member, quorums)
    try:
        body_of(after)
    except QuorumError as error:
        hint = "" if quorums else "; give others with --quorums"
        raise ReconfigError(f"refused: {after.quorums}: {error}{hint}") from None
    return after


def _print_members(reply: AlterReply) -> None:
    table = Table(box=None, pad_edge=False, collapse_padding=True)
    for heading in ("replica", "role", "peer", "client", ""):
        table.add_column(heading, overflow="fold")
    for each in reply.after.members:
        is_leader = each.id == reply.leader
        shown = (each.id, "leader" if is_leader else each.role, each.peer_address)
        table.add_row(*map(str, shown), each.client_address, _state(each))
    table_console().print(table)


def _state(each: MemberTold) -> str:
    if each.role == VOTER and each.is_level and not each.is_whole:
        return "without a vote: it has lost its disk"
    if each.is_level:
        return "in step"
    return "behind" if each.is_whole else "away, or behind"


async def require_running(reconfig: ReconfigClient, new_member: NewMember) -> None:
    """Refuse unless the replica runs at its address, without another ensemble's data."""
    if new_member.is_unseen:
        return
    replica, place = new_member.id, new_member.client
    said = await _asked(place, reconfig.tls)
    if not said:  # a proxy, such as Docker's, accepts connections before the replica does
        print(f"waiting for replica {replica} to answer at {place}", flush=True)
        with trio.move_on_after(STARTS_WITHIN_S):
            while not said:
                await trio.sleep(ASK_AGAIN_S)
                said = await _asked(place, reconfig.tls)
    if said is None:
        raise ReconfigError(
            f"nobody answers at {place} within {STARTS_WITHIN_S:g} s: start replica {replica} there"
            " first, or say --no-check"
        )
    if said.get("coord_replica") != str(replica):
        who = f"replica {said['coord_replica']}" if "coord_replica" in said else "no replica"
        raise ReconfigError(f"{place} is {who}, and not replica {replica}")
    ensemble = said.get("coord_ensemble", UNFOUNDED)
    if ensemble not in (UNFOUNDED, await _ensemble(reconfig, replica)):
        raise ReconfigError(
            f"replica {replica} at {place} has data of another ensemble: write `join` into its"
            " file, and start it with an empty folder"
        )


async def await_member(
    reconfig: ReconfigClient, new_member: NewMember, until: Callable[[MemberTold], bool]
) -> None:
    """Wait until the member satisfies `until`. Give up if it has no leader for SILENCE_S."""
    heard_s = trio.current_time()
    with progress(f"replica {new_member.id} catches up") as advance:
        while True:
            now = (await reconfig.look()).before
            if any(member.id == new_member.id and until(member) for member in now.members):
                return
            if said := await _asked(new_member.client, reconfig.tls):
                if said.get("coord_leader", "0") != "0":
                    heard_s = trio.current_time()
                applied, known = (int(said.get(f"coord_{w}_index", 0)) for w in ("applied", "last"))
                advance(applied, max(applied, known))
            if trio.current_time() - heard_s > SILENCE_S:
                raise ReconfigError(
                    f"replica {new_member.id} is a member, but has followed no leader for"
                    f" {SILENCE_S:g} s: start it, or look at its log",
                    NOT_YET,
                )
            await trio.sleep(ASK_AGAIN_S)


async def _ensemble(reconfig: ReconfigClient, but: int) -> str:
    """Return the ensemble's number, from the first other member that answers."""
    for member in (await reconfig.look()).before.members:
        if member.id != but and member.client_address:
            said = await _asked(Address.parse(member.client_address), reconfig.tls)
            if said and "coord_ensemble" in said:
                return said["coord_ensemble"]
    return ""


async def _asked(place: Address, tls: ssl.SSLContext | None) -> dict[str, str] | None:
    return await trio.to_thread.run_sync(said_by, place, tls, abandon_on_cancel=True)
