"""Where a client connects if the program names no servers: its environment, else `coord dev`.

A guess must never reach other servers. A cron job that lacks COORD_HOSTS would otherwise take its
lock at the machine's ZooKeeper, without the chroot of the other contenders.
"""

import os
from contextlib import suppress
from typing import Final

import attrs
import trio

from coord.base.frozen import frozen
from coord.base.lazy import lazy_pattern
from coord.base.text.env_file import env_file_in
from coord.client._base.client_config import (
    ClientConfig,
    Hosts,
    Overrides,
    hosts_variable,
    overridden,
)
from coord.client._base.errors import Away
from coord.client._base.runtime.spawning import spawn
from coord.client._connection.unread_hosts import UnreadHosts, config_of_env_file

DEV_ADDRESSES: Final = tuple(("127.0.0.1", port) for port in (2181, 2182, 2183))
ANSWER_SECONDS: Final = 5.0
MEMBER_SECONDS: Final = 0.5
"""How long to wait for the other members, once a replica of `coord dev` has named them."""
_DEV_LINE: Final = b"\nzk_coord_dev\t1\n"
_MEMBER: Final = lazy_pattern(rb"\nzk_coord_client_\d+\t([\d.]+):(\d{1,5})\b")
_ANSWER_MAX: Final = 1 << 16

Addresses = tuple[tuple[str, int], ...]


@frozen
class GuessedHosts(Hosts):
    """The addresses of `coord dev`, which the program did not name. See `demand_dev`."""


def config_of(
    hosts: str | ClientConfig | None, overrides: Overrides, caller: str = "connect"
) -> ClientConfig:
    """Return the settings that the arguments of the function `caller` stand for."""
    if hosts is not None:
        config = ClientConfig.of(hosts)
    elif env_file_in(os.environ):
        config = config_of_env_file(overrides)
    elif hosts_variable(os.environ):
        config = ClientConfig.from_env()
    else:
        guess = GuessedHosts(DEV_ADDRESSES, "")
        config = ClientConfig.from_env({**os.environ, "COORD_HOSTS": str(guess)})
        config = attrs.evolve(config, hosts=guess)
    return overridden(config, overrides, caller)


async def confirmed(config: ClientConfig) -> ClientConfig:
    """Return the settings for a connection that begins now. Raises ClientConfigError and Away."""
    if isinstance(config.hosts, GuessedHosts):
        await demand_dev(config.hosts)
    return config.hosts.read(config) if isinstance(config.hosts, UnreadHosts) else config


async def demand_dev(hosts: GuessedHosts) -> None:
    """Raise Away unless `coord dev`, and nothing else, answers at the guessed addresses."""
    answers = await who_answers(hosts.addresses)
    way = 'set COORD_HOSTS, or name the servers, as in connect("host:2181")'
    if others := tuple(address for address, is_dev in sorted(answers.items()) if not is_dev):
        raise Away(
            f"COORD_HOSTS is not set, and the server at {Hosts(others, '')} is not `coord dev`:"
            f" {way}"
        )
    if not answers:
        raise Away(
            f"COORD_HOSTS is not set, and no `coord dev` answers at {hosts}: start `coord dev`,"
            f" {way}"
        )


async def dev_answers(addresses: Addresses = DEV_ADDRESSES) -> bool:
    """Whether a replica of `coord dev` answers at one of the addresses, and nothing else at any."""
    answers = await who_answers(addresses)
    return bool(answers) and all(answers.values())


async def who_answers(addresses: Addresses) -> dict[tuple[str, int], bool]:
    """Return for each address at which something listens whether that is `coord dev`.

    A paused replica is silent. It counts as `coord dev` if another replica names it as a member.
    """
    silent = set(addresses)
    answers: dict[tuple[str, int], bool] = {}
    members: set[tuple[str, int]] = set()

    async def ask(address: tuple[str, int]) -> None:
        with suppress(OSError):
            told = await _tell(await trio.open_tcp_stream(*address))
            answers[address] = _DEV_LINE in told
            if answers[address]:
                members.update((host.decode(), int(port)) for host, port in _MEMBER.findall(told))
        silent.remove(address)
        if silent <= members:
            patience.deadline = min(patience.deadline, trio.current_time() + MEMBER_SECONDS)

    with trio.move_on_after(ANSWER_SECONDS) as patience:
        async with trio.open_nursery() as nursery:
            for address in addresses:
                spawn(nursery, ask, address)
    return answers | {address: address in members for address in silent}


async def _tell(stream: trio.abc.Stream) -> bytes:
    """Send `tell`, which every replica answers. ZooKeeper closes the connection."""
    told = b""
    async with stream:
        with suppress(trio.BrokenResourceError):
            await stream.send_all(b"tell\n")
            while len(told) < _ANSWER_MAX and (piece := await stream.receive_some()):
                told += piece
    return told
