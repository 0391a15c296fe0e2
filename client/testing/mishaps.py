"""Faults that a test plans for single requests."""

from typing import Literal

import attrs
import trio

from coord.wire.numbers import OpCode

Kind = Literal["drop reply", "drop request", "ignore", "refuse"]
"""Dropping a reply or a request breaks the connection; the other two leave it open."""

UNASKED = frozenset(
    {
        OpCode.CREATE_SESSION,
        OpCode.CLOSE_SESSION,
        OpCode.PING,
        OpCode.SYNC,
        OpCode.AUTH,
        OpCode.SET_WATCHES,
        OpCode.SET_WATCHES2,
        OpCode.REMOVE_WATCHES,
    }
)
"""Requests that a client sends by itself. Only a mishap that names their op code meets them."""


@attrs.frozen(eq=False)
class Mishap:
    """A fault that waits for the next matching request."""

    kind: Kind
    dialer: object | None
    """The client whose request it waits for; None: any client."""
    opcode: OpCode | None
    """None: any request but those in `UNASKED`."""
    error: int = 0
    """The error code with which `refuse` answers."""
    happened: trio.Event = attrs.field(factory=trio.Event)

    def meets(self, dialer: object, opcode: int) -> bool:
        """Whether this request matches."""
        if self.dialer is not None and self.dialer is not dialer:
            return False
        return opcode not in UNASKED if self.opcode is None else opcode == self.opcode
