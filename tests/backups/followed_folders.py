"""A sample folder of `coord backup --follow`, and helpers that damage its files."""

import shutil
from contextlib import closing
from datetime import UTC, datetime

import pytest
from click.testing import CliRunner

from coord.cli.data.backup import backup
from coord.cli.data.restore import restore
from coord.core.operations.machine import StateMachine
from coord.server.storage.storage import Storage
from tests.backups.followed import Followed
from tests.storage.survivors import StoredShell

CONFIG = """id = 1
data_dir = "{}"
[[replicas]]
id = 1
peer = "127.0.0.1:2888"
client = "127.0.0.1:2181"
"""


class FollowedFolder:
    """A sample folder of `coord backup --follow`, with two backups and their logs.

    They record how the znode /a is set to 0, 1, and so on up to 9. `check` and `restore` run
    `coord backup check` and `coord restore` on the folder, in this process.
    """

    def __init__(self, path):
        followed = Followed(path)
        followed.replica.run("create /a 0")
        followed.back_up()
        followed.writer.go_on_at(followed.writer.newest.position)
        self.ends = {}
        """Maps each value of /a to the offset at which its entry ends in its log file."""
        for value in range(1, 10):
            followed.replica.run(f"wait 1000; set /a {value}")
            followed.add_log()
            self.ends[value] = max(followed.writer.folder.glob("*.log")).stat().st_size
            if value == 2:
                followed.back_up()
            if value == 5:
                followed.fall()
        self.zxid = followed.replica.server.machine.zxid
        self.time = datetime.fromtimestamp(followed.now_ms / 1000, UTC).isoformat()
        followed.writer.close()
        followed.replica.storage.close()
        self.folder, self.data, self.config = path / "archive", path / "new", path / "new.toml"
        self.config.write_text(CONFIG.format(self.data))
        self.logs = sorted(self.folder.glob("*.log"))[1:]
        self.backups = sorted(self.folder.glob("*.backup"))

    def without_receipts(self):
        for receipt in self.folder.glob("*.*.*"):
            receipt.unlink()

    def check(self, *options):
        return CliRunner().invoke(
            backup, ["check", str(self.folder), *options], catch_exceptions=False
        )

    def restore(self, *options):
        """Run `coord restore`. Return the value of /a, or None on failure, and the output."""
        shutil.rmtree(self.data, ignore_errors=True)
        words = [str(self.folder), str(self.config), *options]
        done = CliRunner().invoke(restore, words, catch_exceptions=False)
        if done.exit_code:
            return None, done.output
        with closing(Storage.open(self.data, 1)) as storage:
            return int(StoredShell(StateMachine(storage.tree)).run("get /a")), done.output


def flipped(data, bit):
    return data[: bit // 8] + bytes([data[bit // 8] ^ 1 << bit % 8]) + data[bit // 8 + 1 :]


def flip(path, byte):
    path.write_bytes(flipped(path.read_bytes(), 8 * byte))


@pytest.fixture
def kept(tmp_path):
    return FollowedFolder(tmp_path)
