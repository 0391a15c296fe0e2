"""How the shell's commands are declared, and how their lines are parsed."""

from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from coord.base.frozen import frozen

Action = Callable[[Any, "Arguments"], Awaitable[None]]
"""Runs a command. The first argument is the `Shell`, which cannot be imported here."""


class UsageError(Exception):
    """A command is written wrongly. The text says how to write it."""


@frozen
class Arguments:
    """The parsed arguments of a command. Option names lack their first dash."""

    words: tuple[str, ...]
    flags: frozenset[str]
    values: dict[str, str]

    @property
    def path(self) -> str:
        """The first word; the root if there is none."""
        return self.words[0] if self.words else "/"

    def number(self, option: str, default: int) -> int:
        """Return an option's value as an integer. Raises UsageError."""
        return whole(self.values[option]) if option in self.values else default

    def version(self, place: int) -> int:
        """Return the word at this place, or else the version in an option, or else -1."""
        version = self.number("-if-version", self.number("v", -1))
        return whole(self.words[place]) if len(self.words) > place else version


@frozen
class ShellCommand:
    """One command's syntax and action."""

    usage: str
    help: str
    action: Action
    options: str
    """Option names without their first dash. A colon means that a value follows."""
    words: tuple[int, int]
    """The least and the greatest number of arguments that are not options."""

    def read(self, words: Sequence[str]) -> Arguments:
        """Separate options from words. Raises UsageError.

        Options may stand anywhere before `--`, and letters may share one dash. An unknown option is
        a word, because data may begin with a dash.
        """
        plain: list[str] = []
        flags: set[str] = set()
        values: dict[str, str] = {}
        known = self.options.split()
        waiting = list(words)
        while waiting:
            word = waiting.pop(0)
            letters = word[1:] if word.startswith("-") else ""
            if word == "--":
                plain += waiting
                break
            if f"{letters}:" in known:
                if not waiting:
                    raise UsageError(f"{word} needs a value; write: {self.usage}")
                values[letters] = waiting.pop(0)
            elif word.startswith("--") and f"{letters.partition('=')[0]}:" in known:
                name, _, value = letters.partition("=")
                values[name] = value
            elif letters in known:
                flags.add(letters)
            elif letters and all(letter in known for letter in letters):
                flags.update(letters)
            else:
                plain.append(word)
        least, greatest = self.words
        if not least <= len(plain) <= greatest:
            raise UsageError(f"wrong number of arguments; write: {self.usage}")
        return Arguments(tuple(plain), frozenset(flags), values)


def command(
    usage: str, options: str = "", words: tuple[int, int] = (1, 1)
) -> Callable[[Action], ShellCommand]:
    """Declare a command. Its name is the first word of `usage`, and its help is its docstring."""
    return lambda action: ShellCommand(usage, action.__doc__ or "", action, options, words)


def split(line: str) -> tuple[list[str], str]:
    """Return the words of a line, and the quote that is still open at its end, or "".

    A word that begins with a quote ends at the next such quote. Elsewhere a quote is an ordinary
    character, so JSON needs no escapes.
    """
    words: list[str] = []
    rest = line.lstrip()
    while rest:
        if rest[0] in "\"'":
            quote = rest[0]
            word, closing, rest = rest[1:].partition(quote)
            words.append(word)
            if not closing:
                return words, quote
        else:
            word = rest.split(maxsplit=1)[0]
            rest = rest[len(word) :]
            words.append(word)
        rest = rest.lstrip()
    return words, ""


def quoted(word: str) -> str:
    """Quote a word for `split`, if needed."""
    if word and word[0] not in "\"'" and not any(letter.isspace() for letter in word):
        return word
    return f'"{word}"' if '"' not in word else f"'{word}'"


def whole(text: str, what: str = "a version") -> int:
    """Parse an integer. Raises UsageError."""
    try:
        return int(text)
    except ValueError:
        raise UsageError(f"{what} must be a whole number, not {text!r}") from None
