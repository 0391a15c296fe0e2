"""Postpones a fault of COORD_ENV_FILE until a client connects to real servers.

An image may name a secret that is absent during its build and in CI. A module with lazy settings
must still import there, and work under the test kit.
"""

import os
from typing import Final

import attrs

from coord.base.frozen import frozen
from coord.base.text.env_file import ENV_FILE
from coord.client._base.client_config import ClientConfig, ClientConfigError, Hosts, Overrides

_NOWHERE: Final = (("coord-env-file.invalid", 2181),)


@frozen
class UnreadHosts(Hosts):
    """Stands for the servers of a file that cannot be used yet. It is never dialled."""

    file: str
    overridden: tuple[str, ...]
    """The names of the settings that the program has given."""

    def read(self, config: ClientConfig) -> ClientConfig:
        """Return the file's settings, and the program's from `config`. Raises ClientConfigError."""
        found = ClientConfig.from_env({**os.environ, ENV_FILE: self.file})
        return attrs.evolve(found, **{name: getattr(config, name) for name in self.overridden})


def config_of_env_file(overrides: Overrides) -> ClientConfig:
    """Return the file's settings, or if it cannot be used, settings with `UnreadHosts`."""
    try:
        return ClientConfig.from_env()
    except ClientConfigError:
        unread = UnreadHosts(_NOWHERE, "", os.environ[ENV_FILE], tuple(sorted(overrides)))
    config = ClientConfig.from_env({**os.environ, ENV_FILE: "", "COORD_HOSTS": str(unread)})
    return attrs.evolve(config, hosts=unread)
