"""The exit status and message for each error of commands such as `restore` and `import`."""

from contextlib import AbstractContextManager

from coord.cli.output import REFUSED, WRONG, Ends, cannot_be_used, explained
from coord.core.state.genesis import NewerReleaseError
from coord.server.backups.backup_file import BackupError
from coord.server.backups.followed_backup import FollowedBackupError
from coord.server.storage.errors import DamagedTree, DataFolderError, StorageError


def data_errors(
    source: object, *, unusable: int, place: object = None, own: Ends | None = None
) -> AbstractContextManager[None]:
    """End the command with one line if its data is bad, or its disk fails.

    `unusable` is the exit status for a file, folder, address or value that cannot be used. `place`
    is named if the system's error names no file; the default is `source`. `own` is tried first.
    """
    shared: Ends = {
        BackupError: (REFUSED, lambda error: f"{source} is not an intact backup: {error}"),
        FollowedBackupError: (WRONG, str),
        DataFolderError: (unusable, str),
        DamagedTree: (REFUSED, lambda error: f"{error}. Use another replica's data, or a backup"),
        (StorageError, NewerReleaseError): (REFUSED, str),
        ValueError: (unusable, str),
        OSError: (unusable, lambda error: cannot_be_used(error, place or source)),
    }
    return explained({**(own or {}), **shared})
