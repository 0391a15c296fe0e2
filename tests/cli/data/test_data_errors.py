"""The error lines and exit statuses of `coord export`, `import`, `restore` and `migrate`."""

import pytest
from click.testing import CliRunner

from coord.cli.data.data_errors import data_errors
from coord.cli.data.export import export
from coord.cli.data.importing import import_
from coord.cli.data.migrate import migrate
from coord.cli.data.restore import restore
from coord.core.state.genesis import NewerReleaseError
from coord.server.backups.followed_backup import FollowedBackupError
from coord.server.storage.errors import DataFolderError, DiskFull

CONFIG = """id = 1
data_dir = "data"
[[replicas]]
id = 1
peer = "127.0.0.1:2888"
client = "127.0.0.1:2181"
"""


@pytest.mark.parametrize(
    ("command", "arguments", "status", "line"),
    [
        (
            export,
            "junk out",
            1,
            "junk is not an intact backup: the file does not begin as a backup of coord does",
        ),
        (export, "junk junk/out", 1, "cannot be used: Not a directory"),
        (import_, ". out", 2, "snapshot"),
        (
            restore,
            "junk c.toml",
            1,
            "junk is not an intact backup: the file does not begin as a backup of coord does",
        ),
        (restore, "gone c.toml", 2, "gone cannot be used: No such file or directory"),
        (restore, ". c.toml", 2, "holds no backup"),
        (restore, "junk junk", 2, "junk: "),
        (migrate, "--from 127.0.0.1:1 --hosts 127.0.0.1:1 --listen c", 2, "name the same ensemble"),
    ],
)
def test_an_error_is_one_line(tmp_path, monkeypatch, command, arguments, status, line):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "junk").write_text("junk\n")
    (tmp_path / "c.toml").write_text(CONFIG)
    result = CliRunner().invoke(command, arguments)
    assert (result.exit_code, result.stderr.count("\n")) == (status, 1), result.stderr
    assert line in result.stderr


@pytest.mark.parametrize(
    ("error", "status"),
    [
        (FollowedBackupError, 2),
        (DiskFull, 1),
        (NewerReleaseError, 1),
        (DataFolderError, 7),
        (OSError, 7),
    ],
)
def test_only_an_unusable_place_has_the_commands_own_status(error, status):
    with pytest.raises(SystemExit, match=str(status)), data_errors("file", unusable=7):
        raise error("why")
