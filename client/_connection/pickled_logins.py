"""Keeps the password out of a pickled shared client. Programs save pickles, or log them.

1. The pickle names the servers and the users, but has no credential.
2. The receiver takes the login of its own shared client for those servers and users. Otherwise it
   takes that of its environment, unless the environment names only other servers.
3. A receiver without a login never connects as nobody. It fails at the client's first use, because
   an error in `pickle.load` would make Dask hang.
"""

from collections.abc import Iterable
from contextlib import suppress

import attrs

from coord.base.frozen import frozen
from coord.client._base.client_config import ClientConfig, ClientConfigError, Hosts
from coord.client._connection.dev_addresses import GuessedHosts, config_of
from coord.client._connection.unread_hosts import UnreadHosts


@frozen
class HostsWithoutLogin(UnreadHosts):
    """Stands for the servers of a client whose login has stayed in another process."""

    named: Hosts
    users: tuple[str, ...]

    def read(self, config: ClientConfig) -> ClientConfig:
        """Return the settings with the environment's login. Raises ClientConfigError."""
        own = config_of(None, {})
        if own.auth and (isinstance(own.hosts, GuessedHosts) or _overlap(own.hosts, self)):
            return attrs.evolve(config, hosts=self.named, auth=own.auth)
        fault = (
            "a pickled client has no password, and this process has no login for the servers at"
            f" {self.named}: set COORD_ENV_FILE or COORD_AUTH, with the same servers or none, or"
            " call shared() in the task"
        )
        raise ClientConfigError([fault])


def without_login(config: ClientConfig) -> ClientConfig:
    """Return the settings to pickle (rule 1)."""
    if not config.auth:
        return config
    named = config.hosts
    hosts = HostsWithoutLogin(named.addresses, named.chroot, "", (), named, _users(config))
    return attrs.evolve(config, hosts=hosts, auth=())


def with_own_login(config: ClientConfig, of_clients: Iterable[ClientConfig]) -> ClientConfig:
    """Apply rule 2 to unpickled settings; return them unchanged if there is no login yet."""
    if not isinstance(hosts := config.hosts, HostsWithoutLogin):
        return config
    fitting = [e for e in of_clients if _overlap(e.hosts, hosts) and _users(e) == hosts.users]
    if fitting:  # the latest, in case the password has changed
        return attrs.evolve(config, hosts=hosts.named, auth=fitting[-1].auth)
    with suppress(ClientConfigError):
        return hosts.read(config)
    return config


def _overlap(one: Hosts, other: Hosts) -> bool:
    return not set(one.addresses).isdisjoint(other.addresses)


def _users(config: ClientConfig) -> tuple[str, ...]:
    """Only these two schemes are known to have a public name before a colon."""
    users = []
    for each in config.auth:
        name, colon, _ = each.credential.partition(b":")
        is_public = colon and each.scheme in ("digest", "sasl")
        users.append(f"{each.scheme}:{name.decode(errors='replace') if is_public else ''}")
    return tuple(users)
