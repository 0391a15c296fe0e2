"""The pages of a list reach each item once, forwards and backwards."""

import random

import pytest

from coord.core.console.paging import Pager
from tests.console.steps import ended

pytestmark = pytest.mark.short


def page(keys, after, size=3):
    pager = Pager({"after:list": after}, size, "list")
    ended(pager.fill(random.Random(after).sample(keys, len(keys))))
    return pager.keys, pager.described()


def walk(keys, after, direction):
    pages = []
    while after is not None:
        shown, told = page(keys, after)
        assert (keys[told["skipped"] :][: told["count"]], told["total"]) == (shown, len(keys))
        pages.append(shown)
        after = told[direction]
    return pages


@pytest.mark.parametrize("count", range(11))
def test_next_reaches_each_key_once_and_previous_returns_the_same_way(count, monkeypatch):
    monkeypatch.setattr("coord.core.console.paging.KEYS_AT_ONCE", 2)
    keys = [b"%02d" % number for number in range(count)]
    pages = walk(keys, "", "next")
    assert [key for each in pages for key in each] == keys
    end = pages[-2][-1].decode() if pages[1:] else ""
    assert walk(keys, end, "previous") == pages[::-1]


@pytest.mark.parametrize("count", range(4, 11))
def test_previous_reaches_each_key_from_the_last_page(count):
    keys = [b"%02d" % number for number in range(count)]
    pages = walk(keys, page(keys, "")[1]["last"], "previous")
    assert (pages[0], {key for each in pages for key in each}) == (keys[-3:], set(keys))


def test_a_page_keeps_its_place_when_earlier_keys_and_its_cursor_go():
    assert page([b"d", b"e"], "c")[0] == [b"d", b"e"]


def test_a_page_past_the_end_leads_back():
    shown, told = page([b"a", b"b", b"c", b"d"], "x")
    assert (shown, told["previous"], told["next"]) == ([], "a", None)
