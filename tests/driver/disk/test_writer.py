"""The thread for jobs that wait for the disk."""

import select
import weakref
from contextlib import closing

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
