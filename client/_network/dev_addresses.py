"""Where a client connects if the program names no servers: COORD_HOSTS, else `coord dev`.

A guess must never reach other servers. A cron job that lacks COORD_HOSTS would otherwise take its
lock at the machine's ZooKeeper, without the chroot of the other contenders.
"""

import os
from contextlib import suppress
from typing import Final

import attrs
import trio

from coord.client.config import ClientConfig, Hosts, Overrides, hosts_variable, overridden
from coord.client.errors import Away
from coord.frozen import frozen

DEV_ADDRESSES: Final = tuple(("127.0.0.1", port) for port in (2181, 2182, 2183))
ANSWER_SECONDS: Final = 5.0
_DEV_LINE: Final = b"\nzk_coord_dev\t1\n"
_ANSWER_MAX: Final = 1 << 16

Addresses = tuple[tuple[str, int], ...]


@frozen
class GuessedHosts(Hosts):
    """The addresses of `coord dev`, which the program did not name. See `demand_dev`."""


def config_of(hosts: str | ClientConfig | None, overrides: Overrides) -> ClientConfig:
    """Return the settings that the arguments of `connect` stand for."""
    if hosts is not None:
        config = ClientConfig.of(hosts)
    elif hosts_variable(os.environ):
        config = ClientConfig.from_env()
    else:
        guess = GuessedHosts(DEV_ADDRESSES, "")
        config = ClientConfig.from_env({**os.environ, "COORD_HOSTS": str(guess)})
        config = attrs.evolve(config, hosts=guess)
    return overridden(config, overrides)


async def demand_dev(hosts: GuessedHosts) -> None:
    """Raise Away unless `coord dev`, and nothing else, answers at the guessed addresses."""
    answers = await _ask(hosts.addresses)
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
    answers = await _ask(addresses)
    return bool(answers) and all(answers.values())


async def _ask(addresses: Addresses) -> dict[tuple[str, int], bool]:
    """Return for each address at which something listens whether that is `coord dev`."""
    answers = dict.fromkeys(addresses, False)

    async def ask(address: tuple[str, int]) -> None:
        try:
            stream = await trio.open_tcp_stream(*address)
        except OSError:
            del answers[address]
        else:
            answers[address] = await _is_dev(stream)

    with trio.move_on_after(ANSWER_SECONDS):
        async with trio.open_nursery() as nursery:
            for address in addresses:
                nursery.start_soon(ask, address)
    return answers


async def _is_dev(stream: trio.abc.Stream) -> bool:
    """Send `tell`, which every replica answers. ZooKeeper closes the connection."""
    told = b""
    async with stream:
        with suppress(trio.BrokenResourceError):
            await stream.send_all(b"tell\n")
            while len(told) < _ANSWER_MAX and (piece := await stream.receive_some()):
                told += piece
    return _DEV_LINE in told
