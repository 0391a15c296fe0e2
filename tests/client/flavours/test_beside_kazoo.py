"""kazoo's recipes and coord's on one path, with or without layout="kazoo".

The tests check which pairs of locks exclude each other, and which do not. Counters and plain
barriers are shared. coord refuses a queue that has kazoo's entries, and a double barrier at which
kazoo waits.
"""

from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from functools import partial
from itertools import product

import pytest
from kazoo.exceptions import NotEmptyError
from kazoo.recipe.election import Election
from kazoo.recipe.lock import Lock, ReadLock, Semaphore, WriteLock

from coord import client
from tests.client.conftest import SESSION_SECONDS
from tests.client.flavours.single_try import is_taken
from tests.client.support.exclusive_recipes import (
    OURS,
    is_kept_out,
    release_unseen,
    take_turns_with_reservations,
)
from tests.client.support.waiting import until_contended
from tests.support.servers import kazoo as connected_kazoo

layouts = pytest.mark.parametrize("layout", ["coord", "kazoo"])


@pytest.fixture
def kazoo(hosts):
    with connected_kazoo(hosts, timeout=SESSION_SECONDS) as theirs:
        # Created by kazoo, as in a migration, so it stays after its last contender has left.
        theirs.ensure_path("/x")
        yield theirs


@layouts
@pytest.mark.parametrize(
    ("ours", "theirs"),
    [
        ("lock", Lock),
        ("write_lock", ReadLock),
        ("read_lock", WriteLock),
        ("lead", lambda *given: Election(*given).lock),
    ],
)
def test_our_lock_and_kazoos_exclude_each_other(zk, kazoo, ours, theirs, layout):
    take = partial(getattr(zk, ours), "/x", b"ours", layout=layout)
    lock = theirs(kazoo, "/x", "theirs")
    with ThreadPoolExecutor() as threads:
        with take():
            assert not lock.acquire(blocking=False)
            waiting = threads.submit(lock.acquire)
            until_contended(zk, "/x")
            assert not waiting.done()
        assert waiting.result()
        assert is_taken(take(timeout=0))
        leaving = threads.submit(lambda: (until_contended(zk, "/x"), lock.release()))
        with take():
            leaving.result()
            assert "theirs" not in lock.contenders()


def test_both_libraries_list_the_holder_of_a_lock_in_kazoos_layout(zk, kazoo):
    lock = Lock(kazoo, "/x", "theirs")
    election = Election(kazoo, "/svc", "theirs")
    with zk.lock("/x", b"ours", layout="kazoo"), zk.lead("/svc", b"ours", layout="kazoo"):
        assert lock.contenders() == election.contenders() == ["ours"]
    with election.lock:
        assert next(iter(zk.observe("/svc", layout="kazoo"))).data == b"theirs"


def test_readers_of_both_libraries_share_and_an_upgrade_waits_for_all(zk, kazoo):
    reading = ReadLock(kazoo, "/x")
    writing = WriteLock(kazoo, "/x")
    with zk.read_lock("/x", layout="kazoo") as ours:
        with reading:
            assert not writing.acquire(blocking=False)
            assert is_taken(ours.upgrade(timeout=0))
            assert is_taken(zk.write_lock("/x", layout="kazoo", timeout=0))
        with ours.upgrade(timeout=0):
            assert not reading.acquire(blocking=False)


@layouts
def test_a_semaphore_that_is_shared_with_kazoo_keeps_its_limit(zk, kazoo, layout):
    theirs = Semaphore(kazoo, "/s", "theirs", max_leases=1)
    with zk.semaphore("/s", 1, b"ours", layout=layout):
        assert not theirs.acquire(blocking=False)
        assert layout == "coord" or theirs.lease_holders() == ["ours"]
    with zk.semaphore("/s", 1, layout=layout):
        pass  # kazoo's semaphore has used this path, and has left it
    kazoo.delete("/s", recursive=True)
    with Semaphore(kazoo, "/s", max_leases=1):
        if layout == "coord":
            with pytest.raises(ValueError, match='pass layout="kazoo"'), zk.semaphore("/s", 1):
                raise AssertionError
        else:
            assert is_taken(zk.semaphore("/s", 1, layout=layout, timeout=0))
            zk.set_limit("/s", 2)
            assert not is_taken(zk.semaphore("/s", layout=layout, timeout=0))


@pytest.mark.filterwarnings("ignore:datetime.datetime.utcnow")  # kazoo's
def test_our_lease_and_kazoos_exclude_each_other(zk, kazoo):
    a_minute = timedelta(seconds=60)
    no_time = timedelta(seconds=-60)
    with zk.lease("/l", 60):
        assert not kazoo.NonBlockingLease("/l", a_minute, "theirs")
    assert kazoo.NonBlockingLease("/l", a_minute, "theirs")
    assert is_taken(zk.lease("/l", 60, timeout=0))
    assert kazoo.NonBlockingLease("/l", no_time, "theirs")  # renewed, but already expired
    with zk.lease("/l", 60, timeout=0):
        assert not kazoo.NonBlockingLease("/l", a_minute, "theirs")


def test_counters_and_barriers_are_shared_with_kazoo(zk, kazoo):
    theirs = kazoo.Counter("/count")
    with ThreadPoolExecutor() as threads:
        adding = [threads.submit(theirs.__add__, 1) for _ in range(3)]  # `+` changes the counter
        for _ in range(3):
            zk.counter("/count").add()
        assert [each.result() for each in adding] == [theirs] * 3
    zk.sync()
    assert zk.counter("/count").get() == 6
    with zk.barrier("/gate").closed():
        assert not kazoo.Barrier("/gate").wait(timeout=0.1)
    assert kazoo.Barrier("/gate").wait(timeout=60)
    kazoo.Barrier("/gate").create()
    with pytest.raises(TimeoutError), client.blocking.fail_after(0.1):
        zk.barrier("/gate").wait()
    kazoo.Barrier("/gate").remove()
    zk.barrier("/gate").wait()


def test_kazoo_takes_no_znode_of_our_queue_for_an_entry(zk, kazoo):
    zk.queue("/q").put(b"ours")
    with pytest.raises(NotEmptyError):
        kazoo.Queue("/q").get()
    assert kazoo.LockingQueue("/q").get(timeout=0.5) is None
    with zk.queue("/q").claim() as claim:
        assert claim.data == b"ours"


@pytest.mark.parametrize("kind", ["Queue", "LockingQueue"])
def test_a_queue_with_entries_of_kazoo_is_refused_and_they_stay(zk, kazoo, kind):
    theirs = getattr(kazoo, kind)("/q")
    theirs.put(b"theirs")
    with pytest.raises(ValueError, match="the queue /q has entries of kazoo"):
        zk.queue("/q").put(b"ours")
    with pytest.raises(ValueError, match="has entries of kazoo"), zk.queue("/q").claim():
        raise AssertionError
    assert theirs.get() == b"theirs"


def test_a_member_without_a_name_is_seen_by_kazoos_party(zk, kazoo):
    party = kazoo.Party("/p", "theirs")
    party.join()
    with zk.member("/p", b"ours"):
        assert sorted(party) == ["ours", "theirs"]
        assert sorted(next(iter(zk.members("/p"))).values()) == [b"ours", b"theirs"]


def test_a_double_barrier_at_which_kazoo_waits_is_refused(zk, kazoo):
    with ThreadPoolExecutor() as threads:
        waiting = threads.submit(kazoo.DoubleBarrier("/b", 2).enter)
        for names in zk.watch_children("/b"):
            if names:
                break
        with pytest.raises(ValueError, match="kazoo clients use a double barrier at /b"):
            zk.double_barrier("/b", 2).__enter__()
        kazoo.DoubleBarrier("/b", 2).enter()
        waiting.result()


def kazoo_takes(kazoo, recipe, path):
    """Try once to acquire one of kazoo's recipes, and return whether that succeeded.

    kazoo's Election needs no case of its own, because it wraps a Lock.
    """
    # kazoo's lease would block on this lock, so try the lock first
    if recipe == "NonBlockingLease":
        lock = Lock(kazoo, path)
        is_free = lock.acquire(blocking=False) and lock.release()
        return is_free and bool(kazoo.NonBlockingLease(path, timedelta(seconds=60), "theirs"))
    limit = {"max_leases": 10} if recipe == "Semaphore" else {}
    return getattr(kazoo, recipe)(path, **limit).acquire(blocking=False)


@pytest.mark.filterwarnings("ignore:datetime.datetime.utcnow")  # kazoo's
def test_each_of_our_recipes_excludes_each_of_kazoos_on_one_path(zk, kazoo):
    locks = ("Lock", "ReadLock", "WriteLock")
    ours_entered = set()
    theirs_entered = set()
    for ours, theirs in product(OURS, (*locks, "Semaphore", "NonBlockingLease")):
        with OURS[ours](zk, f"/{ours}-then-{theirs}"):
            kazoo.sync("/")
            if kazoo_takes(kazoo, theirs, f"/{ours}-then-{theirs}"):
                theirs_entered.add((ours, theirs))
        assert kazoo_takes(kazoo, theirs, f"/{theirs}-then-{ours}")
        if not is_kept_out(OURS[ours](zk, f"/{theirs}-then-{ours}", timeout=0)):
            ours_entered.add((ours, theirs))
    assert ours_entered == {("read_lock", "ReadLock")}
    cannot_be_had = {
        *product(OURS, ["Semaphore"]),  # with our holder, it is still within its limit
        *product(["lease"], locks),
        *product(["read_lock"], ["Lock", "NonBlockingLease"]),  # as beside kazoo's own ReadLock
    }
    assert theirs_entered == {("read_lock", "ReadLock"), *cannot_be_had}


@pytest.mark.costly
@pytest.mark.parametrize("recipe", [Lock, ReadLock, WriteLock, Election])
@pytest.mark.coord_only
def test_kazoos_locks_and_reservations_exclude_each_other(zk, kazoo, recipe):
    def hold(body):
        with theirs:
            body()

    theirs = recipe(kazoo, "/x")
    take_turns_with_reservations(zk, "/x", theirs.run if recipe is Election else hold)


@pytest.mark.coord_only
def test_kazoos_waiter_gets_a_lock_whose_release_an_acl_has_hidden(zk, kazoo):
    assert release_unseen(zk, "/x", partial(Lock(kazoo, "/x").acquire, timeout=60))
