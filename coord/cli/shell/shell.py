"""One shell: its session, its watches, its history, and how it carries out a command."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from typing import Final

import trio

from coord.cli.console import REFUSED, UNAVAILABLE, WRONG, with_reasons
from coord.cli.servers import CONNECTED_WITHIN_S, client_config, shown
from coord.cli.shell.output import Output
from coord.cli.shell.syntax import ShellCommand, UsageError, split
from coord.cli.shell.watches import Watches
from coord.client import Client, Instrument, State, ZooKeeperError, connect
from coord.client.errors import ClientClosed
from coord.client.servers import await_names

DONE: Final = 0


Connect = Callable[[str, Instrument], AbstractAsyncContextManager[Client]]
"""How to begin a session with the servers of a connection string."""


class NotConnected(Exception):  # noqa: N818  (named after what it is)
    """There is no session: the user has closed it."""


def connect_by_settings(hosts: str, instrument: Instrument) -> AbstractAsyncContextManager[Client]:
    """Begin a session with what the environment says besides."""
    return connect(client_config(hosts), instruments=[instrument])


class ShellSession(Instrument):
    """One session at a time, kept by a task of its own."""

    def __init__(
        self, nursery: trio.Nursery, connect: Connect, on_state: Callable[[State], None]
    ) -> None:
        self.hosts = ""
        """The servers of the present session, or of the one before."""
        self.present = State.CLOSED
        """How the client stands to them."""
        self._nursery = nursery
        self._connect = connect
        self._on_state = on_state
        self._client: Client | None = None
        self._failure: Exception | None = None
        self._decided = trio.Event()
        self._decided.set()
        self._scope = trio.CancelScope()
        self._ended = trio.Event()
        self._ended.set()

    async def open(self, hosts: str) -> None:
        """Begin to connect; ends the session before. Returns at once."""
        await self.close()
        self.hosts = hosts
        self.present = State.AWAY
        self._failure, self._decided = None, trio.Event()
        self._scope, self._ended = trio.CancelScope(), trio.Event()
        self._nursery.start_soon(self._keep)

    async def close(self) -> None:
        """End the session, if there is one."""
        self._scope.cancel()
        await self._ended.wait()

    def state(self, state: State) -> None:
        """Hear of the client that its state is another now."""
        if state is not self.present:
            self.present = state
            self._on_state(state)

    async def client(self) -> Client:
        """Return the client of the session.

        Raises NotConnected when there is none, trio.TooSlowError when no server gives one in time,
        and whatever kept it from connecting.
        """
        if self._connect is connect_by_settings and not self._decided.is_set():
            await await_names(client_config(self.hosts).hosts.addresses)
        with trio.fail_after(CONNECTED_WITHIN_S):
            await self._decided.wait()
        if self._failure is not None:
            raise self._failure
        if self._client is None:
            raise NotConnected
        return self._client

    def client_nowait(self) -> Client | None:
        """Return the client; None while there is no session."""
        return self._client

    async def _keep(self) -> None:
        try:
            with self._scope:
                await trio.lowlevel.checkpoint()  # closed already: do not begin
                async with self._connect(self.hosts, self) as zk:
                    self._client = zk
                    self.state(State.CONNECTED)
                    self._decided.set()
                    await trio.sleep_forever()
        except Exception as error:  # noqa: BLE001  (raised where somebody asks for the client)
            self._failure = error
        finally:
            self._client, self.present = None, State.CLOSED
            self._decided.set()
            self._ended.set()


class Shell:
    """Carries out commands, one after the other."""

    def __init__(
        self,
        nursery: trio.Nursery,
        commands: Mapping[str, ShellCommand],
        hosts: str,
        output: Output,
        connect: Connect = connect_by_settings,
    ) -> None:
        self.commands = commands
        """Every command by its name."""
        self.hosts = hosts
        """The servers it began with."""
        self.output = output
        """Where results go."""
        self.connection = ShellSession(nursery, connect, self._tell_state)
        """Its session."""
        self.watches = Watches(nursery, output)
        """What it watches."""
        self.tells_states = False
        """Whether it is written when the connection is lost or made: at a prompt."""
        self.history: list[str] = []
        """The lines that were carried out, the first one first."""
        self.has_quit = False
        """Whether `quit` was given."""
        self.status = DONE
        """The exit status of the last command."""

    async def zk(self) -> Client:
        """Return the client; raises as `ShellSession.client`."""
        return await self.connection.client()

    async def run_line(self, line: str) -> None:
        """Carry out a line. Faults are written, and kept as `status`."""
        if not line.strip() or line.lstrip().startswith("#"):
            return
        self.history.append(line.strip())
        try:
            words = split(line)
        except UsageError as error:
            self.refuse(str(error))
        else:
            await self.run(words)

    def refuse(self, sentence: str) -> None:
        """Write why something is no command, and keep that as `status`."""
        self._fail(WRONG, "UsageError", sentence)

    async def run(self, words: Sequence[str]) -> None:
        """Carry out a command. Faults are written, and kept as `status`."""
        name = words[0]
        before, self.status = self.status, DONE
        try:
            await self._carry_out(name, words[1:])
            if self.has_quit:
                self.status = before
        except* UsageError as group:
            self.refuse(str(_first(group)))
        except* ZooKeeperError as group:
            error = _first(group)
            kind = type(error).__name__
            sentence = f"{name}: {kind}: {' '.join(words[1:])}"
            self._fail(REFUSED, kind, with_reasons(sentence, error))
        except* (NotConnected, ClientClosed):
            self._fail(REFUSED, "NotConnected", f"{name}: there is no session; write: connect")
        except* trio.TooSlowError:
            hosts = self.connection.hosts
            self._fail(UNAVAILABLE, "ConnectionLoss", f"no server of {shown(hosts)} answers")
        except* (ValueError, OSError) as group:
            self._fail(WRONG, "ValueError", str(_first(group)))

    async def _carry_out(self, name: str, words: Sequence[str]) -> None:
        row = self.commands.get(name)
        if row is None:
            known = ", ".join(sorted(self.commands))
            raise UsageError(f"unknown command {name!r}; known are {known}")
        await row.action(self, row.read(words))

    def _tell_state(self, state: State) -> None:
        if self.tells_states and state is not State.CLOSED:
            self.output.event(state.name.title().replace("_", ""), self.connection.hosts)

    def _fail(self, status: int, name: str, sentence: str) -> None:
        self.status = status
        self.output.fault(name, sentence)


def _first(group: BaseExceptionGroup[Exception]) -> Exception:
    """Return the first of the errors in a group that was raised as one."""
    error = group.exceptions[0]
    return _first(error) if isinstance(error, BaseExceptionGroup) else error
