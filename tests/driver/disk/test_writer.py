"""The thread for jobs that wait for the disk."""

import select
import weakref
from contextlib import closing

import pytest

from coord.driver.disk.writer import Writer
from coord.driver.net.poller import Poller


class Bulk:
    """Stands for a checkpoint, with the megabytes of changes that it writes."""

    def commit(self) -> "Bulk":
        return self

    def committed(self, _result: object) -> None:
        pass


def test_an_idle_writer_keeps_nothing_of_its_last_job():
    with closing(Poller()) as poller, closing(Writer(poller, "tree")) as writer:
        bulk = Bulk()
        alive = weakref.ref(bulk)
        writer.submit(bulk.commit, bulk.committed)
        del bulk
        assert select.select([writer._bell], [], [], 60)[0]
        writer.ready(0)
        assert (writer.busy, alive()) == (0, None)


def test_the_exception_of_a_job_is_raised_in_the_loop():
    with closing(Poller()) as poller, closing(Writer(poller, "writer")) as writer:
        for _ in range(2):
            writer.submit(lambda: 1 // 0, print)
            with pytest.raises(ZeroDivisionError):
                poller.serve(poller.wait(30))
            assert not writer.busy


def test_a_closed_writer_leaves_the_poller():
    with closing(Poller()) as poller:
        Writer(poller, "writer").close()
        assert not poller._handlers


def test_the_result_of_a_job_is_delivered_in_the_loop():
    with closing(Poller()) as poller, closing(Writer(poller, "writer")) as writer:
        results = []
        writer.submit(lambda: 7, results.append)
        poller.serve(poller.wait(30))
        assert results == [7]
