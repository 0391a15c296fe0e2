"""The errors of storage. None of them is ever retried."""

from pathlib import Path


class StorageError(Exception):
    """Something is wrong with the data folder, and the replica cannot ignore it."""


class DataFolderError(StorageError):
    """This replica cannot use the data folder. The text is one sentence for the operator."""


class LostLog(DataFolderError):  # noqa: N818 - says what happened
    """The folder holds a tree but no log; the log's volume may not be mounted."""


class StorageFailed(StorageError):  # noqa: N818 - says what happened
    """A write or a flush failed. The replica stops, and the next start finds what is on disk.

    The kernel may treat the lost pages as clean, so a second flush that succeeds proves nothing.
    """


class DiskFull(StorageFailed):
    """There was no room for a write: the disk, a quota, a file size limit or the map is full."""

    def __init__(self, text: str = "", path: Path | None = None) -> None:
        super().__init__(text)
        self.path = path
        """A path on the full volume. None for a limit of the process, which no free space lifts."""


class FullFolder(DataFolderError, DiskFull):  # noqa: N818 - says what happened
    """There was no room to create the data folder, or its first files."""


class Damaged(StorageError):  # noqa: N818 - says what happened
    """A stored record differs from what was written."""


class DamagedEntry(Damaged):
    """An entry of the log is damaged or missing; peers can send it again."""

    def __init__(self, index: int) -> None:
        super().__init__(f"entry {index} of the log is damaged")
        self.index = index


class DamagedLog(Damaged):
    """The log's pages or its stored epochs are damaged: the folder counts as a lost disk."""


class LostFrames(DamagedLog):
    """The write-ahead file is cut short or gone, so the log may lack its newest writes."""


class UnmatchedLog(DataFolderError, DamagedLog):  # noqa: N818 - says what happened
    """The log does not belong to the tree: a wrong volume is mounted, or the log has lost writes.

    A start refuses the folder. As with a damaged log, a backup can still save the tree.
    """


class DamagedTree(Damaged):
    """A record or the structure of the tree is damaged: a snapshot must replace the tree."""


class SnapshotError(StorageError):
    """A chunk is damaged, out of order or of another format; the transfer restarts."""


class TransferExpired(StorageError):  # noqa: N818 - says what happened
    """Sending a snapshot was given up; the transfer restarts from a newer checkpoint."""
