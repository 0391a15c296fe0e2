"""A session that loses a right is barred, and expires after its full timeout."""

import pytest

from coord.replica.clients import barring
from coord.replica.clients.connections import InFlightRequest
from coord.wire import requests as r
from coord.wire.errors import NoAuth
from coord.wire.numbers import OpCode
from coord.wire.records import Id
from tests.operations.server import grant
from tests.replica.company import TIMEOUT_MS, Company

LOSSES = {
    "removed": ["remove shop"],
    "old password": ["add_password shop new", "drop_old_passwords shop"],
    "revoked": ["revoke shop w:/shop"],
    "only reads": ["grant shop r:/shop", "revoke shop w:/shop"],
}


@pytest.mark.parametrize("is_connected", [True, False], ids=["connected", "away"])
@pytest.mark.parametrize("changes", LOSSES.values(), ids=LOSSES)
def test_a_holder_that_loses_its_right_keeps_its_znode_for_its_full_timeout(changes, is_connected):
    company = Company()
    holder = company.client(holds="/shop/lock")
    if not is_connected:
        company.close(holder)
    for change in changes:
        company.change(change)
    company.run(1000, holder)
    assert company.is_barred(holder)
    assert holder.is_cut
    assert not company.resumes(holder)
    company.run(TIMEOUT_MS - 1100)
    assert company.machine.ephemeral_count == 1
    company.run(4000)
    assert company.machine.ephemeral_count == 0


def test_a_handshake_right_after_the_removal_fails():
    company = Company("open")
    holder = company.client(holds="/shop/lock")
    company.close(holder)
    company.change("remove shop")
    assert not company.is_barred(holder)
    assert not company.resumes(holder)


def test_a_change_spares_the_sessions_that_keep_their_rights():
    company = Company("open")
    company.change("grant anyone w:/solr")
    company.change("grant shop r:/old")
    clients = [
        company.client(holds="/shop/lock"),
        company.client(None, holds="/solr/live"),
        company.client("super:secret", holds="/anywhere"),
        company.client("eve:x"),
    ]
    clients[0].get("/common", watch=True)
    clients[0].exists("/zookeeper/config", watch=True)
    company.set_access("closed")
    company.change("revoke shop r:/old")
    company.change("add_password shop new")
    company.run(2000, *clients)
    assert not any(client.is_cut or company.is_barred(client) for client in clients)


@pytest.mark.parametrize("mode", ["closed", "warn"])
@pytest.mark.parametrize("has", ["znode", "watch"])
def test_closing_bars_a_stranger_with_a_znode_or_a_watch_and_warn_counts_it(mode, has):
    company = Company("open")
    stranger = company.client(None, holds="/shop/lock" if has == "znode" else None)
    if has == "watch":
        stranger.send(OpCode.ADD_WATCH, r.AddWatchRequest("/shop", 1))
    company.set_access(mode)
    company.run(1000, stranger)
    assert company.is_barred(stranger) == (mode == "closed")
    counts = [company.ensemble[n].replica.machine.refusals for n in (1, 2, 3)]
    assert sum(each.warned if mode == "warn" else each.refused for each in counts) == 1


def test_no_event_passes_before_the_replica_has_looked(monkeypatch):
    company = Company()
    watcher = company.client()
    watcher.get("/common", watch=True)
    watcher.replies()
    monkeypatch.setattr(barring, "_go_on", lambda steps: steps)
    company.change("revoke shop r:/common")
    company.as_super(OpCode.SET_DATA, r.SetDataRequest("/common", b"x", -1))
    company.run(300, watcher)
    assert -1 not in watcher.xids()
    assert company.is_barred(watcher)


def test_a_watch_that_has_lost_its_right_while_away_is_not_restored_in_silence():
    company = Company()
    watcher = company.client()
    company.close(watcher)
    company.change("revoke shop r:/common")
    again = company.resumes(watcher)
    again.send(OpCode.AUTH, r.AuthRequest(0, "digest", b"shop:pw"), xid=-4)
    again.send(OpCode.SET_WATCHES, r.SetWatchesRequest(0, ("/common",), (), ()), xid=-8)
    assert again.replies() == [(-4, 0, b""), (-8, NoAuth.code, b"")]
    company.run(300, again)
    assert company.is_barred(watcher)


def test_a_program_whose_password_is_adopted_passes_to_closed_access_without_noticing():
    company = Company("open")
    holder = company.client("blog:had-before", holds="/shop/lock")
    company.change("add blog had-before w:/shop")
    company.set_access("closed")
    company.run(2000, holder)
    holder.replies()
    holder.set("/shop/lock", b"x")
    company.ensemble.run(100)
    assert [error for _xid, error, _body in holder.replies()] == [0]


def test_a_new_leader_finishes_what_the_old_one_has_not_begun():
    company = Company()
    holder = company.client(holds="/shop/lock")
    company.change("revoke shop w:/shop")
    company.ensemble.stop(company.ensemble.leader)
    company.run(3000, holder)
    assert company.is_barred(holder)


def test_a_large_session_is_looked_at_in_several_ticks(monkeypatch):
    monkeypatch.setattr(barring, "WORK_IN_A_TICK", 8)
    company = Company()
    company.change("grant shop w:/last")
    holders = [company.client(holds=f"/shop/{number}") for number in range(9)]
    holders.append(company.client(holds="/last/lock"))
    company.change("revoke shop w:/last")
    company.run(2000, *holders)
    assert [company.is_barred(each) for each in holders] == [False] * 9 + [True]


def test_many_sessions_with_one_adopted_password_are_proven_at_once(monkeypatch):
    """Only the first takes a slow hash. If they were slow, closing would bar the last ones."""
    monkeypatch.setattr(barring, "WORK_IN_A_TICK", 2 * barring.HASH_WORK)
    company = Company("open")
    holders = [company.client("blog:had-before") for _ in range(10)]
    replica = holders[0].served.replica
    with monkeypatch.context() as patch:
        patch.setattr(barring, "_go_on", lambda steps: steps)
        company.change("add blog had-before w:/shop")
        company.ensemble.run(100)
    replica.clients.barring.tick(replica.machine, replica.now_ms, leads=False)
    assert not any(each.connection.caller.unproven for each in holders)


def test_a_reconfig_is_answered_although_its_user_was_removed_meanwhile(monkeypatch):
    company = Company()
    operator = company.client()
    monkeypatch.setattr(barring, "_go_on", lambda steps: steps)
    monkeypatch.setattr(barring, "RECORDED_MS", 60_000)
    company.change("remove shop")
    company.ensemble.run(100)
    request = InFlightRequest(operator.connection, 1, OpCode.RECONFIG, 0, 0)
    operator.connection.add_sync(request)
    operator.served.clients.change_answered(request, 0, b"")
    company.ensemble.run(1000)
    [(_xid, error, body)] = operator.replies()
    assert (error, b"server.1=" in body) == (0, True)


@pytest.mark.parametrize("sheds", [True, False], ids=["shed", "kept"])
@pytest.mark.parametrize("is_super", [True, False], ids=["super user", "grantee"])
def test_a_shed_certificate_does_not_keep_a_holder_from_being_barred(is_super, sheds):
    company, certificate = Company(), (Id("x509", "CN=gateway"),)
    if is_super:
        grant(
            company.ensemble[company.follower].replica.machine, super_users=frozenset(certificate)
        )
    else:
        company.change("grant x509:CN=gateway w:/shop")
    holder = company.client(holds="/shop/lock", shown=certificate, sheds=sheds)
    company.change("revoke shop w:/shop")
    company.run(1500, holder)
    assert company.is_barred(holder) == sheds
