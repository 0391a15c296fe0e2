"""The log lines that the tables of docs/reference/log.md quote are in the source."""

import ast
import re

from tests.support.pages import ROOT, page


def skeleton(text):
    """Return the text of a string literal or f-string node, with … for each placeholder."""
    if isinstance(text, ast.JoinedStr):
        return "".join(map(skeleton, text.values))
    return str(text.value) if isinstance(text, ast.Constant) else "…"


def test_each_line_that_the_manual_quotes_exists():
    texts = "\n".join(
        skeleton(node)
        for path in (ROOT / "coord").rglob("*.py")
        for node in ast.walk(ast.parse(path.read_text(encoding="utf-8")))
        if isinstance(node, ast.JoinedStr | ast.Constant)
    )
    tables = re.findall(
        r"^\| The line contains .*?\n\n", page("reference/log"), re.MULTILINE | re.DOTALL
    )
    quoted = re.findall(r"^\| `(.*?)` \|", "".join(tables), re.MULTILINE)
    assert quoted, "the page's tables are not found"
    assert [line for line in quoted if line not in texts] == []
