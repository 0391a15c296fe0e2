"""Deletes the znodes of locks that are in use, for `coord unlock`, `coord rm` and the shell.

Each deletion is one transaction. Between two deletes a waiter could begin, and the second delete
would take its lock too.
"""

import re
import shlex
from collections.abc import Iterable
from contextlib import suppress
from functools import partial
from typing import Final

from coord.cli.holders.survey import Lock, Party, Survey
from coord.cli.output import warn
from coord.client import BadVersion, Client, NoNode, NotEmpty, Transaction
from coord.client._requests.parallel import for_each
from coord.client._requests.subtree_delete import delete_at_once
from coord.client.recipes._locking import kazoo_lease
from coord.client.znodes import parent_of
from coord.text.difference import visible
from coord.wire.locks.deletion_order import in_order_of_deletion
from coord.wire.locks.names import BARE_KAZOO, OURS

ADVICE_LISTINGS: Final = 2000
"""A refused `coord rm` lists at most this many znodes to find a lock below its path."""
TRIES: Final = 10
"""How often `coord rm --recursive` reads a subtree whose locks keep changing."""
_STEM: Final = re.compile(OURS)
"""The marker and the session. A znode in coord's layout shares them with its twins."""


def blockers(lock: Lock) -> list[list[Party]]:
    """Return the znodes of each client that keeps the others out.

    An upgraded reader has two znodes, and so has a writer of Curator that also reads.
    """
    holders = lock.holders or [*lock.failed[:1]]
    sessions = {each.znode and each.znode.stat.ephemeral_owner for each in holders}
    if len(sessions) == 1 and {each.reads for each in holders} == {True, False}:
        return [holders]
    return [[each] for each in holders]


async def evict(zk: Client, path: str, holder: list[Party]) -> bool:
    """Delete one holder of the lock at a path, with its twins; return False if it has left."""
    wanted = {(each.path, each.token) for each in holder}
    while True:
        await zk.sync()
        survey = Survey(zk)
        present = (party for lock in await survey.of(path) for party in lock.parties)
        if not wanted <= {(each.path, each.token) for each in present}:
            return False
        with suppress(NoNode, BadVersion):  # the next reading shows what has changed
            deletes = zk.transaction()
            for party in holder:
                await _add_deletes(zk, deletes, party, survey.children(path))
            await deletes.commit()
            return True


async def _add_deletes(zk: Client, deletes: Transaction, party: Party, near: list[str]) -> None:
    """`near` are the children of the lock's path. The twins are among them."""
    parent, _, name = party.path.rpartition("/")
    version = -1
    if party.znode is not None and BARE_KAZOO.fullmatch(name):
        # kazoo gives its next permit the same name, with version 0. A write tells this one apart.
        stat = await zk.set(party.path, party.znode.data, party.znode.stat.version)
        if stat.czxid != party.token:
            raise NoNode(party.path)
        version = stat.version
    deletes.delete(party.path, version)
    if stem := _STEM.match(name):
        for twin in near:
            if twin != party.path and twin.rpartition("/")[2].startswith(stem[0]):
                deletes.delete(twin)
    elif party.until_ms is not None and (copy := kazoo_lease.path_below(parent)) in near:
        data, stat = await zk.get(copy)
        if name.removeprefix("term-").encode() in data:
            deletes.delete(copy, stat.version)


async def advice_for_rm(zk: Client, path: str) -> str:
    """Return what to say of a znode that is not empty because of a lock; "" if it has none."""
    locks = _within(path, await Survey(zk).below(path, ADVICE_LISTINGS))
    if not locks:
        return ""
    lock, command = locks[0], f"coord unlock {shlex.quote(locks[0].path)}"
    where = "it" if lock.path == path else lock.path
    timed = "".join(f" ({each.where})" for each in lock.holders if each.reservation)
    return visible(
        f"NotEmpty: {path}: {where} is in use as {_a(lock.kind)}{timed}, so nothing was deleted. To"
        f" take it from a holder that is stuck, run `{command}`"
    )


def _a(kind: str) -> str:
    return f"an {kind}" if kind == "election" else f"a {kind}"


def _within(path: str, locks: Iterable[Lock]) -> list[Lock]:
    return [each for each in locks if any(e.path.startswith(f"{path}/") for e in each.parties)]


async def delete_whole(zk: Client, root: str, version: int) -> bool:
    """Delete a subtree in one transaction; or else warn, and return False."""
    if await delete_at_once(zk._requests, zk._full(root), version):  # noqa: SLF001
        return True
    warn(
        f"warning: {visible(root)} is too large for one transaction, or others keep changing it."
        " It is deleted in steps, so readers may see parts of it, and keep them: check them with"
        " `coord config status`"
    )
    return False


async def delete_with_locks(zk: Client, root: str, version: int) -> bool:
    """Delete a subtree at once, or else so that the waiters of its locks join anew.

    Return False if the subtree is still there, because no transaction can do either.
    """
    for attempt in range(TRIES):
        survey = Survey(zk)
        locks = _within(root, await survey.below(root))
        if version != -1 and ((stat := await zk.exists(root)) is None or stat.version != version):
            break  # the caller's own delete reports it
        if attempt == 0 and locks:
            warn(
                f"warning: {visible(locks[0].path)} is in use as {_a(locks[0].kind)}: a holder"
                " loses it but may still work, and waiters lose their places. To remove only a"
                " stuck holder, use `coord unlock`"
            )
        if attempt == 0 and root != "/" and await delete_whole(zk, root, version):
            return True
        if not locks:
            break
        try:
            await _delete_together(zk, root, version, survey, locks)
        except (NoNode, NotEmpty):
            continue
        except ValueError:  # the paths do not fit into one request
            break
        return True
    return False


async def _delete_together(
    zk: Client, root: str, version: int, survey: Survey, locks: list[Lock]
) -> None:
    """Delete the branches without locks, and then all the rest in one transaction."""
    queues = {path for each in locks for path in (each.path, *each.parents)}
    trunk = {root}
    for path in queues:
        ancestor = path
        while ancestor.startswith(f"{root}/"):
            trunk.add(ancestor)
            ancestor = parent_of(ancestor)
    last, branches = list[str](), list[str]()
    for parent in trunk:
        for child in survey.children(parent):
            is_last = child in trunk or (parent in queues and not survey.children(child))
            (last if is_last else branches).append(child)
    await for_each(partial(zk.delete, recursive=True), branches)
    deletes = zk.transaction()
    for path in in_order_of_deletion(last):
        deletes.delete(path)
    deletes.delete(root, version)
    await deletes.commit()
