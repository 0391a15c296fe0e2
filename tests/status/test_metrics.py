"""`/metrics` has the replica's figures, in Prometheus's text format."""

import re
import shutil

import pytest

from coord.core.status.admin_pages import page
from coord.core.status.four_letter_words import answer
from coord.core.status.metrics import metrics
from coord.core.status.status import ServerFacts, Status
from tests.replica.ensemble import ServedEnsemble
from tests.status.figures import command, status, told
from tests.status.moments import moments
from tests.support.commands import run

pytestmark = pytest.mark.short

__all__ = ["status"]


def test_promtool_accepts_the_metrics():
    if shutil.which("promtool") is None:
        pytest.skip("promtool is not installed: it comes with the package prometheus")
    for moment in moments():
        page = metrics(moment)
        checked = run("promtool", "check", "metrics", typed=page)
        assert (checked.returncode, checked.stdout, checked.stderr) == (0, "", ""), page


def test_a_write_of_an_hour_counts_in_each_report_in_its_unit():
    replica = ServedEnsemble.led(1)[1].replica
    replica.measurements.log_syncs.__init__()
    replica.measurements.log_syncs.add(3_600_000.0)
    lines = page("/metrics", Status(replica)).body.decode().splitlines()
    lines += answer("mntr", Status(replica)).decode().splitlines()
    assert {
        'coord_log_sync_seconds_bucket{le="+Inf"} 1',
        "coord_log_sync_seconds_sum 3600.0",
        "fsynctime_sum 3600000.0",
        "zk_max_fsynctime\t3600000",
    } <= set(lines)


def test_buckets_add_up_and_labels_are_escaped():
    replica = ServedEnsemble.led(1)[1].replica
    replica.measurements.log_syncs.__init__()
    for took_ms in (0.1, 0.7, 0.7, 3.0):
        replica.measurements.log_syncs.add(took_ms)
    facts = ServerFacts(warnings=('a "b" \\ c\n',))
    text = page("/metrics", Status(replica, facts)).body.decode()
    buckets = re.findall(r'coord_log_sync_seconds_bucket{le="(.*)"} (\d+)', text)[:5]
    assert dict(buckets) == {
        "0.00025": "1",
        "0.0005": "1",
        "0.001": "3",
        "0.002": "3",
        "0.005": "4",
    }
    (info,) = re.findall(r"(?m)^coord_info.*", text)
    assert r'coord_warning_1="a \"b\" \\ c\n"' in info
    assert not re.search("coord_(digest|newest|votes)=", info)


def test_monitoring_gets_the_same_figures(status):
    expected = {
        "max_latency": 9,
        "num_alive_connections": 2,
        "outstanding_requests": 23,
        "uptime": 27,
        "znode_count": 25,
        "watch_count": 4,
        "approximate_data_size": 28,
        "global_sessions": 29,
        "local_sessions": 0,
        "open_file_descriptor_count": 42,
        "max_file_descriptor_count": 43,
        "packets_received": status.total.received,
        "packets_sent": status.total.sent,
        "coord_zxid": 24,
    }
    assert expected.items() <= command("mntr", status).items()
    assert {f"zk_{k}\t{v}" for k, v in expected.items()} <= set(told("mntr", status).splitlines())
    expected |= {
        "process_cpu_seconds_total": 1.5,
        "process_resident_memory_bytes": 41,
        "process_open_fds": 42,
        "process_max_fds": 43,
        "process_start_time_seconds": 44.0,
        "coord_requests_total": status.total.received,
        "coord_replies_total": status.total.sent,
    }
    assert {f"{k} {v}" for k, v in expected.items()} <= set(metrics(status).splitlines())


def test_the_leader_reports_a_member_that_is_down_but_not_one_that_was_removed():
    ensemble = ServedEnsemble.led(4)
    leader, (removed, down, sound) = ensemble.leader, ensemble.followers
    ensemble.change({leader, down, sound})
    ensemble.stop(down)
    status = Status(ensemble[leader].replica)
    reports = metrics(status), told("mntr", status)
    for report, name in zip(reports, (r'index{peer="(\d)"', r"(\d)_index"), strict=True):
        assert {*map(int, re.findall(f"coord_peer_{name}", report))} == {down, sound}
    assert removed not in dict(status.member_lags())
