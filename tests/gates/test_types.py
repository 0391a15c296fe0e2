"""Type-checks sample programs for Trio, asyncio and threads with mypy and pyright.

Each tool runs once, on all programs. Without `npm install --global pyright`, pyright's part is
skipped.
"""

import json
import re
import shutil
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

import pytest
import stub
from documentation import names

from coord import client
from tests.client.flavours.rewriting import FLAVOURS, in_flavour
from tests.support.pages import PAGES, ROOT, blocks, linked_programs, page

SLIPS = """\
from coord import client
from coord.client import testing

async def slips(zk: client.Client, held: client.Held, hosts: str) -> None:
    await zk.create("/a", "text")  # slip
    await zk.queue("/jobs").put("text")  # slip
    await held.client.set("/a", "text")  # slip
    await zk.gett("/a")  # slip
    await zk.delete("/a", recursiv=True)  # slip
    (await zk.exists("/a")).version  # slip
    held.token + "1"  # slip
    zk.lock("/a").token  # slip
    client.Helt  # slip
    testing.override(zk.config("/a", int), "7")  # slip
    client.connect(hosts, sesion_timeout=6)  # slip
    async with testing.ensemble() as servers:
        servers.connect(sesion_timeout=6)  # slip
        await servers.expire("zk")  # slip
"""

EXACT_TYPES = """\
import threading
from datetime import timedelta
from typing import assert_type
from coord import client
from coord.client import testing

async def work(term: client.Term) -> int:
    return 7

async def results(zk: client.Client, stop: threading.Event) -> None:
    assert_type(await zk.run_leader("/a", work), int)
    assert_type(await zk.run_leader("/a", work, stop=stop), int | None)
    with testing.override(zk.config("/a", int, lazy=True), testing.load_config("a", int)) as rate:
        assert_type(rate, int)

async def durations(time: timedelta) -> None:
    async with client.connect(session_timeout=time) as zk, zk.lease("/a", time, timeout=time):
        await zk.run_leader("/a", work, restart=client.Backoff(time, time), timeout=time)
"""

WAITING_SLIPS = """\
    zk.set("/a", b"1")  # slip
    held.client.delete("/a")  # slip
    zk.get("/a").data  # slip
    await held.seconds_left()  # slip
    with zk.lock("/a"): ...  # slip
    with client.connect(hosts): ...  # slip
    with zk.transaction(): ...  # slip
    for _ in zk.watch("/a"): ...  # slip
"""

BLOCKING_SLIPS = """\
async def more(zk: client.blocking.Client, hosts: str) -> None:
    await zk.get("/a")  # slip
    async with zk.lock("/a"): ...  # slip
    async with client.blocking.connect(hosts): ...  # slip
    async with zk.transaction(): ...  # slip
    async for _ in zk.watch("/a"): ...  # slip
    client.blocking.shared(hosts).put("/a", "text")  # slip
"""

OWN_SLIPS = {
    "trio": WAITING_SLIPS,
    "asyncio": in_flavour(WAITING_SLIPS, "asyncio")
    + '    client.asyncio.shared(hosts).put("/a", b"1")  # slip\n',
    "blocking": BLOCKING_SLIPS,
}

UNTYPED = {"Codec.loads", "Codec.dumps", "Codec.encode"}
"""The public methods that may use `Any`, because they take or return arbitrary parsed data."""


def everything_public(flavour):
    """Return a program that uses the public names of the asyncio or the blocking client.

    mypy rejects the program if one of them is typed as `Any`. The program leaves out `UNTYPED`, and
    for the blocking client also `scope`.
    """
    lines = ["# mypy: disallow-any-expr", "from coord import client"]
    # The type of every coroutine function has `Any`, for what the coroutine yields.
    exported = [each for each in getattr(client, flavour).__all__ if each != "in_thread"]
    lines += [f"print(client.{flavour}.{each})" for each in exported]
    members = defaultdict(set)
    for each in names():
        cls, _, member = each.name.partition(".")
        members[cls].add(member)
    for cls in sorted(members.keys() & {*client.__all__, *["Ensemble"] * (flavour == "blocking")}):
        found = stub.find(stub.CLIENT if cls in client.__all__ else f"{stub.CLIENT}.testing", cls)
        if bases := list(stub.lineage(found)):
            fields = {name for base in bases for name, *_ in stub.attributes(base.node.body)}
            shown = sorted(name for name in members[cls] | fields if name[:1].isalpha())
            if flavour == "blocking":  # a cancel scope of Trio is of no use to a thread
                shown = [name for name in shown if name != "scope"]
            generic = "[int]" * bool(getattr(getattr(client, cls, None), "__parameters__", ()))
            lines += [
                f"def use_{cls}(it: client.{flavour}.{cls}{generic}) -> None:",
                "    print(it)",
            ]
            lines += [f"    print(it.{name})" for name in shown if f"{cls}.{name}" not in UNTYPED]
    return "\n".join(lines) + "\n"


def programs():
    folder = ROOT / "tests" / "client" / "flavours"
    yield "usage", (folder / "usage.py").read_text()
    for name, program in linked_programs(page("guide/programs")).items():
        yield f"page_{name.replace('.', '_')}", program
    for number, program in enumerate(blocks(PAGES["README.md"], "python")):
        yield f"page_readme_{number}", program
    for flavour in FLAVOURS:
        yield f"usage_{flavour}", in_flavour(EXACT_TYPES, flavour)
        yield f"ten_{flavour}", in_flavour((folder / "programs.py").read_text(), flavour)
        yield f"slips_{flavour}", in_flavour(SLIPS, flavour) + OWN_SLIPS[flavour]
    for flavour in FLAVOURS[1:]:
        yield f"public_{flavour}", everything_public(flavour)


PROGRAMS = dict(programs())


def output(*command, folder):
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=600)
    assert done.returncode == 1, done.stdout + done.stderr  # some programs have deliberate errors
    return done.stdout


def mypy(folder):
    """Run mypy as a user would, without this project's settings, and return its errors."""
    (folder / "mypy.ini").write_text(f"[mypy]\nmypy_path = {ROOT}\nfollow_imports = silent\n")
    cache = ROOT / ".mypy_cache" / "users"
    said = output(
        sys.executable, "-m", "mypy", "--strict", "--cache-dir", cache, ".", folder=folder
    )
    return re.findall(r"(?m)^(\S+)\.py:(\d+): error: (.*)", said)


def pyright(folder):
    if shutil.which("pyright") is None:
        pytest.skip("pyright is not installed: npm install --global pyright")
    (folder / "pyrightconfig.json").write_text(json.dumps({"extraPaths": [str(ROOT)]}))
    said = output("pyright", "--outputjson", "--pythonpath", sys.executable, folder=folder)
    return [
        (Path(each["file"]).stem, each["range"]["start"]["line"] + 1, each["message"])
        for each in json.loads(said)["generalDiagnostics"]
        if each["severity"] == "error"
    ]


@pytest.fixture(scope="module", params=[mypy, pyright])
def errors(request, tmp_path_factory):
    """Run mypy or pyright, and return {program: {source line with an error: message}}."""
    folder = tmp_path_factory.mktemp("programs")
    for name, program in PROGRAMS.items():
        (folder / f"{name}.py").write_text(program)
    found = defaultdict(dict)
    for name, line, message in request.param(folder):
        found[name][PROGRAMS[name].splitlines()[int(line) - 1]] = message
    return found


@pytest.mark.parametrize("kind", ["ten", "page", "usage"])
def test_right_programs_pass(errors, kind):
    assert {name: found for name, found in errors.items() if name.startswith(kind) and found} == {}


@pytest.mark.parametrize("flavour", FLAVOURS)
def test_the_type_checkers_find_each_planted_mistake_and_nothing_else(errors, flavour):
    planted = {line for line in PROGRAMS[f"slips_{flavour}"].splitlines() if "# slip" in line}
    assert set(errors[f"slips_{flavour}"]) == planted


@pytest.mark.parametrize("flavour", FLAVOURS[1:])
def test_each_public_name_is_known_and_none_is_any(errors, flavour):
    assert errors[f"public_{flavour}"] == {}


def test_each_duration_of_a_method_may_be_a_timedelta():
    methods = re.findall(
        r"def [^(]+\(self.*\)", (ROOT / "client" / "blocking.pyi").read_text("utf-8")
    )
    durations = re.findall(r"\w+: [\w |]*\bfloat\b[\w |]*", "\n".join(methods))
    assert len(durations) > 30
    assert [each for each in durations if "timedelta" not in each] == []
