"""The cost of one change for a program that follows many znodes. It includes the write."""

import queue
import subprocess
import tempfile
import threading
import time
from functools import partial
from pathlib import Path

from kazoo.recipe.cache import TreeCache, TreeEvent

from benchmarks.breadth.commands import COORD, environment
from benchmarks.breadth.meter import Cost, Meter, cpu_seconds, expect, fill, fill_tree, forked
from coord import client
from tests.support.processes import PATIENCE_S, wait_for

IDLE_S = 0.05
"""A command has finished its work when it uses almost no processor time for this long."""


def _yaml(number: int) -> bytes:
    return "".join(f"key{line}: [{number}, {line}]\n" for line in range(20)).encode()


@forked
def config(meter: Meter, files: int) -> Cost:
    root = meter.stage.name
    releases = queue.SimpleQueue[dict[str, dict[str, list[int]]]]()
    with meter.connect() as library:
        zk = library.handle
        zk.put_many({f"{root}/f{number}.yaml": _yaml(0) for number in range(files)})
        with zk.config(root, dict[str, dict[str, list[int]]], on_change=releases.put):
            releases.get(timeout=PATIENCE_S)
            for turn in meter.turns():
                with meter.sample():
                    zk.set(f"{root}/f0.yaml", _yaml(turn))
                    settings = releases.get(timeout=PATIENCE_S)
                expect("the changed key", settings["f0"]["key0"], [turn, 0])
    return meter.median()


@forked
def discover(meter: Meter, instances: int) -> Cost:
    root = meter.stage.name
    data = client.Instance("10.0.0.7:8080", labels={"zone": "a"}).encode()
    with meter.connect() as library:
        zk = library.handle
        fill(library, [root, *(f"{root}/old{number}" for number in range(instances))], data)
        with zk.discover(root) as service:
            service.pick()
            for turn in meter.turns():
                with meter.sample():
                    zk.create(f"{root}/new{turn}", data, ephemeral=True)
                    while len(service.instances) < instances + turn:
                        zk.sync()
                    service.pick()
    return meter.median()


@forked
def states(meter: Meter, znodes: int) -> Cost:
    root = meter.stage.name
    with meter.connect() as library:
        zk = library.handle
        fill_tree(library, root, znodes)
        with zk.cache(root) as cache:
            trees = iter(cache.states())
            tree = next(trees)
            for turn in meter.turns():
                with meter.sample():
                    zk.set(f"{root}/d0", b"%d" % turn)
                    tree = next(trees)
                expect("the changed znode", tree["/d0"].data, b"%d" % turn)
    return meter.median()


@forked
def children(meter: Meter, znodes: int) -> Cost:
    root = meter.stage.name
    with meter.connect() as library:
        zk = library.handle
        fill_tree(library, root, znodes)
        with zk.cache(root) as cache:
            before = len(cache.children("/d0"))
            for turn in meter.turns():
                with meter.sample():
                    zk.create(f"{root}/d0/new{turn}")
                    cache.sync()
                    names = cache.children("/d0")
                expect("the number of children", len(names), before + turn)
    return meter.median()


@forked
def kazoo_children(meter: Meter, znodes: int) -> Cost:
    root = meter.stage.name
    loaded, added, ignored = (threading.Event() for _ in range(3))
    flags = {TreeEvent.INITIALIZED: loaded, TreeEvent.NODE_ADDED: added}
    with meter.connect() as library:
        zk = library.handle
        fill_tree(library, root, znodes)
        cache = TreeCache(zk, root)
        cache.listen(lambda event: flags.get(event.event_type, ignored).set())
        cache.start()
        loaded.wait()
        before = len(cache.get_children(f"{root}/d0"))
        for turn in meter.turns():
            added.clear()
            with meter.sample():
                zk.create(f"{root}/d0/new{turn}")
                added.wait()
                names = cache.get_children(f"{root}/d0")
            expect("the number of children", len(names), before + turn)
        cache.close()
    return meter.median()


@forked
def follow(meter: Meter, files: int) -> Cost:
    root = meter.stage.name
    with meter.connect() as library, tempfile.TemporaryDirectory() as parent:
        zk = library.handle
        zk.put_many({f"{root}/d{n // 100}/f{n}.conf": b"%-100d" % 0 for n in range(files)})
        file = Path(parent, "settings/d0/f0.conf")

        def wait_until_fetched(data: bytes) -> None:
            wait_for(lambda: file.exists() and file.read_bytes() == data, "the file is fetched")
            _wait_until_idle(command.pid)

        words = [*COORD, "config", "fetch", "--follow", f"{parent}/settings", root]
        quiet = subprocess.DEVNULL
        with subprocess.Popen(words, env=environment(meter), stdout=quiet, stderr=quiet) as command:
            try:
                wait_until_fetched(b"%-100d" % 0)
                for turn in meter.turns():
                    with meter.sample(partial(cpu_seconds, command.pid)):
                        zk.set(f"{root}/d0/f0.conf", data := b"%-100d" % turn)
                        wait_until_fetched(data)
            finally:
                command.terminate()
    return meter.median(f"with a wait of {IDLE_S * 1000:.0f} ms")


def _wait_until_idle(pid: int) -> None:
    """Wait for the command to remove an old release, which it does after the switch."""

    def is_idle() -> bool:
        before = cpu_seconds(pid)
        time.sleep(IDLE_S)
        return cpu_seconds(pid) - before < IDLE_S / 100

    wait_for(is_idle, "the command is idle")
