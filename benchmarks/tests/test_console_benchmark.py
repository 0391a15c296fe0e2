"""The `console` benchmark runs to its end, at a small size."""

import re

from benchmarks import console


def test_a_page_gets_its_figures(monkeypatch, capsys):
    every = console.pages
    monkeypatch.setattr(console, "pages", lambda session: {"one": every(session)["a session"]})
    sizes = ["--children", "10", "--sessions", "6", "--replicas", "1", "--seconds", "0.05"]
    console.main([*sizes, "--no-browser"])
    *_, viewers, _headings, page = capsys.readouterr().out.splitlines()
    assert re.fullmatch(r"locks apart +-?\d+ +-?\d+", viewers)
    title, *figures, browser = page.split()
    assert (title, [each.isdigit() for each in figures], browser) == ("one", [True] * 4, "-")
