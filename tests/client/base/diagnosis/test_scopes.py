"""The client warns of a lock that is never entered, and of a batch that is never sent.

One test also uses a lock as a decorator.
"""

import pytest

from tests.client.locks.holds import zk
from tests.client.support.waiting import contenders

pytestmark = pytest.mark.short

__all__ = ["zk"]


async def test_a_lock_that_is_never_entered_warns_at_its_line(zk):
    with pytest.warns(RuntimeWarning, match="did nothing: write `async with`") as told:
        zk.lock("/x")
    assert told[0].filename == __file__
    lock = zk.lock("/x")
    async with lock:
        pass
    with pytest.raises(RuntimeError, match="entered before"):
        await lock.__aenter__()


@pytest.mark.parametrize(
    ("name", "ask"), [("transaction", "delete"), ("batch", "get"), ("snapshot", "get")]
)
async def test_a_transaction_or_batch_that_is_never_sent_warns(zk, name, ask):
    getattr(zk, name)()  # an empty one loses nothing, so it does not warn
    collected = getattr(zk, name)()
    getattr(collected, ask)("/a")
    with pytest.warns(RuntimeWarning, match=f"a {name} was dropped") as told:
        del collected
    assert told[0].filename == __file__


async def test_a_lock_may_decorate_a_function(fake, zk):
    @zk.lock("/x")
    async def work(number):
        assert contenders(fake, "/x")
        return number

    assert [await work(1), await work(2)] == [1, 2]
    assert contenders(fake, "/x") == []
