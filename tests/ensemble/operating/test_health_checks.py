"""A real HAProxy checks stub pages of the admin server, with several forms of `option httpchk`."""

import csv
import shutil
import socket
import subprocess

import pytest
import trio

from coord.core.status.admin_pages import Page
from coord.server.driver.admin.http_server import Admin
from tests.support.commands import Background
from tests.support.processes import PATIENCE_S

CHECKS = {
    "option httpchk": "200",
    "option httpchk OPTIONS *": "200",
    "option httpchk OPTIONS * HTTP/1.1\nhttp-check send hdr Host www": "200",
    "option httpchk /health": "200",
    "option httpchk HEAD /health": "200",
    "option httpchk GET /health HTTP/1.0": "200",
    "option httpchk\nhttp-check send meth HEAD uri /health ver HTTP/1.1 hdr Host a": "200",
    "option httpchk GET http://coord/health": "200",
    "option httpchk /ill": "503",
    "option httpchk HEAD /ill": "503",
    "option httpchk /helth": "404",
}
STATUS = {"/": 200, "/health": 200, "/ill": 503}


def configuration(port, stats):
    timeouts = "".join(f"timeout {each} 10s\n" for each in ("connect", "client", "server"))
    backends = "".join(
        f"backend b{number}\n{check}\nserver s 127.0.0.1:{port} check inter 200\n"
        for number, check in enumerate(CHECKS)
    )
    return f"global\nstats socket {stats}\nmaxconn 100\ndefaults\n{timeouts}{backends}"


async def codes(stats):
    """Return the last HTTP status of each of HAProxy's checks, or [] while HAProxy starts.

    A status is "" before its check has run, and "0" while the check is under way.
    """
    try:
        stream = await trio.open_unix_socket(stats)
    except OSError:
        return []
    async with stream:
        await stream.send_all(b"show stat\n")
        lines = b"".join([piece async for piece in stream]).decode().splitlines()
    return [row["check_code"] for row in csv.DictReader(lines) if row["svname"] == "s"]


@pytest.mark.skipif(shutil.which("haproxy") is None, reason="haproxy is not installed")
async def test_each_form_of_haproxys_check_gets_the_status_of_its_page(nursery, tmp_path):
    sock = socket.create_server(("127.0.0.1", 0))
    sock.setblocking(False)
    admin = Admin([sock], lambda request: Page(STATUS.get(request.path, 404), "text/plain", b"a"))
    nursery.start_soon(admin.serve)
    stats, file = tmp_path / "stats", tmp_path / "haproxy.cfg"
    file.write_text(configuration(sock.getsockname()[1], stats))
    with Background(["haproxy", "-db", "-f", file], stderr=subprocess.DEVNULL) as haproxy:
        with trio.fail_after(PATIENCE_S):
            while not (found := await codes(stats)) or {"", "0"} & {*found}:
                assert haproxy.poll() is None
                await trio.sleep(0.05)
        haproxy.terminate()
    assert dict(zip(CHECKS, found, strict=True)) == CHECKS
