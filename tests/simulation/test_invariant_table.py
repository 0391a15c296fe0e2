"""`invariant_table` has the invariant numbers that the simulation's modules state and check."""

import ast
import re
from pathlib import Path

from tests.simulation.invariant_table import INVARIANTS

FOLDER = Path(__file__).parent
SOURCES = {
    path.relative_to(FOLDER).as_posix(): path.read_text(encoding="utf-8")
    for path in FOLDER.rglob("*.py")
}
OTHER_LISTS = {"tcp.py"}
"""Files whose docstring numbers something other than invariants."""
NUMBERS = [number for rows in INVARIANTS.values() for number in rows]


def stated_in(source):
    docstring = ast.get_docstring(ast.parse(source), clean=False) or ""
    return [int(number) for number in re.findall(r"(?m)^ ?(\d+)\. ", docstring)]


def test_the_table_lists_each_stated_invariant_under_its_file():
    stated = {file: stated_in(SOURCES[file]) for file in SOURCES.keys() - OTHER_LISTS}
    listed = {file: list(rows) for file, rows in INVARIANTS.items()}
    assert listed == {file: numbers for file, numbers in stated.items() if numbers}


def test_no_two_invariants_share_a_number():
    assert len(NUMBERS) == len(set(NUMBERS))


def test_the_table_has_each_number_that_a_violation_or_a_count_names():
    named = re.findall(r'"(\d+): |exercised\((\d+)\)', "".join(SOURCES.values()))
    assert named
    assert {int(violated or counted) for violated, counted in named} - set(NUMBERS) == set()
