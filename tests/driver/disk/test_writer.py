"""`Writer`, the thread that runs blocking disk jobs for a replica's loop."""

import os
import select
import weakref
from contextlib import closing
from functools import partial
from threading import Event

import pytest

from coord.server.driver.disk.writer import Writer
from coord.server.driver.net.poller import Poller
from tests.support.descriptors import readable


class Bulk:
    """A stand-in for a checkpoint, which holds megabytes of changes and must be freed."""

    def commit(self) -> Bulk:
        return self

    def committed(self, _result: object) -> None:
        pass


def test_an_idle_writer_keeps_nothing_of_its_last_job():
    with closing(Poller()) as poller, closing(Writer(poller, "tree")) as writer:
        bulk = Bulk()
        alive = weakref.ref(bulk)
        writer.submit(bulk.commit, bulk.committed)
        del bulk
        assert readable([writer._bell], 60)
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


@pytest.fixture(params=[(), ("epoll",), ("eventfd",), ("epoll", "eventfd")], ids=str)
def writing(request):
    """A `Poller` and a `Writer`, in variants that simulate a system without epoll or eventfd."""
    with pytest.MonkeyPatch.context() as patch:
        for name in request.param:
            patch.delitem(vars(select if name == "epoll" else os), name, raising=False)
        poller = Poller()
        writer = Writer(poller, "writer")
    with closing(poller), closing(writer):
        yield poller, writer


def test_every_result_is_delivered_in_order(writing):
    poller, writer = writing
    count, results = 10_000, []  # more wake-ups than fit into a pipe
    for number in range(count):
        writer.submit(partial(int, number), results.append)
        while writer.busy > (count - 1 - number) % 4:
            ready = poller.wait(30)
            assert ready
            poller.serve(ready)
    assert results == list(range(count))


def test_the_loop_sleeps_while_a_job_runs(writing):
    poller, writer = writing
    begun, may_end = Event(), Event()
    writer.submit(int, lambda _zero: None)
    writer.submit(lambda: (begun.set(), may_end.wait(30)), print)
    assert begun.wait(30)
    poller.serve(poller.wait(0))
    assert (writer.busy, poller.wait(0)) == (1, [])
    may_end.set()
