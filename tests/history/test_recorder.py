"""The changes and authors that a replay of the log records, in unusual cases.

The cases include large sessions that end, repeated writes, a new ensemble and unverified logins.
"""

import attrs
import pytest

from coord.base import jute
from coord.base.wire.numbers import OpCode
from coord.base.wire.requests import SetDataRequest
from coord.core.consensus.configuration import Configuration
from coord.core.operations import batch
from coord.core.operations.context import SILENCE
from coord.core.operations.machine import StateMachine
from coord.core.operations.sessions import CountedRequest, Internal, SessionRequest
from coord.core.operations.slices import BUDGET, Budget
from coord.core.state.permissions import digest_id
from coord.server.backups.replay import WantedState
from coord.server.history.reading import read_history
from tests.history.folders import QUOTA, FollowedNight
from tests.operations.server import TIME_MS, configuration
from tests.storage import survivors

FIRST = "found in a backup 0 0"
BYTES_QUOTA = QUOTA.replace("countHardLimit=2", "byteHardLimit={}")


@pytest.fixture
def night(tmp_path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    made = FollowedNight(tmp_path)
    yield made
    made.close()


@pytest.mark.parametrize("is_in_backup", [False, True])
def test_a_large_session_ends_in_slices(night, is_in_backup):
    server, names = night.replica.server, range(BUDGET.session + BUDGET.entry + 1)
    night.run("2: multi " + " + ".join(f"create:1 /app/{name}" for name in names) + "; 2: close")
    if is_in_backup:
        night.back_up()
        night.writer.keep(1)
    while server.machine.ephemeral_count > 1:
        server.internal(Internal.SWEEP, SessionRequest(2))
    night.add_log()
    path = "/app/" + server.machine.store.children(b"/app")[0].decode()
    assert read_history(night.folder, path).latest is not None
    server.internal(Internal.SWEEP, SessionRequest(2))
    night.add_log()
    *_, last = night.changes(path)
    assert (last.action, last.zxid) == ("deleted: its session had ended", server.machine.zxid)
    assert last.author.session == 2


@pytest.mark.parametrize("is_in_backup", [False, True])
def test_deletions_that_a_write_makes_for_an_ended_session_are_that_sessions(night, is_in_backup):
    server, names = night.replica.server, range(BUDGET.session + 1)
    night.run("2: multi " + " + ".join(f"create:1 /app/{name}" for name in names) + "; 2: close")
    server.internal(Internal.SWEEP, SessionRequest(2))
    night.add_log()
    if is_in_backup:
        night.back_up()
        night.writer.keep(1)
    night.run("multi create /app/998 new + set /app/998 newer")
    ended = "deleted: its session had ended"
    assert night.told("/app/998")[1:] == [ended, "created 0 new", "set 1 newer"]
    assert [(each.action, each.author.session) for each in night.changes("/app/999")[1:]] == [
        (ended, 2)
    ]


def test_a_write_passes_a_hard_quota_whose_subtree_is_not_counted_yet(night, monkeypatch):
    budget, server = Budget(1, 1, 1), night.replica.server
    monkeypatch.setattr("coord.server.history.recorder.BUDGET", budget)
    server.machine._machine = StateMachine(server.machine.store, budget=budget)
    night.run(f"create /app/x 1234567; {BYTES_QUOTA.format(5)}; set /app ab")
    for fields in filter(None, server.machine.counting()):
        server.internal(Internal.COUNTED, CountedRequest(*fields))
    night.run("set /app abc")
    assert night.told("/app") == [FIRST, "set 1 ab"]


# The new ensemble has a lower zxid, or the same one.
@pytest.mark.parametrize("more", ["", "create /a; create /b;"])
def test_another_ensemble_begins_behind_a_gap(night, tmp_path, more):
    night.run("set /app a; set /app b")
    night.writer.close()
    night.replica.storage.close()
    (tmp_path / "replica").rename(tmp_path / "old")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(survivors, "configuration", of_another_ensemble)
        night.__init__(tmp_path, f"wait 9; {more} create /app new")
    assert night.told("/app") == [FIRST, "set 1 a", "set 2 b", "found in a backup 0 new"]
    assert "replaced by another" in read_history(night.folder, "/app").events[-2].reason
    last = night.changes("/app")[2]
    assert last in night.changes("/app", since=WantedState(last.zxid))


def of_another_ensemble(settings, voters):
    return attrs.evolve(Configuration.decode(configuration(settings, voters)), ensemble=8).encode()


def test_a_write_that_was_sent_twice_or_too_early_counts_once(night):
    server, client = night.replica.server, night.replica.connection(1)
    a, b, c, d = (
        client.operation(OpCode.SET_DATA, jute.encode(SetDataRequest("/app", value, -1)))
        for value in (b"a", b"b", b"c", b"d")
    )
    for start, first, writes in (
        (2, 1, [a]),
        (2, 3, [c]),
        (2, 1, [a, b]),
        (1, 1, [c]),
        (2, 2, [b]),
        (2, 2, [b, d]),  # only this bundle delivers d, behind a repeat
    ):
        bundle = batch.encode_bundle(2, start, first, writes)
        server.machine.apply(batch.encode_entry(server.time_ms, [bundle]), SILENCE)
    night.add_log()
    assert night.told("/app") == [FIRST, "set 1 a", "set 2 b", "set 3 d"]
    assert night.changes("/app")[-1].zxid == server.machine.zxid


def test_a_change_of_members_takes_a_zxid(night):
    night.run("create /other; wait 5; set /other x")
    night.replica.server.machine.change((1, 2))
    night.run("set /app a")
    zxid = night.replica.server.machine.zxid
    assert night.changes("/app")[-1].zxid == zxid
    last = night.changes("/zookeeper/config")[-1]
    assert (last.zxid, last.after.mtime_ms) == (zxid - 1, TIME_MS + 5)


def test_a_digest_user_is_only_a_claim_unless_an_earlier_acl_has_its_hash(night):
    acl = f"world:anyone:31,digest:{digest_id(b'ann:secret')}:31"
    night.run("auth digest ann:secret; 2: auth digest ann:guessed; set /app open")
    night.run(f"setacl /app {acl}; set /app hers; create /app/a; 2: set /app forged")
    _, *changes = night.changes("/app", is_recursive=True)
    claim = ["digest:ann (claimed, not verified)"]
    told = [each.author.shown_users for each in changes]
    assert told == [claim, claim, ["digest:ann"], ["digest:ann"], claim]
