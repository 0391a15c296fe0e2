"""The command `coord failover redis run`."""

import os
from functools import partial
from pathlib import Path
from typing import Any

import click

from coord.cli.failover.running import demand_extra, first_memory, run_sidecar, sidecar_options
from coord.cli.options import Group
lazy from coord.programs.failover.redis.driver import RedisDriver
lazy from coord.programs.failover.redis.link import Login

_option = partial(click.option, show_envvar=True)
_file_option = partial(_option, metavar="FILE", type=click.Path(exists=True, dir_okay=False))


@click.group(cls=Group)
def redis() -> None:
    """Fail-over for Redis 7 and 8, and Valkey."""


@redis.command()
@sidecar_options(is_address=True)
@_option("--user", metavar="NAME", envvar="REDIS_USER", help="The ACL user.")
@_option("--tls", is_flag=True, envvar="REDIS_TLS", help="Use TLS. The next three imply it.")
@_file_option("--cacert", envvar="REDIS_CACERT", help="The authority of the servers' certificates.")
@_file_option("--cert", envvar="REDIS_CERT", help="The sidecar's certificate.")
@_file_option("--key", envvar="REDIS_KEY", help="The key of that certificate.")
@_option(
    "--pidfile",
    metavar="FILE",
    type=click.Path(path_type=Path),
    envvar="REDIS_PIDFILE",
    help="Names the process to kill if Redis hangs. By default, Redis is asked.",
)
def run(*, hosts: str, path: str, data: str, timeout: float, **options: Any) -> None:
    """Promote and demote the Redis of this host.

    The password comes from REDISCLI_AUTH. An ACL user needs INFO, REPLICAOF, CLIENT KILL,
    SCRIPT KILL, FUNCTION KILL, CONFIG GET, ACL WHOAMI, ACL DRYRUN, and GET and SET of
    coord:position. With TLS, each server's certificate must name its IP.

    Nothing is promoted or demoted until `coord failover switch --to` has named the first primary.
    Signals and exit statuses are those of `coord failover run`.
    """
    pidfile = options.pop("pidfile")
    if options["key"] and not options["cert"]:
        raise click.UsageError("--key needs --cert.")
    demand_extra("redis", "redis")
    login = Login(password=os.environ.get("REDISCLI_AUTH") or None, **options)
    run_sidecar(hosts, path, first_memory(data, timeout), RedisDriver(data, login, pidfile))
