"""Traces and metrics for OpenTelemetry. Needs the extra `coord[opentelemetry]`.

    async with connect(hosts, instruments=[OpenTelemetryInstrument()]) as zk:

Each request and each wait for a lock is a span in the trace of its task. Spans have the path as an
attribute. The metrics of locks have it for a limited number of paths, and those of requests never:
there would be too many series.
"""

from functools import partial
from typing import Final

from opentelemetry import metrics, trace
from opentelemetry.trace import Span, SpanKind, Status, StatusCode

from coord.base.wire.numbers import EventType
from coord.client._base.inputs.arguments import refuse_fraction
from coord.client._base.instruments import Call, Instrument, LockWait, State

PATHS_MAX: Final = 50
FOLDERS_MAX: Final = 20
BUCKETS: Final = (
    *(0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5),
    *(1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 300.0, 900.0, 3600.0),
)
"""In seconds. OpenTelemetry's default buckets are meant for milliseconds: the first ends at 5."""


class _PathLabels:
    """Bounds the values of the attribute `coord.path`. A path always gets the same value."""

    def __init__(self, paths_max: int) -> None:
        self._paths_max = paths_max
        self._paths: set[str] = set()
        self._folders: set[str] = set()

    def label(self, path: str) -> str:
        """Return the path itself while there is room, then "FOLDER/*", and finally "*"."""
        if path in self._paths or len(self._paths) < self._paths_max:
            self._paths.add(path)
            return path
        folder = path.rpartition("/")[0]
        if folder in self._folders or len(self._folders) < FOLDERS_MAX:
            self._folders.add(folder)
            return f"{folder}/*"
        return "*"


def _histogram(meter: metrics.Meter, name: str, description: str) -> metrics.Histogram:
    return meter.create_histogram(
        name, unit="s", description=description, explicit_bucket_boundaries_advisory=BUCKETS
    )


class OpenTelemetryInstrument(Instrument):
    """Makes spans of requests and waits, and metrics of requests, events, states and locks."""

    def __init__(
        self,
        tracer: trace.Tracer | None = None,
        meter: metrics.Meter | None = None,
        *,
        paths_max: int = PATHS_MAX,
    ) -> None:
        """The tracer and the meter default to OpenTelemetry's global ones.

        paths_max: this many lock paths get series of their own. Later ones count by folder.
        """
        refuse_fraction("paths_max", paths_max)
        self._labels = _PathLabels(paths_max)
        self._timed_labels = _PathLabels(paths_max)
        """Separate, so that a reservation for each customer does not use up the locks' series."""
        self._tracer = tracer if tracer is not None else trace.get_tracer("coord.client")
        meter = meter if meter is not None else metrics.get_meter("coord.client")
        histogram, counter = partial(_histogram, meter), meter.create_counter
        self._requests = histogram("coord.client.request", "Time from a request to its outcome.")
        self._waits = histogram("coord.client.lock_wait", "Time spent waiting for locks.")
        self._holds = histogram("coord.client.lock_hold", "How long locks were held.")
        self._abandoned_waits = histogram(
            "coord.client.abandoned_lock_wait", "Waits that timed out, were cancelled or failed."
        )
        self._timed_waits = histogram(
            "coord.client.timed_lock_wait", "Time spent waiting for leases and reservations."
        )
        self._timed_holds = histogram(
            "coord.client.timed_lock_hold", "How long leases and reservations were held."
        )
        self._timed_losses = counter(
            "coord.client.timed_locks_lost", description="Leases and reservations that were lost."
        )
        self._losses = counter("coord.client.locks_lost", description="Locks that were lost.")
        self._events = counter("coord.client.watch_events", description="Watch events received.")
        self._states = counter(
            "coord.client.states", description="Changes of the connection's state, by new state."
        )
        self._spans: dict[Call | LockWait, Span] = {}

    def request(self, call: Call) -> None:  # noqa: D102
        name = call.opcode.name.lower()
        self._spans[call] = self._tracer.start_span(
            f"coord {name}",
            kind=SpanKind.CLIENT,
            attributes={"coord.operation": name, "coord.path": call.path},
        )

    def reply(self, call: Call, error: int | None, seconds: float) -> None:  # noqa: D102
        span = self._spans.pop(call)
        attributes: dict[str, str | int] = {"coord.operation": call.opcode.name.lower()}
        if error is None:
            span.set_attribute("coord.given_up", value=True)
        elif error:
            span.set_attribute("coord.error", error)
            if error not in call.expected:
                span.set_status(Status(StatusCode.ERROR))
            attributes["coord.error"] = error
        span.end()
        self._requests.record(seconds, attributes)

    def watch(self, kind: EventType, path: str) -> None:  # noqa: ARG002, D102
        self._events.add(1, {"coord.event": kind.name.lower()})

    def state(self, state: State) -> None:  # noqa: D102
        self._states.add(1, {"coord.state": state.value})

    def lock_waited(self, path: str, token: int, seconds: float) -> None:  # noqa: ARG002, D102
        self._waits.record(seconds, {"coord.path": self._labels.label(path)})

    def lock_held(self, path: str, token: int, seconds: float) -> None:  # noqa: ARG002, D102
        self._holds.record(seconds, {"coord.path": self._labels.label(path)})

    def lock_lost(self, path: str, token: int, reason: str) -> None:  # noqa: ARG002, D102
        self._losses.add(1, {"coord.path": self._labels.label(path)})

    def lock_wait_began(self, wait: LockWait) -> None:  # noqa: D102
        self._spans[wait] = self._tracer.start_span(
            "coord lock_wait",
            kind=SpanKind.INTERNAL,
            attributes={"coord.kind": wait.kind, "coord.path": wait.path},
        )

    def lock_wait_ended(self, wait: LockWait, outcome: str, seconds: float) -> None:  # noqa: D102
        span = self._spans.pop(wait)
        span.set_attribute("coord.outcome", outcome)
        if outcome == "failed":
            span.set_status(Status(StatusCode.ERROR))
        span.end()
        labels = self._labels if wait.kind == "lock" else self._timed_labels
        attributes = {"coord.path": labels.label(wait.path), "coord.kind": wait.kind}
        if outcome != "acquired":
            self._abandoned_waits.record(seconds, {**attributes, "coord.outcome": outcome})
        elif wait.kind != "lock":  # `lock_waited` records those
            self._timed_waits.record(seconds, attributes)

    def timed_hold_ended(self, path: str, kind: str, seconds: float, lost: str | None) -> None:  # noqa: D102
        attributes = {"coord.path": self._timed_labels.label(path), "coord.kind": kind}
        if lost is None:
            self._timed_holds.record(seconds, attributes)
        else:
            self._timed_losses.add(1, attributes)
