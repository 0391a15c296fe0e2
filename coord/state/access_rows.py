"""The stored records of users, grants and sessions' logins.

This module must stay uncompiled: jute reads the annotations, and mypyc reduces them to plain types.
"""

from coord.frozen import frozen
from coord.jute import Bytes, Int, Items, Long, Name
from coord.wire.records import Id


@frozen
class Password:
    """One of a user's passwords."""

    number: Long
    """The zxid of the write that has set it."""
    hashed: Bytes
    """As `coord.state.passwords.salted` returns it."""


@frozen
class UserRow:
    """A user in the table ACCESS."""

    name: Name
    passwords: Items[Password]


@frozen
class GrantRow:
    """A grant in the table ACCESS."""

    grantee: Name
    path: Bytes
    rights: Int


@frozen
class Whereabouts:
    """The end of a row in SESSIONS, from format level 11 on. What is not known is empty, or 0."""

    address: Name = ""
    """The host:port from which the session has connected last."""
    host: Name = ""
    pid: Long = 0
    """These two are the client's own words."""
    logins: Items[Id] = ()
    """The verified identities that the session has shown since the first user or grant."""
