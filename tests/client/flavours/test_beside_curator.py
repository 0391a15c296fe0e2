"""Curator's locks, elections and semaphores on the same path as coord's.

The tests check which pairs of recipes exclude each other, and which do not. They need Curator
installed.
"""

import subprocess
from concurrent.futures import ThreadPoolExecutor, wait
from itertools import product
from pathlib import Path

import pytest

from tests.client.flavours.scripted_programs import scripted_program
from tests.client.flavours.single_try import is_taken
from tests.client.support.exclusive_recipes import (
    OURS,
    WAITS_S,
    is_kept_out,
    release_unseen,
    take_turns_with_reservations,
)
from tests.client.support.waiting import until_contended
from tests.support.other_clients import CLASSPATH, JVM, require_curator

pytestmark = pytest.mark.costly


@pytest.fixture(scope="session")
def contender(tmp_path_factory):
    """Compile Contender.java, and return the folder of its class files."""
    require_curator()
    folder = str(tmp_path_factory.mktemp("curator"))
    source = Path(__file__).with_name("Contender.java")
    subprocess.run(["javac", "-cp", CLASSPATH, "-d", folder, str(source)], check=True)
    return folder


@pytest.fixture
def curator(contender, hosts):
    """A function that sends a command to a Curator client in Java, and returns its answer."""
    with scripted_program(
        ["java", *JVM, "-cp", f"{contender}:{CLASSPATH}", "Contender", hosts]
    ) as tell:
        yield tell


@pytest.mark.parametrize("layout", ["coord", "curator"])
def test_our_locks_and_elections_exclude_curators(zk, curator, layout):
    with ThreadPoolExecutor() as threads:
        with zk.lock("/x", layout=layout):
            assert curator("try") == "false"
            waiting = threads.submit(curator, "acquire")
            until_contended(zk, "/x")
        assert waiting.result() == "acquired"
        assert is_taken(zk.lock("/x", layout=layout, timeout=0))
        threads.submit(lambda: (until_contended(zk, "/x"), curator("release")))
        with zk.lock("/x", layout=layout):
            pass
    assert curator("try") == "true"

    with zk.lead("/svc", b"ours", layout=layout):
        assert curator("stand") == "standing"
        until_contended(zk, "/svc")
        assert curator("leader") == "ours"
    assert curator("await") == "leading"
    assert next(iter(zk.observe("/svc", layout=layout))).data == b"theirs"
    assert is_taken(zk.lead("/svc", b"ours", layout=layout, timeout=0))
    assert curator("leave") == "left"
    with zk.lead("/svc", b"ours", layout=layout):
        pass


def test_read_locks_and_semaphores_are_shared_with_curator(zk, curator):
    with zk.read_lock("/x", layout="curator") as ours:
        assert curator("try read") == "true"
        assert is_taken(ours.upgrade(timeout=0))
        assert is_taken(zk.write_lock("/x", layout="curator", timeout=0))
        assert curator("unread") == "released"
        assert curator("try write") == "false"
        with ours.upgrade(timeout=0):
            assert curator("try read") == "false"
    with zk.write_lock("/x", layout="curator"):
        assert curator("try read") == "false"
        assert curator("try write") == "false"
    assert curator("try write") == "true"
    assert is_taken(zk.read_lock("/x", layout="curator", timeout=0))
    assert curator("unwrite") == "released"

    with zk.semaphore("/s", 1, layout="curator"):
        assert curator("try permit") == "false"
    assert curator("try permit") == "true"
    assert is_taken(zk.semaphore("/s", 1, layout="curator", timeout=0))
    assert curator("return") == "returned"
    assert not is_taken(zk.semaphore("/s", 1, layout="curator", timeout=0))


def test_a_semaphore_of_one_in_curators_layout_excludes_its_semaphore_mutex(zk, curator):
    with ThreadPoolExecutor() as threads:
        with zk.semaphore("/s", 1, layout="curator"):
            waiting = threads.submit(curator, "enter semaphore_mutex /s")
            until_contended(zk, "/s/leases")
            assert not wait([waiting], WAITS_S).done
        assert waiting.result() == "entered"
    assert is_taken(zk.semaphore("/s", 1, layout="curator", timeout=0))
    assert curator("give back") == "given back"
    assert not is_taken(zk.semaphore("/s", 1, layout="curator", timeout=0))


def test_each_of_our_recipes_excludes_each_of_curators_on_one_path(zk, curator):
    semaphores = ("semaphore", "semaphore_mutex")
    recipes = ("mutex", "reader", "writer", "latch", *semaphores)  # LeaderSelector is a mutex
    ours_entered = set()
    theirs_entered = set()
    for ours, theirs in product(OURS, recipes):
        path = f"/{ours}-then-{theirs}"
        with OURS[ours](zk, path):
            if curator(f"take {theirs} {path}") == "true":
                theirs_entered.add((ours, theirs))
        assert curator(f"take {theirs} /{theirs}-then-{ours}") == "true"
        if not is_kept_out(OURS[ours](zk, f"/{theirs}-then-{ours}", timeout=0)):
            ours_entered.add((ours, theirs))
        assert curator("give back") == "given back"
    assert ours_entered == {("read_lock", "reader")}
    cannot_be_had = {*product(OURS, semaphores), *product(["lease"], recipes)}
    assert theirs_entered == {("read_lock", "reader"), *cannot_be_had}


@pytest.mark.parametrize(("ours", "theirs"), [("lock", "write"), ("write_lock", "acquire")])
def test_a_waiter_of_another_recipe_of_curators_keeps_its_place_ahead(zk, curator, ours, theirs):
    """Our waiter does not deadlock with an earlier Curator waiter that uses another lock recipe.

    Our waiter creates a *twin*, an extra znode by which Curator sees it. The other recipe would
    sort the usual twin first in the queue, and so wait for us while we wait for it.
    """

    def contend():
        with OURS[ours](zk, "/x", timeout=60):
            return True

    with ThreadPoolExecutor() as threads:
        with zk.read_lock("/x"):
            ahead = threads.submit(curator, theirs)
            until_contended(zk, "/x")
            behind = threads.submit(contend)
            next(names for names in zk.watch_children("/x") if len(names) == 3 + 1 + 5)
        assert ahead.result(60) in ("writes", "acquired")
        assert not behind.done()
        assert curator("unwrite" if theirs == "write" else "release") == "released"
        assert behind.result()


@pytest.mark.parametrize("recipe", ["mutex", "reader", "writer", "latch", "selector"])
@pytest.mark.coord_only
def test_curators_locks_and_reservations_exclude_each_other(zk, curator, recipe):
    def hold(body):
        assert curator(f"enter {recipe} /x") == "entered"
        body()
        assert curator("give back") == "given back"

    take_turns_with_reservations(zk, "/x", hold)


@pytest.mark.coord_only
def test_curators_waiter_gets_a_lock_whose_release_an_acl_has_hidden(zk, curator):
    assert release_unseen(zk, "/x", lambda: curator("acquire")) == "acquired"
