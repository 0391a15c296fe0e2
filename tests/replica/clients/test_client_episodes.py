"""Clients that are done leave no stale state behind in a replica.

Each episode is a scenario that ends where it began. `tests.support.episodes` runs it twice, and
compares the fields of the replica's `Clients` with their values before. The fields in `MAY_DIFFER`
and `MAY_GROW`, such as counters and the tree, are exempt.
"""

import gc
from collections.abc import Callable

import pytest

from coord.base.wire.numbers import CreateFlag, OpCode
from coord.core.operations.sessions import ExpireRequest, Internal
from coord.core.operations.slices import BUDGET
from coord.core.replica.clients.admission import READ_ONLY_AFTER_MS
from coord.core.replica.clients.outbox import FINISH_MS
from coord.core.replica.clients.refusal_log import LINES_MAX, SAID_AGAIN_MS
from coord.core.replica.disk_reserve import MIB, Space
from tests.replica.clients.encoded_requests import LONG, get, put, sync
from tests.replica.clients.long_replies import MANY, children, fill
from tests.replica.disk_space import ROOMY
from tests.replica.served import Served, ServedClient
from tests.support.episodes import twice

pytestmark = pytest.mark.costly

TIMEOUT_MS = 4000
CLOCKS = "now_ms echoed_ms heard_ms BackPressure.<number>"
COUNTERS = (
    "received_count sent_count last_operation RefusalLog.count admitted first_pending notified"
    " FanOut.<number> LocalSessions.<number> WatchTable.<number> Admission.<number>"
)
MAY_DIFFER = {
    **dict.fromkeys(CLOCKS.split(), "a time"),
    **dict.fromkeys(COUNTERS.split(), "a counter"),
    "<running>": "clocks, counters and estimates",
    "Clients.<number>*5": "three times and two counters",
    "LongRequests.<bool>": "it alternates",
    "longest_write": "it is set anew when a write joins an empty queue",
    "unread_bytes": "it is set anew when a pause begins",
    "has_backlog": "the next read resets it",
    "stuck_ms": "the next tick resets it, because the client has read since",
}
MAY_GROW = {"machine": "the tree", "transport": "the test's client"}


class Stage(Served):
    """A replica's client side with some znodes, on which the episodes of these tests run.

    /large has 100 kB of data, and /wide has thousands of children. One client, the `resident`,
    stays connected throughout.
    """

    def __init__(self) -> None:
        super().__init__()
        fill(self, self.machine.store, "/wide", [f"{number:05}" for number in range(MANY)])
        [connection] = self.clients.connections
        self.resident: ServedClient = connection.transport
        self.resident.create("/large", bytes(100_000))
        self.resident.create("/small")
        self.commit()
        self.clients.disk_reserve.measured(ROOMY)
        self.clients.disk_reserve.told(is_ensemble_short=False)
        self.calm()

    def leave(self, *clients: ServedClient) -> None:
        """Close these clients' connections, and expire every session but that of `resident`."""
        for client in clients:
            self.clients.closed(client.connection)
        self.commit()
        living = set(self.machine.session_table.living())
        for session_id in living - {self.resident.connection.session_id}:
            attachment = self.machine.session(session_id).attachment
            self.clients.origin.submit(Internal.EXPIRE, ExpireRequest(session_id, attachment))
        self.commit()

    def wait(self, duration_ms: int, *, is_led: bool = True) -> None:
        """Advance the time in steps of 1 s, and keep the `resident` client's session alive."""
        for _ in range(duration_ms // 1000):
            self.resident.connection.keep_alive(self.clients.now_ms + 1000)
            self.pass_time(1000, is_led=is_led)
            self.clients.go_on()

    def calm(self) -> list[int]:
        """Finish all pending work, and let all timers run out.

        Returns the xids of the replies that the permanent client, `resident`, has received.
        """
        xids = self.resident.take()
        clients = self.clients
        while clients.back_pressure.are_due or self.resident.connection.outbox:
            self.commit()
            xids += self.resident.take()
        self.wait(2 * TIMEOUT_MS)
        self.resident.connection.keep_alive(clients.now_ms + SAID_AGAIN_MS + 1)
        self.pass_time(SAID_AGAIN_MS + 1, is_led=True)
        clients.refusal_log.note("a line that displaces the old ones")
        self.wait(2000)
        self.resident.last_xid = 0
        for news in (clients.activity.heard, clients.activity.attached, clients.activity.ended):
            news.clear()  # as `SessionTracker` does
        assert not self.resident.is_cut
        return xids


def a_session_begins_writes_watches_and_closes(stage: Stage):
    client = stage.attached()
    client.create("/own", flags=CreateFlag.EPHEMERAL)
    client.exists("/missing", watch=True)
    client.send(OpCode.CLOSE_SESSION)
    stage.commit()
    assert client.xids() == [1, 2, 3]
    stage.leave(client)


def a_client_leaves_while_its_ephemeral_znodes_are_swept(stage: Stage):
    client = stage.attached()
    for number in range(BUDGET.session + 1):
        client.create(f"/own{number}", flags=CreateFlag.EPHEMERAL)
    client.send(OpCode.CLOSE_SESSION)
    stage.commit()
    assert stage.machine.ending
    stage.leave(client)


def a_session_moves_from_connection_to_connection(stage: Stage):
    first = stage.attached()
    for _ in range(2):
        stage.clients.closed(first.connection)
        session = first.session
        first = stage.client()
        first.attach(session.session_id, session.password)
    stage.leave(first)


def a_client_leaves_with_writes_a_sync_and_parked_reads_under_way(stage: Stage):
    client = stage.attached()
    client.ask([put(1, b"a"), get(2), put(3, b"b"), sync(4), get(5)])
    stage.leave(client)
    stage.pass_barrier()


def a_client_leaves_before_it_has_its_session(stage: Stage):
    client = stage.client()
    client.connect()
    stage.leave(client)


def a_client_leaves_in_the_middle_of_a_long_request(stage: Stage):
    client = stage.attached()
    stage.clients.received(client.connection, LONG[:100])
    stage.leave(client)


def a_client_leaves_in_the_middle_of_a_long_reply(stage: Stage):
    client = stage.attached()
    children(client)
    stage.leave(client)


def a_client_reads_nothing_and_is_cut(stage: Stage):
    client = stage.attached()
    client.ask([get(xid) for xid in range(100)])
    stage.wait(FINISH_MS + 2000)
    assert client.is_cut
    stage.leave(client)


def the_lease_is_lost_for_a_moment_and_pings_wait(stage: Stage):
    leaving = stage.attached()
    stage.wait(2000, is_led=False)
    for client in (stage.resident, leaving):
        client.send(OpCode.PING, xid=-2)
    stage.leave(leaving)
    stage.wait(1000)
    assert stage.resident.take() == [-2]


def the_replica_is_read_only_for_a_while(stage: Stage):
    stage.resident.connection.ask_for_session(60_000, 0, read_only=False)
    stage.wait(2000, is_led=False)
    assert not stage.clients.admission.is_read_only
    stage.wait(READ_ONLY_AFTER_MS + 1000, is_led=False)
    leaving = stage.client()
    staying = stage.client()
    for client in (leaving, staying):
        client.connect(read_only=True)
        assert client.welcome().read_only
    stage.leave(leaving)
    assert list(stage.clients.admission.readers) == [staying.connection]
    stage.wait(1000)
    assert staying.is_cut
    stage.leave(staying)
    stage.resident.connection.ask_for_session(TIMEOUT_MS, 0, read_only=False)


def many_hosts_are_refused(stage: Stage):
    for number in range(2 * LINES_MAX):
        stranger = ServedClient(stage, f"10.1.0.{number}")
        stage.clients.received(stranger.connection, b"GET / HTTP/1.1\r\n")
        stage.leave(stranger)


def operators_ask_for_long_lists(stage: Stage):
    def listing(_word: str):
        yield
        return [b"a list"]

    askers = [stage.client() for _ in range(3)]
    for asker in askers:
        stage.clients.received(asker.connection, b"wchc")
    stage.clients.answer_commands(listing)
    stage.leave(*askers)


def a_crowd_watches_one_znode(stage: Stage):
    crowd = [stage.attached() for _ in range(20)]
    for client in (*crowd, stage.resident):
        client.get("/small", watch=True)
    stage.resident.set("/small", b"new")
    stage.commit()
    stage.leave(*crowd)


def the_resident_mixes_reads_and_writes(stage: Stage):
    stage.resident.ask([each for n in range(0, 60, 2) for each in (put(n, b"x"), get(n + 1))])


def the_resident_asks_for_more_than_it_reads(stage: Stage):
    stage.resident.ask([get(xid) for xid in range(100)])
    stage.wait(3000)


def the_resident_sends_a_long_request(stage: Stage):
    for part in (LONG[:100], LONG[100:]):
        stage.clients.received(stage.resident.connection, part)
    stage.commit()


def an_event_waits_behind_a_long_reply(stage: Stage):
    writer = stage.attached()
    stage.resident.get("/small", watch=True)
    children(stage.resident)
    writer.set("/small", b"new")
    stage.commit()
    stage.leave(writer)


def a_disk_fills_and_empties(stage: Stage):
    reserve = stage.clients.disk_reserve
    reserve.measured(Space(100_000 * MIB, MIB, 0, 0))
    reserve.told(is_ensemble_short=True)
    stage.resident.set("/small", b"refused")
    stage.wait(1000)
    reserve.measured(ROOMY)
    reserve.told(is_ensemble_short=False)
    assert [change.is_short for change in reserve.take_changes()] == [True, True, False, False]


EPISODES = [
    a_session_begins_writes_watches_and_closes,
    a_client_leaves_while_its_ephemeral_znodes_are_swept,
    a_session_moves_from_connection_to_connection,
    a_client_leaves_with_writes_a_sync_and_parked_reads_under_way,
    a_client_leaves_before_it_has_its_session,
    a_client_leaves_in_the_middle_of_a_long_request,
    a_client_leaves_in_the_middle_of_a_long_reply,
    a_client_reads_nothing_and_is_cut,
    the_lease_is_lost_for_a_moment_and_pings_wait,
    the_replica_is_read_only_for_a_while,
    many_hosts_are_refused,
    operators_ask_for_long_lists,
    a_crowd_watches_one_znode,
    the_resident_mixes_reads_and_writes,
    the_resident_asks_for_more_than_it_reads,
    the_resident_sends_a_long_request,
    an_event_waits_behind_a_long_reply,
    a_disk_fills_and_empties,
]


def run_twice(stage: Stage, episode: Callable[[Stage], None]) -> None:
    def run(_clients) -> list[int]:
        episode(stage)
        return stage.calm()

    twice(stage.clients, run, may_differ=MAY_DIFFER, may_grow=MAY_GROW)


@pytest.mark.parametrize("episode", EPISODES)
def test_an_episode_leaves_nothing_behind(episode):
    run_twice(Stage(), episode)


@pytest.mark.parametrize("episode", EPISODES)
def test_an_episode_leaves_nothing_to_the_garbage_collector(episode):
    """No scenario in `EPISODES` leaves a reference cycle among coord's objects.

    A replica collects garbage only after 50,000 more objects, so cycles could stay for long.
    """
    stage = Stage()
    gc.collect()
    gc.set_debug(gc.DEBUG_SAVEALL)
    try:
        episode(stage)
        stage.calm()
        gc.collect()
        kinds = {type(each) for each in gc.garbage}
    finally:
        gc.set_debug(0)
        gc.garbage.clear()
    assert not {kind for kind in kinds if kind.__module__.startswith("coord.")}


def test_local_sessions_leave_nothing_behind():
    def come_and_go(stage: Stage):
        stage.clients.admission.local.mode = "upgrade"
        closing, silent, owner = (stage.attached() for _ in range(3))
        closing.send(OpCode.CLOSE_SESSION)
        owner.create("/own", flags=CreateFlag.EPHEMERAL)
        stage.leave(closing, silent, owner)
        stage.clients.admission.local.mode = "off"

    run_twice(Stage(), come_and_go)
