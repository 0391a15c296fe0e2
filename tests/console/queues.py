"""A helper that builds lock queues on a replica in memory, whose time the tests control."""

from coord.base.wire.opcodes import OpCode
from coord.base.wire.requests import DeleteRequest
from tests.console.visitors import Visitor, console
from tests.replica.ensemble import ServedEnsemble

HEX, UUID = "0" * 32, "_c_00000000-0000-0000-0000-000000000000"
WRITER, READER, UPGRADE = f"{HEX}__lock__", f"{HEX}__rlock__", f"{HEX}-up__lock__"


class QueueStage:
    """One replica, one client, and the replica's console."""

    def __init__(self, deletions_kept=4096):
        self.ensemble = ServedEnsemble.led(1, deletions_kept=deletions_kept)
        self.client = self.ensemble.client(1)
        self.restart_console()
        self.create("/q")

    def restart_console(self):
        self.visitor = Visitor(console(self.ensemble, 1))

    def create(self, path, data=b"", flags=0):
        self.client.replies()
        self.client.create(path, data, flags)
        self.ensemble.run(20)
        ((_xid, error, body),) = self.client.replies()
        assert not error
        return body[4:].decode()

    def join(self, name=WRITER, parent="/q"):
        return self.create(f"{parent}/{name}", flags=3)

    def leave(self, *paths):
        for path in paths:
            self.client.send(OpCode.DELETE, DeleteRequest(path, -1))
            self.ensemble.run(20)

    def wait(self, seconds):
        for _ in range(seconds):
            self.client.send(OpCode.PING, xid=-2)
            self.ensemble.run(1000)
            for chore in self.visitor.console.chores:
                chore()

    def queue(self):
        return self.visitor.told("locks")["queues"][0]

    def ages(self):
        """Return (holds the lock, least age, most age) for each contender of the first lock shown.

        The console gives a contender's age as a range. Here it is in whole seconds.
        """
        shown = self.queue()["contenders"]
        return [(each["holds"], *(ms // 1000 for ms in each["age_ms"])) for each in shown]
