"""Znodes as objects of the user's classes: JSON and attrs classes by default.

    @attrs.frozen
    class Service:
        host: str
        port: int = attrs.field(default=80, validator=attrs.validators.gt(0))

    JSON.decode(b'{"host": "a"}', Service)      # Service(host='a', port=80)

    service = zk.typed("/services/api", Service)
    await service.create(Service("host", 80))
    await service.update(lambda old: attrs.evolve(old, port=8080))

Nothing is taken for what it is not: an unknown key is an error, for it may be a misspelling, and so
are a key that comes twice, the text "5" for a number, and NaN, which is no JSON.

Rules of a change:
1. It replaces the data of one version, so what it rests on is what it replaces.
2. It is made once, also when its reply was lost: a mark below the znode tells, as
   `client.recipes.once` has it. An ephemeral znode can have none; there the outcome may be unknown.
3. Changes by one client to one znode take turns.

A znode that is deleted and made anew begins with version 0 again: a change that rests on version 0
of the one may replace version 0 of the other.
"""

from collections.abc import Callable, Mapping, Sequence, Set
from enum import Enum
from functools import partial
from inspect import isabstract, isawaitable
from traceback import walk_tb
from typing import (
    TYPE_CHECKING,
    Any,
    Generic,
    Literal,
    TypeVar,
    cast,
    get_args,
    get_origin,
    overload,
)

import attrs

from coord.client import lost_replies
from coord.client.calls import Calls
from coord.client.errors import ReplyLost, Telling
from coord.client.operations import Operations
from coord.client.recipes import multi, once
from coord.client.recipes.lines import Lines
from coord.client.recipes.multi import MultiFailed
from coord.client.transactions import Guard, demanded
from coord.client.watches import Iteration, Watch
from coord.client.znodes import Stat
from coord.frozen import frozen
from coord.lazy import LazyModule
from coord.wire.errors import BadVersion
from coord.wire.multi import MultiOperation
from coord.wire.records import Acl

if TYPE_CHECKING:
    import dataclasses
    import json

    import cattrs
    import cattrs.preconf.json
else:  # they take a tenth of a program's start, and most programs have no typed znode
    cattrs = LazyModule("cattrs", "preconf.json")
    dataclasses = LazyModule("dataclasses")
    json = LazyModule("json")

T = TypeVar("T")

Structure = Callable[[Any, Any], Any]
"""Makes an object of dicts and the like, for a type."""

_JSON_NAMES = {dict: "an object", list: "a list", str: "a text", bool: "true or false"}
_JSON_NAMES |= {int: "a whole number", float: "a number", type(None): "null"}


class BadData(Telling, ValueError):  # noqa: N818  (named after what is there)
    """The data are no such object.

    try:
        JSON.decode(b'{"hots": "a"}', Service)
    except BadData as error:
        print(error.problems)
    """

    def __init__(self, problems: Sequence[str]) -> None:
        super().__init__("; ".join(problems))
        self.problems = tuple(problems)
        """All that is wrong, each with the key it is about."""


def strict_converter() -> "cattrs.preconf.json.JsonConverter":
    """Return a new converter like that of `JSON`, for hooks of one's own.

        converter = strict_converter()
        converter.register_structure_hook(Duration, lambda text, _: Duration.parse(text))
        zk.config("/app", App, codec=Codec(converter))

    What it lacks a hook for is StructureHandlerNotFoundError when it is first met.
    """
    converter = cattrs.preconf.json.make_converter(forbid_extra_keys=True, detailed_validation=True)

    def plain(kind: type, accepted: tuple[type, ...]) -> None:
        def structure(value: object, _cls: type) -> Any:
            if type(value) not in accepted:
                raise ValueError(f"{_json_name(kind)} is needed, not {_json_name(type(value))}")
            return kind(value)

        converter.register_structure_hook(kind, structure)

    plain(str, (str,))
    plain(bool, (bool,))
    plain(int, (int,))
    plain(float, (int, float))
    converter.register_structure_hook_func(_is_choice, _choose)
    for concerns, accepted, make in (
        (_is_many, (list, tuple), None),
        (_is_mapping, (dict,), partial(_mapping, converter)),
        (attrs.has, (dict,), partial(_record, converter)),
    ):
        _made_of(converter, concerns, accepted, make)
    return converter


def _made_of(
    converter: "cattrs.Converter",
    concerns: Callable[[Any], bool],
    accepted: tuple[type, ...],
    make: Callable[[Any], Structure] | None,
) -> None:
    """Let nothing else become what a function tells of.

    make: returns what makes it of that; None: what the converter has for it.
    """
    looked_up: list[Any] = []

    def hook(cls: Any) -> Structure:
        looked_up.append(cls)
        try:
            made = make(cls) if make else converter.get_structure_hook(cls, cache_result=False)
        finally:
            looked_up.remove(cls)

        def structure(value: object, cls: Any) -> Any:
            if not isinstance(value, accepted):
                needed = _json_name(accepted[0])
                raise ValueError(f"{needed} is needed, not {_json_name(type(value))}")  # noqa: TRY004
            return made(value, cls)

        return structure

    converter.register_structure_hook_factory(
        lambda cls: cls not in looked_up and concerns(cls), hook
    )


def _is_many(cls: Any) -> bool:
    kind = get_origin(cls) or cls
    many = isinstance(kind, type) and issubclass(kind, Sequence | Set)
    return many and not issubclass(kind, str | bytes | bytearray)


def _is_mapping(cls: Any) -> bool:
    kind = get_origin(cls) or cls
    return isinstance(kind, type) and issubclass(kind, Mapping)


def _mapping(converter: "cattrs.Converter", cls: Any) -> Structure:
    kind = get_origin(cls) or cls
    return cattrs.gen.make_mapping_structure_fn(cls, converter, dict if isabstract(kind) else kind)


def _is_choice(cls: Any) -> bool:
    return get_origin(cls) is Literal and not any(isinstance(each, Enum) for each in get_args(cls))


def _choose(value: object, cls: Any) -> Any:
    for choice in get_args(cls):
        if type(choice) is type(value) and choice == value:
            return choice
    raise ValueError(f"{' or '.join(map(repr, get_args(cls)))} is needed, not {value!r}")


def _record(converter: "cattrs.Converter", cls: Any) -> Structure:
    make: Structure = converter.gen_structure_attrs_fromdict(cls)

    def structure(value: object, cls: Any) -> Any:
        try:
            return make(value, cls)
        except cattrs.ClassValidationError as error:
            raise _at_their_fields(error, cls) from None

    return structure


def _at_their_fields(
    error: "cattrs.ClassValidationError", cls: Any
) -> "cattrs.ClassValidationError":
    """Return the same with what validators say at the fields that they are about.

    An object that is made stops at the first that refuses: here each is asked.
    """
    found: list[Exception] = []
    for each in error.exceptions:
        made = [frame.f_locals.get("self") for frame, _ in walk_tb(each.__traceback__)]
        made = [this for this in made if type(this) is (get_origin(cls) or cls)]
        found += (made and _refusals(made[0])) or [each]
    return cattrs.ClassValidationError(error.message, found, cls)


def _refusals(made: Any) -> list[Exception]:
    """Return what the validators of an object say, each with a note of its field."""
    found: list[Exception] = []
    for field in attrs.fields(type(made)):
        try:
            if field.validator is not None:
                field.validator(made, field, getattr(made, field.name))
        except Exception as error:  # noqa: BLE001  (whatever a validator raises)
            note = cattrs.AttributeValidationNote(f"field {field.name}", field.name, field.type)
            error.add_note(note)
            found.append(error)
    return found


def _json_name(kind: type) -> str:
    return _JSON_NAMES.get(kind, kind.__name__)


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    found = dict(pairs)
    if len(found) != len(pairs):
        names = [name for name, _ in pairs]
        twice = sorted({name for name in names if names.count(name) > 1})
        raise ValueError(f"keys that come twice: {', '.join(twice)}")
    return found


def _constant(name: str) -> None:
    raise ValueError(f"{name} is no number of JSON")


def from_json(data: bytes) -> Any:
    """Return what JSON says; raise ValueError where it is none."""
    return json.loads(data, object_pairs_hook=_object, parse_constant=_constant)


def to_json(raw: Any) -> bytes:
    """Return JSON; raise ValueError for what has no JSON, as NaN."""
    text = json.dumps(raw, ensure_ascii=False, allow_nan=False, separators=(",", ":"))
    return text.encode()


@frozen
class Codec:
    """How bytes become objects and objects become bytes, by way of dicts, lists and the like.

        codec = Codec(dumps=lambda raw: json.dumps(raw, indent=2).encode())
        data = codec.encode(Service("a", 80), Service)
        assert codec.decode(data, Service) == Service("a", 80)

    converter: makes objects of dicts and the like, and the other way round.
    loads: makes dicts and the like of bytes; raises ValueError where it cannot.
    dumps: the other way round.
    name: what the format is called in problems.
    """

    converter: "cattrs.Converter" = attrs.field(factory=strict_converter)
    """Makes objects of dicts and the like, and the other way round."""
    loads: Callable[[bytes], Any] = from_json
    """Makes dicts and the like of bytes; raises ValueError where it cannot."""
    dumps: Callable[[Any], bytes] = to_json
    """The other way round."""
    name: str = "JSON"
    """What the format is called in problems."""

    if not TYPE_CHECKING:

        def __getattr__(self, name: str) -> object:
            if name == "converter" and self is JSON:
                # Of threads that come together, each gets the converter that the first has made.
                object.__setattr__(self, name, _OF_JSON.setdefault(name, strict_converter()))
            return object.__getattribute__(self, name)

    def decode(self, data: bytes, cls: type[T]) -> T:
        """Return an object of a class; raise BadData with all that is wrong.

        data: what the znode holds.
        """
        try:
            raw = self.loads(data)
        except (ValueError, RecursionError) as error:
            raise BadData([f"not {self.name}: {error}"]) from error
        try:
            return self.converter.structure(raw, cls)
        except cattrs.StructureHandlerNotFoundError:
            raise  # it is the class for which there is no way, whatever the data
        except Exception as error:
            problems = cattrs.transform_error(error, path="$", format_exception=_describe)
            raise BadData(problems) from error

    def encode(self, value: object, cls: Any) -> bytes:
        """Return the bytes for an object of a class; raise ValueError or TypeError for others.

        value: the object.
        """
        kind: Any = get_origin(cls) or cls
        is_exact = (
            attrs.has(kind) or dataclasses.is_dataclass(kind) or kind in (bool, int, float, str)
        )
        if is_exact and not isinstance(value, int | float if kind is float else kind):
            raise ValueError(f"an object of {kind.__name__} is needed, not {value!r:.40}")
        try:
            return self.dumps(self.converter.unstructure(value, unstructure_as=cls))
        except TypeError as error:
            error.add_note("what is no attrs class or dataclass needs a hook: see strict_converter")
            raise


def _describe(error: BaseException, _cls: type | None) -> str:
    if isinstance(error, KeyError):
        return f"missing key {error.args[0]!r}"
    if isinstance(error, cattrs.ForbiddenExtraKeysError):
        return f"unknown keys: {', '.join(sorted(error.extra_fields))}"
    says = error.args[0] if error.args else ""  # attrs' validators add what they have looked at
    return says if isinstance(says, str) and says else str(error) or type(error).__name__


JSON = Codec(cast(Any, None))
"""What is used where nothing else is said.

    assert JSON.decode(b'{"host": "a", "port": 80}', Service) == Service("a", 80)
"""
object.__delattr__(JSON, "converter")  # `Codec.__getattr__` makes it at its first use
_OF_JSON: dict[str, object] = {}


# Reading again after each change.


Settings = TypeVar("Settings")


@frozen
class BadConfig(Generic[Settings]):
    """The configuration is missing or wrong; what was in force before stays in `last_good`.

    async for settings in zk.config("/app/settings", Settings):
        if isinstance(settings, BadConfig):
            print(settings.path, settings.problems)
            settings = settings.last_good or Settings()
    """

    path: str
    """The znode."""
    problems: tuple[str, ...]
    """All that is wrong, each with the key it is about."""
    last_good: Settings | None
    """The latest configuration that was right; None when none has been."""
    stat: Stat | None
    """The Stat of the znode with the wrong data; None when there is no znode."""


class ConfigWatch(Iteration["Settings | BadConfig[Settings]"], Generic[Settings]):
    """The states of a configuration, checked; the first at once, then the latest after changes."""

    def __init__(
        self, calls: Calls, full: str, path: str, cls: type[Settings], codec: Codec
    ) -> None:
        self._watch = Watch(calls, full)
        self._named = path
        self._cls = cls
        self._codec = codec
        self._last_good: Settings | None = None
        super().__init__(calls, full)

    async def _next(self) -> Settings | BadConfig[Settings]:
        znode = await self._watch.__anext__()
        problems: tuple[str, ...] = (f"{self._named} does not exist",)
        if znode is not None:
            try:
                self._last_good = self._codec.decode(znode.data, self._cls)
            except BadData as error:
                problems = error.problems
            else:
                return self._last_good
        stat = None if znode is None else znode.stat
        return BadConfig(self._named, problems, self._last_good, stat)

    def _leave(self) -> None:
        self._watch.stop()


# One znode.


@frozen
class Found(Generic[T]):
    """A znode as it was read.

    found = await service.get()
    print(found.value.host, found.stat.version)
    """

    value: T
    """What it held."""
    stat: Stat
    """The rest; its version is what a change rests on."""


class Typed(Generic[T]):
    """A znode whose data are an object of a class. `zk.typed` makes one; it keeps nothing open.

    service = zk.typed("/services/api", Service)
    await service.create(Service("host", 80))
    print((await service.get()).value)
    """

    def __init__(  # noqa: PLR0913
        self,
        operations: Operations,
        calls: Calls,
        full: str,
        path: str,
        cls: type[T],
        codec: Codec,
        lines: Lines,
    ) -> None:
        self._operations = operations
        self._calls = calls
        self._full = full
        self._path = path
        self._cls = cls
        self._codec = codec
        self._lines = lines

    async def get(self) -> Found[T]:
        """Return value and Stat. Raises NoNode, and BadData with all that is wrong."""
        znode = await self._calls.get(self._full)
        try:
            return Found(self._codec.decode(znode.data, self._cls), znode.stat)
        except BadData as error:
            error.add_note(f"at {self._path}, version {znode.stat.version}")
            raise

    async def create(
        self,
        value: T,
        acl: Sequence[Acl] | None = None,
        *,
        ephemeral: bool = False,
        makepath: bool = False,
        idempotent: bool = False,
    ) -> Stat:
        """Create the znode; return its Stat. Raises NodeExists and all else as `zk.create` does.

        value: the object.
        acl: who may do what; None: everybody everything.
        ephemeral: it goes with the session.
        makepath: missing ancestors are created.
        idempotent: True: it is enough that the znode is as you want it, whoever did it.
        """
        data = self._codec.encode(value, self._cls)
        _, stat = await self._operations.create(
            self._path,
            data,
            acl,
            ephemeral=ephemeral,
            makepath=makepath,
            idempotent=idempotent,
            include_data=True,
        )
        return stat

    @overload
    async def update(self, change: Callable[[T], T], *, guard: Guard | None = ...) -> T: ...

    @overload
    async def update(self, change: T, since: Found[T], *, guard: Guard | None = ...) -> T: ...

    async def update(
        self,
        change: Callable[[T], T] | T,
        since: Found[T] | None = None,
        *,
        guard: Guard | None = None,
    ) -> T:
        """Replace the value by what a function makes of it, or one that was found by another.

            await service.update(lambda old: attrs.evolve(old, port=8080))

            found = await service.get()
            await service.update(attrs.evolve(found.value, port=8080), found)

        Returns the new value. The function is called again whenever somebody else was faster, so it
        must do nothing else. With `since`, that is BadVersion instead. `guard` is that of a lock:
        NoNode when it is not held any more. Raises NoNode, BadData, and OutcomeUnknown when nothing
        can tell whether it was done.

        change: a function of the old object, or the new one.
        """
        attempts = Attempts[T](self._calls, self._full, guard)
        turn = await self._lines.take(f"{self._full} for a change", alone=True, wait=True)
        try:
            while True:
                found = since or await self.get()
                value = cast(T, change) if since else cast(Callable[[T], T], change)(found.value)
                if isawaitable(value):  # it is made in another thread, or another loop
                    value = await value
                try:
                    data = self._codec.encode(value, self._cls)
                    return await attempts.replace(found.stat, value, data)
                except once.NotDone:
                    continue
                except BadVersion:
                    if since is not None:
                        raise
        finally:
            turn.leave()

    def watch(self) -> ConfigWatch[T]:
        """Iterate over its states: the value, or BadConfig while it is wrong or missing.

            async for state in service.watch():
                if isinstance(state, Service): ...

        As `zk.config`.
        """
        return ConfigWatch(self._calls, self._full, self._path, self._cls, self._codec)


class Attempts(Generic[T]):
    """One change, in as many attempts as it takes."""

    def __init__(self, calls: Calls, full: str, guard: Guard | None) -> None:
        self._calls = calls
        self._full = full
        self._guards = demanded(guard, calls)
        self._operation = once.Operation(calls, full, "update")
        self._values: list[T] = []  # what each would write: one more only when one was lost

    async def replace(self, stat: Stat, value: T, data: bytes) -> T:
        """Replace what is there at the version of a Stat; return the value that was written.

        Raise BadVersion when another version is there, NotDone when certainly nothing was done.
        """
        write = multi.set_data(self._full, data, stat.version)
        self._values.append(value)
        try:
            if stat.ephemeral_owner:
                await self._replace_unmarked(write, stat.version, data)
                return value
            note = b"%d" % len(self._values)
            done = await self._operation.attempt(*self._guards, write, note=note)
        except MultiFailed as failed:
            self._values.pop()
            raise failed.error from None
        await once.sweep(self._calls, stat, self._full, done.time_ms)
        return self._values[int(done.note) - 1]

    async def _replace_unmarked(self, write: MultiOperation, version: int, data: bytes) -> None:
        try:
            await multi.commit(self._calls, *self._guards, write)
        except ReplyLost as lost:
            done = await lost_replies.replaced(
                self._calls, self._full, data, version, lost, idempotent=False
            )
            if done is None:
                raise once.NotDone from lost
