"""Each numbered rule of `coord/core/consensus` is cited by a test that checks it.

A test cites with `@pytest.mark.rule("L3")`. A rule without a letter has its module's name: "log 4".
"""

import re
from pathlib import Path

ROOT = Path(__file__).parents[2]


def stated_rules() -> set[str]:
    return {
        f"{letter}{number}" if letter else f"{path.stem} {number}"
        for path in (ROOT / "coord/core/consensus").glob("*.py")
        for letter, number in re.findall(r"(?m)^([A-Z]?)(\d+)\. ", path.read_text("utf-8"))
    }


def cited_rules() -> set[str]:
    return {
        name
        for path in (ROOT / "tests").rglob("test_*.py")
        for names in re.findall(r"(?m)^@pytest\.mark\.rule\((.*)\)$", path.read_text("utf-8"))
        for name in re.findall(r'"(.*?)"', names)
    }


def test_each_rule_is_cited_and_each_citation_names_a_rule():
    assert {"L3", "log 4"} < stated_rules() == cited_rules()
