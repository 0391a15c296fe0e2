"""Lets `coord dev` be reached in a container. Not even a published port leads to its loopback."""

import re
import socket
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import click

from coord.cli.output import warn
from coord.cli.serve.dev import dev
from coord.server.storage.file_systems import mount_of

_REACHABLE: Final = ("--host", "0.0.0.0", "--console", "--http")


def reachable(words: Sequence[str]) -> list[str]:
    """Return the arguments of `coord dev`, with all addresses added where that is safe.

    A COMMAND runs in the same container, so it needs only loopback.
    """
    given = dev.make_context("dev", [*words], resilient_parsing=True)
    has_host = given.get_parameter_source("host") is click.core.ParameterSource.COMMANDLINE
    if has_host or given.params["command"]:
        return [*words]
    if _has_own_network():
        return [*_REACHABLE, *words]
    warn(
        "dev listens only on loopback, because it needs no login, and this container may share its"
        " host's network. If the container has a network of its own, add"
        f" {' '.join(_REACHABLE)} for published ports and other containers"
    )
    return [*words]


def _has_own_network() -> bool:
    """Whether the container is named by its id, which an engine does only on such a network.

    The id is also in the path of the engine's file with that name. A real host's name can look like
    an id, too.
    """
    name = socket.gethostname()
    source = mount_of(Path("/etc/hostname")).source
    return bool(re.fullmatch("[0-9a-f]{12}", name)) and f"/{name}" in source
