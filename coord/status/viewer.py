"""Says which paths a report may name to the one who asks for it. `AccessTable.serves` decides."""

from typing import Final

from coord.operations.machine import StateMachine
from coord.state.access import TO_EXIST, Rights
from coord.wire.records import Id

HIDDEN: Final = b"(no grant)"
"""Stands for a path in a list. Leaving paths out would remove the bound on a step's work."""


class Viewer:
    """Somebody who asks by a four-letter word or over HTTP; by default without a login."""

    def __init__(self, machine: StateMachine, identities: tuple[Id, ...] = ()) -> None:
        self.access, self.refusals = machine.access, machine.refusals
        self._rights = self.access.rights_of(identities)

    @property
    def rights(self) -> Rights:
        """The present rights: they may change between two steps of an answer."""
        if self._rights.version != self.access.version:
            self._rights = self.access.rights_of(self._rights.identities)
        return self._rights

    @property
    def is_confined(self) -> bool:
        """Whether its grants limit what it sees."""
        return self.access.is_closed and not self._rights.is_super

    def may(self, path: bytes, right: int) -> bool:
        """Tell whether it is served with a right on a path."""
        return self.access.serves(self.rights, path, right)

    def shown(self, path: bytes) -> bytes:
        """Return a path, or HIDDEN if it may not learn that name."""
        return path if self.may(path, TO_EXIST) else HIDDEN
