"""The locks, queues and reservations of the current code beside the clients of past releases."""

import sys
import time

import pytest
import trio

from coord.client import Unimplemented
from tests.client.flavours.scripted_programs import scripted_program
from tests.ensemble.support.release_cases import cases
from tests.ensemble.upgrade import RELEASES
from tests.support.servers import CoordEnsemble

pytestmark = pytest.mark.costly

PROGRAM = """
import trio
{importing}

async def main():
    async with client.connect(input(), session_timeout=40) as zk:
        print("connected", flush=True)
        while hold := await trio.to_thread.run_sync(input):
            try:
                async with eval(hold):
                    print("held", flush=True)
                    await trio.to_thread.run_sync(input)
                print("released", flush=True)
            except trio.WouldBlock:
                lock = await zk.describe_lock("/x")
                print("taken by", [each.data for each in lock.holders], flush=True)

trio.run(main)
"""
"""A program for an older client. It reads an expression such as `zk.lock("/x")`, and enters it.

It holds until the next line of input. An empty line in place of an expression ends the program.
"""


def program_of(revision):
    """Return the command for a release's client, and the argument with which it does not wait."""
    is_early = RELEASES.index(revision) <= RELEASES.index("8eeda265")
    source = PROGRAM.format(importing="import client" if is_early else "from coord import client")
    return [sys.executable, "-c", source], "wait=False" if is_early else "timeout=0"


@pytest.mark.parametrize("revision", cases(RELEASES))
def test_locks_exclude_those_of_each_release_and_queues_are_shared(hosts, zk, unpacked, revision):
    program, at_once = program_of(revision)
    with scripted_program(program, unpacked(revision)) as release:
        release(hosts)
        for ours, theirs, holders in (
            (lambda **given: zk.lock("/x", b"me", **given), 'lock("/x"', [b"me"]),
            (lambda **given: zk.read_lock("/x", b"me", **given), 'write_lock("/x"', [b"me"]),
            (lambda **given: zk.write_lock("/x", b"me", **given), 'read_lock("/x"', [b"me"]),
            (lambda **given: zk.lead("/x", b"me", **given), 'lead("/x"', [b"me"]),
            (lambda **given: zk.semaphore("/s", 1, **given), 'semaphore("/s", 1', []),
            (lambda **given: zk.lease("/l", 60, **given), 'lease("/l", 60', []),
        ):
            with ours():
                assert release(f"zk.{theirs}, {at_once})") == f"taken by {holders}"
            assert release(f"zk.{theirs})") == "held"
            with pytest.raises(trio.WouldBlock), ours(timeout=0):
                raise AssertionError
            assert release("") == "released"
        queue = zk.queue("/q", bucket_entries=1)
        for number in range(3):
            queue.put(b"%d" % number)
        for number in (0, 2):
            assert release('zk.queue("/q").claim()') == "held"
            assert release("") == "released"
            if number == 0:
                with queue.claim() as claim:
                    assert claim.data == b"1"
        assert (queue.size(), queue.dead()) == (0, [])
        release("")


def test_only_coords_servers_keep_reservations(real_server, zk):
    if isinstance(real_server, CoordEnsemble):
        with zk.reservation("/x", zk.reserve("/x", 600).id):
            assert zk.describe_lock("/x").holders
    else:
        with pytest.raises(Unimplemented, match="keep no reservations"):
            zk.reserve("/x", 1)


@pytest.mark.coord_only
@pytest.mark.parametrize("revision", cases(RELEASES))
def test_locks_of_older_coord_versions_and_reservations_exclude_each_other(
    hosts, zk, unpacked, revision
):
    program, at_once = program_of(revision)
    with scripted_program(program, unpacked(revision)) as release:
        release(hosts)
        for theirs in ("lock", "read_lock", "lead"):
            with zk.reservation("/x", zk.reserve("/x", 600, b"me").id):
                assert release(f'zk.{theirs}("/x", {at_once})') == "taken by [b'me']"
        began = time.monotonic()
        zk.reserve("/x", 1)
        assert release('zk.lock("/x")') == "held"
        assert time.monotonic() >= began + 1
        with pytest.raises(TimeoutError):
            zk.reserve("/x", 1, timeout=0)
        assert release("") == "released"
        release("")
