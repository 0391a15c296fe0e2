"""Sessions, watch events and four-letter words: each test runs against coord and ZooKeeper.

These tests need several replicas or connections. `test_differential` compares what each request
does to the tree. tests/operations and tests/replica test that on a single replica.
"""

import re
import struct
import time

import pytest

from tests.support import frames
from tests.support import probe as probes
from tests.support.frames import DATA_CHANGED, DELETED
from tests.support.probe import Probe, ResumableSession, SentEvent, greeting
from tests.support.servers import PATIENT_MS, CoordEnsemble


def test_a_session_that_is_not_valid_is_refused_everywhere_and_never_replaced(ensemble):
    with Probe(ensemble.address(1)) as closed:
        was = closed.session
        closed.close_session()
    with Probe(ensemble.address(2)) as alive:
        wrong = ResumableSession(alive.session.id, b"wrong password..", 10_000)
        unknown = ResumableSession(0x7700_0000_0000_0077, alive.session.password, 10_000)
        for session in (was, unknown, wrong):
            for replica in ensemble.ids:
                with probes.FrameConnection(ensemble.address(replica)) as connection:
                    connection.send_frame(greeting(session=session))
                    expected = struct.pack(">iiqi16s?", 0, 0, 0, 16, bytes(16), False)
                    assert connection.receive_frame() == expected
                    assert connection.is_closed_by_server()


def test_a_notification_precedes_any_reply_with_the_change_and_zxids_grow(probe, other, base):
    last = 0
    for number in range(50):
        probe.sync()
        probe.get(base, watch=True)
        mzxid = other.set(base, b"%d" % number).mzxid
        while probe.get(base)[1].mzxid < mzxid:
            assert probe.take_events() == []
        assert probe.take_events() == [SentEvent(DATA_CHANGED, base)]
        assert probe.last_zxid >= max(mzxid, last)
        last = probe.last_zxid
    assert probe.authenticate("digest", b"user:password").zxid == 0


def test_closing_ends_ephemerals_at_once(ensemble, base):
    closing = Probe(ensemble.address(ensemble.leader()))
    closing.create(base + "/a", flags=frames.EPHEMERAL)
    with Probe(ensemble.address(ensemble.leader())) as watcher:
        watcher.try_exists(base + "/a", watch=True)
        assert closing.close_session().error == 0
        assert closing.is_closed_by_server()
        assert watcher.try_exists(base + "/a").error == frames.NO_NODE
        assert watcher.take_events() == [SentEvent(DELETED, base + "/a")]
    closing.drop()


@pytest.fixture
def brief(ensemble, tmp_path):
    """An ensemble of the same kind as `ensemble` (coord or ZooKeeper) that allows 2 s sessions."""
    if ensemble.kind == "zookeeper":
        yield ensemble
        return
    with CoordEnsemble(tmp_path, tick_ms=1000, election_ms=PATIENT_MS, session_max_ms="2m") as own:
        yield own


def test_a_lost_link_ends_ephemerals_only_after_the_timeout(brief):
    path = "/of-a-lost-link"
    create = struct.pack(">ii", 1, frames.CREATE) + frames.create_body(path, b"", frames.EPHEMERAL)
    with Probe(brief.address(brief.followers()[0])) as watcher:
        watcher.add_watch(path, 0).reader()
        with probes.FrameConnection(brief.address(brief.leader())) as link:
            started = time.monotonic()
            # Send the connect request and the create together: the 2 s session could expire in
            # between.
            link.socket.sendall(b"".join(map(frames.buffer, (greeting(timeout_ms=2000), create))))
            assert frames.FieldReader(link.receive_frame()).take("ii") == (0, 2000)
            link.receive_frame()
        assert [watcher.wait_event().type for _ in range(2)] == [frames.CREATED, DELETED]
        assert time.monotonic() - started >= 2


def test_after_a_reattach_the_old_connection_does_nothing_more(ensemble, probe, base):
    first, second = ensemble.followers()[0], ensemble.leader()
    for old_home, new_home in ((first, first), (first, second), (second, first)):
        old = Probe(ensemble.address(old_home))
        with Probe(ensemble.address(new_home), session=old.session) as new:
            new.ping()  # ZooKeeper's leader answers a connect request before it records the move
            if old_home == new_home:
                assert old.is_closed_by_server()
            else:
                # If the session has moved to another replica, the old one may learn of that only
                # from this request.
                with pytest.raises((probes.ClosedError, ConnectionError, AssertionError)):
                    old.set(base, b"by the old connection")
            probe.sync()
            assert probe.get(base)[0] == b""
        old.drop()


def test_a_session_comes_back_on_another_replica_with_its_ephemerals(ensemble, base):
    first = Probe(ensemble.address(1))
    first.create(base + "/a", flags=frames.EPHEMERAL)
    first.drop()
    # Sync first: a server that is behind the client's last zxid would close the connection.
    with Probe(ensemble.address(2)) as caught_up:
        caught_up.sync()
    with Probe(ensemble.address(2), session=first.session, last_zxid=first.last_zxid) as second:
        assert second.stat(base + "/a").ephemeral_owner == second.session.id
        # xids start at 1 again: they name requests of a connection, not of a session.
        assert second.try_set(base, b"second").error == 0
    with pytest.raises(probes.RefusedError):
        Probe(ensemble.address(ensemble.ids[-1]), session=first.session)


def test_four_letter_words_answer_text_and_close(ensemble):
    forms = {
        "ruok": "imok",
        "isro": "rw",
        "srvr": r"Zookeeper version: \S+, built on .+\n(?s:.*)\nZxid: 0x[0-9a-f]+\n"
        r"Mode: (leader|follower)\nNode count: \d+\n(?s:.*)",
        "stat": r"(?s:.*)\nClients:\n( /\S+\[\d\]\(.*\)\n)*\n(?s:.*)",
        "envi": r"(?s:.*)\nzookeeper\.version=\d+\.\d+\.\d+(?s:.*)",
    }
    for replica in ensemble.ids:
        for word, form in forms.items():
            assert re.fullmatch(form, ensemble.ask(replica, word)), word
        metrics = ensemble.metrics(replica)
        assert metrics["zk_server_state"] in ("leader", "follower")
        assert {"zk_version", "zk_avg_latency", "zk_num_alive_connections"} <= set(metrics)
    refused = "gtmk is not executed because it is not in the whitelist.\n"
    assert ensemble.ask(1, "gtmk") == refused
