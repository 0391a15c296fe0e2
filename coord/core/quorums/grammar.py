"""The tokens of a quorum system's text, and the grammar of its expressions.

    expression = product { "+" product }            any of them
    product    = part { "*" part }                  all of them
    part       = number | "(" expression ")" | "choose" "(" number { "," weighed } ")"
    weighed    = expression [ "=" number ]          in choose: a part and its weight

The text comes from a file, a command line or the log. The limits below keep parsing quick for any
text, and each error is a QuorumError of one short sentence.
"""

import re

from coord.core.quorums.expression import Expression, Single, Threshold, all_of, any_of, choose
from coord.core.quorums.system import QuorumError

TEXT_MAX = 4000
"""The most characters in a text: room for 255 replicas with a weight each."""
NUMBER_MAX = 1_000_000
"""The largest size or weight."""
REPLICA_MAX = 255
DEPTH_MAX = 20
_TOKEN = re.compile(r"\s*([0-9]+|[A-Za-z]+|[\[\](),=+*])")


class Tokens:
    """A text as numbers, words and signs, which are consumed from the left."""

    def __init__(self, text: str) -> None:
        if len(text) > TEXT_MAX:
            raise QuorumError(
                f"the quorum text has {len(text)} characters; the limit is {TEXT_MAX}, so shorten"
                " it"
            )
        self.all: list[str] = []
        self._place = 0
        end, text = 0, text.rstrip()
        while end < len(text):
            match = _TOKEN.match(text, end)
            if match is None:
                raise QuorumError(
                    f"{excerpt(text[end:].lstrip())} is not understood in the quorum text: write a"
                    " quorum system such as 'majority' or 'simple L=4 R=2'"
                )
            self.all.append(match[1])
            end = match.end()

    @property
    def next(self) -> str:
        """The next token; "" at the end."""
        return self.all[self._place] if self._place < len(self.all) else ""

    def take(self) -> str:
        """Consume and return the next token."""
        token = self.next
        self._place += 1
        return token

    def accept(self, token: str) -> bool:
        """Consume this token if it is next; tell whether it was."""
        if self.next != token:
            return False
        self._place += 1
        return True

    def expect(self, token: str) -> None:
        """Consume this token; raise QuorumError if it is not next."""
        if not self.accept(token):
            raise QuorumError(
                f"{token!r} is expected in the quorum text, not {self.found()}: correct the text"
                " there"
            )

    def number(self, meaning: str) -> int:
        """Consume a number; raise QuorumError if none is next, or if it is too large."""
        token = self.next
        if not token.isdecimal():
            raise QuorumError(
                f"{meaning} is expected in the quorum text, not {self.found()}: correct the text"
                " there"
            )
        self._place += 1
        if len(token) > len(str(NUMBER_MAX)) or int(token) > NUMBER_MAX:
            raise QuorumError(
                f"{excerpt(token)} is too large: a number in a quorum text is at most {NUMBER_MAX}"
            )
        return int(token)

    def found(self) -> str:
        """Describe the next token for an error message."""
        return excerpt(self.next) if self.next else "the end"


def greatest_id(text: str) -> int:
    """Return the greatest replica id that a text names; 0 if it names none.

    Every number is an id, except sizes, weights and the first argument of `choose`.
    """
    tokens = ["", "", *Tokens(text).all]
    ids = [
        int(token)
        for two_before, before, token in zip(tokens, tokens[1:], tokens[2:], strict=False)
        if token.isdecimal() and len(token) <= 3
        if (two_before, before) != ("choose", "(")
        if before != "=" or two_before in ("replication", "election", "fast")
    ]
    return max(ids, default=0)


def excerpt(text: str) -> str:
    """Quote a text, cut to 40 characters."""
    return repr(text if len(text) <= 40 else text[:37] + "...")


def read_expression(tokens: Tokens, depth: int = 0) -> Expression:
    """Read an expression; raise QuorumError if none is next."""
    if depth > DEPTH_MAX:
        raise QuorumError(
            f"brackets are nested more than {DEPTH_MAX} deep in the quorum text: simplify it"
        )
    products = [_read_product(tokens, depth)]
    while tokens.accept("+"):
        products.append(_read_product(tokens, depth))
    return any_of(products)


def _read_product(tokens: Tokens, depth: int) -> Expression:
    parts = [_read_part(tokens, depth)]
    while tokens.accept("*"):
        parts.append(_read_part(tokens, depth))
    return all_of(parts)


def _read_part(tokens: Tokens, depth: int) -> Expression:
    if tokens.accept("("):
        inner = read_expression(tokens, depth + 1)
        tokens.expect(")")
        return inner
    if tokens.accept("choose"):
        return _read_choice(tokens, depth)
    replica = tokens.number("a replica's id, 'choose' or '('")
    if replica > REPLICA_MAX:
        raise QuorumError(
            f"replica {replica} is not among the voters: an id is at most {REPLICA_MAX}, so"
            " correct it in the quorum text"
        )
    return Single(replica)


def _read_choice(tokens: Tokens, depth: int) -> Expression:
    tokens.expect("(")
    need = tokens.number("the number of parts to choose")
    parts, weights = [], []
    while tokens.accept(","):
        parts.append(read_expression(tokens, depth + 1))
        weights.append(tokens.number("a weight") if tokens.accept("=") else 1)
    tokens.expect(")")
    total = sum(weights)
    if not 1 <= need <= total or 0 in weights:
        raise QuorumError(
            f"in the quorum text, choose({need}, ...) must choose 1 to {total}, the sum of its"
            " weights, and each weight must be above 0"
        )
    if total == len(parts):
        return choose(need, parts)
    return Threshold(need, tuple(parts), tuple(weights))
