"""Writes docs/reference/client.md from the docstrings, grouped by task, with blocking examples.

    python .build/reference.py

A docstring must stand alone in `help()`, so docstrings repeat each other. The page leaves out what
it has said before: most examples of classes, inherited members, and the shared parameters.
"""

import ast
import inspect
import re
import runpy
import textwrap
from collections.abc import Iterator
from itertools import groupby, pairwise
from pathlib import Path

if __name__ == "__main__":  # compiled modules have no docstrings
    runpy.run_path(str(Path(__file__).parents[1] / "tests/support/pure.py"))["run_sources"]()

from documentation import is_example, is_shared, names, paragraphs
from stub import find

from coord import client
from coord.client import asyncio, blocking, testing
from coord.client._diagnosis.completion import unlisted
from coord.client._flavours.thread_calls import ThreadBody

PAGE = Path(__file__).resolve().parents[1] / "docs" / "reference" / "client.md"

HEAD = """\
# Client reference

*Generated from the client's docstrings by `python3 .build/generate.py`; an edit here is lost.*

All public names of `from coord import client`, by task; `help()` has more examples.
[The flavours](../guide/flavours.md) differ in `await` and `async`, and in how a lost hold stops
its body.

{contents}

Unless an entry says otherwise, `layout`, `timeout`, `wait`, `prove` and a holder's `data` are as in
[lock](#clientlock), `sync` as in [get](#clientget), and the options of writes as in
[create](#clientcreate).
`acl=None` means the `default_acl` of `connect`, and a version of -1 any version. All locks and
`lead` raise TimedOut, LockLost and RuntimeError as `lock` does; a semaphore the first two."""

TASKS = {
    "Connecting": """connect Client ClientConfig Auth Tls WhenAway Prove OpenStream Clock""",
    "Locks": """.lock Held LayoutName Guard .write_lock .read_lock ReadHeld .lock_all .semaphore
        .set_limit .reserve Ticket .reservation Reservation .lease Lease .fence StoredFence Fence
        .describe_lock LockDescription Contending""",
    "Elections": """.lead Term .run_leader Backoff .observe Leader""",
    "Shards": """.run_shards Shard shard_of""",
    "Settings": """.config ConfigWatch Release BadConfig .typed Typed Found JSON TOML YAML
        Codec strict_converter""",
    "Znodes": """.get .exists .get_children .get_all_children_number .get_ephemerals .sync Znode
        Stat .create .put .put_many .ensure_path .set .delete .keep Kept""",
    "Transactions and batches": """.transaction Transaction .snapshot Snapshot .batch Batch
        Answer""",
    "Watching": """.watch .watch_children .watch_tree .cache Cache Tree .changes ChangeStream
        ChangeSet Changed .events Event EventType Resynced .add_watch .check_watches
        .remove_watches WatcherType""",
    "Groups and services": """.member Member .members .discover Discovery Instance StrategyName""",
    "Queues, counters and barriers": """.queue WorkQueue Claim Entry .value Value .counter Counter
        .barrier Barrier .double_barrier Round""",
    "Administration": """.add_auth .who_am_i .get_acls .set_acls Acl Id Permission OPEN_ACL
        .get_config .reconfig""",
    "Sessions": """.session Session .export_session ExportedSession .state State .standing
        ClientStanding .pending PendingRequest""",
    "Instruments": """Instrument Call LockWait LogInstrument CountingInstrument Counts Timing""",
    "Testing": """ensemble Ensemble""",
}
"""The sections of the page, and the names in each. A leading dot means a member of `Client`.

Members of other classes and the exceptions are added automatically.
"""

FLAVOURED = {
    "Connecting": {
        "blocking.shared": blocking.shared,
        "asyncio.shared": asyncio.shared,
        "blocking.fail_after": blocking.fail_after,
    },
    "Locks": {"Held.on_lost": ThreadBody.on_lost},
}
"""The functions that Trio's client lacks, by the section that they end."""

_LOCKS = r"(`\w+`|TimedOut|LockLost|RuntimeError|for the errors|and|[, ])+"
REPEATED_SENTENCES = (
    rf"See (there|`lock`|`Client.lock`) for {_LOCKS}\.",
    rf": see (`lock`|`Client.lock`) for {_LOCKS}(?=\.)",
    r"^(sync|layout|prove): as for `(get|Client.get|lock)`\.",
    r"; None: the `default_acl` of `connect`|[,;] -1 for any",
    r"See `Client.create` for (`\w+`|and|[, ])+\.",
    r"Every method waits while there is no connection, .* NoAuth\.",  # in `Client`'s entry
    r"`sync` is as for `get`\.",
    r"For `guard` see `Value`\.",  # the entry of the class explains `guard`
    r"^idempotent: after a lost reply, .* effect\.$",
)
"""Patterns of sentences that many docstrings repeat. The page omits them from its entries."""

EXAMPLES = """connect ClientConfig.from_url Held.guard Term.resign_to Backoff Release Typed.update
    strict_converter Batch Tree Instance Claim.finish StoredFence.admit Instrument StartTooOld
    TimedOut ensemble Ensemble.partition Ensemble.drop_next_reply"""
"""The page shows the examples of these names, and those of `Client`'s members."""

NO_EXAMPLES = """exists get_children get_all_children_number get_ephemerals sync ensure_path delete
    batch watch_children watch_tree add_watch check_watches add_auth who_am_i get_acls get_config
    session export_session state pending set_limit fence value reserve"""
"""The members of `Client` whose example only repeats the signature, or another example."""


class Page:
    """The text of the page, and its examples."""

    def __init__(self) -> None:
        self.examples: list[tuple[str, str, str]] = []
        """For each example: the documented name, the original code, and the code on the page."""
        self._unwritten = {each.name: each for each in names()}
        self._documented_in: dict[object, str] = {}
        contents = ", ".join(map(_link, [*TASKS, "Errors"]))
        parts = [HEAD.format(contents=contents)]
        for task, listed in TASKS.items():
            parts.append(f"## {task}")
            for name in listed.split():
                parts += self._section(re.sub(r"^\.", "Client.", name))
            for name, function in FLAVOURED.get(task, {}).items():
                parts += _flavoured_section(name, function)
        self.text = "\n\n".join([*parts, *self._errors()]) + "\n"

    def _errors(self) -> Iterator[str]:
        if unsorted := [name for name in self._unwritten if not _is_error(_value(name))]:
            raise LookupError(f"the reference lacks {unsorted}: add them to TASKS in {__file__}")
        yield "## Errors"
        for name in [*(each for each in self._unwritten if not is_shared(each)), "ZooKeeperError"]:
            yield from self._section(name)
        alike: dict[str, list[str]] = {}
        for name, each in self._unwritten.items():
            alike.setdefault(each.text, []).append(f"`{name}`")
        yield "The servers' errors:"
        yield "\n".join(f"* {', '.join(errors)}: {text}" for text, errors in alike.items())

    def _section(self, name: str) -> Iterator[str]:
        yield f"### {name}"
        if inspect.isfunction(_value(name)):
            yield _label(name)
        yield from self._entry(name)
        inherited: dict[str, list[str]] = {}
        for member in [each for each in self._unwritten if each.startswith(f"{name}.")]:
            if name == "Client":
                break
            if (home := self._documented_in.setdefault(_value(member), name)) == name:
                yield f"**{_label(member)}**: " + "\n\n".join(self._entry(member))
            else:
                inherited.setdefault(home, []).append(_label(member))
                del self._unwritten[member]
        for home, labels in inherited.items():
            yield f"As in {_link(home)}: {', '.join(labels)}."

    def _entry(self, name: str) -> Iterator[str]:
        for is_code, group in groupby(paragraphs(self._unwritten.pop(name).text), is_example):
            if not is_code:
                yield from filter(None, (_prose(name, each) for each in group))
            elif _shows_example(name):
                code = "\n\n".join(map(textwrap.dedent, group))
                shown = _qualified(in_plain_python(code))
                self.examples.append((name, code, shown))
                yield textwrap.indent(shown, "    ")
        if inspect.isclass(_value(name)):
            yield from attributes(_value(name))


def _flavoured_section(name: str, function: object) -> Iterator[str]:
    """Yield an entry whose examples are already written for their flavour."""
    yield f"### {name}"
    yield f"`{name.rpartition('.')[2]}{signature(function)}`"
    for each in paragraphs(function.__doc__ or ""):
        yield each if is_example(each) else _prose(name, each)


def _shows_example(name: str) -> bool:
    cls, _, member = name.partition(".")
    if cls == "Client" and member:
        return member not in NO_EXAMPLES.split()
    return name in EXAMPLES.split()


def _prose(name: str, paragraph: str) -> str:
    has_fields = re.match(r"\w+: ", paragraph)
    for sentence in REPEATED_SENTENCES if name != "Client.create" else ():
        loose = sentence.replace(" ", r"\s")
        paragraph = re.sub(rf"(?m)\s?{loose}", "", paragraph).strip()
    if has_fields:
        paragraph = re.sub(r"(?m)^(\w+): (?=\S)", r"* `\1`: ", paragraph)
    paragraph = paragraph.replace("an `async with`", "a `with`").replace("`async with`", "`with`")
    return paragraph.replace("`await zk", "`zk")


def in_plain_python(code: str) -> str:
    """Rewrite an async example for the blocking client."""
    for old, new in (
        (r"\bawait |\basync (?=with |for )|\bAsync(?=ExitStack)|(?<=enter_)async_", ""),
        (r"\banext\(", "next("),
        (r"(?<=with )connect\(", "client.blocking.connect("),
        (r"client\.testing\.ensemble\(.*?\)", r"client.blocking.entered(\g<0>)"),
    ):
        code = re.sub(old, new, code)
    return code


def _qualified(code: str) -> str:
    return re.sub(rf"(?<![.\w\"])({'|'.join(client.__all__)})\b", r"client.\1", code)


def _label(name: str) -> str:
    value = _value(name)
    return f"`{name.rpartition('.')[2]}{signature(value) if inspect.isroutine(value) else ''}`"


def _link(heading: str) -> str:
    return f"[{heading}](#{heading.lower().replace(',', '').replace(' ', '-')})"


def _is_error(value: object) -> bool:
    return inspect.isclass(value) and issubclass(value, Exception)


def signature(function: object) -> str:
    found = inspect.signature(function)
    plain = [
        each.replace(annotation=each.empty, default=_Default(each.default))
        if each.default is not each.empty
        else each.replace(annotation=each.empty)
        for each in found.parameters.values()
        if each.name != "self"
    ]
    return str(found.replace(parameters=plain, return_annotation=found.empty))


class _Default:
    """A default as a reader wants to see it."""

    def __init__(self, value: object) -> None:
        self._value = value

    def __repr__(self) -> str:
        text = repr(self._value)
        return text if len(text) < 20 and "<" not in text else "…"


def attributes(cls: type) -> Iterator[str]:
    """Yield what a class says of its attributes, and from which other one it has more."""
    inner = [base for base in cls.__mro__ if base.__name__ == "BaseHold"]  # defines `token`
    inner = [] if client.Held in cls.__mro__[1:] else inner
    trees = [find(each.__module__, each.__name__).node for each in (*inner, cls)]
    members = [node for tree in trees for node in tree.body]
    inits = [each.body for each in members if getattr(each, "name", "") == "__init__"]
    told = [each for body in (members, *inits) for each in _told(body)]
    if rows := [f"* `{name}`: {about}" for name, about in told if name not in unlisted(cls)]:
        yield "\n".join(rows)
    for base in cls.__bases__:
        if base.__name__ in client.__all__ and not issubclass(cls, Exception):
            yield f"Extends {_link(base.__name__)}."


def _told(body: list[ast.stmt]) -> Iterator[tuple[str, str]]:
    """Yield each public attribute that is made, and the text below it."""
    for made, below in pairwise(body):
        target = made.targets[0] if isinstance(made, ast.Assign) else getattr(made, "target", None)
        name = getattr(target, "attr", getattr(target, "id", "_"))
        if isinstance(below, ast.Expr) and isinstance(below.value, ast.Constant) and name[0] != "_":
            yield name, " ".join(str(below.value.value).split())


def _value(name: str) -> object:
    value: object = client if hasattr(client, name.partition(".")[0]) else testing
    for part in name.split("."):
        value = getattr(value, part)
    return value


if __name__ == "__main__":
    PAGE.write_text(Page().text, encoding="utf-8")
