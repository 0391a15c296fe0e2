"""A host and a port, as people write them.

Every address that a person types is parsed here. A typo is refused with its cause and never reaches
a resolver, which would raise a codec error or find another host.
"""

# Else the client's thread would load these codecs, perhaps amid a fork.
import encodings.idna
import encodings.punycode  # noqa: F401
import ipaddress
import re
import unicodedata
from collections.abc import Iterator
from typing import Final

from coord.base.frozen import frozen
from coord.base.lazy import lazy_pattern

SERVER = lazy_pattern(r"^server\.\d+=(\[.*?\]|[^:]*):.*;(?:(.*):)?(\d+)$", re.MULTILINE)
"""Captures a member's peer host, its client host if given, and its client port."""
HOST_LENGTH_MAX: Final = 253
"""The DNS's limit."""
PORT_LENGTH_MAX: Final = 9
"""The most digits of a port, leading zeros included."""
SHOWN_MAX: Final = 80
IN_SHORT: Final = frozenset({"0", "127.1"})
"""Common short forms of 0.0.0.0 and 127.0.0.1. Others, such as 10.0.1, are typos."""


@frozen
class Address:
    """A host and a port."""

    host: str
    """A name or an IP address; IPv6 in brackets when written."""
    port: int

    @classmethod
    def parse(cls, text: object, port: int | None = None) -> Address:
        """Parse "host:port"; raises a ValueError that says what is wrong.

        `port` is the default. Without a default, the text must end with a port, and an IPv6 address
        needs no brackets.
        """
        if not isinstance(text, str):
            raise ValueError(f'{text!r} is not an address: write "host:port"')  # noqa: TRY004
        host, written = _parts(text, needs_port=port is None)
        fault = _host_fault(host)
        if fault:
            raise _not_an_address(text, fault)
        if written or port is None:
            port = _port(text, written)
        return cls(host, port)

    def __str__(self) -> str:
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{host}:{self.port}"

    @property
    def ip(self) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
        """The host as an IP address; None if it is a name."""
        try:
            return ipaddress.ip_address(self.host)
        except ValueError:
            return None

    @property
    def is_loopback(self) -> bool:
        """Whether the host is a loopback address or `localhost`. No name is resolved."""
        if self.ip is None:
            return self.host.lower().rstrip(".") in ("localhost", "127.1")
        return self.ip.is_loopback

    @property
    def is_wildcard(self) -> bool:
        """Whether the host is 0.0.0.0 or ::, which a server can listen on but nobody can dial."""
        return self.ip is not None and self.ip.is_unspecified


def certified_name(host: str) -> str:
    """Return a host as certificates name it: no interface, no dot at the end, in ASCII."""
    if ":" in host:
        return host.partition("%")[0]
    return host.rstrip(".").encode("idna").decode()


def _parts(text: str, *, needs_port: bool) -> tuple[str, str]:
    """Return host and port as they are written; the port is "" where there is none."""
    if "://" in text:
        scheme = text.partition("://")[0]
        raise _not_an_address(text, f'write "host:port" alone, without "{scheme[:20]}://"')
    if text.startswith("["):
        host, bracket, rest = text[1:].partition("]")
        colon, port = rest[:1], rest[1:]
        if not bracket or colon not in ("", ":"):
            raise _not_an_address(text, 'write "[address]:port"')
    else:
        host, colon, port = text.rpartition(":") if ":" in text else (text, "", "")
        if ":" in host and not (needs_port and _is_ipv6(host)):
            in_brackets = any(_is_ipv6(each) for each in (host, text))
            way = 'an IPv6 address needs brackets, as in "[::1]:2181"'
            raise _not_an_address(
                text, way if in_brackets else 'write "host:port", with only one colon'
            )
    if needs_port and not port:
        raise _not_an_address(text, 'write "host:port"')
    return host, port


def _port(text: str, written: str) -> int:
    is_number = written.isascii() and written.isdecimal() and len(written) <= PORT_LENGTH_MAX
    if not is_number or not 0 < int(written) < 65536:
        raise _not_an_address(
            text, f"{_shown(written)} is not a port: write a number from 1 to 65535"
        )
    return int(written)


def _host_fault(host: str) -> str:
    """Say what is wrong with a host; "" if it may go to a resolver."""
    if ":" in host:
        return (
            ""
            if _is_ipv6(host)
            else (f'{_shown(host)} is not an IPv6 address: write one as in "[::1]:2181"')
        )
    if not host:
        return 'the host is missing: write "host:port"'
    for char in host:
        if not _is_host_character(char):
            return f"{char!r} is not allowed in a host name: remove it"
    if host.strip("0123456789.") == "" and host not in IN_SHORT:
        try:
            ipaddress.IPv4Address(host)
        except ValueError:
            return f"{_shown(host)} is not an IPv4 address: write four numbers from 0 to 255"
    try:
        length = len(host.encode("idna"))
    except UnicodeError:
        return "each part of a host name must have 1 to 63 characters"
    return (
        ""
        if length <= HOST_LENGTH_MAX
        else f"a host name must have at most {HOST_LENGTH_MAX} characters"
    )


def _is_host_character(char: str) -> bool:
    """Allow letters of any script, but only ASCII digits: other digits only look like them."""
    if char.isascii():
        return char.isalnum() or char in "-_."
    return unicodedata.category(char)[0] in "LM"


def _is_ipv6(text: str) -> bool:
    try:
        ipaddress.IPv6Address(text)
    except ValueError:
        return False
    return True


def _not_an_address(text: str, why: str) -> ValueError:
    return ValueError(f"{_shown(text)} is not an address: {why}")


def _shown(text: str) -> str:
    return repr(text if len(text) <= SHOWN_MAX else text[: SHOWN_MAX - 3] + "...")


def members(text: str) -> Iterator[Address]:
    """Yield the client addresses in /zookeeper/config. A wildcard gives way to the peer host."""
    for own, host, port in SERVER.findall(text):
        address = Address.parse(f"{host or own}:{port}")
        yield Address.parse(f"{own}:{port}") if address.is_wildcard else address
