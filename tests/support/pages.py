"""The README and the pages under docs/, as the tests read them."""

import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
DEPLOYMENT = ROOT / "docs" / "deployment"
"""What operators take as it is."""
PAGES = {
    path.relative_to(ROOT).as_posix(): path.read_text(encoding="utf-8")
    for path in (ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md")))
}


def page(name: str) -> str:
    """The text of a page, such as `guide/locks`."""
    return PAGES[f"docs/{name}.md"]


def blocks(text: str, language: str) -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```$", text, re.DOTALL | re.MULTILINE)


def examples(text: str, language: str) -> list[tuple[str, str]]:
    """Return each code block with the `output` block right after it, or with "" if it has none."""
    lines = r"((?:(?!```).*\n)*)"
    return re.findall(
        rf"^```{language}\n{lines}```$(?:\n\n```output\n{lines})?", text, re.MULTILINE
    )
