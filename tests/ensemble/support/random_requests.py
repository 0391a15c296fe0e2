"""Generates random requests of several clients from one seed, the same for every server.

In a *turn*, one client sends a batch of requests, or takes a single step such as reconnecting. The
tree has two parts. Everybody may read the znodes under `OPEN_NAMES`, and clients watch them. The
znodes under `CLOSED_NAME` may have any ACL, and no client watches them or calls `exists` on them.
"""

import random
from base64 import b64encode
from collections.abc import Callable, Iterator, Sequence
from hashlib import sha1

import attrs

from tests.support import frames
from tests.support.frames import boolean, buffer, entry, int32, int64, text, vector

CLIENTS = 4
TURN = 100
"""How many requests a client sends at once, at most."""
ROOT = "/differential"
QUOTA = "/zookeeper/quota" + ROOT
LIMITS = (
    b"count=-1,bytes=-1",
    b"count=2,bytes=9=;byteHardLimit=500;countHardLimit=9",
    b"count=2,bytes=9=;byteHardLimit=1500;countHardLimit=-1",
    b"count=2,bytes=9=;byteHardLimit=-1;countHardLimit=30",
)
FRAME_MAX = 0xFFFFF
OPEN_NAMES = ("a", "b", "c", "s0000000001", "s-0000000002")
CLOSED_NAME = "x"
ODD_ENDS = (
    *("//a", "/a/", "/./a", "/..", "/...", "/a/..", "/\0", "/\x01", "/\x7f"),
    *("/é", "/ ", "/\ud7ff", "/\ue000", "/\uffff"),
)
ODD_PATHS = ("", "a", "/", "//", "/zookeeper", *(ROOT + end for end in ODD_ENDS))
DAY_MS = 86_400_000

LOGINS = (b"ann:secret", b"bob:secret", b"super:secret")
ANN, BOB, SUPER = (
    each[:-6].decode() + b64encode(sha1(each, usedforsecurity=False).digest()).decode()
    for each in LOGINS
)

CLOSE, RESUME, WRONG_PASSWORD, AHEAD, OVER, GARBAGE = range(0, -6, -1)
"""The codes of the steps that are not requests.

CLOSE closes the session and opens a new one. RESUME reconnects. The next three reconnect after an
invalid attempt: with a wrong password, with a future zxid, or with a closed session. GARBAGE sends
bytes that are no valid request.
"""

OPERATIONS = """
    CREATE DELETE EXISTS GET_DATA SET_DATA GET_ACL SET_ACL GET_CHILDREN SYNC PING GET_CHILDREN2
    MULTI CREATE2 REMOVE_WATCHES CREATE_CONTAINER CREATE_TTL MULTI_READ AUTH SET_WATCHES
    GET_EPHEMERALS GET_ALL_CHILDREN_NUMBER SET_WATCHES2 ADD_WATCH WHO_AM_I RECONFIG
"""
CODE_NAMES = {getattr(frames, name): name for name in OPERATIONS.split()}


@attrs.frozen
class RandomStep:
    """One request or change of connection, which both compared servers get alike."""

    code: int
    """The request's op code, or a constant such as `CLOSE` for a change of the connection."""
    content: bytes = b""
    """The request's body. For setWatches it has only the lists of paths, without the zxid."""
    share: float | None = None
    """A random fraction, by which each compared server picks from a list of its own.

    For setWatches it picks the request's zxid among those seen so far. For a change of the
    connection it picks the next server's address.
    """

    @property
    def is_alone(self) -> bool:
        """Whether this step must be sent by itself, after all earlier requests are answered."""
        is_known = self.code in CODE_NAMES and self.code not in (frames.PING, frames.AUTH)
        return not is_known or len(self.content) > FRAME_MAX // 2

    def body(self, zxids: Sequence[int]) -> bytes:
        """Return the request's body.

        A setWatches request gets its zxid from `zxids`: those that the server under test has sent.
        """
        if self.share is None:
            return self.content
        return int64(zxids[int(self.share * len(zxids))]) + self.content

    def describe(self) -> str:
        return f"{CODE_NAMES.get(self.code, self.code)} {self.content[:300]!r}"


Turn = tuple[int, list[RandomStep]]
"""The index of a client, and the steps that it takes at once."""


class RandomRequests:
    """Generates random steps from one seed. One seed in twenty sets quotas that refuse writes."""

    def __init__(self, seed: int, *, reconfigures: bool = False) -> None:
        self.chance = random.Random(seed)
        self._reconfigures = reconfigures
        self.is_limited = seed % 20 == 4

    def turns(self, steps: int) -> Iterator[Turn]:
        """Yield pairs of a client and its next batch, with about `steps` steps in all.

        A seed whose quotas refuse writes gets a tenth of that number.
        """
        yield 0, self._root()
        if self.is_limited:
            steps //= 10  # each request is a turn of its own
        while steps > 0:
            client = self.chance.randrange(CLIENTS)
            if self.chance.random() < 0.1:
                taken = [self._alone()]
            else:
                # ZooKeeper checks a request's quota and ACL without regard to earlier requests that
                # it has not applied yet.
                size = 1 if self.is_limited else self.chance.randint(1, TURN)
                taken = [self._request(client) for _ in range(size)]
                if self.chance.random() < 0.5:
                    taken[-1] = RandomStep(*self._set_acl())
            steps -= len(taken)
            yield client, taken

    def _root(self) -> list[RandomStep]:
        made = [(ROOT, b""), (QUOTA, None), (f"{QUOTA}/zookeeper_limits", LIMITS[self.is_limited])]
        made.append((f"{QUOTA}/zookeeper_stats", b""))
        return [RandomStep(frames.CREATE, frames.create_body(*each, 0)) for each in made]

    def _alone(self) -> RandomStep:
        """Draw a step that must be sent alone: it may end the connection, or overtake requests."""
        roll = self.chance.random()
        if roll < 0.4:
            return RandomStep(frames.AUTH, self._credential())
        if roll < 0.5:
            return RandomStep(frames.PING)
        if roll < 0.51:
            # A request of the maximum length, or one byte longer.
            path = text(ROOT + "/a")
            data = bytes(FRAME_MAX - 16 - len(path) + self.chance.randrange(2))
            return RandomStep(frames.SET_DATA, path + buffer(data) + int32(-1))
        if roll < 0.6:
            return RandomStep(self.chance.choice((10, 23, 99, 108, -1, -2, 1 << 30)))
        if roll < 0.7:
            garbage = (b"\0\0\0\0", b"\0\0\0\5abcde", b"\0\x10\0\0", b"\xff\xff\xff\xff")
            return RandomStep(GARBAGE, self.chance.choice(garbage))
        steps = (CLOSE, CLOSE, RESUME, RESUME, RESUME, RESUME, WRONG_PASSWORD, AHEAD, OVER)
        return RandomStep(self.chance.choice(steps), share=self.chance.random())

    def _credential(self) -> bytes:
        if self.chance.random() < 0.1:
            wrong = ("nobody", b""), ("digest", b"no colon"), ("ip", b""), ("world", b"")
            scheme, credential = self.chance.choice(wrong)
        else:
            scheme, credential = "digest", self.chance.choice(LOGINS[:2])
        return int32(0) + text(scheme) + buffer(credential)

    def _request(self, client: int) -> RandomStep:
        """Draw the next request. A few bodies are cut short, or have extra bytes at the end."""
        roll = self.chance.random()
        if roll < 0.01:
            return self._set_watches(client)
        if roll < 0.02:
            return self._quota()
        if roll < 0.03 and self._reconfigures:
            return self._reconfig()
        if roll < 0.09 and not self.is_limited:
            step = RandomStep(*self._multi())
        else:
            step = RandomStep(*self.chance.choice(self._MAKERS)(self, client))
        if step.content and self.chance.random() < 0.03:
            cut = self.chance.randrange(100)
            return attrs.evolve(step, content=(step.content + b"more")[:cut])
        return step

    def _quota(self) -> RandomStep:
        """Draw a request that sets quota limits, or reads, deletes or creates the usage znode."""
        limits, used = (text(f"{QUOTA}/zookeeper_{name}") for name in ("limits", "stats"))
        allowed = self.chance.choice(LIMITS[1:] if self.is_limited else LIMITS[:1])
        steps = (
            *[RandomStep(frames.GET_DATA, used + boolean(False))] * 5,
            RandomStep(frames.SET_DATA, limits + buffer(allowed) + int32(-1)),
            RandomStep(frames.DELETE, used + int32(-1)),
            RandomStep(frames.CREATE, used + buffer(b"") + frames.OPEN + int32(0)),
        )
        return self.chance.choice(steps)

    def _reconfig(self) -> RandomStep:
        """Draw a reconfig request, which must fail because these clients lack the permission."""
        joining = self.chance.choice((None, None, None, "server.4=nowhere", "server.4"))
        leaving = self.chance.choice((None, "9", "9"))
        version = self.chance.choice((-1, -1, -1, 1 << 40))
        content = text(joining) + text(leaving) + text(None) + int64(version)
        return RandomStep(frames.RECONFIG, content)

    # Paths.

    def _path(self) -> str:
        if self.chance.random() < 0.04:
            return self.chance.choice(ODD_PATHS)
        if self.chance.random() < 0.2:
            return self._below(f"{ROOT}/{CLOSED_NAME}", self.chance.choice((0, 0, 1, 1, 2)))
        return self._open_path()

    def _open_path(self) -> str:
        return self._below(ROOT, self.chance.choice((1, 1, 2, 2, 3)))

    def _below(self, path: str, depth: int) -> str:
        return path + "".join("/" + self.chance.choice(OPEN_NAMES) for _ in range(depth))

    def _watched(self, client: int, *kinds: int) -> str:
        """Draw a path that this client uses for watches of one of these kinds.

        Kind 0 is one-shot, 1 persistent, and 2 persistent and recursive. A client uses only one
        kind on each path, because before ZooKeeper 3.9 a later watch replaced the earlier one.
        """
        while True:
            path = self._open_path()
            if max(0, (len(path) + ord(path[-1]) + client) % 4 - 1) in kinds:
                return path

    # Bodies.

    def _data(self) -> bytes | None:
        return self.chance.choice((None, b"", b"x", b"\0" * 40, b"data" * 25))

    def _version(self) -> int:
        return self.chance.choice((-1, -1, -1, -1, 0, 1, 2, 7, -2))

    def _acl(self, path: str) -> bytes:
        if self.chance.random() < 0.7 or path in (ROOT, *ODD_PATHS):
            return frames.OPEN
        if self.chance.random() < 0.2:
            return self.chance.choice(_REFUSED)
        granted = [self.chance.choice(_GRANTS) for _ in range(self.chance.randint(1, 3))]
        if not path.startswith(f"{ROOT}/{CLOSED_NAME}"):
            granted.append(entry(self.chance.choice((1, 5, 13, 99)), "world", "anyone"))
        return vector(granted)

    def _create(self, _client: int) -> tuple[int, bytes]:
        return self._any_create(odd_flags=0.1)

    def _any_create(self, odd_flags: float = 0, *, is_in_multi: bool = False) -> tuple[int, bytes]:
        path, code = self._path(), self.chance.choice(_CREATES)
        flags = self.chance.choice(_FLAGS[code][self.chance.random() < odd_flags])
        if code == frames.CREATE_CONTAINER:
            # Use a name that never gets children, so that the container stays. Each server chooses
            # for itself when it deletes an emptied container.
            path = (path.rpartition("/")[0] or ROOT) + "/container"
        elif flags in (2, 3, 6):
            path = path.rpartition("/")[0] + self.chance.choice(("/s", "/s-", "/"))
        data, acl = self._data(), self._acl(path)
        if is_in_multi and acl == vector(None):  # ZooKeeper 3.9 could not read that multi
            acl = vector([])
        body = frames.create_body(path, data, flags, acl)
        if code == frames.CREATE_TTL:
            ttl_ms = self.chance.choice((DAY_MS, DAY_MS, (1 << 40) - 1, 1 << 40, 0, -1))
            # A negative TTL with flags that are not for a TTL znode breaks ZooKeeper permanently.
            body += int64(ttl_ms if flags in (5, 6) else abs(ttl_ms))
        return code, body

    def _delete(self, _client: int) -> tuple[int, bytes]:
        return frames.DELETE, text(self._path()) + int32(self._version())

    def _set(self, _client: int) -> tuple[int, bytes]:
        body = text(self._path()) + buffer(self._data()) + int32(self._version())
        return frames.SET_DATA, body

    def _set_acl(self) -> tuple[int, bytes]:
        path = self._path()
        return frames.SET_ACL, text(path) + self._acl(path) + int32(self._version())

    def _read(self, client: int) -> tuple[int, bytes]:
        code = self.chance.choice(
            (frames.EXISTS, frames.GET_DATA, frames.GET_CHILDREN, frames.GET_CHILDREN2)
        )
        if self.chance.random() < 0.4:
            return code, text(self._watched(client, 0)) + boolean(True)
        path = self._open_path() if code == frames.EXISTS else self._path()
        return code, text(path) + boolean(False)

    def _read_by_path(self, _client: int) -> tuple[int, bytes]:
        code = self.chance.choice(
            (frames.GET_ACL, frames.SYNC, frames.GET_EPHEMERALS, frames.GET_ALL_CHILDREN_NUMBER)
        )
        # Below "" ZooKeeper counts one node more than below "/".
        return code, text(self._path() or "/")

    def _who_am_i(self, _client: int) -> tuple[int, bytes]:
        return frames.WHO_AM_I, b""

    def _watch(self, client: int) -> tuple[int, bytes]:
        kind = self.chance.randrange(3)
        path = text(self._watched(client, kind))
        if self.chance.random() < 0.3:
            # Before ZooKeeper 3.9, removing one type (data or children) removed half of a
            # persistent watch. So remove those only with the type "any".
            kinds = (3,) if kind else (1, 2, 3, 9)
            return frames.REMOVE_WATCHES, path + int32(self.chance.choice(kinds))
        if kind == 0:
            return frames.GET_DATA, path + boolean(True)
        return frames.ADD_WATCH, path + int32(self.chance.choice((kind - 1,) * 9 + (2,)))

    def _set_watches(self, client: int) -> RandomStep:
        def some(*kinds: int) -> bytes:
            paths = (self._watched(client, *kinds) for _ in range(self.chance.randrange(3)))
            return vector(map(text, paths))

        lists = some(0) + some(0) + some(0)
        if self.chance.random() < 0.5:
            return RandomStep(frames.SET_WATCHES, lists, self.chance.random())
        return RandomStep(frames.SET_WATCHES2, lists + some(1) + some(2), self.chance.random())

    def _multi(self) -> tuple[int, bytes]:
        operations = []
        for _ in range(self.chance.randrange(5)):
            check = frames.CHECK, text(self._path()) + int32(self._version())
            # Draw only create flags that fit the op code: in a multi, and only there, ZooKeeper
            # would follow the flags.
            create = self._any_create(is_in_multi=True)
            operation = self.chance.choice((create, self._delete(0), self._set(0)))
            operations.append(self.chance.choice((check, operation, operation, operation)))
        if self.chance.random() < 0.05:
            odd = (frames.SET_ACL, self._set_acl()[1]), (99, b""), self._read_operation()
            operations.append(self.chance.choice(odd))
        return frames.MULTI, frames.multi_body(operations)

    def _multi_read(self, _client: int) -> tuple[int, bytes]:
        reads = [self._read_operation() for _ in range(self.chance.randrange(5))]
        if reads and self.chance.random() < 0.05:
            reads.append(self._delete(0))  # a write in a multiRead gets an error with a body
        return frames.MULTI_READ, frames.multi_body(reads)

    def _read_operation(self) -> tuple[int, bytes]:
        code = self.chance.choice((frames.GET_DATA, frames.GET_CHILDREN))
        return code, text(self._path()) + boolean(False)

    _MAKERS: tuple[Callable[[RandomRequests, int], tuple[int, bytes]], ...] = (
        *[_create] * 6,
        *[_delete] * 3,
        *[_set] * 4,
        *[_read] * 6,
        *[_read_by_path] * 2,
        _multi_read,
        _who_am_i,
        *[_watch] * 2,
    )


_CREATES = (*[frames.CREATE] * 6, *[frames.CREATE2] * 6, frames.CREATE_CONTAINER, frames.CREATE_TTL)
_FLAGS = {
    **dict.fromkeys((frames.CREATE, frames.CREATE2), ((0, 0, 0, 0, 1, 2, 2, 3), (4, 5, 6, 9, -1))),
    frames.CREATE_CONTAINER: ((4,), (0, 1, 2, 5)),
    frames.CREATE_TTL: ((5, 5, 6), (0, 1, 2, 4, 9)),
}
"""For each op code of a create: the flags that fit it, and some that do not."""
_GRANTS = (
    entry(frames.ALL, "world", "anyone"),
    entry(1, "world", "anyone"),
    entry(frames.ALL, "digest", ANN),
    entry(13, "digest", ANN),
    entry(frames.ALL, "digest", BOB),
    entry(18, "digest", BOB),
    entry(frames.ALL, "auth", ""),
    entry(6, "ip", "127.0.0.1"),
    entry(frames.ALL, "ip", "127.0.0.0/8"),
    entry(frames.ALL, "ip", "10.0.0.0/8"),
)
_REFUSED = (
    vector([]),
    vector(None),
    vector([entry(1, "world", "somebody")]),
    vector([entry(1, "digest", "no-colon")]),
    vector([entry(1, "ip", "no address")]),
    vector([entry(1, "nobody", "knows")]),
)
