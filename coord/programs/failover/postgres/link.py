"""A connection of libpq, for Trio. It uses no thread, so a cancelled step sends nothing more."""

from collections.abc import Mapping
from typing import Final

import attrs
import psycopg
import trio
from psycopg import pq
from psycopg.conninfo import make_conninfo
from psycopg.pq.abc import PGconn

from coord.base.frozen import define
from coord.base.host import dns
from coord.programs.failover.driver import StepError, address_of
from coord.programs.failover.rules.actions import Cause

type Words = Mapping[str, str]
"""The keywords and values of a connection string."""
type Row = list[str]

_SESSION: Final = (
    "-c synchronous_commit=local -c search_path=pg_catalog -c default_transaction_read_only=off"
    r" -c default_transaction_isolation=read\ committed"
    " -c statement_timeout=0 -c lock_timeout=0 -c idle_session_timeout=0"
)
"""The settings of a session, whatever the server's defaults are."""


def words_of(name: str) -> dict[str, str]:
    """Return the words that lead to a copy."""
    host, port = address_of(name)
    return {"host": host, "port": str(port)}


@define(eq=False)
class Link:
    """The connection to one server. It is made when a statement needs it."""

    _name: str
    _login: Words
    _connection: PGconn | None = attrs.field(default=None, init=False)

    async def ask(self, statements: str) -> list[Row]:
        """Return the rows of all statements, which must bear being repeated. Raises StepError."""
        try:
            if self._connection is not None:
                try:
                    return await self._exchange(statements)
                except psycopg.OperationalError:  # the server may have restarted
                    pass
            return await self._exchange(statements)
        except psycopg.OperationalError as error:
            said = " ".join(str(error).split("\n\t", maxsplit=1)[0].split())
        if await listens(self._name) is False:
            cure = "start PostgreSQL, or see its log"
            raise StepError(f"nothing listens at {self._name}: {cure}", Cause.GONE)
        raise StepError(f"the connection to PostgreSQL at {self._name} has failed: {said}")

    def close(self) -> None:
        """Close the connection. The server may still carry out a statement that was sent."""
        if connection := self._connection:
            self._connection = None
            connection.finish()

    async def _exchange(self, statements: str) -> list[Row]:
        try:
            connection = self._connection or await self._connect()
            await trio.lowlevel.checkpoint_if_cancelled()
            connection.send_query(statements.encode())
            while connection.flush():
                await trio.lowlevel.wait_writable(connection.socket)
            rows, refusal = await _answer(connection)
        except BaseException:
            self.close()
            raise
        if refusal:
            raise StepError(f"PostgreSQL at {self._name} answers: {refusal}")
        return rows

    async def _connect(self) -> PGconn:
        words = {"options": _SESSION, "client_encoding": "UTF8", **self._login}
        words |= await _resolved(self._name)
        self._connection = pgconn = pq.PGconn.connect_start(make_conninfo("", **words).encode())
        status: int = pq.PollingStatus.WRITING
        while status != pq.PollingStatus.OK:
            if status == pq.PollingStatus.FAILED or pgconn.status == pq.ConnStatus.BAD:
                raise psycopg.OperationalError(pgconn.get_error_message())
            if status == pq.PollingStatus.READING:
                await trio.lowlevel.wait_readable(pgconn.socket)
            else:
                await trio.lowlevel.wait_writable(pgconn.socket)
            status = pgconn.connect_poll()
        pgconn.nonblocking = 1
        return pgconn


async def _answer(connection: PGconn) -> tuple[list[Row], str]:
    """Return the rows, with "" for null, and the text of an error."""
    rows, refusal = list[Row](), ""
    while True:
        while connection.is_busy():
            await trio.lowlevel.wait_readable(connection.socket)
            connection.consume_input()
        if (result := connection.get_result()) is None:
            break
        if result.status == pq.ExecStatus.FATAL_ERROR:
            # The other fields can repeat the statement, and so a secret.
            refusal = _text(result.error_field(pq.DiagnosticField.MESSAGE_PRIMARY)) or "an error"
        columns = range(result.nfields)
        rows += ([_text(result.get_value(y, x)) for x in columns] for y in range(result.ntuples))
    if connection.status == pq.ConnStatus.BAD:
        raise psycopg.OperationalError(refusal)
    return rows, refusal


def _text(value: bytes | None) -> str:
    return (value or b"").decode(errors="replace")


async def _resolved(name: str) -> dict[str, str]:
    """Look the host up, for libpq would block Trio meanwhile."""
    words = words_of(name)
    try:
        addresses = await dns.look_up(words["host"])
    except (OSError, UnicodeError) as error:
        raise StepError(f"the host of {name} is not found: {error}") from None
    hosts = [words["host"]] * len(addresses)
    return words | {"host": ",".join(hosts), "hostaddr": ",".join(addresses)}


async def listens(name: str) -> bool | None:
    """Whether a copy's port is open; None if it is out of reach. libpq tells only in words."""
    try:
        stream = await trio.open_tcp_stream(*address_of(name))
    except OSError as error:
        cause = error.__cause__
        causes = cause.exceptions if isinstance(cause, ExceptionGroup) else [cause]
        return False if all(isinstance(each, ConnectionRefusedError) for each in causes) else None
    await trio.aclose_forcefully(stream)
    return True
