"""Orders the tasks of one client that want the same lock.

The tasks stand in a *local queue* inside the process, from their call to the end of their block. A
`LocalWaiter` is one task's entry there. A *writer* wants the lock exclusively. A local waiter has
one of these states:

| state    | the task                                | next                                       |
| -------- | --------------------------------------- | ------------------------------------------ |
| outside  | is new, is about to return, or has left | admitted if rule 2 allows it, else waiting |
| waiting  | waits locally                           | admitted, by `LocalQueue.move_up`          |
| admitted | may send its create                     | joining, by `note_sent`; a reader: queued  |
| joining  | is a writer whose create is unanswered  | queued, by `note_joined`                   |
| queued   | waits in the queue at the servers       | entered, by `enter`                        |
| entered  | runs its block: it has its *turn*       | outside, by `leave`                        |
| recalled | is a writer that must delete its znodes | outside, by `returning`                    |

`leave` ends any state. From admitted, joining and queued, `LocalQueue.recall` leads to recalled,
and `returning` to outside. A create that had to wait for the connection skips joining. A task
without a queue at the servers enters as soon as it is admitted, and an upgrade enters from outside.

1. No task enters while an exclusive block of its local queue is open. The servers' queue does not
   ensure that, because a thread that has lost its lock runs on. `LocalWaiter.enter` decides this.
   A reader's upgrade bypasses the local queue, so it gets an error instead. Its block is exclusive.
2. The local queue admits tasks in the order in which they asked, and writers only up to a limit:
   see `writer_limit` and `writer_budget`. A task is admitted once those that it must not pass have
   sent their creates.
3. The local queue can *recall* writers: they delete their znodes, and wait locally again in their
   order. It recalls all when the session has expired or the lock is jammed, and some at a quota. If
   a writer must rejoin for Curator's sake, it recalls those behind that one.
4. If rule 1 refuses a task, the local queue recalls all writers, and admits nobody until the open
   block has ended. A thread that hangs after `coord unlock` therefore blocks no other client.
5. If a writer times out at the limit, the oldest waiting tasks would join with no time left. So the
   next is the oldest that can still wait as long as that writer did, or else the newest. A task
   without a timeout is never passed.

A task that would certainly wait for itself gets an error. If a deadlock is only possible, as when
the holder's child task asks for the same lock, the task waits and a warning names both.
"""

import logging
import math
from collections import OrderedDict
from collections.abc import Callable, Iterator
from typing import Final, Literal, get_args

import trio

from coord.client._base.diagnosis import standstill
from coord.client._base.diagnosis.self_deadlock import ASKER, PARENTS, Asker, TrioAsker, note_parent
from coord.client._base.errors import WouldDeadlock
from coord.client._connection.pipeline import Pending
from coord.client._locks.queue.writer_budget import WriterBudget
from coord.client._locks.queue.writer_limit import WriterLimit
from coord.client._requests.steps import Flag, Run, Steps, Timers
from coord.client._requests.waiting import WaitOver, as_taken

State = Literal["outside", "waiting", "admitted", "joining", "queued", "entered", "recalled"]

_NOBODY: Final[dict[State, int]] = dict.fromkeys(get_args(State), 0)

_log = logging.getLogger("coord.client.recipes.lines")


def _warn_of_wait(path: str, holder: Asker, waiter: Asker) -> None:
    if holder.who is waiter.who:
        _log.warning(
            "possible deadlock: %s waits for %s, which it holds itself in a block that it has"
            " left open. Locks are not reentrant: leave that block first, or from another thread"
            " or task",
            waiter.describe(),
            path,
        )
    else:
        _log.warning(
            "possible deadlock: %s waits for %s, which is held by %s. If the holder waits for"
            " this waiter, neither goes on: pass the hold to the waiter instead of acquiring it"
            " again",
            waiter.describe(),
            path,
            holder.describe(),
        )


class LocalQueue:
    """The tasks of one client that hold one lock or wait for it."""

    def __init__(self, path: str, budget: WriterBudget) -> None:
        self.path = path
        self.budget = budget
        self.members: dict[LocalWaiter, None] = {}
        """The local waiters in all states, in order of arrival."""
        self.waiting: OrderedDict[LocalWaiter, None] = OrderedDict()
        """The members that wait locally, in the order in which they will be admitted."""
        self.writers: list[LocalWaiter] = []
        """The writers from their admission on, in that order."""
        self.count = _NOBODY.copy()
        """How many members are in each state. The count of "outside" means nothing."""
        self.turn_period = -2
        """The budget's period in which a writer has last ended a turn."""
        self.exclusive_blocks = 0
        """How many exclusive blocks are open."""
        self.acceptances = 0
        """How often the servers have queued a member, or have let it hold."""
        self.join_ended: trio.Event | None = None
        """The event of `next_outcome`; None if nobody waits."""
        self.has_lost_holder = False
        """Whether an exclusive block is known to run on without the lock (rule 4)."""
        self.is_unsorted = False
        """Whether a member has returned to the end of `waiting`."""
        self.waste_check: Pending | None = None
        """The latest listing for a cancelled waiter. One at a time suffices to see a jam."""
        self._may_fill_quota = False
        """Whether it has had several writers since a quota last reduced them to one."""
        self.writer_limit = WriterLimit()
        self.by_asker: dict[int, list[LocalWaiter]] = {}
        """The members indexed by task or thread, to avoid scanning thousands of waiters."""
        self.watching: trio.CancelScope | None = None
        self.notes: dict[str, list[str]] = {}

    def can_admit(self, waiter: LocalWaiter) -> bool:
        """Whether a task may join the servers' queue, if no other is waiting ahead of it."""
        if self._is_closed or self.count["joining"] >= self.writer_limit.joining:
            return False
        if not waiter.is_writer:
            # A single try reads the queue before it joins, and no reader is refused for that.
            last = self.writers[-1] if self.writers else None
            return last is None or last.state != "admitted" or last.is_single_try
        if waiter.is_single_try:
            return not self.writers
        return not self.count["admitted"] and not self.is_full

    @property
    def _is_closed(self) -> bool:
        return self.has_lost_holder or self.count["recalled"] > 0

    @property
    def has_certain_holder(self) -> bool:
        """Whether one of its tasks is in its block, with a hold that is certain to be valid."""
        if not self.count["entered"]:
            return False
        return any(each.seconds_left and each.seconds_left() > 0 for each in self.members)

    @property
    def has_open_block(self) -> bool:
        """Whether one of its tasks is in its block, even if it has lost its hold."""
        return self.count["entered"] > 0 and any(each.seconds_left for each in self.members)

    @property
    def is_joining(self) -> bool:
        """Whether one of its tasks waits for the servers to queue it, let it hold, or refuse it."""
        # A task that wants a lease has entered here long before it has the lease.
        is_acquiring = self.count["entered"] > 0 and not self.has_open_block
        return is_acquiring or self.count["admitted"] + self.count["joining"] > 0

    def next_outcome(self) -> trio.Event:
        """Return an event that is set when a task has joined, has got its hold, or has left."""
        if self.join_ended is None:
            self.join_ended = trio.Event()
        return self.join_ended

    def end_join(self) -> None:
        """Wake the inquiries that wait for `next_outcome`, if any."""
        if self.join_ended is not None:
            self.join_ended.set()
            self.join_ended = None

    @property
    def is_moving(self) -> bool:
        """Whether one of its writers has recently ended a turn."""
        return self.turn_period >= self.budget.period - 1

    def note_time(self, now: float) -> None:
        """Let the writer limit and the budget forget what is over."""
        self.writer_limit.note_time(now)
        self.budget.note_time(now)

    @property
    def is_full(self) -> bool:
        """Whether the writer limit or the client's budget allows no further writer."""
        if not self.writers:
            return False
        if len(self.writers) >= self.writer_limit.writers:
            return True
        return not self.budget.has_room(self.path, is_moving=self.is_moving)

    def admit(self, waiter: LocalWaiter) -> None:
        """Let a task join the servers' queue."""
        waiter.become("admitted")
        if waiter.is_writer:
            self.writers.append(waiter)
            if len(self.writers) > 1:
                self._may_fill_quota = True
                self._tell_budget()

    def dismiss(self, waiter: LocalWaiter) -> None:
        """Put a task outside, from any state."""
        if waiter.state == "waiting":
            del self.waiting[waiter]
        elif waiter in self.writers:
            self.writers.remove(waiter)
            if self.writers:
                self._tell_budget()
        waiter.become("outside")

    def _tell_budget(self) -> None:
        self.budget.note_writers(self.path, len(self.writers) - 1, is_moving=self.is_moving)

    def move_up(self) -> None:
        """Admit waiting tasks in order, up to the first that must wait."""
        if self.is_unsorted and not self._is_closed:
            self.is_unsorted = False
            for each in self.members:
                if each.state == "waiting":
                    self.waiting.move_to_end(each)
        while self.waiting and self.can_admit(next(iter(self.waiting))):
            waiter = self.waiting.popitem(last=False)[0]
            self.admit(waiter)
            waiter.wake()

    def prefer_lasting(self, until: float) -> None:
        """Put the oldest waiter first that waits until that time, or else the newest (rule 5)."""
        newest = next(reversed(self.waiting))
        chosen = next((each for each in self.waiting if each.until >= until), newest)
        self.waiting.move_to_end(chosen, last=False)

    def recall(self, *, keep: int = 0) -> None:
        """Have the writers behind the first `keep` leave the servers' queue (rule 3)."""
        for each in self.writers[keep:]:
            if each.state != "entered":
                each.become("recalled")
                each.wake()

    def note_wasted_turn(self) -> None:
        """Record that a cancelled writer was first in the queue. In a jam, recall all."""
        if self.writer_limit.note_wasted_turn(trio.current_time()):
            self.recall()

    def make_room(self) -> bool:
        """Recall writers after a refusal by a quota; return False if they are not its cause."""
        if self.count["recalled"]:
            return True  # their deletes are under way
        if not self._may_fill_quota:
            return False
        keep = self.writer_limit.note_quota(len(self.writers), trio.current_time())
        self._may_fill_quota = keep > 1
        self.recall(keep=keep)
        return True

    async def watch(self, scope: trio.CancelScope) -> None:
        """Warn, once per holder, if a holder seems to wait for a task behind it."""
        with scope:
            while True:
                before = set(self.members)
                await trio.sleep(standstill.PATIENCE_SECONDS)
                for holder, waiter in self._suspects(before):
                    holder.is_named = True
                    _warn_of_wait(self.path, holder.asker, waiter.asker)

    def _suspects(self, waiters: set[LocalWaiter]) -> Iterator[tuple[LocalWaiter, LocalWaiter]]:
        """Yield the pairs of a holder and a waiter that may be deadlocked with each other.

        A holder may depend on a task that it has started, and on any if it waits for a thread.
        """
        # For readers and for writers: the next waiter behind, by each of its parents and by None.
        behind: dict[bool, dict[int | None, LocalWaiter]] = {False: {}, True: {}}
        for waiter in reversed(self.members):
            if (
                waiter.state == "entered"
                and not waiter.is_named
                and (later := behind[waiter.is_writer])
            ):
                if child := later.get(id(waiter.asker.who)):
                    yield waiter, child
                elif waiter.asker.waits_for_a_thread():
                    yield waiter, later[None]
            if waiter in waiters:
                keys = dict.fromkeys((None, *waiter.parents), waiter)
                behind[True].update(keys)
                behind[False].update(keys if waiter.is_writer else ())


class LocalWaiter:
    """One task in a local queue, also while it holds: until `leave` or the end of a `with`."""

    def __init__(
        self,
        by_path: dict[str, LocalQueue],
        path: str,
        asker: Asker,
        until: float,
        *,
        is_writer: bool,
    ) -> None:
        self._by_path = by_path
        self.local_queue = by_path[path]
        self.asker = asker
        self.until = until
        """When its wait ends; minus infinity for a single try."""
        self.has_followed = bool(self.local_queue.members)
        """Whether it has asked behind another task. Only then does its turn say much of a jam."""
        is_timed = self.has_followed or -math.inf < until < math.inf
        self._asked_at = trio.current_time() if is_timed else 0.0  # a free lock needs no clock
        self.is_writer = is_writer
        self.state: State = "outside"
        self.news: Flag | None = None
        """The flag that the task waits for. An admission and a recall set it."""
        self.seconds_left: Callable[[], float] | None = None
        """How long the task's hold is certain; None outside its block."""
        self.is_named = False
        """Whether the log has said that another task waits for it."""
        self.parents = PARENTS.get()
        self.local_queue.members[self] = None
        self.local_queue.by_asker.setdefault(asker.key, []).append(self)

    @property
    def notes(self) -> dict[str, list[str]]:
        """What the tasks in this local queue pass on to each other, until it is empty."""
        return self.local_queue.notes

    @property
    def is_single_try(self) -> bool:
        """Whether the task does not wait for others."""
        return self.until == -math.inf

    @property
    def is_recalled(self) -> bool:
        """Whether the task must leave the servers' queue, and go through `returning`."""
        return self.state == "recalled"

    def become(self, state: State) -> None:
        """Change the state, and the local queue's counts with it."""
        count = self.local_queue.count
        count[self.state] -= 1
        count[state] += 1
        self.state = state

    def wake(self) -> None:
        """End the task's current wait."""
        if self.news is not None:
            self.news.set()

    def waiting(self, timers: Timers) -> Steps[None]:
        """Wait locally for the admission. Raise WaitOver, or WouldBlock for a single try."""
        local_queue = self.local_queue
        self.become("waiting")
        local_queue.waiting[self] = None
        local_queue.note_time(trio.current_time())
        local_queue.move_up()
        if self not in local_queue.waiting:
            return
        if self.is_single_try:
            raise trio.WouldBlock(
                f"another thread or task of this client holds or waits for {local_queue.path}:"
                " try later, or pass a longer timeout"
            )
        self.news = Flag()
        yield from timers.waiting(self.news, self.until)
        if self in local_queue.waiting:
            raise WaitOver

    def returning(self, timers: Timers) -> Steps[None]:
        """Wait for a new admission, ahead of the tasks that have asked later."""
        local_queue = self.local_queue
        local_queue.dismiss(self)
        local_queue.is_unsorted = bool(local_queue.waiting)
        return self.waiting(timers)

    def make_room(self) -> bool:
        """Call `LocalQueue.make_room` for this lock, or else for one that the task holds."""
        of_asker = [each for each in self._by_path.values() if self.asker.key in each.by_asker]
        return self.local_queue.make_room() or any(each.make_room() for each in of_asker)

    def note_sent(self) -> None:
        """Admit the next task, whose create will follow this task's."""
        if self.state == "admitted":
            self.become("joining" if self.is_writer else "queued")
        self.local_queue.move_up()

    def note_joined(self) -> None:
        """Record that the task's znode is in the servers' queue."""
        if not self.is_recalled:
            self.become("queued")
        self.local_queue.acceptances += 1
        self.local_queue.end_join()
        self.local_queue.move_up()

    def enter(self) -> bool:
        """Open the task's block; return False if it must go through `returning` (rules 1 and 4)."""
        local_queue = self.local_queue
        if local_queue.exclusive_blocks:
            local_queue.has_lost_holder = True
            local_queue.recall()
            return False
        if self.is_recalled:
            return False
        self.become("entered")
        if self.is_writer:
            local_queue.exclusive_blocks += 1
            local_queue.writer_limit.note_entry()
        return True

    def note_hold(self, seconds_left: Callable[[], float]) -> None:
        """Record that the servers have granted the task its hold."""
        self.seconds_left = seconds_left
        self.local_queue.acceptances += 1
        self.local_queue.end_join()

    def end_turn(self, *, is_cancelled: bool) -> None:
        """Record how a writer's body has ended. A jam recalls all (rule 6 of `writer_limit`)."""
        local_queue = self.local_queue
        now = trio.current_time()
        local_queue.note_time(now)  # a batch has no new callers that would do it
        if local_queue.writer_limit.note_body(
            self._asked_at, now, len(local_queue.writers), is_cancelled=is_cancelled
        ):
            local_queue.recall()

    def upgraded(self) -> LocalWaiter:
        """Return a second local waiter for a reader's exclusive block, which needs no admission."""
        if self.local_queue.exclusive_blocks:
            raise WouldDeadlock(
                "upgrade() cannot begin, because an exclusive block of this client has lost the"
                " lock and still runs: leave the read lock, then take zk.write_lock()"
            )
        inner = LocalWaiter(
            self._by_path, self.local_queue.path, self.asker, math.inf, is_writer=True
        )
        inner.become("entered")
        inner.is_named = True  # the warnings name the reader
        self.local_queue.exclusive_blocks += 1
        return inner

    def give_up(self) -> None:
        """Leave the local queue after an error has ended the wait in the servers' queue."""
        local_queue = self.local_queue
        is_at_limit = local_queue.writer_limit.is_shared and local_queue.is_full
        if (
            is_at_limit
            and local_queue.waiting
            and self in local_queue.writers
            and not self.is_single_try
        ):
            now = trio.current_time()
            if now >= self.until:
                local_queue.prefer_lasting(now + self.until - self._asked_at)
        self.leave()

    def __enter__(self) -> LocalWaiter:
        return self

    def __exit__(self, *_exception: object) -> None:
        self.leave()

    def leave(self) -> None:
        """Leave the local queue, and admit the next task."""
        local_queue = self.local_queue
        del local_queue.members[self]
        self.seconds_left = None  # or only the garbage collector would free the hold
        if self.state != "waiting":
            local_queue.end_join()
        if self.is_writer and self.state == "entered":
            local_queue.exclusive_blocks -= 1
            local_queue.has_lost_holder = False
            local_queue.turn_period = local_queue.budget.period
        local_queue.dismiss(self)
        local_queue.move_up()
        local_queue.by_asker[self.asker.key].remove(self)
        if not local_queue.by_asker[self.asker.key]:
            del local_queue.by_asker[self.asker.key]
        if not local_queue.members:
            del self._by_path[self.local_queue.path]
            if local_queue.watching is not None:
                local_queue.watching.cancel()


class LocalQueues:
    """The local queues of one client, by path. An empty one is removed."""

    def __init__(self, timers: Timers, is_connected: Callable[[], bool]) -> None:
        self._timers = timers
        self._is_connected = is_connected
        self._by_path: dict[str, LocalQueue] = {}
        self._budget = WriterBudget()

    async def take(
        self, path: str, *, alone: bool, wait: bool, until: float = math.inf
    ) -> LocalWaiter:
        """Enter a local queue. With `alone`, wait until earlier tasks with `alone` have left.

        Raises RuntimeError when this task would wait for itself. Raises WouldBlock instead of
        waiting without `wait`, and WaitOver at the time `until`.
        """
        steps = self.taking(path, alone=alone, until=until if wait else -math.inf)
        waiter = await Run(steps).finish()
        waiter.enter()  # without a queue at the servers, the writer limit stays at one
        return waiter

    def find(self, path: str) -> LocalQueue | None:
        """Return the local queue for `path`, if a task stands in it."""
        return self._by_path.get(path)

    def make_room(self, path: str) -> bool:
        """Call `LocalQueue.make_room`, if there is a local queue for `path`."""
        return path in self._by_path and self._by_path[path].make_room()

    def taking(self, path: str, *, alone: bool, until: float) -> Steps[LocalWaiter]:
        """Join a local queue, and wait for the admission. The errors are those of `take`."""
        wait = until > -math.inf
        asker = ASKER.get(None) or TrioAsker(trio.lowlevel.current_task())
        local_queue = self._by_path[path] = self._by_path.get(path) or LocalQueue(
            path, self._budget
        )
        of_asker = local_queue.by_asker.get(asker.key)
        if wait and of_asker and any(asker.stops(each.asker) for each in of_asker):
            raise RuntimeError(
                f"this thread or task already holds {path} and would wait for itself. Locks are"
                " not reentrant: use the hold that it has"
            )
        if wait and local_queue.members and local_queue.watching is None:
            local_queue.watching = trio.CancelScope()
            trio.lowlevel.spawn_system_task(local_queue.watch, local_queue.watching)
        waiter = LocalWaiter(self._by_path, path, asker, until, is_writer=alone)
        if not local_queue.waiting and local_queue.can_admit(waiter):
            local_queue.admit(waiter)
        else:
            try:
                yield from waiter.waiting(self._timers)
            except BaseException as error:
                waiter.leave()
                # An inquiry begins a step later, when that holder may have left already.
                if isinstance(error, trio.WouldBlock) and self._is_surely_held(local_queue):
                    raise as_taken(error) from None
                raise
        note_parent(asker.who)
        return waiter

    def _is_surely_held(self, local_queue: LocalQueue) -> bool:
        return local_queue.has_certain_holder and self._is_connected()
