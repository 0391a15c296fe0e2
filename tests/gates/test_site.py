"""The manual builds as a site, by the command that it gives, and a broken link fails the build."""

import re
import shutil
import sys

import pytest

from tests.support.commands import run
from tests.support.pages import PAGES, ROOT, example, page

pytest.importorskip("myst_parser", reason="the extra `docs` is not installed")


def build(checkout, site):
    command = example(page("design/contributing"), "site")
    [arguments] = re.findall(r"sphinx-build (.*) build/manual", command)
    return run(sys.executable, "-m", "sphinx", *arguments.split(), str(site), folder=checkout)


def test_each_page_is_in_the_navigation_and_the_search_and_loads_nothing_from_outside(tmp_path):
    done = build(ROOT, tmp_path)
    assert done.returncode == 0, done.stderr
    front = (tmp_path / "README.html").read_text("utf-8")
    searched = (tmp_path / "searchindex.js").read_text("utf-8")
    for name in (path.removesuffix(".md") for path in PAGES):
        assert f'href="{name}.html"' in front or name == "README"
        assert f'"{name}"' in searched
        html = (tmp_path / f"{name}.html").read_text("utf-8")
        assert not re.search(r'<(script|link|img) [^>]*"(https?:)?//', html)


def test_a_broken_link_fails_the_build(tmp_path):
    shutil.copytree(ROOT / ".build/manual", tmp_path / ".build/manual")
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    (tmp_path / "docs").mkdir()
    (tmp_path / "docs/README.md").write_text("# Index\n")
    links = "[a](no-page.md) [b](docs/README.md#no-heading) [c](no-file.py) ![d](no-picture.svg)"
    (tmp_path / "README.md").write_text(f"# Front\n\n{links}\n")
    done = build(tmp_path, tmp_path / "build")
    assert done.returncode == 1
    assert [name for name in re.findall(r"no-\w+", links) if name not in done.stderr] == []
