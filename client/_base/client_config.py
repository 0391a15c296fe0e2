"""The settings of a client: from a call, a TOML file, the environment or a URL.

    ClientConfig("a:2181,b:2181/app", session_timeout="10s", tls=Tls(ca="ca.pem"))
    ClientConfig.from_toml("client.toml")
    ClientConfig.from_env()                     # COORD_HOSTS, COORD_SESSION_TIMEOUT, ...
    ClientConfig.from_url("zks://a,b/app?timeout=10s&tls_ca=ca.pem")
    ClientConfig.of("a,b/app?timeout=10s")

An invalid configuration is refused with all its faults at once. For that, a converter's ValueError
is stored in its field, and `_raise_faults` collects these errors after the last field.
"""

import logging
import os
import re
import ssl
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import timedelta
from functools import partial, wraps
from importlib import import_module
from pathlib import Path
from typing import Any, Final, Literal, TypedDict, get_args
from urllib.parse import parse_qsl, quote, unquote

import attrs
import trio
from attrs.converters import optional

from coord.base.frozen import frozen
from coord.base.host.forks import delaying_forks
from coord.base.host.pem import Renewed, client_context, pem_faults
from coord.base.lazy import difflib, lazy_pattern
from coord.base.text.duration import seconds_of
from coord.base.text.env_file import ENV_FILE, advice, env_file_in
from coord.base.text.location import located
from coord.base.text.textfile import read_toml
from coord.base.wire.address import Address, certified_name
from coord.base.wire.records import Acl
from coord.client._base.errors import PicklableError
from coord.client._base.inputs.acls import OPEN_ACL, default_acl_of
from coord.client._base.runtime.tls_stream import TlsStream
from coord.client._base.session import Prove
lazy from coord.base.text.env_file_reader import is_read, with_env_file


class ClientConfigError(PicklableError, ValueError):
    """The settings of a client are invalid.

    try:
        config = ClientConfig("host:nonsense", session_timeout="soon")
    except ClientConfigError as error:
        print(error.faults)
    """

    def __init__(self, faults: Sequence[str]) -> None:
        super().__init__("; ".join(faults))
        self.faults: tuple[str, ...] = tuple(faults)
        """All faults, each as "key: what is wrong and what to write"."""

    def below(self, key: str) -> list[str]:
        """Return the faults as those of the table named `key`: "ca: …" becomes "tls.ca: …"."""
        return [key + (fault if fault.startswith("[") else "." + fault) for fault in self.faults]


def _collect_faults(_cls: type, fields: list[Any]) -> list[Any]:
    def attempt(read: Callable[[object], object], value: object) -> object:
        try:
            return read(value)
        except ValueError as error:
            return error

    return [f.evolve(converter=wraps(f.converter)(partial(attempt, f.converter))) for f in fields]


def _raise_faults(record: attrs.AttrsInstance) -> None:
    found: list[str] = []
    for name, value in attrs.asdict(record, recurse=False).items():
        if isinstance(value, ValueError):
            found += _faults_of(name, value)
    if found:
        raise ClientConfigError(found)


def _faults_of(key: str, error: ValueError) -> list[str]:
    return error.below(key) if isinstance(error, ClientConfigError) else [f"{key}: {error}"]


def structure[Record: attrs.AttrsInstance](cls: type[Record], raw: Mapping[str, Any]) -> Record:
    """Build a record from a mapping. An unknown key is a fault; a missing required one is None."""
    fields = attrs.fields_dict(cls)
    known = ", ".join(fields)
    found = [
        f"{key}: there is no such setting; the settings are {known}"
        for key in sorted(raw.keys() - fields.keys())
    ]
    values = {
        name: raw.get(name)
        for name, field in fields.items()
        if name in raw or field.default is attrs.NOTHING
    }
    try:
        record = cls(**values)
    except ClientConfigError as error:
        raise ClientConfigError([*found, *error.faults]) from None
    if found:
        raise ClientConfigError(found)
    return record


# Where the servers are.


PORT: Final = 2181
_BETWEEN: Final = lazy_pattern(r"[\s,;]+")
_AROUND: Final = "\"'`\ufeff"
"""Stray quotes and the byte order mark, which pasted text may have."""
_SCHEME: Final = lazy_pattern(r"(zk|zookeeper|tcp)://", re.IGNORECASE)
_ANY_SCHEME: Final = lazy_pattern(rf"[\s{_AROUND}]*([a-z][\w+.:-]*)://", re.IGNORECASE)
_SETTING: Final = (
    r"(?i:(\w+[_.-]?)?timeout|auth|tls\w*|ssl|when_away|read_?only|follow_members|in_flight|prove"
    r"|default_acl|release_on_crash|prefer_near)="
)
_VARIABLE: Final = r"\$[{(]|\$[A-Z_]{2}|\{\{|(?<!%[0-9A-F]{2})%[A-Z_]{3,}%"
_SLIPS: Final = {
    r"#[^\d/]|&\w+=": "looks like the start of settings or of a comment",
    _VARIABLE: "looks like a variable that was not expanded",
    r"[\\\u2018\u201c\u201d]|\u2019(?!\w)": "looks like a leftover of quoting",
    r"(?<=[ -~])[\uff03\uff06\uff0c\uff1b\uff1f]|\uff0f": (
        "looks like a separator, but is a full-width character"
    ),
}
"""Likely mistakes in a chroot. A znode's name may contain them, but they must then be escaped."""
_UNSEEN: Final = lazy_pattern("[\u034f\u115f\u1160\u2800\u3164\uffa0\ufffd]|[ -~][\ufe00-\ufe0f]")
"""Characters that Python calls printable, but that are invisible or replace undecodable bytes."""
_SERVICE: Final = lazy_pattern(r"_[^.]+\._(tcp|udp)\..+", re.IGNORECASE)


@frozen
class Hosts:
    """A parsed connection string."""

    addresses: tuple[tuple[str, int], ...]
    """The host and port of each server, at least one; or one SRV name, whose port is unused."""
    chroot: str
    """The prefix of every path on the servers; "" for none."""

    @classmethod
    def parse(cls, text: str) -> Hosts:
        """Take apart "host:port,host:port/chroot"; an IPv6 address stands in brackets.

        "_service._tcp.name/chroot" stands for the servers that the DNS has for that service.

        Accepted too: blanks, newlines and semicolons between servers, a scheme, quotes around the
        whole, the same chroot after each server, extra slashes. A string that other clients could
        read as another chroot is refused. "%" begins an escape only after a scheme, because kazoo
        and Java take it literally.
        """
        if "?" in text:
            raise ValueError(
                'settings after a "?" work only in connect(), ClientConfig.of(),'
                " ClientConfig.from_url() and COORD_HOSTS: here pass them as separate settings."
                ' For a "?" in the chroot, begin with "zk://" and write "%3F"'
            )
        if re.search(r"/[ \t]+[^\s,;:/.]+\s*$", text):
            raise ValueError(
                "there is a space after the slash, so the chroot would be read as a server:"
                " remove the space"
            )
        is_url = _ANY_SCHEME.match(text) is not None
        if is_url:
            text = re.sub("(?<=://)[^/]+", lambda servers: unquote(servers[0]), text)
        words = [word.strip(_AROUND) for word in _BETWEEN.split(text)]
        parts = [_split_server(word) for word in words if word]
        addresses = [Address.parse(server, PORT) for server, _path in parts if server]
        if not addresses:
            raise ValueError(f'{text!r} names no server: write "host:port,host:port/chroot"')
        for each in addresses:
            if is_service(each.host) and (each.port != PORT or len(addresses) > 1):
                raise ValueError(
                    f"{each.host} is a name with SRV records, which list the servers: write it"
                    " without a port and without other servers"
                )
        *others, last = [_chroot(path, is_url=is_url) for _server, path in parts]
        if any(other not in ("", last) for other in others) or ("" in others and any(others)):
            raise ValueError(
                f"the servers have different chroots: {', '.join(map(repr, [*others, last]))}."
                " Write one chroot, after the last server."
                ' For a space or a comma in it, begin with "zk://" and write "%20" or "%2C"'
            )
        return cls(tuple((each.host, each.port) for each in addresses), last)

    def __str__(self) -> str:
        return ",".join(str(Address(*each)) for each in self.addresses) + self.chroot

    def user_path(self, full: str) -> str:
        """Return a server's path without the chroot. "" and paths outside it are unchanged."""
        if full.startswith(f"{self.chroot}/"):
            return full[len(self.chroot) :]
        return "/" if full and full == self.chroot else full


def is_service(host: str) -> bool:
    """Whether the name is that of SRV records in the DNS, not of a host."""
    return _SERVICE.fullmatch(host) is not None


def refuse_odd_path(path: str) -> None:
    """Raise ValueError for a path that is no text or has wrong slashes. Servers check the rest."""
    if not isinstance(path, str):
        raise ValueError(f"path must be a string such as '/app', not {path!r}")  # noqa: TRY004
    if path != "/" and (not path.startswith("/") or path.endswith("/") or "//" in path):
        names = [name for name in path.split("/") if name] or ["name"]
        fault = "ends with a slash" if path.endswith("/") else "has two slashes in a row"
        fault = fault if path.startswith("/") else "does not begin with a slash"
        raise ValueError(f"the path {path!r} {fault}: write {'/' + '/'.join(names)!r}")


def _split_server(word: str) -> tuple[str, str]:
    found = _SCHEME.match(word)
    server, slash, path = word[found.end() if found else 0 :].partition("/")
    if "@" in server:
        raise ValueError(
            'a server must not have a login and "@" before it: pass the login as `auth`, or in '
            + advice("COORD_AUTH", with_file=f"its own line in the file of {ENV_FILE}")
        )
    is_scheme = server.endswith(":") and path.startswith("/")
    if is_scheme or server.lower() in ("zks:", "http:", "https:"):
        raise ValueError(
            f'the scheme "{server}//" is not supported here: write "host:port", and turn TLS on'
            " with the setting `tls`"
        )
    if server and not re.search(r":\d+$", server) and re.match(r"/*[^/]+:\d{4,5}(/|$)", path):
        raise ValueError(f'{word!r} has its port after the chroot: write "host:port/chroot"')
    return server, slash + path


def _chroot(written: str, *, is_url: bool) -> str:
    found = re.search(rf"\W{_SETTING}", written) or re.search(rf"\?{_SETTING}", unquote(written))
    if found:  # the rest may be secret, so it is not shown
        way = 'If the znode really has this name, begin with "zk://" and write "%3D" for "="'
        raise ValueError(
            f'the chroot contains {found[0]!r}, which looks like a setting: put a "?" before the'
            f" settings. {way}"
        )
    for slip, why in _SLIPS.items():
        if found := re.search(slip, written):
            way = f'begin with "zk://" and write "{_escaped(found[0][0])}" for {found[0][0]!r}'
            raise ValueError(
                f"{found[0]!r} in the chroot {why}: correct the connection string. If the znode"
                f" really has this name, {way}"
            )
    path = unquote(written) if is_url else written
    names = [name for name in path.split("/") if name]
    is_unseen = not path.isprintable() or _UNSEEN.search(path)
    is_odd = any(name in (".", "..") or name != name.strip() for name in names)
    if is_unseen or is_odd or set(written) & set(_AROUND):
        raise ValueError(
            f"the chroot {path!a} is not a valid path: remove quotes, invisible characters, spaces"
            ' around names, and the names "." and ".."'
        )
    return "".join(f"/{name}" for name in names)


def _escaped(text: str) -> str:
    return quote(text, safe="/:,[]")


def for_any_client(text: str) -> str:
    """Return a connection string that kazoo and Java read alike; a URL if it has settings."""
    text = _bare(text)
    if _ANY_SCHEME.match(text):
        return text
    servers, _, query = text.partition("?")
    hosts = str(Hosts.parse(servers))
    return f"zk://{_escaped(hosts)}?{query}" if query else hosts


# TLS.


OpenStream = Callable[[str, int], Awaitable[trio.abc.Stream]]
"""How to reach a server: `await open_stream(host, port)`.

    async def from_inside(host: str, port: int) -> trio.abc.Stream:
        return await trio.open_tcp_stream(host, port, local_address="10.0.0.7")

    async with connect("host:2181", open_stream=from_inside) as zk:
        ...
"""


def _path(value: str | Path | None) -> Path | None:
    if not isinstance(value, str | Path | None) or value == "":
        raise ValueError(f"this setting must be the name of a file, not {value!r}")
    return located(value) if isinstance(value, str) else value


def _truth(value: bool) -> bool:  # noqa: FBT001
    if not isinstance(value, bool):
        raise ValueError(f"this setting must be true or false, not {value!r}")  # noqa: TRY004
    return value


@frozen(field_transformer=_collect_faults)
class Tls:
    """The TLS settings; `Tls()` trusts the system's authorities.

        Tls(ca="ca.pem", certificate="client.pem", key="client.key")

    "~" and "$NAME" in file names are expanded as in a shell.

    ca: file with the certificates to trust, in PEM; None: those the system trusts.
    certificate: file with this client's certificate chain; None: no client certificate.
    key: file with its key, not encrypted; None: it is in the file `certificate`.
    check_hostname: whether a server's certificate must bear the name under which it was reached.

    Raises ClientConfigError.
    """

    ca: Path | None = attrs.field(default=None, converter=_path)
    certificate: Path | None = attrs.field(default=None, converter=_path)
    key: Path | None = attrs.field(default=None, converter=_path)
    check_hostname: bool = attrs.field(default=True, converter=_truth)

    def __attrs_post_init__(self) -> None:
        _raise_faults(self)
        if self.key is not None and self.certificate is None:
            raise ClientConfigError(
                ["certificate: this setting is missing, but `key` is set: set both, or neither"]
            )

    def context(self) -> ssl.SSLContext:
        """Return the SSL context; raise ClientConfigError if a file is missing or unreadable.

        context = Tls(check_hostname=False).context()
        print(context.get_ca_certs())
        """
        try:
            files = self.ca, self.certificate, self.key
            with delaying_forks():
                return client_context(*files, check_hostname=self.check_hostname)
        except (OSError, ValueError) as error:
            with delaying_forks():
                faults = list(pem_faults(self.certificate, self.key, self.ca))
            keys = {"authority": "ca"}
            told = [f"tls.{keys.get(name, name)}: {path}: {fault}" for name, path, fault in faults]
            raise ClientConfigError(told or [f"tls: {error}"]) from None


def encrypted(open_stream: OpenStream, tls: Tls) -> OpenStream:
    """Wrap `open_stream` in TLS."""
    return partial(encryption(tls), open_stream)


def encryption(tls: Tls) -> Callable[[OpenStream, str, int], Awaitable[trio.abc.Stream]]:
    """Return a function that calls any `open_stream` and adds TLS. All calls share one context."""
    kept = Renewed((tls.ca, tls.certificate, tls.key), tls.context, _log.warning)

    async def open_encrypted(open_stream: OpenStream, host: str, port: int) -> trio.abc.Stream:
        context = kept.newest
        plain = await open_stream(host, port)
        try:
            stream = TlsStream(plain, context, certified_name(host))
            await stream.do_handshake()
        except BaseException:
            await trio.aclose_forcefully(plain)
            raise
        return stream

    return open_encrypted


# The environment. Kubernetes and Docker also set COORD_ variables for a service named "coord".
# Values from a Compose file, a Secret or an env file may come with quotes and a final newline.


PREFIX: Final = "COORD_"
_NOT_OURS: Final = (
    *("PURE", "TEST_", "LOG_", "LIFT_", "SCRATCH_", "DEV"),
    *("LOCK", "TERM", "WATCH", "FAILOVER", "FROM_", "HTTP"),
)
"""After the prefix, these begin variables that are not client settings: those of builds, tests and
replicas, and those that `coord lock` and similar commands pass to their child."""
_OF_A_SERVICE: Final = lazy_pattern(
    r"(.+_)?(SERVICE_HOST|SERVICE_PORT(_.+)?|PORT_\d+_(TCP|UDP|SCTP)(_.+)?|ENV_.+)"
)
"""The variables of a Kubernetes or Docker service. `_ours` tells *_PORT and *_NAME by value."""

if env_file_in(os.environ):  # a later import may follow an upgrade, a fork or a change of user
    import_module("coord.base.text.env_file_reader")


def _settings_in(
    environ: Mapping[str, str], known: Collection[str]
) -> tuple[dict[str, str], set[str]]:
    """Return the `known` settings by name, and the names of the other variables."""
    found: dict[str, str] = {}
    unknown: set[str] = set()
    for name, text in _ours(environ):
        key = name.removeprefix(PREFIX).lower()
        if key not in known:
            unknown.add(name)
        elif value := _unquoted(text, is_secret=key == "auth"):
            found[key] = value
    return found, unknown


def _no_such_setting(name: str, known: Collection[str]) -> str:
    near = difflib.get_close_matches(name.removeprefix(PREFIX).lower(), known, 1)
    hint = f"; did you mean {PREFIX}{near[0].upper()}?" if near else ""
    return f"{name}: there is no such setting, so correct or unset this variable{hint}"


def unread_variables(config: ClientConfig, environ: Mapping[str, str]) -> list[str]:
    """Return the names of the TLS variables whose settings `config` lacks, then COORD_AUTH's."""
    if env_file_in(environ):
        return [ENV_FILE] if _may_lack_tls_of_file(config, environ) else []
    names = ["tls", *(f"tls_{field.name}" for field in attrs.fields(Tls))]
    found, _unknown = _settings_in(environ, [*names, "auth"])
    if config.tls is not None:
        lacking = [f"tls_{name}" for name, it in attrs.asdict(config.tls).items() if it is None]
    else:
        lacking = names if _TRUTHS.get(found.get("tls", "").lower(), True) else []
    unread = [name for name in lacking if name in found]
    if unread and "auth" in found and not config.auth:  # it would be the next surprise
        unread.append("auth")
    return [PREFIX + name.upper() for name in unread]


def _may_lack_tls_of_file(config: ClientConfig, environ: Mapping[str, str]) -> bool:
    """A client that names its servers must not read COORD_ENV_FILE, so this may have to guess."""
    with suppress(ClientConfigError):
        if is_read(env_file_in(environ)):
            return bool(unread_variables(config, variables_of(environ)))
    return config.tls is None


def variables_of(environ: Mapping[str, str]) -> Mapping[str, str]:
    """Return the environment, with the variables of COORD_ENV_FILE in place of that name.

    Raises ClientConfigError.
    """
    if not env_file_in(environ):
        return environ
    try:
        return with_env_file(environ, _meaning)
    except ValueError as error:
        raise ClientConfigError([f"{ENV_FILE}: {error}"]) from None


def _meaning(name: str, text: str) -> object:
    """Return the same for all spellings of a variable's value: a job gets its own, for example."""
    key = name.removeprefix(PREFIX).lower()
    bare = _unquoted(text, is_secret=key == "auth")
    if bare and key != "auth":
        with suppress(ValueError):
            if key == "hosts":
                return for_any_client(bare)
            is_path = key in ("tls_ca", "tls_certificate", "tls_key")
            return os.path.abspath(located(bare)) if is_path else _TRUTHS.get(bare.lower(), bare)
    return bare


def config_with(environ: Mapping[str, str], replaced: Mapping[str, str]) -> ClientConfig:
    """Read the settings as `from_env` does, but replace some variables, even those of a file."""
    variables = {**variables_of(environ), **replaced}
    try:
        return ClientConfig.from_env(variables)
    except ClientConfigError as error:
        if not (name := env_file_in(environ)):
            raise
        where = f"{ENV_FILE}: these settings include those of {name}"
        raise ClientConfigError([*error.faults, where]) from None


def hosts_variable(environ: Mapping[str, str]) -> str:
    """Return the value of COORD_HOSTS; "" if it is not set or blank."""
    return _unquoted(environ.get(f"{PREFIX}HOSTS", ""))


def _unquoted(text: str, *, is_secret: bool = False) -> str:
    """Return a text without the blanks and quotes around it; a secret keeps its blanks."""
    bare = text.strip("\r\n" if is_secret else None)
    is_quoted = len(bare) > 1 and bare[0] == bare[-1] and bare[0] in "\"'"
    return _unquoted(bare[1:-1], is_secret=is_secret) if is_quoted else bare


def _ours(environ: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    for name, text in environ.items():
        rest = name.removeprefix(PREFIX)
        is_other = rest.startswith(_NOT_OURS) or _OF_A_SERVICE.fullmatch(rest)
        is_link = {"PORT": "://", "NAME": "/"}.get(rest.rpartition("_")[2], "\0") in text
        if rest != name and not is_other and not is_link:
            yield name, text


# The settings.


WhenAway = Literal["wait", "fail"]
"""What a request does while there is no connection: wait for one, or raise `Away`.

    async with connect("host:2181", when_away="fail") as zk:
        settings = await zk.get("/settings")  # at once, or Away
"""

SECONDS_MAX = 2**31 / 1000
"""Timeouts travel as 32-bit numbers of milliseconds."""

IN_FLIGHT_MAX = 100_000
"""More requests in flight gain nothing, and cost the client and its server memory."""


SCHEMES = {"zk": False, "zookeeper": False, "tcp": False, "zks": True}
_TRUTHS = {"true": True, "yes": True, "on": True, "1": True}
_TRUTHS |= {"false": False, "no": False, "off": False, "0": False}
_log = logging.getLogger("coord.client.config")


def _credential(value: str | bytes) -> bytes:
    return value.encode() if isinstance(value, str) else value


@frozen
class Auth:
    """One identity of the client.

        ann = Auth("digest", b"ann:secret")
        async with connect("host:2181", auth=[ann]) as zk:
            print(await zk.who_am_i())

    scheme: as "digest", or "sasl" to log in by DIGEST-MD5.
    credential: for both schemes the name, a colon and the password, in UTF-8.
    """

    scheme: str
    credential: bytes = attrs.field(repr=False, converter=_credential)


AnyAuth = Auth | tuple[str, str | bytes] | Mapping[str, str] | str
"""The forms of an identity: a record, a pair, a TOML table, or "digest:a:b"."""


# Each converter returns the value, or raises ValueError saying what would be right.


def _hosts(value: str | Hosts) -> Hosts:
    if isinstance(value, Hosts):
        return value
    text: object = value
    if isinstance(text, list | tuple) and all(isinstance(each, str) for each in text):
        text = ",".join(text)  # as an array of TOML has them
    if not isinstance(text, str):
        what = "is missing" if text is None else f"must be a string, not {text!r:.40}"
        raise ValueError(f'the list of servers {what}: write "host:port,host:port/chroot"')  # noqa: TRY004
    return Hosts.parse(text)


def _seconds(value: float | str | timedelta) -> float:
    seconds = seconds_of(value) if isinstance(value, str) else value
    if isinstance(seconds, timedelta):
        seconds = seconds.total_seconds()
    if not isinstance(seconds, int | float) or isinstance(seconds, bool):
        raise ValueError(  # noqa: TRY004
            'this setting must be a number of seconds or a duration such as "10s" or "500ms", not'
            f" {value!r}"
        )
    if not 0 < seconds <= SECONDS_MAX:
        raise ValueError(
            f"this setting must be above 0 and at most {SECONDS_MAX:.0f} seconds, not {value}"
        )
    return float(seconds)


def _auths(value: Iterable[AnyAuth]) -> tuple[Auth, ...]:
    auths = []
    found = []
    for number, item in enumerate([value] if isinstance(value, str) and value else value):
        try:
            auths.append(_read_auth(item))
        except ValueError as error:
            found += _faults_of(f"[{number}]", error)
    if found:
        raise ClientConfigError(found)
    return tuple(auths)


def _read_auth(value: Any) -> Auth:
    """Read one identity. Errors never show the credential."""
    if isinstance(value, Auth):
        return value
    if isinstance(value, str):
        value = value.split(":", 1)
    if isinstance(value, Mapping) and value.keys() == {"scheme", "credential"}:
        value = value["scheme"], value["credential"]
    if not isinstance(value, list | tuple) or len(value) != 2:
        raise ValueError(
            'an identity must be a scheme and a credential, such as ("digest", "user:password")'
            ' or "digest:user:password"'
        )
    scheme, credential = value
    if not isinstance(scheme, str) or not isinstance(credential, str | bytes):
        raise ValueError(  # noqa: TRY004
            "an identity's scheme must be a string, and its credential a string or bytes"
        )
    return Auth(scheme, credential)


def _tls(value: Tls | Mapping[str, Any] | bool | None) -> Tls | None:  # noqa: FBT001
    if value is None or isinstance(value, Tls):
        return value
    if isinstance(value, bool):
        return Tls() if value else None
    if not isinstance(value, Mapping):
        raise ValueError(  # noqa: TRY004
            f"this setting must be true, false or a table of TLS settings, not {value!r}"
        )
    return structure(Tls, value)


def _when_away(value: WhenAway) -> WhenAway:
    return _read_choice(value, get_args(WhenAway))


def _prove(value: Prove) -> Prove:
    return _read_choice(value, get_args(Prove))


def _read_choice[Choice: str](value: Choice, choices: tuple[str, ...]) -> Choice:
    if value not in choices:
        raise ValueError(f"this setting must be {' or '.join(map(repr, choices))}, not {value!r}")
    return value


def _count(value: int) -> int:
    if not isinstance(value, int) or isinstance(value, bool) or not 1 <= value <= IN_FLIGHT_MAX:
        raise ValueError(
            f"this setting must be a whole number from 1 to {IN_FLIGHT_MAX}, not {value!r}"
        )
    return value


@frozen(field_transformer=_collect_faults)
class ClientConfig:
    """The settings of a client; raises ClientConfigError with all faults at once.

        config = ClientConfig("a:2181,b:2181/app", session_timeout="6s", when_away="fail")
        async with connect(config) as zk:
            ...

    hosts: the servers and the chroot; "_service._tcp.name/chroot" for SRV records.
    session_timeout: the silence after which the session expires; 10 s by default. The servers may
        change it. All times are seconds, or texts such as "500ms".
    auth: the identities to send on every connection, as [("digest", "ann:secret")].
    tls: True, or a `Tls`, to encrypt connections.
    when_away: whether a request without a connection waits ("wait") or raises `Away` ("fail").
        Watches and locks always wait.
    read_only: whether to use a server without a quorum while no other is found.
    in_flight: the limit of requests in flight, up to 100,000; further ones wait, but the release
        of a lock may pass them. The default is 1000, at which ZooKeeper stops reading from its
        clients.
    prove: which replies prove that locks are held. "sync" is safe with every server: it trusts a
        ping only if a coord server that is up to date says so, and otherwise sends a sync. "ping"
        trusts every ping. It is safe with coord only, and survives longer silences.
    close_timeout: the time limit for cleanups, requests in flight and closing the session, all
        together; 1 s by default. If it passes, the session is left to expire.
    connect_timeout: the time limit for the first connection; None: no limit. Then `connect` raises
        `Away`, with the reason for each server. A shared client and its configurations connect
        again at their next use. A program with only `on_change` has no next use, so give it None.
    follow_members: whether to also try servers that join the ensemble, at their client addresses.
    default_acl: the ACL of every znode that is created without an `acl`, also by recipes and
        `makepath`. A list of `Acl`, or a text such as "auth::cdrwa,world:anyone:r"; None: OPEN_ACL.
    release_on_crash: whether the session ends 0.1 s after this process has died, so that its locks
        pass at once. The process's children and its last writes may outlive it: only the token
        stops those. The option is your word that only the process's death closes its connection:
        first read "Release on crash" in the manual, which also says when the timeout still applies.
    prefer_near: whether to connect to a near server, and to return there after a failure. If false,
        or with a custom `open_stream`, the client picks a server at random and stays there.
    """

    hosts: Hosts = attrs.field(converter=_hosts)
    session_timeout: float = attrs.field(default=10.0, converter=_seconds)
    auth: tuple[Auth, ...] = attrs.field(default=(), converter=_auths)
    tls: Tls | None = attrs.field(default=None, converter=_tls)
    when_away: WhenAway = attrs.field(default="wait", converter=_when_away)
    read_only: bool = attrs.field(default=False, converter=_truth)
    in_flight: int = attrs.field(default=1000, converter=_count)
    prove: Prove = attrs.field(default="sync", converter=_prove)
    close_timeout: float = attrs.field(default=1.0, converter=_seconds)
    connect_timeout: float | None = attrs.field(default=None, converter=optional(_seconds))
    follow_members: bool = attrs.field(default=False, converter=_truth)
    default_acl: tuple[Acl, ...] = attrs.field(default=OPEN_ACL, converter=default_acl_of)
    release_on_crash: bool = attrs.field(default=False, converter=_truth)
    prefer_near: bool = attrs.field(default=True, converter=_truth)

    def __attrs_post_init__(self) -> None:
        _raise_faults(self)

    def __getstate__(self) -> dict[str, Any]:
        return attrs.asdict(self, recurse=False)

    def __setstate__(self, state: dict[str, Any]) -> None:
        """Load a pickle. Settings that an earlier release lacked get their defaults."""
        ClientConfig.__init__(self, **state)

    @classmethod
    def of(cls, source: str | ClientConfig) -> ClientConfig:
        """Return the configuration of a URL or a connection string.

            config = ClientConfig.of("zk://a:2181,b:2181/app?timeout=6s")
            print(config.hosts.addresses, config.session_timeout)

        source: a connection string or a URL, each with or without settings behind a "?"; or a
            configuration, which is returned.
        """
        if isinstance(source, ClientConfig):
            return source
        return cls.from_url(source) if isinstance(source, str) else cls(source)

    @classmethod
    def from_toml(cls, path: str | Path) -> ClientConfig:
        """Read the TOML file at `path`. Its keys are the fields; `tls` is a table, `auth` an array.

        async with connect(ClientConfig.from_toml("client.toml"), session_timeout=6) as zk:
            ...
        """
        try:
            raw = read_toml(Path(path))
        except ValueError as error:
            raise ClientConfigError([f"{path}: {error}"]) from error
        return structure(cls, raw)

    @classmethod
    def from_env(cls, environ: Mapping[str, str] | None = None) -> ClientConfig:
        """Read COORD_HOSTS and the other variables from `environ`; None: from the process's own.

            environ = {"COORD_HOSTS": "a:2181,b:2181/app", "COORD_SESSION_TIMEOUT": "6s"}
            assert ClientConfig.from_env(environ).session_timeout == 6

        COORD_AUTH is "scheme:credential". COORD_TLS=true or any COORD_TLS_ variable turns TLS on.
        Settings after a "?" in COORD_HOSTS override the other variables. An unknown COORD_ variable
        is logged as a warning, unless it belongs to a Kubernetes service named "coord".
        COORD_ENV_FILE names a file with such variables, which a process reads once.
        """
        environ = os.environ if environ is None else environ
        if env_file_in(environ):
            return config_with(environ, {})
        names = [field.name for field in attrs.fields(cls)]
        names += [f"tls_{field.name}" for field in attrs.fields(Tls)]
        found, unknown = _settings_in(environ, names)
        warnings = sorted(_no_such_setting(name, names) for name in unknown)
        if any(name.startswith(f"{PREFIX}TLS_") for name in unknown):
            found.setdefault("tls", "true")  # a typo must not turn encryption off
        in_url = _texts_of_url(found["hosts"]) if "hosts" in found else []
        if any(key.startswith("tls_") for key, _text in in_url):
            found.pop("tls", None)  # else COORD_TLS=false would override the URL
        told = [*found.items(), *_former_auth(environ)]
        texts = [item for item in told if item[0] not in dict(in_url)]
        try:
            config = _of_texts([*texts, *in_url], lambda key: PREFIX + key.upper())
        except ClientConfigError as error:
            raise ClientConfigError([*warnings, *error.faults]) from None
        for sentence in warnings:
            _log.warning(sentence)
        return config

    @classmethod
    def from_url(cls, url: str) -> ClientConfig:
        """Read the servers, the chroot and the settings from `url`.

            config = ClientConfig.from_url("zk://a:2181,b:2181/app?timeout=6s&when_away=fail")

        The keys are those of the environment in lower case, and `timeout` for `session_timeout`.
        The scheme `zks:` turns TLS on; with `zk:`, or without a scheme, the settings decide.
        """
        return _of_texts(_texts_of_url(url), str)


class Overrides(TypedDict, total=False):
    """The settings that `connect` takes as keywords: see `ClientConfig`."""

    session_timeout: float | str | timedelta
    auth: Sequence[AnyAuth]
    tls: Tls | bool | None
    when_away: WhenAway
    read_only: bool
    follow_members: bool
    release_on_crash: bool
    prefer_near: bool
    in_flight: int
    prove: Prove
    close_timeout: float | str | timedelta
    connect_timeout: float | str | timedelta | None
    default_acl: Sequence[Acl | str] | str | None


def overridden(config: ClientConfig, overrides: Overrides, caller: str = "connect") -> ClientConfig:
    """Apply the keywords of the function `caller`. An unknown one raises TypeError."""
    known = Overrides.__optional_keys__
    for name in sorted(overrides.keys() - known):
        near = {"timeout": ["session_timeout", "connect_timeout"], "auth_data": ["auth"]}.get(name)
        near = near or difflib.get_close_matches(name, known, 1)
        way = f"write {' or '.join(near)}" if near else f"it has {', '.join(sorted(known))}"
        raise TypeError(f"{caller}() has no setting {name!r}: {way}")
    return attrs.evolve(config, **overrides)


# The environment and URLs give flat names and untyped texts.


def _former_auth(environ: Mapping[str, str]) -> list[tuple[str, str]]:
    """Return COORD_AUTH unstripped if it ends in a newline, as many Kubernetes Secrets do.

    The first release took the newline as part of the password. ACLs may still name that identity,
    so the client sends the password both with and without the newline.
    """
    text = environ.get(f"{PREFIX}AUTH", "")
    return [("auth", text)] if text.startswith("digest:") and text.endswith("\n") else []


def _bare(url: str) -> str:
    return _unquoted(_unquoted(url).lstrip("\ufeff"))


def _texts_of_url(url: str) -> list[tuple[str, str]]:
    servers, _, query = _bare(url).partition("?")
    found = _ANY_SCHEME.match(servers)
    has_tls = SCHEMES.get(found[1].lower()) if found else False
    if found and has_tls is None:
        raise ClientConfigError(
            [f'scheme: a connection URL\'s scheme must be "zk", or "zks" for TLS, not {found[1]!r}']
        )
    if found:
        servers = f"zk://{servers[found.end() :]}"
    if swallowed := re.search(rf"[?;,\s]{_SETTING}", query):
        raise ClientConfigError(
            [f'hosts: {swallowed[0]!r} has the wrong separator: separate settings with "&"']
        )
    settings = parse_qsl(query, keep_blank_values=True)
    if "hosts" in dict(settings):
        raise ClientConfigError(
            ['hosts: this setting is not allowed after the "?": write the servers before it']
        )
    if query and "=" not in query:
        way = (
            'the text after "?" must be settings of the form name=value. For a "?" in the chroot,'
            ' begin with "zk://" and write "%3F"'
        )
        raise ClientConfigError([f"hosts: {way}"])
    texts = [("hosts", servers), *settings]
    texts = [("session_timeout" if key == "timeout" else key, text) for key, text in texts]
    return [*texts, ("tls", "true")] if has_tls else texts


def _of_texts(texts: Iterable[tuple[str, str]], name: Callable[[str], str]) -> ClientConfig:
    """Build a configuration from texts. `name` gives the key under which a fault is reported."""
    raw: dict[str, Any] = {}
    tls: dict[str, Any] = {}
    for key, text in texts:
        if key == "auth":
            raw[key] = [*raw.get(key, ()), text.split(":", 1)]
        elif key.startswith("tls_"):
            field = key.removeprefix("tls_")
            tls[field] = _typed(field, text)
        else:
            raw[key] = _typed(key, text)
    if raw.get("tls", bool(tls)) is True:
        raw["tls"] = tls
    try:
        return structure(ClientConfig, raw)
    except ClientConfigError as error:
        faults = [fault.partition(":") for fault in error.faults]
        named = [name(key.replace(".", "_")) + colon + what for key, colon, what in faults]
        raise ClientConfigError(named) from None


def _typed(field: str, text: str) -> bool | int | str:
    switches = ("tls", "read_only", "follow_members", "release_on_crash", "prefer_near")
    if field in (*switches, "check_hostname"):
        return _TRUTHS.get(text.lower(), text)
    return int(text) if field == "in_flight" and text.isdecimal() else text
