"""Tests that a recipe cleans up, by cancelling it at each of its Trio checkpoints in turn.

`leaves_nothing` cancels an attempt at its first checkpoint, then at its second, and so on until the
attempt completes. After each it asserts that no znode of a hold is left, and that the client holds
nothing. Finally another client must get the same hold without waiting.
"""

from collections.abc import Awaitable, Callable
from typing import Any

import trio

from coord import client
from coord.base.wire.numbers import OpCode
from tests.client.support.fake import Fake
from tests.client.support.waiting import Hold, leave, until_quiet

Attempt = Callable[[client.Client], Hold]
"""A function that returns the `async with` block under test, such as a lock, for a client."""

FOREIGNER = 99  # the owner of znodes that stand for another client's

CREATES = (OpCode.CREATE2, OpCode.MULTI)
"""The op codes with which recipes such as locks create their znodes."""


class CancelAt(trio.abc.Instrument):
    """Cancels a scope after the n-th scheduler step of `task`, or of any task if that is None."""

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
    """Enter `attempt`, stay for three checkpoints, and cancel at scheduler step `number`.

    Return whether the cancellation came before the block had ended. With `of_any_task`, the steps
    of all tasks count, also the servers', because background tasks may do the work.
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
    """Return the paths that must be gone once all recipes are released: ephemerals and leases.

    The znode of the lease recipe belongs to no session, so it is found by its name, `term-…`.
    """
    return [path for path, node in fake.tree.items() if node.owner or "/term-" in path]


def away_for_a_while(fake: Fake) -> None:
    """Make all servers unreachable for 0.3 s, and plan disconnects at the next create and multi."""
    for opcode in CREATES:
        fake.before(opcode, fake.cut)
    leave(fake, 0.3)


def at_each(mishap: str, *opcodes: OpCode) -> Callable[[Fake], None]:
    """Return a function that plans the fault `mishap` for the next request of each opcode."""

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
    """Cancel a recipe's block at each Trio checkpoint in turn; assert that no hold is left over.

    Return the number of attempts made. `cancelled_at` runs and cancels one attempt. `prepare` is
    called before each. If it creates another client's ephemeral znode, it must also schedule the
    deletion, because the check counts the znodes of all clients.
    """
    prepare(fake)
    async with attempt(zk):
        # Create the parents now. Otherwise the first attempts would, and no attempt would be
        # cancelled in its later steps.
        pass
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
        await zk.sync()  # afterwards, all requests of old connections have been applied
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
    """Create another client's ephemeral znode, and delete it after one second.

    A format field in `path` gets the parent's next sequence number.
    """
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
