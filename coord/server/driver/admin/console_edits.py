"""Answers the web console's POST requests: previews, saves, creates, deletes and a znode's history.

A write goes through a short client session at this replica, over a pair of sockets. So it passes
the same checks and the same audit log as any client's write. `coord.core.console.editing` has the
rules.
"""

import json
import os
import sys
from base64 import b64decode, b64encode
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from subprocess import CalledProcessError
from typing import Any, Final

import attrs
import trio

from coord.base import jute
from coord.base.wire import errors
from coord.base.wire.locks.deletion_order import in_order_of_deletion
from coord.base.wire.multi import MultiOperation
from coord.base.wire.numbers import OpCode
from coord.base.wire.records import Acl, StatRecord, is_masked
from coord.base.wire.requests import (
    CreateRequest,
    DeleteRequest,
    SetDataRequest,
)
from coord.core.console.answers import NotShownError
from coord.core.console.editing import (
    CHANGED,
    missing,
    revision_of_all,
    subtree,
    unchanged,
    version_with,
)
from coord.core.console.pages import ROOT, Console
from coord.core.console.tree import VisibleTree, revision_of, text_of
from coord.core.state import record as znode
from coord.core.state.access import TO_READ, TO_WRITE
from coord.core.state.paths import is_path
from coord.core.state.permissions import AclList
from coord.core.status.admin_pages import AdminRequest, Page
from coord.server.driver.admin.console_history import UNREACHED, histories_at, history_at
from coord.server.driver.admin.console_job import CLOSED
from coord.server.driver.admin.console_session import Admit, ConsoleSession
from coord.server.driver.admin.peer_queries import Neighbours

WRITE_WITHIN_S: Final = 10.0
JOB_WITHIN_S: Final = 50.0
"""The limit for a subprocess. With a write, it fits into the 60 s that an HTTP request may take."""
PATHS: Final = (
    "it must begin with /, and have no empty name, no name . or .., and no control character or"
    " emoji"
)
REFUSALS: Final[dict[int, tuple[int, str]]] = {
    errors.BadVersion.code: (409, CHANGED),
    errors.NodeExists.code: (409, CHANGED),
    errors.NotEmpty.code: (409, CHANGED),
    errors.NoNode.code: (
        409,
        ("somebody has deleted {} or its parent meanwhile, so nothing was written. Try again"),
    ),
    errors.NoAuth.code: (
        403,
        "an ACL does not let this user change {}; nothing was written. Sign in as a user who may",
    ),
    errors.NoChildrenForEphemerals.code: (
        400,
        (
            "{} was not created: an ephemeral znode cannot have children, and its parent is"
            " ephemeral. Choose a persistent parent"
        ),
    ),
    errors.QuotaExceeded.code: (
        507,
        "a quota or a full disk leaves no room for {}: delete znodes, raise the quota or free"
        " disk space",
    ),
}


@attrs.frozen
class PostedEdit:
    """The body of a post."""

    path: str
    seen: str
    """The znode's revision (its zxids) when the user saw it; "": it did not exist."""
    data: bytes | None
    zxid: int | None
    """Instead of `data`: a version from the history."""
    acl: Sequence[Acl] | None = None
    """Of a new znode; None: that of its parent."""
    was_missing: bool = False
    """Whether the user saw that the znode to create did not exist."""

    @classmethod
    def of(cls, body: bytes) -> PostedEdit:
        """Parse a JSON object, with `data` and `acl` in base64, and `zxid` in hexadecimal."""
        try:
            fields = json.loads(body)
            path = fields["path"]
            data = fields.get("data")
            zxid = fields.get("zxid")
            if not is_path(path.encode()):
                raise NotShownError(400, f"{path[:200]!r} is not a valid path: {PATHS}")
            data = None if data is None else b64decode(data, validate=True)
            acl = _acl_in(path, fields["acl"]) if fields.get("acl") else None
            zxid = int(zxid, 16) if zxid else None
            was_missing = fields.get("was_missing") is True
            return cls(path, fields.get("seen", ""), data, zxid, acl, was_missing)
        except ValueError, TypeError, KeyError, AttributeError, RecursionError:
            pass
        raise NotShownError(
            400,
            "the request is malformed: write the body as"
            ' {"path": "/a", "seen": "…", "data": "base64"}',
        )


class ConsoleEdits:
    """Answers the posts to one replica's console."""

    def __init__(
        self, console: Console, admit: Admit, backup: Path | None, others: Neighbours | None = None
    ) -> None:
        """`backup` is `console_history`. `others` may be asked for their histories."""
        self._console = console
        self._admit = admit
        self._backup = backup
        self._others = others
        self._one_history = trio.Lock()
        self._one_difference = trio.Lock()
        self._one_write = trio.Lock()
        """A repeated edit must see the outcome of the earlier try (rule 4 of editing)."""
        self._actions = {
            f"{ROOT}/preview-save": self._preview_save,
            f"{ROOT}/save": self._save,
            f"{ROOT}/create": self._create,
            f"{ROOT}/preview-delete": self._preview_delete,
            f"{ROOT}/delete": self._delete,
            f"{ROOT}/history": self._history,
        }

    async def post(self, request: AdminRequest) -> Page:
        """Answer a post."""
        if request.path not in self._actions:
            return self._console.json_page(
                request, 405, {"error": f"{request.path} does not accept POST: use GET"}
            )
        try:
            self._console.rules.admit(request, self._console.user(request.authorization))
            edit = PostedEdit.of(request.body or b"")
            self._require_grant(request, edit.path.encode())
            status = 200
            answer = await self._actions[request.path](request, edit)
        except NotShownError as refused:
            status = refused.status
            answer = {"error": str(refused)}
        return self._console.json_page(request, status, answer)

    def _require_grant(self, request: AdminRequest, path: bytes) -> None:
        """Check the user's grant first, so that no other error reveals whether the znode exists."""
        visitor = self._console.visitor(request.authorization)
        if request.path == f"{ROOT}/history":
            visitor.require(path, TO_READ)
        elif visitor.access.is_closed:
            # In `warn` mode, the write counts the missing grant itself, so do not count it twice.
            visitor.require(path, TO_WRITE)

    def _tree(self, request: AdminRequest) -> VisibleTree:
        return self._console.tree(request.authorization)

    async def _preview_save(self, request: AdminRequest, edit: PostedEdit) -> dict[str, Any]:
        data, _past = await self._new_data(request, edit)
        record = unchanged(self._tree(request), edit.path.encode(), edit.seen)
        sides = (None if record is None else znode.data_of(record), data)
        job = {"sides": [None if each is None else b64encode(each).decode() for each in sides]}
        async with _in_turn(self._one_difference):
            return _unless_refused(await _run(job))

    async def _save(self, request: AdminRequest, edit: PostedEdit) -> dict[str, Any]:
        data, past = await self._new_data(request, edit)
        async with self._session(request, edit.path) as session:
            tree, path = self._tree(request), edit.path.encode()
            is_newer = (present := tree.readable(path)) and revision_of(present) != edit.seen
            if is_newer and (version := version_with(tree, path, data)) is not None:
                return {"version": version}
            if (record := unchanged(tree, path, edit.seen)) is None:
                if not past or past["was_ephemeral"]:
                    raise NotShownError(
                        400,
                        f"{edit.path} does not exist, and the console restores only persistent"
                        " znodes from the history. Create it instead",
                    )
                acl = _acl_in(edit.path, past["acl"])
                await _create_with_parents(session, tree, edit.path, data, acl)
                return {"version": 0}
            before = znode.stat_of(record)
            write = SetDataRequest(edit.path, data, before.version)
            after = jute.decode_all(StatRecord, await session.call(OpCode.SET_DATA, write))
        if after.czxid != before.czxid:  # setData can check the version, but not the czxid
            raise NotShownError(
                409,
                f"somebody deleted {edit.path} and created it again during this save, and the save"
                " has overwritten the new znode's data: check that data",
            )
        return {"version": after.version}

    async def _create(self, request: AdminRequest, edit: PostedEdit) -> dict[str, Any]:
        async with self._session(request, edit.path) as session:
            tree, data = self._tree(request), edit.data or b""
            if edit.was_missing and version_with(tree, edit.path.encode(), data) == 0:
                return {"created": 0}
            return {"created": await _create_with_parents(session, tree, edit.path, data, edit.acl)}

    async def _preview_delete(self, request: AdminRequest, edit: PostedEdit) -> dict[str, Any]:
        znodes = subtree(self._tree(request), edit.path.encode())
        return {"paths": [text_of(path) for path in znodes], "seen": revision_of_all(znodes)}

    async def _delete(self, request: AdminRequest, edit: PostedEdit) -> dict[str, Any]:
        async with self._session(request, edit.path) as session:
            tree = self._tree(request)
            if tree.store.get(edit.path.encode()) is None:
                return {"deleted": 0}
            znodes = subtree(tree, edit.path.encode())
            if revision_of_all(znodes) != edit.seen:
                raise NotShownError(409, CHANGED.format(f"{edit.path} or a znode below it"))
            await session.multi(
                MultiOperation(OpCode.DELETE, DeleteRequest(path, znodes[path.encode()].version))
                for path in in_order_of_deletion(map(bytes.decode, znodes))
            )
        return {"deleted": len(znodes)}

    async def _history(self, request: AdminRequest, edit: PostedEdit) -> dict[str, Any]:
        return await self._past(request, edit.path, None)

    async def _new_data(
        self, request: AdminRequest, edit: PostedEdit
    ) -> tuple[bytes, dict[str, Any]]:
        """Return the data to write, and the version from the history if the edit names one."""
        if edit.data is not None:
            return edit.data, {}
        if edit.zxid is None:
            raise NotShownError(
                400, "the request does not say what to write: give `data` or `zxid` in its body"
            )
        version = await self._past(request, edit.path, edit.zxid)
        return b64decode(version["data"]), version

    async def _past(self, request: AdminRequest, path: str, zxid: int | None) -> dict[str, Any]:
        """Return a znode's changes, or one version. Ask this replica, the others, the backup."""
        job = {"path": path, "zxid": zxid}
        async with _in_turn(self._one_history):
            own = await self._own_history(request, path)
            result = await _run(job, [own]) if own else {}
            silent: list[int] = []
            if self._others and not result.get("is_complete"):
                more, silent = await histories_at(self._others, _credential_of(request), path)
                result = await _run(job, [*filter(None, [own]), *more]) if more else result
            result = result or await _run(job | self._backup_job(request, path, silent))
        return _unless_refused(result) | {"silent": silent}

    async def _own_history(self, request: AdminRequest, path: str) -> bytes | None:
        """Ask this replica. Afterwards it knows all earlier requests to forget."""
        self._tree(request)  # raises if `require_auth` excludes this user
        session = ConsoleSession.at_own_replica(self._admit, request.peer)
        try:
            return await history_at(session, _credential_of(request), path)
        except errors.NoAuth, errors.AuthFailed:
            raise NotShownError(403, CLOSED.format(path)) from None
        except (errors.ZooKeeperError, *UNREACHED):
            raise NotShownError(
                503,
                "this replica reaches no leader, so it cannot tell which values are forgotten."
                " Check the Ensemble page",
            ) from None

    def _backup_job(self, request: AdminRequest, path: str, silent: list[int]) -> dict[str, Any]:
        if self._backup is None:
            raise NotShownError(
                503 if silent else 404,
                "neither this replica nor another that it reaches keeps a history: set"
                " `history = true` in its configuration file, or try `coord history`",
            )
        tree = self._tree(request)
        live = None
        if tree.store.get(path.encode()) is not None:
            record = tree.record(path.encode())  # raises unless the present ACL lets the user read
            live = [znode.czxid_of(record), znode.acl_of(record).hex(), znode.mzxid_of(record)]
        return {
            "folder": str(self._backup),
            "identities": [[each.scheme, each.id] for each in tree.identities],
            "live": live,
            "marks": [jute.encode(each).hex() for each in self._console.forget_marks],
        }

    @asynccontextmanager
    async def _session(self, request: AdminRequest, path: str) -> AsyncIterator[ConsoleSession]:
        self._tree(request)  # raises if `require_auth` excludes this user
        has_begun = False
        session = ConsoleSession.at_own_replica(self._admit, request.peer)
        try:
            with trio.fail_after(WRITE_WITHIN_S):
                async with session.stream, self._one_write, AsyncExitStack() as stack:
                    await session.begin(_credential_of(request))
                    stack.push_async_callback(session.end)
                    has_begun = True
                    yield session
        except errors.ZooKeeperError as error:
            other = (
                400,
                (
                    "{} was not written: the replica refused with the ZooKeeper error"
                    f" {type(error).__name__}. Check the path and the data"
                ),
            )
            status, text = REFUSALS.get(error.code, other)
            raise NotShownError(status, text.format(path)) from None
        except jute.EncodeError:
            raise NotShownError(
                413,
                f"the write to {path} is too large: its data must be a little under 1 MiB. Write"
                " less, or split the data over several znodes",
            ) from None
        except trio.TooSlowError, trio.BrokenResourceError:
            outcome = "the write may still happen" if has_begun else "nothing was written"
            raise NotShownError(
                503, f"this replica reaches no leader; {outcome}. Check the Ensemble page"
            ) from None


def _acl_in(path: str, encoded: str) -> Sequence[Acl]:
    """Decode the ACL of a deleted znode, which it is to get again."""
    acl = jute.decode_all(AclList, b64decode(encoded)).acls or ()
    if any(map(is_masked, acl)):
        raise NotShownError(
            403,
            f"{path} comes back with its last ACL, whose password hashes you may not read: sign in"
            " as a user with the ADMIN permission on it",
        )
    return acl


async def _create_with_parents(
    session: ConsoleSession, tree: VisibleTree, path: str, data: bytes, acl: Sequence[Acl] | None
) -> int:
    """Create a znode and its missing parents in one transaction; return their number."""
    (*parents, _), encoded = missing(tree, path.encode())
    inherited = jute.decode_all(AclList, encoded).acls
    creates = [CreateRequest(each.decode(), b"", inherited, 0) for each in parents]
    creates.append(CreateRequest(path, data, inherited if acl is None else tuple(acl), 0))
    await session.multi(MultiOperation(OpCode.CREATE, each) for each in creates)
    return len(creates)


def _credential_of(request: AdminRequest) -> bytes:
    return request.authorization.partition(b" ")[2]


@asynccontextmanager
async def _in_turn(turn: trio.Lock) -> AsyncIterator[None]:
    """Hold `turn`, and limit the time for the wait and the work together."""
    try:
        with trio.fail_after(JOB_WITHIN_S):
            async with turn:
                yield
    except trio.TooSlowError:
        raise NotShownError(
            504,
            f"the console gave up on this history or comparison after {JOB_WITHIN_S:g} s: use"
            " `coord history` instead",
        ) from None


async def _run(job: dict[str, Any], answers: Sequence[bytes] = ()) -> dict[str, Any]:
    """Run a job in a `console_job` subprocess. `answers` are the replicas' histories."""
    command = [sys.executable, "-P", "-m", "coord.server.driver.admin.console_job"]
    given = b"\n".join([json.dumps(job).encode(), *answers])
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}
    try:
        done = await trio.run_process(
            command, stdin=given, capture_stdout=True, capture_stderr=True, env=environment
        )
    except (OSError, CalledProcessError) as error:
        why = text_of(getattr(error, "stderr", b"")).strip().rpartition("\n")[2] or error
        raise NotShownError(
            500,
            f"the subprocess that computes histories and differences has failed: {why}. Try again;"
            " if it fails again, check this host's memory, or use `coord history`",
        ) from None
    result: dict[str, Any] = json.loads(done.stdout)
    return result


def _unless_refused(result: dict[str, Any]) -> dict[str, Any]:
    if "error" in result:
        raise NotShownError(result["status"], result["error"])
    return result
