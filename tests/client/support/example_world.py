"""Runs the documentation's examples against an ensemble in memory, with the names they assume."""

import ast
import builtins
import inspect
import json
import logging
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Generator, Iterator, Mapping
from contextlib import (
    AbstractAsyncContextManager,
    AsyncExitStack,
    ExitStack,
    asynccontextmanager,
    contextmanager,
)
from types import SimpleNamespace
from typing import Any

import attrs
import trio
from documentation import compiled

from coord import client
from coord.base.wire.numbers import OpCode
from coord.client import blocking, testing
from coord.client._flavours.threads import THREADS
from tests.client.support.sample_service import Service
from tests.support.processes import PATIENCE_S

SECONDS = 3.0
"""The time limit, on the autojump clock, for examples that never end."""

SERVICE = b'{"host": "a", "port": 80}'

FOLDERS = "/app /app/members /app/replicas /jobs /jobs/done /jobs/nightly /services /table"
CONTENT = dict.fromkeys(FOLDERS.split(), b"") | {
    "/a": b"1",
    "/app/host": b"a",
    "/app/port": b"80",
    "/app/primary": b"one",
    "/app/settings": b'{"rate": "fast"}',
    "/b": b"2",
    "/jobs/7": b"resize 7",
    "/jobs/nightly/state": b"",
    "/leader": b"me",
    "/services/web": SERVICE,
    "/services/web/a": b'{"address": "10.0.0.7:8080", "labels": {"zone": "a"}}',
    "/settings": b"{}",
    "/state": b"idle",
}
"""The znodes, with their data, that an example's ready-made client finds. See also `MISSING`."""

VERSIONS = {"/leader": 3, "/state": 3}
"""The znodes of `CONTENT` whose version is not 0."""

MISSING = {"connect": "/a", "client.errors": "/jobs/7"}
"""Maps a documentation example to the sample znode to omit, because it creates that itself."""

REFUSED = {"Client.reconfig": client.NoAuth, "Term.resign_to": LookupError}
"""Maps a documentation example to an error that it may raise: it lacks a right or a rival."""


@attrs.frozen
class ExampleSettings:
    rate: float = 1.0


@attrs.frozen
class Duration:
    seconds: float


async def task(*_: object) -> None:
    """A placeholder for the user's own async function in an example."""
    await trio.lowlevel.checkpoint()


class Anything:
    """A placeholder for a user's object in an example. Any attribute, call or await works."""

    def __call__(self, *_: object, **__: object) -> Anything:
        return self

    def __getattr__(self, name: str) -> Anything:
        return self

    def __await__(self) -> Generator[Any]:
        return task().__await__()


class Library:
    """Stands in for the package `coord.client`, with a `connect` to the ensemble in memory."""

    def __init__(self, connect: Callable[..., Any]) -> None:
        self.connect = connect

    def __getattr__(self, name: str) -> Any:
        return getattr(client, name)


@asynccontextmanager
async def names_for(
    code: str, servers: testing.Ensemble, chroot: str, missing: str
) -> AsyncIterator[dict[str, Any]]:
    """Yield the global names for an example, with a client below `chroot` if it needs one."""

    def connect(hosts: Any = "", **options: Any) -> AbstractAsyncContextManager[client.Client]:
        if isinstance(hosts, client.ClientConfig):
            options = {"when_away": hosts.when_away, **options}
        if isinstance(hosts, str) and hosts.startswith("replica:"):
            return client.connect(hosts, **options)
        options = {"auth": [("digest", "bob:secret")], **options}
        options.pop("clock", None)
        return servers.connect(chroot=chroot, **options)

    wanted = names_in(code)
    found: dict[str, Any] = {name: getattr(client, name) for name in client.__all__}
    found |= {"connect": connect, "client": Library(connect), "servers": servers}
    found |= {each.__name__: each for each in (attrs, json, logging, time, trio, OpCode)}
    found |= {"AsyncExitStack": AsyncExitStack, "Duration": Duration, "Service": Service}
    found |= dict.fromkeys(("App", "Settings"), ExampleSettings)
    found |= {"serve": task, "print": Anything()}
    async with AsyncExitStack() as stack:
        if wanted & {"zk", *NEED_CLIENT}:
            zk = found["zk"] = await stack.enter_async_context(connect())
            await fill(zk, missing)
            if "queue" in code:
                await zk.queue("/work").put(b"resize 7")
            for name in sorted(wanted & NEED_CLIENT.keys()):
                made = NEED_CLIENT[name](zk)
                if isinstance(made, AbstractAsyncContextManager):
                    made = await stack.enter_async_context(made)
                found[name] = await made if inspect.isawaitable(made) else made
        yield found


NEED_CLIENT: Mapping[str, Callable[[client.Client], Any]] = {
    "cache": lambda zk: zk.cache("/app"),
    "claim": lambda zk: zk.queue("/work").claim(),
    "fence": lambda zk: zk.fence("/fence"),
    "held": lambda zk: zk.lock("/held"),
    "queue": lambda zk: zk.queue("/work"),
    "service": lambda zk: zk.typed("/services/web", Service),
    "stat": lambda zk: zk.exists("/a"),
    "token": lambda zk: 7,
    "names": lambda zk: ["7"],
    "web": lambda zk: zk.discover("/services/web"),
}
"""Names that an example may use without defining them, and how to make each from a client."""


async def fill(zk: client.Client, missing: str) -> None:
    await zk.create("/")
    async with zk.transaction() as all_at_once:
        for path, data in CONTENT.items():
            if path == missing:
                continue
            all_at_once.create(path, data)
            for _ in range(VERSIONS.get(path, 0)):
                all_at_once.set_data(path, data)


def names_in(code: str) -> frozenset[str]:
    tree = compiled(code, "an example", only_ast=True)
    return frozenset(each.id for each in ast.walk(tree) if isinstance(each, ast.Name))


async def run_example(servers: testing.Ensemble, number: int, name: str, code: str) -> bool:
    """Run a docstring's example; return whether it finished before the time limit."""
    chroot = f"/example-{number}"
    missing = MISSING.get(name, "")
    async with names_for(code, servers, chroot, missing) as found:
        with trio.move_on_after(SECONDS) as limit, expected_refusal(name):
            outcome = eval(compiled(code, name), completed(found, code))
            if isinstance(outcome, Awaitable):
                await outcome
    return not limit.cancelled_caught


def run_plain_example(name: str, code: str, *, ends: bool) -> None:
    """Run an example of the blocking client in this thread. An endless one is cut off at 0.2 s."""
    with (
        blocking.entered(testing.ensemble(replicas=1)) as servers,
        blocking.entered(
            names_for(code, servers._target, "/example", MISSING.get(name, ""))
        ) as made,
    ):
        found = {
            key: THREADS.wrap(each, servers._thread)
            for key, each in made.items()
            if key not in client.__all__
        }
        found |= {"ExitStack": ExitStack, "serve": Anything()}
        found["client"].blocking = SimpleNamespace(
            connect=lambda *hosts, **more: blocking.entered(made["connect"](*hosts, **more)),
            entered=blocking.entered,
        )
        try:
            with blocking.fail_after(PATIENCE_S if ends else 0.2), expected_refusal(name):
                exec(code, completed(found, code))
        except TimeoutError:
            if ends:
                raise


def completed(found: dict[str, Any], code: str) -> dict[str, Any]:
    """Add placeholders for the names that an example uses but does not define."""
    unknown = names_in(code) - {*dir(builtins), *client.__all__}
    return dict.fromkeys(unknown, Anything()) | found


@contextmanager
def expected_refusal(name: str) -> Iterator[None]:
    try:
        yield
    except* REFUSED.get(name, ()):
        pass
