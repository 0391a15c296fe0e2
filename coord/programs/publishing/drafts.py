"""Carries out the plan of `coord config fetch`: replaces all files, or none if the disk is full.

1. Each new file is first written under a hidden name beside its place, as a *draft*. A new
   directory is one draft, with all that it contains.
2. Renames then put the drafts in place. Those to a new name come first, and are undone after an
   error, because a directory may need room for the name.
3. A fetch holds a shared lock on its folder while it has drafts. A later fetch removes the drafts
   of a folder that nobody has locked. A draft's name says how many levels that folder is above it.
"""

import os
import re
import secrets
import shutil
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final

from coord.base.host import unix
from coord.base.host.files import is_file
from coord.programs.publishing.edits import ChangedMeanwhile
from coord.programs.publishing.fetching import FetchPlan, FileEdit
from coord.programs.publishing.folder import contents, create_like, inherit

ABANDONED_AFTER_S: Final = 3600
"""A draft of this age is removed even where locks do not work, as on Windows."""
_PREFIX: Final = ".coord-draft-"
_depth_in: Final = re.compile(rf"{re.escape(_PREFIX)}(\d+)-[0-9a-f]{{16}}").fullmatch


@contextmanager
def drafted(plan: FetchPlan, modes: Mapping[str, int]) -> Iterator[Callable[[], None]]:
    """Write the drafts, and yield the function that puts them in place.

    `modes` gives the permissions of new files, by znode path. Existing files keep theirs. Raises
    OSError, and ChangedMeanwhile if a file has changed since the plan.
    """
    with ExitStack() as stack:
        for missing in reversed([e for e in (plan.folder, *plan.folder.parents) if not e.exists()]):
            missing.mkdir(exist_ok=True)
            inherit(missing, None)
            stack.push(partial(_remove_after_error, missing))
        stack.enter_context(_locked(plan.folder, is_shared=True))
        drafts = _Drafts(plan.folder)
        stack.callback(drafts.discard)
        for edit in plan.edits:
            drafts.write(edit, modes.get(edit.path))
        _require_as_planned(plan)
        yield partial(drafts.put_in_place, plan.edits)


def _remove_after_error(directory: Path, kind: object, *_error: object) -> None:
    if kind is not None:
        with suppress(OSError):
            directory.rmdir()


def _require_as_planned(plan: FetchPlan) -> None:
    for edit in plan.edits:
        file, seen = (edit.before.file, edit.before.data) if edit.before else (edit.file, None)
        if (contents(file) if is_file(file) else None) != seen:
            raise ChangedMeanwhile(
                f"somebody has changed {file} meanwhile: run the command again to see the new diff"
            )


class _Drafts:
    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._drafts: dict[Path, Path] = {}
        """The drafts, by their places."""
        self._directories: dict[Path, Path] = {}
        """Where each new directory is for now, by its place."""

    def write(self, edit: FileEdit, mode: int | None) -> None:
        local = edit.after
        if local is None:
            return
        try:
            if local.is_directory and not local.place.is_dir():
                new = self._directories[local.place] = self._name_for(local.place)
                new.mkdir()
                inherit(new, local.place if local.place.is_file() else None)
            if local.data is not None:
                old = edit.before.file if edit.before else local.file
                new = self._name_for(local.file)
                with create_like(new, old, None if is_file(old) else mode) as file:
                    file.write(local.data)
        except OSError as error:
            error.filename = str(edit.file)
            error.add_note("no file was changed")
            raise

    def _name_for(self, place: Path) -> Path:
        if place.parent in self._directories:
            return self._directories[place.parent] / place.name
        depth = len(place.parent.relative_to(self._folder).parts)
        self._drafts[place] = place.with_name(f"{_PREFIX}{depth}-{secrets.token_hex(8)}")
        return self._drafts[place]

    def put_in_place(self, edits: Iterable[FileEdit]) -> None:
        new = {place for place in self._drafts if not os.path.lexists(place)}
        with ExitStack() as undo:
            for place in sorted(new):
                self._drafts[place].rename(place)
                undo.callback(_remove, place)
            undo.pop_all()
        try:
            for place in sorted(self._drafts.keys() - new):
                if place in self._directories:
                    place.unlink()  # its data are in the directory's file now
                self._drafts[place].replace(place)
            for edit in edits:
                if edit.after is None and edit.before is not None:
                    edit.before.file.unlink(missing_ok=True)
                    with suppress(OSError):  # it was a file, or dotfiles are left in it
                        edit.before.place.rmdir()
        except OSError as error:
            error.add_note("some files may have been changed: fetch again")
            raise
        self._drafts.clear()

    def discard(self) -> None:
        for draft in self._drafts.values():
            _remove(draft)


def discard_abandoned(directories: Iterable[Path]) -> None:
    """Remove the drafts that a killed fetch has left in these directories (rule 3)."""
    # List them before the look at the lock: their author has locked the folder by then.
    for draft in [each for place in directories for each in place.glob(f"{_PREFIX}*")]:
        if named := _depth_in(draft.name):
            with suppress(OSError, IndexError):
                with _locked(draft.absolute().parents[int(named[1])], is_shared=False) as is_idle:
                    is_old = time.time() - draft.lstat().st_mtime > ABANDONED_AFTER_S
                if is_idle or is_old:
                    _remove(draft)


def _remove(place: Path) -> None:
    if place.is_dir():
        shutil.rmtree(place, ignore_errors=True)
    else:
        with suppress(OSError):
            place.unlink()


@contextmanager
def _locked(folder: Path, *, is_shared: bool) -> Iterator[bool]:
    """Try to lock a folder. Never wait: the user may run this command under flock(1)."""
    with ExitStack() as stack:
        is_locked = False
        if unix.IS_HERE:
            with suppress(OSError):
                descriptor = os.open(folder, os.O_RDONLY)
                stack.callback(os.close, descriptor)
                kind = unix.fcntl.LOCK_SH if is_shared else unix.LOCK_EX
                unix.flock(descriptor, kind | unix.LOCK_NB)
                is_locked = True
        yield is_locked
