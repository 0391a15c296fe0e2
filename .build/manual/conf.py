"""Sphinx's settings for the manual as a site, which needs the extra `docs`.

    sphinx-build -W -c .build/manual . build/manual

The pages are plain Markdown, because people also read them in the repository. What only the site
needs is therefore added here.
"""

import re
import tomllib
from pathlib import Path

from pygments.lexers.special import TextLexer
from pygments.lexers.sql import PostgresLexer
from sphinx.application import Sphinx

ROOT = Path(__file__).resolve().parents[2]

project = "coord"
release = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]["version"]

extensions = ["myst_parser"]
root_doc = "README"
include_patterns = ["README.md", "docs/**", "tests/README.md"]
exclude_patterns = [".*", "build", "venv"]  # Sphinx would walk through them
myst_heading_anchors = 4
smartquotes = False  # they turn an option's two hyphens into a dash
highlight_language = "text"

html_theme = "furo"
html_title = f"coord {release}"
html_static_path = ["manual.css"]
html_css_files = ["manual.css"]
html_extra_path = ["index.html"]
html_copy_source = False
html_show_copyright = False
html_use_index = False


def toctree(pages: list[str], caption: str = "") -> str:
    options = [":hidden:", f":caption: {caption}"] if caption else [":hidden:"]
    return "\n".join(["", "```{toctree}", *options, "", *pages, "```", ""])


def linked_pages(text: str) -> list[str]:
    return list(dict.fromkeys(re.findall(r"\]\((\w[\w/-]*)\.md[#)]", text)))


def sidebar() -> str:
    """Return a group of pages for each section of the index, and one for the map of the tests."""
    groups = [toctree(["All pages <docs/README>"])]
    for section in (ROOT / "docs/README.md").read_text("utf-8").split("\n## ")[1:]:
        heading, _, text = section.partition("\n")
        groups.append(toctree([f"docs/{page}" for page in linked_pages(text)], heading))
    if (ROOT / "tests/README.md").is_file():  # the source archive has no tests
        groups.append(toctree(["tests/README"], "Tests"))
    return "".join(groups)


def add_navigation(_app: Sphinx, name: str, source: list[str]) -> None:
    """Give the front page the sidebar, and any other page those in the folder of its name."""
    if name == root_doc:
        source[0] += sidebar()
    elif (ROOT / name).is_dir():
        folder = f"{Path(name).name}/"
        source[0] += toctree([page for page in linked_pages(source[0]) if page.startswith(folder)])


def show_programs(_app: Sphinx, name: str, source: list[str]) -> None:
    """Show the example programs on one page, and link there. A link to a file only downloads it."""
    for path in sorted(ROOT.glob("docs/examples/python/*.py")):
        file = f"../examples/python/{path.name}"
        anchor = path.name.replace(".", "")
        source[0] = source[0].replace(f"]({file})", f"](../guide/programs.md#{anchor})")
        if name == "docs/guide/programs":
            source[0] += f"\n## {path.name}\n\n[Download]({file})\n\n"
            source[0] += f"```{{literalinclude}} {file}\n:language: python\n```\n"


def setup(app: Sphinx) -> None:
    app.add_lexer("output", TextLexer)
    app.add_lexer("sql", PostgresLexer)
    app.connect("source-read", add_navigation)
    app.connect("source-read", show_programs)
