"""Follows the variables of shell scripts, without running them.

1. Each character of a value knows where it is written, and whether it is certain to be there.
2. An assignment is certain only if it is a whole command, outside all blocks, before any `return`,
   and behind no `&&` or `||`. Any other assignment counts as made, but what it changes is
   uncertain.
3. Only `$NAME` and `${NAME}` expand to something certain. An unknown variable stays as written.
4. Other commands are not understood. Their words are kept, because they may set anything.
5. The script behind a `source` may change any variable, so earlier assignments are uncertain.

This reader is frozen: add no grammar. For any other script, a message names the key of zoo.cfg.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Final, NamedTuple

_GAP: Final = re.compile(r"(?:[^\S\n]|\\\n|#.*)*")
_COMMENT: Final = re.compile(r"(?<!\S)#.*")
_INNER_COMMENTS: Final = {
    ")": re.compile(r"(?:(?<=[\s;])#|(?<=\$\()#|(?<=[(&|])# )(?<!\\.#).*"),
    "`": re.compile(r"(?<=[\s`;])#(?:\\.|[^`\n])*"),
}
_OPTION: Final = re.compile(r"(?<!\w)-D")
_OPERATOR: Final = re.compile(r"&&|\|\||<<[<-]?|[\n;&|()]")
_QUOTES: Final = {"'": "'", '"': '"', "`": "`", "$(": ")", "${": "}", "(": ")"}
_PART: Final = re.compile(r"\\.|\$[({]|[<>]&|.", re.DOTALL)
_ASSIGNMENT: Final = re.compile(r"(\w+)(\+?)=")
_VARIABLE: Final = re.compile(r"\$(\w+)|\$\{(\w+)(?::?[-=]([^${}]*))?\}|\$\{(\w+)\b(?!:?\+)")
_BLOCKS: Final = {"if": "fi", "case": "esac", "{": "}", "(": ")"} | dict.fromkeys(
    ("for", "while", "until", "select"), "done"
)
_INSIDE_BLOCKS: Final = ("then", "elif", "else", "do", "!")
_DECLARATIONS: Final = ("export", "declare", "typeset", "readonly", "local")
_LOOKING: Final = ("echo", "test", "[", "[[")
"""These commands pass no variable on to another."""


class Character(NamedTuple):
    """One character of a script, or of an environment variable."""

    text: str
    place: str
    """The file and the line, or the variable, in words."""
    offset: int
    is_certain: bool = True


Text = list[Character]


def plain(text: Text) -> str:
    """Return a text without its places."""
    return "".join(each.text for each in text)


def uncertain(text: Iterable[Character]) -> Text:
    """Return a text of which no character is certain."""
    return [each._replace(is_certain=False) for each in text]


def blanked(pattern: re.Pattern[str], text: Text) -> Text:
    """Return a text with spaces in place of a pattern's matches."""
    result = text.copy()
    for found in pattern.finditer(plain(text)):
        for at in range(*found.span()):
            result[at] = text[at]._replace(text=" ")
    return result


class Shell:
    """The variables after each script that has been read so far."""

    def __init__(self, environment: Mapping[str, str]) -> None:
        self._environment = environment
        self.assigned: dict[str, Text] = {}
        self.exported = set(environment)
        self.arguments: list[Text] = []
        """The words of commands that are not understood (rule 4)."""

    def value(self, name: str) -> Text:
        """Return a variable's present value."""
        if name in self.assigned:
            return self.assigned[name]
        inherited = enumerate(self._environment.get(name, ""))
        return [Character(char, f"the variable {name}", offset) for offset, char in inherited]

    def read(self, file: str, script: str, doubted: Collection[str]) -> Iterator[tuple[str, Text]]:
        """Yield the variable and the value of each assignment, and "" with each other word.

        No assignment to a variable in `doubted` is certain.
        """
        for words, is_certain in _commands(_tokens(_placed(file, script))):
            command = plain(words[0])
            if command in ("source", "."):
                self.assigned = {name: uncertain(text) for name, text in self.assigned.items()}
            found = [_ASSIGNMENT.match(plain(word)) for word in words]
            for word, assignment in zip(words, found, strict=True):
                name = assignment[1] if assignment else plain(word)
                if command == "export":
                    self.exported.add(name)
                if command == "unset":
                    self.assigned[name] = [] if is_certain else uncertain(self.value(name))
                elif assignment:
                    value = self._expanded(word[assignment.end() :])
                    yield name, value
                    lasts = (command in _DECLARATIONS or all(found)) and name not in doubted
                    before = self.value(name) if assignment[2] else []
                    self._assign(name, before + value, is_certain=is_certain and lasts)
                else:
                    written = blanked(_COMMENT, word)
                    argument = written if command in _LOOKING else self._expanded(word)
                    self.arguments.append(uncertain(argument))
                    yield "", argument if _builds_flag(written, argument) else written

    def _assign(self, name: str, value: Text, *, is_certain: bool) -> None:
        if not is_certain:
            before = self.value(name)
            kept = set(before)
            value = [each._replace(is_certain=each.is_certain and each in kept) for each in value]
            if _OPTION.search(plain(before)) and plain(before) not in plain(value):
                # The earlier flags may stay.
                value = uncertain([*before, before[-1]._replace(text="\n"), *value])
        self.assigned[name] = value

    def _expanded(self, word: Text) -> Text:
        word = blanked(_COMMENT, _unquoted(word))
        result: Text = []
        end = 0
        for use in _VARIABLE.finditer(plain(word)):
            value = self.value(use[1] or use[2] or use[4])
            if use[4]:  # as in ${NAME/old/new}
                self.arguments.append(uncertain(value))
            elif value := value or _unquoted(word[slice(*use.span(3))]):
                result += word[end : use.start()]
                result += value if word[use.start()].is_certain else uncertain(value)
                end = use.end()
        return result + word[end:]


def _builds_flag(word: Text, expanded: Text) -> bool:
    """Whether a word may hold a new flag. A lone variable only repeats what was read before."""
    text = plain(_unquoted(word))
    is_one_flag = re.fullmatch(r"-D\S+", plain(expanded)) is not None
    return "=" in text or (is_one_flag and not _VARIABLE.fullmatch(text))


def _unquoted(word: Text) -> Text:
    return word[1:-1] if re.fullmatch(r"""(["']).*\1""", plain(word), re.DOTALL) else word


def _placed(file: str, script: str) -> Text:
    return [
        Character(char, f"{file}, line {number}", offset)
        for number, line in enumerate(script.split("\n"), 1)
        for offset, char in enumerate(f"{line}\n")
    ]


def _tokens(script: Text) -> Iterator[Text]:
    """Yield the words and operators. A here-document is one uncertain word."""
    text = plain(script)
    at = arithmetic_depth = 0
    previous = delimiter = ""
    while (gap := _GAP.match(text, at)) and (at := gap.end()) < len(text):
        operator = _OPERATOR.match(text, at)
        token = script[at : operator.end()] if operator else _word(script, text, at)
        if delimiter and text[at] == "\n":
            last = re.compile(rf"\n\t*{re.escape(delimiter)}(?=\n)").search(text, at)
            token = uncertain(script[at : last.end() if last else len(text)])
            delimiter = ""
        elif previous in ("<<", "<<-") and not arithmetic_depth:
            delimiter = plain(token).strip("\\\"'")
        if at + len(token) == len(text):  # never closed, so probably misread: go on in doubt
            script = uncertain(script)
            token = token[: plain(token).index("\n") or 1]
        previous = plain(token)
        if arithmetic_depth or text.startswith("((", at):
            arithmetic_depth += (previous == "(") - (previous == ")")
        at += len(token)
        yield token


def _word(script: Text, text: str, start: int) -> Text:
    """Return the word that begins at `start`. What the shell computes in it is uncertain."""
    word: Text = []
    closers: list[str] = []
    while part := _PART.match(text, start + len(word)):
        inner = closers[-1] if closers else ""
        if not inner and (part[0].isspace() or _OPERATOR.match(text, part.start())):
            break
        if inner in _INNER_COMMENTS and (found := _INNER_COMMENTS[inner].match(text, part.start())):
            word += (each._replace(text=" ") for each in script[found.start() : found.end()])
            continue
        is_computed = not {"`", ")", "}"}.isdisjoint(closers)
        is_quoted_dollar = part[0] == "\\$" or (inner == "'" and "$" in part[0])
        characters = script[part.start() : part.end()]
        word += uncertain(characters) if is_computed or is_quoted_dollar else characters
        if part[0] == inner or (inner == "'" and part[0] == "\\'"):
            closers.pop()
        elif part[0] in _QUOTES and inner != "'" and not (inner == '"' and part[0] in "'("):
            closers.append(_QUOTES[part[0]])
    return uncertain(word) if closers else word


def _commands(tokens: Iterable[Text]) -> Iterator[tuple[list[Text], bool]]:
    """Yield the words of each simple command, and whether this shell certainly runs it."""
    words: list[Text] = []
    closers: list[str] = []
    is_chained = may_have_returned = False
    for token in tokens:
        text = plain(token)
        is_separator = bool(_OPERATOR.fullmatch(text)) and not text.startswith("<")
        if words and (is_separator or text == "{"):
            is_in_subshell = text in ("|", "&")
            yield words, not (closers or is_chained or may_have_returned or is_in_subshell)
            may_have_returned |= plain(words[0]) == "return"
            words = []
            is_chained = False
        if words:
            words.append(token)
        elif text in _BLOCKS:
            closers.append(_BLOCKS[text])
        elif [text] == closers[-1:]:
            closers.pop()
        elif is_separator:
            is_chained |= text in ("&&", "||", "|")
        elif text not in _INSIDE_BLOCKS:
            words.append(token)
    if words:  # a quote is not closed
        yield words, False
