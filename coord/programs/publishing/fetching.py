"""`coord config fetch`: plans how to bring a folder of files into line with a subtree."""

import os
from collections import defaultdict
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from stat import S_IROTH

from coord.base.frozen import frozen
from coord.base.text.env_file import advice
from coord.client._base.znodes import parent_of
from coord.programs.publishing.edits import PublishError
from coord.programs.publishing.folder import (
    DATA_FILE,
    LocalZnode,
    file_name,
    folded,
    is_behind_link,
)
from coord.programs.publishing.subtree import UNREADABLE, LiveSubtree


@frozen
class FileEdit:
    """What happens to the file or directory of one znode. A side is None if it does not exist."""

    path: str
    before: LocalZnode | None
    after: LocalZnode | None

    @property
    def file(self) -> Path:
        """The file that it writes or removes; for a directory without data, the directory."""
        local = self.after or self.before
        assert local is not None, (
            "an edit has neither an old nor a new file: report this bug in coord"
        )
        return local.place if local.data is None else local.file

    @property
    def overwritten(self) -> Path | None:
        """The file whose contents it destroys, if any."""
        before = self.before
        after = self.after
        if before is None or not before.data or (after and after.data == before.data):
            return None
        return before.file


@frozen
class FetchPlan:
    """What `coord config fetch` would do."""

    folder: Path
    edits: list[FileEdit]
    """Directories are made first and removed last."""
    kept: list[str]
    """The files that stay although their znodes do not exist."""


def plan_fetch(
    folder: Path, local: Mapping[str, LocalZnode], live: LiveSubtree, *, deletes: bool
) -> FetchPlan:
    """Compare a subtree with a folder; raises PublishError."""
    places = _places(folder, local, live)
    parents = _parents(live)
    edits = []
    kept = []
    for path, znode in live.znodes.items():
        old = local.get(path)
        is_directory = path in parents or (old is not None and old.is_directory)
        has_file = znode.data or not is_directory or (old is not None and old.data is not None)
        new = LocalZnode(places[path], is_directory, znode.data if has_file else None)
        if new != old:
            edits.append(FileEdit(path, old, new))
    for path, old in reversed([*local.items()]):
        if path not in live.znodes:
            if deletes and path not in live.left_alone:
                edits.append(FileEdit(path, old, None))
            else:
                kept.append(str(old.place))
    return FetchPlan(folder, _without_links(edits, folder, local.values()), sorted(kept))


class ReleaseFiles:
    """The files that a subtree gives in an empty folder. Raises PublishError.

    Their paths are relative, and are strings: a `Path` costs more than a system call.
    """

    def __init__(self, folder: Path, live: LiveSubtree) -> None:
        """An empty znode is a directory if it is one in `folder`."""
        self._folder = folder
        self.contents: dict[str, bytes | None] = {}
        """The data by file, parents first; None for a directory."""
        self._files: dict[str, str] = {}
        """The file that has or would have each znode's data."""
        parents = _parents(live)
        for path, place in _new_places(live).items():
            data = live.znodes[path].data
            self._files[path] = file = _below(place, DATA_FILE) if path in parents else place
            if path in parents or (not data and os.path.isdir(f"{folder}/{place}")):
                self.contents[place] = None
            if data or place not in self.contents:
                self.contents[file] = data

    def missing(self) -> dict[str, str]:
        """Return the files that the folder lacks, keyed by znode path."""
        present = set[str]()
        for place in (place for place, data in self.contents.items() if data is None):
            with (
                suppress(FileNotFoundError, NotADirectoryError),
                os.scandir(self._folder / place) as entries,
            ):
                present.update(_below(place, each.name) for each in entries if _is_file(each))
        return {path: file for path, file in self._files.items() if file not in present}

    def public(self, paths: Iterable[str]) -> dict[str, str]:
        """Return the full paths of these znodes' world-readable, non-empty files, by znode path."""
        filled = (path for path in paths if self.contents.get(self._files[path]))
        files = {path: f"{self._folder}/{self._files[path]}" for path in filled}
        return {path: file for path, file in files.items() if os.stat(file).st_mode & S_IROTH}


def _new_places(live: LiveSubtree) -> dict[str, str]:
    """Return what `_places` does for an empty folder, relative to that folder."""
    places = {live.root: "."}
    taken: defaultdict[str, set[str]] = defaultdict(set)
    for path in live.znodes:
        if path != live.root:
            parent, _, name = path.rpartition("/")
            name = file_name(name, taken[parent])
            taken[parent].add(folded(name))
            places[path] = _below(places[parent or "/"], name)
    return places


def _is_file(entry: os.DirEntry[str]) -> bool:
    """`is_file` raises for a link that cannot be followed, such as one that the check has made."""
    return os.path.isfile(entry) if entry.is_symlink() else entry.is_file()


def _below(folder: str, name: str) -> str:
    return name if folder == "." else f"{folder}/{name}"


def other_login() -> str:
    """Return the advice to log in as another user."""
    return advice("set COORD_AUTH to a user", with_file="set COORD_ENV_FILE to the file of a user")


def _parents(live: LiveSubtree) -> set[str]:
    """Return the znodes that are directories. Raise PublishError if the subtree is not whole."""
    for path, reason in live.left_alone.items():
        if reason == UNREADABLE or path == live.root:
            way = f", or {other_login()} who may read it" if reason == UNREADABLE else ""
            raise PublishError(
                f"{path} is {reason}, so it cannot be fetched: name another PATH{way}"
            )
    if not live.znodes:
        raise PublishError(
            f"{live.root} does not exist, so there is nothing to fetch: check PATH with `coord ls`"
        )
    return {live.root, *(parent_of(path) for path in live.znodes if path != live.root)}


def _without_links(
    edits: list[FileEdit], folder: Path, local: Iterable[LocalZnode]
) -> list[FileEdit]:
    """Drop the edits of files behind symbolic links, since nothing is written through a link.

    Raise PublishError unless each link's target will have the data that the link should have.
    """
    direct = [edit for edit in edits if not is_behind_link(edit.file, folder)]
    old = {each.file: each.data for each in local if each.data is not None}
    wanted = old | {edit.file: edit.after and edit.after.data for edit in edits}
    written = {edit.file.resolve(): wanted[edit.file] for edit in direct}
    for file, data in wanted.items():
        if is_behind_link(file, folder) and written.get(file.resolve(), old.get(file)) != data:
            raise PublishError(
                f"{file} is behind a symbolic link, but its znode differs from that of the link's"
                " target: replace the link with a copy"
            )
    return direct


def _places(folder: Path, local: Mapping[str, LocalZnode], live: LiveSubtree) -> dict[str, Path]:
    """Return the file or directory of each znode: its existing one, or an unused name."""
    places = {path: each.place for path, each in local.items()} | {live.root: folder}
    taken: dict[Path, set[str]] = {}
    for place in places.values():
        taken.setdefault(place.parent, set()).add(folded(place.name))
    for path in live.znodes:
        if path not in places:
            above = places[parent_of(path)]
            names = taken.setdefault(above, set())
            places[path] = above / file_name(path.rpartition("/")[2], names)
            names.add(folded(places[path].name))
    return places
