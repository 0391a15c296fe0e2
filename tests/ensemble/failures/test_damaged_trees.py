"""Replicas whose trees are wrong or damaged, in an ensemble and alone."""

import os
import shutil

import pytest

from coord.core.state.record import HEAD_AT, sealed
from coord.core.state.store import PATH_KEY, Table
from coord.server.backups.catch_up import accept_stale, bring_up_to_date, write_checkpoint
from coord.server.storage.storage import Storage
from coord.server.storage.tree_file import PathKeys
from tests.storage.samples import flip_bit
from tests.support.processes import wait_for
from tests.support.servers import PATIENT_MS, CoordEnsemble, kazoo

FETCHED = "the state is fetched from the leader anew"
VICTIM = "/victim"


@pytest.fixture
def ensemble(tmp_path):
    """Three replicas that have each flushed the znode `VICTIM` to their tree's file."""
    with CoordEnsemble(tmp_path) as ensemble:
        with kazoo(ensemble.hosts) as client:
            client.create(VICTIM, b"value")
            for number in range(12):  # more than is kept in memory
                client.create(f"/large{number}", b"x" * 900_000)
        for replica in ensemble.ids:
            (file,) = data_dir(ensemble, replica).glob("tree.*/data.mdb")
            # The file reaches this size once the changes are in the tree itself, and not only in
            # its journal.
            wait_for(lambda file=file: file.stat().st_size > 16 << 20, "a flush")
        yield ensemble


def data_dir(ensemble, replica):
    return ensemble.folder / str(replica) / "data"


def stopped_storage(ensemble, replica):
    assert ensemble.processes[replica].terminate() == 0
    storage = Storage.open(data_dir(ensemble, replica), replica)
    while storage.tree.scrub(1):
        pass
    unfinished = storage.tree.unfinished()
    if unfinished is not None:
        unfinished.write()
        storage.tree.finish(unfinished)
    assert storage.tree.get(VICTIM.encode()) is not None
    assert storage.tree.point.index > 0, "nothing was flushed"
    return storage


def tree_path(storage):
    assert storage.log.tree is not None
    return storage.folder.tree_path(storage.log.tree)


def fetched(ensemble, replica):
    return ensemble.processes[replica].output.count(FETCHED)


def has_fetched_once(ensemble, replica, before):
    return wait_for(lambda: fetched(ensemble, replica) - before, "a line in the log") == 1


def read(ensemble, replica):
    """Return the data of `VICTIM` at one replica, and retry if the connection is lost."""
    with kazoo(ensemble.hosts_of([replica])) as client:
        return client.retry(client.get, VICTIM)[0]


def test_a_state_that_differs_from_the_leaders_is_replaced_by_the_leaders(ensemble):
    replica = ensemble.followers()[0]
    storage = stopped_storage(ensemble, replica)
    record = storage.tree.get(VICTIM.encode())
    assert record is not None
    wrong = record[HEAD_AT:].replace(b"value", b"wrong")  # `sealed` gives it a valid checksum
    storage.tree.put(VICTIM.encode(), sealed(VICTIM.encode(), wrong))
    write_checkpoint(storage.tree, storage.tree.point, storage.tree.configuration)
    accept_stale(storage.tree)  # so that only the comparison of digests can find the difference
    old_tree = storage.log.tree
    storage.close()

    ensemble.restart(replica, wait=False)
    before = ensemble.processes[replica].pid
    with kazoo(ensemble.hosts_of([ensemble.leader()])) as client:
        client.set(VICTIM, b"after")
    wait_for(lambda: fetched(ensemble, replica), "the difference is found")
    ensemble.agree()
    assert read(ensemble, replica) == b"after"
    assert fetched(ensemble, replica) == 1
    assert ensemble.processes[replica].pid == before
    assert ensemble.processes[replica].running
    wait_for(lambda: not (data_dir(ensemble, replica) / str(old_tree)).exists(), "one tree")


def test_a_damaged_record_that_is_read_is_never_answered(ensemble):
    replica = ensemble.followers()[0]
    storage = stopped_storage(ensemble, replica)
    path_key = storage.tree.row(Table.META, PATH_KEY)
    assert path_key is not None
    key, path = PathKeys(path_key[4:]).key_of(VICTIM.encode()), tree_path(storage)
    storage.close()
    flip_bit(path, b"nodes", key, 3)
    before = fetched(ensemble, replica)
    ensemble.restart(replica)
    assert read(ensemble, replica) == b"value"
    assert has_fetched_once(ensemble, replica, before)
    ensemble.agree()


@pytest.mark.parametrize("is_gone", [False, True])
def test_a_tree_that_cannot_be_opened_is_fetched_anew(ensemble, is_gone):
    replica = ensemble.followers()[0]
    storage = stopped_storage(ensemble, replica)
    tree = tree_path(storage)
    storage.close()
    if is_gone:
        shutil.rmtree(tree)
    else:
        os.truncate(tree / "data.mdb", 3 * 4096)
    before = fetched(ensemble, replica)
    ensemble.restart(replica)
    assert has_fetched_once(ensemble, replica, before)
    ensemble.agree()
    assert read(ensemble, replica) == b"value"


def test_a_single_replica_takes_a_later_start_by_itself_but_ends_without_its_tree(tmp_path):
    with CoordEnsemble(tmp_path, 1) as ensemble:
        process = ensemble.processes[1]
        with kazoo(ensemble.hosts) as client:
            client.create("/a")
        process.kill()
        storage = Storage.open(data_dir(ensemble, 1), 1)
        first = storage.log.start
        storage.log.outrun(1)  # as if the clock had been ahead until now
        storage.close()
        ensemble.restart(1)
        process.kill()
        storage = Storage.open(data_dir(ensemble, 1), 1)
        assert storage.log.start > first + 9999, "later ones may be known that it has not read yet"
        storage.close()
        (folder,) = data_dir(ensemble, 1).glob("tree.*")
        folder.rename(tmp_path / "elsewhere")
        process.start()
        wait_for(lambda: not process.running, "it ends")
        assert process.status == 1
        assert process.output.count("coord: the tree is missing: the log names") == 1
        assert "restore a backup with `coord restore`" in process.output
        assert "Traceback" not in process.output


class Observed(CoordEnsemble):
    """One voter, and an observer."""

    def role(self, replica):
        return "voter" if replica == 1 else "observer"


def test_a_single_voter_does_without_a_damaged_entry_that_its_tree_covers(tmp_path):
    """A lone voter recovers from a damaged log entry that its tree on disk already includes.

    An observer that was down lacks that entry, and must still catch up.
    """
    # A single voter waits two election timeouts for other replicas, so keep those short.
    with Observed(tmp_path, 2, tick_ms=PATIENT_MS) as ensemble:
        ensemble.kill(2)
        with kazoo(ensemble.hosts_of([1])) as client:
            for number in range(9):
                client.create(f"/{number}")
        ensemble.kill(1)
        storage = Storage.open(data_dir(ensemble, 1), 1)
        last = storage.log.last_index
        bring_up_to_date(storage.tree, storage.log, last)
        storage.close()
        flip_bit(storage.folder.log_path, b"entries", (last - 1).to_bytes(8, "big"), 20)
        ensemble.restart(1)
        ensemble.restart(2)
        ensemble.agree()
        line = f"the log restarts after entry {last}"
        wait_for(lambda: line in ensemble.processes[1].output, line)
