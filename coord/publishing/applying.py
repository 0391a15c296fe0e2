"""`coord config apply`: plans the writes that bring a subtree into line with a folder of files."""

from collections.abc import Iterator, Mapping, Sequence
from hashlib import sha256

import attrs

from coord.client import Acl, Client
from coord.client.typed import from_json
from coord.client.znodes import parent_of, writing
from coord.frozen import frozen
from coord.publishing.edits import PublishError, ZnodeEdit
from coord.publishing.folder import LocalZnode
from coord.publishing.subtree import LiveSubtree
from coord.wire.frames import FRAME_BYTES_MAX


@frozen
class ApplyPlan:
    """What `coord config apply` would do."""

    edits: list[ZnodeEdit]
    """Parents are created first and deleted last."""
    kept: list[str]
    """The znodes, and the data of znodes, that stay although the folder does not have them."""

    @property
    def fingerprint(self) -> str:
        """A hash of the edits, and of the state of the znodes that they change."""
        told = [(e.path, e.before and writing(e.before.stat), e.after) for e in self.edits]
        return sha256(ascii(told).encode()).hexdigest()[:12]


def plan_apply(local: Mapping[str, LocalZnode], live: LiveSubtree, *, deletes: bool) -> ApplyPlan:
    """Compare a folder with a subtree; raises PublishError."""
    edits, kept = [], []
    for path, wanted in sorted(local.items()):
        if path in live.left_alone:
            raise PublishError(
                f"{wanted.place} stands for {path}, which is {live.left_alone[path]}"
            )
        found = live.znodes.get(path)
        if found is not None and found.data and wanted.data is None and not deletes:
            kept.append(f"the data of {path}")
        elif found is None or found.data != (wanted.data or b""):
            edits.append(ZnodeEdit(path, found, wanted.data or b""))
    needed = {above for path in live.left_alone for above in _ancestors(path)}
    for path, found in reversed(live.znodes.items()):
        if path not in local:
            if deletes and path not in needed:
                edits.append(ZnodeEdit(path, found, None))
            else:
                kept.append(path)
    return ApplyPlan(edits, sorted(kept))


def require_publishable(
    plan: ApplyPlan, local: Mapping[str, LocalZnode], *, checks_json: bool
) -> None:
    """Raise PublishError for a file that is too long, or is named *.json and is no JSON."""
    for edit in plan.edits:
        file = local.get(edit.path)
        if file is None or file.data is None:
            continue
        if edit.request_bytes > FRAME_BYTES_MAX:
            raise PublishError(
                f"{file.file} has {len(file.data):,} bytes; a znode holds a little less than 1 MiB"
            )
        if checks_json and file.file.suffix.lower() == ".json":
            try:
                from_json(file.data)
            except (ValueError, RecursionError) as error:
                raise PublishError(
                    f"{file.file} is no JSON: {error}. --no-check takes it as it is"
                ) from None


async def with_parents(zk: Client, plan: ApplyPlan, root: str) -> ApplyPlan:
    """Return a plan that also creates the missing ancestors of the root."""
    missing = [each for each in _ancestors(root) if await zk.exists(each) is None]
    if "/" in missing:
        raise PublishError("the chroot of --hosts does not exist: create it first")
    parents = [ZnodeEdit(path, None, b"") for path in reversed(missing)]
    return attrs.evolve(plan, edits=parents + plan.edits)


async def with_acls(zk: Client, plan: ApplyPlan, acl: Sequence[Acl] | None) -> ApplyPlan:
    """Give each new znode this ACL, or else its parent's, so that secrets stay protected."""
    acls: dict[str, Sequence[Acl]] = {}
    edits = []
    for edit in plan.edits:
        if edit.before is None:
            parent = parent_of(edit.path)
            if parent not in acls:
                acls[parent] = acl or await _inheritable(zk, parent)
            acls[edit.path] = acls[parent]
        edits.append(attrs.evolve(edit, acl=None if edit.before else acls[edit.path]))
    return attrs.evolve(plan, edits=edits)


async def _inheritable(zk: Client, path: str) -> Sequence[Acl]:
    acl, _stat = await zk.get_acls(path)
    if any(each.id.scheme == "digest" and (each.id.id or "").endswith(":x") for each in acl):
        raise PublishError(
            f"new znodes get the ACL of {path}, which only its admins may read in full: log in as"
            " one, or name an ACL with --acl"
        )
    return acl


def _ancestors(path: str) -> Iterator[str]:
    while path != "/":
        path = parent_of(path)
        yield path
