"""How a command changes the ensemble: it previews the change, prints its effect, and applies it."""

import ssl
from collections.abc import Awaitable, Callable, Iterator
from typing import Any, Final, TypeVar

import attrs
import click
import trio

from coord.cli.console import (
    NOT_YET,
    REFUSED,
    UNAVAILABLE,
    WRONG,
    Ends,
    explained,
    give_up,
    with_reasons,
)
from coord.cli.servers import client_config, connected, hosts_option, shown
from coord.client import Client, ClientConfig, ConnectionLoss, NoAuth, ZooKeeperError
from coord.client.administration import alter
from coord.quorums import parse
from coord.quorums.tolerance import LiveVoters, named, shortage, tolerance
from coord.wire.errors import Unimplemented
from coord.wire.requests import AlterReply, EnsembleTold, MemberTold, ReconfigRequest

PATIENCE_S: Final = 30.0
"""The longest wait for a leader, or for another change to finish."""
ASK_AGAIN_S: Final = 0.2
NOTHING: Final = ReconfigRequest(None, None, None, -1)

VOTER: Final = "voter"
OBSERVER: Final = "observer"


_Command = TypeVar("_Command", bound=Callable[..., Any])


class ReconfigError(Exception):
    """The command cannot finish. Carries the exit status."""

    def __init__(self, sentence: str, status: int = REFUSED) -> None:
        super().__init__(sentence)
        self.status = status


def change_options(command: _Command) -> _Command:
    """Give a command the options that all have which change the ensemble."""
    dry_run = click.option(
        "--dry-run", is_flag=True, help="Only say what will be possible before, during and after."
    )
    return dry_run(hosts_option(command))


class ReconfigClient:
    """Reads, previews and changes the ensemble's configuration."""

    def __init__(self, zk: Client, tls: ssl.SSLContext | None = None) -> None:
        self._zk = zk
        self.tls: Final = tls
        """For asking replicas directly, such as those that are not members yet."""

    async def look(self) -> AlterReply:
        """Return the current configuration."""
        return await self._ask(NOTHING, is_trial=True)

    async def preview(self, joining: str = "", leaving: str = "") -> AlterReply:
        """Return the result of a change without making it. Raises ReconfigError."""
        return await self._patiently(_request(joining, leaving), is_trial=True)

    async def change(self, joining: str = "", leaving: str = "") -> None:
        """Make a change. Raises ReconfigError."""
        wanted = _request(joining, leaving)
        previewed = await self._patiently(wanted, is_trial=True)
        try:
            await self._patiently(wanted, is_trial=False)
        except NoAuth:
            why = NOT_ALLOWED if previewed.before.has_super else NOBODY_ALLOWED
            raise ReconfigError(why) from None
        except ReconfigError:
            # If the reply was lost, the refusal may be of the retry of a change that succeeded.
            if _shape(await self.look()) != _shape(previewed):
                raise

    async def _patiently(self, wanted: ReconfigRequest, *, is_trial: bool) -> AlterReply:
        """Retry while another change is in progress."""
        hindrance = ReconfigError(NO_LEADER, UNAVAILABLE)
        with trio.move_on_after(PATIENCE_S):
            while True:
                reply = await self._ask(wanted, is_trial=is_trial)
                if not reply.refusal:
                    return reply
                if reply.refusal.startswith("'digest_algorithm="):  # an older leader's error
                    raise ReconfigError(f"refused: {ONLY_SHA1}")
                if not reply.is_busy:
                    is_kept = "quorums=" not in (wanted.joining or "")
                    misfits = is_kept and reply.refusal.startswith("quorums = ")
                    hint = ": name others with --quorums" if misfits else ""
                    raise ReconfigError(f"refused: {reply.refusal}{hint}")
                hindrance = ReconfigError(NOT_OVER, NOT_YET)
                await trio.sleep(ASK_AGAIN_S)
        raise hindrance

    async def _ask(self, wanted: ReconfigRequest, *, is_trial: bool) -> AlterReply:
        with trio.move_on_after(PATIENCE_S):
            return await alter(self._zk, wanted, is_trial=is_trial)
        raise ReconfigError(NO_LEADER, UNAVAILABLE)


def run_reconfig(hosts: str, work: Callable[[ReconfigClient], Awaitable[None]]) -> None:
    """Let a command talk to an ensemble; end the process where something is in its way."""

    async def talk(config: ClientConfig) -> None:
        async with connected(config) as zk:
            await work(ReconfigClient(zk, None if config.tls is None else config.tls.context()))

    no_answer = f"no server of {shown(hosts)} serves: `coord status` says why"
    another = "the server changes nothing so: it is another one, or an older coord"
    lost = "the connection was lost: `coord member list` says what was done"
    ends: Ends = {
        trio.TooSlowError: (UNAVAILABLE, lambda _: no_answer),
        Unimplemented: (REFUSED, lambda _: another),
        ConnectionLoss: (UNAVAILABLE, lambda _: lost),
        ZooKeeperError: (
            REFUSED,
            lambda error: with_reasons(f"refused: {type(error).__name__}", error),
        ),
        ValueError: (WRONG, str),
    }
    with explained(ends):
        try:
            trio.run(talk, client_config(hosts))
        except ReconfigError as hindrance:
            give_up(str(hindrance), hindrance.status)


def tell_phases(before: EnsembleTold, after: EnsembleTold) -> None:
    """Print what may fail before a change, during it and after."""
    for line in phases(before, after):
        print(line, flush=True)


def _request(joining: str, leaving: str) -> ReconfigRequest:
    return ReconfigRequest(joining or None, leaving or None, None, -1)


def _shape(reply: AlterReply) -> object:
    """Return what a change sets. Learners count as voters: they become voters by themselves."""
    told = reply.after
    members = [(m.id, m.role == "observer", m.peer_address, m.client_address) for m in told.members]
    return members, told.quorums, told.ttl, told.has_super, reply.digest_algorithms


NO_LEADER: Final = (
    f"no leader has answered for {PATIENCE_S:g} s: `coord status` says what is missing"
)
NOT_OVER: Final = f"another change is not over after {PATIENCE_S:g} s: look at its log"
ONLY_SHA1: Final = "the leader runs a release that knows only SHA-1: upgrade every replica first"
NOT_ALLOWED: Final = (
    "only the super user may change the ensemble: COORD_AUTH=digest:super:PASSWORD. If the password"
    ' is lost, add super_users = ["digest:super:HASH"] to the file of one replica, restart it, and'
    ' run `coord settings --super-password` there: see "A forgotten super password" in'
    " operations.md"
)
NOBODY_ALLOWED: Final = (
    "the ensemble has no super user, who alone may change it: write super_digest into the file of"
    " one replica, start that again, and ask it with COORD_AUTH=digest:super:PASSWORD"
)


def body_of(told: EnsembleTold) -> LiveVoters:
    """Return the voters. Raises QuorumError if the quorum system does not fit them."""
    voters = [member.id for member in told.members if member.role == VOTER]
    up = frozenset(member.id for member in told.members if member.is_whole)
    return LiveVoters(parse(told.quorums, voters), up)


def with_member(told: EnsembleTold, member: MemberTold, quorums: str) -> EnsembleTold:
    """Return an ensemble with this member, and with other quorums if these are given."""
    others = [other for other in told.members if other.id != member.id]
    members = tuple(sorted([*others, member], key=lambda each: each.id))
    return attrs.evolve(told, members=members, quorums=quorums or told.quorums)


def without(told: EnsembleTold, replica: int) -> EnsembleTold:
    """Return an ensemble without one of its members."""
    members = tuple(member for member in told.members if member.id != replica)
    return attrs.evolve(told, members=members)


def phases(before: EnsembleTold, after: EnsembleTold) -> Iterator[str]:
    """Say what may fail before, during and after a change."""
    old, new = body_of(before), body_of(after)
    if _described(old) == _described(new) and old.up == new.up:
        yield f"the quorums stay as they are: {_borne(old)}"
        return
    yield f"before: {_described(old)}: {_borne(old)}"
    yield f"during: quorums of both are needed: {_borne(old, new)}"
    yield f"after:  {_described(new)}: {_borne(new)}"


def abilities(told: EnsembleTold) -> str:
    """Describe the quorums, and what may fail."""
    body = body_of(told)
    return f"{_described(body)}: {_borne(body)}"


def _described(body: LiveVoters) -> str:
    voters = named(body.system.members).replace("replica", "voter", 1)
    return f"{voters}, {body.system.text}"


def _borne(*bodies: LiveVoters) -> str:
    """Say what may fail or, if a quorum is missing already, what to do."""
    missing = (shortage(body.system, body.up, has_leader=True) for body in bodies)
    return next(filter(None, missing), str(tolerance(*bodies)))
