"""Stores the last addresses of host names in the data folder, so a replica can restart without DNS.

The file is a cache. A replica ignores errors in reading or writing it.
"""

import json
import threading
from contextlib import suppress
from pathlib import Path
from typing import Final

from coord import names
from coord.storage.environment import whole_file

ADDRESSES: Final = ".addresses.json"
"""Hidden, so that a folder that holds nothing else counts as empty."""
LOOK_EVERY_S: Final = 1.0


def stored_addresses(folder: Path) -> dict[str, tuple[str, ...]]:
    """Return the addresses in a data folder's file, by name."""
    with suppress(OSError, ValueError, AttributeError, TypeError):
        found = json.loads((folder / ADDRESSES).read_bytes())
        return {name: tuple(map(str, ips)) for name, ips in found.items()}
    return {}


class AddressFile:
    """A chore that rewrites the file whenever the addresses of a name change."""

    def __init__(self, folder: Path) -> None:
        self._path = folder / ADDRESSES
        self._written: dict[str, list[str]] = {}
        self._writer = threading.Thread()

    def look(self) -> float:
        """Write changed addresses in a thread, so that the loop does not wait for the flush."""
        # Sorted, because name servers rotate their answers.
        now = {name: sorted(ips) for name, ips in names.in_use().items()}
        if now != self._written and not self._writer.is_alive():
            self._writer = threading.Thread(target=self._write, args=(now,), daemon=True)
            with suppress(RuntimeError):  # no thread is available
                self._writer.start()
        return LOOK_EVERY_S

    def _write(self, addresses: dict[str, list[str]]) -> None:
        with suppress(OSError):  # the next look tries again
            with whole_file(self._path) as file:
                file.write(json.dumps(addresses).encode())
            self._written = addresses
