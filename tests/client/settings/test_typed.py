"""`zk.typed` stores an object in a znode: validated reads, updates, lost replies, and watches."""

import json
from typing import Literal

import attrs
import pytest
import trio

from coord import client
from coord.base.wire.numbers import OpCode
from tests.client.conftest import at_real_servers
from tests.client.support.sample_service import Service, more

PATH = "/svc"

WRONG_TYPE = "a value in the data has the wrong type"
NO_CHOICE = "a value in the data is none of its field's choices"


@attrs.frozen
class Chain:
    services: tuple[Service, ...]
    next: Chain | None = None


@pytest.fixture
def service(zk):
    return zk.typed(PATH, Service)


async def test_an_object_is_created_read_and_changed_also_if_it_is_as_it_was_found(fake, service):
    stat = await service.create(Service("a", 81))
    assert fake.tree[PATH].data == b'{"host":"a","port":81}'
    assert await service.get() == client.Found(Service("a", 81), stat)
    assert await service.update(more) == Service("a", 82)
    with pytest.raises(client.NodeExists):
        await service.create(Service("b"))
    found = await service.get()
    assert found.value == Service("a", 82)
    assert await service.update(Service("b"), found) == Service("b")
    with pytest.raises(client.BadVersion):
        await service.update(Service("c"), found)
    assert (await service.get()).value == Service("b")


@at_real_servers
async def test_concurrent_updates_are_all_applied(service, other):
    await service.create(Service("a", 1))
    async with trio.open_nursery() as nursery:
        for _ in range(5):
            nursery.start_soon(service.update, more)
            nursery.start_soon(other.typed(PATH, Service).update, more)
    assert (await service.get()).value.port == 11


async def test_of_an_ephemeral_znode_the_outcome_may_be_unknown_but_is_not_guessed(fake, service):
    await service.create(Service("a", 1), ephemeral=True)
    assert await service.update(more) == Service("a", 2)
    fake.drop_request(OpCode.MULTI)
    assert await service.update(more) == (await service.get()).value == Service("a", 3)
    fake.before(OpCode.MULTI, lambda: fake.tree.put(PATH, b'{"host":"b","port":7}'))
    assert await service.update(more) == Service("b", 8)
    fake.drop_reply(OpCode.MULTI)
    with pytest.raises(client.OutcomeUnknown):
        await service.update(more)


async def test_an_idempotent_create_outlives_a_lost_reply(fake, service):
    fake.drop_reply(OpCode.CREATE2)
    assert (await service.create(Service("a"), idempotent=True)).version == 0


async def test_wrong_data_and_wrong_objects_are_refused_with_all_that_is_wrong(fake, zk, service):
    fake.tree.put(PATH, b'{"hots": "a", "port": 0}')
    with pytest.raises(client.BadData) as caught:
        await service.update(more)
    assert len(caught.value.problems) == 2
    assert "/svc, version 0" in caught.value.__notes__[0]
    with pytest.raises(client.NoNode):
        await zk.typed("/none", Service).update(more)


# Watching: each state is either an object or a `BadConfig` that says what is wrong.
async def test_a_bad_state_says_all_that_is_wrong_and_keeps_the_last_good_one(fake, zk, service):
    async with zk.config(PATH, Service) as states, service.watch() as same:
        missing = await anext(states)
        assert isinstance(await anext(same), client.BadConfig)
        assert (missing.problems, missing.stat) == (
            ("the configuration's znode /svc does not exist",),
            None,
        )
        await service.create(Service("a"))
        good = await anext(states)
        assert good == await anext(same) == Service("a")
        fake.tree.put(PATH, b'{"port": "much", "hots": "a", "brust": 1}')
        bad = await anext(states)
        assert (bad.last_good, bad.stat.version) == (good, 1)
        for part in ("host", "port", "hots", "brust"):
            assert part in "\n".join(bad.problems)
        fake.tree.put(PATH, b'{"host": "a", "port": 0}')
        assert "> 0" in (await anext(states)).problems[0]
        fake.tree.put(PATH, b'{"host": "b"}')
        assert await anext(states) == Service("b")


@pytest.mark.parametrize(
    ("data", "problem"),
    [
        (b'{"host": "a", "host": "b"}', "duplicate keys: host"),
        (b'{"host": "a", "port": NaN}', "JSON does not allow NaN"),
        (b"[" * 100_000, "not JSON"),
        (b'"\xff"', "not JSON"),
        (b"", "not JSON"),
        (b"{", "not JSON"),
        (b"null", "expected an object"),
        (b'{"host": 5}', r"expected a string, not a whole number @ \$\.host"),
        (b'{"host": "a", "port": "5"}', r"expected a whole number, not a string @ \$\.port"),
    ],
)
def test_a_value_of_the_wrong_type_is_never_coerced(data, problem):
    with pytest.raises(client.BadData, match=problem):
        client.JSON.decode(data, Service)


def positive(_made, field, value):
    if value <= 0:
        raise ValueError(f"{field.name} is a count")


@attrs.frozen
class WorkerSettings:
    hosts: list[str] = attrs.field(factory=list)
    groups: frozenset[str] = frozenset()
    limits: dict[str, int] = attrs.field(factory=dict)
    mode: Literal["fast", "safe"] = "safe"
    name: str = attrs.field(default="a", validator=attrs.validators.matches_re("[a-z]+"))
    workers: int = attrs.field(default=1, validator=positive)


@pytest.mark.parametrize(
    ("data", "problems"),
    [
        (b'{"hosts": "abc"}', [f"{WRONG_TYPE}: expected a list, not a string @ $.hosts"]),
        (b'{"hosts": {"a": 1}}', [f"{WRONG_TYPE}: expected a list, not an object @ $.hosts"]),
        (b'{"groups": "abc"}', [f"{WRONG_TYPE}: expected a list, not a string @ $.groups"]),
        (b'{"limits": ["ab"]}', [f"{WRONG_TYPE}: expected an object, not a list @ $.limits"]),
        (b'{"mode": "quick"}', [f"{NO_CHOICE}: expected 'fast' or 'safe', not 'quick' @ $.mode"]),
        (
            b'{"name": "A", "workers": 0}',
            [
                "'name' must match regex '[a-z]+' ('A' doesn't) @ $.name",
                "workers is a count @ $.workers",
            ],
        ),
    ],
)
def test_each_field_is_checked_against_its_type_with_a_clear_message(data, problems):
    for _ in range(2):  # the second decode must say the same
        with pytest.raises(client.BadData) as caught:
            client.JSON.decode(data, WorkerSettings)
        assert list(caught.value.problems) == problems


def test_an_object_may_be_of_lists_of_optional_parts_and_of_itself():
    data = b'{"services": [{"host": "a"}], "next": {"services": []}}'
    assert client.JSON.decode(data, Chain) == Chain((Service("a"),), Chain(()))


def test_an_object_without_a_json_form_is_not_written():
    with pytest.raises(ValueError, match="JSON"):
        client.JSON.encode(float("nan"), float)
    with pytest.raises(ValueError, match="must be an instance of Service, not None"):
        client.JSON.encode(None, Service)  # as when an update's function returns nothing
    with pytest.raises(TypeError) as caught:
        client.JSON.encode(object(), object)
    assert "strict_converter()" in caught.value.__notes__[0]


async def test_another_format_and_further_types_have_functions_of_their_own(fake, zk):
    @attrs.frozen
    class Job:
        every: complex

    with pytest.raises(Exception, match="complex"):
        client.JSON.decode(b'{"every": "1j"}', Job)
    converter = client.strict_converter()
    converter.register_structure_hook(complex, lambda text, _: complex(text))
    converter.register_unstructure_hook(complex, str)
    backwards = client.Codec(
        converter,
        lambda data: json.loads(data[::-1]),
        lambda raw: json.dumps(raw).encode()[::-1],
        "backwards JSON",
    )
    job = zk.typed(PATH, Job, codec=backwards)
    await job.create(Job(1j))
    assert await job.update(lambda old: Job(old.every * 2)) == Job(2j)
    assert fake.tree[PATH].data.startswith(b'}"j2')
    fake.tree.put(PATH, b"{")
    async with zk.config(PATH, Job, codec=backwards) as states:
        assert (await anext(states)).problems[0].startswith("the data are not backwards JSON")
    assert (await anext(job.watch())).problems[0].startswith("the data are not backwards JSON")


def test_a_converter_stays_strict_when_it_gets_another_hook():
    converter = client.strict_converter()
    assert converter.structure(["a"], list[str]) == ["a"]
    converter.register_structure_hook(complex, lambda text, _: complex(text))
    with pytest.raises(ValueError, match="expected a list, not"):
        converter.structure("ab", list[str])


@pytest.mark.parametrize("ephemeral", [False, True])
async def test_an_update_writes_nothing_once_the_servers_have_ended_its_guard(fake, zk, ephemeral):
    def lose(number):
        for name in fake.tree.names("/x"):
            fake.tree.delete(f"/x/{name}")
        return number + 1

    await zk.create("/number", b"7", ephemeral=ephemeral)
    with pytest.raises(client.LockLost):
        async with zk.lock("/x") as held:
            with trio.CancelScope(shield=True), pytest.raises(client.NoNode):
                await zk.typed("/number", int).update(lose, guard=held.guard())
    assert fake.tree["/number"].data == b"7"
