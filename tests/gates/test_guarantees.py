"""Each promise in docs/guarantees.md cites a test or a simulation invariant that exists."""

import re

import pytest

from tests.support.pages import ROOT, page

PAGE = page("guarantees")


def source(path):
    return (ROOT / "docs" / path).read_text(encoding="utf-8")


def test_each_promise_links_to_a_check():
    tables = re.findall(r"\| Promise \|.*\n.*\n((?:\|.*\n)+)", PAGE)
    assert tables
    assert [row for row in "".join(tables).splitlines() if "](../tests/" not in row] == []


def test_each_cited_test_is_defined_in_the_linked_file():
    cited = re.findall(r'\[test\]\((\S+) "(test_\w+)"\)', PAGE)
    assert cited
    assert len(cited) == PAGE.count("[test]("), "a link's title must name its test"
    assert [name for path, name in cited if f"def {name}(" not in source(path)] == []


def test_each_cited_invariant_is_stated_in_the_linked_file():
    cited = re.findall(r"\[invariant (\d+)\]\((.*?)\)", PAGE)
    assert cited
    assert [number for number, path in cited if f"\n{number:>2}. " not in source(path)] == []


@pytest.mark.parametrize(
    ("holder", "setting"),
    [("mixed_holders.py", r"extra_lock_patterns=\[.*\]"), ("CuratorHolder.java", "return super.*")],
)
def test_the_manual_shows_the_settings_with_which_kazoo_and_curator_are_tested(holder, setting):
    [used] = re.findall(setting, source(f"../tests/ensemble/support/{holder}"))
    assert used in page("moving/from-kazoo")
