"""A test fixture that runs scripts of `tests.operations.shell` and records their history."""

import json
from base64 import b64encode

import pytest

from coord.base.wire.numbers import OpCode
from coord.base.wire.records import Id
from coord.base.wire.requests import ForgetRequest
from coord.core.operations.context import ReplicaAccess
from coord.core.operations.machine import StateMachine
from coord.core.operations.slices import BUDGET
from coord.core.state import record as znode
from coord.core.state.permissions import SUPER
from coord.core.state.unwritten_changes import UnwrittenChanges
from coord.server.backups.replay import WantedState
from coord.server.history.changes import Gap, ZnodeChange
from coord.server.history.queries import Query, answer, decoded, request_for
from coord.server.history.segments import FLEETING, LASTING, Removed, ShareWriter, append
from coord.server.history.tidying import Bounds, compact
from tests.operations.shell import MachineShell

ANN = (Id("sasl", "ann"),)
ANY_TIME = WantedState()


class OwnFolder:
    """A folder of past znode versions, with a state machine that records its changes there.

    The caller must install `machine` as the shell's state machine.
    """

    def __init__(self, folder, shell, budget=BUDGET):
        self.folder = folder
        self.bounds = Bounds(1 << 20)
        self.shell = shell
        self.unwritten = UnwrittenChanges()
        self.why_behind = ""
        access = ReplicaAccess(history=self.unwritten)
        self.machine = StateMachine(shell.server.machine.store, budget=budget, access=access)
        self.restart()

    def restart(self):
        self.lasting = ShareWriter(self.folder, LASTING, self.bounds.segment)
        self.fleeting = ShareWriter(self.folder, FLEETING, self.bounds.segment)

    def run(self, script):
        """Run a script of requests, write its changes to the history; return the last zxid."""
        self.shell.run(script)
        self.write(self.unwritten.take())
        return self.machine.zxid

    def miss(self, script):
        self.shell.run(script)
        self.unwritten.take()

    def write(self, taken, ensemble=7):
        append(ensemble, taken, self.lasting, self.fleeting)
        fleeting_max = self.bounds.fleeting(self.lasting.size, 0)
        if self.lasting.size > self.bounds.lasting or self.fleeting.size > fleeting_max:
            self.compact()

    def forget(self, path, connection=1, *, is_recursive=False):
        request = ForgetRequest(path, is_recursive)
        reply = self.shell.connection(connection).ask(OpCode.FORGET, request)
        self.write(self.unwritten.take())
        return reply

    @property
    def marks(self):
        applied = Removed.read(self.folder).forgotten_zxid
        return [each for each in self.machine.forget_marks.all if each.zxid > applied]

    def compact(self):
        sealed = {LASTING: self.lasting.seal(), FLEETING: self.fleeting.seal()}
        compact(self.folder, self.bounds, sealed, self.marks)
        self.lasting.measure()
        self.fleeting.measure()

    def holds(self, value):
        return any(value in each.read_bytes() for each in self.folder.iterdir())

    def _live(self, paths):
        records = {path: self.machine.store.get(path.encode()) for path in paths}
        return {p: (znode.czxid_of(it), znode.acl_of(it)) for p, it in records.items() if it}

    def answer(self, path, who=(SUPER,), since=ANY_TIME, until=ANY_TIME, *, is_recursive=True):
        request = request_for(path, since, until, is_recursive=is_recursive)
        record = self.machine.store.get(path.encode())
        query = Query(
            self.folder, request, who, self.machine.zxid, record, self.marks, self.why_behind
        )
        return json.dumps(answer(query, self._live), default=_text).encode()

    def history(self, path, *bounds, **options):
        return decoded(self.answer(path, *bounds, **options), path, str)

    def changes(self, path, *bounds, **options):
        events = self.history(path, *bounds, **options).events
        return [each for each in events if isinstance(each, ZnodeChange)]

    def gaps(self, path, *bounds, **options):
        return [e for e in self.history(path, *bounds, **options).events if isinstance(e, Gap)]

    def values(self, path, *bounds, **options):
        sides = (s for e in self.changes(path, *bounds, **options) for s in (e.before, e.after))
        return {each.data.decode() for each in sides if each and each.data}


def _text(data):
    return b64encode(data).decode()


@pytest.fixture
def own(tmp_path):
    """A state machine that records znode history. Its client 1 is Ann; client 2 is anonymous."""
    made = OwnFolder(tmp_path, MachineShell())
    made.shell.server.machine = made.machine
    made.run("login ann; 2: whoami")
    return made
