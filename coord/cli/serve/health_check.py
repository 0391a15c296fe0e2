"""The health check of a container."""

import logging
import re
import socket
import ssl
from contextlib import suppress
from pathlib import Path
from typing import Final

from coord.cli.output import explained

ANSWER_S: Final = 3.0


def print_mode(file: Path) -> int:
    """Print the replica's mode as `zkServer.sh status` does. Return 0 if it has a mode.

    Health checks call this. A replica that is behind passes: a restart would only set it back.
    """
    from coord.config import ConfigError, load
    from coord.config.credentials import status_context
    from coord.status.report import report_in

    logging.disable(logging.WARNING)
    with suppress(ConfigError, OSError):
        config = load(file)
        tls = status_context(config.tls) if config.tls and not config.listen else None
        if place := config.listen or config.tls_client_address:
            host = "127.0.0.1" if place.is_wildcard else place.host
            if mode := re.search("Mode: .*", _answer_to(b"srvr", host, place.port, tls)):
                print(mode[0])
                return 0
            if report_in(_answer_to(b"tell", host, place.port, tls)).is_behind:
                print("Mode: behind")
                return 0
    print("Error contacting service. It is probably not running.")
    return 1


def _answer_to(word: bytes, host: str, port: int, tls: ssl.SSLContext | None) -> str:
    with (
        socket.create_connection((host, port), ANSWER_S) as plain,
        tls.wrap_socket(plain) if tls else plain as link,
    ):
        link.sendall(word)
        return link.makefile(errors="replace").read()


def ask(url: str) -> int:
    """Return 0 if the URL answers with success. Docker sets http_proxy in every container."""
    from urllib.request import ProxyHandler, build_opener

    with explained(
        {
            OSError: (
                1,
                lambda error: (
                    f"the health check at {url} failed: {error}; see the replica's log, or `coord"
                    " status`"
                ),
            )
        }
    ):
        build_opener(ProxyHandler({})).open(url, timeout=ANSWER_S).close()
    return 0
