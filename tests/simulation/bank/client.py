"""Known bugs of the client library, of its recipes, and of the server's support for them."""

import math
from itertools import count

import attrs
import pytest
import trio

from coord import client
from coord.base.wire.crash import CrashVerdict
from coord.base.wire.requests import ALL_OF_ZXID
from coord.client._base.runtime.proofs import Proofs
from coord.client._connection.release_on_crash import Lifeline, Lifelines
from coord.client._locks.queue import acquiring
from coord.client._locks.queue.inquiries import Inquiries
from coord.client._locks.queue.janitor import Janitor
from coord.client._locks.queue.presence import Presence
from coord.client._locks.queue.renewing import RenewedHold
from coord.client._watches.changes import ChangeReader
from coord.client._watches.mirror import Mirror
from coord.client._znodes import exactly_once
from coord.core.replica.clients import admission
from coord.core.replica.clients.requests import Clients
from coord.core.state.recent_changes import RecentChanges


def a_lease_counts_from_the_reply(patch: pytest.MonkeyPatch) -> None:
    kept = RenewedHold._sent_at
    now = property(kept.__get__, lambda lease, _at: kept.__set__(lease, trio.current_time()))
    patch.setattr(client.Lease, "_sent_at", now, raising=False)


def a_session_is_proved_from_the_reply(patch: pytest.MonkeyPatch) -> None:
    kept = Proofs.add
    patch.setattr(Proofs, "add", lambda it, _at, **how: kept(it, trio.current_time(), **how))


def a_lost_hold_cancels_nothing(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Proofs, "deadline", lambda _proofs, _prove: math.inf)


def any_close_is_trusted(patch: pytest.MonkeyPatch) -> None:
    kept = Clients.closed
    patch.setattr(Clients, "closed", lambda it, one: (it.closed_in_order(one), kept(it, one)))


def the_close_of_a_proxy_is_trusted(patch: pytest.MonkeyPatch) -> None:
    kept = admission.verdict_on
    patch.setattr(
        admission, "verdict_on", lambda connection: kept(connection) and CrashVerdict.ACCEPTED
    )


def a_living_client_closes_in_order(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Lifeline, "cut", lambda _lifeline: None)


def an_export_leaves_the_lifeline_armed(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Lifelines, "exported", lambda _lifelines: None)


def a_guard_guards_nothing(patch: pytest.MonkeyPatch) -> None:
    """Bug: a lock's guard checks only that "/" exists, so a former holder can still write.

    A guard is the check in a transaction that must fail once the lock is lost. This patches the
    private `_guard`, because the proxies for asyncio cache public methods.
    """
    patch.setattr(client.Held, "_guard", lambda _held: client.Guard("/"))


def a_waiter_does_not_watch_its_own_znodes(patch: pytest.MonkeyPatch) -> None:
    """Bug: a waiter whose znode was deleted still takes the lock when those ahead of it are gone.

    An election's leader deletes waiters' znodes when it calls `resign_to` for a later contender.
    """
    kept = acquiring._Wait.for_all

    def for_all(wait, blockers, until: float):
        presence = wait._own.presence
        wait._own.presence = Unwatched()
        try:
            return (yield from kept(wait, blockers, until))
        finally:
            wait._own.presence = presence

    class Unwatched(Presence):
        def questions(self, watches, _paths):
            return super().questions(watches, ())

    patch.setattr(acquiring._Wait, "for_all", for_all)


def an_unsent_release_counts_as_a_holder(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Janitor, "leaving", lambda _janitor, _parent: [])


def a_second_try_does_not_wait_for_the_connection(patch: pytest.MonkeyPatch) -> None:
    kept = Inquiries.confirm

    async def confirm(inquiries: Inquiries, *arguments) -> bool:
        is_connected = inquiries._calls.loop.state is client.State.CONNECTED
        return is_connected and await kept(inquiries, *arguments)

    patch.setattr(Inquiries, "confirm", confirm)


def a_fence_forgets_its_token(patch: pytest.MonkeyPatch) -> None:
    kept = client.StoredFence.admit
    patch.setattr(client.StoredFence, "admit", lambda fence, _token, *more: kept(fence, 0, *more))


def a_cache_misses_a_gap(patch: pytest.MonkeyPatch) -> None:
    """Bug: after a reconnect, a cache watches again but does not read the changes it missed."""
    kept = Mirror.begin

    def begin(mirror: Mirror) -> None:
        if mirror.published:
            mirror._is_watching = mirror.is_visited = True
        else:
            kept(mirror)

    patch.setattr(Mirror, "begin", begin)


def changes_go_on_from_the_reconnect(patch: pytest.MonkeyPatch) -> None:
    """Bug: after a reconnect, the stream of `zk.changes` skips changes that it has not read.

    It resumes at the last zxid of its lost connection, not after the last change that it has read.
    """
    kept = ChangeReader.drop

    def drop(reader: ChangeReader, since: float) -> None:
        reader._is_waiting = True
        kept(reader, since)

    patch.setattr(ChangeReader, "drop", drop)


def a_reply_ends_a_transaction(patch: pytest.MonkeyPatch) -> None:
    kept = ChangeReader._take

    def take(reader: ChangeReader, request, reply) -> None:
        kept(reader, request, attrs.evolve(reply, number=ALL_OF_ZXID))

    patch.setattr(ChangeReader, "_take", take)


def a_restarted_replica_claims_all_changes(patch: pytest.MonkeyPatch) -> None:
    kept = RecentChanges.__init__
    patch.setattr(RecentChanges, "__init__", lambda it, _zxid, size: kept(it, 0, size))


def a_write_whose_reply_is_lost_is_repeated(patch: pytest.MonkeyPatch) -> None:
    """Bug: after a lost reply a write is applied twice, as each retry has a new idempotency key."""
    marks = count()
    mark = property(lambda operation: f"{operation.folder}/op-{next(marks)}")
    patch.setattr(exactly_once.Operation, "mark", mark)


def a_put_whose_reply_is_lost_counts_as_done(patch: pytest.MonkeyPatch) -> None:
    async def look(_operation: exactly_once.Operation, _lost: Exception) -> exactly_once.Done:
        return exactly_once.Done(b"", 0)

    patch.setattr(exactly_once.Operation, "_find_outcome", look)


def a_mirror_publishes_each_pass(patch: pytest.MonkeyPatch) -> None:
    """Bug: a client's copy of a subtree (*mirror*) shows a state that never existed.

    It hands out what it has read as one state, although znodes changed between the reads.
    """
    kept = Mirror._answered

    def answered(mirror: Mirror, read, zxid: int) -> None:
        needs = mirror._needs
        mirror._needs = {}
        kept(mirror, read, zxid)
        mirror._needs = needs

    patch.setattr(Mirror, "_answered", answered)


def a_mirror_omits_the_files_of_a_release(patch: pytest.MonkeyPatch) -> None:
    """Bug: a client's copy of a configuration subtree (*mirror*) is handed out incomplete.

    To keep up with a busy lock, a mirror may omit a new sequential znode that changes again before
    it is read. The patch treats every new configuration file as sequential, and allows omissions at
    once, not only when the mirror has fallen behind.
    """
    patch.setattr("coord.client._watches.mirror.PATIENCE", 0)
    patch.setattr("coord.client._settings.releases.is_sequential", lambda _path: True)
