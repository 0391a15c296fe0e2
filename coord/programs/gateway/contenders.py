"""GET /v1/locks: who holds a lock, and who waits for it."""

from collections.abc import Callable
from hashlib import blake2b
from typing import ClassVar

from starlette.responses import Response

from coord.client import Client, Contending
from coord.client._locks.description import describe
from coord.programs.gateway.client_internals import LockHolder, lock_queue, watch_queue
from coord.programs.gateway.logins import Login
from coord.programs.gateway.parameters import Call
from coord.programs.gateway.problems import respond, shown
from coord.programs.gateway.topics import Source, Topics, View


class Contenders(Source):
    """The holder of a lock and its waiters."""

    waiters_max: ClassVar = 100

    async def read(self, zk: Client) -> View:
        """Read the lock's holders and waiters.

        The ETag does not cover the remaining TTL, so a renewal does not wake long polls.
        """
        lock = await describe(lock_queue(zk, self.path), self.path, self.waiters_max)
        names = [
            [(each.name, each.token, each.data) for each in side]
            for side in (lock.holders, lock.waiting)
        ]
        tag = f'W/"{blake2b(repr(names).encode(), digest_size=12).hexdigest()}"'
        holders = [*map(contender_json, lock.holders)]
        waiters = [*map(contender_json, lock.waiting)]
        content = {"holder": holders[0] if holders else None, "waiters": waiters}
        sharing = {"other_holders": holders[1:]} if holders[1:] else {}
        return View(tag, respond(200, {**content, **sharing}, {"etag": tag}))

    async def watch(self, zk: Client, changed: Callable[[], object]) -> None:
        """Call `changed` once the watches are set, and whenever the view may have changed."""
        await watch_queue(lock_queue(zk, self.path), changed)


class Holder(Contenders):
    """Reads only a lock's holder, for the 409 response to a failed acquire.

    That response must be quick, because the caller keeps its place in the queue only if it retries
    soon.
    """

    waiters_max: ClassVar = 0


def contender_json(each: Contending | LockHolder) -> dict[str, object]:
    """Return a holder or a waiter as responses show it."""
    left = {} if each.seconds_left is None else {"left_ms": int(each.seconds_left * 1000)}
    return {"token": each.token, **shown(each.data), **left}


async def get(call: Call, login: Login, topics: Topics) -> Response:
    """Show who holds a lock and who waits, or wait until that changes."""
    return await topics.get(login, Contenders, call)
