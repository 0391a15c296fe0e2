"""A configuration file of ZooKeeper, read as one of coord's: `coord serve zoo.cfg` just works.

What has a meaning here is taken, and what has none is named. What would leave open a door that the
file closes, as a demand for certificates, is refused. Only the admin address can do without: where
the file wants TLS there, it stays closed.

ZooKeeper's files need not say where the clients of other servers connect. Then nobody is told
that, as with ZooKeeper, rather than a guess: the members must be the same in every file.
"""

import os
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from coord.consensus.epochs import REPLICA_MAX
from coord.frozen import frozen
from coord.lazy import lazy_pattern
from coord.location import located
from coord.replica.origin import REQUEST_BYTES_MAX
from coord.textfile import read_text
from coord.wire.connection import COMMANDS
from coord.wire.frames import FRAME_BYTES_MAX

_IS_ONE: Final = lazy_pattern(r"^[ \t]*(dataDir|clientPort|server\.\d+)[ \t]*[=:]", re.MULTILINE)
_IS_OURS: Final = lazy_pattern(r"^[ \t]*(data_dir|\[\[ *replicas *\]\])", re.MULTILINE)
_PROPERTY: Final = lazy_pattern(r"((?:\\.|[^\s=:\\])+)\s*[=:]?\s*(.*)")
_SERVER: Final = lazy_pattern(r"(\[[^\]]+\]|[^:]+):(\d+)(?::\d+)?(?::(\w+))?")
_CLOSES_A_DOOR: Final = lazy_pattern(
    r"ssl.*|secureClient.*|quorum\.auth\..*|authProvider\..*|.*requireClient.*|enforce\.auth\..*|"
    r"client\.portUnification|portUnification|the secure port .*",
    re.IGNORECASE,
)
_ADMIN_TLS: Final = ("admin.forceHttps", "admin.needClientAuth")
_DIGEST_LOGINS: Final = "DigestAuthenticationProvider.enabled"
_DIGEST_ALG: Final = "DigestAuthenticationProvider.digestAlg"
_DIGEST_FLAG: Final = lazy_pattern(rf"""-Dzookeeper\.({_DIGEST_ALG})=\\?["']?([^\s"'\\;]+)""")
_SCRIPTS: Final = ("environment", "zookeeper-env.sh", "java.env")
"""Beside a zoo.cfg: what Debian's service and zkEnv.sh take the flags of Java from."""
_WORDS: Final = sorted(word.decode() for word in COMMANDS)
_ROLES: Final = {"participant": "voter", "observer": "observer"}
_OFF: Final = ("", "0", "false", "no")
ANYWHERE: Final = "[::]"
"""Where ZooKeeper listens unless told otherwise: at all addresses of its host."""
ADMIN_PORT: Final = "8080"
"""Where ZooKeeper answers operators unless told otherwise."""
METRICS_PORT: Final = "7000"
"""Where its provider for Prometheus does."""


@frozen
class ZooCfg:
    """What such a file says."""

    settings: dict[str, Any]
    """The same in coord's keys, as its TOML file would hold it."""
    unused: list[str]
    """Keys that mean nothing to coord."""
    faults: list[str]
    """Why it cannot be used, a sentence for each reason."""
    admin_closed_by: list[str]
    """Keys because of which the admin address that the file names is not opened."""

    @classmethod
    def of(cls, text: str, flags: str = "") -> "ZooCfg":
        """Read a file, and those that it names; raises OSError, ValueError when one is missing.

        `flags`: see `java_flags`. As in ZooKeeper, the last one counts, and the file overrides it.
        """
        flagged = dict(_DIGEST_FLAG.findall(os.path.expandvars(flags)))
        given = _Given(flagged | dict(_properties(text)))
        if "$" in given.left.get(_DIGEST_ALG, ""):  # a script's own variable
            given.left[
                f"{_DIGEST_ALG}={given.take(_DIGEST_ALG)} (write its value into this file)"
            ] = ""
        if "dynamicConfigFile" in given.left:
            dynamic = read_text(located(given.take("dynamicConfigFile")))
            given.left |= dict(_properties(dynamic))
            given.take("version")
        settings = given.settings()
        closing = [
            key
            for key, value in given.left.items()
            if _CLOSES_A_DOOR.fullmatch(key) and value.lower() not in _OFF
        ]
        if closing:
            given.faults.append(
                f"{', '.join(closing)}: coord has settings of its own for TLS and SASL; without"
                " these the server would let in whom this file keeps out. Write a TOML file, with"
                " tls_client_address, tls_certificate, tls_key and tls_authority, or sasl_users and"
                " require_auth"
            )
        if given.take(_DIGEST_LOGINS, "true").lower() != "true":
            given.faults.append(
                f"{_DIGEST_LOGINS}: coord always takes logins by digest, and would let in whom this"
                " file keeps out. Take the digest entries out of your ACLs, then remove this key"
            )
        admin_tls = [key for key in _ADMIN_TLS if given.take(key).lower() not in _OFF]
        admin, metrics = given.http_addresses(wants_tls=bool(admin_tls))
        places = {"admin_address": "" if admin_tls else admin, "metrics_address": metrics}
        settings |= {key: place for key, place in places.items() if place}
        return cls(
            settings, sorted(given.left), given.faults, admin_tls if admin or metrics else []
        )


def is_zoo_cfg(text: str) -> bool:
    """Whether a text is a configuration of ZooKeeper, and not one of coord with a slip."""
    return bool(_IS_ONE.search(text)) and not _IS_OURS.search(text)


def java_flags(folder: Path) -> str:
    """Return the text in which a ZooKeeper configured in this folder finds the flags of Java.

    The scripts are searched, not run.
    """
    texts = [os.environ.get(name, "") for name in ("SERVER_JVMFLAGS", "JVMFLAGS")]
    for name in _SCRIPTS:
        with suppress(OSError):
            script = (folder / name).read_text(errors="replace")
            texts.append(re.sub(r"(?m)(^|\s)#.*", "", script))
    return "\n".join(texts)


class _Given:
    """The properties of a file; what is taken is used."""

    def __init__(self, properties: dict[str, str]) -> None:
        self.left = properties
        self.faults: list[str] = []

    def take(self, key: str, default: str = "") -> str:
        return self.left.pop(key, default) or default

    def settings(self) -> dict[str, Any]:
        data_dir = self.take("dataDir")
        if not data_dir:
            self.faults.append("dataDir: is missing")
        members = {kind: self._numbered(kind) for kind in ("server", "group", "weight")}
        self._refuse_numbers(members["server"])
        own = self._own_id(data_dir, members["server"])
        found: dict[str, Any] = {
            "id": own,
            "data_dir": data_dir,
            "tick_ms": self.take("tickTime", "3000"),
            "session_min_ms": self._number("minSessionTimeout"),
            "session_max_ms": self._number("maxSessionTimeout"),
            "outstanding_max": self._number("globalOutstandingLimit"),
            "request_bytes_max": self._request_bytes_max(),
            "connections_per_host": self._number("maxClientCnxns"),
            "connects_max": self._number("connection_throttle_tokens"),
            "connects_per_s": self._connects_per_s(),
            "local_sessions": self._local_sessions(),
            "four_letter_words": self._words(),
            "audit": self.take("audit.enable").lower() == "true",
            "ttl": self.take("extendedTypesEnabled").lower() == "true",
            "super_digest": self.take("DigestAuthenticationProvider.superDigest"),
            "digest_algorithm": self.take(_DIGEST_ALG),
            # No key of ZooKeeper's: the way back in after a forgotten password.
            "super_users": self.take("super_users").split(),
        }
        replicas = [self._replica(number, text) for number, text in members["server"].items()]
        # Alone, it listens to no other replica: this address is only a name.
        found["replicas"] = replicas or [{"id": own, "peer": "localhost:2888", "client": None}]
        voters = [each["id"] for each in replicas if each["role"] == "voter"]
        found["quorums"] = _quorums(members["group"], members["weight"], voters)
        self._places(found, members["server"].get(own, ""))
        if self.left.get("enforceQuota", "").lower() == "true":
            self.take("enforceQuota")  # as always here
        return found

    def _number(self, key: str, default: str = "0") -> int:
        text = self.take(key, default)
        if text == "-1":  # as if the key were not there
            text = default
        try:
            return int(text, 16 if text.startswith("0x") else 10)  # as Java reads it
        except ValueError:
            self.faults.append(f"{key} = {text!r} is no number")
            return 0

    def _words(self) -> list[str]:
        """Return those that are allowed: all without the key.

        One always is, as in ZooKeeper, for `zkServer.sh status` asks it.
        """
        named = {word.strip() for word in self.left.pop("4lw.commands.whitelist", "*").split(",")}
        named.add("srvr")
        return [word for word in ("*", *_WORDS) if word in named]

    def _request_bytes_max(self) -> int:
        """Return what is allowed, as far as it can be: a file with more, or less, is no fault."""
        named = self._number("jute.maxbuffer", str(FRAME_BYTES_MAX))
        return min(max(named, FRAME_BYTES_MAX), REQUEST_BYTES_MAX)

    def _connects_per_s(self) -> int:
        count, each_ms = (
            self._number(f"connection_throttle_fill_{what}", "1") for what in ("count", "time")
        )
        return max(1, 1000 * count // max(1, each_ms))

    def _local_sessions(self) -> str:
        is_on, is_upgrading = (
            self.take(f"localSessions{what}Enabled").lower() == "true" for what in ("", "Upgrading")
        )
        return ("upgrade" if is_upgrading else "keep") if is_on else "off"

    def _numbered(self, kind: str) -> dict[int, str]:
        """Return the values of server.1 and so on; those of the other kinds are numbers."""
        found = {}
        for key in [key for key in self.left if re.fullmatch(rf"{kind}\.\d+", key)]:
            value = self.take(key)
            if kind == "server" or re.fullmatch(r"\d+(\s*:\s*\d+)*", value):
                found[int(key.partition(".")[2])] = value
            else:
                self.faults.append(f"{key} = {value!r}: numbers are expected, as in 1:2:3")
        return found

    def _refuse_numbers(self, servers: dict[int, str]) -> None:
        """Refuse those that ZooKeeper alone knows: by another one nobody would find the server."""
        for number in servers:
            if not 1 <= number <= REPLICA_MAX:
                self.faults.append(
                    f"server.{number}: coord numbers replicas from 1 to {REPLICA_MAX}; give this"
                    " server such a number, in the files of all servers and in its myid"
                )

    def _own_id(self, data_dir: str, servers: dict[int, str]) -> int:
        """Return the number in the file myid; one that is alone needs none."""
        file = located(data_dir or ".") / "myid"
        if file.is_file():
            written = read_text(file).strip()
            if written.isdecimal():
                return int(written) if servers else max(1, int(written))
            self.faults.append(f"{file}: {written[:40]!r} is no number of a server")
        elif len(servers) > 1:
            self.faults.append(f"{file} is missing: write the number of this server into it")
        return min(servers, default=1)

    def _replica(self, number: int, text: str) -> dict[str, Any]:
        """Read host:port:port[:role][|…][;[host:]port[;secure port]]."""
        places, _, ports = text.partition(";")
        client, _, secure = ports.partition(";")
        if secure.strip():
            self.left[f"the secure port of server.{number}"] = secure
        first, *others = places.split("|")
        found = _SERVER.fullmatch(first.strip())
        last = _SERVER.fullmatch((others or [first])[-1].strip())
        role = "" if last is None else _ROLES.get((last[3] or "participant").lower(), "")
        if found is None or not role:
            self.faults.append(f"server.{number} = {text!r}: write host:port:port:role;port")
            return {"id": number, "peer": "", "client": None, "role": ""}
        if others:
            self.left[f"server.{number} after the first address"] = ""
        client_host, _, port = client.strip().rpartition(":")
        host = found[1] if client_host.strip("[]") in ("", "0.0.0.0", "::") else client_host
        return {
            "id": number,
            "peer": f"{found[1]}:{found[2]}",
            "client": f"{host}:{port}" if port else None,
            "role": role,
        }

    def _places(self, found: dict[str, Any], own: str) -> None:
        """Find out where to listen: at all addresses, unless one is named."""
        host, _, port = own.partition(";")[2].strip().rpartition(":")
        elsewhere = (self.take("clientPortAddress", ANYWHERE), self.take("clientPort"))
        host, port = host or elsewhere[0], port or elsewhere[1]
        if not port:
            self.faults.append("clientPort: is missing")
        found["client_address"] = f"{_bracketed(host)}:{port}"
        if self.take("quorumListenOnAllIPs").lower() == "true" and own:
            peer = next(each["peer"] for each in found["replicas"] if each["id"] == found["id"])
            found["peer_address"] = f"{ANYWHERE}:{peer.rpartition(':')[2]}"

    def http_addresses(self, *, wants_tls: bool) -> tuple[str, str]:
        """Return the admin address that the file names, and one for metrics alone; "": none."""
        host, port = self._metrics_place()
        metrics = f"{_bracketed(host or ANYWHERE)}:{port}" if port else ""
        is_on = self.take("admin.enableServer").lower()
        admin_host, admin_port = self.take("admin.serverAddress"), self.take("admin.serverPort")
        if not (is_on or admin_host or admin_port or wants_tls):
            return metrics, ""  # Prometheus finds them where they were
        if is_on == "false" or not (is_on or admin_host or admin_port):
            return "", metrics
        admin_port = admin_port or ADMIN_PORT
        return (
            f"{_bracketed(admin_host or ANYWHERE)}:{admin_port}",
            "" if port == admin_port else metrics,
        )

    def _metrics_place(self) -> tuple[str, str]:
        """Return the host and the port of metrics in clear; without a port there are none."""
        is_prometheus = "Prometheus" in self.left.get("metricsProvider.className", "")
        if is_prometheus:
            self.take("metricsProvider.className")
        is_clear = is_prometheus and "metricsProvider.httpsPort" not in self.left
        port = self.take("metricsProvider.httpPort", METRICS_PORT if is_clear else "")
        return self.take("metricsProvider.httpHost"), port


def _quorums(groups: dict[int, str], weights: dict[int, str], voters: list[int]) -> str:
    """Return the text form of the quorum system."""
    if groups:
        named = [re.split(r"\s*:\s*", groups[number].strip()) for number in sorted(groups)]
        texts = [[f"{each}={weights.get(int(each), 1)}" for each in group] for group in named]
        return "hierarchical " + " ".join(f"[{','.join(group)}]" for group in texts)
    if not weights:
        return "majority"
    of_voters = {voter: int(weights.get(voter, 1)) for voter in voters}
    total = sum(of_voters.values())
    listed = " ".join(f"{voter}={weight}" for voter, weight in of_voters.items())
    return f"weighted {listed} L={total // 2 + 1} R={total // 2 + 1}"


def _properties(text: str) -> Iterator[tuple[str, str]]:
    """Read Java's properties: continued lines, and colons behind backslashes, included."""
    for line in _whole_lines(text):
        found = _PROPERTY.fullmatch(line.strip())
        if found is not None:
            key, value = (re.sub(r"\\(.)", r"\1", part) for part in found.groups())
            yield key.removeprefix("zookeeper."), value


def _whole_lines(text: str) -> Iterator[str]:
    """Yield the lines, without comments; a backslash at its end continues any line but those."""
    begun = ""
    for line in f"{text}\n".split("\n"):
        if begun or not line.lstrip().startswith(("#", "!")):
            begun += line.lstrip()
            if begun.endswith("\\"):
                begun = begun[:-1]
            else:
                yield begun
                begun = ""


def _bracketed(host: str) -> str:
    return f"[{host}]" if ":" in host and not host.startswith("[") else host
