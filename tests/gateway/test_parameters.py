"""A request means one thing, or is refused with its cause."""

import pytest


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
        pytest.param("a" * 2048, "2048 bytes", id="long"),
        ("a?recurse", "takes children, tree, wait"),
        ("a?wait=1&wait=2", "repeated"),
        ("a?wait=soon", "not a duration"),
        ("a?wait=1e999", "to 10m"),
        ("a?tree&children", "exclude each other"),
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
