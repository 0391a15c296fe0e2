"""DNS look-ups follow a host to its new address, and keep the last one while DNS is down."""

import socket
import threading

import pytest
import trio

from coord.base.host import dns as names
from coord.server.driver.disk.folder_chores import ADDRESSES, AddressFile, stored_addresses


class HeldResolver:
    """A fake `getaddrinfo`: it blocks until `answers` is set, then returns the address `means`.

    If `means` is None, it raises `socket.gaierror`.
    """

    def __init__(self):
        self.means: str | None = "10.0.0.1"
        self.answers = threading.Event()
        self.answers.set()
        self.asked = 0

    def getaddrinfo(self, _host, port, **_more):
        self.asked += 1
        self.answers.wait()
        if self.means is None:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return 2 * [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (self.means, port))]


def look_ups():
    return [each for each in threading.enumerate() if each.name == "coord looks up zk"]


def forget_names():
    names._last.clear()
    names._newest.clear()


@pytest.fixture
def dns(monkeypatch):
    forget_names()
    made = HeldResolver()
    monkeypatch.setattr(socket, "getaddrinfo", made.getaddrinfo)
    yield made
    made.answers.set()
    for thread in look_ups():
        thread.join()
    forget_names()


@pytest.fixture(params=["trio", "blocking"])
def look_up(request):
    if request.param == "trio":
        return lambda host: trio.run(names.look_up, host)
    return names.look_up_blocking


def test_an_address_needs_no_resolver(dns, look_up):
    assert [look_up(ip) for ip in ("10.0.0.7", "fe80::1%lo")] == [("10.0.0.7",), ("fe80::1%lo",)]
    assert dns.asked == 0


def test_a_name_keeps_its_last_address_until_it_has_another(dns, look_up, monkeypatch):
    monkeypatch.setattr(names, "FRESH_S", 30)
    dns.means = None
    with pytest.raises(socket.gaierror, match="not known"):
        look_up("zk")
    for dns.means, found in ("10.0.0.1", "10.0.0.1"), (None, "10.0.0.1"), ("10.0.0.2", "10.0.0.2"):
        assert look_up("zk") == (found,)


def test_a_look_up_that_hangs_has_one_daemon_thread_and_counts_when_it_ends(dns, look_up):
    look_up("zk")
    dns.answers.clear()
    dns.means = "10.0.0.2"
    assert {look_up("zk") for _ in range(50)} == {("10.0.0.1",)}
    thread = look_ups()[-1]
    dns.answers.set()
    thread.join()
    assert (dns.asked, thread.daemon) == (2, True)
    dns.answers.clear()
    assert look_up("zk") == ("10.0.0.2",)


def test_a_first_look_up_that_hangs_ends_with_its_cause(dns, look_up, monkeypatch):
    monkeypatch.setattr(names, "FIRST_S", 0.01)
    dns.answers.clear()
    with pytest.raises(socket.gaierror, match="no name server answers"):
        look_up("zk")


def test_a_recalled_address_counts_only_without_an_answer(dns, monkeypatch):
    monkeypatch.setattr(names, "FRESH_S", 0)
    monkeypatch.setattr(names, "RECALLED_S", 60)
    names.recall({"zk": ("10.0.0.9",), "gone": ("10.0.0.8",), "unused": ("10.0.0.7",)})
    assert names.look_up_blocking("zk") == ("10.0.0.1",)
    dns.means = None
    assert names.look_up_blocking("gone") == ("10.0.0.8",)
    assert names.in_use() == {"zk": ("10.0.0.1",), "gone": ("10.0.0.8",)}


@pytest.mark.parametrize("text", ["", "[]", '{"zk": 1}', '{"zk": []}', '{"zk": "10.0.0.1"}', "\0ä"])
def test_a_damaged_file_of_addresses_is_passed_over(dns, tmp_path, text):
    (tmp_path / ADDRESSES).write_text(text)
    names.recall(stored_addresses(tmp_path))
    assert not names.is_known("zk")


def test_callers_that_give_up_on_a_hanging_look_up_leave_nothing_behind(dns, look_up, monkeypatch):
    monkeypatch.setattr(names, "FIRST_S", 0.01)
    dns.answers.clear()
    for _ in range(2):
        with pytest.raises(socket.gaierror):
            look_up("zk")
        assert not names._newest["zk"]._waiting


def test_recalled_addresses_do_not_replace_newer_ones(dns):
    names.look_up_blocking("zk")
    names.recall({"zk": ("10.0.0.9",)})
    assert names.in_use() == {"zk": ("10.0.0.1",)}


def test_the_file_is_written_until_that_succeeds_and_then_only_for_other_addresses(
    tmp_path, monkeypatch
):
    folder = tmp_path / "data"
    file = AddressFile(folder)

    def look(*ips):
        monkeypatch.setattr(names, "in_use", lambda: {"zk": ips})
        file.write_if_changed()
        file._writer.join()
        return stored_addresses(folder)

    assert look("10.0.0.1", "10.0.0.2") == {}
    folder.mkdir()
    assert look("10.0.0.1", "10.0.0.2") == {"zk": ("10.0.0.1", "10.0.0.2")}
    (folder / ADDRESSES).unlink()
    assert look("10.0.0.2", "10.0.0.1") == {}
    assert look("10.0.0.3") == {"zk": ("10.0.0.3",)}


def test_without_a_thread_left_the_caller_looks_up_itself(dns, monkeypatch):
    def refuse(_thread):
        raise RuntimeError("can't start new thread")

    with monkeypatch.context() as patch:
        patch.setattr(threading.Thread, "start", refuse)
        assert names.look_up_blocking("zk") == ("10.0.0.1",)
