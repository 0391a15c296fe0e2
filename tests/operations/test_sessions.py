"""Opening, resuming, closing and expiring sessions in the state machine."""

import attrs
import pytest

from coord.base.wire.errors import SessionExpired
from coord.core.operations.sessions import Attached, AttachRequest
from coord.core.state.sessions import LOCAL_IDS, password_of
from tests.operations.server import SETTINGS, LoneReplica, MachineClient, error_of
from tests.operations.shell import MachineShell


def test_sessions_are_numbered_from_one_and_attached_once():
    server = LoneReplica()
    first = server.attach(AttachRequest(0, b"", 4000))
    second = server.attach(AttachRequest(0, b"ignored", 6000))
    assert [first.session_id, second.session_id] == [1, 2]
    assert first.attachment == 1
    assert (first.timeout_ms, second.timeout_ms) == (4000, 6000)
    assert server.machine.session(2).timeout_ms == 6000
    assert list(server.machine.session_table.living()) == [1, 2]
    assert server.machine.session_count == 2


def test_the_right_password_takes_a_session_over_and_the_old_connection_is_told():
    server = LoneReplica()
    old = server.connect()
    again = server.attach(AttachRequest(old.session_id, old.password, 9000))
    assert again.session_id == old.session_id
    assert again.attachment == 2
    assert again.timeout_ms == 9000
    assert again.password == old.password
    assert server.audience.heard[0] == ("attached", old.session_id, 2)
    assert server.machine.session(old.session_id).attachment == 2


@pytest.mark.parametrize(("level", "timeout_ms"), [(13, 4000), (14, 9000)])
def test_from_format_level_14_resuming_a_session_never_shortens_its_timeout(level, timeout_ms):
    server = LoneReplica(attrs.evolve(SETTINGS, format_level=level))
    old = server.connect(9000)
    assert server.attach(AttachRequest(old.session_id, old.password, 4000)).timeout_ms == timeout_ms
    assert server.machine.session(old.session_id).timeout_ms == timeout_ms


OTHERS = password_of(SETTINGS.password_key, 2), password_of(b"another key", 1)
WRONG = [(1, each) for each in (b"", b"x" * 16, bytes(16), b"x" * 100, *OTHERS)]
MISSING = [(each, b"x" * 16) for each in (2, 99, -1, 2**63 - 1, -(2**63))]


@pytest.mark.parametrize(("session_id", "password"), WRONG + MISSING)
def test_a_wrong_password_and_a_session_that_is_not_there_change_nothing(session_id, password):
    server = LoneReplica()
    server.connect()
    with pytest.raises(SessionExpired):
        server.attach(AttachRequest(session_id, password, 9000))
    assert server.machine.session(1).attachment == 1
    assert [each[0] for each in server.audience.heard] == ["applied"]


def test_a_close_deletes_the_ephemeral_nodes_in_order_of_their_paths_then_ends():
    shell = MachineShell()
    shell.run("create:1 /c; create:1 /a; create /p; create:1 /p/b; 2: create:1 /d; close")
    heard = shell.server.audience.heard
    changed = [(each[1], each[2]) for each in heard if each[0] == "changed"]
    assert changed == [(2, "/a"), (4, "/"), (2, "/c"), (4, "/"), (2, "/p/b"), (4, "/p")]
    assert [each[0] for each in heard[-2:]] == ["ended", "applied"]
    assert heard[-2] == ("ended", 1)
    assert shell.run("2: ls /") == "d p zookeeper"
    assert shell.run("2: stat / pzxid") == str(shell.server.machine.zxid)
    assert shell.server.machine.ephemeral_count == 1


@pytest.mark.parametrize(
    ("script", "answer"),
    [
        # -118 (SessionMoved): another connection has the session. -112 (SessionExpired): the
        # session has ended.
        ("create /a; takeover; set /a y", "-118"),
        ("create /a; takeover; set /a y; 2: get /a", "x"),
        ("create:1 /e; takeover; close", "-118"),
        ("create:1 /e; takeover; close; 2: exists /e", "0"),
        ("close; create /a", "-112"),
        ("close; close", "-112"),
        ("close; takeover", "-112"),
        ("create:1 /e; expire 1; 2: exists /e", "-101"),
        ("create:1 /e; takeover; expire 1; 2: exists /e", "0"),
        ("create:1 /e; takeover; expire 2; 2: exists /e", "-101"),
        ("close; expire 1; takeover", "-112"),
    ],
)
def test_a_connection_that_has_lost_its_session_can_neither_write_nor_close_it(script, answer):
    assert MachineShell().run(script) == answer


@pytest.mark.parametrize(
    ("level", "command", "answer"),
    [
        (7, "create /a", "/a"),
        (7, "create:1 /a", "-120"),
        (7, "close", "-112"),
        (1, "create /a", "-112"),
    ],
)
def test_a_local_session_writes_but_owns_nothing(level, command, answer):
    shell = MachineShell(attrs.evolve(SETTINGS, format_level=level))
    shell.connections[2] = MachineClient(shell.server, Attached(LOCAL_IDS[0], 0, 4000, b""))
    assert shell.run(f"2: {command}") == answer


def test_the_log_of_a_backup_resumes_a_session_with_any_plausible_password():
    server = LoneReplica(attrs.evolve(SETTINGS, password_key=b""))
    session_id = server.connect().session_id
    for password in (bytes(16), b"x" * 15, b"x" * 17):
        assert error_of(server.attach, AttachRequest(session_id, password, 4000)) == -112
    assert server.attach(AttachRequest(session_id, b"x" * 16, 4000)).attachment == 2
