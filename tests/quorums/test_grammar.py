"""The tokens and expressions of a quorum system's text."""

import time

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord.core.quorums import greatest_id, parse
from coord.core.quorums.grammar import TEXT_MAX
from tests.quorums.drawn import over, refusal

SECONDS_MAX = 5.0
"""The CPU time allowed for refusing a hostile text. An idle machine needs 0.5 s at most."""


IDS = ",".join(map(str, range(1, 256)))


ANY = st.characters(exclude_categories=["Cs"])
"""All characters that UTF-8 can encode.

With `codec="utf-8"`, Hypothesis takes seconds to list them.
"""


@pytest.mark.parametrize(
    ("text", "copied"),
    [
        ("  majority ", "majority"),
        ("simple R=2", "simple L=3 R=2"),
        ("grid [ [1, 2] ,[3,4]]", "grid [[1,2],[3,4]]"),
        ("weighted 2=1 1=3 3=1 4=0 L=3", "weighted 1=3 2=1 3=1 4=0 L=3 R=3"),
        ("hierarchical [1=1,2=2] [3 , 4] members=1", "hierarchical [1,2=2] [3,4] members=1"),
        ("replication = (1+2) * (3+4)", "replication=(1+2)*(3+4)"),
        ("election=1*2+3*4 replication=((1+2))*(3+4)", "replication=(1+2)*(3+4) election=1*2+3*4"),
    ],
)
def test_spaces_order_and_needless_brackets_do_not_matter(text, copied):
    assert over(4, text).text == copied


HOSTILE = [
    "x" * 1_000_000,
    "simple L=" + "9" * 3000,
    "replication=" + "(" * 3000,
    "replication=" + "choose(1," * 300,
    "replication=" + "9" * 3000,
    "replication=choose(1000000, 1)",
    "weighted " + "1=1 " * 900,
    "grid " + "[" * 3000,
    "hierarchical " + "[1]" * 1000,
    "+" * 3999,
    f"replication=choose(128,{IDS}) election=choose(128,{IDS[:-4]})",
    f"replication=choose(9,{'1,2,3,' * 50}4) election=choose(9,{'5,6,7,8,' * 50}9)",
    "election=" + "*".join(["(1+2+3+4+5+6+7+8)"] * 60) + " replication=choose(100,1=50,2=50,3)",
    f"election=choose(200,{IDS}) fast=choose(200,{IDS})",
]


@pytest.mark.parametrize("text", HOSTILE, ids=lambda text: text[:30])
def test_a_hostile_text_gets_a_short_answer_soon(text):
    began = time.process_time()
    assert len(refusal(255, text)) < TEXT_MAX
    assert time.process_time() - began < SECONDS_MAX


@given(st.text(ANY, max_size=60) | st.text("0123456789LRF=+*(),[] choesimplwgtdrajy", max_size=60))
def test_any_text_is_read_or_refused_and_nothing_else(text):
    assert refusal(3, text) or over(3, text).text


@pytest.mark.parametrize(
    ("text", "greatest"),
    [("simple L=4 R=2", 0), ("replication=choose(3, 1=2, 2=2)", 2), ("weighted 1=9 2=1 R=9", 2)],
)
def test_sizes_and_weights_are_no_replica_ids(text, greatest):
    assert greatest_id(text) == greatest


def test_the_greatest_id_may_stand_in_an_expression():
    assert parse("replication=255", (1, 255)).is_replication_quorum({255})


@pytest.mark.parametrize("side", ["replication", "election", "fast"])
def test_a_number_right_after_the_name_of_a_side_is_a_replica_id(side):
    assert greatest_id(f"{side}=5*1") == 5
