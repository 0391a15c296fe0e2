"""The options, arguments and parsers that several commands share."""

import sys
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from functools import partial, reduce
from itertools import islice
from pathlib import Path
from typing import Any, Final

import click

from coord.base.text.duration import seconds_of
lazy from coord.core.quorums.text import ignored_size
lazy from coord.core.state.passwords import algorithms_in

Decorator = Callable[[Callable[..., Any]], Callable[..., Any]]

SECONDS_MAX: Final = 1e12
PATH: Final = click.Path(path_type=Path)
FOLDER: Final = click.Path(path_type=Path, file_okay=False)
EXISTING_FOLDER: Final = click.Path(path_type=Path, file_okay=False, exists=True)
EXISTING_FILE: Final = click.Path(path_type=Path, dir_okay=False, exists=True)
REPLICA_ID: Final = click.IntRange(1, 255)
BEFORE_COMMAND: Final = {"ignore_unknown_options": True, "allow_interspersed_args": False}
"""Context settings: the options end where the words of a child command begin."""
_TAKEN: Final = (
    "warning: coord has taken `%s` for itself, and does not pass that to COMMAND. Write coord's own"
    " options first, then -- before COMMAND"
)
_DASHES: Final = "If it is COMMAND's, write -- before COMMAND."

flag = partial(click.option, is_flag=True)
option = partial(click.option, show_default=True)
json_option = partial(flag, "--json", "as_json", help="Print the result as JSON.")
command_argument = partial(click.argument, "command", nargs=-1, type=click.UNPROCESSED)


class Group(click.Group):
    """A group whose `--help` wraps the descriptions of its commands. click would cut them off."""

    def format_commands(self, context: click.Context, formatter: click.HelpFormatter) -> None:
        """List each command with the first sentence of its help."""
        commands = {name: self.get_command(context, name) for name in self.list_commands(context)}
        rows = [
            (name, command.get_short_help_str(limit=sys.maxsize))
            for name, command in commands.items()
            if command is not None and not command.hidden
        ]
        with formatter.section("Commands"):
            formatter.write_dl(rows)


class DefaultGroup(Group):
    """A group whose first command needs no name: `coord backup FILE` is `backup take FILE`."""

    def parse_args(self, context: click.Context, args: list[str]) -> list[str]:
        """Insert the first command's name. `--follow` anywhere selects the command `follow`."""
        if "--follow" in args and "follow" in self.commands:
            args = ["follow", *(each for each in args if each != "--follow")]
        elif args and args[0] not in {*self.commands, *context.help_option_names}:
            args = [next(iter(self.commands)), *args]
        return super().parse_args(context, args)


class LeadingOption(click.Option):
    """An option of a `WithChild` that is a usage error after the child's name.

    Scripts rely on older options being taken from there. A newer one must not change the meaning
    of a line that was refused before.
    """


class WithChild(click.Command):
    """A command with PATH and a child command, whose options belong behind `--`."""

    def parse_args(self, context: click.Context, args: list[str]) -> list[str]:
        """Remind of the `--` wherever a word may have been meant for the child."""
        has_dashes = "--" in args
        taken = [] if context.resilient_parsing else self._taken_from_child(context, args)
        refused = {*context.help_option_names}  # the help's status 0 would pass for the child's
        refused.update(*(each.opts for each in self.params if isinstance(each, LeadingOption)))
        for name, *_ in taken:
            if name in refused:
                context.fail(f"{name} comes after COMMAND's name, so nothing was run. {_DASHES}")
        if taken:  # no error, because scripts rely on `coord lock /x ./job --skip`
            words = " ".join(_without_secret(word) for each in taken for word in each)
            with suppress(OSError):  # a full log must not keep the child from running
                click.echo(_TAKEN % words, err=True)
        try:
            return super().parse_args(context, args)
        except click.NoSuchOption as error:
            if has_dashes:
                raise
            context.fail(f"{error.format_message()} {_DASHES}")

    def _taken_from_child(self, context: click.Context, args: list[str]) -> list[list[str]]:
        """Return the options that click will take after the child's name, each with its value."""
        has_value = {
            name: not each.is_flag
            for each in self.get_params(context)
            if isinstance(each, click.Option)
            for name in (*each.opts, *each.secondary_opts)
        }
        taken = []
        positionals = 0
        words = iter(args)
        for word in words:
            if word == "-" or not word.startswith("-"):
                positionals += 1
                continue
            if word.startswith("--"):
                options = [[word, *islice(words, 1)] if has_value.get(word) else word.split("=", 1)]
            else:
                options = [[f"-{letter}"] for letter in word[1:]]  # all short options are flags
            if positionals >= 2:  # PATH, and the child's name
                taken += options
            if word == "--":
                break
            if any(name not in has_value for name, *_ in options):
                return []  # click refuses the whole line
        return taken


def _without_secret(word: str) -> str:
    """Hide a value that may be a URL with a password: cron mails the warning."""
    return "..." if "?" in word or "@" in word else word


def combined(*decorators: Decorator) -> Decorator:
    """Return one decorator that adds all these options and arguments, in this order."""
    return lambda command: reduce(lambda inner, add: add(inner), reversed(decorators), command)


def parsed(parse: Callable[[Any], Any], default: object = None) -> Callable[..., Any]:
    """Return an option's callback. A ValueError of `parse` becomes a usage error."""

    def callback(_context: click.Context, _option: click.Parameter, text: object) -> Any:
        try:
            return default if text is None else parse(text)
        except ValueError as error:
            raise click.BadParameter(str(error)) from None

    return callback


def path_argument(*, is_written: bool = False, default: str | None = None) -> Decorator:
    """Add the argument PATH. Its first slash is optional, as in etcd and Consul.

    is_written: refuse a slash at the end, which `/app/$NAME` has if the variable is not set.
    """

    def path(text: str) -> str:
        if not text:
            raise ValueError("the path is empty: write one such as /config/rate")
        full = f"/{text.removeprefix('/')}"
        if full.endswith("/") and (plain := full.rstrip("/")):
            if is_written:
                raise ValueError(f"{text!r} ends with a slash: write {plain!r}, or add a name")
            return plain
        return full

    settings: dict[str, Any] = {} if default is None else {"default": default}
    return click.argument("path", callback=parsed(path), **settings)


def quorum_text(_context: click.Context, _option: click.Parameter, text: str) -> str:
    """An option's callback: warn if a quorum system's text gives a size that has no effect."""
    if ignored := ignored_size(text):
        click.echo(f"warning: {ignored}", err=True)
    return text


def epoch_ms(text: str) -> int:
    """Parse a time in the past, in UTC unless it names a zone."""
    try:
        time = datetime.fromisoformat(text.removesuffix(" UTC"))  # as `shown_time` prints it
    except ValueError:
        raise ValueError(
            f"{text} is not a time: write a date and time such as 2026-12-20T10:30"
        ) from None
    if time.tzinfo is None:
        time = time.replace(tzinfo=UTC)
    if time > datetime.now(UTC):
        raise ValueError(
            f"{text} is in the future. Times are UTC unless they name a zone, as in"
            " 2026-12-20T10:30+02:00"
        )
    return (time - datetime.fromtimestamp(0, UTC)) // timedelta(milliseconds=1)


def zxid_in(text: str) -> int:
    """Parse a zxid."""
    try:
        return int(text, 0)
    except ValueError:
        raise ValueError(f"{text} is not a zxid: write 0x1f or 31") from None


def duration_option(*names: str, unit: str = "s", **settings: Any) -> Decorator:
    """Add an option that gives seconds. A bare number has this unit."""

    def seconds(text: str) -> float:
        if not 0 < (found := seconds_of(text, unit)) < SECONDS_MAX:
            raise ValueError(
                f"{text} is not a usable duration: write one above 0, such as 30s or 12h"
            )
        return found

    return option(*names, metavar="TIME", callback=parsed(seconds), **settings)


def algorithm_option(meaning: str) -> Decorator:
    """Add --digest-algorithm, which gives a tuple of names."""
    callback = parsed(algorithms_in, ())
    return option("--digest-algorithm", metavar="NAME", callback=callback, help=meaning)
