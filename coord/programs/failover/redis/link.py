"""A connection of redis-py, for Trio.

Only connecting and reading run in a thread, which a cancelled step abandons. A command is sent by
the Trio task itself, so no abandoned thread can promote a copy after its demotion.
"""

import ssl
from collections.abc import Sequence
from contextlib import closing
from typing import Any, Final

import attrs
import redis
import trio

from coord.base.frozen import define, frozen
from coord.programs.failover.driver import StepError, address_of
from coord.programs.failover.rules.actions import Cause

type Command = Sequence[str | int]
_CAUSES: Final = {"LOADING": Cause.STARTING}
_ABANDONED_S: Final = 30
"""After so long without an answer, a thread ends. Its step is usually cancelled sooner."""


@frozen(kw_only=True)
class Login:
    """How to connect to each server of a group."""

    user: str | None = None
    password: str | None = attrs.field(default=None, repr=False)
    tls: bool = False
    cacert: str | None = None
    cert: str | None = None
    key: str | None = None


class AnswerError(StepError):
    """Redis has answered with an error."""

    def __init__(self, text: str, code: str) -> None:
        super().__init__(text, _CAUSES.get(code, Cause.OTHER))
        self.code = code
        """The answer's first word, such as BUSY."""


@define(eq=False)
class Link:
    """The connection to one server. It is made when a command needs it."""

    _name: str
    _login: Login
    _connection: redis.Connection | None = attrs.field(default=None, init=False)
    silent_since: float | None = attrs.field(default=None, init=False)
    """Trio's time of the first command since the server's last answer."""

    async def ask(self, *commands: Command) -> list[Any]:
        """Send commands together, and return their answers. Raises StepError."""
        answers = await self.try_each(*commands)
        for answer in answers:
            if isinstance(answer, AnswerError):
                raise answer
        return answers

    async def try_each(self, *commands: Command) -> list[Any]:
        """Like `ask`, but return an AnswerError in place of each answer that is an error."""
        if self.silent_since is None:
            self.silent_since = trio.current_time()
        try:
            answers = await self._exchange_again_if_closed(commands)
        except (redis.RedisError, OSError) as error:
            if not isinstance(error, redis.TimeoutError):
                self.silent_since = None
            raise self._step_error(error, "") from None
        self.silent_since = None
        return [
            self._step_error(each, f" {command[0]}") if isinstance(each, Exception) else each
            for command, each in zip(commands, answers, strict=True)
        ]

    @property
    def uses_tls(self) -> bool:
        """Whether the connection is encrypted."""
        login = self._login
        return bool(login.tls or login.cacert or login.cert)

    async def needs_login(self) -> bool:
        """Return whether the server refuses a client without a password."""
        if self._login.password is None:
            return False
        anonymous = attrs.evolve(self._login, user=None, password=None)
        with closing(Link(self._name, anonymous)) as link:
            try:
                await link.ask(("PING",))
            except StepError as error:
                return isinstance(error, AnswerError) and error.code == "NOAUTH"
        return False

    def close(self) -> None:
        """Close the connection."""
        if connection := self._connection:
            self._connection = None
            _disconnect(connection)

    async def _exchange_again_if_closed(self, commands: Sequence[Command]) -> list[Any]:
        """A restart or a fencing may have closed the connection. All commands bear repeats."""
        was_connected = self._connection is not None
        try:
            return await self._exchange(commands)
        except redis.ConnectionError as error:
            if error.status_code or not was_connected:
                raise
        return await self._exchange(commands)

    async def _exchange(self, commands: Sequence[Command]) -> list[Any]:
        # After an error or a cancellation the connection is dropped, for answers may be under way.
        connection, self._connection = self._connection, None
        if connection is None:
            connection = await trio.to_thread.run_sync(self._connect, abandon_on_cancel=True)
        await trio.lowlevel.checkpoint_if_cancelled()
        connection.send_packed_command(connection.pack_commands(commands))  # type: ignore[no-untyped-call]
        answers = await trio.to_thread.run_sync(
            _read, connection, len(commands), abandon_on_cancel=True
        )
        self._connection = connection
        return answers

    def _connect(self) -> redis.Connection:
        login, (host, port) = self._login, address_of(self._name)
        options: dict[str, Any] = {
            "host": host,
            "port": port,
            "username": login.user,
            "password": login.password,
            "protocol": 2,
            "driver_info": None,
            "decode_responses": True,
            "encoding_errors": "replace",
            "socket_connect_timeout": _ABANDONED_S,
            "socket_timeout": _ABANDONED_S,
        }
        kind: Any = redis.Connection
        if self.uses_tls:
            kind = redis.SSLConnection
            options |= {"ssl_certfile": login.cert, "ssl_keyfile": login.key}
            # The name must be checked, for redis-py trusts the system's authorities too. Python's
            # strictness refuses home-made authorities that Redis and redis-cli accept.
            options |= {"ssl_ca_certs": login.cacert, "ssl_check_hostname": True}
            options |= {"ssl_exclude_verify_flags": [ssl.VERIFY_X509_STRICT]}
        connection: redis.Connection = kind(**options)
        connection.connect()  # type: ignore[no-untyped-call]
        return connection

    def _step_error(self, error: Exception, command: str) -> StepError:
        code, said = getattr(error, "status_code", None), str(error).strip().rstrip(".")
        if self._login.password:  # an error can repeat a command's arguments
            said = said.replace(self._login.password, "***")
        if code:
            said = said.removeprefix(code).strip()
            return AnswerError(f"Redis at {self._name} answers{command}: {code} {said}", code)
        if isinstance(error.__cause__, ConnectionRefusedError):
            return StepError(f"nothing listens at {self._name}: start Redis", Cause.GONE)
        return StepError(f"the connection to Redis at {self._name} has failed: {said}")


def _read(connection: redis.Connection, count: int) -> list[Any]:
    answers: list[Any] = []
    for _ in range(count):
        try:
            answers.append(connection.read_response())
        except redis.ResponseError as error:
            answers.append(error)
    return answers


def _disconnect(connection: redis.Connection) -> None:
    connection.disconnect()  # type: ignore[no-untyped-call]


def fields_of(info: str) -> dict[str, str]:
    """Decode the answer to INFO."""
    return {key: value for key, _, value in (line.partition(":") for line in info.splitlines())}
