"""Validation of the `access` key, and warnings about weak security settings."""

from pathlib import Path

import attrs
import pytest

from coord.base.wire.address import Address
from coord.core.state.passwords import digest_id
from coord.server.config import ConfigError, structure
from coord.server.config.security_warnings import security_warnings, warnings_for_file
from tests.support.certificates import Authority
from tests.support.commands import coord_here

SUPER = digest_id(b"super:secret")
REPLICAS = [{"id": i, "peer": f"h{i}:2888", "client": f"h{i}:2181"} for i in (1, 2, 3)]
RAW = {"id": 1, "data_dir": "/d", "replicas": REPLICAS}
SECURE = attrs.evolve(
    structure(RAW | {"access": "closed", "super_digest": SUPER}),
    tls_client_address=Address("h1", 2181),
    tls_authority=Path("authority.pem"),
    tls_client_auth="none",
)
SASL = {"require_auth": ("sasl",), "sasl_users": {"bob": "secret"}}
ONLY_SASL = SASL | {"access": None, "super_digest": ""}


@pytest.mark.parametrize(
    "keys",
    [
        {"access": "closed"},
        {"access": "warn"},
        {"access": "closed", "super_digest": "super:secret"},
        {"access": "closed", "super_users": ["x509:CN=admin"]},
        {"access": "closed", "super_users": ["sasl:bob"]},
    ],
)
def test_a_config_that_restricts_access_is_rejected_if_no_super_user_can_log_in(keys):
    with pytest.raises(ConfigError, match="needs a super user"):
        structure(RAW | keys)


@pytest.mark.parametrize(
    "keys",
    [
        {"access": "open"},
        {"access": "closed", "join": "h2:2181"},
        {"access": "closed", "super_users": [f"digest:{SUPER}"]},
        {"access": "warn", "super_users": ["sasl:bob"], "sasl_users": {"bob": "secret"}},
    ],
)
def test_the_access_key_is_accepted_with_a_super_user_or_when_open_or_joining(keys):
    assert structure(RAW | keys).access == keys["access"]


def test_an_unknown_access_mode_is_rejected():
    with pytest.raises(ConfigError, match='"open", "warn" or "closed", not \'shut\''):
        structure(RAW | {"access": "shut"})


@pytest.mark.parametrize(
    ("keys", "words"),
    [
        ({"access": None, "require_auth": ("digest",)}, "any invented password"),
        ({"access": "warn", "require_auth": ("sasl", "digest")}, "any invented password"),
        (SASL, "shuts out `coord backup`"),
        ({"require_auth": ("x509",)}, "shuts out `coord backup`"),
        ({"tls_authority": None}, "can act as a replica"),
        (ONLY_SASL | {"tls_authority": None}, "demands a login, but the links between replicas"),
        (ONLY_SASL | {"tls_peers": "accept"}, "remove tls_peers"),
        ({"tls_peers": "want"}, "remove tls_peers"),
        ({"client_address": Address("0.0.0.0", 2182)}, "a client port has no TLS"),
        ({"admin_address": Address("0.0.0.0", 8181)}, "admin_address has no TLS"),
    ],
)
def test_each_misleading_security_setting_gets_a_warning(keys, words):
    [warning] = warnings_for_file(attrs.evolve(SECURE, **keys))
    assert words in warning


@pytest.mark.parametrize(
    "keys",
    [
        {},
        {"require_auth": ("digest",)},
        {"require_auth": ("x509",), "tls_client_auth": "need"},
        SASL | {"super_users": ("sasl:bob",)},
        ONLY_SASL,
        ONLY_SASL | {"tls_authority": None, "replicas": SECURE.replicas[:1]},
        {"access": None, "tls_authority": None, "tls_client_address": None},
        {"tls_authority": None, "replicas": SECURE.replicas[:1]},
        {"client_address": Address("127.0.0.1", 2182), "admin_address": Address("::1", 8181)},
    ],
)
def test_a_secure_or_deliberately_open_config_gets_no_security_warning(keys):
    assert [*warnings_for_file(attrs.evolve(SECURE, **keys))] == []


PLAIN = {"client_address": "0.0.0.0:2182"}
CONSOLE = {"admin_address": "0.0.0.0:8080"}
UNASKED = {"tls_authority": None, "tls_client_auth": "need"}


@pytest.mark.parametrize(
    ("keys", "cures"),
    [
        ({}, []),
        (PLAIN, ["set no client_address"]),
        ({"tls_client_address": "h1:2281"}, ["give `client` the port"]),
        (CONSOLE, ["put admin_address on 127.0.0.1"]),
        ({"admin_address": "127.0.0.1:8080", "metrics_address": "0.0.0.0:7000"}, []),
        (UNASKED, ['"TLS between running replicas"']),
        (UNASKED | PLAIN | CONSOLE, ["tls_authority", "client_address", "admin_address"]),
        (PLAIN | {"access": "warn", "super_digest": SUPER}, ["client_address"]),
        (PLAIN | {"require_auth": ["x509", "digest"]}, ["invented password", "client_address"]),
        (UNASKED | PLAIN | CONSOLE | {"require_auth": ["sasl"]}, ["set up TLS"]),
        (PLAIN | CONSOLE | {"require_auth": ["x509"]}, []),
        (PLAIN | CONSOLE | {"tls_authority": None}, []),
        (PLAIN | CONSOLE | {"tls_client_auth": "want"}, []),
        (PLAIN | CONSOLE | {"tls_client_address": None}, []),
        (CONSOLE | {"tls_client_address": None, "client_address": "[::1]:1"}, ["admin_address"]),
        (CONSOLE | {"tls_client_auth": "want", "client_address": "[::1]:1"}, []),
    ],
)
def test_each_way_around_a_demanded_certificate_is_warned_of_with_its_cure(tmp_path, keys, cures):
    files = Authority(tmp_path).files("replica").paths
    tls = dict(zip(("tls_certificate", "tls_key", "tls_authority"), files, strict=True))
    config = structure(RAW | tls | {"tls_client_address": "h1:2181"} | keys)
    for warning, cure in zip(warnings_for_file(config), cures, strict=True):
        assert cure in warning


def test_security_warnings_use_the_live_ensemble_settings_instead_of_the_file():
    config = attrs.evolve(SECURE, access=None, super_digest="", tls_authority=None, **SASL)
    backups, links = security_warnings(config, "closed", has_password=True, is_alone=False)
    assert ("coord backup" in backups, "links between replicas" in links) == (True, True)


def test_serve_check_prints_security_warnings_but_exits_with_0(tmp_path):
    file = tmp_path / "coord.toml"
    file.write_text(
        f'id = 1\ndata_dir = "{tmp_path}/data"\nrequire_auth = ["digest"]\n'
        'replicas = [{id = 1, peer = "h:2888", client = "h:2181"}]'
    )
    done = coord_here("serve", "--check", str(file))
    assert (done.returncode, "any invented password" in done.stderr) == (0, True)
