"""Finds the instances of a service, and picks one that works.

Each instance is a child of the service's znode, created by `zk.member` with the data of
`Instance.encode`. The client caches them, so picking sends no request.

1. A draining instance is not picked; its current users may go on.
2. An instance that fails EJECT_AFTER times in a row is ejected: it is not picked for some seconds.
   Each further ejection lasts twice as long, up to EJECT_FACTOR_MAX times the first. A success
   resets the count, and so does a new registration under the same name.
3. If all eligible instances are ejected, the one whose ejection ends first is picked: a doubtful
   instance is better than none.
4. A child that is not a valid instance is left out, and listed in `problems`.

Limits: a dead instance is listed until its session expires; until then only its failures reveal it.
Without a connection the last known instances are picked: see `stale_since`. Each client counts only
its own failures.
"""

import hashlib
import math
import random
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from datetime import timedelta
from operator import attrgetter
from typing import Literal, NamedTuple

import attrs
import trio

from coord.base.frozen import define, frozen
from coord.base.lazy import json
from coord.client._base.diagnosis.scopes import scope
from coord.client._base.errors import ClientClosed
from coord.client._base.inputs.callbacks import call_plain
from coord.client._base.znodes import Tree, Znode
from coord.client._requests.calls import Calls
from coord.client._requests.waiting import seconds_to_wait, time_limit, waiting_for
from coord.client._watches.cache import Cache, open_cache

StrategyName = Literal["round_robin", "random", "least_used", "sticky"]
"""How an instance is picked: in turn, at random, the least busy, or always the same for a key.

Every strategy respects the weights.

    async with zk.discover("/services/web", "sticky") as web:
        instance = web.pick(key="customer 7")
"""

_KEYS = ("address", "weight", "draining", "labels")


@frozen
class Instance:
    """An instance of a service, as it describes itself.

        mine = client.Instance("10.0.0.7:8080", labels={"zone": "a"})
        async with zk.member("/services/web", mine.encode()) as member:
            await serve_until_told_to_stop()
            await member.update(mine.drain().encode())
            await finish_what_is_under_way()

    address: where it is, as "host:port" or a URL.
    weight: its share of the work, relative to the other instances.
    draining: whether it takes no new work, because it will end soon.
    labels: any other facts, such as its zone or version.
    name: the name of its znode; "" before it has one.

    Raises ValueError for an invalid field, such as a weight that is not above 0.
    """

    address: str = attrs.field(validator=attrs.validators.instance_of(str))
    weight: float = attrs.field(default=1.0)
    draining: bool = attrs.field(default=False, validator=attrs.validators.instance_of(bool))
    labels: Mapping[str, str] = attrs.field(factory=dict)
    name: str = attrs.field(default="", kw_only=True)

    @weight.validator
    def _check_weight(self, _attribute: object, weight: float) -> None:
        if type(weight) not in (int, float) or not 0 < weight < math.inf:
            raise ValueError(f"weight must be a finite number above 0, not {weight!r}")

    @labels.validator
    def _check_labels(self, _attribute: object, labels: Mapping[str, str]) -> None:
        if not isinstance(labels, dict) or not all(type(v) is str for v in labels.values()):
            raise ValueError(f"labels must be a dict of strings, not {labels!r:.40}")

    def drain(self) -> Instance:
        """Return a copy that is draining."""
        return attrs.evolve(self, draining=True)

    def encode(self) -> bytes:
        """Return the data for its znode: a JSON object."""
        return json.dumps({key: getattr(self, key) for key in _KEYS}).encode()

    @classmethod
    def decode(cls, name: str, data: bytes) -> Instance:
        """Return the instance that a znode of this `name` and `data` describes.

            data, _ = await zk.get("/services/web/a")
            print(Instance.decode("a", data).address)

        Raises ValueError for invalid data.
        """
        raw = json.loads(data)
        if not isinstance(raw, dict) or "address" not in raw:
            raise ValueError(
                'an instance\'s data must be a JSON object with the key "address": register with'
                " Instance(address).encode()"
            )
        if unknown := raw.keys() - set(_KEYS):
            raise ValueError(
                f"an instance's data have unknown keys: {', '.join(sorted(unknown))}. Use only the"
                f" keys {', '.join(_KEYS)}"
            )
        try:
            return cls(**raw, name=name)
        except TypeError as error:
            raise ValueError(str(error)) from error


def _with_own_labels(it: Instance) -> Instance:
    """Return a copy, so that a program that edits the labels of one state changes no other."""
    return Instance(it.address, it.weight, it.draining, {**it.labels}, name=it.name)


@define(eq=False)
class Usage:
    """An instance, and this client's experience with it."""

    instance: Instance
    czxid: int
    """The zxid of its registration. A new one means a new process, whose counts start at 0."""
    picks: float
    """Rises by 1 / weight with each pick. Round robin picks the lowest."""
    in_use: int = 0
    """How many blocks use it now."""
    failures: int = 0
    """Its failures since the last success or ejection."""
    ejections: int = 0
    """Its ejections since the last success."""
    ejected_until: float = -math.inf
    """Until when it is not picked, by Trio's clock."""
    copy: Instance | None = None
    """What the program has got of `instance` in this state of the service."""

    def for_program(self) -> Instance:
        """Return the instance to hand out."""
        self.copy = self.copy or _with_own_labels(self.instance)
        return self.copy


def _round_robin(usages: Sequence[Usage], _key: str) -> Usage:
    return min(usages, key=attrgetter("picks"))  # they are sorted by name, which breaks ties


def _random(usages: Sequence[Usage], _key: str) -> Usage:
    return random.choices(usages, [usage.instance.weight for usage in usages])[0]


def _least_used(usages: Sequence[Usage], _key: str) -> Usage:
    return min(usages, key=lambda usage: (usage.in_use / usage.instance.weight, usage.picks))


def _sticky(usages: Sequence[Usage], key: str) -> Usage:
    """Pick by rendezvous hashing: when an instance goes, only its own keys move."""

    def score(usage: Usage) -> float:
        digest = hashlib.blake2b(f"{key}\0{usage.instance.name}".encode(), digest_size=8).digest()
        fraction = (int.from_bytes(digest) + 1) / (2**64 + 1)
        return -usage.instance.weight / math.log(fraction)

    return max(usages, key=score)


STRATEGIES: dict[StrategyName, Callable[[Sequence[Usage], str], Usage]] = {
    "round_robin": _round_robin,
    "random": _random,
    "least_used": _least_used,
    "sticky": _sticky,
}
EJECT_AFTER = 3
EJECT_SECONDS = 5.0
EJECT_FACTOR_MAX = 64


def _any_instance(_instance: Instance) -> bool:
    return True


class Child(NamedTuple):
    """A child of the service's znode, and what its data say."""

    znode: Znode
    meaning: Instance | str
    """A text tells why it is no instance. The program gets only copies of an instance."""


def _child(name: str, znode: Znode, before: Child | None) -> Child:
    if before is not None and before.znode.data == znode.data:
        return Child(znode, before.meaning)
    try:
        return Child(znode, Instance.decode(name, znode.data))
    except ValueError as error:
        return Child(znode, str(error))


class NoInstance(Exception):  # noqa: N818  (it says what there is)
    """The service has no instance that can be picked.

    async with zk.discover("/services/web") as web:
        try:
            instance = web.pick()
        except NoInstance:
            instance = await web.wait()
    """


class Discovery:
    """The instances of a service, while a block runs.

        async with zk.discover("/services/web") as web:
            with web.using() as instance:
                await ask(instance.address)
            for each in web.instances:
                print(each.name, each.address, web.is_ejected(each), web.stale_since)

    An exception that leaves the block of `using` counts as a failure of the instance.
    """

    def __init__(
        self,
        cache: Cache,
        path: str,
        strategy: StrategyName = "round_robin",
        *,
        eject_after: int = EJECT_AFTER,
        eject_seconds: float = EJECT_SECONDS,
    ) -> None:
        self.path = path
        """The service."""
        self.problems: dict[str, str] = {}
        """What is wrong with each child that is not a valid instance, by name."""
        self._cache = cache
        if strategy not in STRATEGIES:
            raise ValueError(f"strategy must be one of {', '.join(STRATEGIES)}, not {strategy!r}")
        self._strategy = STRATEGIES[strategy]
        self._eject_after = eject_after
        self._eject_seconds = eject_seconds
        self._usages: dict[str, Usage] = {}
        self._seen = -1
        self._decoded: tuple[int, list[Instance]] = (-1, [])
        """The number of a state of the cache, and its instances."""
        self._children: dict[str, Child] = {}
        """Those of the last state that was read, by name."""

    @property
    def instances(self) -> list[Instance]:
        """All instances, including draining and ejected ones, sorted by name."""
        return self._instances_in(self._cache.snapshot(), self._cache.published)

    @property
    def stale_since(self) -> float | None:
        """Since when changes may be missing, as `Cache.stale_since`; None while up to date."""
        return self._cache.stale_since

    def pick(self, key: str = "", *, where: Callable[[Instance], bool] = _any_instance) -> Instance:
        """Return an instance to use now; raise NoInstance if there is none.

            instance = web.pick(where=lambda each: each.labels.get("zone") == "a")

        key: the strategy "sticky" picks the same instance for the same key.
        where: a plain function that tells which instances are eligible.
        """
        return self._pick(key, where).for_program()

    @contextmanager
    def using(
        self, key: str = "", *, where: Callable[[Instance], bool] = _any_instance
    ) -> Iterator[Instance]:
        """Pick an instance for a block, by `key` and `where` as `pick` does; count the outcome."""
        usage = self._pick(key, where)
        usage.in_use += 1
        try:
            yield usage.for_program()
        except Exception:
            self._failed(usage)
            raise
        else:
            self._succeeded(usage)
        finally:
            usage.in_use -= 1

    async def wait(self, key: str = "", *, timeout: float | timedelta | None = None) -> Instance:
        """Wait until there is an instance, and pick one.

        `key` is as for `pick`. See `Client.lock` for `timeout` and TimedOut.
        """
        with time_limit(seconds := seconds_to_wait(timeout)):
            return await self._pick_one(key, wait=seconds > 0)

    async def _pick_one(self, key: str, *, wait: bool) -> Instance:
        while True:
            self._cache._raise_refusal()  # noqa: SLF001
            seen = self._cache.published
            try:
                instance = self.pick(key)
            except NoInstance:
                if not wait:
                    raise trio.WouldBlock(
                        f"the service {self.path} has no instance: start one, or pass a longer"
                        " timeout"
                    ) from None
                loop = self._cache._calls.loop  # noqa: SLF001
                with waiting_for(f"an instance of {self.path}", loop):
                    await self._cache.wait_beyond(seen)
            else:
                await trio.lowlevel.checkpoint()
                return instance

    def failed(self, instance: Instance) -> None:
        """Count a failure of an `instance` that was picked without `using`.

        async with zk.discover("/services/web") as web:
            instance = await web.wait()
            web.failed(instance)
            web.succeeded(instance)
        """
        if (usage := self._usage_of(instance)) is not None:
            self._failed(usage)

    def succeeded(self, instance: Instance) -> None:
        """Count a success of an `instance` that was picked without `using`."""
        if (usage := self._usage_of(instance)) is not None:
            self._succeeded(usage)

    def is_ejected(self, instance: Instance) -> bool:
        """Whether an `instance` is being skipped because of its failures."""
        usage = self._usages.get(instance.name)
        return usage is not None and usage.ejected_until > trio.current_time()

    def _usage_of(self, instance: Instance) -> Usage | None:
        if self._seen < self._decoded[0]:  # `instances` has shown a state that no pick has seen
            with suppress(ClientClosed):
                self._refresh()
        return self._usages.get(instance.name)

    def _pick(self, key: str, where: Callable[[Instance], bool]) -> Usage:
        self._refresh()
        refusal = "where must not be async, because picking never waits: write a plain function"
        usages = [usage for usage in self._usages.values() if not usage.instance.draining]
        if where is not _any_instance:
            usages = [each for each in usages if call_plain(refusal, where, each.for_program())]
        if not usages:
            lack = "none is valid (see `problems`)" if self.problems else "none is registered"
            raise NoInstance(
                f"the service {self.path} has no instance to pick: {lack}, or all are draining or"
                " excluded by `where`. Call wait() to wait for one"
            )
        now = trio.current_time()
        working = [usage for usage in usages if usage.ejected_until <= now]
        if working:
            usage = self._strategy(working, key)
        else:
            usage = min(usages, key=lambda usage: usage.ejected_until)
        for each in self._usages.values():
            if each.instance.draining or each.ejected_until > now:
                # Keep pace, or it would get every pick when it returns.
                each.picks = max(each.picks, usage.picks)
        usage.picks += 1 / usage.instance.weight
        return usage

    def _failed(self, usage: Usage) -> None:
        usage.failures += 1
        if usage.failures >= self._eject_after:
            factor = min(EJECT_FACTOR_MAX, 2**usage.ejections)
            usage.failures = 0
            usage.ejections += 1
            usage.ejected_until = trio.current_time() + self._eject_seconds * factor

    def _succeeded(self, usage: Usage) -> None:
        usage.failures = usage.ejections = 0
        usage.ejected_until = trio.current_time()

    def _instances_in(self, tree: Tree, published: int) -> list[Instance]:
        """Return the instances in a state of the cache, and set `problems`. Any thread may ask."""
        self._cache._calls.loop.refuse_if_aborted()  # noqa: SLF001
        number, instances = self._decoded
        if number != published:
            meanings = (child.meaning for child in self._children_in(tree).values())
            instances = [_with_own_labels(it) for it in meanings if isinstance(it, Instance)]
            self._decoded = published, instances
        return list(instances)

    def _children_in(self, tree: Tree) -> dict[str, Child]:
        """Decode the new and changed children, and set `problems`. Any thread may ask."""
        known, children, problems = self._children, {}, {}
        for name in tree.children():
            znode, child = tree[f"/{name}"], known.get(name)
            if child is None or child.znode is not znode:
                child = _child(name, znode, child)
            children[name] = child
            if isinstance(child.meaning, str):
                problems[name] = child.meaning
        self._children, self.problems = children, problems
        return children

    def _refresh(self) -> None:
        self._cache._calls.loop.refuse_if_aborted()  # noqa: SLF001
        if self._seen == self._cache.published:
            return
        self._seen = self._cache.published
        before, self._usages = self._usages, {}
        picks = min((usage.picks for usage in before.values()), default=0.0)
        for name, (znode, instance) in self._children_in(self._cache.snapshot()).items():
            if isinstance(instance, str):
                continue
            usage = before.get(name)
            if usage is None or usage.czxid != znode.stat.czxid:
                usage = Usage(instance, znode.stat.czxid, picks)
            usage.instance, usage.copy = instance, None
            self._usages[name] = usage


@scope
async def discovery(
    calls: Calls, full: str, nursery: trio.Nursery, make: Callable[[Cache], Discovery]
) -> AsyncIterator[Discovery]:
    """Cache the instances while the body runs."""
    async with open_cache(calls, full, nursery) as cache:
        yield make(cache)
