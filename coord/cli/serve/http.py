"""`coord http`: runs the HTTP gateway in the foreground."""

import socket
from pathlib import Path

import click

from coord.base.lazy import lasting_imports
from coord.cli.connecting import client_config, hosts_option
from coord.cli.options import PATH, option
from coord.cli.output import give_up
from coord.cli.serve.log_output import log_options, logging_to_stderr


@click.command()
@hosts_option
@option("--listen", metavar="HOST:PORT", default="127.0.0.1:4181", help="Where to serve.")
@option("--certificate", type=PATH, help="Serve HTTPS with this certificate chain, in PEM.")
@option("--key", type=PATH, help="The certificate's key, if it has a file of its own.")
@option(
    "--allow-host",
    metavar="NAME",
    multiple=True,
    help="A public DNS name by which callers reach it without TLS. Repeatable; * allows all.",
)
@option("--access-log", is_flag=True, help="Log each request, without its query and its login.")
@log_options
def http(  # noqa: PLR0913
    *,
    hosts: str,
    listen: str,
    certificate: Path | None,
    key: Path | None,
    allow_host: tuple[str, ...],
    access_log: bool,
    log_level: str,
    log_format: str,
) -> None:
    """Serve data, watches and locks over HTTP, until SIGTERM or SIGINT.

    \b
      curl -X PUT -d 6 localhost:4181/v1/data/config/rate
      curl localhost:4181/v1/data/config/rate
      curl localhost:4181/v1/openapi.json

    Any number of gateways may run. Each caller logs in for itself, as by `curl -u`; COORD_AUTH is
    not used. Renewed certificates need no restart. /metrics has metrics for Prometheus.

    Exit status: 0 after a signal; 2 the address, a file, a setting or uvicorn cannot be used.
    """
    if key is not None and certificate is None:
        raise click.UsageError("--key needs --certificate: give both")
    with lasting_imports():
        import asyncio  # noqa: TID251  (uvicorn needs it)

        from coord.programs.gateway.uvicorn_check import UnfitUvicornError, check_uvicorn

        try:
            asyncio.run(check_uvicorn())  # before the imports that an unfit uvicorn would break
        except UnfitUvicornError as error:
            give_up(str(error), 2)

        from coord.base.host.pem import read_anew
        from coord.base.wire.address import Address
        from coord.programs.gateway import process
        from coord.programs.gateway.certificate import Certificate

    if (hangups := click.get_current_context().obj) is not None:
        hangups.pass_on(read_anew)
    with logging_to_stderr(log_level, log_format):
        try:
            config = client_config(hosts)
            address = Address.parse(listen)
            if config.tls is not None:
                config.tls.context()
            tls = None if certificate is None else Certificate(certificate, key)
            listener = process.listen(address)
        except ValueError as error:
            give_up(str(error), 2)
        except OSError as error:
            give_up(f"cannot listen at {listen}: {error.strerror}. Choose another --listen", 2)
        names = (*allow_host, address.host, socket.gethostname())
        allowed = {each.lower().partition(":")[0].rstrip(".") for each in names}
        asyncio.run(process.serve(config, listener, tls, allowed, access_log=access_log))
