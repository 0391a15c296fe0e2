"""`coord serve CONFIG.toml`: one replica in the foreground."""

import logging
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import attrs
import click
import trio

from coord.cli.hangups import Hangups
from coord.cli.servers import shown
from coord.cli.stderr import log_options, logging_to_stderr
from coord.cli.version import outdated
from coord.config import Config, ConfigError, load
from coord.pem import read_anew
from coord.tasks.faults import described

LOG = logging.getLogger(__name__)
STOPPED: Final = 1
"""Exit status of a replica that had to stop."""
UNUSABLE: Final = 2
"""Exit status of one that could not start with what it was given."""


@click.command()
@click.argument("config", type=click.Path(path_type=Path))
@click.option("--join", metavar="HOSTS", default="", help="the same as the key `join`")
@log_options
def serve(config: Path, join: str, log_level: str, log_format: str) -> None:
    """Run one replica until SIGTERM or SIGINT, or until its terminal hangs up.

    A leader hands over first; a second signal ends it without. After logrotate's SIGHUP the
    replica opens its log file and its certificates anew, and serves on.

    With --join CONFIG names this replica alone: it asks a running ensemble who the others are.

    Exit status: 0 after an orderly end, 2 for a configuration or a data folder that cannot be
    used, 1 when the replica had to stop (a failed disk, damage that cannot be repaired).
    """
    hangups: Hangups = click.get_current_context().obj
    hangups.pass_on(read_anew)
    with logging_to_stderr(log_level, log_format):
        status = _serve(config, join)
    sys.exit(status)


def _serve(path: Path, join: str) -> int:
    """Run the replica to its end, say why it ended if it was not told to; the exit status."""
    try:
        config = joining(load(path), join)
    except ConfigError as error:
        for fault in error.faults:
            LOG.critical("%s: %s", path, fault)
        return UNUSABLE
    if modules := outdated():
        LOG.warning("not compiled from the present sources, install again: %s", ", ".join(modules))
    from coord.server import run

    try:
        trio.run(run, config, _joined)
    except Exception as error:
        LOG.debug("the replica ended", exc_info=error)
        status, lines = reasons(error)
        for line in lines:
            LOG.critical("%s", line)
        return status
    return 0


def joining(config: Config, hosts: str) -> Config:
    """Return the configuration of one who joins, if it is told so outside of its file."""
    if hosts and not config.join:
        LOG.warning(
            'write join = "%s" into the file, too: started without it and with an empty folder, as'
            " after the loss of a disk, this replica would found an ensemble of its own",
            shown(hosts) + ("?..." if "?" in hosts else ""),
        )
    return attrs.evolve(config, join=hosts or config.join)


async def _joined(config: Config) -> Config:
    """Ask an ensemble who the others are; whoever need not ask needs no client, which is large."""
    from coord.cli.joining import joined

    return await joined(config)


def reasons(error: Exception) -> tuple[int, list[str]]:
    """Return the exit status for what has ended a replica, and a line for each reason."""
    from coord.server import StartError, StopError

    faults = list(_single(error))
    lines = [
        str(each) if isinstance(each, StartError | StopError) else f"stopped by {described(each)}"
        for each in faults
    ]
    cannot_start = any(isinstance(each, StartError) for each in faults)
    return UNUSABLE if cannot_start else STOPPED, list(dict.fromkeys(lines))


def _single(error: Exception) -> Iterator[Exception]:
    """The exceptions in a group of groups; nurseries make them."""
    if isinstance(error, ExceptionGroup):
        for each in error.exceptions:
            yield from _single(each)
    else:
        yield error
