"""Common kinds of writes, and what the client must report if a request or its reply is lost."""

from collections.abc import Awaitable, Callable
from typing import Any

from coord import client
from coord.base.wire.numbers import OpCode
from coord.client import OPEN_ACL

UNKNOWN, EXISTS = client.OutcomeUnknown, client.NodeExists
MARKED = {"sequence": True, "marked": True}

Write = Callable[[client.Client], Awaitable[Any]]

SET, CREATE, DELETE = OpCode.SET_DATA, OpCode.CREATE2, OpCode.DELETE

WRITES: dict[str, tuple[OpCode, Write, object, object]] = {
    "set": (SET, lambda zk: zk.set("/a", b"2"), None, None),
    "set, a version": (SET, lambda zk: zk.set("/a", b"2", 0), UNKNOWN, None),
    "set, idempotent": (SET, lambda zk: zk.set("/a", b"2", 0, idempotent=True), None, None),
    "put": (SET, lambda zk: zk.put("/a", b"2"), None, None),
    "put, new": (CREATE, lambda zk: zk.put("/b/c", b"2"), None, None),
    "put many": (CREATE, lambda zk: zk.put_many([("/b", b"2")]), None, None),
    "create": (CREATE, lambda zk: zk.create("/b", b"2"), UNKNOWN, None),
    "create what is there": (CREATE, lambda zk: zk.create("/a", b"1"), EXISTS, EXISTS),
    "create, idempotent": (CREATE, lambda zk: zk.create("/b", b"2", idempotent=True), None, None),
    "create, ephemeral": (CREATE, lambda zk: zk.create("/b", b"2", ephemeral=True), None, None),
    "create, numbered": (CREATE, lambda zk: zk.create("/b-", b"2", sequence=True), UNKNOWN, None),
    "create, marked": (CREATE, lambda zk: zk.create("/b-", b"2", **MARKED), None, None),
    "delete": (DELETE, lambda zk: zk.delete("/a"), UNKNOWN, None),
    "delete, idempotent": (DELETE, lambda zk: zk.delete("/a", idempotent=True), None, None),
    "delete, recursive": (DELETE, lambda zk: zk.delete("/a", recursive=True), None, None),
    "ensure": (CREATE, lambda zk: zk.ensure_path("/b/c"), None, None),
    "permissions": (OpCode.SET_ACL, lambda zk: zk.set_acls("/a", OPEN_ACL, 0), UNKNOWN, None),
    "transaction": (OpCode.MULTI, lambda zk: transact(zk), UNKNOWN, UNKNOWN),
}
"""The tested writes by name: its op code, a function that sends it, and two expected outcomes.

The first outcome applies if the write was applied and its reply was lost, the second if the request
was lost. Each is a class of error, or None for success.
"""


async def transact(zk):
    async with zk.transaction() as both:
        both.set_data("/a", b"2")


async def outcome(write):
    """Await a write; return OutcomeUnknown or NodeExists if it raises that, and None on success."""
    try:
        await write
    except (client.OutcomeUnknown, client.NodeExists) as error:
        return type(error)
    return None


DONE = {
    OpCode.SET_DATA: (0, 1),
    OpCode.SET_ACL: (0, 1),
    OpCode.MULTI: (0, 1),
    OpCode.CREATE2: (1, 0),
    OpCode.DELETE: (0, None),
}
"""By op code, the expected tree after a test's write has been applied exactly once.

Each value is a pair: the number of new znodes beside the test's znode "/a", and the number of
changes to the data or ACL of "/a" (None if it is deleted).
"""


async def judge(fake, zk, lose, name):
    """Lose the request or reply of the write `name`, and check both its outcome and the znodes.

    `lose` names the method of `fake` that injects the loss.
    """
    opcode, write, if_done, if_not = WRITES[name]
    await zk.create("/a", b"1")
    getattr(fake, lose)(opcode)
    assert await outcome(write(zk)) is (if_not if lose == "drop_request" else if_done)
    await zk.sync()
    names = [each for each in await zk.get_children("/") if each not in ("a", "zookeeper")]
    stat = await zk.exists("/a")
    found = len(names), None if stat is None else stat.version + stat.aversion
    is_done = EXISTS not in (if_done, if_not) and (lose, if_not) != ("drop_request", UNKNOWN)
    assert found == (DONE[opcode] if is_done else (0, 0))
