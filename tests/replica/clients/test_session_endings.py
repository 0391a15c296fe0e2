"""Which requests wait while an ended session's ephemeral znodes are deleted in slices.

They wait so that clients see the session end at one moment. At a replica without a leader,
read-only clients do not wait.
"""

from collections.abc import Callable
from struct import unpack_from

import pytest

from coord.base.wire import requests as r
from coord.base.wire.multi import MultiOperation, MultiRequest
from coord.base.wire.numbers import OpCode
from coord.core.operations.batch import encode_entry
from coord.core.operations.ephemeral_conflicts import LOOKED_UP, WATCHES_MAX
from coord.core.operations.sessions import ExpireRequest, Internal, SessionRequest
from coord.core.operations.slices import Budget
from coord.core.state.undeleted_ephemerals import PARENTS_MAX
from tests.operations.shell import read
from tests.replica.served import Served, ServedClient

QUOTA = "/zookeeper/quota/top"


def ask(client: ServedClient, command: str) -> int:
    """Send a request written in the syntax of `tests.operations.shell`, and return its xid."""
    verb, *words = command.split()
    if verb == "setwatches":
        paths = [() if word == "-" else (word,) for word in words]
        return client.send(OpCode.SET_WATCHES, r.SetWatchesRequest(0, *paths))
    if verb == "changes":
        request = r.ChangesRequest(words[0], zxid=0, number=0, is_recursive=True, watch=False)
        return client.send(OpCode.CHANGES, request)
    if verb in ("multi", "multiread"):
        parts = [part.split() for part in " ".join(words).split(" + ")]
        operations = tuple(MultiOperation(*read(each, rest)[:2]) for each, *rest in parts)
        opcode = OpCode.MULTI if verb == "multi" else OpCode.MULTI_READ
        return client.send(opcode, MultiRequest(operations))
    return client.send(*read(verb, words)[:2])


class Scene(Served):
    """A replica with two clients: `owner`, which has ephemeral znodes, and `other`.

    The ephemeral znodes are /top/a/0 to /top/a/9, and one below each of `parents` further znodes.
    """

    def __init__(self, parents: int = 0) -> None:
        super().__init__(budget=Budget(session=4, entry=2, counted=100))
        self.owner, self.other = self.attached(), self.attached()
        for path in ("/top", "/top/a", "/else", "/else/x", "/wide", QUOTA):
            self.owner.create(path)
        self.owner.create(f"{QUOTA}/zookeeper_limits", b"countHardLimit=12")
        self.owner.create(f"{QUOTA}/zookeeper_stats")
        for number in range(10):
            self.owner.create(f"/top/a/{number}", flags=1)
        for number in range(parents):
            self.owner.create(f"/wide/{number}")
            self.owner.create(f"/wide/{number}/e", flags=1)
        self.commit()
        self.owner.replies()

    def expire(self, client: ServedClient | None = None) -> None:
        session_id = (client or self.owner).session.session_id
        self.clients.origin.submit(Internal.EXPIRE, ExpireRequest(session_id, 1))

    def begin(self) -> None:
        """Expire the owner's session, and delete the first few of its ephemeral znodes."""
        self.expire()
        self.commit()
        self.sweep()

    def lag(self) -> Callable[[], None]:
        """Queue the expiry of the owner's session, and the first deletions of its znodes.

        Returns a function that applies only the expiry. The deletions stay pending.
        """
        self.expire()
        ending = encode_entry(1000, [self.clients.origin.take_bundle()])
        self.clients.origin.submit(Internal.SWEEP, SessionRequest(self.owner.session.session_id))
        return lambda: self.machine.apply(ending, self.replies)

    def sweep(self) -> None:
        self.clients.origin.submit(Internal.SWEEP, SessionRequest(next(iter(self.machine.ending))))
        self.commit()
        self.clients.go_on()

    def finish(self) -> None:
        while self.machine.ending:
            self.sweep()
        self.commit()


@pytest.fixture(params=[0, 2 * PARENTS_MAX], ids=["few parents", "many parents"])
def scene(request):
    return Scene(request.param)


@pytest.mark.parametrize(
    "command",
    [
        *(f"{verb} /top/a/9" for verb in ("exists", "get", "acl", "ls", "count", "delete")),
        *(f"{verb} /top/a" for verb in ("exists", "get", "acl", "ls", "count", "delete")),
        "count /",
        "count /top",
        f"get {QUOTA}/zookeeper_stats",
        "multiread get /else + ls /top/a",
        pytest.param("multiread " + "get /else + " * 5000 + "ls /top/a", id="a long multiread"),
        "multi create /else/y + check /top/a/9 0",
        "create:1 /top/a/9",
        "create /top/within-the-quota",
        "set /top/a x",
        "setwatches /top/a/9 - -",
        "setwatches - /top/a/9 -",
        "setwatches - - /top/a",
        "addwatch /top 1",
        "changes /top",
    ],
)
def test_a_request_that_touches_an_ended_session_is_answered_as_after_its_last_znode(command):
    early, late = Scene(), Scene()
    early.begin()
    ask(early.other, command)
    early.commit()
    assert (early.other.replies(), early.machine.ephemeral_count) == ([], 8)
    early.finish()
    late.begin()
    late.finish()
    ask(late.other, command)
    late.commit()
    for scene in (early, late):
        while scene.clients.back_pressure.sliced:
            scene.clients.go_on()
    assert early.other.replies() == late.other.replies() != []


def test_the_parents_of_a_session_are_found_however_many_they_are(scene):
    scene.begin()
    for command in ("ls /top/a", "count /top", "count /"):
        ask(client := scene.attached(), command)
        assert client.replies() == []


def test_a_request_that_touches_no_ended_session_does_not_wait(scene):
    watches = ["getw /top", "lsw /else", "addwatch /else 1", "addwatch /top 0", "existsw /none"]
    sent = [ask(scene.other, command) for command in watches]
    scene.begin()
    commands = ["exists /", "ls /top", "count /else", "create:3 /n", "get /else/x", "create /m"]
    sent += [ask(scene.other, command) for command in commands]
    scene.commit()
    assert scene.other.xids() == sent
    assert scene.machine.ending


@pytest.mark.parametrize(
    "watch", ["getw /top/a/9", "lsw /top/a/9", "addwatch /top/a 0", "addwatch / 1"]
)
def test_a_watcher_gets_all_events_of_the_end_before_its_next_reply(watch):
    scene = Scene()
    ask(scene.other, watch)
    scene.other.replies()
    scene.begin()
    gone = scene.other.exists("/top/a/0")
    scene.finish()
    *events, reply = scene.other.xids()
    assert (set(events), reply) == ({-1}, gone)


def test_a_watcher_is_judged_again_when_another_session_ends():
    scene = Scene()
    second = scene.attached()
    for number in range(9):
        second.create(f"/else/{number}", flags=1)
    scene.commit()
    scene.other.exists("/else/8", watch=True)
    scene.begin()
    scene.other.exists("/")
    assert len(scene.other.xids()) == 2
    scene.expire(second)
    scene.commit()
    scene.other.exists("/")
    assert scene.other.xids() == []


@pytest.mark.parametrize(("parent", "waits"), [("/else", False), ("/top/a", True)])
def test_thousands_of_watches_make_a_client_wait_only_if_they_have_to_be_looked_up(parent, waits):
    scene = Scene()
    paths = tuple(f"{parent}/x{number}" for number in range(WATCHES_MAX // LOOKED_UP + 1))
    scene.other.send(OpCode.SET_WATCHES, r.SetWatchesRequest(0, (), paths, ()))
    while not scene.other.take():
        pass
    scene.clients.go_on()
    scene.begin()
    xid = scene.other.exists("/")
    assert scene.other.xids() == ([] if waits else [xid])
    scene.finish()
    assert scene.other.xids() == ([xid] if waits else [])


def test_a_read_does_not_wait_before_the_deletions_begin_and_its_watch_counts_afterwards():
    scene = Scene()
    scene.expire()
    scene.commit()
    sent = [scene.other.create("/b")]
    scene.commit()
    sent += [ask(scene.other, command) for command in ("ls /top/a", "getw /top/a/9", "get /b")]
    assert (scene.other.xids(), scene.machine.ephemeral_count) == (sent, 10)
    scene.sweep()
    gone = scene.other.exists("/top/a/0")
    scene.finish()
    assert scene.other.xids() == [-1, gone]


def test_a_waiting_client_keeps_its_order_and_gets_its_pings_answered():
    scene = Scene()
    scene.begin()
    sent = [ask(scene.other, each) for each in ("create /b", "ls /top/a", "create /c", "get /b")]
    ping = scene.other.send(OpCode.PING, xid=-2)
    scene.commit()
    assert scene.other.xids() == [ping, sent[0]]
    scene.finish()
    assert scene.other.xids() == sent[1:]


def test_a_ping_that_overtakes_waiting_watches_tells_no_newer_zxid_than_the_client_had():
    scene = Scene()
    scene.begin()
    back, session = scene.client(), scene.other.session
    back.connect(session.session_id, session.password, seen=3)
    scene.commit()
    back.welcome()
    ask(back, "setwatches /else - /top/a")
    back.send(OpCode.PING, xid=-2)
    assert [unpack_from(">iq", frame) for frame in back.received_frames()] == [(-2, 3)]


def test_a_client_that_is_not_read_from_while_it_waits_keeps_its_session():
    scene = Scene()
    scene.begin()
    while not scene.other.connection.paused:
        scene.other.exists("/top/a")
    scene.clients.activity.heard.clear()
    scene.pass_time(100, is_led=True)
    assert scene.other.session.session_id in scene.clients.activity.heard


def test_a_read_behind_a_write_waits_though_it_came_before_the_end():
    scene = Scene()
    announce = scene.lag()
    write, _ = scene.other.create("/b"), ask(scene.other, "ls /top/a")
    announce()
    scene.commit()
    assert scene.other.xids() == [write]
    scene.finish()
    assert [body for _, _, body in scene.other.replies()] == [bytes(4)]


def test_a_write_does_not_pass_a_read_that_will_have_to_wait():
    scene = Scene()
    announce = scene.lag()
    sent = [scene.other.create("/b"), ask(scene.other, "ls /top/a")]
    announce()
    sent.append(scene.other.create("/c"))
    scene.commit()
    assert scene.other.xids() == sent[:1]
    scene.finish()
    assert scene.other.xids() == sent[1:]


def test_a_read_that_is_caught_between_writes_in_the_middle_of_a_sweep_is_not_answered():
    scene = Scene()
    announce = scene.lag()
    for command in ("create /b", "ls /top/a", "create /c"):
        ask(scene.other, command)
    announce()
    scene.commit()
    assert (scene.other.is_cut, scene.other.xids()) == (True, [])
    assert "was disconnected, and will reconnect" in scene.warnings[-1]


@pytest.mark.parametrize("is_in_a_crowd", [False, True])
def test_a_client_hears_that_it_has_expired_when_its_last_znode_is_gone(is_in_a_crowd):
    scene = Scene()
    ended = scene.other if is_in_a_crowd else scene.owner
    scene.other.create("/lock", flags=1)
    scene.expire()
    scene.expire(scene.other)
    scene.commit()
    back = scene.client()
    back.connect(ended.session.session_id, ended.session.password)
    scene.commit()
    while ended.session.session_id in scene.machine.ending:
        assert back.received_frames() == []
        scene.sweep()
    assert back.welcome().timeout_ms == 0


def test_a_write_before_a_close_does_not_tell_of_the_expiry_early():
    scene = Scene()
    scene.expire()
    scene.owner.create("/b")
    scene.owner.send(OpCode.CLOSE_SESSION)
    scene.commit()
    assert (scene.owner.is_cut, scene.owner.xids()) == (True, [])


def test_a_replica_without_a_leader_neither_says_expired_nor_lets_readers_wait():
    scene = Scene()
    scene.begin()
    for _ in range(3):
        scene.pass_time(3000)
    back, reader, session = scene.client(), scene.client(), scene.owner.session
    back.connect(session.session_id, session.password, seen=1, read_only=True)
    assert (back.is_cut, back.received_frames()) == (True, [])
    reader.connect(read_only=True)
    assert reader.welcome().read_only
    assert [reader.exists("/top/a")] == reader.xids()
