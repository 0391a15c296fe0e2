"""Where the replicas are, and how a command speaks to them: as a client, or by a four-letter word.

The rest of coord is imported only where it is needed: `--help` does without Trio and the client.
"""

import os
import socket
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING

import click

if TYPE_CHECKING:
    from coord.client import Client, ClientConfig, Tls
    from coord.config import Config
    from coord.wire.address import Address

DEFAULT_HOSTS = "127.0.0.1:2181,127.0.0.1:2182,127.0.0.1:2183"
NOT_SET = "neither --hosts nor COORD_HOSTS is set"
TIMEOUT_S = 2.0
"""A replica that takes longer is reported as not answering."""
CONNECTED_WITHIN_S = 10.0
"""A client without a session after this reports that no server answers."""

NOT_KNOWN = (
    "not known: whether replica {} serves. Somebody at {} does not say how it is: set COORD_TLS_CA"
    " if it speaks TLS there, or be sure that it is stopped"
)

hosts_option = click.option(
    "--hosts",
    default=lambda: os.environ.get("COORD_HOSTS", DEFAULT_HOSTS),
    show_default="COORD_HOSTS, else the three of `coord dev`",
    help="Client addresses, host:port separated by commas, or a name with SRV records.",
)


def is_guessed(hosts: str) -> bool:
    """Whether these are the addresses of `coord dev`, taken because the user has named none."""
    context = click.get_current_context(silent=True)
    source = None if context is None else context.get_parameter_source("hosts")
    is_default = source is click.core.ParameterSource.DEFAULT and hosts == DEFAULT_HOSTS
    return is_default and "COORD_HOSTS" not in os.environ


def ask(host: str, port: int, word: str, tls: ssl.SSLContext | None = None, ip: str = "") -> str:
    """The replica's answer; raises OSError when it does not answer.

    ip: the one of the host's addresses that is meant; "": the first that takes the connection.
    """
    with _connected(ip or host, port) as plain:
        connection = plain if tls is None else _encrypted(plain, host, tls)
        with connection:
            # With five bytes a server that speaks TLS sees at once that this is none.
            connection.sendall(f"{word}\n".encode())
            parts = []
            while part := connection.recv(65536):
                parts.append(part)
    return b"".join(parts).decode(errors="replace")


def _connected(host: str, port: int) -> socket.socket:
    from coord import names

    *others, last = names.look_up_blocking(host)
    for ip in others:
        with suppress(OSError):
            return socket.create_connection((ip, port), timeout=TIMEOUT_S)
    return socket.create_connection((last, port), timeout=TIMEOUT_S)


def _encrypted(plain: socket.socket, host: str, tls: ssl.SSLContext) -> socket.socket:
    from coord.wire.address import certified_name

    return tls.wrap_socket(plain, server_hostname=certified_name(host))


def monitor(
    host: str, port: int, tls: ssl.SSLContext | None = None, ip: str = ""
) -> dict[str, str]:
    """What a replica says of itself, as a dict without the prefix `zk_`; raises OSError.

    Texts included: `mntr` has only numbers. An older replica, which has all in `mntr`, takes the
    word `tell` for nonsense and closes the connection.
    """
    try:
        answer = ask(host, port, "tell", tls, ip)
    except ConnectionResetError:
        answer = ""
    answer = answer or ask(host, port, "mntr", tls, ip)
    rows = (line.partition("\t") for line in answer.splitlines())
    return {key.removeprefix("zk_"): printable(value) for key, _tab, value in rows}


def said_by(address: "Address", tls: ssl.SSLContext | None) -> dict[str, str] | None:
    """What a replica says of itself; nothing where somebody else answers, None where nobody does.

    One may take clients in clear, or over TLS alone.
    """
    for way in dict.fromkeys((None, tls)):
        try:
            if told := monitor(address.host, address.port, way):
                return told
        except (ConnectionResetError, ssl.SSLError):
            continue
        except OSError:
            return None
    return {}


def tls_of_environment() -> ssl.SSLContext | None:
    """How to speak to replicas over TLS, by COORD_TLS_CA and the others; raises ValueError."""
    files = client_config(os.environ.get("COORD_HOSTS", DEFAULT_HOSTS)).tls
    return None if files is None else files.context()


def tls_of_file(config: "Config") -> "Tls | None":
    """How a replica speaks to the others as their client, as far as its own file tells."""
    from coord.client import Tls

    if config.tls_client_address is None:
        return None
    return Tls(ca=config.tls_authority, certificate=config.tls_certificate, key=config.tls_key)


def shown(hosts: str) -> str:
    """Return where servers are, for others to read: behind its "?" a URL may have a password."""
    return f"{hosts} ({NOT_SET})" if is_guessed(hosts) else hosts.partition("?")[0]


def printable(text: str) -> str:
    """Return a text from elsewhere as it may go to a terminal: without control characters."""
    return "".join(letter if letter.isprintable() else " " for letter in text)


def client_config(hosts: str) -> "ClientConfig":
    """Return the settings of a client of these servers; `hosts` may be a URL.

    What is not in it comes from COORD_SESSION_TIMEOUT, COORD_AUTH, COORD_TLS_CA and the others that
    `ClientConfig.from_env` reads. Raises ClientConfigError, a ValueError, with all faults.
    """
    from coord.client import ClientConfig

    return ClientConfig.from_env({**os.environ, "COORD_HOSTS": hosts})


@asynccontextmanager
async def connected(config: "ClientConfig") -> AsyncIterator["Client"]:
    """Give a client with a session; raises trio.TooSlowError. The DNS does not use up the limit."""
    import trio

    from coord.client import connect
    from coord.client.servers import await_names

    await await_names(config.hosts.addresses)
    with trio.fail_after(CONNECTED_WITHIN_S) as scope:
        async with connect(config) as zk:
            scope.deadline = float("inf")
            yield zk


def hosts_for_command(hosts: str) -> str:
    """Return the servers for the environment of a command, which may use any client."""
    from coord.client.config import for_any_client

    return for_any_client(hosts)
