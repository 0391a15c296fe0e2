"""The `console` benchmark runs to its end, at a small size."""

from benchmarks import console


def test_a_page_gets_its_figures(monkeypatch, capsys):
    every = console.pages
    monkeypatch.setattr(console, "pages", lambda session: {"one": every(session)["a session"]})
    console.main(["--children", "10", "--sessions", "6", "--replicas", "1", "--no-browser"])
    title, *figures, browser = capsys.readouterr().out.splitlines()[-1].split()
    assert (title, [each.isdigit() for each in figures], browser) == ("one", [True] * 4, "-")
