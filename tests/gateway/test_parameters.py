"""Parsing of paths, queries and headers, and the errors for invalid requests."""

import re
from contextlib import suppress
from itertools import product

import pytest
from hypothesis import given, strategies

from coord.base.text.duration import duration_text, seconds_of
from coord.programs.gateway.parameters import QUERY

DURATIONS = [("wait", 0, 600), ("ttl", 1, 7 * 86_400)]


def is_accepted(name, text):
    """Return whether the parser accepts a value, and assert that the OpenAPI pattern agrees."""
    parsed = None
    with suppress(ValueError):
        parsed = QUERY[name].parse(text)
    assert bool(re.fullmatch(QUERY[name].schema["pattern"], text)) == (parsed is not None), text
    return parsed is not None


def test_the_openapi_path_pattern_accepts_the_same_paths_as_the_parser():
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
def test_every_duration_that_matches_the_openapi_pattern_is_within_the_allowed_range(
    name, least, most, data
):
    text = data.draw(strategies.from_regex(QUERY[name].schema["pattern"], fullmatch=True))
    assert least <= seconds_of(text) <= most


@pytest.mark.parametrize("flag", ["tree", "children"])
def test_boolean_parameters_accept_true_and_false_in_any_case_and_1_and_0(http, flag):
    for text in ("true", "True", "TRUE", "1"):
        assert http(f"GET data/?{flag}={text}").json == http(f"GET data/?{flag}").json
    for text in ("false", "False", "0"):
        assert http(f"GET data/?{flag}={text}").tag == http("GET data/").tag
    assert http(f"GET data/?{flag}=2").problem == (400, "bad-request")


def test_a_path_is_percent_decoded_exactly_once(http, zk):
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
def test_an_invalid_path_or_query_gets_400_with_the_cause(http, target, cause):
    answer = http(f"GET data/{target}")
    assert answer.problem == (400, "bad-request")
    assert cause in answer.json["detail"]


def test_the_error_for_an_unknown_route_or_method_lists_the_valid_ones(http):
    assert "/v1/data/" in http("GET kv/a").json["detail"]
    posted = http("POST data/a", b"1")
    assert (posted.status, posted.headers["allow"]) == (405, "GET, PUT, DELETE, HEAD")


def test_a_conditional_header_with_more_than_100_etags_gets_431(http):
    assert http("GET data/", if_none_match="a," * 100).status == 200
    assert http("GET data/", if_none_match="a," * 101).problem == (431, "large-head")


def test_a_malformed_authorization_header_gets_401_instead_of_anonymous_access(http):
    for header in ("Bearer YTpi", "Basic !", "Basic YQ==", ""):
        assert http("GET data/", authorization=header).problem == (401, "login")
