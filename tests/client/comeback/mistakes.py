"""An operator's mistakes, such as revoking a grant, each as a `with` block.

The end of the block undoes the mistake, but brings no deleted znodes back.
"""

from contextlib import asynccontextmanager, suppress

from coord import client
from coord.base.wire.numbers import UserAction
from coord.base.wire.requests import ChangeUserRequest
from coord.cli.ensemble.reconfiguration import ReconfigClient
from coord.cli.ensemble.user_requests import UsersClient
from coord.core.state.passwords import SALT_BYTES, digest_id, proof_of, salted

SHOP = ["digest:shop:hush"]
CHROOT = "/shop/app"
CLOSED = [client.Acl(client.Permission.ALL, client.Id("ip", "192.0.2.1"))]


async def change_user(root, action, *, read="", write="", password="hush"):
    hashed = salted(proof_of(f"shop:{password}".encode()), bytes(SALT_BYTES))
    request = ChangeUserRequest(action, "shop", hashed, read, write)
    await UsersClient(ReconfigClient(root)).change(request)


async def set_acls(root, path, acl):
    with suppress(client.NoNode):
        for name in await root.get_children(path):
            await set_acls(root, f"{path}/{name}", acl)
        await root.set_acls(path, acl)


@asynccontextmanager
async def dropped_password(_servers, root):
    await change_user(root, UserAction.ADD_PASSWORD, password="new")
    await change_user(root, UserAction.DROP_OLD_PASSWORDS)
    yield
    await change_user(root, UserAction.ADD_PASSWORD)


@asynccontextmanager
async def removed_user(_servers, root):
    await change_user(root, UserAction.REMOVE)
    yield
    await change_user(root, UserAction.ADD, write="/shop")


@asynccontextmanager
async def revoked_grant(_servers, root):
    await change_user(root, UserAction.REVOKE, read="/shop")
    yield
    await change_user(root, UserAction.GRANT, write="/shop")


@asynccontextmanager
async def revoked_writing(_servers, root):
    await change_user(root, UserAction.GRANT, read="/")
    await change_user(root, UserAction.REVOKE, write="/shop")
    yield
    await change_user(root, UserAction.GRANT, write="/shop")


@asynccontextmanager
async def closed_acls(_servers, root):
    await set_acls(root, "/shop", CLOSED)
    yield
    await set_acls(root, "/shop", client.OPEN_ACL)


@asynccontextmanager
async def deleted_subtree(_servers, root):
    for name in await root.get_children("/shop"):
        with suppress(client.NotEmpty, client.NoNode):  # the parts create their znodes again
            await root.delete(f"/shop/{name}", recursive=True)
    yield


@asynccontextmanager
async def full_quota(servers, root):
    await root.put("/zookeeper/quota/shop/zookeeper_limits", b"countHardLimit=1")
    await root.put("/zookeeper/quota/shop/zookeeper_stats", b"")
    async with deleted_subtree(servers, root):
        yield
    await root.delete("/zookeeper/quota/shop", recursive=True)


@asynccontextmanager
async def stopped_replicas(servers, _root):
    servers.stop(1)
    yield
    servers.start(1)


@asynccontextmanager
async def removed_chroot(_servers, root):
    while True:
        with suppress(client.NotEmpty):  # the parts create their znodes again
            await root.delete(CHROOT, recursive=True)
            break
    yield


@asynccontextmanager
async def changed_super_password(servers, root):
    await ReconfigClient(root).change(f"super_digest={digest_id(b'super:new')}")
    await servers.restart(1)  # the connection that made the change has kept its rights
    yield
    async with servers.connect(auth=["digest:super:new"]) as new:
        await ReconfigClient(new).change(f"super_digest={digest_id(b'super:secret')}")


MISTAKES = (
    dropped_password,
    removed_user,
    revoked_grant,
    revoked_writing,
    closed_acls,
    deleted_subtree,
    full_quota,
    stopped_replicas,
)
