"""When `zk.config` refuses settings, its report names the field and the kind of fault, no more.

`report_reasons=True` publishes the full reasons. The report also has a digest of the files, against
which a weak secret can still be guessed.
"""

import base64
import json
import os
from dataclasses import dataclass
from datetime import timedelta
from enum import Enum
from typing import Annotated, Any, Literal
from urllib.parse import quote

import attrs
import pydantic
import pytest
from pydantic_settings import BaseSettings

from coord.client._settings.conversion.problems import Fault
from coord.client._settings.readers import (
    PROBLEM_LETTERS_MAX,
    PROBLEMS_MAX,
    read_reports,
    reporting,
)
from coord.client._settings.releases import digest_of, release_of
from tests.client.support.acls import ANN, MINE
from tests.client.support.waiting import until_quiet

SECRETS = ["Tr0ub#dor&x!", "zürich/Wq77%", "4711", "!?", "host", "port.x", "a @ $.host", "host: b"]
"""The secrets to try. Some of them look like the name of a field, a key or a file."""


def spellings(secret):
    encoded = base64.b64encode(secret.encode()).decode()
    return f"{secret} {encoded} {quote(secret, safe='')} {secret.upper()} {secret[:3]}"


@dataclass
class QuotedByClass:
    host: str
    vault: str

    def __post_init__(self):
        raise ValueError(spellings(self.vault))


@dataclass
class QuotedFromEnvironment:
    host: str

    def __post_init__(self):
        raise ValueError(spellings(os.environ["VAULT"]))


@attrs.frozen
class QuotedByField:
    vault: str
    host: str = attrs.field()

    @host.validator
    def _fits(self, _field, _host):
        raise ValueError(spellings(self.vault))


class QuotedByModel(pydantic.BaseModel):
    vault: str
    host: str

    @pydantic.field_validator("host")
    @classmethod
    def fits(cls, _host, info):
        raise ValueError(spellings(info.data["vault"]))


class QuotedBySettings(QuotedByModel, BaseSettings):
    pass


class Login(pydantic.BaseModel):
    timeout: int = 1


class Host(pydantic.BaseModel):
    kind: Literal["host"]
    host: int


class Other(pydantic.BaseModel):
    kind: Literal[tuple(each for each in SECRETS if each != "host")]
    host: int


def holding(vault, base=pydantic.BaseModel):
    return pydantic.create_model("Holding", __base__=base, host=(str, ""), vault=(vault, ...))


def record(vault):
    return attrs.make_class(
        "Record", {"host": attrs.field(type=str), "vault": attrs.field(type=vault)}
    )


def keys(secret):
    """Return a JSON object whose keys are the secret and its characters. No value is a number."""
    return json.dumps({secret: "many", **dict.fromkeys(secret * 2, "many")})


TAGGED = Annotated[Host | Other, pydantic.Field(discriminator="kind")]
STORIES = {
    "a class quotes it": (QuotedByClass, "vault", str, ""),
    "another field quotes it": (QuotedByField, "vault", str, ".host"),
    "a model quotes it": (QuotedByModel, "vault", str, ".host"),
    "its file has a syntax error": (
        record(Any),
        "vault.json",
        lambda s: " " * len(s) + "{",
        ".vault",
    ),
    "it is a key": (record(dict[str, int]), "vault.json", keys, ".vault[*]"),
    "it is a key in a model": (holding(dict[str, int]), "vault.json", keys, ".vault[*]"),
    "it is an unknown key": (holding(Login), "vault.json", keys, ".vault"),
    "it is an index": (
        holding(list[int]),
        "vault.json",
        lambda s: json.dumps([1] * len(s) + ["x"]),
        ".vault[*]",
    ),
    "it is a tag": (holding(TAGGED), "vault.json", lambda s: json.dumps({"kind": s}), ".vault"),
    "it is in a nested field": (
        holding(Login),
        "vault.json",
        lambda s: json.dumps({"timeout": f"x{s}"}),
        ".vault.timeout",
    ),
    "a class takes it from the environment": (QuotedFromEnvironment, None, str, ""),
    "settings quote it": (QuotedBySettings, None, str, ".host"),
    "it is a key in settings": (holding(dict[str, int], BaseSettings), None, keys, ".vault[*]"),
}
"""For each way to leak a secret: the settings class, the secret's file (None for a variable).

Then follow a function that makes the file's text from the secret, and the failing field.
"""


async def refusal_of(ann, stranger, cls, public, restricted, **options):
    """Publish files that a reader refuses; return its report and its own, unredacted reasons.

    The report is read by `stranger`, a client that may not read the `restricted` files.
    """
    top = await ann.create("/app", sequence=True)
    await ann.put_many({f"{top}/{name}": data for name, data in public.items()})
    for name, data in restricted.items():
        await ann.create(f"{top}/{name}", data, acl=MINE)
    async with ann.config(top, cls, name="web", **options) as config:
        await until_quiet()
        (report,) = await read_reports(stranger, top)
        return report, config.refused.problems


@pytest.fixture
async def ann(fake):
    async with fake.connect(auth=ANN) as zk:
        yield zk


async def test_releases_that_differ_only_in_a_secret_report_the_same_problems(
    ann, other, monkeypatch, caplog
):
    for story, (cls, file, write, field) in STORIES.items():
        reported = set()
        for secret in SECRETS:
            monkeypatch.setenv("VAULT", write(secret))
            restricted = {file: write(secret).encode()} if file else {}
            report, reasons = await refusal_of(ann, other, cls, {"host": b"a"}, restricted)
            reported.add(report.problems)
            assert reasons[0] in caplog.text
        assert {each.partition(" @ $")[2] for told in reported for each in told} == {field}, story
        assert len(reported) == 1 or story == "it is a tag", story  # "host" is a valid tag


async def test_a_report_has_no_reasons_even_if_everybody_may_read_the_files(ann, other):
    report, _ = await refusal_of(ann, other, QuotedByField, {"host": b"a", "vault": b"b"}, {})
    assert report.problems == (f"{Fault.REFUSED} @ $.host",)


async def test_report_reasons_publishes_the_full_reasons(ann, other):
    files = {"host": b"a"}, {"vault": b"hunter2"}
    report, reasons = await refusal_of(ann, other, QuotedByField, *files, report_reasons=True)
    assert report.problems == reasons
    assert "hunter2" in reasons[0]


@pytest.mark.parametrize("report_reasons", [False, True])
async def test_only_report_reasons_publishes_the_error_of_on_change(zk, report_reasons):
    def fail(_):
        raise OSError("hunter2")

    await zk.put("/app", b"1")
    async with zk.config("/app", int, name="web", on_change=fail, report_reasons=report_reasons):
        await until_quiet()
        (report,) = await read_reports(zk, "/app")
    assert "on_change has raised OSError" in report.problems[0]
    assert ("hunter2" in report.problems[0]) == report_reasons


class Mode(Enum):
    FAST = "fast"


@dataclass
class Pool:
    size: int
    idle: timedelta = timedelta(0)


@dataclass
class Site:
    pools: dict[str, Pool] | None = None
    mode: Mode = Mode.FAST
    timeout: int = 1


class PoolModel(pydantic.BaseModel):
    size: int = pydantic.Field(gt=0)
    name: str = pydantic.Field("a", max_length=1)


class SiteModel(pydantic.BaseModel):
    pools: dict[str, PoolModel] | None = None
    mode: Mode = Mode.FAST
    timeout: int = 1


RESEMBLES = f"{Fault.UNKNOWN_KEY}, which resembles the field"


@pytest.mark.parametrize("cls", [Site, SiteModel])
@pytest.mark.parametrize(
    ("files", "problem"),
    [
        ({"timeuot": b"2"}, f"{RESEMBLES} 'timeout'"),
        ({"TIMEOUT": b"2"}, f"{RESEMBLES} 'timeout'"),
        ({"timeout.bak": b"2"}, f"{RESEMBLES} 'timeout'"),
        ({"hunter2": b"2"}, Fault.UNKNOWN_KEY),
        ({"pools.json": b'{"a": {"size": 1, "szie": 1}}'}, f"{RESEMBLES} 'size' @ $.pools[*]"),
        ({"pools.json": b'{"a": {}}'}, f"{Fault.MISSING_KEY} @ $.pools[*].size"),
        ({"pools/a.json": b"{"}, f"{Fault.SYNTAX} as JSON @ $.pools[*]"),
        ({"mode": b"slow"}, f"{Fault.NO_CHOICE} @ $.mode"),
        ({"timeout": b"1", "timeout.txt": b"1"}, f"{Fault.TWICE} @ $.timeout"),
        ({"timeout": b""}, Fault.EMPTY),
    ],
)
async def test_a_report_names_the_field_and_the_kind_of_a_slip(zk, cls, files, problem):
    report, _ = await refusal_of(zk, zk, cls, files, {})
    assert report.problems == (problem,)


@pytest.mark.parametrize(
    ("cls", "files", "problem"),
    [
        (Pool, {"size": b"x"}, f"{Fault.TYPE}: expected a whole number @ $.size"),
        (
            Pool,
            {"size": b"1", "idle": b"soon"},
            f'{Fault.TYPE}: expected a duration such as "10s" @ $.idle',
        ),
        (PoolModel, {"size": b"x"}, f"{Fault.TYPE} @ $.size"),
        (PoolModel, {"size": b"0"}, f"{Fault.RANGE} @ $.size"),
        (PoolModel, {"size": b"1", "name": b"long"}, f"{Fault.LENGTH} @ $.name"),
    ],
)
async def test_a_report_says_what_a_field_needs(zk, cls, files, problem):
    report, _ = await refusal_of(zk, zk, cls, files, {})
    assert report.problems == (problem,)


async def test_a_report_has_only_the_start_of_many_long_reasons(zk):
    problems = [f"{number} {'x' * PROBLEM_LETTERS_MAX}" for number in range(2 * PROBLEMS_MAX)]
    async with reporting(zk, "/app", "web") as reporter:
        reporter.refuses(release_of({}), problems)
        await until_quiet()
        (report,) = await read_reports(zk, "/app")
    assert report.problems == tuple(each[:PROBLEM_LETTERS_MAX] for each in problems[:PROBLEMS_MAX])


async def test_a_weak_secret_can_be_guessed_against_the_digest_as_the_manual_warns(ann, other):
    report, _ = await refusal_of(ann, other, QuotedByClass, {"host": b"a"}, {"vault": b"471"})
    guesses = [{"/": b"", "/host": b"a", "/vault": b"%d" % number} for number in range(1000)]
    assert [e["/vault"] for e in guesses if digest_of(e) == report.refused.digest] == [b"471"]
