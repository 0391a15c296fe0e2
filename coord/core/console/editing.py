"""Decides who may edit in the console, from where, and which writes an edit consists of.

Rules:
1. Only the users in `console_editors` edit. They write as clients do: grants, ACLs, quotas and
   the audit log apply.
2. Another site cannot post. A post must be JSON, so a browser sends a CORS preflight, which fails.
   The Origin must be the console's. For posts and for reads, the Host must be an IP address or a
   configured name, because a hostile site can point its own name at the replica (DNS rebinding).
3. An edit is refused unless the znode still has the revision (its zxids) that its user saw. A
   version alone could recur after a delete. The write itself then checks the version.
4. An edit whose result is there already succeeds without a write. The user, or the browser itself,
   repeats an edit whose reply was lost.
"""

import ipaddress
from hashlib import sha256
from typing import Final
from urllib.parse import urlsplit

import attrs

from coord.base.wire.numbers import Permission
from coord.base.wire.records import StatRecord
from coord.core.console.answers import NotShownError
from coord.core.console.tree import VisibleTree, first_names, revision_of, text_of
from coord.core.state import record as znode
from coord.core.state.access import TO_WRITE, ancestors_of
from coord.core.state.passwords import algorithms_of
from coord.core.state.paths import ROOT, child_of, parent_of
from coord.core.state.permissions import permits
from coord.core.status.admin_pages import JSON, AdminRequest

DELETED_MAX: Final = 1000
"""The most znodes in one delete, which is one transaction. Reading them blocks for a few ms."""
CREATED_MAX: Final = 20
CHANGED: Final = (
    "somebody has changed {} meanwhile, so nothing was written. Look at the change, and try again"
)
DELETED: Final = "somebody has deleted {} meanwhile, so nothing was written. Create it again"


@attrs.frozen
class EditingRules:
    """A replica's configuration for editing."""

    editors: tuple[str, ...] = ()
    hosts: frozenset[str] = frozenset()
    """The replica's own names, in lower case."""
    proxies: frozenset[str] = frozenset()
    """`console_hosts`, in lower case. A proxy may replace the Host, so its Origin may differ."""

    @property
    def is_open(self) -> bool:
        """Whether any name and password may edit. The page then asks for none."""
        return any(each.removeprefix("digest:") == "*" for each in self.editors)

    def is_editor(self, authorization: bytes, user: str = "") -> bool:
        """Whether the Authorization header belongs to someone who may edit in the console.

        user: the user as whom the header has already been authenticated, if any. As in an ACL, such
        a user matches an entry of `editors` by name alone. Any other login must match an entry's
        password hash.
        """
        scheme, _, credential = authorization.partition(b" ")
        if scheme != b"digest" or b":" not in credential[1:]:
            return False
        digests = [each.removeprefix("digest:") for each in self.editors]
        if user and any(each.partition(":")[0] == user for each in digests):
            return True
        return any(each == "*" or algorithms_of(credential, each) for each in digests)

    def admit(self, request: AdminRequest, user: str = "") -> None:
        """Raise NotShownError unless a POST is JSON, same-origin, and sent by an editor."""
        if request.content_type.partition(";")[0].strip().lower() != JSON:
            raise NotShownError(
                415, f"the Content-Type must be {JSON}, not {request.content_type[:80]!r}"
            )
        self.admit_host(request)
        origin = request.origin
        is_proxied = _host_of(origin) in self.proxies
        if origin and origin.partition("://")[2] != request.host and not is_proxied:
            raise NotShownError(
                403,
                "the request comes from another site, so it is refused. If that site is a proxy"
                " of the console, add its name to console_hosts",
            )
        if not self.is_editor(request.authorization, user):
            raise NotShownError(
                401,
                "editing needs a login: sign in as a user listed in console_editors, with the"
                " right password",
            )

    def admit_host(self, request: AdminRequest) -> None:
        """Raise NotShownError if a request comes under a foreign name (rule 2)."""
        if not self.is_own(request.host):
            name = _host_of(f"//{request.host}") or request.host
            raise NotShownError(
                403,
                f"to use the console under the name {name}, add it to console_hosts in the"
                " replica's configuration file",
            )

    def is_own(self, header: str) -> bool:
        """Whether a Host header names this replica. A request without one is from no browser."""
        host = _host_of(f"//{header}")
        try:
            ipaddress.ip_address(host)
        except ValueError:
            known = {"localhost", *self.hosts, *self.proxies}
            return not header or host in known or host.removesuffix(".") in known
        return True


def _host_of(url: str) -> str:
    try:
        return urlsplit(url).hostname or ""
    except ValueError:
        return ""


def permitted_edits(tree: VisibleTree, path: bytes) -> list[str]:
    """Name the edits of a path that grants and ACLs allow, so that the page offers no others."""

    def allows(acl_path: bytes, permission: Permission) -> bool:
        record = tree.store.get(acl_path)
        if record is None:
            return False
        return permits(znode.acl_of(record), tree.identities, int(permission))

    if tree.visitor is not None and not tree.visitor.may(path, TO_WRITE):
        return []
    record = tree.store.get(path)
    if record is None:
        above = [each for each in (ROOT, *ancestors_of(path)) if tree.store.get(each) is not None]
        return ["create"] if above and allows(above[-1], Permission.CREATE) else []
    is_ephemeral = record[znode.KIND_AT] == znode.NodeKind.EPHEMERAL
    edits = {
        "set": allows(path, Permission.WRITE),
        "add_child": not is_ephemeral and allows(path, Permission.CREATE),
        "delete": not _is_the_ensembles(path) and allows(parent_of(path), Permission.DELETE),
    }
    return [name for name, is_allowed in edits.items() if is_allowed]


def _is_the_ensembles(path: bytes) -> bool:
    return path == ROOT or (path + b"/").startswith(b"/zookeeper/")


def unchanged(tree: VisibleTree, path: bytes, seen: str) -> bytes | None:
    """Return a znode's record if it still has the revision `seen`; "" stands for no znode."""
    record = None if tree.store.get(path) is None else tree.record(path)
    if ("" if record is None else revision_of(record)) != seen:
        raise NotShownError(409, (CHANGED if record else DELETED).format(text_of(path)))
    return record


def version_with(tree: VisibleTree, path: bytes, data: bytes) -> int | None:
    """Return a znode's version if it has these data already (rule 4); else None."""
    record = tree.readable(path)
    return znode.stat_of(record).version if record and znode.data_of(record) == data else None


def missing(tree: VisibleTree, path: bytes) -> tuple[list[bytes], bytes]:
    """Return the znodes to create for a path, parents first, and the ACL that they inherit.

    ZooKeeper's clients leave a new znode open to all. That would expose one in a protected subtree.
    If the existing ancestor is outside the user's grants, its ACL is not copied to the new znodes,
    because that would reveal the ACL to the user.
    """
    paths: list[bytes] = []
    while tree.store.get(path) is None:
        if len(paths) == CREATED_MAX:
            raise NotShownError(
                413, f"the console creates up to {CREATED_MAX} znodes at once: use `coord put`"
            )
        paths.append(path)
        path = path.rpartition(b"/")[0] or ROOT
    if not paths:
        raise NotShownError(409, f"{text_of(path)} exists already: edit it, or choose another name")
    return paths[::-1], znode.acl_of(tree.record(path)) if tree.is_granted(path) else znode.OPEN_ACL


def subtree(tree: VisibleTree, top: bytes) -> dict[bytes, StatRecord]:
    """Return the znodes that a delete would remove, parents first."""
    if _is_the_ensembles(top):
        raise NotShownError(
            400,
            f"{text_of(top)} belongs to the ensemble itself, and cannot be deleted: choose another"
            " znode",
        )
    found = {}
    waiting = [top]
    while waiting:
        path = waiting.pop()
        record = tree.record(path)
        found[path] = znode.stat_of(record)
        if len(found) + len(waiting) + znode.children_of(record) > DELETED_MAX:
            raise NotShownError(
                413,
                f"{text_of(top)} has more than the {DELETED_MAX:,} znodes that the console deletes"
                " at once: use `coord rm --recursive`",
            )
        if znode.children_of(record):
            waiting += [child_of(path, name) for name in first_names(tree.store, path)[0][::-1]]
    return found


def revision_of_all(znodes: dict[bytes, StatRecord]) -> str:
    """Return a hash that differs after any of these znodes is set, created or deleted."""
    told = [(path, stat.czxid, stat.mzxid) for path, stat in znodes.items()]
    return sha256(ascii(told).encode()).hexdigest()
