"""TLS connections: which servers a client trusts, host name checks, and client certificates."""

import tempfile

import pytest
import trio

from coord.client import Away, Tls
from coord.client._base.client_config import encrypted
from coord.server.config import credentials
from tests.client.support.waiting import is_waited_for
from tests.support.certificates import Authority
from tests.support.systems.stubs import is_like_windows

NAMES = ("one", "two", "three")
"""The host names of the fake servers."""


@pytest.fixture
def authority(tmp_path):
    return Authority(tmp_path)


@pytest.fixture
def tls(authority):
    """A client's TLS settings: it trusts the test's authority, and has a certificate from it."""
    return Tls(authority.path, *authority.sign("client"))


def served(fake, files):
    """Return an `open_stream` function that reaches the fake ensemble through a TLS proxy."""
    context = credentials.contexts(files).client_listener

    async def pour(source, sink):
        try:
            while data := await source.receive_some():
                await sink.send_all(data)
        except trio.BrokenResourceError, trio.ClosedResourceError:
            pass
        await trio.aclose_forcefully(source)
        await trio.aclose_forcefully(sink)

    async def open_stream(host, port):
        plain = await fake.open_stream(host, port)
        ours, theirs = trio.testing.memory_stream_pair()
        secure = trio.SSLStream(theirs, context, server_side=True)
        fake.start_soon(lambda: pour(secure, plain))
        fake.start_soon(lambda: pour(plain, secure))
        return ours

    return open_stream


async def is_refused(fake, open_stream, tls):
    return await is_waited_for(fake.connect(open_stream=open_stream, tls=tls), 5)


async def test_a_server_with_a_trusted_certificate_is_accepted(fake, authority, tls, tmp_path):
    open_stream = served(fake, authority.files("servers", *NAMES))
    async with fake.connect(open_stream=open_stream, tls=tls) as zk:
        await zk.create("/a", b"1" * 100_000)
        assert (await zk.get("/a")).data == b"1" * 100_000
        Authority(tmp_path, "stranger").sign("client")
        fake.cut()
        with pytest.raises(trio.TooSlowError), trio.fail_after(5):
            await zk.exists("/a")
        authority.sign("client")  # a certificate may be renewed while its client runs
        assert await zk.exists("/a") is not None
    assert await is_refused(fake, open_stream, Tls(ca=tls.ca)), "it demands a certificate"


async def test_a_server_whose_certificate_lacks_its_name_is_refused(fake, authority, tls, caplog):
    """The client checks the server's host name by default.

    Some other clients check it only on request, so anybody with a certificate from the same
    authority can impersonate the servers.
    """
    open_stream = served(fake, authority.files("servers", "elsewhere.example", client_auth="none"))
    assert await is_refused(fake, open_stream, tls)
    warnings = [
        each.message for each in caplog.records if "no server has accepted" not in each.message
    ]
    assert len(warnings) == 3  # once for each server, however often it is tried
    assert "its certificate is refused: Hostname mismatch" in warnings[0]
    assert not await is_refused(fake, open_stream, Tls(ca=tls.ca, check_hostname=False))


async def test_a_server_of_another_authority_or_without_tls_is_refused(fake, tls, tmp_path):
    stranger = Authority(tmp_path, "stranger").files("servers", *NAMES, client_auth="none")
    assert await is_refused(fake, served(fake, stranger), tls)
    assert await is_refused(fake, fake.open_stream, tls)


async def test_a_handshake_that_is_given_up_closes_its_stream(tls, autojump_clock):
    async def open_silent(host, port):
        return ours

    ours, _theirs = trio.testing.memory_stream_pair()
    with trio.move_on_after(1):
        await encrypted(open_silent, tls)("one", 1)
    with pytest.raises(trio.ClosedResourceError):
        await ours.send_all(b"more")


ENCODINGS = {
    "PowerShell's >": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
    "big-endian": lambda text: f"\ufeff{text}".encode("utf-16-be"),
    "no mark": lambda text: text.encode("utf-16-le"),
    "UTF-32": lambda text: text.encode("utf-32"),
    "two files of Notepad": lambda text: b"# M\xc3\xbcller\n" + text.encode("utf-8-sig"),
    "PowerShell's >>": lambda text: b"# ours\r\n" + text.encode("utf-16-le"),
}


@pytest.mark.parametrize("encoding", ENCODINGS)
async def test_files_work_as_windows_writes_them_and_no_key_is_copied_to_disk(
    fake, authority, tls, encoding, monkeypatch
):
    files = authority.files("servers", *NAMES)
    for path in {*files.paths, tls.certificate, tls.key}:
        path.write_bytes(ENCODINGS[encoding](path.read_text()))
    if not is_like_windows():  # on Windows a pipe has no path
        monkeypatch.setattr(tempfile, "tempdir", "/no/such/folder")
    async with fake.connect(open_stream=served(fake, files), tls=tls) as zk:
        assert await zk.exists("/") is not None


def test_a_file_too_long_for_a_pipe_works_and_leaves_no_copy(tls, tmp_path, monkeypatch):
    both = tmp_path / "both.pem"
    both.write_text("#\n" * 2**20 + tls.certificate.read_text() + tls.key.read_text(), "utf-16")
    (scratch := tmp_path / "scratch").mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(scratch))
    Tls(certificate=both).context()
    assert not list(scratch.iterdir())


def test_the_fault_of_a_file_in_utf_16_is_named(authority, tls):
    tls.key.write_text(authority.sign("another")[1].read_text(), "utf-16")
    with pytest.raises(ValueError, match="is not the key of the first certificate"):
        tls.context()


@pytest.mark.parametrize(
    ("variables", "given", "unread"),
    [
        ({"TLS_CA": "hidden.pem"}, None, "COORD_TLS_CA"),
        ({"TLS_CA": "hidden.pem"}, True, "COORD_TLS_CA"),
        ({"TLS": "true", "AUTH": "digest:a:hidden"}, None, "COORD_TLS, COORD_AUTH"),
        (
            {"TLS_CERTIFICATE": "hidden", "TLS_KEY": "hidden"},
            None,
            "COORD_TLS_CERTIFICATE, COORD_TLS_KEY",
        ),
        ({"TLS": "true"}, True, ""),
        ({"TLS": "false", "TLS_CA": "", "AUTH": "digest:a:hidden"}, None, ""),
    ],
)
async def test_a_client_that_names_its_servers_says_which_variables_it_has_not_read(
    fake, caplog, monkeypatch, variables, given, unread
):
    async def open_stream(host, port):
        raise ConnectionResetError

    for name, value in variables.items():
        monkeypatch.setenv(f"COORD_{name}", value)
    with pytest.raises(Away) as raised:
        async with fake.connect(open_stream=open_stream, tls=given, connect_timeout=6):
            pass
    (warning,) = (each for each in caplog.messages if "no server has accepted" in each)
    for text in (warning, str(raised.value)):
        assert text.partition("has not read ")[2].partition(":")[0] == unread
        assert "hidden" not in text


async def test_unread_variables_are_not_blamed_once_a_server_has_served(fake, monkeypatch):
    monkeypatch.setenv("COORD_TLS_CA", "authority.pem")
    dials = []

    async def only_at_first(host, port):
        if dials:
            raise ConnectionRefusedError
        dials.append(host)
        return await fake.open_stream(host, port)

    async with fake.connect(open_stream=only_at_first, when_away="fail") as zk:
        fake.cut()
        await trio.sleep(2)
        with pytest.raises(Away, match="Connection refused") as raised:
            await zk.exists("/a")
    assert "COORD_TLS_CA" not in str(raised.value)
