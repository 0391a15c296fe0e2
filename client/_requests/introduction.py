"""Tells coord's servers the client's host and process, so that `coord locks` can name a holder.

A session does it with its first lock: other sessions cost no write. Nobody waits for the replies.
"""

import os
import socket
from functools import partial
from typing import Final

import trio

from coord.client._network.pipeline import Pending
from coord.client._requests.abilities import ASK_ABILITIES, WHEREABOUTS, abilities_in
from coord.client._requests.session_loop import SessionLoop
from coord.client.session import Session
from coord.wire.connection import Reply
from coord.wire.numbers import OpCode
from coord.wire.requests import IntroduceRequest

ROOM_MIN: Final = 5
"""With room for fewer requests, ours could make a lock's own requests wait."""


def this_process() -> IntroduceRequest:
    """Return what the client tells."""
    return IntroduceRequest(socket.gethostname().encode(errors="replace").decode(), os.getpid())


class Introduction:
    """Asks each connection's server whether it can be told, until the session has told one."""

    def __init__(self, loop: SessionLoop) -> None:
        self._loop = loop
        self._told: Session | None = None
        self._asked: trio.Event | None = None
        """Stands for the connection that was asked last: its session's `detached`."""

    def offer(self, session: Session) -> None:
        """Begin the introduction of a session, if it is due."""
        if session is self._told or session.detached is self._asked:
            return
        connection = self._loop.live
        if connection is not None and connection.session is session and connection.room >= ROOM_MIN:
            self._asked = session.detached
            connection.post(Pending(OpCode.GET_DATA, ASK_ABILITIES, partial(self._tell, session)))

    def _tell(self, session: Session, abilities: Reply) -> None:
        connection = self._loop.live  # the one that has answered, unless the client is closing
        if connection and not abilities.error and WHEREABOUTS in abilities_in(abilities):
            connection.post(Pending(OpCode.INTRODUCE, this_process(), partial(self._note, session)))

    def _note(self, session: Session, reply: Reply) -> None:
        if not reply.error:
            self._told = session
