"""Counts requests, and renders `/metrics` in Prometheus's text format.

The page needs no login. Every label comes from the gateway's own tables, so the page names no path
or user, and no caller can make it grow without bound.
"""

import time
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping
from itertools import accumulate
from typing import Final

from coord import __version__
from coord.programs.gateway.logs import Exchange
from coord.programs.gateway.problems import STATUS_OF

CONTENT_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"
BOUNDS_S: Final = (0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 2, 5, 10)
METRICS: Final = {
    "coord_http_requests_total": ("counter", "Requests that have ended."),
    "coord_http_problems_total": ("counter", "Error responses, by their code."),
    "coord_http_failed_logins_total": (
        "counter",
        "Requests with a wrong or malformed login. An unknown user counts as `forbidden` instead.",
    ),
    "coord_http_request_seconds": ("histogram", "Time to answer a request without `wait`."),
    "coord_http_open_requests": ("gauge", "Requests in progress, including those that wait."),
    "coord_http_connections": ("gauge", "Open connections of callers."),
    "coord_http_connections_max": ("gauge", "Limit on connections."),
    "coord_http_logins": ("gauge", "Logins in use, each with one session."),
    "coord_http_logins_max": ("gauge", "Limit on logins."),
    "coord_http_certificate_expiry_seconds": (
        "gauge",
        "With TLS: Unix time at which the certificate, or a signer in its file, expires.",
    ),
    "coord_http_certificate_expiring": (
        "gauge",
        (
            "With TLS: 1 from 30 days before the expiry, or from the last fifth of the lifetime if"
            " that is shorter."
        ),
    ),
    "coord_http_info": ("gauge", "The gateway's version, as a label."),
    "process_cpu_seconds_total": ("counter", "Processor time used."),
    "process_start_time_seconds": ("gauge", "Unix time of the gateway's start."),
}
"""The type and the help text of each metric."""
LABELS: Final[Mapping[str, tuple[str, ...]]] = {
    "coord_http_requests_total": ("operation", "status"),
    "coord_http_problems_total": ("code",),
    "coord_http_request_seconds": ("operation",),
    "coord_http_info": ("version",),
}
"""The labels of the metrics that have some, for the manual."""
Sample = tuple[str, float]
"""What follows the metric's name (a suffix, labels), and the value."""


class _Histogram:
    def __init__(self) -> None:
        self._counts = [0] * (len(BOUNDS_S) + 1)
        self._sum_s = 0.0

    def add(self, seconds: float) -> None:
        self._counts[bisect_left(BOUNDS_S, seconds)] += 1
        self._sum_s += seconds

    def samples(self, label: str) -> Iterator[Sample]:
        for bound, count in zip((*BOUNDS_S, "+Inf"), accumulate(self._counts), strict=True):
            yield f'_bucket{{{label},le="{bound}"}}', count
        yield f"_sum{{{label}}}", self._sum_s
        yield f"_count{{{label}}}", sum(self._counts)


class Metrics:
    """The counts of one gateway since its start."""

    def __init__(self) -> None:
        self.failed_logins = 0
        self._started_s = time.time()
        self._requests: Counter[tuple[str, int]] = Counter()
        self._problems = dict.fromkeys(STATUS_OF, 0)
        """Every error code is exported from the start as 0. Otherwise Prometheus would miss the
        first increase."""
        self._durations: defaultdict[str, _Histogram] = defaultdict(_Histogram)

    def count(self, exchange: Exchange, seconds: float) -> None:
        """Count a request that has ended."""
        self._requests[exchange.operation, exchange.status] += 1
        if exchange.code:
            self._problems[exchange.code] += 1
        if not exchange.may_wait:
            self._durations[exchange.operation].add(seconds)

    def page(self, gauges: Mapping[str, float]) -> str:
        """Render the /metrics page from the counters and the given gauge values."""
        samples: dict[str, Iterable[Sample]] = {
            "coord_http_requests_total": [
                (f'{{operation="{operation}",status="{status}"}}', count)
                for (operation, status), count in sorted(self._requests.items())
            ],
            "coord_http_problems_total": [
                (f'{{code="{code}"}}', count) for code, count in self._problems.items()
            ],
            "coord_http_failed_logins_total": [("", self.failed_logins)],
            "coord_http_request_seconds": [
                sample
                for operation, histogram in self._durations.items()
                for sample in histogram.samples(f'operation="{operation}"')
            ],
            **{name: [("", value)] for name, value in gauges.items()},
            "coord_http_info": [(f'{{version="{__version__}"}}', 1)],
            "process_cpu_seconds_total": [("", time.process_time())],
            "process_start_time_seconds": [("", self._started_s)],
        }
        return "".join(line for name in samples for line in _lines(name, samples[name]))


def _lines(name: str, samples: Iterable[Sample]) -> Iterator[str]:
    kind, meaning = METRICS[name]
    yield f"# HELP {name} {meaning}\n# TYPE {name} {kind}\n"
    for rest, value in samples:
        yield f"{name}{rest} {value}\n"
