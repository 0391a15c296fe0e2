"""The stored records of users, grants and sessions' logins.

This module must stay uncompiled: jute reads the annotations, and mypyc reduces them to plain types.
"""

from coord.base.frozen import frozen
from coord.base.jute import Bytes, Int, Items, Long, Name
from coord.base.wire.records import Id


@frozen
class Password:
    """One of a user's passwords."""

    number: Long
    """Identifies the password: the zxid of the write that added it."""
    hashed: Bytes
    """The salt and the hash, from `coord.core.state.passwords.salted`."""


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
    """Where a session's client runs, and how it has logged in.

    Unknown fields are empty or 0. From format level 11 on, this is stored at the end of the
    session's row.
    """

    address: Name = ""
    """The host:port from which the session has connected last."""
    host: Name = ""
    pid: Long = 0
    """The client reports `host` and `pid` itself, and nothing verifies them."""
    logins: Items[Id] = ()
    """The session's verified identities. They are recorded only once access control is in use."""
