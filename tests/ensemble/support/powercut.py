"""Reconstructs from a server's system calls the files that a power cut would leave.

Killing a process proves nothing about its flushes, because the page cache survives. So the server
runs under strace, which logs each write and each completed flush. The files are then rebuilt from
only the writes that a completed fsync or fdatasync, or an O_DSYNC descriptor, has made durable.
Creating, renaming and removing a name counts as durable at once, because a journal keeps their
order. A file's contents always need a flush.
"""

import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import attrs

from tests.support.processes import wait_for

TRACED = (
    "openat,lseek,write,writev,pwrite64,pwritev,ftruncate,fsync,fdatasync,sendto,sendmsg,"
    "rename,renameat,renameat2,unlink,unlinkat,mkdir,mkdirat,rmdir"
)
WRITES = ("write", "writev", "pwrite64", "pwritev")
SENDS = ("write", "writev", "sendto", "sendmsg")
SYNCS = ("fsync", "fdatasync")

LINE = re.compile(r"(?P<thread>\d+) +(?P<time>\d+\.\d+) (?P<rest>.*)")
CALL = re.compile(r"(?P<name>\w+)\((?P<arguments>.*)\) += (?P<result>-?\d+).*", re.DOTALL)
DURATION = re.compile(r" <(\d+\.\d+)>$")
RESUMED = re.compile(r"<\.\.\. \w+ resumed>(.*)", re.DOTALL)
DESCRIPTOR = re.compile(r"(?P<number>\d+)<(?P<path>(?:->|[^>])*)>")
QUOTED = re.compile(r'"([^"]*)"')


def strace_missing() -> str | None:
    return None if shutil.which("strace") else "strace is not installed"


def tracer(log: Path) -> list[str]:
    """Return the strace command to put before a server's command. The server keeps its pid."""
    options = ["-f", "-D", "--seccomp-bpf", "-ttt", "-T", "-yy", "-xx", "-s", str(1 << 20)]
    return ["strace", *options, "-e", f"trace={TRACED}", "-o", str(log)]


def wait_until_complete(log: Path, pid: int) -> None:
    """Wait until strace has logged the exit of `pid`. strace ends a little after that process."""
    end = re.compile(rb"^%d .*\+\+\+ " % pid, re.MULTILINE)

    def complete() -> bool:
        with log.open("rb") as file:
            file.seek(max(0, log.stat().st_size - 4096))
            return end.search(file.read()) is not None

    wait_for(complete, f"the end of {pid} in {log}")


@attrs.frozen
class SystemCall:
    name: str
    arguments: str
    result: int
    """The call's return value. It is never negative, because failed calls are left out."""
    entered: float
    """When the call was made, in seconds of the wall clock."""
    returned: float
    """When the call returned, in seconds of the wall clock."""

    @property
    def descriptor(self) -> int:
        match = DESCRIPTOR.match(self.arguments)
        return int(match["number"]) if match else -1

    @property
    def path(self) -> str:
        match = DESCRIPTOR.match(self.arguments)
        return unquoted(match["path"]).decode(errors="replace") if match else ""

    @property
    def data(self) -> bytes:
        return b"".join(map(unquoted, QUOTED.findall(self.arguments)))[: self.result]

    @property
    def names(self) -> list[str]:
        return [unquoted(name).decode() for name in QUOTED.findall(self.arguments)]


def unquoted(text: str) -> bytes:
    r"""Decode a string of strace's \xab\xcd escapes. Any other text is only encoded as UTF-8."""
    if text.startswith("\\x") and len(text) == 4 * text.count("\\x"):
        return bytes.fromhex(text.replace("\\x", ""))
    return text.encode()


def calls(log: Path) -> Iterator[SystemCall]:
    """Yield the successful system calls in a strace log, in the order in which they returned."""
    unfinished: dict[str, tuple[str, float]] = {}
    with log.open(errors="replace") as lines:
        for line in lines:
            match = LINE.fullmatch(line.rstrip("\n"))
            if match is None:
                continue
            thread, now, rest = match["thread"], float(match["time"]), match["rest"]
            if rest.endswith(" <unfinished ...>"):
                unfinished[thread] = rest.removesuffix(" <unfinished ...>"), now
                continue
            entered, returned = now, now
            if resumed := RESUMED.fullmatch(rest):
                head, entered = unfinished.pop(thread)
                rest = head + resumed[1]
            elif duration := DURATION.search(rest):
                returned = entered + float(duration[1])
            call = CALL.fullmatch(rest)
            if call and not call["result"].startswith("-"):
                result = int(call["result"])
                yield SystemCall(call["name"], call["arguments"], result, entered, returned)


@attrs.define
class TracedDisk:
    """A model of the files below one folder, which separates flushed from unflushed writes."""

    folder: Path
    durable: dict[str, bytearray] = attrs.field(factory=dict)
    """The contents of each file that a power cut would leave, by its path relative to `folder`."""
    flushes: list[tuple[float, bytes]] = attrs.field(factory=list)
    """For each flush, the time at which it completed and the bytes that it made durable."""
    folders: set[str] = attrs.field(factory=set)
    _pending: dict[str, list[tuple[int, bytes | None]]] = attrs.field(factory=dict)
    _offsets: dict[int, int] = attrs.field(factory=dict)
    _synchronous: set[int] = attrs.field(factory=set)

    @classmethod
    def at(cls, moment: float, log: Path, folder: Path) -> TracedDisk:
        """Replay a strace log up to the wall-clock time `moment`.

        `folder` must have begun empty.
        """
        disk = cls(folder)
        for call in calls(log):
            if call.returned <= moment:
                disk.follow(call)
        return disk

    def follow(self, call: SystemCall) -> None:
        if call.name == "openat":
            self._open(call)
        elif call.name.startswith(("rename", "unlink", "rmdir", "mkdir")):
            self._name(call)
        elif (path := self._below(call.path)) is not None:
            self._touch(call, path)

    def write_to(self, target: Path) -> None:
        """Write the files into the folder `target`, as a power cut would leave them."""
        for folder in sorted(self.folders):
            (target / folder).mkdir(parents=True, exist_ok=True)
        for path, data in self.durable.items():
            (target / path).parent.mkdir(parents=True, exist_ok=True)
            (target / path).write_bytes(data)

    def _offset_of(self, call: SystemCall) -> int:
        if call.name in ("pwrite64", "pwritev"):
            return int(call.arguments.rpartition(", ")[2], 0)
        return self._offsets.get(call.descriptor, 0)

    def _below(self, path: str) -> str | None:
        if path == str(self.folder):
            return "."
        prefix = f"{self.folder}/"
        return path.removeprefix(prefix) if path.startswith(prefix) else None

    def _open(self, call: SystemCall) -> None:
        descriptor = call.result
        self._offsets[descriptor] = 0
        self._synchronous.discard(descriptor)
        path = self._below(call.names[0])
        if path is None or "O_DIRECTORY" in call.arguments:
            return
        if "O_DSYNC" in call.arguments or "O_SYNC" in call.arguments:
            self._synchronous.add(descriptor)
        if "O_CREAT" in call.arguments:
            self.durable.setdefault(path, bytearray())
        if "O_TRUNC" in call.arguments:
            self._write(descriptor, path, 0, None)
        if "O_APPEND" in call.arguments:
            self._offsets[descriptor] = len(self._current(path))

    def _name(self, call: SystemCall) -> None:
        paths = [self._below(name) for name in call.names]
        if paths[0] is None:
            return
        if call.name.startswith("mkdir"):
            self.folders.add(paths[0])
        elif call.name.startswith("rename") and paths[1] is not None:
            source, target = paths[0], paths[1]
            for path in [p for p in self.durable if p == source or p.startswith(source + "/")]:
                self.durable[target + path[len(source) :]] = self.durable.pop(path)
                if path in self._pending:
                    self._pending[target + path[len(source) :]] = self._pending.pop(path)
            if source in self.folders:
                self.folders.remove(source)
                self.folders.add(target)
        else:
            self.durable.pop(paths[0], None)
            self._pending.pop(paths[0], None)
            self.folders.discard(paths[0])

    def _touch(self, call: SystemCall, path: str) -> None:
        descriptor = call.descriptor
        if call.name == "lseek":
            self._offsets[descriptor] = call.result
        elif call.name == "ftruncate":
            self._write(descriptor, path, int(call.arguments.rpartition(", ")[2]), None)
        elif call.name in WRITES:
            offset, data = self._offset_of(call), call.data
            self._write(descriptor, path, offset, data)
            if descriptor in self._synchronous:
                self.flushes.append((call.returned, data))
            if call.name in ("write", "writev"):
                self._offsets[descriptor] = offset + call.result
        elif call.name in SYNCS:
            changes = self._pending.pop(path, [])
            for change in changes:
                apply(self.durable.setdefault(path, bytearray()), *change)
            self.flushes.append((call.returned, b"".join(data or b"" for _, data in changes)))

    def _write(self, descriptor: int, path: str, offset: int, data: bytes | None) -> None:
        if descriptor in self._synchronous:
            apply(self.durable.setdefault(path, bytearray()), offset, data)
        else:
            self._pending.setdefault(path, []).append((offset, data))

    def _current(self, path: str) -> bytearray:
        content = bytearray(self.durable.get(path, b""))
        for change in self._pending.get(path, ()):
            apply(content, *change)
        return content


def apply(content: bytearray, offset: int, data: bytes | None) -> None:
    """Write `data` into `content` at `offset`. If `data` is None, truncate or pad to `offset`."""
    end = offset if data is None else offset + len(data)
    if len(content) < end:
        content.extend(bytes(end - len(content)))
    if data is None:
        del content[offset:]
    else:
        content[offset:end] = data


def replies(log: Path, client_port: int) -> list[float]:
    """Return the times at which the traced server sent data to the client with this source port."""
    endings = f"127.0.0.1:{client_port}]", f"127.0.0.1]:{client_port}]"  # IPv4, or mapped to IPv6
    return [c.entered for c in calls(log) if c.name in SENDS and c.path.endswith(endings)]
