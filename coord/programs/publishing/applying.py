"""`coord config apply`: plans the writes that bring a subtree into line with a folder of files.

Two pipelines that apply at once must not leave a mixture of their folders. So a plan depends on all
that was compared, and not only on what it writes:

1. Its transaction checks the version of each znode that equals its file already.
2. No request can check a list of children. So a plan that creates a znode also rewrites the
   parent's data, and the other plan's check of that parent fails.
3. Where these guards do not fit into the transaction, or the user may not write the parent, `apply`
   compares once more after writing. The later of two pipelines then fails.
"""

import shlex
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from hashlib import sha256
from os import PathLike
from pathlib import Path

import attrs

from coord.base.frozen import frozen
from coord.base.parallel import results_of
from coord.base.wire.frames import FRAME_BYTES_MAX
from coord.base.wire.records import is_masked
from coord.client import Acl, Client
from coord.client._base.znodes import parent_of, writing
from coord.client._settings.empty_documents import is_emptied_file
from coord.client._settings.typed import from_json
from coord.programs.publishing.edits import ChangedMeanwhile, PublishError, ZnodeEdit
from coord.programs.publishing.folder import DATA_FILE, LocalZnode, read_layers, too_long
from coord.programs.publishing.subtree import LiveSubtree

FolderPath = str | PathLike[str]


@frozen
class ApplyPlan:
    """What `coord config apply` would do."""

    edits: list[ZnodeEdit]
    """Parents are created first and deleted last."""
    kept: list[str]
    """The znodes, and the data of znodes, that stay although the folder does not have them."""
    guards: list[ZnodeEdit]
    """The rewrites of rule 2, then the checks of rule 1."""
    compared: dict[str, object]
    """What the plan relies on, by path: a znode's last write, or None if only that it exists."""

    @property
    def fingerprint(self) -> str:
        """A hash of the edits, and of the state of the znodes that were compared."""
        told = [(e.path, e.after) for e in self.edits], sorted(self.compared.items())
        return sha256(ascii(told).encode()).hexdigest()[:12]


def plan_apply(local: Mapping[str, LocalZnode], live: LiveSubtree, *, deletes: bool) -> ApplyPlan:
    """Compare a folder with a subtree; raises PublishError."""
    edits = []
    kept = []
    for path, wanted in sorted(local.items()):
        if path in live.left_alone:
            raise PublishError(
                f"{wanted.place} cannot be applied to {path}, which is {live.left_alone[path]}:"
                " take it out of the folder"
            )
        found = live.znodes.get(path)
        if found is not None and found.data and wanted.data is None and not deletes:
            kept.append(f"the data of {path}")
        elif found is None or found.data != (wanted.data or b""):
            edits.append(ZnodeEdit(path, found, wanted.data or b""))
    needed = {above for path in live.left_alone for above in _ancestors(path)}
    extra = [path for path in reversed(live.znodes) if path not in local]
    gone = {path: live.znodes[path] for path in extra if deletes and path not in needed}
    marks = {path: mark for path, mark in live.marks.items() if parent_of(path) in gone}
    edits += [ZnodeEdit(path, found, None) for path, found in (marks | gone).items()]
    kept += [path for path in extra if path not in gone]
    compared: dict[str, object] = {path: None for path in extra if parent_of(path) in local}
    compared |= {p: writing(z.stat) for p, z in live.znodes.items() if p in local or p in gone}
    return ApplyPlan(edits, sorted(kept), _guards(local, live, edits), compared)


def _guards(
    local: Mapping[str, LocalZnode], live: LiveSubtree, edits: Sequence[ZnodeEdit]
) -> list[ZnodeEdit]:
    written = {edit.path for edit in edits}
    growing = {parent_of(edit.path) for edit in edits if edit.before is None}
    guards = [
        ZnodeEdit(path, found, found.data, only_checks=path not in growing)
        for path, found in live.znodes.items()
        if path in local and path not in written
    ]
    return sorted(guards, key=lambda guard: guard.only_checks)


def require_as_compared(plan: ApplyPlan, again: ApplyPlan) -> None:
    """Raise ChangedMeanwhile if a new comparison, before the writes, finds other znodes."""
    if moved := {*plan.compared.items()} ^ {*again.compared.items()}:
        raise ChangedMeanwhile(
            f"somebody has changed {min(dict(moved))} meanwhile: run the command again to see the"
            " new diff"
        )


def require_applied(plan: ApplyPlan, again: ApplyPlan) -> None:
    """Raise ChangedMeanwhile if a new comparison, after the writes, shows somebody else's."""
    added = again.compared.keys() - plan.compared.keys() - {edit.path for edit in plan.edits}
    if paths := added | {edit.path for edit in again.edits}:
        raise ChangedMeanwhile(
            f"somebody has changed {min(paths)} meanwhile, so the znodes differ from the folder:"
            " apply again"
        )


def require_publishable(
    plan: ApplyPlan,
    local: Mapping[str, LocalZnode],
    *,
    checks_json: bool,
    allows_empty: bool = False,
) -> None:
    """Raise PublishError for a file that is too long, or is named *.json and is no JSON."""
    for edit in plan.edits:
        file = local.get(edit.path)
        if file is None or file.data is None:
            continue
        if edit.request_bytes > FRAME_BYTES_MAX:
            raise too_long(file.file, len(file.data))
        if checks_json and file.file.suffix.lower() == ".json":
            if allows_empty and is_emptied_file("json", file.data):
                continue
            try:
                from_json(file.data)
            except (ValueError, RecursionError) as error:
                may_be_list = b"," in file.data and b"{" not in file.data
                advice = (
                    'Write a list such as [1, 2] or ["a", "b"]' if may_be_list else "Correct it"
                )
                raise PublishError(
                    f"{file.file} is not valid JSON: {error}. {advice}, or add --no-check to"
                    " publish it as it is"
                ) from None


def why_hidden(plan: ApplyPlan, local: Mapping[str, LocalZnode], live: LiveSubtree) -> str:
    """Return the objection if data that no file mentions would hide a changed file; else "".

    `zk.config` takes a znode that has data as one value, and does not read its children.
    """
    written = {edit.path for edit in plan.edits}
    above = {each for edit in plan.edits if edit.after for each in _ancestors(edit.path)}
    for path in sorted(above.intersection(local, live.znodes) - written):
        if live.znodes[path].data and local[path].data is None:
            return (
                f"{path} has data itself, so zk.config would ignore the files below it. Create the"
                f" empty file {local[path].place / DATA_FILE}, so that the release empties that"
                f" znode, or run `coord put {shlex.quote(path)} ''` first. If the data must stay,"
                " put them into that file"
            )
    return ""


def first_release(folders: Sequence[FolderPath]) -> dict[str, LocalZnode]:
    """Return what `apply` would write at a new path "/"; raises PublishError and OSError."""
    local = read_layers([*map(Path, folders)], "/")
    plan = plan_apply(local, LiveSubtree("/", {}, {}, {}), deletes=True)
    require_publishable(plan, local, checks_json=True)
    return {edit.path: local[edit.path] for edit in plan.edits}


async def with_parents(zk: Client, plan: ApplyPlan, root: str) -> ApplyPlan:
    """Return a plan that also creates the missing ancestors of the root."""
    missing = [each for each in _ancestors(root) if await zk.exists(each) is None]
    if "/" in missing:
        raise PublishError("the chroot of --hosts does not exist: create it first")
    parents = [ZnodeEdit(path, None, b"") for path in reversed(missing)]
    return attrs.evolve(plan, edits=parents + plan.edits)


async def with_acls(zk: Client, plan: ApplyPlan, acl: Sequence[Acl] | None) -> ApplyPlan:
    """Give each new znode this ACL, or else its parent's, so that secrets stay protected."""
    new = {edit.path: parent_of(edit.path) for edit in plan.edits if edit.before is None}
    old_parents = sorted({*new.values()} - new.keys())
    acls = {} if acl else await results_of(partial(_inheritable, zk), old_parents)
    for path, parent in new.items():
        acls[path] = acl or acls[parent]
    edits = [attrs.evolve(e, acl=None if e.before else acls[e.path]) for e in plan.edits]
    return attrs.evolve(plan, edits=edits)


async def _inheritable(zk: Client, path: str) -> Sequence[Acl]:
    acl, _stat = await zk.get_acls(path)
    if any(map(is_masked, acl)):
        raise PublishError(
            f"new znodes get the ACL of {path}, whose password hashes you may not read: log in as a"
            " user with the ADMIN permission on it, or name an ACL with --acl"
        )
    return acl


def _ancestors(path: str) -> Iterator[str]:
    while path != "/":
        path = parent_of(path)
        yield path
