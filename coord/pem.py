"""Certificates and keys as people have them in files: what is wrong, and when they are renewed.

OpenSSL leaves that to its reader. Of a handshake it gives the name of an alert; of a key with a
password, of one in DER and of a file that was cut off it says "PEM lib", and no more. It
reads ASCII only, while PowerShell writes UTF-16 and Notepad a byte order mark.
"""

import codecs
import errno
import math
import os
import ssl
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, suppress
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
_NOT_ASCII: Final = bytes([0, *range(128, 256)])


def authorities_in(path: Path | None) -> dict[str, Any]:
    """Return the arguments with which `ssl` trusts the certificates of a file."""
    text = _narrowed(path)
    return {"cafile": path} if text is None else {"cadata": text.decode()}


def load_identity(context: ssl.SSLContext, certificate: Path, key: Path | None) -> None:
    """Give a context its certificate and key; raises what `load_cert_chain` does.

    key: None: it is in the file of the certificate.
    """
    with ExitStack() as stack:
        files = [_for_openssl(each, stack) for each in (certificate, key or certificate)]
        context.load_cert_chain(files[0], files[1], password="")  # or the terminal is asked for one


def _narrowed(path: Path | None) -> bytes | None:
    """Return the text of a PEM file in ASCII; None where OpenSSL should read the file itself.

    PEM has no other characters. So this also reads files whose parts differ in their encoding, as
    PowerShell's `>>` makes them.
    """
    with suppress(OSError):
        data = path.read_bytes() if path is not None and path.is_file() else b""
        if b"\0" in data or codecs.BOM_UTF8 in data:
            text = data.translate(None, _NOT_ASCII)
            return text if b"-----BEGIN " in text else None
    return None


def _for_openssl(path: Path, stack: ExitStack) -> Path:
    """Return where OpenSSL can read a file once, until the stack ends.

    `ssl` takes a key from a path only. A pipe has a path, and keeps the key off the disk. Windows
    has no such path: there the key is in a file of its owner's for that moment.
    """
    if (text := _narrowed(path)) is None:
        return path
    reader, writer = os.pipe()
    stack.callback(os.close, reader)
    with open(writer, "wb", buffering=0) as pipe:
        if hasattr(os, "set_blocking") and (named := Path(f"/dev/fd/{reader}")).exists():
            os.set_blocking(writer, False)
            if pipe.write(text) == len(text):
                return named
    from tempfile import TemporaryDirectory  # slow to import, and rarely needed

    copy = Path(stack.enter_context(TemporaryDirectory(prefix="coord-")), "ascii.pem")
    copy.write_bytes(text)
    return copy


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


def _content(path: Path) -> bytes:
    return _narrowed(path) or path.read_bytes()


def _file_fault(path: Path, *, is_key: bool) -> str:
    try:
        if is_key:
            return "" if _KEY in _content(path) else "holds no key in PEM"
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(**authorities_in(path))
    except ssl.SSLError:
        return "holds no certificate in PEM"
    except OSError as error:
        return f"cannot be read: {error.strerror}"
    return ""


def _pair_faults(certificate: Path, key: Path) -> Iterator[tuple[str, Path, str]]:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    try:
        load_identity(context, certificate, key)
    except (OSError, ValueError) as error:
        is_piped = getattr(error, "errno", None) == errno.ESPIPE  # `ssl` hides the reason then
        if not (is_piped or isinstance(error, ssl.SSLError | ValueError)):
            raise
        reason, content = getattr(error, "reason", None), _content(key)
        is_usable = _KEY in content and _ENCRYPTED not in content
        if reason == "KEY_VALUES_MISMATCH" or (is_piped and is_usable):
            yield "key", key, f"is not the key of the first certificate in {certificate}"
        elif reason:  # as of a key that is too short to be safe
            yield "certificate", certificate, reason.lower().replace("_", " ")
        elif _ENCRYPTED in content:
            yield "key", key, "has a password: `openssl pkey` takes it off"
        else:
            yield "key", key, "holds no key in PEM" + " that can be read" * (_KEY in content)
