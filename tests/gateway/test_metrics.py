"""`/metrics` counts requests, and reveals no paths or user names."""

import re
import shutil
import subprocess

import pytest

from coord.programs.gateway.metrics import LABELS
from tests.gateway.callers import Answer
from tests.support.processes import wait_for


def scrape(http):
    lines = http("GET /metrics").body.decode().splitlines()
    samples = (line.split() for line in lines if not line.startswith("#"))
    return {name.removeprefix("coord_http_"): float(value) for name, value in samples}


def test_metrics_count_each_request_once_and_reveal_no_path_or_user(http):
    http("PUT locks/hidden-lock?holder=hidden&ttl=1m", login="hidden:hidden")
    http("GET data/hidden")
    http("HEAD data/hidden")
    http("GET /hidden")
    http("PUT data/hidden", bytes(2_000_000))
    Answer(http.raw(b"hidden\r\n\r\n"))
    found = scrape(http)
    assert {name: found[name] for name in found if name.startswith("requests_total")} == {
        'requests_total{operation="putLock",status="200"}': 1,
        'requests_total{operation="getData",status="404"}': 2,
        'requests_total{operation="other",status="404"}': 1,
        'requests_total{operation="putData",status="413"}': 1,
        'requests_total{operation="other",status="400"}': 1,
    }
    assert found['problems_total{code="too-large"}'] == 1
    assert found['problems_total{code="not-found"}'] == 3
    assert found['request_seconds_bucket{operation="getData",le="+Inf"}'] == 2
    assert "hidden" not in str(found)


def test_an_abandoned_long_poll_counts_as_499_and_not_in_error_or_latency_metrics(http):
    waiting = http.begin("GET data/?wait=5m", if_none_match="*")
    http.until_waiting(1)
    assert scrape(http)["open_requests"] == 1
    waiting.close()
    wait_for(lambda: not scrape(http)["open_requests"], "the end of the wait")
    found = scrape(http)
    assert found['requests_total{operation="getData",status="499"}'] == 1
    assert found['problems_total{code="unavailable"}'] == 0
    assert 'request_seconds_count{operation="getData"}' not in found


def test_the_metrics_need_no_quorum(start, servers):
    for replica in (1, 2):
        servers.stop(replica)
    http = start(quorum_s=0.1)
    assert http("GET health").status == 503
    assert scrape(http)['problems_total{code="unavailable"}'] == 1


@pytest.mark.skipif(shutil.which("promtool") is None, reason="promtool is not installed")
def test_the_metrics_page_passes_promtool(http):
    http("GET health")
    answer = http("GET /metrics")
    assert answer.headers.get_all("content-type") == ["text/plain; version=0.0.4; charset=utf-8"]
    subprocess.run(["promtool", "check", "metrics"], input=answer.body, check=True)


def test_each_metric_has_its_declared_labels(http):
    http("GET health")
    for family in http("GET /metrics").body.decode().split("# TYPE ")[1:]:
        name = family.split()[0]
        assert set(re.findall(r'(\w+)="', family)) - {"le"} == set(LABELS.get(name, ())), name
