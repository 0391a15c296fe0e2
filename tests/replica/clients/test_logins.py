"""Password guessing is throttled without locking out the real user. Sessions record logins."""

import pytest

from coord.base import jute
from coord.base.wire import requests as r
from coord.base.wire.errors import AuthFailed, InvalidAcl, NoAuth
from coord.base.wire.numbers import OpCode
from coord.base.wire.records import Acl, Id
from coord.core.replica.clients import logins
from coord.core.state import access
from coord.core.state.permissions import SUPER
from tests.operations.server import configuration, grant
from tests.operations.shell import user_change
from tests.replica.served import SETTINGS, ServedClient

OK = [(-4, 0, b"")]
REFUSED = [(-4, AuthFailed.code, b"")]


@pytest.fixture(autouse=True)
def shop(served):
    served.pass_time(1000, is_led=True)
    super_user = served.client()
    super_user.connect()
    served.commit()
    super_user.connection.caller.identities = (SUPER,)
    super_user.connection.identify()
    super_user.send(OpCode.CHANGE_USER, user_change("add", "shop", "right", "w:/shop"))
    served.commit()
    served.machine.configure(configuration(SETTINGS.with_access("closed"), (1,)), 0)


def logging_in(served, password, host="10.0.0.1"):
    client = ServedClient(served, host)
    client.connect()
    served.commit()
    client.welcome()
    client.send(OpCode.AUTH, r.AuthRequest(0, "digest", b"shop:" + password), xid=-4)
    return client


def waited_ms(served, client):
    for waited in range(0, 2000, 25):
        if client.connection.outbox:
            return waited
        served.pass_time(25, is_led=True)
    raise AssertionError("no answer")


def test_each_wrong_password_increases_the_login_delay_up_to_one_second(served):
    waits = [waited_ms(served, logging_in(served, b"%d" % number)) for number in range(6)]
    assert waits == [0, 125, 500, 1000, 1000, 1000]
    assert len(served.warnings) == 1
    assert "10.0.0.1 has sent a wrong password for shop, and is refused" in served.warnings[0]


def test_after_a_wrong_password_a_correct_login_and_the_requests_behind_it_are_delayed(served):
    assert logging_in(served, b"wrong").replies() == REFUSED
    owner = logging_in(served, b"right")
    read = owner.exists("/shop")
    owner.send(OpCode.PING, xid=-2)
    assert owner.xids() == [-2]
    assert waited_ms(served, owner) == 125
    assert [reply[:2] for reply in owner.replies()] == [(-4, 0), (read, 0)]


def test_the_login_delay_applies_per_host_and_expires_after_a_minute(served):
    logging_in(served, b"wrong")
    assert logging_in(served, b"right", "10.0.0.2").replies() == OK
    served.pass_time(logins.RESET_AFTER_MS + 1, is_led=True)
    assert logging_in(served, b"right").replies() == OK


def waits_ms(served, *passwords):
    return [waited_ms(served, logging_in(served, each)) for each in passwords]


@pytest.mark.parametrize("mode", ["closed", "warn"])
def test_a_repeated_wrong_password_waits_itself_and_delays_nobody_else(served, mode):
    served.machine.configure(configuration(SETTINGS.with_access(mode), (1,)), 0)
    assert waits_ms(served, b"dropped") == [0]
    for _ in range(2):
        served.pass_time(logins.RESET_AFTER_MS - 500, is_led=True)
        assert waits_ms(served, b"dropped", b"right") == [1000, 0]


def test_a_client_that_repeats_a_wrong_password_and_disconnects_delays_nobody(served):
    logging_in(served, b"dropped")
    for _ in range(3):
        served.pass_time(40_000, is_led=True)
        served.clients.closed(logging_in(served, b"dropped").connection)
    assert waits_ms(served, b"right") == [0]


def test_a_wrong_password_is_a_new_guess_a_minute_after_its_last_use(served):
    assert waits_ms(served, b"dropped", b"dropped") == [0, 1000]
    served.pass_time(logins.RESET_AFTER_MS + 1, is_led=True)
    assert waits_ms(served, b"dropped", b"right") == [0, 125]


def test_a_wrong_password_of_another_host_is_a_new_guess(served):
    logging_in(served, b"dropped", "10.0.0.2")
    assert waits_ms(served, b"dropped", b"right") == [0, 125]


def test_repeats_between_guesses_do_not_shorten_the_delays(served):
    assert waits_ms(served, b"0", b"0", b"1", b"0", b"2", b"0", b"3")[::2] == [0, 125, 500, 1000]


def test_only_the_latest_wrong_passwords_are_remembered(served, monkeypatch):
    monkeypatch.setattr(logins, "GUESSERS_MAX", 1)
    assert waits_ms(served, b"0", b"1", b"0") == [0, 125, 500]


def test_concurrent_guesses_cause_few_slow_hashes_and_do_not_lock_out_the_real_user(
    served, monkeypatch
):
    hashes = []
    monkeypatch.setattr(
        access, "salted", lambda *a, salted=access.salted: hashes.append(1) or salted(*a)
    )
    for number in range(200):
        logging_in(served, b"%d" % number, f"10.0.{number % 2}.{number}")
    assert len(hashes) == logins.HASHES_AT_ONCE
    owner = logging_in(served, b"right")
    assert waited_ms(served, owner) <= 1000
    assert owner.replies() == OK


def test_disconnecting_before_a_guess_is_verified_still_delays_the_next_login(served):
    assert logging_in(served, b"right").replies() == OK
    for number in range(logins.HASHES_AT_ONCE):
        logging_in(served, b"wrong", f"10.0.1.{number}")
    served.clients.closed(logging_in(served, b"wrong").connection)
    assert waited_ms(served, logging_in(served, b"right")) == logins.WAIT_MS_MIN


def test_logins_pipelined_on_one_connection_wait_one_after_another(served):
    served.machine.configure(configuration(SETTINGS.with_access("warn"), (1,)), 0)
    guesser = logging_in(served, b"0")
    for number in range(1, 20):
        guesser.send(OpCode.AUTH, r.AuthRequest(0, "digest", b"shop:%d" % number), xid=-4)
    for _ in range(40):
        served.pass_time(25, is_led=True)
    assert len(guesser.replies()) == 3
    assert served.machine.refusals.unproven_logins == 3


def test_a_session_records_its_login_once(served):
    client = logging_in(served, b"right")
    served.commit()
    [login] = served.machine.session_table.logins(client.session.session_id)
    assert login.id.startswith("shop:#")
    again = served.client()
    again.attach(client.session.session_id, client.session.password)
    again.send(OpCode.AUTH, r.AuthRequest(0, "digest", b"shop:right"), xid=-4)
    assert (again.replies(), len(served.clients.origin.pending)) == (OK, 0)


@pytest.mark.parametrize("served", [{}, {"local_sessions": "upgrade"}], indirect=True, ids=str)
def test_the_owner_of_an_ephemeral_znode_is_known_by_address_host_process_and_login(served):
    client = logging_in(served, b"right")
    client.send(OpCode.INTRODUCE, r.IntroduceRequest("web-é", 7))
    client.create("/shop/lock", flags=1)
    client.send(OpCode.WHEREABOUTS, r.WhereaboutsRequest("/shop/lock"))
    served.commit()
    told = jute.decode_all(r.WhereaboutsReply, client.replies()[-1][2])
    assert told == r.WhereaboutsReply("10.0.0.1:999", "web-é", 7)
    assert served.machine.session_table.logins(client.session.session_id)


# The auth scheme `anonymous` drops ("sheds") a connection's IP and certificate identities. Most of
# these tests also run without it, to show that the identity would give access.

GATEWAY = Id("x509", "CN=gateway")
with_and_without = pytest.mark.parametrize("sheds", [True, False], ids=["shed", "kept"])


def shed(client):
    client.send(OpCode.AUTH, r.AuthRequest(0, "anonymous", b""), xid=-4)
    return client.replies()


def gateway(served, *, sheds=True):
    client = ServedClient(served, shown=(GATEWAY,))
    client.attach()
    assert not sheds or shed(client) == OK
    return client


def errors(served, client):
    served.commit()
    return [error for _xid, error, _body in client.replies()]


@with_and_without
@pytest.mark.parametrize("who", [GATEWAY, Id("ip", "10.0.0.0/8")], ids=["x509", "ip"])
def test_a_dropped_ip_or_certificate_identity_matches_no_acl(served, who, sheds):
    served.machine.configure(configuration(SETTINGS, (1,)), 0)
    client = gateway(served, sheds=sheds)
    client.send(OpCode.AUTH, r.AuthRequest(0, "ip", b"10.0.0.1"), xid=-4)
    client.send(OpCode.CREATE, r.CreateRequest("/a", b"", (Acl(31, who),), 0))
    assert errors(served, client) == [0, 0]
    client.get("/a")
    client.set("/a", b"")
    assert errors(served, client) == [NoAuth.code if sheds else 0] * 2


@with_and_without
def test_an_auth_acl_is_invalid_after_the_only_certificate_identity_is_dropped(served, sheds):
    served.machine.configure(configuration(SETTINGS, (1,)), 0)
    client = gateway(served, sheds=sheds)
    client.send(OpCode.CREATE, r.CreateRequest("/a", b"", (Acl(31, Id("auth", "")),), 0))
    assert errors(served, client) == [InvalidAcl.code if sheds else 0]


@with_and_without
def test_a_dropped_certificate_identity_gives_no_super_user_rights(served, sheds):
    grant(served.machine, super_users=frozenset((GATEWAY,)))
    client = gateway(served, sheds=sheds)
    client.get("/shop")
    client.set("/shop", b"")
    assert errors(served, client) == [NoAuth.code if sheds else 0] * 2


@with_and_without
def test_a_dropped_certificate_identity_does_not_satisfy_require_auth(served, sheds):
    served.clients.require_auth = frozenset(("x509",))
    client = gateway(served, sheds=sheds)
    client.exists("/")
    assert errors(served, client) == [-124 if sheds else 0]


@with_and_without
def test_restored_watches_do_not_fire_for_znodes_that_only_a_dropped_identity_may_read(
    served, sheds
):
    served.machine.configure(configuration(SETTINGS, (1,)), 0)
    writer = gateway(served, sheds=False)
    watcher = gateway(served, sheds=sheds)
    for path in ("/missed", "/later"):
        writer.send(OpCode.CREATE, r.CreateRequest(path, b"", (Acl(31, GATEWAY),), 0))
    served.commit()
    seen = served.machine.zxid
    writer.set("/missed", b"")
    served.commit()
    watcher.send(OpCode.SET_WATCHES, r.SetWatchesRequest(seen, ("/missed", "/later"), (), ()))
    writer.set("/later", b"")
    served.commit()
    assert watcher.xids().count(-1) == (0 if sheds else 2)


def test_anonymous_auth_is_rejected_after_a_login_or_a_watch(served):
    user = logging_in(served, b"right")
    watcher = served.attached()
    watcher.exists("/", watch=True)
    for client in (user, watcher):
        assert errors(served, client) == [0]
        assert (shed(client), client.is_cut) == (REFUSED, True)


def test_password_guessing_through_a_gateway_is_throttled_without_locking_out_other_callers(served):
    def caller(login):
        client = gateway(served)
        client.send(OpCode.AUTH, r.AuthRequest(0, "digest", login), xid=-4)
        return client

    for number in range(100):
        caller(b"shop:%d" % number)
    assert caller(b"another:name").replies() == OK
    owner = caller(b"shop:right")
    assert logins.WAIT_MS_MAX <= waited_ms(served, owner) <= 1500
    assert owner.replies() == OK
    assert "10.0.0.1 has sent a wrong password for shop" in served.warnings[0]
