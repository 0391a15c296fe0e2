"""YAML is loaded safely, and within bounds."""

import sys

import pytest

from coord import client
from coord.base.lazy import LazyModule
from tests.client.support.sample_settings import Limits

LAUGHS = "a0: &a0 [x]\n" + "".join(f"a{n + 1}: &a{n + 1} [*a{n}, *a{n}]\n" for n in range(60))
MERGES = "a0: &a0 {x: 1}\n" + "".join(
    f"a{n + 1}: &a{n + 1} {{<<: [*a{n}, *a{n}]}}\n" for n in range(60)
)


def test_aliases_and_merges_are_expanded():
    data = b"a: &usual {rate: 1, burst: 2}\nb: {<<: *usual, rate: 3}\nc: *usual"
    limits = client.YAML.decode(data, dict[str, Limits])
    assert limits == {"a": Limits(1, 2), "b": Limits(3, 2), "c": Limits(1, 2)}


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("a: 1\nb: {c: 1, 'c': 2}", "key c in line 2 is a duplicate"),
        ("1: a\n0x1: b", "duplicate"),
        ("a: !!python/object/apply:os.getpid []", "could not determine a constructor"),
        ("a: !!binary aGk=", "not supported"),
        ("a: !!bool perhaps", "invalid"),
        ("a: \x01", "invalid"),
        ("a: 1\n---\nb: 2", "^this is a multi-document YAML file.* line 2"),
        ("a: [", "line 1"),
        ("? [a]\n: 1", "unhashable"),
        ("&a [*a]", "aliases"),
        pytest.param(LAUGHS, "aliases", id="laughs"),
        pytest.param(MERGES, "aliases", id="merges"),
        pytest.param("[" * 5000, "recursion", id="deep"),
        pytest.param("a: 1" + ":1" * 5000, "too long", id="long number"),
    ],
)
def test_unsafe_or_ambiguous_yaml_is_rejected_with_the_reason(text, said):
    with pytest.raises(client.BadData, match=said):
        client.YAML.decode(text.encode(), dict)


def test_the_error_names_unknown_keys_that_are_not_strings():
    with pytest.raises(client.BadData, match="unknown keys: 5, on"):
        client.YAML.decode(b"rate: 1\non: 1\n5: 1", Limits)


async def test_a_yaml_file_is_rejected_with_advice_if_pyyaml_is_missing(zk, monkeypatch):
    monkeypatch.setitem(sys.modules, "yaml", None)
    monkeypatch.setattr("coord.client._settings.conversion.yaml_format.yaml", LazyModule("yaml"))
    await zk.put("/app/a.yaml", b"rate: 1")
    (problem,) = (await anext(zk.config("/app", dict[str, Limits]))).problems
    assert problem.startswith("a.yaml: YAML needs the package PyYAML")
