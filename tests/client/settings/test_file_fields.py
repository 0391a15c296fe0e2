"""`zk.config` maps the files (znodes) of a subtree to the fields of a settings class."""

import json
from dataclasses import make_dataclass
from datetime import date
from pathlib import Path
from typing import Annotated, Any, Literal, NewType

import attrs
import pydantic
import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st

from coord import client
from coord.client._session.logins import RETRY_SECONDS
from coord.client._settings.conversion.codec import structured
from coord.client._settings.file_fields import FileFields
from tests.client.settings.folders import read
from tests.client.support.acls import ANN, MINE
from tests.client.support.sample_settings import Limits
from tests.client.support.waiting import until_quiet


@attrs.frozen
class Site:
    max_rate: int
    pools: dict[str, Limits]
    certificate: str = ""
    logo: bytes = b""
    hosts: tuple[str, ...] = ()
    fallback: Limits | None = None


async def test_files_and_folders_are_fields_and_a_lock_beside_them_is_none(zk):
    await zk.put_many(
        {
            "/app/max-rate": b"7\n",
            "/app/pools/a.json": b'{"rate": 1}',
            "/app/pools/b/rate": b"2",
            "/app/certificate.pem": b"one\ntwo\n",
            "/app/logo.png": b"\x89\0",
            "/app/hosts": b'["a"]',
            "/app/fallback": b'{"rate": 3}',
        }
    )
    async with zk.config("/app", Site) as config, zk.lock("/app/locks/job", b"me"):
        pools = {"a": Limits(1), "b": Limits(2)}
        assert await anext(config) == Site(7, pools, "one\ntwo\n", b"\x89\0", ("a",), Limits(3))
        for path, problem in (("max_rate.json", "two znodes give"), ("README.md", "unknown keys")):
            await zk.create(f"/app/{path}", b"1")
            await until_quiet()
            assert problem in config.refused.problems[0]
            await zk.delete(f"/app/{path}")
        await zk.set("/app/pools/a.json", b"{")
        await until_quiet()
        assert config.refused.problems[0].startswith("pools/a.json: the data are not JSON")


async def test_a_field_that_may_not_be_read_does_not_get_its_default(fake, zk):
    async with fake.connect(auth=ANN) as ann, zk.config("/app", Limits) as config:
        async with ann.transaction() as release:
            release.create("/app")
            release.create("/app/rate", b"1")
            release.create("/app/burst", b"9", acl=MINE)
        with pytest.raises(client.NoAuth, match="/app/burst"):
            await config.ready()
        await ann.set_acls("/app/burst", client.OPEN_ACL)
        await trio.sleep(2 * RETRY_SECONDS)
        assert config.current == Limits(1, 9)


@pytest.mark.parametrize(
    ("name", "codec"), [("a", client.JSON), ("a.yaml", client.JSON), ("a", client.YAML)]
)
@pytest.mark.parametrize("text", ["hello", "17", "", 'a "b"\nü\n'])
def test_a_text_written_by_typed_is_read_without_quotes(name, codec, text):
    files = {name: codec.encode(text, str)}
    for kind in (str, Path):
        assert read(make_dataclass("S", [("a", kind)]), files, codec).a == kind(text)
    model = pydantic.create_model("S", a=(pydantic.SecretStr, ...))
    assert read(model, files, codec).a.get_secret_value() == text


@pytest.mark.parametrize("codec", [client.JSON, client.YAML])
@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (int, 5),
        (float, 1.5),
        (bool, True),
        (int | None, None),
        (str | None, None),
        (str | None, "null"),
        (bytes | None, None),
        (bytes, b"\xff\x00secret"),
        (bytes, bytes(24)),
        (NewType("Key", bytes), b"abc"),
    ],
)
def test_a_single_value_written_by_typed_reaches_each_kind_of_class(codec, kind, value):
    for cls in make_dataclass("S", [("a", kind)]), pydantic.create_model("S", a=(kind, ...)):
        assert read(cls, {"a": codec.encode(value, kind)}, codec).a == value


@pytest.mark.parametrize("kind", [pydantic.Base64Bytes, pydantic.Base64Bytes | None])
@pytest.mark.parametrize("times", [1, 5, 10])  # five times is exact base85 too
def test_a_model_decodes_a_typed_text_in_base64_by_its_own_rules(kind, times):
    model = pydantic.create_model("S", a=(kind, ...))
    assert read(model, {"a": client.JSON.encode("a2V5" * times, str)}).a == b"key" * times


@pytest.mark.parametrize(
    ("name", "data"), [("a.txt", b'"x"'), ("a", b'"x"\n'), ("a", b'"x" "y"'), ("a", b"'x'")]
)
def test_other_quotes_are_part_of_a_text(name, data):
    assert read(dict[str, str], {name: data}) == {name: data.decode().strip()}


async def test_a_string_written_by_typed_to_a_json_file_is_read_without_quotes(zk):
    await zk.typed("/app/motd.json", str).put("hello")
    assert await anext(zk.config("/app", dict[str, str])) == {"motd": "hello"}


def spelled(value):
    return json.dumps(value).encode()


WORDS = st.text("abc 12:", min_size=1)
KINDS = st.sampled_from(
    [
        (int, st.integers(), spelled),
        (float | None, st.floats(allow_nan=False, allow_infinity=False), spelled),
        (bool, st.booleans(), spelled),
        (str, WORDS, lambda text: f"{text}\n".encode()),
        (bytes, st.binary(min_size=1), bytes),
        (pydantic.conbytes(min_length=1) | None, st.binary(min_size=1), bytes),
        (pydantic.Base64Bytes, st.just(b"aGVsbG8="), bytes),
        (pydantic.SecretStr, WORDS, str.encode),
        (date, st.dates(), lambda day: str(day).encode()),
        (list[int], st.lists(st.integers()), spelled),
    ]
)
NAMINGS = st.sampled_from(
    [
        ({}, {}, "max_rate"),
        ({"alias": "RATE"}, {}, "RATE"),
        ({"validation_alias": "RATE"}, {}, "RATE"),
        ({"alias": "OUT", "validation_alias": "IN"}, {}, "IN"),
        ({"validation_alias": pydantic.AliasChoices("a", "b")}, {}, "b"),
        ({"validation_alias": pydantic.AliasPath("db", "rate")}, {}, "db/rate"),
        ({"alias": "RATE"}, {"populate_by_name": True}, "max_rate"),
        ({}, {"alias_generator": str.upper, "validate_by_name": True}, "max_rate"),
        ({}, {"alias_generator": str.upper}, "MAX_RATE"),
        ({}, {"val_json_bytes": "base64"}, "max_rate"),
        ({}, {"strict": True}, "max_rate"),
    ]
)


@given(KINDS, NAMINGS, st.dictionaries(st.sampled_from("xy"), st.booleans()), st.data())
def test_a_pydantic_model_read_from_files_equals_model_validate_of_their_values(
    kind, naming, more, data
):
    annotation, values, written = kind
    options, config, name = naming
    model = pydantic.create_model(
        "Model",
        __config__=pydantic.ConfigDict(**config, extra="allow" if more else None),
        max_rate=(annotation, pydantic.Field(None, **options)),
    )
    value = data.draw(values)
    files = {name: written(value)} | {key: spelled(each) for key, each in more.items()}
    folder, _, key = name.rpartition("/")
    raw = {folder: {key: value}} if folder else {key: value}
    assert read(model, files) == model.model_validate(raw | more, strict=False)


def test_files_are_read_into_root_models_renaming_validators_and_typed_extras():
    class Renamed(pydantic.BaseModel):
        rate: int | None = 1

        @pydantic.model_validator(mode="before")
        @classmethod
        def rename(cls, raw):
            return {"rate": raw["speed"]}

    class Texts(pydantic.BaseModel, extra="allow"):
        __pydantic_extra__: dict[str, str]

    assert read(pydantic.RootModel[dict[str, int | None]], {"a": b"5"}).root == {"a": 5}
    assert read(Renamed, {"speed": b"5"}).rate == 5
    assert read(Texts, {"a": b"5"}).a == "5"


def test_binary_files_reach_bytes_fields_of_an_attrs_class_and_its_nested_model():
    model = pydantic.create_model("Model", keys=(dict[str, bytes], ...))
    cls = attrs.make_class("Both", {"a": attrs.field(type=model), "b": attrs.field(type=bytes)})
    files = {"a/keys/one": b"\xff", "a/keys": b"", "b": b"\xfe"}
    assert read(cls, files) == cls(model(keys={"one": b"\xff"}), b"\xfe")


@pytest.mark.parametrize("is_model", [False, True])
@pytest.mark.parametrize(
    ("kind", "data", "value"),
    [
        (dict[str, int], b"rate: 5\n", {"rate": 5}),
        (list[int], b"- 5\n", [5]),
        (int, b"5  # why\n", 5),
        (str, b"rate: 5\n", "rate: 5"),
        (bytes, b"rate: 5\n", b"rate: 5\n"),
        (Any, b"rate: 5\n", "rate: 5"),
        (list[float], b"[1e3]", [1000.0]),  # YAML 1.1 would read 1e3 as a string
    ],
)
def test_a_yaml_file_is_parsed_as_yaml_unless_its_field_accepts_the_raw_content(
    kind, data, value, is_model
):
    if is_model:
        cls = pydantic.create_model("Made", field=(kind, ...))
    else:
        cls = attrs.make_class("Made", {"field": attrs.field(type=kind)})
    assert read(cls, {"field.yaml": data}).field == value


def test_only_a_file_that_is_read_as_yaml_loses_its_suffix_as_a_key():
    files = {"a.yml": b"rate: 1", "b.yaml": b'{"rate": 2}'}
    assert read(dict[str, Limits], files) == {"a": Limits(1), "b.yaml": Limits(2)}
    assert read(dict[str, Limits], files, client.YAML) == {"a": Limits(1), "b": Limits(2)}
    assert read(dict, files) == {"a.yml": "rate: 1", "b.yaml": {"rate": 2}}
    with pytest.raises(client.BadData, match="two znodes give"):
        read(dict[str, Limits], files | {"a.json": b'{"rate": 3}'})


def test_a_binary_file_is_passed_unchanged_to_extra_and_secret_bytes_fields():
    class Keys(pydantic.BaseModel, extra="allow"):
        key: pydantic.SecretBytes
        motd: str = ""

    found = read(Keys, {"key": b"\x89", "logo": b"\x89PNG"})
    assert (found.key.get_secret_value(), found.logo) == (b"\x89", b"\x89PNG")
    with pytest.raises(client.BadData, match="motd: line 1 is not in UTF-8"):
        read(Keys, {"key": b"k", "motd": b"\x89"})


def test_yaml_dict_keys_are_parsed_by_the_key_type_that_a_pydantic_model_declares():
    class Rates(pydantic.BaseModel):
        countries: dict[str, int] = {}
        days: dict[date, int] = {}

    assert read(Rates, {"days.yaml": b"2026-01-02: 5"}).days == {date(2026, 1, 2): 5}
    assert read(Rates, {"countries.yaml": b"se: 1\nno: 2"}).countries == {"se": 1, "no": 2}


@pytest.mark.parametrize("codec", [client.YAML, attrs.evolve(client.YAML, name="mine")])
@pytest.mark.parametrize(
    ("kind", "data"), [(list[str], b"[]"), (list[str], b""), (Annotated[list[str], "why"], b"[]")]
)
def test_the_yaml_codec_strips_the_suffix_from_dict_keys_even_for_empty_or_json_files(
    codec, kind, data, caplog
):
    files = {"north.yaml": b"- a", "south.yaml": data}
    assert read(dict[str, kind], files, codec) == {"north": ["a"], "south": []}
    assert not caplog.records


def test_a_warning_is_logged_if_only_some_yaml_files_keep_their_suffix_as_dict_keys(caplog):
    files = {"north.yaml": b"- a", "south.yaml": b"[3.10]"}
    assert read(dict[str, list[str]], files) == {"north": ["a"], "south.yaml": ["3.10"]}
    assert "south.yaml. With codec=client.YAML" in caplog.text


@attrs.frozen
class Switches:
    maintenance: bool = False
    rates: dict[str, int] = attrs.field(factory=dict)
    fallback: Limits | None = None


def switches(files, codec=client.JSON, **options):
    raw = FileFields({"/": b"", **files}, codec, "/app").read(Switches)
    return structured(codec, raw, Switches, **options)


@pytest.mark.parametrize(
    "suffix",
    [
        *("disabled", "bak", "OLD", "example", "bak-2026", "dpkg-dist", "txt~", "txt.off"),
        *("archived", "20261229", "2026-12-29T10"),
    ],
)
def test_a_file_that_is_put_aside_is_an_unknown_key(suffix):
    files = {f"/maintenance.{suffix}": b"true"}
    with pytest.raises(client.BadData, match=f"unknown keys: maintenance.{suffix}"):
        switches(files)
    assert switches(files, ignore_unknown=True) == Switches()


@pytest.mark.parametrize("suffix", ["txt", "conf", "template", "offset"])
def test_any_other_suffix_is_dropped(suffix):
    assert switches({f"/maintenance.{suffix}": b"true"}).maintenance


@pytest.mark.parametrize(("suffix", "codec"), [(".yaml", client.JSON), ("", client.YAML)])
@pytest.mark.parametrize("text", [b"# a: 1\n", b"\n", b"--- # none\n  # a: 1\n...\n"])
def test_a_yaml_file_with_only_comments_is_empty(suffix, codec, text):
    assert switches({f"/rates{suffix}": text, f"/fallback{suffix}": text}, codec) == Switches()


@pytest.mark.parametrize("kind", [bool, bool | None, Annotated[bool, ""], Literal[True, False]])
@pytest.mark.parametrize(
    ("text", "flag"),
    [(b"True\n", True), (b"FALSE", False), (b"tRuE", True), ("False\r\n".encode("utf-16"), False)],
)
def test_a_flags_file_may_have_any_letter_case(kind, text, flag):
    cls = attrs.make_class("Flags", {"on": attrs.field(type=kind)})
    assert read(cls, {"on": text}).on is flag
    assert read(dict[str, kind], {"on.txt": text})["on.txt"] is flag


async def test_a_znode_that_is_one_flag_may_have_any_letter_case(zk):
    await zk.put("/on", b"False")
    assert await anext(zk.config("/on", bool)) is False


@pytest.mark.parametrize(
    ("kind", "name", "text"),
    [
        (bool, "on.json", b"True"),
        (dict[str, bool], "on", b'{"a": True}'),
        (bool, "on", b'"True"'),
        (bool, "on", b"Yes"),
        (bool | None, "on", b"NULL"),
        (int, "on", b"True"),
        (Literal["true"], "on", b"True"),
    ],
)
def test_json_and_other_words_and_types_stay_strict(kind, name, text):
    with pytest.raises(client.BadData):
        read(dict[str, kind], {name: text})


@pytest.mark.parametrize("kind", [str, Any, bool | str])
def test_a_field_that_takes_a_text_keeps_its_letter_case(kind):
    assert read(dict[str, kind], {"on": b"True"}) == {"on": "True"}


def test_a_flag_in_a_yaml_file_is_still_yaml_and_so_loses_its_suffix():
    assert read(dict[str, bool], {"on.yaml": b"True"}) == {"on": True}
