"""Runs an episode twice on one object, and finds the state that the episode leaves behind.

An episode ends where it began: a link breaks and comes back, a session opens and closes.

    def break_and_return(links):
        links.connect(2)
        links.send(2, b"hello")
        links.lose(2)
        return links.take_events()

    twice(Links(), break_and_return, may_differ={"Peer.sent_count": "a counter for mntr"})
    await twice_async(client, lock_and_unlock, may_grow={"<Ensemble>": "the test's servers"})

The checks:

1. After each run, every field equals that of the new object. The new object is the subject before
   the first run, unless the test passes `new=`. The check finds the fields itself, at any depth. Of
   most objects of other packages, it compares only the items and the attributes in `PROBES`.
2. Both runs return equal results.
3. No container grows from the first run to the second, not even in a field that may differ.

`may_differ` exempts fields from check 1: counters, clocks, indexes. `may_grow` exempts them from
check 3 too: a log, or the world around the subject. Both map a name to the reason. A name that
matches no field fails the test.

A public field is named as `field`, `Class.field` or the end of a path without its subscripts
(`peers.unsent`). A private field is described instead, so that renaming it fails no test:

    <Ensemble>         a private field that holds an `Ensemble`
    Links.<set>        one private field of `Links` that holds a set
    Links.<number>*3   three private fields of `Links` that hold an int or a float
    <running>          every private number that is above zero in the new object

`<running>` suits clocks, counters and indexes, also in containers. It still checks the numbers that
rest at zero, such as bytes in flight. A description fails if more fields differ than it counts.

A failure shows the path: `links.peers[2].unsent: 3 items, new: 0`.
"""

import gc
import itertools
import math
import re
import weakref
from collections import defaultdict, deque
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Set
from enum import Enum
from functools import partial
from pathlib import PurePath
from types import (
    BuiltinFunctionType,
    FunctionType,
    MemberDescriptorType,
    MethodType,
    SimpleNamespace,
)
from typing import Any

Reasons = Mapping[str, str]

OUR_PACKAGES = {"coord", "tests", "benchmarks", "__main__"}
PLAIN = (type(None), int, float, str, bytes, Enum, PurePath, range, itertools.count)
NO_FIELDS: Reasons = {}
NOT_SET = "(not set)"
RUNNING = "<running>"
PROBES = ("is_set", "locked", "qsize", "done", "closed", "value", "cancel_called", "statistics")
"""The attributes that show the state of another package's object: a lock, an event, a channel."""


class FieldCopy:
    """A copy of one value: its text, its size if it is a container, and the copies of its parts."""

    def __init__(self, value: object) -> None:
        self.classes = [cls.__name__ for cls in type(value).__mro__]
        is_number = isinstance(value, int | float) and not isinstance(value, bool | Enum)
        self.kinds = ["number"] if is_number else self.classes
        self.is_running = is_number and 0 < value < math.inf
        self.text = _text(value)
        items = _items(value)
        sized = value if isinstance(value, bytearray) else items
        self.size = None if sized is None else len(sized)
        self.parts: dict[str, Any] = (items or {}) | _fields(value)


def _is_ours(value: object) -> bool:
    return type(value).__module__.partition(".")[0] in OUR_PACKAGES


def _text(value: object) -> str:
    if isinstance(value, (*PLAIN, bytearray)):
        return repr(value)
    if isinstance(value, memoryview):
        return "memoryview" if "released" in repr(value) else repr(bytes(value))
    is_named = isinstance(value, type | FunctionType | MethodType | BuiltinFunctionType)
    return value.__qualname__ if is_named else type(value).__name__


def _items(value: Any) -> dict[str, object] | None:
    """The items of a container, by subscript."""
    if _is_ours(value) and not isinstance(value, dict | list | tuple | set | deque):
        return None  # its fields hold the items
    if isinstance(value, Mapping):
        return {_subscript(key, at): item for at, (key, item) in enumerate(list(value.items()))}
    if isinstance(value, Set | weakref.WeakSet):
        return {_subscript(key, at): key for at, key in enumerate(sorted(value, key=_text))}
    if isinstance(value, list | tuple | deque):
        return {f"[{at}]": item for at, item in enumerate(_sorted_if_heap(value))}
    return None


def _subscript(key: object, position: int) -> str:
    parts = key if isinstance(key, tuple) else (key,)
    return f"[{key!r}]" if all(isinstance(x, PLAIN) for x in parts) else f"[#{position}]"


def _sorted_if_heap(items: Any) -> list[object]:
    """Return the items as a list, sorted if they form a heap: equal heaps may differ in order."""
    try:
        if isinstance(items, list) and all(
            isinstance(item, tuple) and not item < items[max(at - 1, 0) // 2]
            for at, item in enumerate(items)
        ):
            return sorted(items)
    except TypeError:
        pass
    return list(items)


def _fields(value: Any) -> dict[str, object]:
    if isinstance(value, (*PLAIN, type)):
        return {}
    if isinstance(value, MethodType):
        return {".__self__": value.__self__}
    if isinstance(value, partial):
        return {".func": value.func, ".args": value.args, ".keywords": value.keywords}
    if isinstance(value, weakref.ref):
        return {".target": value()}
    if not (_is_ours(value) or isinstance(value, SimpleNamespace) or _is_statistics(value)):
        probed = {name: getattr(value, name) for name in PROBES if hasattr(type(value), name)}
        return {f".{name}": x() if callable(x) else x for name, x in probed.items()}
    names = list(getattr(value, "__dict__", ()))
    for cls in type(value).__mro__:
        names += [name for name, x in vars(cls).items() if isinstance(x, MemberDescriptorType)]
        names += vars(cls).get("__mypyc_attrs__", ())
    return {f".{name}": getattr(value, name) for name in names if hasattr(value, name)}


def _is_statistics(value: object) -> bool:
    return type(value).__name__.endswith("Statistics")  # Trio's


def copy_fields(subject: object) -> FieldCopy:
    """Copy the fields and items of `subject` at any depth; cycles stay cycles.

    Most objects of other packages are not entered: only their items and `PROBES` are copied.
    """
    gc.collect()  # for weak references
    copies = {id(subject): (subject, FieldCopy(subject))}  # holding a value keeps its id unique
    pending = [copies[id(subject)][1]]
    while pending:
        parts = pending.pop().parts
        for step, value in parts.items():
            if id(value) not in copies:
                copies[id(value)] = (value, FieldCopy(value))
                pending.append(copies[id(value)][1])
            parts[step] = copies[id(value)][1]
    return copies[id(subject)][1]


class EpisodeCheck:
    """Checks that an object is like new after each of two runs of a scenario (an *episode*).

    The fields named in `may_differ` and `may_grow` need not be like new.
    """

    def __init__(self, new: object, may_differ: Reasons, may_grow: Reasons) -> None:
        assert all([*may_differ.values(), *may_grow.values()]), "each name needs a reason"
        private = [name for name in (*may_differ, *may_grow) if re.search(r"(^|[.<])_[^_]", name)]
        assert not private, f"describe these private fields instead of naming them: {private}"
        self._root = type(new).__name__.lower()
        self._new = copy_fields(new)
        counted = (name.partition("*") for name in (*may_differ, *may_grow))
        self._counts = {name: int(count or 1) for name, _, count in counted}
        self._may_grow = {name.partition("*")[0] for name in may_grow}
        self._exempt = set(self._counts)
        self._described: defaultdict[str, set[str]] = defaultdict(set)
        """For each exemption such as `Links.<set>`, the differing private fields it covered."""
        self._matched: set[str] = set()
        self._runs: list[tuple[FieldCopy, object]] = []

    def after_run(self, subject: object, result: object) -> None:
        """Assert that a run of the episode has left `subject` like new, except in exempt fields."""
        __tracebackhide__ = True
        left = copy_fields(subject)
        self._runs.append((left, result))
        problems = [
            f"{path}: {difference}"
            for path, now, new in self._pairs(left, self._new, self._exempt)
            if (difference := _difference(now, new))
        ]
        problems += [
            f"{name} counts {self._counts[name]}, but these differ: {', '.join(sorted(fields))}"
            for name, fields in self._described.items()
            if len(fields) > self._counts[name]
        ]
        if len(self._runs) == 2:
            problems += self._compare_runs()
        assert not problems, "\n".join([f"after run {len(self._runs)}:", *problems[:40]])

    def _compare_runs(self) -> Iterator[str]:
        (first, first_result), (second, second_result) = self._runs
        if second_result != first_result:
            yield f"the result: {second_result!r}, after run 1: {first_result!r}"
        for path, now, before in self._pairs(second, first, self._may_grow):
            if (now.size or 0) > (before.size or 0):
                yield f"{path}: grows to {now.size} items, after run 1: {before.size}"
        for name in sorted(self._exempt - self._matched):
            yield f"{name!r} matches no field"

    def _pairs(
        self, one: FieldCopy, other: FieldCopy, skipped: Collection[str]
    ) -> Iterator[tuple[str, FieldCopy, FieldCopy]]:
        """Walk two copied objects; yield each path and both values, except in `skipped` fields."""
        pending = deque([(self._root, f".{self._root}", one, other)])
        seen = set()
        while pending:
            path, dotted, one, other = pending.popleft()
            if one.parts and (one, other) in seen:
                continue
            seen.add((one, other))
            yield path, one, other
            for step, part, counterpart in _counterparts(one, other):
                inner = dotted + step if step[0] == "." else dotted
                names = self._names(inner, one.classes, step) if step[0] == "." else set()
                if inner.rpartition(".")[2].startswith("_"):
                    names |= self._describe(one, step, part, counterpart)
                self._matched |= names
                if names.isdisjoint(skipped):
                    pending.append((path + step, inner, part, counterpart))

    def _describe(self, owner: FieldCopy, step: str, now: FieldCopy, before: FieldCopy) -> set[str]:
        """Return the exemptions, such as `Links.<set>`, that fit a private field or its item."""
        if RUNNING in self._exempt and before.is_running and now.kinds == ["number"]:
            return {RUNNING}
        prefixes = ["", *(f"{name}." for name in owner.classes)] if step[0] == "." else []
        fitting = {f"{prefix}<{kind}>" for prefix in prefixes for kind in now.kinds + before.kinds}
        if now.text == "None":  # in another episode it may hold any kind
            starts = tuple(f"{prefix}<" for prefix in prefixes[1:])
            self._matched |= {name for name in self._exempt if name.startswith(starts)}
        items = (pair for at, *pair in _counterparts(now, before) if at[0] == "[")
        if _difference(now, before) or any(itertools.starmap(_difference, items)):
            for name in fitting & self._exempt:
                self._described[name].add(step[1:])
        return fitting & self._exempt

    def _names(self, dotted: str, classes: list[str], step: str) -> set[str]:
        by_class = self._exempt & {name + step for name in classes}
        return by_class | {name for name in self._exempt if dotted.endswith(f".{name}")}


def _counterparts(one: FieldCopy, other: FieldCopy) -> Iterator[tuple[str, FieldCopy, FieldCopy]]:
    """Pair the fields and items of two copied objects by name, so that they can be compared.

    Items whose keys differ between the two, such as session ids, are paired in their order.
    """
    spare = (x for step, x in other.parts.items() if step[0] == "[" and step not in one.parts)
    for step, part in one.parts.items():
        if step in other.parts:
            yield step, part, other.parts[step]
        elif step[0] == "[":
            yield from ((step, part, x) for x in itertools.islice(spare, 1))
        elif one.text == other.text:
            yield step, part, FieldCopy(NOT_SET)
    if one.text == other.text:
        lost = [step for step in other.parts if step[0] == "." and step not in one.parts]
        yield from ((step, FieldCopy(NOT_SET), other.parts[step]) for step in lost)


def _difference(now: FieldCopy, new: FieldCopy) -> str:
    if now.size != new.size and None not in (now.size, new.size):
        return f"{now.size} items, new: {new.size}"
    if now.text != new.text and {now.text, new.text} != {"0", "0.0"}:
        return f"{now.text:.80}, new: {new.text:.80}"
    keys, new_keys = ({step for step in x.parts if step[0] == "["} for x in (now, new))
    return f"has {min(keys - new_keys)}, new: {min(new_keys - keys)}" if keys != new_keys else ""


def twice[Subject, Result](
    subject: Subject,
    episode: Callable[[Subject], Result],
    *,
    new: object = None,
    may_differ: Reasons = NO_FIELDS,
    may_grow: Reasons = NO_FIELDS,
) -> Result:
    """Run `episode(subject)` twice, assert that it leaves `subject` like new; return its result.

    The fields named in `may_differ` and `may_grow` need not be like new.
    """
    __tracebackhide__ = True
    check = EpisodeCheck(subject if new is None else new, may_differ, may_grow)
    for _ in range(2):
        check.after_run(subject, result := episode(subject))
    return result


async def twice_async[Subject, Result](
    subject: Subject,
    episode: Callable[[Subject], Awaitable[Result]],
    *,
    new: object = None,
    may_differ: Reasons = NO_FIELDS,
    may_grow: Reasons = NO_FIELDS,
) -> Result:
    """Await `episode(subject)` twice, assert that it leaves no state, and return its result.

    The episode itself must wait until the subject's tasks are idle.
    """
    __tracebackhide__ = True
    check = EpisodeCheck(subject if new is None else new, may_differ, may_grow)
    for _ in range(2):
        check.after_run(subject, result := await episode(subject))
    return result
