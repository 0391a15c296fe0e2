"""Keeps the last valid release of a configuration on disk.

The file has the znodes' data, not the object, so a newer program validates it by its own class.
It also names its writer's servers, so that a file from a laptop does not start a program in
production. Release 0.18 and earlier ones wrote no servers; their files serve every program.
"""

import logging
import os
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

import attrs

from coord.base.lazy import json
from coord.base.wire.address import Address
from coord.client._base.client_config import Hosts
from coord.client._base.znodes import new_marker
from coord.client._settings.releases import Release, release_in

_OTHER_PATH = (
    "ignoring the cache file %s, because it holds the configuration at %s, not at %s: give each"
    " configuration its own cache_file"
)
_OTHER_SERVERS = (
    "ignoring the cache file %s, because it is from the servers %s, and this program names %s. The"
    ' next valid configuration will replace it. If both are one ensemble, delete the key "servers"'
    " from the file to use it now"
)
_log = logging.getLogger("coord.client.readers")


class CacheFile:
    """The file of one configuration. Its methods block, log their failures, and raise none."""

    def __init__(self, file: str | os.PathLike[str], path: str, hosts: Hosts) -> None:
        self.file = Path(file).expanduser().absolute()
        self._path = path
        self._servers = sorted({str(Address(*each)).lower() for each in hosts.addresses})

    def load(self) -> tuple[Release, dict[str, bytes]] | None:
        """Return the release and its files; None if there is no usable one."""
        try:
            raw = json.loads(self.file.read_bytes())
            files = {path: text.encode("latin-1") for path, text in raw["files"].items()}
            servers = raw.get("servers", self._servers)
            if raw["path"] != self._path or "/" not in files:
                _log.warning(_OTHER_PATH, self.file, raw["path"], self._path)
            elif set(servers).isdisjoint(self._servers):
                _log.warning(_OTHER_SERVERS, self.file, ",".join(servers), ",".join(self._servers))
            else:
                return release_in(raw), files
        except FileNotFoundError:
            pass
        except (OSError, ValueError, LookupError, TypeError, AttributeError) as error:
            _log.warning(
                "ignoring the cache file %s, which cannot be read: %r. The next valid"
                " configuration will replace it",
                self.file,
                error,
            )
        return None

    def store(self, release: Release, files: Mapping[str, bytes]) -> None:
        """Replace the file in one step, by one that only its owner may read."""
        texts = {path: data.decode("latin-1") for path, data in files.items()}
        origin = {"path": self._path, "servers": self._servers}
        data = json.dumps(attrs.asdict(release) | origin | {"files": texts}).encode()
        new = self.file.with_name(f".{self.file.name}.{new_marker()[:12]}")
        try:
            self.file.parent.mkdir(0o700, parents=True, exist_ok=True)
            with open(new, "xb", opener=lambda name, flags: os.open(name, flags, 0o600)) as stream:
                stream.write(data)
                stream.flush()
                os.fsync(stream.fileno())
            new.replace(self.file)
        except OSError as error:
            _log.warning(
                "cannot write the configuration's cache file: %s. Check its folder's permissions"
                " and free space. Until then, this program cannot start with the latest"
                " configuration while the servers are down",
                error,
            )
            with suppress(OSError):
                new.unlink()
