"""Named readers of a configuration report which release (version) they use or refuse."""

import os
import socket

import pytest
import trio

from coord import client
from coord.base.wire.numbers import OpCode
from coord.client._settings.readers import ReaderReport, read_reports, reporting, watch_reports
from coord.client._settings.releases import Release, release_of
from tests.client.conftest import at_real_servers
from tests.client.support.acls import ANN, MINE
from tests.client.support.sample_settings import state_of


async def reported(zk, is_so):
    async for reports in watch_reports(zk, "/app"):
        if is_so(reports):
            return reports
    raise AssertionError("the iteration has ended")


@at_real_servers
async def test_a_reader_reports_what_it_uses_and_what_it_refuses_until_it_ends(zk, other):
    await other.put("/app/a", b"good")
    good = await state_of(other)
    async with reporting(zk, "/app", "web/1") as reporter, reporting(zk, "/app", "web/1"):
        reporter.uses(release_of(good))
        reports = await reported(other, lambda now: len(now) == 2 and any(r.using for r in now))
        assert sorted(each.standing(good) for each in reports) == ["behind", "uses"]
        await other.put("/app/a", b"bad")
        bad = await state_of(other)
        assert [each.standing(bad) for each in reports] == ["behind", "behind"]
        reporter.refuses(release_of(bad), ["bad is bad"])
        reports = await reported(other, lambda now: any(each.refused for each in now))
        (report,) = (each for each in reports if each.refused)
        assert (report.name, report.using) == ("web/1", release_of(good))
        assert (report.standing(bad), report.problems) == ("refuses", ("bad is bad",))
    await reported(other, lambda now: not now)


@pytest.mark.parametrize("lost", [OpCode.CREATE2, OpCode.SET_DATA])
async def test_a_report_comes_back_after_a_lost_reply_and_a_lost_session(fake, zk, other, lost):
    fake.drop_reply(lost)
    async with reporting(zk, "/app", "web") as reporter:
        await trio.sleep(5)
        reporter.uses(Release("a", 1))
        await trio.sleep(5)
        fake.expire(zk.session.id)
        await trio.sleep(5)
        assert [each.using for each in await read_reports(other, "/app")] == [Release("a", 1)]


async def test_a_reader_that_may_not_report_logs_that_once_and_reports_later(fake, zk, caplog):
    async with fake.connect(auth=ANN) as ann:
        await ann.create("/app.coord-readers", acl=MINE)
        async with reporting(zk, "/app", "web"):
            await trio.sleep(35)
            assert caplog.text.count("the reader web cannot report") == 1
            await ann.set_acls("/app.coord-readers", client.OPEN_ACL)
            await reported(ann, bool)


async def test_a_config_readers_status_report_includes_its_host_and_pid(zk):
    async with reporting(zk, "/app", "web"):
        (report,) = await reported(zk, bool)
    assert (report.name, report.host, report.pid) == ("web", socket.gethostname(), os.getpid())


async def test_a_status_report_from_an_older_client_is_read_without_host_and_pid(zk):
    data = b'{"name": "web", "using": null, "refused": null, "problems": []}'
    await zk.put("/app.coord-readers/web@1", data)
    (report,) = await read_reports(zk, "/app")
    assert (report.host, report.pid) == (None, None)


@pytest.mark.parametrize("data", [b"", b"[]", b'{"name": 1}', b"\xff", b'{"using": 1}'])
def test_foreign_data_are_not_taken_for_a_report(data):
    assert ReaderReport.read(client.Znode(data, client.Stat(*[0] * 11))) is None
