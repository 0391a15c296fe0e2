"""The Lock of go-zookeeper and coord's exclude each other on one path. The tests need Go."""

import os
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from coord import client
from tests.client.flavours.scripted_programs import scripted_program
from tests.client.flavours.single_try import is_taken
from tests.client.support.waiting import until_contended
from tests.support.commands import run_coord
from tests.support.other_clients import GOPATH

pytestmark = pytest.mark.costly

DONE = "<nil>"


@pytest.fixture(scope="session")
def program(tmp_path_factory):
    if shutil.which("go") is None or not Path(GOPATH, "src/github.com/samuel").exists():
        pytest.skip("golang-go or golang-github-samuel-go-zookeeper-dev is missing")
    built = str(tmp_path_factory.mktemp("go") / "contender")
    command = ["go", "build", "-o", built, str(Path(__file__).with_name("contender.go"))]
    subprocess.run(command, env=os.environ | {"GO111MODULE": "off", "GOPATH": GOPATH}, check=True)
    return built


@pytest.fixture
def go(program, hosts):
    servers, _, chroot = hosts.partition("/")
    with scripted_program([program, servers.split(",")[0], f"/{chroot}/x"]) as tell:
        yield tell


@pytest.mark.parametrize("hold", ["lock", "read_lock", "lead"])
def test_a_go_lock_fails_beside_our_layout_and_only_unlock_deletes_its_znode(hosts, zk, go, hold):
    with getattr(zk, hold)("/x"):
        assert "strconv.Atoi" in go("lock")
        assert "failed" in run_coord("locks", "--hosts", hosts, "/x").stdout
    [stray] = zk.get_children("/x")
    assert "failed" not in run_coord("locks", "--hosts", hosts, "/x").stdout
    assert is_taken(zk.lock("/x", timeout=0))
    assert zk.get_children("/x") == [stray]
    assert run_coord("unlock", "--hosts", hosts, "--yes", "/x").returncode == 0
    assert not is_taken(zk.lock("/x", timeout=0))
    assert go("lock") == DONE
    assert is_taken(getattr(zk, hold)("/x", timeout=0))
    with ThreadPoolExecutor() as threads:
        unlocked = threads.submit(lambda: (until_contended(zk, "/x"), go("unlock")))
        with getattr(zk, hold)("/x"):
            assert unlocked.result()[1] == DONE


def test_a_go_lock_takes_turns_with_ours_in_the_layout_zk(zk, go):
    with ThreadPoolExecutor() as threads:
        with zk.lock("/x", layout="zk"):
            waiting = threads.submit(go, "lock")
            until_contended(zk, "/x")
            assert not waiting.done()
        assert waiting.result() == DONE
    assert is_taken(zk.lock("/x", layout="zk", timeout=0))
    assert go("unlock") == DONE
    assert not is_taken(zk.lock("/x", layout="zk", timeout=0))


@pytest.mark.coord_only
def test_a_reservation_waits_for_a_go_lock_and_a_go_lock_fails_while_reserved(zk, go):
    assert go("lock") == DONE
    with pytest.raises(client.TimedOut):
        zk.reserve("/x", 600, timeout=0)
    assert go("unlock") == DONE
    with zk.reservation("/x", zk.reserve("/x", 600).id):
        assert "strconv.Atoi" in go("lock")
