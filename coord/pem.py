"""Certificates and keys as people have them in files: what is wrong, and when they are renewed.

OpenSSL leaves that to its reader. Of a handshake it gives the name of an alert; of a key with a
password, of one in DER and of a file that was cut off it says "PEM lib", and no more.
"""

import math
import ssl
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, Generic, TypeVar
from weakref import WeakSet

from coord.clock import monotonic

_KEY: Final = b" PRIVATE KEY-----"
_ENCRYPTED: Final = b"ENCRYPTED"
"""Stands in the first line of such a key, or in the second one."""
TRY_AGAIN_S: Final = 1.0
"""Pause between two looks at files that cannot be used: by a clock that is a little slow, a new
certificate is valid only in a moment, and then the file does not change any more."""


def pem_faults(
    certificate: Path | None, key: Path | None, authority: Path | None
) -> Iterator[tuple[str, Path, str]]:
    """Yield the parameter, its path and a few words for all that is wrong with the files.

    key: None: it is in the file of the certificate.
    """
    named = {"certificate": certificate, "key": key, "authority": authority}
    is_pair_readable = certificate is not None
    for name, path in named.items():
        fault = _file_fault(path, is_key=name == "key") if path is not None else ""
        if fault:
            is_pair_readable &= name == "authority"
            yield name, path or Path(), fault
    if certificate is not None and is_pair_readable:
        with suppress(OSError):  # one is replaced just now
            yield from _pair_faults(certificate, key or certificate)


_SAID: Final = {
    "peer did not return a certificate": "it shows no certificate",
    "wrong version number": "it does not speak TLS",
    "unexpected eof while reading": "it ended the connection, as who does not speak TLS",
}
"""What went wrong in a handshake, by OpenSSL's words."""


def reason_of(error: ssl.SSLError, own: str = "this replica") -> str:
    """Say in a few words what went wrong in a handshake, as seen by `own`."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"its certificate is refused: {error.verify_message}"
    words = (error.reason or str(error)).lower().replace("_", " ")
    _before, alert, told = words.partition(" alert ")
    if told == "certificate required":
        return f"{told}, and {own} has none"
    if alert:
        return f"it refuses {own}'s certificate or offer: {told}"
    return _SAID.get(words, words)


Made = TypeVar("Made")
_in_use: "WeakSet[Renewed[Any]]" = WeakSet()


def read_anew() -> None:
    """Have all files of this process read before their next use, also those that look unchanged.

    `cp -p` keeps the time of a file, and some tools of deployment give all files the same one.
    """
    for each in list(_in_use):
        each.expire()


class Renewed(Generic[Made]):
    """What is made of files, and anew when one changes: a program outlives its certificates."""

    def __init__(
        self,
        files: Sequence[Path | None],
        make: Callable[[], Made],
        warn: Callable[[str], None],
        now_s: Callable[[], float] = monotonic,
    ) -> None:
        """`make` raises ValueError where it cannot, and so does this."""
        self._files = files
        self._make = make
        self._warn = warn
        self._now_s = now_s
        self._seen = stamps(files)
        self._made = make()
        self._fault = ""
        self._try_again_s = math.inf
        _in_use.add(self)

    def expire(self) -> None:
        """Read the files before the next use; any thread may call this."""
        self._try_again_s = -math.inf

    @property
    def newest(self) -> Made:
        """Of the files as they are, or as they were when they were last of use."""
        seen, now_s = stamps(self._files), self._now_s()
        if seen != self._seen or now_s >= self._try_again_s:
            self._seen, self._try_again_s = seen, math.inf
            try:
                self._made, self._fault = self._make(), ""
            except ValueError as error:
                self._try_again_s = now_s + TRY_AGAIN_S
                if str(error) != self._fault:
                    self._fault = str(error)
                    self._warn(f"the certificates from before stay in use: {error}")
        return self._made


def stamps(files: Sequence[Path | None]) -> list[tuple[int, ...]]:
    """Return what tells one state of these files from another: contents, and who may read them."""
    return [_stamp(path) for path in files if path is not None]


def _stamp(path: Path) -> tuple[int, ...]:
    try:
        found = path.stat()
    except OSError:
        return ()
    return (found.st_mtime_ns, found.st_ino, found.st_mode, found.st_uid, found.st_gid)


def _file_fault(path: Path, *, is_key: bool) -> str:
    try:
        if is_key:
            return "" if _KEY in path.read_bytes() else "holds no key in PEM"
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(path)
    except ssl.SSLError:
        return "holds no certificate in PEM"
    except OSError as error:
        return f"cannot be read: {error.strerror}"
    return ""


def _pair_faults(certificate: Path, key: Path) -> Iterator[tuple[str, Path, str]]:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    try:  # with a password, else a terminal would be asked for one
        context.load_cert_chain(certificate, key, password="")
    except (ssl.SSLError, ValueError) as error:
        reason, content = getattr(error, "reason", None), key.read_bytes()
        if reason == "KEY_VALUES_MISMATCH":
            yield "key", key, f"is not the key of the first certificate in {certificate}"
        elif reason:  # as of a key that is too short to be safe
            yield "certificate", certificate, reason.lower().replace("_", " ")
        elif _ENCRYPTED in content:
            yield "key", key, "has a password: `openssl pkey` takes it off"
        else:
            yield "key", key, "holds no key in PEM" + " that can be read" * (_KEY in content)
