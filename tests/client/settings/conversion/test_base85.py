"""`zk.config` never reads a person's text as base85, and reads what `zk.typed` has written."""

import base64
import json
import os
from dataclasses import dataclass
from enum import StrEnum
from random import Random
from typing import NewType

import attrs
import pytest
from hypothesis import given
from hypothesis import strategies as st
from pydantic import Base64Bytes, SecretBytes, create_model

from coord.client import JSON, TOML, YAML, BadConfig, BadData, Codec, strict_converter
from coord.client._settings.conversion.base85 import was_unmarked
from coord.client._settings.decoding import ReleaseDecoder

DOUBTFUL = bytes(24)
"""Its base85 is 30 zeros, which are hex too."""


@dataclass
class Keyed:
    key: bytes


@pytest.mark.parametrize(
    "spell",
    [
        lambda key: base64.b64encode(key).decode(),
        lambda key: base64.urlsafe_b64encode(key).decode().rstrip("="),
        bytes.hex,
    ],
)
async def test_a_key_in_base64_or_hex_is_refused_with_the_cure(zk, spell):
    for size in range(16, 36):
        await zk.put("/app", json.dumps({"key": spell(Random(size).randbytes(size))}).encode())
        (problem,) = (await anext(zk.config("/app", Keyed))).problems
        assert 'bytes_as="base64"' in problem


async def test_a_codec_for_base64_reads_such_a_key(zk):
    await zk.put("/app", b'{"key": "%b"}' % base64.b64encode(DOUBTFUL))
    codec = Codec(strict_converter(bytes_as="base64"))
    assert await anext(zk.config("/app", Keyed, codec=codec)) == Keyed(DOUBTFUL)


@pytest.mark.parametrize("codec", [JSON, TOML, YAML])
async def test_what_typed_writes_reaches_config(zk, codec):
    for key in (*map(bytes, range(15, 22)), Random(0).randbytes(32)):
        await zk.typed("/app", Keyed, codec=codec).put(Keyed(key))
        assert await anext(zk.config("/app", Keyed, codec=codec)) == Keyed(key)


@pytest.mark.parametrize("key", [b"", b"a", DOUBTFUL])
def test_bytes_are_always_marked(key):
    assert JSON.encode(key, bytes) == b'"base85:%b"' % base64.b85encode(key)


def read(cls, files, codec=JSON, **options):
    """Return what `zk.config` makes of these files, or of the data of one znode."""
    files = {"": files} if isinstance(files, bytes) else {"": b"", **files}
    options = {"ignore_unknown": False, "allow_empty": False} | options
    decoder = ReleaseDecoder("/app", cls, codec, **options)
    return decoder.decode({f"/{name}": data for name, data in files.items()}).value


def as_in_0_19(codec):
    def write(data):
        text = base64.b85encode(data).decode()
        return text if was_unmarked(text) else f"base85:{text}"

    converter = strict_converter()
    converter.register_unstructure_hook(bytes, write)
    return attrs.evolve(codec, converter=converter)


@pytest.mark.parametrize(
    ("codec", "data"),
    [
        (JSON, b'{"key": "S3cr3t-Key"}'),
        (JSON, b'{"key":"S3cr3t-Key"}\n'),
        (JSON, b'{"key":"secret"}'),
        (TOML, b'key="S3cr3t-Key"\n'),
        (TOML, b'# the key\nkey = "S3cr3t-Key"\n'),
        (TOML, b'key = "hunter2222"\n'),
        (TOML, b'key = "correct-horse-battery!"\n'),
        (YAML, b'key: "S3cr3t-Key"\n'),
        (YAML, b"key: hunter2222\n"),
    ],
)
def test_a_text_that_a_person_has_written_is_refused_with_the_ways_to_say_what_it_is(codec, data):
    beside = {f"a.{codec.name.lower()}": data, "b.json": b'{"key":"VE"}'}
    for cls, files in (Keyed, data), (dict[str, Keyed], beside):
        with pytest.raises(BadData, match=r'declare a str.*bytes_as="base64".*"base85:"') as error:
            read(cls, files, codec)
        assert len(error.value.problems) == 1


@pytest.mark.parametrize(
    ("codec", "data"), [(JSON, b'["S3cr3t-Key"]\n'), (YAML, b"[S3cr3t-Key]\n")]
)
def test_a_list_that_a_person_has_written_is_refused_too(codec, data):
    with pytest.raises(BadData, match="how it is encoded"):
        read(list[bytes], data, codec)


@pytest.mark.parametrize(("text", "key"), [("base85:hunter2222", "hunter2222"), ("", "")])
def test_a_person_may_write_a_marked_or_an_empty_text(text, key):
    assert read(Keyed, f'key="{text}"'.encode(), TOML) == Keyed(base64.b85decode(key))


class Site(StrEnum):
    NORTH = "north"


@dataclass
class Ring:
    keys: dict[Site, list[bytes]]
    note: str
    rate: float
    spare: Keyed | None


@dataclass
class ChangedRing:
    keys: dict[str, tuple[bytes, ...]]
    added: int = 1


INDENTED = Codec(dumps=lambda raw: json.dumps(raw, indent=2).encode())
PACKED = Codec(
    loads=lambda data: json.loads(base64.b64decode(data[4:])),
    dumps=lambda raw: os.urandom(4) + base64.b64encode(json.dumps(raw).encode()),
)


@pytest.mark.parametrize("codec", [JSON, TOML, YAML, INDENTED, PACKED])
@given(
    keys=st.lists(st.binary(max_size=40), min_size=1),
    note=st.text(),
    rate=st.floats(allow_nan=False, allow_infinity=False),
)
def test_what_0_19_has_stored_is_read_even_by_a_changed_class(codec, keys, note, rate):
    ring = Ring({Site.NORTH: keys}, note, rate, Keyed(keys[0]))
    data = as_in_0_19(codec).encode(ring, Ring)
    assert read(Ring, data, codec) == codec.decode(data, Ring) == ring
    changed = read(dict[str, ChangedRing], {"ring": data}, codec, ignore_unknown=True)
    assert changed == {"ring": ChangedRing({"north": tuple(keys)})}


@pytest.mark.parametrize("codec", [JSON, YAML])
@pytest.mark.parametrize("is_marked", [True, False])
@pytest.mark.parametrize("key", [b"", bytes(4), b"\xff\x00secret", Random(0).randbytes(32)])
def test_typed_keys_reach_each_kind_of_field_as_bytes(codec, is_marked, key):
    write = (codec if is_marked else as_in_0_19(codec)).encode
    for written, value, declared, wanted in (
        (bytes, key, bytes, key),
        (bytes, key, SecretBytes | None, SecretBytes(key)),
        (list[bytes], [key, DOUBTFUL], list[bytes], [key, DOUBTFUL]),
        (dict[str, bytes], {"a": key}, dict[str, SecretBytes], {"a": SecretBytes(key)}),
        (Keyed, Keyed(key), Keyed, Keyed(key)),
    ):
        files = {"a": write(value, written)}
        assert read(create_model("S", a=(declared, ...)), files, codec).a == wanted
        assert read(dict[str, written], files, codec) == {"a": value}


def test_a_model_reads_the_marked_bytes_of_another_class_and_its_own_texts():
    model = create_model("S", key=(SecretBytes, ...), note=(str, ""))
    assert read(model, JSON.encode(Keyed(b"\xff"), Keyed)).key == SecretBytes(b"\xff")
    own = read(model, b'{"key":"S3cr3t-Key","note":"base85:VE"}')
    assert (own.key, own.note) == (SecretBytes(b"S3cr3t-Key"), "base85:VE")


@pytest.mark.parametrize(
    ("kind", "data", "wanted"),
    [
        (SecretBytes, b"S3cr3t-Key", SecretBytes(b"S3cr3t-Key")),
        (SecretBytes, b"12345", SecretBytes(b"12345")),
        (SecretBytes, b'"hunter2222"', SecretBytes(b"hunter2222")),
        (list[bytes], b'["S3cr3t-Key"]\n', [b"S3cr3t-Key"]),
        (list[bytes], b"- alpha\n- bravo\n", [b"alpha", b"bravo"]),
        (list[Base64Bytes], b'["a2V5a2V5a2V5a2V5a2V5"]', [b"key" * 5]),
    ],
)
def test_a_model_keeps_its_own_rules_for_other_texts(kind, data, wanted):
    name = "a.yaml" if data.startswith(b"-") else "a"
    assert read(create_model("S", a=(kind, ...)), {name: data}).a == wanted


async def test_typed_reads_a_doubtful_text_that_an_older_release_has_stored(zk):
    await zk.put("/app", b'{"key": "%b"}' % base64.b85encode(DOUBTFUL))
    typed = zk.typed("/app", Keyed)
    assert (await typed.get()).value == await anext(typed.watch()) == Keyed(DOUBTFUL)
    assert isinstance(await anext(zk.config("/app", Keyed)), BadConfig)
    await typed.update(lambda old: old)
    assert await anext(zk.config("/app", Keyed)) == Keyed(DOUBTFUL)


@pytest.mark.parametrize("kind", [bytes, NewType("Key", bytes)])
async def test_a_file_for_bytes_gives_its_data_or_what_typed_wrote(zk, kind):
    for data in (DOUBTFUL, DOUBTFUL.hex().encode(), b"secret"):
        await zk.put("/app/raw", data)
        await zk.typed("/app/typed", kind).put(data)
        assert await anext(zk.config("/app", dict[str, kind])) == {"raw": data, "typed": data}
    await zk.put("/app/typed", b'"%b"' % base64.b85encode(DOUBTFUL))
    assert isinstance(await anext(zk.config("/app", dict[str, kind])), BadConfig)
