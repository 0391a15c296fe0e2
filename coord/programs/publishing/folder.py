"""A folder of files as a subtree of znodes.

1. A file is a znode, and its bytes are the data. A directory is a znode too; the data is in its
   file `@data`. Without that file the directory says nothing about the data.
2. Names that begin with a dot, as `.git`, are not part of the subtree.
3. In a file's name, `%XX` stands for a byte of the znode's name. Existing files are never renamed.
4. A symbolic link is read if it stays inside the folder. Nothing is ever written through one.
5. Of several folders, the *layers*, a later one's file replaces an earlier one's.
"""

import os
import re
import secrets
import shutil
import subprocess
import unicodedata
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple
from urllib.parse import unquote_to_bytes

from coord.base.frozen import frozen
from coord.base.host import unix
from coord.base.host.clock import sleep, time_of_day
from coord.base.host.files import is_file, is_folder, is_there
from coord.client._base.znodes import child_of
from coord.core.state.paths import is_name
from coord.programs.publishing.edits import PublishError

DATA_FILE: Final = "@data"
NAME_BYTES_MAX: Final = 255
READ_BYTES_MAX: Final = 4 << 20
"""A file above this size is not read into memory, because no znode can be that large."""
QUIET_S = 0.2
"""A folder counts as settled once none of its files has changed for this long."""
_UNSAFE: Final = re.compile(
    r'[<>:"\\|?*]|%(?=[0-9a-f]{2})|^\.|[. ]$|^@(?=data$)'
    r"|^(?=(?:con|prn|aux|nul|com\d|lpt\d)(?:\.|$)).",
    re.IGNORECASE,
)
"""The characters to escape: Windows refuses them, or the rules above give them a meaning."""


@frozen
class LocalZnode:
    """The file or directory that stands for a znode."""

    place: Path
    is_directory: bool
    data: bytes | None
    """None: a directory without a data file."""

    @property
    def file(self) -> Path:
        """Where its data is, or would be."""
        return self.place / DATA_FILE if self.is_directory else self.place


def read_folder(folder: Path, root: str) -> dict[str, LocalZnode]:
    """Return a folder's znodes by path, parents first; raises PublishError and OSError."""
    return _with_data(_list_folder(folder, root))


def _with_data(listed: Mapping[str, LocalZnode]) -> dict[str, LocalZnode]:
    return {
        path: e if e.data is None else LocalZnode(e.place, e.is_directory, contents(e.file))
        for path, e in listed.items()
    }


def _list_folder(folder: Path, root: str) -> dict[str, LocalZnode]:
    found: dict[str, LocalZnode] = {}
    top = folder.resolve()
    waiting = [(root, folder)]
    for path, place in waiting:
        if path in found:
            raise PublishError(
                f"{found[path].place} and {place} both stand for the znode {path}: rename or remove"
                " one"
            )
        if place != folder:
            _require_readable(place, top)
        if not place.is_dir():
            found[path] = LocalZnode(place, is_directory=False, data=b"")
            continue
        data = None
        for inner in sorted(place.iterdir()):
            if inner.name == DATA_FILE:
                _require_readable(inner, top)
                data = b""
            elif not inner.name.startswith("."):
                waiting.append((child_of(path, _znode_name(inner)), inner))
        found[path] = LocalZnode(place, is_directory=True, data=data)
    return found


def contents(file: Path) -> bytes:
    """Return a file's bytes. For a huge file, return a placeholder with its size and mtime."""
    stat = file.stat()
    if stat.st_size > READ_BYTES_MAX:
        return f"(a file of {stat.st_size:,} bytes, written at {stat.st_mtime_ns} ns)\n".encode()
    return file.read_bytes()


def too_long(file: Path, size: int) -> PublishError:
    """Return the error for a file that no znode can hold."""
    return PublishError(
        f"{file} has {size:,} bytes; a znode holds a little less than 1 MiB: split the file, or"
        " take it out of the folder"
    )


class Listing(NamedTuple):
    """The files of some layers, before any is read."""

    znodes: dict[str, LocalZnode]
    """By path, parents first. All data are empty."""
    sizes: dict[str, int]
    """The bytes of each znode that has a file."""


def read_layers(folders: Sequence[Path], root: str) -> dict[str, LocalZnode]:
    """Merge folders into the znodes to publish, parents first; raises PublishError and OSError."""
    return _with_data(list_layers(folders, root).znodes)


def list_layers(folders: Sequence[Path], root: str) -> Listing:
    """List what `read_layers` would read (rule 5), and raise as it does."""
    found: dict[str, LocalZnode] = {}
    for folder in folders:
        for path, new in _list_folder(folder, root).items():
            old = found.get(path, new)
            if old.is_directory != new.is_directory:
                raise PublishError(
                    f"one of {old.place} and {new.place} is a file and the other a directory, so"
                    " neither replaces the other: make them alike"
                )
            found[path] = old if new.data is None else new
    sizes = {path: e.file.stat().st_size for path, e in found.items() if e.data is not None}
    for path, size in sizes.items():
        if size > READ_BYTES_MAX:
            raise too_long(found[path].file, size)
    return Listing(found, sizes)


def read_settled(folders: Sequence[Path], root: str, listing: Listing) -> dict[str, LocalZnode]:
    """Read the listed files of the folders, and raise PublishError if they change meanwhile.

    A checkout replaces one file after the other, and both readings could fall between two files. So
    the second reading waits until the newest change is `QUIET_S` old.
    """
    first = _with_data(listing.znodes)
    newest_s = max(each.place.stat().st_ctime for each in first.values())
    sleep(min(QUIET_S, max(0, newest_s + QUIET_S - time_of_day())))
    second = read_layers(folders, root)
    for path, local in (first | second).items():
        if first.get(path) != second.get(path):
            raise PublishError(
                f"{local.file} has changed while the folder was read, so nothing was written: run"
                " the command again when the folder is complete"
            )
    return first


def dotfiles(folders: Iterable[Path]) -> list[Path]:
    """Return the dotfiles in the folders, which are not published. Omit git's own files."""
    found = []
    waiting = [*folders]
    for place in waiting:
        for inner in sorted(place.iterdir()):
            if inner.name.startswith("."):
                found += [] if inner.name.startswith(".git") else [inner]
            elif inner.is_dir() and not inner.is_symlink():
                waiting.append(inner)
    return found


def _require_readable(place: Path, top: Path) -> None:
    if place.is_symlink():
        target = Path(os.path.realpath(place))
        if not target.is_relative_to(top) or ".git" in target.relative_to(top).parts:
            raise PublishError(
                f"the link {place} leads out of the folder: replace it with a copy of its target"
            )
        if any(target == above.resolve() for above in place.absolute().parents):
            raise PublishError(
                f"the link {place} leads to a directory that contains it, which is an endless loop:"
                " remove the link"
            )
    if not is_file(place) and not is_folder(place):
        raise PublishError(
            f"{place} is neither a file nor a directory, nor a link to one: take it out of the"
            " folder"
        )


def _znode_name(place: Path) -> str:
    name = unquote_to_bytes(os.fsencode(place.name))
    if not is_name(name):
        raise PublishError(
            f"{place} cannot be a znode: names are UTF-8 without slashes, control characters and"
            " emoji. In a file's name %XX stands for a byte; write %25 for a percent sign"
        )
    return name.decode()


def file_name(name: str, taken: Collection[str]) -> str:
    """Return the name of a znode's new file, escaped until its `folded` form is not in `taken`."""
    if not (_UNSAFE.search(name) or folded(name) in taken or len(name.encode()) > NAME_BYTES_MAX):
        return name
    for count in range(len(name) + 1):
        unsafe = {*range(count), *(each.start() for each in _UNSAFE.finditer(name))}
        found = "".join(
            "".join(f"%{byte:02X}" for byte in char.encode()) if at in unsafe else char
            for at, char in enumerate(name)
        )
        if len(found.encode()) > NAME_BYTES_MAX:
            break
        if folded(found) not in taken:
            return found
    raise PublishError(
        f"the znode name {name} is too long for a file, whose name has {NAME_BYTES_MAX} bytes at"
        " most: rename the znode"
    )


def folded(name: str) -> str:
    """Return a name as the file systems of macOS and Windows compare it."""
    return unicodedata.normalize("NFD", name).casefold()


def is_behind_link(file: Path, folder: Path) -> bool:
    """Whether a file of a folder is a symbolic link, or is reached through one."""
    return file.resolve() != folder.resolve() / file.relative_to(folder)


def write_file(file: Path, data: bytes, mode: int | None = None) -> None:
    """Replace a file in one step. Keep its owner, and its permissions unless `mode` is given."""
    new = file.with_name(f".coord-{secrets.token_hex(4)}")
    try:
        with create_like(new, file, mode) as opened:
            opened.write(data)
        new.replace(file)
    finally:
        new.unlink(missing_ok=True)


def create_like(new: Path, old: Path, mode: int | None = None) -> BinaryIO:
    """Create and open a file that takes the place of `old`, which may be missing."""
    # Create the file as private, so that no other user can open it before its final mode is set.
    first = 0o600 if is_file(old) or mode is not None else 0o666
    with ExitStack() as failing:
        opened = failing.enter_context(open(new, "xb", opener=partial(os.open, mode=first)))
        inherit(new, old, keeps_mode=mode is None)
        if mode is not None:
            new.chmod(mode)
        failing.pop_all()
    return opened


def inherit(new: Path, old: Path | None, *, keeps_mode: bool = True) -> None:
    """Give `new` the owner and permissions of `old`, as far as this user may.

    Without `old`, what root creates belongs to the owner of the directory.
    """
    old = old if old is not None and is_there(old) else None
    if unix.IS_HERE and (old is not None or unix.geteuid() == 0):
        model = (old or new.parent).stat()
        for owner in ((-1, model.st_gid), (model.st_uid, -1)):
            with suppress(OSError):  # not permitted, or an id that this container lacks
                unix.chown(new, *owner, follow_symlinks=False)
    if keeps_mode and old is not None and old.is_dir() == new.is_dir():
        shutil.copystat(old, new)  # with POSIX ACLs and labels, and with the times
        os.utime(new)


def uncommitted(folder: Path, files: Collection[Path]) -> list[Path]:
    """Return the files whose contents git could not bring back; none outside a repository."""
    if not files or not _may_be_in_git(folder):
        return []
    clean = {*_listed(folder, "ls-files")} - {
        *_listed(folder, "diff", "--name-only", "--relative", "--no-renames"),
        *_listed(folder, "diff", "--name-only", "--relative", "--no-renames", "--cached"),
    }
    return [file for file in files if file not in clean]


def ignored(folder: Path, files: Collection[Path]) -> list[Path]:
    """Return the files that git ignores, such as an editor's copies; none if git cannot tell."""
    if files and _may_be_in_git(folder):
        with suppress(PublishError):
            found = {*_listed(folder, "ls-files", "--others", "--ignored", "--exclude-standard")}
            return [file for file in files if file in found]
    return []


def _may_be_in_git(folder: Path) -> bool:
    top = folder.resolve()
    with suppress(OSError):
        return any(is_there(each / ".git") for each in (top, *top.parents))
    return True


def _listed(folder: Path, *arguments: str) -> Iterator[Path]:
    command = ["git", "-C", str(folder), *arguments, "-z"]
    try:
        done = subprocess.run(command, capture_output=True, check=True)
    except (OSError, subprocess.CalledProcessError) as error:
        said = os.fsdecode(getattr(error, "stderr", b"")).partition("\n")[0] or error
        raise PublishError(
            f"git cannot tell which files are committed ({said}); --force overwrites them anyway"
        ) from error
    return (folder / os.fsdecode(name) for name in done.stdout.split(b"\0"))
