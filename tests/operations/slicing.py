"""Helpers to test that the state machine splits long jobs into slices of bounded work.

The machine gets a small budget for each log entry, and its store counts the calls made to it.
"""

from collections import Counter

from coord.base import jute
from coord.base.wire.multi import MultiOperation, MultiRequest
from coord.base.wire.numbers import OpCode
from coord.core.operations import batch
from coord.core.operations.machine import StateMachine
from coord.core.operations.sessions import CountedRequest, Internal, SessionRequest
from coord.core.operations.slices import Budget
from tests.operations.server import SETTINGS, TIME_MS, RecordingAudience, StrictStore, configuration
from tests.operations.shell import MachineShell, read

SMALL = Budget(session=10, entry=4, counted=10)
QUOTA = "/zookeeper/quota/a"
LIMITS, STATS = f"{QUOTA}/zookeeper_limits", f"{QUOTA}/zookeeper_stats"


class TalliedStore(StrictStore):
    """A store that counts each get, put and delete of a znode or row, and each row scanned."""

    def __init__(self) -> None:
        super().__init__()
        self.calls: Counter[str] = Counter()
        for name in ("get", "put", "delete", "row", "put_row", "delete_row"):
            setattr(self, name, self._tallied(name, getattr(self, name)))

    def _tallied(self, name, method):
        def tallied(*arguments):
            self.calls[name] += 1
            return method(*arguments)

        return tallied

    def rows(self, *arguments):
        for row in super().rows(*arguments):
            self.calls["rows"] += 1
            yield row


class SlicingShell(MachineShell):
    """A `MachineShell` with a small work budget, which can apply many operations in one entry.

    `sweep` and `count` apply what a leader would propose: deleting the ephemeral znodes of an ended
    session, and counting the usage of a quota.
    """

    def __init__(self, budget: Budget = SMALL, settings=SETTINGS) -> None:
        super().__init__(settings)
        self.budget, self.store, self.connections = budget, TalliedStore(), {}
        self.server.n = 0
        self.restart()
        self.machine.configure(configuration(settings), TIME_MS)
        self.connection(1)

    def restart(self) -> None:
        self.machine = self.server.machine = StateMachine(self.store, budget=self.budget)

    def operation(self, command: str) -> bytes:
        number, colon, rest = command.partition(": ")
        parts = [part.split() for part in (rest if colon else command).split(" + ")]
        made = [read(verb, words)[:2] for verb, *words in parts]
        multi = OpCode.MULTI, MultiRequest(tuple(MultiOperation(*each) for each in made))
        opcode, request = made[0] if len(made) == 1 else multi
        return self.connection(int(number) if colon else 1).operation(opcode, jute.encode(request))

    def entry(self, commands) -> int:
        """Apply the commands as one log entry, and return the number of calls to the store."""
        operations = [self.operation(command) for command in commands]
        bundle = batch.encode_bundle(1, 1, self.server.n + 1, operations)
        self.server.n += len(operations)
        self.server.audience = RecordingAudience()
        self.store.calls.clear()
        self.machine.apply(batch.encode_entry(TIME_MS, [bundle]), self.server.audience)
        return self.store.calls.total()

    def sweep(self, session_id: int) -> list[str]:
        """Delete the next batch of an ended session's ephemeral znodes; return their paths."""
        self.server.internal(Internal.SWEEP, SessionRequest(session_id))
        return self.deleted()

    def deleted(self) -> list[str]:
        return [each[2] for each in self.server.audience.heard if each[:2] == ("changed", 2)]

    def count(self, counting=None) -> None:
        for fields in counting or self.machine.counting():
            if fields is not None:
                self.server.internal(Internal.COUNTED, CountedRequest(*fields))

    def descendants(self, path: str) -> int:
        opcode, request, _ = read("count", [path])
        body = self.connection(1).ask_bytes(opcode, jute.encode(request))
        while not isinstance(body, bytes):
            try:
                next(body)
            except StopIteration as done:
                body = b"".join(done.value)
        return int.from_bytes(body)


def owning(count: int, *arguments) -> SlicingShell:
    shell = SlicingShell(*arguments)
    shell.entry(["create /a", *(f"create:1 /a/{n}" for n in range(count))])
    return shell
