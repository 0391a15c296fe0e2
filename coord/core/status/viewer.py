"""Decides which znode paths a status page may show to its requester, according to the grants."""

from typing import Final

from coord.base.wire.records import Id
from coord.core.operations.machine import StateMachine
from coord.core.state.access import TO_EXIST, Rights

HIDDEN: Final = b"(no grant)"
"""Replaces a path that the requester may not see. Skipping such paths instead would let one step of
a listing scan any number of them."""


class Viewer:
    """The requester of a four-letter word or an HTTP page. By default it has no login."""

    def __init__(self, machine: StateMachine, identities: tuple[Id, ...] = ()) -> None:
        self.access = machine.access
        self.refusals = machine.refusals
        self._rights = self.access.rights_of(identities)

    @property
    def rights(self) -> Rights:
        """The requester's current rights. Grants may change while a long reply is being built."""
        if self._rights.version != self.access.version:
            self._rights = self.access.rights_of(self._rights.identities)
        return self._rights

    @property
    def is_confined(self) -> bool:
        """Whether grants restrict the requester: access is closed, and it is no super user."""
        return self.access.is_closed and not self._rights.is_super

    def may(self, path: bytes, right: int) -> bool:
        """Return whether the requester may use this right on a path."""
        return self.access.serves(self.rights, path, right)

    def shown(self, path: bytes) -> bytes:
        """Return the path, or HIDDEN if the requester may not know that it exists."""
        return path if self.may(path, TO_EXIST) else HIDDEN
