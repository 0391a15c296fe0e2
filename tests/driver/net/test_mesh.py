"""Dials and probes that fail, each in its own way."""

import socket
from types import SimpleNamespace

import pytest
import trio

from coord.driver.net import mesh
from coord.driver.net.peer_links import PeerSocket
from coord.driver.net.sockets import UnknownNameError
from coord.driver.net.tls import HandshakeError, MuteError
from tests.driver.net.test_listeners import dialled, opened


@pytest.mark.parametrize(
    ("outcome", "fault", "is_alive"),
    [
        (None, "", False),
        (UnknownNameError("unknown"), "unknown", False),
        (HandshakeError("refused"), "refused", True),
        (MuteError("late"), mesh.MUTE, True),
    ],
)
async def test_only_a_peer_that_reacts_answers_a_probe(
    tmp_path, monkeypatch, outcome, fault, is_alive
):
    async def connect(_place):
        if outcome:
            raise outcome

    monkeypatch.setattr(mesh, "connect", connect)
    async with opened(1, tmp_path) as served:
        links, place = served.listeners._mesh, served.config.replicas[1].peer
        assert (await links._link_once(2, place), await links._probe(place)) == (fault, is_alive)


async def test_a_member_that_sends_a_malformed_message_is_named_and_cut_off(tmp_path):
    async with opened(2, tmp_path) as served, dialled(served):
        link = served.replica.links.ready[1]
        served.listeners._mesh._refused(link, ValueError("junk"))
        link.transport.send(b"too late")
        assert link.transport.unsent_bytes == 0
        served.poller.flush_all()
        assert served.replica.lost[-1] is link
        assert served.warnings[-1] == f"replica 1 at {served.config.replicas[0].peer}: junk"


async def test_a_link_that_the_kernel_cannot_watch_is_closed_and_named(tmp_path, monkeypatch):
    async def connect(_place):
        return ours

    ours, theirs = socket.socketpair()
    monkeypatch.setattr(mesh, "connect", connect)
    async with opened(1, tmp_path) as served:
        links = served.listeners._mesh
        links._dialing[2].cancel()
        with ours, theirs:
            idle = SimpleNamespace(close=lambda: None)
            served.poller.add(ours.fileno(), idle)  # no descriptor can be watched twice
            fault = await links._link_once(2, served.config.replicas[1].peer)
            assert ours.fileno() == -1
    assert fault.startswith("a limit of this host is reached: ")


@pytest.mark.parametrize("announced", ["moved.test:2888", "no address"])
async def test_a_peer_is_known_by_its_address_in_the_file_and_in_the_ensemble(tmp_path, announced):
    def shows(host):
        certificate = {"subjectAltName": (("DNS", host),)}
        return links._names_replica(SimpleNamespace(certificate=certificate), 2)

    async with opened(1, tmp_path) as served:
        links, has_moved = served.listeners._mesh, ":" in announced
        members = {2: SimpleNamespace(peer_address=announced)}
        served.replica.node.configuration = SimpleNamespace(member=members.get)
        places = [str(served.config.replicas[1].peer), *[announced] * has_moved]
        assert list(map(str, links._places(2))) == places
        assert list(map(shows, ["127.0.0.1", "moved.test", "other.test"])) == [1, has_moved, 0]


async def test_the_certificate_of_one_member_does_not_pass_for_another(tmp_path):
    certificate = {"subjectAltName": (("DNS", "three.test"),)}
    async with opened(1, tmp_path) as served:
        links, node = served.listeners._mesh, served.replica.node
        links._dialing[2].cancel()
        members = {3: SimpleNamespace(peer_address="three.test:2888")}
        node.others, node.configuration = (2, 3), SimpleNamespace(member=members.get)
        shown = SimpleNamespace(certificate=certificate)
        assert [links._names_replica(shown, peer) for peer in (2, 3)] == [False, True]


@pytest.mark.parametrize("has_spoken", [False, True])
async def test_a_probe_of_an_earlier_silence_does_not_close_a_link(
    tmp_path, autojump_clock, has_spoken
):
    async def probe_until(_other, _is_over):
        if has_spoken:
            link.hear(5000)
        link.is_silent = True

    ours, theirs = socket.socketpair()
    async with opened(1, tmp_path) as served:
        links = served.listeners._mesh
        links._dialing[2].cancel()
        links._probe_until = probe_until
        transport = links._peer_socket(ours, "peer:1")
        transport.start(link := served.replica.links.dialed(transport, 2, print))
        with theirs:
            await links._close_if_dead(link)
        assert transport.closed.is_set() != has_spoken


async def test_a_peer_that_resumes_gets_a_moment_to_answer_on_its_link(autojump_clock):
    async def probe_until(_other, _is_over):
        nursery.start_soon(answer)

    async def answer():
        await trio.sleep(mesh.DIAL_AGAIN_S / 2)
        link.is_silent = False

    transport, closed = PeerSocket.__new__(PeerSocket), []
    transport.closed = trio.Event()
    link = SimpleNamespace(transport=transport, peer=2, is_silent=True, quiet_since_ms=0)
    links = SimpleNamespace(_probe_until=probe_until, _close=closed.append)
    async with trio.open_nursery() as nursery:
        await mesh.Mesh._close_if_dead(links, link)
    assert closed == []
