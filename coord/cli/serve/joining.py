"""Lets a new replica ask the ensemble that it joins for the members, over a client connection."""

import logging
from typing import Final

import attrs
import trio

from coord import client
from coord.base.wire.address import Address
from coord.base.wire.requests import MemberTold, ReconfigRequest
from coord.cli.connecting import said_by, shown, tls_of_file
from coord.programs.admin_requests import alter
from coord.server.config import Config, ReplicaConfig
from coord.server.main import StartError

LOG = logging.getLogger("coord.cli.joining")
ASK_AGAIN_S: Final = 1.0
PATIENCE_S: Final = 5.0
_NO_CHANGE: Final = ReconfigRequest(None, None, None, -1)


async def joined(config: Config) -> Config:
    """Return the configuration with all members added. Retries until the ensemble answers."""
    told = ""
    while True:
        try:
            hosts = await _hosts(config)
            with trio.fail_after(PATIENCE_S):
                async with client.connect(hosts) as zk:
                    members = (await alter(zk, _NO_CHANGE, is_trial=True)).after.members or ()
        except client.ClientConfigError as error:
            raise StartError(
                f"join: {error}; correct the key `join` or the option --join"
            ) from None
        except (client.ZooKeeperError, trio.TooSlowError, OSError) as error:
            reason = str(error) or f"no answer within {PATIENCE_S:g} s"
            if reason != told:
                text = (
                    "no server of the ensemble to join has listed its members yet: %s: %s. This"
                    " replica keeps asking; if that lasts, check the addresses in `join`, and that"
                    " those servers run"
                )
                LOG.warning(text, shown(config.join), reason, extra={"replica": config.id})
                told = reason
            await trio.sleep(ASK_AGAIN_S)
        else:
            return _with(config, members)


def _with(config: Config, members: tuple[MemberTold, ...]) -> Config:
    own = config.own
    if config.id not in {member.id for member in members}:
        LOG.warning(
            "this replica is not a member yet. Add it: coord member add %d %s %s%s",
            *(config.id, own.peer, own.client or "CLIENT_ADDRESS"),
            f" --site {own.site}" if own.site else "",
            extra={"replica": config.id},
        )
    others = [
        ReplicaConfig(
            member.id,
            Address.parse(member.peer_address),
            Address.parse(member.client_address) if member.client_address else None,
            "observer" if member.role == "observer" else "voter",
        )
        for member in members
        if member.id != config.id
    ]
    return attrs.evolve(config, replicas=tuple(sorted([*others, own], key=lambda each: each.id)))


async def _hosts(config: Config) -> client.ClientConfig:
    """Return the client settings for `join`. Use the replica's TLS files if the port needs TLS."""
    asked = client.ClientConfig.of(config.join)
    tls = tls_of_file(config)
    if tls is None or asked.tls is not None:
        return asked
    if config.listen is not None:  # The others may have a plain port too: test for that.
        for place in asked.hosts.addresses:
            said = await trio.to_thread.run_sync(said_by, Address(*place), None)
            if said is not None and said.raw:
                return asked
    return attrs.evolve(asked, tls=tls)
