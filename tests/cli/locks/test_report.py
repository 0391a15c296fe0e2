"""What `coord locks` prints, once and with --watch."""

import json
import os

import pytest
import trio

from coord.base.wire.reservations import Act
from coord.cli.locks.report import LockReport
from coord.cli.shell.output import Output
from coord.client import testing
from coord.programs.failover.rules.state import Election
from coord.programs.failover.znodes import encoded
from tests.support.reservations import HOUR_MS, first_and_waiting, stay_at_level


def report(path, *, as_json):
    return LockReport(path, Output(as_json=as_json, colours=False))


async def test_the_table_has_a_row_for_each_holder(servers, capfd):
    async with servers.connect() as zk, zk.lead("/web", b"web-1") as term:
        await report("/", as_json=False).show(zk)
    heading, row = (line.split() for line in capfd.readouterr().out.splitlines())
    assert heading == ["PATH", "KIND", "STATE", "TOKEN", "SINCE", "WHO"]
    assert row[:4] + row[6:8] == ["/web", "election", "leads", str(term.token), "UTC", "web-1"]


async def test_a_path_without_holders_is_no_error(servers, capfd):
    async with servers.connect() as zk:
        await report("/gone", as_json=True).show(zk)
        await report("/gone", as_json=False).show(zk)
    assert capfd.readouterr() == (
        "[]\n",
        "coord: no lock or election at or below /gone has a holder, so there is nothing to show;"
        " if you expected one, check the path and --hosts\n",
    )


@pytest.mark.parametrize(
    "take",
    [
        lambda zk, name: zk.lead("/web", name),
        lambda zk, name: zk.semaphore("/web", 1, name),
        lambda zk, name: zk.semaphore("/web", 1, name, layout="kazoo"),
    ],
)
async def test_watch_prints_each_change_of_holders_at_a_path_that_is_created_later(
    servers, autojump_clock, capfd, take
):
    async def hold(name):
        async with servers.connect() as zk, take(zk, name):
            await trio.sleep(5)

    async with servers.connect() as zk, trio.open_nursery() as nursery:
        nursery.start_soon(report("/web", as_json=True).follow, zk)
        for name in (b"a", b"b"):
            await trio.sleep(1)
            nursery.start_soon(hold, name)
        await trio.sleep(15)
        nursery.cancel_scope.cancel()
    states = [json.loads(line) for line in capfd.readouterr().out.splitlines()]
    names = [[[e["data"] for e in each[key]] for key in ("holders", "waiting")] for each in states]
    assert names == [[[], []], [["a"], []], [["a"], ["b"]], [["b"], []], [[], []]]


async def test_watch_prints_a_change_that_happened_while_it_was_disconnected(
    servers, autojump_clock, capfd
):
    async with servers.connect() as zk, servers.connect() as other, trio.open_nursery() as nursery:
        async with other.lead("/web", b"a"):
            nursery.start_soon(report("/", as_json=False).follow, zk)
            await trio.sleep(1)
            servers.partition(zk)
        await trio.sleep(3)
        servers.heal(zk)
        await trio.sleep(10)
        nursery.cancel_scope.cancel()
    last = capfd.readouterr().out.splitlines()[-1]
    assert last.split()[:4] == ["/web", "election", "no", "leader"]


async def test_a_holder_without_data_is_shown_by_host_name_with_control_characters_escaped(
    servers, autojump_clock, capfd, monkeypatch
):
    monkeypatch.setattr("socket.gethostname", lambda: "web\x1b[2J\n1")
    async with servers.connect() as zk, zk.lock("/job"):
        await report("/", as_json=False).show(zk)
        await report("/", as_json=True).show(zk)
    _, row, *rest = capfd.readouterr().out.splitlines()
    [holder] = json.loads("".join(rest))[0]["holders"]
    assert (holder["host"], holder["pid"]) == ("web\x1b[2J\n1", os.getpid())
    assert row.endswith(f"1, pid {os.getpid()}, from {holder['address']})")
    assert row.isprintable()


async def test_a_reservation_is_listed_with_its_remaining_ttl_and_without_a_session_id(
    servers, autojump_clock, capfd
):
    async with servers.connect() as zk, trio.open_nursery() as nursery:
        ticket = await zk.reserve("/job", 3690, b"first")
        nursery.start_soon(zk.reserve, "/job", 60, b"second")
        await trio.sleep(15)
        await report("/", as_json=False).show(zk)
        _, holder, waiter = capfd.readouterr().out.splitlines()
        await report("/", as_json=True).show(zk)
        nursery.cancel_scope.cancel()
    assert holder.split()[:4] == ["/job", "lock", "holds", str(ticket.token)]
    assert "first (reservation, 1h1m1" in holder
    assert waiter.endswith("second (reservation)")
    [lock] = json.loads(capfd.readouterr().out)
    assert (lock["holders"][0]["session"], lock["waiting"][0]["left_ms"]) == (None, None)
    assert lock["holders"][0]["left_ms"] == pytest.approx(3_676_000, abs=1000)


@pytest.mark.parametrize("level", [12, 13])
async def test_watch_shows_a_reservation_as_waiting_until_its_grant(
    autojump_clock, capfd, monkeypatch, level
):
    stay_at_level(monkeypatch, level)
    async with testing.ensemble() as servers, servers.connect() as zk:
        key = await first_and_waiting(zk, "/job", "a")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(report("/", as_json=True).follow, zk)
            await trio.sleep(2)
            await key.change(Act.GRANT, HOUR_MS)
            await trio.sleep(1)
            nursery.cancel_scope.cancel()
    states = [json.loads(line) for line in capfd.readouterr().out.splitlines()]
    assert [(len(each["holders"]), len(each["waiting"])) for each in states] == [(0, 1), (1, 0)]


async def test_a_folder_of_many_locks_is_summarised_by_holder_only_for_a_person(
    servers, autojump_clock, capfd
):
    async def printed(*, summarises, as_json=False):
        await LockReport("/", Output(as_json=as_json, colours=False), summarises=summarises).show(a)
        return capfd.readouterr().out.splitlines()

    async def wait():
        async with b.lock("/many/0", b"b"):
            pass

    async with (
        servers.connect() as a,
        servers.connect() as b,
        a.lock_all([f"/many/{n}" for n in range(12)], b"a"),
        b.lock_all([f"/many/{n}" for n in range(12, 16)], b"b"),
        a.lock_all([f"/few/{n}" for n in range(15)], b"a"),
        a.lead("/many/leader", b"a"),
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(wait)
        await trio.sleep(1)
        *rows, _, note = await printed(summarises=True)
        assert [row.split()[:4] + row.split()[8:9] for row in rows[16:19]] == [
            ["/many/*", "12", "locks", "holds", "a"],
            ["/many/*", "4", "locks", "holds", "b"],
            ["/many/*", "1", "lock", "waits", "b"],
        ]
        assert [row.split()[0] for row in rows[19:]] == ["/many/leader"]
        assert note == "16 locks are summarised by holder: add --all to list them."
        assert len(await printed(summarises=False)) == 1 + 15 + 17 + 1
        assert len(json.loads((await printed(summarises=True, as_json=True))[0])) == 32
        nursery.cancel_scope.cancel()


async def expired_lease(zk, path):
    await zk.put(f"{path}/lease_holder", b'{"holder": "gone", "end": "1971-01-01T00:00:00"}')


async def test_watch_prints_the_release_of_a_lock_where_a_lease_has_expired(
    servers, autojump_clock, capfd
):
    async with servers.connect() as zk, trio.open_nursery() as nursery:
        await expired_lease(zk, "/x")
        nursery.start_soon(report("/", as_json=False).follow, zk)
        await trio.sleep(1)
        await zk.create(contender := f"/x/{'a' * 32}__lock__0000000001", ephemeral=True)
        await trio.sleep(1)
        await zk.delete(contender)
        await trio.sleep(1)
        nursery.cancel_scope.cancel()
    _heading, *lines = filter(None, capfd.readouterr().out.splitlines())
    rows = [" ".join(line.split()[1:3]) for line in lines]
    assert rows == ["lease expired", "lock holds", "lease expired", "lease expired"]


async def test_a_summary_leaves_the_expired_leases_beside_its_locks_listed(servers, capfd):
    async with servers.connect() as zk:
        for number in range(20):
            await expired_lease(zk, f"/x/{number}")
            await zk.create(f"/x/{number}/{'a' * 32}__lock__0000000001", ephemeral=True)
        await LockReport("/", Output(as_json=False, colours=False), summarises=True).show(zk)
    printed = capfd.readouterr().out
    assert (printed.count("/x/*"), printed.count("expired")) == (1, 20)


async def test_a_lease_names_its_holder_even_without_data(servers, autojump_clock, capfd):
    async with servers.connect() as zk, zk.lease("/report", 60):
        await trio.sleep(1)
        await report("/", as_json=False).show(zk)
        await report("/", as_json=True).show(zk)
        session = f"{zk.session.id:#x}"
    _heading, row, *records = capfd.readouterr().out.splitlines()
    assert f"session {session} (" in row
    assert f"pid {os.getpid()}" in row
    [holder] = json.loads("".join(records))[0]["holders"]
    assert (holder["session"], holder["pid"]) == (session, os.getpid())


@pytest.mark.parametrize("way", ["show", "follow"])
async def test_the_lock_of_a_fail_overs_sidecars_is_left_out_but_not_a_users_of_that_name(
    servers, autojump_clock, capfd, way
):
    async with servers.connect() as zk, zk.read_lock("/db/alive"), zk.read_lock("/app/alive"):
        await zk.create("/db/state", encoded(Election()))
        await zk.create("/app/state", b"{}")
        with trio.move_on_after(1):
            await getattr(report("/", as_json=False), way)(zk)
    assert [row.split()[0] for row in capfd.readouterr().out.splitlines()] == ["PATH", "/app/alive"]
