"""Which paths are legal."""

import pytest

from coord.core.state.paths import child_of, is_name, is_path, last_slash, parent_of

LEGAL = ["/", "/a", "/a/b", "/...", "/~", "/é", "/中", "/\ud7ff", "/豈", "/\uffef", "/.a", "/a."]
ILLEGAL = [
    "", "a", "//", "/a/", "//a", "/a//b", "/.", "/..", "/a/.", "/a/../b", "/\0", "/a\x01", "/\x1f",
    "/\x7f", "/\x85", "/\x9f", "/\ue000", "/\uf8ff", "/\ufff0", "/\uffff", "/\U0001f600", "a/b",
]  # fmt: skip
NO_UTF_8 = [b"/\xff", b"/\xc0\x80", b"/\xed\xa0\x80", b"/a\xc3"]


def test_legal_paths_and_names_are_accepted_and_others_refused():
    legal = [path.encode() for path in [*LEGAL, "/a b"]]
    illegal = [*(path.encode() for path in ILLEGAL), *NO_UTF_8]
    assert [path for path in (*legal, *illegal) if is_path(path)] == legal
    assert not any(map(is_name, (b"", b".", b"..", b"a/b", b"\0")))


def test_the_last_slash_is_found_behind_any_bytes_and_at_any_distance():
    for byte in range(256):
        for length in (*range(20), *range(250, 275)):
            name = bytes([byte]) * length
            for path in name, b"/" + name, b"/a/b/" + name, name + b"/" + name:
                assert last_slash(path) == path.rfind(b"/"), path


@pytest.mark.parametrize(("path", "parent"), [("/a", "/"), ("/a/b", "/a"), ("/a/b/c", "/a/b")])
def test_a_child_and_its_parent_lead_to_each_other(path, parent):
    assert parent_of(path.encode()) == parent.encode()
    assert child_of(parent.encode(), path.rpartition("/")[2].encode()) == path.encode()
