"""Translates the TLS keys of a zoo.cfg, for one key store and one trust store in PEM.

A key that is not taken here stays among the unused ones, and `zoo_cfg` then refuses the file.
"""

import os
import re
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from shlex import quote
from typing import Any, Final

from coord.base.host.pem import read_pem
from coord.base.text.location import located
from coord.server.config.credentials import CLIENT_AUTH

PEER_SWITCHES: Final = ("sslQuorum", "portUnification")
SWITCHES: Final = ("secureClientPort", "secureClientPortAddress", *PEER_SWITCHES)
"""The keys that turn TLS on. ZooKeeper takes them only from its file, never from Java's flags."""
X509_SUPER: Final = "X509AuthenticationProvider.superUser"
_X509_PROVIDER: Final = "org.apache.zookeeper.server.auth.X509AuthenticationProvider"
_NEEDLESS: Final = (
    # coord always demands a peer's certificate, and checks its host.
    "ssl.quorum.clientAuth",
    "ssl.quorum.hostnameVerification",
    "ssl.quorum.clientHostnameVerification",
    # coord always rereads changed files.
    "sslQuorumReloadCertFiles",
    "client.certReload",
    # Without ssl.clientHostnameVerification, this concerns only ZooKeeper's client.
    "ssl.hostnameVerification",
)
_JAVA_SUFFIXES: Final = (".jks", ".p12", ".pfx", ".pkcs12", ".bcfks")
_TO_CONVERT: Final = {
    # The key's own certificate must come first, but an entry such as CARoot may precede it.
    "keyStore": (
        "`keytool -importkeystore -srckeystore {0} -destkeystore {1}-key.p12 -deststoretype"
        " PKCS12`, `openssl pkcs12 -in {1}-key.p12 -noenc -clcerts -out {1}-key.pem` and"
        " `openssl pkcs12 -in {1}-key.p12 -nokeys -cacerts >> {1}-key.pem`"
    ),
    # keytool also lists the authorities in a key's chain, which Java does not trust.
    "trustStore": (
        "`keytool -list -rfc -keystore {0} > {1}-trust.pem` and"
        r" `sed -i.all '/\[[2-9]\]/,/END CERTIFICATE/d' {1}-trust.pem`"
    ),
}
_TO_DECRYPT: Final = (
    "`openssl pkey -in {0} -out {1}-key.pem` and"
    " `sed -n '/BEGIN CERTIFICATE/,/END CERTIFICATE/p' {0} >> {1}-key.pem`"
)
_TO_SHARE: Final = {
    "keyStore": "Name one file in both keys, with a certificate that clients and replicas trust",
    "trustStore": (
        "Do not join the two trust stores, or name one of them in both keys: the clients'"
        " authority could then make replicas, or the replicas' authority admit clients. Create an"
        " authority that signs and renews only the certificates of these replicas and their"
        ' clients ("Your own certificates" in docs/operating/access.md), and name its file in both'
        " keys"
    ),
}


def tls_settings(keys: dict[str, str], address: str, faults: list[str]) -> dict[str, Any]:
    """Take the TLS keys out of `keys`, and return coord's settings.

    `address` is that of the secure client port, or "" if only the replicas use TLS.
    """
    dials_tls = _take_true(keys, "sslQuorum")
    takes_both = _take_true(keys, "portUnification")
    client_auth = keys.pop("ssl.clientAuth", "").lower() or "need"
    if client_auth not in CLIENT_AUTH:
        faults.append(f"ssl.clientAuth must be need, want or none, not {client_auth!r}")
    of_peers = ["ssl.quorum"] if dials_tls or takes_both else []
    showing = ["ssl", *of_peers] if address else of_peers
    verifying = of_peers if client_auth == "none" else showing
    key_store = _shared_store(keys, "keyStore", showing, faults)
    found: dict[str, Any] = {
        "tls_client_address": address or None,
        "tls_certificate": key_store,
        "tls_key": key_store,
        "tls_authority": _shared_store(keys, "trustStore", verifying, faults),
        "tls_client_auth": client_auth,
        "tls_common_name": True,
    }
    if dials_tls:
        found["tls_peers"] = "want" if takes_both else "need"
    elif verifying:
        found["tls_peers"] = "accept"
    for key, value in list(keys.items()):
        if _is_needless(key, value):
            del keys[key]
    return found


def can_verify_clients(keys: Mapping[str, str]) -> bool:
    """Whether the keys name a trust store with which coord could demand clients' certificates."""
    faults: list[str] = []
    prefixes = ["ssl", "ssl.quorum"] if has_tls_peers(keys) else ["ssl"]
    _shared_store(dict(keys), "trustStore", prefixes, faults)
    return not faults


def has_tls_peers(keys: Mapping[str, str]) -> bool:
    """Whether a zoo.cfg asks for TLS between its servers."""
    return any(keys.get(key, "").lower() == "true" for key in PEER_SWITCHES)


def is_idle(key: str, value: str, *, for_clients: bool, for_peers: bool) -> bool:
    """Whether ZooKeeper ignores a key, given for whom it uses TLS."""
    key = key.removeprefix("zookeeper.")
    if key.startswith("ssl.quorum.") or key in ("sslQuorumReloadCertFiles", "portUnification"):
        return not for_peers
    is_provider = key.startswith("authProvider.") and value == _X509_PROVIDER
    return (key.startswith("ssl.") or is_provider) and not for_clients


def with_store_names(message: str) -> str:
    """Replace coord's keys in a message about certificates, because a zoo.cfg lacks them."""
    message = re.sub(r"(?<!\S)tls_(certificate|key)\b( =)?", "the keyStore", message)
    return re.sub(r"(?<!\S)tls_authority\b( =)?", "the trustStore", message)


def _take_true(keys: dict[str, str], key: str) -> bool:
    """Take a switch. An unknown value stays, so `sslQuorum=yes` is refused and not read as off."""
    value = keys.get(key, "").lower()
    if value in ("true", "false"):
        del keys[key]
    return value == "true"


def _is_needless(key: str, value: str) -> bool:
    """Whether coord admits nobody whom this setting keeps out."""
    if key in ("ssl.enabledProtocols", "ssl.quorum.enabledProtocols"):
        return {"TLSv1.2", "TLSv1.3"} <= {each.strip() for each in value.split(",")}
    if key.startswith("authProvider."):
        return value == _X509_PROVIDER
    return key in _NEEDLESS or (key, value) == ("ssl.authProvider", "x509")


def _shared_store(
    keys: dict[str, str], kind: str, prefixes: list[str], faults: list[str]
) -> Path | None:
    """Take the keys of a kind of store. Return the one file that those with `prefixes` name."""
    paths = {}
    named_by: dict[str, list[str]] = {}
    for prefix in ("ssl", "ssl.quorum"):
        key = f"{prefix}.{kind}.location"
        location = keys.pop(key, "")
        store_type = keys.pop(f"{prefix}.{kind}.type", "")
        for secret in ("password", "passwordPath"):
            keys.pop(f"{prefix}.{kind}.{secret}", "")
        if prefix in prefixes:
            try:
                paths[key] = _path_of(location, prefix)
                # Converting a second store must not overwrite the first one's PEM file.
                stem = "coord-quorum" if _differ(paths) else "coord"
                _require_pem(paths[key], kind, store_type, stem)
            except ValueError as error:
                named_by.setdefault(str(error), []).append(key)
    faults += (f"{', '.join(names)}: {fault}" for fault, names in named_by.items())
    if _differ(paths):
        faults.append(
            f"{' and '.join(paths)} differ, but coord has one {kind} for clients and replicas."
            f" {_TO_SHARE[kind]}"
        )
    return next(iter(paths.values()), None)


def _differ(paths: dict[str, Path]) -> bool:
    return len({os.path.realpath(path) for path in paths.values()}) > 1


def _path_of(location: str, prefix: str) -> Path:
    if not location:
        user = "secureClientPort" if prefix == "ssl" else "sslQuorum or portUnification"
        raise ValueError(
            f"is missing, but {user} needs it. Write it into this file: coord cannot see the flags"
            " in ZooKeeper's service unit"
        )
    if re.search(r"\s\S*\.password\b", location):  # later messages would show it with the path
        raise ValueError("a password follows the path. Write each key on a line of its own")
    return located(location).absolute()


def _require_pem(path: Path, kind: str, store_type: str, stem: str) -> None:
    """Raise ValueError with the commands that convert a store. New files begin with `stem`."""
    content = b""
    with suppress(OSError):  # `credentials` reports that
        content = read_pem(path)
    is_named_pem = store_type.upper() == "PEM"
    is_named_java = not is_named_pem and (store_type or path.suffix.lower() in _JAVA_SUFFIXES)
    then = "Then write the whole path of the new PEM file here, and remove its type and password"
    if is_named_java or (content and b"-----BEGIN " not in content):
        commands = _TO_CONVERT[kind].format(quote(str(path)), stem)
        raise ValueError(
            f"coord reads only PEM, not JKS or PKCS12. Convert the store with {commands}. {then}"
        )
    if kind == "keyStore" and re.search(b"BEGIN ENCRYPTED|4,ENCRYPTED", content):
        commands = _TO_DECRYPT.format(quote(str(path)), stem)
        raise ValueError(f"coord reads no key with a password. Decrypt it with {commands}. {then}")
