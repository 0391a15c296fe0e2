"""What ACLs and grants say about who may read a configuration."""

from collections.abc import Iterable, Mapping, Sequence

from coord.base.parallel import results_of
from coord.base.wire.numbers import ACCESS
from coord.client import Acl, Client, NoAuth, NoNode, Permission
from coord.core.state.genesis import CLOSED, OPEN
from coord.programs.publishing.advertised import advertised


def is_public(acl: Iterable[Acl], permission: Permission = Permission.READ) -> bool:
    """Whether an ACL gives everybody a permission."""
    return any(each.id.scheme == "world" and each.perms & permission for each in acl)


async def closed_among(
    zk: Client, acls: Mapping[str, Sequence[Acl] | None], *, with_deleted: bool = True
) -> set[str]:
    """Return the paths that not everybody may read. An ACL that is None is read from the znode."""

    async def is_closed(path: str) -> bool:
        try:
            return not is_public(acls[path] or (await zk.get_acls(path))[0])
        except NoAuth:
            return True
        except NoNode:
            return with_deleted

    return {path for path, closed in (await results_of(is_closed, acls)).items() if closed}


async def access_mode(zk: Client) -> str:
    """Return the access mode: open, warn or closed. ZooKeeper and older replicas count as open."""
    return await advertised(zk, ACCESS) or OPEN


async def secrets_among(zk: Client, paths: Iterable[str], *, with_deleted: bool = True) -> set[str]:
    """Return the paths to treat as secret: those whose ACL does not let everybody read.

    If grants are enforced, return all paths, because only a super user can ask whether one is
    public.
    """
    if await access_mode(zk) == CLOSED:
        return set(paths)
    return await closed_among(zk, dict.fromkeys(paths), with_deleted=with_deleted)
