"""The operations on znodes, under kazoo's names. `Client` lists the errors that all may raise.

A method waits for a connection until the caller's cancel scope ends. After a lost reply it repeats
the request, finds the outcome by reading, or raises `OutcomeUnknown`: see
`client._requests.lost_replies`. An invalid path, or a request over about a million bytes, raises
ValueError before anything is sent.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import timedelta
from inspect import isawaitable
from typing import Literal, overload

import attrs

from coord.base.wire.errors import BadVersion, NoNode, NoWatcher
from coord.base.wire.numbers import AddWatchMode, OpCode, WatcherType
from coord.base.wire.records import Acl
from coord.base.wire.requests import (
    AddWatchRequest,
    CheckRequest,
    CheckWatchesRequest,
    DeleteRequest,
    GetAclRequest,
    GetAllChildrenNumberRequest,
    GetEphemeralsRequest,
    ReconfigRequest,
    RemoveWatchesRequest,
    SetAclRequest,
    SyncRequest,
    WhoAmIRequest,
)
from coord.client._base.client_config import refuse_odd_path
from coord.client._base.diagnosis.completion import Curated
from coord.client._base.errors import NotAllPut, OutcomeUnknown, ReplyLost
from coord.client._base.inputs.arguments import data_by_path, refuse_odd_flags
from coord.client._base.znodes import Stat, Znode, new_marker, read_stat, read_znode, stat_of
from coord.client._process.interception import OPEN_BLOCKS, notice_call
from coord.client._requests import puts
from coord.client._requests.calls import Calls, create_flag, ms_of_ttl
from coord.client._requests.listings import Lister
from coord.client._requests.lost_replies import LostWrite
from coord.client._requests.subtree_delete import delete_at_once, delete_if_leaf, delete_in_steps
from coord.client._requests.versions import CONFIG, explain_version
from coord.client._requests.waiting import waiting_for
from coord.client._session.expected_errors import with_missing_parent
from coord.client._znodes.transactions import Batch, Snapshot, Transaction

PUT_AT_ONCE = 500


class Operations(Curated):
    """The operations on znodes: of a client, or tied to a held lock as `Held.client`."""

    def __init__(self, calls: Calls) -> None:
        config = calls.loop.config
        self._calls = calls
        self._requests = attrs.evolve(calls, waits=config.when_away == "wait", insists=False)
        self._chroot = config.hosts.chroot
        self._user_path = config.hosts.user_path

    # Creating and deleting.

    @overload
    async def create(
        self,
        path: str,
        value: bytes = ...,
        acl: Sequence[Acl] | None = ...,
        *,
        ephemeral: bool = ...,
        sequence: bool = ...,
        makepath: bool = ...,
        include_data: Literal[False] = ...,
        container: bool = ...,
        ttl: float | timedelta | None = ...,
        idempotent: bool = ...,
        marked: bool = ...,
    ) -> str: ...

    @overload
    async def create(
        self,
        path: str,
        value: bytes = ...,
        acl: Sequence[Acl] | None = ...,
        *,
        ephemeral: bool = ...,
        sequence: bool = ...,
        makepath: bool = ...,
        include_data: Literal[True],
        container: bool = ...,
        ttl: float | timedelta | None = ...,
        idempotent: bool = ...,
        marked: bool = ...,
    ) -> tuple[str, Stat]: ...

    async def create(  # noqa: PLR0913
        self,
        path: str,
        value: bytes = b"",
        acl: Sequence[Acl] | None = None,
        *,
        ephemeral: bool = False,
        sequence: bool = False,
        makepath: bool = False,
        include_data: bool = False,
        container: bool = False,
        ttl: float | timedelta | None = None,
        idempotent: bool = False,
        marked: bool = False,
    ) -> str | tuple[str, Stat]:
        """Create a znode; return the path it got, with `include_data` its Stat as well.

            await zk.create("/app/config", b"{}", makepath=True)
            path = await zk.create("/jobs/job-", b"...", sequence=True, marked=True)

        value: its data.
        acl: the permissions; None: the `default_acl` of `connect`.
        ephemeral: the servers delete it when the session ends.
        sequence: a number is appended; the path may then end with a slash.
        makepath: missing ancestors are created, with the same ACL.
        container: the servers delete it when its last child has gone. coord's servers keep it while
            it holds data from a `set`; ZooKeeper's do not.
        ttl: in seconds; the servers delete it when it has no children and was not set for so long.
        idempotent: after a lost reply, accept another client's write with the same effect.
        marked: prefix the name with a unique marker, by which the client finds the znode after a
            lost reply. Without it, a sequential create may then raise OutcomeUnknown.

        Raises NodeExists, NoNode (no parent), NoChildrenForEphemerals, InvalidAcl, Unimplemented
        (no ttl at these servers), SessionExpired (it was ephemeral, and its session has ended).
        """
        refuse_odd_flags(
            makepath=makepath, include_data=include_data, idempotent=idempotent, marked=marked
        )
        marker = f"_c_{new_marker(dashes=True)}-" if marked else ""
        parent, _, name = self._full(path, sequence=sequence).rpartition("/")
        full = f"{parent}/{marker}{name}"
        flag = create_flag(
            ephemeral=ephemeral, sequence=sequence, container=container, ttl=ttl is not None
        )
        acls = self._calls.acls_of(acl)
        ttl_ms = None if ttl is None else ms_of_ttl(ttl)
        while True:
            try:
                creating = self._requests.create(full, value, flag, acl=acls, ttl_ms=ttl_ms)
                created, stat = await (with_missing_parent(creating) if makepath else creating)
            except NoNode:
                if not makepath:
                    raise
                await self._requests.ensure(full.rpartition("/")[0] or "/", acls)
                continue
            except ReplyLost as lost:
                owner = lost.session if ephemeral else None
                write = LostWrite(self._requests, full, lost, idempotent, owner)
                decided = await write.create(value, sequence=sequence, marked=marked)
                if decided is None:
                    continue
                created, stat = decided
            own = self._user_path(created)
            return (own, stat) if include_data else own

    async def ensure_path(self, path: str, acl: Sequence[Acl] | None = None) -> None:
        """Create the znode at `path` and its ancestors where they are missing.

            await zk.ensure_path("/a/b/c")

        `acl` gives their permissions; None: the `default_acl` of `connect`. Raises InvalidAcl.
        """
        await self._requests.ensure(self._full(path), self._calls.acls_of(acl))

    async def put(
        self,
        path: str,
        value: bytes,
        acl: Sequence[Acl] | None = None,
        *,
        idempotent: bool = False,
    ) -> Stat:
        """Set `path` to `value`, or create the znode and its missing ancestors; return its Stat.

            await zk.put("/app/settings", b"{}")

        acl: the ACL of the znodes that are created; None: the `default_acl` of `connect`.
        idempotent: after a lost reply, accept another client's write with the same effect.

        Raises NoChildrenForEphemerals, InvalidAcl.
        """
        refuse_odd_flags(idempotent=idempotent)
        acls = self._calls.acls_of(acl)
        return await puts.put(self._requests, self._full(path), value, acls, idempotent=idempotent)

    async def put_many(
        self,
        znodes: Mapping[str, bytes] | Iterable[tuple[str, bytes]],
        acl: Sequence[Acl] | None = None,
        *,
        progress: Callable[[int, int], object] | None = None,
    ) -> None:
        """Put many znodes, some hundreds at a time and in any order.

            rates = {f"/rates/{number}": b"2.5" for number in range(1000)}
            await zk.put_many(rates, progress=lambda done, total: print(done, "of", total))

        acl: as for `put`.
        progress: called after each 500 znodes and at the end, with the number done and the total.

        Each put is idempotent. A failure does not stop the others: NotAllPut is raised at the end,
        with all errors.
        """
        acls = self._calls.acls_of(acl)
        wanted = [(self._full(path), data) for path, data in data_by_path(znodes).items()]
        failures: dict[str, Exception] = {}
        putting = puts.Puts(self._requests, acls)
        for done in range(0, len(wanted), PUT_AT_ONCE):
            some = dict(wanted[done : done + PUT_AT_ONCE])
            errors = await putting.put(some)
            failures |= {self._user_path(path): error for path, error in errors.items()}
            told = None if progress is None else progress(done + len(some), len(wanted))
            if isawaitable(told):  # a callback of a blocking or asyncio program
                await told
        if failures:
            raise NotAllPut(failures, len(wanted))

    async def delete(
        self, path: str, version: int = -1, *, recursive: bool = False, idempotent: bool = False
    ) -> None:
        """Delete the znode at `path`. With `recursive`, delete its subtree if there is one.

            data, stat = await zk.get("/a")
            await zk.delete("/a", stat.version)

        version: the expected version; -1 for any. With `recursive` it is checked first.
        recursive: in one transaction. If the paths take over 1 MiB, or others keep changing the
            subtree, the znodes are deleted in steps, and readers may see a part of it. If an ACL
            refuses the transaction, nothing is deleted.
        idempotent: after a lost reply, accept another client's write with the same effect.

        Raises NoNode, BadVersion, NotEmpty.
        """
        refuse_odd_flags(recursive=recursive, idempotent=idempotent)
        full = self._full(path)
        if recursive:
            calls = self._requests
            is_gone = await delete_if_leaf(calls, full, version)
            if not is_gone and not await delete_at_once(calls, full, version):
                await delete_in_steps(calls, full)
            return
        while True:
            try:
                await self._requests.delete(full, version)
            except BadVersion as error:
                await explain_version(self._calls, error, DeleteRequest(full, version))
                raise
            except ReplyLost as lost:
                if not await LostWrite(self._requests, full, lost, idempotent).delete(version):
                    continue
            return

    # Data.

    async def exists(self, path: str, *, sync: bool = False) -> Stat | None:
        """Return the Stat of the znode at `path`; None when there is none.

            stat = await zk.exists("/a")
            print("none" if stat is None else stat.version)

        sync: as for `get`.
        """
        return await self._requests.synced(sync).exists(self._full(path))

    async def get(self, path: str, *, sync: bool = False) -> Znode:
        """Return the data and the Stat of the znode at `path`. Raises NoNode.

            data, stat = await zk.get("/a")
            print(data, stat.version, stat.mtime)

        sync: see every write that any client has finished before this call, in one round trip.
            Otherwise the connected server may lag. A server without a quorum raises NotReadOnly.
        """
        return await self._requests.synced(sync).get(self._full(path))

    async def set(
        self, path: str, value: bytes, version: int = -1, *, idempotent: bool = False
    ) -> Stat:
        """Set `path` to `value` if the znode has this version, -1 for any. Return its Stat.

            data, stat = await zk.get("/a")
            await zk.set("/a", data + b"!", stat.version)

        idempotent: after a lost reply, accept another client's write with the same effect.

        Raises NoNode, BadVersion.
        """
        refuse_odd_flags(idempotent=idempotent)
        full = self._full(path)
        try:
            return await self._set(full, value, version, idempotent=idempotent)
        except BadVersion as error:
            await explain_version(self._calls, error, CheckRequest(full, version))
            raise

    async def _set(self, full: str, value: bytes, version: int, *, idempotent: bool) -> Stat:
        while True:
            try:
                return await self._requests.set(full, value, version)
            except ReplyLost as lost:
                stat = await LostWrite(self._requests, full, lost, idempotent).set(value, version)
                if stat is not None:
                    return stat

    async def sync(self, path: str = "/") -> str:
        """Wait until the server has applied all earlier writes of all clients; return the path.

        await zk.sync()
        data, _ = await zk.get("/a")  # no older than the sync
        """
        await self._requests.read(OpCode.SYNC, SyncRequest(self._full(path)))
        return path

    def batch(self, *, sync: bool = False) -> Batch:
        """Begin a batch: many requests at once, each with an outcome of its own; see `Batch`.

            async with zk.batch() as batch:
                answers = [batch.get(f"/jobs/{name}") for name in names]
            data = [each.result().data for each in answers]

        sync: as for `get`, for all reads of the batch.
        """
        return Batch(self._requests.synced(sync), self._full)

    def snapshot(self, *, sync: bool = False) -> Snapshot:
        """Begin a snapshot: several reads, all of one moment; see `Snapshot`.

            snapshot = zk.snapshot()
            snapshot.get("/a")
            snapshot.get_children("/jobs")
            znode, names = await snapshot.read()

        sync: as for `get`.
        """
        return Snapshot(self._requests.synced(sync), self._full)

    def transaction(self) -> Transaction:
        """Begin a `Transaction`: several writes of which all are applied, or none.

        async with zk.transaction() as both:
            both.check("/leader", 3)
            both.set_data("/state", b"...")
        """
        return Transaction(self._requests, self._full)

    # Children.

    @overload
    async def get_children(
        self, path: str, *, include_data: Literal[False] = ..., sync: bool = ...
    ) -> list[str]: ...

    @overload
    async def get_children(
        self, path: str, *, include_data: Literal[True], sync: bool = ...
    ) -> tuple[list[str], Stat]: ...

    async def get_children(
        self, path: str, *, include_data: bool = False, sync: bool = False
    ) -> list[str] | tuple[list[str], Stat]:
        """Return the names of the children of `path`, in any order.

            for name in sorted(await zk.get_children("/jobs")):
                print(await zk.get(f"/jobs/{name}"))

        With `include_data`, return the znode's Stat as well. `sync` is as for `get`. Raises NoNode.
        """
        refuse_odd_flags(include_data=include_data)
        children, stat = await self._requests.synced(sync).children(self._full(path))
        return (children, stat) if include_data else children

    async def get_all_children_number(self, path: str, *, sync: bool = False) -> int:
        """Return the number of descendants of `path`, of any depth. Raises NoNode.

            print(await zk.get_all_children_number("/jobs"), "below /jobs")

        sync: as for `get`.
        """
        request = GetAllChildrenNumberRequest(self._full(path))
        reply = await self._requests.synced(sync).read(OpCode.GET_ALL_CHILDREN_NUMBER, request)
        total: int = reply.total
        return total

    async def get_ephemerals(self, prefix: str = "/", *, sync: bool = False) -> list[str]:
        """Return the paths of this session's ephemeral znodes that begin with a prefix.

            for path in await zk.get_ephemerals("/jobs"):
                print("goes with this session:", path)

        sync: as for `get`.
        """
        notice_call(self._calls.loop)
        within = "/" if prefix == "/" and not self._chroot else self._chroot + prefix
        request = GetEphemeralsRequest(within)
        reply = await self._requests.synced(sync).read(OpCode.GET_EPHEMERALS, request)
        return sorted(self._user_path(path) for path in reply.paths)

    def _lister(self) -> Lister:
        """Return what lists many znodes at once, for one walk of a command."""
        return Lister(self._requests, self._full)

    # Permissions and identities.

    async def get_acls(self, path: str, *, sync: bool = False) -> tuple[list[Acl], Stat]:
        """Return the ACL and the Stat of the znode at `path`. Raises NoNode.

            acl, stat = await zk.get_acls("/a")
            print(acl, stat.aversion)

        sync: as for `get`.
        """
        request = GetAclRequest(self._full(path))
        reply = await self._requests.synced(sync).read(OpCode.GET_ACL, request)
        return list(reply.acl or ()), stat_of(reply.stat)

    async def set_acls(self, path: str, acls: Sequence[Acl], version: int = -1) -> Stat:
        """Replace the ACL of `path` by `acls` if the ACL has this version, -1 for any.

            mine = Acl(Permission.ALL, Id("auth", ""))
            await zk.set_acls("/a", [mine], stat.aversion)

        Raises NoNode, BadVersion, InvalidAcl.
        """
        full = self._full(path)
        while True:
            try:
                request = SetAclRequest(full, self._calls.acls_of(acls), version)
                acl: Stat = await self._requests.write(OpCode.SET_ACL, request, decode=read_stat)
            except BadVersion as error:
                await explain_version(self._calls, error, request)
                raise
            except ReplyLost as lost:
                await LostWrite(self._requests, full, lost).set_acls(version)
            else:
                return acl

    async def add_auth(self, scheme: str, credential: str | bytes) -> None:
        """Add an identity, a `scheme` and its `credential`, to this and all later connections.

            await zk.add_auth("digest", "ann:secret")
            await zk.create("/mine", acl=[Acl(Permission.ALL, Id("auth", ""))])

        Raises AuthFailed; the client then reconnects. If this call replaces a refused password,
        repeat it once: the first error may still be that password's.
        """
        notice_call(self._calls.loop)
        secret = credential.encode() if isinstance(credential, str) else credential
        with waiting_for("a server to answer add_auth", self._calls.loop):
            await self._requests.loop.add_auth(scheme, secret)

    async def who_am_i(self) -> list[tuple[str, str]]:
        """Return the scheme and id of each of this client's identities.

        for scheme, name in await zk.who_am_i():
            print(scheme, name)
        """
        notice_call(self._calls.loop)
        reply = await self._requests.read(OpCode.WHO_AM_I, WhoAmIRequest())
        return [(each.auth_scheme or "", each.user or "") for each in reply.clients]

    # The ensemble.

    async def get_config(self, *, sync: bool = False) -> Znode:
        """Return the configuration of the ensemble, as text; the chroot does not apply.

            data, stat = await zk.get_config()
            print(data.decode())

        sync: as for `get`.
        """
        notice_call(self._calls.loop)
        return await self._requests.synced(sync).get(CONFIG)

    async def reconfig(
        self,
        joining: str | None = None,
        leaving: str | None = None,
        new_members: str | None = None,
        from_config: int = -1,
    ) -> Znode:
        """Change the members of the ensemble; return its new configuration.

            await zk.reconfig(joining="server.4=host:2888:3888:participant;2181", leaving="1")

        joining: lines of the configuration, separated by commas.
        leaving: the ids of members.
        new_members: all lines, instead of `joining` and `leaving`.
        from_config: the expected version of the configuration; -1 for any.

        Raises ReconfigDisabled, NoAuth, BadVersion, NewConfigNoQuorum, ReconfigInProgress and
        BadArguments.
        """
        notice_call(self._calls.loop)
        request = ReconfigRequest(joining, leaving, new_members, from_config)
        try:
            znode: Znode = await self._requests.write(OpCode.RECONFIG, request, decode=read_znode)
        except BadVersion as error:
            await explain_version(self._calls, error, request)
            raise
        except ReplyLost as lost:
            raise OutcomeUnknown("reconfig", CONFIG) from lost
        return znode

    # The server's watches. To get changes, iterate over `watch` or `events` instead.

    async def add_watch(self, path: str, *, recursive: bool = False) -> None:
        """Set a persistent watch on `path`, with `recursive` on all its descendants too.

            await zk.add_watch("/app", recursive=True)

        The watch ends with this connection, and only instruments see its events. To iterate over
        events use `events`, which sets its own watch.
        """
        refuse_odd_flags(recursive=recursive)
        mode = AddWatchMode.PERSISTENT_RECURSIVE if recursive else AddWatchMode.PERSISTENT
        request = AddWatchRequest(self._full(path), mode)
        try:
            await self._requests.read(OpCode.ADD_WATCH, request)
            self._requests.watches.raw.add((request.path, WatcherType[mode.name]))
        finally:
            self._requests.watches.disturb(request.path)

    async def check_watches(self, path: str, kind: WatcherType = WatcherType.ANY) -> bool:
        """Return whether this connection has a watch of this `kind` on `path`.

        if not await zk.check_watches("/app"):
            await zk.add_watch("/app")
        """
        request = CheckWatchesRequest(self._full(path), kind)
        try:
            await self._requests.read(OpCode.CHECK_WATCHES, request)
        except NoWatcher:
            return False
        return True

    async def remove_watches(self, path: str, kind: WatcherType = WatcherType.ANY) -> None:
        """Remove this connection's watches of this `kind` on `path`; NoWatcher if it has none.

        await zk.add_watch("/app")
        await zk.remove_watches("/app", WatcherType.ANY)
        """
        request = RemoveWatchesRequest(self._full(path), kind)
        try:
            await self._requests.write(OpCode.REMOVE_WATCHES, request)
            kinds = list(WatcherType) if kind == WatcherType.ANY else [kind]
            self._requests.watches.raw -= {(request.path, each) for each in kinds}
        except ReplyLost:
            return  # all watches went with the connection
        finally:
            self._requests.watches.disturb(request.path)

    # Paths.

    def _full(self, path: str, *, sequence: bool = False) -> str:
        if OPEN_BLOCKS:  # each call with a path comes here, so spare it a function call
            notice_call(self._calls.loop)
        refuse_odd_path(path[:-1] if sequence and path.endswith("/") and path != "/" else path)
        return self._chroot + path if path != "/" or sequence else self._chroot or "/"
