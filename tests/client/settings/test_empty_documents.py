"""How `zk.config` treats a file without values: empty, blank, or with only a comment or `---`.

A running reader and a new one refuse a file that has become empty. Both accept a placeholder.
"""

from dataclasses import dataclass, field, make_dataclass
from typing import Generic, NewType, NotRequired, TypedDict, TypeVar

import attrs
import pydantic
import pytest

from coord.client import JSON, TOML, YAML, BadConfig
from tests.client.support.waiting import until_quiet


@dataclass(frozen=True)
class Rate:
    rate: int = 1


@dataclass
class Emptied:
    """The expected outcome for a document that counts as emptied by accident.

    Every reader refuses it after a full document. If it is a placeholder, a reader that starts on
    it logs a warning and gets `value`.
    """

    value: object


class Unnoticed(Emptied):
    """The expected outcome for a placeholder that a starting reader does not warn of.

    That reader takes the empty znode for a folder without files. Otherwise this is like `Emptied`.
    """


INVALID = object()
"""The expected outcome for a document that both running and starting readers refuse."""

FIELDS = {
    "list": (list[int],),
    "list = [7]": (list[int], field(default_factory=lambda: [7])),
    "dict": (dict[str, int],),
    "class": (Rate,),
    "class = Rate(7)": (Rate, Rate(7)),
    "optional": (Rate | None, Rate(7)),
    "text": (str, "default"),
    "list | None": (list[int] | None,),
    "list | None = None": (list[int] | None, None),
    "named list": (NewType("Numbers", list[int]),),
    "optional text": (str | None, None),
    "optional bytes": (bytes | None, None),
}
DOCUMENTS = (b"", b" \r\n", b"# generated\n", b"---\n")

# The file (none: the znode itself), the codec, the field, and the outcome of each of DOCUMENTS.
TABLE = [
    ("", JSON, "class", [INVALID] * 4),
    ("", JSON, "dict", [INVALID] * 4),
    ("", TOML, "class", [Emptied(Rate()), Emptied(Rate()), Rate(), INVALID]),
    ("", TOML, "dict", [Emptied({}), Emptied({}), Emptied({}), INVALID]),
    ("", YAML, "class", [INVALID] * 4),
    ("", YAML, "list", [INVALID] * 4),
    ("", YAML, "optional", [Emptied(None)] * 4),
    ("a.json", JSON, "list = [7]", [INVALID] * 4),
    ("a.json", YAML, "class", [INVALID] * 4),
    ("a.toml", JSON, "dict", [Emptied({}), Emptied({}), Emptied({}), INVALID]),
    ("a.toml", JSON, "class", [Emptied(Rate()), Emptied(Rate()), Rate(), INVALID]),
    ("a.toml", JSON, "class = Rate(7)", [Emptied(Rate()), Emptied(Rate(7)), Rate(7), INVALID]),
    ("a.toml", JSON, "optional", [Emptied(Rate()), Emptied(Rate()), Rate(), INVALID]),
    ("a.yaml", JSON, "list", [Emptied([])] * 4),
    ("a.yml", YAML, "dict", [Emptied({})] * 4),
    ("a.yaml", JSON, "list = [7]", [Emptied([7]), Emptied([7]), [7], Emptied([7])]),
    ("a.yaml", TOML, "class", [Emptied(Rate()), Emptied(Rate()), Rate(), Emptied(Rate())]),
    ("a.yaml", JSON, "optional", [Emptied(Rate(7)), Emptied(None), None, None]),
    ("a.yaml", JSON, "list | None", [Emptied([]), Emptied(None), None, None]),
    ("a.yml", YAML, "list | None = None", [Emptied(None), Emptied(None), None, None]),
    ("a.yaml", JSON, "named list", [Emptied([])] * 4),
    ("a.yaml", JSON, "optional text", ["", " ", "# generated", "---"]),
    ("a.yaml", JSON, "optional bytes", list(DOCUMENTS)),
    ("a", JSON, "list | None", [Unnoticed([]), INVALID, INVALID, INVALID]),
    ("a", YAML, "optional", [Unnoticed(Rate()), Emptied(None), None, None]),
    ("a.yaml", JSON, "text", ["", " ", "# generated", "---"]),
    ("a", JSON, "list", [Unnoticed([]), INVALID, INVALID, INVALID]),
    ("a", TOML, "class", [Unnoticed(Rate()), Emptied(Rate()), Rate(), INVALID]),
    ("a", YAML, "list", [Unnoticed([]), Emptied([]), Emptied([]), Emptied([])]),
    ("a", YAML, "list = [7]", [Unnoticed([]), Emptied([7]), [7], Emptied([7])]),
]


def settings_with(kind):
    return make_dataclass("Settings", [("other", int), ("a", *FIELDS[kind])])


def full_document(file, codec, kind):
    if file.endswith(".toml") or ("." not in file and codec is TOML):
        return b"rate = 5"
    return b"[5]" if "list" in kind else b'{"rate": 5}'


@pytest.mark.parametrize(("file", "codec", "kind", "outcomes"), TABLE)
async def test_a_document_without_values_changes_nothing_unless_it_asks_for_defaults(
    zk, caplog, file, codec, kind, outcomes
):
    path = f"/app/{file}".rstrip("/")
    cls = settings_with(kind) if file else FIELDS[kind][0]
    if file:
        await zk.put("/app/other", b"1")
    for data, outcome in zip(DOCUMENTS, outcomes, strict=True):
        value = outcome.value if isinstance(outcome, Emptied) else outcome
        expected = cls(1, value) if file else value
        is_refused = outcome is INVALID or isinstance(outcome, Emptied)
        await zk.put(path, full_document(file, codec, kind))
        async with zk.config("/app", cls, codec=codec) as running:
            before = await running.ready()
            await zk.put(path, data)
            await until_quiet()
            assert bool(running.refused) == is_refused, data
            assert running.current == (before if is_refused else expected), data
        late = await anext(zk.config("/app", cls, codec=codec))
        assert isinstance(late, BadConfig) if is_refused else late == expected, data
        await zk.delete(path)
        await zk.create(path, data)
        caplog.clear()
        async with zk.config("/app", cls, codec=codec) as starting:
            first = await anext(starting)
        assert isinstance(first, BadConfig) if outcome is INVALID else first == expected, data
        assert (f"{path} is empty" in caplog.text) == (type(outcome) is Emptied), data


async def after_change(zk, cls, file, before, after, **options):
    """Change one file from `before` to `after`; return the settings that a running reader accepts.

    If `after` is None, the file is deleted.
    """
    await zk.put_many({"/app/other": b"1", f"/app/{file}": before})
    async with zk.config("/app", cls, **options) as config:
        await config.ready()
        await (zk.delete(f"/app/{file}") if after is None else zk.put(f"/app/{file}", after))
        await until_quiet()
        assert config.refused is None
        return config.current


@pytest.mark.parametrize(
    ("kind", "file", "before", "after"),
    [
        ("list = [7]", "a.yaml", b"- 5", b"[]"),
        ("dict", "a.yaml", b"rate: 5", b"{}"),
        ("dict", "a.toml", b"rate = 5", TOML.encode({}, dict)),
        ("list = [7]", "a/last", b"5", None),
    ],
)
async def test_a_list_or_dict_can_be_cleared_on_purpose(zk, kind, file, before, after):
    assert (await after_change(zk, settings_with(kind), file, before, after)).a in ([], {})


@pytest.mark.parametrize(("file", "codec"), [("a", JSON), ("a.yaml", JSON), ("a.yaml", YAML)])
async def test_what_typed_writes_for_none_clears_an_optional_list(zk, file, codec):
    null = codec.encode(None, list[int] | None)
    assert (await after_change(zk, settings_with("list | None"), file, b"[5]", null)).a is None


async def test_the_last_file_of_an_optional_list_can_be_deleted(zk):
    assert (await after_change(zk, settings_with("list | None"), "a/last", b"5", None)).a == []


@pytest.mark.parametrize("data", DOCUMENTS)
async def test_allow_empty_accepts_an_emptied_file(zk, data):
    cls = settings_with("list")
    assert (await after_change(zk, cls, "a.yaml", b"- 5", data, allow_empty=True)).a == []


@attrs.frozen
class OfAttrs:
    other: int
    a: tuple[int, ...] = (7,)


class Aliased(pydantic.BaseModel):
    other: int
    items: list[int] = pydantic.Field([7], alias="a")


@pytest.mark.parametrize("cls", [OfAttrs, Aliased])
async def test_a_comment_gives_the_declared_default_in_each_kind_of_class(zk, cls):
    assert await after_change(zk, cls, "a.yaml", b"- 5", b"---\n# none\n") == cls(other=1)


class Partial(TypedDict):
    other: int
    a: NotRequired[Rate]


Part = TypeVar("Part")


@dataclass
class Of(Generic[Part]):  # noqa: UP046 - users write this too
    other: int
    a: Part


@pytest.mark.parametrize("cls", [Partial, Of[Rate]])
@pytest.mark.parametrize(("file", "full"), [("a.toml", b"rate = 5"), ("a.yaml", b"rate: 5")])
async def test_a_comment_gives_the_defaults_of_the_fields_class(zk, cls, file, full):
    assert await after_change(zk, cls, file, full, b"# none\n") == cls(other=1, a=Rate())


async def test_toml_that_an_older_typed_put_left_without_bytes_keeps_its_value(zk):
    cls = pydantic.create_model("Settings", other=(int, ...), a=(dict[str, int], {"guest": 1}))
    await zk.put_many({"/app/other": b"1", "/app/a.toml": b""})
    assert (await anext(zk.config("/app", cls))).a == {}


async def test_a_yaml_file_keeps_its_key_in_a_dict_when_it_asks_for_the_defaults(zk):
    await zk.put("/app/south.yaml", b"# none\n")
    assert await anext(zk.config("/app", dict[str, Rate])) == {"south": Rate()}


@pytest.mark.parametrize("file", ["a.yaml", "a"])
async def test_a_restart_prefers_its_cache_file_to_an_emptied_file(zk, tmp_path, file):
    for data in (b"[5]", b""):
        await zk.put_many({"/app/other": b"1", f"/app/{file}": data})
        async with zk.config("/app", settings_with("list"), cache_file=tmp_path / "c") as config:
            assert (await config.ready()).a == [5]


async def test_a_new_reader_starts_on_a_folder_that_has_lost_its_last_file(zk):
    await zk.put_many({"/app/other": b"1", "/app/a": b"[5]"})
    await zk.put_many({"/app/a": b"", "/app/a/last": b"5"})
    await zk.delete("/app/a/last")
    assert (await anext(zk.config("/app", settings_with("list")))).a == []


async def test_a_new_reader_refuses_an_emptied_file_that_typed_has_updated(zk):
    await zk.put_many({"/app/other": b"1", "/app/a": b"[5]"})
    await zk.typed("/app/a", list[int]).update(lambda old: [*old, 6])  # which makes children
    await zk.put("/app/a", b"")
    assert "has become empty" in (await anext(zk.config("/app", settings_with("list")))).problems[0]


async def test_a_new_reader_of_toml_refuses_a_folder_whose_only_file_has_become_empty(zk):
    for data in (b"rate = 5", b""):
        await zk.put("/app/a.toml", data)
    assert isinstance(await anext(zk.config("/app", dict[str, Rate], codec=TOML)), BadConfig)


async def test_a_new_reader_of_toml_starts_on_a_placeholder_that_apply_has_added(zk):
    await zk.create("/app")
    async with zk.transaction() as as_apply_does:
        as_apply_does.create("/app/a.toml")
        as_apply_does.set_data("/app", b"")
    assert await anext(zk.config("/app", dict[str, Rate], codec=TOML)) == {}


async def test_a_restart_knows_a_rewritten_placeholder_from_its_cache_file(zk, tmp_path):
    cls = settings_with("list")
    for other in (1, 2):
        await zk.put_many({"/app/other": b"%d" % other, "/app/a.yaml": b""})
        async with zk.config("/app", cls, cache_file=tmp_path / "c") as config:
            assert await config.ready() == cls(other, [])
