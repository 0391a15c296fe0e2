"""Runs each program of `long_lived_parts` through an operator's mistake, in each kind of client.

The kinds (`FORMS`) are `connect()` with Trio, asyncio or threads, and `shared()` with asyncio or
threads. Inside `as_background_thread`, the clients for threads and asyncio use the test's own Trio
loop, and so its clock.
"""

import asyncio  # noqa: TID251  (one of the flavours)
import threading
from contextlib import asynccontextmanager, nullcontext, suppress
from functools import partial
from pathlib import Path

import attrs
import trio

from coord import client
from coord.client._flavours import bridge, shared
from coord.client._flavours.asyncio_tasks import ASYNCIO
from coord.client._flavours.mailbox import Mailbox
from coord.client._flavours.threads import THREADS
from tests.client.comeback import long_lived_parts
from tests.client.flavours.rewriting import in_flavour
from tests.support.processes import PATIENCE_S

ALWAYS_BACK = ("calls", "leader", "config")
BACK_IN_THREADS = ("member", "keep", "cache", "discover")
MAY_END = ("waiter", "release", "shards", "members", "watch", "changes", "queue")
PARTS = (*ALWAYS_BACK, *BACK_IN_THREADS, *MAY_END)
FORMS = ("trio-connect", "asyncio-connect", "asyncio-shared", "threads-connect", "threads-shared")
ERRORS = (client.ZooKeeperError, client.LockLost, client.StartTooOld)

FOR_THREADS: dict = {}
exec(in_flavour(Path(long_lived_parts.__file__).read_text(), "blocking"), FOR_THREADS)


@attrs.define
class Cell:
    """The state and outcome of one long-lived feature (`part`) in one kind of client (`form`)."""

    form: str
    part: str
    made: trio.Event
    undone: trio.Event
    kept_seconds: float
    stop: threading.Event = attrs.field(factory=threading.Event)
    has_begun: bool = False
    outcome: Exception | str = "stuck"

    @property
    def path(self) -> str:
        return f"/shop/{self.form}-{self.part}"

    def begin(self) -> None:
        self.has_begun = True

    @property
    def is_right(self) -> bool:
        retries = self.part in BACK_IN_THREADS and self.form.startswith("threads")
        may_end = not retries and self.part not in ALWAYS_BACK
        return self.outcome == "back" or (may_end and isinstance(self.outcome, ERRORS))


@asynccontextmanager
async def as_background_thread(monkeypatch):
    """Run the background work of the blocking and asyncio clients in the test's own Trio loop."""
    async with trio.open_nursery() as bridged_calls:
        mailbox = Mailbox(trio.lowlevel.current_trio_token().run_sync_soon)
        monkeypatch.setattr(bridge, "_thread", thread := bridge.TrioThread(mailbox, bridged_calls))
        monkeypatch.setattr(shared, "_clients", {})
        try:
            yield
        finally:
            with trio.CancelScope(shield=True):
                for each in (*shared._clients.values(), *shared._stand_ins.values()):
                    await trio.to_thread.run_sync(each._abandon)
            bridged_calls.cancel_scope.cancel()
            thread._process = 0  # as in a fork: proxies that are collected later leave it alone


async def until(condition) -> None:
    with trio.move_on_after(PATIENCE_S):
        while not condition():  # noqa: ASYNC110  (other threads change the cells)
            await trio.sleep(0.02)


class Table:
    def __init__(self, config: client.ClientConfig, kept_seconds: float) -> None:
        self._config = config
        self.made, self._undone = trio.Event(), trio.Event()
        self._is_over = threading.Event()
        self.cells = []
        for form in FORMS:
            events = self.made, self._undone
            if flavour := {"asyncio": ASYNCIO, "threads": THREADS}.get(form.partition("-")[0]):
                events = flavour.wrap(events, bridge.trio_thread())
            self.cells += [Cell(form, part, *events, kept_seconds) for part in PARTS]

    @asynccontextmanager
    async def running(self, operator: client.Client):
        """Start the client features in `PARTS`, run the block, and check how each one recovers.

        Inside the block, the caller makes an operator's mistake, such as revoking a grant, and
        undoes it. Each feature must then work again; some may instead end with a client error.
        """
        await operator.put("/shop/rate", b"1")
        async with trio.open_nursery() as forms:
            await forms.start(self._lead, operator)
            for form in FORMS:
                forms.start_soon(self._run, form)
            try:
                await until(lambda: all(each.has_begun for each in self.cells))
                assert not [each for each in self.cells if not each.has_begun]
                yield
                await self._publish(operator)
                await until(lambda: all(each.outcome != "stuck" for each in self.cells))
                wrong = {each.path: each.outcome for each in self.cells if not each.is_right}
                assert not wrong, str(wrong)
            finally:
                self._is_over.set()
                forms.cancel_scope.cancel()

    async def _lead(self, operator: client.Client, task_status) -> None:
        with suppress(client.LockLost):
            async with operator.lead("/shop/taken"):
                task_status.started()
                await self._undone.wait()

    async def _publish(self, operator: client.Client) -> None:
        await operator.put("/shop/rate", b"2")
        await operator.put("/shop/service/one", client.Instance("2").encode())
        for _ in FORMS:
            await operator.queue("/shop/queue").put(b"2")
        self._undone.set()

    async def _run(self, form: str) -> None:
        cells = [each for each in self.cells if each.form == form]
        if form.startswith("threads"):
            await trio.to_thread.run_sync(self._in_threads, form, cells)
        elif form.startswith("asyncio"):
            await trio.to_thread.run_sync(lambda: asyncio.run(self._in_asyncio(form, cells)))
        else:
            async with client.connect(self._config) as zk, trio.open_nursery() as tasks:
                for cell in cells:
                    tasks.start_soon(
                        long_lived_parts.run, getattr(long_lived_parts, cell.part), zk, cell
                    )

    def _client(self, flavour, form: str):
        if form.endswith("shared"):
            return nullcontext(flavour.shared(self._config))
        return flavour.connect(self._config)

    def _in_threads(self, form: str, cells: list[Cell]) -> None:
        with self._client(client.blocking, form) as zk:
            for cell in cells:
                run = partial(FOR_THREADS["run"], FOR_THREADS[cell.part], zk, cell)
                threading.Thread(target=run, daemon=True).start()
            self._is_over.wait()

    async def _in_asyncio(self, form: str, cells: list[Cell]) -> None:
        async with self._client(client.asyncio, form) as zk:
            runs = [
                long_lived_parts.run(getattr(long_lived_parts, cell.part), zk, cell)
                for cell in cells
            ]
            tasks = [*map(asyncio.create_task, runs)]
            await asyncio.to_thread(self._is_over.wait)
            for each in tasks:
                each.cancel()
            await asyncio.wait(tasks)
