"""Spans and metrics for OpenTelemetry."""

import asyncio  # noqa: TID251
from collections import defaultdict
from contextlib import suppress

import attrs
import pytest
import trio
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from coord import client
from coord.base.wire.numbers import EventType, OpCode
from coord.client import blocking, testing
from coord.client.tracing import FOLDERS_MAX, PATHS_MAX, OpenTelemetryInstrument

NO_NODE, LOST = client.NoNode.code, client.ConnectionLoss.code


async def test_tracing_keeps_no_span_of_a_finished_request(fake):
    pytest.importorskip("opentelemetry")
    from coord.client.tracing import OpenTelemetryInstrument

    tracing = OpenTelemetryInstrument()
    async with fake.connect(instruments=[tracing]) as zk:
        await zk.sync()
        assert tracing._spans == {}


class Telemetry:
    """A fake of OpenTelemetry's tracer, span, meter and metrics, which records calls in `told`."""

    def __init__(self, told, name=""):
        self.told = told
        self._name = name

    def start_span(self, name, *, kind, attributes):
        self.told.append(("span", name, attributes))
        return self

    def set_attribute(self, key, value):
        self.told.append(("attribute", key, value))

    def set_status(self, status):
        self.told.append(("status", status.status_code.name))

    def end(self):
        self.told.append(("end",))

    def record(self, value, attributes):
        self.told.append((self._name, value, attributes))

    def create_histogram(self, name, **_):
        return Telemetry(self.told, name)

    create_counter, add = create_histogram, record


async def test_opentelemetry_gets_spans_and_metrics(fake):
    told: list[tuple[object, ...]] = []
    instrument = OpenTelemetryInstrument(Telemetry(told), Telemetry(told))
    async with fake.connect(instruments=[instrument]) as zk:
        with pytest.raises(client.NoNode):
            await zk.get("/b")
    instrument.watch(EventType.NODE_DELETED, "/b")
    instrument.lock_waited("/x", 7, 0.5)
    instrument.lock_held("/x", 7, 2.0)
    instrument.lock_lost("/x", 7, "gone")
    operation = {"coord.operation": "get_data"}
    assert told == [
        ("coord.client.states", 1, {"coord.state": "connected"}),
        ("span", "coord get_data", {**operation, "coord.path": "/b"}),
        ("attribute", "coord.error", NO_NODE),
        ("status", "ERROR"),
        ("end",),
        ("coord.client.request", 0.0, {**operation, "coord.error": NO_NODE}),
        ("coord.client.states", 1, {"coord.state": "closed"}),
        ("coord.client.watch_events", 1, {"coord.event": "node_deleted"}),
        ("coord.client.lock_wait", 0.5, {"coord.path": "/x"}),
        ("coord.client.lock_hold", 2.0, {"coord.path": "/x"}),
        ("coord.client.locks_lost", 1, {"coord.path": "/x"}),
    ]
    instrument.request(call := client.Call(2, OpCode.SYNC, "/"))
    instrument.reply(call, None, 1.0)
    assert told[-3:-1] == [("attribute", "coord.given_up", True), ("end",)]


class Sdk:
    """Connects coord's instrument to the real OpenTelemetry SDK, and reads what that exports."""

    def __init__(self, **options):
        self._exporter, self._reader = InMemorySpanExporter(), InMemoryMetricReader()
        self._points = defaultdict(list)
        traces = TracerProvider(shutdown_on_exit=False)
        traces.add_span_processor(SimpleSpanProcessor(self._exporter))
        self.tracer = traces.get_tracer("test")
        self._meters = MeterProvider([self._reader], shutdown_on_exit=False)
        self.instrument = OpenTelemetryInstrument(
            self.tracer, self._meters.get_meter("test"), **options
        )

    def spans(self, name=None):
        return [each for each in self._exporter.get_finished_spans() if name in (None, each.name)]

    def errors(self):
        failed = [each for each in self.spans() if not each.status.is_ok]
        return [(each.name, each.attributes["coord.path"]) for each in failed]

    def points(self, name):
        # Old SDKs export a histogram only if it has changed, so keep what they have exported.
        exported = self._reader.get_metrics_data()
        for resource in exported.resource_metrics if exported else ():
            for scope in resource.scope_metrics:
                for each in scope.metrics:
                    self._points[each.name] = each.data.data_points or self._points[each.name]
        return list(self._points[f"coord.client.{name}"])

    def labels(self, name):
        return sorted(tuple(sorted(each.attributes.values())) for each in self.points(name))


@pytest.fixture
def sdk():
    return Sdk()


@pytest.fixture
async def pair(sdk, autojump_clock):
    """Two clients of one ensemble: the first has the OpenTelemetry instrument, the second none."""
    async with (
        testing.ensemble(replicas=1) as servers,
        servers.connect(instruments=[sdk.instrument]) as zk,
        servers.connect() as other,
    ):
        yield zk, other


@attrs.frozen
class Settings:
    rate: int = 1


async def test_calls_that_succeed_leave_no_span_with_an_error(sdk, pair):
    zk, other = pair

    async def contend(each):
        for _ in range(2):
            async with each.lock("/locks/a/b"):
                await trio.sleep(1)
            async with each.semaphore("/permits", 1), each.lease("/lease", 30):
                await trio.sleep(1)
            await each.counter("/count").add(1)
            await each.fence("/fences/a").admit(1)
            await each.typed("/typed/a", Settings).put(Settings())
            await each.typed("/typed/a", Settings).update(lambda old: Settings(old.rate + 1))

    async with trio.open_nursery() as nursery:
        for each in (other, zk, zk):
            nursery.start_soon(contend, each)
    await zk.put("/new/folder/key", b"")
    await zk.put_many({"/many/a/b": b"", "/new/folder/other": b""})
    await zk.create("/made/a/b", makepath=True)
    await zk.ensure_path("/made/a")
    await zk.exists("/missing")
    await zk.delete("/made", recursive=True)
    await zk.queue("/queue").put(b"")
    async with zk.member("/group/a"), zk.lead("/leader/a"), zk.queue("/queue").claim():
        await anext(zk.watch("/missing"))
    assert sdk.errors() == []


async def test_calls_that_fail_leave_a_span_with_an_error(sdk, pair):
    zk, other = pair
    await other.create("/closed", acl=[client.Acl(client.Permission.READ, client.OPEN_ACL[0].id)])
    with pytest.raises(client.NoNode):
        await zk.get("/missing")
    with pytest.raises(client.NodeExists):
        await zk.create("/closed", makepath=True)
    assert sdk.errors() == [("coord get_data", "/missing"), ("coord create2", "/closed")]
    with pytest.raises(client.NoAuth):
        async with zk.lock("/closed/lock"):
            pass
    assert sdk.errors()[-1] == ("coord lock_wait", "/closed/lock")


@pytest.mark.parametrize("timeout", [0, 2])
async def test_waits_that_time_out_have_a_metric_of_their_own(sdk, pair, timeout):
    zk, other = pair
    async with other.lock("/busy"):
        for block in (zk.lock("/busy", timeout=timeout), zk.lease("/busy", 9, timeout=timeout)):
            with pytest.raises(TimeoutError):
                async with block:
                    pass
        with pytest.raises(TimeoutError):
            await zk.reserve("/busy", 9, timeout=timeout)
    points = sdk.points("abandoned_lock_wait")
    assert sdk.labels("abandoned_lock_wait") == [
        ("/busy", "given_up", kind) for kind in ("lease", "lock", "reservation")
    ]
    assert [round(each.sum) for each in points] == [timeout] * 3
    assert (sdk.points("lock_wait"), sdk.errors(), sdk.instrument._spans) == ([], [], {})


async def test_leases_and_reservations_have_metrics_of_their_own(sdk, pair):
    zk, other = pair
    async with zk.reservation("/r", (await zk.reserve("/r", 30)).id), zk.lease("/l", 30):
        await trio.sleep(3)
    with suppress(client.LockLost):
        async with zk.lease("/lost", 30):
            await other.delete("/lost", recursive=True)
            await trio.sleep_forever()
    waits = [("/l", "lease"), ("/lost", "lease"), ("/r", "reservation"), ("/r", "ticket")]
    assert sdk.labels("timed_lock_wait") == waits
    assert [round(each.sum) for each in sdk.points("timed_lock_hold")] == [3, 3]
    assert sdk.labels("timed_locks_lost") == [("/lost", "lease")]
    assert sdk.points("lock_wait") + sdk.points("lock_hold") + sdk.points("locks_lost") == []


def test_many_paths_make_a_bounded_number_of_series_and_every_wait_is_counted(sdk):
    paths = [f"/customers/{n}" for n in range(300)] + [f"/tenants/{n}/job" for n in range(300)]
    for path in paths * 2:
        sdk.instrument.lock_waited(path, 1, 0.1)
    counts = {each.attributes["coord.path"]: each.count for each in sdk.points("lock_wait")}
    assert len(counts) == PATHS_MAX + FOLDERS_MAX + 1
    assert (counts["/customers/0"], counts["/customers/*"]) == (2, 2 * (300 - PATHS_MAX))
    assert sum(counts.values()) == 1200


def test_a_program_chooses_how_many_paths_get_a_series_of_their_own():
    sdk = Sdk(paths_max=1)
    for path in ("/locks/a", "/locks/b", "/locks/c"):
        sdk.instrument.lock_waited(path, 1, 0.1)
    assert sdk.labels("lock_wait") == [("/locks/*",), ("/locks/a",)]


def test_many_reservations_do_not_take_the_series_of_a_few_locks(sdk):
    for number in range(300):
        wait = client.LockWait(f"/customers/{number}", "reservation")
        sdk.instrument.lock_wait_began(wait)
        sdk.instrument.lock_wait_ended(wait, "acquired", 0.1)
        sdk.instrument.timed_hold_ended(wait.path, wait.kind, 0.1, None)
    sdk.instrument.lock_waited("/locks/nightly", 1, 0.1)
    assert sdk.labels("lock_wait") == [("/locks/nightly",)]
    assert len(sdk.points("timed_lock_wait")) == len(sdk.points("timed_lock_hold")) == PATHS_MAX + 1


def test_the_buckets_tell_short_waits_from_long_ones(sdk):
    for seconds in (0.002, 0.019, 0.2, 1.2, 20, 200):
        sdk.instrument.lock_waited("/a", 1, seconds)
    assert max(sdk.points("lock_wait")[0].bucket_counts) == 1


@pytest.mark.parametrize("flavour", ["threads", "asyncio"])
def test_the_span_of_a_wait_belongs_to_the_callers_trace(sdk, flavour):
    async def in_asyncio():
        async with (
            client.asyncio.entered(testing.ensemble(replicas=1)) as servers,
            servers.connect(instruments=[sdk.instrument]) as zk,
        ):
            with sdk.tracer.start_as_current_span("handler"):
                async with zk.lock("/a"):
                    pass

    if flavour == "asyncio":
        asyncio.run(in_asyncio())
    else:
        with (
            blocking.entered(testing.ensemble(replicas=1)) as servers,
            servers.connect(instruments=[sdk.instrument]) as zk,
            sdk.tracer.start_as_current_span("handler"),
            zk.lock("/a"),
        ):
            pass
    [wait], [handler] = sdk.spans("coord lock_wait"), sdk.spans("handler")
    assert wait.parent.span_id == handler.context.span_id
    assert wait.attributes["coord.outcome"] == "acquired"
