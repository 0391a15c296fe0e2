"""Checks the README and the manual against the checkout: local links, commands, keys and more."""

import re
import tomllib
from collections import Counter
from pathlib import PurePosixPath

import click

from coord import __version__
from coord.cli.main import main
from coord.cli.shell.table import COMMANDS as SHELL_COMMANDS
from coord.core.state.genesis import FORMAT_LEVEL
from coord.server.config import Config, ReplicaConfig, load
from coord.server.config.config import keys_of
from tests.ensemble.upgrade import RELEASES
from tests.support.pages import PAGES, ROOT, blocks, example, page

SHARED_OPTIONS = {"--help", "--hosts"}
"""The options that a page may show with any command."""
ROAD_WORDS_MAX = 3500
"""The README promises that each road has fewer words, as `wc -w` counts them."""


def anchors(text):
    """Return the link anchors of a page's headings. A repeated heading gets the suffix `-1`."""
    headings = re.findall(r"^#+ (.*)$", text, re.MULTILINE)
    names = Counter(re.sub(r"[^\w\- ]", "", each.lower()).replace(" ", "-") for each in headings)
    return {f"{name}-{n}" if n else name for name, count in names.items() for n in range(count)}


def test_the_index_names_every_page():
    index = page("README") + page("reference/client").replace("](", "](reference/")
    missing = {name for name in PAGES if f"({name.removeprefix('docs/')})" not in index}
    assert missing == {"README.md", "docs/README.md"}


def roads(name):
    """Return the pages of each row of the first table on a page, as paths from the root."""
    rows = re.search(r"(?m)^\|-.*\n((?:\|.*\n)+)", PAGES[name])[1].splitlines()
    links = (re.findall(r"\]\((.*?)\)", row) for row in rows)
    return [[(PurePosixPath(name).parent / link).as_posix() for link in row] for row in links]


def test_the_readme_and_the_index_begin_with_the_same_four_roads():
    assert roads("README.md") == roads("docs/README.md")
    ends = [PurePosixPath(road[-1]).stem for road in roads("README.md")]
    assert ends == ["locks", "elections", "configuration", "upgrading"]


def test_each_road_is_short():
    """A road consists of whole pages. Move what only some readers need to a page for look-up."""
    for road in roads("docs/README.md"):
        assert sum(len(PAGES[name].split()) for name in road) < ROAD_WORDS_MAX, road


def test_a_package_index_shows_the_example_of_the_readme():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    assert example(PAGES["README.md"], "lock") in project["readme"]["text"]


def leads_somewhere(name, target):
    """Return whether a link on page `name` points to an existing file, and heading if any."""
    path, _, anchor = target.partition("#")
    found = ((ROOT / name).parent / path if path else ROOT / name).resolve()
    if found.suffix != ".md":
        return found.is_file()
    return found.is_file() and (not anchor or anchor in anchors(found.read_text("utf-8")))


def found(pattern):
    return [(name, each) for name, text in PAGES.items() for each in re.findall(pattern, text)]


def test_each_link_of_the_pages_has_a_target():
    # Code has no links, although `def name[T](…)` looks like one.
    prose = {name: re.sub(r"(?ms)^```.*?^```$", "", text) for name, text in PAGES.items()}
    pattern = re.compile(r'\]\((?!https:)([^)]*?)(?: "[^"]*")?\)')
    links = [(name, target) for name, text in prose.items() for target in pattern.findall(text)]
    assert len(links) > 1000
    assert [link for link in links if not leads_somewhere(*link)] == []


def test_a_configuration_of_the_pages_loads(tmp_path):
    for text in PAGES.values():
        for block in blocks(text, "toml"):
            tomllib.loads(block)
    path = tmp_path / "replica.toml"
    path.write_text(example(page("reference/configuration"), "replica"))
    assert load(path).id == 1


def options(command):
    """Yield (top-level subcommand, option) for each long option of a command and its children.

    It leaves out `SHARED_OPTIONS`.
    """
    context = click.Context(command)
    if isinstance(command, click.Group):
        for name in command.list_commands(context):
            below = command.get_command(context, name)
            assert below is not None
            for section, option in options(below):
                yield (name if command is main else section), option
    for parameter in command.get_params(context):
        for name in (*parameter.opts, *parameter.secondary_opts):
            if name.startswith("--") and name not in SHARED_OPTIONS:
                yield "", name


def test_a_command_that_a_page_names_is_there():
    """Where a line of code in the manual begins with `coord`, its command and options exist."""
    context = click.Context(main)
    known = {*options(main), ("backup", "--follow")}
    named = [
        re.split(r"[\s|;>]+", line)
        for text in PAGES.values()
        for code in (*re.findall(r"`([^`\n]+)`", text), *blocks(text, "sh"))
        for line in re.findall(r"(?:^|until )coord ([a-z][^\n#]*)", code, re.MULTILINE)
    ]
    assert len(named) > 100
    for name, *words in named:
        command = main.get_command(context, name)
        assert command is not None, f"coord {name}"
        if isinstance(command, click.Group) and name not in ("backup", "history") and words:
            assert command.get_command(context, words[0]), f"coord {name} {words[0]}"
        own, _, typed = " ".join(words).partition("-- ")
        for option in re.findall(r"--[a-z][\w-]*", own):
            assert (name, option) in known or option in SHARED_OPTIONS, f"coord {name} {option}"
        if name == "shell" and typed:
            assert typed.split()[0] in SHELL_COMMANDS, typed


def test_each_configuration_key_is_explained():
    rows = re.findall(r"^\| (`.*?`) \|", page("reference/configuration"), re.MULTILINE)
    explained = {key for row in rows for key in re.findall(r"`(\w+)`", row)}
    keys = {*keys_of(Config), *keys_of(ReplicaConfig)}
    assert keys - explained == set()


def test_a_module_that_a_page_names_is_there():
    named = found(r"`((?:\w+/)+\w+\.py)`")
    assert len(named) > 20
    places = (ROOT, ROOT / "coord", *(ROOT / "coord").glob("[a-z]*/"))
    assert [n for n in named if not any((place / n[1]).exists() for place in places)] == []


def test_the_drawing_of_the_layers_has_every_folder():
    drawn, part = set(), ""
    for indent, name in re.findall(
        r"(?m)^(  )?(\w+)/", example(page("design/architecture"), "layers")
    ):
        part = part if indent else name
        drawn.add(f"{part}/{name}" if indent else name)
    parts = {path.parent for path in (ROOT / "coord").glob("[a-z]*/__init__.py")}
    opened = [each for each in parts if each.name not in ("cli", "client")]
    inner = {path.parent for each in opened for path in each.glob("*/__init__.py")}
    assert drawn == {str(each.relative_to(ROOT / "coord")) for each in parts | inner} | {"client"}


def test_no_page_calls_python_by_a_name_that_debian_lacks():
    bare = re.compile(r"(?<![\w/.-])python (?:-m |FILE|\S+\.py)")
    assert [name for name, text in PAGES.items() if bare.search(text)] == []


def test_pages_about_http_locks_use_no_example_znode_under_slash_locks():
    """A reader would take /v1/locks/job for the lock /locks/job, but it is /job."""
    with_http = [name for name, text in PAGES.items() if "/v1/locks" in text]
    assert [name for name in with_http if re.search(r"(?<!\w)/locks/", PAGES[name])] == []


def test_the_table_of_versions_has_this_version_and_every_release():
    versions = page("reference/versions")
    assert re.search(rf"^\| {FORMAT_LEVEL} \| {__version__} ", versions, re.MULTILINE)
    assert [commit for commit in RELEASES if f"`{commit}`" not in versions] == []
    assert f"This is version {__version__}." in PAGES["README.md"]


def test_the_table_of_lost_locks_quotes_the_clients_own_words():
    section = page("operating/failures").partition("### A program loses its lock")[2]
    cells = re.findall(r"^\| (`.*?) \|", section.partition("###")[0], re.MULTILINE)
    quoted = re.findall(r"`(.*?)`", "".join(cells))
    source = "".join(path.read_text() for path in (ROOT / "client").rglob("*.py"))
    assert quoted
    assert [words for words in quoted if words not in source] == []


def test_each_command_that_installs_into_opt_coord_first_sets_a_umask_that_lets_the_replica_read():
    """The umask is set in a subshell, so that the operator's own keeps protecting later files."""
    installs = re.compile(r"/opt/coord/bin/pip install|-m venv [^`\n]*/opt/coord|uv pip install")
    in_subshell = re.compile(r"\(\s*umask 022\b(?:[^()]|\([^()]*\))*\)")
    pages = {name: text for name, text in PAGES.items() if "/opt/coord" in text}
    assert sum(len(installs.findall(text)) for text in pages.values()) > 5
    assert [name for name in pages if installs.search(in_subshell.sub("", pages[name]))] == []


def test_each_command_for_uv_names_its_environment():
    """Otherwise uv installs into the clone's `.venv`, and reports success."""
    commands = found(r"uv pip install[^`\n]*")
    assert commands
    assert [each for each in commands if "--python " not in each[1]] == []
