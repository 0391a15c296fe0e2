"""A backup folder, as `coord backup --follow` writes it, from which tests read znode history.

A test fills the folder by running scripts of requests, in the syntax of `tests.operations.shell`.
"""

import pytest

from coord.server.history.changes import ZnodeChange
from coord.server.history.reading import read_history
from tests.backups.followed import Followed


class FollowedNight(Followed):
    def __init__(self, path, script="create /app 0"):
        super().__init__(path)
        self.folder = self.writer.folder
        self.replica.run(script)
        self.back_up()
        self.writer.go_on_after_newest()

    def run(self, script):
        answer = self.replica.run(script)
        self.add_log()
        return answer

    def changes(self, path, **options):
        events = read_history(self.folder, path, **options).events
        return [each for each in events if isinstance(each, ZnodeChange)]

    def told(self, path, **options):
        """Return a znode's changes as "action version data", or as "action" if it is gone."""
        return [
            f"{c.action} {c.after.version} {c.after.data.decode()}" if c.after else str(c.action)
            for c in self.changes(path, **options)
        ]

    def close(self):
        self.writer.close()
        self.replica.storage.close()


QUOTA = (
    "create /zookeeper/quota/app; create /zookeeper/quota/app/zookeeper_limits countHardLimit=2;"
    " create /zookeeper/quota/app/zookeeper_stats count=0,bytes=0"
)


@pytest.fixture
def night(tmp_path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    made = FollowedNight(tmp_path)
    yield made
    made.close()
