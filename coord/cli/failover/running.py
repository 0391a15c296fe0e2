"""What the commands of all sidecars share: their options, and their process."""

import signal
import sys
from collections.abc import Callable
from functools import partial
from importlib.util import find_spec
from typing import Any, NoReturn

import click
import trio

from coord.base.host.clock import boottime
from coord.base.host.installer import install_command
from coord.cli.connecting import client_config, demand_dev_if_guessed, hosts_option, no_answer
from coord.cli.options import duration_option, parsed, path_argument
from coord.cli.output import REFUSED, UNAVAILABLE, WRONG, explained, give_up, warn
from coord.cli.server_errors import refusal_text
from coord.client import ClientConfig, ZooKeeperError, connect
from coord.programs.failover.driver import Driver, address_of
from coord.programs.failover.rules import timing
from coord.programs.failover.rules.memory import Memory
from coord.programs.failover.rules.state import Report
from coord.programs.failover.sidecar import Sidecar, this_host
from coord.programs.failover.znodes import RefusedError


def word(text: str) -> str:
    """Return a copy's name. Raises ValueError."""
    if text.split() != [text] or not text.isprintable():
        raise ValueError(f"{text!r} is not a name: write one word, such as 10.0.0.1:6379")
    return text


def address(text: str) -> str:
    """Return a copy's name that is also its address. Raises ValueError."""
    address_of(word(text))
    return text


def sidecar_options(*, is_address: bool) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Return the decorator that adds --hosts, --data, --timeout and PATH."""
    data_option = click.option(
        "--data",
        metavar="IP:PORT" if is_address else "NAME",
        required=True,
        callback=parsed(address if is_address else word),
        help="This copy's address, at which the other copies reach it."
        if is_address
        else "This copy's unique name, such as its address.",
    )
    timeout_option = duration_option(
        "--timeout", default="10s", help="The session timeout; all times follow from it."
    )
    path = path_argument(is_written=True)
    return lambda command: hosts_option(data_option(timeout_option(path(command))))


def demand_extra(extra: str, package: str) -> None:
    """Exit with 1 unless a driver's library is installed."""
    if find_spec(package) is None:
        give_up(
            f"this command needs the extra `{extra}`, whose package {package} is not installed."
            f" Run: {install_command(f'coord[{extra}]')}",
            REFUSED,
        )


def config_of(hosts: str) -> ClientConfig:
    """Return the client's settings, or exit with 2."""
    with explained({ValueError: (WRONG, str)}):
        return client_config(hosts)


def first_memory(
    name: str,
    timeout: float,
    *,
    has_position: bool = True,
    has_follow: bool = True,
    voters: tuple[str, ...] | None = None,
) -> Memory:
    """Return the memory of a sidecar that starts now. Only a `VotingDriver` has `voters`."""
    if timeout < timing.TIMEOUT_MIN_S:
        raise click.UsageError(f"--timeout must be {timing.TIMEOUT_MIN_S}s or more.")
    return Memory(
        name=name,
        timeout=timeout,
        has_position=has_position,
        has_follow=has_follow,
        can_vote=voters is not None,
        trusted_until=boottime() + timing.FIRST_TRUST * timeout,
        report=Report(host=this_host(), voters=tuple(sorted(voters or ()))),
    )


def run_sidecar(hosts: str, path: str, memory: Memory, driver: Driver) -> NoReturn:
    """Run a sidecar until a signal comes, and exit."""
    if path == "/":
        raise click.UsageError("PATH must be below /, such as /redis/primary.")
    config = config_of(hosts)

    async def work() -> int:
        await demand_dev_if_guessed(hosts)
        with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as signals:
            # The rules rely on these settings, whatever the environment says.
            async with connect(
                config,
                wait=False,
                session_timeout=memory.timeout,
                release_on_crash=False,
                prove="sync",
                when_away="wait",
                read_only=False,
            ) as zk:
                return await Sidecar(zk, path, memory, driver, warn, boottime).run(signals)

    with explained(
        {
            RefusedError: (REFUSED, str),
            ZooKeeperError: (REFUSED, partial(refusal_text, path=path)),
            trio.TooSlowError: (UNAVAILABLE, partial(no_answer, hosts)),
            ValueError: (WRONG, str),
        }
    ):
        number = trio.run(work)
    sys.exit(128 + number)
