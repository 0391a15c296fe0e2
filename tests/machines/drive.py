"""A drive with a volatile cache, which QEMU reaches by the NBD protocol.

Killing QEMU alone is a mild power cut: all that the guest has sent to its drive survives.
"""

import random
import socket
import struct
import threading
from contextlib import suppress

PAGE = 4096
SIZE = 4 << 30
READ, WRITE, FLUSH = 0, 1, 3
GREETING = struct.pack(">8sQQI124x", b"NBDMAGIC", 0x420281861253, SIZE, 0b101)  # takes flushes
REQUEST = struct.Struct(">6xHQQI")
REPLY = struct.pack(">II", 0x67446698, 0)


class Drive:
    def __init__(self) -> None:
        self.durable: dict[int, bytes] = {}
        self.cached: dict[int, list[bytes]] = {}
        self.unflushed = 0
        """How many pages were in the cache, over all cuts."""
        self.lies = False
        """It confirms flushes, but a cut takes it back to its last honest one."""
        self.is_failing = False
        """It stops in its next flush of several pages."""
        self.stopped = threading.Event()

    def serve(self, link: socket.socket) -> None:
        """Answer until QEMU is gone, and then lose the power."""
        self.is_failing = False
        self.stopped.clear()
        with link, link.makefile("rb") as requests, suppress(ConnectionError, struct.error):
            link.sendall(GREETING)
            while True:
                kind, tag, start, size = REQUEST.unpack(requests.read(REQUEST.size))
                assert start % PAGE == 0, "the guest was told to use whole pages"
                pages = range(start, start + size, PAGE)
                if kind == WRITE:
                    for page in pages:
                        (data,) = struct.unpack(f"{PAGE}s", requests.read(PAGE))
                        self.cached.setdefault(page, [self.read(page)]).append(data)
                elif kind == FLUSH:
                    self.flush()
                if not self.stopped.is_set():
                    data = b"".join(map(self.read, pages)) if kind == READ else b""
                    link.sendall(REPLY + tag.to_bytes(8) + data[:size])
        self.lose_power()

    def read(self, page: int) -> bytes:
        return self.cached[page][-1] if page in self.cached else self.durable.get(page, bytes(PAGE))

    def flush(self) -> None:
        if self.is_failing and len(self.cached) > 3:
            self.stopped.set()
        elif not self.lies:
            self.durable |= {page: versions[-1] for page, versions in self.cached.items()}
            self.cached.clear()

    def lose_power(self) -> None:
        """Each page keeps any of its versions since the last flush, so longer writes are torn."""
        if not self.lies:
            self.durable |= {page: random.choice(each) for page, each in self.cached.items()}
            self.unflushed += len(self.cached)
        self.cached.clear()
