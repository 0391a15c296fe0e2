"""Known bugs in access control, which the simulation must detect."""

import pytest

from coord.core.operations import machine, multi
from coord.core.operations.grant_checks import check_read, check_write
from coord.core.operations.sessions import ExpireRequest, Internal
from coord.core.replica.clients.connections import Connection
from tests.simulation.bank.sessions import a_late_handshake_silences_a_lagging_replica
from tests.simulation.replica_process import ReplicaProcess

LAX = 2
"""The id of the replica that skips its permission checks under the two `one_replica_*` bugs."""


def one_replica_skips_the_check_of_writes(patch: pytest.MonkeyPatch) -> None:
    def check(context, *request) -> None:
        if context.refusals.replica != LAX:
            check_write(context, *request)

    patch.setattr(machine, "check_write", check)
    patch.setattr(multi, "check_write", check)


def one_replica_skips_the_check_of_reads(patch: pytest.MonkeyPatch) -> None:
    def check(view, *request) -> None:
        if view.refusals.replica != LAX:
            check_read(view, *request)

    patch.setattr(machine, "check_read", check)


def a_watch_outlives_its_grant(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Connection, "close_as_revoked", lambda *_args: None)
    patch.setattr(Connection, "keeps_right", lambda *_args: True)


def a_removal_ends_sessions_at_once(patch: pytest.MonkeyPatch) -> None:
    """Bug: a removed user's session expires at once, instead of lasting until its timeout."""
    kept = ReplicaProcess.__init__

    def initialise(life: ReplicaProcess, host: object) -> None:
        kept(life, host)
        submit = life.clients.origin.submit

        def end(opcode: int, request) -> int:
            known = opcode == Internal.BAR and life.clients.machine.session(request.session_id)
            if known:
                return submit(Internal.EXPIRE, ExpireRequest(request.session_id, known.attachment))
            return submit(opcode, request)

        life.clients.origin.submit = end

    patch.setattr(ReplicaProcess, "__init__", initialise)


def a_removal_passes_a_lock_on_at_once(patch: pytest.MonkeyPatch) -> None:
    """Bug: a removed user's session expires at once, so its lock passes on too early.

    The patch is that of `a_removal_ends_sessions_at_once`, but it is searched for in runs whose
    clients hold locks with the real client library.
    """
    a_removal_ends_sessions_at_once(patch)


def pings_at_a_lagging_replica_do_not_count(patch: pytest.MonkeyPatch) -> None:
    """Bug: the leader ignores a session's pings at a replica that has not applied its eviction.

    An evicted session has lost its password or grant, but must last until its timeout. The lagging
    replica still answers its pings, so the session expires while its client relies on it.
    """
    a_late_handshake_silences_a_lagging_replica(patch)
