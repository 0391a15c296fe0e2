"""`zk.config` never reads a key in base64 or hex as base85, and reads what `zk.typed` writes."""

import base64
import json
from dataclasses import dataclass
from random import Random
from typing import NewType

import pytest

from coord.client import JSON, TOML, YAML, BadConfig, Codec, strict_converter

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


def test_only_a_doubtful_text_is_marked():
    assert JSON.encode(DOUBTFUL, bytes) == b'"base85:%b"' % base64.b85encode(DOUBTFUL)
    assert JSON.encode(bytes(16), bytes) == b'"%b"' % base64.b85encode(bytes(16))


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
