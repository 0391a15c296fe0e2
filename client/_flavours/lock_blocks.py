"""The blocks of locks and leaderships, which need no Trio task as long as all goes as usual.

Callbacks in the Trio thread take the steps into the lock and out of it (`_requests.steps`). At
anything else, such as a retry, a cancellation, the end of a `timeout`, a loss or an error of the
body, a task takes over at the point that the block has reached. From then on it is a `Block` like
any other.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager
from typing import Any, Final

import trio
from outcome import Error, Value

from coord.client import Client, Held
from coord.client._base.diagnosis.self_deadlock import ASKER, Asker
from coord.client._flavours import bridge
from coord.client._flavours.bridge import Block, Body, BridgedCall, Tell
from coord.client._locks.queue.holding import HoldBlock
from coord.client._requests.steps import Run, Soon, Timers

Enter = Callable[[], AbstractAsyncContextManager[Any]]

_LOCKS: Final = frozenset({Client.lock, Client.write_lock, Client.read_lock, Client.lead})


def new_block(
    body: Body, enter: Enter, tells: tuple[Tell, Tell], asker: Asker, within: Sequence[Body]
) -> Block:
    """Return the block of a call, not yet started."""
    if getattr(enter, "func", None) in _LOCKS:
        return LockBlock(body, enter, tells, asker, within)
    return Block(body, enter, tells, asker, within)


class _Life(BridgedCall):
    """A bridged call that begins without a task."""

    block: LockBlock | None = None
    """The block, until a task takes over or the call ends."""

    def _send(self) -> None:
        self.thread.soon(self.context.run, self._begin)

    def stop(self) -> None:
        """Have a task cancel the block."""
        BridgedCall.stop(self)
        if self.block is not None:
            self.block.hand_over()

    def go_on(self, function: Callable[[], Awaitable[Any]]) -> None:
        """Run the rest of the call as a task."""
        self.block = None
        self._function = function
        self.thread.spawn(self._run, self.context)

    def end(self, outcome: Value[None] | Error) -> None:
        """End the call without a task."""
        self.block = None
        self._end(outcome)

    def _begin(self) -> None:
        ASKER.set(self._asker)
        self._attach()
        if self.block is not None:
            self.block.begin()


class LockBlock(Block):
    """The block of a lock or a leadership."""

    _life: _Life
    _soon: Soon
    _timers: Timers
    _limited: HoldBlock[Held] | None = None
    """The block, while a timer waits to cancel its entry."""
    _run: Run[Any] | None = None
    """The steps into the lock, and later those out of it."""
    _held: Held | None = None
    """The hold, while its body runs."""

    def _new_life(self, asker: Asker, within: Sequence[Body]) -> BridgedCall:
        life = self._life = _Life(self._body.thread, self._live, self._end, asker, within)
        life.block = self
        return life

    def begin(self) -> None:
        """Take the steps into the lock."""
        enter: Any = self._enter
        try:
            block = enter().unwrap()
        except BaseException as error:  # noqa: BLE001  (the caller raises it)
            self._life.end(Error(error))
            return
        self._enter = lambda: block
        client = enter.args[0]
        self._soon = client._calls.loop.soon
        self._timers = client._janitor.timers
        if block.limit is not None:
            self._limited = block
            self._timers.add(block.deadlines.cancel_at, self.hand_over)
        self._run = block.entry
        self._run.start(self._soon, self._on_entered)

    def hand_over(self) -> None:
        """Have a task go on with the block."""
        if (run := self._run) is not None:
            run.pause()
        is_leaving = self._is_entered and self._held is None
        self._stop_waiting()
        self._life.go_on(run.finish if run is not None and is_leaving else self._live)

    def _on_entered(self) -> None:
        assert self._run is not None
        held = self._run.result
        body = self._body
        if held is None or held._must_end or body.has_ended or body.has_vanished:
            self.hand_over()
            return
        if (block := self._limited) is not None:
            # The poller reads before timers run.
            if trio.current_time() >= block.deadlines.cancel_at:
                self.hand_over()
                return
            block.limit = None
            self._stop_waiting()
        self._held = held
        held._on_cancel = self._on_cancel
        body.then = self._leave
        if body.can_vanish:  # only a task notices that the loop was closed
            self._timers.add(trio.current_time() + bridge.LOOK_SECONDS, self.hand_over)
        self._begin_body(held)

    def _on_cancel(self) -> None:
        self._body.must_end()
        self.hand_over()

    def _stop_waiting(self) -> None:
        if self._limited is not None:
            self._limited = None
            self._timers.discard(self.hand_over)
        if (held := self._held) is not None:
            self._held = held._on_cancel = self._body.then = None
            if self._body.can_vanish:
                self._timers.discard(self.hand_over)

    def _leave(self) -> None:
        held = self._held
        if held is None or not self._body.has_returned:
            self.hand_over()
            return
        self._stop_waiting()
        self._body.let_go()
        self._run = Run(held._leaving(None))
        self._run.start(self._soon, self._on_left)

    def _on_left(self) -> None:
        assert self._run is not None
        if self._run.has_returned:
            self._life.end(Value(None))
        else:
            self.hand_over()
