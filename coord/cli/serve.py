"""`coord serve CONFIG.toml`: one replica in the foreground."""

import sys
from pathlib import Path

import click

from coord.cli.hangups import Hangups
from coord.cli.stderr import log_options, logging_to_stderr
from coord.lazy import lasting_imports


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
    with lasting_imports():
        from coord.cli.serving import run_replica
        from coord.pem import read_anew

    hangups: Hangups = click.get_current_context().obj
    hangups.pass_on(read_anew)
    with logging_to_stderr(log_level, log_format):
        status = run_replica(config, join)
    sys.exit(status)
