"""Checks that a dead host loses its locks in time, although the replica throttles its writes.

    unshare --map-root-user --net --pid ... python -m tests.ensemble.support.dead_hosts FOLDER

The host's lock holders flood the replica with writes that are refused, so the replica slows them
down. The host is a second network namespace. It dies by losing its address: its kernel then drops
every packet, and sends neither an acknowledgement nor a reset.
"""

import contextlib
import ssl
import subprocess
import sys
import time
from itertools import product
from pathlib import Path

from coord.client import blocking
from tests.ensemble.support.dns_and_proxies import spawn
from tests.support import frames
from tests.support.probe import ClosedError, FrameConnection, greeting
from tests.support.processes import stretched, wait_for
from tests.support.secure_servers import SecureCoordEnsemble

SERVER, HOST = "192.0.2.1", "192.0.2.2"
PLAIN_PORT = 2181
TIMEOUT_S = 4
WRITE_BYTES = (0, 10_000)
"""The data sizes of the refused writes, one for each connection.

Short writes queue in the replica. Most long ones queue in its kernel, and are read much later.
"""
WRITES = 6000


class Server(SecureCoordEnsemble):
    """One replica, which serves other hosts with and without TLS."""

    def command(self, replica):
        command = super().command(replica)
        file = Path(command[-1])
        text = file.read_text().replace('client_address = "127.0.0.1', 'client_address = "0.0.0.0')
        file.write_text(f'client_address = "{SERVER}:{PLAIN_PORT}"\n{text}')
        return command


def ip(*commands):
    subprocess.run(["ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)


def hold_and_flood(connection, login, path, size):
    def request(xid, code, body):
        return frames.int32(xid) + frames.int32(code) + body

    connection.send_frame(greeting(timeout_ms=TIMEOUT_S * 1000))
    credentials = frames.int32(0) + frames.text("digest") + frames.text(login)
    connection.send_frame(request(-4, frames.AUTH, credentials))
    connection.send_frame(request(1, frames.CREATE, frames.create_body(path, b"", 1)))
    refused = request(2, frames.CREATE, frames.create_body("/foreign", bytes(size), 0))
    with contextlib.suppress(ClosedError, OSError):
        for _ in range(WRITES):
            connection.send_frame(refused)


def be_the_host(tls_port, authority, login):
    """Play the host that dies: flood the replica with refused writes, then drop the address.

    Each of the two steps waits for a line on standard input.
    """
    print(flush=True)
    input()
    ip(f"address add {HOST}/24 dev host", "link set host up")
    context = ssl.create_default_context(cafile=authority)
    connections = []
    for is_secure, size in product((False, True), WRITE_BYTES):
        connection = FrameConnection((SERVER, int(tls_port) if is_secure else PLAIN_PORT))
        if is_secure:
            connection.socket = context.wrap_socket(connection.socket, server_hostname="127.0.0.1")
        connections.append(connection)
        spawn(hold_and_flood, connection, login, f"/locks/tls={is_secure},size={size}", size)
    input()
    ip(f"address delete {HOST}/24 dev host")
    print(flush=True)
    sys.stdin.read()


def outlive_the_host(server, zk):
    login = server.add_user("holder", "/locks")
    program = [sys.executable, "-m", "tests.ensemble.support.dead_hosts"]
    command = ["unshare", "--net", *program, str(server.address(1)[1]), server.authority, login]
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0
    ) as host:
        host.stdout.readline()
        ip(
            f"link add server type veth peer name host netns {host.pid}",
            f"address add {SERVER}/24 dev server",
            "link set server up",
        )
        host.stdin.write(b"\n")
        wait_for(
            lambda: len(zk.get_children("/locks")) == 2 * len(WRITE_BYTES), "all hold their locks"
        )
        time.sleep(TIMEOUT_S + 1)
        assert len(zk.get_children("/locks")) == 2 * len(WRITE_BYTES), "a live host has lost a lock"
        refused = int(server.metrics(1)["zk_coord_access_refused_total"])
        assert 0 < refused < WRITES, f"the flood was not slowed: {refused} writes were refused"

        host.stdin.write(b"\n")
        host.stdout.readline()
        died_at = time.monotonic()
        while locks := zk.get_children("/locks"):
            assert time.monotonic() - died_at < stretched(TIMEOUT_S + 2), f"still held: {locks}"
            time.sleep(0.1)
        print(f"the locks were free {time.monotonic() - died_at:.1f} s after the host had died")


def main(folder):
    first_process = Path("/proc/1/cmdline").read_bytes()
    assert b"tests.ensemble.support.dead_hosts" in first_process, "not unshared"
    ip("link set lo up", f"address add {SERVER}/32 dev lo")
    with Server(folder, 1) as server:
        scheme, _, login = server.super_variables["COORD_AUTH"].partition(":")
        tls = blocking.Tls(ca=server.authority)
        with blocking.connect(server.hosts, auth=[(scheme, login)], tls=tls) as zk:
            outlive_the_host(server, zk)


if __name__ == "__main__":
    if len(sys.argv) == 2:
        main(Path(sys.argv[1]))
    else:
        be_the_host(*sys.argv[1:])
