"""Release on crash: a session expires early when its client's process has died.

The replica takes an orderly TCP close for such a death, but only if the client has asked for that
in its handshake. A client that resumes its session within a short grace period keeps it.
"""

import pytest

from coord.base import jute
from coord.base.wire.crash import OFFER, CrashVerdict
from coord.base.wire.numbers import CreateFlag
from coord.base.wire.records import ConnectRequest, ConnectResponse
from coord.core.replica.clients.release_on_crash import EXPIRED_IN_A_TICK, GRACE_MS
from tests.replica.served import ServedClient, limited

ENDS = b"here there"


class Offering(ServedClient):
    def __init__(self, served, appendix=OFFER + ENDS, *, read_only=False):
        super().__init__(served)
        self.send_frame(jute.encode(ConnectRequest(0, 0, 4000, 0, b"", read_only)) + appendix)
        served.commit()
        [frame] = self.received_frames()
        self.session, end = jute.decode(ConnectResponse, frame)
        self.verdict = frame[end:]

    def ends(self):
        return ENDS

    def die(self):
        self.served.clients.closed_in_order(self.connection)
        self.served.clients.closed(self.connection)

    def lives_after(self, duration_ms):
        self.served.pass_time(duration_ms, is_led=True)
        self.served.commit()
        return self.served.machine.session(self.session.session_id) is not None


def test_the_session_ends_after_the_grace_and_the_log_says_why(served):
    client = Offering(served)
    assert client.verdict == CrashVerdict.ACCEPTED
    client.die()
    assert client.lives_after(GRACE_MS - 1)
    assert served.clients.are_waiting, "or the replica would sleep"
    assert not client.lives_after(1)
    assert not served.clients.are_waiting
    [line] = served.warnings
    assert f"{client.session.session_id:#x} expires at once" in line


@pytest.mark.parametrize(
    ("appendix", "verdict"),
    [
        (b"", b""),
        (b"\xff" * 9, b""),
        (OFFER, CrashVerdict.INDIRECT),
        (OFFER + b"\xff", CrashVerdict.INDIRECT),
    ],
)
def test_without_an_accepted_offer_an_orderly_close_ends_nothing(served, appendix, verdict):
    client = Offering(served, appendix)
    assert client.verdict == verdict
    client.die()
    assert client.lives_after(GRACE_MS)


@pytest.mark.parametrize("is_applied", [False, True])
def test_a_client_that_comes_back_keeps_its_session(served, is_applied):
    client = Offering(served)
    client.die()
    served.client().connect(client.session.session_id, client.session.password)
    if is_applied:
        served.commit()
    assert client.lives_after(GRACE_MS)


@limited(local_sessions="upgrade")
def test_a_local_session_ends_early_only_once_it_owns_a_znode(served):
    reader, owner = Offering(served), Offering(served)
    owner.create("/me", flags=CreateFlag.EPHEMERAL)  # not applied yet
    reader.die()
    owner.die()
    assert len(served.clients.admission.crashes.waiting) == 1
    assert not owner.lives_after(GRACE_MS)
    assert served.machine.zxid >= 3
    assert reader.session.session_id in served.clients.admission.local


def test_a_read_only_connection_ends_no_session(served):
    served.pass_time(2000)
    served.pass_time(3000)
    client = Offering(served, read_only=True)
    assert (client.session.read_only, client.verdict) == (True, b"")
    client.die()
    assert not served.clients.are_waiting


@limited(connections_per_host=0)
def test_many_crashes_are_spread_over_ticks(served):
    clients = [Offering(served) for _ in range(EXPIRED_IN_A_TICK + 1)]
    for client in clients:
        client.die()
    assert clients[-1].lives_after(GRACE_MS)
    assert not clients[-1].lives_after(1)
