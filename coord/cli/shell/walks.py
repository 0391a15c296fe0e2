"""The shell's operations on whole subtrees, with a bounded number of requests in flight."""

from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

import trio

from coord.base.parallel import for_each, race
from coord.cli.holders.breaking import Work, delete_with_locks
from coord.cli.holders.survey import is_queued
from coord.cli.shell.output import Output, ProgressBar
from coord.client import Acl, Client, NoNode, NotEmpty, ZooKeeperError

AT_ONCE: Final = 500
AHEAD_MAX: Final = 10 * AT_ONCE
"""How many paths a walk reads ahead of the next one to report."""
RECOUNT_S: Final = 0.5
"""How often the bar of `delete -r` counts the remaining znodes."""


class WalkedPath(NamedTuple):
    """A path that a walk has not reported yet."""

    path: str
    is_listed: bool = False
    """Whether its children were fetched. They then follow it in the walk."""
    error: Exception | None = None
    """The error of that fetch; raised after all earlier paths are reported."""


async def walk(zk: Client, root: str, bar: ProgressBar, take: Callable[[list[str]], None]) -> None:
    """Pass a subtree's paths to `take`: parents first, siblings by name.

    Skips znodes that are deleted meanwhile. Raises NoNode if the root is missing.
    """
    waiting = [WalkedPath(root)]  # a stack
    lister = zk._lister()  # noqa: SLF001
    with bar.counting("listing", await _size(zk, root, bar)) as advance:
        while waiting:
            ahead = _take_ahead(waiting)
            found = await lister.children_of(each.path for each in ahead if not each.is_listed)
            waiting += _with_children(root, ahead, found)
            due = []
            while waiting and waiting[-1].is_listed and waiting[-1].error is None:
                due.append(waiting.pop().path)
            take(due)
            advance(len(due))
            if waiting and (error := waiting[-1].error) is not None:
                raise error


def _take_ahead(waiting: list[WalkedPath]) -> list[WalkedPath]:
    """Take paths off the stack, until AT_ONCE of them are unlisted."""
    ahead: list[WalkedPath] = []
    unlisted = 0
    while waiting and unlisted < AT_ONCE and len(ahead) < AHEAD_MAX:
        ahead.append(waiting.pop())
        unlisted += not ahead[-1].is_listed
    return ahead


def _with_children(
    root: str, ahead: list[WalkedPath], found: Mapping[str, list[str] | ZooKeeperError]
) -> Iterator[WalkedPath]:
    """Yield the paths that were taken, and their children, in the order of the stack."""
    for each in reversed(ahead):
        if each.is_listed:
            yield each
        elif isinstance(names := found[each.path], list):
            parent = each.path.rstrip("/")
            yield from (WalkedPath(f"{parent}/{name}") for name in sorted(names, reverse=True))
            yield WalkedPath(each.path, is_listed=True)
        elif each.path == root or not isinstance(names, NoNode):
            yield WalkedPath(each.path, is_listed=True, error=names)


async def _size(zk: Client, root: str, bar: ProgressBar) -> int:
    """Return a subtree's size, or 0 if no bar needs it or the server refuses."""
    if bar.is_shown:
        with suppress(ZooKeeperError):
            return 1 + await zk.get_all_children_number(root)
    return 0


async def all_paths(zk: Client, root: str, bar: ProgressBar) -> list[str]:
    """Return a subtree's paths in the order of `walk`."""
    paths: list[str] = []
    await walk(zk, root, bar, paths.extend)
    return paths


async def show_paths(zk: Client, root: str, output: Output) -> None:
    """Print a subtree's paths: text as it arrives, JSON as one list at the end."""
    if output.as_json:
        output.show(await all_paths(zk, root, output.bar), [])
    else:
        await walk(zk, root, output.bar, lambda paths: output.show(None, paths))


async def delete_all(zk: Client, root: str, batch: int, bar: ProgressBar) -> None:
    """Delete a subtree, `batch` znodes at a time. Deletes nothing unless all can be listed."""
    paths = await all_paths(zk, root, bar)
    may_have_locks = any(is_queued(path.rpartition("/")[2]) for path in paths)
    if may_have_locks and await delete_with_locks(zk, root, -1):
        return
    with bar.counting("deleting", len(paths)) as advance:
        while paths:
            some = paths[-batch:]
            transaction = zk.transaction()
            for path in reversed(some):  # children before their parents
                transaction.delete(path)
            try:
                await transaction.commit()
            except NoNode, NotEmpty:
                break  # other clients are changing the subtree: the client lists it again
            except ValueError:  # the paths do not fit into one request
                if len(some) == 1:
                    raise
                batch = len(some) // 2
                continue
            del paths[-batch:]
            advance(len(some))
    if paths:
        await delete_recursively(zk, root, -1, bar)


async def delete_recursively(zk: Client, root: str, version: int, bar: ProgressBar) -> None:
    """Delete a subtree as the client does."""
    await count_down(zk, root, bar, partial(zk.delete, root, version, recursive=True))


async def count_down(zk: Client, root: str, bar: ProgressBar, delete: Work) -> None:
    """Run `delete`, and show meanwhile how much of a subtree is gone."""
    if not bar.is_shown:
        await delete()
        return

    async def recount(left: int) -> None:
        with bar.counting("deleting", left) as advance:
            while True:
                await trio.sleep(RECOUNT_S)
                before = left
                left = min(left, await _size(zk, root, bar))
                advance(before - left)

    await race(delete, partial(recount, await _size(zk, root, bar)))


async def set_all_acls(
    zk: Client, root: str, acl: Sequence[Acl], version: int, bar: ProgressBar
) -> list[str]:
    """Replace a subtree's ACLs, and return its paths. Stops at the first refusal.

    No znode after the refused one is changed: a request is pipelined only if the servers have
    already accepted one for a znode with the same ACL.
    """
    paths = await all_paths(zk, root, bar)  # first, because the new ACL may forbid reading
    accepted: set[Hashable] = set()

    async def replace(path: str) -> None:
        await zk.set_acls(path, acl, version)
        advance(1)

    with bar.counting("setting ACLs", len(paths)) as advance:
        for start in range(0, len(paths), AT_ONCE):
            some = paths[start : start + AT_ONCE]
            conditions = await _conditions(zk, some, version)
            together: list[str] = []
            for path in some:
                if conditions.get(path) in accepted:
                    together.append(path)
                    continue
                await for_each(replace, together)
                together.clear()
                await replace(path)
                accepted.add(conditions.get(path, path))
            await for_each(replace, together)
    return paths


async def _conditions(zk: Client, paths: Sequence[str], version: int) -> dict[str, Hashable]:
    """Return, for each readable znode, what decides whether its ACL may be replaced."""
    conditions: dict[str, Hashable] = {}

    async def read(path: str) -> None:
        with suppress(ZooKeeperError):  # the write will report the error, in order
            acl, stat = await zk.get_acls(path)
            conditions[path] = (tuple(acl), version in (-1, stat.aversion))

    await for_each(read, paths)
    return conditions
