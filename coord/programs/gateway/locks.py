"""Handlers for /v1/locks: acquire, renew and release.

These locks are reservations: they last for a TTL, and do not depend on any connection or session.
"""

import json
from contextlib import nullcontext
from functools import partial
from typing import Final

from starlette.responses import Response

from coord.base.host.clock import boottime
from coord.base.wire.multi import MultiOperation
from coord.base.wire.reservations import DATA_BYTES_MAX
from coord.client import Client
from coord.programs.gateway.client_internals import (
    Granted,
    Refused,
    calls_of,
    full_lock_path,
    full_path,
    reservations_of,
)
from coord.programs.gateway.contenders import Holder, contender_json
from coord.programs.gateway.logins import Login
from coord.programs.gateway.parameters import Call
from coord.programs.gateway.problems import Problem, respond
from coord.programs.gateway.topics import Topics

CLOCK_RATE: Final = 0.99
"""Allows for clock drift in `valid_ms`: the caller's clock may be 1% slower than the gateway's."""
WAIT_MIN_S: Final = 0.001
"""A take that arrived with a `wait` still joins the queue if its login has used up that time."""


def _lost(path: str, token: int) -> Problem:
    return Problem(
        "lost",
        f"this holder does not hold {path} with token {token} any more: stop the work that needs"
        " the lock. To take it again, use a new id and no token",
    )


async def before_write(zk: Client, call: Call) -> None:
    """Wait for a server connection, then note that the request may have written.

    A request that times out during this wait can be reported as having changed nothing.
    """
    await calls_of(zk).loop.room()
    call.may_have_written = True


async def guard_of(zk: Client, call: Call) -> tuple[MultiOperation, ...]:
    """Return the multi checks that make a write conditional on holding a lock.

    The result is empty if the request names no lock. Raises Problem if the lock is already lost.
    """
    if not any(named := (call.lock, call.holder, call.token)):
        return ()
    if not all(named):
        raise ValueError("to name a hold, give all three parameters: lock, holder and token")
    guard = await reservations_of(zk).guard(full_path(zk, call.lock), call.holder, call.token)
    if guard is None:
        raise _lost(call.lock, call.token)
    return guard.checks


async def put(call: Call, login: Login, topics: Topics) -> Response:
    """Take a lock, or with `token` renew it. Others see the body of a take."""
    if len(call.body) > DATA_BYTES_MAX:
        raise Problem("too-large", f"a lock's body may have {DATA_BYTES_MAX} bytes: shorten it")
    if call.takes is None:
        if (renewed := await login.run(_renew, call)) is None:
            raise _lost(call.path, call.token)
        return _hold(call, renewed)
    take, settle = partial(login.run, _take, call), partial(login.run, _settle, call)
    outcome = await call.takes.run(take, settle, call.arrived)
    if isinstance(outcome, Granted):
        return _hold(call, outcome)
    if outcome is None:
        view = await topics.of(login, Holder, call.path).view(None)
        holder = json.loads(bytes(view.response.body)).get("holder")
    else:
        holder = None if outcome.holder is None else contender_json(outcome.holder)
    raise Problem(
        "held",
        f"{call.path} was not free: repeat this request with `wait`. Doing so at once keeps your"
        " place in the queue",
        holder=holder,
    )


def _hold(call: Call, granted: Granted) -> Response:
    valid = (granted.sent_at - call.arrived) * CLOCK_RATE + granted.deadline - granted.sent_at
    return respond(200, {"token": granted.token, "valid_ms": max(0, int(valid * 1000))})


async def _renew(zk: Client, call: Call) -> Granted | None:
    path = full_lock_path(zk, call.path)
    await before_write(zk, call)
    return await reservations_of(zk).renew(path, call.holder, call.token, call.ttl)


async def _take(zk: Client, call: Call) -> Granted | Refused | None:
    path = full_lock_path(zk, call.path)
    await before_write(zk, call)
    if call.ttl is None:
        raise ValueError("add the parameter ttl to the URL, such as ttl=30s: how long to hold")
    # The caller's timeout began with its request, so count the wait from there.
    wait = call.wait and max(call.arrived + call.wait - boottime(), WAIT_MIN_S)
    return await reservations_of(zk).take_for_caller(
        path, call.holder, call.ttl, call.body, wait=wait
    )


async def _settle(zk: Client, call: Call) -> None:
    if call.may_have_written:
        await reservations_of(zk).settle(full_lock_path(zk, call.path), call.holder)


async def delete(call: Call, login: Login, _topics: Topics) -> Response:
    """Leave a lock's queue, or with `token` release the hold."""
    async with nullcontext() if call.takes is None else call.takes.ended():
        await login.run(_release_or_leave, call)
    return respond(204)


async def _release_or_leave(zk: Client, call: Call) -> None:
    path = full_lock_path(zk, call.path)
    await before_write(zk, call)
    if call.token:
        if not await reservations_of(zk).release(path, call.holder, call.token):
            raise _lost(call.path, call.token)
    elif token := await reservations_of(zk).leave(path, call.holder):
        text = f"this holder holds {call.path}: to release it, repeat with &token={token}"
        raise Problem("conflict", text, token=token)
