"""Reads PEM certificates and keys, explains their faults, and notices their renewal.

OpenSSL explains little. It reports a failed handshake by an alert's name, and an encrypted, DER or
truncated key as "PEM lib". It reads only ASCII, while PowerShell writes UTF-16 and Notepad a byte
order mark.

OpenSSL also refuses or skips blocks that are indented or glued together, so they are tidied first.
A file of authorities is tidied only if OpenSSL refuses it: a skipped block may have been indented
in order to distrust it.
"""

import codecs
import errno
import logging
import math
import os
import ssl
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final
from weakref import WeakSet
lazy from tempfile import TemporaryDirectory

from coord.base.host.clock import monotonic
from coord.base.host.pem_blocks import Block, blocks_in, read_by_zookeeper

_KEY: Final = b" PRIVATE KEY-----"
_ENCRYPTED: Final = b"ENCRYPTED"
"""Appears in the first or second line of an encrypted key."""
TRY_AGAIN_S: Final = 1.0
"""Unusable files are read again after this long even if unchanged: a new certificate may be refused
only because this host's clock is behind."""
SOON_S: Final = 30 * 86400
"""A certificate's expiry warning begins this long before the expiry, or in the last fifth of its
lifetime if that is shorter. Tools that renew short-lived certificates act before then."""
_NOT_ASCII: Final = bytes([0, *range(128, 256)])


def authorities_in(path: Path | None) -> dict[str, Any]:
    """Return the arguments of `load_verify_locations` for a file."""
    text = _as_ascii(path)
    as_written: dict[str, Any] = {"cafile": path} if text is None else {"cadata": text.decode()}
    if blocks := _untidy_blocks(path):
        try:
            ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(**as_written)
        except ssl.SSLError:
            return {"cadata": _joined(read_by_zookeeper(blocks) or blocks).decode()}
    return as_written


def load_all(context: ssl.SSLContext, path: Path) -> list[int]:
    """Trust each certificate of a file. Return the lines of those that `authorities_in` omits."""
    context.load_verify_locations(**authorities_in(path))
    lines = []
    for block in _untidy_blocks(path):
        before = context.cert_store_stats()
        with suppress(ssl.SSLError):  # the block is a key, or damaged
            context.load_verify_locations(cadata=block.tidied.decode())
        if context.cert_store_stats() != before:
            lines.append(block.line)
    return lines


def ignored_blocks(path: Path) -> str:
    """Return a warning if a file of authorities has certificates that do not count, or ""."""
    with suppress(OSError):  # `pem_faults` reports that
        if _untidy_blocks(path) and (
            lines := load_all(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), path)
        ):
            places = " and at ".join(f"line {line}" for line in lines)
            return (
                f"the certificate at {places} is ignored, because it is indented or glued to other"
                " text. Remove it. Only if you trust everybody whom it signs, put its BEGIN and END"
                " on lines of their own instead, without indentation"
            )
    return ""


def load_identity(context: ssl.SSLContext, certificate: Path, key: Path | None) -> None:
    """Call `load_cert_chain`. If `key` is None, the certificate's file holds the key."""
    paths = (certificate, key or certificate)
    as_written = [_as_ascii(path) or path for path in paths]
    files = [*zip(map(_untidy_blocks, paths), as_written, strict=True)]
    in_order = [_joined(blocks) or written for blocks, written in files]
    if in_order != as_written:
        # If the blocks that OpenSSL reads by itself make a pair, no skipped block replaces them.
        tidy_first = [
            _joined(sorted(blocks, key=lambda block: not block.begins_line)) or written
            for blocks, written in files
        ]
        for attempt in (tidy_first, as_written):
            with suppress(OSError):
                _load_pair(context, attempt)
                return
    _load_pair(context, in_order)


def load_identity_text(context: ssl.SSLContext, text: bytes) -> None:
    """Call `load_cert_chain` for a text with a certificate and its key."""
    _load_pair(context, (text, text))


def _load_pair(context: ssl.SSLContext, sources: Sequence[Path | bytes]) -> None:
    with ExitStack() as stack:
        files = [each if isinstance(each, Path) else _for_openssl(each, stack) for each in sources]
        context.load_cert_chain(files[0], files[1], password="")  # never prompt for a password


def is_tidy(path: Path) -> bool:
    """Whether the command `openssl` finds the same blocks in a file as coord does."""
    return _as_ascii(path) is None and not _untidy_blocks(path)


def _untidy_blocks(path: Path | None) -> list[Block]:
    """Return all blocks of a file if any of them needs tidying; otherwise none."""
    with suppress(OSError):
        blocks = blocks_in(read_pem(path)) if path is not None and path.is_file() else []
        if not all(block.is_tidy for block in blocks):
            return blocks
    return []


def _joined(blocks: list[Block]) -> bytes:
    return b"".join(block.tidied for block in blocks)


def client_context(
    ca: Path | None, certificate: Path | None, key: Path | None, *, check_hostname: bool
) -> ssl.SSLContext:
    """Return a client's TLS context. Raises OSError or ValueError."""
    context = ssl.create_default_context(**authorities_in(ca))
    if certificate is not None:
        load_identity(context, certificate, key)
    context.check_hostname = check_hostname
    # Accept an authority without keyUsage, as `openssl req -x509` makes it, and as Java and Go do.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # accept an intermediate authority
    if ca is not None and (warning := ignored_blocks(ca)):
        logging.getLogger("coord.client").warning("%s: %s", ca, warning)
    return context


def _as_ascii(path: Path | None) -> bytes | None:
    """Return a PEM file converted to ASCII; None if OpenSSL should read the file itself.

    It drops zero bytes and non-ASCII bytes instead of decoding. That also works for a file in mixed
    encodings, which PowerShell's `>>` produces.
    """
    with suppress(OSError):
        data = path.read_bytes() if path is not None and path.is_file() else b""
        if b"\0" in data or codecs.BOM_UTF8 in data:
            text = data.translate(None, _NOT_ASCII)
            return text if b"-----BEGIN " in text else None
    return None


def _for_openssl(text: bytes, stack: ExitStack) -> Path:
    """Return a path from which OpenSSL can read a text once, while the stack is open.

    `ssl` takes a key only from a path. A pipe has a path and keeps the key off the disk. Windows
    has no such path, so there the key is briefly in a private temporary file.
    """
    reader, writer = os.pipe()
    stack.callback(os.close, reader)
    with open(writer, "wb", buffering=0) as pipe:
        if hasattr(os, "set_blocking") and (named := Path(f"/dev/fd/{reader}")).exists():
            os.set_blocking(writer, False)
            if pipe.write(text) == len(text):
                return named
    copy = Path(stack.enter_context(TemporaryDirectory(prefix="coord-")), "ascii.pem")
    copy.write_bytes(text)
    return copy


def pem_faults(
    certificate: Path | None, key: Path | None, authority: Path | None
) -> Iterator[tuple[str, Path, str]]:
    """Yield the parameter's name, its path and a description for each fault in the files."""
    named = {"certificate": certificate, "key": key, "authority": authority}
    is_pair_readable = certificate is not None
    for name, path in named.items():
        fault = _file_fault(path, is_key=name == "key") if path is not None else ""
        if fault:
            is_pair_readable &= name == "authority"
            yield name, path or Path(), fault
    if certificate is not None and is_pair_readable:
        with suppress(OSError):  # a file is being replaced
            yield from _pair_faults(certificate, key or certificate)


def expiry_warning(began_s: float, end_s: float, now_s: float) -> str:
    """Return a warning to print after a certificate's name if it expires soon; "" otherwise."""
    if end_s - now_s >= min(SOON_S, (end_s - began_s) / 5):
        return ""
    end = f"{datetime.fromtimestamp(end_s, UTC):%Y-%m-%d %H:%M} UTC"
    return f"ends at {end}; after that, no new TLS connection succeeds: renew it"


_SAID: Final = {
    "peer did not return a certificate": "it shows no certificate",
    "wrong version number": "it does not speak TLS",
    "unexpected eof while reading": "it ended the connection, and may not speak TLS",
}


def reason_of(error: ssl.SSLError, own: str = "this replica") -> str:
    """Describe a failed handshake. `own` names this side; "it" in the text is the other side."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"its certificate is refused: {error.verify_message}"
    words = (error.reason or str(error)).lower().replace("_", " ")
    _before, alert, told = words.partition(" alert ")
    if told == "certificate required":
        return f"{told}, and {own} has none"
    if alert:
        return f"it refuses {own}'s certificate or offer: {told}"
    return _SAID.get(words, words)


_in_use: WeakSet[Renewed[Any]] = WeakSet()


def read_anew() -> None:
    """Have this process reread all certificates before their next use, even unchanged ones.

    `cp -p` keeps a file's time, and some deployment tools give all files the same time.
    """
    for each in list(_in_use):
        each.expire()


class Renewed[Made]:
    """A value that is built from files, and rebuilt whenever one of them changes."""

    def __init__(
        self,
        files: Sequence[Path | None],
        make: Callable[[], Made],
        warn: Callable[[str], None],
        now_s: Callable[[], float] = monotonic,
    ) -> None:
        """`make` raises ValueError for unusable files: here to the caller, later as a warning."""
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
        """Reread the files before the next use. Any thread may call this."""
        self._try_again_s = -math.inf

    @property
    def newest(self) -> Made:
        """The value from the present files, or from the last usable ones."""
        seen = stamps(self._files)
        now_s = self._now_s()
        if seen != self._seen or now_s >= self._try_again_s:
            self._seen = seen
            self._try_again_s = math.inf
            try:
                self._made = self._make()
                self._fault = ""
            except ValueError as error:
                self._try_again_s = now_s + TRY_AGAIN_S
                if str(error) != self._fault:
                    self._fault = str(error)
                    self._warn(
                        f"the previous certificates stay in use: {error}. Once the new TLS files"
                        " are usable, coord loads them by itself"
                    )
        return self._made


def stamps(files: Sequence[Path | None]) -> list[tuple[int, ...]]:
    """Return a value that changes with the files' contents or permissions."""
    return [_stamp(path) for path in files if path is not None]


def _stamp(path: Path) -> tuple[int, ...]:
    try:
        found = path.stat()
    except OSError:
        return ()
    return (found.st_mtime_ns, found.st_ino, found.st_mode, found.st_uid, found.st_gid)


def read_pem(path: Path) -> bytes:
    """Read a PEM file, converted to ASCII for OpenSSL if necessary. Raises OSError."""
    return _as_ascii(path) or path.read_bytes()


def _file_fault(path: Path, *, is_key: bool) -> str:
    try:
        if is_key:
            return (
                ""
                if _KEY in read_pem(path)
                else (
                    "the file holds no key in PEM format; name a file with a line BEGIN PRIVATE KEY"
                )
            )
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(**authorities_in(path))
    except ssl.SSLError:
        return (
            "the file holds no certificate in PEM format; name a file with a line BEGIN CERTIFICATE"
        )
    except OSError as error:
        return f"the file cannot be read: {error.strerror}; check its path and permissions"
    return ""


def _pair_faults(certificate: Path, key: Path) -> Iterator[tuple[str, Path, str]]:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    try:
        load_identity(context, certificate, key)
    except (OSError, ValueError) as error:
        # `ssl` reports any fault in a key that it read from a pipe as ESPIPE.
        is_piped = getattr(error, "errno", None) == errno.ESPIPE
        if not (is_piped or isinstance(error, ssl.SSLError | ValueError)):
            raise
        reason = getattr(error, "reason", None)
        content = read_pem(key)
        is_usable = _KEY in content and _ENCRYPTED not in content
        if reason == "KEY_VALUES_MISMATCH" or (is_piped and is_usable):
            yield (
                "key",
                key,
                f"this is not the key of the first certificate in {certificate}; name the key that"
                " belongs to it",
            )
        elif reason:  # for example, a key that is too short
            yield "certificate", certificate, reason.lower().replace("_", " ")
        elif _ENCRYPTED in content:
            yield (
                "key",
                key,
                "the key has a password, which coord cannot ask for; remove it with `openssl pkey"
                " -in FILE -out NEW_FILE`",
            )
        else:
            fault = "the file holds no key in PEM" + " that can be read" * (_KEY in content)
            yield "key", key, f"{fault}; name a file with an intact private key"
