"""One Redis from Debian's package, with snapshots off and `maxclients` set by the benchmark."""

import shutil
import socket
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from tests.support.processes import ANSWER_S
from tests.support.servers import ProcessEnsemble


def redis_missing() -> str | None:
    """Return why Redis cannot be started on this machine, or None if it can."""
    is_there = shutil.which("redis-server")
    return None if is_there else "the Debian package redis-server is not installed"


class RedisServer(ProcessEnsemble):
    """Redis, which keeps its keys in memory only."""

    kind = "redis"

    def __init__(self, folder: Path, connections: int) -> None:
        self._connections = connections
        super().__init__(folder, 1, tick_ms=0)

    def command(self, replica: int) -> Sequence[str]:
        """Return the command line of the server."""
        options = ["--bind", "127.0.0.1", "--port", str(self.client_ports[replica]), "--save", ""]
        return ["redis-server", *options, "--maxclients", str(self._connections)]

    def mode(self, replica: int) -> str | None:
        """Return "standalone" once the server accepts connections, and None before."""
        with suppress(OSError), socket.create_connection(self.address(replica), ANSWER_S):
            return "standalone"
        return None
