"""Tests the numbered rules of `heartbeat`, which decides when a client pings or leaves a server.

The tests check exact times, and none runs Trio. The session timeout T is 60 s. So T/12 is 5 s, T/6
is 10 s, and T/100, the tolerance for timers, is 0.6 s.
"""

import attrs
import pytest

from coord.base.wire.connection import Reply
from coord.base.wire.errors import ThrottledOp
from coord.base.wire.numbers import OpCode
from coord.base.wire.pings import NO_PROOF, PROOF
from coord.client._base.runtime.proofs import Proofs
from coord.client._connection.heartbeat import (
    Demand,
    Moment,
    OwedReplies,
    Ping,
    Prover,
    ServerSilent,
    SilenceCheck,
)

pytestmark = pytest.mark.short

IGNORED = b""
THROTTLED = ThrottledOp.code


@attrs.define(eq=False)
class Sent:
    opcode: OpCode
    sent_at: float
    size: int = 0
    is_settled: bool = False
    then: object = None


@attrs.define(slots=False)
class Link:
    """A fake connection for a state machine of `heartbeat`, which decides when a client pings.

    The test advances the clocks, and answers the requests in the server's place.
    """

    holders: Demand = Demand.NONE
    ping_answer: bytes | None = PROOF
    has_syncing_waiter: bool = False
    is_amid_reply: bool = False
    is_tick_scheduled: bool = False
    heard_at: float = 0
    proved_at: float = 0
    now: float = 0
    slept: float = 1000
    """How many seconds the client's clock, which counts a suspend, is ahead of Trio's clock."""

    def __attrs_post_init__(self):
        self.proofs = Proofs(60.0, *[float(self.slept + self.proved_at)] * 2)
        self.requests, self.pings, self.logins = [], [], []
        self.owed = OwedReplies(self.requests, self.pings, self.logins)
        self.machine = None
        self._acts = []

    @property
    def moment(self):
        heard = self.heard_at, self.is_amid_reply, self.ping_answer
        held = self.holders, self.has_syncing_waiter
        return Moment(self.now, self.uptime, *heard, *held, self.is_tick_scheduled)

    @property
    def uptime(self):
        return self.now + self.slept

    def until(self, end, *, answering=False):
        """Run the timers until `end`, and return the state machine's actions since the last call.

        The result has their times, as in "ping 10, leave 20". With `answering`, the server answers
        each request at once.
        """
        try:
            while self.machine.wake_at <= end:
                self.now = max(self.now, self.machine.wake_at)
                self.machine.tick(self.moment)
                while answering and self.pings:
                    self.answer_ping(self.ping_answer)
                while answering and self.requests:
                    self.answer_request()
        except ServerSilent as error:
            self.why_left = str(error)
            self._note("leave")
        self.now = end
        acts, self._acts = self._acts, []
        return ", ".join(acts)

    def _note(self, act):
        self._acts.append(f"{act} {self.now:g}")

    def send(self, opcode, size=0):
        queue = {OpCode.PING: self.pings, OpCode.AUTH: self.logins}.get(opcode, self.requests)
        queue.append(Sent(opcode, self.uptime, size))
        return queue[-1]

    # The server.

    def answer_ping(self, body=PROOF, error=0):
        if not error:
            self.ping_answer = body
            self.proofs.add(self.pings[0].sent_at, ordered=body == PROOF)
        self._settle(self.pings.pop(0), error, body)

    def answer_request(self, error=0):
        if not error and self.requests[0].opcode != OpCode.GET_DATA:
            self.proofs.add(self.requests[0].sent_at, ordered=True)
        self._settle(self.requests.pop(0), error, b"")

    def _settle(self, sent, error, body):
        self.heard_at, sent.is_settled = self.now, True
        if sent.then is not None:
            sent.then(Reply(0, 0, error, body), self.moment)

    # The protocol `Outlet`, which the machine calls.

    def post_sync(self):
        self._note("sync")
        return self.send(OpCode.SYNC)

    def post_ping(self):
        if self.owed.ping is Ping.EARLY:
            self._note("due")
            self.owed.make_due(self.uptime)
            return self.pings[0]
        self._note("ping")
        return self.send(OpCode.PING)

    def try_pings(self):
        if self.ping_answer is None:
            self.post_ping()

    def on_reply(self, request, handle):
        request.then = handle


def proving(*arguments, **fields):
    link = Link(*arguments, **fields)
    link.machine = Prover(link.proofs, link.owed, link)
    link.machine.start(link.moment)
    return link


def waiting(**fields):
    """Return a fake connection of a client that waits for a lock with prove="sync".

    Such a client pings or syncs every sixth of the session timeout. Only a holder may send extra
    pings in between. These are rules 3 and 4 in the docstring of `heartbeat`.
    """
    return proving(has_syncing_waiter=True, **fields)


def listening():
    link = Link()
    link.machine = SilenceCheck(link.owed, link)
    return link


class TestRule1:
    def test_the_connection_is_checked_every_sixth_of_the_timeout(self):
        link = proving(proved_at=-3)
        assert link.machine.wake_at == 10
        link.until(10)
        assert link.machine.wake_at == 20

    @pytest.mark.parametrize(("silence", "acts"), [(39.39, ""), (39.41, "leave 10")])
    def test_a_server_is_left_after_two_thirds_in_silence(self, silence, acts):
        assert proving(heard_at=10 - silence).until(10) == acts

    def test_a_tick_before_its_time_does_nothing(self):
        link = proving(heard_at=-100)
        link.machine.tick(link.moment)
        assert link.until(60) == "leave 10"

    def test_the_sleep_of_the_machine_ages_the_proof_but_is_no_silence(self):
        link = proving()
        link.slept += 100
        assert link.until(10) == "ping 10"


class TestRule2:
    def test_an_idle_client_pings_every_third(self):
        assert proving().until(60, answering=True) == "ping 20, ping 40, ping 60"

    @pytest.mark.parametrize(("age", "acts"), [(19.39, ""), (19.41, "ping 10")])
    def test_a_ping_that_is_almost_due_does_not_wait_for_the_next_check(self, age, acts):
        assert proving(proved_at=10 - age).until(10) == acts

    @pytest.mark.parametrize(("sent_at", "acts"), [(0.59, "leave 20"), (0.61, "leave 30")])
    def test_the_server_has_a_third_to_answer_and_gets_no_second_ping(self, sent_at, acts):
        link = proving()
        link.until(sent_at)
        link.send(OpCode.PING)
        assert link.until(60) == acts

    @pytest.mark.parametrize(("opcode", "at"), [(OpCode.GET_DATA, 20), (OpCode.SET_DATA, 30)])
    def test_a_write_puts_the_ping_off_but_a_read_does_not(self, opcode, at):
        link = proving()
        link.until(9)
        link.send(opcode)
        link.answer_request()
        assert link.until(30) == f"ping {at}"


class TestRule3:
    @pytest.mark.parametrize(
        ("answer", "acts"),
        [
            (PROOF, "ping 10, ping 20"),
            (NO_PROOF, "ping 10, sync 10, ping 20, sync 20"),
            (IGNORED, "sync 10, sync 20"),
        ],
    )
    def test_a_strict_prover_asks_every_sixth_as_its_server_needs(self, answer, acts):
        assert waiting(ping_answer=answer).until(20, answering=True) == acts

    def test_only_a_strict_prover_asks_at_once_whether_pings_are_proofs(self):
        assert waiting(ping_answer=None).until(0) == "ping 0"
        assert proving(ping_answer=None).until(0) == ""

    def test_a_sync_follows_a_ping_that_was_no_proof(self):
        link = waiting()
        assert link.until(12) == "ping 10"
        link.answer_ping(NO_PROOF)
        assert link.until(60) == "sync 12, leave 20"

    def test_the_next_sync_does_not_wait_for_its_ping(self):
        assert waiting(ping_answer=NO_PROOF).until(10) == "ping 10, sync 10"

    def test_a_fresh_proof_becomes_due_a_sixth_after_the_write_that_gave_it(self):
        link = waiting()
        link.until(3)
        link.send(OpCode.SET_DATA)
        link.answer_request()
        assert link.until(20) == "ping 13"

    @pytest.mark.parametrize(("at", "acts"), [(0.59, "ping 10"), (0.61, "ping 10.61")])
    def test_a_proof_that_is_almost_due_is_asked_for(self, at, acts):
        assert waiting(proved_at=at).until(11) == acts

    @pytest.mark.parametrize(("answer", "request_"), [(PROOF, "ping"), (IGNORED, "sync")])
    def test_an_awaited_proof_is_late_after_a_sixth(self, answer, request_):
        link = waiting(ping_answer=answer, proved_at=0.5)
        assert link.until(60) == f"{request_} 10, leave 20"
        assert f"did not answer a {request_}" in link.why_left

    def test_a_later_write_replaces_the_awaited_proof_and_no_second_ping_is_sent(self):
        link = waiting()
        assert link.until(11) == "ping 10"
        link.send(OpCode.SET_DATA)
        link.answer_request()
        assert link.until(60) == "leave 31"


class TestRule4:
    @pytest.mark.parametrize(
        ("holders", "answer", "acts"),
        [
            (Demand.SYNCS, PROOF, "ping 5, ping 10, ping 15"),
            (Demand.PINGS, IGNORED, "ping 5, ping 10, ping 15"),
            (Demand.SYNCS, IGNORED, "sync 10"),
            (Demand.SYNCS, NO_PROOF, "ping 10, sync 10"),
            (Demand.NONE, PROOF, ""),
        ],
    )
    def test_a_holder_pings_every_twelfth_if_that_proves_its_holds(self, holders, answer, acts):
        assert proving(holders, answer).until(15, answering=True) == acts

    @pytest.mark.parametrize(("age", "acts"), [(4.39, "ping 0.61"), (4.41, "ping 0")])
    def test_the_twelfth_counts_from_the_last_proof(self, age, acts):
        assert proving(Demand.PINGS, proved_at=-age).until(1) == acts

    def test_a_new_holder_begins_at_the_next_check_and_a_former_one_stops(self):
        link = proving()
        link.holders = Demand.PINGS
        assert link.until(15, answering=True) == "ping 10, ping 15"
        link.holders = Demand.NONE
        assert link.until(35, answering=True) == "ping 35"

    def test_the_next_ping_follows_a_late_reply_at_once(self):
        link = proving(Demand.PINGS)
        assert link.until(12) == "ping 5"
        link.answer_ping()
        assert link.until(12) == "ping 12"


class TestRule5:
    def test_a_ping_goes_from_early_to_due_to_none(self):
        link = proving(Demand.PINGS)
        for time, state in ((4, Ping.NONE), (5, Ping.EARLY), (19, Ping.EARLY), (20, Ping.DUE)):
            link.until(time)
            assert link.owed.ping is state
        link.holders = Demand.NONE
        link.answer_ping()
        assert link.owed.ping is Ping.NONE

    def test_an_early_ping_makes_the_client_leave_no_sooner(self):
        assert proving().until(60) == "ping 20, leave 40"
        assert proving(Demand.PINGS).until(60) == "ping 5, due 20, leave 40"
        assert waiting().until(60) == "ping 10, leave 20"
        assert proving(Demand.SYNCS).until(60) == "ping 5, due 10, leave 20"

    @pytest.mark.parametrize(
        ("holders", "answered_at", "acts"),
        [
            (Demand.PINGS, 7, "ping 10, due 25, leave 45"),
            (Demand.PINGS, 17, "ping 17, due 25, leave 45"),
            (Demand.SYNCS, 7, "ping 10, due 15, leave 25"),
            (Demand.SYNCS, 17, "ping 17, due 17, leave 27"),
        ],
    )
    def test_the_times_count_from_the_last_early_proof(self, holders, answered_at, acts):
        link = proving(holders)
        link.until(answered_at)
        link.answer_ping()
        assert link.until(60) == acts

    def test_a_reply_that_is_no_proof_moves_no_check(self):
        link = proving(Demand.SYNCS)
        link.until(7)
        link.answer_ping(NO_PROOF)
        assert link.until(60) == "ping 10, sync 10, leave 20"

    def test_a_refused_ping_is_not_repeated_at_once(self):
        link = proving(Demand.PINGS)
        link.until(7)
        link.answer_ping(error=THROTTLED)
        assert link.until(10) == "ping 10"

    @pytest.mark.parametrize(
        ("has_begun", "acts"), [(False, "due 25, leave 45"), (True, "due 31, leave 51")]
    )
    def test_a_reply_moves_an_overdue_check_unless_that_has_begun(self, has_begun, acts):
        link = proving(Demand.PINGS, is_tick_scheduled=has_begun)
        link.until(5)
        link.now = 11  # the process has stood still
        link.answer_ping()
        assert link.until(60) == f"ping 11, {acts}"


class TestRule6:
    @pytest.mark.parametrize(("heard_at", "acts"), [(9.99, "leave 20"), (10.01, "leave 30")])
    def test_a_sync_is_not_late_while_earlier_replies_arrive(self, heard_at, acts):
        link = waiting(ping_answer=IGNORED)
        link.send(OpCode.GET_DATA)
        assert link.until(11) == "sync 10"
        link.heard_at = heard_at
        assert link.until(60) == acts

    @pytest.mark.parametrize(
        ("read_at", "heard_at", "left_at"), [(20, 20.61, 50), (20, 20.59, 40), (21, 29, 40)]
    )
    def test_only_earlier_requests_excuse_a_ping(self, read_at, heard_at, left_at):
        link = proving()
        assert link.until(read_at) == "ping 20"
        link.send(OpCode.GET_DATA)
        link.until(29)
        link.heard_at = heard_at
        assert link.until(60) == f"leave {left_at}"

    def test_half_a_reply_excuses_a_request_but_no_silence(self):
        assert waiting(is_amid_reply=True).until(60) == "ping 10, leave 40"


class TestRule7:
    def throttled_at(self, time):
        link = waiting(ping_answer=IGNORED)
        assert link.until(time) == "sync 10"
        link.answer_request(THROTTLED)
        return link

    def test_a_throttled_sync_is_repeated_until_it_passes(self):
        link = self.throttled_at(11)
        assert link.until(12) == "sync 11.1"
        link.answer_request(THROTTLED)
        assert link.until(30, answering=True) == "sync 12.1, sync 22.1"

    @pytest.mark.parametrize(
        ("time", "acts"), [(10.49, "sync 10.59, leave 20"), (10.51, "sync 10.61, leave 30")]
    )
    def test_the_repeated_sync_has_a_time_limit_of_its_own(self, time, acts):
        assert self.throttled_at(time).until(60) == acts

    def test_the_sync_of_a_check_replaces_the_repeat(self):
        assert self.throttled_at(19.95).until(25) == "sync 20"

    def test_a_check_restarts_the_pause_but_a_further_refusal_does_not(self):
        link = self.throttled_at(19.95)
        assert link.until(20.02) == "sync 20"
        link.answer_request(THROTTLED)
        assert link.until(25) == "sync 20.1"


class TestRule8:
    def test_a_server_that_owes_nothing_may_be_silent(self):
        assert listening().until(600) == ""

    @pytest.mark.parametrize(
        ("opcode", "size", "acts"),
        [
            (OpCode.GET_DATA, 0, "ping 3.5, leave 6.1"),
            (OpCode.AUTH, 0, "ping 3.5, leave 6.1"),
            (OpCode.PING, 0, "leave 6.1"),
            (OpCode.SET_DATA, 320 * 1024, "ping 13.5, leave 16.1"),
        ],
    )
    def test_a_server_that_owes_a_reply_is_pinged_and_then_left(self, opcode, size, acts):
        link = listening()
        link.until(1)
        link.send(opcode, size)
        assert link.until(60) == acts

    @pytest.mark.parametrize(("sent_at", "acts"), [(0.0249, "ping 2.5"), (0.0251, "ping 2.5251")])
    def test_a_ping_that_is_almost_due_is_sent(self, sent_at, acts):
        link = listening()
        link.until(sent_at)
        link.send(OpCode.GET_DATA)
        assert link.until(3) == acts

    def test_the_allowance_of_a_large_request_ends_with_its_reply(self):
        link = listening()
        link.send(OpCode.SET_DATA, 1 << 20)
        link.send(OpCode.GET_DATA)
        link.until(1)
        link.answer_request()
        assert link.until(60) == "ping 3.5, leave 6.1"

    @pytest.mark.parametrize("answered_at", [3, 5.09], ids=["pinged", "last chance"])
    def test_any_reply_begins_the_count_anew(self, answered_at):
        link = listening()
        link.send(OpCode.SET_DATA)
        assert link.until(answered_at) == "ping 2.5"
        link.answer_ping()
        assert link.until(60) == f"ping {answered_at + 2.5:g}, leave {answered_at + 5.1:g}"

    def test_a_process_that_has_stood_still_gets_time_to_read(self):
        link = listening()
        link.send(OpCode.GET_DATA)
        assert link.until(3) == "ping 2.5"
        link.now = 30
        assert link.until(60) == "leave 30.1"

    def test_an_early_ping_is_owed_only_once_it_is_due(self):
        link = listening()
        link.owed.mark_early(link.send(OpCode.PING))
        assert link.until(30) == ""
        link.send(OpCode.GET_DATA)
        assert link.until(60) == "due 32.5, leave 35.1"
