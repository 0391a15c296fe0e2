"""What a client is told at its start: from a call, a TOML file, the environment or a URL.

    ClientConfig("a:2181,b:2181/app", session_timeout="10s", tls=Tls(ca="ca.pem"))
    ClientConfig.from_toml("client.toml")
    ClientConfig.from_env()                     # COORD_HOSTS, COORD_SESSION_TIMEOUT, ...
    ClientConfig.from_url("zks://a,b/app?timeout=10s&tls_ca=ca.pem")
    ClientConfig.of("a,b/app?timeout=10s")

Wherever it comes from, an object that exists is right, and one that cannot be is refused with all
its faults at once, each with the key it is about: a converter reads its value with `attempt`, what
is wrong stays in the field until the object is whole, and then `raise_faults` tells of all.
"""

import os
import re
import ssl
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Literal, TypedDict, TypeVar, cast, get_args
from urllib.parse import parse_qsl, quote, unquote

import attrs
import trio

from coord.client.errors import Telling
from coord.client.logs import LibraryLog
from coord.client.session import Prove
from coord.duration import seconds_of
from coord.frozen import frozen
from coord.lazy import LazyModule, lazy_pattern
from coord.location import located
from coord.pem import Renewed, authorities_in, load_identity, pem_faults
from coord.textfile import read_toml
from coord.wire.address import Address, certified_name

if TYPE_CHECKING:
    import difflib
else:
    difflib = LazyModule("difflib")

Given = TypeVar("Given")
Value = TypeVar("Value")
Record = TypeVar("Record", bound=attrs.AttrsInstance)


class ClientConfigError(Telling, ValueError):
    """A client cannot be configured so.

    try:
        config = ClientConfig("host:nonsense", session_timeout="soon")
    except ClientConfigError as error:
        print(error.faults)
    """

    def __init__(self, faults: Sequence[str]) -> None:
        super().__init__("; ".join(faults))
        self.faults = tuple(faults)
        """All that is wrong: each a key, a colon, and what would be right."""

    def below(self, key: str) -> list[str]:
        """Return the faults of a part as those of the whole.

        key: the table that they stand in.
        """
        return [key + (fault if fault.startswith("[") else "." + fault) for fault in self.faults]


@frozen
class _Fault:
    """Stands in a field instead of its value, until the object is whole."""

    error: ValueError


def attempt(read: Callable[[Given], Value], given: Given) -> Value:
    """Return what `read` makes of a value; what it raises is kept for `raise_faults`."""
    try:
        return read(given)
    except ValueError as error:
        return cast("Value", _Fault(error))


def raise_faults(record: attrs.AttrsInstance) -> None:
    """Raise ClientConfigError if any field could not be read."""
    found: list[str] = []
    for field in attrs.fields(type(record)):
        value = getattr(record, field.name)
        if isinstance(value, _Fault):
            found += faults_of(field.name, value.error)
    if found:
        raise ClientConfigError(found)


def faults_of(key: str, error: ValueError) -> list[str]:
    """Return what an error says of the value of a key."""
    return error.below(key) if isinstance(error, ClientConfigError) else [f"{key}: {error}"]


def structure(cls: type[Record], raw: Mapping[str, Any]) -> Record:
    """Make an object of named values; an unknown name is a fault. What must be given is None."""
    fields = attrs.fields_dict(cls)
    known = ", ".join(fields)
    found = [f"{key}: unknown key; known are {known}" for key in sorted(raw.keys() - fields.keys())]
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
"""The port of a server that names none."""

_BETWEEN: Final = lazy_pattern(r"[\s,;]+")
_AROUND: Final = "\"'`\ufeff"
"""Quotes that were left where a text was taken from, and the mark at the beginning of a file."""
_SCHEME: Final = lazy_pattern(r"(zk|zookeeper|tcp)://", re.IGNORECASE)
_ANY_SCHEME: Final = lazy_pattern(rf"[\s{_AROUND}]*([a-z][\w+.:-]*)://", re.IGNORECASE)
_SETTING: Final = (
    r"(?i:(\w+[_.-]?)?timeout|auth|tls\w*|ssl|when_away|read_?only|follow_members|in_flight|prove)="
)
_VARIABLE: Final = r"\$[{(]|\$[A-Z_]{2}|\{\{|(?<!%[0-9A-F]{2})%[A-Z_]{3,}%"
_SLIPS: Final = {
    r"#[^\d/]|&\w+=": "begins settings or a comment",
    _VARIABLE: "begins a variable that nobody filled in",
    r"[\\\u2018\u201c\u201d]|\u2019(?!\w)": "is left over from quoting",
    r"(?<=[ -~])[\uff03\uff06\uff0c\uff1b\uff1f]|\uff0f": "only looks like a separator",
}
"""What may stand in the name of a znode, but in a chroot is a slip unless it is escaped."""
_UNSEEN: Final = lazy_pattern("[\u034f\u115f\u1160\u2800\u3164\uffa0\ufffd]|[ -~][\ufe00-\ufe0f]")
"""What Python calls printable, though it shows nothing, or stands for bytes that were no text."""
_SERVICE: Final = lazy_pattern(r"_[^.]+\._(tcp|udp)\..+", re.IGNORECASE)


@frozen
class Hosts:
    """A connection string, taken apart."""

    addresses: tuple[tuple[str, int], ...]
    """Name or address, and port, of each server; at least one. Or the name of a service alone, with
    a port that means nothing."""
    chroot: str
    """What stands before every path at the servers; "" for nothing."""

    @classmethod
    def parse(cls, text: str) -> "Hosts":
        """Take apart "host:port,host:port/chroot"; an IPv6 address stands in brackets.

        "_service._tcp.name/chroot" stands for the servers that the DNS has for that service.

        Read as meant: blanks, newlines and semicolons between servers, a scheme before them, quotes
        around all, the same chroot behind each, more slashes than needed. What could mean another
        place than the one that others with the same text in mind work at is refused. Only behind a
        scheme does "%" begin an escape: for kazoo and Java it is a character like any other.
        """
        if "?" in text:
            raise ValueError(
                'settings behind a "?" are read by connect, ClientConfig.of and from_url, and in'
                ' COORD_HOSTS: here give them by their names. A chroot has "%3F", behind "zk://"'
            )
        if re.search(r"/[ \t]+[^\s,;:/.]+\s*$", text):
            raise ValueError("a blank behind the slash would make a server of the chroot")
        is_url = _ANY_SCHEME.match(text) is not None
        if is_url:
            text = re.sub("(?<=://)[^/]+", lambda servers: unquote(servers[0]), text)
        words = [word.strip(_AROUND) for word in _BETWEEN.split(text)]
        parts = [_parted(word) for word in words if word]
        addresses = [Address.parse(server, PORT) for server, _path in parts if server]
        if not addresses:
            raise ValueError(f"no server in {text!r}")
        for each in addresses:
            if is_service(each.host) and (each.port != PORT or len(addresses) > 1):
                raise ValueError(
                    f"{each.host} stands alone, without a port: the DNS has its servers"
                )
        *others, last = [_chroot(path, is_url=is_url) for _server, path in parts]
        if any(other not in ("", last) for other in others) or ("" in others and any(others)):
            raise ValueError(
                f"the servers have different chroots: {', '.join(map(repr, [*others, last]))};"
                " write one, behind the last server."
                ' A chroot has "%20" for a blank and "%2C" for a comma, behind "zk://"'
            )
        return cls(tuple((each.host, each.port) for each in addresses), last)

    def __str__(self) -> str:
        return ",".join(str(Address(*each)) for each in self.addresses) + self.chroot

    def user_path(self, full: str) -> str:
        """Return a path at the servers as a client with this chroot calls it; others as they are.

        full: the path at the servers; "" for none, which stays "".
        """
        if full.startswith(f"{self.chroot}/"):
            return full[len(self.chroot) :]
        return "/" if full and full == self.chroot else full


def is_service(host: str) -> bool:
    """Whether this is no host, but a service whose servers stand in SRV records of the DNS."""
    return _SERVICE.fullmatch(host) is not None


def refuse_odd_path(path: str) -> None:
    """Raise ValueError for what another program might take for the path of another znode."""
    if not isinstance(path, str):
        raise ValueError(f"a path must be a text, as '/app', not {path!r}")  # noqa: TRY004
    if not is_path(path):
        names = [name for name in path.split("/") if name] or ["name"]
        fault = "ends with a slash" if path.endswith("/") else "has two slashes in a row"
        fault = fault if path.startswith("/") else "does not begin with a slash"
        raise ValueError(f"{path!r} is no path: write {'/' + '/'.join(names)!r}; it {fault}")


def is_path(path: str) -> bool:
    """Whether this can be the path of a znode, as far as slashes go; servers know the rest."""
    return path == "/" or (path.startswith("/") and not path.endswith("/") and "//" not in path)


def _parted(word: str) -> tuple[str, str]:
    """Return the server and the path of a part of the connection string; each may be ""."""
    found = _SCHEME.match(word)
    server, slash, path = word[found.end() if found else 0 :].partition("/")
    if "@" in server:
        raise ValueError('"@" has no place before a server: an identity is given as `auth`')
    is_scheme = server.endswith(":") and path.startswith("/")
    if is_scheme or server.lower() in ("zks:", "http:", "https:"):
        raise ValueError(f'write "host:port" without "{server}//"; `tls` is a setting of its own')
    if server and not re.search(r":\d+$", server) and re.match(r"/*[^/]+:\d{4,5}(/|$)", path):
        raise ValueError(f'{word!r} has its port in the chroot: write "host:port/chroot"')
    return server, slash + path


def _chroot(written: str, *, is_url: bool) -> str:
    """Return a path as the servers have it; "" for the root."""
    found = re.search(rf"\W{_SETTING}", written) or re.search(rf"\?{_SETTING}", unquote(written))
    if found:  # no more of it is shown: it may be secret
        way = 'If the znode is called so, write "zk://" first, and "%3D" for "="'
        raise ValueError(f'{found[0]!r} stands in the chroot: settings follow a "?". {way}')
    for slip, why in _SLIPS.items():
        if found := re.search(slip, written):
            way = f'write "zk://" first, and "{_escaped(found[0][0])}" for {found[0][0]!r}'
            raise ValueError(f"{found[0]!r} in the chroot {why}. If the znode is called so, {way}")
    path = unquote(written) if is_url else written
    names = [name for name in path.split("/") if name]
    is_unseen = not path.isprintable() or _UNSEEN.search(path)
    is_odd = any(name in (".", "..") or name != name.strip() for name in names)
    if is_unseen or is_odd or set(written) & set(_AROUND):
        raise ValueError(f"{path!a} is no path for a chroot")
    return "".join(f"/{name}" for name in names)


def _escaped(text: str) -> str:
    return quote(text, safe="/:,[]")


def for_any_client(text: str) -> str:
    """Return a connection string as kazoo and Java read it too; as a URL where it has settings."""
    text = _bare(text)
    if _ANY_SCHEME.match(text):
        return text
    servers, _, query = text.partition("?")
    hosts = str(Hosts.parse(servers))
    return f"zk://{_escaped(hosts)}?{query}" if query else hosts


# Encrypted connections: whom to trust, and who we are.


OpenStream = Callable[[str, int], Awaitable[trio.abc.Stream]]
"""How to reach a server: `await open_stream(host, port)`.

    async def from_inside(host: str, port: int) -> trio.abc.Stream:
        return await trio.open_tcp_stream(host, port, local_address="10.0.0.7")

    async with connect("host:2181", open_stream=from_inside) as zk:
        ...
"""


def _path(value: str | Path | None) -> Path | None:
    return attempt(_read_path, value)


def _truth(value: bool) -> bool:  # noqa: FBT001  (a converter)
    return attempt(_read_truth, value)


@frozen
class Tls:
    """How connections are encrypted; `Tls()` trusts whom the system trusts.

        Tls(ca="ca.pem", certificate="client.pem", key="client.key")

    In the names of files, "~" and "$NAME" mean what they do in a shell.

    ca: file with the certificates to trust, in PEM; None: those the system trusts.
    certificate: file with this client's own, and those that lead to its authority; None: none.
    key: file with its key, not encrypted; None: it is in the file `certificate`.
    check_hostname: whether a server's certificate must bear the name under which it was reached.

    Raises ClientConfigError.
    """

    ca: Path | None = attrs.field(default=None, converter=_path)
    """File with the certificates to trust, in PEM; None: those the system trusts."""
    certificate: Path | None = attrs.field(default=None, converter=_path)
    """File with this client's certificate and those that lead to its authority; None: none."""
    key: Path | None = attrs.field(default=None, converter=_path)
    """File with the certificate's key, not encrypted; None: it is in the file `certificate`."""
    check_hostname: bool = attrs.field(default=True, converter=_truth)
    """Whether a server's certificate must bear the name under which the server was reached."""

    def __attrs_post_init__(self) -> None:
        raise_faults(self)
        if self.key is not None and self.certificate is None:
            raise ClientConfigError(["certificate: is missing, and the key belongs to one"])

    def context(self) -> ssl.SSLContext:
        """Return what encrypts; raise ClientConfigError where a file is missing or unreadable.

        context = Tls(check_hostname=False).context()
        print(context.get_ca_certs())
        """
        try:
            context = ssl.create_default_context(**authorities_in(self.ca))
            if self.certificate is not None:
                load_identity(context, self.certificate, self.key)
        except (OSError, ValueError) as error:
            faults = pem_faults(self.certificate, self.key, self.ca)
            told = [f"tls.{name}: {path}: {fault}" for name, path, fault in faults]
            told = [fault.replace("tls.authority", "tls.ca", 1) for fault in told]
            raise ClientConfigError(told or [f"tls: {error}"]) from None
        context.check_hostname = self.check_hostname
        if self.ca is not None:
            # It may be an authority below another one, and without the extension keyUsage, as
            # `openssl req -x509` makes it: Python 3.13 is strict about that unless it is told.
            context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
            context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        return context


def encrypted(open_stream: OpenStream, tls: Tls) -> OpenStream:
    """Return what reaches servers as `open_stream` does, and encrypts."""
    kept = Renewed((tls.ca, tls.certificate, tls.key), tls.context, _log.warning)

    async def open_encrypted(host: str, port: int) -> trio.abc.Stream:
        context = kept.newest
        plain = await open_stream(host, port)
        stream = trio.SSLStream(plain, context, server_hostname=certified_name(host))
        try:
            await stream.do_handshake()
        except BaseException:
            await trio.aclose_forcefully(plain)
            raise
        return stream

    return open_encrypted


# The environment. Others put variables there, too, whose names begin as ours do: Kubernetes and
# Docker for every service called "coord". And what is typed into a Compose file, a Secret or an env
# file comes with quotes around it and a newline at its end.


PREFIX: Final = "COORD_"
"""What the names of a client's environment variables begin with."""

_NOT_OURS: Final = ("PURE", "TEST_", "LOG_", "LOCK", "TERM", "WATCH", "FROM_", "SCRATCH_")
"""How those go on that are no client's: for builds, tests and replicas, and what the commands tell
the programs they run."""
_OF_A_SERVICE: Final = lazy_pattern(
    r"(.+_)?(SERVICE_HOST|SERVICE_PORT(_.+)?|PORT_\d+_(TCP|UDP|SCTP)(_.+)?|ENV_.+)"
)
"""What Kubernetes and Docker say of a service, less two that only their values tell."""


def written(environ: Mapping[str, str], known: Collection[str]) -> tuple[dict[str, str], list[str]]:
    """Return the settings that are there by their names, and a sentence for each unknown variable.

    known: the names of all settings, as "session_timeout".
    """
    found: dict[str, str] = {}
    unknown: list[str] = []
    for name, text in _ours(environ):
        key = name.removeprefix(PREFIX).lower()
        if key not in known:
            near = difflib.get_close_matches(key, known, 1)
            hint = f"; is {PREFIX}{near[0].upper()} meant?" if near else ""
            unknown.append(f"{name}: there is no such setting{hint}")
        elif value := meant(text, is_secret=key == "auth"):
            found[key] = value
    return found, sorted(unknown)


def meant(text: str, *, is_secret: bool = False) -> str:
    """Return a text without the blanks and quotes around it; a secret keeps its blanks."""
    bare = text.strip("\r\n" if is_secret else None)
    is_quoted = len(bare) > 1 and bare[0] == bare[-1] and bare[0] in "\"'"
    return meant(bare[1:-1], is_secret=is_secret) if is_quoted else bare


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
"""So many requests under way are of use to nobody, and cost the client and its server memory."""

Choice = TypeVar("Choice", bound=str)

SCHEMES = {"zk": False, "zookeeper": False, "tcp": False, "zks": True}
"""How a URL may begin, and whether that means TLS."""

_TRUTHS = {"true": True, "yes": True, "on": True, "1": True}
_TRUTHS |= {"false": False, "no": False, "off": False, "0": False}
_log = LibraryLog("config")


def _credential(value: str | bytes) -> bytes:
    return value.encode() if isinstance(value, str) else value


@frozen
class Auth:
    """One identity of the client.

        ann = Auth("digest", b"ann:secret")
        async with connect("host:2181", auth=[ann]) as zk:
            print(await zk.who_am_i())

    scheme: as "digest", or "sasl" to log in by DIGEST-MD5.
    credential: what proves it; for both the name, a colon and the password.
    """

    scheme: str
    """As "digest" or "sasl"."""
    credential: bytes = attrs.field(repr=False, converter=_credential)
    """What proves it; for these two the name, a colon and the password, in UTF-8."""


AnyAuth = Auth | tuple[str, str | bytes] | Mapping[str, str] | str
"""An identity as it may be written: a record, a pair, a table of a TOML file, or "digest:a:b"."""


def _hosts(value: str | Hosts) -> Hosts:
    return value if isinstance(value, Hosts) else attempt(_read_hosts, value)


def _seconds(value: float | str) -> float:
    return attempt(_read_seconds, value)


def _seconds_or_none(value: float | str | None) -> float | None:
    return None if value is None else attempt(_read_seconds, value)


def _auths(value: Iterable[AnyAuth]) -> tuple[Auth, ...]:
    return attempt(_read_auths, value)


def _tls(value: Tls | Mapping[str, Any] | bool | None) -> Tls | None:  # noqa: FBT001
    return value if value is None or isinstance(value, Tls) else attempt(_read_tls, value)


def _when_away(value: WhenAway) -> WhenAway:
    return attempt(_read_when_away, value)


def _prove(value: Prove) -> Prove:
    return attempt(_read_prove, value)


def _count(value: int) -> int:
    return attempt(_read_count, value)


@frozen
class ClientConfig:
    """The settings of a client; raises ClientConfigError with all faults at once.

        config = ClientConfig("a:2181,b:2181/app", session_timeout="6s", when_away="fail")
        async with connect(config) as zk:
            ...

    hosts: the servers and the chroot; "_service._tcp.name/chroot" for servers that the DNS has.
    session_timeout: silence after which the servers give the session up; in seconds, or as "500ms",
        as all times; 10 s.
    auth: identities, as [("digest", "ann:secret")].
    tls: True, or a `Tls`, to encrypt connections.
    when_away: "wait", or "fail": what a request does while there is no connection.
    read_only: whether a server that has lost its ensemble will do while no other is found.
    follow_members: whether servers that join the ensemble are tried, too.
    in_flight: requests under way at a time, up to 100,000; 1000.
    prove: "sync", or "ping", for coord only: which replies prove that locks are held.
    close_timeout: how long the end of the block may take; 1 s.
    connect_timeout: how long its beginning may take, before `Away` is raised; None: for ever.
    """

    hosts: Hosts = attrs.field(converter=_hosts)
    """The servers and the chroot: "host:port,host:port/chroot"."""
    session_timeout: float = attrs.field(default=10.0, converter=_seconds)
    """The session timeout to ask for, in seconds, or as "10s", "500ms"; servers may move it."""
    auth: tuple[Auth, ...] = attrs.field(default=(), converter=_auths)
    """Identities, shown on every connection."""
    tls: Tls | None = attrs.field(default=None, converter=_tls)
    """How to encrypt connections; None or false: not at all; true: as `Tls()` does."""
    when_away: WhenAway = attrs.field(default="wait", converter=_when_away)
    """What a request does while there is no connection: wait, or raise `Away` at once. What goes
    on for long, as watches and locks, waits in either case."""
    read_only: bool = attrs.field(default=False, converter=_truth)
    """Whether a server that has lost its ensemble will do while no other is found."""
    in_flight: int = attrs.field(default=1000, converter=_count)
    """Requests under way at a time, 1 to 100,000; more wait for their turn. ZooKeeper stops reading
    from its clients at 1000."""
    prove: Prove = attrs.field(default="sync", converter=_prove)
    """Which replies prove that locks are held; "sync" is right with every server, "ping" with
    coord, where it costs less and bridges longer silences."""
    close_timeout: float = attrs.field(default=1.0, converter=_seconds)
    """At the end: how long all of it may take together, in seconds: what would outlive the session,
    as a barrier that is to be opened, requests under way, and the closing of the session. The
    server expires the session if it takes longer."""
    connect_timeout: float | None = attrs.field(default=None, converter=_seconds_or_none)
    """At the beginning: after how many seconds without a server to raise `Away`, which says what
    keeps each of them from serving; None: never."""
    follow_members: bool = attrs.field(default=False, converter=_truth)
    """Whether the servers that join the ensemble are tried, too, where its configuration says that
    clients reach them."""

    def __attrs_post_init__(self) -> None:
        raise_faults(self)

    def __getstate__(self) -> dict[str, Any]:
        return attrs.asdict(self, recurse=False)

    def __setstate__(self, state: dict[str, Any]) -> None:
        """Take what an earlier release has pickled: newer settings have their defaults."""
        ClientConfig.__init__(self, **state)

    @classmethod
    def of(cls, source: "str | ClientConfig") -> "ClientConfig":
        """Return a configuration as it is; read a URL, or a connection string.

            config = ClientConfig.of("zk://a:2181,b:2181/app?timeout=6s")
            print(config.hosts.addresses, config.session_timeout)

        source: a connection string or a URL, each with or without settings behind a "?"; or a
            configuration, which is returned.
        """
        if isinstance(source, ClientConfig):
            return source
        return cls.from_url(source) if isinstance(source, str) else cls(source)

    @classmethod
    def from_toml(cls, path: str | Path) -> "ClientConfig":
        """Read a TOML file whose keys are the fields here; `tls` is a table, `auth` an array.

            async with connect(ClientConfig.from_toml("client.toml"), session_timeout=6) as zk:
                ...

        path: the file.
        """
        try:
            raw = read_toml(Path(path))
        except ValueError as error:
            raise ClientConfigError([f"{path}: {error}"]) from error
        return structure(cls, raw)

    @classmethod
    def from_env(cls, environ: Mapping[str, str] | None = None) -> "ClientConfig":
        """Read COORD_HOSTS and the rest from an environment; None: from the process's own.

            environ = {"COORD_HOSTS": "a:2181,b:2181/app", "COORD_SESSION_TIMEOUT": "6s"}
            assert ClientConfig.from_env(environ).session_timeout == 6

        COORD_AUTH is "scheme:credential"; COORD_TLS is "true", or COORD_TLS_CA and others are set.
        COORD_HOSTS may have settings, as a URL has: they go over the other variables. One that
        nobody knows is worth a warning in the log; those of a Kubernetes service "coord" are not.

        environ: names and values.
        """
        names = [field.name for field in attrs.fields(cls)]
        names += [f"tls_{field.name}" for field in attrs.fields(Tls)]
        environ = os.environ if environ is None else environ
        found, unknown = written(environ, names)
        if any(sentence.startswith(f"{PREFIX}TLS_") for sentence in unknown):
            found.setdefault("tls", "true")  # a slip there must not mean: in clear
        in_url = _texts_of_url(found["hosts"]) if "hosts" in found else []
        if any(key.startswith("tls_") for key, _text in in_url):
            found.pop("tls", None)  # or COORD_TLS=false would go over them
        told = [*found.items(), *_former_auth(environ)]
        texts = [item for item in told if item[0] not in dict(in_url)]
        try:
            config = _of_texts([*texts, *in_url], lambda key: PREFIX + key.upper())
        except ClientConfigError as error:
            raise ClientConfigError([*unknown, *error.faults]) from None
        for sentence in unknown:
            _log.warning(sentence)
        return config

    @classmethod
    def from_url(cls, url: str) -> "ClientConfig":
        """Read "zk://host:port,host:port/chroot?timeout=10s&when_away=fail"; zks: with TLS.

            config = ClientConfig.from_url("zk://a:2181,b:2181/app?timeout=6s&when_away=fail")

        The keys are those of the environment in lower case, and `timeout` for `session_timeout`.

        url: with `zks:` encrypted; with `zk:`, or without a scheme, as its settings say.
        """
        return _of_texts(_texts_of_url(url), str)


class Overrides(TypedDict, total=False):
    """What may be given to `connect` beside a configuration; as in `ClientConfig`."""

    session_timeout: float | str
    auth: Sequence[AnyAuth]
    tls: Tls | bool | None
    when_away: WhenAway
    read_only: bool
    follow_members: bool
    in_flight: int
    prove: Prove
    close_timeout: float | str
    connect_timeout: float | str | None


# Reading: each function returns the value, or raises ValueError saying what would be right.


def _read_hosts(value: object) -> Hosts:
    if isinstance(value, list | tuple) and all(isinstance(each, str) for each in value):
        value = ",".join(value)  # as an array of TOML has them
    if not isinstance(value, str):
        what = "is missing" if value is None else f"{value!r:.40} is no text"
        raise ValueError(f'{what}: write "host:port,host:port/chroot"')  # noqa: TRY004
    return Hosts.parse(value)


def _read_truth(value: object) -> bool:
    if not isinstance(value, bool):
        raise ValueError(f"{value!r} is neither true nor false")  # noqa: TRY004
    return value


def _read_path(value: object) -> Path | None:
    if not isinstance(value, str | Path | None) or value == "":
        raise ValueError(f"{value!r} is not the name of a file")
    return located(value) if isinstance(value, str) else value


def _read_seconds(value: object) -> float:
    seconds = seconds_of(value) if isinstance(value, str) else value
    if not isinstance(seconds, int | float) or isinstance(seconds, bool):
        raise ValueError(f'{value!r} is no time: write seconds, or "10s", "500ms"')  # noqa: TRY004
    if not 0 < seconds <= SECONDS_MAX:
        raise ValueError(f"{value} is not more than 0 and at most {SECONDS_MAX:.0f} seconds")
    return float(seconds)


def _read_auths(value: Any) -> tuple[Auth, ...]:
    auths, found = [], []
    for number, item in enumerate([value] if isinstance(value, str) and value else value):
        try:
            auths.append(_read_auth(item))
        except ValueError as error:
            found += faults_of(f"[{number}]", error)
    if found:
        raise ClientConfigError(found)
    return tuple(auths)


def _read_auth(value: Any) -> Auth:
    """Read one identity. Its faults never show the credential."""
    if isinstance(value, Auth):
        return value
    if isinstance(value, str):
        value = value.split(":", 1)
    if isinstance(value, Mapping) and value.keys() == {"scheme", "credential"}:
        value = value["scheme"], value["credential"]
    if not isinstance(value, list | tuple) or len(value) != 2:
        raise ValueError("an identity is a scheme and a credential")
    scheme, credential = value
    if not isinstance(scheme, str) or not isinstance(credential, str | bytes):
        raise ValueError("scheme and credential are texts")  # noqa: TRY004
    return Auth(scheme, credential)


def _read_tls(value: Any) -> Tls | None:
    if isinstance(value, bool):
        return Tls() if value else None
    if not isinstance(value, Mapping):
        raise ValueError(f"{value!r} is neither true nor false, nor a table")  # noqa: TRY004
    return structure(Tls, value)


def _read_when_away(value: WhenAway) -> WhenAway:
    return _read_choice(value, get_args(WhenAway))


def _read_prove(value: Prove) -> Prove:
    return _read_choice(value, get_args(Prove))


def _read_choice(value: Choice, choices: tuple[str, ...]) -> Choice:
    if value not in choices:
        raise ValueError(f"{value!r} is none of {', '.join(map(repr, choices))}")
    return value


def _read_count(value: object) -> int:
    if not isinstance(value, int) or isinstance(value, bool) or not 1 <= value <= IN_FLIGHT_MAX:
        raise ValueError(f"{value!r} is not a whole number from 1 to {IN_FLIGHT_MAX}")
    return value


# Texts, as an environment and a URL have them: one level of names, and no types.


def _former_auth(environ: Mapping[str, str]) -> list[tuple[str, str]]:
    """Return the identity of who has a newline behind the password, as many Secrets do.

    The first release took it for a part of the password. What was written for that identity alone
    is still there, so both are shown.
    """
    text = environ.get(f"{PREFIX}AUTH", "")
    return [("auth", text)] if text.startswith("digest:") and text.endswith("\n") else []


def _bare(url: str) -> str:
    return meant(meant(url).lstrip("\ufeff"))


def _texts_of_url(url: str) -> list[tuple[str, str]]:
    """Return what a URL or a connection string says, under the names of the settings."""
    servers, _, query = _bare(url).partition("?")
    found = _ANY_SCHEME.match(servers)
    has_tls = SCHEMES.get(found[1].lower()) if found else False
    if found and has_tls is None:
        raise ClientConfigError([f'scheme: {found[1]!r} is neither "zk" nor "zks" (with TLS)'])
    if found:
        servers = f"zk://{servers[found.end() :]}"
    if swallowed := re.search(rf"[?;,\s]{_SETTING}", query):
        raise ClientConfigError([f'hosts: {swallowed[0]!r}: settings are separated by "&"'])
    settings = parse_qsl(query, keep_blank_values=True)
    if "hosts" in dict(settings):
        raise ClientConfigError(['hosts: the servers stand before the "?", and only there'])
    if query and "=" not in query:
        way = 'settings are written "?name=value". A chroot has "%3F" for "?", behind "zk://"'
        raise ClientConfigError([f"hosts: {way}"])
    texts = [("hosts", servers), *settings]
    texts = [("session_timeout" if key == "timeout" else key, text) for key, text in texts]
    return [*texts, ("tls", "true")] if has_tls else texts


def _of_texts(texts: Iterable[tuple[str, str]], name: Callable[[str], str]) -> ClientConfig:
    """Make a configuration of texts; in its faults, each key bears the name it was given by."""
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
    """Return what a text stands for in a field; as it is where it can stand for nothing."""
    if field in ("tls", "read_only", "follow_members", "check_hostname"):
        return _TRUTHS.get(text.lower(), text)
    return int(text) if field == "in_flight" and text.isdecimal() else text
