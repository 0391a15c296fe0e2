"""`zk.config` takes its settings from one whole release (version), and keeps the last valid ones.

The tests also check what a named reader reports about the releases that it uses or refuses.
"""

from dataclasses import dataclass
from datetime import timedelta
from decimal import Decimal
from typing import NotRequired, TypedDict
from uuid import UUID

import attrs
import pydantic
import pytest
import trio

from coord import client
from coord.base.wire.numbers import OpCode
from coord.client import testing
from coord.client._settings.readers import read_reports
from coord.client._watches.mirror import FEW_FOLDERS
from tests.client.conftest import at_real_servers
from tests.client.support.acls import ANN, MINE
from tests.client.support.sample_settings import Limits, state_of
from tests.client.support.waiting import says_nothing, until_quiet

ID = UUID(int=7)


@attrs.frozen
class AttrsShop:
    name: str
    limits: Limits
    patience: timedelta
    price: Decimal
    key: UUID


@dataclass
class DataShop:
    name: str
    limits: Limits
    patience: timedelta
    price: Decimal
    key: UUID


class DictShop(TypedDict):
    name: str
    limits: Limits
    patience: timedelta
    price: Decimal
    key: UUID
    note: NotRequired[str]


class ModelLimits(pydantic.BaseModel):
    rate: pydantic.PositiveInt
    burst: int = 1


class ModelShop(pydantic.BaseModel):
    name: str
    limits: ModelLimits
    patience: timedelta
    price: Decimal
    key: UUID


def shop(cls):
    limits = (ModelLimits if cls is ModelShop else Limits)(rate=5)
    return cls(
        name="42", limits=limits, patience=timedelta(seconds=90), price=Decimal("0.10"), key=ID
    )


LAYOUTS = {
    "JSON": {
        "/app": b'{"name": "42", "limits": {"rate": 5%b}, "patience": "1m30s", "price": 0.10,'
        b' "key": "' + str(ID).encode() + b'"}'
    },
    "TOML": {
        "/app": b'name = "42"\npatience = 90\nprice = "0.10"\nkey = "'
        + str(ID).encode()
        + b'"\n[limits]\nrate = 5%b'
    },
    "files": {
        "/app/name.txt": b"42\r\n",
        "/app/limits.toml": b"rate = 5%b",
        "/app/patience": b"90s\n",
        "/app/price": b"0.10\n",
        "/app/key": str(ID).encode(),
    },
}
classes = pytest.mark.parametrize("cls", [AttrsShop, DataShop, DictShop, ModelShop])


@classes
@pytest.mark.parametrize("layout", LAYOUTS)
async def test_each_kind_of_class_is_read_from_each_format_with_or_without_unknown_keys(
    zk, cls, layout
):
    codec = client.TOML if layout == "TOML" else client.JSON
    strict = zk.config("/app", cls, codec=codec)
    lenient = zk.config("/app", cls, codec=codec, ignore_unknown=True)
    unknown = b', "newer": 1' if layout == "JSON" else b"\nnewer = 1"
    await zk.put_many({path: d.replace(b"%b", unknown) for path, d in LAYOUTS[layout].items()})
    async with strict, lenient:
        assert await lenient.ready() == shop(cls)
        (problem,) = (await anext(strict)).problems
        assert "newer" in problem
        assert "$.limits" in problem
        await zk.put_many({path: d.replace(b"%b", b"") for path, d in LAYOUTS[layout].items()})
        assert await strict.ready() == shop(cls)


@classes
def test_each_kind_of_class_is_checked(cls):
    data = b'{"name": 1, "limits": {"rate": 0}, "patience": "soon", "price": "x", "key": "y"}'
    with pytest.raises(client.BadData) as caught:
        client.JSON.decode(data, cls)
    places = sorted(each.rpartition("$.")[2] for each in caught.value.problems)
    assert places == ["key", "limits.rate", "name", "patience", "price"]


@at_real_servers
async def test_the_current_object_stays_valid_and_fresh_without_an_iteration(zk, other):
    send, told = trio.open_memory_channel(9)
    async with zk.config("/app", Limits, on_change=send.send) as config:
        with pytest.raises(client.NotReady, match="ready"):
            config.current  # noqa: B018
        await other.typed("/app", Limits).put(Limits(1))
        assert await config.ready() == config.current == await told.receive() == Limits(1)
        await other.set("/app", b'{"rate": 0}')
        while not isinstance(await anext(config), client.BadConfig):
            pass
        assert config.current == config.refused.last_good == Limits(1)
        await other.set("/app", b'{"rate": 2}')
        assert await told.receive() == config.current == Limits(2)
        assert (config.refused, config.is_stale) == (None, False)
    assert config.current == Limits(2)


async def test_a_callback_that_fails_or_hangs_does_not_stop_the_configuration(zk, caplog):
    async def on_change(limits):
        await trio.sleep(1 / (limits.rate - 1) * 100)

    async with zk.config("/app", Limits, on_change=on_change) as config:
        for rate in (1, 2, 3):
            await zk.typed("/app", Limits).put(Limits(rate))
            await until_quiet()
            assert config.current.rate == rate
    assert "ZeroDivisionError" in caplog.text


async def test_a_wait_for_the_first_object_says_what_is_wrong_and_ends_with_the_block(fake, zk):
    fake.tree.put("/app", b'{"rate": 0}')
    async with zk.config("/app", Limits) as config:
        await until_quiet()
        with pytest.raises(trio.TooSlowError) as caught, trio.fail_after(5):
            await config.ready()
        assert "must be > 0" in caught.value.__context__.__notes__[0]
    with pytest.raises(client.ClientClosed):
        await config.ready()


async def test_entering_raises_nothing_after_the_client_has_closed(fake):
    async with fake.connect() as zk:
        config = zk.config("/app", Limits)
    async with config:
        with pytest.raises(client.ClientClosed):
            await config.ready()


@at_real_servers
async def test_a_subtree_shows_each_release_whole(zk, other):
    async def publish():
        for number in range(2, 30):
            async with other.transaction() as release:
                release.set_data("/app/rate", b"%d" % number)
                release.set_data("/app/burst", b"%d" % number)

    await other.put_many({"/app/rate": b"1", "/app/burst": b"1"})
    await zk.sync()
    async with zk.config("/app", Limits) as config, trio.open_nursery() as nursery:
        nursery.start_soon(publish)
        async for limits in config:
            assert limits.rate == limits.burst
            if limits.rate == 29:
                break


async def test_a_znode_with_data_is_read_alone_and_may_become_a_subtree(fake, zk):
    await zk.put_many({"/app": b'{"rate": 1}', "/app/rate": b"2"})
    async with zk.config("/app", Limits) as config:
        assert await anext(config) == Limits(1)
        assert fake.requests[OpCode.ADD_WATCH] == 0
        for data, rate in ((b"", 2), (b'{"rate": 3}', 3)):
            await zk.set("/app", data)
            assert await anext(config) == Limits(rate)
        await zk.set("/app/rate", b"4")
        assert await says_nothing(config)


async def test_a_release_that_adds_an_unreadable_field_is_not_taken_in_part(fake, zk):
    await zk.put("/app/rate", b"1")
    async with fake.connect(auth=ANN) as ann, zk.config("/app", Limits) as config:
        assert await anext(config) == Limits(1)
        async with ann.transaction() as release:
            release.set_data("/app/rate", b"2")
            release.create("/app/burst", b"9", acl=MINE)
        with pytest.raises(client.NoAuth):
            await anext(config)
        assert (config.current, config.is_stale) == (Limits(1), True)


async def test_a_named_reader_reports_the_release_in_use_and_the_refused_one(zk, other):
    await other.put("/app/rate", b"1")
    async with zk.config("/app", Limits, name="web") as config:
        await other.set("/app/rate", b"1")
        await until_quiet()
        await other.set("/app/rate", b"0")
        await until_quiet()
        (report,) = await read_reports(other, "/app")
        assert (report.name, report.using) == ("web", config.release)
        assert report.standing(await state_of(other)) == "refuses"
        assert report.problems == ("a check of the reader's class refuses a value @ $.rate",)
    await until_quiet()
    assert await read_reports(other, "/app") == []


async def test_a_reader_is_not_behind_for_a_file_that_it_neither_needs_nor_may_read(fake, zk):
    async with fake.connect(auth=ANN) as ann:
        await ann.put("/app/rate", b"1")
        await ann.create("/app/keys", acl=MINE)
        await ann.create("/app/keys/db", b"old", acl=MINE)
        async with zk.config("/app", Limits, name="web", ignore_unknown=True):
            await until_quiet()
            await ann.set("/app/keys/db", b"new")
            await until_quiet()
            (report,) = await read_reports(ann, "/app")
            assert report.standing(await state_of(ann)) == "uses"
            await ann.set("/app/rate", b"2")
            assert report.standing(await state_of(ann)) == "behind"


@pytest.mark.parametrize(
    ("cls", "data", "value"),
    [
        (str, "Grüß Gott\n".encode(), "Grüß Gott"),
        (str, b'"hello"', "hello"),
        (str, b"5", "5"),
        (int | str, b"5", 5),
        (timedelta, b"1m30s", timedelta(seconds=90)),
    ],
)
async def test_a_single_value_needs_no_quotes(zk, cls, data, value):
    await zk.put("/one", data)
    async with zk.config("/one", cls) as config:
        await config.ready(timeout=5)
        assert config.current == value


@pytest.mark.parametrize(
    ("cls", "data"), [(int, b"5x"), (str, b'"hello'), (str, b'{"a": 1}'), (dict, b"hello")]
)
async def test_plain_text_stands_for_no_other_type_and_for_no_broken_json(zk, cls, data):
    await zk.put("/one", data)
    assert isinstance(await anext(zk.config("/one", cls)), client.BadConfig)


async def test_a_function_in_place_of_the_class_is_refused_at_once(zk):
    with pytest.raises(TypeError, match="__post_init__"):
        zk.config("/one", lambda text: int(text))


async def test_on_change_needs_no_block_and_no_reference(zk):
    send, told = trio.open_memory_channel(1)
    await zk.put("/rate", b"5")
    zk.config("/rate", int, on_change=send.send)
    assert await told.receive() == 5
    await zk.put("/rate", b"6")
    assert await told.receive() == 6


@dataclass
class Overrides:
    rate: int = 10
    maintenance: bool = False


async def test_an_empty_subtree_gives_the_defaults_only_if_the_program_allows_it(zk):
    await zk.put("/app/maintenance", b"true")
    async with (
        zk.config("/app", Overrides, allow_empty=True) as lenient,
        zk.config("/app", Overrides) as strict,
    ):
        assert await lenient.ready() == await strict.ready() == Overrides(maintenance=True)
        await zk.delete("/app/maintenance")
        await until_quiet()
        assert (lenient.current, strict.current.maintenance) == (Overrides(), True)
        assert "allow_empty=True" in strict.refused.problems[0]
        assert await anext(zk.config("/app", Overrides, allow_empty=True)) == Overrides()
        await zk.delete("/app")
        await until_quiet()
        assert "does not exist" in lenient.refused.problems[0]


async def standing(zk):
    await until_quiet()
    (report,) = await read_reports(zk, "/app")
    return report.standing(await state_of(zk)), report


async def test_a_reader_reports_a_new_config_as_accepted_only_after_on_change_returns(zk, other):
    async def on_change(limits):
        await trio.sleep(60)
        if limits.rate == 2:
            raise ValueError("the password hunter2 is wrong")

    await other.put("/app/rate", b"1")
    async with zk.config("/app", Limits, name="web", on_change=on_change) as config:
        await config.ready()
        for rate, outcome in ((b"1", "uses"), (b"2", "refuses")):
            await other.set("/app/rate", rate)
            assert (await standing(other))[0] == "behind"
            await trio.sleep(60)
            assert (await standing(other))[0] == outcome
        # Publish an invalid value, and then again the value for which `on_change` has raised.
        for rate in (b"0", b"2"):
            await other.set("/app/rate", rate)
            outcome, report = await standing(other)
            assert config.current.rate == 2
            assert (outcome, report.using.digest) == ("refuses", config.release.digest)
        (problem,) = report.problems
        assert problem.startswith("on_change has raised ValueError, but config.current already has")
        assert "hunter2" not in problem
        await other.set("/app/rate", b"1")
        assert (await standing(other))[0] == "behind"
        await trio.sleep(60)
        assert (await standing(other))[0] == "uses"


@pytest.mark.parametrize(("cls", "file"), [(Limits, "burst.txt"), (dict, "rate"), (dict, "new")])
async def test_a_reader_reports_files_that_are_ignored_because_their_parent_has_data(
    zk, other, cls, file
):
    await other.put("/app", b'{"rate": 1}')
    async with zk.config("/app", cls, name="web"):
        outcome, before = await standing(other)
        assert outcome == "uses"
        await other.create(f"/app/{file}", b"9")
        assert before.standing(await state_of(other)) == "behind"
        outcome, report = await standing(other)
        assert outcome == "refuses"
        assert "ignores the files below /app" in report.problems[0]
        assert file not in report.problems[0]  # an ACL may protect the names of the children
        await other.delete(f"/app/{file}")
        assert (await standing(other))[0] == "uses"


async def test_children_that_match_no_field_do_not_make_a_reader_refuse_the_config(zk, other):
    await other.put_many({"/app": b'{"rate": 1}', "/app/workers": b'{"rate": 2}'})
    async with zk.config("/app", Limits, name="web"), other.lock("/app/locks/job"):
        assert (await standing(other))[0] == "uses"


async def test_a_folder_named_like_a_field_is_reported_as_ignored_only_if_it_has_files(zk, other):
    await other.put("/app", b'{"rate": 1}')
    async with other.lock("/app/rate", b"me"), zk.config("/app", Limits, name="web"):
        assert (await standing(other))[0] == "uses"
        async with other.transaction() as release:
            release.create("/app/burst")
            release.create("/app/burst/file", b"2")
        assert (await standing(other))[0] == "refuses"


@pytest.mark.parametrize("cls", [Limits, dict])
async def test_a_nested_config_with_its_own_readers_is_not_reported_as_ignored(zk, other, cls):
    await other.put_many({"/app": b'{"rate": 1}', "/app/burst": b"2"})
    async with zk.config("/app", cls, name="web"), other.config("/app/burst", int, name="job"):
        assert (await standing(other))[0] == "uses"


Folders = dict[str, Limits]


async def put_folders(zk, count):
    await zk.put_many({f"/app/{number}/rate": b"1" for number in range(count)})


@at_real_servers
async def test_one_changed_file_among_a_thousand_folders_costs_few_requests(fake, zk, other):
    await put_folders(other, 1000)
    await zk.sync()
    async with zk.config("/app", Folders) as config:
        await anext(config)
        for path, limits in (("rate", Limits(2)), ("burst", Limits(2, 2))):
            before = fake.requests.total()
            await other.put(f"/app/7/{path}", b"2")
            assert (await anext(config))["7"] == limits
            assert fake.requests.total() - before <= 50


@at_real_servers
@pytest.mark.parametrize("count", [3, 2 * FEW_FOLDERS])
@pytest.mark.parametrize("gone", [None, "/app/0/old", "/app/0/old/below", "/app/1/burst"])
async def test_a_new_unreadable_file_is_detected_even_if_a_delete_keeps_the_count_equal(
    fake, zk, count, gone
):
    async with fake.connect(auth=ANN) as ann:
        await put_folders(ann, count)
        await ann.create("/app/0/old", acl=MINE)
        if gone not in (None, "/app/0/old"):
            await ann.create(gone, b"1", acl=MINE if "old" in gone else None)
        await zk.sync()
        async with zk.config("/app", Folders) as config:
            before = await anext(config)
            async with ann.transaction() as release:
                release.set_data("/app/1/rate", b"2")
                release.create("/app/2/burst", b"9", acl=MINE)
                if gone is not None:
                    release.delete(gone)
            with pytest.raises(client.NoAuth, match="2/burst"):
                await anext(config)
            assert config.current == before


@pytest.mark.parametrize("count", [3, 2 * FEW_FOLDERS])
async def test_an_unreadable_file_created_in_an_empty_folder_raises_no_auth(fake, zk, count):
    await put_folders(zk, count)
    await zk.create("/app/empty")
    cls = dict[str, dict[str, int]]
    async with fake.connect(auth=ANN) as ann, zk.config("/app", cls) as config:
        await anext(config)
        async with ann.transaction() as release:
            release.set_data("/app/1/rate", b"2")
            release.create("/app/empty/rate", b"9", acl=MINE)
        with pytest.raises(client.NoAuth):
            await anext(config)


@dataclass
class Rate:
    rate: int | None = None


@pytest.mark.parametrize(
    ("codec", "cls", "full", "empty"),
    [
        (client.TOML, Rate, b"rate = 500", b""),
        (client.TOML, Rate, b"rate = 500", b"\xef\xbb\xbf\r\n"),
        (client.YAML, Rate | None, b"rate: 500", b""),
        (client.YAML, Rate | None, b"rate: 500", b"---\n# rate: 500\n"),
    ],
)
async def test_a_reader_starts_on_an_empty_document_but_never_returns_to_one(
    zk, caplog, codec, cls, full, empty
):
    await zk.put("/app", empty)
    async with zk.config("/app", cls, codec=codec, name="web") as config:
        assert await config.ready() in (Rate(), None)
        assert "starts with its defaults" in caplog.text
        for data, rate, is_refused in ((b" ", None, False), (full, 500, False), (empty, 500, True)):
            await zk.put("/app", data)
            await until_quiet()
            assert ((config.current or Rate()).rate, bool(config.refused)) == (rate, is_refused)
        assert "allow_empty=True" in config.refused.problems[0]


@pytest.mark.parametrize("empty", [b"", b"\n"])
async def test_an_emptied_toml_file_is_refused_unless_the_program_allows_it(zk, empty):
    await zk.put_many({"/app/a.toml": b"rate = 500", "/app/b.toml": b"rate = 1"})
    async with (
        zk.config("/app", dict[str, Rate], allow_empty=True) as lenient,
        zk.config("/app", dict[str, Rate]) as strict,
    ):
        await zk.put("/app/new.toml", empty)
        await until_quiet()
        assert strict.current["new"] == Rate()
        await zk.put("/app/a.toml", empty)
        await until_quiet()
        assert (lenient.current["a"], strict.current["a"]) == (Rate(), Rate(500))
        assert "a.toml: the file has become empty" in strict.refused.problems[0]


@pytest.mark.parametrize(
    ("codec", "name", "full"),
    [
        (client.JSON, "a.yaml", b"rate: 500"),
        (client.YAML, "a", b"rate: 500"),
        (client.TOML, "a", b"rate = 500"),
    ],
)
async def test_a_file_that_now_has_only_a_line_end_is_refused(zk, codec, name, full):
    await zk.put(f"/app/{name}", full)
    async with zk.config("/app", dict[str, Rate], codec=codec) as config:
        await config.ready()
        for data, rate, is_refused in ((b"\n", 500, True), (b"# none\n", None, False)):
            await zk.put(f"/app/{name}", data)
            await until_quiet()
            assert [*config.current.values()] == [Rate(rate)]
            assert bool(config.refused) == is_refused


async def test_an_emptied_toml_file_arrives_if_it_is_read_as_bytes_or_ignored(zk):
    model = pytest.importorskip("pydantic").create_model("Model", rate=(int, 0))
    await zk.put_many({"/app/rate": b"1", "/app/other.toml": b"a = 1"})
    async with (
        zk.config("/app", dict[str, bytes]) as files,
        zk.config("/app", model, ignore_unknown=True) as config,
    ):
        await until_quiet()
        await zk.put_many({"/app/rate": b"2", "/app/other.toml": b"\n"})
        await until_quiet()
        assert (files.current["other"], config.current.rate) == (b"\n", 2)


async def test_a_toml_object_whose_fields_are_all_none_arrives(zk):
    typed = zk.typed("/app", Rate, codec=client.TOML)
    await typed.put(Rate(500))
    async with typed.watch() as states:
        assert await anext(states) == Rate(500)
        await typed.put(Rate())
        assert await anext(states) == Rate()


async def test_yaml_with_only_comments_is_an_empty_znode(zk):
    await zk.put("/app", b"# rate: 500\n")
    assert await anext(zk.config("/app", Rate, codec=client.YAML, allow_empty=True)) == Rate()
    refused = await anext(zk.config("/app", Rate, codec=client.YAML))
    assert "allow_empty=True" in refused.problems[0]


async def test_reading_the_settings_after_their_block_warns_once(zk, caplog):
    await zk.put("/app", b"5")
    async with zk.config("/app", int) as config:
        assert await config.ready() == config.current == 5
    assert not caplog.text
    assert config.current == config.current == 5
    assert caplog.text.count("will never change again") == 1


async def test_a_named_reader_comes_to_rest_after_its_znode_has_lost_its_data(autojump_clock):
    """A reader that reports its status does not keep adding watches once its znode is emptied.

    The files below the znode then become the configuration, so the reader adds one recursive watch
    beside its watch on the znode's children.
    """
    async with testing.ensemble(1) as kit, kit.connect() as zk:
        await zk.put("/app", b'{"rate": 500}')
        async with zk.config("/app", Rate, name="web") as config:
            for data in (b'{"rate": 500}', b"") * 10:  # the order of the two requests varies
                await zk.put("/app", data)
                await trio.sleep(0.1)
            assert (kit.requests[OpCode.ADD_WATCH], config.refused.last_good) == (10, Rate(500))


@pytest.mark.parametrize("has_block", [True, False])
async def test_each_loop_over_one_configuration_sees_each_change(zk, has_block):
    async def follow(seen):
        async for rate in config:
            seen.append(rate)

    await zk.put("/rate", b"1")
    config = zk.config("/rate", int)
    if has_block:
        await config.ready()
    seen = [], [], []
    async with trio.open_nursery() as loops:
        for each in seen:
            loops.start_soon(follow, each)
            await until_quiet()
        for data in (b"2", b"3"):
            await zk.put("/rate", data)
            await until_quiet()
        config.stop()
    assert seen == ([1, 2, 3],) * 3
    assert [each async for each in config] == []


async def test_a_loop_that_is_begun_anew_starts_with_the_servers_latest_settings(zk):
    config = zk.config("/rate", int)
    for rate in (1, 2, 2):
        await zk.put("/rate", b"%d" % rate)
        assert await anext(aiter(config)) == rate
