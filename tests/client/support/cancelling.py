"""Cancel a scope at every checkpoint that its task comes to, one after the other.

`leaves_nothing` cancels at the first checkpoint, then at the second, and so on until the attempt
comes to its end; after each it demands that no znode of a hold is left, and that nothing is held.
At the end another client must get what is asked for without waiting.
"""

from collections.abc import Awaitable, Callable
from typing import Any

import trio

from coord import client
from coord.wire.numbers import OpCode
from tests.client.support.fake import Fake
from tests.client.support.waiting import Hold, leave, until_quiet

Attempt = Callable[[client.Client], Hold]
"""Makes what is tried, for one client."""

FOREIGNER = 99  # the session of somebody else's znodes

CREATES = (OpCode.CREATE2, OpCode.MULTI)
"""How the znodes of holds come to be."""


class CancelAt(trio.abc.Instrument):
    """Cancels a scope after the n-th step of a task; None: of whatever task, servers' included."""

    def __init__(self, number: int, scope: trio.CancelScope, task: Any) -> None:
        self._left = number
        self._scope = scope
        self._task = task

    def after_task_step(self, task: trio.lowlevel.Task) -> None:
        if self._task in (None, task):
            self._left -= 1
            if not self._left:
                self._scope.cancel()


async def cancelled_at(number: int, attempt: Hold, *, of_any_task: bool = False) -> bool:
    """Hold for three checkpoints, cancelled at the n-th step; return whether that came.

    of_any_task: servers' tasks included, for those in the background do the work.
    """
    task = None if of_any_task else trio.lowlevel.current_task()
    with trio.CancelScope() as scope:
        instrument = CancelAt(number, scope, task)
        trio.lowlevel.add_instrument(instrument)
        try:
            async with attempt:
                for _ in range(3):
                    await trio.lowlevel.checkpoint()
        finally:
            trio.lowlevel.remove_instrument(instrument)
    return scope.cancel_called


def ephemerals(fake: Fake) -> list[str]:
    return sorted(path for path, node in fake.tree.items() if node.owner)


def left_by_holds(fake: Fake) -> list[str]:
    """What must have gone when nothing is held: no session owns the terms of leases."""
    return [path for path, node in fake.tree.items() if node.owner or "/term-" in path]


def away_for_a_while(fake: Fake) -> None:
    """No server can be reached, now and when something is created."""
    for opcode in CREATES:
        fake.before(opcode, fake.cut)
    leave(fake, 0.3)


def at_each(mishap: str, *opcodes: OpCode) -> Callable[[Fake], None]:
    """Return what lets a mishap come at the next request of each of these kinds."""

    def arrange(fake: Fake) -> None:
        for opcode in opcodes:
            getattr(fake, mishap)(opcode)

    return arrange


MISHAPS: dict[str, Callable[[Fake], None]] = {
    "none": lambda fake: None,
    "the reply to the create is lost": at_each("drop_reply", *CREATES),
    "the create is late": at_each("defer_request", *CREATES),
    "the create is lost": at_each("drop_request", *CREATES),
    "a look at the children is lost": at_each("drop_reply", OpCode.GET_CHILDREN2),
    "the reply to the delete is lost": at_each("drop_reply", OpCode.DELETE),
    "nobody can be reached for a while": away_for_a_while,
}


async def leaves_nothing(
    fake: Fake,
    zk: client.Client,
    attempt: Attempt,
    mishap: str,
    *,
    prepare: Callable[[Fake], None] = lambda _fake: None,
    cancelled_at: Callable[[int, Hold], Awaitable[bool]] = cancelled_at,
) -> int:
    """Cancel an attempt at each of its checkpoints; return how many there were.

    prepare: is called before each; what a foreigner owns then must have gone when it is over.
    cancelled_at: how it is done.
    """
    prepare(fake)
    async with attempt(zk):
        pass  # makes the parents: else the first attempts do, and none is cancelled further on
    number, cancelled = 0, True
    while cancelled:
        number += 1
        prepare(fake)
        MISHAPS[mishap](fake)
        cancelled = await cancelled_at(number, attempt(zk))
        if mishap == "none":
            mine = (path for path, node in fake.tree.items() if node.owner == zk.session.id)
            assert list(mine) == [], f"cancelled at checkpoint {number}"
        fake.down = set()
        await trio.sleep(1)
        await zk.sync()  # whatever an old connection still carried is carried out by now
        fake.forget_mishaps()
        await until_quiet()
        assert left_by_holds(fake) == [], f"cancelled at checkpoint {number}"
        assert not zk.session.holds
    async with fake.connect() as other:
        with trio.fail_after(0.01):
            async with attempt(other):
                pass
    return number


def leaving_soon(fake: Fake, path: str) -> None:
    """Put a foreigner's znode there, and take it away after a second."""
    parent = path.rpartition("/")[0]
    for place in range(2, parent.count("/") + 2):
        ancestor = "/".join(parent.split("/")[:place])
        if ancestor not in fake.tree:
            fake.tree.put(ancestor, b"")
    numbered = path.format(fake.tree[parent].creates)
    fake.tree.put(numbered, b"", owner=FOREIGNER)

    async def leave_again() -> None:
        await trio.sleep(1)
        fake.tree.delete(numbered)

    fake.start_soon(leave_again)
