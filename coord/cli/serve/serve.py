"""`coord serve CONFIG.toml`: one replica in the foreground."""

import sys
from pathlib import Path

import click

from coord.base.lazy import lasting_imports
from coord.cli.options import PATH, flag
from coord.cli.serve.log_output import log_options, logging_to_stderr
from coord.cli.sighup import Hangups
lazy from coord.cli.serve import checking


@click.command()
@click.argument("config", type=PATH)
@click.option(
    "--join", metavar="HOSTS", default="", help="Join the ensemble at HOSTS, like the key `join`."
)
@flag("--check", help="Only check CONFIG and the data folder; start nothing and write nothing.")
@log_options
def serve(config: Path, join: str, log_level: str, log_format: str, *, check: bool) -> None:
    """Run one replica with the configuration CONFIG, until SIGTERM, SIGINT or a terminal hang-up.

    CONFIG is a TOML file, as `coord init` writes it, or a zoo.cfg of ZooKeeper.

    A leader hands over before it stops; a second signal skips that. After logrotate's SIGHUP the
    replica reopens its log file and certificates, and keeps serving.

    With --join, a replica with an empty data folder gets the members from a running ensemble.

    Exit status: 0 clean shutdown, or --check finds no fault; 1 the replica had to stop (a failed
    disk, or damage that it cannot repair); 2 the configuration or the data folder cannot be used;
    75 a disk was full, and the replica has waited up to 30 s for room: start it again.
    """
    if check:
        with logging_to_stderr(log_level, log_format):
            sys.exit(checking.check(config, join))
    with lasting_imports():
        from coord.base.host.pem import read_anew
        from coord.cli.serve.serving import run_replica

    hangups: Hangups = click.get_current_context().obj
    hangups.pass_on(read_anew)
    with logging_to_stderr(log_level, log_format):
        status = run_replica(config, join)
    sys.exit(status)
