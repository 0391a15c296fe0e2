"""Spans and metrics for OpenTelemetry."""

import pytest

from coord import client
from coord.client.tracing import OpenTelemetryInstrument
from coord.wire.numbers import EventType, OpCode

NO_NODE, LOST = client.NoNode.code, client.ConnectionLoss.code


async def test_tracing_keeps_no_span_of_a_finished_request(fake):
    pytest.importorskip("opentelemetry")
    from coord.client.tracing import OpenTelemetryInstrument

    tracing = OpenTelemetryInstrument()
    async with fake.connect(instruments=[tracing]) as zk:
        await zk.sync()
        assert tracing._spans == {}


class Telemetry:
    """A tracer, a meter and a figure, who write down what they are told."""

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
