"""What the console knows of a session's client: its connection, its host and its pid."""

from collections.abc import Generator, Mapping
from contextlib import suppress
from typing import Any, Final, NamedTuple

from coord.base import jute
from coord.base.wire.requests import IntroduceRequest
from coord.core.console.answers import in_hex
from coord.core.operations.sessions import in_force
from coord.core.replica.clients.load_sample import user_of
from coord.core.replica.replica import Replica
from coord.core.state.sessions import LOCAL_IDS

SESSIONS_AT_ONCE: Final = 50
_OPCODE_BYTES: Final = 4


class Whereabouts(NamedTuple):
    """A session's connection."""

    replica: int | None
    client: str
    requests: int | None


_UNCONNECTED: Final = Whereabouts(None, "", None)


class ClientTexts(NamedTuple):
    """What a search finds of a session. The texts are those of `client` in sessions.js."""

    login: str
    public: str
    """The connection and the id, in lower case."""
    private: str
    """The same with the host and the pid, which not every visitor may see."""


Roster = Mapping[int, ClientTexts]


class ClientFacts:
    """Looks up the clients of all replicas, one at a time."""

    def __init__(self, replica: Replica, others: Mapping[int, Whereabouts]) -> None:
        """`others` has the connections of the other replicas, by session id."""
        self._replica_id = replica.id
        self._table = replica.machine.session_table
        self._own = replica.clients.activity.connections
        self._others = others

    def sessions(self) -> set[int]:
        """Return the ids of all sessions. The local ones are in no table."""
        local = (each for ids in (self._own, self._others) for each in ids if each in LOCAL_IDS)
        return {*self._table.living(), *local}

    def whereabouts(self, session: int) -> Whereabouts:
        """Return a session's connection; the fields are empty if no replica reports one."""
        if (own := self._own.get(session)) is not None:
            return Whereabouts(self._replica_id, own.address, own.received_count)
        return self._others.get(session, _UNCONNECTED)

    def connection(self, session: int) -> dict[str, Any]:
        """Describe a session's connection."""
        replica, client, _requests = self.whereabouts(session)
        return {"replica": replica, "client": client}

    def process(self, session: int) -> dict[str, str]:
        """Return a session's last address, and the host name and pid reported by its client."""
        if (known := self._table.whereabouts(session)) is not None:
            return {"address": known.address, "host": known.host, "pid": str(known.pid or "")}
        if (own := self._own.get(session)) is not None and own.introduction:  # of a local session
            with suppress(ValueError):
                told = jute.decode_all(IntroduceRequest, own.introduction[_OPCODE_BYTES:])
                return {"address": own.address, "host": told.host, "pid": str(told.pid or "")}
        return {}

    def login(self, session: int) -> str:
        """Return the name of a session's user."""
        if (own := self._own.get(session)) is not None:
            return user_of(own.identities)
        return user_of(in_force(self._table.logins(session)))

    def texts(self, session: int) -> ClientTexts:
        """Return what a search finds of a session."""
        replica, client, _requests = self.whereabouts(session)
        process = self.process(session)
        address, host, pid = (process.get(each, "") for each in ("address", "host", "pid"))
        connection = client and f"{client} at replica {replica}"
        place = connection or (address and f"{address} last seen")
        shown = ", ".join(filter(None, (host, pid and f"pid {pid}")))
        private = f"{place} {shown}\n{host}:{pid}\n{address}\n{in_hex(session)}"
        return ClientTexts(self.login(session), f"{connection}\n{in_hex(session)}", private.lower())

    def roster(self) -> Generator[None, None, Roster]:
        """Return the texts of all sessions."""
        texts = {}
        for count, session in enumerate(self.sessions(), 1):
            texts[session] = self.texts(session)
            if count % SESSIONS_AT_ONCE == 0:
                yield
        return texts
