"""The switch: the moment at which the new ensemble takes over from ZooKeeper.

Until then all clients work with ZooKeeper: through the *relay*, a proxy, or directly ("past the
relay"). The *copy* keeps the new ensemble's znodes equal to ZooKeeper's. An *owner* is a session
with ephemeral znodes. Each rule names the functions that keep it.

1. The relay serves nobody until the new ensemble was found empty, nor from its shutting to its
   opening. A signal that finds an ensemble away before the shutting is dropped.
   (`begin`, `ClientRelay.shut`, `Trigger.drop_while_away`)
2. After the shutting, the copy sends a failing write through the old quorum, and catches up, also
   on each ACL that was set through the relay. It then has all that any client has been told.
   (`_read_last_state`, `prepare`)
3. The switch is refused if a client still writes past the relay, or is an owner that is not
   connected through it: it would keep a lock that another client gets in the new ensemble.
   Unless the operator forces the switch, any client past the relay is reason enough.
   (`_wait_until_quiet`, `_connected_owners`, `Bypassers.require_none`)
4. Each owner gets a session in the new ensemble, with at least its old timeout, which owns its
   ephemeral znodes there. So no lock ends sooner than its holder expects.
   (`_move_owners`)
5. The switch is refused unless the copy has read every znode, and the new ensemble has them all.
   An expiry deletes all znodes of a session at once, so each owner has then lost none.
   (`Completeness`)
6. Each other session that may have been an owner is then resumed at an old server that has all that
   the copy has read. Expiry is final, so if that works, it has lost no znode. If it has expired, or
   was not connected at the shutting, its client is told that it has expired.
   (`_confirm_others`)
7. The relay opens to the new ensemble. After a refusal, an error or a cancellation it reopens to
   the old one, and nothing has changed there. It does so too after half of the shortest timeout of
   an owner, or without owners, of any session. Until the copy has caught up, each session that may
   be an owner counts as one.
   (`carry_out`, `_shut_s_max`, `_reopen_at`)

So each ephemeral znode, and with it each lock, has one owner at any moment and keeps that owner.
"""

from collections.abc import Awaitable, Callable, Iterable, Mapping
from functools import partial
from typing import Final

import attrs
import trio

from coord.base.parallel import race, results_of
from coord.base.text.difference import first_few
from coord.base.wire.locks.holders import is_reserved
from coord.client import Client, ZooKeeperError
from coord.programs.migration.completeness import Completeness
from coord.programs.migration.copy import Copy
from coord.programs.migration.quotas import move_quotas, remove_quotas
from coord.programs.migration.refusals import Bypassed, NotYet
from coord.programs.migration.relay import ClientRelay, Shutting
from coord.programs.migration.servers import NobodyAnswers, Servers
from coord.programs.migration.sessions import (
    NEW_SESSION,
    OldSession,
    SessionKey,
    open_replacement,
    still_lives,
)

QUIET_S: Final = 0.2
"""After the relay shuts, the old ensemble must be without writes for this long."""
LOOKS: Final = 5
"""How often to wait for QUIET_S without writes: sessions that were closing may still write."""
PATHS_NAMED: Final = 5
SHUT_S_MAX: Final = 30.0

Sessions = Mapping[int, OldSession]
Successors = dict[SessionKey, SessionKey]


@attrs.frozen
class Side:
    """One of the two ensembles."""

    client: Client
    """The command's own client, which the copy uses too."""
    servers: Servers


@attrs.frozen
class Switched:
    """The outcome of a switch."""

    shut_s: float
    owners: int


class Switch:
    """Carries out the switch. It can be tried again after a refusal."""

    def __init__(
        self, source: Side, target: Side, copy: Copy, relay: ClientRelay, say: Callable[[str], None]
    ) -> None:
        self._source = source
        self._target = target
        self._copy = copy
        self._relay = relay
        self._say = say
        self._completeness = Completeness(source.client, target.client, copy)

    async def begin(self) -> None:
        """Rule 1: open the relay, unless an earlier run may have switched. Raises ValueError."""
        if others := set(await self._target.client.get_children("/", sync=True)) - {"zookeeper"}:
            found = f"/{min(others)}"
            raise ValueError(
                f"the new ensemble is not empty: it has {found}. If an earlier `coord migrate`"
                " left that znode and never switched, delete it: coord shell -- deleteall"
                f" {found}"
            )
        await self._relay.open_to_source()

    async def prepare(self, check: Callable[[], Awaitable[None]] | None = None) -> None:
        """Do all that can be done while clients work; `check` runs late in it. Raises NotYet."""
        # Rule 2 for the ACLs that were set until now, which may be too many for a shut relay.
        await self._relay.forget_changed_acls()
        await self._copy.pass_quorum()
        await self._copy.scan_all()
        await self._completeness.require_copyable()
        await self._completeness.require_each_in_target()
        if check is not None:
            await check()
        await self._copy.come_close()

    async def carry_out(self) -> Switched:
        """Rule 7: switch right after `prepare`, or raise NotYet."""
        began = trio.current_time()
        try:
            successors = await self._take_over_in_time(await self._relay.shut(), began)
        except BaseException as error:  # also a cancellation, as when another task has failed
            await self._reopen()
            if isinstance(error, NotYet):
                await self._undo()
            raise
        with trio.CancelScope(shield=True):
            await self._relay.open_to_target(successors, self._copy.target_zxid)
        owners = sum(key != NEW_SESSION for key in successors.values())
        return Switched(trio.current_time() - began, owners)

    async def _take_over_in_time(self, shutting: Shutting, began: float) -> Successors:
        sessions = shutting.sessions
        successors: Successors = {}
        # Only the last state shows who the owners are.
        maybe_owners = {number for number, each in sessions.items() if each.may_have_owned}
        limit = trio.CancelScope(deadline=began + _shut_s_max(sessions, maybe_owners))
        is_taken_over = trio.Event()

        async def take_over() -> None:
            await self._read_last_state(shutting.changed_acls)
            limit.deadline = began + _shut_s_max(sessions, self._copy.owners())
            in_source = await self._wait_until_quiet()
            zxid = self._copy.source_zxid
            successors.update(await self._move_owners(sessions))
            await self._completeness.require_all(in_source)
            await move_quotas(self._source.client, self._target.client)
            others = [each for each in sessions.values() if each.key not in successors]
            successors.update(await self._confirm_others(others, zxid))
            is_taken_over.set()

        try:
            await race(take_over, partial(self._reopen_at, limit, is_taken_over))
        except ZooKeeperError:
            if not limit.cancel_called:  # otherwise a moved session may just have expired
                raise
        if limit.cancel_called:
            raise NotYet("an ensemble did not answer in time: check both, then try again")
        return successors

    async def _reopen_at(self, limit: trio.CancelScope, is_taken_over: trio.Event) -> None:
        """Rule 7, in a task of its own, because a transfer of the copy cannot be cancelled."""
        try:
            with limit:
                await trio.sleep_forever()
        finally:
            if limit.cancel_called or not is_taken_over.is_set():
                await self._reopen()
        self._say(
            "the switch takes too long and is cancelled: all clients stay with the old ensemble"
        )

    async def _reopen(self) -> None:
        with trio.CancelScope(shield=True):
            await self._relay.open_to_source()

    async def _undo(self) -> None:
        await self._copy.disown()
        await remove_quotas(self._source.client, self._target.client)

    async def _read_last_state(self, changed_acls: Iterable[str]) -> None:
        """Rule 2."""
        await self._copy.pass_quorum()
        await self._copy.catch_up(changed_acls)

    async def _wait_until_quiet(self) -> int:
        """Rule 3. Return the source's count of znodes, taken in the state that the copy has."""
        copy = self._copy
        changed: set[str] = set()
        for _ in range(LOOKS):
            copy.last_changed = []
            before = copy.source_zxid
            await trio.sleep(QUIET_S)
            in_source = await self._completeness.count_source()
            await copy.catch_up()
            if copy.source_zxid == before and not copy.behind:
                return in_source
            changed.update(copy.last_changed)
        raise Bypassed(
            f"a client still writes to the old ensemble past the relay: {_written(changed)}. Give"
            " it the relay's address, then try again"
        )

    def _connected_owners(self, sessions: Sessions) -> list[OldSession]:
        """Rule 3."""
        owners = self._copy.owners()
        for owner, path in owners.items():
            if is_reserved(path, owner):
                raise NotYet(
                    f"{path.rpartition('/')[0]} has a reservation, which cannot move: wait until it"
                    " is over, or end it with `coord unlock`. Then try again"
                )
            if owner not in sessions:
                raise Bypassed(
                    f"the session 0x{owner % 2**64:x} owns {path}, and is not connected through the"
                    " relay. Give its client the relay's address, then try again",
                    owner,
                )
        return [sessions[owner] for owner in owners]

    async def _move_owners(self, sessions: Sessions) -> Successors:
        """Rule 4."""
        owners = self._connected_owners(sessions)
        try:
            moved = await results_of(partial(open_replacement, self._target.servers), owners)
        except NobodyAnswers:
            raise NotYet(
                "no server of the new ensemble opens global sessions, so the clients' sessions"
                " cannot move: check it with `coord status`"
            ) from None
        if any(new.timeout_ms < old.timeout_ms for old, new in moved.items()):
            longest_ms = max(each.timeout_ms for each in sessions.values())
            raise NotYet(
                f"coord would shorten session timeouts: set session_max_ms = {longest_ms} for all"
                " its replicas, and restart them one by one while this command runs. Then try again"
            )
        await self._copy.adopt({old.key.id: new.session_id for old, new in moved.items()})
        return {old.key: SessionKey(new.session_id, new.password) for old, new in moved.items()}

    async def _confirm_others(self, others: list[OldSession], zxid: int) -> Successors:
        """Rule 6. A session that has lost nothing, and owns nothing, goes on as a new one."""
        doubted = [each for each in others if each.may_have_owned]
        try:
            lives = await results_of(partial(still_lives, self._source.servers, zxid), doubted)
        except NobodyAnswers:
            raise NotYet(
                "the old ensemble does not tell which sessions live: check that its servers serve."
                " If their zoo.cfg has connection_throttle_tokens, remove that key, and restart"
                " them one by one while this command runs. Then try again"
            ) from None
        return {each.key: NEW_SESSION for each in others if lives.get(each, True)}


def _shut_s_max(sessions: Sessions, owners: Iterable[int]) -> float:
    """Rule 7. Only owners count: one reader's short timeout must not forbid every switch."""
    limiting = sessions.keys() & owners or sessions
    return min([SHUT_S_MAX, *(sessions[each].timeout_ms / 2000 for each in limiting)])


def _written(paths: set[str]) -> str:
    if not paths:
        return "no znode's data changed, so it opens sessions, sets ACLs, or its writes fail"
    return f"it changed {first_few(sorted(paths), PATHS_NAMED)}"
