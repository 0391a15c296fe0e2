"""The health check of a container. It goes by what the container runs.

Rules
1. The words of process 1 say what the container runs. No port is probed: on a host's network, a
   neighbour could answer. The entry point leaves no note either: a read-only container may have no
   place for one that is its own, and `--entrypoint coord` would skip it.
2. `dev` and `http` are asked where those words make them listen. `backup` has no port, and passes.
3. Everything else counts as a replica.
4. The check runs every few seconds, so it imports only what its case needs.
"""

import logging
import os
import re
import socket
import ssl
from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import dropwhile
from pathlib import Path
from typing import Final
lazy from urllib.error import HTTPError
lazy from urllib.request import HTTPSHandler, ProxyHandler, build_opener

from coord.cli.output import explained
lazy from coord.base.wire.address import Address
lazy from coord.cli.serve.dev import dev
lazy from coord.cli.serve.http import http
lazy from coord.core.status.report import report_in
lazy from coord.server.config import ConfigError, load
lazy from coord.server.config.credentials import status_context

ANSWER_S: Final = 3.0
PROCESS_1: Final = Path("/proc/1/cmdline")
_LAUNCHERS: Final = frozenset({"coord", "docker-entrypoint.sh"})


def health(url: str, zoo_cfg: Callable[[], Path | None]) -> int:
    """Return 0 if the container is healthy.

    A replica is asked at `url`, unless `zoo_cfg` returns the file with which it replaces ZooKeeper.
    """
    match _coords_words(_words_of_process_1()):
        case ["dev", *words]:
            return _ask_dev(words)
        case ["http", *words]:
            return _ask_gateway(words)
        case ["backup", *_]:
            return 0
        case _:
            file = zoo_cfg()
            return print_mode(file) if file else _ask(url)


def _words_of_process_1() -> list[str]:
    try:
        return os.fsdecode(PROCESS_1.read_bytes()).split("\0")[:-1]
    except OSError:
        return []


def _coords_words(words: Sequence[str]) -> list[str]:
    """Return the command of coord with its arguments, from the words of Python or of an init."""
    from_coord = dropwhile(lambda word: os.path.basename(word) not in _LAUNCHERS, words)
    skipped = {*_LAUNCHERS, "entrypoint", "--"}
    return [*dropwhile(lambda word: os.path.basename(word) in skipped, from_coord)]


def _ask_dev(words: list[str]) -> int:
    options = dev.make_context("dev", words, resilient_parsing=True).params
    host, port = options["host"].strip("[]"), options["port"]
    with suppress(OSError):
        if "Mode: " in _answer_to(b"srvr", host, port, None):
            return 0
    print(f"`coord dev` does not serve at port {port} of {host}; see the container's log")
    return 1


def _ask_gateway(words: list[str]) -> int:
    options = http.make_context("http", words, resilient_parsing=True).params
    scheme = "https" if options["certificate"] else "http"
    return _ask(f"{scheme}://{Address.parse(options['listen'])}/v1/health")


def print_mode(file: Path) -> int:
    """Print the replica's mode as `zkServer.sh status` does. Return 0 if it has a mode.

    Health checks call this. A replica that is behind passes: a restart would only set it back.
    """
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


def _ask(url: str) -> int:
    """Return 0 if the URL answers with success. Docker sets http_proxy in every container."""
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)  # the server is our own, and gets no secret
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    opener = build_opener(ProxyHandler({}), HTTPSHandler(context=tls))
    with explained(
        {
            OSError: (
                1,
                lambda error: (
                    f"the health check at {url} failed: {error}; see the container's log, or"
                    " `coord status`"
                ),
            )
        }
    ):
        try:
            opener.open(url, timeout=ANSWER_S).close()
        except HTTPError as answer:
            answer.close()
            raise
    return 0
