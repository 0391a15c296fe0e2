"""Which sessions a revoked password or grant blocks, and when they expire.

A *grant* is a user's right to read or write a subtree. A blocked session is disconnected and cannot
be resumed, but keeps its ephemeral znodes until it expires.
"""

import pytest

from coord.base.wire import requests as r
from coord.base.wire.errors import NoAuth
from coord.base.wire.numbers import OpCode
from coord.base.wire.records import Id
from coord.core.replica.clients import revocation
from coord.core.replica.clients.connections import InFlightRequest
from coord.core.state.passwords import digest_id
from tests.operations.server import grant
from tests.replica.company import TIMEOUT_MS, Company
from tests.replica.ensemble import superuser

LOSSES = {
    "removed": ["remove shop"],
    "old password": ["add_password shop new", "drop_old_passwords shop"],
    "revoked": ["revoke shop w:/shop"],
    "only reads": ["grant shop r:/shop", "revoke shop w:/shop"],
}


@pytest.mark.parametrize("is_connected", [True, False], ids=["connected", "away"])
@pytest.mark.parametrize("changes", LOSSES.values(), ids=LOSSES)
def test_a_revoked_session_is_blocked_but_keeps_its_lock_until_it_times_out(changes, is_connected):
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


def test_a_session_cannot_be_resumed_right_after_its_user_is_removed():
    company = Company("open")
    holder = company.client(holds="/shop/lock")
    company.close(holder)
    company.change("remove shop")
    assert not company.is_barred(holder)
    assert not company.resumes(holder)


def test_an_access_change_does_not_disturb_sessions_that_keep_their_rights():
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
def test_an_unauthorized_watch_or_ephemeral_blocks_its_session_in_closed_but_not_warn_mode(
    mode, has
):
    company = Company("open")
    stranger = company.client(None, holds="/shop/lock" if has == "znode" else None)
    if has == "watch":
        stranger.send(OpCode.ADD_WATCH, r.AddWatchRequest("/shop", 1))
    company.set_access(mode)
    company.run(1000, stranger)
    assert company.is_barred(stranger) == (mode == "closed")
    counts = [company.ensemble[n].replica.machine.refusals for n in (1, 2, 3)]
    assert sum(each.warned if mode == "warn" else each.refused for each in counts) == 1


def test_no_watch_event_is_delivered_between_a_revocation_and_the_next_scan(monkeypatch):
    company = Company()
    watcher = company.client()
    watcher.get("/common", watch=True)
    watcher.replies()
    monkeypatch.setattr(revocation, "_advance", lambda scan: scan)
    company.change("revoke shop r:/common")
    company.as_super(OpCode.SET_DATA, r.SetDataRequest("/common", b"x", -1))
    company.run(300, watcher)
    assert -1 not in watcher.xids()
    assert company.is_barred(watcher)


def test_restoring_a_watch_whose_grant_was_revoked_fails_and_blocks_the_session():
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


def test_a_connected_client_keeps_working_when_its_login_becomes_a_user_and_access_closes():
    company = Company("open")
    holder = company.client("blog:had-before", holds="/shop/lock")
    company.change("add blog had-before w:/shop")
    company.set_access("closed")
    company.run(2000, holder)
    holder.replies()
    holder.set("/shop/lock", b"x")
    company.ensemble.run(100)
    assert [error for _xid, error, _body in holder.replies()] == [0]


def test_a_new_leader_blocks_a_session_whose_grant_was_revoked_under_the_old_leader():
    company = Company()
    holder = company.client(holds="/shop/lock")
    company.change("revoke shop w:/shop")
    company.ensemble.stop(company.ensemble.leader)
    company.run(3000, holder)
    assert company.is_barred(holder)


def test_a_scan_that_spans_several_ticks_blocks_only_the_revoked_session(monkeypatch):
    monkeypatch.setattr(revocation, "WORK_PER_TICK", 8)
    company = Company()
    company.change("grant shop w:/last")
    holders = [company.client(holds=f"/shop/{number}") for number in range(9)]
    holders.append(company.client(holds="/last/lock"))
    company.change("revoke shop w:/last")
    company.run(2000, *holders)
    assert [company.is_barred(each) for each in holders] == [False] * 9 + [True]


def test_sessions_that_share_a_new_users_password_are_all_verified_in_one_tick(monkeypatch):
    """Only the first session needs the slow password hash.

    Speed matters, because a switch to closed access could block a session whose password is not
    verified yet, although its user has the grants that it needs.
    """
    monkeypatch.setattr(revocation, "WORK_PER_TICK", 2 * revocation.HASH_WORK)
    company = Company("open")
    holders = [company.client("blog:had-before") for _ in range(10)]
    replica = holders[0].served.replica
    with monkeypatch.context() as patch:
        patch.setattr(revocation, "_advance", lambda scan: scan)
        company.change("add blog had-before w:/shop")
        company.ensemble.run(100)
    replica.clients.revocation.tick(replica.machine, replica.now_ms, leads=False)
    assert not any(each.connection.caller.unproven for each in holders)


def test_a_reconfig_is_answered_although_its_user_was_removed_meanwhile(monkeypatch):
    company = Company()
    operator = company.client()
    monkeypatch.setattr(revocation, "_advance", lambda scan: scan)
    monkeypatch.setattr(revocation, "RECORDED_MS", 60_000)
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
def test_a_dropped_certificate_identity_does_not_protect_a_session_from_revocation(is_super, sheds):
    company = Company()
    certificate = (Id("x509", "CN=gateway"),)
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


@pytest.mark.parametrize("mode", ["open", "closed"])
def test_a_new_super_password_ends_the_old_logins_but_not_its_author_or_other_users(mode):
    company = Company(mode)
    old, asking, shop = (company.client(each) for each in ("super:secret",) * 2 + ("shop:pw",))
    wanted = r.ReconfigRequest(f"super_digest={digest_id(b'super:new')}", None, None, -1)
    author = superuser(company.ensemble, company.follower)
    author.send(OpCode.ALTER, r.AlterRequest(wanted, False))
    asking.send(OpCode.ALTER, r.AlterRequest(r.ReconfigRequest("ttl=true", None, None, -1), True))
    company.ensemble.until(lambda: bool(author.connection.outbox))
    assert [each.connection.ending for each in (old, asking)] == [True, True]
    assert [each.connection.ending for each in (author, shop)] == [False, False]


def test_a_new_super_password_spares_the_super_users_of_the_replicas_file():
    company = Company()
    operator = Id("x509", "CN=operator")
    client = company.client("super:secret", shown=(operator,))
    scanner = client.served.clients.revocation
    scanner.end_super_logins("super:new", frozenset({operator}))
    assert not client.connection.ending
    scanner.end_super_logins("super:new", frozenset())
    assert client.connection.ending
