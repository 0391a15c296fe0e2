"""Every line of the log that asks for an action stands in the manual, with that action."""

import ast
import re

from coord.replica.disk_reserve import SHORT_ENSEMBLE
from tests.support.pages import ROOT, page

TELLERS = {"warn", "_warn", "say"}
"""Methods that take a line for the operator."""
OF_COMMANDS = {"client", "cli", "publishing"}
"""Folders that write no line of a replica's log."""
GRAVE = {"WARNING", "ERROR"}


def grave_lines(tree):
    """The texts of warnings and errors as they stand in a module; … for what varies."""
    for node in ast.walk(tree):
        if not isinstance(node, ast.Call) or not node.args:
            continue
        name = node.func.attr if isinstance(node.func, ast.Attribute) else ast.unparse(node.func)
        is_grave = name == "Line" and GRAVE & set(re.findall(r"\w+", ast.unparse(node.args[0])))
        if name in TELLERS or is_grave or ast.unparse(node.func).endswith("warnings.append"):
            text = skeleton(node.args[-1])
            if text.strip("…"):
                yield text


def skeleton(text):
    if isinstance(text, ast.JoinedStr):
        return "".join(map(skeleton, text.values))
    return str(text.value) if isinstance(text, ast.Constant) else "…"


def test_a_line_that_asks_for_an_action_is_in_the_manual():
    lines = {SHORT_ENSEMBLE}
    for path in (ROOT / "coord").rglob("*.py"):
        if not OF_COMMANDS & set(path.relative_to(ROOT).parts):
            lines.update(grave_lines(ast.parse(path.read_text(encoding="utf-8"))))
    assert any("to replica … is lost" in line for line in lines), "the lines are not found"
    section = page("reference/metrics-and-log").partition("## The log\n")[2].partition("\n## ")[0]
    rows = re.findall(r"^\| (`.*`) \|", section, re.MULTILINE)
    known = [text for row in rows for text in re.findall(r"`(.*?)`", row)]
    patterns = [re.escape(text).replace("…", ".*") for text in known]
    assert {line for line in lines if not any(re.match(each, line) for each in patterns)} == set()
