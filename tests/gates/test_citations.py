"""The manual has the pages and headings that coord/, client/ and the deployment files cite."""

import re

from tests.support.pages import DEPLOYMENT, PAGES, ROOT

PAGE = r"docs/[\w/-]+\.md"
LINE_BREAK = re.compile(r"""["']\n\s*f?["']|(?P<in_prose>\n[\s#]*)""")
DEPLOYED = [path for path in DEPLOYMENT.rglob("*") if path.is_file()]
SOURCES = (*ROOT.glob("coord/**/*.py"), *ROOT.glob("client/**/*.py"), *DEPLOYED)


def unwrapped(source):
    """Join adjacent string literals, and the lines of comments and docstrings."""
    return LINE_BREAK.sub(lambda found: " " if found["in_prose"] else "", source)


def citations(pattern):
    texts = (path.read_text(encoding="utf-8") for path in SOURCES)
    citing = (text for text in texts if ".md" in text or "manual" in text)
    return {found for text in citing for found in re.findall(pattern, unwrapped(text))}


def headings(place):
    text = "".join(PAGES.values()) if place == "the manual" else PAGES.get(place, "")
    return re.findall(r"(?m)^#+ (.*)$", text)


def test_each_cited_page_exists():
    cited = citations(PAGE)
    assert "docs/operating/proxies.md" in cited, "the deployment files are searched"
    assert cited - PAGES.keys() == set()


def test_each_cited_heading_is_on_its_page():
    cited = citations(rf'"([^"]+)" in ({PAGE}|the manual)')
    assert ("Copies of data folders", "docs/operating/recovery.md") in cited
    assert [(heading, place) for heading, place in cited if heading not in headings(place)] == []
