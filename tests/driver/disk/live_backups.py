"""A replica on real storage that offers backups, and clients that fetch them."""

from contextlib import closing
from types import SimpleNamespace

import pytest

from coord.base.wire.numbers import OpCode
from coord.base.wire.requests import EntriesRequest
from coord.client._connection.server_choice import ServerList
from coord.server.backups.backup_file import Backup
from coord.server.backups.followed_backup import FollowedWriter
from coord.server.driver.disk.live_backups import LiveBackups
from tests.operations.server import SETTINGS, grant
from tests.storage.survivors import StoredReplica


class ManualCheckpointer:
    """A fake `Checkpointer` for `LiveBackups`. Only the test writes the tree's checkpoints."""

    def __init__(self, replica: StoredReplica) -> None:
        self.replica = replica
        self.stuck_index = 1 << 60
        self.is_scrubbing = False
        self.needed = 0, 0

    @property
    def applied_index(self) -> int:
        return self.replica.server.machine.point.index

    @property
    def configuration(self) -> bytes:
        return self.replica.storage.tree.configuration

    @property
    def readable_index(self) -> int:
        return min(self.stuck_index, self.replica.storage.log.last_index)

    def need_log(self, after, until):
        self.needed = after, until

    def backup(self, least_index, look):
        return Backup.begin(self.replica.storage.tree, 0, least_index, look)

    def entries(self, after, bytes_max):
        log, last = self.replica.storage.log, self.readable_index
        return log.read(after + 1, last, bytes_max) if after < last else []


def offering(folder, settings, script):
    """Yield a replica on real storage that has run `script` and serves backups; then close it."""
    made = StoredReplica(folder, settings)
    grant(made.server.machine, backups=LiveBackups(ManualCheckpointer(made)))
    made.run(script)
    made.flush()
    yield made
    made.storage.close()


@pytest.fixture
def guarded(tmp_path):
    """A replica that serves backups, and has a super user and the protected znode /secret."""
    yield from offering(tmp_path / "guarded", SETTINGS, "create /secret x digest:ann:hash:31")


def entries(replica, after):
    return replica.connection(1).ask(OpCode.ENTRIES, EntriesRequest(after))


class NearClient:
    """A fake client for `coord backup --follow`, which calls a replica in this process directly."""

    def __init__(self, replica):
        self._requests, self._replica = self, replica
        self.loop = SimpleNamespace(servers=ServerList((("replica", 1),), None), zxid=0)

    async def read(self, kind, request):
        return self._replica.connection(1).ask(kind, request)

    async def exchange_all(self, requests):
        """Drop the requests: this fake answers none of them."""

    async def sync(self, path):
        pass


class FlushingClient(NearClient):
    async def sync(self, path):
        self._replica.flush()


@pytest.fixture
def backup_writer(guarded, tmp_path):
    """The file writer of `coord backup --follow`, on an empty folder.

    The fixture also logs in at the replica `guarded` as the super user.
    """
    guarded.run("auth digest super:test")
    with closing(FollowedWriter(tmp_path / "kept")) as opened:
        yield opened


def offer(servers, replica, backups):
    """Make a replica of an in-memory ensemble answer backup requests from `backups`."""
    grant(servers._running(replica).replica.machine, backups=backups)


def replica_of(zk):
    """Return the id of the in-memory replica to which a client is connected."""
    return zk._requests.loop.servers.reached[1]
