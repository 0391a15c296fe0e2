"""A sample user program for Trio, whose types mypy checks in strict mode as a user's mypy would.

`assert_type` states the type that each expression must have, and a test runs the program.
`flavours/usage.py` does the same for the clients for threads and asyncio, whose types are generated
from those of the Trio client.
"""

import tomllib
from pathlib import Path
from typing import assert_type

import attrs
import trio

from coord import client
from coord.base.wire import errors
from coord.client import Call, Client, ClientConfig, Instrument, Stat, Tls, testing


@attrs.frozen
class AppSettings:
    rate: float
    name: str = "app"


class Slow(Instrument):
    """A sample instrument that records the requests whose replies took more than a second."""

    def __init__(self) -> None:
        self.found: list[str] = []

    def reply(self, call: Call, error: int | None, seconds: float) -> None:
        if seconds > 1:
            self.found.append(f"{call.opcode.name} {call.path}")


def configuration() -> ClientConfig:
    config = ClientConfig(
        "one:1,two:2/app", session_timeout="6s", auth=[("digest", "ann:secret")], when_away="fail"
    )
    assert_type(config.session_timeout, float)
    assert_type(config.tls, Tls | None)
    assert_type(ClientConfig.from_url("zk://one:1/app?timeout=6s"), ClientConfig)
    return config


async def znodes(zk: Client) -> None:
    await zk.create("/a", b"1")
    data, stat = await zk.get("/a")
    assert_type(data, bytes)
    assert_type(await zk.set("/a", data + b"!", stat.version), Stat)
    assert_type(await zk.get_children("/a"), list[str])
    assert_type(await zk.get_acls("/a"), tuple[list[client.Acl], Stat])
    assert_type(stat.mtime.year, int)


async def watches(zk: Client) -> None:
    async for event in zk.events("/a", recursive=True):
        assert_type(event, client.Event | client.Resynced)
        break
    async for tree in zk.watch_tree("/a"):
        assert_type(tree, client.Tree)
        break
    async with zk.cache("/a") as cache:
        assert_type(cache.zxid, int)
        assert_type(cache.stale_since, float | None)
    await zk.create("/settings", b'{"rate": 2.5}')
    async for settings in zk.config("/settings", AppSettings):
        assert_type(settings, AppSettings | client.BadConfig[AppSettings])
        break


async def locks(zk: Client) -> None:
    async with zk.lock("/locks/x", b"me") as held:
        assert_type(held, client.Held)
    async with zk.read_lock("/locks/rw") as reading:
        assert_type(reading, client.ReadHeld)
    async with zk.semaphore("/locks/some", 2) as permit:
        assert_type(permit, client.Held)
    async with zk.lead("/svc", b"me") as term:
        assert_type(term, client.Term)
    async for leader in zk.observe("/svc"):
        assert_type(leader, client.Leader | None)
        break
    assert_type(await zk.describe_lock("/locks/x"), client.LockDescription)


async def groups(zk: Client) -> None:
    assert_type(await zk.value("/cursor").get(), bytes)
    assert_type(zk.barrier("/gate"), client.Barrier)
    async with zk.double_barrier("/phase", 1) as together:
        assert_type(together, client.Round)
    async with zk.member("/workers", b"idle", name="one") as member:
        assert_type(member, client.Member)


def state(zk: Client) -> str:
    match zk.state:
        case client.State.CONNECTED | client.State.READ_ONLY:
            return "there"
        case client.State.AWAY | client.State.EXPIRED | client.State.CLOSED:
            return "gone"


async def test_the_users_program_runs(servers: testing.Ensemble) -> None:
    slow = Slow()
    async with servers.connect() as zk:
        await zk.create("/app")
    config = attrs.evolve(configuration(), hosts=ClientConfig(servers.hosts + "/app").hosts)
    async with client.connect(
        config, instruments=[slow], open_stream=servers.open_stream, clock=trio.current_time
    ) as zk:
        for use in (znodes, watches, locks, groups):
            await use(zk)
        assert state(zk) == "there"
    assert slow.found == []


def test_the_users_program_is_checked_by_strict_mypy() -> None:
    root = Path(__file__).parents[2]
    mypy = tomllib.loads((root / "pyproject.toml").read_text())["tool"]["mypy"]
    assert mypy["strict"]
    assert "tests/client/test_usage.py" in mypy["files"]
    assert (root / "client" / "py.typed").exists()


def test_there_is_a_class_for_every_code_of_an_error() -> None:
    for error in errors.ERRORS.values():
        assert getattr(client, error.__name__) is error
        assert error.__name__ in client.__all__
