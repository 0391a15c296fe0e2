"""A small script language for testing the state machine.

A script such as `create /a x; set /a y 0; get /a` returns the reply to its last command.

    create[:FLAGS] PATH [DATA] [ACL]      create2, container, ttl[:FLAGS] PATH MS [DATA]
    set PATH DATA [VERSION]               delete PATH [VERSION]       setacl PATH ACL [VERSION]
    get[w] PATH   exists[w] PATH   ls[w] PATH   acl PATH   stat PATH FIELD,FIELD   count PATH
    eph PREFIX    auth SCHEME CREDENTIAL  whoami      addwatch PATH MODE
    checkwatch PATH TYPE   unwatch PATH TYPE          events (since the last `events`)
    login USER (as if a SASL login had succeeded)     access MODE
    user ACTION NAME [PASSWORD] [r:PATH] [w:PATH] (as super user; returns the refusal, if any)
    setwatches ZXID DATA EXIST CHILD (comma-separated paths; - for none)
    close         sync PATH               forget PATH         wait MS (advance the clock)
    reap (delete the containers and TTL znodes that are due)
    takeover (another connection resumes the session)     expire ATTACHMENT
    multi WRITE + check PATH VERSION + …  multiread get PATH + ls PATH + …

A prefix such as `2: ` chooses the connection. The default is 1, and a connection is opened when it
is first used. DATA `null` is null, and `""` is empty. An ACL is a comma-separated list of
`scheme:id:perms`; `:perms` is for everybody, and `""` is the empty list. A command that fails
returns its error code. ATTACHMENT is the number of the session's connection: 1 at first, and one
more after each `takeover`.
"""

from collections.abc import Callable
from typing import Any

import pytest

from coord.base.wire import requests as r
from coord.base.wire.errors import ZooKeeperError
from coord.base.wire.multi import MultiOperation, MultiRequest
from coord.base.wire.numbers import UserAction
from coord.base.wire.opcodes import EXCHANGES, OpCode
from coord.base.wire.records import Acl, Id
from coord.core.operations.sessions import AttachRequest
from coord.core.state.passwords import SALT_BYTES, proof_of, salted
from coord.core.state.permissions import SUPER, gathered
from coord.core.state.tree import recompute_digest
from coord.core.state.ttl_and_containers import reapable
from tests.operations.server import (
    SETTINGS,
    TIME_MS,
    Fan,
    LoneReplica,
    MachineClient,
    configuration,
)

OPEN = (Acl(31, Id("world", "anyone")),)
Fields = tuple[object, ...]
EVENTS = {1: "created", 2: "deleted", 3: "changed", 4: "children"}


def answers(*cases: tuple[str, str, str]) -> Callable[[str, str], None]:
    """Build a parametrized test from cases: (title, script, expected reply to its last command)."""
    made = [pytest.param(script, answer, id=title) for title, script, answer in cases]

    @pytest.mark.parametrize(("script", "answer"), made)
    def test_a_script_answers(script: str, answer: str) -> None:
        shell = MachineShell()
        assert (found := shell.run(script)) == answer, found
        assert shell.server.machine.digest == recompute_digest(shell.server.machine.store)

    return test_a_script_answers


def bytes_of(word: str) -> bytes | None:
    return None if word == "null" else word.strip('"').encode()


def text_of(data: bytes | None) -> str:
    return "null" if data is None else data.decode() or '""'


def acl_of(word: str) -> tuple[Acl, ...]:
    entries = []
    for entry in word.strip('"').split(",") if word != '""' else ():
        who, _, perms = entry.rpartition(":")
        scheme, _, name = (who or "world:anyone").partition(":")
        entries.append(Acl(int(perms), Id(scheme, None if name == "null" else name)))
    return tuple(entries)


def created(flags: int, path: str, data: str = "x", acl: str = "world:anyone:31") -> Fields:
    return path, bytes_of(data), acl_of(acl), flags


def created_for_ms(flags: int, path: str, ttl_ms: str, data: str = "x") -> Fields:
    return path, bytes_of(data), OPEN, flags, int(ttl_ms)


def versioned(read: Callable[[str], object] | None = None) -> Callable[..., Fields]:
    """Return a parser for a command's arguments `PATH [VERSION]`.

    If `read` is given, the arguments are `PATH VALUE [VERSION]`, and `read` converts the value.
    """
    if read is None:
        return lambda _, path, version="-1": (path, int(version))
    return lambda _, path, word, version="-1": (path, read(word), int(version))


def watching(flags: int, path: str) -> Fields:
    return path, bool(flags)


def plain(_: int, *words: str) -> Fields:
    return tuple(int(word) if word.isdecimal() else word for word in words)


REQUESTS: dict[str, tuple[OpCode, Callable[..., Fields], Callable[[Any], object]]] = {
    "create": (OpCode.CREATE, created, lambda reply: reply.path),
    "create2": (OpCode.CREATE2, created, lambda reply: f"{reply.path} {reply.stat.czxid}"),
    "container": (OpCode.CREATE_CONTAINER, created, lambda reply: reply.path),
    "ttl": (OpCode.CREATE_TTL, created_for_ms, lambda reply: reply.path),
    "set": (OpCode.SET_DATA, versioned(bytes_of), lambda reply: reply.stat.version),
    "delete": (OpCode.DELETE, versioned(), lambda _: ""),
    "check": (OpCode.CHECK, versioned(), lambda _: "yes"),
    "setacl": (OpCode.SET_ACL, versioned(acl_of), lambda reply: reply.stat.aversion),
    "close": (OpCode.CLOSE_SESSION, plain, lambda _: ""),
    "get": (OpCode.GET_DATA, watching, lambda reply: text_of(reply.data)),
    "exists": (OpCode.EXISTS, watching, lambda reply: reply.stat.version),
    "ls": (OpCode.GET_CHILDREN, watching, lambda reply: " ".join(sorted(reply.children))),
    "count": (OpCode.GET_ALL_CHILDREN_NUMBER, plain, lambda reply: reply.total),
    "eph": (OpCode.GET_EPHEMERALS, plain, lambda reply: " ".join(reply.paths)),
    "acl": (
        OpCode.GET_ACL,
        plain,
        lambda reply: ",".join(f"{a.id.scheme}:{a.id.id}:{a.perms}" for a in reply.acl),
    ),
    "sync": (OpCode.SYNC, plain, lambda reply: reply.path),
    "forget": (OpCode.FORGET, lambda _, path: (path, False), lambda reply: reply.refusal),
    "auth": (OpCode.AUTH, lambda _, scheme, text: (0, scheme, text.encode()), lambda _: ""),
    "whoami": (
        OpCode.WHO_AM_I,
        plain,
        lambda reply: " ".join(f"{each.auth_scheme}:{each.user}" for each in reply.clients),
    ),
    "addwatch": (OpCode.ADD_WATCH, plain, lambda reply: reply.code),
    "checkwatch": (OpCode.CHECK_WATCHES, plain, lambda _: "yes"),
    "unwatch": (OpCode.REMOVE_WATCHES, plain, lambda _: "gone"),
}
"""For each verb: its op code, a parser of its arguments, and a formatter of its reply."""


def user_change(action: str, name: str, *words: str) -> r.ChangeUserRequest:
    reads, writes = ("\n".join(w[2:] for w in words if w[:2] == kind) for kind in ("r:", "w:"))
    password = next((word for word in words if word[1:2] != ":"), None)
    hashed = salted(proof_of(f"{name}:{password}".encode()), bytes(SALT_BYTES)) if password else b""
    return r.ChangeUserRequest(UserAction[action.upper()], name, hashed, reads, writes)


class MachineShell:
    def __init__(self, settings=SETTINGS) -> None:
        self.server = LoneReplica(settings)
        self.connections: dict[int, MachineClient] = {}
        self.connection(1)

    def connection(self, number: int) -> MachineClient:
        if number not in self.connections:
            self.connections[number] = self.server.connect()
        return self.connections[number]

    def run(self, script: str) -> str:
        answer = ""
        for command in script.split(";"):
            answer = self.one(command.strip())
        return answer

    def one(self, command: str) -> str:
        number, colon, rest = command.partition(": ")
        connection = self.connection(int(number) if colon else 1)
        verb, *words = (rest if colon else command).split()
        special = getattr(self, "do_" + verb, None)
        try:
            if special:
                return str(special(connection, *words))
            opcode, request, shown = read(verb, words)
            return str(shown(connection.ask(opcode, request)))
        except ZooKeeperError as error:
            return str(error.code)

    def do_stat(self, c: MachineClient, path: str, fields: str) -> str:
        stat = c.ask(OpCode.EXISTS, r.ExistsRequest(path, False)).stat
        assert c.ask(OpCode.GET_DATA, r.GetDataRequest(path, False)).stat == stat
        assert c.ask(OpCode.GET_CHILDREN2, r.GetChildren2Request(path, False)).stat == stat
        values = [getattr(stat, field) for field in fields.split(",")]
        return " ".join(str(v - TIME_MS if v >= TIME_MS else v) for v in values)

    def do_multi(self, c: MachineClient, *words: str, opcode: OpCode = OpCode.MULTI) -> str:
        parts = [part.split() for part in " ".join(words).split(" + ") if part]
        made = [read(verb, rest) for verb, *rest in parts]
        operations = tuple(MultiOperation(each, request) for each, request, _ in made)
        results = c.ask(opcode, MultiRequest(operations)).results
        return " | ".join(
            str(result.reply.code if result.opcode is OpCode.ERROR else shown(result.reply))
            for (_, _, shown), result in zip(made, results, strict=True)
        )

    def do_multiread(self, c: MachineClient, *words: str) -> str:
        return self.do_multi(c, *words, opcode=OpCode.MULTI_READ)

    def do_events(self, c: MachineClient) -> str:
        return " ".join(f"{EVENTS[event]} {path}" for event, path in c.take_events())

    def do_setwatches(self, c: MachineClient, since: str, *kinds: str) -> str:
        paths = [() if kind == "-" else tuple(kind.split(",")) for kind in kinds]
        c.ask(OpCode.SET_WATCHES, r.SetWatchesRequest(int(since), *paths))
        return ""

    def do_login(self, c: MachineClient, user: str) -> str:
        c.caller.identities = gathered(c.caller.identities, Id("sasl", user))
        return ""

    def do_user(self, _: MachineClient, *words: str) -> str:
        super_user = self.connection(0)
        super_user.caller.identities = (SUPER,)
        return super_user.ask(OpCode.CHANGE_USER, user_change(*words)).refusal

    def do_access(self, _: MachineClient, mode: str) -> str:
        machine = self.server.machine
        machine.configure(configuration(machine.settings.with_access(mode)), 0, Fan(self.server))
        return ""

    def do_takeover(self, c: MachineClient) -> str:
        self.server.attach(AttachRequest(c.session_id, c.password, 4000))
        return ""

    def do_expire(self, c: MachineClient, attachment: str) -> str:
        self.server.expire(c.session_id, int(attachment))
        return ""

    def do_wait(self, _: MachineClient, ms: str) -> str:
        self.server.time_ms += int(ms)
        return ""

    def do_reap(self, _: MachineClient) -> str:
        found = reapable(self.server.machine.store, self.server.time_ms, 100)
        for path, mzxid, pzxid in found:
            self.server.reap(path, mzxid, pzxid)
        return " ".join(path.decode() for path, _, _ in found)


def read(verb: str, words: list[str]) -> tuple[OpCode, object, Callable[[Any], object]]:
    verb, _, flags = verb.partition(":")
    if verb in ("getw", "existsw", "lsw"):
        verb = verb[:-1]
        flags = "1"
    opcode, fields, shown = REQUESTS[verb]
    return opcode, EXCHANGES[opcode][0](*fields(int(flags or 0), *words)), shown
