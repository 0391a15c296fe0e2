"""A run of watchers under random writes, broken connections, expiries and silent servers.

    python -m tests.client.support.fault_runs watchers --rounds 100

Every state of a subtree that a watcher yields must be one that the servers had. `zk.events` must
deliver every event, in order, unless it reports a gap. At the end every watcher must have the final
state. With every third seed, the servers support no recursive watches, and `zk.events` is left out.
"""

from collections import Counter
from collections.abc import Callable
from typing import Any

import attrs
import trio

from coord import client
from coord.base.wire.numbers import AddWatchMode, EventType, OpCode
from coord.base.wire.requests import AddWatchRequest
from coord.client._session.listeners import EVENTS_MAX
from coord.client._watches.watches import Iteration
from coord.core.operations.sessions import AttachRequest
from tests.client.support.fake_znodes import TIMEOUT_MS, FakeZnodes
from tests.client.support.fault_injection import FaultRun
from tests.operations.server import MachineClient

ROOT = "/t"
NAMES = ("", "/a", "/b", "/a/x", "/a/y", "/a/x/1", "/a/x/2", "/b/x", "/b/y", "/b/z", "/c", "/d")
PATHS = tuple(ROOT + name for name in NAMES)
MARKS_MAX = 4 * len(PATHS)
"""The most bookkeeping entries that the client's mirror of these znodes may keep.

That is one for each znode and kind of read, and some to spare.
"""

State = dict[str, tuple[bytes, int, int, int]]
"""A state of the subtree: (data, czxid, mzxid, pzxid) by path below `ROOT`."""


def state_of(tree: client.Tree) -> State:
    return {
        path: (znode.data, znode.stat.czxid, znode.stat.mzxid, znode.stat.pzxid)
        for path, znode in tree.items()
    }


class EveryState(MachineClient):
    """Records every event in the fake ensemble's subtree `ROOT`, and the state after each."""

    def __init__(self, tree: FakeZnodes) -> None:
        super().__init__(tree, tree.attach(AttachRequest(0, b"", TIMEOUT_MS)))
        self.tree = tree
        self.states: dict[int, State] = {}
        self.places: dict[tuple[int, int, str], int] = {}
        """Maps a watch event's (zxid, kind, path) to its position in the order of all events."""
        self.ask(OpCode.ADD_WATCH, AddWatchRequest(ROOT, AddWatchMode.PERSISTENT_RECURSIVE))

    def deliver(self, event: int, path: bytes, zxid: int) -> None:
        self.places[zxid, event, path.decode()] = len(self.places)
        self.states[zxid] = self.state()

    def state(self) -> State:
        return {
            path[len(ROOT) :] or "/": (node.data or b"", node.czxid, node.mzxid, node.pzxid)
            for path, node in self.tree.items(ROOT)
        }

    def state_at(self, zxid: int) -> State:
        last = max((each for each in self.states if each <= zxid), default=0)
        return self.states.get(last, {})


@attrs.define(eq=False)
class StateWitness:
    """Consumes one watch at its own pace, and tells whether the watch is up to date.

    The watch is on one znode, on its children, or on the whole subtree. For a subtree, each yielded
    state is checked too.
    """

    name: str
    source: Iteration[Any]
    recorder: EveryState
    pause: Callable[[], float]
    report: Counter[str]
    began: trio.Event = attrs.field(factory=trio.Event)
    last: Any = None

    async def watch(self) -> None:
        async with self.source:
            async for item in self.source:
                self.report["items"] += 1
                self.see(item)
                self.began.set()
                await trio.sleep(self.pause())

    def measure(self) -> None:
        """Assert that the client buffers only a bounded amount for this consumer."""
        items = getattr(self.source, "_cache", self.source)
        feed = getattr(items, "_feed", None) or getattr(items, "_record", None)
        if feed is not None:
            kept = len(feed.mirror._needs) + len(feed.mirror._news) + len(feed.mirror._hot)
            assert kept <= MARKS_MAX, f"{self.name}: {kept} marks"
        events = getattr(feed, "events", None) or getattr(items, "_stream", None)
        assert events is None or len(events._changes) <= EVENTS_MAX + 1

    def see(self, item: Any) -> None:
        self.last = item
        if isinstance(item, client.Tree):
            assert state_of(item) == self.recorder.state_at(item.zxid), f"{self.name}: {item}"

    def is_up_to_date(self) -> bool:
        tree, last = self.recorder.tree, self.last
        if isinstance(last, client.Tree):
            return state_of(last) == self.recorder.state()
        if isinstance(last, client.Znode):
            return f"{ROOT}/a" in tree and last.stat.mzxid == tree[f"{ROOT}/a"].mzxid
        if isinstance(last, list):
            return f"{ROOT}/b" in tree and last == tree.names(f"{ROOT}/b")
        return (ROOT + self.name[-2:]) not in tree


@attrs.define(eq=False)
class EventWitness(StateWitness):
    """Consumes a stream of watch events, and checks that each comes once and in order.

    Events may be missing only where the client has reported a gap. The order of synthetic events,
    which the client makes up to fill a gap, is not checked.
    """

    place: int = -1
    is_gap: bool = True
    """Whether events may be missing before the next one."""
    resynced_at: int = -1
    known: dict[str, int] = attrs.field(factory=dict)
    """The mzxid of each znode, as a program would know it from these events alone."""

    def see(self, item: Any) -> None:
        if isinstance(item, client.Resynced):
            self.report["gaps"] += item.gap
            self.is_gap = True
            self.resynced_at = len(self.recorder.places)
            return
        if not item.is_synthetic:
            place = self.recorder.places[item.zxid, item.kind, item.path]
            is_next = place > self.place if self.is_gap else place == self.place + 1
            assert is_next, f"{self.name}: event {place} after {self.place}"
            self.place, self.is_gap = place, False
        self.believe(item)

    def believe(self, event: client.Event) -> None:
        """Update the mzxids in `known` from a watch event.

        With `zk.events(fill=True)`, the client adds synthetic events for changes that it missed.
        For such a stream, assert that a create, update or delete is not in `known` already.
        """
        known = self.known.get(event.path)
        if event.kind == EventType.NODE_DELETED:
            self.known.pop(event.path, None)
            is_news = known is not None
        elif event.kind == EventType.NODE_CHILDREN_CHANGED:
            is_news = True
        else:
            self.known[event.path] = max(event.zxid, known or 0)
            is_created = event.kind == EventType.NODE_CREATED
            is_news = known is None if is_created else known is not None and event.zxid > known
        assert is_news or not self.name.startswith("filled"), f"{self.name}: {event} after {known}"

    def is_up_to_date(self) -> bool:
        if self.name.startswith("filled"):
            tree = self.recorder.tree
            return self.known == {path: tree[path].mzxid for path in PATHS if path in tree}
        count = len(self.recorder.places)
        return self.place == count - 1 or (self.is_gap and self.resynced_at == count)


@attrs.define(eq=False)
class Watchers(FaultRun):
    """A run that writes and injects faults, then checks that all watchers reach the last state."""

    witnesses: list[StateWitness] = attrs.field(factory=list)

    async def run(self) -> Counter[str]:
        if self.seed % 3 == 2:
            self.fake.unknown = {OpCode.ADD_WATCH}
        recorder = EveryState(self.fake.tree)
        async with trio.open_nursery() as nursery:
            for pause in (lambda: 0.0, lambda: self.chance.uniform(0, 2)):
                await nursery.start(self._watch, recorder, pause)
            async with trio.open_nursery() as disturbing:
                disturbing.start_soon(self.disturb)
                while trio.current_time() < self.seconds:
                    self._change()
                    for witness in self.witnesses:
                        witness.measure()
                    if self.chance.random() < 0.5:
                        await trio.sleep(self.chance.choice((0, 0.01, 0.1, 0.5, 2)))
            for _ in range(5000):
                late = [each.name for each in self.witnesses if not each.is_up_to_date()]
                if not late:
                    break
                await trio.sleep(0.1)
            assert not late, f"these do not know the last state: {late}"
            nursery.cancel_scope.cancel()
        return self.report

    async def _watch(
        self, recorder: EveryState, pause: Callable[[], float], task_status: trio.TaskStatus[None]
    ) -> None:
        async with (
            self.fake.connect(session_timeout=4) as zk,
            zk.cache(ROOT) as cache,
            trio.open_nursery() as nursery,
        ):
            sources: dict[str, Iteration[Any]] = {
                "states of /a": zk.watch(f"{ROOT}/a"),
                "names in /b": zk.watch_children(f"{ROOT}/b"),
                "tree": zk.watch_tree(ROOT),
                "cache": cache.states(),
            }
            if not self.fake.unknown:
                sources["events"] = zk.events(ROOT, recursive=True)
                sources["filled events"] = zk.events(ROOT, recursive=True, fill=True)
            for name, source in sources.items():
                cls = EventWitness if "events" in name else StateWitness
                witness = cls(name, source, recorder, pause, self.report)
                self.witnesses.append(witness)
                nursery.start_soon(witness.watch)
                await witness.began.wait()
            task_status.started()

    def _change(self) -> None:
        self.report["changes"] += 1
        tree, path = self.fake.tree, self.chance.choice(PATHS)
        if path in tree and not tree.names(path) and self.chance.random() < 0.4:
            tree.delete(path)
        elif path == ROOT or path.rpartition("/")[0] in tree:
            tree.put(path, b"%d" % tree.zxid)
