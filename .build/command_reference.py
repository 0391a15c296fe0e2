"""Writes docs/reference/commands.md from click's commands and from the table of the shell's.

The generators that exist for click do not fit: sphinx-click and mkdocs-click render only into a
site, and click-docs has no environment variables in its tables. This one formats types and defaults
itself, because click's own wording depends on its version and on the terminal's width.
"""

import inspect
import re
import textwrap
from collections.abc import Iterator
from pathlib import Path

import click
from markdown_text import document, paragraph, table

from coord.cli.main import GROUPS, main
from coord.cli.shell.table import COMMANDS as SHELL_COMMANDS

PAGE = Path(__file__).resolve().parents[1] / "docs/reference/commands.md"
INTRODUCTION = """This page lists the commands of `coord` with their options, as
`coord COMMAND --help` does. [The command line](command-line.md) explains signals, output formats
and limits. `coord --version` prints the version, the commit, and whether coord is compiled."""
METAVARS = {"integer": "N", "integer range": "N", "float range": "NUMBER", "filename": "FILE"}
CODE = re.compile(
    r"""`[^`]*`                                          # marked already
    | \w+\ =\ \[?"[^"]*"\]? | \[\w+\] | ""               # TOML, and the empty argument
    | --\w+\ '[^']*' | (?<![\w-])--?[A-Za-z][\w-]*       # options
    | (?:COORD|XDG|ZOO)_\w*(?:=[\w:]+)?                  # variables
    | \w+://\S*\w | \[::\S*\w | \w+:\w+:\w+              # addresses, logins and ACLs
    | (?<!\S)[/@][\w/.]*\w                               # paths
    | (?<![^ (])[-_*?](?=\ )                             # a sign that stands for itself
    """,
    re.VERBOSE,
)


def marked(text: str) -> str:
    """Put backticks around what a user types, which Markdown might take for markup."""
    return CODE.sub(lambda code: f"`{code[0].strip('`')}`", " ".join(text.split()))


def exit_statuses(text: str) -> Iterator[str]:
    """Turn "Exit status: 0 done; 1 refused." into a list. Further sentences follow the list."""
    title, _, rest = text.partition(": ")
    cases, _, remark = rest.partition(". ")
    items = (re.sub(r"^(\d+(?: or \d+| \+ n)?) ", r"\1: ", case) for case in cases.split("; "))
    yield f"{title}:"
    yield "\n".join(paragraph(f"* {item.removesuffix('.')}", indent="  ") for item in items)
    if remark:
        yield paragraph(remark)


def description(command: click.Command) -> Iterator[str]:
    for part in inspect.cleandoc(command.help or "").split("\n\n"):
        if part.startswith("\b\n"):  # click's mark for lines that it must not wrap
            yield f"```sh\n{textwrap.dedent(part[2:])}\n```"
        elif re.match("Exit status[:,]", part):
            yield from exit_statuses(marked(part))
        else:
            yield paragraph(marked(part))


def spelling(option: click.Option) -> str:
    names = [*sorted(option.opts, key=len), *option.secondary_opts]
    if not option.is_flag:
        names[-1] += " " + (
            option.metavar or METAVARS.get(option.type.name, option.type.name.upper())
        )
    return ", ".join(f"`{name}`" for name in names)


def meaning(option: click.Option) -> Iterator[str]:
    yield marked(option.help or "")
    values = option.type
    if isinstance(values, click.Choice):
        yield "One of " + ", ".join(f"`{choice}`" for choice in values.choices) + "."
    elif isinstance(values, click.IntRange | click.FloatRange):
        if values.max is None:
            yield f"At least {values.min}."
        else:
            yield f"Between {values.min} and {values.max}."
    if option.required:
        yield "Required."


def default(option: click.Option) -> str:
    """Return where the value comes from if the option is not given. It reads no variable."""
    sources = [f"`{option.envvar}`"] if option.envvar else []
    if isinstance(option.show_default, str):
        sources.append(marked(option.show_default))
    elif option.secondary_opts and isinstance(option.default, bool):
        sources.append(f"`{(option.opts if option.default else option.secondary_opts)[0]}`")
    elif not option.is_flag and isinstance(option.default, str | int | float | Path):
        sources += [f"`{option.default}`"] if option.default != "" else []
    return ", else ".join(sources)


def option_table(options: list[click.Option]) -> str:
    rows = []
    for option in options:
        text = " ".join(meaning(option))
        text, _, written_default = text.partition(" [default: ")
        rows.append((spelling(option), text, written_default.rstrip("]") or default(option)))
    return table(("Option", "Meaning", "Default"), rows)


def section(parent: click.Context, name: str, level: int) -> Iterator[str]:
    """Describe a command of the group in `parent`, and then its subcommands."""
    assert isinstance(parent.command, click.Group)
    command = parent.command.get_command(parent, name)
    assert command is not None
    context = click.Context(command, parent, name)
    yield f"{'#' * level} `{context.command_path}`"
    yield f"```text\n{context.command_path} {' '.join(command.collect_usage_pieces(context))}\n```"
    yield from description(command)
    if options := [p for p in command.params if isinstance(p, click.Option) and not p.hidden]:
        yield option_table(options)
    if isinstance(command, click.Group):
        for subcommand in command.list_commands(context):
            yield from section(context, subcommand, level + 1)
    if name == "shell":
        yield "### The shell's commands"
        rows = [(f"`{entry.usage}`", marked(entry.help)) for entry in SHELL_COMMANDS.values()]
        yield table(("Command", "Meaning"), rows)


def page() -> str:
    parts = ["# Commands", paragraph(INTRODUCTION)]
    for title, group in GROUPS.items():
        rows = [(f"[`coord {name}`](#coord-{name})", line) for name, (_, line) in group.items()]
        parts.append(table((title, "Purpose"), rows))
    root = click.Context(main, info_name="coord")
    for group in GROUPS.values():
        for name in group:
            parts += section(root, name, level=2)
    return document("the commands' help texts", parts)


if __name__ == "__main__":
    PAGE.write_text(page(), encoding="utf-8")
