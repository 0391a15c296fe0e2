"""A client's TLS connection as a Trio stream, for the handshakes of TLS and of the session.

It raises the same errors as `trio.SSLStream`. Unlike that class, it has its `records` in public, so
that `Pipeline` can read and write the socket without waking a task.
"""

import ssl

import trio

from coord.base.host.forks import delaying_forks
from coord.client._base.runtime.tls_records import RECORD_BYTES, TlsRecords


class TlsStream(trio.abc.Stream):
    """TLS over another stream. Call `do_handshake` first."""

    def __init__(self, transport: trio.abc.Stream, context: ssl.SSLContext, name: str) -> None:
        self.transport_stream = transport
        with delaying_forks():
            self.records = TlsRecords(context, name)
        self._sending = trio.StrictFIFOLock()

    @property
    def context(self) -> ssl.SSLContext:
        """The context that has verified the server."""
        return self.records.ssl_object.context

    @property
    def server_hostname(self) -> str | None:
        """The name that the client has asked for."""
        return self.records.ssl_object.server_hostname

    async def do_handshake(self) -> None:
        """Verify the server and agree on keys. Raises BrokenResourceError from an SSLError."""
        while not self._advance_handshake():
            await self._send(b"")
            await self._receive()
        await self._send(b"")

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        """Encrypt and send. After a cancellation the stream is unusable."""
        await self._send(bytes(data))
        if self.records.failure is not None:
            raise trio.BrokenResourceError from self.records.failure

    async def wait_send_all_might_not_block(self) -> None:
        """Wait until the transport has room."""
        async with self._sending:
            await self.transport_stream.wait_send_all_might_not_block()

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        """Return plain text; nothing if the server has closed the connection in order."""
        await trio.lowlevel.checkpoint()
        records = self.records
        while not (plain := self._read(max_bytes or RECORD_BYTES)):
            if records.failure is not None:
                raise trio.BrokenResourceError from records.failure
            if records.has_ended:
                break
            if records.has_output:
                await self._send(b"")
            await self._receive()
        return plain

    async def aclose(self) -> None:
        """Close the transport.

        The client sends no close_notify: with `release_on_crash`, a server must see an orderly end
        only from a process that has died.
        """
        await self.transport_stream.aclose()

    def _advance_handshake(self) -> bool:
        try:
            with delaying_forks():
                self.records.ssl_object.do_handshake()
        except ssl.SSLWantReadError:
            return False
        except ssl.SSLError as error:
            raise trio.BrokenResourceError from error
        return True

    def _read(self, bytes_max: int) -> bytes:
        with delaying_forks():  # in TLS 1.3, session tickets come after the handshake
            return self.records.read(bytes_max)

    async def _send(self, plain: bytes) -> None:
        async with self._sending:
            if data := self.records.encrypt(plain):
                await self.transport_stream.send_all(data)

    async def _receive(self) -> None:
        if data := await self.transport_stream.receive_some():
            self.records.incoming.write(data)
        else:
            self.records.incoming.write_eof()


ENCRYPTED = (TlsStream, trio.SSLStream)
"""The streams that have a `transport_stream`. A program's `open_stream` may return the second."""
