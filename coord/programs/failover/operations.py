"""What an operator does to an election: read it, switch its primary, and forget a copy."""

from collections.abc import Callable, Mapping
from contextlib import suppress

from coord.client import BadVersion, Cache, Client, NodeExists, NoNode, Znode
from coord.programs.failover import znodes
from coord.programs.failover.rules.candidates import best_standby, refusal
from coord.programs.failover.rules.standing import unused_advice
from coord.programs.failover.rules.state import Election, Switch, View
from coord.programs.failover.rules.voting import renews
from coord.programs.failover.znodes import STATE, SWITCH, RefusedError


async def read(zk: Client, path: str) -> View:
    """Return the election's present state. Raises RefusedError."""
    async with zk.cache(path) as cache:
        return await _current(zk, cache, path)


async def switch(
    zk: Client, path: str, to: str | None, *, force: bool, say: Callable[[str], None]
) -> str:
    """Make a standby the primary, by default the best; return its name. Raises RefusedError.

    The request lasts as long as the session of `zk`.
    """
    async with zk.cache(path) as cache:
        view = await _current(zk, cache, path)
        election = view.election
        if to is None and election.is_unused:
            raise RefusedError(unused_advice(path))
        if to is None and (to := best_standby(view)) is None:
            raise RefusedError(f"{path} has no standby. Start `coord failover run` beside one")
        request = Switch(to, election.token, force)
        if view.primary and to == view.primary and not renews(election, request):
            # Status 0 must not pass for a switch without loss: a fail-over may have come first.
            say(f"{to} is the primary already, so nothing was switched")
            return to
        if not (view.primary or election.is_unused or force):
            raise RefusedError(
                f"there is no primary to hand over; --force promotes anyway. {_see_status(path)}"
            )
        _refuse_unfit(view, request, path)
        await _submit(zk, cache, path, request)
        await cache.wait_until(lambda tree: _has_succeeded(_view_of(tree), request, path))
        return to


async def forget(zk: Client, path: str, name: str) -> None:
    """Remove a copy whose sidecar is gone from the election. Raises RefusedError."""
    async with zk.cache(path) as cache:
        while True:
            view = await _current(zk, cache, path)
            if name in view.reports:
                raise RefusedError(
                    f"the sidecar of {name} lives, or its session has not expired yet. Stop it, and"
                    " wait for its --timeout"
                )
            if name not in view.names:
                raise RefusedError(f"{path} has no member {name}. {_see_status(path)}")
            with suppress(BadVersion):  # as after any sidecar has joined
                async with zk.transaction() as transaction:
                    znodes.store(transaction, path, view, view.election.forgetting(name))
                return


def _view_of(tree: Mapping[str, Znode]) -> View:
    return znodes.view_of(tree, if_missing=Election(), if_spoilt=Election())


async def _current(zk: Client, cache: Cache, path: str) -> View:
    await cache.sync()
    if STATE not in cache:
        with suppress(NoNode):
            await zk.get(path + STATE)  # raises NoAuth, where a cache only omits the znode
        raise RefusedError(f"no sidecar has run at {path}. Check the path with `coord ls`")
    view = _view_of(cache)
    if view.is_spoilt:
        raise RefusedError(znodes.spoilt_advice(path))
    return view


async def _submit(zk: Client, cache: Cache, path: str, request: Switch) -> None:
    # A void request may still be there, because a session can outlive its command.
    is_left_over = SWITCH in cache and _view_of(cache).switch is None
    try:
        async with zk.transaction() as transaction:
            if is_left_over:
                transaction.delete(path + SWITCH)
            transaction.create(path + SWITCH, znodes.encoded(request), ephemeral=True)
    except NodeExists:
        raise RefusedError(f"another switch is under way. {_see_status(path)}") from None
    except NoNode:  # the left-over has just vanished
        await _current(zk, cache, path)
        await _submit(zk, cache, path, request)


def _has_succeeded(view: View, request: Switch, path: str) -> bool:
    """Whether the switch has made its target the primary. Raises RefusedError if it never will."""
    election = view.election
    if election.token != request.token:
        # Rule 9. Another request for the same copy may be forced, or follow a fail-over.
        if election.primary and election.begun_by == request:
            return True
        if election.primary:
            cause = "another switch" if election.begun_by else "an election"
            raise RefusedError(
                f"the switch was given up, and {cause} has made {election.primary} the primary."
                f" {_see_status(path)}"
            )
        if election.is_unused:
            raise RefusedError(f"the promotion of {request.to} has failed. {_see_status(path)}")
    # Once the primary has stepped down, the target has T/2 to recover, and an election follows.
    if election.primary or election.is_unused or request.force:
        _refuse_unfit(view, request, path)
    return False


def _refuse_unfit(view: View, request: Switch, path: str) -> None:
    if why := refusal(view, request):
        raise RefusedError(f"{request.to} cannot be promoted: {why}. {_see_status(path)}")


def _see_status(path: str) -> str:
    return f"See `coord failover status {path}`"
