"""Warns of security settings that give less protection than an operator would expect."""

from collections.abc import Iterator
from typing import Final

from coord.core.state.genesis import CLOSED
from coord.server.config.config import Config

_STEPS: Final = '"TLS between running replicas" in docs/operating/access.md'
TO_SSL_QUORUM: Final = f"set sslQuorum=true without portUnification, by the steps of {_STEPS}"


def warnings_for_file(config: Config) -> Iterator[str]:
    """Yield security warnings from the file alone. The ensemble's live settings may differ."""
    return security_warnings(
        config, config.access, has_password=bool(config.super_digest), is_alone=config.is_alone
    )


def security_warnings(
    config: Config, access: str | None, *, has_password: bool, is_alone: bool
) -> Iterator[str]:
    """Yield a warning for each weakness in a replica's security settings.

    `has_password` says whether the ensemble has a super user's password.
    """
    yield from config.file.unread_scripts
    yield from config.file.flag_doubts
    if "digest" in config.require_auth and access != CLOSED:
        yield (
            'require_auth = ["digest"] admits any invented password unless access is closed: add'
            " users with `coord user add`, then run `coord settings --access closed`"
        )
    if _shuts_out_backups(config, has_password=has_password):
        yield (
            "require_auth shuts out `coord backup`: only a super user takes backups, and none logs"
            f" in by {' or '.join(config.require_auth)}. Name such a login in super_users, and give"
            " it to the backups"
        )
    if access == CLOSED:
        yield from _ways_around_grants(config, is_alone=is_alone)
    elif not config.require_auth or "digest" in config.require_auth:  # digest admits everybody
        yield from _ways_around_certificates(config)
        yield from _ways_around_addresses(config)
    else:
        yield from _open_links(config, "require_auth demands a login", is_alone=is_alone)


def _open_links(config: Config, guard: str, *, is_alone: bool) -> Iterator[str]:
    if config.takes_plain_peers and not is_alone:
        yield (
            f"{guard}, but the links between replicas are open: anybody who reaches a peer"
            " port can act as a replica, and read and write everything. To close them,"
            f" {_cure_for_plain_peers(config)}"
        )


def _ways_around_grants(config: Config, *, is_alone: bool) -> Iterator[str]:
    yield from _open_links(config, "access is closed", is_alone=is_alone)
    if config.listen is not None and not config.listen.is_loopback:
        yield (
            "access is closed, but a client port has no TLS, so passwords cross the network"
            f" unencrypted: {_cure_for_plain_port(config)}"
        )
    if _has_public_console(config):
        key = "admin.serverAddress" if config.file.is_zoo_cfg else "admin_address"
        yield (
            f"access is closed, but {key} has no TLS, so passwords for the console cross the"
            " network unencrypted: put it on 127.0.0.1, behind SSH or a proxy with TLS"
        )


def _ways_around_certificates(config: Config) -> Iterator[str]:
    """Yield each way in which a client gets in without the certificate that the file demands."""
    if config.tls_client_address is None or config.tls_client_auth != "need":
        return
    if config.tls_authority is None:
        if not config.file.writes_client_auth:  # the operator wants only encryption
            return
        yield (
            'tls_client_auth = "need" asks no client for a certificate, because tls_authority is'
            " missing. That key also turns on TLS between the replicas, so add it by the steps of"
            f" {_STEPS}"
        )
    if config.listen is not None:
        yield (
            "TLS clients must show a certificate, but the plain client port"
            f" {config.listen.port} admits clients without one: {_cure_for_plain_port(config)}"
        )
    if _has_public_console(config):
        yield (
            "TLS clients must show a certificate, but the console shows znodes without one: put"
            " admin_address on 127.0.0.1, and use metrics_address for monitoring"
        )


def _ways_around_addresses(config: Config) -> Iterator[str]:
    """Warn if the console shows znodes to hosts that cannot reach a client port."""
    console = config.console_address
    if console is None or console.is_loopback:
        return
    places = [each for each in (config.listen, config.tls_client_address) if each]
    # A zoo.cfg opens the admin port at all addresses without saying so.
    is_implied = config.file.is_zoo_cfg and console.is_wildcard
    if all(each.is_loopback or (is_implied and not each.is_wildcard) for each in places):
        cure = (
            "write admin.serverAddress=127.0.0.1 into the zoo.cfg"
            if config.file.is_zoo_cfg
            else "put admin_address on 127.0.0.1, and use metrics_address for monitoring"
        )
        yield (
            f"clients can connect only at {places[0].host}, but the console shows znodes to"
            f" everybody who reaches {console}: {cure}"
        )


def _has_public_console(config: Config) -> bool:
    return config.console_address is not None and not config.console_address.is_loopback


def _cure_for_plain_port(config: Config) -> str:
    if not config.file.is_zoo_cfg:
        return "give `client` the port of tls_client_address, and set no client_address"
    return (
        "move the clients to a secureClientPort, and remove clientPort. If the lines server.N name"
        " the plain port, write the secure port in its place"
    )


def _cure_for_plain_peers(config: Config) -> str:
    if config.file.is_zoo_cfg:
        return TO_SSL_QUORUM
    return "remove tls_peers" if config.has_tls_peers else "set up TLS with a tls_authority"


def _shuts_out_backups(config: Config, *, has_password: bool) -> bool:
    supers = config.super_schemes | ({"digest"} if has_password else set())
    # A backup can satisfy `require_auth` with any client certificate, and then log in as the super
    # user with the password.
    passing = supers | (config.login_schemes & {"x509"})
    is_demanded = bool(config.require_auth) and (has_password or bool(config.super_users))
    return is_demanded and passing.isdisjoint(config.require_auth)
