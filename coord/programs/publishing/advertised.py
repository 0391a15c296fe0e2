"""Reads the settings that a replica advertises among its abilities."""

from coord.base.wire.numbers import OpCode
from coord.client import Client, NoAuth, NoNode
from coord.client._session.abilities import ASK_ABILITIES


async def advertised(zk: Client, prefix: str) -> str:
    """Return the value after a prefix such as "access="; "" if the server does not tell one."""
    try:
        reply = await zk._calls.read(OpCode.GET_DATA, ASK_ABILITIES)  # noqa: SLF001 - no chroot
    except NoNode, NoAuth:
        return ""
    words = (reply.data or b"").decode(errors="replace").split()
    return next((each.removeprefix(prefix) for each in words if each.startswith(prefix)), "")
