"""Lets a lock send at once although its client has instruments.

`Sender` offers such a client no connection, because instruments hear of a request in a task. That
may cost time, but must change neither what a lock sends nor in which order.
"""

import trio

from coord.client._base.session import Session
from coord.client._connection.pipeline import Pending, Pipeline
from coord.client._requests.calls import Calls


def live_connection(calls: Calls, session: Session) -> Pipeline | None:
    """Return the session's connection, with or without room or instruments."""
    connection = calls.loop.live
    if connection is None or connection.session is not session or session.ended is not None:
        return None
    return connection


async def exchange_at_once(calls: Calls, request: Pending, session: Session, until: float) -> None:
    """Send a request even without room, and wait for its outcome. Only `until` ends the wait."""
    if (connection := live_connection(calls, session)) is not None:
        with (
            trio.CancelScope(deadline=until, shield=True),
            calls.loop._observed([request], is_handled=True),  # noqa: SLF001
        ):
            connection.post(request)
            await request.settled()
