"""A request means one thing, or is refused with its cause."""

import re
from contextlib import suppress
from itertools import product

import pytest
from hypothesis import given, strategies

from coord.gateway.parameters import QUERY
from coord.text.duration import duration_text, seconds_of

DURATIONS = [("wait", 0, 600), ("ttl", 1, 7 * 86_400)]


def is_accepted(name, text):
    """Return the verdict of the parser, which must be that of the description."""
    parsed = None
    with suppress(ValueError):
        parsed = QUERY[name].parse(text)
    assert bool(re.fullmatch(QUERY[name].schema["pattern"], text)) == (parsed is not None), text
    return parsed is not None


def test_the_description_tells_exactly_which_paths_are_valid():
    assert sum(is_accepted("lock", f"a{chr(code)}a") for code in range(0x10010)) == 57_007
    for length in range(7):
        for letters in product("a./", repeat=length):
            is_accepted("lock", "".join(letters))


@pytest.mark.parametrize(("name", "least", "most"), DURATIONS)
def test_an_ordinary_duration_is_accepted_exactly_within_its_bounds(name, least, most):
    edges = (10_080, 600_000, 604_800, 604_800_000)
    for number in [*range(1100), *(edge + step for edge in edges for step in (-1, 0, 1))]:
        ends = ("", ".0", ".5", "ms", "s", ".25s", "m", "min", ".5m", "h", ".5h", "d")
        as_in_go = [f"{number + 1}m0s", f"{number + 1}h0m0s", f"{number + 1}m1.5s"]
        for text in (duration_text(number), *(f"{number}{end}" for end in ends), *as_in_go):
            assert is_accepted(name, text) == (least <= seconds_of(text) <= most), text


@pytest.mark.parametrize(("name", "least", "most"), DURATIONS)
@given(strategies.data())
def test_each_described_duration_is_within_its_bounds(name, least, most, data):
    text = data.draw(strategies.from_regex(QUERY[name].schema["pattern"], fullmatch=True))
    assert least <= seconds_of(text) <= most


@pytest.mark.parametrize("flag", ["tree", "children"])
def test_a_flag_is_accepted_as_http_libraries_write_it(http, flag):
    for text in ("true", "True", "TRUE", "1"):
        assert http(f"GET data/?{flag}={text}").json == http(f"GET data/?{flag}").json
    for text in ("false", "False", "0"):
        assert http(f"GET data/?{flag}={text}").tag == http("GET data/").tag
    assert http(f"GET data/?{flag}=2").problem == (400, "bad-request")


def test_a_path_is_decoded_once(http, zk):
    paths = {"a%2Fb": "/a/b", "a%252Fb": "/a%2Fb", "q%3F%23": "/q?#", "%C3%A4%20+": "/ä +"}
    for written, path in paths.items():
        assert http(f"PUT data/{written}", written.encode()).status == 201
        assert zk.get(path, sync=True).data == written.encode()


@pytest.mark.parametrize(
    ("target", "cause"),
    [
        ("a/../b", "'..'"),
        ("a%2F%2e", "'.'"),
        ("a//b", "two slashes"),
        ("a/", "ends with a slash"),
        ("%E4", "not UTF-8"),
        ("100%", "%25"),
        ("a%0Ab", "control character"),
        pytest.param("a" * 1024, "1024 characters", id="long"),
        ("a?recurse", "takes children, tree, wait"),
        ("a?wait=1&wait=2", "repeated"),
        ("a?wait=soon", "write a duration"),
        ("a?wait=1e999", "to 10m"),
    ],
)
def test_a_refusal_names_its_cause(http, target, cause):
    answer = http(f"GET data/{target}")
    assert answer.problem == (400, "bad-request")
    assert cause in answer.json["detail"]


def test_a_wrong_route_or_method_names_the_right_ones(http):
    assert "/v1/data/" in http("GET kv/a").json["detail"]
    posted = http("POST data/a", b"1")
    assert (posted.status, posted.headers["allow"]) == (405, "GET, PUT, DELETE, HEAD")


def test_a_condition_has_at_most_100_tags(http):
    assert http("GET data/", if_none_match="a," * 100).status == 200
    assert http("GET data/", if_none_match="a," * 101).problem == (431, "large-head")


def test_an_odd_login_does_not_pass_as_none(http):
    for header in ("Bearer YTpi", "Basic !", "Basic YQ==", ""):
        assert http("GET data/", authorization=header).problem == (401, "login")
