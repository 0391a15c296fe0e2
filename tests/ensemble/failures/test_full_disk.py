"""Replicas on small disks: one or all fill up, deletes still work, and the replicas recover."""

import contextlib
import shutil
import socket
import subprocess
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from kazoo.exceptions import QuotaExceededError

from coord.client import QuotaExceeded, blocking
from coord.server.storage.errors import DiskFull
from coord.server.storage.storage import Storage
from tests.support import frames
from tests.support.commands import coord_here, run_coord
from tests.support.probe import ClosedError, Probe
from tests.support.processes import wait_for
from tests.support.servers import CoordEnsemble, kazoo

DISK_MIB = 120
TAKEN_MIB = 8  # taken by another program, of the 15 MiB that a replica reserves for deletes
VALUE = b"x" * 900_000


@contextlib.contextmanager
def small_disk(folder, mib):
    """Mount a tmpfs of `mib` MiB and link `folder` to it. Skip the test if mounting is forbidden.

    The mount point is outside the test's folder, which pytest deletes even after a crash.
    """
    place = Path(tempfile.mkdtemp(prefix="coord-disk-"))
    command = ["mount", "-t", "tmpfs", "-o", f"size={mib}m", "coord-test", str(place)]
    with contextlib.ExitStack() as stack:
        stack.callback(place.rmdir)
        try:
            done = subprocess.run(command, capture_output=True, text=True, timeout=20, check=False)
        except OSError as error:
            pytest.skip(f"no small disk to fill: mount cannot be run ({error.strerror})")
        if done.returncode:
            pytest.skip(f"no small disk to fill: mounting is not permitted ({done.stderr.strip()})")
        stack.callback(subprocess.run, ["umount", "--lazy", str(place)], timeout=20, check=True)
        folder.symlink_to(place)
        yield place


def refusals(ensemble):
    """Return the set of the replicas' `writes_refused` metrics: "1", "0", or "?" if absent."""
    return {ensemble.metrics(i).get("zk_coord_writes_refused", "?") for i in ensemble.ids}


def lines(ensemble, text):
    return [ensemble.processes[i].output.count(text) for i in ensemble.ids]


def all_said_so(ensemble):
    """Return whether each replica has logged a nearly full disk.

    At least two of those lines, over all replicas, must be about the logging replica's own disk.
    The others may say that too many replicas' disks are nearly full.
    """
    own = lines(ensemble, "the disk is nearly full")
    return sum(own) >= 2 and all(lines(ensemble, "nearly full"))


def write_until_refused(client):
    """Create large znodes below /kept until a write is refused, and return their number."""
    written = 0
    with contextlib.suppress(QuotaExceededError):
        while written < DISK_MIB:
            client.create(f"/kept/{written}", VALUE)
            written += 1
    assert 10 < written < DISK_MIB
    return written


def test_a_full_disk_refuses_what_takes_room_and_recovers(tmp_path):
    with contextlib.ExitStack() as stack:
        disks = [stack.enter_context(small_disk(tmp_path / i, DISK_MIB)) for i in "123"]
        ensemble = stack.enter_context(CoordEnsemble(tmp_path))
        with kazoo(ensemble.hosts_of(ensemble.followers()[:1])) as client:
            fill_up(ensemble, client, disks)
            for disk in disks:
                more = ["mount", "-o", f"remount,size={4 * DISK_MIB}m", str(disk)]
                subprocess.run(more, timeout=20, check=True)
            wait_for(lambda: refusals(ensemble) == {"0"}, "all take writes")
            client.set("/kept", b"more")
        wait_for(
            lambda: lines(ensemble, "has room again") == lines(ensemble, "nearly full"),
            "each line about a full disk has one that takes it back",
        )


def each_writer_is_told_of_the_disk(hosts):
    with blocking.connect(hosts) as zk:
        with pytest.raises(QuotaExceeded, match="disk is nearly full"):
            zk.create("/new")
        with pytest.raises(QuotaExceeded, match="disk is nearly full"), zk.transaction() as both:
            both.create("/new")
        with pytest.raises(QuotaExceeded) as refused, zk.lock("/job"):
            pass
        assert "disk is nearly full" in str(refused.value)
    for said in (
        coord_here("shell", "--hosts", hosts, "--", "set", "/kept", "more").stderr,
        run_coord("lock", "--hosts", hosts, "/locks/a", "--", "true").stderr,
        coord_here("status", "--hosts", hosts).stdout,
    ):
        assert "disk is nearly full" in " ".join(said.split())
        assert "writes and reads work" not in said


def fill_up(ensemble, client, disks):
    client.create("/kept", b"kept")
    written = write_until_refused(client)
    # The first refusal stops all writes, before the other disks are nearly full. So fill them all.
    for disk in disks:
        (disk / "ballast").write_bytes(bytes(TAKEN_MIB * 2**20))

    wait_for(lambda: refusals(ensemble) == {"1"}, "all refuse writes")
    wait_for(lambda: all_said_so(ensemble), "all say so")
    with pytest.raises(QuotaExceededError):
        client.set("/kept", b"more")
    both = client.transaction()
    both.delete("/kept/0")
    both.create("/kept/new")
    with pytest.raises(QuotaExceededError):
        both.commit()
    each_writer_is_told_of_the_disk(ensemble.hosts_of(ensemble.ids))
    assert client.get("/kept/0")[0] == VALUE
    client.delete("/kept/0")
    both = client.transaction()
    both.check("/kept", 0)
    both.delete("/kept/1")
    assert both.commit() == [True, True]
    assert client.exists("/kept/1") is None
    with kazoo(ensemble.hosts_of([ensemble.leader()])) as other:  # sessions still open and close
        assert len(other.get_children("/kept")) == written - 2
    assert all(process.running for process in ensemble.processes.values())
    # A replica may log the line again if a flush briefly freed space, but not at each check of the
    # disk.
    assert set(lines(ensemble, "nearly full")) <= {1, 2, 3, 4}


def test_the_clients_of_one_nearly_full_replica_still_get_locks(tmp_path):
    with (
        small_disk(tmp_path / "3", DISK_MIB) as disk,
        CoordEnsemble(tmp_path) as ensemble,
        blocking.connect(ensemble.hosts_of([3])) as zk,
    ):
        (disk / "ballast").write_bytes(bytes(shutil.disk_usage(disk).free - 12 * 2**20))
        wait_for(lambda: ensemble.metrics(3)["zk_coord_disk_short"] == "1", "the disk is short")
        wait_for(lambda: refusals(ensemble) == {"0"}, "all take writes")
        with zk.lock("/job"):
            status = coord_here("status", "--hosts", ensemble.hosts)
        assert "the disk is nearly full at replica 3" in " ".join(status.stdout.split())


class LongWrites(CoordEnsemble):
    def settings(self, _replica):
        return {"request_bytes_max": 16 << 20}


def create_long(ensemble, path):
    with Probe(ensemble.address(1)) as probe:
        return probe.call(frames.CREATE, frames.create_body(path, bytes(10 << 20), 0)).error


def test_large_concurrent_writes_stop_before_the_disk_reserve_and_resume_after_deletes(tmp_path):
    paths = [f"/{number}" for number in range(24)]
    with small_disk(tmp_path / "1", 256), LongWrites(tmp_path, 1) as ensemble:
        with ThreadPoolExecutor(8) as clients:
            errors = list(clients.map(lambda path: create_long(ensemble, path), paths))
        assert set(errors) == {0, QuotaExceeded.code}
        with kazoo(ensemble.hosts) as client:
            for path in (path for path, error in zip(paths, errors, strict=True) if not error):
                client.delete(path)
        wait_for(lambda: create_long(ensemble, "/again") == 0, "room for a long write")


def leave(disk, free_bytes):
    """Fill a disk until `free_bytes` are left, as another program might. Return the new file."""
    ballast = disk / ".ballast"
    with ballast.open("wb", buffering=0) as file:
        file.write(bytes(shutil.disk_usage(disk).free - free_bytes))
    return ballast


def test_a_replica_that_a_full_disk_has_stopped_waits_for_room_and_exits_with_75(tmp_path):
    takes_room = frames.text("/" + "x" * 500_000) + frames.int32(-1)
    with small_disk(tmp_path / "1", 32) as disk, CoordEnsemble(tmp_path, 1) as ensemble:
        replica = ensemble.processes[1]
        with contextlib.suppress(ClosedError, ConnectionError), Probe(ensemble.address(1)) as probe:
            probe.create("/kept", b"acknowledged")
            ballast = leave(disk, 0)
            for _ in range(100):
                probe.call(frames.DELETE, takes_room)
        wait_for(lambda: f"The volume {disk} has 0 MiB free" in replica.output, "it says so")
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(ensemble.address(1))
        assert replica.running
        ballast.unlink()
        wait_for(lambda: not replica.running, "it exits")
        assert replica.status == 75
        assert replica.output.splitlines()[-1].startswith("coord: no room for a write in")
        ensemble.start()
        with Probe(ensemble.address(1)) as probe:
            assert probe.get("/kept")[0] == b"acknowledged"


def test_a_first_start_that_runs_out_of_room_at_any_step_says_so_and_can_be_repeated(tmp_path):
    full_paths = []
    with small_disk(tmp_path / "disk", 1) as disk:
        for pages in range(40):
            ballast = leave(disk, pages * 4096)
            try:
                Storage.open(disk / "data", 1).close()
            except DiskFull as error:
                full_paths.append(error.path.relative_to(disk).as_posix())
            ballast.unlink()
            Storage.open(disk / "data", 1).close()
            shutil.rmtree(disk / "data")
    assert set(full_paths) == {"data", "data/log", "data/log/flushed", "data/tree.1"}
    assert len(full_paths) < 40
