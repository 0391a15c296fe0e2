"""When a replica marks a ping's reply as a proof, by the rules of `coord.base.wire.pings`.

A *proof* tells a lock's holder what the reply to a sync would: that its session lives, and that it
has missed no deletion of its znode.
"""

from struct import pack

import attrs
import pytest

from coord.base.wire.numbers import CreateFlag, OpCode, Xid
from coord.base.wire.pings import NO_PROOF, PROOF, QUESTION
from coord.base.wire.requests import DeleteRequest
from coord.core.replica.clients.requests import _restoring_watches
from coord.core.state.genesis import PING_PROOFS_LEVEL
from tests.replica.ensemble import ServedEnsemble
from tests.replica.narrow_lines import BURSTS, NarrowEnsemble
from tests.replica.served import limited


def pongs(client):
    return [body for xid, _error, body in client.replies() if xid == Xid.PING]


def ask(client, question=QUESTION):
    client.replies()
    client.send_frame(pack(">ii", Xid.PING, OpCode.PING) + question)
    return pongs(client)


def endless():
    while True:
        yield


def test_only_a_ping_that_asks_gets_a_body_and_it_overtakes_writes_and_syncs(served):
    client = served.attached()
    client.create("/waits")
    client.sync()
    assert (ask(client, b""), ask(client)) == ([b""], [PROOF])


def test_a_question_waits_for_the_lease(served):
    client = served.attached()
    served.pass_time(1500)
    assert ask(client) == []
    served.pass_time(10, is_led=True)
    assert pongs(client) == [PROOF]


def test_a_ping_is_no_proof_while_an_older_release_can_lead():
    ensemble = ServedEnsemble.led(3)
    client = ensemble.client(1)
    assert ask(client) == [PROOF]
    view = ensemble[1].replica.machine._view
    view.settings = attrs.evolve(view.settings, format_level=PING_PROOFS_LEVEL - 1)
    assert ask(client) == [NO_PROOF]


def test_a_replica_that_lags_by_a_second_answers_pings_but_proves_nothing():
    ensemble = NarrowEnsemble()
    holder = ensemble.pinging(ensemble.far)
    ensemble.narrow(ensemble.far, BURSTS[0].mbit)
    ensemble.overfill(BURSTS[0], seconds=4)
    for after_ms, answer in (700, PROOF), (600, NO_PROOF), (4000, PROOF):
        ensemble.run(after_ms)
        assert ask(holder) == [answer]


def test_a_ping_is_no_proof_once_an_event_waits_behind_a_long_reply(served):
    client, writer = served.attached(), served.attached()
    client.exists("/a", watch=True)
    served.clients.back_pressure.sliced.begin(client.connection, endless())
    assert ask(client) == [PROOF]
    writer.create("/a")
    served.commit()
    assert ask(client) == [NO_PROOF]


def test_a_ping_is_no_proof_while_watches_are_being_restored(served):
    client = served.attached()
    slices = _restoring_watches(client.connection, endless())
    next(slices)
    assert ask(client) == [NO_PROOF]
    slices.close()
    assert ask(client) == [PROOF]
    client.sync()  # the next request has to wait behind this sync
    client.send(OpCode.SET_WATCHES)
    assert ask(client) == [NO_PROOF]


@pytest.mark.parametrize(("is_own", "answer"), [(True, PROOF), (False, NO_PROOF)])
def test_pings_prove_nothing_for_a_timeout_after_an_unlock(served, is_own, answer):
    holder = served.attached()
    holder.create("/lock", flags=CreateFlag.EPHEMERAL)
    (holder if is_own else served.attached()).send(OpCode.DELETE, DeleteRequest("/lock", -1))
    served.commit()
    served.pass_time(holder.session.timeout_ms - 1, is_led=True)
    assert ask(holder) == [answer]
    served.pass_time(1, is_led=True)
    assert ask(holder) == [PROOF]
    holder.send(OpCode.CLOSE_SESSION)
    served.commit()
    assert served.clients.activity.unlocked_ms == {}


@limited(local_sessions="upgrade")
def test_a_ping_proves_nothing_of_a_local_session(served):
    assert ask(served.attached()) == [NO_PROOF]
