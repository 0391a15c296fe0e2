"""A standby's `primary_conninfo`, and the names under which voters acknowledge.

Rule 13: such a name has the term's token, so a standby acknowledges only in the term that named it.
"""

import os
import re
from contextlib import suppress
from pathlib import Path
from typing import Final

import psycopg
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from coord.base.frozen import frozen
from coord.programs.failover.postgres.folder import OWN_NAME, Folder
from coord.programs.failover.postgres.link import Words, words_of
from coord.programs.failover.rules.state import Voters

_VOTER: Final = re.compile(r"coord_\d+_\d+")
_SECRET: Final = re.compile(r"password|secret|^scram_")
_INHERITED: Final = {"PGSSLMODE": "sslmode", "PGSSLROOTCERT": "sslrootcert"}


def words_in(text: str) -> dict[str, str]:
    """Decode a connection string. Raises ValueError, without the text: it may hold a password."""
    try:
        return {key: str(value) for key, value in conninfo_to_dict(text).items()}
    except psycopg.ProgrammingError:
        raise ValueError("write words of primary_conninfo, such as user=replicator") from None


def without_secrets(text: str) -> str:
    """Return a connection string that other clients of coord may read."""
    words = {key: value for key, value in words_in(text).items() if not _SECRET.search(key)}
    return make_conninfo("", **words)


def voter_name(voters: Voters, name: str, token: int) -> str:
    """Return a voter's `application_name`. Its address might exceed the limit of 63 bytes."""
    return f"coord_{token}_{voters.names.index(name) + 1}"


def demand_for(voters: Voters | None, name: str, token: int, present: str) -> str:
    """Rule 12: return a copy's `synchronous_standby_names`. Without voters, a user's own stays."""
    if voters is None:
        return "" if _VOTER.search(present) else present
    others = (voter_name(voters, each, token) for each in voters.names if each != name)
    return f"ANY 1 ({', '.join(others)})"


@frozen
class Sources:
    """Makes the values of `primary_conninfo` for one copy."""

    _folder: Folder
    _user: str
    _replication: Words
    """The operator's words."""

    def text(self, primary: str, application_name: str = "") -> str:
        """Return the setting that leads to a primary, by default under the user's own name."""
        words = self.login() | words_of(primary)
        if application_name:
            words["application_name"] = application_name
        return make_conninfo("", **words)

    def login(self) -> dict[str, str]:
        """Return the words with which the standby logs in at any primary. They hold no password."""
        words = {"user": self._user}
        words |= {word: os.environ[key] for key, word in _INHERITED.items() if key in os.environ}
        with suppress(KeyError, OSError):  # the server can read only a password file of its own
            if (file := Path(os.environ["PGPASSFILE"])).owner() == self._folder.path.owner():
                words["passfile"] = str(file)
        if name := self._folder.read(OWN_NAME).decode(errors="replace"):
            words["application_name"] = name
        words |= self._replication
        if password := words.pop("password", ""):
            words["passfile"] = self._stored(password)
        return words

    def keep_name(self, source: str) -> None:
        """Note the user's `application_name` in a setting that is about to be replaced."""
        with suppress(ValueError):
            name = words_in(source).get("application_name", "")
            is_new = name.encode() != self._folder.read(OWN_NAME)
            if source and is_new and not _VOTER.fullmatch(name):
                self._folder.write(OWN_NAME, name.encode())

    def _stored(self, password: str) -> str:
        """Put a password into a file, because the server logs each new `primary_conninfo`."""
        file = self._folder.beside("pgpass")
        line = b"*:*:*:*:%b\n" % re.sub(r"[\\:]", r"\\\g<0>", password).encode()
        if self._folder.read(file) != line:
            self._folder.write(file, line)
        return str(file)
