"""The text form of a quorum system, as configurations and the log hold it.

| text                                     | replication quorum                      |
|------------------------------------------|-----------------------------------------|
| `majority`, `majority even`              | more than half; half of an even number  |
| `simple L=4 R=2`, `simple L=4 R=2 F=4`   | any R voters                            |
| `weighted 1=3 2=1 3=1 R=3`               | voters that weigh R                     |
| `hierarchical [1,2,3] [4,5,6] [7,8,9]`   | enough weight in enough groups          |
| `grid [[1,2,3],[4,5,6]]`                 | a column                                |
| `replication=(1+2)*(3+4)`, `election=…`  | an expression: `+` is or, `*` is and    |

L voters elect a leader, R commit an entry, and F commit without the leader, as in Fast Paxos. The
*dual* of some quorums is the sets that intersect them all. A parsed system has a normalised text,
in which an omitted L or R is filled in; parsing that text gives the same text again.
"""

import re
from collections.abc import Callable, Container, Iterable, Iterator

from coord.core.quorums.expression import (
    Expression,
    Single,
    Threshold,
    all_of,
    any_of,
    choose,
    count_of,
)
from coord.core.quorums.grammar import Tokens, excerpt, read_expression
from coord.core.quorums.system import QuorumError, QuorumSystem

SIDES = ("replication", "election", "fast")

IGNORED_SIZES = ("LRF", "LR", "RF")
"""Released versions accept these names and ignore them, so files and logs may contain them."""


class Counting(QuorumSystem):
    """Any `election` voters (L) elect a leader, and any `replication` voters (R) commit.

    Among N voters that is safe if L + R > N. Fast quorums of F voters also need L + 2 F > 2 N.
    """

    def __init__(
        self,
        members: Iterable[int],
        *,
        election: int,
        replication: int,
        fast: int | None = None,
        text: str = "",
    ) -> None:
        voters = tuple(sorted(set(members)))
        count = len(voters)
        if not count:
            raise QuorumError(
                "a quorum system needs at least one voter, but none is given: list at least one"
                " replica as a voter"
            )
        for name, size in (("L", election), ("R", replication), ("F", fast)):
            if size is not None and not 1 <= size <= count:
                raise QuorumError(
                    f"the quorum size {name}={size} must be between 1 and {count}, the number of"
                    " voters"
                )
        self.election = election
        self.replication = replication
        self.fast = fast
        super().__init__(
            text or f"simple L={election} R={replication}" + ("" if fast is None else f" F={fast}"),
            voters,
            elects=count_of(election, voters),
            replicates=count_of(replication, voters),
            fast=None if fast is None else count_of(fast, voters),
            rules=(
                f"; L={election} + R={replication} must be more than {count}, the number of voters",
                f"; L={election} + 2 x F={fast} must be more than {2 * count}, twice the number of"
                " voters",
            ),
        )


def _names(tokens: Tokens, allowed: Container[str], rule: str) -> Iterator[str]:
    """Consume each `name=` up to the end and yield the name; the caller consumes the value."""
    seen = set()
    while name := tokens.take():
        if name not in allowed or name in seen:
            raise QuorumError(rule.format(excerpt(name)))
        seen.add(name)
        tokens.expect("=")
        yield name


def _items(tokens: Tokens) -> Iterator[None]:
    """Consume the brackets and commas of a list; yield where the caller consumes an item."""
    tokens.expect("[")
    yield
    while tokens.accept(","):
        yield
    tokens.expect("]")


def read_majority(tokens: Tokens, voters: tuple[int, ...]) -> QuorumSystem:
    """Read what follows `majority`: nothing, or `even`."""
    count = len(voters)
    half = count // 2 + 1
    if not tokens.next:
        return Counting(voters, election=half, replication=half, text="majority")
    if not tokens.accept("even") or tokens.next:
        raise QuorumError(
            f"only 'even' may follow 'majority' in a quorum text, not {tokens.found()}"
        )
    if count % 2:
        raise QuorumError(
            f"the quorum system 'majority even' needs an even number of voters, not {count}: write"
            " 'majority'"
        )
    return Counting(voters, election=half, replication=count // 2, text="majority even")


def read_simple(tokens: Tokens, voters: tuple[int, ...]) -> QuorumSystem:
    """Read what follows `simple`: `L=4 R=2 F=4`. F and one of L and R are optional."""
    sizes = _read_sizes(tokens, "simple", len(voters))
    return Counting(voters, election=sizes["L"], replication=sizes["R"], fast=sizes.get("F"))


def _read_sizes(tokens: Tokens, kind: str, whole: int) -> dict[str, int]:
    """Read L, R and optionally F; `whole` is the number or total weight of the voters.

    An omitted L or R becomes the smallest size that is safe with the other.
    """
    rule = (
        f"the quorum system '{kind}' takes only the sizes L=, R= and F=, each at most once, not"
        " {}"
    )
    names = _names(tokens, ("L", "R", "F", *IGNORED_SIZES), rule)
    sizes = {name: tokens.number(f"a number for {name}") for name in names}
    if "L" not in sizes and "R" not in sizes:
        raise QuorumError(
            f"the quorum system '{kind}' needs L= (the size of an election quorum) or R= (of a"
            " replication quorum): add at least one of them"
        )
    sizes.setdefault("L", whole + 1 - sizes.get("R", 0))
    sizes.setdefault("R", whole + 1 - sizes["L"])
    return sizes


def ignored_size(text: str) -> str:
    """Say which size in a text has no effect, and what to write; "" if there is none."""
    found = re.search(rf"(?<![A-Za-z])({'|'.join(IGNORED_SIZES)})\s*=", text)
    return (
        (
            f"{found[1]}= has no effect: the sizes are L=, R= and F=, so remove it from the quorum"
            " text"
        )
        if found
        else ""
    )


def read_weighted(tokens: Tokens, voters: tuple[int, ...]) -> QuorumSystem:
    """Read what follows `weighted`: a weight for each voter, then `L=`, `R=` and `F=`.

    With `weighted 1=3 2=1 3=1 R=3`, replica 1 commits alone and the others cannot commit without
    it. A voter of weight 0 never counts.
    """
    weights = _read_weights(tokens, voters)
    total = sum(weights.values())
    sizes = _read_sizes(tokens, "weighted", total)
    for name, size in sizes.items():
        if not 1 <= size <= total:
            raise QuorumError(
                f"the quorum size {name}={size} must be between 1 and {total}, the sum of the"
                " weights"
            )
    elects, replicates, fast = sizes["L"], sizes["R"], sizes.get("F")
    listed = [f"{replica}={weight}" for replica, weight in sorted(weights.items())]
    listed += [f"{name}={sizes[name]}" for name in "LRF" if name in sizes]
    return QuorumSystem(
        f"weighted {' '.join(listed)}",
        voters,
        elects=weighing(elects, weights),
        replicates=weighing(replicates, weights),
        fast=None if fast is None else weighing(fast, weights),
        rules=(
            f"; L={elects} + R={replicates} is safe if above {total}, the sum of the weights",
            f"; L={elects} + 2 x F={fast} is safe if above {2 * total}, twice the sum of the"
            " weights",
        ),
    )


def _read_weights(tokens: Tokens, voters: tuple[int, ...]) -> dict[int, int]:
    weights: dict[int, int] = {}
    while tokens.next.isdecimal():
        replica = tokens.number("a replica's id")
        tokens.expect("=")
        if replica in weights:
            raise QuorumError(f"replica {replica} has two weights: give it one in the quorum text")
        if replica not in voters:
            raise QuorumError(
                f"replica {replica} is not among the voters: remove its weight from the quorum text"
            )
        weights[replica] = tokens.number("a weight")
    if without := [voter for voter in voters if voter not in weights]:
        raise QuorumError(
            f"replica {without[0]} has no weight; give each voter one in the quorum text, even if"
            f" it is {without[0]}=0"
        )
    return weights


def weighing(need: int, weights: dict[int, int]) -> Expression:
    """Return "replicas that weigh `need`", which is from 1 to the total weight."""
    heavy = {replica: weight for replica, weight in sorted(weights.items()) if weight}
    if len(heavy) == 1:
        return Single(next(iter(heavy)))
    parts = tuple([Single(replica) for replica in heavy])
    return Threshold(need, parts, tuple(heavy.values()))


def read_hierarchical(tokens: Tokens, voters: tuple[int, ...]) -> QuorumSystem:
    """Read what follows `hierarchical`: groups, then `groups=` and `members=`.

    By default, as in ZooKeeper, a commit needs more than half of the weight in more than half of
    the groups. `[1=2,2,3]` gives a voter a weight; a group of weight 0 never counts. `groups=K`
    asks for K groups instead, and `members=M` for weight M in each. Elections use the dual.
    """
    groups = _read_groups(tokens, voters)
    heavy = [group for group in groups if any(group.values())]
    if not heavy:
        raise QuorumError(
            "no group has any weight in the hierarchical quorum system: give at least one replica"
            " a weight above 0"
        )
    rule = (
        "in a hierarchical quorum system, only groups= and members= may follow the groups, each at"
        " most once, not {}"
    )
    names = _names(tokens, ("groups", "members"), rule)
    wanted = {name: tokens.number(f"a number of {name}") for name in names}
    need = wanted.get("groups", len(heavy) // 2 + 1)
    if not 1 <= need <= len(heavy):
        raise QuorumError(
            f"in this hierarchical quorum system, groups={need} must be between 1 and"
            f" {len(heavy)}, the number of groups with a weight"
        )
    replicates = choose(need, [_enough_of(group, wanted.get("members")) for group in heavy])
    listed = [*map(_group_text, groups), *(f"{name}={wanted[name]}" for name in sorted(wanted))]
    text = f"hierarchical {' '.join(listed)}"
    return QuorumSystem(text, voters, elects=replicates.dual(), replicates=replicates)


def _enough_of(group: dict[int, int], members: int | None) -> Expression:
    total = sum(group.values())
    weight = total // 2 + 1 if members is None else members
    if not 1 <= weight <= total:
        raise QuorumError(
            f"in this hierarchical quorum system, members={weight} must be between 1 and the"
            f" weight of {_group_text(group)}, which is {total}"
        )
    return weighing(weight, group)


def _read_groups(tokens: Tokens, voters: tuple[int, ...]) -> list[dict[int, int]]:
    groups: list[dict[int, int]] = []
    seen: set[int] = set()
    while tokens.next == "[":
        groups.append({})
        for _ in _items(tokens):
            replica = tokens.number("a replica's id")
            if replica in seen:
                raise QuorumError(
                    f"replica {replica} is listed twice: put it into only one group of the"
                    " hierarchical quorum system"
                )
            seen.add(replica)
            groups[-1][replica] = tokens.number("a weight") if tokens.accept("=") else 1
    if not groups:
        raise QuorumError(
            "the quorum system 'hierarchical' needs groups, as in: hierarchical [1,2,3] [4,5,6]"
            " [7,8,9]"
        )
    if seen != set(voters):
        if (strange := min(seen ^ set(voters))) in seen:
            raise QuorumError(
                f"replica {strange} is not among the voters: take it out of its group in the quorum"
                " text"
            )
        raise QuorumError(
            f"replica {strange} is in no group: put each voter into one group of the hierarchical"
            " quorum system"
        )
    return groups


def _group_text(group: dict[int, int]) -> str:
    items = [f"{r}={weight}" if weight != 1 else str(r) for r, weight in group.items()]
    return f"[{','.join(items)}]"


def read_grid(tokens: Tokens, voters: tuple[int, ...]) -> QuorumSystem:
    """Read what follows `grid`: rows of equal length that together list the voters.

    The columns are the replication quorums: {1, 4}, {2, 5} and {3, 6} in `grid [[1,2,3],[4,5,6]]`.
    An election needs one voter of every column. Two columns need not meet.
    """
    try:
        rows = _read_rows(tokens, voters)
    except QuorumError as error:
        raise QuorumError(f"{error}. For six voters, a grid is 'grid [[1,2,3],[4,5,6]]'") from None
    columns = list(zip(*rows, strict=True))
    replicates = any_of([all_of([Single(replica) for replica in column]) for column in columns])
    text = ",".join(f"[{','.join(map(str, row))}]" for row in rows)
    return QuorumSystem(f"grid [{text}]", voters, elects=replicates.dual(), replicates=replicates)


def _read_rows(tokens: Tokens, voters: tuple[int, ...]) -> list[list[int]]:
    rows = [[tokens.number("a replica's id") for _ in _items(tokens)] for _ in _items(tokens)]
    if tokens.next:
        raise QuorumError(
            f"nothing may follow the rows of a grid: remove {tokens.found()} from the quorum text"
        )
    if len({len(row) for row in rows}) > 1:
        raise QuorumError(
            f"the rows of a grid quorum system must be equally long, not of {[*map(len, rows)]}"
            " replicas"
        )
    cells = [replica for row in rows for replica in row]
    for replica in cells:
        if cells.count(replica) > 1 or replica not in voters:
            why = "is listed twice" if replica in voters else "is not among the voters"
            raise QuorumError(
                f"replica {replica} {why}: the grid must name each voter once, so correct the"
                " quorum text"
            )
    if absent := [voter for voter in voters if voter not in cells]:
        raise QuorumError(
            f"replica {absent[0]} is not in the grid, which must name each voter once: add it to"
            " the quorum text"
        )
    return rows


def read_explicit(tokens: Tokens, voters: tuple[int, ...]) -> QuorumSystem:
    """Read a text that gives an expression for `replication=`, `election=` or `fast=`.

    If one of the first two is omitted, it is the dual of the other. A voter that no expression
    names stores every entry, but no quorum waits for it.
    """
    rule = "the quorum text takes only replication=, election= and fast=, each at most once, not {}"
    sides = {name: read_expression(tokens) for name in _names(tokens, SIDES, rule)}
    replicates = sides.get("replication")
    elects = sides.get("election")
    if replicates is None:
        if elects is None:
            raise QuorumError(
                "the quorum text has only fast=, the quorums that commit without the leader: add"
                " replication= or election=, as in replication=choose(2, 1, 2, 3)"
            )
        replicates = elects.dual()
    return QuorumSystem(
        " ".join(f"{name}={sides[name]}" for name in SIDES if name in sides),
        voters,
        elects=replicates.dual() if elects is None else elects,
        replicates=replicates,
        fast=sides.get("fast"),
    )


_KINDS: dict[str, Callable[[Tokens, tuple[int, ...]], QuorumSystem]] = {
    "majority": read_majority,
    "simple": read_simple,
    "weighted": read_weighted,
    "hierarchical": read_hierarchical,
    "grid": read_grid,
}


def parse(text: str, members: Iterable[int]) -> QuorumSystem:
    """Read a quorum system over these voters; raise QuorumError if it is wrong or unsafe."""
    voters = tuple(sorted(set(members)))
    if not voters:
        raise QuorumError(
            "a quorum system needs at least one voter, but none is given: list at least one"
            " replica as a voter"
        )
    tokens = Tokens(text)
    if tokens.next in SIDES:
        return read_explicit(tokens, voters)
    read = _KINDS.get(tokens.next)
    if read is None:
        known = ", ".join(sorted([*_KINDS, *(f"{side}=" for side in SIDES)]))
        raise QuorumError(
            f"unknown quorum system: {tokens.found()}; begin the quorum text with one of these:"
            f" {known}"
        )
    tokens.take()
    return read(tokens, voters)
