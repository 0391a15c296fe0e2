"""Counts the sessions that use each password, to show an operator what its removal affects.

The replicated sessions record their logins, so every replica counts those of the whole ensemble,
connected or not. Local sessions record nothing, and are not counted.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable
from typing import Final

from coord.base.wire.requests import LoginUse, LoginUses
from coord.core.operations.sessions import in_force
from coord.core.state.access import AccessTable, grantee_of
from coord.core.state.passwords import proven_in
from coord.core.state.sessions import SessionTable

ADDRESSES_MAX: Final = 5
"""The most client addresses listed per login. Each host is listed once, so that a host with many
sessions cannot crowd out the others."""

_Login = tuple[str, int]
"""A grantee and the number of its password; 0 for a grantee without passwords."""


class LoginCounts:
    """Counts sessions incrementally, for the users and grantees that existed at the start."""

    def __init__(self, access: AccessTable, sessions: SessionTable) -> None:
        self._sessions = sessions
        self._logins: list[_Login] = [
            (name, password.number)
            for name, passwords in access.passwords.items()
            for password in passwords
        ]
        self._logins += [(name, 0) for name in access.grants if name not in access.passwords]
        self._counts: Counter[_Login] = Counter()
        self._address_by_host: defaultdict[_Login, dict[str, str]] = defaultdict(dict)

    def add(self, session_ids: Iterable[int]) -> None:
        """Count these sessions, except those that have ended meanwhile."""
        for session in filter(None, map(self._sessions.whereabouts, session_ids)):
            for identity in in_force(session.logins):
                login = (grantee_of(identity), proven_in(identity)[1])
                self._counts[login] += 1
                addresses = self._address_by_host[login]
                if session.address and len(addresses) < ADDRESSES_MAX:
                    addresses.setdefault(session.address.rpartition(":")[0], session.address)

    def uses(self) -> LoginUses:
        """Return the session count and some client addresses for each login."""
        return LoginUses(tuple(map(self._use_of, self._logins)))

    def _use_of(self, login: _Login) -> LoginUse:
        addresses = tuple(self._address_by_host[login].values())
        return LoginUse(login[0], self._counts[login], addresses)
