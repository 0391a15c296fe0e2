"""Keeps the latest valid release of a configuration as an object of the user's class.

1. The object is that of one release (see `releases`). An invalid release changes nothing.
2. A znode with data is watched alone. Only a znode without data is mirrored with its subtree.
3. A valid release is in the cache file before the program sees it.
4. The cache file stands in only while the servers have given no valid release, and never once they
   have refused this client.
5. A plain iteration reads when its consumer asks. A block, `ready`, an option or a second waiting
   consumer starts a task. Each loop has its own position, so that none takes another's change.
6. A report says that the program has accepted a release only once `on_change` has returned for it,
   and only if the znode's data hide no files below it. A refusal names the release of `current` as
   the one in use, even if `on_change` has raised for that release.
7. An emptied document (see `empty_documents`) never replaces settings that the reader has, in
   memory or in its cache file. A reader without settings starts only on a placeholder.
8. A reader ends when its shared client gives up after `connect_timeout`. It first tries the cache
   file and lets `on_change` finish, because a successor may never come (see `forked_config`).
"""

# ruff: noqa: SLF001  (a watch and its reader take over from their predecessors)

import logging
import os
from collections.abc import Callable, Mapping, Sequence
from copy import copy
from datetime import timedelta
from inspect import isawaitable, isroutine
from typing import Any, NamedTuple, Self
from weakref import WeakSet

import attrs
import trio

from coord.base.frozen import frozen
from coord.base.wire.errors import AuthFailed, NoAuth, SessionClosedRequireSaslAuth, ZooKeeperError
from coord.client._base.diagnosis.pickling import Unpicklable
from coord.client._base.errors import FORKED, Away, ClientClosed, ForeignUse
from coord.client._base.inputs.arguments import (
    refuse_no_function,
    refuse_odd_codec,
    refuse_odd_flags,
)
from coord.client._base.instruments import State
from coord.client._base.runtime.spawning import spawn
from coord.client._base.znodes import Stat, Znode, child_of
from coord.client._process.worker_threads import run_blocking, run_users_code
from coord.client._requests.calls import Calls
from coord.client._requests.waiting import seconds_to_wait, time_limit
from coord.client._settings.cache_file import CacheFile
from coord.client._settings.conversion import codec as conversion
from coord.client._settings.conversion.codec import BadData, Codec
from coord.client._settings.conversion.problems import Fault, Problem
from coord.client._settings.decoding import NO_DATA, ReleaseDecoder
from coord.client._settings.empty_documents import Meaning, lost_settings, overwritten
from coord.client._settings.file_fields import fields_among
from coord.client._settings.readers import ReleaseReporter, refuse_odd_name
from coord.client._settings.redaction import reasons_for
from coord.client._settings.releases import (
    REPORTS,
    Release,
    Releases,
    files_of,
    is_report,
    release_of,
)
from coord.client._watches.watches import ChildrenWatch, Iteration, Watch

START_SECONDS = 3.0
"""How long silent servers have before a reader starts from its cache file."""

PROBED_MAX = 20
"""If a configuration's znode has data, the files below it are ignored. A named reader checks at
most this many descendants, to report such files."""

_REFUSALS = (NoAuth, AuthFailed, SessionClosedRequireSaslAuth)
_WAITS = "waiting until a valid configuration is published at %s, so publish one: %s"
_KEEPS = (
    "the configuration at %s is refused, and the last valid one stays in use until you publish a"
    " corrected one: %s"
)
_IF_MEANT = (
    "If you mean no values, write `[]` or `{}`, in TOML `# no values`, or pass allow_empty=True to"
    " zk.config()"
)
_EMPTIED = (
    f"the file has become empty. Publish its settings again. {_IF_MEANT}. In TOML and YAML, a"
    " comment gives the field's defaults, if it declares any"
)
_STARTS_EMPTY = (
    "the configuration at %s is empty, so the program starts with its defaults, or without values"
    f" where it declares none: publish settings. {_IF_MEANT}"
)
_IGNORES = (
    "the reader ignores the files below %s, because that znode has data itself: empty the znode, or"
    " delete the files"
)
_RAISED = (
    "on_change has raised %s, but config.current already has the new settings: see the reader's log"
)
_NEXT_USE = (
    "After connect_timeout, only a use of the configuration, such as config.current, connects again"
)
_log = logging.getLogger("coord.client.readers")


class NotReady(RuntimeError):  # noqa: N818  (a public name)
    """`config.current` was read before there was a valid configuration.

    async with zk.config("/none", Settings) as config:
        try:
            print(config.current)
        except NotReady:
            print("call config.ready() first")
    """


@frozen
class BadConfig[Settings]:
    """The configuration is missing or invalid. `last_good` has the previous valid one.

    async for settings in zk.config("/app/settings", Settings):
        if isinstance(settings, BadConfig):
            print(settings.path, settings.problems)
            settings = settings.last_good or Settings()
    """

    path: str
    """The znode."""
    problems: tuple[str, ...]
    """Every problem, each with its key."""
    last_good: Settings | None
    """The latest valid configuration; None if there has been none."""
    stat: Stat | None
    """The Stat of the znode with the invalid data; None when the znode is missing."""


class ConfigOptions(NamedTuple):
    """See `Client.config`."""

    on_change: Callable[[Any], object] | None = None
    ignore_unknown: bool = False
    cache_file: str | os.PathLike[str] | None = None
    name: str | None = None
    allow_empty: bool = False
    report_reasons: bool = False
    is_typed: bool = False
    """Whether the reader is a `Typed.watch`, which must read whatever `Typed.get` does."""

    def check(self, cls: object, codec: object) -> None:
        """Raise ValueError or TypeError for a wrong argument."""
        refuse_odd_flags(ignore_unknown=self.ignore_unknown, allow_empty=self.allow_empty)
        refuse_odd_flags(report_reasons=self.report_reasons)
        if self.on_change is not None:
            refuse_no_function("on_change", self.on_change)
        refuse_odd_codec(codec)
        if isroutine(cls):
            raise TypeError(
                f"cls must be a class such as int or a dataclass, not the function {cls!r:.60}:"
                " to check values, raise ValueError in a dataclass's __post_init__"
            )
        if self.name is not None:
            refuse_odd_name(self.name)

    def decoder(self, path: str, cls: Any, codec: Codec) -> ReleaseDecoder:
        """Return what makes the objects of a reader with these options."""
        return ReleaseDecoder(
            path,
            cls,
            codec,
            ignore_unknown=self.ignore_unknown,
            allow_empty=self.allow_empty,
            is_typed=self.is_typed,
        )


PLAIN = ConfigOptions()


class ValidRelease(NamedTuple):
    """A release that the program uses."""

    value: Any
    release: Release
    filled: Mapping[str, bool]
    """See `Decoded`."""
    is_from_file: bool = False


class Refusal(NamedTuple):
    """A configuration release that the program has rejected, and the reasons to report."""

    release: Release
    problems: Sequence[str]


class ReleaseSource:
    """Reads the states of a configuration (rule 2)."""

    def __init__(self, calls: Calls, full: str) -> None:
        self._calls = calls
        self._full = full
        self.watch: Watch | Releases = Watch(calls, full)

    async def next(self) -> tuple[dict[str, Znode], list[str]]:
        """Return the files of the next state, and the paths that this client may not read."""
        while True:
            if isinstance(self.watch, Watch):
                znode = await self.watch.__anext__()
                if znode is None or znode.data:
                    return {} if znode is None else {"/": znode}, []
                self._turn_to(Releases(self._calls, self._full))
            else:
                files = files_of(await self.watch.__anext__())
                if "/" not in files or not files["/"].data:
                    return files, self.watch.unreadable
                self.restart()

    def restart(self) -> None:
        """Give the current state again, even if it has not changed."""
        self._turn_to(Watch(self._calls, self._full))

    def _turn_to(self, watch: Watch | Releases) -> None:
        self.watch.stop()
        self.watch = watch


class ConfigReader:
    """What a `ConfigWatch` knows. Tasks refer only to this, so a dropped watch can stop them."""

    def __init__(
        self, calls: Calls, full: str, cls: Any, codec: Codec, options: ConfigOptions
    ) -> None:
        self._calls = calls
        self._cls = cls
        self._full = full
        self._options = options
        self.path = calls.user_path(full)
        self._decode = options.decoder(self.path, cls, codec).decode
        file, name = options.cache_file, options.name
        self._file = None if file is None else CacheFile(file, full, calls.loop.config.hosts)
        self._reporter = None if name is None else ReleaseReporter(calls, full, name)
        self.source = ReleaseSource(calls, full)
        self.valid: ValidRelease | None = None
        self.refused: BadConfig[Any] | None = None
        self.failure: Exception | None = None
        """The error of the last attempt to read."""
        self.stale_since: float | None = trio.current_time()
        """Set until the servers have answered, and after a failure."""
        self.number = 0
        """Counts the changes of `valid`, `refused` and `failure`."""
        self.is_started = self.has_ended = False
        self.news = trio.Event()
        self._unjudged: tuple[dict[str, Znode], list[str]] | None = None
        self._judged: Release | None = None
        self._refusal: Refusal | None = None
        """Why the latest configuration on the servers was rejected; None if it is valid."""
        self._delivered_digest: str | None = None
        """The digest of the last release for which `on_change` has returned or raised."""
        self._raised: str | None = None
        """The problem to report if the last call of `on_change` raised an error."""
        self._below: tuple[bool, bool] | None = None
        """Whether the znode has children, and whether its own data shadow a file among them."""
        self._may_recall = self._file is not None
        self._is_successor = False
        """Whether an earlier reader of this process has given up, and logged that (rule 8)."""
        self._reading, self._recalling = trio.Lock(), trio.Lock()
        self._scope = trio.CancelScope()

    def start(self) -> None:
        """Start the task that follows the configuration, unless it runs."""
        if not self.is_started:
            self.is_started = True
            try:
                self._calls.loop.check_use()
                spawn(self._calls.loop.nursery, self._run)
            except (ClientClosed, ForeignUse) as error:
                self._end_with(error)

    def _end_with(self, error: Exception) -> None:
        life = self._calls.loop.life
        self.failure = copy(life.all_calls_error) if life.has_given_up else error
        self.stop()

    def stop(self) -> None:
        """Give up the watch and the report."""
        self.has_ended = True
        self._scope.cancel()
        self.source.watch.stop()
        self.news.set()

    def inherit(self, parent: ConfigReader) -> None:
        """Begin with what another reader knew at the fork, or when its client gave up."""
        self.valid = parent.valid
        self._decode = parent._decode  # which has parsed the files that have not changed since
        self._file = parent._file
        self._delivered_digest = parent._delivered_digest
        self._raised = parent._raised
        self._may_recall = parent._may_recall
        if not parent._calls.loop.is_forked:
            self._is_successor = parent.is_started
            self.number = parent.number
            self.stale_since = parent.stale_since

    async def first_answer(self) -> None:
        """Wait up to START_SECONDS for the first read after a fork; warn if no server answers."""
        with trio.move_on_after(START_SECONDS):
            while not self.number and not self.has_ended:
                await self.news.wait()
        if not self.number and self.valid is not None:
            _log.warning(
                "no server has answered since the fork, so this process keeps its parent's"
                " configuration for %s. %s",
                self.path,
                self._outlook("It switches by itself when a server answers"),
            )

    def _outlook(self, promise: str) -> str:
        """Return a log line's promise, unless `connect_timeout` may end the client before that."""
        loop = self._calls.loop
        may_give_up = loop.config.connect_timeout is not None and not loop.life.has_begun
        return _NEXT_USE if may_give_up else promise

    def _announce(self) -> None:
        self._report()
        self.number += 1
        self.news.set()
        self.news = trio.Event()

    async def _run(self) -> None:
        try:
            with self._scope:
                async with trio.open_nursery() as tasks:
                    if self._reporter is not None:
                        spawn(tasks, self._reporter.run)
                        spawn(tasks, self._watch_below)
                    if self._file is not None:
                        spawn(tasks, self._start_without_servers)
                    if self._options.on_change is not None:
                        tasks.start_soon(self._call_back, self._options.on_change)
                    await self._follow()
                    tasks.cancel_scope.cancel()
        finally:
            if not self.has_ended:
                self._end_with(self._calls.loop.closed())
            self.stop()

    async def _follow(self) -> None:
        while True:
            try:
                await self.advance()
            except ClientClosed, StopAsyncIteration:
                return
            except Exception as error:  # noqa: BLE001  (`ready` and the iteration raise it)
                if self._calls.loop.life.has_given_up:
                    await self._wind_up(error)
                    return
                self._fail(error)
                await self._calls.loop.logins.pause_after_refusal()
                self.source.restart()

    async def _wind_up(self, error: Exception) -> None:
        """Apply rule 8."""
        self._scope.shield = True  # the client is about to close
        if not self._is_successor:
            _log.warning("cannot read the configuration at %s: %r. %s", self.path, error, _NEXT_USE)
        await self._recall()
        if self.valid is not None and self._options.on_change is not None:
            while self._delivered_digest != self.valid.release.digest:  # noqa: ASYNC110
                await trio.sleep(0.05)

    def _fail(self, error: Exception) -> None:
        if isinstance(error, _REFUSALS):  # rule 4
            self._may_recall = False
            if self.valid is not None and self.valid.is_from_file:
                self.valid = None
        if self.stale_since is None:
            self.stale_since = trio.current_time()
        if repr(error) != repr(self.failure):
            _log.warning(
                "cannot read the configuration at %s, and will retry every 5 s. If this lasts,"
                " remove the cause: %r",
                self.path,
                error,
            )
            is_ours = isinstance(error, ZooKeeperError | Away)  # others come from the user's hooks
            problem = repr(error) if is_ours else self._reported(error)
            self._refusal = Refusal(release_of({}), [problem])
            self.failure = error
            self._announce()

    async def wait_beyond(self, seen: int) -> None:
        """Wait until `number` differs from `seen`, or the reader has ended (rule 5)."""
        if self._reading.locked():
            self.start()
        if not self.is_started and seen == self.number:
            await self.advance()
        elif not self.is_started and not seen:  # a new loop, and nobody may have read for long
            self.source.restart()
            await self.advance(known=self._judged)
        while self.number == seen and not self.has_ended:
            await self.news.wait()

    async def advance(self, known: Release | None = None) -> None:
        """Wait for the next state, and take or refuse it. A cancelled call loses no state.

        known: a release that is no news to the consumers.
        """
        async with self._reading:
            self._unjudged = self._unjudged or await self.source.next()
            try:
                await self._judge(*self._unjudged)
            except Exception:
                self._unjudged = None
                raise
            self._unjudged = self.failure = self.stale_since = None
            if self._judged != known:
                self._announce()

    async def _judge(self, znodes: dict[str, Znode], unreadable: list[str]) -> None:
        is_subtree = isinstance(self.source.watch, Releases)
        release = self._judged = release_of(znodes, is_subtree=is_subtree, unreadable=unreadable)
        files = {path: znode.data for path, znode in znodes.items()}
        try:
            decoded = await run_users_code(self._decode, {**files, **dict.fromkeys(unreadable)})
            await self._refuse_emptied(decoded.empty, znodes)
        except BadData as error:
            refusal = await run_users_code(self._refusal_of, release, error)
            await self._recall()
            stat = znodes["/"].stat if "/" in znodes else None
            self.refused = BadConfig(
                self.path, error.problems, self.valid and self.valid.value, stat
            )
            if self.is_started:  # else the consumer hears of it
                _log.warning(_WAITS if self.valid is None else _KEEPS, self.path, error)
            self._refusal = refusal
            return
        if self._file is not None:
            await run_blocking(self._file.store, release, files)
        self._use(ValidRelease(decoded.value, release, decoded.filled))

    def _refusal_of(self, release: Release, error: BadData) -> Refusal:
        if self._options.report_reasons:
            return Refusal(release, list(dict.fromkeys(error.problems)))
        return Refusal(release, reasons_for(conversion.problems_of(error), self._cls))

    def _reported(self, error: Exception) -> str:
        """Return what a report says of an error of the user's code, which may quote a secret."""
        return repr(error) if self._options.report_reasons else type(error).__name__

    async def _refuse_emptied(self, empty: Mapping[str, Meaning], znodes: dict[str, Znode]) -> None:
        """Raise BadData if rule 7 forbids these empty documents."""
        if not empty:
            return
        known = await self._cached() or self.valid
        emptied = lost_settings(empty, known.filled) if known else overwritten(empty, znodes)
        if emptied:
            texts = {each: NO_DATA % self.path if each == "/" else _EMPTIED for each in emptied}
            raise conversion.bad_data(
                [Problem(text, path[1:], fault=Fault.EMPTY) for path, text in texts.items()]
            )
        paths = [path for path, meaning in empty.items() if meaning is Meaning.EMPTIED]
        if paths and self.valid is None:
            full = (self.path if each == "/" else child_of(self.path, each[1:]) for each in paths)
            _log.warning(_STARTS_EMPTY, ", ".join(full))

    def _use(self, valid: ValidRelease) -> None:
        self.valid = valid
        self.refused = None
        self._may_recall = False
        self._refusal = None

    def _report(self) -> None:
        """Update this reader's status report with the release in use, and any rejected release."""
        if self._reporter is None:
            return
        using = None if self.valid is None else self.valid.release
        refusal = self._refusal
        if using is not None and self._options.on_change is not None:
            is_delivered = using.digest == self._delivered_digest
            if not is_delivered and refusal is None:
                # `on_change` has not finished with this release, which is reported afterwards.
                return
            if is_delivered and self._raised is not None:
                refusal = refusal or Refusal(using, [self._raised])
        if using is not None and not using.is_subtree and refusal is None:
            if self._below is None:
                return
            if self._below[1]:
                refusal = Refusal(using, [_IGNORES % self.path])
            elif not self._below[0]:
                # The znode has no children yet. Report the release as that of the whole subtree, so
                # that this reader is shown as outdated if files are published below the znode
                # later.
                using = attrs.evolve(using, is_subtree=True)
        self._reporter.uses(using)
        if refusal is not None:
            self._reporter.refuses(*refusal)

    async def _watch_below(self) -> None:
        """If the configuration is the znode's own data, watch for child files that are ignored."""
        while self.valid is None or self.valid.release.is_subtree:
            await self.news.wait()
        async with ChildrenWatch(self._calls, self._full) as listings:
            while True:
                try:
                    names = await anext(listings) or []
                    self._below = bool(names), await self._hides_a_field(names)
                    self._report()
                except ClientClosed:
                    return
                except Exception:  # noqa: BLE001  (`_follow` logs what also hinders reading)
                    self._below = True, False
                    self._report()
                    await self._calls.loop.logins.pause_after_refusal()

    async def _hides_a_field(self, names: list[str]) -> bool:
        """Whether a child has settings that are ignored because the parent znode has data.

        Folders of locks do not count, nor do children that have named readers of their own.
        """
        reported = {each.removesuffix(REPORTS) for each in names if is_report(each)}
        names = [each for each in names if not is_report(each) and each not in reported]
        if (fields := fields_among(names, self._cls)) is None:
            value = None if self.valid is None else self.valid.value
            fields = [each for each in names if isinstance(value, Mapping) and each in value]
        else:
            names = []
        waiting = [(child_of(self._full, each), each in fields) for each in (*fields, *names)]
        for _ in range(PROBED_MAX):
            if not waiting:
                break
            path, is_field = waiting.pop(0)
            if (stat := await self._calls.exists(path)) is None or stat.ephemeral_owner:
                continue
            if stat.data_length:
                return True
            if is_field and stat.num_children:
                waiting += [(child_of(path, each), True) for each in await self._calls.names(path)]
        return False

    async def _start_without_servers(self) -> None:
        loop = self._calls.loop
        with trio.move_on_after(START_SECONDS):
            while loop.state is State.CONNECTED or not loop.servers.have_all_failed:  # noqa: ASYNC110
                await trio.sleep(0.05)
        await self._recall()

    async def _recall(self) -> None:
        """Use the release in the cache file, if rule 4 allows it."""
        cached = await self._cached()
        if cached and self._file and self._may_recall:  # the servers may have answered meanwhile
            _log.warning(
                "the servers have given no valid configuration for %s, so the program starts from"
                " the older copy in %s. %s",
                self.path,
                self._file.file,
                self._outlook("It switches by itself when they give one"),
            )
            self._use(cached)
            self._announce()

    async def _cached(self) -> ValidRelease | None:
        """Return the release in the cache file, if it is valid and rule 4 allows it."""
        async with self._recalling:
            if self._file is None or not self._may_recall:
                return None
            try:
                if (kept := await run_blocking(self._file.load)) is not None:
                    value, _, filled = await run_users_code(self._decode, kept[1])
                    return ValidRelease(value, kept[0], filled, is_from_file=True)
            except Exception as error:  # noqa: BLE001  (the servers may still have a valid one)
                _log.warning(
                    "ignoring the cache file %s, whose configuration is invalid: %s. The program"
                    " waits for the servers, whose next valid configuration will replace the file",
                    self._file.file,
                    error,
                )
            self._may_recall = False
            return None

    async def _call_back(self, on_change: Callable[[Any], object]) -> None:
        while True:
            news = self.news
            valid = self.valid
            if valid is not None and valid.release.digest != self._delivered_digest:
                self._delivered_digest = None
                try:
                    if isawaitable(result := on_change(valid.value)):
                        await result
                    self._raised = None
                except Exception as error:  # noqa: BLE001  (it is logged)
                    self._raised = _RAISED % self._reported(error)
                    _log.exception(
                        "the on_change function for the configuration at %s has raised an error;"
                        " correct the function. config.current has the new settings all the same,"
                        " and the function will be called again at the next change",
                        self.path,
                    )
                self._delivered_digest = valid.release.digest
                self._report()
            await news.wait()


class ConfigWatch[Settings](Iteration["Settings | BadConfig[Settings]"], Unpicklable):
    """A configuration that stays valid and fresh while a block runs. `zk.config` makes one.

        async with zk.config("/settings", Settings) as config:
            await config.ready()
            print(config.current, config.release, config.refused, config.is_stale)

    Entering never waits or raises. It is also an iterator, with or without a block. Each loop over
    it yields the object or a `BadConfig` at once, and the latest after each change.

    A single text, duration or the like needs no quotes: `hello` is a `str`, and `10s` a timedelta.

    If the znode has no data, its children are the fields, and each transaction arrives whole:

    * The file `max-rate`, `max_rate.json` or `max_rate.txt` is the field `max_rate`. A folder is a
      nested class, a dict or a list.
    * A name that ends in `.json` or `.toml` gives the format. Other files for a class, a dict or a
      list have the format of the codec. The rest are plain text, such as `80`, `true`, `True` or
      `10s`; a single line loses its line end. A field for `bytes` gets the data as they are.
    * A text in JSON's quotes without a line end is what `zk.typed` writes, and is decoded as that.
      To keep such quotes, end the file's name in `.txt`.
    * A name that ends in `.yaml` or `.yml` means YAML, unless the field takes the file by the rule
      above. So a `str` or `Any` gets the text, and such a file keeps its suffix as a key of a dict.
      With the codec `YAML`, a file for a class, a dict or a list always loses that suffix.
    * Ephemeral znodes are ignored, and so are unknown znodes that have no data in or below them.
    * A field that this client may not read raises NoAuth, even if it has a default. At ZooKeeper,
      only a check finds that an ACL has closed a file, within 5 s for each eight znodes. Until
      then, a release may still have that file's old data.
    * A suffix that puts a file aside, such as `.disabled`, `.bak`, `.old` or `.example`, makes its
      name an unknown key. Other suffixes are dropped: `certificate.pem` is the field `certificate`.
    * A subtree without any data is refused, unless `allow_empty` is set. With the codec `TOML` a
      reader starts on it with a warning, unless it has become empty.
    * A reader refuses a file for a class, a dict or a list that has become empty. A TOML or
      YAML file with only comments gives the field's declared defaults, and without any counts as
      empty. Such YAML is None for a field that may be.
    """

    _pickling_error = (
        "a configuration cannot be pickled, because it follows changes in this process: pass"
        " config.current, or call zk.config() in the other process"
    )
    _outlives_references = False
    """Whether only `on_change` uses it, so that the program need not keep a reference."""

    def __init__(
        self,
        calls: Calls,
        full: str,
        cls: type[Settings],
        codec: Codec,
        options: ConfigOptions = PLAIN,
    ) -> None:
        options.check(cls, codec)
        self._reader = ConfigReader(calls, full, cls, codec, options)
        super().__init__(calls, full, self._reader.stop)
        self._seen = 0
        self._loops: WeakSet[ConfigLoop[Settings]] = WeakSet()
        self._has_warned = False
        self._needs_task = (options.on_change, options.cache_file, options.name) != (None,) * 3
        if options.on_change is not None:
            self._outlives_references = True
            self._reader.start()

    def _dropped(self) -> None:
        if not (self._outlives_references or self._is_closed or self._calls.loop.is_forked):
            self.stop()

    def _take_over_from(self, parent: ConfigWatch[Settings]) -> bool:
        """Take over a watch after a fork or a `connect_timeout`; return whether it reads."""
        self._reader.inherit(parent._reader)
        if not parent._calls.loop.is_forked:
            self._seen, self._returned = parent._seen, parent._returned
            for each in [*parent._loops]:
                each._follow(self)
        if parent._is_closed:
            self.stop()
        elif parent._reader.is_started:
            self._reader.start()
        return self._reader.is_started and not self._reader.has_ended

    def __aiter__(self) -> Iteration[Settings | BadConfig[Settings]]:
        return ConfigLoop(self)

    def stop(self) -> None:
        """Stop following the configuration, and end each loop over it.

        config = zk.config("/settings", Settings, on_change=print)
        config.stop()
        """
        for each in [*self._loops]:
            each.stop()
        super().stop()

    async def __aenter__(self) -> Self:
        self._start()
        return self

    def _start(self) -> None:
        if not self._reader.is_started and self._notice_use is not None:
            self._notice_use()
        self._reader.start()

    @property
    def current(self) -> Settings:
        """The latest valid configuration. Reading it takes no request and no lock.

        Read it once for each piece of work: the next read may give the next release. Before the
        first valid one it raises NotReady, or the servers' error, such as NoAuth. After an error
        has ended the client, it raises ClientClosed. After the block it keeps its last value, and
        logs one warning.
        """
        value = self._latest()
        if self._reader.has_ended and not self._has_warned:
            if self._calls.loop.life.has_given_up and not self._is_closed:
                return value  # the next use connects again
            self._has_warned = True
            _log.warning(
                "config.current for %s was read after its `with` block or its client had ended, so"
                " it will never change again: keep both open for as long as you use the settings",
                self._reader.path,
            )
        return value

    def _latest(self) -> Settings:
        reader = self._reader
        valid = reader.valid
        refused = reader.refused
        failure = reader.failure
        if self._calls.loop.is_forked:
            raise ForeignUse(FORKED)
        self._calls.loop.refuse_if_aborted()
        if valid is not None:
            value: Settings = valid.value
            return value
        if failure is not None:
            raise failure.with_traceback(None)
        why = (
            "call ready() first, which waits for it"
            if refused is None
            else f"{'; '.join(refused.problems)}. Publish a valid one"
        )
        raise NotReady(f"there is no valid configuration at {reader.path} yet: {why}")

    async def ready(self, *, timeout: float | timedelta | None = None) -> Settings:
        """Wait for the first valid configuration, and return `current`.

        It waits while the configuration is missing or invalid; the log says why. Raises NoAuth if
        this client may not read it, and ClientClosed after the block. See `Client.lock` for
        `timeout` and TimedOut.
        """
        with time_limit(seconds := seconds_to_wait(timeout)):
            reader = self._reader
            self._start()
            await trio.lowlevel.checkpoint_if_cancelled()
            lifted = None
            if reader.valid is None and isinstance(reader.failure, AuthFailed):
                lifted = reader.failure
                await self._calls.loop.room()  # raises while the login is refused
            while reader.valid is None and reader.failure in (None, lifted):
                if reader.has_ended:
                    raise ClientClosed(
                        "this configuration is no longer followed, because its `with` block has"
                        " ended: call ready() inside the block"
                    )
                why = "" if reader.refused is None else f" ({'; '.join(reader.refused.problems)})"
                if why and seconds <= 0:
                    raise trio.WouldBlock(
                        f"there is no valid configuration at {reader.path}{why}: publish one, or"
                        " pass a longer timeout to wait for it"
                    )
                with self._calls.waiting_for(f"a valid configuration{why} at", self._path):
                    await reader.news.wait()
            return self.current

    @property
    def release(self) -> Release | None:
        """The release that `current` was made of; None before the first."""
        valid = self._reader.valid
        return None if valid is None else valid.release

    @property
    def refused(self) -> BadConfig[Settings] | None:
        """What is wrong with the servers' latest configuration; None if it is valid."""
        return self._reader.refused

    @property
    def is_stale(self) -> bool:
        """Whether `current` may be old: it is from the cache file, or no changes arrive now."""
        reader = self._reader
        watch = self._reader.source.watch
        if reader.valid is None or reader.valid.is_from_file or reader.stale_since is not None:
            return True
        if isinstance(watch, Releases) and self._calls.loop.state is State.CONNECTED:
            return reader.has_ended or not (watch.keeps_up or self._calls.loop.has_just_moved)
        return reader.has_ended or watch.stale_since is not None

    def _behind_since(self) -> float | None:
        reader = self._reader
        since = reader.stale_since
        return reader.source.watch.stale_since if since is None else since

    async def _next(self) -> Settings | BadConfig[Settings]:
        return await self._next_for(self)

    async def _next_for(
        self, consumer: Self | ConfigLoop[Settings]
    ) -> Settings | BadConfig[Settings]:
        reader = self._reader
        self._outlives_references = False
        if self._needs_task:
            reader.start()
        await reader.wait_beyond(consumer._seen)
        consumer._seen = reader.number
        self._calls.loop.refuse_if_aborted()
        if reader.failure is not None:
            raise reader.failure.with_traceback(None)
        return reader.refused or self._latest()


class ConfigLoop[Settings](Iteration["Settings | BadConfig[Settings]"]):
    """One loop over a configuration (rule 5)."""

    def __init__(self, watch: ConfigWatch[Settings]) -> None:
        super().__init__(watch._calls, watch._path)
        self._seen = 0
        self._is_closed = watch._is_closed
        self._follow(watch)

    def _follow(self, watch: ConfigWatch[Settings]) -> None:
        self._watch, self._calls = watch, watch._calls
        self._notice_use = watch._notice_use
        watch._loops.add(self)

    def _behind_since(self) -> float | None:
        return self._watch._behind_since()

    async def _next(self) -> Settings | BadConfig[Settings]:
        return await self._watch._next_for(self)
