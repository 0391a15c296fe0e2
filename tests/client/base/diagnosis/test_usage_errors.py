"""The errors for common mistakes in using the client, with Trio, asyncio and threads.

Most of the errors show the right way to write the call.
"""

import ast
import asyncio  # noqa: TID251
import inspect
import warnings
from collections.abc import AsyncIterable, Iterable
from contextlib import AbstractAsyncContextManager, AbstractContextManager

import pytest
import trio

import coord
from coord import client
from coord.client import testing
from tests.client.flavours.rewriting import FLAVOURS, in_flavour

PLAIN = "with client.blocking.connect() as zk:"
ASYNCIO = "async with client.asyncio.connect() as zk:"

ANYWHERE = {
    'zk.lock("/l").acquire()': "async with zk.lock(path):",
    'zk.lock("/l").release()': "async with zk.lock(path):",
    'zk.lead("/l").token': "`async with … as value:`, and use value.token",
    'async with zk.lock("/l") as held: held.release()': "released when its `with` block ends",
    'async with zk.lease("/l", 9) as held: held.acquire()': "leave this call out",
    'lock = zk.lock("/l")\nfor _ in "12":\n async with lock: pass': "repeat the call",
    "client.connect().start()": "The block opens and closes the session",
    'client.connect().get("/a")': PLAIN,
    'client.Client("host:2181")': PLAIN,
    'client.Client(hosts="host:2181")': PLAIN,
    "zk.start()": "leave this call out",
    "zk.stop()": "block of connect() ends",
    'zk.Lock("/l")': "write `async with zk.lock(path):`",
    'zk.Election("/l")': "write `async with zk.lead(path):`",
    'zk.DataWatch("/a")': "write `async for znode in zk.watch(path):`",
    'await zk.get("a/b")': "write '/a/b'",
    'await zk.put("/a", "secret")': "text.encode()",
    'await zk.put("/a", {"key": "secret"})': "json.dumps(value).encode()",
    'await zk.put_many(["secret"])': "must map paths to data",
    'async with zk.lead("/l", "secret"): pass': "text.encode()",
    'await zk.create("/a/b/c", b"secret")': "its parent /a/b does not exist: create the parent",
    'async with zk.transaction() as t: t.create("/a/b", b"secret")': "its parent /a does not",
    'await zk.set("/a", b"secret")': "/a",
}
WITH_AWAIT = {
    'with zk.lock("/l"): pass': "write `async with`",
    "with zk.transaction(): pass": "write `async with`",
    'with zk.config("/a", int): pass': "write `async with`",
    'for _ in zk.watch("/a"): pass': "write `async for`",
}
IN_THREADS = {
    'async with zk.lock("/l"): pass': "write `with`",
    "async with zk.transaction(): pass": "write plain `with`",
}
WITHOUT_A_CLIENT = {
    "with client.connect(): pass": PLAIN,
    "with client.asyncio.connect(): pass": PLAIN,
    "async with client.connect(): pass": ASYNCIO,
    "async with client.blocking.connect(): pass": ASYNCIO,
    'with client.blocking.shared("host:1"): pass': "needs no `with`",
    'async with client.asyncio.shared("host:1"): pass': "needs no `with`",
    'client.blocking.shared("host:1").start()': "leave this call out",
    "with client.testing.ensemble(): pass": "client.blocking.entered(",
    "async with client.testing.ensemble(): pass": "client.asyncio.entered(",
    "client.KazooClient()": PLAIN,
    "coord.connect()": PLAIN,
}


async def told(line, zk=None):
    """Run a line of code, and return the message, repr and notes of its error, or "no error"."""
    code = compile(line, "a slip", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
    try:
        if running := eval(code, {"client": client, "coord": coord, "zk": zk}):
            await running
    except Exception as error:  # noqa: BLE001
        return " ".join([str(error), repr(error), *getattr(error, "__notes__", ())])
    return "no error"


@pytest.mark.parametrize("flavour", FLAVOURS)
def test_a_slip_names_the_right_way_and_shows_no_data(flavour):
    slips = {in_flavour(line, flavour): way for line, way in ANYWHERE.items()}
    if flavour == "blocking":
        slips = {line: way.replace("async ", "") for line, way in slips.items()}
    slips |= IN_THREADS if flavour == "blocking" else WITH_AWAIT
    program = """
async with testing.ensemble(replicas=1) as servers, servers.connect() as zk:
    for line in slips: said[line] = AWAIT told(line, zk)
"""
    program = in_flavour(program, flavour).replace("AWAIT", "await")
    code, said = compile(program, "a program", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), {}
    names = {"client": client, "testing": testing, "told": told, "slips": slips, "said": said}

    async def main():
        await eval(code, names)

    trio.run(main) if flavour == "trio" else asyncio.run(main())
    assert {line: text for line, text in said.items() if slips[line] not in text} == {}
    assert [text for text in said.values() if "secret" in text] == []


@pytest.mark.parametrize(("line", "way"), WITHOUT_A_CLIENT.items())
def test_a_slip_in_the_first_line_names_the_right_way(line, way):
    assert way in asyncio.run(told(line))


def test_a_program_can_still_ask_which_with_a_block_needs():
    def answers(block):
        kinds = AbstractAsyncContextManager, AbstractContextManager
        said = [isinstance(block, kind) for kind in kinds]
        return [*said, hasattr(block, "__aenter__"), hasattr(block, "__enter__")]

    with warnings.catch_warnings(action="ignore"):  # the blocks are never entered
        found = [answers(each.connect()) for each in (client, client.asyncio, client.blocking)]
    assert found == [2 * [True, False], 2 * [True, False], 2 * [False, True]]


@pytest.mark.parametrize(
    ("flavour", "way"),
    [("client", "async with"), ("client.asyncio", "async with"), ("client.blocking", "with")],
)
def test_a_block_is_not_awaitable_and_await_names_its_statement(flavour, way):
    with pytest.warns(RuntimeWarning, match="never entered"):
        assert not inspect.isawaitable(eval(f"{flavour}.connect()"))
    with pytest.warns(RuntimeWarning, match="never entered"):
        assert f"write `{way}`" in asyncio.run(told(f"await {flavour}.connect()"))


def test_frameworks_still_see_which_for_a_watch_needs():
    def kinds(watch):
        is_awaitable = inspect.isawaitable(watch)
        return isinstance(watch, Iterable), isinstance(watch, AsyncIterable), is_awaitable

    async def in_asyncio(servers):
        async with servers as entered, entered.connect() as zk:
            return kinds(zk.watch("/a"))

    with client.blocking.entered(testing.ensemble(replicas=1)) as servers, servers.connect() as zk:
        assert kinds(zk.watch("/a")) == (True, False, False)
    servers = client.asyncio.entered(testing.ensemble(replicas=1))
    assert asyncio.run(in_asyncio(servers)) == (False, True, False)
