"""Warns of security settings that give less protection than an operator would expect."""

from collections.abc import Iterator

from coord.config.config import Config
from coord.state.genesis import CLOSED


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
    if access != CLOSED:
        return
    if config.takes_plain_peers and not is_alone:
        cure = "remove tls_peers" if config.has_tls_peers else "set up TLS with a tls_authority"
        yield (
            "access is closed, but the links between replicas are open: anybody who reaches a peer"
            f" port can act as a replica, and read and write everything. To close them, {cure}"
        )
    if config.listen is not None and not config.listen.is_loopback:
        yield (
            "access is closed, but a client port has no TLS, so passwords cross the network"
            " unencrypted: give `client` the port of tls_client_address, and set no client_address"
        )
    if config.admin_address is not None and not config.admin_address.is_loopback:
        yield (
            "access is closed, but admin_address has no TLS, so passwords for the console cross the"
            " network unencrypted: put it on 127.0.0.1, behind SSH or a proxy with TLS"
        )


def _shuts_out_backups(config: Config, *, has_password: bool) -> bool:
    supers = config.super_schemes | ({"digest"} if has_password else set())
    # A backup can satisfy `require_auth` with any client certificate, and then log in as the super
    # user with the password.
    passing = supers | (config.login_schemes & {"x509"})
    is_demanded = bool(config.require_auth) and (has_password or bool(config.super_users))
    return is_demanded and passing.isdisjoint(config.require_auth)
