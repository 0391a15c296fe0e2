"""Finds the old ensemble's digest algorithm, and sets it in the new ensemble.

ZooKeeper does not report its algorithm. But it replaces the scheme `auth` in an ACL with the hash
of the client's password. So a client with a throwaway password creates one ephemeral znode and
reads its ACL. The znode is below /zookeeper, where it changes no Stat that is copied.
"""

from collections.abc import Collection
from secrets import token_hex
from typing import Final

import trio

from coord.base.wire.requests import ReconfigRequest
from coord.client import Acl, Client, ClientConfig, Id, Permission, ZooKeeperError, connect
from coord.core.state.passwords import ALGORITHMS, Algorithms, algorithms_of, guessed
from coord.programs.admin_requests import alter

PROBED_S: Final = 10.0
ATTEMPTS: Final = 150
ASK_AGAIN_S: Final = 0.2
"""The pause while another change of the new ensemble is in progress."""


async def probed_algorithms(source: ClientConfig) -> Algorithms | None:
    """Return an ensemble's algorithms, or None if it refuses the probe.

    Raises ValueError for an algorithm that coord lacks.
    """
    user = f"coord-migrate-{token_hex(8)}"
    credential = f"{user}:{token_hex(16)}".encode()
    path = f"/zookeeper/{user}"
    try:
        with trio.fail_after(PROBED_S):
            async with connect(source) as zk:  # a separate session: a refused password would end it
                await zk.add_auth("digest", credential)
                await zk.create(path, b"", [Acl(Permission.ALL, Id("auth", ""))], ephemeral=True)
                acl, _ = await zk.get_acls(path)
    except ZooKeeperError, trio.TooSlowError:
        return None
    found = tuple(name for entry in acl for name in algorithms_of(credential, entry.id.id or ""))
    if not found:
        raise ValueError(
            "the old ensemble hashes passwords with an algorithm that coord lacks, so no password"
            f" would match its ACLs: its digestAlg must be one of {', '.join(ALGORITHMS)}"
        )
    return found


async def hash_alike(target: Client, probed: Algorithms | None, sizes: Collection[int]) -> str:
    """Make the new ensemble accept the old one's passwords. Describe the change, or return "".

    If the probe failed, the `sizes` of the hashes in the ACLs decide. Raises ValueError.
    """
    nothing = ReconfigRequest(None, None, None, -1)
    now = (await alter(target, nothing, is_trial=True)).digest_algorithms
    wanted = probed or guessed(sizes)
    if set(wanted) <= set(now):
        return ""
    if probed is None:
        wanted = tuple(dict.fromkeys((*now, *wanted)))
    request = ReconfigRequest(f"digest_algorithm={','.join(wanted)}", None, None, -1)
    for _ in range(ATTEMPTS):
        reply = await alter(target, request)
        if not reply.is_busy:
            break
        await trio.sleep(ASK_AGAIN_S)
    names = " and ".join(wanted)
    if reply.refusal:
        raise ValueError(
            f"the old ensemble's passwords need {names}, and the new ensemble refuses that"
            " algorithm:"
            f" {reply.refusal if reply.is_busy else 'upgrade every replica of it first'}"
        )
    reason = "as the old one does" if probed else "because the old one's ACLs hold such hashes"
    return f"the new ensemble now hashes passwords with {names}, {reason}"
