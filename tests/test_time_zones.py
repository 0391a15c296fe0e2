"""Times in log lines, znodes, leases, certificates and restores, in three time zones."""

import json
import logging
import time
from datetime import UTC, datetime, timedelta

import pytest
from click.testing import CliRunner

from coord.cli.data.restore import restore
from coord.cli.serve.log_output import JsonLine, TextLine
from coord.cli.znode_format import stat_text
from coord.client import Stat, Znode
from coord.client._locks.queue import kazoo_lease
from coord.server.config import credentials
from tests.backups.followed_folders import FollowedFolder
from tests.support.certificates import Authority
from tests.support.pem_files import files

ZONES = {
    "Berlin": "CET-1CEST,M3.5.0,M10.5.0/3",
    "St. John's": "NST3:30NDT,M3.2.0,M11.1.0",
    "Lord Howe": "<+1030>-10:30<+11>-11,M10.1.0,M4.1.0",
}
"""Time zones as POSIX TZ strings, which need no database. Lord Howe's DST shift is half an hour."""

MOMENTS = [
    datetime.fromisoformat(f"{text}:59.123Z")
    for text in (
        *("2026-10-25T00:29", "2026-10-25T01:29"),  # Berlin's clocks show 02:29 twice
        *("2026-11-01T03:59", "2026-11-01T04:59"),  # the clocks of St. John's show 01:29 twice
        *("2026-04-04T14:44", "2026-04-04T15:14"),  # the clocks of Lord Howe show 01:44 twice
        "2026-12-31T23:59",
    )
]


@pytest.fixture(autouse=True, params=ZONES.values(), ids=ZONES)
def zone(request):
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", request.param)
        time.tzset()
        yield
    time.tzset()


def stat_at(moment):
    ms = round(moment.timestamp() * 1000)
    return Stat(1, 1, ms, ms, 0, 0, 0, 0, 0, 0, 1)


def test_a_log_line_has_the_local_time_with_the_offset_of_that_moment():
    for moment in MOMENTS:
        record = logging.makeLogRecord({"created": moment.timestamp(), "levelno": logging.INFO})
        local = time.strftime("%Y-%m-%dT%H:%M", time.localtime(moment.timestamp()))
        for text in (
            TextLine().format(record).split()[0],
            json.loads(JsonLine().format(record))["time"],
        ):
            assert text.startswith(local)
            assert datetime.fromisoformat(text) == moment


def test_a_znode_has_its_times_in_utc():
    for moment in MOMENTS:
        stat = stat_at(moment)
        assert stat.ctime == stat.mtime == moment
        for name in ("ctime", "mtime"):
            assert f"{name} = {moment:%Y-%m-%dT%H:%M:%S}.123+00:00" in stat_text(stat)


def test_the_end_of_a_lease_is_shared_with_kazoo_in_utc():
    for moment in MOMENTS:
        record = json.loads(kazoo_lease.record("marker", moment.timestamp() - 1))
        assert record["end"] == f"{moment:%Y-%m-%dT%H:%M:%S}"
        kazoos = Znode(json.dumps(record | {"holder": "kazoo"}).encode(), stat_at(moment))
        assert kazoo_lease.seconds_left(kazoos, int(moment.timestamp()) - 60) == 60


def test_the_expiry_of_a_certificate_is_shown_in_utc(tmp_path):
    end = datetime.now(UTC) + timedelta(days=2)
    Authority(tmp_path).sign("replica", not_after=end)
    told = credentials.trouble(files(tmp_path, "replica replica authority"), time.time())
    assert f"ends at {end:%Y-%m-%d %H:%M} UTC" in told


def test_a_backup_is_restored_at_a_time_in_any_form_in_which_coord_prints_one(tmp_path):
    kept = FollowedFolder(tmp_path)
    last = datetime.fromisoformat(kept.time)
    printed = f"{last:%Y-%m-%d %H:%M:%S} UTC"
    assert f"to {printed}" in kept.check().output
    assert f"taken {printed}" in kept.restore()[1]
    fifth = last - timedelta(seconds=3.5)
    for text in (
        f"{fifth:%Y-%m-%dT%H:%M:%S.%f}",
        f"{fifth:%Y-%m-%d %H:%M:%S.%f} UTC",
        fifth.astimezone().isoformat(timespec="milliseconds"),
    ):
        assert kept.restore("--at", text)[0] == 5, text
    assert kept.restore("--at", printed)[0] == 9


def test_the_time_of_a_restore_is_read_to_the_millisecond():
    for year in (2004, 2025):
        for ms in range(0, 1000, 7):
            moment = datetime(year, 3, 1, microsecond=1000 * ms, tzinfo=UTC)
            words = ["folder", "coord.toml", "--at", moment.astimezone().isoformat()]
            read = restore.make_context("restore", words).params["at"]
            assert read == int(moment.timestamp()) * 1000 + ms


def test_only_a_time_that_is_still_to_come_is_refused():
    for minutes in (-10, 10):
        at = f"{datetime.now(UTC) + timedelta(minutes=minutes):%Y-%m-%dT%H:%M}"
        told = CliRunner().invoke(restore, ["folder", "none.toml", "--at", at]).output
        assert ("is in the future" in told) == (minutes > 0)
