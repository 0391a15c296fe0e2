"""Translates ZooKeeper's configuration file, so that `coord serve zoo.cfg` works.

Keys without a counterpart are listed in a warning, and so are ZooKeeper's settings among Java's
flags. If ignoring a key would weaken security, as with a demand for SASL, the file is refused. The
admin address is the exception: coord serves only plain HTTP there, so if the file wants TLS, that
address stays closed. `zoo_tls` translates the keys of TLS.

Unlike ZooKeeper's HTTP ports, the console shows znodes' data. It is therefore served only at an
admin address on loopback, or if `console_hosts` asks for it, and never beside a secure client port.
The port for Prometheus lists no paths either.

A zoo.cfg need not give the other servers' client addresses. /zookeeper/config then lists none, as
in ZooKeeper. coord does not guess them, because all replicas must derive the same list of members.
"""

import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from coord.base.host.files import is_file
from coord.base.text.location import located
from coord.base.text.textfile import read_text
from coord.base.wire.address import Address
from coord.base.wire.connection import COMMANDS
from coord.base.wire.frames import FRAME_BYTES_MAX, REQUEST_BYTES_MAX
from coord.core.consensus.epochs import REPLICA_MAX
from coord.server.config.java_flags import JAAS, JAVAS_TLS, WHITELIST, JavaFlags, flags_in
from coord.server.config.zoo_tls import (
    PEER_SWITCHES,
    SWITCHES,
    X509_SUPER,
    has_tls_peers,
    is_idle,
    tls_settings,
)

_ZK_KEY: Final = re.compile(r"^[ \t]*(dataDir|clientPort|server\.\d+)[ \t]*[=:]", re.MULTILINE)
_COORD_KEY: Final = re.compile(r"^[ \t]*(data_dir|\[\[ *replicas *\]\])", re.MULTILINE)
_PROPERTY: Final = re.compile(r"((?:\\.|[^\s=:\\])+)\s*[=:]?\s*(.*)")
_SERVER: Final = re.compile(r"(\[[^\]]+\]|[^:]+):(\d+)(?::\d+)?(?::(\w+))?")
_SECURITY_KEY: Final = re.compile(
    r"ssl.*|secureClient.*|quorum\.auth\..*|authProvider\..*|.*requireClient.*|enforce\.auth\..*|"
    r"client\.portUnification|portUnification|"
    r"zookeeper\.(ssl\.clientAuth|portUnification)",
    re.IGNORECASE,
)
_MISSPELLED: Final = ("zookeeper.ssl.clientAuth", "zookeeper.portUnification")
"""ZooKeeper ignores a key with this prefix. These two could let strangers in if coord obeyed."""
_ADMIN_TLS: Final = ("admin.forceHttps", "admin.needClientAuth")
_ADMIN_PLACE: Final = ("admin.enableServer", "admin.serverAddress", "admin.serverPort")
_COMPUTED: Final = re.compile(r"[$`]")
_DIGEST_LOGINS: Final = "DigestAuthenticationProvider.enabled"
_DIGEST_ALG: Final = "DigestAuthenticationProvider.digestAlg"
_MAX_BUFFER: Final = "jute.maxbuffer"
_OF_FOUNDING: Final = {_DIGEST_ALG: "--digest-algorithm ALGORITHM", "extendedTypesEnabled": "--ttl"}
"""The keys that count only at the founding, and the options of `coord settings` for later."""
_FROM_FLAGS: Final = (*_OF_FOUNDING, "readonlymode.enabled")
"""The keys that a flag may stand for. `jute.maxbuffer` and TLS have their own rules."""
_LOGIN_SWITCHES: Final = ("sessionRequireClientSASLAuth", "enforce.auth.enabled")
_TO_DEMAND_LOGINS: Final = (
    'write a TOML file with require_auth, and for SASL with sasl_users or sasl_keytab ("Other'
    ' logins" in docs/operating/access.md)'
)
_NO_JAAS: Final = (
    f"-D{JAAS} has no effect: coord reads no JAAS file, so clients that log in by SASL are refused."
    ' For them, write a TOML file with sasl_users or sasl_keytab ("Other logins" in'
    " docs/operating/access.md)"
)
NO_PEER_SASL: Final = (
    "coord has no SASL between replicas, and logins guard only the client port. Without TLS between"
    " them, anybody who reaches a peer port could act as a replica. Remove these settings once you"
    ' have that TLS: sslQuorum=true in a zoo.cfg ("With TLS" in docs/moving/from-zookeeper.md), or'
    " tls_authority in a TOML file"
)
ACLS_COUNT: Final = (
    "skipACL=yes has no effect: coord always checks ACLs, so clients that relied on it get NoAuth."
    " Give them the logins that the ACLs name, or change the ACLs with setAcl: in ZooKeeper before"
    " the move, or as super user in `coord shell`"
)
_WORDS: Final = sorted(word.decode() for word in COMMANDS)
_ROLES: Final = {"participant": "voter", "observer": "observer"}
_OFF: Final = ("", "0", "false", "no")
ANYWHERE: Final = "[::]"
"""All interfaces. This address and the two ports below are ZooKeeper's defaults."""
ADMIN_PORT: Final = "8080"
METRICS_PORT: Final = "7000"


def is_zoo_cfg(text: str) -> bool:
    """Whether a text is a zoo.cfg, and not a coord file with a typo."""
    return bool(_ZK_KEY.search(text)) and not _COORD_KEY.search(text)


def client_keys(server: str) -> dict[str, str]:
    """Convert the client addresses at the end of a `server.N` line into zoo.cfg keys."""
    found = {}
    for key, place in zip(("clientPort", "secureClientPort"), server.split(";")[1:], strict=False):
        found[f"{key}Address"], _, found[key] = place.strip().rpartition(":")
    return {key: value for key, value in found.items() if value}


def has_secure_port(keys: Mapping[str, str]) -> bool:
    """Whether a zoo.cfg gives any of its servers a secure client port."""
    servers = (client_keys(value) for key, value in keys.items() if key.startswith("server."))
    return any(each.get("secureClientPort", "").lower() not in _OFF for each in (keys, *servers))


def security_keys(keys: Mapping[str, str]) -> list[str]:
    """Return the keys of a zoo.cfg that ask for logins or TLS."""
    switched_on = (key for key, value in keys.items() if value.lower() not in _OFF)
    return [*filter(_SECURITY_KEY.fullmatch, switched_on)]


def read_myid(file: Path) -> str:
    """Return the first line of a `myid`. Some start scripts append a line at each start."""
    return read_text(file).strip().partition("\n")[0].strip()


class ZooCfg:
    """A translated zoo.cfg. Each key that is translated is taken out of `unused`."""

    def __init__(self, text: str, folder: Path | None = None) -> None:
        """Read a zoo.cfg and the files that it names; raises OSError or ValueError.

        With the file's `folder`, Java's flags count too. As in ZooKeeper, the file overrides them.
        """
        self.warnings: list[str] = []
        """What coord does differently than a setting says."""
        self.faults: list[str] = []
        self.unused = dict(properties(text))
        if "dynamicConfigFile" in self.unused:
            self.unused.update(properties(read_text(located(self._take("dynamicConfigFile")))))
            self._take("version")
        self._has_secure_port = has_secure_port(self.unused)
        self.has_tls_peers = has_tls_peers(self.unused)
        self._buffer_flags: list[str] = []
        self.login_flags: dict[str, str] = {}
        """Each flag that restricts logins, which coord does not enforce, and what to do."""
        self.unread_scripts: list[str] = []
        """A message for each script that cannot be read, and may hold such a flag."""
        self.ignored_flags: list[str] = []
        """The keys that only Java's flags set. Their values may be passwords."""
        self.flag_doubts: list[str] = []
        """A warning for each flag that decides who is admitted, if its effect is not certain."""
        if folder is not None:
            self._heed(JavaFlags(folder, self.unused))
        self._drop_tls_without_peers()
        self.settings = self._settings()
        """The settings as coord's TOML file would hold them."""
        self._warn_of_idle_keys()
        self._refuse_weaker_security()
        self.console_refusal = ""
        """Why the admin address serves no console; "" if it does."""
        self.lists_paths = True
        """Whether the admin address answers the commands that name znodes."""
        self._set_http()

    def _heed(self, flags: JavaFlags) -> None:
        """Take Java's flags. Of the general ones, only those count that decide who is admitted."""
        self._buffer_flags = [value for key, value in _flag_keys(flags.own) if key == _MAX_BUFFER]
        own_flags = self._not_in_file(flags.own)
        all_flags = self._not_in_file(flags.general) | own_flags
        self.login_flags = dict(_login_flags(all_flags))
        self.unread_scripts = flags.unread
        self._adopt_flags(own_flags)
        if all_flags.get("skipACL") == "yes":
            self.unused["skipACL"] = "yes"
        if self._has_secure_port or self.has_tls_peers:
            self._adopt_tls_flags(all_flags)
        self._adopt_limits_on_monitoring(all_flags)
        if all_flags.get(JAAS):
            self.warnings.append(_NO_JAAS)
        heeded = {_MAX_BUFFER, JAAS, *_FROM_FLAGS, *self.login_flags, *self.unused}
        self.ignored_flags = sorted(own_flags.keys() - heeded)
        deciding = {*self.unused, *_LOGIN_SWITCHES, _DIGEST_LOGINS, WHITELIST}
        if self._has_secure_port:
            deciding |= {"ssl.clientAuth", X509_SUPER}
            deciding |= {key for key in all_flags if re.fullmatch(f"{JAAS}|{JAVAS_TLS}", key)}
        self.flag_doubts = [doubt for key, doubt in flags.doubts.items() if key in deciding]

    def _not_in_file(self, flags: str) -> dict[str, str]:
        return {key: value for key, value in _flag_keys(flags) if key not in self.unused}

    def _adopt_flags(self, flags: dict[str, str]) -> None:
        self.unused |= {key: flags[key] for key in _FROM_FLAGS if key in flags}
        for key, option in _OF_FOUNDING.items():
            if "$" in self.unused.get(key, ""):
                self.warnings.append(
                    f"{key}={self._take(key)} is ignored, because coord runs no script to compute"
                    " it: write its value into this file. Once the ensemble has started, the"
                    f" setting also needs `coord settings {option}`"
                )

    def _adopt_limits_on_monitoring(self, flags: dict[str, str]) -> None:
        """Take the flags that decide who sees paths. No flag opens an admin address."""
        keys = [WHITELIST]
        if any(key in self.unused for key in _ADMIN_PLACE):
            keys += ("admin.enableServer", "admin.serverAddress", *_ADMIN_TLS)
        found = {key: flags[key] for key in keys if key in flags}
        if _COMPUTED.search(found.get("admin.serverAddress", "")):
            found["admin.serverAddress"] = "127.0.0.1"
            self.warnings.append(
                "the admin port listens only on 127.0.0.1, because coord runs no script to compute"
                " admin.serverAddress: write its value into this file"
            )
        self.unused |= found

    def _adopt_tls_flags(self, flags: dict[str, str]) -> None:
        """Treat the flags that decide who is admitted like keys: each is translated or refused."""
        for key, value in flags.items():
            if key == JAAS or re.fullmatch(JAVAS_TLS, key):
                if value.lower() not in _OFF:
                    self._refuse_untranslated(f"-D{key}")
            elif key in (*SWITCHES, *_LOGIN_SWITCHES, "enforce.auth.schemes"):
                continue
            elif key == X509_SUPER or key.startswith("admin.") or _SECURITY_KEY.fullmatch(key):
                self.unused[key] = value

    def _refuse_untranslated(self, names: str) -> None:
        self.faults.append(
            f"{names}: coord has its own settings for TLS and SASL, and cannot translate these; it"
            " would let in clients that this file keeps out. If you can do without them, remove"
            f" them from the file and from Java's flags. To demand logins, {_TO_DEMAND_LOGINS}"
        )

    def _drop_tls_without_peers(self) -> None:
        """A standalone ZooKeeper ignores the switches for peers, and needs no stores for them."""
        is_standalone = not any(key.startswith("server.") for key in self.unused)
        if is_standalone and not self.unused.get("ssl.quorum.keyStore.location"):
            self.has_tls_peers = False
            self.warnings += (
                f"{key} has no effect, as in ZooKeeper, because the file has no server.N lines"
                for key in PEER_SWITCHES
                if self._is_true(key)
            )

    def _warn_of_idle_keys(self) -> None:
        """Take the keys of security that have no effect, though they seem to have one."""
        uses = {"for_clients": self._has_secure_port, "for_peers": self.has_tls_peers}
        idle = [key for key in security_keys(self.unused) if is_idle(key, self.unused[key], **uses)]
        for key in idle:
            self._take(key)
        if idle:
            self.warnings.append(
                f"these keys have no effect, as in ZooKeeper: {', '.join(idle)}. TLS for clients"
                " needs secureClientPort, and TLS between replicas needs sslQuorum=true"
            )
        if self.unused.get("skipACL") == "yes":
            self._take("skipACL")
            self.warnings.append(ACLS_COUNT)

    def _refuse_weaker_security(self) -> None:
        for key in security_keys(self.unused):
            if key in _MISSPELLED:
                self._take(key)
                self.faults.append(
                    f"{key}: ZooKeeper ignores this key because of its prefix. Remove the line, or"
                    f" write {key.removeprefix('zookeeper.')} to make it count"
                )
        closing = security_keys(self.unused)
        of_peers = [key for key in closing if key.lower().startswith("quorum.auth.")]
        if of_peers:
            self.faults.append(f"{', '.join(of_peers)}: {NO_PEER_SASL}")
        if others := [key for key in closing if key not in of_peers]:
            self._refuse_untranslated(", ".join(others))
        if self._take(_DIGEST_LOGINS, "true").lower() != "true":
            self.faults.append(
                f"{_DIGEST_LOGINS}: coord always accepts digest logins, and would let in clients"
                " that this file keeps out. Remove the digest entries of your ACLs, then this key"
            )

    def _take(self, key: str, default: str = "") -> str:
        return self.unused.pop(key, default) or default

    def _settings(self) -> dict[str, Any]:
        data_dir = self._take("dataDir")
        if not data_dir:
            self.faults.append("dataDir: is missing; add a line such as dataDir=/var/lib/coord")
        members = {kind: self._numbered(kind) for kind in ("server", "group", "weight")}
        self._refuse_numbers(members["server"])
        own = self._own_id(data_dir, members["server"])
        found: dict[str, Any] = {
            "id": own,
            "data_dir": data_dir,
            "tick_ms": self._take("tickTime", "3000"),
            "session_min_ms": self._number("minSessionTimeout"),
            "session_max_ms": self._number("maxSessionTimeout"),
            **self._outstanding_max(),
            "request_bytes_max": self._request_bytes_max(),
            "connections_per_host": self._number("maxClientCnxns"),
            "connects_max": self._number("connection_throttle_tokens"),
            "connects_per_s": self._connects_per_s(),
            "local_sessions": self._local_sessions(),
            "read_only_mode": self._take("readonlymode.enabled", "true").lower() == "true",
            "four_letter_words": self._words(),
            "audit": self._is_true("audit.enable"),
            "ttl": self._is_true("extendedTypesEnabled"),
            "super_digest": self._take("DigestAuthenticationProvider.superDigest"),
            "digest_algorithm": self._take(_DIGEST_ALG),
            # Not a ZooKeeper key. An operator adds it to regain access after a lost password.
            "super_users": self._take("super_users").split(),
            "console_hosts": self._take("console_hosts").replace(",", " ").split(),  # nor is this
        }
        replicas = [self._replica(number, text) for number, text in members["server"].items()]
        # A single replica listens for no peers, so this address is only a name.
        found["replicas"] = replicas or [{"id": own, "peer": "localhost:2888", "client": None}]
        voters = [each["id"] for each in replicas if each["role"] == "voter"]
        found["quorums"] = _quorums(members["group"], members["weight"], voters)
        self._set_listening(found, members["server"].get(own, ""))
        if self.unused.get("enforceQuota", "").lower() == "true":
            self._take("enforceQuota")  # coord always enforces quotas
        return found

    def _outstanding_max(self) -> dict[str, int]:
        limit = self._number("globalOutstandingLimit", "-1")
        return {} if limit == -1 else {"outstanding_max": limit}

    def _is_true(self, key: str) -> bool:
        return self._take(key).lower() == "true"

    def _number(self, key: str, default: str = "0") -> int:
        text = self._take(key, default)
        if text == "-1":  # ZooKeeper's value for "not set"
            text = default
        try:
            return int(text, 16 if text.startswith("0x") else 10)  # as Java reads it
        except ValueError:
            self.faults.append(f"{key} must be a whole number, not {text!r}")
            return 0

    def _words(self) -> list[str]:
        """Return the allowed four-letter words. `srvr` always is, as `zkServer.sh` needs it."""
        listed = self.unused.pop(WHITELIST, "ruok,mntr")  # these name no znode
        named = {word.strip() for word in listed.split(",")}
        named.add("srvr")
        return [word for word in ("*", *_WORDS) if word in named]

    def _request_bytes_max(self) -> int:
        """Take the last flag, as Java does, or the key if that is greater."""
        key = self._number(_MAX_BUFFER)
        flags = [_java_number(text) for text in self._buffer_flags]
        if flags and not flags[-1]:
            self.warnings.append(
                f"-D{_MAX_BUFFER}={self._buffer_flags[-1]} is ignored: it is not a plain number of"
                f" bytes, and coord runs no script to compute it. Write {_MAX_BUFFER}=BYTES into"
                " this file"
            )
        wanted = max([key, *flags[-1:]]) or FRAME_BYTES_MAX
        taken = min(max(wanted, FRAME_BYTES_MAX), REQUEST_BYTES_MAX)
        if taken != wanted:
            self.warnings.append(
                f"{_MAX_BUFFER}={wanted} is {'lowered' if taken < wanted else 'raised'} to"
                f" {taken}: coord's limit on a request is between {FRAME_BYTES_MAX} and"
                f" {REQUEST_BYTES_MAX} bytes. Write a value in that range to end this warning"
            )
        elif max(flags, default=0) > taken:
            self.warnings.append(
                f"-D{_MAX_BUFFER}={max(flags)} is overridden by a later flag: the limit is {taken}"
                " bytes. For the larger limit, remove the later flag"
            )
        return taken

    def _connects_per_s(self) -> int:
        count, each_ms = (
            self._number(f"connection_throttle_fill_{what}", "1") for what in ("count", "time")
        )
        return max(1, 1000 * count // max(1, each_ms))

    def _local_sessions(self) -> str:
        is_on = self._is_true("localSessionsEnabled")
        is_upgrading = self._is_true("localSessionsUpgradingEnabled")
        return ("upgrade" if is_upgrading else "keep") if is_on else "off"

    def _numbered(self, kind: str) -> dict[int, str]:
        found = {}
        for key in [key for key in self.unused if re.fullmatch(rf"{kind}\.\d+", key)]:
            value = self._take(key)
            if kind == "server" or re.fullmatch(r"\d+(\s*:\s*\d+)*", value):
                found[int(key.partition(".")[2])] = value
            else:
                self.faults.append(
                    f"{key} must be numbers with colons between them, as in 1:2:3, not {value!r}"
                )
        return found

    def _refuse_numbers(self, servers: dict[int, str]) -> None:
        """Refuse ids outside coord's range. Changing one here would contradict the other files."""
        for number in servers:
            if not 1 <= number <= REPLICA_MAX:
                self.faults.append(
                    f"server.{number}: coord numbers replicas from 1 to {REPLICA_MAX}; give this"
                    " server such a number, in the files of all servers and in its myid"
                )

    def _own_id(self, data_dir: str, servers: dict[int, str]) -> int:
        file = located(data_dir or ".") / "myid"
        # A single server needs no myid, so a user who may not read its data can read its zoo.cfg.
        if is_file(file) if len(servers) > 1 else file.is_file():
            written = read_myid(file)
            if written.isdecimal():
                return int(written) if servers else max(1, int(written))
            self.faults.append(
                f"{file} must hold this server's number, as in server.1, not {written[:40]!r}"
            )
        elif len(servers) > 1:
            self.faults.append(f"{file} is missing: write the number of this server into it")
        return min(servers, default=1)

    def _replica(self, number: int, text: str) -> dict[str, Any]:
        """Read host:port:port[:role][|…][;[host:]port[;secure port]]."""
        places, _, ports = text.partition(";")
        client = ports.partition(";")[0]
        first, *others = places.split("|")
        found = _SERVER.fullmatch(first.strip())
        last = _SERVER.fullmatch((others or [first])[-1].strip())
        role = "" if last is None else _ROLES.get((last[3] or "participant").lower(), "")
        if found is None or not role:
            self.faults.append(
                f"server.{number} must be HOST:PEER_PORT:ELECTION_PORT[:ROLE][;CLIENT_PORT], not"
                f" {text!r}"
            )
            return {"id": number, "peer": "", "client": None, "role": ""}
        if others:
            self.unused[f"server.{number} after the first address"] = ""
        client_host, _, port = client.strip().rpartition(":")
        host = found[1] if client_host.strip("[]") in ("", "0.0.0.0", "::") else client_host
        return {
            "id": number,
            "peer": f"{found[1]}:{found[2]}",
            "client": f"{host}:{port}" if port else None,
            "role": role,
        }

    def _set_listening(self, found: dict[str, Any], own: str) -> None:
        """Set the listening addresses: all of the host's, unless the file names one."""
        self.unused |= client_keys(own)
        host = self._take("clientPortAddress", ANYWHERE)
        port = self._take("clientPort")
        secure = self._secure_address()
        if secure and port == "0":  # ZooKeeper's value for "not set"
            port = ""
        # A line server.N may publish the secure port, as `client` does in coord's own file.
        if port and port != secure.rpartition(":")[2]:
            found["client_address"] = f"{_bracketed(host)}:{port}"
        elif not self._has_secure_port:
            self.faults.append("clientPort: is missing; add a line such as clientPort=2181")
        if secure or self.has_tls_peers:
            found |= tls_settings(self.unused, secure, self.faults)
        if secure and (subject := self._take(X509_SUPER)):
            found["super_users"].append(f"x509:{subject}")
        if self._is_true("quorumListenOnAllIPs") and own:
            peer = next(each["peer"] for each in found["replicas"] if each["id"] == found["id"])
            found["peer_address"] = f"{ANYWHERE}:{peer.rpartition(':')[2]}"

    def _secure_address(self) -> str:
        """Return where to listen for TLS clients; "" for nowhere."""
        if not self._has_secure_port:
            return ""
        port = self._take("secureClientPort")
        if not port:
            self.faults.append(
                "secureClientPort: is missing, but other servers have a secure port; write a line"
                " such as secureClientPort=2281"
            )
        elif not (port.isdecimal() and 0 < int(port) < 1 << 16):
            self.faults.append(f"secureClientPort must be a port number such as 2281, not {port!r}")
        return f"{_bracketed(self._take('secureClientPortAddress', ANYWHERE))}:{port}"

    def _set_http(self) -> None:
        """Set the admin address and the metrics address, and decide on the console."""
        host, port = self._metrics_place()
        metrics = f"{_bracketed(host or ANYWHERE)}:{port}" if port else ""
        admin = self._admin_address()
        wanting_tls = [key for key in _ADMIN_TLS if self._take(key).lower() not in _OFF]
        if admin and admin.endswith(f":{port}"):
            metrics = ""
        if wanting_tls and (admin or metrics):
            admin = ""
            self.warnings.append(
                f"no admin address is opened: {' with '.join(wanting_tls)} asks for TLS there, and"
                " coord has only plain HTTP. For that address's pages remove that, set"
                " admin.serverAddress=127.0.0.1, and put a proxy with TLS in front"
            )
        elif self._has_secure_port:
            self.console_refusal = (
                "a zoo.cfg with a secure port has no console, which would show znodes without TLS."
                ' For the console, write a TOML file with admin_address = "127.0.0.1:8181"'
            )
        elif admin is None and metrics:  # scripts use /commands at this port too
            admin, metrics = metrics, ""
            self.lists_paths = False
            self.console_refusal = (
                "the port for Prometheus has no console. Write admin.serverAddress=127.0.0.1 into"
                " the zoo.cfg, restart the replica, and open http://127.0.0.1:8080/console"
            )
        elif admin and not (self.settings["console_hosts"] or _is_loopback(admin)):
            self.console_refusal = (
                "ZooKeeper's admin port shows no values, so this one has no console. Write"
                " admin.serverAddress=127.0.0.1 into the zoo.cfg; or console_hosts=localhost, to"
                " show znodes to everybody who reaches this port"
            )
        places = {"admin_address": admin, "metrics_address": metrics}
        self.settings |= {key: place for key, place in places.items() if place}

    def _admin_address(self) -> str | None:
        """Return the admin server's address; "" if it is off, None if the file does not say."""
        is_on, host, port = map(self._take, _ADMIN_PLACE)
        if not (is_on or host or port):
            return None
        if is_on.lower() == "false":
            return ""
        return f"{_bracketed(host or ANYWHERE)}:{port or ADMIN_PORT}"

    def _metrics_place(self) -> tuple[str, str]:
        is_prometheus = "Prometheus" in self.unused.get("metricsProvider.className", "")
        if is_prometheus:
            self._take("metricsProvider.className")
        is_clear = is_prometheus and "metricsProvider.httpsPort" not in self.unused
        port = self._take("metricsProvider.httpPort", METRICS_PORT if is_clear else "")
        return self._take("metricsProvider.httpHost"), port


def _is_loopback(place: str) -> bool:
    with suppress(ValueError):  # `structure` reports that fault
        return Address.parse(place).is_loopback
    return False


def _flag_keys(text: str) -> list[tuple[str, str]]:
    return [(name.removeprefix("zookeeper."), value) for name, value in flags_in(text)]


def _login_flags(flags: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    """Yield the key and a message for each flag that restricts logins."""
    for key in _LOGIN_SWITCHES:
        value = flags.get(key, "").lower()
        # Java reads every other word as false. What a script computes may be true.
        if value == "true" or not re.fullmatch(r"\w*", value):
            message = (
                f"Java's flag -Dzookeeper.{key} demands a login, but with a zoo.cfg coord serves"
                f" clients without one. To keep them out, {_TO_DEMAND_LOGINS}. To serve them,"
                " remove the flag"
            )
            yield key, message
    if flags.get(_DIGEST_LOGINS, "true").lower() != "true":
        message = (
            f"Java's flag -Dzookeeper.{_DIGEST_LOGINS} turns digest logins off, but coord always"
            " accepts them. Remove the digest entries of your ACLs, then the flag"
        )
        yield _DIGEST_LOGINS, message


def _java_number(text: str) -> int:
    """Read a positive number as Java's Integer.getInteger does; 0 if it is none."""
    for pattern, base in (("(?:0[xX]|#)([0-9a-fA-F]+)", 16), ("0([0-7]+)", 8), ("([0-9]+)", 10)):
        if found := re.fullmatch(rf"\+?{pattern}", text):
            return int(found[1], base)
    return 0


def _quorums(groups: dict[int, str], weights: dict[int, str], voters: list[int]) -> str:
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


def properties(text: str) -> Iterator[tuple[str, str]]:
    """Yield the keys and values of a zoo.cfg.

    ZooKeeper ignores a key with the prefix `zookeeper.`. coord drops the prefix, unless the key
    could then weaken a secure file.
    """
    pairs = list(_java_properties(text))
    written = dict(pairs)
    is_secure = security_keys(written) or has_secure_port(written)
    guarded = {X509_SUPER, "clientPort", *written} if is_secure else {X509_SUPER}
    for key, value in pairs:
        bare = key.removeprefix("zookeeper.")
        yield key if key in _MISSPELLED or bare in guarded else bare, value


def _java_properties(text: str) -> Iterator[tuple[str, str]]:
    for line in _whole_lines(text):
        found = _PROPERTY.fullmatch(line.strip())
        if found is not None:
            key, value = (re.sub(r"\\(.)", r"\1", part) for part in found.groups())
            if key.endswith(X509_SUPER):  # Java's format needs these escapes beyond Latin-1
                value = re.sub(r"\\(?:u([0-9a-fA-F]{4})|(.))", _unescaped, found[2])
            yield key, value


def _unescaped(escape: re.Match[str]) -> str:
    return escape[2] or chr(int(escape[1], 16))


def _whole_lines(text: str) -> Iterator[str]:
    begun = ""
    for line in f"{text}\n".split("\n"):
        if begun or not line.lstrip().startswith(("#", "!")):
            begun += line.lstrip()
            if (len(begun) - len(begun.rstrip("\\"))) % 2:  # a pair is an escaped backslash
                begun = begun[:-1]
            else:
                yield begun
                begun = ""


def _bracketed(host: str) -> str:
    return f"[{host}]" if ":" in host and not host.startswith("[") else host
