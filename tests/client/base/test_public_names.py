"""Public classes name their public module, so pickles and tracebacks depend on no file's place."""

import inspect
import io
import pickle
import traceback
from functools import partial
from multiprocessing.reduction import ForkingPickler
from typing import get_type_hints

import pytest

from coord import client
from coord.client import asyncio, blocking, testing
from coord.client._base.errors import refused_identity
from tests.client.support.losing import lose
from tests.support.commands import run_python

pytestmark = [pytest.mark.short, pytest.mark.sampled]

MODULES = (client, blocking, asyncio, testing)


@pytest.fixture(autouse=True)
def own_shared_clients(monkeypatch):
    monkeypatch.setattr("coord.client._flavours.shared._clients", {})


class PublicUnpickler(pickle.Unpickler):
    def find_class(self, module, name):
        assert not module.startswith("coord") or module in [each.__name__ for each in MODULES], name
        return super().find_class(module, name)


def reloaded(thing):
    """Pickle and load with the oldest usual protocol and the newest; fail at a private module."""
    for protocol in (2, pickle.HIGHEST_PROTOCOL):
        again = PublicUnpickler(io.BytesIO(pickle.dumps(thing, protocol))).load()
        assert type(again) is type(thing)
    return again


def survives(error):
    return str(reloaded(error)) == str(error)


@pytest.mark.parametrize("module", MODULES, ids=lambda module: module.__name__)
def test_each_class_and_function_is_pickled_by_its_public_name(module):
    for name in module.__all__:
        if inspect.isclass(each := getattr(module, name)) or inspect.isfunction(each):
            assert each.__module__ == module.__name__, name
            assert reloaded(each) is each


def test_a_traceback_shows_the_public_name():
    assert traceback.format_exception(client.NoNode("/a"))[-1].startswith("coord.client.NoNode: ")


def test_the_annotations_of_each_public_class_can_be_evaluated():
    hints = {
        name: get_type_hints(cls)
        for name in client.__all__
        if inspect.isclass(cls := getattr(client, name))
    }
    assert hints["Codec"]["converter"].__name__ == "Converter"


async def test_the_errors_that_a_program_gets_name_only_public_modules(zk, other):
    errors = [refused_identity("anonymous"), client.OutcomeUnknown("set", "/a")]
    with pytest.raises(client.LockLost) as lost:
        async with zk.lock("/x") as held:
            with pytest.raises(client.Taken) as taken:
                async with other.lock("/x", timeout=1):
                    pass
            lose(held)
            await zk.sync()
    with pytest.raises(client.NoNode) as missing:
        await zk.get("/missing")
    with pytest.raises(ValueError, match="bytes") as large:
        await zk.put("/large", bytes(2**21))
    errors += [lost.value, taken.value, missing.value, large.value]
    for kind, fail in (
        (client.LockLost, held.guard),
        (TypeError, lambda: list(zk.watch("/x"))),
        (client.ClientConfigError, lambda: client.Tls(key="key.pem")),
        (client.BadData, lambda: client.JSON.decode(b"[]", int)),
    ):
        with pytest.raises(kind) as caught:
            fail()
        errors.append(caught.value)
    assert [each for each in errors if not survives(each)] == []


async def test_guards_tickets_and_results_name_only_public_modules(servers):
    async with servers.connect() as zk:
        await zk.create("/a", b"1")
        await zk.queue("/q").put(b"job")
        ticket = await zk.reserve("/r", 60)
        things = [ticket, ticket.guard(), await zk.get("/a"), await zk.get_acls("/a")]
        things += [await zk.describe_lock("/r"), await zk.typed("/a", int).get(), zk.standing]
        async with zk.cache("/a") as cache:
            things.append(cache.snapshot())
        for block in (zk.lock("/l"), zk.reservation("/r", ticket.id), zk.queue("/q").claim()):
            async with block as held:
                things.append(held.guard())
        assert [*map(reloaded, things)] == things
        assert reloaded(zk.session).id == zk.session.id


def test_a_clients_settings_name_only_public_modules():
    config = client.ClientConfig("a:1,b:2/app", auth=["digest:ann:secret"], tls=client.Tls())
    assert reloaded(config) == config


@pytest.mark.parametrize(
    "shared",
    [
        blocking.shared,
        partial(blocking.shared, wait=False),
        asyncio.shared,
    ],
    ids=["threads", "threads without waiting", "asyncio"],
)
def test_a_shared_client_names_only_public_modules(shared):
    zk = shared("pickled:1", auth=["digest:ann:secret"])
    assert reloaded(zk) is zk
    assert PublicUnpickler(io.BytesIO(ForkingPickler.dumps(zk))).load() is zk


@pytest.mark.parametrize("env_file", ["", "missing.env"], ids=["coord dev", "a missing file"])
def test_a_shared_client_without_given_servers_names_only_public_modules(monkeypatch, env_file):
    monkeypatch.delenv("COORD_HOSTS", raising=False)
    monkeypatch.setenv("COORD_ENV_FILE", env_file)
    assert reloaded(zk := blocking.shared(wait=False)) is zk


def test_a_new_process_loads_pickles_whose_modules_load_late():
    things = blocking.shared("pickled:1"), blocking.HeldOutOfProcess, blocking.Ended("over")
    program = f"import pickle; print(repr(pickle.loads({pickle.dumps(things)!r})[1:]))"
    shown = "(<class 'coord.client.blocking.HeldOutOfProcess'>, Ended('over'))"
    assert run_python("-c", program).strip() == shown
