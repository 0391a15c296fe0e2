"""Summarises folders of many locks, and groups of shards, for a person who reads `coord locks`."""

from collections.abc import Iterator, Sequence

from coord.base.text.difference import visible
from coord.base.text.moment import shown_time
from coord.base.wire.locks.holders import is_worth_summary
from coord.cli.holders.shard_counts import ShardCount
from coord.cli.holders.survey import Lock, Party
from coord.client._base.znodes import parent_of

Row = tuple[str, ...]


def summaries(locks: Sequence[Lock]) -> dict[str, list[Row]]:
    """Return the rows that replace a lock's own, by the lock's path.

    The first lock of a summarised folder gets all rows of the summary, and the others get none.
    """
    folders: dict[str, list[Lock]] = {}
    for each in locks:
        if each.kind == "lock" and not each.failed:
            folders.setdefault(parent_of(each.path), []).append(each)
    replaced: dict[str, list[Row]] = {}
    for folder, inside in folders.items():
        holders = _by_client([party for each in inside for party in each.holders])
        if is_worth_summary(len(inside), len(holders)):
            waiters = _by_client([party for each in inside for party in each.waiting])
            path = f"{folder.rstrip('/')}/*"
            replaced |= {each.path: [] for each in inside}
            replaced[inside[0].path] = [
                *_rows(path, "holds", holders),
                *_rows(path, "waits", waiters),
            ]
    return replaced


def shard_lines(counts: Sequence[ShardCount], most: int | None) -> Iterator[str]:
    """Say how many shards of each group are held, and name up to `most` of the others."""
    for group, total, unowned, has_workers in counts:
        line = f"{group}: {total - len(unowned):,} of {total:,} shards held"
        if unowned:
            named = unowned[:most]
            rest = len(unowned) - len(named)
            line += f". Without an owner: {', '.join(named)}"
            line += f" and {rest:,} more, which --all names" if rest else ""
        yield visible(line if has_workers else f"{line}. No worker is in the group")
    if any(each.unowned and each.has_workers for each in counts):
        yield (
            "If a shard stays without an owner, read the workers' logs: its work may hang or keep"
            " failing. Restart a worker whose work hangs."
        )


def _by_client(parties: list[Party]) -> list[list[Party]]:
    """Group by session, largest group first. Reservations have none, and are grouped by name."""
    groups: dict[int | str, list[Party]] = {}
    for each in parties:
        groups.setdefault(each.session or each.name, []).append(each)
    return sorted(groups.values(), key=lambda group: (-len(group), group[0].who))


def _rows(path: str, state: str, groups: list[list[Party]]) -> Iterator[Row]:
    for group in groups:
        count = len({parent_of(each.path) for each in group})
        times = [each.znode.stat.ctime_ms for each in group if each.znode]
        since = shown_time(min(times)) if times else "-"
        yield path, f"{count} lock{'s' * (count > 1)}", state, "-", since, _who(group)


def _who(group: list[Party]) -> str:
    first = group[0]
    if first.reservation is not None:
        return f"{first.name} (reservation)"
    if all(each.name == first.name for each in group):
        return first.who
    return f"session {first.session:#x}" + (f" ({first.where})" if first.where else "")
