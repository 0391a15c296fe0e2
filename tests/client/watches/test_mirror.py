"""Tests that the mirror, the client's copy of a subtree, shows states that the server really had.

A state may omit znodes that the client may not read, and new znodes that change faster than they
can be read (rule 6 in the docstring of the module `mirror`).

A model of a server and a connection delivers requests, replies and events one by one, in an order
that real ones could. In the random tests, one seed is one run.
"""

import random
from collections import deque
from collections.abc import Callable
from itertools import count

import pytest

from coord import client
from coord.base.wire.numbers import EventType
from coord.client._base.znodes import Tree, Znode, stat_of
from coord.client._watches.mirror import PATIENCE, Mirror, Need, Sight, ZnodeRead, is_sequential
from coord.core.operations.sessions import AttachRequest
from coord.core.state.watches import WatchKind
from tests.client.support.fake_znodes import TIMEOUT_MS, FakeZnodes
from tests.operations.server import MachineClient
from tests.simulation.model import parent_of

NAMES = ("/", "/a", "/b", "/a/x", "/a/y", "/b/x", "/b/x/1", "/b/x/2", "/c", "/zookeeper")
State = dict[str, Znode]


class MirroredServer(MachineClient):
    """A model of a server, a connection, and a client that mirrors the subtree "/r".

    A test moves each request, reply and event by calling a method.
    """

    def __init__(self, seed, *, piecemeal=False, deep=True):
        self.tree = FakeZnodes()
        super().__init__(self.tree, self.tree.attach(AttachRequest(0, b"", TIMEOUT_MS)))
        self.random = random.Random(seed)
        self.piecemeal = piecemeal
        self.mirror = Mirror(is_deep=deep, has_data=True)
        self.mirror.is_piecemeal = piecemeal
        self.requests: deque[tuple[int, ZnodeRead]] = deque()
        self.wire: deque[Callable[[], None]] = deque()
        self.history: dict[int, State] = {}
        self.remember()
        self.kept: list[tuple[Tree, State]] = []
        self.connect()

    # The server.

    def deliver(self, event, path, _zxid):
        kind = EventType(event)
        self.wire.append(lambda: self.mirror.change(kind, path.decode()[2:] or "/"))

    def write(self, paths=NAMES):
        path = self.random.choice(paths)
        full = "/r" + path if path != "/" else "/r"
        if full in self.tree and not self.tree.names(full) and self.random.random() < 0.4:
            self.tree.delete(full)
        elif full == "/r" or parent_of(full) in self.tree:
            self.tree.put(full, b"%d" % self.tree.zxid)
        self.remember()

    def put(self, *paths):
        for path in paths:
            self.tree.put(path, b"%d" % self.tree.zxid)
            self.remember()

    def remember(self):
        """Record the subtree's current state under its zxid, in the form that the mirror shows."""
        self.history[self.tree.zxid] = {
            path[2:] or "/": Znode(node.data or b"", stat_of(node.stat))
            for path, node in self.tree.items("/r")
        }

    def serve(self):
        if not self.requests:
            return
        era, read = self.requests.popleft()
        path = "/r" + read.path if read.path != "/" else "/r"
        node = self.tree.get(path)
        zxid = self.tree.zxid
        if self.piecemeal and (node is not None or read.need == Need.STAT):
            kind = WatchKind.CHILDREN if read.need == Need.NAMES else WatchKind.DATA
            self.tree.machine.watches.add(self, path.encode(), kind)
        stat = None if node is None else stat_of(node.stat)
        data = None if node is None or read.need != Need.DATA else node.data
        names = None if node is None or read.need != Need.NAMES else self.tree.names(path)

        def reply():
            if era != self.mirror.era:
                return
            if stat is None:
                self.mirror.missing(read, zxid)
            else:
                self.mirror.found(read, zxid, stat, data, names)

        self.wire.append(reply)

    # The client.

    def connect(self):
        """Reconnect: drop all requests, replies and watches, and let the mirror begin again."""
        self.wire.clear()
        self.requests.clear()
        self.tree.machine.watches.drop(self)
        self.mirror.rest()
        if not self.piecemeal:
            self.tree.machine.watches.add(self, b"/r", WatchKind.RECURSIVE)
        self.mirror.begin()

    def ask(self):
        if self.mirror.flying < 9 and (read := self.mirror.next_read()) is not None:
            self.requests.append((self.mirror.era, read))

    def receive(self):
        if self.wire:
            self.wire.popleft()()
            self.check()

    def check(self):
        """Assert that the tree that the mirror shows equals the server's tree at the same zxid."""
        if self.mirror.published:
            tree = self.mirror.tree()
            assert dict(tree) == self.history[tree.zxid]
            for path in tree:
                assert tree.children(path) == [
                    each.rpartition("/")[2]
                    for each in tree
                    if each != "/" and parent_of(each) == path
                ]
            if self.random.random() < 0.02:
                self.kept.append((tree, dict(tree)))

    def read_while_these_change(self, *names):
        """Send all the mirror's reads, write the znodes `names`, and then deliver all replies.

        Return the names of the znodes that were read.
        """
        while self.mirror.has_reads:
            self.ask()
        read = {each.path[1:] for _era, each in self.requests}
        self.put(*(f"/r/{name}" for name in names))
        while self.requests:
            self.serve()
        while self.wire:
            self.receive()
        return read

    def settle(self):
        """Deliver messages until the mirror is current, and assert that it has the latest state.

        Also assert that the snapshots that were kept earlier have not changed.
        """
        while not self.mirror.is_current or self.wire:
            self.ask()
            self.serve()
            self.receive()
        assert dict(self.mirror.tree()) == self.history[self.tree.zxid]
        assert not self.mirror._visited  # it would grow with each new znode
        for tree, was in self.kept:
            assert dict(tree) == was


@pytest.mark.parametrize("piecemeal", [False, True], ids=["one watch", "many watches"])
@pytest.mark.parametrize("seed", range(10))
def test_every_state_is_that_of_one_moment_and_the_last_is_found(seed, piecemeal):
    world = MirroredServer(seed, piecemeal=piecemeal)
    deal = world.random
    steps = [world.write, world.ask, world.ask, world.serve, world.serve, world.receive]
    for _ in range(400):
        deal.choice(steps)()
        if deal.random() < 0.005:
            world.connect()
        if deal.random() < 0.01:
            world.settle()
    world.settle()


def test_znodes_that_change_in_every_round_trip_do_not_hold_up_the_states_for_good():
    # Each of the two would spoil the cut that lacks it (rule 4 of `mirror`), unless every pass
    # reads both.
    world = MirroredServer(0)
    world.put("/r", "/r/a", "/r/b")
    world.settle()
    world.put("/r/a")
    world.receive()
    before = world.mirror.published
    for _ in range(20):
        world.read_while_these_change("a", "b")
    assert world.mirror.published > before


def test_a_znode_that_spoiled_a_snapshot_is_reread_only_while_it_keeps_changing():
    world = MirroredServer(0)
    world.put("/r", "/r/1", "/r/2", "/r/3", "/r/4", "/r/5")
    world.settle()
    world.put("/r/1", "/r/2")
    while world.wire:
        world.receive()
    assert world.read_while_these_change("3", "5") == {"1", "2"}
    assert world.read_while_these_change("3", "1", "2") == {"3", "5"}
    assert world.read_while_these_change("4", "5") == {"1", "2", "3"}
    assert world.read_while_these_change("1", "2") == {"4", "5"}


def test_the_children_of_a_root_that_was_made_anew_are_found():
    # The one-time watches went with the old root, so no event would announce the children.
    world = MirroredServer(0, piecemeal=True)
    world.put("/r")
    world.settle()
    world.tree.delete("/r")
    world.put("/r", "/r/a")
    world.settle()
    assert list(world.mirror.tree()) == ["/", "/a"]


def test_a_znode_that_came_and_went_is_not_read():
    world = MirroredServer(0)
    world.put("/r")
    world.settle()
    world.put("/r/a")
    world.tree.delete("/r/a")
    world.remember()
    while world.wire:
        world.receive()
    assert world.read_while_these_change() == {""}


@pytest.mark.parametrize(
    ("path", "is_read"), [("/zookeeper", False), ("/zookeeper/a", False), ("/zookeepers", True)]
)
def test_a_mirror_ignores_the_events_of_the_hidden_subtree(path, is_read):
    mirror = Mirror(is_deep=True, has_data=True, hidden="/zookeeper")
    mirror.begin()
    mirror.found(mirror.next_read(), 1, client.Stat(*[0] * 11), b"", None)
    mirror.change(EventType.NODE_DATA_CHANGED, path)
    assert mirror.has_reads is is_read


class NumberingServer(MirroredServer):
    """A model of a server whose watch events carry zxids.

    While `together` is set, all events carry that zxid, as the events of one transaction do.
    """

    together = None

    def deliver(self, event, path, zxid):
        change = EventType(event), path.decode()[2:] or "/", self.together or zxid
        self.wire.append(lambda: self.mirror.change(*change))

    def check(self):
        pass

    def round_trip(self, meanwhile):
        while self.mirror.has_reads:
            self.ask()
        meanwhile()
        self.read_while_these_change()


@pytest.mark.parametrize("name", ["lock-{:010d}", "member-{}", "job-{}/part"])
def test_new_names_that_live_for_less_than_a_round_trip_do_not_hold_up_the_states(name):
    world = NumberingServer(0)
    numbers = count(1)

    def pass_on():
        for path in reversed([path for path, _ in world.tree.items("/r/busy")][1:]):
            world.tree.delete(path)
        new = f"/r/busy/{name.format(next(numbers))}"
        world.put(new.removesuffix("/part"), *([new] if "/" in name else []))

    world.put("/r", "/r/busy", "/r/rate")
    world.settle()
    for _ in range(3):
        world.round_trip(pass_on)
    world.put("/r/rate")
    for _ in range(2 * PATIENCE + 4):
        world.round_trip(pass_on)
        tree = world.mirror.tree()
        assert all(path.rpartition("/")[0] in ("", *tree) for path in tree), "an orphan"
    assert tree["/rate"].data == world.tree["/r/rate"].data
    world.settle()


def test_a_transaction_that_replaces_znodes_is_not_split_for_the_sake_of_a_state():
    world = NumberingServer(0)
    numbers = count(1)

    def release():
        world.together = number = next(numbers)
        world.put(f"/r/file-{number}")
        world.tree.delete(f"/r/file-{number - 1}")
        world.remember()

    world.put("/r", "/r/file-0")
    world.settle()
    for _ in range(10):
        world.round_trip(release)
        assert len(world.mirror.tree().children()) == 1
    assert world.mirror.starved > PATIENCE


def test_a_time_in_a_name_is_no_sequence_number():
    assert is_sequential("/a/lock-0000000012")
    assert not is_sequential("/a/release-1798280000")


class ClosingServer(MirroredServer):
    """A server model that sends no events of znodes named "closed", and refuses to read them."""

    def __init__(self, seed):
        super().__init__(seed)
        self.mirror = Mirror(is_deep=True, has_data=True, sight=Sight(relists=True))
        self.connect()

    def deliver(self, event, path, zxid):
        if not path.endswith(b"closed"):
            super().deliver(event, path, zxid)

    def release(self):
        """Create some znodes that the client may not read, then list all of them in /r/name's data.

        A mirror that shows the later write must know of the earlier ones too. So the method `check`
        asserts that the mirror reports each znode in its copy of the list as unreadable.
        """
        for folder in self.random.sample(("/r", "/r/a", "/r/b", "/r/c"), 2):
            if self.tree[folder].data:
                self.tree.put(folder, b"")
            self.tree.put(f"{folder}/closed", b"")
        closed = [path[2:] for path, _ in self.tree.items("/r") if path.endswith("closed")]
        self.tree.put("/r/name", " ".join(closed).encode())

    def serve(self):
        if not self.requests:
            return
        _, read = self.requests[0]
        zxid = self.tree.zxid
        if read.need == Need.COUNT:
            total = len(list(self.tree.items("/r"))) - 1
            self.wire.append(lambda: self.mirror.counted(read, zxid, total))
        elif read.path.endswith("closed") and f"/r{read.path}" in self.tree:
            self.wire.append(lambda: self.mirror.unreadable.add(read.path))
            self.wire.append(lambda: self.mirror.missing(read, zxid))
        else:
            super().serve()
            return
        self.requests.popleft()

    def check(self):
        if self.mirror.published:
            named = self.mirror.tree()["/name"].data.decode().split()
            assert set(named) <= self.mirror.unreadable


@pytest.mark.parametrize("few", [0, 32], ids=["counted", "listed"])
@pytest.mark.parametrize("seed", range(20))
def test_a_snapshot_reports_the_unreadable_znodes_created_by_its_transactions(
    seed, few, monkeypatch
):
    monkeypatch.setattr("coord.client._watches.mirror.FEW_FOLDERS", few)
    world = ClosingServer(seed)
    for path in ("/r", "/r/a", "/r/b", "/r/c", "/r/name"):
        world.tree.put(path, b"c" if path == "/r/c" else b"")  # a file that becomes a folder
    for _ in range(400):
        world.random.choice([world.ask, world.serve, world.receive])()
        if world.random.random() < 0.1:
            world.write(("/a/x", "/a/y", "/b/x", "/b/x/1"))
        if world.random.random() < 0.01:
            world.release()
    while not world.mirror.is_current or world.wire:
        world.ask()
        world.serve()
        world.receive()
    assert world.mirror.tree()["/name"].data == world.tree["/r/name"].data
